//! The planned moves that have not begun, in the order of their urgency, and what each waits for (rule R37).
//!
//! Moves that wait for a member, for room or for a time are set aside, so that any number of them delays no
//! other move.

mod waiting;

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, Waiting};

use super::capacity::{self, Capacities, Weights};
use super::outcomes::UnderWay;
use super::urgency::Class;
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::plan::{Plan, Planned};

/// The most members of a cycle that the note names.
const CYCLE_NAMES_MAX: usize = 16;

type Rank = (Reverse<u32>, PartitionId);
type Queue = BTreeMap<Rank, Planned>;
/// The most urgent class comes first, and in it the lightest partition.
type RoomQueue = BTreeMap<(Class, Weights, Rank), Planned>;

/// The reason why a move cannot begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::partitions) enum Blocker {
    /// These two hold back all moves of the class.
    MoveSlots,
    Budget,
    /// This member has its maximum of moves in progress. The flag means that timeouts have lowered it.
    Member(MemberIndex, bool),
    /// This member has no room for these weights yet.
    Capacity(MemberIndex, Weights),
    Permit(LogTime),
    Residence(LogTime),
}

#[derive(Debug, Default)]
pub(in crate::partitions) struct Targets {
    /// The rest of a large plan, which is sorted in over several turns.
    unsorted: VecDeque<Planned>,
    next: BTreeMap<Class, Queue>,
    /// What has last held back each class.
    blocked: BTreeMap<Class, Blocker>,
    for_member: BTreeMap<(Class, MemberIndex), Queue>,
    /// Whether a move has ended since the plan.
    pub(in crate::partitions) has_progressed: bool,
    slowed: BTreeSet<MemberIndex>,
    for_room: BTreeMap<MemberIndex, RoomQueue>,
    resting: BTreeMap<(LogTime, PartitionId), Planned>,
    for_permit: BTreeMap<(LogTime, PartitionId), Planned>,
    /// The number of the policy's splits and merges that were dropped, by the reason.
    pub(in crate::partitions) dropped: Vec<(String, u64)>,
    /// The number of partitions that the policy has not placed, by its reason.
    pub(in crate::partitions) unplaced: Vec<(String, u64)>,
}

fn rank(planned: &Planned) -> Rank {
    (Reverse(planned.priority), planned.partition)
}

impl Targets {
    pub(in crate::partitions) fn is_empty(&self) -> bool {
        self.is_stuck() && self.for_room.is_empty() && self.for_permit.is_empty()
    }

    /// Returns whether no move is left but those that wait for room or permits.
    pub(in crate::partitions) fn is_stuck(&self) -> bool {
        self.is_sorted()
            && self.next.is_empty()
            && self.for_member.is_empty()
            && self.resting.is_empty()
    }

    pub(in crate::partitions) fn is_sorted(&self) -> bool {
        self.unsorted.is_empty()
    }

    /// Adds a plan. It replaces moves of the same class, priority and partition.
    pub(in crate::partitions) fn add(&mut self, plan: Plan) {
        match self.is_sorted() {
            true => self.unsorted = plan.into(),
            false => self.unsorted.extend(plan),
        }
        self.sort_in();
    }

    /// Sorts in as many moves as one turn allows. Returns whether there were any.
    pub(super) fn sort_in(&mut self) -> bool {
        if self.is_sorted() {
            return false;
        }
        for _ in 0..VISITS_PER_TURN {
            // Those that wait for members come back first, so that new ones replace them.
            let Some(planned) = self.pop_for_member().or_else(|| self.unsorted.pop_front()) else {
                break;
            };
            self.push(planned);
        }
        if self.is_sorted() {
            self.unsorted.shrink_to_fit();
        }
        true
    }

    fn pop_for_member(&mut self) -> Option<Planned> {
        let mut queue = self.for_member.first_entry()?;
        let (_, planned) = queue.get_mut().pop_first()?;
        if queue.get().is_empty() {
            queue.remove();
        }
        Some(planned)
    }

