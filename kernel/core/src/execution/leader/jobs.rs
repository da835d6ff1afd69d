//! The work of a leader, as a list of jobs with one life cycle. A new job is a file that implements
//! [`Job`], and a line in the list below.

mod calls;
mod clock;
mod detection;
pub(super) mod due;
pub(super) mod hidden_maps;
mod inspection;
mod node_expiry;
mod outside_changes;
mod partitions;
mod policy_requests;
mod questions;
mod servers;
mod session_cleanup;

use folkmoot_proto::Tick;
use folkmoot_proto::entry::Entry;

use super::Leader;
use crate::execution::context::Context;
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, Speculative, State};
use crate::turn::Work;

/// Something that the leader does in each step. Its data is not replicated: it begins as the default, and the
/// job derives the rest from the state.
pub(super) trait Job: Default {
    /// The work that a panic in this job suspends (rule R63). With none, only what `run` passes to
    /// [`Leader::contain`] is caught. A panic in the other methods always stops the server.
    const WORK: Option<Work>;

    /// Does a bounded part of what is due.
    fn run(leader: &mut Leader, cx: &mut Context, plugins: &mut dyn PluginRuntime);

    /// Returns whether more is due at once.
    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        false
    }

    /// Returns when the job must run if no input arrives before. Only a future time counts, and only while
    /// the leader may execute.
    fn due(&self, _: &Leader, _: &Context) -> Option<Tick> {
        None
    }

    /// Returns whether the job waits for a log time, which must then survive an election (rule R9).
    fn needs_clock(&self, _: &Leader, _: &Context) -> bool {
        false
    }

    fn applied(&mut self, _: &State, _: &Entry, _: &[AppliedTxn]) {}

    /// Forgets what only a discarded overlay contained (rule R3). Its zxids, and thus its ids, are used again.
    fn reset(&mut self, _: &Speculative) {
        *self = Self::default();
    }

    /// Drops what a panic in this work may have left inconsistent.
    fn restart(&mut self, cx: &Context, work: &Work) {
        if Self::WORK.as_ref() == Some(work) {
            self.reset(cx.overlay());
        }
    }
}

macro_rules! jobs {
    ($($visibility:vis $name:ident: $job:ty,)*) => {
        #[derive(Debug, Default)]
        pub(super) struct Jobs {
            $($visibility $name: $job,)*
        }

        impl Jobs {
            pub(super) fn run(leader: &mut Leader, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
                $(run::<$job>(leader, cx, plugins);)*
            }

            pub(super) fn are_ready(leader: &Leader, cx: &Context, plugins: &dyn PluginRuntime) -> bool {
                $(Job::is_ready(&leader.jobs.$name, leader, cx, plugins))||*
            }

            pub(super) fn due(leader: &Leader, cx: &Context) -> impl Iterator<Item = Tick> {
                [$(Job::due(&leader.jobs.$name, leader, cx)),*].into_iter().flatten()
            }

            fn need_clock(leader: &Leader, cx: &Context) -> bool {
                $(Job::needs_clock(&leader.jobs.$name, leader, cx))||*
            }

            pub(super) fn applied(&mut self, state: &State, entry: &Entry, txns: &[AppliedTxn]) {
                $(Job::applied(&mut self.$name, state, entry, txns);)*
            }

            pub(super) fn reset(&mut self, view: &Speculative) {
                $(Job::reset(&mut self.$name, view);)*
            }

            pub(super) fn restart(&mut self, cx: &Context, work: &Work) {
                $(Job::restart(&mut self.$name, cx, work);)*
            }
        }
    };
}

// They run in this order. Requests come late, so that they cannot fill each batch before the others.
jobs! {
    due: due::WaitsAndTimers,
    session_cleanup: session_cleanup::SessionCleanup,
    upload_expiry: super::mounts::examinations::UploadExpiry,
    node_expiry: node_expiry::NodeExpiry,
    pub(super) servers: servers::ServerNodes,
    pub(super) detection: crate::detection::Detection,
    pub(super) session_expiry: super::sessions::expiry::SessionExpiry,
    pub(super) policy_requests: policy_requests::PolicyRequests,
    pub(super) maps: crate::partitions::Maps,
    pub(super) hidden_maps: hidden_maps::HiddenMaps,
    retention: crate::partitions::Retention,
    pub(super) shadow: crate::inspection::Shadow,
    recording_reads: inspection::RecordingReads,
    questions: questions::PolicyQuestions,
    pub(super) outside_changes: outside_changes::OutsideChanges,
    calls: calls::RequestsAndEvents,
    clock: clock::ClockRecord,
}

fn run<J: Job>(leader: &mut Leader, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
    match J::WORK {
        Some(work) => leader.run_part(cx, work, |leader, cx| J::run(leader, cx, plugins)),
        None => J::run(leader, cx, plugins),
    }
}
