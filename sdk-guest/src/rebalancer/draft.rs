//! The builder of plans.

mod excluded;

use super::input::{
    Input, Intent, Liveness, Member, MoveState, Partition, PartitionSpec, Weights, allows,
};
use super::lists::Lists;
use super::plan::Plan;
use super::rows::{Each, MemberRow, PartitionRow, ZoneRow};
use crate::table::NONE;

const PRIORITY_LEADERLESS: u32 = 2;
/// The priority of a partition that lacks replicas, or whose replicas are on failed or draining
/// members.
const PRIORITY_RECOVERY: u32 = 1;
/// The priority of moves that only balance the load.
const PRIORITY_BALANCE: u32 = 0;
/// The row that stands for no member.
const NOBODY: MemberRow = MemberRow(NONE);

/// A plan in preparation. It begins with the replicas that can stay where they are, and the policy
/// adds the others.
///
/// The methods whose names begin with `can` enforce the invariants that the kernel requires:
///
/// - The replicas of a partition are on different members, and in different zones if there are
///   enough zones.
/// - A member gets a replica only if it is available, in service, allowed to hold the partition,
///   and within its capacity and maximum.
/// - A pinned partition is led by its pinned member.
/// - A frozen partition stays where it is.
// Methods that are called for each replica are always inlined: in a component, every call first
// checks the stack and the time.
#[derive(Clone, Debug)]
pub struct Draft<'a> {
    input: &'a Input,
    /// The members of each partition; the first one is the owner.
    targets: Lists<PartitionRow, MemberRow>,
    held: Each<MemberRow, Held>,
    /// The number of zones for partitions that all members are allowed to hold.
    zone_count: usize,
}

/// The replicas that a member would hold after the plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Held {
    /// The number of replicas.
    pub count: u32,
    /// The number of partitions that it owns.
    pub leads: u32,
    /// The total weight of the replicas.
    pub weights: Weights,
}

impl<'a> Draft<'a> {
    /// Creates a draft that keeps every replica that can stay where it is. Moves in progress count
    /// as completed, and pinned partitions are already at their pinned members.
    #[must_use]
    pub fn keep(input: &'a Input) -> Self {
        let mut draft = Self::empty(input);
        for (row, members) in currents(input).iter() {
            draft.keep_some(row, members.iter().copied());
        }
        draft.place_pinned();
        draft
    }

    /// Creates a draft that keeps only frozen partitions. Pinned partitions are already at their
    /// pinned members.
    #[must_use]
    pub fn from_scratch(input: &'a Input) -> Self {
        let mut draft = Self::empty(input);
        for partition in input.partitions().filter(|partition| partition.frozen) {
            let members = partition.replicas.iter().map(|replica| replica.member);
            draft.keep_some(partition.row, members);
        }
        draft.place_pinned();
        draft
    }

    /// Places pinned partitions, before others can take the room.
    fn place_pinned(&mut self) {
        for partition in self.input.partitions() {
            let Some(pin) = partition
                .pin
                .filter(|_| self.waits_for_pin(partition.row, &partition))
            else {
                continue;
            };
            if !self.retain(partition.row, pin) && self.can_place(partition.row, pin) {
                self.add(partition.row, pin);
            }
        }
    }

    fn keep_some(&mut self, partition: PartitionRow, members: impl Iterator<Item = MemberRow>) {
        for member in members {
            if self.may_keep(partition, member) {
                self.add(partition, member);
            }
        }
        self.settle_owner(partition);
    }

    fn empty(input: &'a Input) -> Self {
        let members = input.members();
        let room = |it: Partition| it.replicas.len().max(it.copies as usize);
        let zones = members.iter().filter(|(_, member)| stays(member));
        let zones = zones.map(|(row, _)| input.zone(row));
        Self {
            input,
            targets: Lists::with_room(input.partitions().map(room)),
            held: Each::filled(members.len(), Held::default()),
            zone_count: distinct(zones),
        }
    }

