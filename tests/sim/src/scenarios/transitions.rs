//! Searches all states of one partition on three members, with the kernel's own transition function
//! (rules R34–R36, R38, R40, R42).
//!
//! The members are those of a simple store. `prepare` copies from the owner, or else opens what the member
//! has. An owner sends its writes to those that have copied from it, or were ready at its promotion. It
//! writes after every step, which is the worst case.
//!
//! Zxids are reduced to "current" and "former". Times, health, permits and the map's setting are not part of
//! a state: each step meets each of the [`Conditions`], in any order.

use std::hash::{Hash, Hasher};

use folkmoot_core::partitions::transition::{Event, Presence, Situation, Step, transition};
use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{
    Assignment, MapConfig, MemberIndex, MovePhase, MoveReason, OnLoss, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, Zxid};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

const MEMBERS: [MemberIndex; 3] = [MemberIndex(0), MemberIndex(1), MemberIndex(2)];
const FORMER: Zxid = Zxid(1);
const CURRENT: Zxid = Zxid(2);
const NEW: Zxid = Zxid(3);
/// Each step finds all waits begun at this time. A move's deadline is the first to end.
const BEGUN: LogTime = LogTime(1_000);
const TIMEOUT_MS: u64 = 100;
const DELAY_MS: u64 = 200;

pub(super) fn no_sequence_loses_the_only_replica() -> Result<(), String> {
    search(1)
}

pub(super) fn no_sequence_loses_data_of_two_replicas() -> Result<(), String> {
    search(2)
}

pub(super) fn no_sequence_loses_data_of_three_replicas() -> Result<(), String> {
    search(3)
}

/// Below level 4, the record cannot tell a lagging member of a target from a new one.
pub(super) fn a_lagging_target_keeps_its_copy_during_an_upgrade() -> Result<(), String> {
    let config = MapConfig {
        replicas: 3,
        ..MapConfig::default()
    };
    let (partition, mut state) = (
        Partition {
            config,
            mutation: None,
        },
        State::default(),
    );
    state.members.iter_mut().for_each(|it| it.lives = true);
    let mut situation = partition.situation(&state, Conditions::Calm);
    situation.feature_level = 3;
    let ([owner, follower, _], reason, movement) = (MEMBERS, MoveReason::Request, NEW);
    for event in [
        Event::Begin {
            target: MEMBERS.into(),
            reason,
        },
        Event::Ready {
            member: owner,
            movement,
        },
        Event::Ready {
            member: follower,
            movement,
        },
        Event::Unready { member: follower },
        Event::Cancel,
    ] {
        state.assignment = transition(&state.assignment, &event, &situation)
            .after
            .unwrap_or_default();
    }
    (state.copies() == 2)
        .then_some(())
        .ok_or_else(|| format!("a copy is dropped: {state:?}"))
}

