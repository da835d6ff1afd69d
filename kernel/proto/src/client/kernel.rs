//! The table of the kernel's operations: puts and conditional transactions, and those with which operators
//! change sessions, rights, groups and imported nodes.
//!
//! A new operation is a row at the end, with the next tag. Its `protocol` must be one that is not released
//! yet. Box large arguments: a variant that enlarges the enum changes the bytes of all the others.
//! `docs/internals/design-interfaces.md` has all steps.

mod arguments;
mod samples;
mod table;

use self::table::kernel_operations;
use super::{Operation, Put, Txn};
use crate::cluster::Amendment;
use crate::group::GroupConfig;
use crate::group_call::{
    AcceptLoss, AddPartitions, ConfigureGroup, CordonMember, DeclinePartitions, DropPartitions,
    LimitRanges, MergeRanges, NewPartition, RemoveGroup, SetOnLoss, SplitRange,
};
use crate::handshake::Version;
use crate::import::{Apply, CopiedNode, ITEMS_MAX, Transfer};
use crate::partition::{
    ChooseReplica, DeclareMap, EnsureMap, Layout, OnLoss, PartitionId, RangeLimits,
    WithdrawFollowers,
};
use crate::replacement::{ChangePlugin, ReplacePlugin};
use crate::reply::{KernelRefusal, Refusal};
use crate::session::{Expire, KERNEL, RemoveName, Revoke, SkipEvent};
use crate::{Digest, SessionId, Zxid};

