//! Logs empty transactions, so that the next leader continues from the present time (rule R9).

use folkmoot_proto::Tick;

use super::{Job, Jobs};
use crate::execution::clock::RECORD_MS;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::founding::remaining_wait_ms;
use crate::state::{Speculative, View};
use crate::transaction::revocations::LastDeadline;
use crate::turn::Work;

#[derive(Debug, Default)]
pub(super) struct ClockRecord {
    last_revocation: LastDeadline,
}

impl Job for ClockRecord {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let is_due =
            cx.overlay().log_time().plus_millis(RECORD_MS) <= leader.executor.next_log_time(cx);
        // On slow disks, these would otherwise fill all batches in front of other writes.
        let is_idle = cx.overlay().zxid() == cx.state().zxid();
        if !(is_due && is_idle && leader.executor.may_execute(cx)) {
            return;
        }
        leader.jobs.clock.last_revocation.update(cx.state());
        if is_needed(leader, cx) {
            let mut turn = leader.turn(cx);
            let builder = turn.begin();
            turn.commit(builder, None);
        }
    }

    fn due(&self, leader: &Leader, cx: &Context) -> Option<Tick> {
        let next = cx.overlay().log_time().plus_millis(RECORD_MS);
        leader
            .executor
            .tick_of(next)
            .filter(|_| is_needed(leader, cx))
    }

    fn needs_clock(&self, _: &Leader, cx: &Context) -> bool {
        // Requests and heartbeats check these deadlines, so no other job waits for them.
        let view = cx.overlay();
        remaining_wait_ms(view, view.log_time()) > 0
            || self.last_revocation.may_be_pending(view)
            || mutation::is_on(Mutation::ClockAlwaysLogged)
    }

    /// It knows only applied revocations.
    fn reset(&mut self, _: &Speculative) {}
}

/// The reserve of a full disk is for other transactions.
fn is_needed(leader: &Leader, cx: &Context) -> bool {
    Jobs::need_clock(leader, cx) && leader.takes_writes && !mutation::is_on(Mutation::ClockUnlogged)
}
