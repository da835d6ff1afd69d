//! The callers of the API, and what the server keeps for each.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use folkmoot_admin::Code;
use folkmoot_admin::status::ClusterStatus;
use folkmoot_client::{AttemptError, Client, ClientConfig, ConnectError, EndpointReport, Session};
use folkmoot_io::pipes;
use folkmoot_proto::access::{Proof, Team};
use folkmoot_proto::{Digest, SecretHash};
use folkmoot_relay::Limits;
use folkmoot_server::{Admitted, Entrance, NotAdmitted, PoolPermit, Report, SharedPool, config};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::error::ApiError;
use super::guard::{Rate, too_many_connections};
use super::inspect::Lingering;
use super::sessions::{RelayHandle, SYNC};
use super::slot::Slot;
use super::teams::{BODIES_BYTES_MAX, Pools};
use crate::lock;

/// The time after its last request at which a caller is removed, and its session closed.
const IDLE: Duration = Duration::from_secs(60);
/// The time between two searches for such callers.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The time for which a request waits for a session without a leader. An election takes less.
const ELECTION: Duration = Duration::from_secs(3);
/// The same with a leader, whose disks can be slow.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a request waits for the kernel's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for closing sessions. Without a leader, they expire instead.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of sessions whose callers are remembered.
const HOMES_MAX: usize = 128 * 1024;

/// An identity, the hash of its key or token, and an address. The audit log thus names the address
/// from which each write without a session came, and from which each session was opened.
type Key = (String, Option<Digest>, IpAddr);

/// The caller whose relay has a session, and the time of its last request. A server has one stream for a
/// session, which the relays of two load balancers would take from each other.
type Homes = Mutex<BTreeMap<HomeKey, (Weak<State>, Instant, PoolPermit)>>;
type HomeKey = (String, Option<Digest>, SecretHash);

/// The callers of a server.
pub(crate) struct Callers {
    pub(super) entrance: Entrance,
    pub(super) section: config::Http,
    pub(super) pools: Pools,
    /// For the requests with which teams keep their sessions alive, or close them.
    pub(super) vital_pools: Pools,
    /// For syncs, whose bodies and responses can be large, and must not crowd out those requests.
    pub(super) sync_pools: Pools,
    all: Mutex<HashMap<Key, Caller>>,
    homes: Arc<Homes>,
    home_places: SharedPool,
    /// Becomes true when the server stops. Each watch and each large read has a receiver, until its session is closed.
    stopping: watch::Sender<bool>,
}

impl Callers {
    pub(crate) fn new(entrance: Entrance, section: config::Http) -> Self {
        Self {
            entrance,
            section,
            pools: Pools::new(BODIES_BYTES_MAX),
            vital_pools: Pools::new(BODIES_BYTES_MAX / 4),
            sync_pools: Pools::new(BODIES_BYTES_MAX),
            all: Mutex::default(),
            homes: Arc::default(),
            home_places: SharedPool::default(),
            stopping: watch::Sender::default(),
        }
    }

    /// Returns the caller that the server has just admitted.
    pub(super) fn get_or_add(&self, admitted: Admitted, from: SocketAddr) -> Caller {
        let credential = admitted.credential();
        let (identity, proof) = (credential.identity.clone(), credential.proof);
        let mut all = lock(&self.all);
        let caller = all.entry((identity, proof.hash(), from.ip()));
        let caller = caller.or_insert_with(|| Caller::new(self, admitted.clone()));
        // A renewed certificate can have the same key.
        *lock(&caller.0.admitted) = admitted;
        *lock(&caller.0.used) = Instant::now();
        caller.clone()
    }

    /// Removes idle callers until the runtime ends.
    pub(crate) async fn remove_idle(&self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            lock(&self.homes).retain(|_, (_, used, _)| used.elapsed() < IDLE);
            let is_idle = |caller: &mut Caller| {
                let mut used = lock(&caller.0.used);
                if Arc::strong_count(&caller.0) > 1 {
                    *used = Instant::now();
                }
                used.elapsed() >= IDLE
            };
            let idle = Vec::from_iter(lock(&self.all).extract_if(|_, caller| is_idle(caller)));
            close(idle.into_iter().map(|(_, caller)| caller)).await;
        }
    }

    /// Ends the watches, and closes their sessions and the shared ones of all callers.
    pub(crate) async fn close(&self) {
        self.stopping.send_replace(true);
        let all = std::mem::take(&mut *lock(&self.all));
        let watches = timeout(CLOSE_TIMEOUT, self.stopping.closed());
        let _ = tokio::join!(close(all.into_values()), watches);
    }
}

