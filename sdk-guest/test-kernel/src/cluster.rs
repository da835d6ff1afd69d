//! A partition map in memory, for the unit tests of rebalancers.

mod ranges;

use std::collections::BTreeMap;

use folkmoot_sdk::rebalancer::prelude::Rejection;
use folkmoot_sdk::rebalancer::{
    Input, Intent, Liveness, Load, Member, MemberDetails, MemberRow, Move, MoveState,
    PartitionDetails, PartitionRow, PartitionSpec, Plan, RangeLimits, Rebalancer, Replica, Request,
    Role, Row, mix,
};

use crate::plan::violations;

/// The times for which the kernel keeps a failed move, and a member's failures after its last one.
const FAILED_MOVE_MS: u64 = 10 * 60_000;
const FAILURES_MS: u64 = 120 * 60_000;

/// A group and its partitions, as a rebalancer sees them.
///
/// The methods can be chained. Each call of [`TestCluster::check`] lets the policy plan, checks the
/// plan against the kernel's invariants, and carries it out.
#[derive(Clone, Debug)]
pub struct TestCluster {
    members: Vec<Member>,
    partitions: Vec<PartitionSpec>,
    replicas: Vec<Vec<Replica>>,
    allowed: Vec<Vec<MemberRow>>,
    member_details: Vec<MemberDetails>,
    partition_details: Vec<PartitionDetails>,
    range_limits: Option<RangeLimits>,
    /// The loads of single keys, by hash.
    keys: BTreeMap<u64, f64>,
    /// The last failed move of each partition, and its time.
    failed_moves: BTreeMap<usize, (Move, u64)>,
    /// The reason and the conditions of the next request.
    pub request: Request,
    moves: usize,
    owner_moves: usize,
    plan: Plan,
}

impl TestCluster {
    /// Creates a cluster with members `a`, `b`, `c` and so on, each in a zone of its own. The
    /// partitions have one replica and weight 1, and are distributed to the members in turn.
    #[must_use]
    pub fn new(members: usize, partitions: usize) -> Self {
        let mut cluster = Self::vacant(members, partitions);
        for (place, replicas) in cluster.replicas.iter_mut().enumerate() {
            if let Some(member) = place.checked_rem(members) {
                replicas.push(replica(MemberRow::at(member), Role::Owner));
            }
        }
        cluster
    }

    /// Creates the same cluster as [`TestCluster::new`], but without replicas.
    #[must_use]
    pub fn vacant(members: usize, partitions: usize) -> Self {
        let member = |place| {
            let name = name_of(place);
            let key = hash(&name);
            Member::new(name, key)
        };
        let spec = |place: usize| {
            let key = hash(&format!("partition {place}"));
            PartitionSpec::new(place as u64, key, 1)
        };
        Self {
            members: (0..members).map(member).collect(),
            partitions: (0..partitions).map(spec).collect(),
            replicas: vec![Vec::new(); partitions],
            allowed: vec![Vec::new(); partitions],
            member_details: vec![MemberDetails::default(); members],
            partition_details: vec![PartitionDetails::default(); partitions],
            range_limits: None,
            keys: BTreeMap::new(),
            failed_moves: BTreeMap::new(),
            request: Request::default(),
            moves: 0,
            owner_moves: 0,
            plan: Plan::new(),
        }
    }

    /// Sets the number of replicas that each partition should have.
    #[must_use]
    pub fn replicas(mut self, replicas: u32) -> Self {
        for spec in &mut self.partitions {
            spec.copies = replicas;
        }
        self
    }

    /// Assigns the members to zones in turn.
    #[must_use]
    pub fn zones(mut self, zones: &[&str]) -> Self {
        for (member, zone) in self.members.iter_mut().zip(zones.iter().cycle()) {
            (*zone).clone_into(&mut member.topology);
        }
        self
    }

    /// Adds a member.
    #[must_use]
    pub fn join(mut self, name: &str, zone: &str) -> Self {
        let mut member = Member::new(name, hash(name));
        zone.clone_into(&mut member.topology);
        member.since_ms = self.request.now_ms;
        self.members.push(member);
        self.member_details.push(MemberDetails::default());
        self
    }

