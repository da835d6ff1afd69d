//! The actions that are possible in a state, and the search.

use folkmoot_core::partitions::transition::{Event, transition};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{Assignment, MemberIndex, MoveReason};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

use super::conditions::Conditions;
use super::settings::Settings;
use super::state::{CURRENT, Change, FORMER, MEMBERS, MOVE, State, copies};
use super::step::Outcome;
use super::{list, progress};

const SAFE: &str = "a step breaks a rule";
const PROGRESSES: &str = "a calm run fails";
const DECODES: &str = "the assignment changes on its way through the log";
const LISTS: &str = "a client lists other followers than the model";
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
    has_wipes: bool,
    /// Whether a partition that has an owner can be moved, dropped, or taken over by a second process.
    has_moves: bool,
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
            has_wipes: false,
            has_moves: true,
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

    /// Lets stopped members lose their disks, one at a time.
    pub(super) fn with_wipes(mut self) -> Self {
        self.has_wipes = true;
        self
    }

    /// Leaves only the moves that keep the owner, and have the map's number of replicas.
    pub(super) fn with_repairs_only(mut self) -> Self {
        self.has_moves = false;
        self
    }

    pub(super) fn search(self) -> Result<(), String> {
        let members = self.members;
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures);
        let checker = checker.spawn_bfs().join();
        for property in [SAFE, PROGRESSES, DECODES, LISTS] {
            let Some(path) = checker.discovery(property) else {
                continue;
            };
            let last = path.last_state();
            let broken = last.broken.or_else(|| progress::check(last, members).err());
            let broken = broken.unwrap_or(property);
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

    /// Returns whether a state has the last settings, and an outdated member that could become the owner.
    fn is_risky(&self, state: &State) -> bool {
        let mut outdated = state.members.iter().filter(|it| it.lives && !it.is_current);
        self.settings.last() == Some(&state.settings)
            && state.holder() != state.owner()
            && (!self.has_wipes || state.members.iter().any(|it| it.is_wiped))
            && outdated.any(|it| it.has_prepared || !state.settings.holds_data())
    }

    fn changes(&self, state: &State, mut add: impl FnMut(Change)) {
        for &member in self.members {
            let facts = state.member(member);
            if !facts.lives {
                add(Change::Start(member));
                let has_copy = copies(&state.assignment).any(|it| it == member);
                let is_first = !state.members.iter().any(|it| it.is_wiped);
                if self.has_wipes && is_first && has_copy && !facts.serves {
                    add(Change::Wipe(member));
                }
                continue;
            }
            add(Change::Stop(member));
            if state.prepares(member) && !facts.has_prepared && !state.refuses(member) {
                add(Change::Prepare(member));
            }
            let may_take_over = self.has_rare_cases || (self.has_moves && state.owner().is_some());
            if state.holder() == Some(member) && may_take_over {
                add(Change::TakeOver(member));
            }
        }
        if state.is_fenced || state.is_revoked() {
            add(Change::EndLease);
            add(Change::ElectLeader);
        }
        for &settings in &self.settings {
            if settings != state.settings && settings.level >= state.settings.level {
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
        if self.has_moves {
            add(Event::Drop, calm);
        }
        if state.settings.records_states() {
            add(Event::AcceptLoss, some);
        }
        for &member in self.members {
            if state.member(member).has_prepared {
                add(Event::Ready { member, movement }, any);
            }
            let has_copy = copies(&state.assignment).any(|it| it == member);
            if has_copy && state.owner().is_none() {
                add(Event::Choose { member }, some);
            }
            let is_queued =
                has_copy && state.member(member).lives && state.replica(member).is_none();
            if is_queued {
                add(Event::CatchUp { member }, some);
            }
            if is_queued || state.replica(member).is_some() {
                let token = None;
                add(Event::Failed { member, token }, some);
            }
            if state.follows(member) {
                let withdraw = |token| Event::Withdraw {
                    token,
                    follower: member,
                };
                add(withdraw(CURRENT), some);
                add(withdraw(FORMER), calm);
            }
            if let Some(replica) = state.replica(member) {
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
                let replicas = state.settings.replicas as usize;
                let is_repair = target.len() == replicas && state.owner() == Some(owner);
                if target.len() <= replicas
                    && (self.has_moves || is_repair || state.owner().is_none())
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
        let situate = |it: &Conditions| (*it, it.situation(state, &config));
        let situations = Vec::from_iter(self.conditions.iter().map(situate));
        let mut add = |event: Event, met: &[Conditions]| {
            let (first, meets_all) = (actions.len(), met.len() == situations.len());
            for &(conditions, ref situation) in &situations {
                if !meets_all && !met.contains(&conditions) {
                    continue;
                }
                let step = transition(&state.assignment, &event, situation);
                let outcome = Outcome::new(state, &event, conditions, step);
                if outcome.changes_nothing(state, &event) {
                    continue;
                }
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
            Property::always(PROGRESSES, |model: &Self, state: &State| {
                progress::check(state, model.members).is_ok()
            }),
            Property::always(DECODES, |_, state: &State| {
                Assignment::from_compact(&state.assignment.to_compact())
                    .is_ok_and(|it| it == state.assignment)
            }),
            Property::always(LISTS, |_, state: &State| list::is_that_of_clients(state)),
            Property::sometimes(RISKY, Self::is_risky),
        ]
    }
}
