//! The controllers of partition maps, and the removal of members that are gone.

use folkmoot_proto::Tick;
use folkmoot_proto::entry::Entry;

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::partitions::{Maps, Retention};
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, State};
use crate::turn::Work;

impl Job for Maps {
    const WORK: Option<Work> = Some(Work::Maps);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let turn = &mut LeaderTurn::new(cx, &mut leader.executor);
        leader.jobs.maps.run(turn);
    }

    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        self.are_ready()
    }

    fn due(&self, leader: &Leader, cx: &Context) -> Option<Tick> {
        self.timeout(cx.tick(), |time| leader.executor.tick_of(time))
    }

    fn needs_clock(&self, _: &Leader, _: &Context) -> bool {
        self.have_deadline()
    }

    fn applied(&mut self, state: &State, _: &Entry, txns: &[AppliedTxn]) {
        self.applied(state, txns);
    }

    fn restart(&mut self, cx: &Context, work: &Work) {
        match work {
            Work::Map { map } => self.forget(*map),
            Work::Maps => self.reset(cx.overlay()),
            _ => {}
        }
    }
}

impl Job for Retention {
    const WORK: Option<Work> = Some(Work::Retention);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let turn = &mut LeaderTurn::new(cx, &mut leader.executor);
        leader.jobs.retention.run(turn);
    }

    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        self.is_searching()
    }

    fn due(&self, leader: &Leader, _: &Context) -> Option<Tick> {
        leader.executor.tick_of(self.due()?)
    }

    fn applied(&mut self, state: &State, _: &Entry, txns: &[AppliedTxn]) {
        self.applied(state, txns);
    }

    fn restart(&mut self, cx: &Context, work: &Work) {
        if let Work::Members { .. } | Work::Retention = work {
            self.reset(cx.overlay());
        }
    }
}
