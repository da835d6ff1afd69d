//! The partitions that a member owns, by this client's clock (rule R35).
//!
//! Acknowledged heartbeats extend the leases of partitions. Each acknowledgement has a position in
//! the map, and counts only once the client has applied the map up to there. It does not extend the
//! lease of a partition whose revoke has been applied. The cluster takes a partition by force no
//! earlier than one session timeout after the leader applied the revoke. By then, the lease has
//! expired.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::Guard;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    MemberIndex, MovePhase, PartitionId, PartitionKey, PartitionLoad, PartitionRecord,
    PartitionReport, owner_path,
};
use folkmoot_proto::{Tick, Zxid};

use super::Lease;
use super::copies::{ChangedPartitions, FullMap, Keys};

/// The maximum number of acknowledgements that wait for the map. With the default session timeout,
/// that is about two minutes of heartbeats.
const ACKNOWLEDGEMENTS_MAX: usize = 64;

/// The time after which a report is repeated if the map does not reflect it, in milliseconds.
const REPORT_AGAIN_MS: u64 = 1000;

/// The interval between reports of loads, in milliseconds.
const LOADS_MS: u64 = 5000;

/// The permission to serve a partition, from its promotion on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The name of the group.
    pub group: Arc<str>,
    /// The id of the partition.
    pub partition: PartitionId,
    /// The range of hashes, or the name, that defines the partition.
    pub key: PartitionKey,
    /// The fencing token: the zxid of the promotion.
    pub token: Zxid,
}

impl Grant {
    /// Returns a guard that holds while this promotion is the current one (rules R13, R33).
    #[must_use]
    pub fn guard(&self) -> Guard {
        Guard {
            path: owner_path(&self.group, self.partition),
            token: self.token,
        }
    }
}

/// An event for the owner of partitions. The events of one partition must be handled in order.
/// `gains` is the number of `Assign` events with this token so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerEvent {
    /// The map has arrived.
    Began,
    /// Bring a replica up to date.
    Prepare {
        partition: PartitionId,
        key: PartitionKey,
        movement: Zxid,
    },
    /// The replica is no longer needed.
    CancelPrepare { partition: PartitionId },
    /// The member owns the partition.
    Assign(Grant),
    /// Release the partition.
    Revoke {
        partition: PartitionId,
        token: Zxid,
        gains: u64,
    },
    /// Release the partition, which was never served.
    Release {
        partition: PartitionId,
        token: Zxid,
        gains: u64,
    },
    /// The member no longer owns the partition.
    Lost {
        partition: PartitionId,
        token: Zxid,
        gains: u64,
    },
    /// No more events follow.
    Ended(HolderEnd),
}

/// The reason the tracking of partitions ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HolderEnd {
    Session {
        expired: bool,
    },
    /// The member has left its group, or is leaving.
    Left,
    Refused {
        reason: String,
    },
}

#[derive(Clone, Debug)]
struct Held {
    grant: Grant,
    /// Whether the owner was notified that it owns the partition.
    gained: bool,
    /// The number of these notifications. There can be several, because an acknowledgement can
    /// extend a lease that has already expired.
    gains: u64,
    revoke: Option<Revoke>,
    released: bool,
}

#[derive(Clone, Copy, Debug)]
struct Revoke {
    movement: Zxid,
    /// The end of the lease at the time of the revoke.
    lease_end: Option<Tick>,
}

#[derive(Clone, Copy, Debug)]
struct DueReport {
    report: PartitionReport,
    sent: Option<Tick>,
}

/// The owned partitions, for all threads.
#[derive(Debug, Default)]
pub struct Table {
    /// The end of the lease, except for revoked partitions. `None` before the first extension.
    lease_end: Option<Tick>,
    pub layout: Zxid,
    held: BTreeMap<PartitionId, Held>,
    keys: Keys,
    /// Reports that are repeated until the map reflects them.
    due: BTreeMap<PartitionId, DueReport>,
    /// The latest load of each partition.
    loads: BTreeMap<PartitionId, u64>,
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

    /// Reports that a replica is up to date.
    pub fn prepared(&mut self, partition: PartitionId, movement: Zxid) {
        self.add_report(PartitionReport::Ready {
            partition,
            movement,
        });
    }

    fn add_report(&mut self, report: PartitionReport) {
        let sent = None;
        self.due
            .insert(partition_of(&report), DueReport { report, sent });
    }

