//! The requests that only the leader carries out, and the choice of the server that gets them.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::ServerId;
use folkmoot_proto::client::{ControlRequest, ServerStatus};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::servers::{ConsensusRole, ServerChange};

use super::{Source, StatusAnswer, answered, ask_cluster, denial, relay_among};
use crate::ClientConfig;
use crate::error::ChangeError;
use crate::transport::connector::Connector;
use crate::transport::link::Greeted;
use crate::transport::wire::failed;

/// The pause before a request is repeated that needs a leader.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Sends a request to the leader. If no server leads at present, or another change is in progress,
/// tries again until the connection's timeout.
pub(super) async fn ask_leader(
    config: ClientConfig,
    request: &ControlRequest,
) -> Result<ServerId, ChangeError> {
    let until = tokio::time::Instant::now() + config.connect_timeout;
    let connector = Arc::new(Connector::new(config)?);
    let result = loop {
        let answers = ask_cluster(&connector).await;
        let asked = match Route::find(&answers, request) {
            None => Err(denial(&answers).map_or(ChangeError::NoLeader, ChangeError::from)),
            Some(Route { endpoint, advice }) => {
                let ask = async |server: &mut Greeted| server.change_servers(request).await;
                let answer = connector.change(endpoint, ask).await;
                let answer = answer.map_err(|error| match advice {
                    Some(advice) if error.is_unanswered() => {
                        failed(format!("at {endpoint} there is {error}; {advice}"))
                    }
                    _ => error,
                });
                answer
                    .map_err(ChangeError::from)
                    .and_then(|result| result.map_err(|refused| ChangeError::Refused { refused }))
            }
        };
        let is_over = tokio::time::Instant::now() >= until;
        match asked {
            Err(error) if error.is_retryable() && !is_over => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            asked => break asked,
        }
    };
    connector.close().await;
    result
}

/// The server that gets a request for the leader.
struct Route<'a> {
    endpoint: &'a str,
    /// The remedy if the endpoint does not answer.
    advice: Option<String>,
}

impl<'a> Route<'a> {
    /// Chooses the leader, or the server that has relayed the leader's report.
    fn find(answers: &'a [(String, StatusAnswer)], request: &ControlRequest) -> Option<Self> {
        let (endpoint, leader) = answered(answers)
            .find(|(_, answer)| answer.report.0.consensus_role() == ConsensusRole::Leader)?;
        let is_relayed = matches!(leader.source, Source::Relay);
        let Some((relay_endpoint, relay)) = relay_among(answers).filter(|_| is_relayed) else {
            let advice = None;
            return Some(Self { endpoint, advice });
        };
        let advice = cannot_relay(relay.report.0.server, &leader.report.0, request);
        let endpoint = match advice {
            // The leader's own address can still be reachable.
            Some(_) => endpoint,
            None => relay_endpoint,
        };
        Some(Self { endpoint, advice })
    }
}

/// Returns the reason why a server cannot relay a request to the leader, and the remedy.
fn cannot_relay(
    relay: ServerId,
    leader: &ServerStatus,
    request: &ControlRequest,
) -> Option<String> {
    let peer = leader.peers.iter().find(|peer| peer.server == relay);
    let protocol = peer.and_then(|peer| peer.protocol);
    let leader = leader.server;
    if protocol.is_some_and(|protocol| protocol < Version::V6.number()) {
        return Some(format!(
            "server {relay} or the leader, server {leader}, runs an earlier release: behind a \
             forwarded port, forward that of the leader"
        ));
    }
    // A removed server ends, so the operator could not see the result.
    let removes_relay = matches!(request, ControlRequest::ChangeServers(change)
        if matches!(**change, ServerChange::Remove { server, .. } if server == relay));
    removes_relay.then(|| {
        format!(
            "server {relay} does not relay its own removal: behind a forwarded port, forward that \
             of another server"
        )
    })
}
