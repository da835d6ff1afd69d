//! Partition maps in the committed log (rules R33–R42, R59): which member may get a partition, and when.
//! `grants` checks on the side of the clients that a partition never has two owners, and `keys` checks
//! splits and merges.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client_core::FullMap;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{MemberRecord, live_path, members_path};
use folkmoot_proto::group_call::{Decline, DeclineKind};
use folkmoot_proto::partition::{
    Assignment, MapLedger, MapOperation, MemberIndex, MovePhase, MoveReason, Owner, PartitionId,
    PartitionReport, Replica, Withdrawal, Withdrawn,
};
use folkmoot_proto::{LogTime, Zxid};

use super::replicas::answered;
use crate::client::worker::GROUP;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Checked, Violation};

pub(crate) type Events = Vec<Event>;

/// Checks `txn`, which is about to be applied. `request` is the one that it answers, if it is
/// known.
pub(crate) fn logged(
    oracle: &Oracle,
    zxid: Zxid,
    txn: &Txn,
    request: Option<&Request>,
) -> Result<Events, Violation> {
    let (decliner, declines) = request.and_then(declines).unwrap_or_default();
    let mut look = Look {
        oracle,
        zxid,
        reports: request.map_or(&[], reports),
        declines,
        decliner,
        withdrawals: recorded_withdrawals(txn, request),
        moving: moving(oracle),
        events: Vec::new(),
    };
    let known = oracle.maps.map.as_ref().map(|(map, _)| *map);
    for effect in &txn.effects {
        match effect {
            Effect::Assign {
                map,
                partition,
                assignment,
            } if Some(*map) == known => {
                let Some(before) = oracle.maps.now.get(partition) else {
                    continue;
                };
                look.assigned(*partition, before, assignment)
                    .map_err(|what| {
                        violation(format!(
                            "zxid {zxid}, partition {partition}: {what}; from {before:?} to {assignment:?}"
                        ))
                    })?;
            }
            Effect::AddPartitions { map, partitions } if Some(*map) == known => {
                for new in partitions {
                    let former: Vec<_> = oracle.maps.named(&new.name).collect();
                    if former.iter().any(|id| oracle.maps.now.contains_key(id)) {
                        return Err(violation(format!("zxid {zxid}: {new:?} exists twice")));
                    }
                    look.events.push(match former.is_empty() {
                        true => Event::PartitionAdded,
                        false => Event::NameAddedAgain,
                    });
                }
            }
            Effect::RemovePartitions { map, partitions } if Some(*map) == known => {
                for partition in partitions {
                    look.dropped(*partition).map_err(|what| {
                        violation(format!("zxid {zxid} removes partition {partition}: {what}"))
                    })?;
                }
            }
            Effect::PutLedger { map, ledger } if Some(*map) == known => look.permitted(ledger)?,
            Effect::PutPartition {
                map,
                partition,
                record,
            } if Some(*map) == known => {
                if oracle.maps.now.get(partition) != Some(&record.assignment) {
                    return Err(violation(format!(
                        "zxid {zxid}: new settings of partition {partition} change its assignment"
                    )));
                }
                look.events.push(Event::PartitionLabelled);
            }
            _ => {}
        }
    }
    Ok(look.events)
}

fn violation(facts: String) -> Violation {
    Violation::new("maps", facts)
}

fn reports(request: &Request) -> &[PartitionReport] {
    match &request.operation {
        Operation::Map {
            operation: MapOperation::Report { reports, .. },
            ..
        } => reports,
        _ => &[],
    }
}

fn declines(request: &Request) -> Option<(&str, &[Decline])> {
    match &request.operation {
        Operation::Kernel(call) if let KernelOperation::DeclinePartitions(call) = &**call => {
            Some((&call.member, &call.declines))
        }
        _ => None,
    }
}

fn recorded_withdrawals<'a>(txn: &Txn, request: Option<&'a Request>) -> Vec<&'a Withdrawal> {
    let Some((call, results)) = request.and_then(|it| answered(txn, it)) else {
        return Vec::new();
    };
    let all = call.withdrawals.iter().zip(results);
    all.filter_map(|(it, result)| (result == Withdrawn::Recorded).then_some(it))
        .collect()
}

fn moving(oracle: &Oracle) -> BTreeMap<PartitionId, u8> {
    let moves = oracle.maps.now.iter();
    moves
        .filter_map(|(partition, of)| Some((*partition, rank(of)?)))
        .collect()
}

