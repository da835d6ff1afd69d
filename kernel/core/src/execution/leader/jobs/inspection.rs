//! The comparisons of plugins, and the reads of their recordings.

use folkmoot_proto::Tick;

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::inspection::{Recorder, Shadow};
use crate::plugin::PluginRuntime;
use crate::state::{Speculative, View};
use crate::turn::Work;

impl Job for Shadow {
    const WORK: Option<Work> = Some(Work::Inspection);

    fn run(leader: &mut Leader, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
        let turn = &mut LeaderTurn::new(cx, &mut leader.executor);
        let live = (&mut leader.jobs.maps, &mut leader.jobs.detection);
        leader.jobs.shadow.run(turn, live, plugins);
    }

    fn due(&self, _: &Leader, _: &Context) -> Option<Tick> {
        self.timeout()
    }

    fn reset(&mut self, view: &Speculative) {
        self.overlay_dropped(view.zxid());
    }

    /// The leader ends the comparisons, together with the jobs that take part in them.
    fn restart(&mut self, _: &Context, _: &Work) {}
}

/// This job is never suspended, because a read that stays queued keeps the leader awake.
#[derive(Debug, Default)]
pub(super) struct RecordingReads;

impl Job for RecordingReads {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        if leader.contain(cx, Work::Connection, answer_read).is_none() {
            leader.executor.recorder = Recorder::default();
        }
    }
}

fn answer_read(leader: &mut Leader, cx: &mut Context) {
    let is_settled = leader.executor.is_settled(cx);
    let recorder = &mut leader.executor.recorder;
    if let Some((server, reply)) = recorder.poll_reply(cx.tick(), cx.overlay(), is_settled) {
        cx.send_to_frontend(server, reply);
    }
}
