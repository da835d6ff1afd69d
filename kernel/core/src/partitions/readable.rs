//! The check that a map's nodes can be decoded, before a controller or a plan relies on them (rule R76).
//!
//! No default is safe for these nodes. A map without its `on-loss` gives up data, a member without its
//! record has lost its fence and its drain, and a plan without the merges undoes their moves.

use folkmoot_proto::group::{live_path, members_path};

use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{State, View};
use crate::transaction::groups::StoredMember;

/// Decodes all nodes on which the steps and plans of a group's map depend.
///
/// A leader writes only good values, and executes nothing before it has applied the entries of earlier
/// terms (rule R4). So a result for the applied state holds for the overlay, and for the rest of the term.
pub(crate) fn check_map(applied: &State, group: &str) -> Result<(), BadNode> {
    kernel_nodes::on_loss(group).read(applied)?;
    kernel_nodes::declined(group).read(applied)?;
    kernel_nodes::range_limits(group).read(applied)?;
    kernel_nodes::merging(group).read(applied)?;
    for id in applied.children(&members_path(group), None, usize::MAX) {
        StoredMember::read(applied, group, &id)?;
    }
    for id in applied.children(&live_path(group), None, usize::MAX) {
        kernel_nodes::live_member(group, id).read(applied)?;
    }
    Ok(())
}

/// Returns a value that [`check_map`] has decoded in this term.
#[track_caller]
pub(super) fn checked<T>(value: Result<T, BadNode>) -> T {
    match value {
        Ok(value) => value,
        Err(bad) => panic!("the map's nodes were not checked: {bad}"),
    }
}
