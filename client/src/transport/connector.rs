//! Finds a server that can be reached, and keeps the connection that a client's sessions share.

use std::sync::{Arc, Weak};
use std::time::Duration;

use folkmoot_io::names::Names;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::{ClusterId, ServerId};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::ClientConfig;
use crate::error::{ConfigError, LinkError, Unreachable};
use crate::transport::dialler::{ATTEMPT_TIMEOUT, Dialler, first_of};
use crate::transport::endpoints::{check_endpoint, check_not_only_urls};
use crate::transport::fallback::TURNS;
use crate::transport::handshakes::Ticket;
use crate::transport::link::{Greeted, Link, Report};
use crate::transport::patience::{Patience, jitter, limit, pause_after};
use crate::transport::renewal::Renewal;
use crate::transport::silence::Silence;
use crate::transport::sockets::Sockets;
use crate::transport::wire::{CLOSE_TIMEOUT, CLOSED, Transport, Wire, failed};

/// The mean time until a client tries to return to its home, in session timeouts.
const RETURN_TIMEOUTS: u32 = 4;
/// The longest session timeout that counts for this.
const RETURN_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A client that has left its home again within this time and a timeout waits twice as long before its next return, up
/// to a factor: the home can have a fault that only a session meets.
const HOME_PROVED: Duration = Duration::from_secs(10);
const RETURN_FACTOR_MAX: u32 = 64;
/// The time after which a failed round no longer lengthens the pauses.
const FAILURE_LASTS: Duration = Duration::from_secs(5);
/// The longest wait of a first connection behind the other clients of this process.
const QUEUE_MAX: Duration = Duration::from_secs(60);

/// Creates the connection that the sessions of a client share.
pub(crate) struct Connector {
    config: ClientConfig,
    renewal: Arc<Renewal>,
    names: Names,
    sockets: Arc<Sockets>,
    patience: Arc<Patience>,
    /// The configured endpoint at which the client begins, and to which it returns. Each client draws
    /// its own, which spreads them over the servers.
    home: String,
    /// Becomes true when the client closes. Each connection over TCP has a receiver.
    closing: watch::Sender<bool>,
    /// The shared connection, for callers that must not wait for `state`.
    shared: watch::Sender<Weak<Link>>,
    /// When the client has last left a server that reported an outage.
    looked: watch::Sender<Option<Instant>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    current: Option<Arc<Link>>,
    cluster: Option<ClusterId>,
    /// The servers that the cluster has reported.
    learned: Vec<(ServerId, String)>,
    generation: u64,
    /// The endpoint at which the next round of attempts starts.
    turn: usize,
    /// The endpoint of the last connection, if that was over TCP. It may be a forwarded port, behind
    /// which no reported address is reachable.
    forwarded: Option<String>,
    /// The last round of attempts, if it has failed.
    failure: Option<Failure>,
    /// The time of the last return to the home, and the factor of the wait before it.
    returned: Option<(Instant, u32)>,
}

struct Failure {
    error: Unreachable,
    urgency: Urgency,
    at: Instant,
    /// The rounds that have failed in a row, and the time of the next one.
    count: u32,
    retry_at: Instant,
}

/// Maximum number of servers that a client remembers.
const LEARNED_MAX: usize = 64;

impl State {
    /// Returns whether the shared connection has this generation.
    fn is_at(&self, generation: u64) -> bool {
        (self.current.as_ref()).is_some_and(|link| link.generation == generation)
    }

    /// Remembers the servers that the cluster has reported. Earlier ones stay behind them: a server
    /// that was removed long ago can report only servers that no longer exist.
    fn learn(&mut self, mut servers: Vec<(ServerId, String)>) {
        let earlier = core::mem::take(&mut self.learned).into_iter();
        let earlier: Vec<_> = earlier.filter(|server| !servers.contains(server)).collect();
        servers.extend(earlier);
        servers.truncate(LEARNED_MAX);
        self.learned = servers;
    }
}

