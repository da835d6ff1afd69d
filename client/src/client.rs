//! The client, which connects to a cluster and opens sessions.

mod leader;

use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{LeaseView, SessionCore, SessionState};
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::client::{ControlRequest, ServerStatus};
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::join::{JoinRefused, JoinReply, JoinRequest};
use folkmoot_proto::servers::{ConsensusRole, Reported, ServerChange};
use folkmoot_proto::{ClusterId, LogIndex, ServerId, SessionSecret, Tick};
use tokio::sync::{mpsc, oneshot, watch};

use self::leader::ask_leader;
use crate::ClientConfig;
use crate::error::{
    AttemptError, BackupError, ChangeError, ConfigError, ConnectError, LinkError, RenewError,
};
use crate::service::shared::SharedSession;
use crate::session::Session;
use crate::session::driver::Driver;
use crate::session::stopping::Stopping;
use crate::transport::connector::{Connector, secure_bytes};
use crate::transport::link::{self, Greeted};
use crate::transport::links::{Links, Local};
use crate::transport::wire::Transport;

/// A client of one cluster. Cheap to clone. Its sessions share one connection, and move to another
/// server when that connection is lost.
///
/// ```no_run
/// use folkmoot_client::{Client, ClientConfig, NodeKind};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::connect(ClientConfig::from_environment()?).await?;
/// let session = client.open_session().await?;
/// session.create("/greeting", "hello", NodeKind::PERSISTENT).await?;
/// let node = session.get("/greeting").await?;
/// assert_eq!(node.data, b"hello");
/// session.close().await?;
/// client.close().await;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) links: Links,
    pub(crate) shared: SharedSession,
    pub(crate) stopping: Stopping,
}

impl Client {
    /// Connects to any of the configured servers. A server that has just started can lack the role
    /// of this client, so the client waits up to [`ClientConfig::connect_timeout`] until it has
    /// caught up. It waits as long for a server that is too busy for another connection.
    ///
    /// # Errors
    ///
    /// The configuration is not usable, or no server can be reached. In the second case, the error
    /// lists the reason for each endpoint.
    pub async fn connect(config: ClientConfig) -> Result<Self, ConnectError> {
        let (began, limit) = (tokio::time::Instant::now(), config.connect_timeout);
        let links = Links::Cluster(Arc::new(Connector::new(config)?));
        let mut linked = links.link(None, Urgency::New).await;
        while let Err(error) = linked {
            if !error.awaits_leader() && !error.is_busy() {
                return Err(error.into());
            }
            let left = limit.saturating_sub(began.elapsed());
            let again = tokio::time::timeout(left, links.link(None, Urgency::New));
            linked = again.await.map_err(|_| error)?;
        }
        Ok(Self::new(links))
    }

    pub(crate) fn new(links: Links) -> Self {
        Self {
            links,
            shared: SharedSession::default(),
            stopping: Stopping::default(),
        }
    }

    /// Returns a client of the server in this process. It uses only the timeouts of `config`.
    #[doc(hidden)]
    pub fn over_pipes(
        config: ClientConfig,
        dial: impl Fn() -> folkmoot_io::pipes::Connection + Send + Sync + 'static,
    ) -> Self {
        let links = Links::Local(Arc::new(Local {
            config,
            dial: Box::new(dial),
            current: Default::default(),
        }));
        Self::new(links)
    }

    /// Opens a session. It lives until it is closed, or until the cluster has received no heartbeat
    /// from it for one session timeout.
    ///
    /// If opening the session took more than two thirds of that timeout, it starts in jeopardy,
    /// until its first heartbeat is acknowledged.
    ///
    /// # Errors
    ///
    /// No server can be reached, no leader was found within [`ClientConfig::connect_timeout`], or
    /// the cluster refused the session: because the timeout is outside the cluster's limits, or
    /// because too many sessions are open.
    pub async fn open_session(&self) -> Result<Session, ConnectError> {
        self.open(None).await
    }