    /// Returns the input from which the draft was created.
    #[must_use]
    pub fn input(&self) -> &'a Input {
        self.input
    }

    /// Returns the members of the partition; the first one is the owner.
    #[must_use]
    #[inline]
    pub fn members_of(&self, partition: PartitionRow) -> &[MemberRow] {
        self.targets.of(partition)
    }

    /// Returns the owner of the partition.
    #[must_use]
    #[inline]
    pub fn owner_of(&self, partition: PartitionRow) -> Option<MemberRow> {
        self.targets.of(partition).first().copied()
    }

    /// Returns the replicas that the member would hold after the plan.
    #[must_use]
    #[inline]
    pub fn held(&self, member: MemberRow) -> &Held {
        &self.held[member]
    }

    /// Returns whether the partition needs another replica. A frozen partition that has any replica
    /// does not, nor does a pinned one whose member cannot hold it.
    #[must_use]
    #[inline(always)]
    pub fn lacks(&self, partition: PartitionRow) -> bool {
        let spec = self.input.spec(partition);
        let has = self.targets.of(partition).len();
        has < spec.copies as usize
            && !(spec.frozen && has > 0)
            && !self.waits_for_pin(partition, spec)
    }

    /// Returns the members that can get a replica of the partition.
    pub fn candidates(&self, partition: PartitionRow) -> impl Iterator<Item = MemberRow> {
        let members = self.input.members().rows();
        members.filter(move |member| self.can_place(partition, *member))
    }

    /// Returns whether the member can get an additional replica of the partition.
    #[must_use]
    #[inline(always)]
    pub fn can_place(&self, partition: PartitionRow, member: MemberRow) -> bool {
        let spec = self.input.spec(partition);
        self.input.members()[member].takes()
            && self.room(partition, spec, member) > 0
            && self.fits(partition, member, NOBODY)
    }

    /// Returns whether the partition's replica can move from one member to another.
    #[must_use]
    pub fn can_move(&self, partition: PartitionRow, from: MemberRow, to: MemberRow) -> bool {
        let spec = self.input.spec(partition);
        !spec.frozen
            && spec.pin != Some(from)
            && !self.waits_for_pin(partition, spec)
            && self.input.members()[to].takes()
            && self.fits(partition, to, from)
    }

    /// Adds a replica to a member. [`Draft::can_place`] must be true. The first replica of a
    /// partition is its owner.
    pub fn place(&mut self, partition: PartitionRow, member: MemberRow) {
        debug_assert!(
            self.can_place(partition, member),
            "the member can hold the replica"
        );
        self.add(partition, member);
    }

    /// Moves a replica to another member. [`Draft::can_move`] must be true. The owner's replica
    /// stays the owner's.
    pub fn shift(&mut self, partition: PartitionRow, from: MemberRow, to: MemberRow) {
        let mut members = self.targets.of(partition).iter();
        let Some(place) = members.position(|it| *it == from) else {
            return;
        };
        self.remove(partition, from);
        self.add(partition, to);
        let members = self.targets.of_mut(partition);
        if place == 0 && members.len() > 1 {
            members.rotate_right(1);
            if let Some(before) = members.get(1).copied() {
                self.held[before].leads -= 1;
            }
            self.held[to].leads += 1;
        }
    }

    /// Removes a replica. If it was the owner's, the next member owns the partition.
    pub fn remove(&mut self, partition: PartitionRow, member: MemberRow) {
        let mut members = self.targets.of(partition).iter();
        let Some(place) = members.position(|it| *it == member) else {
            return;
        };
        self.targets.remove(partition, place);
        let next = self.owner_of(partition).filter(|_| place == 0);
        let held = &mut self.held[member];
        held.count -= 1;
        held.leads -= u32::from(place == 0);
        let weights = &self.input.spec(partition).weights;
        for (sum, weight) in held.weights.iter_mut().zip(weights) {
            *sum -= weight;
        }
        if let Some(next) = next {
            self.held[next].leads += 1;
        }
    }

    /// Returns whether the member has a replica of the partition that can become the owner.
    #[must_use]
    #[inline]
    pub fn can_own(&self, partition: PartitionRow, member: MemberRow) -> bool {
        let spec = self.input.spec(partition);
        let kept = self.input.members()[member].liveness == Liveness::Live;
        kept && !spec.frozen
            && spec.pin.is_none_or(|pin| pin == member)
            && self.targets.of(partition).contains(&member)
    }

    /// Makes the member the owner. It must have a replica.
    pub fn make_owner(&mut self, partition: PartitionRow, member: MemberRow) {
        let members = self.targets.of_mut(partition);
        let Some(place) = members.iter().position(|it| *it == member) else {
            return;
        };
        if let Some(before) = members.first().copied() {
            self.held[before].leads -= 1;
        }
        members.swap(0, place);
        self.held[member].leads += 1;
    }

    /// Converts the draft to a plan. Draining members keep replicas that have no other place, and
    /// so do members that [`Input::restricted`] excludes.
    /// `reason` explains the moves that only balance the load.
    #[must_use]
    pub fn into_plan(mut self, reason: &'static str) -> Plan {
        let mut plan = Plan::new();
        let mut has_excluded = false;
        for partition in self.input.partitions() {
            self.keep_drained(&partition);
            if self.keep_excluded(&partition) {
                has_excluded = true;
                if !self.lacks(partition.row) {
                    plan.leave_unplaced(partition.row, 1, "too few members suit it");
                }
            }
        }
        self.make_room_for_the_unplaced(has_excluded);
        for partition in self.input.partitions() {
            let target = self.targets.of(partition.row);
            let missing = u64::from(partition.copies).saturating_sub(target.len() as u64);
            let waits = self.waits_for_pin(partition.row, &partition);
            if missing > 0 || waits {
                let missing = u32::try_from(missing).unwrap_or(u32::MAX).max(1);
                plan.leave_unplaced(partition.row, missing, self.why_unplaced(&partition));
            }
            if waits || target.is_empty() || is_as_it_is(&partition, target) {
                continue;
            }
            let (priority, reason) = self.urgency(&partition, reason);
            plan.assign(partition.row, target, priority, reason);
        }
        plan
    }

    /// A partition without a possible place stays where it is for now. Withdraws new replicas that
    /// would exceed the capacity of a member together with such partitions, or with excluded replicas.
    fn make_room_for_the_unplaced(&mut self, has_excluded: bool) {
        let mut is_first = true;
        let mut staying = Each::filled(self.input.members().len(), Weights::default());
        let mut counted = Each::filled(self.input.partitions().len(), false);
        loop {
            let mut found = core::mem::take(&mut is_first) && has_excluded;
            for partition in self.input.partitions() {
                let row = partition.row;
                let target = self.targets.of(row);
                let has_place = !target.is_empty() && !self.waits_for_pin(row, &partition);
                if has_place || counted[row] {
                    continue;
                }
                counted[row] = true;
                let members = partition.replicas.iter().map(|replica| replica.member);
                for member in members.filter(|member| !target.contains(member)) {
                    found = true;
                    for (sum, weight) in staying[member].iter_mut().zip(&partition.weights) {
                        *sum = sum.saturating_add(*weight);
                    }
                }
            }
            if !found {
                return;
            }
            for partition in self.input.partitions() {
                let mut withdrawn = false;
                for member in self.targets.of(partition.row).to_vec() {
                    let had = partition.replicas.iter().any(|it| it.member == member);
                    let capacity = &self.input.members()[member].capacity;
                    let fits =
                        had || has_room(capacity, &self.held[member].weights, &staying[member]);
                    if !(fits || has_excluded && self.divert(&partition, member, &staying)) {
                        self.remove(partition.row, member);
                        withdrawn = true;
                    }
                }
                // Without the new replica, the partition must not give up the old one either.
                if withdrawn && self.gives_up_healthy_replicas(&partition) {
                    for member in self.targets.of(partition.row).to_vec() {
                        self.remove(partition.row, member);
                    }
                }
            }
        }
    }

    /// Returns whether the partition would lose a replica although all its members are live.
    fn gives_up_healthy_replicas(&self, partition: &Partition) -> bool {
        let target = self.targets.of(partition.row);
        let mut members = partition.replicas.iter().map(|replica| replica.member);
        let live = |member| self.input.members()[member].liveness == Liveness::Live;
        members.clone().all(live) && members.any(|member| !target.contains(&member))
    }

    fn urgency(&self, partition: &Partition, reason: &'static str) -> (u32, &'static str) {
        let lost = |member: MemberRow| self.input.members()[member].liveness != Liveness::Live;
        let drains = |member: MemberRow| self.input.members()[member].intent == Intent::Drain;
        let mut members = partition.replicas.iter().map(|replica| replica.member);
        if partition.owner().is_none_or(lost) {
            (PRIORITY_LEADERLESS, "it has no leader")
        } else if (partition.replicas.len() as u64) < u64::from(partition.copies)
            || members.clone().any(lost)
        {
            (PRIORITY_RECOVERY, "it lacks replicas")
        } else if members.any(drains) {
            (PRIORITY_RECOVERY, "a member is draining")
        } else {
            (PRIORITY_BALANCE, reason)
        }
    }

    fn why_unplaced(&self, partition: &Partition) -> &'static str {
        if self.waits_for_pin(partition.row, partition) {
            "its pinned member cannot hold it"
        } else if partition.frozen {
            "it is frozen"
        } else {
            "no member can hold it"
        }
    }

    fn keep_drained(&mut self, partition: &Partition) {
        for replica in partition.replicas {
            let member = &self.input.members()[replica.member];
            let drains = member.liveness == Liveness::Live && member.intent == Intent::Drain;
            let room = drains && self.room(partition.row, partition, replica.member) > 0;
            if room && self.fits(partition.row, replica.member, NOBODY) {
                self.add(partition.row, replica.member);
                self.settle_owner(partition.row);
            }
        }
    }

    /// Returns whether a replica can stay, in addition to those that are already kept.
    fn may_keep(&self, partition: PartitionRow, member: MemberRow) -> bool {
        let spec = self.input.spec(partition);
        if self.targets.of(partition).contains(&member) {
            return false;
        }
        let there = &self.input.members()[member];
        if spec.frozen {
            return there.liveness != Liveness::Gone;
        }
        stays(there)
            && self.room(partition, spec, member) > 0
            && self.fits(partition, member, NOBODY)
            && self.leaves_zone_to_pin(partition, spec, member)
    }

    /// Returns whether the zone has a place for the pinned member if this member keeps its replica.
    fn leaves_zone_to_pin(
        &self,
        partition: PartitionRow,
        spec: &PartitionSpec,
        member: MemberRow,
    ) -> bool {
        let zone = self.input.zone(member);
        let is_in_zone = |other: MemberRow| self.input.zone(other) == zone;
        let waits = self.waits_for_pin(partition, spec) && spec.pin != Some(member);
        if !waits || !spec.pin.is_some_and(is_in_zone) {
            return true;
        }
        let others = self.targets.of(partition).iter();
        let others = others.filter(|other| is_in_zone(**other)).count();
        others + 1 < self.limit_of(spec.copies, partition)
    }

    /// Returns how many more replicas the partition can have if the member gets one. One of them is
    /// reserved for the pinned member.
    #[inline(always)]
    fn room(&self, partition: PartitionRow, spec: &PartitionSpec, member: MemberRow) -> usize {
        let members = self.targets.of(partition);
        let reserved = spec
            .pin
            .filter(|pin| *pin != member && !members.contains(pin));
        let taken = members.len() + usize::from(reserved.is_some());
        (spec.copies as usize).saturating_sub(taken)
    }

    /// Returns whether the member has room for the partition: in place of the replica at `from`, or
    /// in addition to all others if that is [`NOBODY`].
    ///
    /// It takes only as many arguments as fit into registers, because more are slow in a component.
    #[inline(always)]
    fn fits(&self, partition: PartitionRow, member: MemberRow, from: MemberRow) -> bool {
        let spec = self.input.spec(partition);
        let (there, held) = (&self.input.members()[member], &self.held[member]);
        let members = self.targets.of(partition);
        there.max.is_none_or(|max| held.count < max)
            && has_room(&there.capacity, &held.weights, &spec.weights)
            && allows(self.input.allowed(partition), member)
            && !members.contains(&member)
            && self.has_zone_open(partition, self.input.zone(member), from)
    }

    /// Returns whether the zone can hold one more replica of the partition, or one in place of the
    /// replica at `from`.
    #[must_use]
    #[inline]
    pub fn zone_is_open(
        &self,
        partition: PartitionRow,
        zone: ZoneRow,
        from: Option<MemberRow>,
    ) -> bool {
        self.has_zone_open(partition, zone, from.unwrap_or(NOBODY))
    }

    #[inline(always)]
    fn has_zone_open(&self, partition: PartitionRow, zone: ZoneRow, from: MemberRow) -> bool {
        let copies = self.input.spec(partition).copies;
        if copies < 2 {
            return true;
        }
        let others = self.targets.of(partition).iter();
        let others = others.filter(|other| **other != from && self.input.zone(**other) == zone);
        // One replica is always within the limit.
        let others = others.count();
        others == 0 || others < self.limit_of(copies, partition)
    }

    /// Returns how many replicas of the partition can be in one zone: 1 if there are enough zones.
    #[must_use]
    pub fn zone_limit(&self, partition: &Partition) -> usize {
        self.limit_of(partition.copies, partition.row)
    }

    #[inline(always)]
    fn limit_of(&self, copies: u32, partition: PartitionRow) -> usize {
        let allowed = self.input.allowed_by_kernel(partition);
        let zones = if allowed.is_empty() {
            self.zone_count
        } else {
            let members = allowed.iter().copied();
            let members = members.filter(|row| stays(&self.input.members()[*row]));
            distinct(members.map(|row| self.input.zone(row)))
        };
        (copies as usize).div_ceil(zones.max(1))
    }

    /// Returns whether the partition has no replica at its pinned member, the only one that may
    /// own it.
    #[inline]
    fn waits_for_pin(&self, partition: PartitionRow, spec: &PartitionSpec) -> bool {
        let has = |pin| self.targets.of(partition).contains(&pin);
        spec.pin.is_some_and(|pin| !has(pin))
    }

    #[inline(always)]
    fn add(&mut self, partition: PartitionRow, member: MemberRow) {
        let held = &mut self.held[member];
        held.count += 1;
        held.leads += u32::from(self.targets.of(partition).is_empty());
        self.targets.push(partition, member);
        let spec = self.input.spec(partition);
        for (sum, weight) in held.weights.iter_mut().zip(&spec.weights) {
            *sum += weight;
        }
        if spec.pin == Some(member) {
            self.make_owner(partition, member);
        }
    }

    /// Keeps a replica where it is, if it can stay in addition to those that are already kept.
    /// Returns whether it does.
    pub fn retain(&mut self, partition: PartitionRow, member: MemberRow) -> bool {
        let replicas = self.input.replicas(partition);
        let has = replicas.iter().any(|replica| replica.member == member);
        let keep = has && self.may_keep(partition, member);
        if keep {
            self.add(partition, member);
        }
        keep
    }

    /// Chooses the owner: the pinned member if there is one, else the first replica. If that
    /// member is absent, a ready replica at an available member becomes the owner.
    pub fn settle_owner(&mut self, partition: PartitionRow) {
        let spec = self.input.spec(partition);
        let live = |row: MemberRow| self.input.members()[row].liveness == Liveness::Live;
        let ready = |row: MemberRow| {
            let mut replicas = self.input.replicas(partition).iter();
            live(row) && replicas.any(|replica| replica.member == row && replica.ready)
        };
        let members = self.targets.of(partition);
        let pinned = spec.pin.filter(|pin| members.contains(pin));
        let first = members.first().copied();
        let stands_in = || members.iter().copied().find(|member| ready(*member));
        let leader = pinned.or(first.filter(|row| live(*row))).or_else(stands_in);
        if let Some(leader) = leader.filter(|leader| Some(*leader) != first) {
            self.make_owner(partition, leader);
        }
    }
}

