//! The requests on a connection's control stream.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_core::access::Permitted;
use folkmoot_core::access::control::{BackUp, Control, Heartbeat, OperatorRequest, Renewal};
use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::client::{ControlReply, ControlRequest};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::{CLIENT_EXPIRY, ServerHealth};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::join::JoinRequest;
use folkmoot_proto::servers::ChangeRefused;
use tokio::sync::{Semaphore, oneshot};

use super::{Client, ClientsContext, ClientsEvent, Handle, OperatorEvent, audit, registry};
use crate::listeners::admission::until_denied;
use crate::lock::lock;
use crate::snapshots::transfer::{self, SnapshotError};
use crate::transport::close::Close;
use crate::transport::stream::FrameReader;
use crate::{clock, tls};

/// The time after which a request of an operator stays without an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct ControlStream {
    client: Client,
    id: ConnectionId,
    context: ClientsContext,
    backup_turns: Arc<Semaphore>,
}

impl ControlStream {
    pub(super) fn new(client: Client, id: ConnectionId, context: ClientsContext) -> Self {
        Self {
            client,
            id,
            context,
            backup_turns: Arc::new(Semaphore::new(1)),
        }
    }

    /// Serves requests until the stream ends, or one is refused. Then closes the connection: clients
    /// of all releases show its reason, and they ask for more than heartbeats only on separate ones.
    pub(super) async fn serve(self, mut reader: FrameReader) {
        let (client, services) = (&self.client, &self.context.services);
        loop {
            let (requests, bytes) = match reader.read::<ControlRequest>().await {
                Ok(Some(read)) => read,
                Ok(None) => return client.close(Close::Gone),
                Err(error) => {
                    if !error.is_senders_fault() {
                        client.handle.wait_for_reason().await;
                    }
                    // A second close would hide that the client has closed the connection.
                    if !client.handle.is_closed() {
                        client.close(Close::from(error));
                    }
                    return;
                }
            };
            for request in requests {
                let gate = services.view.gate();
                let intent = audit::intent(&request, services);
                // The connection is about to close for this reason, after its last frames.
                if let Err(reason) = client.authenticated.check(&gate) {
                    self.log_refusal(intent, Refused::denied(&reason));
                    continue;
                }
                match gate.permit(&client.authenticated.credential, request) {
                    Ok(permitted) => self.carry_out(permitted, intent, bytes).await,
                    Err(denial) => {
                        self.log_refusal(intent, Refused::denied(&denial));
                        let (identity, from) = (client.identity(), client.address());
                        tracing::warn!(identity, %from, "refused a control request: {denial}");
                        return client.handle.close(&Close::Denied(denial.to_string()));
                    }
                }
            }
        }
    }

    /// Begins a permitted request, which has arrived in a batch of `bytes`.
    async fn carry_out(&self, request: Control, intent: Option<Intent>, bytes: usize) {
        let credential = &self.client.authenticated.credential;
        let may_begin = audit::log(
            &request,
            intent.as_ref(),
            credential,
            &self.context.services,
        )
        .await;
        match request {
            Control::Operator(_) if !may_begin => {
                let result = Box::new(Err(ChangeRefused::NotLeading { leader: None }));
                self.reply(ControlReply::ServersChanged { result }).await;
            }
            _ if !may_begin => {
                self.log_refusal(intent, Refused::new("no-leader", &Close::NotLogged));
                self.client.close(Close::NotLogged);
            }
            Control::Hello => {}
            Control::Heartbeat(heartbeat) => self.heartbeat(heartbeat, bytes).await,
            Control::Operator(request) => self.ask_network(request, intent).await,
            Control::Renew(renewal) => self.renew(renewal, intent).await,
            Control::Join(request) => self.join(request, intent).await,
            Control::BackUp(request) => {
                let turn = self.backup_turns.clone().acquire_owned().await;
                let backup = back_up(request, self.client.clone(), self.context.clone());
                self.context.services.fatal.spawn(async move {
                    backup.await;
                    drop(turn);
                });
            }
        }
    }