async fn close(callers: impl Iterator<Item = Caller>) {
    let close = async |caller: Caller| {
        let slot = std::mem::take(&mut *caller.0.session.lock().await);
        slot.close().await;
    };
    let closing: JoinSet<_> = callers.map(close).collect();
    let _ = timeout(CLOSE_TIMEOUT, closing.join_all()).await;
}

/// A credential at one IP address. Cheap to clone, and not idle while a clone exists.
#[derive(Clone)]
pub(crate) struct Caller(
    Arc<State>,
    /// Replaces the shared session for one request. See [`Caller::without_leader`].
    Option<Session>,
);

struct State {
    identity: String,
    entrance: Entrance,
    admitted: Arc<Mutex<Admitted>>,
    client: Client,
    session: tokio::sync::Mutex<Slot>,
    /// Reads in place of that session while the server has no leader.
    reader: tokio::sync::Mutex<Slot>,
    relay: OnceLock<RelayHandle>,
    homes: Arc<Homes>,
    home_places: SharedPool,
    lingering: Arc<Lingering>,
    used: Mutex<Instant>,
    stopping: watch::Sender<bool>,
    /// For heartbeats, for syncs, and for all other requests.
    rates: [Rate; 3],
}

impl Caller {
    fn new(callers: &Callers, admitted: Admitted) -> Self {
        let identity = admitted.credential().identity.clone();
        let admitted = Arc::new(Mutex::new(admitted));
        let config = ClientConfig::for_pipes(OPEN_TIMEOUT, REPLY_TIMEOUT);
        let (entrance, own) = (callers.entrance.clone(), admitted.clone());
        Self(
            Arc::new(State {
                identity,
                entrance: entrance.clone(),
                admitted,
                client: Client::over_pipes(config, move || entrance.connect(&lock(&own))),
                session: Default::default(),
                reader: Default::default(),
                relay: OnceLock::new(),
                homes: callers.homes.clone(),
                home_places: callers.home_places.clone(),
                lingering: Arc::default(),
                used: Mutex::new(Instant::now()),
                stopping: callers.stopping.clone(),
                rates: [callers.section.requests_per_second_max; 3].map(Rate::new),
            }),
            None,
        )
    }

    pub(crate) fn identity(&self) -> &str {
        &self.0.identity
    }

    pub(super) fn team(&self) -> Option<Team> {
        lock(&self.0.admitted).team().cloned()
    }

    /// Checks that the caller's team can have a further connection to the kernel.
    pub(super) fn check_room(&self) -> Result<(), ApiError> {
        let room = self.0.entrance.check_room(&lock(&self.0.admitted));
        room.map_err(too_many_connections)
    }

    /// Waits until the caller's credential is revoked, has expired or has no role.
    pub(super) async fn until_refused(&self) -> NotAdmitted {
        let admitted = lock(&self.0.admitted).clone();
        self.0.entrance.until_refused(&admitted).await
    }

    pub(super) fn is_anonymous(&self) -> bool {
        lock(&self.0.admitted).credential().proof == Proof::None
    }

    pub(crate) fn entrance(&self) -> &Entrance {
        &self.0.entrance
    }

    /// Heartbeats and syncs have limits of their own, so that a caller with too many other requests keeps its locks.
    pub(super) fn rate(&self, path: &str) -> &Rate {
        let [heartbeats, syncs, others] = &self.0.rates;
        match path {
            "/v1/session/heartbeat" => heartbeats,
            SYNC => syncs,
            _ => others,
        }
    }

    /// Returns the session that the caller's requests share. It must hold no grant: the server keeps
    /// it alive, whether the caller lives or not.
    pub(crate) async fn session(&self) -> Result<Session, ApiError> {
        match &self.1 {
            Some(reader) => Ok(reader.clone()),
            None => {
                let open = |client: Client| async move { client.open_session().await };
                self.shared(&self.0.session, open).await
            }
        }
    }

    /// Returns a caller that reads without a session, or none if the server has a leader.
    pub(super) async fn without_leader(&self) -> Result<Option<Self>, ApiError> {
        // The leader can go or come while either handle opens.
        let is_lost = || self.0.entrance.has_lost_leader();
        if !is_lost() {
            *self.0.reader.lock().await = Slot::default();
            let opened = self.session().await;
            if !is_lost() {
                return opened.map(|_| None);
            }
        }
        let open = |client: Client| async move { client.read_without_leader().await };
        match self.shared(&self.0.reader, open).await {
            Ok(reader) => Ok(Some(Self(self.0.clone(), Some(reader)))),
            // The route tries the session, and reports why that fails too.
            Err(_) => Ok(is_lost().then(|| self.clone())),
        }
    }

    /// Returns whether [`Caller::without_leader`] has returned this caller, and it reads without a session.
    pub(super) fn is_without_leader(&self) -> bool {
        self.1.is_some()
    }