/// Returns the members of each partition as if all moves in progress were completed. The pinned
/// member comes first, then the owner.
fn currents(input: &Input) -> Lists<PartitionRow, MemberRow> {
    let mut currents = Lists::with_room(input.partitions().map(|it| it.replicas.len()));
    for partition in input.partitions() {
        for replica in partition.replicas {
            currents.push(partition.row, replica.member);
        }
        let members = currents.of_mut(partition.row);
        let leader = partition.owner();
        if let Some(place) = members.iter().position(|member| Some(*member) == leader) {
            members.swap(0, place);
        }
        if partition.pin.is_some() {
            members.sort_by_key(|member| Some(*member) != partition.pin);
        }
    }
    let under_way = input.moves().iter();
    for it in under_way.filter(|it| it.state == MoveState::UnderWay) {
        let members = currents.of_mut(it.partition);
        if !input.members()[it.to].takes() || members.contains(&it.to) {
            continue;
        }
        match members.iter_mut().find(|member| Some(**member) == it.from) {
            Some(member) => *member = it.to,
            None => currents.push(it.partition, it.to),
        }
    }
    currents
}

/// Returns whether a member can keep its replicas.
fn stays(member: &Member) -> bool {
    member.liveness != Liveness::Gone && member.intent != Intent::Drain
}

fn has_room(capacity: &Weights, held: &Weights, more: &Weights) -> bool {
    let mut sums = held.iter().zip(more).zip(capacity);
    sums.all(|((held, more), capacity)| held.saturating_add(*more) <= *capacity)
}

fn is_as_it_is(partition: &Partition, target: &[MemberRow]) -> bool {
    partition.replicas.len() == target.len()
        && partition.owner() == target.first().copied()
        && partition
            .replicas
            .iter()
            .all(|replica| target.contains(&replica.member))
}

fn distinct(zones: impl Iterator<Item = ZoneRow>) -> usize {
    let mut zones: Vec<ZoneRow> = zones.collect();
    zones.sort_unstable();
    zones.dedup();
    zones.len()
}
