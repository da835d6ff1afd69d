//! The calm run, which must bring a partition to rest from each state.
//!
//! No time passes in it, and nothing fails. Members prepare and report, the scheduler begins each queued
//! catch-up, and a simple planner fills or shortens the list of replicas.

use folkmoot_core::partitions::transition::{Event, Need};
use folkmoot_proto::partition::{MemberIndex, Move, MovePhase, MoveReason};

use super::conditions::Conditions;
use super::rules::{Checked, ensure};
use super::state::{CURRENT, Change, MOVE, State, ready};
use super::step::{Answer, take};

/// A run with more events than this goes in circles.
const EVENTS_MAX: usize = 24;

/// Checks the runs that begin in a state.
///
/// The return of a member and the end of a fence lead to other states of the search. So it suffices to begin
/// in those that need neither.
pub(super) fn check(state: &State, members: &[MemberIndex]) -> Checked {
    if state.is_fenced || state.broken.is_some() {
        return Ok(());
    }
    let all_live = |members: &[MemberIndex]| members.iter().all(|it| state.member(*it).lives);
    if all_live(members) {
        Run::new(state, members, Conditions::CALM).reaches_its_goal()?;
    }
    let settings = state.settings;
    if state.owner().is_none() && settings.holds_data() && settings.records_states() {
        let mut others = members.to_vec();
        others.retain(|it| Some(*it) != state.holder());
        if all_live(&others) {
            let conditions = Conditions::awaiting_operator(state.holder());
            Run::new(state, &others, conditions).continues_after_a_loss()?;
        }
    }
    Ok(())
}

struct Run<'a> {
    state: State,
    /// The members that take part. Any other one is absent, or hangs.
    members: &'a [MemberIndex],
    conditions: Conditions,
}

impl<'a> Run<'a> {
    fn new(state: &State, members: &'a [MemberIndex], conditions: Conditions) -> Self {
        Self {
            state: state.clone(),
            members,
            conditions,
        }
    }

    fn reaches_its_goal(mut self) -> Checked {
        let recorded = self.viable_move().map(|it| it.target.clone());
        self.examine();
        // The examination must not abandon a viable move, but its promotion can make one viable.
        let planned = recorded.or_else(|| self.viable_move().map(|it| it.target.clone()));
        self.come_to_rest()?;

        let (state, wanted) = (&self.state, self.wanted());
        ensure(self.is_served(), "a calm run brings no owner")?;
        let ready = Vec::from_iter(ready(&state.assignment));
        ensure(ready.len() >= wanted, "a calm run leaves too few replicas")?;
        ensure(
            state.assignment.replicas.len() == wanted,
            "a calm run leaves a surplus",
        )?;
        ensure(
            state.assignment.movement.is_none(),
            "a calm run leaves a move",
        )?;
        let is_reached = |target: Vec<MemberIndex>| {
            let has_all = target.len() > wanted || target.iter().all(|it| ready.contains(it));
            state.owner() == target.first().copied() && has_all
        };
        ensure(
            planned.is_none_or(is_reached),
            "a calm run misses the target of the move",
        )
    }

    /// Checks that `accept-loss` brings an owner, although the last one never opens its data.
    fn continues_after_a_loss(mut self) -> Checked {
        self.examine();
        // A move to the last owner alone would end only at its deadline.
        let holder = Vec::from_iter(self.state.holder());
        let movement = self.state.assignment.movement.as_ref();
        if movement.is_some_and(|it| !it.is_catch_up() && it.target == holder) {
            self.take(&Event::Cancel);
        }
        self.take(&Event::AcceptLoss);
        for _ in 0..EVENTS_MAX {
            if self.is_served() || !self.advance() {
                break;
            }
        }
        self.state.broken.map_or(Ok(()), Err)?;
        ensure(self.is_served(), "an accepted loss brings no owner")
    }

    fn come_to_rest(&mut self) -> Checked {
        let rests = (0..EVENTS_MAX).any(|_| !self.advance());
        self.state.broken.map_or(Ok(()), Err)?;
        ensure(rests, "a calm run never ends")
    }

    /// Returns the move of an owned partition, unless it has lost a member of its target.
    fn viable_move(&self) -> Option<&Move> {
        let state = &self.state;
        let movement = state.assignment.movement.as_ref()?;
        let can_continue = |member: &MemberIndex| {
            let replica = state.replica(*member);
            movement.phase == MovePhase::Preparing || replica.is_some_and(|it| it.is_ready())
        };
        let is_move = !movement.is_catch_up() && !state.assignment.is_dropping();
        (is_move && state.owner().is_some() && movement.target.iter().all(can_continue))
            .then_some(movement)
    }

    fn is_served(&self) -> bool {
        let owner = self.state.owner();
        owner.is_some_and(|it| self.state.member(it).serves)
    }

    fn wanted(&self) -> usize {
        let replicas = self.state.settings.replicas as usize;
        replicas.min(self.members.len())
    }

    fn take(&mut self, event: &Event) -> Answer {
        take(&mut self.state, event, self.conditions)
    }

    fn examine(&mut self) -> Answer {
        self.take(&Event::Examine { lease_over: false })
    }

    /// Lets the members, the scheduler or the planner take one step. Returns false if none can.
    fn advance(&mut self) -> bool {
        let Answer { need, queued, .. } = self.examine();
        if let Some(member) = self.state.owner().filter(|_| self.state.is_revoked()) {
            let released = Event::Released {
                member,
                movement: MOVE,
                token: CURRENT,
            };
            return self.take(&released).is_taken;
        }
        if self.members.iter().any(|it| self.report(*it)) {
            return true;
        }
        let event = match queued.first() {
            Some(&member) => Some(Event::CatchUp { member }),
            None => self.plan(need),
        };
        event.is_some_and(|it| self.take(&it).is_taken)
    }

    /// Lets a member prepare its replica, if it is asked to. Returns whether its report counts.
    fn report(&mut self, member: MemberIndex) -> bool {
        if !self.state.prepares(member) {
            return false;
        }
        if self.state.refuses(member) {
            let token = None;
            return self.take(&Event::Failed { member, token }).is_taken;
        }
        if !self.state.member(member).has_prepared {
            self.state.change(Change::Prepare(member));
        }
        let movement = MOVE;
        self.take(&Event::Ready { member, movement }).is_taken
    }

    /// Returns the move that keeps the owner and the ready replicas, and has the wanted number of members.
    fn plan(&self, need: Option<Need>) -> Option<Event> {
        let assignment = &self.state.assignment;
        let ready = Vec::from_iter(ready(assignment));
        // The kernel itself must remove the outdated copies that are too many.
        let has_surplus = assignment.movement.is_none() && ready.len() > self.wanted();
        let mut target = self.members.to_vec();
        target.sort_by_key(|it| (Some(*it) != self.state.owner(), !ready.contains(it)));
        target.truncate(self.wanted());
        let reason = MoveReason::Recovery;
        (need.is_some() || has_surplus).then_some(Event::Begin { target, reason })
    }
}
