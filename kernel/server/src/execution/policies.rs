//! The threads that run policies: one for rebalancers and one for failure detectors, so that a slow
//! plan does not delay a verdict, and one for operators, so that a policy on trial delays neither.
//!
//! No other thread waits for them (rules R37, R43): execution sends a request and continues, and
//! receives the answer as an input. If the queue of a thread is full, the answer is "not ready",
//! immediately.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError};
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld};
use folkmoot_host::{Components, Policies, PolicyLimits};

use crate::error::StartError;
use crate::fatal::Fatal;
use crate::services::{ExecutionQueue, ToExecution};

/// Maximum number of queued requests for each thread. The tables of one request take about 10 MB at
/// 100,000 partitions.
const REQUESTS_MAX: usize = 8;
/// A thread without requests for this long frees the memory of its warm instances, which a server
/// that no longer leads does not need.
const COOL_DOWN: Duration = Duration::from_secs(60);
/// The niceness of the policy threads relative to the others. On a busy machine, a policy that
/// never returns still gets a quarter of a core, so that its 2 s of work end within the 10 s for
/// which execution waits.
const NICE: i32 = 5;

type Request = (PolicyCallId, PolicyCall);

/// The queues of the policy threads. The threads end when this is dropped.
#[derive(Debug)]
pub(crate) struct PolicyThreads {
    rebalancers: Sender<Request>,
    detectors: Sender<Request>,
    /// For previews, checks and comparisons.
    for_operators: Sender<Request>,
    answers: ExecutionQueue,
    stop: Arc<AtomicBool>,
}

impl PolicyThreads {
    /// Starts the threads. They run the compiled `components`, and send their answers to execution.
    pub(crate) fn start(
        components: &Arc<Components>,
        answers: &ExecutionQueue,
        fatal: &Fatal,
    ) -> Result<(Self, Vec<JoinHandle<()>>), StartError> {
        let stop = Arc::new(AtomicBool::new(false));
        let start = |name| {
            let components = Arc::clone(components);
            let mut policies =
                Policies::new(components, PolicyLimits::default(), Arc::clone(&stop));
            let (sender, requests) = crossbeam_channel::bounded(REQUESTS_MAX);
            let answers = answers.clone();
            let handle = fatal.start_thread(name, move || {
                lower_priority();
                serve(&mut policies, &requests, &answers, COOL_DOWN);
            })?;
            Ok::<_, StartError>((sender, handle))
        };
        let (rebalancers, rebalancing) = start("rebalancer")?;
        let (detectors, detecting) = start("failure-detector")?;
        let (for_operators, trying) = start("policy-trial")?;
        let threads = Self {
            rebalancers,
            detectors,
            for_operators,
            answers: answers.clone(),
            stop,
        };
        Ok((threads, vec![rebalancing, detecting, trying]))
    }

    /// Sends a request to a policy. Execution receives the answer.
    pub(crate) fn ask(&self, id: PolicyCallId, call: PolicyCall) {
        let thread = match call.world {
            _ if call.for_operator => &self.for_operators,
            PolicyWorld::Rebalancer => &self.rebalancers,
            PolicyWorld::FailureDetector => &self.detectors,
        };
        match thread.try_send((id, call)) {
            // A thread that has ended has reported the reason, and the server stops.
            Ok(()) | Err(TrySendError::Disconnected(_)) => {}
            Err(TrySendError::Full(_)) => {
                self.answers.send(answer(id, Err(PolicyFailure::NotReady)));
            }
        }
    }
}

impl Drop for PolicyThreads {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs policies: the plugin host, or a test.
trait PolicyRunner {
    /// Returns the answer, and the logged lines.
    fn ask(&mut self, call: PolicyCall) -> (PolicyAnswer, Vec<String>);
    fn discard_instances(&mut self);
}

impl PolicyRunner for Policies {
    fn ask(&mut self, call: PolicyCall) -> (PolicyAnswer, Vec<String>) {
        (Policies::ask(self, call), self.take_lines())
    }

