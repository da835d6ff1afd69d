//! The check that a map's nodes can be decoded, before a controller or a plan relies on them (rule R76).
//!
//! No default is safe for these nodes. A map without its `on-loss` gives up data, a member without its
//! record has lost its fence and its drain, and a plan without the merges undoes their moves.

use folkmoot_proto::group::{live_path, members_path};

use crate::state::View;
use crate::state::kernel_nodes::{self, BadNode};
use crate::transaction::groups::StoredMember;

/// Decodes all nodes on which the steps and plans of a group's map depend.
///
/// Pass the view that the controller or the plan will read. A bug of this leader can have written a bad
/// value to the overlay, which the applied state does not have yet.
pub(crate) fn check_map(view: &impl View, group: &str) -> Result<(), BadNode> {
    kernel_nodes::on_loss(group).read(view)?;
    kernel_nodes::declined(group).read(view)?;
    kernel_nodes::range_limits(group).read(view)?;
    kernel_nodes::merging(group).read(view)?;
    check_members(view, group)?;
    for id in view.children(&live_path(group), None, usize::MAX) {
        kernel_nodes::live_member(group, id).read(view)?;
    }
    Ok(())
}

/// Decodes the records of a group's members.
pub(crate) fn check_members(view: &impl View, group: &str) -> Result<(), BadNode> {
    for id in view.children(&members_path(group), None, usize::MAX) {
        StoredMember::read(view, group, &id)?;
    }
    Ok(())
}

/// Returns a value that [`check_map`] has decoded in this term.
///
/// # Panics
///
/// If this leader has written a bad value since. The panic costs only the controller or the preview
/// that reads it (rule R63). The check before the next controller suspends the map.
#[track_caller]
pub(super) fn checked<T>(value: Result<T, BadNode>) -> T {
    match value {
        Ok(value) => value,
        Err(bad) => panic!("a bad value was written since the map's nodes were checked: {bad}"),
    }
}