    /// Returns at most `count` reports that are due at `now`.
    pub fn take_reports(&mut self, now: Tick, count: usize) -> Vec<PartitionReport> {
        let is_due = |due: &&mut DueReport| {
            due.sent
                .is_none_or(|sent| sent.plus_millis(REPORT_AGAIN_MS) <= now)
        };
        let due = self.due.values_mut().filter(is_due).take(count);
        due.map(|due| {
            due.sent = Some(now);
            due.report
        })
        .collect()
    }

    /// Returns the time at which the next report is due.
    pub fn reports_at(&self) -> Option<Tick> {
        let at = |due: &DueReport| {
            due.sent
                .map_or(Tick::ZERO, |sent| sent.plus_millis(REPORT_AGAIN_MS))
        };
        self.due.values().map(at).min()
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

    /// Returns the loads of at most `count` owned partitions after `after`.
    fn loads(&self, after: Option<PartitionId>, now: Tick, count: usize) -> Vec<PartitionLoad> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let known = self.loads.range((from, Bound::Unbounded));
        let owned = known.filter_map(|(partition, load)| {
            let token = self.owned(*partition, now)?.token;
            Some(PartitionLoad {
                partition: *partition,
                token,
                load: *load,
            })
        });
        owned.take(count).collect()
    }

    fn lease_of(&self, held: &Held) -> Option<Tick> {
        let revoke = held
            .revoke
            .filter(|_| !mutation::is_on(Mutation::LeaseThroughRevoke));
        revoke.map_or(self.lease_end, |of| of.lease_end)
    }

    fn is_live(&self, held: &Held, now: Tick) -> bool {
        self.lease_of(held).is_some_and(|over| now < over)
    }

