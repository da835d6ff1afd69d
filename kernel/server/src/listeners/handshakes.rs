//! Decides which new connections of a listener the server has time and room for.
//!
//! A handshake costs as much as many requests, and all clients of a failed server arrive at once. If their
//! handshakes delayed the heartbeats of other clients, those would reconnect too, and the overload would
//! feed itself. So a new connection must pass these limits, and is otherwise refused, which is cheap:
//!
//! 1. Over TCP, it needs an open file: [`Handshakes::count_socket`].
//! 2. Its handshake waits in the [`queue`] for its *turn*, the permission to begin: [`Handshakes::turn`].
//!    The order follows its *urgency*, which a *mark* in the client's first packet states.
//! 3. It needs *room*: the server's memory limits the connections of all listeners together.
//! 4. Once the client has proved its identity, its team must be within its *share* of the connections:
//!    [`Handshakes::assign`].
//!
//! Each reason for refusals is a *problem* of the server while the refusals continue. The server logs it
//! once, and shows it in its status with the remedy. One remedy is to add *observers*: servers that serve
//! clients, but do not vote.

mod overload;
mod queue;
#[cfg(test)]
mod tls_tests;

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

use self::overload::{Overload, PROBLEM_LASTS};
use self::queue::Queue;
use crate::buffers::Account;
use crate::lock::lock;
use crate::problems::ProblemKind;
use crate::services::{QueueShare, Services};
use crate::shares::{BeyondShare, ConnectionPermits, PoolPermit, usable};
use crate::tls::foreign::ForeignTls;
use crate::transport::tcp::sockets_max;

/// The connections beyond the server's limit that operators may have.
const OPERATORS_MAX: usize = 64;
/// The handshakes without a mark that may wait at a crowded listener of HTTPS. Without any, it would refuse
/// clients that merely arrive together.
const CROWDED_WAITING_MAX: usize = 16;

/// Returns the number of open connections at which the server refuses a further one of this urgency.
fn connection_limit(urgency: Urgency, connections_max: usize) -> usize {
    match urgency {
        // An operator must be able to ask a full server for its status.
        Urgency::Operator => connections_max + OPERATORS_MAX,
        // New clients leave an eighth free, so that the sessions of a server that fails can resume here.
        _ => usable(connections_max, urgency),
    }
}

/// The handshakes of a listener's clients. They get turns only while a task runs [`Handshakes::run`].
#[derive(Debug)]
pub struct Handshakes {
    /// The listener's clients, as messages name them.
    clients: &'static str,
    /// The waiting handshakes. Sending gives one its turn, and dropping the sender refuses it.
    queue: Mutex<Queue<oneshot::Sender<()>>>,
    overload: Mutex<Overload>,
    /// Wakes the task that gives out the turns, when a handshake arrives or a problem begins.
    wake: Notify,
    /// The reasons that are problems at present, each with the time of its last refusal.
    refusals: Mutex<BTreeMap<(ProblemKind, &'static str), Instant>>,
    services: Arc<Services>,
}

/// The permission to begin a handshake.
pub(super) struct HandshakePermit<'a>(&'a Handshakes);

impl HandshakePermit<'_> {
    /// Calls the function that answers the client's first packet. The queue estimates the cost of later
    /// handshakes from the time that it takes.
    pub(super) fn answer<T>(self, answer: impl FnOnce() -> T) -> T {
        // This is the thread's processor time, so a pause of the thread does not count as work.
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let before = used();
        let answered = answer();
        let time = used().saturating_sub(before);
        lock(&self.0.queue).answered(time);
        answered
    }
}

impl Handshakes {
    /// Creates the handshakes of a listener with this number of threads. Messages call its clients
    /// `clients`.
    pub(super) fn new(clients: &'static str, threads: u32, services: Arc<Services>) -> Self {
        Self {
            clients,
            queue: Mutex::new(Queue::new(threads, Instant::now())),
            overload: Mutex::default(),
            wake: Notify::new(),
            refusals: Mutex::default(),
            services,
        }
    }

    /// Creates the handshakes of the listener for native clients. Among these, only release 0.1.0 sends
    /// no mark. Its clients make an overload worse while they wait, so the queue has special rules for
    /// them.
    pub(super) fn native(threads: u32, services: Arc<Services>) -> Self {
        let this = Self::new("native clients", threads, services);
        lock(&this.queue).is_native = true;
        this
    }

