//! The data of the members in a map with readiness (rules R38, R40, R89). No owner lacks a write, and the
//! newest copy stays, unless a transaction records the loss when that is due.
//!
//! Each member is a store whose disk outlasts its incarnations. An owner writes each key after each
//! transaction, and sends the writes to its followers. The model reads the members' requests from the
//! committed log, so it covers all kinds of clients. Of a replica's record, it uses only its readiness, and
//! whether that lists it as a follower. An owner also stops writing to a follower when it learns of its withdrawal.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group_call::DeclineKind;
use folkmoot_proto::partition::{
    Assignment, MapOperation, MemberIndex, OnLoss, Owner, PartitionId, PartitionReport, Replica,
    Withdrawn, on_loss_path,
};
use folkmoot_proto::{LogTime, Zxid};

use super::maps::{flaps, incarnation, is_awaited, owns, ready, record};
use super::replicas::{answered, is_assigned};
use crate::client::worker::GROUP;
use crate::hashes::ByHash;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};

/// The feature level from which the log records a loss.
const LEVEL_OF_LOSSES: u32 = 4;

/// The copies of a key.
#[derive(Clone, Debug, Default)]
struct Copies {
    /// The last owner; none before the first write.
    writer: Option<Owner>,
    /// The members whose disks have all writes.
    complete: BTreeSet<MemberIndex>,
    /// The incarnations that get the writes, including the owner.
    receivers: BTreeSet<Zxid>,
    /// The incarnations that the owner's list had before the present transaction.
    listed: BTreeSet<Zxid>,
    /// The transaction from which the owner has last skipped an incarnation. Its earlier copies lack writes.
    skipped: BTreeMap<Zxid, Zxid>,
    /// The replicas that were ready before the present transaction.
    ready: Vec<Replica>,
    /// The member that reports a failure of its replica in the present transaction.
    failing: Option<MemberIndex>,
    /// When the writer lost the key, and the earliest end that its delay has had since.
    delay: Option<(LogTime, LogTime)>,
    /// The transaction in which an operator has accepted the loss.
    accepted: Option<Zxid>,
}

/// The log's record of a loss, for one partition in one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Absent,
    Logged {
        accepted: bool,
    },
    /// The feature level has no such record.
    Unknown,
}

