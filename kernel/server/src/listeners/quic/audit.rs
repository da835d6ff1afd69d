//! Logs control requests before they begin or when they are refused, once the cluster has an access
//! document (rule R57).

use std::net::SocketAddr;
use std::time::Duration;

use folkmoot_core::access::control::{Control, OperatorRequest};
use folkmoot_proto::access::{ClusterPart, Credential, ROOT, Target};
use folkmoot_proto::client::{ControlReply, ControlRequest};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::join::{JoinRefused, JoinRequest};
use folkmoot_proto::servers::{ChangeRefused, ServerChange};
use tokio::sync::oneshot;

use crate::listeners::admission::Rejection;
use crate::services::{Announce, Login, Services, ToExecution};

/// The time after which a request is refused, because it was not logged.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time after which a request that must work without a majority begins anyway.
const REPAIR_PATIENCE: Duration = Duration::from_secs(1);

/// Logs a request, if it needs that. Returns whether it may begin.
pub(super) async fn log(
    request: &Control,
    intent: Option<&Intent>,
    credential: &Credential,
    services: &Services,
) -> bool {
    let is_needed = |_: &&Intent| needs_line(request) && services.view.gate().access().is_some();
    let Some(intent) = intent.filter(is_needed).cloned() else {
        return true;
    };
    let (logged, signal) = oneshot::channel();
    let announce = Announce {
        credential: credential.clone(),
        intent,
        logged,
    };
    (services.queue).send(vec![ToExecution::Announce(Box::new(announce))]);
    let repairs = credential.identity == ROOT || matches!(request, Control::Renew(_));
    let patience = if repairs { REPAIR_PATIENCE } else { PATIENCE };
    let signal = tokio::time::timeout(patience, signal).await;
    repairs || matches!(signal, Ok(Ok(())))
}

fn needs_line(request: &Control) -> bool {
    match request {
        Control::Hello | Control::Heartbeat(_) => false,
        // The log has the creation of the marker, and the claim.
        Control::Join(_) => false,
        Control::Operator(request) => {
            !matches!(**request, OperatorRequest::Status | OperatorRequest::Health)
        }
        Control::BackUp(_) | Control::Renew(_) => true,
    }
}

/// Logs a refusal, if the request has an intent. Execution limits the rate.
pub(super) fn log_refusal(
    intent: Option<Intent>,
    refused: Refused,
    credential: &Credential,
    services: &Services,
) {
    if let Some(intent) = intent {
        let refusal = Box::new((credential.clone(), intent, refused));
        services.queue.send(vec![ToExecution::Refused(refusal)]);
    }
}

/// Logs that a client with a proved identity is not admitted. Its request is never read.
pub(super) fn log_rejection(reason: &Rejection, credential: &Credential, services: &Services) {
    // Until then, the document can be outdated, and the client tries again.
    if services.view.status().has_caught_up {
        let mut intent = Intent::default();
        intent.set("connect", "", []);
        log_refusal(Some(intent), Refused::denied(reason), credential, services);
    }
}

/// Logs that a client has proved no identity.
pub(super) fn log_unproved(reason: &Rejection, from: SocketAddr, services: &Services) {
    match reason {
        // The document can be outdated, and the client tries again.
        Rejection::UnknownToken if !services.view.status().has_caught_up => {}
        Rejection::UnknownToken => services.audit_login(Login::Token, from, reason),
        _ => services.audit_login(Login::Tls, from, reason),
    }
}

/// Returns the refusal of a permitted request, unless its client only has to ask again.
pub(super) fn refusal_in(reply: &ControlReply) -> Option<Refused> {
    match reply {
        ControlReply::ServersChanged { result } => match &**result {
            Ok(_) | Err(ChangeRefused::NotLeading { .. }) => None,
            Err(reason) => Some(Refused::new("servers-not-changed", reason)),
        },
        ControlReply::CertificateRenewed {
            result: Err(reason),
        } => Some(Refused::new("certificates-not-renewed", reason)),
        ControlReply::Join(result) => match &**result {
            Ok(_) | Err(JoinRefused::NotApplied) => None,
            Err(reason @ (JoinRefused::OtherKey | JoinRefused::WrongSecret)) => {
                Some(Refused::denied(reason))
            }
            Err(reason) => Some(Refused::new("servers-not-changed", reason)),
        },
        _ => None,
    }
}

/// Describes a request, unless it only keeps a connection or a session alive.
pub(super) fn intent(request: &ControlRequest, services: &Services) -> Option<Intent> {
    let on = |part, operation, name: &str| {
        Some(Intent::new(operation, name, &Target::Cluster(part).text()))
    };
    let on_servers =
        |operation, name: &dyn ToString| on(ClusterPart::Servers, operation, &name.to_string());
    match request {
        ControlRequest::Hello { .. }
        | ControlRequest::HelloWithToken(_)
        | ControlRequest::Heartbeat { .. } => None,
        ControlRequest::Status | ControlRequest::Health => on_servers("status", &""),
        ControlRequest::BackUp => on(ClusterPart::Backups, "back-up", ""),
        ControlRequest::RenewCertificate { .. } => {
            on_servers("renew-certificate", &services.server)
        }
        ControlRequest::TransferLeadership { to: None } => on_servers("transfer-leadership", &""),
        ControlRequest::TransferLeadership { to: Some(to) } => {
            on_servers("transfer-leadership", to)
        }
        ControlRequest::Join(request) => match &**request {
            JoinRequest::Deposit(it) => on_servers("invite-server", &it.server),
            JoinRequest::Certify(it) => on_servers("certify-server", &it.server),
        },
        ControlRequest::ChangeServers(change) => match &**change {
            ServerChange::Add {
                peer_address,
                replaces: Some(server),
                ..
            } => on_servers("replace-server", &format!("{server}={peer_address}")),
            ServerChange::Add { peer_address, .. } => on_servers("add-server", peer_address),
            ServerChange::Remove { server, .. } => on_servers("remove-server", server),
            ServerChange::Move {
                server,
                peer_address,
                ..
            } => on_servers("move-server", &format!("{server}={peer_address}")),
        },
    }
}
