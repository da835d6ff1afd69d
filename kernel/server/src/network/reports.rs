//! The reports of all servers, for clients that reach only this one.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_proto::ServerId;
use folkmoot_proto::client::ServerStatus;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::peer::PeerMessage;
use tokio::sync::mpsc;

use super::NetworkEvent;
use crate::listeners::quic::Report;
use crate::peers::dial::Peers;

/// The time in which a server must answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

type Answer = Result<(ServerStatus, ServerHealth), String>;
/// The recipient of a round. It gets this server's answer first.
pub(crate) type Answers = mpsc::UnboundedSender<(ServerId, Answer)>;

/// The latest request to the other servers.
#[derive(Default)]
pub(super) struct Round {
    number: u64,
    answers: Option<Answers>,
}

impl Round {
    /// Ends the former round, and asks all servers that `own` lists.
    pub(super) fn begin(
        &mut self,
        own: (ServerStatus, ServerHealth),
        peers: &Peers,
        answers: Answers,
    ) {
        self.number += 1;
        let (round, here) = (self.number, own.0.server);
        let others = own.0.members.iter().flatten().map(|listed| listed.server);
        let others: Vec<_> = others.filter(|server| *server != here).collect();
        // Sending fails only if the client has gone.
        let _ = answers.send((here, Ok(own)));
        for server in others {
            let reason = match peers.version(server) {
                None => format!("server {here} has no connection to server {server}"),
                Some(version) if version < Version::V3 => format!(
                    "server {server} runs an earlier release: see `folkmoot cluster status`"
                ),
                Some(_) => {
                    peers.send(server, &PeerMessage::AskReport { round });
                    continue;
                }
            };
            let _ = answers.send((server, Err(reason)));
        }
        self.answers = Some(answers);
    }

    pub(super) fn answered(&self, from: ServerId, report: (u64, ServerStatus, ServerHealth)) {
        let (round, status, health) = report;
        if let Some(answers) = self.answers.as_ref().filter(|_| round == self.number) {
            let _ = answers.send((from, Ok((status, health))));
        }
    }
}

/// Runs a round, and returns a report for each server. `endpoint` stands for this server while its
/// log does not list it.
pub(crate) async fn collect(events: &mpsc::Sender<NetworkEvent>, endpoint: &str) -> Vec<Report> {
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    let (mut endpoints, mut answers) = (BTreeMap::new(), BTreeMap::new());
    let round = async {
        events.send(NetworkEvent::Reports(sender)).await.ok()?;
        let (here, own) = arrivals.recv().await?;
        endpoints.insert(here, endpoint.to_owned());
        let listed = own.iter().flat_map(|(status, _)| &status.members).flatten();
        endpoints.extend(listed.map(|listed| (listed.server, listed.client_address.clone())));
        answers.insert(here, own);
        while answers.len() < endpoints.len() {
            answers.extend([arrivals.recv().await?]);
        }
        Some(())
    };
    let _ = tokio::time::timeout(ANSWER_TIMEOUT, round).await;
    let silent = || Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()));
    if endpoints.is_empty() {
        endpoints.insert(ServerId::ZERO, endpoint.to_owned());
    }
    let report = |(server, endpoint)| Report {
        endpoint,
        answer: answers.remove(&server).unwrap_or_else(silent),
    };
    endpoints.into_iter().map(report).collect()
}