    async fn heartbeat(&self, heartbeat: Permitted<Heartbeat>, bytes: usize) {
        let Heartbeat { sequence, sessions } = heartbeat.into_inner();
        let rtt_micros = self.client.handle.rtt().as_micros();
        let heartbeat = registry::Heartbeat {
            sequence,
            arrived: clock::tick(),
            rtt_micros: u32::try_from(rtt_micros).unwrap_or(u32::MAX),
            sessions,
        };
        let team_queue = self.client.tenant.team_queue();
        let permit = self
            .context
            .services
            .queue
            .admit_heartbeat(team_queue.as_ref(), bytes)
            .await;
        let event = ClientsEvent::Heartbeat(self.id, heartbeat, permit);
        self.context.send(event).await;
    }

    /// Waits for the reply, so that a flood of one client's requests leaves room for those of others.
    async fn ask_network(&self, request: Permitted<OperatorRequest>, intent: Option<Intent>) {
        let (reply, replied) = oneshot::channel();
        let event = OperatorEvent::Request {
            credential: self.client.authenticated.credential.clone(),
            request,
            // `[auto]` asks each server in turn, and several would relay the same addition.
            may_relay: !matches!(self.client.handle, Handle::Pipes(..)),
            reply,
        };
        let turn = self
            .context
            .operator_semaphores
            .turn(self.client.tenant.team().as_ref())
            .await;
        // These fail only while the server stops.
        let _ = self.context.operators.send(event).await;
        drop(turn);
        // A leader's answer can be lost. The change may have begun, so the client gets no refusal.
        if let Ok(Ok(mut reply)) = tokio::time::timeout(ANSWER_TIMEOUT, replied).await {
            if let ControlReply::Health(health) = &mut reply {
                omit_later_warnings(health, self.client.version);
            }
            if let ControlReply::Health(health) = &reply
                && self.client.version >= Version::V4
            {
                self.reply(ControlReply::ServerKeys(health.keys.clone()))
                    .await;
                for part in super::reports::later_parts(health, self.client.version) {
                    self.reply(part).await;
                }
            }
            self.conclude(intent, reply).await;
        }
    }

    fn log_refusal(&self, intent: Option<Intent>, refused: Refused) {
        let credential = &self.client.authenticated.credential;
        audit::log_refusal(intent, refused, credential, &self.context.services);
    }

    /// Sends the result of a permitted request, and logs it if it is a refusal.
    async fn conclude(&self, intent: Option<Intent>, reply: ControlReply) {
        if let Some(refused) = audit::refusal_in(&reply) {
            self.log_refusal(intent, refused);
        }
        self.reply(reply).await;
    }

    async fn reply(&self, reply: ControlReply) {
        self.context
            .send(ClientsEvent::Reply(Some(self.id), reply))
            .await;
    }

