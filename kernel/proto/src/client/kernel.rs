//! The operations with which operators change sessions, rights, groups and imported nodes.

use super::Operation;
use crate::Zxid;
use crate::cluster::Amendment;
use crate::group_call::{
    AcceptLoss, AddPartitions, ConfigureGroup, CordonMember, DeclinePartitions, DropPartitions,
    LimitRanges, MergeRanges, RemoveGroup, SetOnLoss, SplitRange,
};
use crate::import::{Apply, CopiedNode, ITEMS_MAX, Transfer};
use crate::partition::{EnsureMap, Layout};
use crate::replacement::ReplacePlugin;
use crate::reply::Refusal;
use crate::session::{Expire, KERNEL, RemoveName, Revoke, SkipEvent};

/// An operation that the kernel executes itself. The reply is an
/// [`Outcome::Invoked`](crate::reply::Outcome::Invoked), because earlier versions of the protocol
/// carry these operations as calls.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum KernelOperation {
    Revoke(Revoke),
    Expire(Expire),
    RemoveName(RemoveName),
    /// Replaces the access document, and replies with an [`Applied`](crate::access::Applied).
    SetAccess {
        /// A [`SetAccess`](crate::access::SetAccess). Servers store and limit a document as JSON, and
        /// decode it only for a caller with the right.
        json: Vec<u8>,
    },
    /// Replies with [`Partitions`](crate::group_call::Partitions), as does `DropPartitions`.
    AddPartitions(AddPartitions),
    DropPartitions(DropPartitions),
    ConfigureGroup(ConfigureGroup),
    /// Gives this transaction and all later ones higher zxids than this one (rule R3).
    ImportAdvance(Zxid),
    /// Creates or changes the nodes that differ. A new node changes the stat of its parent, which
    /// must therefore be copied again.
    ImportCopy(Vec<CopiedNode>),
    /// Deletes those of the nodes that exist and have no children.
    ImportRemove(Vec<String>),
    /// Changes nothing, and replies with a [`Difference`](crate::import::Difference) for each node
    /// that `ImportCopy` would create or change.
    ImportCompare(Vec<CopiedNode>),
    /// A call to [`KERNEL`] that names no operation. The leader refuses it in the session's order.
    Unknown {
        operation: String,
        payload: Vec<u8>,
    },
    /// A call to [`KERNEL`] whose arguments cannot be decoded. The leader refuses it too.
    Malformed {
        operation: String,
        payload: Vec<u8>,
    },
    SkipEvent(SkipEvent),
    /// Replies with the [`Partitions`](crate::group_call::Partitions) on which it had an effect.
    DeclinePartitions(DeclinePartitions),
    CordonMember(CordonMember),
    /// Replies with false if it must be repeated, because not all members fit into a transaction.
    RemoveGroup(RemoveGroup),
    /// Replaces `ImportCopy` and `ImportRemove`. Since feature level 3.
    ImportApply(Box<Apply>),
    /// Replies with `null`. Since feature level 3, like the next two.
    LimitRanges(LimitRanges),
    /// Replies with the new [`Partitions`](crate::group_call::Partitions).
    SplitRange(SplitRange),
    /// Replies with `null` when the merge has begun.
    MergeRanges(MergeRanges),
    /// Replies with `null`. Since feature level 4 and protocol 5, like the next one.
    SetOnLoss(SetOnLoss),
    /// Replies with the [`Partitions`](crate::group_call::Partitions) that were waiting.
    AcceptLoss(AcceptLoss),
    /// Replies with a [`Replaced`](crate::replacement::Replaced). Since protocol 5.
    ReplacePlugin(Box<ReplacePlugin>),
    /// Replies with an [`Ensured`](crate::partition::Ensured). Since protocol 5.
    EnsureMap(Box<EnsureMap>),
    /// Replies with `null`. Since feature level 4 and protocol 5.
    AmendCluster(Box<Amendment>),
    /// Since feature level 4 and protocol 5.
    TransferSubtree(Box<Transfer>),
}

