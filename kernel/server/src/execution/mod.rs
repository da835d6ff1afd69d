//! The execution stage: it runs execution and plugins, and encodes their output.
//!
//! All inputs arrive in one queue. They keep their order, except that execution can defer streams that read.

mod announcements;
mod bugs;
mod conditions;
mod expected;
pub(crate) mod former_services;
mod load;
mod losses;
pub(crate) mod plugins;
mod policies;

use std::collections::VecDeque;
use std::fs::File;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use folkmoot_core::driver::{ExecutionInput, execution_turn_with_permits};
use folkmoot_core::execution::{Execution, ExecutionAction, Progress};
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::{LogIndex, ServerId};
use folkmoot_replication::driver::ConsensusInput;
use folkmoot_stages::{Pool, Timer, hand_off};
use folkmoot_storage::LogPace;
use tokio::sync::mpsc;

use crate::clock;
use crate::error::RunError;
use crate::execution::announcements::Announcements;
use crate::execution::plugins::Plugins;
use crate::listeners::Listeners;
use crate::metrics::Observer;
use crate::services::{ExecutionInbox, Services, ToExecution};
use crate::shares::usable;
use crate::snapshots::checkpoint::CheckpointQueue;
use crate::transport::tcp::sockets_max;
use crate::views::Service;

/// Maximum number of turns whose output waits for the network stage.
pub(crate) const OUTPUT_TURNS_MAX: usize = 64;
/// The minimum time between two reports to the network stage that contain only the last applied
/// entry. While writes follow each other, a follower's network stage thus does not wake up once
/// more for each of them.
const REPORT_DELAY: Duration = Duration::from_millis(10);
/// The maximum time between two turns, if the pulse of the network stage fails.
const IDLE: Duration = Duration::from_millis(250);
/// The variable that names a file, whose lock blocks execution in a debug build. A test cannot stop a
/// stage from outside, because it has no thread of its own.
const HOLD_VARIABLE: &str = "TEST_FOLKMOOT_HOLD_EXECUTION";

/// The output of one turn for the network stage.
#[derive(Debug, Default)]
pub(crate) struct TurnOutput {
    /// Messages to peers, in order.
    pub(crate) peers: Vec<(ServerId, ExecutionMessage)>,
    /// Inputs for consensus, in order.
    pub(crate) consensus: Vec<ConsensusInput>,
}

impl TurnOutput {
    fn is_empty(&self) -> bool {
        self.peers.is_empty() && self.consensus.is_empty()
    }
}

pub(crate) struct ExecutionStage {
    pub(crate) execution: Execution,
    pub(crate) plugins: Plugins,
    pub(crate) checkpoints: CheckpointQueue,
    pub(crate) input: ExecutionInbox,
    pub(crate) timer: Timer,
    pub(crate) pool: Pool,
    pub(crate) output: mpsc::Sender<TurnOutput>,
    pub(crate) listeners: Listeners,
    pub(crate) log_pace: Arc<LogPace>,
    pub(crate) services: Services,
    /// The last applied entry, if the network stage has not received it yet.
    pub(crate) applied: Option<LogIndex>,
    pub(crate) observer: Option<Observer>,
}

