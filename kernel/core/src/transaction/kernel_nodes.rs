//! The writes of the kernel's JSON nodes, and the deletion of one whose value is bad (rule R76).

use folkmoot_proto::access::{ClusterPart, Right, Target};
use folkmoot_proto::group::member_of_record_path;
use folkmoot_proto::import::MARKS;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{SessionId, split_last};
use serde::Serialize;

use super::groups::{self, StoredMember};
use super::{TransactionBuilder, tree};
use crate::access::rights_of;
use crate::mutation::planted::{self, Site};
use crate::state::View;
use crate::state::kernel_nodes::{self, KernelNode, Repair};

impl<T: Serialize> KernelNode<T> {
    /// Sets the value, or creates the node. Its parent must exist.
    pub(crate) fn write(&self, builder: &mut TransactionBuilder, value: &T) -> Result<(), Refusal> {
        self.write_encoded(builder, self.encode(value), None)
    }

    /// Writes the value if it differs. Without a value, the node is deleted if it exists.
    pub(crate) fn update(
        &self,
        builder: &mut TransactionBuilder,
        value: Option<&T>,
    ) -> Result<(), Refusal> {
        let Some(bytes) = value.map(|value| self.encode(value)) else {
            return self.remove(builder);
        };
        match builder.view().node(self.path()) {
            Some(node) if *node.data == *bytes => Ok(()),
            _ => self.write_encoded(builder, bytes, None),
        }
    }
}

impl<T: Serialize> KernelNode<Vec<T>> {
    /// Does the same as [`KernelNode::update`], for a node that exists only while it has entries.
    pub(crate) fn update_entries(
        &self,
        builder: &mut TransactionBuilder,
        entries: Vec<T>,
    ) -> Result<(), Refusal> {
        self.update(builder, Some(entries).filter(|it| !it.is_empty()).as_ref())
    }
}

impl<T> KernelNode<T> {
    /// Writes bytes whose size the caller has checked. With an owner, a new node is ephemeral.
    pub(super) fn write_encoded(
        &self,
        builder: &mut TransactionBuilder,
        mut bytes: Vec<u8>,
        owner: Option<SessionId>,
    ) -> Result<(), Refusal> {
        // Below the level, a server of an earlier release can still lead. It would ignore the node, or
        // stop at the effect (rule R5).
        let (level, needed) = (builder.view().feature_level(), self.kind().level);
        assert!(
            level >= needed,
            "{} needs feature level {needed}, not {level}",
            self.path()
        );
        if planted::strikes(Site::Store, &self.path()) {
            bytes.pop();
        }
        tree::put(builder, self.path(), bytes, owner)
    }

    /// Deletes the node if it exists, whatever its value is.
    pub(crate) fn remove(&self, builder: &mut TransactionBuilder) -> Result<(), Refusal> {
        match builder.view().node(self.path()) {
            Some(_) => tree::delete_unchecked(builder, self.path()),
            None => Ok(()),
        }
    }
}

/// Returns whether a node has a bad value, and its deletion is the repair.
pub(super) fn is_discardable(view: &impl View, path: &str) -> bool {
    let bad = match member_of_record_path(path) {
        Some((group, id)) => StoredMember::read(view, group, id).err(),
        None => kernel_nodes::check(view, path).err(),
    };
    bad.is_some_and(|bad| bad.repair == Repair::Delete)
}

/// Executes an operator's deletion of a node for which [`is_discardable`] holds.
pub(super) fn discard(
    builder: &mut TransactionBuilder,
    session: SessionId,
    path: &str,
    expected: Option<u64>,
) -> Result<(), Refusal> {
    // The lost value can have closed a subtree or fenced a member. The right to write nodes must not
    // suffice to lift that.
    rights_of(builder.view(), session)
        .check(Right::Manage, Target::Cluster(ClusterPart::Servers))?;
    tree::check(builder, path, expected)?;
    if let Some((group, id)) = member_of_record_path(path) {
        return groups::discard_record(builder, group, id);
    }
    // An import's record and its marks go together. Without the marks, the record would let the next
    // import overwrite nodes of clients.
    let top = match split_last(path) {
        Some((record, MARKS)) => record,
        _ => path,
    };
    for child in builder.view().children(top, None, usize::MAX) {
        tree::delete_unchecked(builder, &format!("{top}/{child}"))?;
    }
    tree::delete_unchecked(builder, top)
}
