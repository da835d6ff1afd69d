//! The further steps of sessions whose end does not fit into one transaction (rule R32).

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::Team;
use folkmoot_proto::batch::Origin;
use folkmoot_proto::reply::Outcome;

use super::Job;
use crate::access::team_of;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::fairness::FairSet;
use crate::plugin::PluginRuntime;
use crate::state::{Key, Speculative, View};
use crate::transaction::sessions::advance_end;
use crate::turn::{Turn, Work};

/// The order of these steps. Teams take turns, each with its oldest session (rule R55).
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionCleanup {
    /// The ending sessions as of the last step, whose team is first.
    queue: FairSet<Option<Team>, SessionId>,
    last_session: Option<SessionId>,
}

impl SessionCleanup {
    /// Returns the session for the next step. The turn passes on once the last step is applied.
    pub(in crate::execution::leader) fn take_turn(
        &mut self,
        turn: &impl Turn,
    ) -> Option<SessionId> {
        let (overlay, applied) = (turn.view(), turn.view().base());
        let may_end = |session| !turn.is_suspended(&Work::SessionEnd { session });
        let first = applied.first_ending(may_end)?;
        let is_in_flight = |id| may_end(id) && applied.session(id) != overlay.session(id);
        if !turn.may_execute() || self.last_session.is_some_and(is_in_flight) {
            return None;
        }
        let mut waiting = BTreeMap::new();
        applied.scan(&Key::Ending(first), &mut |key, _| {
            let &Key::Ending(session) = key else {
                return ControlFlow::Break(());
            };
            if may_end(session) {
                let team = team_of(applied, session);
                self.queue.push(team.clone(), session);
                waiting.insert(session, team);
            }
            ControlFlow::Continue(())
        });
        // Teams that have arrived since the last step go before the team of that step.
        if self.last_session.is_some() {
            self.queue.rotate();
        }
        self.queue
            .retain(|team, session| waiting.get(session) == Some(team));
        let (_, &session) = self.queue.peek()?;
        self.last_session = Some(session);
        Some(session)
    }
}

/// Takes the next step for a session, once the previous step is applied. Requests and heartbeats thus
/// have their turn in between.
fn step(turn: &mut LeaderTurn<'_>, id: SessionId) {
    let (overlay, applied) = (turn.view(), turn.view().base());
    let (Some(session), Some(end)) = (overlay.session(id), overlay.ending(id)) else {
        return;
    };
    if applied.session(id) != Some(session) {
        return;
    }
    let origin = end.request.map(|request| Origin {
        session: id,
        request,
        acked_up_to: session.acked_up_to,
        reply: Ok(Outcome::SessionClosed),
    });
    let mut builder = turn.begin();
    let mark = builder.mark();
    if advance_end(&mut builder, id, end).is_err() {
        // A step always fits. If one ever did not, stopping would stop each leader in turn.
        builder.roll_back(mark);
        return turn.abandon(builder);
    }
    let is_closed = builder.view().session(id).is_none();
    turn.commit(builder, origin.filter(|_| is_closed));
}

impl Job for SessionCleanup {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let turn = LeaderTurn::new(cx, &mut leader.executor);
        if let Some(session) = leader.jobs.session_cleanup.take_turn(&turn) {
            leader.contain(cx, Work::SessionEnd { session }, |leader, cx| {
                step(&mut leader.turn(cx), session)
            });
        }
    }

    /// It knows only applied sessions.
    fn reset(&mut self, _: &Speculative) {}
}
