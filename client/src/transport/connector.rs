//! Finds a server that can be reached, and keeps the connection that a client's sessions share.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use folkmoot_io::names::Names;
use folkmoot_proto::{ClusterId, ServerId};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::ClientConfig;
use crate::error::{Attempt, AttemptError, ConfigError, ConnectError};
use crate::transport::fallback::{Answer, Dial};
use crate::transport::link::{Greeted, Link};
use crate::transport::renewal::Renewal;
use crate::transport::silence::Silence;
use crate::transport::sockets::Sockets;
use crate::transport::wire::{CLOSE_TIMEOUT, CLOSED, Transport, failed};

/// The time limit for connecting to one endpoint, once its name is resolved.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for all addresses of an endpoint. It is shorter than [`ATTEMPT_TIMEOUT`], so that
/// the error of an address is reported and not the timeout.
const ADDRESSES_TIMEOUT: Duration = Duration::from_millis(1800);

/// The delay after which the next endpoint, or the next address of a name, is tried in parallel. It
/// exceeds the round trip to a server on another continent.
const STAGGER: Duration = Duration::from_millis(200);

/// Creates the connection that the sessions of a client share.
pub(crate) struct Connector {
    config: ClientConfig,
    renewal: Arc<Renewal>,
    names: Names,
    sockets: Arc<Sockets>,
    /// Becomes true when the client closes. Each connection over TCP has a receiver.
    closing: watch::Sender<bool>,
    /// The shared connection, for callers that must not wait for `state`.
    shared: watch::Sender<Weak<Link>>,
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
        let renewal = Arc::new(Renewal::new(&config)?);
        let first = secure_u64() as usize % config.endpoints.len();
        let state = Mutex::new(State {
            turn: first,
            ..State::default()
        });
        Ok(Self {
            config,
            renewal,
            names: Names::default(),
            sockets: Arc::default(),
            closing: watch::Sender::new(false),
            shared: watch::Sender::default(),
            state,
        })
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
    /// again, preferably to another server.
    pub(crate) async fn link(
        self: &Arc<Self>,
        avoid: Option<u64>,
    ) -> Result<Arc<Link>, ConnectError> {
        let mut state = self.state.lock().await;
        if let Some(current) = &state.current
            && !current.is_closed()
            && Some(current.generation) != avoid
        {
            return Ok(Arc::clone(current));
        }
        let order = self.next_order(&mut state);
        state.current = None;
        let connected = self.race(order, state.cluster).await?;
        Ok(self.adopt(&mut state, connected))
    }

    /// Makes a new connection the shared one.
    fn adopt(self: &Arc<Self>, state: &mut State, (endpoint, greeted): Connected) -> Arc<Link> {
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
        let (server, is_tcp) = (
            greeted.welcome.server,
            greeted.wire.transport() == Some(Transport::Tcp),
        );
        match is_tcp {
            true => {
                tracing::info!(endpoint, %server, "connected over TCP, because UDP got no answer")
            }
            false => tracing::debug!(endpoint, %server, "connected over QUIC"),
        }
        state.forwarded = is_tcp.then(|| endpoint.clone());
        let link = Arc::new(Link::start(state.generation, endpoint, greeted));
        self.shared.send_replace(Arc::downgrade(&link));
        let silence = link.silence();
        let (connector, generation) = (Arc::downgrade(self), state.generation);
        tokio::spawn(async move {
            tokio::select! {
                _ = silence.wire.closed() => {}
                () = Self::leave_when_silent(connector, generation, &silence) => {}
            }
        });
        Arc::clone(state.current.insert(link))
    }

