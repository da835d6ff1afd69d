//! The reports of all servers, for clients that reach only this one.

use folkmoot_proto::ServerId;
use folkmoot_proto::client::ServerStatus;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::peer::PeerMessage;

use crate::listeners::quic::Answers;
use crate::peers::dial::Peers;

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
