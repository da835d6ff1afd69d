//! Executes queued commands and delivers an event, with at most one guest call (rule R7).

use folkmoot_proto::Tick;

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::plugin::PluginRuntime;
use crate::state::Speculative;
use crate::turn::Work;

#[derive(Debug, Default)]
pub(super) struct RequestsAndEvents {
    /// Whether the last guest call was for an event. The two kinds take turns.
    was_event: bool,
}

impl Job for RequestsAndEvents {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
        let could_execute = leader.executor.may_execute(cx);
        let mut by_event = !leader.jobs.calls.was_event && leader.deliver_event(cx, plugins);
        let by_request = leader.run_queue(cx, plugins, !by_event);
        if !by_event && !by_request {
            by_event = leader.deliver_event(cx, plugins);
        }
        // Otherwise, requests that fill each batch would keep the turn.
        if could_execute {
            leader.jobs.calls.was_event = by_event;
        }
        leader.requests.pace(cx, None);
    }

    fn is_ready(&self, leader: &Leader, cx: &Context, plugins: &dyn PluginRuntime) -> bool {
        leader.next_event_mount(cx, plugins).is_some()
    }

    fn due(&self, leader: &Leader, cx: &Context) -> Option<Tick> {
        leader.next_event_due(cx)
    }

    /// The turn does not depend on the overlay.
    fn reset(&mut self, _: &Speculative) {}
}