impl Connector {
    pub(crate) fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        if config.endpoints.is_empty() {
            return Err(ConfigError::NoEndpoints);
        }
        for endpoint in &config.endpoints {
            check_endpoint(endpoint)?;
        }
        check_not_only_urls(&config.endpoints)?;
        let renewal = Arc::new(Renewal::new(&config)?);
        Ok(Self::with_renewal(config, renewal))
    }

    /// Returns a connector with the same endpoints and credentials, which knows no cluster yet.
    pub(crate) fn successor(&self) -> Self {
        Self::with_renewal(self.config.clone(), self.renewal.clone())
    }

    fn with_renewal(config: ClientConfig, renewal: Arc<Renewal>) -> Self {
        let first = secure_u64() as usize % config.endpoints.len();
        let state = Mutex::new(State {
            turn: first,
            ..State::default()
        });
        Self {
            home: config.endpoints.get(first).cloned().unwrap_or_default(),
            patience: Arc::new(Patience::new(config.session_timeout)),
            config,
            renewal,
            names: Names::default(),
            sockets: Arc::default(),
            closing: watch::Sender::new(false),
            shared: watch::Sender::default(),
            looked: watch::Sender::default(),
            state,
        }
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Returns the transport of the shared connection, if that is open.
    pub(crate) fn transport(&self) -> Option<Transport> {
        let link = self.shared.borrow().upgrade()?;
        link.transport().filter(|_| !link.is_closed())
    }

    /// Returns the shared connection. If that is closed, or has the generation `avoid`, it connects
    /// again, preferably to another server. An open connection stays until there is a new one.
    pub(crate) async fn link(
        self: &Arc<Self>,
        avoid: Option<u64>,
        urgency: Urgency,
    ) -> Result<Arc<Link>, Unreachable> {
        let avoid = self.wait_out_outage(avoid).await;
        let asked = Instant::now();
        let mut state = self.state.lock().await;
        if let Some(current) = &state.current
            && !current.is_closed()
            && Some(current.generation) != avoid
        {
            return Ok(Arc::clone(current));
        }
        // All sessions that wait share one round, unless it was less urgent.
        if let Some(failure) = state
            .failure
            .as_ref()
            .filter(|last| last.at > asked && last.urgency <= urgency)
        {
            return Err(failure.error.clone());
        }
        let connected = self.round(&mut state, urgency).await?;
        connected.log();
        Ok(self.adopt(&mut state, connected))
    }

    /// Returns the generation that is still to be avoided. While no server can serve, all clients would
    /// go from one to the next. The server can be wrong, so the first wait ends within the lease.
    async fn wait_out_outage(&self, avoid: Option<u64>) -> Option<u64> {
        let shared = self.shared.borrow().upgrade();
        let Some(link) = shared.filter(|link| Some(link.generation) == avoid) else {
            return avoid;
        };
        let timeout = self.config.session_timeout;
        let has_looked = self
            .looked
            .borrow()
            .is_some_and(|at| at.elapsed() < timeout);
        let limit = jitter(if has_looked { timeout } else { timeout / 5 });
        match tokio::time::timeout(limit, link.outlasts_outage()).await {
            Ok(true) => None,
            Ok(false) => avoid,
            Err(_) => {
                self.looked.send_replace(Some(Instant::now()));
                avoid
            }
        }
    }

    /// Tries each endpoint once, after a pause if the last round has failed.
    async fn round(&self, state: &mut State, urgency: Urgency) -> Result<Connected, Unreachable> {
        state
            .failure
            .take_if(|last| last.at.elapsed() > FAILURE_LASTS);
        if let Some(failure) = &state.failure {
            sleep_until(failure.retry_at).await;
        }
        let order = self.next_order(state);
        state.current.take_if(|link| link.is_closed());
        let keep = |greeted| std::future::ready(Ok(greeted));
        let connected = self
            .race(order, state.cluster, self.dialler(urgency), keep)
            .await;
        let count = state.failure.as_ref().map_or(0, |last| last.count);
        let (count, at) = (count.saturating_add(1), Instant::now());
        state.failure = connected.as_ref().err().map(|error| Failure {
            error: error.clone(),
            urgency,
            at,
            count,
            retry_at: at + pause_after(count),
        });
        connected
    }

    /// Makes a new connection the shared one.
    fn adopt(self: &Arc<Self>, state: &mut State, connected: Connected) -> Arc<Link> {
        let Connected { endpoint, greeted } = connected;
        state.cluster = Some(greeted.welcome.cluster);
        state.generation += 1;
        if self.config.learn_servers {
            state.learn(greeted.welcome.servers.clone());
        }
        // The name server may be gone by the time at which the other servers are needed.
        for other in self
            .known(state)
            .into_iter()
            .filter(|known| *known != endpoint)
        {
            let names = self.names.clone();
            tokio::spawn(async move { names.look_up(&other).await });
        }
        let is_tcp = greeted.wire.transport() == Some(Transport::Tcp);
        state.forwarded = is_tcp.then(|| endpoint.clone());
        let (is_away, server) = (endpoint != self.home, greeted.welcome.server);
        let link = Arc::new(Link::start(state.generation, endpoint, greeted));
        self.shared.send_replace(Arc::downgrade(&link));
        let (patience, refusals) = (self.patience.clone(), self.sockets.refusals.clone());
        let silence = link.silence(patience, refusals, self.config.session_timeout);
        let unfit = link.unfit.clone();
        let (connector, generation) = (Arc::downgrade(self), state.generation);
        tokio::spawn(async move {
            // In a box, because most clients never need its memory.
            let from = (generation, server, &silence.wire);
            let returning = async { Box::pin(Self::return_home(&connector, from)).await };
            tokio::select! {
                _ = silence.wire.closed() => {}
                _ = Self::leave_when_silent(&connector, generation, &silence) => {}
                _ = Self::leave_when_unfit(&connector, (generation, &silence.wire), unfit) => {}
                Some(()) = returning, if is_away => {}
            }
        });
        Arc::clone(state.current.insert(link))
    }

    /// Replaces a connection that is silent while a new one gets an answer: from another server, or
    /// from the same one if only UDP or this connection fails. The sessions then lose their streams,
    /// and resume on the new connection. A pause of this process or a lost packet thus costs at most
    /// a handshake.
    async fn leave_when_silent(
        this: &Weak<Self>,
        generation: u64,
        silence: &Silence,
    ) -> Option<()> {
        loop {
            let probe = silence.begins().await;
            let replace = async {
                loop {
                    let connector = this.upgrade()?;
                    // Sessions that give up the connection meanwhile wait for this round.
                    let mut state = connector.state.lock().await;
                    if !state.is_at(generation) {
                        return Some(true);
                    }
                    if let Ok(connected) = connector.round(&mut state, Urgency::Resuming).await {
                        if !silence.lasts(probe) {
                            return Some(false);
                        }
                        connected.log();
                        connector.adopt(&mut state, connected);
                        return Some(true);
                    }
                }
            };
            let is_replaced = tokio::select! {
                is_replaced = Box::pin(replace) => is_replaced?,
                () = silence.ends(probe) => false,
            };
            if is_replaced && silence.lasts(probe) {
                silence.wire.close("the server did not answer");
                return Some(());
            }
        }
    }

    /// Replaces the connection to a server that asks its clients to leave, once a better one has answered.
    /// Until then, heartbeats can still pass there (rule R69).
    async fn leave_when_unfit(
        this: &Weak<Self>,
        (generation, wire): (u64, &Wire),
        mut unfit: watch::Receiver<bool>,
    ) -> Option<()> {
        let mut failures = 0_u32;
        loop {
            unfit.wait_for(|is_unfit| *is_unfit).await.ok()?;
            if Box::pin(this.upgrade()?.find_better(generation, failures)).await {
                wire.close("the client has found a better server");
                return Some(());
            }
            failures = failures.saturating_add(1);
            // All clients of the server search, and each attempt costs a handshake.
            let longest = this
                .upgrade()?
                .config
                .session_timeout
                .min(RETURN_TIMEOUT_MAX)
                / 4;
            let pause = (pause_after(failures) * failures.div_ceil(4)).min(jitter(longest));
            let recovery = unfit.wait_for(|is_unfit| !is_unfit);
            if timeout(pause, recovery).await.is_ok() {
                failures = 0;
            }
        }
    }

    /// Tries each endpoint once. Returns whether the shared connection is no longer this generation.
    async fn find_better(self: Arc<Self>, generation: u64, failures: u32) -> bool {
        let mut state = self.state.lock().await;
        if !state.is_at(generation) {
            return true;
        }
        let (order, cluster) = (self.next_order(&mut state), state.cluster);
        drop(state);
        let check = |mut greeted: Greeted| async move {
            let is_fit = greeted.has_leader().await?;
            is_fit
                .then_some(greeted)
                .ok_or_else(|| failed("it cannot serve".to_owned()))
        };
        let mut dialler = self.dialler(Urgency::Resuming);
        dialler.skipped = failures as usize;
        let found = self.race(order, cluster, dialler, check).await;
        let mut state = self.state.lock().await;
        if let Some(connected) = found.ok().filter(|_| state.is_at(generation)) {
            connected.log();
            self.adopt(&mut state, connected);
        }
        !state.is_at(generation)
    }

    /// Moves the sessions from the connection to a `server` back to the home, once that works. After a
    /// restart, that server would otherwise stay without clients.
    async fn return_home(
        this: &Weak<Self>,
        (generation, server, wire): (u64, ServerId, &Wire),
    ) -> Option<()> {
        let (mean, factor) = {
            let connector = this.upgrade()?;
            let timeout = connector.config.session_timeout.min(RETURN_TIMEOUT_MAX);
            let returned = connector.state.lock().await.returned;
            let failed = returned.filter(|(at, _)| at.elapsed() < HOME_PROVED + timeout);
            let factor = failed.map_or(1, |(_, factor)| (2 * factor).min(RETURN_FACTOR_MAX));
            (RETURN_TIMEOUTS * factor * timeout, factor)
        };
        loop {
            sleep(jitter(mean)).await;
            let connector = this.upgrade()?;
            let mut dialler = connector.dialler(Urgency::New);
            dialler.cluster = connector.state.lock().await.cluster;
            let check = |mut greeted: Greeted| async move {
                Ok(greeted.has_leader().await?.then_some(greeted))
            };
            let endpoint = connector.home.clone();
            let attempt = || dialler.attempt(&endpoint, ATTEMPT_TIMEOUT, check);
            let ticket = Ticket::new(&connector.config, Urgency::New);
            let Ok(Some(greeted)) = ticket.run(None, attempt).await else {
                continue;
            };
            let mut state = connector.state.lock().await;
            let transports = (wire.transport(), greeted.wire.transport());
            let is_worse = transports == (Some(Transport::Quic), Some(Transport::Tcp));
            // The home can be another name of the present server.
            if !state.is_at(generation) || greeted.welcome.server == server {
                return None;
            }
            if !is_worse {
                tracing::debug!(endpoint, "returned to the first server");
                state.returned = Some((Instant::now(), factor));
                connector.adopt(&mut state, Connected { endpoint, greeted });
                wire.close("the client returns to its first server");
                return Some(());
            }
        }
    }

    /// Returns the configured endpoints, followed by those that the cluster has reported.
    pub(crate) async fn endpoints(&self) -> Vec<String> {
        self.known(&*self.state.lock().await)
    }

    fn known(&self, state: &State) -> Vec<String> {
        let mut known = self.config.endpoints.clone();
        for (_, address) in &state.learned {
            if !known.contains(address) {
                known.push(address.clone());
            }
        }
        known
    }

    /// Returns the endpoints in the order in which to try them instead of the present one.
    fn next_order(&self, state: &mut State) -> Vec<String> {
        let former = state.current.clone();
        if let Some(link) = former.as_ref().filter(|_| self.config.learn_servers) {
            state.learn(link.servers());
        }
        let left = former.as_ref().map(|link| link.endpoint.as_str());
        let mut order = self.known(state);
        let turn = state.turn % order.len().max(1);
        state.turn = state.turn.wrapping_add(1);
        order.rotate_left(turn);
        // The server that was left comes last, because it may be the only one.
        order.sort_by_key(|endpoint| Some(endpoint.as_str()) == left);
        // Unreachable addresses must not delay a forwarded port. A session that moves away from an
        // open connection still tries one other server first.
        let forwarded = state.forwarded.as_ref();
        if let Some(at) = order
            .iter()
            .position(|endpoint| Some(endpoint) == forwarded)
        {
            let is_moving = former.is_some_and(|link| !link.is_closed());
            let endpoint = order.remove(at);
            order.insert(at.min(usize::from(is_moving)), endpoint);
        }
        order
    }

    /// Returns the first connection that passes the check.
    async fn race<Checked: Future<Output = Result<Greeted, LinkError>> + Send + 'static>(
        &self,
        order: Vec<String>,
        cluster: Option<ClusterId>,
        dialler: Dialler,
        check: fn(Greeted) -> Checked,
    ) -> Result<Connected, Unreachable> {
        let mut failed = Vec::new();
        let attempts = order.into_iter().map(|endpoint| {
            let mut dialler = dialler.clone();
            dialler.cluster = cluster;
            if cluster.is_some() {
                // Sessions wait, and known addresses must get their next attempt. The look-up goes on.
                dialler.resolve_timeout = ATTEMPT_TIMEOUT;
            }
            async move {
                match dialler.attempt(&endpoint, ATTEMPT_TIMEOUT, check).await {
                    Ok(greeted) => Ok(Connected { endpoint, greeted }),
                    Err(error) => Err((endpoint, error)),
                }
            }
        });
        let is_busy = |(_, error): &(String, LinkError)| error.is_busy();
        let (rank, until) = self.place_in_queue(cluster, dialler.urgency);
        let round = || first_of(attempts.collect(), &self.patience, is_busy, &mut failed);
        let ticket = Ticket::new(&self.config, rank);
        ticket.run(until, round).await.ok_or(Unreachable(failed))
    }

    /// Returns the rank of a round in its queue, and the end of its wait there.
    fn place_in_queue(
        &self,
        cluster: Option<ClusterId>,
        urgency: Urgency,
    ) -> (Urgency, Option<Instant>) {
        if cluster.is_some() {
            // Sessions can be waiting for a round that a new one has begun. They get no deadline: if all
            // began at theirs, the process would be too busy to finish any handshake.
            return (urgency.min(Urgency::Resuming), None);
        }
        // The rest of the time is for the attempts, which begin one after the other.
        let spare = (self.config.connect_timeout).saturating_sub(2 * ATTEMPT_TIMEOUT);
        (urgency, Some(Instant::now() + spare.min(QUEUE_MAX)))
    }

    pub(super) fn dialler(&self, urgency: Urgency) -> Dialler {
        Dialler {
            urgency,
            skipped: 0,
            needs_tcp: false,
            patience: self.patience.clone(),
            renewal: self.renewal.clone(),
            names: self.names.clone(),
            resolve_timeout: self.config.connect_timeout,
            cluster: None,
            closing: self.closing.clone(),
            sockets: self.sockets.clone(),
        }
    }

    /// Opens a separate connection to an endpoint.
    pub(crate) async fn connect(&self, endpoint: &str) -> Result<Greeted, LinkError> {
        let within = ATTEMPT_TIMEOUT.min(self.config.connect_timeout);
        let keep = |greeted| std::future::ready(Ok(greeted));
        self.dialler(Urgency::Operator)
            .attempt(endpoint, within, keep)
            .await
    }

    /// Runs `ask` on a separate connection to an endpoint.
    pub(crate) async fn ask<T>(
        &self,
        endpoint: &str,
        ask: impl AsyncFnOnce(&mut Greeted) -> Result<T, LinkError>,
    ) -> Result<T, LinkError> {
        let within = ATTEMPT_TIMEOUT.min(self.config.connect_timeout);
        let ask = |mut greeted: Greeted| async move {
            let answer = ask(&mut greeted).await;
            greeted.wire.close(CLOSED);
            answer
        };
        self.dialler(Urgency::Operator)
            .attempt(endpoint, within, ask)
            .await
    }

    /// Asks the server at an endpoint for the reports of all servers. It serves them only over TCP.
    pub(crate) async fn relayed_reports(&self, endpoint: &str) -> Result<Vec<Report>, LinkError> {
        let within = ATTEMPT_TIMEOUT.min(self.config.connect_timeout);
        let ask = |mut relay: Greeted| async move {
            let reports = relay.reports().await;
            relay.wire.close(CLOSED);
            Ok(reports)
        };
        let mut dialler = self.dialler(Urgency::Operator);
        dialler.needs_tcp = true;
        dialler.attempt(endpoint, within, ask).await
    }

    /// Like [`Self::ask`], for a request that the server answers only after it has written to a disk.
    pub(crate) async fn change<T>(
        &self,
        endpoint: &str,
        ask: impl AsyncFnOnce(&mut Greeted) -> Result<T, LinkError>,
    ) -> Result<T, LinkError> {
        let mut greeted = self.connect(endpoint).await?;
        let after = self.config.connect_timeout;
        let answer = limit(after, TURNS, ask(&mut greeted)).await;
        greeted.wire.close(CLOSED);
        answer.unwrap_or(Err(LinkError::NoAnswer { after }))
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.closing.borrow()
    }

    /// Closes all connections, and waits up to 250 ms for the servers to confirm it.
    pub(crate) async fn close(&self) {
        self.closing.send_replace(true);
        for endpoint in self.sockets.bound() {
            endpoint.close(quinn::VarInt::from_u32(0), CLOSED.as_bytes());
        }
        let idle = async {
            for endpoint in self.sockets.bound() {
                endpoint.wait_idle().await;
            }
        };
        // A connection lingers for three delayed acknowledgements, which would slow each command.
        let link = self.shared.borrow().upgrade();
        let answered = async {
            link?.close_is_answered().await;
            Some(())
        };
        let confirmed = async {
            self.closing.closed().await;
            tokio::select! {
                () = idle => {}
                Some(()) = answered => {}
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, confirmed).await;
    }
}

