//! The search for bad values of the kernel's nodes that an operator must repair (rule R76).

use std::collections::{BTreeMap, BTreeSet};

use super::{Execution, Work};
use crate::partitions::{check_map, check_members};
use crate::state::kernel_nodes::{self, BadNode, SUSPENDED};
use crate::state::{State, View as _};

/// The bad values among the cluster's settings, and those for which work is suspended.
#[derive(Debug, Default)]
pub struct BadValues {
    settings: Vec<BadNode>,
    /// The first bad value that each piece of suspended work needs.
    needed: BTreeMap<Work, BadNode>,
    /// The piece that the last review has examined.
    examined: Option<Work>,
}

impl BadValues {
    /// Searches the leader's state again. The server calls it about once per second.
    ///
    /// It changes nothing until the leader has applied all earlier entries. After a restart, a server
    /// passes through former states, whose bad values can have been repaired since.
    pub fn review(&mut self, execution: &Execution) {
        let leader = execution.leader.as_ref();
        if !leader.is_some_and(|leader| leader.is_settled(&execution.cx)) {
            return;
        }
        let state = execution.state();
        self.settings = kernel_nodes::bad_settings(state);
        let suspended = suspended_groups_and_maps(state);
        self.needed.retain(|work, _| suspended.contains(work));

        // A map can have thousands of members, and one bug can suspend many maps. If each review decoded
        // them all, it would stall the leader. So the pieces take turns.
        let mut later = suspended
            .iter()
            .filter(|work| Some(*work) > self.examined.as_ref());
        self.examined = later.next().or(suspended.first()).cloned();
        if let Some(work) = &self.examined {
            match bad_value_of(state, work) {
                Some(bad) => self.needed.insert(work.clone(), bad),
                None => self.needed.remove(work),
            };
        }
    }

    /// Returns the bad values that the reviews have found. A repaired one stays until its work is resumed, or
    /// has its next turn.
    pub fn found(&self) -> impl Iterator<Item = &BadNode> {
        self.settings.iter().chain(self.needed.values())
    }
}

/// Returns the suspended work of those kinds that a bad value can suspend.
fn suspended_groups_and_maps(state: &State) -> BTreeSet<Work> {
    let read = |name| {
        let suspension = kernel_nodes::suspension(name).holding::<Work>();
        suspension.read(state).ok().flatten()
    };
    let names = state.children(SUSPENDED, None, usize::MAX);
    let mut suspended = BTreeSet::from_iter(names.into_iter().filter_map(read));
    suspended.retain(|work| matches!(work, Work::Map { .. } | Work::Members { .. }));
    suspended
}

/// Returns the first bad value that suspended work needs. Returns none if all its values are good.
fn bad_value_of(state: &State, work: &Work) -> Option<BadNode> {
    match work {
        Work::Map { map } => check_map(state, &state.map(*map)?.group).err(),
        Work::Members { group } => {
            let bad_config = kernel_nodes::group_config(state, group).err();
            bad_config.or_else(|| check_members(state, group).err())
        }
        _ => None,
    }
}
