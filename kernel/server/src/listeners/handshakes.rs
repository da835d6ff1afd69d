//! The order and the pace of a listener's handshakes, and the limits on its new connections.
//!
//! A handshake costs as much as many requests, and all clients of a failed server arrive at once.
//! So handshakes wait here for their turn, and those that wait too long are refused, which is cheap.

mod queue;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::Team;
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use self::queue::{PROBLEM_LASTS, Queue};
use crate::buffers::Account;
use crate::lock::lock;
use crate::problems::ProblemKind;
use crate::services::{QueueShare, Services};
use crate::shares::{BeyondShare, ConnectionPermits, PoolPermit, usable};
use crate::transport::tcp::{OTHER_FILES, files};

/// The connections beyond the server's limit that operators may have.
const OPERATORS_MAX: usize = 64;

/// Returns the number of connections from which one of this urgency is refused. New clients leave an
/// eighth to those of a server that fails.
fn limit(urgency: Urgency, connections_max: usize) -> usize {
    match urgency {
        Urgency::Operator => connections_max + OPERATORS_MAX,
        _ => usable(connections_max, urgency),
    }
}

/// The handshakes of a listener's clients.
#[derive(Debug)]
pub struct Handshakes {
    /// The listener's clients, as messages name them.
    clients: &'static str,
    queue: Mutex<Queue<oneshot::Sender<()>>>,
    pushed: Notify,
    /// The last time of each reason for a refusal, while the server reports it.
    refusals: Mutex<BTreeMap<&'static str, Instant>>,
    services: Arc<Services>,
}

/// The permission to begin a handshake.
pub(super) struct HandshakePermit<'a>(&'a Handshakes);

impl HandshakePermit<'_> {
    /// Calls the function that answers the client's first packet, and measures it.
    pub(super) fn answer<T>(self, answer: impl FnOnce() -> T) -> T {
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let (before, answered) = (used(), answer());
        let time = used().saturating_sub(before);
        lock(&self.0.queue).answered(time);
        answered
    }
}

impl Handshakes {
    pub(super) fn new(clients: &'static str, threads: u32, services: Arc<Services>) -> Self {
        Self {
            clients,
            queue: Mutex::new(Queue::new(threads, Instant::now())),
            pushed: Notify::new(),
            refusals: Mutex::default(),
            services,
        }
    }

    /// Returns those of native clients, among which only earlier releases send no mark.
    pub(super) fn native(threads: u32, services: Arc<Services>) -> Self {
        let this = Self::new("native clients", threads, services);
        lock(&this.queue).has_old_clients = true;
        this
    }