    fn push(&mut self, planned: Planned) {
        let queue = self.next.entry(planned.target.class).or_default();
        queue.insert(rank(&planned), planned);
    }

    /// Takes the most urgent move of a class that is not set aside.
    pub(in crate::partitions) fn pop(&mut self, class: Class) -> Option<Planned> {
        self.blocked.remove(&class);
        let (_, planned) = self.next.get_mut(&class)?.pop_first()?;
        self.next.retain(|_, queue| !queue.is_empty());
        Some(planned)
    }

    /// Takes back a move that cannot begin. Returns whether others of its class can.
    pub(super) fn postpone(&mut self, planned: Planned, blocker: Blocker) -> bool {
        let class = planned.target.class;
        match blocker {
            Blocker::MoveSlots | Blocker::Budget => {
                self.blocked.insert(class, blocker);
                self.push(planned);
                return false;
            }
            Blocker::Capacity(member, weights) => {
                let queue = self.for_room.entry(member).or_default();
                queue.insert((class, weights, rank(&planned)), planned)
            }
            Blocker::Permit(until) => self.for_permit.insert((until, planned.partition), planned),
            Blocker::Member(member, is_slowed) => {
                self.slowed.extend(is_slowed.then_some(member));
                let queue = self.for_member.entry((class, member)).or_default();
                queue.insert(rank(&planned), planned)
            }
            Blocker::Residence(until) => self.resting.insert((until, planned.partition), planned),
        };
        true
    }

    /// Brings back the moves whose time has come, and as many for each member as it has `places` for.
    pub(in crate::partitions) fn wake(
        &mut self,
        now: LogTime,
        mut places: impl FnMut(Class, MemberIndex) -> usize,
    ) {
        let mut woken = Vec::new();
        for timed in [&mut self.resting, &mut self.for_permit] {
            let due = timed.extract_if(..=(now, PartitionId(u32::MAX)), |_, _| true);
            woken.extend(due.take(VISITS_PER_TURN).map(|(_, planned)| planned));
        }
        self.for_member.retain(|(class, member), queue| {
            let first = core::iter::from_fn(|| queue.pop_first()).take(places(*class, *member));
            woken.extend(first.map(|(_, planned)| planned));
            !queue.is_empty()
        });
        woken.into_iter().for_each(|planned| self.push(planned));
    }

    /// Brings back the moves that fit into the room that each member has `left`.
    pub(super) fn wake_for_room(&mut self, mut left: impl FnMut(MemberIndex) -> Weights) {
        let (mut woken, visits) = (
            Vec::new(),
            VISITS_PER_TURN.div_ceil(self.for_room.len().max(1)),
        );
        self.for_room.retain(|member, queue| {
            let mut left = left(*member);
            // Urgent moves that are too heavy must not hide the light ones of other classes.
            let first = Class::ALL.into_iter().flat_map(|class| {
                let lightest = (
                    class,
                    Weights::default(),
                    (Reverse(u32::MAX), PartitionId(0)),
                );
                let keys = queue.range(lightest..).map(|(key, _)| *key);
                keys.take_while(move |(it, ..)| *it == class).take(visits)
            });
            let fitting =
                Vec::from_iter(first.filter(|(_, weights, _)| capacity::take(&mut left, weights)));
            woken.extend(fitting.iter().filter_map(|key| queue.remove(key)));
            !queue.is_empty()
        });
        woken.into_iter().for_each(|planned| self.push(planned));
    }

    /// Returns whether a class has moves that nothing is known to hold back.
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
                Blocker::Capacity(MemberIndex(0), capacity::weights(&[weight])),
            );
        }
        targets.wake_for_room(|_| capacity::weights(&[1]));
        assert_eq!(targets.pop(Class::Repair), None);
        assert!(targets.pop(Class::Balance).is_some());
    }
}