    /// Marks a member as failed, and removes its replicas.
    #[must_use]
    pub fn lose(mut self, name: &str) -> Self {
        let row = self.row(name);
        self.set_liveness(name, Liveness::Gone);
        for replicas in &mut self.replicas {
            replicas.retain(|replica| replica.member != row);
        }
        self
    }

    /// Marks a member as absent, but expected to return.
    #[must_use]
    pub fn away(mut self, name: &str) -> Self {
        self.set_liveness(name, Liveness::Away);
        self
    }

    /// Marks a member as available again.
    #[must_use]
    pub fn back(mut self, name: &str) -> Self {
        self.set_liveness(name, Liveness::Live);
        self
    }

    /// Drains a member: its replicas should move away.
    #[must_use]
    pub fn drain(mut self, name: &str) -> Self {
        self.member(name).intent = Intent::Drain;
        self
    }

    /// Cordons a member: it should get no new replicas.
    #[must_use]
    pub fn cordon(mut self, name: &str) -> Self {
        self.member(name).intent = Intent::Cordon;
        self
    }

    /// Changes a member.
    #[must_use]
    pub fn with_member(mut self, name: &str, change: impl FnOnce(&mut Member)) -> Self {
        change(self.member(name));
        self
    }

    /// Changes a partition.
    #[must_use]
    pub fn with_partition(
        mut self,
        partition: usize,
        change: impl FnOnce(&mut PartitionSpec),
    ) -> Self {
        change(self.spec(partition));
        self
    }

    /// Reports the current load of a partition.
    #[must_use]
    pub fn load(mut self, partition: usize, value: f64) -> Self {
        self.spec(partition).load = Some(Load { value, age_ms: 0 });
        self
    }

    /// Labels a partition.
    #[must_use]
    pub fn label(mut self, partition: usize, label: &str) -> Self {
        label.clone_into(&mut self.spec(partition).label);
        self
    }

    /// Names a partition.
    #[must_use]
    pub fn named(mut self, partition: usize, name: &str) -> Self {
        self.spec(partition);
        if let Some(details) = self.partition_details.get_mut(partition) {
            name.clone_into(&mut details.name);
        }
        self
    }

    /// Sets a value of a member's metadata. The policy sees it while the member is live.
    #[must_use]
    pub fn meta(mut self, member: &str, name: &str, value: &str) -> Self {
        self.details(member)
            .meta
            .insert(name.to_owned(), value.to_owned());
        self
    }

    /// Reports the current load of a member as a whole.
    #[must_use]
    pub fn member_load(mut self, member: &str, value: f64) -> Self {
        self.details(member).load = Some(Load { value, age_ms: 0 });
        self
    }

    /// Records that the move of a partition to a member has just failed, by the member's fault.
    #[must_use]
    pub fn fail(mut self, member: &str, partition: usize) -> Self {
        self.spec(partition);
        let now_ms = self.request.now_ms;
        let details = self.details(member);
        (details.failures, details.failed_ms) = (details.failures + 1, now_ms);
        let owner = self.replicas.get(partition).and_then(|it| it.first());
        let last = self.failed_moves.values().map(|(it, _)| it.id).max();
        let failed = Move {
            id: last.unwrap_or(0) + 1,
            partition: PartitionRow::at(partition),
            from: owner.map(|it| it.member),
            to: self.row(member),
            state: MoveState::Failed,
        };
        self.failed_moves.insert(partition, (failed, now_ms));
        self
    }

