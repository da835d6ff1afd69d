//! One step of the leader, and the time of the next one.

use folkmoot_proto::Tick;

use super::Leader;
use super::batch::Unproposable;
use super::jobs::Jobs;
use crate::execution::context::Context;
use crate::plugin::PluginRuntime;

impl Leader {
    /// Does the work that is due, with at most one guest call, and proposes the results. Returns
    /// whether there is more to do immediately.
    pub(in crate::execution) fn step(
        &mut self,
        cx: &mut Context,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        while let Some((question, failure)) = cx.questions.take_late(cx.tick()) {
            self.policy_answered(cx, question, Err(failure));
        }
        self.begin_touch_round(cx);
        self.review_suspensions(cx);
        Jobs::run(self, cx, plugins);
        let more_follow =
            self.requests.has_next_in_order() && self.executor.may_execute_requests(cx);
        if let Err(Unproposable { work, message }) = self.executor.propose(cx, more_follow) {
            self.panicked(cx, &work, message);
            self.discard_overlay(cx);
        }
        self.mounts.publish_usage(cx.tick());
        let has_work = core::mem::take(&mut self.has_restarted)
            || self.executor.suspensions.has_unreviewed()
            || Jobs::are_ready(self, cx, plugins);
        (has_work && self.executor.may_execute(cx))
            || (!self.requests.is_empty() && self.executor.may_execute_requests(cx))
    }

    /// Returns when the leader must run next if no input arrives before.
    pub(in crate::execution) fn timeout(&self, cx: &Context) -> Option<Tick> {
        let times = [
            self.sessions_due(cx),
            self.jobs_due(cx),
            self.executor.recorder.timeout(),
            self.executor.timeout(),
            self.requests.timeout(),
        ];
        times.into_iter().flatten().min()
    }

    /// Work that was due at the last step and is not done waits for an input.
    fn jobs_due(&self, cx: &Context) -> Option<Tick> {
        if !self.executor.may_execute(cx) {
            return None;
        }
        let times = Jobs::due(self, cx).chain(self.executor.suspensions.timeout());
        times.filter(|due| *due > cx.tick()).min()
    }
}
