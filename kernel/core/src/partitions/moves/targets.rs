//! The planned moves that have not begun, in the order of their urgency, and what each waits for (rule R37).
//!
//! Each transaction of steps *pops* moves from here, and tries to begin them. A move that a *blocker* holds
//! back is *postponed*. If it waits for one member, for capacity or for a time, it is set aside, so that any
//! number of such moves delays no other one. It is *woken*, and returns to its queue, when it may be able
//! to begin.
//!
//! The *class* of a move is its urgency: recovery, repair, drain and balance, in this order. A plan can
//! have a move for each partition, so no function that runs in every turn visits all of them (rule R68).
//!
//! The *residence* is the time for which an owner keeps a partition before a move for balance. A *permit* allows an
//! operator to stop a member at any moment, until it expires.

mod waiting;

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MemberIndex, PartitionId};

use super::capacity::{self, Weights};
use super::traffic::Gate;
use super::urgency::Class;
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::plan::{Plan, Planned};

/// The order of moves within a class: the plan's highest priority first, and then by partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    priority: Reverse<u32>,
    partition: PartitionId,
}

impl Rank {
    const FIRST: Self = Self {
        priority: Reverse(u32::MAX),
        partition: PartitionId(0),
    };

    fn new(planned: &Planned) -> Self {
        Self {
            priority: Reverse(planned.priority),
            partition: planned.partition,
        }
    }
}

/// The order of moves that wait for one member's capacity: the most urgent class first, and in it the
/// lightest partition, which is the first to fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CapacityRank {
    class: Class,
    weights: Weights,
    rank: Rank,
}

type Queue = BTreeMap<Rank, Planned>;
/// Moves by the time until which they wait.
type TimedQueue = BTreeMap<(LogTime, PartitionId), Planned>;

/// The reason why a move cannot begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::partitions) enum Blocker {
    /// The map, or all maps together, have their maximum of moves in progress.
    MoveSlots,
    /// The class has used up its moves for this minute.
    Budget,
    /// A member has its maximum of moves in progress. `is_slowed` means that timeouts have lowered it.
    Member { gate: Gate, is_slowed: bool },
    /// This member has no capacity for these weights yet.
    Capacity {
        member: MemberIndex,
        weights: Weights,
    },
    /// All members of the target have permits to stop, of which the first ends at this time.
    Permit(LogTime),
    /// The owner got the partition recently, and keeps it until this time.
    Residence(LogTime),
}

impl Blocker {
    /// Returns whether all other moves of the class would meet this blocker too, and need not be tried.
    pub(super) fn holds_back_class(self) -> bool {
        matches!(self, Self::MoveSlots | Self::Budget)
    }
}

/// The planned moves of one map. No collection here keeps an empty queue, so `is_empty` needs no search.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Targets {
    /// The rest of a large plan, which is sorted in over several turns.
    unsorted: VecDeque<Planned>,
    /// The moves to try next.
    next: BTreeMap<Class, Queue>,
    /// The blocker that held back a whole class at its last attempt.
    blocked: BTreeMap<Class, Blocker>,

    /// The moves that are set aside, by their blockers.
    for_member: BTreeMap<(Class, Gate), Queue>,
    for_capacity: BTreeMap<MemberIndex, BTreeMap<CapacityRank, Planned>>,
    for_residence: TimedQueue,
    for_permit: TimedQueue,
    /// The members that have blocked a move because timeouts had lowered their limits.
    slowed: BTreeSet<MemberIndex>,

    /// Whether a move has ended since the plan.
    pub(in crate::partitions) has_progressed: bool,
    /// The number of the policy's splits and merges that were dropped, by the reason.
    pub(in crate::partitions) dropped: Vec<(String, u64)>,
    /// The number of partitions that the policy has not placed, by its reason.
    pub(in crate::partitions) unplaced: Vec<(String, u64)>,
}

impl Targets {
    /// Returns whether all planned moves have begun, or were discarded.
    pub(in crate::partitions) fn is_empty(&self) -> bool {
        self.is_stuck() && self.for_capacity.is_empty() && self.for_permit.is_empty()
    }

    /// Returns whether no move is left but those that wait for capacity or permits. Unlike the other
    /// waits, these can last until another plan or an operator ends them.
    pub(in crate::partitions) fn is_stuck(&self) -> bool {
        self.is_sorted()
            && self.next.is_empty()
            && self.for_member.is_empty()
            && self.for_residence.is_empty()
    }

    /// Returns whether the whole plan is in the queues. No move begins before that, because a more
    /// urgent one may be in the rest.
    pub(in crate::partitions) fn is_sorted(&self) -> bool {
        self.unsorted.is_empty()
    }

    /// Adds a plan. It replaces moves of the same class, priority and partition.
    pub(in crate::partitions) fn add(&mut self, plan: Plan) {
        if self.is_sorted() {
            // This takes over the plan's memory, and so copies nothing in this turn.
            self.unsorted = plan.into();
        } else {
            self.unsorted.extend(plan);
        }
        self.sort_in();
    }

    /// Sorts as many moves of an added plan into the queues as one turn allows. Returns whether there
    /// were any.
    pub(super) fn sort_in(&mut self) -> bool {
        if self.is_sorted() {
            return false;
        }
        for _ in 0..VISITS_PER_TURN {
            // Earlier moves that wait for a member return to their queues first. There, the new move of
            // the same partition replaces them. Otherwise, the partition would have two.
            let Some(planned) = self.pop_for_member().or_else(|| self.unsorted.pop_front()) else {
                break;
            };
            self.push(planned);
        }
        if self.is_sorted() {
            // The empty list would keep the memory of a whole plan.
            self.unsorted.shrink_to_fit();
        }
        true
    }

