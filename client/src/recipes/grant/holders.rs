//! The grants of a session that have a holder. A plugin can return the same grant twice, and the
//! release of one holder would then end it for the other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;

use crate::error::CallError;

#[derive(Clone, Debug, Default)]
pub(crate) struct Holders(Arc<Mutex<BTreeSet<(Zxid, String)>>>);

impl Holders {
    /// Records a holder, unless the grant has one.
    pub(super) fn add(&self, guard: &Guard) -> Result<(), CallError> {
        if self.grants().insert((guard.token, guard.path.clone())) {
            return Ok(());
        }
        Err(CallError::Rejected {
            code: "held".to_owned(),
            message: format!(
                "this session already holds {}: release it first",
                guard.path
            ),
            details: Vec::new(),
        })
    }

    pub(super) fn contains(&self, guard: Guard) -> bool {
        self.grants().contains(&(guard.token, guard.path))
    }

    pub(super) fn remove(&self, guard: Guard) {
        self.grants().remove(&(guard.token, guard.path));
    }

    fn grants(&self) -> MutexGuard<'_, BTreeSet<(Zxid, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
