//! Asks the failure detectors about silent sessions, and records their suspicions.

use folkmoot_proto::SessionId;
use folkmoot_proto::entry::Entry;

use super::Job;
use crate::detection::{Detection, Observer};
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, Speculative, State, View};
use crate::transaction::groups;
use crate::turn::{Turn, Work};

impl Leader {
    /// See [`Testbed::mark_suspect`](crate::execution::testbed::Testbed::mark_suspect).
    pub(in crate::execution) fn mark_suspect(
        &mut self,
        cx: &mut Context,
        member: (&str, &str),
        session: SessionId,
        suspect: bool,
    ) {
        let why = if suspect { "suspected" } else { "recovered" };
        self.turn(cx)
            .transact(|builder| groups::set_suspect(builder, member, session, suspect, why));
    }
}

impl Job for Detection {
    const WORK: Option<Work> = Some(Work::FailureDetection);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        if !leader.executor.has_started() || !leader.jobs.detection.is_due(cx.tick()) {
            return;
        }
        let health = leader.executor.health();
        let active = leader.executor.active();
        let observer = Observer {
            since_elected: active.0 / 1000,
            lag: health.lag_ms(active),
            stall: health.stall_ms(),
            since_stall: health.since_stall_ms(active),
            fsync: cx.log_write_ms,
            backlog: u64::try_from(leader.requests.backlog()).unwrap_or(u64::MAX),
        };
        let mut turn = LeaderTurn::new(cx, &mut leader.executor);
        leader.jobs.detection.run(&mut turn, observer);
    }

    fn applied(&mut self, state: &State, _: &Entry, txns: &[AppliedTxn]) {
        self.applied(state, txns);
    }

    fn reset(&mut self, view: &Speculative) {
        self.overlay_dropped(view.zxid(), |session| view.session(session).is_some());
    }
}