    /// Takes any one of the moves that wait for a member.
    fn pop_for_member(&mut self) -> Option<Planned> {
        let mut queue = self.for_member.first_entry()?;
        let (_, planned) = queue.get_mut().pop_first()?;
        if queue.get().is_empty() {
            queue.remove();
        }
        Some(planned)
    }

    /// Puts a move among those to try next, in place of one with the same class and rank.
    fn push(&mut self, planned: Planned) {
        let queue = self.next.entry(planned.target.class).or_default();
        queue.insert(Rank::new(&planned), planned);
    }

    /// Takes the first move of a class that is not set aside. The class no longer counts as blocked,
    /// unless the caller postpones this move for the same reason again.
    pub(in crate::partitions) fn pop(&mut self, class: Class) -> Option<Planned> {
        self.blocked.remove(&class);
        let (_, planned) = self.next.get_mut(&class)?.pop_first()?;
        self.next.retain(|_, queue| !queue.is_empty());
        Some(planned)
    }

    /// Keeps a popped move that cannot begin yet, where the end of its blocker will find it.
    pub(super) fn postpone(&mut self, planned: Planned, blocker: Blocker) {
        let class = planned.target.class;
        let rank = Rank::new(&planned);
        match blocker {
            // No other move of the class can begin either, so this one stays at the front.
            Blocker::MoveSlots | Blocker::Budget => {
                self.blocked.insert(class, blocker);
                self.push(planned);
            }
            Blocker::Member { gate, is_slowed } => {
                if is_slowed {
                    self.slowed.insert(gate.member());
                }
                let queue = self.for_member.entry((class, gate)).or_default();
                queue.insert(rank, planned);
            }
            Blocker::Capacity { member, weights } => {
                let key = CapacityRank {
                    class,
                    weights,
                    rank,
                };
                let queue = self.for_capacity.entry(member).or_default();
                queue.insert(key, planned);
            }
            Blocker::Permit(until) => {
                self.for_permit.insert((until, planned.partition), planned);
            }
            Blocker::Residence(until) => {
                let key = (until, planned.partition);
                self.for_residence.insert(key, planned);
            }
        }
    }

    /// Wakes the moves whose time has come, and as many for each gate as it has `free_slots`. Any
    /// further ones would only be tried and set aside again, in every transaction.
    pub(in crate::partitions) fn wake(
        &mut self,
        now: LogTime,
        mut free_slots: impl FnMut(Class, Gate) -> usize,
    ) {
        let mut woken = Vec::new();
        for timed in [&mut self.for_residence, &mut self.for_permit] {
            let due = timed.extract_if(..=(now, PartitionId(u32::MAX)), |_, _| true);
            woken.extend(due.take(VISITS_PER_TURN).map(|(_, planned)| planned));
        }
        self.for_member.retain(|(class, gate), queue| {
            let count = free_slots(*class, *gate);
            let first = core::iter::from_fn(|| queue.pop_first()).take(count);
            woken.extend(first.map(|(_, planned)| planned));
            !queue.is_empty()
        });
        woken.into_iter().for_each(|planned| self.push(planned));
    }

    /// Wakes the moves that fit together into the `free_capacity` of the member for which they wait.
    pub(super) fn wake_for_capacity(
        &mut self,
        mut free_capacity: impl FnMut(MemberIndex) -> Weights,
    ) {
        // The members share the visits of one turn.
        let visits = VISITS_PER_TURN.div_ceil(self.for_capacity.len().max(1));
        let mut woken = Vec::new();
        self.for_capacity.retain(|member, queue| {
            let mut free = free_capacity(*member);
            // Each class has its own visits. Otherwise, a long queue of urgent moves that are too
            // heavy would hide a light one of another class that fits.
            let lightest_in = |class| {
                let start = CapacityRank {
                    class,
                    weights: Weights::default(),
                    rank: Rank::FIRST,
                };
                let keys = queue.range(start..).map(|(key, _)| *key);
                keys.take_while(move |key| key.class == class).take(visits)
            };
            let visited = Class::ALL.into_iter().flat_map(lightest_in);
            let fitting =
                Vec::from_iter(visited.filter(|key| capacity::take(&mut free, &key.weights)));
            woken.extend(fitting.iter().filter_map(|key| queue.remove(key)));
            !queue.is_empty()
        });
        woken.into_iter().for_each(|planned| self.push(planned));
    }

    /// Returns whether a class has moves to try, and met no blocker at its last attempt. That happens if
    /// a transaction was full, or moves were woken after it.
    pub(super) fn has_unblocked(&self) -> bool {
        self.next
            .keys()
            .any(|class| !self.blocked.contains_key(class))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::plan::Target;

    #[test]
    fn a_long_queue_for_room_hides_no_move_that_fits() {
        let mut targets = Targets::default();
        let heavy = core::iter::repeat_n((Class::Repair, 2), VISITS_PER_TURN);
        for (id, (class, weight)) in (0..).zip(heavy.chain([(Class::Balance, 1)])) {
            let target = Target {
                members: Vec::new(),
                incarnations: Vec::new(),
                owner: None,
                class,
                stalled: None,
                last_resort: None,
                replicas: 1,
            };
            let planned = Planned {
                partition: PartitionId(id),
                target,
                priority: 0,
                explanation: String::new(),
            };
            targets.postpone(
                planned,
                Blocker::Capacity {
                    member: MemberIndex(0),
                    weights: capacity::weights(&[weight]),
                },
            );
        }
        targets.wake_for_capacity(|_| capacity::weights(&[1]));
        assert_eq!(targets.pop(Class::Repair), None);
        assert!(targets.pop(Class::Balance).is_some());
    }
}
