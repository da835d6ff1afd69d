//! Attempts to connect: to the addresses of one endpoint, and to one endpoint after the other.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_io::names::Names;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::ClusterId;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::error::LinkError;
use crate::transport::fallback::{Answer, Dial, TURNS};
use crate::transport::link::Greeted;
use crate::transport::patience::{Patience, lapse, limit};
use crate::transport::progress::{self, Progress};
use crate::transport::renewal::Renewal;
use crate::transport::sockets::Sockets;
use crate::transport::wire::{CLOSED, failed};

/// The time limit for connecting to one endpoint, once its name is resolved.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for all addresses of an endpoint. It is shorter than [`ATTEMPT_TIMEOUT`], so that
/// the error of an address is reported and not the timeout.
const ADDRESSES_TIMEOUT: Duration = Duration::from_millis(1800);

/// The usual delay after which the next endpoint, or the next address of a name, is tried in parallel.
/// It exceeds the round trip to a server on another continent.
const STAGGER: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Dialler {
    pub(super) renewal: Arc<Renewal>,
    pub(super) names: Names,
    /// The time limit for a name. The second of two name servers is asked only after five seconds.
    pub(super) resolve_timeout: Duration,
    /// The cluster to which the server must belong.
    pub(super) cluster: Option<ClusterId>,
    pub(super) closing: watch::Sender<bool>,
    pub(super) sockets: Arc<Sockets>,
    pub(super) urgency: Urgency,
    /// The number of a name's addresses that come last, because their servers may be unfit.
    pub(super) skipped: usize,
    pub(super) patience: Arc<Patience>,
    /// Whether the request exists only over TCP.
    pub(super) needs_tcp: bool,
}

impl Dialler {
    /// Resolves a name. Then connects to the first of its addresses that answers, and passes the
    /// connection to `then`, both `within` this time.
    pub(super) async fn attempt<T, Then: Future<Output = Result<T, LinkError>>>(
        &self,
        endpoint: &str,
        within: Duration,
        then: impl FnOnce(Greeted) -> Then,
    ) -> Result<T, LinkError> {
        if *self.closing.borrow() {
            return Err(failed(CLOSED.to_owned()));
        }
        let found = timeout(self.resolve_timeout, self.names.addresses(endpoint));
        let found = match found.await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(_) => Err("no name server answers".to_owned()),
        };
        let mut addresses = found.map_err(|reason| LinkError::Unresolved { reason })?;
        let skipped = self.skipped % addresses.len().max(1);
        addresses.rotate_left(skipped);
        // Try one address of each family first, because often one family has no route.
        if let Some(first) = addresses.first().map(SocketAddr::is_ipv4)
            && let Some(other) = addresses.iter().position(|a| a.is_ipv4() != first)
        {
            addresses.swap(1, other);
        }
        self.renewal.renew().await;
        let attempt = async { then(self.connect_any(addresses).await?).await };
        let result = limit(within, TURNS + 4, attempt).await;
        result.unwrap_or(Err(LinkError::NoAnswer { after: within }))
    }

    async fn connect_any(&self, addresses: Vec<SocketAddr>) -> Answer {
        let until = Instant::now() + ADDRESSES_TIMEOUT;
        let attempts = addresses.into_iter().map(|address| {
            // `close` may have missed a new socket.
            let socket = self.sockets.towards(address);
            let socket = socket.filter(|_| !*self.closing.borrow() && !self.needs_tcp);
            let dial = Dial {
                address,
                socket,
                settings: self.renewal.settings(),
                urgency: self.urgency,
                patience: self.patience.clone(),
                cluster: self.cluster,
                closing: self.closing.subscribe(),
            };
            dial.run(until, ADDRESSES_TIMEOUT)
        });
        let mut failed = Vec::new();
        // Unless a server is busy, the attempts that have begun end by themselves, with their errors.
        let first = first_of(
            attempts.collect(),
            &self.patience,
            LinkError::is_busy,
            &mut failed,
        );
        let first = limit(ADDRESSES_TIMEOUT + STAGGER / 2, TURNS + 2, first).await;
        first.flatten().unwrap_or_else(|| {
            let after = ADDRESSES_TIMEOUT;
            let silence = LinkError::NoAnswer { after };
            // A server's rejection is more helpful than an address that cannot be reached.
            let rank = |error: &LinkError| {
                let is_closed = matches!(error, LinkError::PortClosed { .. });
                (
                    error.is_retryable(),
                    !error.is_busy(),
                    error.is_unanswered(),
                    is_closed,
                )
            };
            Err(failed.into_iter().min_by_key(rank).unwrap_or(silence))
        })
    }
}