    /// Lets time pass. Members and partitions record when they have joined and moved. Loads age,
    /// failed moves expire after ten minutes, and a member's failures two hours after its last one.
    #[must_use]
    pub fn advance_millis(mut self, millis: u64) -> Self {
        let now_ms = self.request.now_ms.saturating_add(millis);
        self.request.now_ms = now_ms;
        let partitions = self.partitions.iter_mut().map(|it| &mut it.load);
        let members = self.member_details.iter_mut().map(|it| &mut it.load);
        for load in partitions.chain(members).flatten() {
            load.age_ms = load.age_ms.saturating_add(millis);
        }
        self.failed_moves
            .retain(|_, (_, at_ms)| now_ms.saturating_sub(*at_ms) < FAILED_MOVE_MS);
        for details in &mut self.member_details {
            if now_ms.saturating_sub(details.failed_ms) >= FAILURES_MS {
                (details.failures, details.failed_ms) = (0, 0);
            }
        }
        self
    }

    /// Pins a partition: only this member is allowed to own it.
    #[must_use]
    pub fn pin(mut self, partition: usize, name: &str) -> Self {
        self.spec(partition).pin = Some(self.row(name));
        self
    }

    /// Restricts a partition to these members.
    #[must_use]
    pub fn allow(mut self, partition: usize, names: &[&str]) -> Self {
        let mut rows: Vec<MemberRow> = names.iter().map(|name| self.row(name)).collect();
        rows.sort_unstable();
        if let Some(allowed) = self.allowed.get_mut(partition) {
            *allowed = rows;
        }
        self
    }

    /// Returns the input that the policy receives.
    #[must_use]
    pub fn input(&self) -> Input {
        let mut details = self.member_details.clone();
        for (member, details) in self.members.iter().zip(&mut details) {
            if member.liveness != Liveness::Live {
                (details.meta, details.load) = (BTreeMap::new(), None);
            }
        }
        let (partitions, partition_details) = self.sampled();
        let mut input = Input::new(self.members.clone(), partitions)
            .with_range_limits(self.range_limits)
            .with_details(&details, &partition_details)
            .with_moves(self.failed_moves.values().map(|(it, _)| *it).collect())
            .with_replicas(self.replicas.iter().map(Vec::as_slice))
            .with_allowed(self.allowed.iter().map(Vec::as_slice));
        input.request = self.request.clone();
        input
    }

    /// Lets the policy plan, through the tables as the kernel does, and carries out the plan.
    ///
    /// # Panics
    ///
    /// If the policy returns a rejection, returns different plans for the same input, or breaks an
    /// invariant.
    #[track_caller]
    pub fn check<R: Rebalancer>(self, policy: &R) -> Self {
        let input = self.input();
        let read = Input::from_tables(&input.to_tables());
        assert_eq!(read.as_ref(), Ok(&input), "the tables preserve the input");
        match self.try_check(|input| policy.plan(input)) {
            Ok(cluster) => cluster,
            Err(reason) => panic!("{reason}"),
        }
    }

    /// Does the same as [`TestCluster::check`] with a function that plans, such as a call of a
    /// component.
    ///
    /// # Errors
    ///
    /// The reason for which `check` would panic.
    pub fn try_check(
        mut self,
        mut policy: impl FnMut(&Input) -> Result<Plan, Rejection>,
    ) -> Result<Self, String> {
        let input = self.input();
        let rejected = |rejection| format!("the policy returned a rejection: {rejection}");
        let plan = policy(&input).map_err(rejected)?;
        if policy(&input).as_ref() != Ok(&plan) {
            return Err("the policy returns different plans for the same input".to_owned());
        }
        let read = Plan::from_tables(&plan.clone().into_tables(), &input);
        assert_eq!(read.as_ref(), Ok(&plan), "the tables preserve the plan");
        let broken = violations(&input, &plan);
        if !broken.is_empty() {
            return Err(format!("the plan breaks invariants: {}", broken.join("; ")));
        }
        self.carry_out(&input, plan);
        Ok(self)
    }

    /// Returns how many replicas the last plan put on new members.
    #[must_use]
    pub fn moves(&self) -> usize {
        self.moves
    }

    /// Returns how many partitions got another owner in the last plan.
    #[must_use]
    pub fn owner_moves(&self) -> usize {
        self.owner_moves
    }

