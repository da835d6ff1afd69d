//! An endpoint on a stage, and one of quinn.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use folkmoot_quic::{
    ClientConfig, Connection, Endpoint, EndpointConfig, ServerConfig, TransportConfig,
};
use folkmoot_stages::{Kind, OwnedStage, Pool};
use quinn::rustls::RootCertStore;
use quinn::rustls::pki_types::PrivateKeyDer;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid, RandomConnectionIdGenerator};

pub(crate) const ANY: &str = "127.0.0.1:0";
pub(crate) const NAME: &str = "localhost";

pub(crate) struct Pair {
    pub(crate) stage: OwnedStage,
    pub(crate) ours: Endpoint,
    pub(crate) address: SocketAddr,
    pub(crate) theirs: quinn::Endpoint,
    pub(crate) dialling: ClientConfig,
}

/// Ignores the packets of ended connections. If quinn answers a close late, a stateless reset would
/// replace the reason that it reports.
#[derive(Default)]
struct NoResets(RandomConnectionIdGenerator);

impl ConnectionIdGenerator for NoResets {
    fn generate_cid(&mut self) -> ConnectionId {
        self.0.generate_cid()
    }

    fn validate(&self, _: &ConnectionId) -> Result<(), InvalidCid> {
        Err(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        self.0.cid_len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Returns a socket with the buffer that servers and clients ask for. The default one loses packets of
/// many simultaneous handshakes. On a busy machine, QUIC then pauses for half a minute to repeat them.
/// Linux grants at most `net.core.rmem_max`.
fn bind() -> UdpSocket {
    let socket = UdpSocket::bind(ANY).unwrap();
    let options = socket2::SockRef::from(&socket);
    options.set_recv_buffer_size(4 << 20).unwrap();
    socket
}

/// Runs a test on a narrow and on a wide stage.
pub(crate) fn run(test: impl AsyncFn(Pair)) {
    run_with(|_| {}, test);
}

pub(crate) fn run_with(configure: impl Fn(&mut TransportConfig), test: impl AsyncFn(Pair)) {
    let mut transport = TransportConfig::default();
    transport
        .initial_rtt(Duration::from_millis(10))
        .max_idle_timeout(None);
    configure(&mut transport);
    let transport = Arc::new(transport);
    let own = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let mut serving = ServerConfig::with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    serving.transport_config(transport.clone());
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let mut dialling = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
    dialling.transport_config(transport);

    let mut config = EndpointConfig::default();
    config.cid_generator(|| Box::<NoResets>::default());

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let _entered = runtime.enter();
    for width in [1, 4] {
        let (pool, [stage]) =
            Pool::new([("quic", Kind::Brief(width.try_into().unwrap()))]).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..pool.threads() {
                scope.spawn(|| pool.run());
            }
            let socket = bind();
            let theirs = quinn::Endpoint::new(
                EndpointConfig::default(),
                Some(serving.clone()),
                bind(),
                Arc::new(quinn::TokioRuntime),
            );
            let pair = Pair {
                address: socket.local_addr().unwrap(),
                ours: Endpoint::new(&stage, socket, config.clone(), Some(serving.clone())).unwrap(),
                stage,
                theirs: theirs.unwrap(),
                dialling: dialling.clone(),
            };
            let test = tokio::time::timeout(Duration::from_secs(30), test(pair));
            runtime.block_on(test).expect("the test ends");
        });
    }
}

impl Pair {
    /// Occupies all threads of the stage, until the result is dropped.
    pub(crate) fn pause(&self) -> Vec<mpsc::SyncSender<()>> {
        let occupy = |_| {
            let (guard, held) = mpsc::sync_channel(0);
            self.stage
                .spawn(async move { while held.recv().is_ok() {} });
            guard.send(()).unwrap();
            guard
        };
        (0..self.stage.width()).map(occupy).collect()
    }

    pub(crate) fn dial(&self) -> quinn::Connecting {
        self.theirs
            .connect_with(self.dialling.clone(), self.address, NAME)
            .unwrap()
    }

    pub(crate) async fn connect(&self) -> (Connection, quinn::Connection) {
        let ours = async { self.ours.accept().await.unwrap().await };
        tokio::try_join!(ours, self.dial()).unwrap()
    }
}
