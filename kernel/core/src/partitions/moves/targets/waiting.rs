//! The description of waits, for operators.

use super::*;

impl Targets {
    /// Returns the members that wait for room at each other, while no other move can make any.
    pub(super) fn cycles(
        &self,
        room: &Capacities,
        under_way: &BTreeMap<PartitionId, UnderWay>,
    ) -> BTreeSet<MemberIndex> {
        let givers = |partition, target: &[MemberIndex]| {
            Vec::from_iter(
                room.members(partition)
                    .iter()
                    .copied()
                    .filter(|it| !target.contains(it)),
            )
        };
        if !self.is_stuck() {
            return BTreeSet::new();
        }
        let mut waits = BTreeSet::new();
        for (taker, queue) in &self.for_room {
            let planned = queue.values().take(VISITS_PER_TURN);
            let all = planned.flat_map(|it| givers(it.partition, &it.target.members));
            waits.extend(all.map(|giver| (giver, *taker)));
        }
        if !waits.is_empty() {
            let freed = BTreeSet::from_iter(
                under_way
                    .iter()
                    .flat_map(|(id, it)| givers(*id, &it.target)),
            );
            waits.retain(|(_, taker)| !freed.contains(taker));
        }
        capacity::cycles(waits)
    }

    /// Describes all waits, for operators.
    pub(in crate::partitions) fn waiting(
        &self,
        record: &MapRecord,
        (room, under_way): (&Capacities, &BTreeMap<PartitionId, UnderWay>),
    ) -> Vec<Waiting> {
        let name = |member: &MemberIndex| record.members.get(member.0 as usize).map_or("", |it| it);
        let cycles = self.cycles(room, under_way);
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
                Some(Blocker::MoveSlots) => add(class.name(), "max-moves", "", next),
                Some(Blocker::Budget) => add(class.name(), "budget", "", next),
                _ => {}
            }
            let mut by_reason = BTreeMap::<_, Vec<_>>::new();
            for ((_, member), queue) in self.for_member.iter().filter(|((it, _), _)| *it == class) {
                let is_slowed = self.slowed.contains(member) && class != Class::Recovery;
                let reason = if is_slowed {
                    "slow-copies"
                } else {
                    "max-moves-per-member"
                };
                by_reason
                    .entry(reason)
                    .or_default()
                    .push((queue.len(), member));
            }
            for (member, queue) in &self.for_room {
                let reason = if cycles.contains(member) {
                    "room-cycle"
                } else {
                    "room"
                };
                let count = queue.keys().filter(|(it, ..)| *it == class).count();
                by_reason.entry(reason).or_default().push((count, member));
            }
            for (reason, queues) in by_reason {
                let named: Vec<&str> = match reason {
                    "room-cycle" => cycles.iter().take(CYCLE_NAMES_MAX).map(name).collect(),
                    _ => queues
                        .iter()
                        .max()
                        .map(|(_, member)| name(member))
                        .into_iter()
                        .collect(),
                };
                let count = queues.iter().map(|(count, _)| *count as u64).sum();
                add(class.name(), reason, &named.join(","), count);
            }
            let permitted = self
                .for_permit
                .values()
                .filter(|it| it.target.class == class);
            add(class.name(), "permit", "", permitted.count() as u64);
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
        for (reason, proposals) in &self.dropped {
            add(
                Class::Balance.name(),
                "dropped-proposal",
                reason,
                *proposals,
            );
        }
        all
    }
}
