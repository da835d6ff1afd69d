//! The way into the kernel for listeners that run outside this crate, such as that of HTTP.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::SystemTime;

use folkmoot_core::state::chronicle::{FormerHolder, MoveStep};
use folkmoot_io::pipes;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::{BearerToken, Credential, Team};
use folkmoot_proto::client::ServerStatus;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{ClusterId, ServerId};
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;

use super::{ClientsContext, Handle, audit, serve};
use crate::listeners::admission::{Authenticated, Rejection, until_denied};
use crate::listeners::handshakes::Handshakes;
use crate::services::Login;
use crate::services::state_access::StateRequest;
use crate::services::trust::ConnectedClient;
use crate::shares::{BeyondShare, ConnectionPermits};
use crate::tls::authorities::Port;
use crate::tls::clients::Claim;
use crate::transport::close::Close;
use crate::views::Election;

/// The proof that a client has presented.
#[derive(Clone, Copy, Debug)]
pub enum Presented<'a> {
    /// A chain that a handshake with [`HttpCertificates`](crate::HttpCertificates) has
    /// verified.
    Certificate(&'a [CertificateDer<'a>]),
    Token(&'a BearerToken),
    /// None, and the configuration gives such clients this identity.
    Nothing(&'a str),
}

/// A client whose identity the server admits at present.
#[derive(Clone, Debug)]
pub struct Admitted {
    team: Option<Team>,
    authenticated: Authenticated,
    expires: Option<SystemTime>,
    from: SocketAddr,
}

impl Admitted {
    #[must_use]
    pub fn team(&self) -> Option<&Team> {
        self.team.as_ref()
    }

    #[must_use]
    pub fn credential(&self) -> &Credential {
        &self.authenticated.credential
    }

    /// Returns the time from which the server refuses the credential.
    #[must_use]
    pub fn expires(&self) -> Option<SystemTime> {
        self.expires
    }
}

/// The reason why the server refuses a client.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct NotAdmitted {
    pub message: String,
    /// False if the server has decided by a document that can be outdated.
    pub is_certain: bool,
}

/// The answer of one server of the cluster, or the reason why there is none.
#[derive(Clone, Debug)]
pub struct Report {
    /// The server's address for clients.
    pub endpoint: String,
    pub answer: Result<(ServerStatus, ServerHealth), String>,
}

/// Admits clients, and connects them to a server in this process. Such a connection has the limits
/// and the rights of one over QUIC. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Entrance {
    context: ClientsContext,
    runtime: tokio::runtime::Handle,
}

