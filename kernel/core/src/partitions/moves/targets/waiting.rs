//! The description of what planned moves wait for, which `folkmoot partition map` shows.
//!
//! The leader writes it to a node of the map, at most once a second. It only informs operators, and no
//! decision depends on it. Each row counts the moves of one *class* (their urgency) that wait for the same
//! reason. The names of the reasons are part of the interface, and call a member's capacity *room*.
//!
//! - The *budget* limits the moves of a class that begin per minute. *Move slots* limit the moves in progress.
//! - A *permit* allows an operator to stop a member. A move waits if all members of its target have one.
//! - The *residence* is the time for which a partition stays with its owner, before it can move for balance.
//! - A move is *set aside* if it waits for one member, for capacity, for a permit or for the residence. It is
//!   then in one of the `for_` queues, and not in `next`.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, Waiting};

use super::{Blocker, Queue, Targets};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::moves::capacity::{self, Capacities};
use crate::partitions::moves::outcomes::UnderWay;
use crate::partitions::moves::urgency::Class;

/// The most members of a cycle that the description names.
const CYCLE_NAMES_MAX: usize = 16;
/// The reason of moves that wait for capacity which only other waiting moves would free.
const ROOM_CYCLE: &str = "room-cycle";

/// The moves of one class that wait for one member. The longest queue is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MemberQueue {
    moves: usize,
    member: MemberIndex,
}

impl Targets {
    /// Returns the rows of the description, the most urgent class first. `under_way` are the moves in
    /// progress.
    pub(in crate::partitions) fn waiting(
        &self,
        record: &MapRecord,
        capacities: &Capacities,
        under_way: &BTreeMap<PartitionId, UnderWay>,
    ) -> Vec<Waiting> {
        let name = |member: &MemberIndex| record.members.get(member.0 as usize).map_or("", |it| it);
        let in_cycles = self.members_in_cycles(capacities, under_way);
        let mut rows = Vec::new();
        let mut add = |class: &str, reason: &str, detail: &str, partitions: u64| {
            rows.extend((partitions > 0).then(|| Waiting {
                class: class.to_owned(),
                reason: reason.to_owned(),
                detail: detail.to_owned(),
                partitions,
            }));
        };
        for class in Class::ALL {
            // These two blockers hold back all moves of the class that are not set aside. `blocked` never
            // has another one. Without a blocker, the queued moves are about to be tried, and get no row.
            let queued = self.next.get(&class).map_or(0, Queue::len) as u64;
            match self.blocked.get(&class) {
                Some(Blocker::MoveSlots) => add(class.name(), "max-moves", "", queued),
                Some(Blocker::Budget) => add(class.name(), "budget", "", queued),
                _ => {}
            }
            for (reason, queues) in self.member_queues(class, &in_cycles) {
                // A map can have too many members for one row each. An operator needs the members
                // of a cycle to break it, and otherwise the one that holds back the most moves.
                let names: Vec<&str> = if reason == ROOM_CYCLE {
                    in_cycles.iter().take(CYCLE_NAMES_MAX).map(name).collect()
                } else {
                    Vec::from_iter(queues.iter().max().map(|longest| name(&longest.member)))
                };
                let moves = queues.iter().map(|queue| queue.moves as u64).sum();
                add(class.name(), reason, &names.join(","), moves);
            }
            let for_permit = self.for_permit.values();
            let for_permit = for_permit.filter(|it| it.target.class == class);
            add(class.name(), "permit", "", for_permit.count() as u64);
        }
        // Only moves for balance wait for the residence.
        let balance = Class::Balance.name();
        add(balance, "residence", "", self.for_residence.len() as u64);
        // The policy has reported that it cannot place these partitions. That is no move, so it has no class.
        for (reason, partitions) in &self.unplaced {
            add("", "unplaced", reason, *partitions);
        }
        // The policy has proposed these splits and merges, and the kernel has not carried them out. They
        // count as moves for balance.
        for (reason, proposals) in &self.dropped {
            add(balance, "dropped-proposal", reason, *proposals);
        }
        rows
    }

    /// Returns the moves of a class that wait for single members, by the names of their reasons.
    fn member_queues(
        &self,
        class: Class,
        in_cycles: &BTreeSet<MemberIndex>,
    ) -> BTreeMap<&'static str, Vec<MemberQueue>> {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (&(queue_class, gate), queue) in &self.for_member {
            if queue_class != class {
                continue;
            }
            let member = gate.member();
            // A limit that timeouts have lowered does not apply to recoveries.
            let reason = if self.slowed.contains(&member) && class != Class::Recovery {
                "slow-copies"
            } else {
                "max-moves-per-member"
            };
            let moves = queue.len();
            let queues = by_reason.entry(reason).or_default();
            queues.push(MemberQueue { moves, member });
        }
        for (&member, queue) in &self.for_capacity {
            let reason = if in_cycles.contains(&member) {
                ROOM_CYCLE
            } else {
                "room"
            };
            let moves = queue.keys().filter(|key| key.class == class).count();
            let queues = by_reason.entry(reason).or_default();
            queues.push(MemberQueue { moves, member });
        }
        by_reason
    }

    /// Returns the members that wait for capacity at each other, while no other move can free any. For
    /// example, a plan exchanges two partitions between two full members. Such moves never begin.
    fn members_in_cycles(
        &self,
        capacities: &Capacities,
        under_way: &BTreeMap<PartitionId, UnderWay>,
    ) -> BTreeSet<MemberIndex> {
        // The plan is *stuck* if each move that is left waits for capacity or for a permit. Those waits can
        // last until another plan or an operator ends them. Any other move can still begin, and free capacity.
        if !self.is_stuck() {
            return BTreeSet::new();
        }
        // A move frees capacity on the members that have its partition, and are not in its target.
        let givers = |partition, target: &[MemberIndex]| {
            let present = capacities.members(partition).iter().copied();
            Vec::from_iter(present.filter(|it| !target.contains(it)))
        };
        // Each pair is a waiting move: the giver would pass a replica to the taker, which is full.
        let mut waits = BTreeSet::new();
        for (taker, queue) in &self.for_capacity {
            // A long queue must not hold up the leader (rule R68). If this misses a cycle, the description
            // shows its moves with the reason `room`.
            let planned = queue.values().take(VISITS_PER_TURN);
            let all = planned.flat_map(|it| givers(it.partition, &it.target.members));
            waits.extend(all.map(|giver| (giver, *taker)));
        }
        // A member is not stuck if a move in progress is about to free some of its capacity.
        if !waits.is_empty() {
            let freed = under_way
                .iter()
                .flat_map(|(id, it)| givers(*id, &it.target));
            let freed = BTreeSet::from_iter(freed);
            waits.retain(|(_, taker)| !freed.contains(taker));
        }
        // A member that only waits behind a cycle is left out.
        capacity::cycles(waits)
    }
}