    fn discard_instances(&mut self) {
        Policies::discard_instances(self);
    }
}

/// Answers requests in order until all senders are dropped.
fn serve(
    policies: &mut impl PolicyRunner,
    requests: &Receiver<Request>,
    answers: &ExecutionQueue,
    discard_instances: Duration,
) {
    loop {
        let request = match requests.recv_timeout(discard_instances) {
            Err(RecvTimeoutError::Timeout) => {
                policies.discard_instances();
                requests.recv().ok()
            }
            received => received.ok(),
        };
        let Some((id, call)) = request else {
            return;
        };
        let (result, lines) = policies.ask(call);
        if !lines.is_empty() {
            answers.send(vec![ExecutionInput::PolicyLines(id, lines).into()]);
        }
        answers.send(answer(id, result));
    }
}

fn answer(id: PolicyCallId, answer: PolicyAnswer) -> Vec<ToExecution> {
    vec![ExecutionInput::Policy(id, answer).into()]
}

/// Lowers the priority of the current thread. On Linux, niceness applies to a thread and not, as in
/// POSIX, to the process.
fn lower_priority() {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::debug!("cannot lower the priority of the policy threads: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::ExecutionInbox;

    use folkmoot_core::policy::Table;
    use folkmoot_proto::Digest;

    /// Returns the tables of each request, and drops its sender when it cools down.
    struct Echo(Option<Sender<Request>>);

    impl PolicyRunner for Echo {
        fn ask(&mut self, call: PolicyCall) -> (PolicyAnswer, Vec<String>) {
            (Ok(call.tables.unwrap_or_default()), Vec::new())
        }

        fn discard_instances(&mut self) {
            self.0 = None;
        }
    }

    fn call(world: PolicyWorld, rows: usize) -> PolicyCall {
        PolicyCall {
            world,
            digest: Digest([1; 32]),
            configuration: Vec::new(),
            tables: Some(vec![Table::new("again", rows)]),
            for_operator: false,
            delays_others: false,
            team: None,
        }
    }

    /// Queues without running threads, and the answers that execution receives.
    struct Idle {
        threads: PolicyThreads,
        rebalancers: Receiver<Request>,
        detectors: Receiver<Request>,
        for_operators: Receiver<Request>,
        execution: ExecutionInbox,
    }

    impl Idle {
        fn new() -> Self {
            let (answers, execution) = ExecutionQueue::new();
            let (to_rebalancers, rebalancers) = crossbeam_channel::bounded(REQUESTS_MAX);
            let (to_detectors, detectors) = crossbeam_channel::bounded(REQUESTS_MAX);
            let (to_operators, for_operators) = crossbeam_channel::bounded(REQUESTS_MAX);
            let threads = PolicyThreads {
                rebalancers: to_rebalancers,
                detectors: to_detectors,
                for_operators: to_operators,
                answers,
                stop: Arc::default(),
            };
            Self {
                threads,
                rebalancers,
                detectors,
                for_operators,
                execution,
            }
        }
    }

    /// Returns the answers that execution has received.
    fn answers_to(execution: &ExecutionInbox) -> Vec<(PolicyCallId, PolicyAnswer)> {
        let answer = |input| match input {
            ToExecution::Input(ExecutionInput::Policy(id, answer), None) => (id, answer),
            other => panic!("{other:?}"),
        };
        let received = execution.take();
        received.into_iter().map(answer).collect()
    }

    #[test]
    fn r37_a_request_to_a_full_queue_is_answered_immediately() {
        let idle = Idle::new();
        let ask = |id| {
            let plan = call(PolicyWorld::Rebalancer, 0);
            idle.threads.ask(PolicyCallId(id), plan);
        };
        (0..REQUESTS_MAX as u64).for_each(ask);
        assert_eq!(
            answers_to(&idle.execution),
            [],
            "the queue accepts requests up to its limit"
        );
        ask(99);
        let not_ready = (PolicyCallId(99), Err(PolicyFailure::NotReady));
        assert_eq!(answers_to(&idle.execution), [not_ready]);
    }

    #[test]
    fn r43_plans_do_not_delay_verdicts() {
        let idle = Idle::new();
        for id in 0..2 * REQUESTS_MAX as u64 {
            let plan = call(PolicyWorld::Rebalancer, 0);
            idle.threads.ask(PolicyCallId(id), plan);
        }
        let verdict = call(PolicyWorld::FailureDetector, 0);
        idle.threads.ask(PolicyCallId(100), verdict.clone());
        let received: Vec<_> = idle.detectors.try_iter().collect();
        assert_eq!(received, [(PolicyCallId(100), verdict)]);
        assert_eq!(idle.rebalancers.len(), REQUESTS_MAX);
    }

    #[test]
    fn a_policy_on_trial_delays_neither_plans_nor_verdicts() {
        let idle = Idle::new();
        for world in [PolicyWorld::Rebalancer, PolicyWorld::FailureDetector] {
            let trial = PolicyCall {
                for_operator: true,
                ..call(world, 0)
            };
            idle.threads.ask(PolicyCallId(1), trial);
        }
        assert_eq!(idle.for_operators.len(), 2);
        assert!(idle.rebalancers.is_empty() && idle.detectors.is_empty());
    }

    #[test]
    fn answers_have_the_order_of_the_requests() {
        let idle = Idle::new();
        for (id, rows) in [(1, 1), (2, 2), (3, 3)] {
            let plan = call(PolicyWorld::Rebalancer, rows);
            idle.threads.ask(PolicyCallId(id), plan);
        }
        let answers = idle.threads.answers.clone();
        drop(idle.threads);
        serve(&mut Echo(None), &idle.rebalancers, &answers, COOL_DOWN);
        let answer = |id, rows| (PolicyCallId(id), Ok(vec![Table::new("again", rows)]));
        assert_eq!(
            answers_to(&idle.execution),
            [answer(1, 1), answer(2, 2), answer(3, 3)]
        );
    }

    #[test]
    fn an_idle_thread_frees_its_memory() {
        let (sender, requests) = crossbeam_channel::bounded(1);
        let (answers, _execution) = ExecutionQueue::new();
        // `serve` returns when all senders are dropped; the only one is dropped by the cool-down.
        let mut policies = Echo(Some(sender));
        serve(&mut policies, &requests, &answers, Duration::from_millis(1));
        assert!(policies.0.is_none());
    }

    /// A server that stops does not wait for running policies.
    #[test]
    fn the_threads_end_when_their_queues_are_dropped() {
        let idle = Idle::new();
        let stop = Arc::clone(&idle.threads.stop);
        drop(idle.threads);
        assert!(stop.load(Ordering::Relaxed));
        assert!(idle.rebalancers.recv().is_err());
        assert!(idle.detectors.recv().is_err());
    }
}