kernel_operations! {
    /// An operation that the kernel executes itself. The reply is an
    /// [`Outcome::Invoked`](crate::reply::Outcome::Invoked), because earlier versions of the protocol
    /// carry these operations as calls. Only `Put` has another reply.
    #[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
    #[repr(u8)]
    pub enum KernelOperation {
        /// A call to [`KERNEL`] that names no operation. The leader refuses it in the session's order.
        Unknown { operation: String, payload: Vec<u8> } = 11,
        /// A call to [`KERNEL`] whose arguments cannot be decoded. The leader refuses it too.
        Malformed { operation: String, payload: Vec<u8> } = 12,

        /// The leader checks the grant first. It then needs feature level 2 to record the revocation.
        #[row(name = "revoke", arguments = json, protocol = V4, level = 1,
            sample = Revoke { path: "/a".into(), token: Zxid(7) })]
        Revoke(Revoke) = 0,

        /// Without `now`, it needs feature level 2.
        #[row(name = "expire", arguments = json, protocol = V4, level = 1,
            sample = Expire { session: SessionId(7), now: true })]
        Expire(Expire) = 1,

        #[row(name = "remove-name", arguments = json, protocol = V4, level = 1,
            sample = RemoveName { digest: Digest([0x11; 32]), name: "a".into() })]
        RemoveName(RemoveName) = 2,

        /// Replaces the access document, and replies with an [`Applied`](crate::access::Applied). `json` is a
        /// [`SetAccess`](crate::access::SetAccess). Servers store and limit a document as JSON, and decode it
        /// only for a caller with the right.
        #[row(name = "set-access", arguments = verbatim, protocol = V4, level = 2,
            sample = b"{}".into())]
        SetAccess { json: Vec<u8> } = 3,

        /// Replies with [`Partitions`](crate::group_call::Partitions), as does `DropPartitions`.
        #[row(name = "add-partitions", arguments = json, protocol = V4, level = 2,
            sample = AddPartitions {
                group: "g".into(),
                partitions: vec![NewPartition::named("a").with_label("eu")],
            })]
        AddPartitions(AddPartitions) = 4,

        #[row(name = "drop-partitions", arguments = json, protocol = V4, level = 2,
            sample = DropPartitions { group: "g".into(), names: vec!["a".into()] })]
        DropPartitions(DropPartitions) = 5,

        #[row(name = "configure-group", arguments = json, protocol = V4, level = 2,
            sample = ConfigureGroup { group: "g".into(), config: GroupConfig { retention_ms: Some(7) } })]
        ConfigureGroup(ConfigureGroup) = 6,

        /// Gives this transaction and all later ones higher zxids than this one (rule R3).
        #[row(name = "import-advance", arguments = compact, protocol = V4, level = 2,
            sample = Zxid(7))]
        ImportAdvance(Zxid) = 7,

        /// Creates or changes the nodes that differ. A new node changes the stat of its parent, which
        /// must therefore be copied again.
        #[row(name = "import-copy", arguments = items, protocol = V4, level = 2,
            sample = vec![samples::node(); 2])]
        ImportCopy(Vec<CopiedNode>) = 8,

        /// Deletes those of the nodes that exist and have no children.
        #[row(name = "import-remove", arguments = items, protocol = V4, level = 2,
            sample = vec!["/a".into(), "/b".into()])]
        ImportRemove(Vec<String>) = 9,

        /// Changes nothing, and replies with a [`Difference`](crate::import::Difference) for each node
        /// that `ImportCopy` would create or change.
        #[row(name = "import-compare", arguments = items, protocol = V4, level = 2,
            sample = vec![samples::node()])]
        ImportCompare(Vec<CopiedNode>) = 10,

        #[row(name = "skip-event", arguments = json, protocol = V4, level = 1,
            sample = SkipEvent { mount: "/a".into(), event: "0f".into() })]
        SkipEvent(SkipEvent) = 13,

        /// Replies with the [`Partitions`](crate::group_call::Partitions) on which it had an effect.
        #[row(name = "decline-partitions", arguments = json, protocol = V4, level = 3,
            sample = samples::declines())]
        DeclinePartitions(DeclinePartitions) = 14,

        #[row(name = "cordon-member", arguments = json, protocol = V4, level = 3,
            sample = CordonMember { group: "g".into(), member: "a".into(), cordoned: true })]
        CordonMember(CordonMember) = 15,

        /// Replies with false if it must be repeated, because not all members fit into a transaction.
        #[row(name = "remove-group", arguments = json, protocol = V4, level = 3,
            sample = RemoveGroup { group: "g".into() })]
        RemoveGroup(RemoveGroup) = 16,

        /// Replaces `ImportCopy` and `ImportRemove`.
        #[row(name = "import-apply", arguments = compact, protocol = V4, level = 3,
            sample = Box::new(samples::apply()))]
        ImportApply(Box<Apply>) = 17,

        /// Replies with `null`.
        #[row(name = "limit-ranges", arguments = json, protocol = V4, level = 3,
            sample = LimitRanges { group: "g".into(), limits: Some(RangeLimits { min: 2, max: 3 }) })]
        LimitRanges(LimitRanges) = 18,

        /// Replies with the new [`Partitions`](crate::group_call::Partitions).
        #[row(name = "split-range", arguments = json, protocol = V4, level = 3,
            sample = SplitRange { group: "g".into(), partition: PartitionId(3), points: vec![4, 5] })]
        SplitRange(SplitRange) = 19,

        /// Replies with `null` when the merge has begun.
        #[row(name = "merge-ranges", arguments = json, protocol = V4, level = 3,
            sample = MergeRanges { group: "g".into(), partition: PartitionId(3), into: PartitionId(4) })]
        MergeRanges(MergeRanges) = 20,

        /// Replies with `null`.
        #[row(name = "set-on-loss", arguments = json, protocol = V5, level = 4,
            sample = SetOnLoss { group: "g".into(), on_loss: OnLoss::Wait })]
        SetOnLoss(SetOnLoss) = 21,

        /// Replies with the [`Partitions`](crate::group_call::Partitions) that were waiting.
        #[row(name = "accept-loss", arguments = json, protocol = V5, level = 4,
            sample = AcceptLoss { group: "g".into(), partitions: vec![PartitionId(3)], seen: Zxid(9) })]
        AcceptLoss(AcceptLoss) = 22,

        /// Replies with a [`Replaced`](crate::replacement::Replaced).
        #[row(name = "replace-plugin", arguments = json, protocol = V5, level = 1,
            sample = Box::new(samples::replace_plugin()))]
        ReplacePlugin(Box<ReplacePlugin>) = 23,

        /// Replies with an [`Ensured`](crate::partition::Ensured). A change of the limits for ranges needs
        /// feature level 3, and one of `on_loss` needs level 4.
        #[row(name = "ensure-map", arguments = json, protocol = V5, level = 1,
            sample = Box::new(samples::ensure_map()))]
        EnsureMap(Box<EnsureMap>) = 24,

        /// Replies with `null`.
        #[row(name = "amend-cluster", arguments = json, protocol = V5, level = 4,
            sample = Box::new(Amendment::GatewayTimeout(2)))]
        AmendCluster(Box<Amendment>) = 25,

        #[row(name = "transfer-subtree", arguments = json, protocol = V5, level = 4,
            sample = Box::new(samples::transfer()))]
        TransferSubtree(Box<Transfer>) = 26,

        /// Replaces `ReplacePlugin`. Replies with a [`PluginChanged`](crate::replacement::PluginChanged).
        #[row(name = "change-plugin", arguments = json, protocol = V6, level = 1,
            sample = Box::new(samples::change_plugin()))]
        ChangePlugin(Box<ChangePlugin>) = 27,

        /// Replies as the `Set` or the `Create` does that it has become, so that the log and the audit log
        /// show it as one of these. If it has created parents, it replies as the `Multi` of all creations.
        #[row(name = "put", arguments = compact, protocol = V6, level = 1,
            sample = Box::new(samples::put()))]
        Put(Box<Put>) = 28,

        /// Replies with a [`TxnReply`](super::TxnReply).
        #[row(name = "txn", arguments = compact, protocol = V6, level = 1,
            sample = Box::new(samples::txn()))]
        Txn(Box<Txn>) = 29,

        /// Replies as `EnsureMap` does.
        #[row(name = "declare-map", arguments = json, protocol = V6, level = 5,
            sample = Box::new(samples::declare_map()))]
        DeclareMap(Box<DeclareMap>) = 30,

        /// Replies with the [`Partitions`](crate::group_call::Partitions) in which the member is chosen.
        #[row(name = "choose-replica", arguments = json, protocol = V6, level = 5,
            sample = Box::new(samples::choose_replica()))]
        ChooseReplica(Box<ChooseReplica>) = 31,

        /// Replies with [`Withdrawals`](crate::partition::Withdrawals).
        #[row(name = "withdraw-followers", arguments = json, protocol = V6, level = 5,
            sample = Box::new(samples::withdraw_followers()))]
        WithdrawFollowers(Box<WithdrawFollowers>) = 32,
    }
}

