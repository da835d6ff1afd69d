//! The partitions of a member, which the session's task and the owner's handles share.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::group_call::{Decline, DeclineKind};
use folkmoot_proto::limits::MAP_DECLINED_MAX;
use folkmoot_proto::partition::{
    PartitionId, PartitionKey, PartitionLoad, PartitionReport, RangeSamples, SAMPLED_RANGES_MAX,
};
use folkmoot_proto::{Tick, Zxid};

use super::Grant;
use super::followers::Lists;
use super::meter::Meter;
use super::preparing::Preparing;
use super::succession::Succession;
use crate::copies::Keys;
use crate::replicas::{Replicas, Role, Subject};

/// The time after which a report is repeated if the map does not reflect it, in milliseconds.
const REPORT_AGAIN_MS: u64 = 1000;

#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) grant: Grant,
    /// Whether the owner was notified that it owns the partition.
    pub(super) gained: bool,
    /// The number of these notifications. There can be several, because an acknowledgement can
    /// extend a lease that has already expired.
    pub(super) gains: u64,
    /// The last gain whose work has ended.
    pub(super) stopped: u64,
    pub(super) revoke: Option<Revoke>,
    pub(super) released: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Revoke {
    pub(super) movement: Zxid,
    /// The end of the lease at the time of the revoke.
    pub(super) lease_end: Option<Tick>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DueReport {
    pub(super) report: PartitionReport,
    pub(super) sent: Option<Tick>,
}

impl DueReport {
    /// Returns the time from which the report is due. A failed replica is not reported as ready, because
    /// it could replace a healthy one. A release waits for the work on former ranges (rule R39).
    fn at(&self, replicas: &Replicas, succession: &Succession) -> Option<Tick> {
        match (self.report, self.sent) {
            (PartitionReport::Ready { partition, .. }, _) if replicas.has_failed(partition) => None,
            (PartitionReport::Released { partition, .. }, _)
                if succession.has_predecessor(partition)
                    && !mutation::is_on(Mutation::ReleaseBeforeFormerRange) =>
            {
                None
            }
            (_, Some(sent)) => Some(sent.plus_millis(REPORT_AGAIN_MS)),
            (_, None) => Some(Tick::ZERO),
        }
    }
}

/// The owned partitions, for all threads.
#[derive(Debug, Default)]
pub struct Table {
    /// The end of the lease, except for revoked partitions. `None` before the first extension.
    pub(super) lease_end: Option<Tick>,
    pub layout: Zxid,
    pub(super) held: BTreeMap<PartitionId, Held>,
    pub(super) keys: Keys,
    /// The source of the followers. `None` before the first map, and after the end.
    pub(super) lists: Option<Lists>,
    /// Reports that are repeated until the map reflects them.
    pub(super) due: BTreeMap<PartitionId, DueReport>,
    /// The latest load of each partition.
    pub(super) loads: BTreeMap<PartitionId, u64>,
    pub member_load: Option<u64>,
    /// Exists from the first recorded key on. It has its own lock, so that it delays no check of ownership.
    pub(super) meter: OnceLock<Mutex<Meter>>,
    pub(super) replicas: Replicas,
    pub(super) preparing: BTreeMap<PartitionId, Preparing>,
    /// Whether the program has read a preparation. Otherwise, its work does not depend on a source.
    pub follows_sources: bool,
    pub(super) succession: Succession,
    pub(super) retired_as_inherited: BTreeSet<PartitionId>,
    /// Whether the map promotes only replicas that have reported ready.
    pub(super) readiness: bool,
    /// Whether the owner has changed what it may serve, since the leases were last checked.
    pub(super) is_changed: bool,
    /// Whether the cluster has refused the watch of the map. The member and its lease then remain.
    pub(super) is_refused: bool,
    is_starting: bool,
    /// The time beyond which no lease is extended, once the owner stops.
    stops_by: Option<Tick>,
    /// The partitions on which a stopping owner still works. It owns no others.
    unfinished: Option<BTreeSet<PartitionId>>,
}

/// A table that the session's task writes and the handles read.
#[derive(Clone, Debug, Default)]
pub struct SharedTable(Arc<RwLock<Table>>);

impl SharedTable {
    pub fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    /// Returns the grant of a partition, if its lease is valid at `now` and it was not released.
    pub fn owned(&self, partition: PartitionId, now: Tick) -> Option<&Grant> {
        let held = self.held.get(&partition)?;
        (self.is_live(held, now) && !held.released).then_some(&held.grant)
    }

    /// Returns the same grant as [`Self::owned`], and the end of its lease.
    pub fn owned_until(&self, partition: PartitionId, now: Tick) -> Option<(&Grant, Tick)> {
        let end = self.lease_of(self.held.get(&partition)?)?;
        Some((self.owned(partition, now)?, end))
    }

    /// Returns the grant for the partition that contains a key.
    pub fn owned_key(&self, key: &[u8], now: Tick) -> Option<&Grant> {
        self.owned(self.keys.find(key)?, now)
    }

    /// Returns the grants of all owned partitions.
    pub fn grants(&self, now: Tick) -> impl Iterator<Item = &Grant> {
        let live = move |held: &&Held| self.is_live(held, now) && !held.released;
        self.held.values().filter(live).map(|held| &held.grant)
    }

    /// Releases a partition that is being revoked, after its owner has stopped. `gains` is the last
    /// gain that the owner had handled. If the owner has been notified of another gain since, the
    /// partition is not released yet: the owner first handles that gain and its revoke.
    pub fn release(&mut self, partition: PartitionId, token: Zxid, gains: u64) {
        let Some(held) = self.held.get_mut(&partition) else {
            return;
        };
        let is_last = held.grant.token == token && held.gains == gains;
        if is_last {
            held.stopped = gains;
        }
        let Some(revoke) = held.revoke.filter(|_| is_last) else {
            return;
        };
        held.released = true;
        self.add_report(PartitionReport::Released {
            partition,
            movement: revoke.movement,
            token,
        });
    }

    /// Withholds all grants until [`Self::end_start`], so that the owner can first delete obsolete data.
    pub fn begin_start(&mut self) {
        self.is_starting = true;
    }

    pub fn end_start(&mut self) {
        self.is_starting = false;
        self.is_changed |= !self.held.is_empty();
    }

    /// Returns the facts of a replica, between its events `Prepare` and `CancelPrepare`.
    pub fn preparing(&self, partition: PartitionId) -> Option<&Preparing> {
        self.preparing.get(&partition)
    }

    /// Ends all leases at `deadline` at the latest. Returns the deadline of the first call, which holds.
    pub fn stop_by(&mut self, deadline: Tick) -> Tick {
        self.is_changed = true;
        *self.stops_by.get_or_insert(deadline)
    }

    /// Limits the ownership to these partitions, each until its [`Self::end_work`].
    pub fn keep_only(&mut self, unfinished: BTreeSet<PartitionId>) {
        self.unfinished = Some(unfinished);
    }

    /// Ends the ownership of a partition of [`Self::keep_only`].
    pub fn end_work(&mut self, partition: PartitionId) {
        if let Some(unfinished) = &mut self.unfinished {
            unfinished.remove(&partition);
        }
    }

    /// Reports that a replica is up to date. This ends an `Unready` from the time of the preparation.
    pub fn prepared(&mut self, partition: PartitionId, movement: Zxid) {
        // The event that cancels the preparation is on its way. The report would be repeated until the
        // partition changes again, which can take long for a queued replica.
        if self.preparing(partition).map(|it| it.movement) != Some(movement) {
            return;
        }
        if self.replicas.role(partition) == Some(Role::Preparing) {
            self.replicas.end_wish(partition, Subject::Readiness);
        }
        self.add_report(PartitionReport::Ready {
            partition,
            movement,
        });
    }

    /// Declines a replica, or its successors until [`Self::end_retired`]. After `Failed`, the partition
    /// is no longer owned.
    pub fn decline(&mut self, partition: PartitionId, kind: DeclineKind) {
        match (kind, self.replicas.role(partition)) {
            (
                DeclineKind::Unserved,
                None | Some(Role::Inherited | Role::Queued | Role::Preparing | Role::Follower),
            )
            | (DeclineKind::Unready, Some(Role::Owner)) => {}
            (_, Some(_)) => {
                self.replicas.decline(partition, kind);
                self.is_changed |= kind == DeclineKind::Failed;
            }
            (_, None) => {
                for successor in self.succession.successors(partition) {
                    if self.replicas.role(successor).is_some() {
                        self.decline(successor, kind);
                    }
                }
            }
        }
    }

    /// Stops repeating `Unserved`, because the owner serves the partition or no longer tries to.
    pub fn end_unserved(&mut self, partition: PartitionId) {
        self.replicas.end_wish(partition, Subject::Ownership);
    }

    /// Returns whether the next drop, split or merge to handle ends a replica that never passed to this
    /// incarnation.
    pub fn has_retired_as_inherited(&self, partition: PartitionId) -> bool {
        self.retired_as_inherited.contains(&partition)
    }

    /// Records that the owner has handled a drop, a split or a merge, and so has ended its work on that
    /// replica. Returns the partitions whose predecessor it was.
    pub fn end_retired(&mut self, partition: PartitionId) -> BTreeSet<PartitionId> {
        self.retired_as_inherited.remove(&partition);
        let later = self.succession.end(partition);
        let waits = |it: &PartitionId| self.held.get(it).is_some_and(|held| !held.gained);
        self.is_changed |= later.iter().any(waits);
        later
    }

    /// Returns whether the owner may still work on a former partition with keys of this one.
    pub fn has_predecessor(&self, partition: PartitionId) -> bool {
        self.succession.has_predecessor(partition)
    }

    /// Returns whether the cluster has ended the ownership with this token, so that another member can
    /// have the keys. A split or a merge that leaves all keys with this member does not count, until
    /// [`Self::end_retired`].
    pub fn is_taken(&self, partition: PartitionId, token: Zxid) -> bool {
        let held = self.held.get(&partition);
        held.is_none_or(|held| held.grant.token != token)
            && !self.succession.is_covered(partition)
            && !self.is_refused
    }

    /// Returns whether the session's task must check the leases again, because of a decline.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Forgets the declines that were sent, so that failed partitions are assigned again. The cluster must
    /// not have executed any: it would have given such a partition to another member.
    pub fn withdraw_declines(&mut self) {
        self.replicas.withdraw_declines();
        self.is_changed = true;
    }

    /// Returns the declines that can be sent, and when. An owner fails only once its work has ended.
    fn declines(&self) -> impl Iterator<Item = (Decline, Tick)> {
        self.replicas.due().filter_map(|(partition, kind, at)| {
            if kind == DeclineKind::Unready && !self.readiness {
                return None;
            }
            let held = self
                .held
                .get(&partition)
                .filter(|_| kind == DeclineKind::Failed);
            let works = held.is_some_and(|held| held.stopped < held.gains)
                || (kind == DeclineKind::Failed && self.has_predecessor(partition));
            let token = held.map(|held| held.grant.token);
            (!works).then_some((
                Decline {
                    partition,
                    kind,
                    token,
                },
                at,
            ))
        })
    }

    /// Returns the declines for the next request.
    pub fn take_declines(&mut self, now: Tick) -> Vec<Decline> {
        let due = self.declines().filter(|(_, at)| *at <= now);
        let mut due = Vec::from_iter(due);
        // Those that the cluster has no room for must not keep the others from being sent.
        due.sort_by_key(|(decline, at)| (decline.kind == DeclineKind::GiveBack, *at));
        let due = Vec::from_iter(due.into_iter().take(MAP_DECLINED_MAX).map(|it| it.0));
        for decline in &due {
            self.replicas.sent(decline.partition, decline.kind, now);
        }
        due
    }

    fn add_report(&mut self, report: PartitionReport) {
        let sent = None;
        self.due
            .insert(partition_of(&report), DueReport { report, sent });
    }

    /// Returns at most `count` reports that are due at `now`.
    pub fn take_reports(&mut self, now: Tick, count: usize) -> Vec<PartitionReport> {
        let is_due = |due: &&mut DueReport| {
            due.at(&self.replicas, &self.succession)
                .is_some_and(|at| at <= now)
        };
        let mut due = Vec::from_iter(self.due.values_mut().filter(is_due));
        // Reports that the cluster ignores for now must not keep the others from being sent.
        due.sort_by_key(|due| due.sent);
        let due = due.into_iter().take(count);
        due.map(|due| {
            due.sent = Some(now);
            due.report
        })
        .collect()
    }

    /// Returns the time at which the next report or decline is due.
    pub fn reports_at(&self) -> Option<Tick> {
        let reports = self
            .due
            .values()
            .filter_map(|due| due.at(&self.replicas, &self.succession));
        let declines = self.declines().map(|(_, at)| at);
        reports.chain(declines).min()
    }

    /// Records the load of an owned partition. Returns whether it is the first recorded load.
    pub fn measured(&mut self, partition: PartitionId, load: u64, now: Tick) -> bool {
        if self.owned(partition, now).is_none() {
            return false;
        }
        let is_first = self.loads.is_empty();
        self.loads.insert(partition, load);
        is_first
    }

    /// Records work for a key, if its partition is owned. Returns whether this is the first call.
    pub fn record_key(&self, key: &[u8], cost: u64, now: Tick) -> bool {
        let is_first = self.meter.get().is_none();
        self.meter.get_or_init(Mutex::default);
        let held = self.keys.find(key).and_then(|it| self.held.get(&it));
        if let Some(held) = held.filter(|held| self.is_live(held, now))
            && let Some(mut meter) = self.meter()
        {
            meter.record(held, key, cost, now);
        }
        is_first
    }

    fn meter(&self) -> Option<MutexGuard<'_, Meter>> {
        let locked = self.meter.get()?.lock();
        Some(locked.unwrap_or_else(PoisonError::into_inner))
    }

    /// Turns the recorded keys into loads. A revoked partition gets none, because its work is ending.
    pub(super) fn measure(&self, now: Tick) {
        if let Some(mut meter) = self.meter() {
            let is_served = |held: &&Held| self.is_live(held, now) && held.revoke.is_none();
            meter.measure(self.held.values().filter(is_served), now);
        }
    }

    /// Returns the samples of the hottest ranges, and lets the recorded keys age.
    pub(super) fn take_samples(&self, now: Tick) -> Vec<RangeSamples> {
        let mut loads = self.loads(None, now, usize::MAX);
        loads.retain(|it| it.load > 0);
        loads.sort_by_key(|it| Reverse(it.load));
        let Some(mut meter) = self.meter() else {
            return Vec::new();
        };
        let mut ranges = Vec::new();
        for PartitionLoad {
            partition, token, ..
        } in loads.into_iter().take(SAMPLED_RANGES_MAX)
        {
            let key = self.held.get(&partition).map(|held| &held.grant.key);
            if let Some(&PartitionKey::Range { first, last }) = key {
                let samples = meter.sampler.samples(first..=last);
                ranges.push(RangeSamples {
                    partition,
                    token,
                    samples,
                });
            }
        }
        meter.sampler.age();
        ranges
    }

    /// Returns the loads of at most `count` owned partitions after `after`.
    pub(super) fn loads(
        &self,
        after: Option<PartitionId>,
        now: Tick,
        count: usize,
    ) -> Vec<PartitionLoad> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (held, meter) = (self.held.range((from, Bound::Unbounded)), self.meter());
        let owned = held.filter_map(|(&partition, _)| {
            let reported = self.loads.get(&partition).copied();
            let load = reported.or_else(|| meter.as_ref()?.rate(partition))?;
            let token = self.owned(partition, now)?.token;
            Some(PartitionLoad {
                partition,
                token,
                load,
            })
        });
        owned.take(count).collect()
    }

    pub(super) fn has_loads(&self) -> bool {
        !self.loads.is_empty() || self.member_load.is_some() || self.meter.get().is_some()
    }

    pub(super) fn lease_of(&self, held: &Held) -> Option<Tick> {
        let revoke = held
            .revoke
            .filter(|_| !mutation::is_on(Mutation::LeaseThroughRevoke));
        let end = revoke.map_or(self.lease_end, |of| of.lease_end)?;
        Some(self.stops_by.map_or(end, |deadline| end.min(deadline)))
    }

    pub(super) fn is_live(&self, held: &Held, now: Tick) -> bool {
        let (partition, unfinished) = (held.grant.partition, self.unfinished.as_ref());
        self.lease_of(held).is_some_and(|over| now < over)
            && !self.is_starting
            && !self.replicas.has_failed(partition)
            && !self.succession.is_being_freed(partition)
            && unfinished.is_none_or(|it| it.contains(&partition))
    }

    pub(super) fn remove(&mut self, partition: PartitionId) -> Option<Held> {
        let held = self.held.remove(&partition)?;
        self.keys.remove(&held.grant.key, partition);
        self.loads.remove(&partition);
        Some(held)
    }
}