/// Returns the rank of a move that counts against the budget: recovery, repair, drain, and all others.
/// Moves that return partitions to a member that has rejoined do not count, and neither do drops.
fn rank(of: &Assignment) -> Option<u8> {
    let movement = of.movement.as_ref()?;
    let first = *movement.target.first()?;
    let is_owned = of
        .owner
        .is_some_and(|it| it.member == first || it.token >= movement.id);
    match movement.reason {
        MoveReason::Rejoin => None,
        MoveReason::Recovery => Some(u8::from(is_owned)),
        MoveReason::Drain => Some(2),
        _ => Some(3),
    }
}

struct Look<'a> {
    oracle: &'a Oracle,
    zxid: Zxid,
    reports: &'a [PartitionReport],
    declines: &'a [Decline],
    /// The member that sends the declines.
    decliner: &'a str,
    /// The withdrawals that the transaction records.
    withdrawals: Vec<&'a Withdrawal>,
    /// The partitions whose moves count. One transaction can assign a partition twice.
    moving: BTreeMap<PartitionId, u8>,
    events: Events,
}

impl Look<'_> {
    fn lives(&self, owner: Owner) -> bool {
        incarnation(self.oracle, owner.member) == Some(owner.incarnation)
    }

    fn assigned(
        &mut self,
        partition: PartitionId,
        before: &Assignment,
        after: &Assignment,
    ) -> Result<(), String> {
        if let Some(owner) = after.owner
            && before.owner != after.owner
        {
            self.promoted(partition, before, owner)?;
        }
        if let Some(former) = before.owner
            && before.owner != after.owner
        {
            self.removed(partition, before, former)?;
        }
        if before.is_dropping() && (!after.is_dropping() || after.owner != before.owner) {
            return Err("a partition that is being dropped gets an owner, or stays".to_owned());
        }
        let ids = |of: &Assignment| of.movement.as_ref().map(|of| (of.id, of.phase));
        if let Some((id, MovePhase::Revoking)) = ids(before)
            && ids(after) != ids(before)
            && before.owner == after.owner
            && before.owner.is_some_and(|owner| self.lives(owner))
        {
            return Err(format!(
                "move {id} has asked the owner to release the partition, but the owner keeps its token"
            ));
        }
        self.keeps_permits(partition, before, after)?;
        if ids(after).is_some_and(|(id, _)| id == self.zxid) && !self.is_renewed(before, after) {
            self.begun(before, after)?;
        }
        match rank(after) {
            Some(rank) => self.moving.insert(partition, rank),
            None => self.moving.remove(&partition),
        };
        Ok(())
    }

    /// Returns whether a promotion has given the move in progress a new id (rule R40). The target stays,
    /// except that a replica that has just got ready can take a free place.
    fn is_renewed(&self, before: &Assignment, after: &Assignment) -> bool {
        let (Some(old), Some(new)) = (&before.movement, &after.movement) else {
            return false;
        };
        let has_got_ready = |member: &MemberIndex| {
            let is_ready = |of| ready(self.oracle, of).any(|it| it.member == *member);
            before.replicas.iter().any(|it| it.member == *member)
                && !is_ready(before)
                && is_ready(after)
        };
        let added = new.target.strip_prefix(old.target.as_slice());
        after.owner.is_some_and(|it| it.token == self.zxid)
            && (old.phase, old.reason) == (MovePhase::Preparing, new.reason)
            && added.is_some_and(|it| it.iter().all(has_got_ready))
    }

    /// Checks that only its own failure removes the last ready replica outside the permits (rule R42).
    fn keeps_permits(
        &self,
        partition: PartitionId,
        before: &Assignment,
        after: &Assignment,
    ) -> Result<(), String> {
        let oracle = self.oracle;
        let fails = |it: &Decline| (it.partition, it.kind) == (partition, DeclineKind::Failed);
        if after.is_dropping() || self.declines.iter().any(fails) {
            return Ok(());
        }
        let permits = oracle.maps.ledger.permits.iter();
        let permits = Vec::from_iter(permits.filter(|it| it.until > oracle.log_time));
        let stays = |replica: &Replica| {
            permits
                .iter()
                .all(|it| !it.members.contains(&replica.member))
        };
        let goes = |replica: &Replica| after.replicas.iter().all(|it| it.member != replica.member);
        // A surplus replica goes in the transaction in which its own member reports it as unready.
        let is_unready = |replica: &Replica| {
            let says = |it: &Decline| (it.partition, it.kind) == (partition, DeclineKind::Unready);
            oracle
                .maps
                .name(replica.member)
                .is_some_and(|name| name == self.decliner)
                && self.declines.iter().any(says)
        };
        // The same holds if its owner withdraws it.
        let is_withdrawn = |replica: &Replica| {
            let mut all = self.withdrawals.iter();
            all.any(|it| (it.partition, it.incarnation) == (partition, replica.incarnation))
        };
        if ready(oracle, before)
            .any(|it| stays(it) && goes(it) && !is_unready(it) && !is_withdrawn(it))
            && !ready(oracle, after).any(stays)
        {
            return Err(format!("the last ready replica outside {permits:?} goes"));
        }
        Ok(())
    }

    /// Checks the removal of a partition: its owner loses it as in a move (rule R59).
    fn dropped(&mut self, partition: PartitionId) -> Result<(), String> {
        let before = self.oracle.maps.now.get(&partition);
        let before = before.ok_or("it does not exist")?;
        if before.is_dropping() {
            self.events.push(Event::PartitionDropped);
        }
        before
            .owner
            .map_or(Ok(()), |owner| self.removed(partition, before, owner))
    }

    /// Checks a promotion: the new owner is live, gets a token of its own, and was ready (rules
    /// R33, R40).
    fn promoted(
        &mut self,
        partition: PartitionId,
        before: &Assignment,
        owner: Owner,
    ) -> Result<(), String> {
        if owner.token != self.zxid {
            return Err("the token is not the zxid of the promotion".to_owned());
        }
        if !self.lives(owner) {
            return Err("the new owner is not live in that incarnation".to_owned());
        }
        let has = before.replicas.iter().find(|of| of.member == owner.member);
        let was_ready = has.is_some_and(|of| of.is_ready() && of.incarnation == owner.incarnation);
        let reported = self.reports.iter().any(|report| {
            matches!(report, PartitionReport::Ready { partition: of, movement }
                if *of == partition && before.movement.as_ref().is_some_and(|it| it.id == *movement))
        });
        let config = self.oracle.maps.map.as_ref().map(|(_, of)| &of.config);
        if !was_ready && !reported && config.is_some_and(|config| config.readiness) {
            return Err("the new owner never reported that it is ready".to_owned());
        }
        Ok(())
    }

    /// Checks the removal of an owner: it has released the partition or failed at it, its session has ended, or the
    /// deadline has passed (rules R34–R36).
    fn removed(
        &mut self,
        partition: PartitionId,
        before: &Assignment,
        former: Owner,
    ) -> Result<(), String> {
        if !self.lives(former) {
            self.events.push(Event::PartitionRecovered);
            let record = record(self.oracle, former.member);
            let until = record.and_then(|record| record.fenced_until);
            if until.is_some_and(|until| until > self.oracle.log_time) {
                return Err(format!(
                    "the former owner may hold its lease until {until:?}"
                ));
            }
            return Ok(());
        }
        let (kind, token) = (DeclineKind::Failed, Some(former.token));
        if self.declines.contains(&Decline {
            partition,
            kind,
            token,
        }) {
            return Ok(());
        }
        let Some(movement) = &before.movement else {
            return Err("the owner is live, and was not asked to release the partition".to_owned());
        };
        let reported = |report: &PartitionReport| {
            *report
                == PartitionReport::Released {
                    partition,
                    movement: movement.id,
                    token: former.token,
                }
        };
        if self.reports.iter().any(reported) {
            self.events.push(Event::PartitionReleased);
            return Ok(());
        }
        let late = movement.deadline <= self.oracle.log_time;
        if movement.phase != MovePhase::Revoking || !late {
            return Err(
                "the owner is live, and still has time to release the partition".to_owned(),
            );
        }
        self.events.push(Event::PartitionForced);
        Ok(())
    }

    /// Checks the beginning of a move. It keeps to the budget, its target accepts partitions, and
    /// an absent owner has had the time to return (rules R37, R38, R41).
    fn begun(&mut self, before: &Assignment, after: &Assignment) -> Result<(), String> {
        let Some(movement) = &after.movement else {
            return Ok(());
        };
        let budgeted = matches!(
            movement.reason,
            MoveReason::Recovery | MoveReason::Balance | MoveReason::Drain
        );
        if !budgeted {
            return Ok(());
        }
        for member in &movement.target {
            let has = before.replicas.iter().any(|of| of.member == *member);
            let takes =
                |record: MemberRecord| record.healthy && !record.suspect && !record.draining;
            if !has && !record(self.oracle, *member).is_some_and(takes) {
                return Err(format!(
                    "{member:?} accepts no partitions now, but gets one"
                ));
            }
        }
        if movement.reason == MoveReason::Balance {
            self.events.push(Event::MovedForBalance);
        }
        let config = self.oracle.maps.map.as_ref().map(|(_, of)| &of.config);
        let most = config.map_or(0, |config| config.moves_in_flight_max as usize);
        let ahead = self.moving.values().filter(|it| Some(**it) <= rank(after));
        let ahead = ahead.count();
        if ahead >= most {
            return Err(format!(
                "{ahead} moves that are as urgent are in progress, but only {most} are allowed"
            ));
        }
        let Some(owner) = before.owner else {
            return Ok(());
        };
        let is_accepted = before
            .vacancy
            .as_ref()
            .is_some_and(|it| it.accepted.is_some());
        // A map without data waits for no owner.
        let may_wait = !is_accepted && !self.oracle.maps.is_stateless();
        if may_wait && is_awaited(self.oracle, owner.member) {
            return Err("its owner is absent, but still has time to return".to_owned());
        }
        Ok(())
    }

    /// Checks that all members with a permit can stop at the same time (rule R42).
    fn permitted(&mut self, ledger: &MapLedger) -> Checked {
        let old = &self.oracle.maps.ledger.permits;
        let now = self.oracle.log_time;
        let new = ledger.permits.iter().filter(|permit| !old.contains(permit));
        let stopping: BTreeSet<MemberIndex> = old
            .iter()
            .chain(&ledger.permits)
            .filter(|permit| permit.until > now)
            .flat_map(|permit| permit.members.iter().copied())
            .collect();
        for permit in new {
            self.events.push(Event::Permitted);
            for (partition, of) in &self.oracle.maps.now {
                let has = |member: &MemberIndex| of.replicas.iter().any(|it| it.member == *member);
                if !permit.members.iter().any(has) || of.is_dropping() {
                    continue;
                }
                if ready(self.oracle, of).all(|it| stopping.contains(&it.member)) {
                    return Err(violation(format!(
                        "zxid {}: {permit:?} leaves no ready replica of partition {partition}, because {stopping:?} may stop",
                        self.zxid
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Checks that a client's copy of the map equals the committed one. Rule R35 relies on this.
pub(crate) fn received(
    oracle: &Oracle,
    copy: &FullMap,
    without_states: &BTreeSet<(PartitionId, Zxid)>,
) -> Checked {
    let through = copy.through;
    let agreed = oracle.maps.at(through);
    let received = copy.partitions.iter();
    let received: Vec<_> = received.map(|(id, of)| (*id, &of.assignment)).collect();
    let is_same = |(id, of): &(PartitionId, &Assignment)| {
        *of == agreed[id]
            || without_states.contains(&(*id, copy.partitions[id].changed)) && {
                let mut former = agreed[id].clone();
                former.forget_states();
                **of == former
            }
    };
    if !copy.partitions.keys().eq(agreed.keys()) || !received.iter().all(is_same) {
        return Err(violation(format!(
            "a client has {received:?} as of zxid {through}, but the log has {agreed:?}"
        )));
    }
    for member in copy.members.values().filter(|member| !member.id.is_empty()) {
        let live = format!("{}/{}", live_path(GROUP), member.id);
        let node = oracle.tree.at(&live, through);
        let incarnation = node.map(|node| node.czxid);
        if incarnation != member.incarnation {
            return Err(violation(format!(
                "a client has {member:?} as of zxid {through}, but the log has {incarnation:?}"
            )));
        }
    }
    Ok(())
}

/// Checks a reply that reflects `zxid`, for a client whose copy of the map is at `position`.
pub(crate) fn complete(oracle: &Oracle, position: Option<Zxid>, zxid: Zxid) -> Checked {
    let missed = position.and_then(|position| oracle.maps.change(position, zxid));
    match missed {
        Some(missed) => Err(violation(format!(
            "a reply reflects zxid {zxid}, but the client's map is at {position:?} and lacks the change of {missed}"
        ))),
        None => Ok(()),
    }
}

/// Returns the partitions without a live owner.
pub(crate) fn orphans(oracle: &Oracle) -> BTreeSet<PartitionId> {
    let look = Look {
        oracle,
        zxid: oracle.zxid,
        reports: &[],
        declines: &[],
        decliner: "",
        withdrawals: Vec::new(),
        moving: BTreeMap::new(),
        events: Vec::new(),
    };
    let owned = |of: &Assignment| of.owner.is_some_and(|owner| look.lives(owner));
    let orphans = oracle.maps.now.iter().filter(|(_, of)| !owned(of));
    orphans.map(|(partition, _)| *partition).collect()
}

/// Returns until when a partition waits for the lease of its former owner (rule R34).
pub(crate) fn fenced_until(oracle: &Oracle, partition: PartitionId) -> Option<LogTime> {
    record(oracle, oracle.maps.now.get(&partition)?.owner?.member)?.fenced_until
}

pub(super) fn incarnation(oracle: &Oracle, member: MemberIndex) -> Option<Zxid> {
    let live = format!("{}/{}", live_path(GROUP), oracle.maps.name(member)?);
    oracle.tree.now(&live).map(|node| node.czxid)
}

/// Returns the replicas that are ready in a live incarnation.
pub(super) fn ready<'a>(
    oracle: &'a Oracle,
    of: &'a Assignment,
) -> impl Iterator<Item = &'a Replica> {
    let replicas = of.replicas.iter();
    replicas.filter(|it| it.is_ready() && incarnation(oracle, it.member) == Some(it.incarnation))
}

/// Returns whether a member is absent, and still has time to return (rule R38).
pub(super) fn is_awaited(oracle: &Oracle, member: MemberIndex) -> bool {
    let until = record(oracle, member).and_then(|record| record.offline_until);
    until > Some(oracle.log_time) && incarnation(oracle, member).is_none() && !flaps(oracle, member)
}

/// Returns whether a member is avoided after three short incarnations, so that it gets no further delay.
pub(super) fn flaps(oracle: &Oracle, member: MemberIndex) -> bool {
    let path = oracle
        .maps
        .name(member)
        .map(|name| format!("{}/{name}", members_path(GROUP)));
    let node = path.and_then(|path| oracle.tree.now(&path));
    let stored = node.and_then(|node| serde_json::from_slice::<serde_json::Value>(&node.data).ok());
    stored.is_some_and(|it| it["short_lives"].as_u64() >= Some(3) && it["failed"]["until"].is_u64())
}

pub(super) fn record(oracle: &Oracle, member: MemberIndex) -> Option<MemberRecord> {
    let name = oracle.maps.name(member)?;
    let node = oracle
        .tree
        .now(&format!("{}/{name}", members_path(GROUP)))?;
    serde_json::from_slice(&node.data).ok()
}

/// Returns the tokens of all owners whose partitions are not moving.
pub(crate) fn owners(oracle: &Oracle) -> BTreeMap<PartitionId, Zxid> {
    let of = oracle.maps.now.iter();
    let settled = of.filter(|(_, of)| of.movement.is_none());
    settled
        .filter_map(|(partition, _)| Some((*partition, owns(oracle, *partition)?)))
        .collect()
}

/// Returns whether there is a live member that can own partitions.
pub(crate) fn has_eligible_member(oracle: &Oracle) -> bool {
    let names = oracle.tree.children_at(&live_path(GROUP), oracle.zxid);
    names.iter().any(|name| {
        let node = oracle.tree.now(&format!("{}/{name}", members_path(GROUP)));
        let record = node.and_then(|node| serde_json::from_slice::<MemberRecord>(&node.data).ok());
        record.is_some_and(|record| !record.draining && record.healthy && !record.suspect)
    })
}

/// Returns the token of a partition's live owner (rule R33).
pub(crate) fn owns(oracle: &Oracle, partition: PartitionId) -> Option<Zxid> {
    let owner = oracle.maps.now.get(&partition)?.owner?;
    let name = oracle.maps.name(owner.member)?;
    let live = oracle.tree.now(&format!("{}/{name}", live_path(GROUP)))?;
    (live.czxid == owner.incarnation).then_some(owner.token)
}
