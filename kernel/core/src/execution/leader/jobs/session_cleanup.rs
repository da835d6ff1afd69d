//! The further steps of sessions whose end does not fit into one transaction (rule R32).
//!
//! A ZooKeeper client can own more ephemeral nodes than one transaction can delete. The transaction that
//! closes or expires its session then only marks it as *ending*, which is final, and deletes the first
//! nodes. This job executes the remaining *steps*, each a transaction that deletes further nodes. The last
//! one closes the session. The mark is replicated, so a new leader continues the work.
//!
//! The *overlay* is the applied state with the leader's uncommitted transactions. A step is *in flight*
//! while it is only in the overlay. The job waits for it before the next one, so that requests and
//! heartbeats have room in between. A session whose steps have panicked twice is *suspended*, and left
//! out (rule R63).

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

/// The order of the steps. Teams alternate, each with its oldest session. Otherwise, one large session
/// would delay the end of those of all other teams (rule R55).
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionCleanup {
    /// The ending sessions as of the last step, by team. The team of that step is first.
    queue: FairSet<Option<Team>, SessionId>,
    /// The session of the last step.
    last_session: Option<SessionId>,
}

impl SessionCleanup {
    /// Chooses the session for the next step. Returns none if no session is ending, or the step must wait.
    fn next_session(&mut self, turn: &impl Turn) -> Option<SessionId> {
        let overlay = turn.view();
        let applied = overlay.base();
        let may_end = |session| !turn.is_suspended(&Work::SessionEnd { session });
        let first = applied.first_ending(may_end)?;
        // Each step changes the record of its session, so the two differ until the step is applied.
        // Nothing waits for a suspended session.
        let is_in_flight = |id| may_end(id) && applied.session(id) != overlay.session(id);
        if !turn.may_execute() || self.last_session.is_some_and(is_in_flight) {
            return None;
        }
        let mut ending = BTreeMap::new();
        applied.scan(&Key::Ending(first), &mut |key, _| {
            let &Key::Ending(session) = key else {
                return ControlFlow::Break(());
            };
            if may_end(session) {
                let team = team_of(applied, session);
                // This changes nothing if the session is queued already.
                self.queue.push(team.clone(), session);
                ending.insert(session, team);
            }
            ControlFlow::Continue(())
        });
        // The team of the last step goes to the back, behind the teams that have just arrived. This comes
        // before the removal below: if that team has finished, the next one would go back in its place.
        if self.last_session.is_some() {
            self.queue.rotate();
        }
        // This removes the sessions that are closed or suspended. If a new access document has given a
        // session another team, it also removes the entry under the former team.
        self.queue
            .retain(|team, session| ending.get(session) == Some(team));
        let Some((_, &session)) = self.queue.peek() else {
            panic!("session {first} is ending, but no session is queued");
        };
        self.last_session = Some(session);
        Some(session)
    }
}

/// Executes the next step of an ending session, unless a change of the session is still in flight.
fn step(turn: &mut LeaderTurn<'_>, id: SessionId) {
    assert!(
        turn.may_execute(),
        "session {id} takes a step while the leader cannot execute"
    );
    let overlay = turn.view();
    let Some((session, end)) = overlay.session(id).zip(overlay.ending(id)) else {
        // The session is closed in the overlay, and that is not applied yet.
        return;
    };
    // `next_session` has waited only for the session of the last step, which can be another one.
    if overlay.base().session(id) != Some(session) {
        return;
    }
    let nodes_before = session.ephemerals;
    // If the client has asked to close the session, its request is still unanswered. An expiry has none.
    let origin = end.request.map(|request| Origin {
        session: id,
        request,
        acked_up_to: session.acked_up_to,
        reply: Ok(Outcome::SessionClosed),
    });
    let mut builder = turn.begin();
    let mark = builder.mark();
    if advance_end(&mut builder, id, end).is_err() {
        // A step always fits into a transaction. If one ever did not, an assertion here would fail on
        // every later leader too, because the session stays ending.
        builder.roll_back(mark);
        return turn.abandon(builder);
    }
    match builder.view().session(id).map(|open| open.ephemerals) {
        // Only the last step answers the request. After an earlier reply, the client could still find
        // nodes of its closed session.
        None => turn.commit(builder, origin),
        Some(nodes_left) => {
            // A step without progress would be repeated for ever, and fill the log.
            assert!(
                nodes_left < nodes_before,
                "a step leaves {nodes_left} of the {nodes_before} nodes of session {id}"
            );
            turn.commit(builder, None);
        }
    }
}

impl Job for SessionCleanup {
    /// A panic suspends the end of one session, and not the whole job.
    const WORK: Option<Work> = None;

    /// Executes at most one step. The leader runs its jobs again when that step is applied, so this one
    /// needs no timer.
    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let turn = LeaderTurn::new(cx, &mut leader.executor);
        if let Some(session) = leader.jobs.session_cleanup.next_session(&turn) {
            leader.contain(cx, Work::SessionEnd { session }, |leader, cx| {
                step(&mut leader.turn(cx), session)
            });
        }
    }

    /// Keeps the order of the teams when the overlay is discarded. The queue has only applied sessions,
    /// so nothing in it is outdated.
    fn reset(&mut self, _: &Speculative) {}
}