    /// Does the same as [`open_session`](Self::open_session), under the name of another program.
    #[doc(hidden)]
    pub async fn open_session_as(&self, program: &'static str) -> Result<Session, ConnectError> {
        self.open(Some(program)).await
    }

    async fn open(&self, program: Option<&'static str>) -> Result<Session, ConnectError> {
        let requested = self.links.config().session_timeout.as_millis();
        let timeout_ms = u32::try_from(requested).unwrap_or(u32::MAX);
        let core = SessionCore::new(SessionSecret(secure_bytes()), timeout_ms);
        self.start(core, program).await
    }

    /// Returns a handle that reads and watches the state of a server without a leader, which can be
    /// stale. It has the id 0 and no lease, and it cannot write.
    ///
    /// # Errors
    ///
    /// The server has a leader or an earlier release, or no server has caught up since its start.
    #[doc(hidden)]
    pub async fn read_without_leader(&self) -> Result<Session, ConnectError> {
        self.start(SessionCore::without_session(), None).await
    }

    async fn start(
        &self,
        core: SessionCore,
        program: Option<&'static str>,
    ) -> Result<Session, ConnectError> {
        let config = self.links.config();
        let (commands, inbox) = mpsc::unbounded_channel();
        let (lease, lease_view) = watch::channel(LeaseView {
            state: SessionState::Active,
            jeopardy_at: Tick::ZERO,
            expires_at: Tick::ZERO,
        });
        let (opened, answer) = oneshot::channel();
        let driver = Driver::new(core, self.links.clone(), inbox, lease, opened);
        tokio::spawn(driver.with_program(program).run());
        let after = config.connect_timeout;
        let no_leader = || ConnectError::NoLeader { after };
        let answer = tokio::time::timeout(after, answer)
            .await
            .map_err(|_| no_leader())?;
        let opened = answer.map_err(|_| no_leader())??;
        Ok(Session::new(
            opened,
            commands,
            lease_view,
            config.request_timeout,
            self.stopping.clone(),
        ))
    }

    /// Returns the id of the cluster, which never changes for a client. A restored cluster has a new id.
    ///
    /// # Errors
    ///
    /// The connection was lost, and no server can be reached.
    pub async fn cluster_id(&self) -> Result<ClusterId, ConnectError> {
        Ok(self.links.link(None, Urgency::New).await?.cluster)
    }

    /// Returns the transport of the present connection, or `None` while there is none. A client falls
    /// back to TCP where UDP gets no answer, and tries QUIC first for each new connection.
    #[must_use]
    pub fn transport(&self) -> Option<Transport> {
        self.links.transport()
    }

    /// Closes the [shared session](Self::session), and the connections of this client and its clones.
    /// None of them can connect again. Other sessions that were not closed before remain open in the
    /// cluster until they expire.
    ///
    /// This waits for the cluster within the [shutdown timeout](Self::set_shutdown_timeout). It does
    /// not stop services or wait for them, so shut them down first. Otherwise they lose the cluster,
    /// and return a [`ConnectError`] when they need their next session.
    pub async fn close(&self) {
        // In a box, because it would enlarge the future of every caller.
        Box::pin(self.shared.close()).await;
        self.links.close().await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.is_closed() || self.links.is_closed()
    }
}

/// The status of one endpoint, as [`cluster_status`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct EndpointStatus {
    /// The endpoint, as `HOST:PORT`.
    pub endpoint: String,
    /// The server's status, or the reason it could not be read.
    pub status: Result<ServerStatus, AttemptError>,
}

/// Requests the status of all servers, in parallel and without a session. This works even if the
/// cluster has no leader.
///
/// If [`ClientConfig::learn_servers`] is set, it includes servers that are not among the configured
/// endpoints. A server that is reached over TCP asks these in the client's place.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let config = folkmoot_client::ClientConfig::from_environment()?;
/// for endpoint in folkmoot_client::cluster_status(config).await? {
///     match endpoint.status {
///         Ok(status) => println!("{}: {}", endpoint.endpoint, status.role),
///         Err(error) => println!("{}: {error}", endpoint.endpoint),
///     }
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The configuration is not usable. If a server does not answer, its [`EndpointStatus`] contains
/// the reason.
pub async fn cluster_status(config: ClientConfig) -> Result<Vec<EndpointStatus>, ConfigError> {
    let reports = cluster_report(config).await?.into_iter();
    Ok(reports.map(|report| report.endpoint).collect())
}

