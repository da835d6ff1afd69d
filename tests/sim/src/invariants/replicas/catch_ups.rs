//! An outdated replica copies only in its turn, and gets that turn (rule R88).

use folkmoot_proto::partition::{
    Assignment, MemberIndex, Move, MovePhase, MoveReason, PartitionId, Replica, ReplicaState,
};

use super::withdrawals::min_replicas;
use super::{
    Assignments, Replicas, end_of_rest, is_assigned, recorded_time, replica_on, valid_owner,
};
use crate::invariants::maps::{Events, incarnation, ready};
use crate::oracle::Oracle;
use crate::seen::Event;

/// The longest time for which a catch-up may wait in a map without any other copy, in milliseconds.
const IDLE_MS: u64 = 3_000;

impl Replicas {
    /// Checks the copies that begin in a change of one assignment. `all` includes that change.
    pub(super) fn check_copies(
        &self,
        oracle: &Oracle,
        all: &Assignments<'_>,
        before: &Assignment,
        after: &Assignment,
    ) -> Result<Events, String> {
        let (Some(owner), Some(movement)) = (valid_owner(oracle, after), &after.movement) else {
            return Ok(Events::new());
        };
        let mut events = Events::new();
        for replica in copying(oracle, after) {
            let member = replica.member;
            let was_copying = before.owner == after.owner
                && copying(oracle, before).any(|it| it.member == member);
            let is_in_target = movement.target.contains(&member);
            if !is_in_target && !was_copying {
                return Err(format!("{member:?} begins to copy outside each limit"));
            }
            let continues = before.movement.as_ref().map(|it| it.id) == Some(movement.id)
                && receivers(oracle, before).contains(&member);
            if movement.is_catch_up() && is_in_target && !continues {
                // A partition that takes no writes does not wait for the rest of a withdrawn member.
                if ready(oracle, after).count() >= min_replicas(oracle) {
                    self.check_rest(oracle, replica)?;
                }
                Self::check_turn(oracle, all, owner, replica)?;
                events.push(Event::CatchUpBegun);
            }
        }
        let is_outdated =
            |it: &MemberIndex| replica_on(after, *it).is_some_and(|it| !it.is_ready());
        if movement.phase == MovePhase::Revoking
            && before.movement.as_ref().map(|it| it.id) != Some(movement.id)
            && movement.target.iter().any(is_outdated)
        {
            events.push(Event::HandedOverBeforeCatchUp);
        }
        Ok(events)
    }

    /// Checks that the member of a catch-up that has just begun does not rest (rule R89).
    fn check_rest(&self, oracle: &Oracle, replica: &Replica) -> Result<(), String> {
        let rest = self.rests.get(&replica.incarnation);
        match rest.filter(|it| **it > oracle.log_time) {
            Some(until) => Err(format!("a withdrawn member catches up before {until:?}")),
            None => Ok(()),
        }
    }

    /// Checks the limits of a catch-up that has just begun.
    fn check_turn(
        oracle: &Oracle,
        all: &Assignments<'_>,
        owner: MemberIndex,
        replica: &Replica,
    ) -> Result<(), String> {
        let Some((_, map)) = &oracle.maps.map else {
            return Ok(());
        };
        if replica.fell_behind().is_none() {
            return Err("a catch-up without an age would count against no limit".to_owned());
        }
        let (mut partitions, mut ends) = (0, Vec::new());
        for assignment in all.values() {
            let receivers = receivers(oracle, assignment);
            // A catch-up from feature level 4 has no ages, and continues outside the limits.
            let has_age = |it: &MemberIndex| {
                replica_on(assignment, *it)
                    .and_then(Replica::fell_behind)
                    .is_some()
            };
            if !receivers.iter().any(has_age) {
                continue;
            }
            partitions += 1;
            for receiver in receivers {
                ends.extend([Some(receiver), valid_owner(oracle, assignment)]);
            }
        }
        if partitions > map.config.moves_in_flight_max {
            return Err(format!("{partitions} partitions catch up at a time"));
        }
        for member in [owner, replica.member] {
            let copies = ends.iter().filter(|it| **it == Some(member)).count();
            let moves = all
                .values()
                .filter(|it| has_urgent_work(oracle, it, member))
                .count();
            if copies + moves > map.config.member_moves_in_flight_max as usize {
                return Err(format!(
                    "{member:?} has {copies} catch-ups and {moves} urgent moves at a time"
                ));
            }
        }
        Ok(())
    }

    /// Returns a partition with an outdated replica that has long been waiting for nothing.
    pub(crate) fn forgotten(&self, oracle: &Oracle) -> Option<PartitionId> {
        let maps = &oracle.maps;
        let is_busy = |it: &Assignment| {
            let moves = it.movement.as_ref().is_some_and(|it| !it.is_catch_up());
            moves || !receivers(oracle, it).is_empty()
        };
        if !maps.needs_reports_since(oracle.zxid) || maps.now.values().any(is_busy) {
            return None;
        }
        let is_overdue = |it: &Replica| {
            let is_queued = incarnation(oracle, it.member).is_some() && !is_assigned(oracle, it);
            let since = self.changed.max(end_of_rest(oracle, it.member));
            let joined = recorded_time(oracle, it.member, "/changed");
            let since = since.max(joined.unwrap_or_default());
            is_queued && since.plus_millis(IDLE_MS) < oracle.log_time
        };
        let mut owned = (maps.now.iter()).filter(|(_, it)| valid_owner(oracle, it).is_some());
        let found = owned.find(|(_, it)| it.replicas.iter().any(is_overdue));
        found.map(|(partition, _)| *partition)
    }
}

/// Returns whether a member sends or receives a copy in a recovery or a repair, or is its next owner.
fn has_urgent_work(oracle: &Oracle, of: &Assignment, member: MemberIndex) -> bool {
    let is_urgent = |it: &&Move| it.reason == MoveReason::Recovery && !of.is_dropping();
    let Some(movement) = of.movement.as_ref().filter(is_urgent) else {
        return false;
    };
    let prepares = movement.phase == MovePhase::Preparing && movement.target.contains(&member);
    let receives = |it: &Replica| it.state == ReplicaState::Empty || (prepares && !it.is_ready());
    valid_owner(oracle, of) == Some(member)
        || movement.target.first() == Some(&member)
        || replica_on(of, member).is_some_and(receives)
}

/// Returns the outdated replicas that their processes prepare.
fn copying<'a>(oracle: &'a Oracle, of: &'a Assignment) -> impl Iterator<Item = &'a Replica> {
    let replicas = of.replicas.iter().filter(|_| of.movement.is_some());
    replicas.filter(|it| it.state == ReplicaState::Behind && is_assigned(oracle, it))
}

/// Returns the members that catch up from an owner. A late one has left the target, and counts for no limit.
fn receivers(oracle: &Oracle, of: &Assignment) -> Vec<MemberIndex> {
    let catch_up = of.movement.as_ref().filter(|it| it.is_catch_up());
    let Some(catch_up) = catch_up.filter(|_| valid_owner(oracle, of).is_some()) else {
        return Vec::new();
    };
    let members = copying(oracle, of).map(|it| it.member);
    members.filter(|it| catch_up.target.contains(it)).collect()
}
