//! The guards of writes (rule R13).

use std::sync::Arc;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::Guard;

/// The guards that a handle of a session adds to every write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guards(Arc<[Guard]>);

impl Guards {
    /// Returns these guards and one more, such as the grant of a lock.
    #[must_use]
    pub fn with(&self, guard: Guard) -> Self {
        let guards = self.0.iter().cloned();
        Self(guards.chain([guard]).collect())
    }

    /// Returns the guards for a write: these, followed by the write's own.
    #[must_use]
    pub fn followed_by(&self, own: Vec<Guard>) -> Vec<Guard> {
        if mutation::is_on(Mutation::HandleWithoutGuards) {
            return own;
        }
        let guards = self.0.iter().cloned();
        guards.chain(own).collect()
    }
}