    fn remove(&mut self, partition: PartitionId) -> Option<Held> {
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

/// Tracks the partitions of one incarnation of a member (rule R34).
#[derive(Debug)]
pub struct OwnershipTracker {
    pub(crate) group: Arc<str>,
    pub(super) member: String,
    pub(super) incarnation: Zxid,
    table: SharedTable,
    lease: Option<Lease>,
    /// For each acknowledged heartbeat that does not count yet, the time at which it was sent and
    /// the position up to which the map must be applied.
    acknowledged: VecDeque<(Tick, Zxid)>,
    /// The replicas that are being brought up to date, each with its move.
    preparing: BTreeMap<PartitionId, Zxid>,
    began: bool,
    /// Whether the map has changed since the leases were last checked.
    changed: bool,
    /// The time at which the next lease expires.
    next: Option<Tick>,
    /// The earliest time at which to send the loads again.
    loads_from: Tick,
    /// The last partition whose load was sent, if more loads follow in another frame.
    loads_after: Option<PartitionId>,
    events: Vec<OwnerEvent>,
}

impl OwnershipTracker {
    pub fn new(group: String, member: String, incarnation: Zxid, table: SharedTable) -> Self {
        Self {
            group: group.into(),
            member,
            incarnation,
            table,
            lease: None,
            acknowledged: VecDeque::new(),
            preparing: BTreeMap::new(),
            began: false,
            changed: false,
            next: None,
            loads_from: Tick::ZERO,
            loads_after: None,
            events: Vec::new(),
        }
    }

    /// Returns the events since the last call.
    pub(super) fn take_events(&mut self) -> Vec<OwnerEvent> {
        std::mem::take(&mut self.events)
    }

    /// Applies an update of the map. This removes lost partitions and stops the leases of revoked
    /// ones, before acknowledgements can extend the remaining leases.
    pub(super) fn handle_map(&mut self, map: &FullMap, changed: &ChangedPartitions) {
        let shared = self.table.clone();
        let mut table = shared.write();
        table.layout = map.layout;
        self.changed = true;
        if !std::mem::replace(&mut self.began, true) {
            self.events.push(OwnerEvent::Began);
        }
        let me = map.members.values().find(|member| {
            member.id == self.member && member.incarnation == Some(self.incarnation)
        });
        let me = me.map(|member| member.member);
        match changed {
            ChangedPartitions::Some(partitions) => {
                for partition in partitions {
                    self.drop_stale(&mut table, *partition, map.partitions.get(partition), me);
                }
                for partition in partitions {
                    self.apply_record(&mut table, *partition, map.partitions.get(partition), me);
                }
            }
            ChangedPartitions::All => {
                let known = table.held.keys().chain(self.preparing.keys());
                let known: Vec<_> = known.chain(table.due.keys()).copied().collect();
                for partition in known {
                    let record = map.partitions.get(&partition);
                    self.drop_stale(&mut table, partition, record, me);
                    if record.is_none() {
                        self.apply_record(&mut table, partition, None, me);
                    }
                }
                for (partition, record) in &map.partitions {
                    self.apply_record(&mut table, *partition, Some(record), me);
                }
            }
        }
    }

    /// Removes a partition if the member no longer owns it with the same token.
    fn drop_stale(
        &mut self,
        table: &mut Table,
        partition: PartitionId,
        record: Option<&PartitionRecord>,
        me: Option<MemberIndex>,
    ) {
        let Some(held) = table.held.get(&partition) else {
            return;
        };
        let (token, gains) = (held.grant.token, held.gains);
        if self.token_of(record, me) == Some(token) {
            return;
        }
        if let Some(held) = table.remove(partition)
            && held.gained
            && !held.released
        {
            self.events.push(OwnerEvent::Lost {
                partition,
                token,
                gains,
            });
        }
    }

    fn apply_record(
        &mut self,
        table: &mut Table,
        partition: PartitionId,
        record: Option<&PartitionRecord>,
        me: Option<MemberIndex>,
    ) {
        self.apply_replica(table, partition, record, me);
        let (Some(record), Some(token)) = (record, self.token_of(record, me)) else {
            return;
        };
        if !table.held.contains_key(&partition) {
            let key = record.key.clone();
            table.keys.insert(&key, partition);
            let grant = Grant {
                group: Arc::clone(&self.group),
                partition,
                key,
                token,
            };
            let held = Held {
                grant,
                gained: false,
                gains: 0,
                revoke: None,
                released: false,
            };
            table.held.insert(partition, held);
        }
        let movement = record.assignment.movement.as_ref();
        let revoking = movement.filter(|movement| movement.phase == MovePhase::Revoking);
        let lease_end = table.lease_end;
        if let Some(movement) = revoking
            && let Some(held) = table.held.get_mut(&partition)
            && held.revoke.is_none()
        {
            held.revoke = Some(Revoke {
                movement: movement.id,
                lease_end,
            });
            let gains = held.gains;
            self.events.push(if held.gained {
                OwnerEvent::Revoke {
                    partition,
                    token,
                    gains,
                }
            } else {
                OwnerEvent::Release {
                    partition,
                    token,
                    gains,
                }
            });
        }
    }

    /// Returns the token with which this incarnation owns a partition.
    fn token_of(&self, record: Option<&PartitionRecord>, me: Option<MemberIndex>) -> Option<Zxid> {
        let owner = record?.assignment.owner?;
        let mine = Some(owner.member) == me && owner.incarnation == self.incarnation;
        mine.then_some(owner.token)
    }

    /// Starts or cancels the preparation of this member's replica, and drops an outdated report.
    fn apply_replica(
        &mut self,
        table: &mut Table,
        partition: PartitionId,
        record: Option<&PartitionRecord>,
        me: Option<MemberIndex>,
    ) {
        let wanted = record.and_then(|record| {
            let mut replicas = record.assignment.replicas.iter();
            let unready = replicas.any(|replica| {
                Some(replica.member) == me
                    && replica.incarnation == self.incarnation
                    && !replica.ready
            });
            let movement = record.assignment.movement.as_ref();
            Some((movement.filter(|_| unready)?.id, &record.key))
        });
        let due = table.due.get(&partition).map(|due| due.report);
        let is_due = match due {
            Some(PartitionReport::Ready { movement, .. }) => {
                wanted.is_some_and(|(id, _)| id == movement)
            }
            Some(PartitionReport::Released {
                movement, token, ..
            }) => {
                let current_move = record.and_then(|record| record.assignment.movement.as_ref());
                self.token_of(record, me) == Some(token)
                    && current_move.is_some_and(|current_move| current_move.id == movement)
            }
            None => true,
        };
        if !is_due {
            table.due.remove(&partition);
        }
        let current = self.preparing.get(&partition).copied();
        if current == wanted.map(|(movement, _)| movement) {
            return;
        }
        if self.preparing.remove(&partition).is_some() {
            self.events.push(OwnerEvent::CancelPrepare { partition });
        }
        if let Some((movement, key)) = wanted {
            self.preparing.insert(partition, movement);
            let key = key.clone();
            self.events.push(OwnerEvent::Prepare {
                partition,
                key,
                movement,
            });
        }
    }

    /// Records the acknowledgement of the heartbeat that was sent at `sent`, and its position.
    pub(super) fn handle_acknowledgement(&mut self, sent: Tick, position: Zxid) {
        if self.acknowledged.len() >= ACKNOWLEDGEMENTS_MAX {
            self.acknowledged.pop_front();
        }
        self.acknowledged.push_back((sent, position));
    }

    /// Extends the lease by the acknowledgements whose position has been applied, and creates
    /// events for partitions that were gained or lost. `known` is the last transaction that the
    /// copy of the map reflects.
    pub(super) fn settle(&mut self, now: Tick, known: Option<Zxid>, timeout_ms: u32) {
        let before = self.acknowledged.len();
        let (lease, is_known) = (&mut self.lease, |position| Some(position) <= known);
        self.acknowledged.retain(|(sent, position)| {
            if is_known(*position) {
                let lease = lease.get_or_insert_with(|| Lease::begin(*sent, timeout_ms));
                lease.renew(*sent);
            }
            !is_known(*position)
        });
        let extended = self.acknowledged.len() < before;
        let changed = std::mem::take(&mut self.changed);
        if !extended && !changed && self.next.is_none_or(|at| now < at) {
            return;
        }
        let mut table = self.table.write();
        table.lease_end = self.lease.as_ref().map(Lease::expires_at);
        let mut changed = Vec::new();
        for (partition, held) in &table.held {
            let live = table.is_live(held, now);
            if live != held.gained && !held.released && (held.revoke.is_none() || held.gained) {
                changed.push(*partition);
            }
        }
        for partition in changed {
            let Some(held) = table.held.get_mut(&partition) else {
                continue;
            };
            held.gained = !held.gained;
            self.events.push(if held.gained {
                held.gains += 1;
                OwnerEvent::Assign(held.grant.clone())
            } else {
                OwnerEvent::Lost {
                    partition,
                    token: held.grant.token,
                    gains: held.gains,
                }
            });
        }
        let gained = table
            .held
            .values()
            .filter(|held| held.gained && !held.released);
        let ends = gained.filter_map(|held| table.lease_of(held));
        self.next = ends.min();
        assert!(
            self.next.is_none_or(|end| now < end),
            "member {} keeps a partition at {now}, whose lease has ended at {:?}",
            self.member,
            self.next,
        );
    }

    /// Returns the time at which the next lease expires, when [`OwnershipTracker::settle`] must be
    /// called.
    pub(super) fn timeout(&self) -> Option<Tick> {
        self.next
    }

    /// Returns the loads for the next frame.
    pub(super) fn take_loads(&mut self, now: Tick) -> Vec<PartitionLoad> {
        let table = self.table.read();
        if self.loads_after.is_none() {
            if now < self.loads_from || table.loads.is_empty() {
                return Vec::new();
            }
            self.loads_from = now.plus_millis(LOADS_MS);
        }
        let loads = table.loads(self.loads_after, now, MAP_NAMED_MAX);
        let is_full = loads.len() == MAP_NAMED_MAX;
        self.loads_after = loads.last().filter(|_| is_full).map(|load| load.partition);
        loads
    }

    /// Returns the time at which loads must be sent. `None` if they are already due and only wait
    /// for the stream.
    pub(super) fn loads_at(&self, now: Tick) -> Option<Tick> {
        let is_later = now < self.loads_from && !self.table.read().loads.is_empty();
        is_later.then_some(self.loads_from)
    }

    /// Ends the ownership of all partitions.
    pub(super) fn end(&mut self, why: HolderEnd) {
        let mut table = self.table.write();
        let held = std::mem::take(&mut table.held);
        table.keys = Keys::default();
        table.due.clear();
        table.loads.clear();
        let gained = held.values().filter(|held| held.gained && !held.released);
        self.events.extend(gained.map(|held| OwnerEvent::Lost {
            partition: held.grant.partition,
            token: held.grant.token,
            gains: held.gains,
        }));
        let preparing = std::mem::take(&mut self.preparing).into_keys();
        let cancelled = preparing.map(|partition| OwnerEvent::CancelPrepare { partition });
        self.events.extend(cancelled);
        self.events.push(OwnerEvent::Ended(why));
    }
}
