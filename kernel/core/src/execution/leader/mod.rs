//! The leader accepts requests, executes them once on the overlay, and proposes the results (rules
//! R1–R5).
//!
//! - `step`: the order in which the parts run.
//! - `executor`: transactions on the overlay, and the batches in which they are proposed.
//! - `requests`: the clients' requests. `operations` and `calls` execute them.
//! - `attachments`: opening sessions, and attaching them to servers.
//! - `rates`: the requests that wait for their role's rate.
//! - `touches` and `expiry`: heartbeats, and the end of sessions without them.
//! - `endings`: the end of sessions with very many nodes.
//! - `hidden_maps`: the creation and removal of large partition maps.
//! - `lives`: containers and nodes with a time to live.
//! - `events`: events and timers of mounts. `health`: the limits of each mount. `usage`: what
//!   plugins have used, for operators. `examinations`: uploaded components.
//! - `containment`: what a panic costs. `suspensions`: the work that is left undone after it.
//! - Failure detection, the controllers of partition maps and a shadow use only a [`Turn`].

mod batch;
mod containment;
mod executor;
mod jobs;
mod mounts;
mod requests;
mod sessions;
mod step;
mod suspensions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{CalledPlugin, PluginUsage};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::intent::Intent;
use folkmoot_proto::peer::{AttachAttempt, FrontendMessage, LeaderMessage};
use folkmoot_proto::{
    ConnEpoch, Digest, LogIndex, MountId, ServerId, SessionId, Term, Tick, Ticket,
};

use self::executor::{Executor, LeaderTurn};
use self::jobs::hidden_maps::HiddenMaps;
use self::jobs::node_expiry::NodeExpiry;
use self::jobs::policy_requests::PolicyRequests;
use self::jobs::session_cleanup::SessionCleanup;
pub use self::mounts::events::FailingEvent;
use self::mounts::examinations::Examinations;
use self::mounts::handler_writes::HandlerWrites;
use self::mounts::health::MountHealth;
use self::mounts::usage::{Ended, Usage};
use self::requests::queue::{Pauses, Queue, QueuedCommand, Sender};
use self::requests::rates::Rates;
pub(in crate::execution) use self::sessions::expiry::Bequest;
use self::sessions::expiry::Deadlines;
use self::sessions::rate_limiter::SessionRateLimiter;
use self::sessions::touches::Touches;
use super::context::Context;
use crate::detection::{Arrival, Detection, DetectorStanding};
use crate::inspection::Shadow;
use crate::mutation::{self, Mutation};
use crate::partitions::{Maps, Retention};
use crate::plugin::CallCost;
use crate::policy::client::{Asker, Question};
use crate::policy::{PolicyAnswer, PolicyFailure};
use crate::state::{AppliedTxn, Notice, Speculative, View};
use crate::transaction::revocations::LastDeadline;
use crate::turn::Work;

/// The leader. Nothing here is replicated: it is created when this server is elected, and discarded
/// when it is deposed.
#[derive(Debug)]
pub(in crate::execution) struct Leader {
    executor: Executor,
    /// Whether a quorum has disk space for client writes.
    pub(in crate::execution) takes_writes: bool,
    rates: Rates,
    openings: SessionRateLimiter,
    queue: Queue,
    /// Sessions that are paused after an expensive request.
    pauses: Pauses,
    /// The streams for which each session was recently attached in this term.
    attempts: BTreeMap<SessionId, VecDeque<Attempt>>,
    /// Sessions that were asked to resend from a missing request on, and have not done so yet.
    rewinds_sent: BTreeMap<SessionId, ConnEpoch>,
    /// Heartbeats that wait for a quorum round.
    touches: Touches,
    /// The earliest time at which each session can expire.
    deadlines: Deadlines,
    /// The ceilings of the previous leader, until the clocks start.
    inherited: Vec<(SessionId, u64)>,
    /// Observations of silent sessions, and the verdicts of failure detectors.
    detection: Detection,
    /// The circuit breakers and time shares of mounts.
    health: MountHealth,
    handler_writes: HandlerWrites,
    endings: SessionCleanup,
    usage: Usage,
    shadow: Shadow,
    /// The mount after which the search for an event begins.
    last_event: MountId,
    /// For the operator: why the last delivery of a mount's first event has failed.
    failing_events: std::collections::BTreeMap<MountId, FailingEvent>,
    /// Whether the next guest call is for an event: events and requests take turns.
    events_turn: bool,
    maps: Maps,
    hidden_maps: HiddenMaps,
    retention: Retention,
    lives: NodeExpiry,
    last_revocation: LastDeadline,
    /// Whether the nodes of the servers may differ from the servers.
    servers_changed: bool,
    policy_requests: PolicyRequests,
    examinations: Examinations,
    /// The description of the request that is being executed.
    intent: Intent,
    /// Whether a panic has made a part of the leader begin again in this step.
    has_restarted: bool,
}