/// Returns the result of the first attempt that succeeds. Attempts start at intervals of [`STAGGER`],
/// or of more while servers are slow. The next one starts at once after a doubtful one, and later if the
/// latest one's server is answering by then. The errors of attempts that fail before are added to `failed`.
/// The progress of the latest attempt is also that of the caller.
///
/// If a server `is_busy`, this does not wait long for silent ones: the next round is the better chance.
pub(super) async fn first_of<T: Send + 'static, E: Send + 'static>(
    attempts: Vec<impl Future<Output = Result<T, E>> + Send + 'static>,
    patience: &Patience,
    is_busy: fn(&E) -> bool,
    failed: &mut Vec<E>,
) -> Option<T> {
    let (mut attempts, mut running) = (attempts.into_iter(), JoinSet::new());
    let mut latest = progress::untracked();
    loop {
        let has_begun = attempts.len() > 0;
        if let Some((next, reports)) = attempts.next().map(progress::track) {
            running.spawn(next);
            latest = reports;
            progress::report(Progress::Running);
        }
        let reports = latest.clone();
        let mut pause = pin!(async {
            match has_begun {
                true => {
                    patience.wait(STAGGER).await;
                    progress::await_hello(reports).await;
                }
                // The last attempt gets the turns for the rest of its handshake.
                false => lapse(2 * STAGGER, TURNS).await,
            }
        });
        loop {
            tokio::select! {
                biased;
                joined = running.join_next(), if !running.is_empty() || attempts.len() == 0 => {
                    // A task fails only while the runtime is being shut down.
                    match joined?.ok()? {
                        Ok(first) => return Some(first),
                        Err(error) => failed.push(error),
                    }
                    progress::report(Progress::Running);
                }
                Ok(()) = latest.changed() => {
                    let reported = *latest.borrow_and_update();
                    if reported == Progress::Doubtful && attempts.len() > 0 {
                        break;
                    }
                    progress::report(reported);
                }
                () = &mut pause => break,
            }
        }
        if !has_begun && failed.iter().any(is_busy) {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use folkmoot_proto::client::ControlReply;
    use folkmoot_proto::handshake::{Protocol, Version};

    use super::*;
    use crate::ClientConfig;
    use crate::transport::connector::Connector;
    use crate::transport::connector::tests::{credentials, welcome};
    use crate::transport::fallback::HELLO_HEAD_START;

    #[tokio::test]
    async fn a_silent_server_does_not_hold_up_the_next_attempt_at_a_busy_one() {
        let attempt = |is_silent| async move {
            if is_silent {
                std::future::pending::<()>().await;
            }
            Err::<(), _>(LinkError::Busy)
        };
        let (attempts, mut failed) = (vec![attempt(true), attempt(false)], Vec::new());
        let patience = Patience::new(Duration::from_secs(10));
        let first = first_of(attempts, &patience, LinkError::is_busy, &mut failed);
        assert_eq!(timeout(Duration::from_secs(60), first).await, Ok(None));
        assert_eq!(failed, [LinkError::Busy]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_progress_of_an_attempt_decides_when_the_next_one_begins() {
        let (never, soon) = (10 * STAGGER, STAGGER / 2);
        for (reported, fails_after, delay) in [
            (Progress::Doubtful, never, Duration::ZERO),
            (Progress::Running, never, STAGGER),
            (Progress::Answering, never, STAGGER + HELLO_HEAD_START),
            (Progress::Answering, soon, STAGGER),
            (Progress::Answering, 2 * STAGGER, 2 * STAGGER),
        ] {
            let began = Instant::now();
            let attempt = |is_first: bool| async move {
                if !is_first {
                    return Ok(began.elapsed());
                }
                progress::report(reported);
                lapse(fails_after, 1).await;
                Err(failed("refused".to_owned()))
            };
            let (attempts, mut failed) = (vec![attempt(true), attempt(false)], Vec::new());
            let patience = Patience::new(Duration::from_secs(10));
            let found = first_of(attempts, &patience, LinkError::is_busy, &mut failed).await;
            assert_eq!(found, Some(delay), "{reported:?}");
        }
    }

    /// Makes the host refuse packets for this port, which no other test can take meanwhile.
    #[cfg(target_os = "linux")]
    fn refuse(socket: &UdpSocket) {
        socket.connect(socket.local_addr().unwrap()).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn an_attempt_at_a_port_that_refuses_both_transports_is_doubtful() {
        let both = || {
            let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let tcp = tokio::net::TcpSocket::new_v4().unwrap();
            tcp.bind(udp.local_addr().unwrap()).ok()?;
            Some((udp, tcp))
        };
        let (udp, _tcp) = (0..100).find_map(|_| both()).unwrap();
        refuse(&udp);
        let dialler = Connector::new(credentials()).unwrap().dialler(Urgency::New);
        let addresses = vec![udp.local_addr().unwrap()];
        let (attempt, mut reports) = progress::track(dialler.connect_any(addresses));
        tokio::select! {
            biased;
            Ok(_) = reports.wait_for(|now| *now == Progress::Doubtful) => {}
            _ = attempt => panic!("the attempt has used all its time"),
        }
    }

    /// Without a session, nothing else makes the client suspect its server.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_refused_packet_begins_the_search_and_leaves_the_connection_open() {
        let config = credentials().session_timeout(Duration::from_secs(300));
        let (server, port) = (
            bind(&config),
            UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap(),
        );
        server.rebind(port.try_clone().unwrap()).unwrap();
        let dialler = Connector::new(config).unwrap().dialler(Urgency::New);
        let answer = async {
            let connection = server.accept().await.unwrap().await.unwrap();
            let mut control = connection.accept_bi().await.unwrap();
            control.0.write_all(&welcome()).await.unwrap();
            (connection, control)
        };
        let connecting = dialler.connect_any(vec![port.local_addr().unwrap()]);
        let (greeted, _server) = tokio::join!(connecting, answer);
        let link = crate::transport::link::Link::start(1, String::new(), greeted.unwrap());
        let (refusals, long) = (dialler.sockets.refusals.clone(), Duration::from_secs(60));
        let silence = link.silence(dialler.patience.clone(), refusals, long);
        refuse(&port);
        silence.expectations.probe.notify_one();
        assert!(timeout(long, silence.begins()).await.is_ok());
        assert!(!link.is_closed());
    }

    fn bind(credentials: &ClientConfig) -> quinn::Endpoint {
        use rustls::pki_types::pem::PemObject;
        use rustls::pki_types::{CertificateDer, PrivateKeyDer};
        let chain = vec![CertificateDer::from_pem_slice(&credentials.certificate).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(&credentials.key).unwrap();
        let provider = Arc::new(folkmoot_io::verifier::provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        config.alpn_protocols = Protocol::Client.names(Version::NEWEST);
        let crypto = quinn::crypto::rustls::QuicServerConfig::try_from(config).unwrap();
        let config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
        quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap()
    }

    /// Starts a server that only closes the connection after the handshake. It refuses the first
    /// `refusals` handshakes, and all that are not marked as new.
    fn listen(credentials: &ClientConfig, mut refusals: u32) -> quinn::Endpoint {
        let server = bind(credentials);
        let accepting = server.clone();
        tokio::spawn(async move {
            while let Some(incoming) = accepting.accept().await {
                if refusals > 0 || Urgency::find([&incoming.orig_dst_cid()[..]]) != Urgency::New {
                    refusals = refusals.saturating_sub(1);
                    incoming.refuse();
                    continue;
                }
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
    async fn a_change_may_take_longer_than_an_attempt_to_connect() {
        let config = credentials();
        let server = bind(&config);
        let endpoint = server.local_addr().unwrap().to_string();
        let answer_late = async {
            let connection = server.accept().await.unwrap().await.unwrap();
            let mut control = connection.accept_bi().await.unwrap();
            control.0.write_all(&welcome()).await.unwrap();
            lapse(ATTEMPT_TIMEOUT + STAGGER, 2 * TURNS).await;
            let (reply, mut bytes) = (
                ControlReply::CertificateRenewed { result: Ok(()) },
                Vec::new(),
            );
            folkmoot_proto::frame::encode(&reply, Version::NEWEST, &mut bytes).unwrap();
            control.0.write_all(&bytes).await.unwrap();
            (connection, control)
        };
        let renewal = crate::renew_certificate(config, &endpoint, b"", b"");
        let (renewed, _server) = tokio::join!(renewal, answer_late);
        renewed.unwrap();
    }

    #[tokio::test]
    async fn a_new_client_tries_again_while_the_server_is_busy() {
        let mut config = credentials();
        let server = listen(&config, 3);
        config.endpoints = vec![server.local_addr().unwrap().to_string()];
        let error = crate::Client::connect(config).await.err().unwrap();
        assert!(error.to_string().ends_with("reached"), "{error}");
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_does_not_delay_one_that_does() {
        let credentials = credentials();
        let server = listen(&credentials, 0);
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addresses = vec![silent.local_addr().unwrap(), server.local_addr().unwrap()];
        let dialler = Connector::new(credentials).unwrap().dialler(Urgency::New);
        let connecting = dialler.connect_any(addresses);
        let connected = tokio::time::timeout(Duration::from_secs(1), connecting).await;
        assert_eq!(
            connected.map(Result::err),
            Ok(Some(failed("reached".to_owned())))
        );
        assert_eq!(dialler.sockets.bound().count(), 1, "none for IPv6");
    }

    #[tokio::test]
    async fn a_closed_port_counts_as_no_answer() {
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let dialler = Connector::new(credentials()).unwrap().dialler(Urgency::New);
        let dial = Dial {
            address: closed.local_addr().unwrap(),
            socket: None,
            settings: dialler.renewal.settings(),
            urgency: dialler.urgency,
            patience: dialler.patience.clone(),
            cluster: None,
            closing: dialler.closing.subscribe(),
        };
        let failed = dial
            .run(Instant::now() + ADDRESSES_TIMEOUT, ADDRESSES_TIMEOUT)
            .await;
        let (error, after) = (failed.err().unwrap(), ADDRESSES_TIMEOUT);
        let public = crate::AttemptError::from(error.clone());
        assert_eq!(public, crate::AttemptError::NoAnswer { after });
        assert_eq!(
            error.to_string(),
            "no answer over UDP or TCP within 1800 ms: check that a server runs and listens at that port"
        );
    }

    #[tokio::test]
    async fn an_untrusted_server_is_reported_rather_than_an_address_without_answer() {
        let server = listen(&credentials(), 0);
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addresses = vec![silent.local_addr().unwrap(), server.local_addr().unwrap()];
        let dialler = Connector::new(credentials()).unwrap().dialler(Urgency::New);
        let connected = dialler.connect_any(addresses).await.err();
        assert!(
            matches!(connected, Some(LinkError::NotTrusted { .. })),
            "{connected:?}"
        );
    }
}
