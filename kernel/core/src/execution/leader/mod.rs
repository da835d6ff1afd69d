//! The leader executes each request once, and proposes its effects (rules R1–R5). All servers apply these
//! effects, and need neither a plugin nor a clock for that.
//!
//! # The overlay
//!
//! A transaction cannot wait for the commit of the previous one. The leader therefore executes on an
//! *overlay*: the applied state, and on top of it all effects that are not applied yet. Clients never see
//! the overlay. Their replies come from the frontends, after the commit.
//!
//! ```text
//!  frontends ─► rates ─► queue ─► execute ─┐
//!                                          ├─► overlay ─► batch ─► consensus ─► applied state
//!  clocks and applied entries ─► jobs ─────┘
//! ```
//!
//! # States
//!
//! ```text
//!           its first entry           a batch cannot be appended
//!  elected ─── is applied ──► settled ──────────────────────────► discarded
//!                                ▲                                    │
//!                                └── all that was appended is applied ┘
//! ```
//!
//! Only a settled leader executes transactions and accepts heartbeats. In the other states, its log can have
//! an entry that the overlay lacks, such as the end of a session (rules R4, R16). Later batches build on a
//! refused one, so the whole overlay is discarded, each part is reset, and the clients send their requests
//! again (rule R3).
//!
//! Nothing in a [`Leader`] is replicated. It ends with its term, and its successor derives everything from
//! the state. Only the time that silent sessions have left can pass on, in a [`CeilingHandover`].
//!
//! # A step
//!
//! Messages mostly fill queues. [`Leader::step`] runs each of the [`jobs`] once, and proposes the batches that
//! are ready. Each job does a bounded amount of work, and a step has at most one guest call (rule R7),
//! because the same thread applies entries and serves reads and heartbeats.
//!
//! Transactions run within [`containment`]. A panic undoes the present one, and a second panic suspends
//! that piece of work, while all others continue (rule R63).
//!
//! # Parts
//!
//! Requests, sessions and mounts keep their fields to their own directories.
//!
//! | Part | Its data |
//! |---|---|
//! | [`executor`] | the clocks, and the batches that are not applied yet |
//! | [`requests`] | the commands that wait, and the rates of their senders |
//! | [`sessions`] | heartbeats that wait for a quorum, and the deadlines of sessions |
//! | [`mounts`] | the limits and usage of plugins, and the delivery of events |
//! | [`jobs`] | the progress of each job |

mod batch;
mod containment;
mod executor;
mod jobs;
mod logs;
mod messages;
mod mounts;
mod requests;
mod sessions;
mod step;
mod suspensions;

use std::sync::Arc;

use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::PluginUsage;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{AttachAttempt, FrontendMessage};
use folkmoot_proto::{Digest, LogIndex, ServerId, Term, Tick, Ticket};

use self::executor::{Executor, LeaderTurn};
use self::jobs::Jobs;
use self::mounts::Mounts;
pub use self::mounts::events::FailingEvent;
use self::requests::Requests;
use self::sessions::Sessions;
pub(in crate::execution) use self::sessions::ceilings::CeilingHandover;
pub use self::sessions::reserve::RESERVE_PROGRAM;
use super::context::Context;
use crate::detection::DetectorStanding;
use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, View};

#[derive(Debug)]
pub(in crate::execution) struct Leader {
    executor: Executor,
    requests: Requests,
    sessions: Sessions,
    mounts: Mounts,
    jobs: Jobs,
    /// Whether a quorum has disk space for client writes.
    pub(in crate::execution) takes_writes: bool,
    /// Whether a panic has made a part of the leader begin again in this step.
    has_restarted: bool,
}

/// The length of a pause of this process after which clients may have left it, in milliseconds.
const LONG_PAUSE_MS: u64 = 1_000;

/// A stream that asks for a session, and its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Attempt {
    server: ServerId,
    stream: AttachAttempt,
}

impl Leader {
    /// Creates a leader of `term`, whose first entry is at `first_index`.
    pub(in crate::execution) fn new(
        term: Term,
        first_index: LogIndex,
        now: Tick,
        batches_in_flight_max: usize,
    ) -> Self {
        let executor = Executor::new(term, first_index, now, batches_in_flight_max);
        Self::starting(executor, now)
    }

    fn starting(executor: Executor, now: Tick) -> Self {
        Self {
            executor,
            requests: Requests::default(),
            sessions: Sessions::starting(now),
            mounts: Mounts::default(),
            jobs: Jobs::default(),
            takes_writes: true,
            has_restarted: false,
        }
    }

    /// Returns a new leader of the same term, or none if this one may have executed something.
    pub(in crate::execution) fn restarted(&self, now: Tick) -> Option<Self> {
        let mut leader = Self::starting(self.executor.restarted(now)?, now);
        leader.takes_writes = self.takes_writes;
        Some(leader)
    }

    pub(in crate::execution) fn term(&self) -> Term {
        self.executor.term()
    }