/// An endpoint, and a new connection to it.
struct Connected {
    endpoint: String,
    greeted: Greeted,
}

impl Connected {
    fn log(&self) {
        let (endpoint, server) = (&self.endpoint, self.greeted.welcome.server);
        match self.greeted.wire.transport() {
            Some(Transport::Tcp) => {
                tracing::info!(endpoint, %server, "connected over TCP, because UDP got no answer")
            }
            _ => tracing::debug!(endpoint, %server, "connected over QUIC"),
        }
    }
}

/// Returns 32 bytes from the system's secure random number generator.
pub(crate) fn secure_bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    let filled = folkmoot_io::verifier::provider()
        .secure_random
        .fill(&mut bytes);
    assert!(
        filled.is_ok(),
        "the system provides no secure random numbers for a session's secret"
    );
    bytes
}

fn secure_u64() -> u64 {
    let bytes = secure_bytes();
    bytes
        .first_chunk()
        .map_or(0, |chunk| u64::from_le_bytes(*chunk))
}

#[cfg(test)]
pub(crate) mod tests {
    use folkmoot_proto::client::ControlReply;
    use folkmoot_proto::handshake::{SERVER_NAME, Version};

    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port() {
        for good in ["localhost:1", "10.0.0.1:7401", "[::1]:7401"] {
            assert_eq!(check_endpoint(good), Ok(()), "{good}");
        }
        for bad in ["", "localhost", ":1", "a:b", "a:70000"] {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn reported_addresses_do_not_delay_a_forwarded_port() {
        let connector = Connector::new(credentials()).unwrap();
        let forwarded = connector.config.endpoints[0].clone();
        let mut state = State::default();
        state.learn(
            (1..=5)
                .map(|id| (ServerId(id), format!("pod-{id}:1")))
                .collect(),
        );
        let firsts = |state: &mut State| -> Vec<_> {
            (0..6)
                .map(|_| connector.next_order(state).remove(0))
                .collect()
        };
        assert!(firsts(&mut state).iter().any(|first| *first != forwarded));
        state.forwarded = Some(forwarded.clone());
        assert_eq!(firsts(&mut state), vec![forwarded; 6]);
    }

    /// The frame with which a server answers a hello.
    pub(crate) fn welcome() -> Vec<u8> {
        let welcome = ControlReply::Welcome {
            cluster: ClusterId([1; 16]),
            server: ServerId(1),
            servers: Vec::new(),
        };
        let mut bytes = Vec::new();
        folkmoot_proto::frame::encode(&welcome, Version::NEWEST, &mut bytes).unwrap();
        bytes
    }

    /// A self-signed certificate and its key, in PEM, which also serves as the CA.
    pub(crate) fn credentials() -> ClientConfig {
        let names = [SERVER_NAME.to_owned()];
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        ClientConfig::new(["unused:1"], certificate.clone(), certificate, key)
    }
}
