//! What a recipe sees through its capabilities: the date, nodes outside its mount, and groups.

use folkmoot_core::state::{View as _, kernel_nodes};
use folkmoot_proto::capability::Capability;
use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::released::Refusal;
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::{SessionId, WallTime};

use super::{Client, SERVER, Server};

/// The states that [`Server::set_member`] accepts.
const STATES: [&str; 5] = ["alive", "suspect", "draining", "gone", "unhealthy"];

impl Server {
    /// Allows a mount a capability: `revoke`, `clock`, `read:/PATH` or `group:NAME`.
    ///
    /// # Errors
    ///
    /// The capability is invalid, or nothing is mounted at the path.
    pub fn allow(
        &mut self,
        client: &mut Client,
        mount: &str,
        capability: &str,
    ) -> Result<(), Refusal> {
        let change = self.unchanged(mount)?.allow(&parse(capability)?);
        self.write(client, change.into())
    }

    /// Takes a capability from a mount.
    ///
    /// # Errors
    ///
    /// The capability is invalid, or nothing is mounted at the path.
    pub fn withdraw(
        &mut self,
        client: &mut Client,
        mount: &str,
        capability: &str,
    ) -> Result<(), Refusal> {
        let change = self.unchanged(mount)?.withdraw(&parse(capability)?);
        self.write(client, change.into())
    }

    /// Returns whether a session still has a grant that was revoked.
    #[must_use]
    pub fn has_revoked_grant(&self, session: SessionId) -> bool {
        let state = self.state();
        let demands = kernel_nodes::revocations(session).read(state);
        let grants = demands.ok().flatten().unwrap_or_default().grants;
        (grants.iter()).any(|grant| state.grant(&grant.path) == Some(grant.token))
    }

    /// Sets the wall clock, in milliseconds since 1970 in UTC. It then advances with the log clock.
    pub fn set_wall_time(&mut self, millis: u64) {
        self.testbed.set_wall_time(WallTime(millis));
    }

    /// Sets the value of the node at an absolute path. Creates the node and its parents if they are
    /// missing.
    ///
    /// # Errors
    ///
    /// The kernel refuses a write, for example because the path is invalid.
    pub fn set_node(
        &mut self,
        client: &mut Client,
        path: &str,
        value: &[u8],
    ) -> Result<(), Refusal> {
        let create = |path: &str, value: &[u8]| {
            Operation::from(TreeOperation::create(path, value, NodeKind::PERSISTENT))
        };
        for (slash, _) in path.match_indices('/').skip(1) {
            let (parent, _) = path.split_at(slash);
            match self.write(client, create(parent, b"")) {
                Ok(()) | Err(Refusal::NodeExists { .. }) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        match self.write(client, create(path, value)) {
            Err(Refusal::NodeExists { .. }) => {
                self.write(client, TreeOperation::set(path, value, None).into())
            }
            created => created,
        }
    }

    /// Deletes the node at an absolute path.
    ///
    /// # Errors
    ///
    /// The node does not exist, or has children.
    pub fn delete_node(&mut self, client: &mut Client, path: &str) -> Result<(), Refusal> {
        self.write(client, TreeOperation::delete(path, None).into())
    }

    /// Gives the member of a group a state: `alive`, `suspect`, `draining`, `gone` or `unhealthy`. A new
    /// member first joins, with a session of its own. The session of one that is gone ends.
    ///
    /// # Errors
    ///
    /// The state or a name is invalid.
    pub fn set_member(&mut self, group: &str, name: &str, state: &str) -> Result<(), Refusal> {
        if !STATES.contains(&state) {
            let reason = format!("unknown state {state:?}: use {}", STATES.join(", "));
            return Err(Refusal::BadArguments { reason });
        }
        // A member must not look available between two other states.
        self.with_events_at_end(|server| server.change_member(group, name, state))
    }

    fn change_member(&mut self, group: &str, name: &str, state: &str) -> Result<(), Refusal> {
        let on_member = |operation| Operation::Group {
            group: group.to_owned(),
            member: name.to_owned(),
            operation,
        };
        let key = (group.to_owned(), name.to_owned());
        let mut client = self.members.remove(&key).unwrap_or_else(|| self.open());
        let operations = [
            GroupOperation::Join {
                spec: MemberSpec::at(name),
                predecessor: None,
            },
            GroupOperation::Drain {
                drain: state == "draining",
            },
            GroupOperation::Report {
                healthy: state != "unhealthy",
                restart_delay_ms: None,
            },
        ];
        for operation in operations {
            self.write(&mut client, on_member(operation))?;
        }
        if state == "gone" {
            return self.write(&mut client, Operation::CloseSession);
        }
        let is_suspect = state == "suspect";
        (self.testbed).mark_suspect(SERVER, (group, name), client.session, is_suspect);
        self.members.insert(key, client);
        Ok(())
    }

    /// Delivers no event before the end of `steps`. Unlike [`Server::hold_events`], this delays none.
    fn with_events_at_end<T>(&mut self, steps: impl FnOnce(&mut Self) -> T) -> T {
        self.plugins().is_paused = true;
        let result = steps(self);
        self.run();
        self.plugins().is_paused = false;
        self.run();
        result
    }

    /// Returns a change that keeps the plugin and the configuration of a mount.
    fn unchanged(&self, mount: &str) -> Result<ChangePlugin, Refusal> {
        match self.state().mount_at(mount) {
            Some(present) => Ok(ChangePlugin::new(mount, Replacement::new(present.digest))),
            None => Err(Refusal::UnknownMount {
                mount: mount.to_owned(),
            }),
        }
    }

    fn write(&mut self, client: &mut Client, operation: Operation) -> Result<(), Refusal> {
        self.request(client, Vec::new(), operation).map(drop)
    }
}

fn parse(capability: &str) -> Result<Capability, Refusal> {
    Capability::parse(capability).map_err(|error| Refusal::BadArguments {
        reason: error.to_string(),
    })
}