impl Copies {
    /// Follows a transaction that the oracle has applied.
    fn change(
        &mut self,
        oracle: &Oracle,
        after: &Assignment,
        loss: Loss,
    ) -> Result<Option<Event>, &'static str> {
        let holds = |member: &MemberIndex| after.replicas.iter().any(|it| it.member == *member);
        let is_ready = || ready(oracle, after).map(|it| it.member);
        if let Some(failed) = self.failing.take().filter(|it| !holds(it)) {
            self.complete.remove(&failed);
            if self.writer.is_some_and(|it| it.member == failed) {
                self.delay = Some((oracle.log_time, oracle.log_time));
            }
        }
        let lives = |it: &Owner| incarnation(oracle, it.member) == Some(it.incarnation);
        let owner = after.owner.filter(lives);
        let Some(writer) = self.writer else {
            self.complete = is_ready().collect();
            return self.write(oracle, after, owner).map(|()| None);
        };
        if !lives(&writer) {
            self.follow_delay(oracle, writer.member);
        }
        let is_outdated =
            is_ready().next().is_some() && !is_ready().any(|it| self.complete.contains(&it));
        let mut event = None;
        if matches!(loss, Loss::Logged { .. }) || (loss == Loss::Unknown && is_outdated) {
            event = Some(self.check_loss(oracle, writer.member, loss)?);
            self.complete = is_ready().collect();
        } else if loss == Loss::Unknown && after.owner.is_none() && is_ready().next().is_none() {
            // At such a level, the failure of the last copy leaves the record of a new partition.
            if !self.complete.contains(&writer.member) {
                *self = Self::default();
            }
        } else if !lives(&writer) && owner.is_some_and(|it| it.member == writer.member) {
            event = Some(Event::DataReopened);
        }
        if !self.complete.is_empty() && !self.complete.iter().any(holds) {
            return Err("the newest copy is dropped");
        }
        self.complete.retain(holds);
        self.write(oracle, after, owner).map(|()| event)
    }

    fn write(
        &mut self,
        oracle: &Oracle,
        after: &Assignment,
        owner: Option<Owner>,
    ) -> Result<(), &'static str> {
        self.ready = ready(oracle, after).copied().collect();
        let Some(Owner { member, .. }) = owner else {
            return Ok(());
        };
        if owner != self.writer {
            self.receivers = self.ready.iter().map(|it| it.incarnation).collect();
        }
        let follows = |it: &&Replica| it.is_ready() || after.movement.is_some();
        let listed = after.replicas.iter().filter(follows);
        let listed = listed.filter(|it| is_assigned(oracle, it));
        let former = std::mem::replace(&mut self.listed, listed.map(|it| it.incarnation).collect());
        for unlisted in &former - &self.listed {
            self.skip(unlisted, oracle.zxid);
        }
        self.complete
            .retain(|it| incarnation(oracle, *it).is_some_and(|it| self.receivers.contains(&it)));
        if !self.complete.contains(&member) {
            return Err("the owner lacks a write");
        }
        (self.writer, self.delay, self.accepted) = (owner, None, None);
        Ok(())
    }

    fn skip(&mut self, incarnation: Zxid, from: Zxid) {
        self.receivers.remove(&incarnation);
        self.skipped.insert(incarnation, from);
    }

    /// The delay ends early if an operator shortens it, or if the holder leaves its group.
    fn follow_delay(&mut self, oracle: &Oracle, holder: MemberIndex) {
        let now = oracle.log_time;
        let (since, end) = self.delay.get_or_insert((now, LogTime(u64::MAX)));
        let config = oracle.maps.map.as_ref().map(|it| &it.1.config);
        let configured = since.plus_millis(config.map_or(0, |it| it.offline_delay_ms));
        let own = record(oracle, holder).and_then(|it| it.offline_until);
        *end = own.unwrap_or(configured).min(configured).min(*end);
        if flaps(oracle, holder) {
            // Its returns do not cancel the decision.
            self.accepted = self.accepted.and(Some(oracle.zxid));
        }
    }

    fn check_loss(
        &self,
        oracle: &Oracle,
        holder: MemberIndex,
        loss: Loss,
    ) -> Result<Event, &'static str> {
        let lives = |it: &Replica| incarnation(oracle, it.member) == Some(it.incarnation);
        if self.ready.iter().any(lives) {
            return Err("the data is given up, although a replica was ready");
        }
        if loss == (Loss::Logged { accepted: true }) {
            return match self.accepted {
                Some(at)
                    if self.complete.contains(&holder)
                        && incarnation(oracle, holder) > Some(at) =>
                {
                    Err("the holder has returned since the loss was accepted")
                }
                Some(_) => Ok(Event::LossAccepted),
                None => Err("no operator has accepted the loss"),
            };
        }
        if on_loss(oracle) == OnLoss::Wait {
            return Err("the data is given up, although the map must wait for an operator");
        }
        let (_, end) = self.delay.ok_or("the data of a live owner is given up")?;
        let is_early = loss != Loss::Unknown && end > oracle.log_time;
        if is_early || (self.complete.contains(&holder) && is_awaited(oracle, holder)) {
            return Err("the data is given up while its holder has time to return");
        }
        Ok(Event::DataLost)
    }
}

/// The copies of all keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Data {
    ranges: ByHash<Copies>,
    /// A name that is added again has a new id, and no data.
    named: BTreeMap<PartitionId, Copies>,
    /// Whether a request has touched a key since the last check.
    is_changed: bool,
}

impl Data {
    fn keys(&mut self, oracle: &Oracle, partition: PartitionId) -> Vec<&mut Copies> {
        self.is_changed = true;
        match oracle.maps.hashes(partition) {
            _ if !oracle.maps.now.contains_key(&partition) => Vec::new(),
            Some(hashes) => self.ranges.spans(hashes).map(|it| it.1).collect(),
            None => vec![self.named.entry(partition).or_default()],
        }
    }