/// The length of a pause of this process after which clients may have left it, in milliseconds.
const LONG_PAUSE_MS: u64 = 1_000;

/// A stream that asks for a session, and its server.
type Attempt = (ServerId, AttachAttempt);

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
            takes_writes: true,
            rates: Rates::default(),
            openings: SessionRateLimiter::default(),
            queue: Queue::default(),
            pauses: Pauses::default(),
            attempts: BTreeMap::new(),
            rewinds_sent: BTreeMap::new(),
            touches: Touches::starting(now),
            deadlines: Deadlines::default(),
            inherited: Vec::new(),
            detection: Detection::default(),
            health: MountHealth::default(),
            handler_writes: HandlerWrites::default(),
            endings: SessionCleanup::default(),
            usage: Usage::default(),
            shadow: Shadow::default(),
            last_event: MountId::ZERO,
            failing_events: std::collections::BTreeMap::new(),
            events_turn: true,
            maps: Maps::default(),
            hidden_maps: HiddenMaps::default(),
            retention: Retention::default(),
            lives: NodeExpiry::default(),
            last_revocation: LastDeadline::default(),
            servers_changed: true,
            policy_requests: PolicyRequests::default(),
            examinations: Examinations::default(),
            intent: Intent::default(),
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

    /// Advances the clock of session deadlines to the time of an input.
    pub(in crate::execution) fn advance_clock(&mut self, now: Tick) {
        if self.executor.advance_clock(now) >= LONG_PAUSE_MS {
            self.detection.resumed(self.executor.active());
        }
    }

    /// Returns the number of sessions with remembered streams or rewinds.
    #[cfg(test)]
    pub(in crate::execution) fn sessions_kept(&self) -> usize {
        let kept = self.attempts.keys().chain(self.rewinds_sent.keys());
        kept.collect::<std::collections::BTreeSet<_>>().len()
    }

    /// Returns the number of components that are being examined.
    #[cfg(test)]
    pub(in crate::execution) fn examining(&self) -> usize {
        self.examinations.len()
    }

    /// Returns when a controller of a partition map has work.
    #[cfg(test)]
    pub(in crate::execution) fn maps_due(&self, now: Tick) -> Option<Tick> {
        self.maps.timeout(now, |time| self.executor.tick_of(time))
    }

    fn turn<'a>(&'a mut self, cx: &'a mut Context) -> LeaderTurn<'a> {
        LeaderTurn::new(cx, &mut self.executor)
    }

    /// Handles a message from the frontend of a server.
    pub(in crate::execution) fn handle_message(
        &mut self,
        cx: &mut Context,
        from: ServerId,
        message: LeaderMessage,
    ) {
        self.detection.reported(from, self.executor.active());
        match message {
            LeaderMessage::OpenSession {
                secret,
                timeout_ms,
                attempt,
            } => self.enqueue(
                cx,
                QueuedCommand::Open {
                    attempt: (from, attempt),
                    secret,
                    timeout_ms,
                    process: None,
                    credential: None,
                },
            ),
            LeaderMessage::OpenSessionFor(open) => {
                let command = QueuedCommand::Open {
                    attempt: (from, open.attempt),
                    secret: open.secret,
                    timeout_ms: open.timeout_ms,
                    process: open.process,
                    credential: Some(Box::new(open.credential)),
                };
                self.enqueue(cx, command);
            }
            LeaderMessage::AttachSessionFor(attach) => {
                let (session, secret, attempt, credential) = *attach;
                let command = QueuedCommand::Attach {
                    attempt: (from, attempt),
                    session,
                    secret,
                    credential: Some(Box::new(credential)),
                };
                self.enqueue(cx, command);
            }
            LeaderMessage::IdentifySession(named) => {
                self.enqueue(cx, QueuedCommand::Identify(named))
            }
            LeaderMessage::AnnounceRefusal(it) => self.enqueue(cx, QueuedCommand::Refusal(it)),
            LeaderMessage::Announce(request) => self.enqueue(cx, QueuedCommand::Announce(request)),
            LeaderMessage::AttachSession {
                session,
                secret,
                attempt,
            } => self.enqueue(
                cx,
                QueuedCommand::Attach {
                    attempt: (from, attempt),
                    session,
                    secret,
                    credential: None,
                },
            ),
            LeaderMessage::Requests {
                session,
                epoch,
                requests,
            } => {
                let sender = Sender {
                    server: from,
                    session,
                    epoch,
                };
                self.pace(cx, Some((sender, requests)));
            }
            LeaderMessage::Touch { .. } if message == LeaderMessage::REPORT => {}
            LeaderMessage::Touch {
                sequence,
                arrived,
                rtt_micros,
                sessions,
            } => {
                let arrival = Arrival {
                    server: from,
                    at: arrived,
                    rtt_micros,
                };
                self.touched(cx, sequence, arrival, sessions);
            }
            LeaderMessage::StreamEnded {
                session,
                epoch,
                by_client,
            } => {
                // The session may have been attached again since.
                let attached = cx.overlay().session(session).map(|open| open.epoch);
                if attached == Some(epoch) {
                    let active = self.executor.active();
                    self.detection.stream_ended(session, by_client, active);
                }
            }
            LeaderMessage::Loads {
                session,
                group,
                loads,
            } => {
                let active = self.executor.active();
                self.maps
                    .loads_reported(cx.overlay(), active, session, &group, loads);
            }
            LeaderMessage::Samples {
                session,
                group,
                ranges,
            } => {
                let active = self.executor.active();
                self.maps
                    .samples_reported(cx.overlay(), active, session, &group, &ranges);
            }
            LeaderMessage::Ceilings { term, sessions } => self.inherit(term, sessions),
            LeaderMessage::ReadLoads(read) => {
                let reply = self
                    .maps
                    .read_loads(cx.state(), self.executor.active(), &read);
                cx.send_to_frontend(from, reply);
            }
            LeaderMessage::ReadRecording(read) => {
                let recorder = &mut self.executor.recorder;
                if let Some(refusal) = recorder.queue_read(cx.overlay(), from, *read) {
                    cx.send_to_frontend(from, refusal);
                }
            }
        }
    }

    /// Handles the loss of a stream between servers, which may have lost rewinds.
    pub(in crate::execution) fn stream_lost(&mut self) {
        self.rewinds_sent.clear();
    }

    /// Handles the result of an examination.
    pub(in crate::execution) fn examined(
        &mut self,
        upload: (Digest, Ticket),
        result: Result<String, String>,
    ) {
        self.queue.push(QueuedCommand::Examined { upload, result });
    }

    /// Passes a policy's answer to the part that asked.
    pub(in crate::execution) fn policy_answered(
        &mut self,
        cx: &mut Context,
        question: Question,
        answer: PolicyAnswer,
    ) {
        // A question of another leader refers to that leader's touches and clock.
        if question.term != self.term() && !mutation::is_on(Mutation::VerdictOfOldTerm) {
            return;
        }
        let nanos = cx.tick().0.saturating_sub(question.began.0) * 1000;
        let ended = match &answer {
            // A comparison has its own report.
            _ if matches!(question.asker, Asker::Shadow(_)) => None,
            Ok(_) => Some(Ended::Well),
            Err(PolicyFailure::Rejected { .. }) => Some(Ended::Rejected),
            Err(PolicyFailure::Fault { .. }) => Some(Ended::Faulted),
            Err(PolicyFailure::NotReady) => None,
        };
        if let Some(ended) = ended
            && cx.overlay().component(question.digest).is_some()
        {
            let cost = CallCost {
                nanos,
                ..CallCost::default()
            };
            let policy = CalledPlugin::Policy(question.digest);
            self.usage.called(policy, cost, ended);
        }
        let work = match question.asker {
            Asker::Detector(_) => Work::FailureDetection,
            Asker::Map(map) => Work::Map { map },
            Asker::Request(ticket) => Work::Wait { ticket },
            Asker::Shadow(_) => Work::Inspection,
        };
        self.contain(cx, work, |leader, cx| match question.asker {
            Asker::Detector(choice) => {
                let is_pending = |session| leader.touches.is_pending(session);
                let detection = &mut leader.detection;
                detection.answered(cx.tick(), choice, &question, answer, is_pending);
            }
            Asker::Map(map) => leader.maps.answered(map, question.id, answer),
            Asker::Request(ticket) => leader.policy_requests.answered(ticket, question.id, answer),
            Asker::Shadow(ticket) => leader.shadow.answered((ticket, question.id), answer, nanos),
        });
    }

    /// Handles an applied entry. The first one of the term starts the clocks (rules R9, R16).
    pub(in crate::execution) fn applied(
        &mut self,
        cx: &mut Context,
        entry: &Entry,
        txns: &[AppliedTxn],
    ) {
        self.executor.applied(entry);
        self.servers_changed |= entry.kind == EntryKind::Servers;
        self.maps.applied(cx.state(), txns);
        self.retention.applied(cx.state(), txns);
        self.lives.applied(cx.state(), txns);
        self.detection.applied(cx.state(), txns);
        for notice in txns.iter().flat_map(|txn| &txn.notices) {
            match *notice {
                // Its client can send no heartbeat before this, however long the commit has taken.
                Notice::SessionOpened { session, .. } if self.deadlines.is_armed(session) => {
                    if let Some(open) = cx.state().session(session) {
                        self.deadlines
                            .arm(session, self.executor.active(), open.timeout_ms);
                    }
                }
                Notice::SessionClosed { session, .. } => {
                    self.deadlines.remove(session);
                    self.attempts.remove(&session);
                    self.rates.forget(session);
                    self.rewinds_sent.remove(&session);
                }
                Notice::ComponentRemoved { digest } => self.usage.forget_policy(digest),
                Notice::MountRemoved { mount } => {
                    self.health.forget(mount);
                    self.usage.retain_mounts(|other| other != mount);
                }
                _ => {}
            }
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
        self.detection.resumed(self.executor.active());
        self.arm_all(cx);
        self.examinations.examine_sealed(cx);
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
        self.forget_dropped(cx.overlay());
        let base = cx.overlay().zxid();
        cx.questions.overlay_dropped(base);
        self.executor.policy_turns.overlay_dropped(base);
        self.resume(cx);
    }

    /// Forgets sessions, mounts and questions that only the discarded overlay contained. Their ids
    /// come from its zxids, which are used again, so that the next transactions could create others
    /// with the same ids. Sessions in entries that are still to be applied get new deadlines
    /// afterwards.
    fn forget_dropped(&mut self, view: &Speculative) {
        let base = view.zxid();
        let exists = |session: SessionId| view.session(session).is_some();
        self.deadlines.retain(exists);
        self.detection.overlay_dropped(base, exists);
        self.health.retain(|mount| mount.0 <= base.0);
        self.usage.retain_mounts(|mount| mount.0 <= base.0);
        self.shadow.overlay_dropped(base);
        self.examinations = Examinations::default();
        self.attempts.clear();
        // The servers send the waiting requests again.
        self.rates = Rates::default();
        self.hidden_maps = HiddenMaps::default();
        self.rewinds_sent.clear();
        // The controllers may hold state from the overlay: they start over.
        self.maps = Maps::default();
        self.retention = Retention::default();
        self.lives = NodeExpiry::default();
        self.policy_requests = PolicyRequests::default();
        self.servers_changed = true;
    }

    /// Continues after the clients of this server have received the results of an applied entry.
    pub(in crate::execution) fn published(&mut self, cx: &mut Context, entry: &Entry) {
        self.resume(cx);
        if entry.kind == EntryKind::Batch {
            self.examinations.examine_sealed(cx);
        }
    }

    /// Resumes execution after the overlay was discarded, if that is possible now, and asks the
    /// servers to resend the lost requests.
    fn resume(&mut self, cx: &mut Context) {
        if !self.executor.resume(cx) {
            return;
        }
        self.arm_all(cx);
        self.examinations.examine_sealed(cx);
        let servers = cx.state().servers().servers.iter().map(|server| server.id);
        for server in servers.collect::<Vec<_>>() {
            cx.send_to_frontend(server, FrontendMessage::RewindAll);
        }
    }

    /// Returns what plugins have used since the election.
    pub(in crate::execution) fn plugin_usage(&self) -> Arc<[PluginUsage]> {
        self.usage.published()
    }

    /// Returns the state of the chosen failure detectors as of the last poll.
    pub(in crate::execution) fn detector_standings(&self) -> Arc<[DetectorStanding]> {
        self.detection.standings()
    }
}
