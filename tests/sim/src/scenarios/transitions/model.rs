//! The actions that are possible in a state, and the search.

use folkmoot_core::partitions::transition::{Event, transition};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{Assignment, MemberIndex, MoveReason};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

use super::conditions::{Conditions, Settings};
use super::state::{CURRENT, Change, FORMER, MEMBERS, MOVE, State};
use super::step::{Outcome, take_calmly};

const SAFE: &str = "a step breaks a rule";
const RECOVERS: &str = "the return of all members brings no owner";
const DECODES: &str = "the assignment changes on its way through the log";
const RISKY: &str = "no outdated member ever prepares without an owner";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Outside(Change),
    Kernel(Event, Conditions, Outcome),
}

pub(super) struct Partition {
    members: &'static [MemberIndex],
    /// The map begins with the first of these, and can change to any other. The feature level never falls.
    settings: Vec<Settings>,
    conditions: Vec<Conditions>,
    has_rare_cases: bool,
    /// The search has a thread of its own, in which this must be on too.
    mutation: Option<Mutation>,
}

impl Partition {
    pub(super) fn new(members: usize, settings: &[Settings]) -> Self {
        Self {
            members: &MEMBERS[..members],
            settings: settings.to_vec(),
            conditions: Conditions::common(members),
            has_rare_cases: false,
            mutation: Mutation::ALL
                .iter()
                .copied()
                .find(|it| mutation::is_on(*it)),
        }
    }

    /// Adds the rare conditions, moves for any reason, and takeovers of a last owner that has returned.
    pub(super) fn with_rare_cases(mut self) -> Self {
        self.conditions.extend(Conditions::rare(self.members.len()));
        self.has_rare_cases = true;
        self
    }

