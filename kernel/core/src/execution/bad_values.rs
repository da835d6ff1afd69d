//! The bad values of the kernel's nodes that an operator must repair (rule R76).

use super::{Execution, Work};
use crate::partitions::check_map;
use crate::state::kernel_nodes::{self, BadNode, SUSPENDED};
use crate::state::{State, View as _};

impl Execution {
    /// Returns the bad values among the cluster's settings, and those for which work is suspended.
    ///
    /// Only a leader that has applied all earlier entries returns any. After a restart, a server passes
    /// through former states, whose bad values can have been repaired since.
    #[must_use]
    pub fn bad_values(&self) -> Vec<BadNode> {
        let leader = self.leader.as_ref();
        if !leader.is_some_and(|leader| leader.is_settled(&self.cx)) {
            return Vec::new();
        }
        let state = self.state();
        let mut found = kernel_nodes::bad_settings(state);
        for name in state.children(SUSPENDED, None, usize::MAX) {
            let suspension = kernel_nodes::suspension(name).holding::<Work>();
            if let Ok(Some(work)) = suspension.read(state) {
                found.extend(bad_value_of(state, &work));
            }
        }
        found
    }
}

/// Returns the first bad value that suspended work needs. Work that has panicked has none.
fn bad_value_of(state: &State, work: &Work) -> Option<BadNode> {
    match work {
        Work::Map { map } => check_map(state, &state.map(*map)?.group).err(),
        Work::Members { group } => kernel_nodes::group_config(state, group).err(),
        _ => None,
    }
}