    /// Returns the handle in `slot`, or fills it with `open`.
    async fn shared<Opening>(
        &self,
        slot: &tokio::sync::Mutex<Slot>,
        open: impl FnOnce(Client) -> Opening,
    ) -> Result<Session, ApiError>
    where
        Opening: Future<Output = Result<Session, ConnectError>> + Send + 'static,
    {
        let get_or_open = async {
            let mut slot = slot.lock().await;
            if let Some(session) = slot.get().await {
                return Ok(session);
            }
            self.check_room()?;
            Ok(slot.open(Box::pin(open(self.0.client.clone()))).await?)
        };
        self.wait_for(get_or_open).await
    }

    /// Waits for a session while this server can get one.
    async fn wait_for(
        &self,
        open: impl Future<Output = Result<Session, ApiError>>,
    ) -> Result<Session, ApiError> {
        self.check_fitness()?;
        let (mut open, began) = (std::pin::pin!(open), Instant::now());
        let text = loop {
            if let Ok(opened) = timeout(ELECTION, &mut open).await {
                return opened;
            }
            self.check_fitness()?;
            if !self.0.entrance.has_leader() {
                break "this server cannot reach a leader: try again, or try another server";
            } else if began.elapsed() >= OPEN_TIMEOUT {
                break "the leader commits nothing, or this server's link to it is full: see `folkmoot cluster status`";
            }
        };
        Err(Code::NoLeader.because(text).into())
    }

    /// Fails at once where a request would wait for a session that the server has sent away.
    fn check_fitness(&self) -> Result<(), ApiError> {
        let unfitness = self.0.entrance.unfitness();
        unfitness.map_or(Ok(()), |reason| Err(Code::NoAnswer.because(reason).into()))
    }

    /// Opens a further session with the caller's rights.
    pub(crate) async fn open_session(&self) -> Result<Session, ApiError> {
        self.wait_for(async { Ok(self.0.client.open_session().await?) })
            .await
    }

    /// Opens a connection to the kernel. Its first stream is the control stream.
    pub(crate) fn connect(&self) -> pipes::Connection {
        self.0.entrance.connect(&lock(&self.0.admitted))
    }

    /// Returns the relay of the sessions that the caller keeps alive.
    pub(super) fn relay(&self) -> &RelayHandle {
        let start = || RelayHandle::start(Limits::default(), None);
        self.0.relay.get_or_init(start)
    }

    /// Returns the caller that serves a session: the first one with this credential, from any address.
    pub(super) fn home(&self, secret: SecretHash) -> Self {
        let key = self.home_key(secret);
        let mut homes = lock(&self.0.homes);
        let known = homes.remove(&key).map(|(home, _, place)| (home, place));
        let take = || self.0.home_places.take(self.team().as_ref(), HOMES_MAX);
        let Some((home, place)) = known.or_else(|| Some((Weak::new(), take()?))) else {
            return self.clone();
        };
        let home = home.upgrade().unwrap_or_else(|| self.0.clone());
        homes.insert(key, (Arc::downgrade(&home), Instant::now(), place));
        Self(home, None)
    }

    /// Forgets which caller serves a session, so that its next request selects one.
    pub(super) fn forget_home(&self, secret: SecretHash) {
        let key = self.home_key(secret);
        lock(&self.0.homes).remove(&key);
    }

    fn home_key(&self, secret: SecretHash) -> HomeKey {
        let proof = lock(&self.0.admitted).credential().proof;
        (self.0.identity.clone(), proof.hash(), secret)
    }

    /// Returns whether the server stops. It waits a moment for the result to be dropped.
    pub(super) fn stopping(&self) -> watch::Receiver<bool> {
        self.0.stopping.subscribe()
    }

    pub(super) fn lingering(&self) -> Arc<Lingering> {
        self.0.lingering.clone()
    }

    /// Returns the reports of all servers, as far as the caller may read them. This needs no leader.
    pub(crate) async fn reports(&self) -> Result<Vec<EndpointReport>, ApiError> {
        let admitted = lock(&self.0.admitted).clone();
        let convert = |Report { endpoint, answer }| {
            let answer = answer.map(|(status, health)| (status, Some(health)));
            EndpointReport::new(
                endpoint,
                answer.map_err(|reason| AttemptError::Failed { reason }),
            )
        };
        let reports = self.0.entrance.reports(&admitted).await?;
        Ok(reports.into_iter().map(convert).collect())
    }

    pub(crate) async fn cluster(&self) -> Result<ClusterStatus, ApiError> {
        Ok(self.reports().await?.into())
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match parts.extensions.get::<Self>() {
            Some(caller) => Ok(caller.clone()),
            None => panic!("the route {} is not behind the guard", parts.uri.path()),
        }
    }
}