/// The status and the health of one endpoint, as [`cluster_report`] returns them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointReport {
    /// The endpoint and its status.
    pub endpoint: EndpointStatus,
    /// `None` if the server has not answered, or is of a release that reports no health.
    pub health: Option<ServerHealth>,
    /// Set if there is no status, but another request may get one.
    pub absence: Option<Absence>,
}

/// The reason why a server that may run has not returned its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Absence {
    /// Nothing has arrived in time. The server can be busy, or its host can be down.
    Silent,
    /// The server has no room for the connection, or must catch up before it admits the identity.
    Declines,
}

impl EndpointReport {
    #[doc(hidden)]
    #[must_use]
    pub fn new(endpoint: String, answer: Result<link::Report, AttemptError>) -> Self {
        let (status, health) = match answer {
            Ok((status, health)) => (Ok(status), health),
            Err(error) => (Err(error), None),
        };
        let endpoint = EndpointStatus { endpoint, status };
        Self {
            endpoint,
            health,
            absence: None,
        }
    }
}

/// Does the same as [`cluster_status`], and also returns the health of each server: the end of its
/// log, its room for the state, and the failures that it has survived.
///
/// # Errors
///
/// The configuration is not usable.
pub async fn cluster_report(config: ClientConfig) -> Result<Vec<EndpointReport>, ConfigError> {
    let learn = config.learn_servers;
    let connector = Arc::new(Connector::new(config)?);
    let mut answers = match learn {
        true => ask_cluster(&connector).await,
        false => ask_all(&connector, connector.endpoints().await).await,
    };
    ask_for_refusing(&connector, &mut answers).await;
    connector.close().await;
    let report = |(endpoint, answer): (String, StatusAnswer)| {
        let report = answer.map(|answer| answer.report);
        let absence = match &report {
            Err(LinkError::NoAnswer { .. }) => Some(Absence::Silent),
            Err(LinkError::Busy | LinkError::NotCaughtUp(_)) => Some(Absence::Declines),
            _ => None,
        };
        EndpointReport {
            absence,
            ..EndpointReport::new(endpoint, report.map_err(AttemptError::from))
        }
    };
    Ok(answers.into_iter().map(report).collect())
}

/// Asks the leader to change the servers of the cluster. The leader continues the change by itself:
/// [`cluster_status`] shows its progress. Returns the highest id that a server of the cluster has;
/// after [`ServerChange::Add`], it is that of the new server.
///
/// # Errors
///
/// The configuration is not usable, the leader cannot be reached, or it refuses the change.
pub async fn change_servers(
    config: ClientConfig,
    change: ServerChange,
) -> Result<ServerId, ChangeError> {
    ask_leader(config, &ControlRequest::ChangeServers(Box::new(change))).await
}

/// Asks the leader to transfer the leadership to another server: to `to`, or to any one.
///
/// # Errors
///
/// The configuration is not usable, or the leader cannot be reached.
pub async fn transfer_leadership(
    config: ClientConfig,
    to: Option<ServerId>,
) -> Result<(), ChangeError> {
    let request = ControlRequest::TransferLeadership { to };
    ask_leader(config, &request).await.map(drop)
}

/// Replaces the certificate and the key of the server at `endpoint`, both in PEM. The server uses
/// them for new connections within seconds.
///
/// # Errors
///
/// The configuration is not usable, the server cannot be reached, or it refuses the certificate,
/// because the authority of the cluster has not issued it for this server.
pub async fn renew_certificate(
    config: ClientConfig,
    endpoint: &str,
    certificate: &[u8],
    key: &[u8],
) -> Result<(), RenewError> {
    let connector = Arc::new(Connector::new(config)?);
    let request = ControlRequest::RenewCertificate {
        certificate: certificate.to_vec(),
        key: key.to_vec(),
    };
    let ask = async |server: &mut Greeted| server.renew(&request).await;
    let answer = connector.change(endpoint, ask).await;
    connector.close().await;
    answer?.map_err(|reason| RenewError::Refused { reason })
}