    /// Records the work behind an accepted request. Its transaction is about to be applied.
    pub(super) fn requested(&mut self, oracle: &Oracle, zxid: Zxid, txn: &Txn, request: &Request) {
        if let Some((call, results)) = answered(txn, request) {
            let all = call.withdrawals.iter().zip(results);
            for (recorded, _) in all.filter(|(_, result)| *result == Withdrawn::Recorded) {
                for key in self.keys(oracle, recorded.partition) {
                    key.skip(recorded.incarnation, zxid);
                }
            }
        }
        match &request.operation {
            Operation::Map {
                group,
                operation: MapOperation::Report { member, reports },
            } if group == GROUP => {
                for report in reports {
                    self.prepare(oracle, member, *report);
                }
            }
            Operation::Kernel(call) => match &**call {
                KernelOperation::DeclinePartitions(call) if call.group == GROUP => {
                    for decline in &call.declines {
                        self.decline(oracle, &call.member, decline.partition, decline.kind);
                    }
                }
                KernelOperation::AcceptLoss(call) if call.group == GROUP => {
                    self.accept(oracle, zxid, &call.partitions);
                }
                KernelOperation::ChooseReplica(call) if call.loss.group == GROUP => {
                    self.accept(oracle, zxid, &call.loss.partitions);
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn accept(&mut self, oracle: &Oracle, zxid: Zxid, partitions: &[PartitionId]) {
        for partition in partitions {
            for key in self.keys(oracle, *partition) {
                key.accepted = Some(zxid);
            }
        }
    }

    /// Copies from the owner, if that has been valid since the move began, and has not skipped the member
    /// since. Without such an owner, the member can have opened its own data.
    fn prepare(&mut self, oracle: &Oracle, name: &str, report: PartitionReport) {
        if let PartitionReport::Ready {
            partition,
            movement,
        } = report
            && owns(oracle, partition).is_some_and(|token| token <= movement)
            && let Some((member, live)) = process(oracle, partition, name)
        {
            for key in self.keys(oracle, partition) {
                if key.skipped.get(&live).is_none_or(|from| *from <= movement) {
                    key.complete.insert(member);
                    key.receivers.insert(live);
                }
            }
        }
    }

    fn decline(&mut self, oracle: &Oracle, name: &str, partition: PartitionId, kind: DeclineKind) {
        let Some((member, live)) = process(oracle, partition, name) else {
            return;
        };
        for key in self.keys(oracle, partition) {
            let is_owner = key.writer.is_some_and(|it| it.incarnation == live);
            match kind {
                DeclineKind::Failed => key.failing = Some(member),
                DeclineKind::Unready if !is_owner => _ = key.receivers.remove(&live),
                _ => {}
            }
        }
    }

    /// Checks all keys after the oracle has applied `txn`, which was executed at `level` or a later one.
    pub(super) fn applied(
        &mut self,
        oracle: &Oracle,
        txn: &Txn,
        level: u32,
    ) -> Result<Vec<Event>, Violation> {
        let (maps, zxid, mut events) = (&oracle.maps, oracle.zxid, Vec::new());
        if !maps.needs_reports_since(zxid.next()) || maps.is_stateless() {
            *self = Self::default();
            return Ok(events);
        }
        if !self.is_changed && !maps.is_changed_by(zxid) {
            return Ok(events);
        }
        for (partition, after) in maps.now.iter().filter(|it| !it.1.is_dropping()) {
            let logged = txn.effects.iter().find_map(|effect| match effect {
                Effect::LoseData {
                    map,
                    partitions,
                    accepted,
                    ..
                } if maps.is_checked(*map) && partitions.contains(partition) => Some(*accepted),
                _ => None,
            });
            let loss = match logged {
                Some(accepted) => Loss::Logged { accepted },
                None if level < LEVEL_OF_LOSSES => Loss::Unknown,
                None => Loss::Absent,
            };
            let mut event = None;
            for key in self.keys(oracle, *partition) {
                event = key.change(oracle, after, loss).map_err(|what| {
                    let (before, now) = (maps.at(Zxid(zxid.0 - 1)), oracle.log_time);
                    violation!(
                        "data",
                        "zxid {zxid} at {now:?}, partition {partition}: {what}; {key:?}, loss {loss:?}, from {:?} to {after:?}",
                        before.get(partition)
                    )
                })?;
            }
            events.extend(event);
        }
        self.is_changed = false;
        Ok(events)
    }
}

/// Returns the number and the incarnation of a live member that has a replica.
fn process(oracle: &Oracle, partition: PartitionId, name: &str) -> Option<(MemberIndex, Zxid)> {
    let mut replicas = oracle.maps.now.get(&partition)?.replicas.iter();
    let member = replicas
        .find(|it| oracle.maps.name(it.member) == Some(name))?
        .member;
    Some((member, incarnation(oracle, member)?))
}

pub(crate) fn on_loss(oracle: &Oracle) -> OnLoss {
    let node = oracle.tree.now(&on_loss_path(GROUP));
    let setting = node.map(|it| serde_json::from_slice(&it.data).expect("a setting for losses"));
    setting.unwrap_or_default()
}
