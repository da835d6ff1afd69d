//! The partitions that a member owns, by this client's clock (rule R35).
//!
//! Acknowledged heartbeats extend the leases of partitions. Each acknowledgement has a position in
//! the map, and counts only once the client has applied the map up to there. It does not extend the
//! lease of a partition whose revoke has been applied. The cluster takes a partition by force no
//! earlier than one session timeout after the leader applied the revoke. By then, the lease has
//! expired.

mod followers;
mod meter;
mod preparing;
mod succession;
mod table;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::Guard;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    MemberIndex, MovePhase, PartitionId, PartitionKey, PartitionLoad, PartitionRecord,
    PartitionReport, RangeSamples, owner_path,
};
use folkmoot_proto::{Tick, Zxid};

pub use self::preparing::{DataState, Preparing, Source};
use self::succession::{Keyed, heirs};
use self::table::{Held, Revoke};
pub use self::table::{SharedTable, Table};
use super::Lease;
use super::backoff::Backoff;
use super::copies::{ChangedPartitions, FullMap, Keys};
use super::replicas::{Replicas, Role};

/// The maximum number of acknowledgements that wait for the map. With the default session timeout,
/// that is about two minutes of heartbeats.
const ACKNOWLEDGEMENTS_MAX: usize = 64;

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
/// `gains` is the number of `Assign` events with this token so far. Call [`Table::end_retired`] after
/// each `Dropped`, `Split` and `Merged`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerEvent {
    /// The map has arrived.
    Began,
    /// The replicas under the member's name, in the first map that contains this incarnation. This
    /// precedes all events of partitions.
    Started(Vec<(PartitionId, PartitionKey)>),
    /// Bring a replica up to date.
    Prepare {
        partition: PartitionId,
        key: PartitionKey,
        movement: Zxid,
    },
    /// The source of a preparation has changed. An unfinished attempt must begin again.
    SourceChanged { partition: PartitionId },
    /// The replica is no longer needed.
    CancelPrepare { partition: PartitionId },
    /// The member owns the partition.
    Assign(Grant),
    /// The followers of these owned partitions may have changed. This comes only after a call of
    /// [`Table::followers`].
    FollowersChanged(Vec<PartitionId>),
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
    /// The replica is ready, and another member owns the partition or will.
    Follow {
        partition: PartitionId,
        key: PartitionKey,
    },
    /// The member no longer has a replica.
    Dropped {
        partition: PartitionId,
        key: PartitionKey,
    },
    /// The partition no longer exists. The member has replicas of these parts in its place.
    Split {
        partition: PartitionId,
        key: PartitionKey,
        parts: Vec<(PartitionId, PartitionKey)>,
    },
    /// The partition no longer exists. The member has a replica of a range with all its hashes.
    Merged {
        partition: PartitionId,
        key: PartitionKey,
        whole: (PartitionId, PartitionKey),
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
    /// Whether to send an extra heartbeat after `pause`, unless the lease is valid by then.
    wants_heartbeat: bool,
    pause: Backoff,
    began: bool,
    started: bool,
    /// Whether the map has changed since the leases were last checked.
    changed: bool,
    /// The time at which the next lease expires.
    next: Option<Tick>,
    /// The earliest time at which to send the loads again.
    loads_from: Tick,
    /// The last partition whose load was sent, if more loads follow in another frame.
    loads_after: Option<PartitionId>,
    /// Whether samples are to follow the loads.
    owes_samples: bool,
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
            wants_heartbeat: false,
            pause: Backoff::default(),
            began: false,
            started: false,
            changed: false,
            next: None,
            loads_from: Tick::ZERO,
            loads_after: None,
            owes_samples: false,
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
        table.readiness = map.map.as_ref().is_some_and(|it| it.config.readiness);
        self.changed = true;
        if !std::mem::replace(&mut self.began, true) {
            self.events.push(OwnerEvent::Began);
            self.wants_heartbeat = true;
        }
        let me = map.members.values().find(|member| {
            member.id == self.member && member.incarnation == Some(self.incarnation)
        });
        let me = me.map(|member| member.member);
        // Any other copy is missing, older than the join, or newer than the end of this incarnation.
        let starts = me.is_some() && !std::mem::replace(&mut self.started, true);
        let first_event = self.events.len();
        let partitions: BTreeSet<PartitionId> = match changed {
            ChangedPartitions::Some(partitions) if !starts => partitions.iter().copied().collect(),
            _ => {
                let known = table.held.keys().chain(table.preparing.keys());
                let all = known.chain(table.due.keys()).chain(map.partitions.keys());
                all.copied().chain(table.replicas.partitions()).collect()
            }
        };
        for partition in &partitions {
            self.drop_stale(&mut table, *partition, map.partitions.get(partition), me);
        }
        let (mut ended, mut fresh) = (Vec::new(), Vec::new());
        for partition in partitions {
            let record = map.partitions.get(&partition);
            self.apply_replica(&mut table, partition, record, map, me);
            self.apply_record(&mut table, partition, record, me);
            // The end of the member drops nothing: its next incarnation can use the data.
            let Some(me) = me else { continue };
            let is_known = table.replicas.role(partition).is_some();
            match record.filter(|it| self.apply_role(&mut table, partition, it, me)) {
                Some(record) if !is_known => fresh.push((partition, record.key.clone())),
                None if is_known => ended.push(partition),
                _ => {}
            }
        }
        for partition in ended {
            self.retire(&mut table, partition, &fresh);
        }
        for (partition, key) in &fresh {
            table.succession.add(*partition, key);
        }
        if starts {
            self.events.insert(first_event, OwnerEvent::Started(fresh));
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
                stopped: 0,
                revoke: None,
                released: false,
            };
            table.held.insert(partition, held);
            // The first extra heartbeat can have been lost, as in an election.
            (self.wants_heartbeat, self.pause) = (true, Backoff::default());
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

    /// Records the member's role, and reports that it has become a follower. Returns whether it has a
    /// replica. That of a former incarnation counts, because the member has its data.
    fn apply_role(
        &mut self,
        table: &mut Table,
        partition: PartitionId,
        record: &PartitionRecord,
        me: MemberIndex,
    ) -> bool {
        let mut replicas = record.assignment.replicas.iter();
        let Some(own) = replicas.find(|it| it.member == me) else {
            return false;
        };
        let role = match (table.held.contains_key(&partition), own.is_ready()) {
            (true, _) => Role::Owner,
            _ if own.incarnation != self.incarnation => match table.replicas.role(partition) {
                None | Some(Role::Inherited) => Role::Inherited,
                Some(_) => Role::Queued,
            },
            (false, true) => Role::Follower,
            (false, false) => Role::Preparing,
        };
        if table.replicas.set(partition, &record.key, role) && role == Role::Follower {
            let key = record.key.clone();
            self.events.push(OwnerEvent::Follow { partition, key });
        }
        true
    }

    /// Reports the end of a replica. Its heirs get the declines that the map did not reflect yet.
    fn retire(&mut self, table: &mut Table, partition: PartitionId, fresh: &[Keyed]) {
        let is_inherited = table.replicas.role(partition) == Some(Role::Inherited);
        if is_inherited {
            table.retired_as_inherited.insert(partition);
        }
        let Some((key, mut declined)) = table.replicas.remove(partition) else {
            return;
        };
        if mutation::is_on(Mutation::DeclinesEndWithRange) {
            declined.clear();
        }
        let heirs = heirs(&key, fresh);
        for (heir, key) in &heirs {
            // The program learns of the heir with this event, and so expects its end too.
            if !is_inherited && table.replicas.role(*heir) == Some(Role::Inherited) {
                table.replicas.set(*heir, key, Role::Queued);
            }
        }
        for kind in declined {
            for (heir, _) in &heirs {
                table.decline(*heir, kind);
            }
        }
        self.events
            .push(table.succession.retire((partition, key), heirs));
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
        map: &FullMap,
        me: Option<MemberIndex>,
    ) {
        let preparing = record.zip(me).and_then(|(record, me)| {
            Preparing::find(map, &record.assignment, (me, self.incarnation))
        });
        let wanted = preparing.as_ref().map(|it| it.movement);
        let due = table.due.get(&partition).map(|due| due.report);
        let is_due = match due {
            Some(PartitionReport::Ready { movement, .. }) => wanted == Some(movement),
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
        let former = match preparing {
            Some(preparing) => table.preparing.insert(partition, preparing),
            None => table.preparing.remove(&partition),
        };
        if former.as_ref().map(|it| it.movement) == wanted {
            let source = |it: Option<&Preparing>| Some(it?.source.as_ref()?.token);
            if table.follows_sources
                && source(former.as_ref()) != source(table.preparing(partition))
            {
                self.events.push(OwnerEvent::SourceChanged { partition });
            }
            return;
        }
        if former.is_some() {
            self.events.push(OwnerEvent::CancelPrepare { partition });
        }
        if let Some((movement, record)) = wanted.zip(record) {
            let key = record.key.clone();
            self.events.push(OwnerEvent::Prepare {
                partition,
                key,
                movement,
            });
        }
    }

    /// Records the acknowledgement of the heartbeat that was sent at `sent`, and its position.
    pub(super) fn handle_acknowledgement(&mut self, now: Tick, sent: Tick, position: Option<Zxid>) {
        let Some(position) = position else {
            self.wants_heartbeat = true;
            return self.pause.grow(now);
        };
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
        let changed = std::mem::take(&mut self.changed) || self.table.read().is_changed;
        if !extended && !changed && self.next.is_none_or(|at| now < at) {
            return;
        }
        let mut table = self.table.write();
        table.is_changed = false;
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

    /// Returns whether to send an extra heartbeat now. Without a lease, a new owner would otherwise wait
    /// for up to a fifth of the session timeout.
    pub(super) fn take_heartbeat(&mut self, now: Tick) -> bool {
        if self.lease.is_some_and(|lease| now < lease.expires_at()) {
            (self.wants_heartbeat, self.pause) = (false, Backoff::default());
        }
        !self.pause.is_active(now) && std::mem::take(&mut self.wants_heartbeat)
    }

    /// Returns the time at which the next lease expires or an extra heartbeat is due.
    pub(super) fn timeout(&self) -> Option<Tick> {
        let heartbeat = self.pause.ends(Tick::ZERO).filter(|_| self.wants_heartbeat);
        self.table.read().is_changed.then_some(Tick::ZERO).or(self
            .next
            .into_iter()
            .chain(heartbeat)
            .min())
    }

    /// Returns the loads for the next frame.
    pub(super) fn take_loads(&mut self, now: Tick) -> Vec<PartitionLoad> {
        let table = self.table.read();
        if self.loads_after.is_none() {
            if now < self.loads_from || !table.has_loads() {
                return Vec::new();
            }
            self.loads_from = now.plus_millis(LOADS_MS);
            self.owes_samples = table.meter.get().is_some();
            table.measure(now);
        }
        let own = table.member_load.filter(|_| self.loads_after.is_none());
        let mut loads =
            Vec::from_iter(own.map(|it| PartitionLoad::for_member(self.incarnation, it)));
        loads.extend(table.loads(self.loads_after, now, MAP_NAMED_MAX - loads.len()));
        let is_full = loads.len() == MAP_NAMED_MAX;
        self.loads_after = loads.last().filter(|_| is_full).map(|load| load.partition);
        loads
    }

    /// Returns the samples, once after each report of loads.
    pub(super) fn take_samples(&mut self, now: Tick) -> Vec<RangeSamples> {
        match std::mem::take(&mut self.owes_samples) {
            true => self.table.read().take_samples(now),
            false => Vec::new(),
        }
    }

    /// Returns the time at which loads must be sent. `None` if they are already due and only wait
    /// for the stream.
    pub(super) fn loads_at(&self, now: Tick) -> Option<Tick> {
        let is_later = now < self.loads_from && self.table.read().has_loads();
        is_later.then_some(self.loads_from)
    }

    /// Ends the ownership of all partitions.
    pub(super) fn end(&mut self, why: HolderEnd) {
        let mut table = self.table.write();
        table.is_refused = matches!(why, HolderEnd::Refused { .. });
        let held = std::mem::take(&mut table.held);
        (table.keys, table.lists) = (Keys::default(), None);
        table.due.clear();
        table.loads.clear();
        (table.replicas, table.member_load) = (Replicas::default(), None);
        let gained = held.values().filter(|held| held.gained && !held.released);
        self.events.extend(gained.map(|held| OwnerEvent::Lost {
            partition: held.grant.partition,
            token: held.grant.token,
            gains: held.gains,
        }));
        let preparing = std::mem::take(&mut table.preparing).into_keys();
        let cancelled = preparing.map(|partition| OwnerEvent::CancelPrepare { partition });
        self.events.extend(cancelled);
        self.events.push(OwnerEvent::Ended(why));
    }
}