fn search(replicas: u32) -> Result<(), String> {
    let config = MapConfig {
        replicas,
        prepare_timeout_ms: TIMEOUT_MS,
        revoke_timeout_ms: TIMEOUT_MS,
        offline_delay_ms: DELAY_MS,
        ..MapConfig::default()
    };
    let mutation = Mutation::ALL
        .iter()
        .copied()
        .find(|it| mutation::is_on(*it));
    let checker = Partition { config, mutation }
        .checker()
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    if let Some(path) = checker
        .discovery("safe")
        .or_else(|| checker.discovery("recovers"))
    {
        let broken = path
            .last_state()
            .broken
            .unwrap_or("the return of all members brings no owner");
        let steps = path
            .into_vec()
            .into_iter()
            .map(|(state, action)| format!("{state:?}\n  {action:?}"));
        return Err(format!(
            "{broken}; members are renumbered in each state:\n{}",
            Vec::from_iter(steps).join("\n")
        ));
    }
    eprintln!(
        "{} states with {replicas} replicas",
        checker.unique_state_count()
    );
    let reached = checker.discovery("risky");
    reached
        .map(drop)
        .ok_or_else(|| "no outdated member ever prepares without an owner".to_owned())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Member {
    lives: bool,
    /// Whether its disk has all writes.
    is_current: bool,
    gets_writes: bool,
    /// Whether its report for the present id is on the way.
    has_prepared: bool,
    /// Whether one of its processes has a lease.
    serves: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    assignment: Assignment,
    members: [Member; 3],
    /// Whether a second process has replaced that of the owner, whose lease still lasts.
    is_fenced: bool,
    /// Whether the present leader has outwaited the lease of a revoked owner.
    lease_over: bool,
    was_owned: bool,
    broken: Option<&'static str>,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (
            self.assignment.to_compact(),
            self.members,
            self.is_fenced,
            self.lease_over,
            self.was_owned,
            self.broken,
        )
            .hash(hasher);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Conditions {
    Calm,
    /// Deadlines have passed, but offline delays have not.
    Late,
    /// Like `Late`, and all members flap.
    Flapping,
    /// All times have passed, and those of these bits are avoided.
    Over(u8, OnLoss),
    /// All members but this one may stop.
    Permits(MemberIndex),
    /// All times have passed, and all members have left or are being drained.
    Leaving,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Stop(MemberIndex),
    Start(MemberIndex),
    TakeOver(MemberIndex),
    Prepare(MemberIndex),
    EndLease,
    ChangeLeader,
    Kernel(Event, Conditions),
}

struct Partition {
    config: MapConfig,
    /// The search has a thread of its own, in which this must be on too.
    mutation: Option<Mutation>,
}

impl State {
    fn member(&mut self, member: MemberIndex) -> &mut Member {
        &mut self.members[member.0 as usize]
    }

    fn owner(&self) -> Option<MemberIndex> {
        let owner = self.assignment.owner?;
        (owner.incarnation == CURRENT).then_some(owner.member)
    }

    /// Returns the replica that a member's process sees.
    fn replica(&self, member: MemberIndex) -> Option<&Replica> {
        self.assignment
            .replicas
            .iter()
            .find(|it| (it.member, it.incarnation) == (member, CURRENT))
    }

    fn is_ready(&self, member: MemberIndex) -> bool {
        self.replica(member).is_some_and(Replica::is_ready)
    }

    fn prepares(&self, member: MemberIndex) -> bool {
        self.assignment.movement.is_some() && self.replica(member).is_some_and(|it| !it.is_ready())
    }

    fn is_revoked(&self) -> bool {
        let movement = self.assignment.movement.as_ref();
        self.owner().is_some() && movement.is_some_and(|it| it.phase == MovePhase::Revoking)
    }

    fn is_accepted(&self) -> bool {
        self.assignment
            .vacancy
            .as_ref()
            .is_some_and(|it| it.accepted.is_some())
    }

    fn copies(&self) -> usize {
        self.assignment
            .replicas
            .iter()
            .filter(|it| it.state != ReplicaState::Empty)
            .count()
    }

    fn end_incarnation(&mut self, member: MemberIndex) {
        let Assignment {
            owner, replicas, ..
        } = &mut self.assignment;
        let replicas = replicas
            .iter_mut()
            .map(|it| (it.member, &mut it.incarnation));
        let owner = owner.iter_mut().map(|it| (it.member, &mut it.incarnation));
        for (_, incarnation) in replicas.chain(owner).filter(|(it, _)| *it == member) {
            *incarnation = FORMER;
        }
        let member = self.member(member);
        (member.gets_writes, member.has_prepared) = (false, false);
    }

    fn check(&mut self, holds: bool, otherwise: &'static str) {
        self.broken = self.broken.or((!holds).then_some(otherwise));
    }

    /// Reduces the zxids and times.
    fn forget_history(&mut self) {
        self.lease_over &= self.is_revoked();
        let assignment = &mut self.assignment;
        (assignment.since, assignment.why) = (BEGUN, MoveReason::Recovery);
        if let Some(owner) = &mut assignment.owner {
            owner.token = CURRENT;
        }
        if let Some(movement) = &mut assignment.movement {
            (movement.id, movement.deadline) = (CURRENT, BEGUN.plus_millis(TIMEOUT_MS));
        }
        if let Some(vacancy) = &mut assignment.vacancy {
            (vacancy.since, vacancy.accepted) = (BEGUN, vacancy.accepted.and(Some(BEGUN)));
        }
    }

    /// Numbers the members in the order of their replicas, because they are all alike.
    fn renumber(&mut self) {
        let (mut order, assignment) = (MEMBERS, &mut self.assignment);
        order.sort_by_key(|member| {
            let place = assignment
                .replicas
                .iter()
                .position(|it| it.member == *member);
            (place.unwrap_or(usize::MAX), self.members[member.0 as usize])
        });
        self.members = order.map(|it| self.members[it.0 as usize]);
        let replicas = assignment.replicas.iter_mut().map(|it| &mut it.member);
        let owner = assignment.owner.iter_mut().map(|it| &mut it.member);
        let target = assignment.movement.iter_mut().flat_map(|it| &mut it.target);
        for member in replicas.chain(owner).chain(target) {
            *member = MEMBERS[order.iter().take_while(|it| *it != member).count()];
        }
    }
}

impl Partition {
    fn situation(&self, state: &State, conditions: Conditions) -> Situation<'_> {
        let (passed_ms, avoided, on_loss) = match conditions {
            Conditions::Calm | Conditions::Permits(_) => (0, 0, OnLoss::Continue),
            Conditions::Late => (TIMEOUT_MS, 0, OnLoss::Continue),
            Conditions::Flapping => (TIMEOUT_MS, 0b111, OnLoss::Continue),
            Conditions::Over(avoided, on_loss) => (DELAY_MS + TIMEOUT_MS, avoided, on_loss),
            Conditions::Leaving => (DELAY_MS + TIMEOUT_MS, 0, OnLoss::Wait),
        };
        let presence = |member: MemberIndex| {
            let (lives, is_avoided) = (
                state.members[member.0 as usize].lives,
                avoided >> member.0 & 1 == 1,
            );
            Presence {
                incarnation: lives.then_some(CURRENT),
                changed: BEGUN,
                draining: conditions == Conditions::Leaving,
                has_left: conditions == Conditions::Leaving && !lives,
                cordoned: is_avoided,
                has_failed: is_avoided,
                is_avoided,
                flaps: conditions == Conditions::Flapping,
                may_stop: matches!(conditions, Conditions::Permits(stays) if stays != member),
                restart_delay_ms: None,
                offline_until: (!lives).then_some(BEGUN.plus_millis(DELAY_MS)),
                fenced_until: state.is_fenced.then_some(BEGUN.plus_millis(passed_ms + 1)),
            }
        };
        Situation {
            config: &self.config,
            on_loss,
            feature_level: FEATURE_LEVEL,
            zxid: NEW,
            now: BEGUN.plus_millis(passed_ms),
            members: MEMBERS.map(|it| (it, presence(it))).into(),
        }
    }

    fn act(&self, before: &State, action: &Action) -> State {
        let mut state = before.clone();
        match *action {
            Action::Stop(member) => {
                state.end_incarnation(member);
                state.member(member).lives = false;
                state.member(member).serves &= before.is_fenced;
            }
            Action::Start(member) => state.member(member).lives = true,
            Action::TakeOver(member) => {
                state.end_incarnation(member);
                state.is_fenced = true;
            }
            Action::Prepare(member) => {
                let member = state.member(member);
                (member.has_prepared, member.gets_writes) = (true, before.owner().is_some());
                member.is_current |= member.gets_writes;
            }
            Action::EndLease => {
                state.members.iter_mut().for_each(|it| it.serves = false);
                (state.is_fenced, state.lease_over) = (false, true);
            }
            Action::ChangeLeader => state.lease_over = false,
            Action::Kernel(ref event, conditions) => {
                let step = transition(
                    &before.assignment,
                    event,
                    &self.situation(before, conditions),
                );
                self.follow(&mut state, before, (event, conditions), step);
            }
        }
        if state.members.iter().any(|it| it.serves) {
            for member in &mut state.members {
                member.is_current &= member.serves || member.gets_writes;
            }
        }
        state.forget_history();
        state
    }

    /// Lets the members obey a step, and checks it.
    fn follow(
        &self,
        state: &mut State,
        before: &State,
        (event, conditions): (&Event, Conditions),
        step: Step,
    ) {
        state.assignment = step.after.unwrap_or_default();
        let is_forgotten = state.owner().is_none() && step.due.is_none() && step.need.is_none();
        let may_wait = matches!(
            conditions,
            Conditions::Over(_, OnLoss::Wait) | Conditions::Leaving
        );
        state.check(
            !is_forgotten || may_wait,
            "nothing ends the wait for an owner",
        );
        let mut failed = None;
        match *event {
            Event::Released {
                member,
                movement: CURRENT,
                ..
            } => state.member(member).serves = false,
            Event::Failed { member, token } if step.is_taken => {
                state.member(member).serves &= token.is_none();
                failed = Some(member);
            }
            Event::Unready { member } if step.is_taken => state.member(member).gets_writes = false,
            _ => {}
        }
        let promoted = state
            .assignment
            .owner
            .filter(|it| it.token == NEW)
            .map(|it| it.member);
        let keeps_id = state
            .assignment
            .movement
            .as_ref()
            .is_some_and(|it| it.id == CURRENT);
        state.was_owned |= promoted.is_some();
        let holder = before
            .assignment
            .owner
            .map(|it| it.member)
            .filter(|it| Some(*it) != failed);
        for index in MEMBERS {
            let has = state
                .assignment
                .replicas
                .iter()
                .any(|it| it.member == index);
            let is_ready = state.is_ready(index);
            let member = state.member(index);
            member.has_prepared &= keeps_id && !is_ready;
            member.gets_writes = has
                && if promoted.is_some() {
                    is_ready
                } else {
                    member.gets_writes
                };
            member.is_current &= has;
            member.serves |= promoted == Some(index);
            if !before.was_owned || step.loss.is_some() {
                member.is_current = promoted == Some(index);
            }
        }
        let may_lose = before.is_accepted()
            || match conditions {
                Conditions::Over(avoided, on_loss) => {
                    let is_lost = |it: MemberIndex| {
                        !before.members[it.0 as usize].lives || avoided >> it.0 & 1 == 1
                    };
                    on_loss == OnLoss::Continue && holder.is_none_or(is_lost)
                }
                Conditions::Leaving => false,
                _ => holder.is_none(),
            };
        state.check(
            step.loss.is_none() || may_lose,
            "the newest data is given up too early",
        );
        let members = state.members;
        state.check(
            members.iter().filter(|it| it.serves).count() <= 1,
            "two members own it",
        );
        state.check(
            members.iter().all(|it| it.is_current || !it.serves),
            "an outdated member owns it",
        );
        state.check(
            holder.is_none() || members.iter().any(|it| it.is_current),
            "the newest copy is dropped",
        );
        // Only a target with fewer members, or a member that leaves, lowers the number of copies.
        let target = match (event, &before.assignment.movement) {
            (Event::Begin { target, .. }, _) if step.is_taken => target.len(),
            (_, Some(movement)) if !movement.is_catch_up() => movement.target.len(),
            _ => self.config.replicas as usize,
        };
        let wanted = match state.owner() {
            None => usize::MAX,
            Some(_) if conditions == Conditions::Leaving => 1,
            Some(_) => target,
        };
        let left = before.copies().saturating_sub(failed.iter().len());
        state.check(
            state.copies() >= left.min(wanted),
            "a copy goes without a replacement",
        );
        if let Conditions::Permits(stays) = conditions {
            state.check(
                state.is_ready(stays) || !before.is_ready(stays),
                "all ready replicas may stop",
            );
        }
    }

    /// Returns whether an owner serves soon after all members are back. No time needs to pass for that.
    fn recovers(&self, state: &State) -> bool {
        let calm = |event| Action::Kernel(event, Conditions::Calm);
        let examine = Event::Examine { lease_over: false };
        let mut state = state.clone();
        if state.is_fenced {
            state = self.act(&state, &Action::EndLease);
        }
        state.members.iter_mut().for_each(|it| it.lives = true);
        for member in MEMBERS.repeat(3) {
            state = self.act(&state, &calm(examine.clone()));
            let need = || {
                transition(
                    &state.assignment,
                    &examine,
                    &self.situation(&state, Conditions::Calm),
                )
                .need
            };
            let (movement, token) = (CURRENT, CURRENT);
            let event = match state.owner() {
                Some(member) if state.is_revoked() => Event::Released {
                    member,
                    movement,
                    token,
                },
                Some(owner) => return state.member(owner).serves,
                None if state.prepares(member) => Event::Ready { member, movement },
                None if need().is_some() => Event::Begin {
                    target: vec![member],
                    reason: MoveReason::Recovery,
                },
                None => continue,
            };
            state = self.act(&state, &calm(event));
        }
        false
    }

    /// Returns all targets on live members, with one order of the followers.
    fn targets(&self, state: &State) -> Vec<Vec<MemberIndex>> {
        let led_by = |first: usize| {
            let [owner, one, other] = [0, 1, 2].map(|it| MEMBERS[(first + it) % 3]);
            [
                vec![owner],
                vec![owner, one],
                vec![owner, other],
                vec![owner, one, other],
            ]
        };
        let mut targets = Vec::from_iter((0..3).flat_map(led_by));
        let lives = |it: &MemberIndex| state.members[it.0 as usize].lives;
        targets.retain(|it| it.len() <= self.config.replicas as usize && it.iter().all(lives));
        targets
    }
}

