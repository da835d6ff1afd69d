//! A panic of the leader costs only the work that has caused it (rule R63).

use folkmoot_proto::effect::WaitEndCause;
use folkmoot_proto::reply::Refusal;

use super::Leader;
use super::jobs::due;
use super::suspensions::Change;
use crate::execution::Bug;
use crate::execution::context::Context;
use crate::inspection::Shadow;
use crate::state::View;
use crate::turn::{Turn, Work};

impl Leader {
    /// Does a piece of work. Returns none if it is suspended, or has panicked. Its finished
    /// transactions then stay, and its unfinished one is undone.
    pub(super) fn contain<R>(
        &mut self,
        cx: &mut Context,
        work: Work,
        body: impl FnOnce(&mut Self, &mut Context) -> R,
    ) -> Option<R> {
        if !self.executor.suspensions.attempt(work) {
            return None;
        }
        cx.catch(|cx| body(self, cx))
            .map_err(|message| self.recover(cx, message))
            .ok()
    }

    /// The same for a whole job, which forgets its plans while it is suspended.
    pub(super) fn run_part(
        &mut self,
        cx: &mut Context,
        part: Work,
        body: impl FnOnce(&mut Self, &mut Context),
    ) {
        // The restart of failure detection visits all sessions, and it has no plans.
        if self.executor.suspensions.contains(&part) && part != Work::FailureDetection {
            self.restart(cx, &part);
        }
        self.contain(cx, part, body);
    }

    fn recover(&mut self, cx: &mut Context, message: String) {
        self.executor.undo_unfinished(cx);
        let work = self.executor.suspensions.current();
        self.panicked(cx, &work, message);
        if self.executor.is_settled(cx) {
            self.give_up(cx, work);
            self.review_suspensions(cx);
        }
    }

    /// Reports a panic, and drops what it may have left inconsistent.
    pub(super) fn panicked(&mut self, cx: &mut Context, work: &Work, message: String) {
        self.executor.suspensions.strike(work, cx.tick());
        self.restart(cx, work);
        self.has_restarted = true;
        let work = work.clone();
        cx.report(Bug::Panic { work, message });
    }

    /// Drops the leader's own data on a piece of work. It derives that again from the state, as
    /// after an election.
    fn restart(&mut self, cx: &mut Context, work: &Work) {
        match work {
            Work::Request { .. } | Work::Events { .. } => {
                cx.drop_instances();
                self.restart(cx, &Work::Inspection);
            }
            Work::Inspection => {
                self.executor.recorder.overlay_dropped();
                // The requests for the comparisons end, like those of a former leader.
                if self.jobs.shadow.tickets().next().is_some() {
                    self.jobs.shadow = Shadow::default();
                    self.restart(cx, &Work::PolicyRequests);
                    self.restart(cx, &Work::FailureDetection);
                }
            }
            _ => self.jobs.restart(cx, work),
        }
    }

    /// Logs the end of work that has a way to fail: a wait gets `internal-error`, and a plugin gets a
    /// `resync` event in place of the others. All other work is tried once more.
    fn give_up(&mut self, cx: &mut Context, work: Work) {
        if !matches!(
            work,
            Work::Wait { .. } | Work::Timer { .. } | Work::Events { .. }
        ) {
            return;
        }
        self.contain(cx, work.clone(), |leader, cx| {
            leader.turn(cx).transact(|builder| match work {
                _ if !work.has_subject(builder.view()) => Ok(()),
                Work::Wait { ticket } => match builder.view().wait(ticket).cloned() {
                    Some(wait) => {
                        builder.end_wait(&wait, WaitEndCause::Cancelled, Refusal::internal_error())
                    }
                    None => Ok(()),
                },
                Work::Timer { mount, name } => due::replace_by_resync(builder, mount, name),
                Work::Events { mount } => builder.replace_events_by_resync(mount),
                _ => Ok(()),
            })
        });
    }

    /// Reads the nodes of suspended work if that is due, and brings them up to date.
    pub(super) fn review_suspensions(&mut self, cx: &mut Context) {
        if !self.executor.is_settled(cx) || !self.executor.suspensions.is_review_due(cx.tick()) {
            return;
        }
        for work in self.executor.suspensions.review(cx.overlay(), cx.tick()) {
            self.restart(cx, &work);
        }
        let changes = self.executor.suspensions.changes(cx.overlay());
        if !changes.is_empty() && self.executor.may_execute(cx) {
            self.contain(cx, Work::Suspensions, |leader, cx| {
                let mut turn = leader.turn(cx);
                turn.transact(|builder| builder.as_far_as_fits(changes, Change::execute));
                leader.executor.suspensions.review(cx.overlay(), cx.tick())
            });
        }
    }

    /// Returns the number of suspended pieces of work that only this leader knows.
    pub(in crate::execution) fn unlogged_suspensions(&self) -> u64 {
        self.executor.suspensions.unlogged() as u64
    }
}