    /// Returns whether the applied state has all entries before the overlay (rule R4).
    pub(in crate::execution) fn is_settled(&self, cx: &Context) -> bool {
        self.executor.is_settled(cx)
    }

    /// Advances the clock of session deadlines to the time of an input.
    pub(in crate::execution) fn advance_clock(&mut self, now: Tick) {
        if self.executor.advance_clock(now) >= LONG_PAUSE_MS {
            self.jobs.detection.resumed(self.executor.active());
        }
    }

    /// Returns the number of sessions with remembered streams or rewinds.
    #[cfg(test)]
    pub(in crate::execution) fn sessions_kept(&self) -> usize {
        let kept = self.sessions.kept().chain(self.requests.kept());
        kept.collect::<std::collections::BTreeSet<_>>().len()
    }

    /// Returns the number of components that are being examined.
    #[cfg(test)]
    pub(in crate::execution) fn examining(&self) -> usize {
        self.mounts.examining()
    }

    /// Returns when a controller of a partition map has work.
    #[cfg(test)]
    pub(in crate::execution) fn maps_due(&self, now: Tick) -> Option<Tick> {
        self.jobs
            .maps
            .timeout(now, |time| self.executor.tick_of(time))
    }

    fn turn<'a>(&'a mut self, cx: &'a mut Context) -> LeaderTurn<'a> {
        LeaderTurn::new(cx, &mut self.executor)
    }

    /// Handles the loss of a stream between servers, which may have lost rewinds.
    pub(in crate::execution) fn stream_lost(&mut self) {
        self.requests.forget_rewinds();
    }

    /// Handles the result of an examination.
    pub(in crate::execution) fn examined(
        &mut self,
        upload: (Digest, Ticket),
        result: Result<String, String>,
    ) {
        self.requests.examined(upload, result);
    }

    /// Handles an applied entry. The first one of the term starts the clocks (rules R9, R16).
    pub(in crate::execution) fn applied(
        &mut self,
        cx: &mut Context,
        entry: &Entry,
        txns: &[AppliedTxn],
    ) {
        self.executor.applied(entry);
        self.jobs.applied(cx.state(), entry, txns);
        for notice in txns.iter().flat_map(|txn| &txn.notices) {
            self.requests.applied(notice);
            self.sessions
                .applied(cx.state(), self.executor.active(), notice);
            self.mounts.applied(notice);
        }
        if entry.term == self.term() && !self.executor.has_started() {
            self.start_clocks(cx);
        }
    }

    /// See [`Executor::take_decoded`].
    pub(in crate::execution) fn take_decoded(&mut self, entry: &Entry) -> Option<Batch> {
        self.executor.take_decoded(entry)
    }

    pub(in crate::execution) fn start_clocks(&mut self, cx: &mut Context) {
        self.executor.start_clock(cx);
        self.jobs.detection.resumed(self.executor.active());
        self.arm_all(cx);
        self.mounts.examine_sealed(cx);
    }

    /// Discards the overlay, because a batch was not appended and later transactions build on it
    /// (rule R3). `last_appended` is the last entry that this leader appended.
    pub(in crate::execution) fn propose_refused(
        &mut self,
        cx: &mut Context,
        last_appended: LogIndex,
    ) {
        if mutation::is_on(Mutation::KeepOverlay) {
            return;
        }
        self.executor.refused(last_appended);
        self.discard_overlay(cx);
    }

    fn discard_overlay(&mut self, cx: &mut Context) {
        self.executor.drop_batches();
        cx.drop_overlay();
        // Ids come from zxids, which the next transactions use again.
        self.requests.reset();
        self.sessions.reset(cx.overlay());
        self.mounts.reset(cx.overlay());
        self.jobs.reset(cx.overlay());
        let base = cx.overlay().zxid();
        cx.questions.overlay_dropped(base);
        self.executor.policy_scheduler.overlay_dropped(base);
        self.resume(cx);
    }

    /// Continues after the clients of this server have received the results of an applied entry.
    pub(in crate::execution) fn published(&mut self, cx: &mut Context, entry: &Entry) {
        self.resume(cx);
        if entry.kind == EntryKind::Batch {
            self.mounts.examine_sealed(cx);
        }
    }

    /// Resumes execution after the overlay was discarded, if that is possible now, and asks the
    /// servers to resend the lost requests.
    fn resume(&mut self, cx: &mut Context) {
        if !self.executor.resume(cx) {
            return;
        }
        self.arm_all(cx);
        self.mounts.examine_sealed(cx);
        let servers = cx.state().servers().servers.iter().map(|server| server.id);
        for server in servers.collect::<Vec<_>>() {
            cx.send_to_frontend(server, FrontendMessage::RewindAll);
        }
    }

    /// Returns what plugins have used since the election.
    pub(in crate::execution) fn plugin_usage(&self) -> Arc<[PluginUsage]> {
        self.mounts.usage()
    }

    /// Returns the state of the chosen failure detectors as of the last poll.
    pub(in crate::execution) fn detector_standings(&self) -> Arc<[DetectorStanding]> {
        self.jobs.detection.standings()
    }
}