    async fn join(&self, request: Permitted<JoinRequest>, intent: Option<Intent>) {
        let (deposits, view) = (
            self.context.deposits.clone(),
            self.context.services.view.clone(),
        );
        match tokio::task::spawn_blocking(move || deposits.serve(request, &view)).await {
            Ok(result) => {
                self.conclude(intent, ControlReply::Join(Box::new(result)))
                    .await
            }
            Err(error) if error.is_cancelled() => {}
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }

    /// Replaces the certificate of this server.
    async fn renew(&self, renewal: Permitted<Renewal>, intent: Option<Intent>) {
        let own = self.context.certificate.clone();
        let keys = self.context.services.keys.clone();
        let replaced = tokio::task::spawn_blocking(move || {
            let (files, new) = (lock(&own.files), [&*renewal.certificate, &*renewal.key]);
            tls::replace(&files, (own.server, own.protocol), new, |key| {
                keys.is_revoked(key)
            })
        });
        let result = match replaced.await {
            Ok(replaced) => replaced.map_err(|error| error.to_string()),
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        };
        if let Ok(key) = result {
            // The operator's next command can revoke the former key.
            let used = self.context.services.keys.until_used(key);
            let _ = tokio::time::timeout(tls::LOOK_EVERY, used).await;
            let identity = self.client.identity();
            tracing::info!(
                identity,
                "an operator has replaced the certificate of this server"
            );
        }
        let result = result.map(drop);
        self.conclude(intent, ControlReply::CertificateRenewed { result })
            .await;
    }
}

/// Sends the state to a client, for as long as it has the right. One client at a time gets it, so
/// that backups cannot slow down the server together.
async fn back_up(_: Permitted<BackUp>, client: Client, context: ClientsContext) {
    let (services, identity) = (&context.services, client.identity());
    let denied = until_denied(services.view.gates(), |gate| {
        let permitted = gate.permit(&client.authenticated.credential, ControlRequest::BackUp);
        permitted.map(|_| None).map_err(Into::into)
    });
    let sent = async {
        match &client.handle {
            Handle::Quic(connection) => {
                let _turn = context.backups.acquire().await;
                transfer::back_up(connection, &services.state()).await
            }
            Handle::Tcp(connection) => {
                let stream = connection.accept_backup().await;
                let mut stream = stream.ok_or(SnapshotError::Ended)?;
                let _turn = context.backups.acquire().await;
                transfer::write_backup(&mut stream, &services.state()).await
            }
            // The HTTP API requests none.
            Handle::Pipes(..) => Err(SnapshotError::Ended),
        }
    };
    tokio::select! {
        // Execution publishes a document before it reads from a state that contains it. So in this
        // order, nothing is sent of a state in which the client has lost its right.
        biased;
        reason = denied => {
            let intent = audit::intent(&ControlRequest::BackUp, services);
            let credential = &client.authenticated.credential;
            audit::log_refusal(intent, Refused::denied(&reason), credential, services);
            client.close(Close::Denied(reason.to_string()));
        }
        sent = sent => match sent {
            Ok(meta) => tracing::info!(identity, zxid = %meta.zxid, "sent a backup to a client"),
            Err(error) => {
                tracing::warn!(identity, %error, "could not send a backup to a client");
                client.close(Close::Gone);
            }
        },
    }
}

/// Removes the warnings for which a command of an earlier release would fail its checks.
fn omit_later_warnings(health: &mut ServerHealth, version: Version) {
    if version < Version::V4 {
        health
            .problems
            .retain(|problem| problem.code != CLIENT_EXPIRY);
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::access::{CLIENT, Credential};

    use super::*;
    use crate::listeners::admission::Authenticated;
    use crate::listeners::quic::Tenant;
    use crate::problems::{ProblemKind, Problems};

    #[tokio::test]
    async fn r55_teams_take_turns_at_requests_for_the_status() {
        let (operators, mut inbox) = tokio::sync::mpsc::channel(1);
        let mut context = super::super::tests::context().0;
        context.operators = operators;
        let teams = ["shop", "shop", "shop", "shop", "shop", "pay"];
        let requests = teams.map(|team| {
            let from = "127.0.0.1:1".parse().unwrap();
            let client = Client {
                handle: Handle::Pipes(folkmoot_io::pipes::Connection::pair().0, from),
                version: Version::NEWEST,
                authenticated: Authenticated::anonymous(team, from),
                tenant: Tenant::new(Some(context.services.queue.team_queue(team.into()))),
            };
            let gate = context.services.view.gate();
            let request = gate.permit(&Credential::named(CLIENT), ControlRequest::Status);
            let Ok(Control::Operator(request)) = request else {
                panic!("{request:?}");
            };
            let stream = ControlStream::new(client, ConnectionId(1), context.clone());
            async move { stream.ask_network(request, None).await }
        });
        drop(context);
        let mut order = Vec::new();
        tokio::join!(futures_util::future::join_all(requests), async {
            while let Some(OperatorEvent::Request { credential, .. }) = inbox.recv().await {
                order.push(credential.identity.clone());
            }
        });
        // One request fills the queue, and one more of that team waits in front of it.
        assert_eq!(order, ["shop", "shop", "pay", "shop", "shop", "shop"]);
    }

    #[test]
    fn a_released_command_sees_each_problem_except_the_expiry_of_clients() {
        let (problems, mut health) = (Problems::default(), ServerHealth::default());
        problems.begin(ProblemKind::ClientExpiry, "", "expires");
        problems.begin(ProblemKind::Audit, "", "fails");
        for (version, first) in [(Version::V4, CLIENT_EXPIRY), (Version::V3, "audit")] {
            health.problems = problems.list();
            omit_later_warnings(&mut health, version);
            assert_eq!(health.problems[0].code, first);
        }
    }
}