impl ExecutionStage {
    /// Runs until the server stops or the state is wrong.
    pub(crate) async fn run(mut self) {
        let started = clock::now().wall;
        let mut inbox = VecDeque::new();
        let mut announcements = Announcements::default();
        let mut conditions = conditions::Conditions::default();
        let (mut progress, mut suspended) = (Progress::Idle, 0);
        let (mut reviewed, mut reported) = (None::<Instant>, Instant::now());
        let (mut allowed, mut needed_checkpoint) = (usize::MAX, false);
        let mut load = load::Load::new(clock::tick());
        let view = self.services.view.clone();
        let hold = std::env::var_os(HOLD_VARIABLE).filter(|_| cfg!(debug_assertions));
        loop {
            self.wait(progress, conditions.is_busy()).await;
            // The recipients of the last turn must not wait for this one (rule R7).
            hand_off();
            if let Some(file) = &hold {
                let _ = File::open(file).and_then(|file| file.lock_shared());
            }
            let items = self.input.take();
            let began = clock::tick();
            view.begin_turn(began);
            let mut requests = 0;
            for item in items {
                match item {
                    ToExecution::Input(input, permit) => {
                        requests += u64::from(load::is_request(&input));
                        if !self.observer.as_mut().is_some_and(|of| of.takes(&input)) {
                            inbox.push_back((input, permit));
                        }
                    }
                    ToExecution::State(request) => request.serve(&mut self.execution),
                    ToExecution::Announce(request) => {
                        announcements.begin(&mut self.execution, *request)
                    }
                    ToExecution::Refused(refusal) => {
                        let (credential, intent, refused) = *refusal;
                        (self.execution).announce_refusal(
                            clock::now(),
                            credential,
                            intent,
                            refused,
                        );
                    }
                    ToExecution::FailedLogins => {
                        let now = clock::now();
                        for (credential, intent, refused) in self.services.logins.take() {
                            (self.execution).announce_refusal(now, credential, intent, refused);
                        }
                    }
                    ToExecution::Stop => return,
                }
            }
            // Nor must those who have just got a part of the state.
            hand_off();
            if let Some(is_busy) = load.count_turn(began, requests) {
                self.pool.set_preempts(!is_busy);
            }
            self.execution.observe_log_write(self.log_pace.millis());
            let service = *self.services.service.borrow();
            self.execution
                .set_sends_away(matches!(service, Service::SendsAway(_)));
            let allowance = view.allowance();
            self.execution.set_allowance(allowance);
            self.execution.set_state_limit(view.state_limit());
            if self.services.buffers.take_has_charged() {
                self.observe_connections();
            }
            let is_ready = |(input, _): &(_, _)| matches!(input, ExecutionInput::ComponentReady(_));
            let has_loaded = view.is_loading() && inbox.iter().any(is_ready);
            let inputs = std::iter::from_fn(|| inbox.pop_front());
            let runtime = &mut self.plugins.runtime;
            let mut actions;
            (actions, progress) =
                execution_turn_with_permits(&mut self.execution, runtime, clock::now(), inputs);
            if let Some(observer) = &mut self.observer {
                observer.end_turn(&mut self.execution, began, &mut actions);
            }
            let compiles = |of: &_| matches!(of, ExecutionAction::CompileComponent { .. });
            let has_changed = has_loaded || actions.iter().any(compiles);
            let output = self.sort(actions);
            if has_changed || reviewed.is_none_or(|at| at.elapsed() >= IDLE) {
                reviewed = Some(Instant::now());
                self.services.review_expiries();
                self.observe_connections();
                self.plugins.review(&self.execution, &view);
            }
            for loss in self.execution.take_losses() {
                losses::report(&loss, &self.services, started);
            }
            conditions.review(&self.execution, &self.services, began);
            view.set_turn_due(clock::tick().plus_millis(IDLE.as_millis() as u64));
            view.end_turn(&self.execution);
            if !std::mem::replace(&mut needed_checkpoint, view.needs_checkpoint())
                && needed_checkpoint
            {
                self.checkpoints.wake();
            }
            let count = view.suspended();
            if std::mem::replace(&mut suspended, count) != count {
                bugs::report_suspended(&self.services.problems, count);
            }
            let Some(mut output) = output else {
                return;
            };
            if std::mem::replace(&mut allowed, allowance) != allowance {
                output.consensus.push(ConsensusInput::Allowance(allowance));
            }
            announcements.end_turn(&mut self.execution);
            if !output.is_empty() || reported.elapsed() >= REPORT_DELAY {
                let applied = self.applied.take().map(ConsensusInput::Applied);
                output.consensus.extend(applied);
                reported = Instant::now();
            }
            if !output.is_empty() && self.output.send(output).await.is_err() {
                return;
            }
            self.listeners.end_turn();
        }
    }