/// Sends a request about a join token to the server at `endpoint`.
#[doc(hidden)]
pub async fn request_join(
    config: ClientConfig,
    endpoint: &str,
    request: &JoinRequest,
) -> Result<Result<JoinReply, JoinRefused>, ChangeError> {
    let connector = Arc::new(Connector::new(config)?);
    let ask = async |server: &mut Greeted| server.join(request).await;
    let answer = connector.change(endpoint, ask).await;
    connector.close().await;
    Ok(answer?)
}

/// Copies the whole state of the cluster from one server, as of one transaction. It contains every
/// write that was acknowledged before. The server is a follower if there is one, so that writes are
/// not delayed. `write` receives the bytes; `folkmoot backup` writes them to a file after a header.
///
/// # Errors
///
/// The configuration is not usable, the leader cannot be reached, the connection was lost, or
/// `write` fails.
pub async fn back_up(
    config: ClientConfig,
    write: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<(), BackupError> {
    let connector = Arc::new(Connector::new(config)?);
    let endpoint =
        up_to_date_server(FOLLOWER_TIMEOUT, APPLY_TIMEOUT, || positions(&connector)).await?;
    let copied = connector.connect(&endpoint).await?.back_up(write).await;
    connector.close().await;
    copied
}

/// Returns a server's refusal of this identity, unless another server has answered.
fn denial(answers: &[(String, StatusAnswer)]) -> Option<LinkError> {
    let errors = answers.iter().map(|(_, answer)| answer.as_ref().err());
    let mut errors = errors.collect::<Option<Vec<_>>>()?.into_iter();
    errors.find(|error| error.is_denied()).cloned()
}

/// The progress of a server in the log.
#[derive(Clone, Debug)]
struct Position {
    endpoint: String,
    role: Reported<ConsensusRole>,
    applied: LogIndex,
    last: LogIndex,
    /// Another server has passed it on, so this one may be unreachable.
    is_relayed: bool,
}

/// Returns the positions of the servers that answer.
async fn positions(connector: &Arc<Connector>) -> Result<Vec<Position>, LinkError> {
    let answers = ask_cluster(connector).await;
    denial(&answers).map_or(Ok(()), Err)?;
    let positions = answered(&answers).filter_map(|(endpoint, answer)| {
        let status = &answer.report.0;
        let role = status.consensus_role();
        // The leader's position matters even if it cannot be reached.
        let is_relayed = matches!(answer.source, Source::Relay);
        (!is_relayed || role == ConsensusRole::Leader).then(|| Position {
            endpoint: endpoint.clone(),
            role,
            applied: status.applied_index,
            last: status.last_index,
            is_relayed,
        })
    });
    Ok(positions.collect())
}

/// Returns a server that has applied the present log of the leader: a follower, if there is one in
/// time. The leader's own state is not enough, because a follower can acknowledge a write first.
async fn up_to_date_server<F: Future<Output = Result<Vec<Position>, LinkError>>>(
    follower_timeout: Duration,
    timeout: Duration,
    mut ask: impl FnMut() -> F,
) -> Result<String, BackupError> {
    let began = tokio::time::Instant::now();
    let mut expected = LogIndex(u64::MAX);
    while began.elapsed() < timeout {
        let positions = ask().await?;
        let of_role = |role: ConsensusRole| {
            let servers = positions.iter().filter(|server| server.role == role);
            servers.max_by_key(|server| (server.applied, server.last))
        };
        let leader = of_role(ConsensusRole::Leader).ok_or(BackupError::NoLeader)?;
        // The log of the next leader can be shorter.
        expected = expected.min(leader.last);
        let follower = of_role(ConsensusRole::Follower);
        let is_late = began.elapsed() >= follower_timeout && !leader.is_relayed;
        let leader = (follower.is_none() || is_late).then_some(leader);
        let mut servers = follower.into_iter().chain(leader);
        if let Some(server) = servers.find(|server| server.applied >= expected) {
            return Ok(server.endpoint.clone());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(BackupError::NotCommitted)
}

/// The time in which a follower has to catch up with the leader before a backup.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for any server.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

type StatusAnswer = Result<Answer, LinkError>;

/// The report of a server.
struct Answer {
    report: link::Report,
    source: Source,
    /// The servers that it has named in its welcome.
    servers: link::Servers,
}

impl Answer {
    fn relayed(report: link::Report) -> Self {
        Self {
            report,
            source: Source::Relay,
            servers: Vec::new(),
        }
    }
}

enum Source {
    Server(Option<Transport>),
    /// Another server has passed the report on.
    Relay,
}

fn answered(answers: &[(String, StatusAnswer)]) -> impl Iterator<Item = (&String, &Answer)> {
    let answers = answers.iter();
    answers.filter_map(|(endpoint, answer)| Some((endpoint, answer.as_ref().ok()?)))
}

/// Returns the servers that the cluster has reported, but that were not asked yet. A server that has
/// answered under another name is left out.
fn unlisted_servers(answers: &[(String, StatusAnswer)]) -> link::Servers {
    let has_answered = |server| answered(answers).any(|(_, of)| of.report.0.server == server);
    let was_asked = |address| answers.iter().any(|(endpoint, _)| endpoint == address);
    let mut unlisted = link::Servers::new();
    for (server, address) in answered(answers).flat_map(|(_, answer)| &answer.servers) {
        let is_listed = unlisted.iter().any(|(_, listed)| listed == address);
        if !has_answered(*server) && !was_asked(address) && !is_listed {
            unlisted.push((*server, address.clone()));
        }
    }
    unlisted
}

/// Asks the known servers, and then those that they have reported.
async fn ask_cluster(connector: &Arc<Connector>) -> Vec<(String, StatusAnswer)> {
    let mut answers = ask_all(connector, connector.endpoints().await).await;
    answers.extend(ask_relay(connector, &answers).await);
    let unlisted = unlisted_servers(&answers).into_iter();
    let addresses = unlisted.map(|(_, address)| address).collect();
    answers.extend(ask_all(connector, addresses).await);
    answers
}

/// Replaces the refusals of servers that have not caught up by their reports, which another server passes on.
///
/// A server that has lost its data has also lost the access document. It refuses the operator until it
/// has a leader, and after the loss of a majority it never gets one.
async fn ask_for_refusing(connector: &Connector, answers: &mut [(String, StatusAnswer)]) {
    let refuses = |answer: &StatusAnswer| matches!(answer, Err(LinkError::NotCaughtUp(_)));
    let has_leader = answered(answers)
        .any(|(_, answer)| answer.report.0.consensus_role() == ConsensusRole::Leader);
    if has_leader || !answers.iter().any(|(_, answer)| refuses(answer)) {
        return;
    }
    let relay = answered(answers).find(|(_, it)| matches!(it.source, Source::Server(_)));
    let Some((endpoint, relay)) = relay else {
        return;
    };
    let servers = relay.servers.clone();
    let reports = connector.relayed_reports(endpoint).await;
    for report in reports.unwrap_or_default() {
        let is_its_address = |endpoint: &String| {
            let mut listed = servers.iter();
            listed.any(|(server, address)| *server == report.0.server && address == endpoint)
        };
        let mut refusals = answers.iter_mut().filter(|(_, answer)| refuses(answer));
        if let Some((_, answer)) = refusals.find(|(endpoint, _)| is_its_address(endpoint)) {
            *answer = Ok(Answer::relayed(report));
        }
    }
}

/// Returns a server that has answered over TCP. Its port may be forwarded, and the addresses of the others
/// are then unreachable.
fn relay_among(answers: &[(String, StatusAnswer)]) -> Option<(&String, &Answer)> {
    answered(answers)
        .find(|(_, answer)| matches!(answer.source, Source::Server(Some(Transport::Tcp))))
}

/// Gets the reports of unlisted servers from the relay.
async fn ask_relay(
    connector: &Connector,
    answers: &[(String, StatusAnswer)],
) -> Vec<(String, StatusAnswer)> {
    let unlisted = unlisted_servers(answers);
    let Some((endpoint, _)) = relay_among(answers).filter(|_| !unlisted.is_empty()) else {
        return Vec::new();
    };
    let reports = connector
        .relayed_reports(endpoint)
        .await
        .unwrap_or_default();
    let answer = |report: link::Report| {
        let (_, address) = unlisted
            .iter()
            .find(|(server, _)| *server == report.0.server)?;
        Some((address.clone(), Ok(Answer::relayed(report))))
    };
    reports.into_iter().filter_map(answer).collect()
}

async fn ask_status(server: &mut Greeted) -> StatusAnswer {
    Ok(Answer {
        report: server.status().await?,
        source: Source::Server(server.wire.transport()),
        servers: std::mem::take(&mut server.welcome.servers),
    })
}

async fn ask_all(
    connector: &Arc<Connector>,
    endpoints: Vec<String>,
) -> Vec<(String, StatusAnswer)> {
    let tasks: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let connector = Arc::clone(connector);
            let name = endpoint.clone();
            let task = tokio::spawn(async move {
                connector
                    .ask(&endpoint, async |server| ask_status(server).await)
                    .await
            });
            (name, task)
        })
        .collect();
    let mut answers = Vec::new();
    for (endpoint, task) in tasks {
        let stopped = |error: tokio::task::JoinError| LinkError::Failed {
            reason: error.to_string(),
        };
        answers.push((
            endpoint,
            task.await.unwrap_or_else(|error| Err(stopped(error))),
        ));
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(role: &str, applied: u64, last: u64) -> Position {
        Position {
            endpoint: role.to_owned(),
            role: role.into(),
            applied: LogIndex(applied),
            last: LogIndex(last),
            is_relayed: false,
        }
    }

    /// The follower that has applied entry 8 and acknowledged its write cannot be reached (rule R48).
    fn before_the_last_write() -> Vec<Position> {
        vec![position("leader", 7, 8), position("follower", 7, 7)]
    }

    #[tokio::test]
    async fn a_backup_waits_for_a_write_that_only_a_follower_has_applied() {
        let mut rounds = 0;
        let chosen = up_to_date_server(Duration::ZERO, Duration::MAX, || {
            rounds += 1;
            std::future::ready(Ok(match rounds {
                ..3 => before_the_last_write(),
                // Later writes do not delay it.
                _ => vec![position("leader", 8, 20), position("follower", 8, 20)],
            }))
        });
        assert_eq!(chosen.await.expect("a server"), "follower");
        assert_eq!(rounds, 3);
    }

    #[tokio::test]
    async fn a_backup_comes_from_the_leader_if_no_follower_catches_up() {
        let lagging = || async { Ok(vec![position("leader", 8, 8), position("follower", 7, 7)]) };
        assert_eq!(
            up_to_date_server(Duration::ZERO, Duration::MAX, lagging)
                .await
                .expect("a server"),
            "leader"
        );
    }

    #[tokio::test]
    async fn a_backup_waits_for_the_follower_that_passes_on_the_leaders_position() {
        let mut applied = 6;
        let chosen = up_to_date_server(Duration::ZERO, Duration::MAX, || {
            applied += 1;
            let mut leader = position("leader", 8, 8);
            leader.is_relayed = true;
            std::future::ready(Ok(vec![leader, position("follower", applied, 8)]))
        });
        assert_eq!(chosen.await.expect("a server"), "follower");
    }

    #[tokio::test]
    async fn a_backup_fails_if_no_server_applies_the_log() {
        let stalled = || async { Ok(before_the_last_write()) };
        let chosen = up_to_date_server(Duration::ZERO, Duration::from_millis(100), stalled).await;
        assert!(
            matches!(chosen, Err(BackupError::NotCommitted)),
            "{chosen:?}"
        );
    }
}
