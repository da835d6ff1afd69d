//! The revokes that this leader has applied, and the leases that can outlast them (rule R35).
//!
//! A *revoke* asks an owner to release its partition. An owner that never answers loses the partition by
//! force, but only once it cannot be serving any more. Each heartbeat extends the owner's *lease* on its
//! partitions by one session timeout, except for those whose revoke is applied. So the lease has ended
//! one session timeout after that.
//!
//! The time is kept only in this leader's memory. A new leader cannot tell which leases its predecessor
//! has extended, and waits a whole timeout again.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{Assignment, PartitionId};
use folkmoot_proto::{MapId, Tick, Zxid};

use crate::partitions::assignment::revoking;
use crate::state::View;

/// The revokes in progress in one map.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Revokes(BTreeMap<PartitionId, Applied>);

#[derive(Debug)]
struct Applied {
    /// The id of the move. The time of an earlier revoke must not count for a later one.
    id: Zxid,
    /// When this leader first found the revoke applied, on the clock of session deadlines.
    at: Tick,
}

impl Revokes {
    /// Records the new revokes, and adds their partitions to `due`, to be examined. It runs in each turn.
    ///
    /// `applied` must be the applied state. A revoke that is only executed does not stop heartbeats
    /// from extending the lease yet, so the wait would begin too early.
    pub(super) fn update(
        &mut self,
        applied: &impl View,
        map: MapId,
        now: Tick,
        due: &mut BTreeSet<PartitionId>,
    ) {
        // `handovers` lists the moving partitions in ascending order. The revokes of all others have ended.
        let moving = applied.handovers(map);
        self.0
            .retain(|partition, _| moving.binary_search(partition).is_ok());
        for partition in moving {
            let record = applied.partition(map, partition);
            let Some(revoke) = record.and_then(|record| revoking(&record.assignment)) else {
                continue;
            };
            let id = revoke.id;
            if self.0.get(&partition).is_none_or(|known| known.id != id) {
                self.0.insert(partition, Applied { id, at: now });
                due.insert(partition);
            }
        }
    }

    /// Returns the partitions whose owners were asked to release them.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.0.keys().copied()
    }

    /// Returns when this leader applied the revoke of the move in `assignment`. Returns `None` if
    /// that move does not revoke, or its revoke is not applied yet.
    pub(super) fn applied_at(
        &self,
        partition: PartitionId,
        assignment: &Assignment,
    ) -> Option<Tick> {
        let movement = assignment.movement.as_ref()?;
        let applied = self.0.get(&partition)?;
        (applied.id == movement.id).then_some(applied.at)
    }
}