impl KernelOperation {
    /// Returns the map that the operation creates or configures, if it is of that kind.
    #[must_use]
    pub fn ensured_map(&self) -> Option<&EnsureMap> {
        match self {
            Self::EnsureMap(map) => Some(map),
            Self::DeclareMap(call) => Some(&call.map),
            _ => None,
        }
    }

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
        let names_bytes = |map: &EnsureMap| match &map.layout {
            Some(Layout::Names(names)) => text * names.len(),
            _ => 0,
        };
        let arguments = match self {
            Self::Revoke(_) | Self::Expire(_) | Self::RemoveName(_) => call(),
            Self::ConfigureGroup(_) | Self::ImportAdvance(_) | Self::SkipEvent(_) => call(),
            Self::DeclinePartitions(_) | Self::CordonMember(_) | Self::RemoveGroup(_) => call(),
            Self::LimitRanges(_) | Self::MergeRanges(_) | Self::SetOnLoss(_) => call(),
            Self::ReplacePlugin(_) => call(),
            Self::Put(put) => put.bytes(),
            Self::Txn(txn) => size_of::<Txn>() + txn.bytes(),
            Self::ChangePlugin(it) => {
                call() + size_of::<ChangePlugin>() + text * (it.allow.len() + it.withdraw.len())
            }
            Self::AmendCluster(_) => call() + size_of::<Amendment>(),
            Self::EnsureMap(map) => call() + names_bytes(map),
            Self::DeclareMap(it) => call() + size_of::<DeclareMap>() + names_bytes(&it.map),
            Self::ChooseReplica(it) => {
                call() + size_of::<ChooseReplica>() + size_of_val(&*it.loss.partitions)
            }
            Self::WithdrawFollowers(_) => call() + size_of::<WithdrawFollowers>(),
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

impl From<Put> for Operation {
    fn from(put: Put) -> Self {
        KernelOperation::Put(Box::new(put)).into()
    }
}

impl From<Txn> for Operation {
    fn from(txn: Txn) -> Self {
        KernelOperation::Txn(Box::new(txn)).into()
    }
}