    pub(super) fn search(self) -> Result<(), String> {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures);
        let checker = checker.spawn_bfs().join();
        for property in [SAFE, RECOVERS, DECODES] {
            let Some(path) = checker.discovery(property) else {
                continue;
            };
            let broken = path.last_state().broken.unwrap_or(property);
            let steps = path
                .into_vec()
                .into_iter()
                .map(|(state, action)| match action {
                    Some(Action::Kernel(event, conditions, _)) => {
                        format!("{state:?}\n  {event:?}, {conditions:?}")
                    }
                    Some(Action::Outside(change)) => format!("{state:?}\n  {change:?}"),
                    None => format!("{state:?}"),
                });
            let steps = Vec::from_iter(steps).join("\n");
            return Err(format!(
                "{broken}; members are renumbered in each state:\n{steps}"
            ));
        }
        eprintln!("{} states", checker.unique_state_count());
        checker
            .discovery(RISKY)
            .map(drop)
            .ok_or_else(|| RISKY.to_owned())
    }

    /// Returns whether an owner serves soon after all members are back. No time needs to pass for that.
    fn recovers(&self, state: &State) -> bool {
        let mut state = state.clone();
        if state.is_fenced {
            state.change(Change::EndLease);
        }
        for &member in self.members {
            if !state.member(member).lives {
                state.change(Change::Start(member));
            }
        }
        let (movement, token) = (MOVE, CURRENT);
        for &member in self.members.iter().cycle().take(9) {
            let need = take_calmly(&mut state, &Event::Examine { lease_over: false });
            let event = match state.owner() {
                Some(member) if state.is_revoked() => Event::Released {
                    member,
                    movement,
                    token,
                },
                Some(owner) => return state.member(owner).serves,
                None if state.prepares(member) => Event::Ready { member, movement },
                None if need.is_some() => Event::Begin {
                    target: vec![member],
                    reason: MoveReason::Recovery,
                },
                None => continue,
            };
            take_calmly(&mut state, &event);
        }
        false
    }

    /// Returns whether a state has the last settings, and an outdated member that could become the owner.
    fn is_risky(&self, state: &State) -> bool {
        let mut outdated = state.members.iter().filter(|it| it.lives && !it.is_current);
        self.settings.last() == Some(&state.settings)
            && state.holder() != state.owner()
            && outdated.any(|it| it.has_prepared || !state.settings.readiness)
    }

    fn changes(&self, state: &State, mut add: impl FnMut(Change)) {
        for &member in self.members {
            let facts = state.member(member);
            if !facts.lives {
                add(Change::Start(member));
                continue;
            }
            add(Change::Stop(member));
            if state.prepares(member) && !facts.has_prepared {
                add(Change::Prepare(member));
            }
            if state.holder() == Some(member) && (self.has_rare_cases || state.owner().is_some()) {
                add(Change::TakeOver(member));
            }
        }
        if state.is_fenced || state.is_revoked() {
            add(Change::EndLease);
            add(Change::ElectLeader);
        }
        for &settings in &self.settings {
            if settings != state.settings
                && (settings.records_states || !state.settings.records_states)
            {
                add(Change::Configure(settings));
            }
        }
    }

    /// Lists the events of timers, operators and members, each with the conditions that it meets.
    fn events(&self, state: &State, mut add: impl FnMut(Event, &[Conditions])) {
        let (calm, any) = (&[Conditions::CALM][..], &self.conditions[..]);
        let some = if self.has_rare_cases { any } else { calm };
        let (movement, token, lease_over) = (MOVE, CURRENT, state.lease_over);
        add(Event::Examine { lease_over }, any);
        add(Event::Cancel, some);
        add(Event::Drop, calm);
        if state.settings.records_states {
            add(Event::AcceptLoss, some);
        }
        for &member in self.members {
            if state.member(member).has_prepared {
                add(Event::Ready { member, movement }, any);
            }
            if let Some(replica) = state.replica(member) {
                add(
                    Event::Failed {
                        member,
                        token: None,
                    },
                    some,
                );
                match replica.is_ready() {
                    true => add(Event::Unready { member }, some),
                    false => add(
                        Event::Ready {
                            member,
                            movement: FORMER,
                        },
                        calm,
                    ),
                }
            }
        }
        if let Some(member) = state.owner() {
            let released = |movement| Event::Released {
                member,
                movement,
                token,
            };
            add(
                Event::Failed {
                    member,
                    token: Some(token),
                },
                some,
            );
            add(Event::Unserved { member }, some);
            add(released(FORMER), calm);
            if state.is_revoked() {
                add(released(MOVE), any);
            }
        }
    }

    /// Lists the moves to all targets on live members, with one order of the followers.
    fn moves(&self, state: &State, mut add: impl FnMut(Event, &[Conditions])) {
        use MoveReason::{Balance, Recovery, Request};
        let (reasons, conditions): (&[_], &[_]) = match state.owner() {
            _ if self.has_rare_cases => (
                &[Balance, Recovery, Request],
                &[Conditions::CALM, Conditions::HOPELESS],
            ),
            Some(_) => (&[Balance], &[Conditions::CALM]),
            None => (&[Recovery], &[Conditions::HOPELESS]),
        };
        for first in 0..3 {
            let [owner, one, other] = [0, 1, 2].map(|it| MEMBERS[(first + it) % 3]);
            for target in [
                &[owner][..],
                &[owner, one],
                &[owner, other],
                &[owner, one, other],
            ] {
                if target.len() <= state.settings.replicas as usize
                    && target.iter().all(|it| state.member(*it).lives)
                {
                    for &reason in reasons {
                        let target = target.to_vec();
                        add(Event::Begin { target, reason }, conditions);
                    }
                }
            }
        }
    }
}

impl Model for Partition {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(self.settings[0])]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // The checker reports the last broken state that it visits, and the first one has the shortest path.
        if state.broken.is_some() {
            return;
        }
        if let Some(mutation) = self.mutation {
            mutation::switch_on(mutation);
        }
        self.changes(state, |change| actions.push(Action::Outside(change)));
        let config = state.settings.config();
        let mut add = |event: Event, all: &[Conditions]| {
            let first = actions.len();
            for &conditions in all {
                let step = transition(
                    &state.assignment,
                    &event,
                    &conditions.situation(state, &config),
                );
                let outcome = Outcome::new(state, &event, conditions, step);
                let is_same =
                    |it: &Action| matches!(it, Action::Kernel(.., known) if *known == outcome);
                if !actions[first..].iter().any(is_same) {
                    actions.push(Action::Kernel(event.clone(), conditions, outcome));
                }
            }
        };
        self.events(state, &mut add);
        self.moves(state, &mut add);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Outside(change) => next.change(change),
            Action::Kernel(event, _, outcome) => outcome.follow(&mut next, &event),
        }
        (next != *state).then(|| {
            next.renumber(self.members.len());
            next
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFE, |_, state: &State| state.broken.is_none()),
            Property::always(RECOVERS, Self::recovers),
            Property::always(DECODES, |_, state: &State| {
                Assignment::from_compact(&state.assignment.to_compact())
                    .is_ok_and(|it| it == state.assignment)
            }),
            Property::sometimes(RISKY, Self::is_risky),
        ]
    }
}