    /// Passes the teams' connections to execution, which lists them with the limits for new clients.
    fn observe_connections(&mut self) {
        let buffers = &self.services.buffers;
        for (resource, pool, limit) in [
            (
                "connections",
                buffers.connection_pool(),
                buffers.connections_max(),
            ),
            ("sockets", &self.services.sockets, sockets_max()),
        ] {
            let limit = usable(limit, Urgency::New) as u64;
            self.execution.observe_pool(resource, pool.used(), limit);
        }
    }

    /// If execution is idle, waits for an item or for its timeout.
    async fn wait(&mut self, progress: Progress, is_observing: bool) {
        if matches!(progress, Progress::More) {
            return;
        }
        let idle = match self.applied.is_some() || is_observing {
            true => REPORT_DELAY,
            false => IDLE,
        };
        let due = clock::instant(self.execution.poll_timeout(), idle);
        poll_fn(|cx| match self.input.poll_ready(cx) {
            Poll::Pending => self.timer.poll_until(cx, due),
            ready => ready,
        })
        .await;
    }

    /// Sorts the actions by recipient. Returns none if the state is wrong, because no output may
    /// depend on it.
    fn sort(&mut self, actions: Vec<ExecutionAction>) -> Option<TurnOutput> {
        let (mut output, mut unused) = (TurnOutput::default(), Vec::new());
        for action in actions
            .into_iter()
            .filter_map(|action| self.listeners.route(action))
        {
            match action {
                ExecutionAction::ToPeer { to, message } => output.peers.push((to, message)),
                ExecutionAction::Propose { batch } => {
                    self.services.ensemble.proposed(batch.payload.len());
                    output.consensus.push(ConsensusInput::Propose(batch));
                }
                ExecutionAction::ReadBarrier { context } => {
                    output.consensus.push(ConsensusInput::ReadBarrier(context));
                }
                ExecutionAction::ConfirmLeadership { context } => {
                    output
                        .consensus
                        .push(ConsensusInput::ConfirmLeadership(context));
                }
                ExecutionAction::Applied { index } => self.applied = Some(index),
                ExecutionAction::InstallSnapshot { meta } => self.checkpoints.install(meta),
                ExecutionAction::ExamineComponent {
                    digest,
                    ticket,
                    bytes,
                    limits_code,
                } => {
                    self.plugins
                        .service
                        .submit_examine(digest, ticket, bytes, limits_code);
                }
                ExecutionAction::AskPolicy { id, call } => self.plugins.policies.ask(id, *call),
                ExecutionAction::CompileComponent { digest, bytes } => {
                    match self.execution.user_of(digest) {
                        Some(_) => self.plugins.service.submit_compile(digest, bytes),
                        None => unused.push((digest, bytes)),
                    }
                }
                ExecutionAction::ForgetComponent { digest } => {
                    unused.retain(|(other, _)| *other != digest);
                    self.plugins.service.submit_forget(digest);
                }
                ExecutionAction::GuestLog { mount, line } => {
                    plugins::log(&self.execution, &mount, &line);
                }
                ExecutionAction::Stop { reason } => {
                    self.services
                        .fatal
                        .report(match self.execution.is_outdated() {
                            true => RunError::Outdated { reason },
                            false => RunError::WrongState { reason },
                        });
                    return None;
                }
                ExecutionAction::HashAlarm { peer, index } => tracing::error!(
                    %peer,
                    %index,
                    "the state of a peer differs from this server's: compare the state hashes of all servers with `folkmoot cluster status`"
                ),
                ExecutionAction::ReportBug(bug) => bugs::report(&self.services.problems, &bug),
                ExecutionAction::ToStream { .. }
                | ExecutionAction::CloseStream { .. }
                | ExecutionAction::NodesChanged { .. }
                | ExecutionAction::AccessChanged { .. }
                | ExecutionAction::Resuming { .. }
                | ExecutionAction::ToControl { .. }
                | ExecutionAction::ToAllControls { .. } => panic!("an action was not routed"),
            }
        }
        // An idle compiler begins at once, so those in use must be there first.
        for (digest, bytes) in unused {
            self.plugins.service.submit_unused(digest, bytes);
        }
        Some(output)
    }
}