impl Model for Partition {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Conditions::{Calm, Flapping, Late, Leaving, Over, Permits};
        let (movement, token) = (CURRENT, CURRENT);
        let mut calm = vec![Event::Cancel, Event::AcceptLoss];
        let mut any = vec![Event::Examine {
            lease_over: state.lease_over,
        }];
        for (member, facts) in MEMBERS.into_iter().zip(state.members) {
            actions.push(if facts.lives {
                Action::Stop(member)
            } else {
                Action::Start(member)
            });
            actions.extend(
                (state.prepares(member) && !facts.has_prepared).then_some(Action::Prepare(member)),
            );
            any.extend(
                facts
                    .has_prepared
                    .then_some(Event::Ready { member, movement }),
            );
            if state.replica(member).is_some() {
                calm.push(Event::Failed {
                    member,
                    token: None,
                });
                calm.push(match state.is_ready(member) {
                    true => Event::Unready { member },
                    false => Event::Ready {
                        member,
                        movement: FORMER,
                    },
                });
            }
        }
        if let Some(member) = state.owner() {
            actions.push(Action::TakeOver(member));
            calm.extend([
                Event::Failed {
                    member,
                    token: Some(token),
                },
                Event::Unserved { member },
                Event::Released {
                    member,
                    movement: FORMER,
                    token,
                },
            ]);
            any.extend(state.is_revoked().then_some(Event::Released {
                member,
                movement,
                token,
            }));
        }
        if state.is_fenced || state.is_revoked() {
            actions.extend([Action::EndLease, Action::ChangeLeader]);
        }
        actions.extend(calm.into_iter().map(|event| Action::Kernel(event, Calm)));
        let over = [0, 0b001, 0b010, 0b100, 0b111].map(|avoided| Over(avoided, OnLoss::Continue));
        let others = [Calm, Late, Flapping, Leaving, Over(0b111, OnLoss::Wait)];
        for conditions in others.into_iter().chain(over).chain(MEMBERS.map(Permits)) {
            actions.extend(
                any.iter()
                    .map(|event| Action::Kernel(event.clone(), conditions)),
            );
        }
        let (reason, conditions) = match state.owner() {
            Some(_) => (MoveReason::Balance, Calm),
            None => (MoveReason::Recovery, Over(0b111, OnLoss::Continue)),
        };
        let begin = |target| Action::Kernel(Event::Begin { target, reason }, conditions);
        actions.extend(self.targets(state).into_iter().map(begin));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        if let Some(mutation) = self.mutation {
            mutation::switch_on(mutation);
        }
        let mut next = self.act(state, &action);
        next.renumber();
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, state: &State| state.broken.is_none()),
            Property::always("recovers", Self::recovers),
            Property::sometimes("risky", |_, state: &State| {
                let mut members = state.members.iter();
                state.assignment.vacancy.is_some()
                    && members.any(|it| it.has_prepared && !it.is_current)
            }),
        ]
    }
}