    /// Waits for the turn of a handshake. Returns none if the caller must refuse it.
    pub(super) async fn turn(&self, urgency: Urgency) -> Option<HandshakePermit<'_>> {
        let (turn, given) = oneshot::channel();
        lock(&self.queue).push(urgency, turn, Instant::now());
        self.pushed.notify_one();
        let has_time = given.await.is_ok();
        self.decide(urgency, has_time)
    }

    /// Does the same, but refuses the handshake at once if others wait already.
    pub(super) async fn turn_if_idle(&self, urgency: Urgency) -> Option<HandshakePermit<'_>> {
        if lock(&self.queue).due().is_some() {
            return self.decide(urgency, false);
        }
        self.turn(urgency).await
    }

    /// Counts a handshake, and reports its refusal.
    fn decide(&self, urgency: Urgency, has_time: bool) -> Option<HandshakePermit<'_>> {
        let has_room = self.has_room_for(urgency);
        if let Some(metrics) = &self.services.metrics {
            let mut figures = metrics.figures();
            let counts = match has_time && has_room {
                true => &mut figures.handshakes,
                false => &mut figures.refused_handshakes,
            };
            if let Some(count) = counts.get_mut(urgency as usize) {
                *count += 1;
            }
        }
        if has_room && !has_time && lock(&self.queue).refused(Instant::now()) {
            self.refused(
                "more connect than it has time for: they try again, and if this lasts, \
                 let clients keep their connections, or add processors or observers",
            );
        }
        (has_room && has_time).then_some(HandshakePermit(self))
    }

    /// Answers the first message of a client that has no mark of urgency, in its turn.
    ///
    /// # Errors
    ///
    /// The handshake fails, or the server has no time or no memory for it.
    pub async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        tls: Arc<rustls::ServerConfig>,
    ) -> io::Result<TlsStream<S>> {
        let first = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
        let turn = self.turn(Urgency::Unknown).await;
        let turn = turn.ok_or(io::ErrorKind::ConnectionRefused)?;
        turn.answer(|| first.into_stream(tls)).await
    }

    /// Returns whether the server has the memory for a connection without a handshake.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.has_room_for(Urgency::Unknown)
    }

    fn has_room_for(&self, urgency: Urgency) -> bool {
        let buffers = &self.services.buffers;
        let has_room = buffers.connections() < limit(urgency, buffers.connections_max());
        if !has_room {
            self.refused("it has as many connections as it can hold: add memory or observers");
        }
        has_room
    }

    /// Counts a new connection over TCP. Returns none if the clients of all listeners have their share
    /// of the open files. Under an access document, each address has a share of these too.
    #[must_use]
    pub fn count_socket(&self, from: IpAddr) -> Option<PoolPermit> {
        let limit = files(|files| files - OTHER_FILES.min(files / 4));
        let team = self.services.view.gate().access().map(|_| Team::at(from));
        let counted = self.services.sockets.take(team.as_ref(), limit);
        if counted.is_none() {
            self.refused(
                "it needs its other open files: \
                 raise the limit, with LimitNOFILE or ulimit -n",
            );
        }
        counted
    }

    /// Charges a connection to the team of its client (rule R55).
    pub(super) fn assign(
        &self,
        team: Team,
        urgency: Urgency,
        connection_permits: &ConnectionPermits,
        account: &Account,
    ) -> Result<QueueShare, BeyondShare> {
        let assigned = connection_permits.assign(&team, urgency);
        assigned
            .and_then(|()| account.assign(&team, urgency))
            .inspect_err(|_| self.refused_team())?;
        Ok(self.services.queue.team_queue(team))
    }

    /// Reports that a team has its share of the connections.
    pub fn refused_team(&self) {
        self.refused(
            "a team has its share of the connections: find it in the log, or add observers",
        );
    }

    /// Reports a refusal, if it is the first of a series with this reason and its remedy.
    pub fn refused(&self, reason: &'static str) {
        if lock(&self.refusals)
            .insert(reason, Instant::now())
            .is_none()
        {
            let message = self.message(reason);
            tracing::warn!("{message}");
            let problems = &self.services.problems;
            problems.begin(ProblemKind::Connections, &message, &message);
            // `run` ends the problem, and has no timer while there is none.
            self.pushed.notify_one();
        }
    }

    fn message(&self, reason: &str) -> String {
        format!(
            "this server refuses some {}, because {reason}",
            self.clients
        )
    }

    /// Gives out the turns, until the task is aborted. It must run on the threads of the handshakes.
    pub async fn run(&self) {
        self.run_behind(tokio::task::yield_now).await;
    }

    /// Does the same. Between two handshakes, it waits for the pending work of the `established`
    /// connections. If their heartbeats were late, their clients would connect again.
    pub(super) async fn run_behind<F: Future<Output = ()>>(&self, established: impl Fn() -> F) {
        loop {
            let (now, next, due) = {
                let (mut queue, now) = (lock(&self.queue), Instant::now());
                (now, queue.pop(now), queue.due())
            };
            self.end_problems(now);
            if let Some(turn) = next {
                // This fails only if a client over TCP has run out of time.
                let _ = turn.send(());
                established().await;
            } else if let Some(due) = due {
                tokio::time::sleep_until(due).await;
            } else if lock(&self.refusals).is_empty() {
                self.pushed.notified().await;
            } else {
                let _ = timeout_at(now + PROBLEM_LASTS / 10, self.pushed.notified()).await;
            }
        }
    }

    fn end_problems(&self, now: Instant) {
        let mut refusals = lock(&self.refusals);
        let had_refused = !refusals.is_empty();
        for (reason, _) in refusals.extract_if(.., |_, at| *at + PROBLEM_LASTS <= now) {
            let problems = &self.services.problems;
            problems.end(ProblemKind::Connections, &self.message(reason));
        }
        if had_refused && refusals.is_empty() {
            tracing::info!("this server takes all {} again", self.clients);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::queue::OVERLOAD_LASTS;
    use super::*;

    #[tokio::test]
    async fn a_full_server_refuses_new_clients_first_and_operators_last() {
        let services = Arc::new(Services::idle().0);
        services.buffers.set_connections_max(8);
        let handshakes = Arc::new(Handshakes::new("clients", 1, services.clone()));
        let mut accounts = Vec::new();
        for (open, admitted) in [(6, 4), (7, 3), (8, 1), (8 + OPERATORS_MAX, 0)] {
            accounts.resize_with(open, || services.buffers.account());
            for (rank, urgency) in Urgency::ALL.into_iter().enumerate() {
                let mut turn = std::pin::pin!(handshakes.turn(urgency));
                assert!(turn.as_mut().now_or_never().is_none());
                let waiting = lock(&handshakes.queue).waiting.remove(&urgency).unwrap();
                waiting
                    .into_iter()
                    .for_each(|(_, turn)| turn.send(()).unwrap());
                assert_eq!(turn.await.is_some(), rank < admitted, "{open} {urgency:?}");
            }
        }
        assert!(services.problems.list()[0].message.contains("add memory"));
    }

    #[test]
    fn a_lack_of_time_is_a_problem_only_if_it_lasts() {
        let services = Arc::new(Services::idle().0);
        let handshakes = Handshakes::new("clients", 1, services.clone());
        assert!(handshakes.decide(Urgency::New, false).is_none());
        assert!(services.problems.list().is_empty());
        let now = Instant::now();
        lock(&handshakes.queue).overload = Some((now - OVERLOAD_LASTS, now + OVERLOAD_LASTS));
        assert!(handshakes.decide(Urgency::New, false).is_none());
        assert!(services.problems.list()[0].message.contains("processors"));

        let began = Instant::now();
        let mut queue = Queue::<()>::new(1, began);
        let has_lasted = |second: &u64| queue.refused(began + Duration::from_secs(*second));
        let seconds = [0, 1, 2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 21, 31].into_iter();
        assert_eq!(Vec::from_iter(seconds.filter(has_lasted)), [11, 12, 21]);
    }

    #[test]
    fn each_reason_for_refusals_is_reported_for_as_long_as_it_lasts() {
        let services = Arc::new(Services::idle().0);
        let handshakes = Handshakes::new("HTTP clients", 1, services.clone());
        let reported = || services.problems.list().remove(0);
        handshakes.refused("of time");
        handshakes.refused("of memory");
        let later = Instant::now() + PROBLEM_LASTS;
        lock(&handshakes.refusals).insert("of memory", later);
        handshakes.end_problems(later);
        let expected = "this server refuses some HTTP clients, because of memory";
        assert_eq!(reported().message, expected);
        assert!(services.problems.end(ProblemKind::Connections, expected));
        let ended = handshakes.message("of time");
        assert!(!services.problems.end(ProblemKind::Connections, &ended));
    }

    #[tokio::test]
    async fn a_handshake_that_must_not_queue_is_refused_only_behind_another() {
        let handshakes = Handshakes::new("clients", 1, Arc::new(Services::idle().0));
        let mut first = std::pin::pin!(handshakes.turn_if_idle(Urgency::Unknown));
        assert!(first.as_mut().now_or_never().is_none(), "it waits");
        let second = handshakes.turn_if_idle(Urgency::Unknown).now_or_never();
        assert!(matches!(second, Some(None)));
    }
}
