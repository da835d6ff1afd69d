//! The nodes of suspended work (rule R63). The leader creates them, and an operator deletes one to
//! have its work tried again.

use folkmoot_proto::reply::Refusal;
use folkmoot_proto::split_last;

use super::TransactionBuilder;
use super::tree::{check, delete_unchecked, put};
use crate::state::View;
use crate::state::kernel_nodes::{self, SUSPENDED};

/// Creates the node with this name.
pub(crate) fn add(
    builder: &mut TransactionBuilder,
    name: &str,
    value: &impl serde::Serialize,
) -> Result<(), Refusal> {
    if builder.view().node(SUSPENDED).is_none() {
        put(builder, SUSPENDED, Vec::new(), None)?;
    }
    kernel_nodes::suspension(name)
        .holding()
        .write(builder, &value)
}

pub(super) fn is_suspension(path: &str) -> bool {
    split_last(path).is_some_and(|(parent, _)| parent == SUSPENDED)
}

/// Deletes the node at a valid path, if it has the expected version.
pub(crate) fn lift(
    builder: &mut TransactionBuilder,
    path: &str,
    expected: Option<u64>,
) -> Result<(), Refusal> {
    check(builder, path, expected)?;
    delete_unchecked(builder, path)
}