impl Entrance {
    pub(super) fn new(context: ClientsContext, runtime: tokio::runtime::Handle) -> Self {
        Self { context, runtime }
    }

    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.context.greeting.cluster
    }

    #[must_use]
    pub fn server(&self) -> ServerId {
        self.context.greeting.server
    }

    /// Returns all servers of the cluster, with the addresses that they advertise to clients.
    #[must_use]
    pub fn servers(&self) -> Vec<(ServerId, String)> {
        self.context.greeting.servers.borrow().clone()
    }

    /// Returns whether the server has no leader, and serves reads without a session (rule R77).
    #[must_use]
    pub fn has_lost_leader(&self) -> bool {
        self.context.services.view.has_lost_leader()
    }

    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.context.services.view.status().has_leader
    }

    /// Returns why the server takes no sessions although it has a leader (rule R69).
    #[must_use]
    pub fn unfitness(&self) -> Option<String> {
        let service = *self.context.services.service.borrow();
        service.reason().filter(|_| service.refuses())
    }

    /// See [`Gate::all_report_seen`](folkmoot_core::access::control::Gate::all_report_seen).
    #[must_use]
    pub fn all_report_seen(&self) -> bool {
        self.context.services.view.gate().all_report_seen()
    }

    /// See [`Gate::all_serve_sync`](folkmoot_core::access::control::Gate::all_serve_sync).
    #[must_use]
    pub fn all_serve_sync(&self) -> bool {
        self.context.services.view.gate().all_serve_sync()
    }

    /// Returns a budget for the handshakes of a listener that has one thread of its own. Messages name
    /// its `clients` so.
    #[must_use]
    pub fn handshakes(&self, clients: &'static str) -> Handshakes {
        Handshakes::new(clients, 1, self.context.services.clone())
    }

    /// Checks a proof against the access document (rule R54).
    ///
    /// # Errors
    ///
    /// The proof is unknown, revoked or expired, or its identity has no role.
    pub fn admit(&self, proof: Presented<'_>, from: SocketAddr) -> Result<Admitted, NotAdmitted> {
        let view = &self.context.services.view;
        let gate = view.gate();
        let authenticated = match proof {
            Presented::Certificate(own) => Authenticated::by_certificate(own, from),
            Presented::Token(token) => Authenticated::by_token(&gate, token, from),
            Presented::Nothing(identity) => Ok(Authenticated::anonymous(identity, from)),
        };
        if let Err(reason) = &authenticated {
            audit::log_unproved(reason, from, &self.context.services);
        }
        let checked = authenticated.and_then(|client| {
            let services = &self.context.services;
            let log = |reason: &_| audit::log_rejection(reason, &client.credential, services);
            let expires = client
                .check_use(&gate, &services.expiring)
                .inspect_err(log)?;
            Ok((client, expires))
        });
        let (authenticated, expires) = checked.map_err(|reason| self.refusal(&reason))?;
        Ok(Admitted {
            team: authenticated.team(&gate),
            authenticated,
            expires,
            from,
        })
    }

    /// Records the verified chain of a connection, so that the server can name the client if a restart
    /// would lock it out (rule R81). Keep the result as long as the connection.
    #[must_use]
    pub fn record_chain(
        &self,
        chain: &[CertificateDer<'static>],
        from: SocketAddr,
    ) -> Option<ConnectedClient> {
        let claim = Claim::read(chain.first()?, SystemTime::now()).ok()?;
        let trust = &self.context.services.trust;
        Some(trust.connect(Port::Client, chain, &claim.identity, from))
    }

    /// Audits a login that has failed before [`Entrance::admit`]. The reason must contain no secret.
    pub fn audit_login(&self, login: Login, from: SocketAddr, reason: &impl ToString) {
        self.context.services.audit_login(login, from, reason);
    }

    /// Audits a failed handshake, unless it was no attempt to log in.
    pub fn audit_tls(&self, from: SocketAddr, error: &std::io::Error) {
        self.context.services.audit_tls(from, error);
    }

    /// Waits until the server no longer admits a client.
    pub async fn until_refused(&self, client: &Admitted) -> NotAdmitted {
        let gates = self.context.services.view.gates();
        if gates.borrow().access().is_none() {
            // Nothing can be revoked, so such a cluster needs no timer for each request.
            let _ = gates.clone().changed().await;
        }
        let reason = until_denied(gates, |gate| client.authenticated.check(gate)).await;
        self.refusal(&reason)
    }

    /// Charges a socket to the team of its client after each change of roles. It never returns.
    /// `identity` returns that of the socket's last admitted request.
    pub async fn follow_team(
        &self,
        permits: &ConnectionPermits,
        identity: impl Fn() -> Option<String>,
    ) -> Infallible {
        let mut gates = self.context.services.view.gates();
        while gates.changed().await.is_ok() {
            let gate = gates.borrow_and_update().clone();
            if let Some((access, identity)) = gate.access().zip(identity()) {
                permits.transfer(access.identity_team(&identity).as_ref());
            }
        }
        std::future::pending().await
    }

    fn refusal(&self, reason: &Rejection) -> NotAdmitted {
        let is_certain = self.context.services.view.status().has_caught_up;
        let message = match is_certain {
            true => Close::Denied(reason.to_string()).to_string(),
            false => Close::NotYetAdmitted(reason.to_string()).to_string(),
        };
        NotAdmitted {
            message,
            is_certain,
        }
    }

    /// Checks that a client can have a connection that no existing session needs.
    ///
    /// # Errors
    ///
    /// Its team has its share of the connections.
    pub fn check_room(&self, client: &Admitted) -> Result<(), BeyondShare> {
        let buffers = &self.context.services.buffers;
        client
            .team()
            .map_or(Ok(()), |team| buffers.check_room(team))
    }

    /// Opens a connection with the newest protocol. Its first stream must begin with a `Hello`.
    #[must_use]
    pub fn connect(&self, client: &Admitted) -> pipes::Connection {
        let (ours, theirs) = pipes::Connection::pair();
        let handle = Handle::Pipes(ours, client.from);
        let proved = Some(client.authenticated.clone());
        let _entered = self.runtime.enter();
        let fatal = &self.context.services.fatal;
        let arrival = (Urgency::Resuming, ConnectionPermits::default());
        fatal.spawn(serve(handle, proved, arrival, self.context.clone()));
        theirs
    }

    /// Takes a new connection if a client has fallen back to TCP with it, at the server's address for
    /// clients. Returns any other one unread. This can wait for ever for the first bytes.
    ///
    /// # Errors
    ///
    /// The connection has failed.
    pub async fn divert(&self, stream: TcpStream) -> io::Result<Option<TcpStream>> {
        self.context.services.tcp.divert(stream).await
    }

    /// Returns the last holders of a name in a mount, newest first. The name is as in the names of nodes.
    /// The caller checks that its client may read the mount.
    pub async fn former_holders(&self, mount: &str, name: &str) -> Vec<FormerHolder> {
        let request = |answer| StateRequest::Holders(mount.to_owned(), name.to_owned(), answer);
        self.context.services.state().list(request).await
    }

    /// Returns the last steps of a partition, newest first. The caller checks that its client may read
    /// the map.
    pub async fn moves(&self, group: &str, partition: PartitionId) -> Vec<MoveStep> {
        let request = |answer| StateRequest::Moves(group.to_owned(), partition, answer);
        self.context.services.state().list(request).await
    }

    /// Returns the cluster's limits, unless this server has yet to catch up.
    pub async fn limits(&self) -> Option<Limits> {
        let services = &self.context.services;
        if !services.view.status().has_caught_up {
            return None;
        }
        services.state().list(StateRequest::Limits).await.pop()
    }

    /// Returns the last elections of which this server has learnt, newest first.
    #[must_use]
    pub fn elections(&self) -> Vec<Election> {
        self.context.services.elections.get()
    }

    /// Returns the reports of all servers, without the parts that the client may not read. This
    /// needs no leader.
    ///
    /// # Errors
    ///
    /// The client may not see the status of servers.
    pub async fn reports(&self, client: &Admitted) -> Result<Vec<Report>, NotAdmitted> {
        let reports = self.context.reports(client.credential(), None).await;
        reports.map_err(|denial| NotAdmitted {
            message: denial.to_string(),
            is_certain: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::FrameStream;
    use folkmoot_core::driver::ExecutionInput;
    use folkmoot_core::execution::ClientEvent;
    use folkmoot_proto::client::{ControlReply, ControlRequest};

    use super::super::Clients;
    use super::*;
    use crate::services::ToExecution;

    /// A detector may expire a session at once whose client has ended its stream.
    #[tokio::test]
    async fn the_end_of_a_pipe_gives_up_no_lease_and_leaves_no_task() {
        let (context, mut events) = super::super::tests::context();
        let runtime = tokio::runtime::Handle::current();
        let entrance = Entrance::new(context, runtime.clone());
        let from = "127.0.0.1:1".parse().unwrap();
        let client = entrance.admit(Presented::Nothing("client"), from).unwrap();
        let connection = entrance.connect(&client);
        let mut control = FrameStream::open(&connection);
        control
            .queue(&ControlRequest::Hello { cluster: None })
            .unwrap();
        let welcome = control.next().await.unwrap();
        assert!(matches!(welcome, ControlReply::Welcome { .. }));
        drop(connection.open());

        let (mut clients, mut inputs) = (Clients::new(1 << 20), Vec::new());
        let mut next_input = async || loop {
            clients.handle(events.recv().await.unwrap(), &mut inputs);
            if let Some(ToExecution::Input(ExecutionInput::Client(event), _)) = inputs.pop() {
                return event;
            }
        };
        let ended = next_input().await;
        assert!(matches!(
            ended,
            ClientEvent::StreamClosed {
                by_client: false,
                ..
            }
        ));
        connection.close("the test has ended");
        let closed = next_input().await;
        assert!(matches!(closed, ClientEvent::ConnectionClosed { .. }));
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    }
}
