//! How much a transaction can write.
//!
//! The default limits of a cluster are below what ZooKeeper accepts. Its
//! clients therefore have higher ones, except where the operator has chosen a lower limit.

use folkmoot_proto::limits::{
    Limits, REQUEST_BYTES_MAX, TXN_EFFECTS_MAX, ZOOKEEPER_EPHEMERALS_MAX, ZOOKEEPER_VALUE_BYTES_MAX,
};

/// Bytes that the end of a session writes for an ephemeral node, besides its path.
const DELETION_BYTES: u64 = 64;

/// The limits that apply to a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) value_bytes: usize,
    pub(super) txn_bytes: usize,
    /// Effects and completions.
    pub(super) effects: usize,
    /// Ephemeral nodes of a session.
    pub(super) ephemerals: usize,
    /// The [`deletion_bytes`] of a session.
    pub(super) deletion_bytes: u64,
}

impl Bounds {
    /// The most that a log entry can hold.
    pub(super) const WIDEST: Self = Self {
        value_bytes: ZOOKEEPER_VALUE_BYTES_MAX,
        txn_bytes: REQUEST_BYTES_MAX,
        effects: usize::MAX,
        ephemerals: ZOOKEEPER_EPHEMERALS_MAX,
        deletion_bytes: u64::MAX,
    };

    /// Returns the bounds for native clients, plugins and the kernel. Deletions can fill half of a
    /// session's end. The other half is for its waits and the events of the mounts (rule R32,
    /// `Limits::check`).
    pub(super) fn native(limits: &Limits) -> Self {
        Self {
            value_bytes: limits.value_bytes_max as usize,
            txn_bytes: limits.txn_bytes_max as usize,
            effects: TXN_EFFECTS_MAX,
            ephemerals: limits.session_ephemerals_max as usize,
            deletion_bytes: u64::from(limits.txn_bytes_max / 2),
        }
    }

    pub(super) fn zookeeper(limits: &Limits) -> Self {
        let (chosen, default) = (Self::native(limits), Self::native(&Limits::default()));
        let raised = |limit: fn(Self) -> usize| match limit(chosen) < limit(default) {
            true => limit(chosen),
            false => limit(chosen).max(limit(Self::WIDEST)),
        };
        Self {
            value_bytes: raised(|bounds| bounds.value_bytes),
            txn_bytes: raised(|bounds| bounds.txn_bytes),
            ephemerals: raised(|bounds| bounds.ephemerals),
            ..Self::WIDEST
        }
    }
}

/// Returns what the end of a session writes for its ephemeral nodes. Each path is written twice: in
/// the deletion, and in the event for the mount.
pub(super) fn deletion_bytes(nodes: u32, path_bytes: u64) -> u64 {
    path_bytes * 2 + u64::from(nodes) * DELETION_BYTES
}
