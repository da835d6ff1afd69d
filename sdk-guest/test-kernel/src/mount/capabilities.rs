//! The capabilities of a mount, and what its recipe sees through them.

use folkmoot_proto::released::Refusal;
use folkmoot_sdk::ids::SessionId;

use super::{Mount, PATH};

impl Mount {
    /// Allows the recipe a capability: `revoke`, `clock`, `read:/PATH` or `group:NAME`.
    ///
    /// # Panics
    ///
    /// If the capability is invalid.
    #[track_caller]
    pub fn allow(&mut self, capability: &str) {
        let allowed = self.server.allow(&mut self.admin, PATH, capability);
        self.expect_accepted(allowed);
    }

    /// Takes a capability away.
    ///
    /// # Panics
    ///
    /// If the capability is invalid.
    #[track_caller]
    pub fn withdraw(&mut self, capability: &str) {
        let withdrawn = self.server.withdraw(&mut self.admin, PATH, capability);
        self.expect_accepted(withdrawn);
    }

    /// Returns whether a session still has a grant that was revoked.
    #[must_use]
    pub fn has_revoked_grant(&self, session: SessionId) -> bool {
        (self.server).has_revoked_grant(folkmoot_proto::SessionId(session.0))
    }

    /// Sets the wall clock, in milliseconds since 1970 in UTC. It then advances with the log clock.
    pub fn set_wall_time(&mut self, millis: u64) {
        self.server.set_wall_time(millis);
    }

    /// Sets the value of the node at an absolute path. Creates the node and its parents if they are
    /// missing.
    ///
    /// # Panics
    ///
    /// If the path is invalid.
    #[track_caller]
    pub fn set_outside(&mut self, path: &str, value: impl AsRef<[u8]>) {
        let set = self.server.set_node(&mut self.admin, path, value.as_ref());
        self.expect_accepted(set);
    }

    /// Deletes the node at an absolute path.
    ///
    /// # Panics
    ///
    /// If the node does not exist, or has children.
    #[track_caller]
    pub fn delete_outside(&mut self, path: &str) {
        let deleted = self.server.delete_node(&mut self.admin, path);
        self.expect_accepted(deleted);
    }

    /// Gives the member of a group a state: `alive`, `suspect`, `draining`, `gone` or `unhealthy`.
    ///
    /// # Panics
    ///
    /// If the state or a name is invalid.
    #[track_caller]
    pub fn set_member(&mut self, group: &str, name: &str, state: &str) {
        let changed = self.server.set_member(group, name, state);
        self.expect_accepted(changed);
    }

    #[track_caller]
    fn expect_accepted(&mut self, result: Result<(), Refusal>) {
        if let Err(refusal) = result {
            panic!("the kernel refuses the change: {refusal}");
        }
        self.record_completions();
    }
}