fn partition_of(report: &PartitionReport) -> PartitionId {
    match report {
        PartitionReport::Ready { partition, .. } | PartitionReport::Released { partition, .. } => {
            *partition
        }
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::group_call::DeclineKind::{Failed, GiveBack, Unready, Unserved};

    use super::*;

    const P: PartitionId = PartitionId(1);
    const KEY: PartitionKey = PartitionKey::Range { first: 0, last: 9 };
    const OTHER: PartitionId = PartitionId(2);
    const OTHER_KEY: PartitionKey = PartitionKey::Range {
        first: 50,
        last: 59,
    };

    fn table(role: Role) -> Table {
        let mut table = Table {
            readiness: true,
            ..Table::default()
        };
        table.replicas.set(P, &KEY, role);
        table.replicas.set(OTHER, &OTHER_KEY, role);
        if role == Role::Preparing {
            let preparing = Preparing {
                movement: Zxid(5),
                incarnation: Zxid(1),
                data: crate::DataState::Empty,
                source: None,
            };
            table.preparing = [(P, preparing.clone()), (OTHER, preparing)].into();
        }
        table
    }

    fn sent(table: &mut Table, millis: u64) -> Vec<(PartitionId, DeclineKind)> {
        let declines = table.take_declines(Tick::ZERO.plus_millis(millis));
        declines.iter().map(|it| (it.partition, it.kind)).collect()
    }

    #[test]
    fn unserved_is_repeated_beside_a_give_back_while_the_member_owns() {
        let mut table = table(Role::Owner);
        table.decline(P, GiveBack);
        table.decline(P, Unserved);
        assert_eq!(sent(&mut table, 0), [(P, Unserved), (P, GiveBack)]);
        assert_eq!(sent(&mut table, 999), []);
        assert_eq!(sent(&mut table, 1_000), [(P, Unserved)]);
        table.replicas.set(P, &KEY, Role::Follower);
        table.decline(P, Unserved);
        assert_eq!(sent(&mut table, 10_000), [(P, GiveBack)]);
    }

    #[test]
    fn a_failed_replica_is_not_reported_as_ready() {
        let mut table = table(Role::Preparing);
        table.decline(P, Failed);
        table.prepared(P, Zxid(5));
        assert_eq!(table.take_reports(Tick::ZERO, 1), []);
        assert_eq!(sent(&mut table, 0), [(P, Failed)]);
        assert_eq!(table.reports_at(), Some(Tick::ZERO.plus_millis(1_000)));
        table.withdraw_declines();
        assert_eq!(table.take_reports(Tick::ZERO, 1).len(), 1);
    }

    #[test]
    fn a_preparation_ends_only_the_lag_before_it() {
        let mut table = table(Role::Preparing);
        table.decline(P, Unready);
        table.prepared(P, Zxid(5));
        table.prepared(OTHER, Zxid(5));
        table.decline(OTHER, Unready);
        table.replicas.set(P, &KEY, Role::Follower);
        table.replicas.set(OTHER, &OTHER_KEY, Role::Follower);
        assert_eq!(sent(&mut table, 0), [(OTHER, Unready)]);
    }

    #[test]
    fn a_decline_of_a_range_that_was_just_split_holds_for_its_parts() {
        let (whole, key) = (PartitionId(0), PartitionKey::Range { first: 0, last: 19 });
        for kind in [Failed, GiveBack, Unready] {
            let mut table = table(Role::Follower);
            table
                .succession
                .retire((whole, key.clone()), vec![(P, KEY)]);
            table.succession.add(P, &KEY);
            table.decline(whole, kind);
            table.end_retired(whole);
            assert_eq!(sent(&mut table, 0), [(P, kind)]);
        }
    }

    #[test]
    fn a_range_is_taken_unless_its_heirs_have_all_its_keys() {
        let former = PartitionId(0);
        for (last, is_taken) in [(4, false), (9, false), (10, true)] {
            let mut table = table(Role::Owner);
            let key = PartitionKey::Range { first: 0, last };
            table.succession.retire((former, key), vec![(P, KEY)]);
            table.succession.add(P, &KEY);
            assert_eq!(table.is_taken(former, Zxid(5)), is_taken, "{last}");
        }
    }

    #[test]
    fn a_refusal_withdraws_only_the_declines_that_were_sent() {
        let mut table = table(Role::Follower);
        table.decline(P, Failed);
        assert_eq!(sent(&mut table, 0), [(P, Failed)]);
        table.decline(OTHER, Failed);
        table.withdraw_declines();
        assert_eq!(sent(&mut table, 1_000), [(OTHER, Failed)]);
    }
}
