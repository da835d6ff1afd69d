//! The planned moves that have not begun, in the order of their urgency, and what each waits for (rule R37).
//!
//! Moves that wait for a member or for their residence are set aside, so that any number of them delays no
//! other move.

use core::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, Waiting};

use super::VISITS_PER_TURN;
use super::plan::{Plan, Planned};
use super::standing::Class;

type Place = (Reverse<u32>, PartitionId);
type Queue = BTreeMap<Place, Planned>;

/// The reason why a move cannot begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    /// These two hold back all moves of the class.
    Places,
    Budget,
    /// This member has its maximum of moves in progress.
    Member(MemberIndex),
    Residence(LogTime),
}

#[derive(Debug, Default)]
pub(super) struct Targets {
    /// The rest of a large plan, which is sorted in over several turns.
    unsorted: VecDeque<Planned>,
    next: BTreeMap<Class, Queue>,
    /// What has last held back each class.
    blocked: BTreeMap<Class, Blocker>,
    for_member: BTreeMap<(Class, MemberIndex), Queue>,
    resting: BTreeMap<(LogTime, PartitionId), Planned>,
    /// The number of partitions that the policy has not placed, by its reason.
    pub(super) unplaced: Vec<(String, u64)>,
}

fn place(planned: &Planned) -> Place {
    (Reverse(planned.priority), planned.partition)
}

impl Targets {
    pub(super) fn is_empty(&self) -> bool {
        self.is_sorted()
            && self.next.is_empty()
            && self.for_member.is_empty()
            && self.resting.is_empty()
    }

    pub(super) fn is_sorted(&self) -> bool {
        self.unsorted.is_empty()
    }

    /// Adds a plan. It replaces moves of the same class, priority and partition.
    pub(super) fn add(&mut self, plan: Plan) {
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
        queue.insert(place(&planned), planned);
    }

    /// Takes the most urgent move of a class that is not set aside.
    pub(super) fn pop(&mut self, class: Class) -> Option<Planned> {
        self.blocked.remove(&class);
        let (_, planned) = self.next.get_mut(&class)?.pop_first()?;
        self.next.retain(|_, queue| !queue.is_empty());
        Some(planned)
    }

    /// Takes back a move that cannot begin. Returns whether others of its class can.
    pub(super) fn postpone(&mut self, planned: Planned, blocker: Blocker) -> bool {
        let class = planned.target.class;
        match blocker {
            Blocker::Places | Blocker::Budget => {
                self.blocked.insert(class, blocker);
                self.push(planned);
                return false;
            }
            Blocker::Member(member) => {
                let queue = self.for_member.entry((class, member)).or_default();
                queue.insert(place(&planned), planned)
            }
            Blocker::Residence(until) => self.resting.insert((until, planned.partition), planned),
        };
        true
    }

    /// Brings back the moves whose residence is over, and as many for each member as it has `room` for.
    /// Returns whether there are any.
    pub(super) fn wake(
        &mut self,
        now: LogTime,
        room: impl Fn(Class, MemberIndex) -> usize,
    ) -> bool {
        let rested = ..=(now, PartitionId(u32::MAX));
        let mut woken = Vec::from_iter(
            self.resting
                .extract_if(rested, |_, _| true)
                .take(VISITS_PER_TURN)
                .map(|it| it.1),
        );
        self.for_member.retain(|(class, member), queue| {
            let first = core::iter::from_fn(|| queue.pop_first()).take(room(*class, *member));
            woken.extend(first.map(|(_, planned)| planned));
            !queue.is_empty()
        });
        let has_any = !woken.is_empty();
        woken.into_iter().for_each(|planned| self.push(planned));
        has_any
    }

    /// Returns whether a class has moves that nothing is known to hold back.
    pub(super) fn has_unblocked(&self) -> bool {
        self.next
            .keys()
            .any(|class| !self.blocked.contains_key(class))
    }

    /// Describes all waits, for operators.
    pub(super) fn waiting(&self, record: &MapRecord) -> Vec<Waiting> {
        let mut all = Vec::new();
        let mut add = |class: &str, reason: &str, detail: &str, partitions: u64| {
            all.extend((partitions > 0).then(|| Waiting {
                class: class.to_owned(),
                reason: reason.to_owned(),
                detail: detail.to_owned(),
                partitions,
            }));
        };
        for class in Class::ALL {
            let next = self.next.get(&class).map_or(0, Queue::len) as u64;
            match self.blocked.get(&class) {
                Some(Blocker::Places) => add(class.name(), "max-moves", "", next),
                Some(Blocker::Budget) => add(class.name(), "budget", "", next),
                _ => {}
            }
            let queues = || self.for_member.iter().filter(|((it, _), _)| *it == class);
            let longest = queues().max_by_key(|(_, queue)| queue.len());
            let name = longest.and_then(|((_, member), _)| record.members.get(member.0 as usize));
            let count = queues().map(|(_, queue)| queue.len() as u64).sum();
            add(
                class.name(),
                "max-moves-per-member",
                name.map_or("", |it| it),
                count,
            );
        }
        add(
            Class::Balance.name(),
            "residence",
            "",
            self.resting.len() as u64,
        );
        for (words, partitions) in &self.unplaced {
            add("", "unplaced", words, *partitions);
        }
        all
    }
}