    /// Returns the last plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the number of replicas of each member, by name.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<&str, usize> {
        self.tally(|_| true)
    }

    /// Returns the number of partitions that each member owns, by name.
    #[must_use]
    pub fn owners(&self) -> BTreeMap<&str, usize> {
        self.tally(|replica| replica.role == Role::Owner)
    }

    /// Returns the names of the members that hold the partition; the first one is the owner.
    #[must_use]
    pub fn members_of(&self, partition: usize) -> Vec<&str> {
        let replicas = self.replicas.get(partition).map(Vec::as_slice);
        let replicas = replicas.unwrap_or_default().iter();
        replicas.map(|replica| self.name(replica.member)).collect()
    }

    fn carry_out(&mut self, input: &Input, plan: Plan) {
        (self.moves, self.owner_moves) = (0, 0);
        for assignment in plan.assignments() {
            let Some(replicas) = self.replicas.get_mut(assignment.partition.place()) else {
                continue;
            };
            let had = |member| replicas.iter().any(|replica| replica.member == member);
            self.moves += assignment.members.iter().filter(|it| !had(**it)).count();
            let owner = replicas.first().map(|replica| replica.member);
            if owner != assignment.members.first().copied() {
                self.owner_moves += 1;
                if let Some(details) = self.partition_details.get_mut(assignment.partition.place())
                {
                    details.since_ms = self.request.now_ms;
                }
            }
            let members = assignment.members.iter().enumerate();
            *replicas = members
                .map(|(place, member)| {
                    let owns = place == 0;
                    replica(*member, if owns { Role::Owner } else { Role::Follower })
                })
                .collect();
        }
        self.reshape(input, &plan);
        self.plan = plan;
    }

    fn tally(&self, counts: impl Fn(&Replica) -> bool) -> BTreeMap<&str, usize> {
        let members = self.members.iter();
        let mut tally: BTreeMap<&str, usize> =
            members.map(|member| (member.name.as_str(), 0)).collect();
        for replica in self.replicas.iter().flatten().filter(|it| counts(it)) {
            *tally.entry(self.name(replica.member)).or_default() += 1;
        }
        tally
    }

    fn name(&self, row: MemberRow) -> &str {
        self.members
            .get(row.place())
            .map_or("", |member| &member.name)
    }

    #[track_caller]
    fn row(&self, name: &str) -> MemberRow {
        let place = self.members.iter().position(|member| member.name == name);
        match place {
            Some(place) => MemberRow::at(place),
            None => panic!("there is no member {name}"),
        }
    }

    #[track_caller]
    fn member(&mut self, name: &str) -> &mut Member {
        match self.members.iter_mut().find(|member| member.name == name) {
            Some(member) => member,
            None => panic!("there is no member {name}"),
        }
    }

    #[track_caller]
    fn details(&mut self, name: &str) -> &mut MemberDetails {
        let row = self.row(name);
        match self.member_details.get_mut(row.place()) {
            Some(details) => details,
            None => panic!("{name} has no details"),
        }
    }

    #[track_caller]
    fn set_liveness(&mut self, name: &str, liveness: Liveness) {
        let now_ms = self.request.now_ms;
        let member = self.member(name);
        (member.liveness, member.since_ms) = (liveness, now_ms);
    }

    #[track_caller]
    fn spec(&mut self, partition: usize) -> &mut PartitionSpec {
        match self.partitions.get_mut(PartitionRow::at(partition).place()) {
            Some(spec) => spec,
            None => panic!("there is no partition {partition}"),
        }
    }
}

fn replica(member: MemberRow, role: Role) -> Replica {
    Replica {
        member,
        role,
        ready: true,
    }
}

/// `a` to `z`, then `aa`, `ab` and so on.
fn name_of(place: usize) -> String {
    let letter = |place: usize| char::from(b'a' + u8::try_from(place % 26).unwrap_or_default());
    match place / 26 {
        0 => letter(place).to_string(),
        more => name_of(more - 1) + &letter(place).to_string(),
    }
}

/// A stable hash of a name: FNV-1a, then mixed.
fn hash(text: &str) -> u64 {
    let fold = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    mix(text.bytes().fold(0xcbf2_9ce4_8422_2325, fold), 1)
}