    /// Waits for the turn of a handshake whose first packet has arrived. Returns none if the caller must
    /// refuse it, because it has waited too long or the server has no room.
    pub(super) async fn turn(&self, urgency: Urgency) -> Option<HandshakePermit<'_>> {
        let (turn, given) = oneshot::channel();
        lock(&self.queue).push(urgency, turn, Instant::now());
        self.wake.notify_one();
        let has_time = given.await.is_ok();
        self.decide(urgency, has_time)
    }

    /// Does the same as [`Handshakes::turn`], but refuses the handshake immediately if others wait.
    ///
    /// The TCP port limits its unfinished connections, and a waiting handshake is one of these. When few
    /// are left, the port calls this for the less urgent clients. They would otherwise take all, and keep
    /// out operators and sessions that resume.
    pub(super) async fn turn_if_idle(&self, urgency: Urgency) -> Option<HandshakePermit<'_>> {
        let others_wait = lock(&self.queue).due().is_some();
        if others_wait {
            return self.decide(urgency, false);
        }
        self.turn(urgency).await
    }

    /// Decides on a handshake that has stopped waiting, and counts it in the metrics. `has_time` is
    /// whether it has got a turn. It also needs room at this moment. This reserves none, so concurrent
    /// handshakes can exceed the limit.
    fn decide(&self, urgency: Urgency, has_time: bool) -> Option<HandshakePermit<'_>> {
        let has_room = self.has_room_for(urgency);
        let is_admitted = has_time && has_room;
        if let Some(metrics) = &self.services.metrics {
            let mut figures = metrics.figures();
            let counts = match is_admitted {
                true => &mut figures.handshakes,
                false => &mut figures.refused_handshakes,
            };
            // Both arrays have one counter for each urgency.
            if let Some(count) = counts.get_mut(urgency as usize) {
                *count += 1;
            }
        }
        // A full server has reported its lack of memory already. More processors would not help it.
        let lacks_only_time = has_room && !has_time;
        // A short lack of time is normal after a start, or after the failure of another server. So
        // `Overload::refused` records the refusal, and returns true only once refusals have lasted a while.
        if lacks_only_time && lock(&self.overload).refused(Instant::now()) {
            self.refused(
                "more connect than it has time for: they try again, and if this lasts, \
                 let clients keep their connections, or add processors or observers",
            );
        }
        is_admitted.then_some(HandshakePermit(self))
    }

    /// Makes the TLS handshake with a client of HTTPS or of the ZooKeeper gateway. It reads the first
    /// message before it asks for a turn, so a silent client uses none.
    ///
    /// If the listener `is_crowded`, only a few clients without a mark may wait. Their waiting would otherwise
    /// take its last connections, and it would close that of a session before it sees the mark. Admitted
    /// clients can still take them, because those without a mark can have sessions too.
    ///
    /// # Errors
    ///
    /// The handshake fails, or the server has no time or no memory for it.
    pub async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        tls: &ForeignTls,
        is_crowded: bool,
    ) -> io::Result<TlsStream<S>> {
        let first = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
        let hello = first.client_hello();
        // A client of these listeners cannot claim the connections that are kept for operators.
        let urgency = match Urgency::find(hello.alpn().into_iter().flatten()) {
            Urgency::Resuming => Urgency::Resuming,
            Urgency::Operator | Urgency::Unknown | Urgency::New => Urgency::Unknown,
        };
        let tls = tls.for_client(&hello);
        let must_not_wait = is_crowded
            && urgency == Urgency::Unknown
            && lock(&self.queue).count(urgency) >= CROWDED_WAITING_MAX;
        let permit = match must_not_wait {
            true => self.decide(urgency, false),
            false => self.turn(urgency).await,
        };
        let permit = permit.ok_or(io::ErrorKind::ConnectionRefused)?;
        permit.answer(|| first.into_stream(tls)).await
    }

    /// Returns whether the server has the memory for a connection without TLS, which needs no turn. If
    /// not, this reports the problem, and the caller must close the connection.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.has_room_for(Urgency::Unknown)
    }

    /// Returns whether the server has the memory for another connection of this urgency. If not, this
    /// reports the problem.
    fn has_room_for(&self, urgency: Urgency) -> bool {
        let buffers = &self.services.buffers;
        let has_room = buffers.connections() < connection_limit(urgency, buffers.connections_max());
        if !has_room {
            self.refused("it has as many connections as it can hold: add memory or observers");
        }
        has_room
    }

    /// Counts a new connection over TCP as an open file, until the permit is dropped. Returns none if the
    /// caller must close it, because clients or this address have all the files that they may have.
    #[must_use]
    pub fn count_socket(&self, from: IpAddr) -> Option<PoolPermit> {
        // Teams have shares only if the cluster has an *access document*, which defines its roles. Until the
        // client proves its identity, its address counts as its team, or one host could take all files. A team
        // gets three quarters of what the others leave, so a higher limit also helps an address at its share.
        let team = self.services.view.gate().access().map(|_| Team::at(from));
        let permit = self.services.sockets.take(team.as_ref(), sockets_max());
        if permit.is_none() {
            self.refused(
                "it needs its other open files: \
                 raise the limit, with LimitNOFILE or ulimit -n",
            );
        }
        permit
    }

    /// Charges a connection to the team of its client, once that has proved its identity (rule R55). The
    /// permits stand for its socket, and the account for its memory. Returns the team's part of the queue
    /// of execution, through which the connection must send its frames.
    ///
    /// # Errors
    ///
    /// The team has its share of the sockets or of the connections. The caller must refuse the client.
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

    /// Reports that a client was refused because its team has its share of the connections.
    pub fn refused_team(&self) {
        self.report(
            ProblemKind::ConnectionShare,
            "a team has its share of the connections: find it in the log, or add observers",
        );
    }

    /// Reports that a client was refused. `reason` includes the remedy. Its first refusal begins a
    /// problem, and further ones only prolong that, so that they do not flood the log.
    pub fn refused(&self, reason: &'static str) {
        self.report(ProblemKind::Connections, reason);
    }

    fn report(&self, kind: ProblemKind, reason: &'static str) {
        let previous = lock(&self.refusals).insert((kind, reason), Instant::now());
        if previous.is_none() {
            let message = self.message(reason);
            tracing::warn!("{message}");
            let problems = &self.services.problems;
            problems.begin(kind, &message, &message);
            // `run` ends the problem later. It sets no timer while there is none, so without this wake-up
            // the problem would stay until the next handshake.
            self.wake.notify_one();
        }
    }

    /// Returns the text of the problem for a reason. The text also identifies the problem, so each reason
    /// of each listener begins and ends by itself, and none hides another.
    fn message(&self, reason: &str) -> String {
        format!(
            "this server refuses some {}, because {reason}",
            self.clients
        )
    }

    /// Gives out the turns and ends the problems, until the task is aborted. It must run on the threads of
    /// the handshakes, because it yields to their other tasks after each turn.
    pub async fn run(&self) {
        self.run_behind(tokio::task::yield_now).await;
    }

    /// Does the same as [`Handshakes::run`], for a listener on which one yield does not suffice. After
    /// each turn, it awaits `established`, which must let the established connections do their pending
    /// work. If their heartbeats were late, their clients would connect again.
    pub(super) async fn run_behind<F: Future<Output = ()>>(&self, established: impl Fn() -> F) {
        loop {
            let now;
            let next;
            let due;
            // The lock must be released before the task waits.
            {
                let mut queue = lock(&self.queue);
                now = Instant::now();
                next = queue.pop(now);
                due = queue.due();
            }
            self.end_problems(now);
            if let Some(turn) = next {
                // This fails only if a client over TCP has run out of time, and no longer waits.
                let _ = turn.send(());
                established().await;
            } else if let Some(due) = due {
                // Handshakes wait for their share of the time. A new arrival could not begin earlier.
                tokio::time::sleep_until(due).await;
            } else if lock(&self.refusals).is_empty() {
                // An idle server sets no timer.
                self.wake.notified().await;
            } else {
                // A problem must end even if no further client arrives.
                let _ = timeout_at(now + PROBLEM_LASTS / 10, self.wake.notified()).await;
            }
        }
    }

    /// Ends the problem of each reason that has had no refusal for [`PROBLEM_LASTS`]. The log gets one
    /// line when the last problem ends.
    fn end_problems(&self, now: Instant) {
        let mut refusals = lock(&self.refusals);
        let had_problems = !refusals.is_empty();
        for ((kind, reason), _) in refusals.extract_if(.., |_, last| *last + PROBLEM_LASTS <= now) {
            let problems = &self.services.problems;
            problems.end(kind, &self.message(reason));
        }
        if had_problems && refusals.is_empty() {
            tracing::info!("this server takes all {} again", self.clients);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::overload::{OVERLOAD_LASTS, Refusals};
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
                    .for_each(|one| one.handshake.send(()).unwrap());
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
        lock(&handshakes.overload).0 = Some(Refusals {
            first: now - OVERLOAD_LASTS,
            last: now + OVERLOAD_LASTS,
        });
        assert!(handshakes.decide(Urgency::New, false).is_none());
        assert!(services.problems.list()[0].message.contains("processors"));
    }

    #[test]
    fn each_reason_for_refusals_is_reported_for_as_long_as_it_lasts() {
        let services = Arc::new(Services::idle().0);
        let handshakes = Handshakes::new("HTTP clients", 1, services.clone());
        let reported = || services.problems.list().remove(0);
        handshakes.refused("of time");
        handshakes.refused("of memory");
        let later = Instant::now() + PROBLEM_LASTS;
        lock(&handshakes.refusals).insert((ProblemKind::Connections, "of memory"), later);
        handshakes.end_problems(later);
        let expected = "this server refuses some HTTP clients, because of memory";
        assert_eq!(reported().message, expected);
        assert!(services.problems.end(ProblemKind::Connections, expected));
        let ended = handshakes.message("of time");
        assert!(!services.problems.end(ProblemKind::Connections, &ended));
    }

    #[test]
    fn a_team_at_its_share_is_not_a_problem_of_the_server() {
        let services = Arc::new(Services::idle().0);
        Handshakes::new("clients", 1, services.clone()).refused_team();
        assert_eq!(services.problems.list()[0].code, "connection-share");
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