impl KernelOperation {
    /// Checks the number of items of an import.
    ///
    /// # Errors
    ///
    /// There are more than [`ITEMS_MAX`].
    pub fn check_items(&self) -> Result<(), Refusal> {
        let items = match self {
            Self::ImportCopy(nodes) | Self::ImportCompare(nodes) => nodes.len(),
            Self::ImportRemove(paths) => paths.len(),
            Self::ImportApply(call) => call.steps.len(),
            Self::TransferSubtree(call) => call.except.len(),
            _ => 0,
        };
        match items <= ITEMS_MAX {
            true => Ok(()),
            false => Err(Refusal::TooLarge {
                what: "items of an import".to_owned(),
                limit: ITEMS_MAX as u64,
                actual: items as u64,
            }),
        }
    }

    /// Returns an upper bound of the encoded size in all versions of the protocol, apart from the
    /// fixed part of a request.
    pub(crate) fn bytes(&self) -> usize {
        /// The size of the fields of a text in a list, of an entry of an access control list, and of
        /// a node.
        const FIELDS: (usize, usize, usize) = (8, 24, 160);
        let (text, entry, node) = FIELDS;
        let call = || self.payload().len();
        let copied_bytes = |copied: &CopiedNode| {
            let acl = copied.acl.iter().map(|acl| &acl.identity);
            let acl = acl.map(|name| entry + name.scheme.len() + name.id.len());
            let data = copied.data.as_ref().map_or(0, Vec::len);
            node + copied.path.len() + data + acl.sum::<usize>()
        };
        let arguments = match self {
            Self::Revoke(_) | Self::Expire(_) | Self::RemoveName(_) => call(),
            Self::ConfigureGroup(_) | Self::ImportAdvance(_) | Self::SkipEvent(_) => call(),
            Self::DeclinePartitions(_) | Self::CordonMember(_) | Self::RemoveGroup(_) => call(),
            Self::LimitRanges(_) | Self::MergeRanges(_) | Self::SetOnLoss(_) => call(),
            Self::ReplacePlugin(_) => call(),
            Self::AmendCluster(_) => call() + size_of::<Amendment>(),
            Self::EnsureMap(map) => match &map.layout {
                Some(Layout::Names(names)) => call() + text * names.len(),
                _ => call(),
            },
            Self::AcceptLoss(loss) => call() + size_of_val(&*loss.partitions),
            Self::SplitRange(split) => call() + size_of_val(&*split.points),
            Self::AddPartitions(add) => call() + 2 * text * add.partitions.len(),
            Self::DropPartitions(drop) => call() + text * drop.names.len(),
            Self::TransferSubtree(it) => {
                let hashes = it
                    .original
                    .as_ref()
                    .map_or(0, |it| size_of_val(&*it.hashes));
                node + call() + text * it.except.len() + hashes
            }
            Self::ImportRemove(paths) => paths.iter().map(|path| text + path.len()).sum(),
            Self::ImportCopy(nodes) | Self::ImportCompare(nodes) => {
                nodes.iter().map(copied_bytes).sum()
            }
            Self::ImportApply(call) => {
                let steps = call.steps.iter();
                let steps = steps
                    .map(|step| 2 * node + step.node().map_or(step.path().len(), copied_bytes));
                let root = call.record.as_ref().map_or(0, |record| record.root.len());
                node + root + 10 * call.marks.as_ref().map_or(0, Vec::len) + steps.sum::<usize>()
            }
            Self::SetAccess { json: payload }
            | Self::Unknown { payload, .. }
            | Self::Malformed { payload, .. } => payload.len(),
        };
        KERNEL.len() + self.name().len() + arguments
    }
}

impl From<KernelOperation> for Operation {
    fn from(operation: KernelOperation) -> Self {
        Self::Kernel(Box::new(operation))
    }
}