    /// Replaces a connection that is silent while a new one gets an answer: from another server, or
    /// from the same one if only UDP or this connection fails. The sessions then lose their streams,
    /// and resume on the new connection. A pause of this process or a lost packet thus costs at most
    /// a handshake.
    async fn leave_when_silent(connector: Weak<Self>, generation: u64, silence: &Silence) {
        loop {
            let packets = silence.begins().await;
            let Some(connector) = connector.upgrade() else {
                return;
            };
            let (order, cluster) = {
                let mut state = connector.state.lock().await;
                if !state.is_at(generation) {
                    return;
                }
                (connector.next_order(&mut state), state.cluster)
            };
            let connected = tokio::select! {
                connected = connector.race(order, cluster) => connected,
                () = silence.ends(packets) => continue,
            };
            let mut state = connector.state.lock().await;
            if let Ok(connected) = connected
                && state.is_at(generation)
                && silence.lasts(packets)
            {
                connector.adopt(&mut state, connected);
                return silence.wire.close("the server did not answer");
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

    async fn race(
        &self,
        order: Vec<String>,
        cluster: Option<ClusterId>,
    ) -> Result<Connected, ConnectError> {
        let mut failed = Vec::new();
        let attempts = order.into_iter().map(|endpoint| {
            let mut dialler = self.dialler();
            dialler.cluster = cluster;
            if cluster.is_some() {
                // Sessions wait, and known addresses must get their next attempt. The look-up goes on.
                dialler.resolve_timeout = ATTEMPT_TIMEOUT;
            }
            async move {
                let keep = |greeted| std::future::ready(Ok(greeted));
                match dialler.attempt(&endpoint, ATTEMPT_TIMEOUT, keep).await {
                    Ok(greeted) => Ok((endpoint, greeted)),
                    Err(error) => Err(Attempt { endpoint, error }),
                }
            }
        });
        first_of(attempts, &mut failed)
            .await
            .ok_or(ConnectError::NoServerReachable { attempts: failed })
    }

    fn dialler(&self) -> Dialler {
        Dialler {
            renewal: self.renewal.clone(),
            names: self.names.clone(),
            resolve_timeout: self.config.connect_timeout,
            cluster: None,
            closing: self.closing.clone(),
            sockets: self.sockets.clone(),
        }
    }

    /// Opens a separate connection to an endpoint.
    pub(crate) async fn connect(&self, endpoint: &str) -> Result<Greeted, AttemptError> {
        let within = ATTEMPT_TIMEOUT.min(self.config.connect_timeout);
        let keep = |greeted| std::future::ready(Ok(greeted));
        self.dialler().attempt(endpoint, within, keep).await
    }

    /// Runs `ask` on a separate connection to an endpoint.
    pub(crate) async fn ask<T>(
        &self,
        endpoint: &str,
        ask: impl AsyncFnOnce(&mut Greeted) -> Result<T, AttemptError>,
    ) -> Result<T, AttemptError> {
        let within = ATTEMPT_TIMEOUT.min(self.config.connect_timeout);
        let ask = |mut greeted: Greeted| async move {
            let answer = ask(&mut greeted).await;
            greeted.wire.close(CLOSED);
            answer
        };
        self.dialler().attempt(endpoint, within, ask).await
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
type Connected = (String, Greeted);

#[derive(Clone)]
struct Dialler {
    renewal: Arc<Renewal>,
    names: Names,
    /// The time limit for a name. The second of two name servers is asked only after five seconds.
    resolve_timeout: Duration,
    /// The cluster to which the server must belong.
    cluster: Option<ClusterId>,
    closing: watch::Sender<bool>,
    sockets: Arc<Sockets>,
}

impl Dialler {
    /// Resolves a name. Then connects to the first of its addresses that answers, and passes the
    /// connection to `then`, both `within` this time.
    async fn attempt<T, Then: Future<Output = Result<T, AttemptError>>>(
        &self,
        endpoint: &str,
        within: Duration,
        then: impl FnOnce(Greeted) -> Then,
    ) -> Result<T, AttemptError> {
        if *self.closing.borrow() {
            return Err(failed(CLOSED.to_owned()));
        }
        let found = timeout(self.resolve_timeout, self.names.addresses(endpoint));
        let found = match found.await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(_) => Err("no name server answers".to_owned()),
        };
        let mut addresses = found.map_err(|reason| AttemptError::Unresolved { reason })?;
        // Try one address of each family first, because often one family has no route.
        if let Some(first) = addresses.first().map(SocketAddr::is_ipv4)
            && let Some(other) = addresses.iter().position(|a| a.is_ipv4() != first)
        {
            addresses.swap(1, other);
        }
        self.renewal.renew().await;
        let attempt = async { then(self.connect_any(addresses).await?).await };
        let result = timeout(within, attempt).await;
        result.unwrap_or(Err(AttemptError::NoAnswer { after: within }))
    }

    async fn connect_any(&self, addresses: Vec<SocketAddr>) -> Answer {
        let until = Instant::now() + ADDRESSES_TIMEOUT;
        let attempts = addresses.into_iter().map(|address| {
            // `close` may have missed a new socket.
            let socket = self.sockets.towards(address);
            let socket = socket.filter(|_| !*self.closing.borrow());
            let dial = Dial {
                address,
                socket,
                settings: self.renewal.settings(),
                cluster: self.cluster,
                closing: self.closing.subscribe(),
            };
            dial.run(until, ADDRESSES_TIMEOUT)
        });
        let mut failed = Vec::new();
        // The attempts that have begun end by themselves, with their errors.
        let first = timeout_at(until + STAGGER / 2, first_of(attempts, &mut failed)).await;
        first.ok().flatten().unwrap_or_else(|| {
            let after = ADDRESSES_TIMEOUT;
            let silence = AttemptError::NoAnswer { after };
            // A server's rejection is more helpful than an address that cannot be reached.
            let rank = |error: &AttemptError| (error.is_retryable(), *error == silence);
            Err(failed.into_iter().min_by_key(rank).unwrap_or(silence))
        })
    }
}

/// Returns the result of the first attempt that succeeds. Attempts start at intervals of
/// [`STAGGER`]. The errors of attempts that fail before are added to `failed`.
async fn first_of<T: Send + 'static, E: Send + 'static>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, E>> + Send + 'static>,
    failed: &mut Vec<E>,
) -> Option<T> {
    let mut running = JoinSet::new();
    let mut delay = Duration::ZERO;
    for attempt in attempts {
        running.spawn(async move {
            tokio::time::sleep(delay).await;
            attempt.await
        });
        delay += STAGGER;
    }
    while let Some(joined) = running.join_next().await {
        match joined {
            Ok(Ok(first)) => return Some(first),
            Ok(Err(error)) => failed.push(error),
            // The runtime is being shut down.
            Err(_) => break,
        }
    }
    None
}

fn check_endpoint(endpoint: &str) -> Result<(), ConfigError> {
    let bad = || ConfigError::BadEndpoint {
        endpoint: endpoint.to_owned(),
    };
    let (host, port) = endpoint.rsplit_once(':').ok_or_else(bad)?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(bad());
    }
    Ok(())
}

/// Returns 32 bytes from the system's secure random number generator.
pub(crate) fn secure_bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    let filled = rustls::crypto::ring::default_provider()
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
    use std::net::{Ipv4Addr, UdpSocket};

    use folkmoot_proto::handshake::{Protocol, SERVER_NAME, Version};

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

    /// A self-signed certificate and its key, in PEM, which also serves as the CA.
    pub(crate) fn credentials() -> ClientConfig {
        let names = [SERVER_NAME.to_owned()];
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        ClientConfig::new(["unused:1"], certificate.clone(), certificate, key)
    }

    /// Starts a server that only closes the connection after the handshake.
    fn listen(credentials: &ClientConfig) -> quinn::Endpoint {
        use rustls::pki_types::pem::PemObject;
        use rustls::pki_types::{CertificateDer, PrivateKeyDer};
        let chain = vec![CertificateDer::from_pem_slice(&credentials.certificate).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(&credentials.key).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        config.alpn_protocols = Protocol::Client.names(Version::NEWEST);
        let crypto = quinn::crypto::rustls::QuicServerConfig::try_from(config).unwrap();
        let config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
        let server = quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let accepting = server.clone();
        tokio::spawn(async move {
            while let Some(incoming) = accepting.accept().await {
                tokio::spawn(async move {
                    let connection = incoming.await?;
                    let _control = connection.accept_bi().await?;
                    connection.close(0_u32.into(), b"reached");
                    Ok::<_, quinn::ConnectionError>(())
                });
            }
        });
        server
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_does_not_delay_one_that_does() {
        let credentials = credentials();
        let server = listen(&credentials);
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addresses = vec![silent.local_addr().unwrap(), server.local_addr().unwrap()];
        let dialler = Connector::new(credentials).unwrap().dialler();
        let connecting = dialler.connect_any(addresses);
        let connected = tokio::time::timeout(Duration::from_secs(1), connecting).await;
        assert_eq!(
            connected.map(Result::err),
            Ok(Some(failed("reached".to_owned())))
        );
        assert_eq!(dialler.sockets.bound().count(), 1, "none for IPv6");
    }

    #[tokio::test]
    async fn an_untrusted_server_is_reported_rather_than_an_address_without_answer() {
        let server = listen(&credentials());
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addresses = vec![silent.local_addr().unwrap(), server.local_addr().unwrap()];
        let dialler = Connector::new(credentials()).unwrap().dialler();
        let connected = dialler.connect_any(addresses).await.err();
        assert!(
            matches!(connected, Some(AttemptError::NotTrusted { .. })),
            "{connected:?}"
        );
    }
}
