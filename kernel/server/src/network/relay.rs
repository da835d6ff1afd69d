//! Changes of the servers or the leader, for operators who reach only this server.
//!
//! This server has checked the permission, and logged the request. It sends the request once, and the
//! leader passes it to no other server. So a change cannot begin twice.

use std::collections::BTreeMap;

use folkmoot_core::access::control::OperatorRequest;
use folkmoot_proto::ServerId;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::ControlReply;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::{PeerMessage, RelayedChange};
use folkmoot_proto::servers::ChangeRefused;
use tokio::sync::oneshot;

use super::{Loop, NetworkStage};

/// The requests that wait for the answer of a leader.
pub(super) struct Relay {
    last: u64,
    waiting: BTreeMap<u64, oneshot::Sender<ControlReply>>,
}

impl Relay {
    /// `run` differs for each start, so that no answer for a former process fits a request.
    pub(super) fn new(run: u64) -> Self {
        Self {
            last: run,
            waiting: BTreeMap::new(),
        }
    }

    /// Returns the number of a new request.
    fn register(&mut self, reply: oneshot::Sender<ControlReply>) -> u64 {
        self.waiting.retain(|_, reply| !reply.is_closed());
        self.last = self.last.wrapping_add(1);
        self.waiting.insert(self.last, reply);
        self.last
    }

    pub(super) fn answered(&mut self, number: u64, result: Box<Result<ServerId, ChangeRefused>>) {
        if let Some(reply) = self.waiting.remove(&number) {
            // This fails only if the client has gone.
            let _ = reply.send(ControlReply::ServersChanged { result });
        }
    }
}

impl NetworkStage {
    /// Sends a request to the leader. Returns `reply` if this server must answer the request itself.
    pub(super) fn relay(
        &self,
        credential: &Credential,
        request: &OperatorRequest,
        reply: oneshot::Sender<ControlReply>,
        state: &mut Loop,
    ) -> Option<oneshot::Sender<ControlReply>> {
        let is_other = |leader: &ServerId| *leader != self.own.server;
        let can_receive = |leader: &ServerId| state.peers.version(*leader) >= Some(Version::V6);
        let leader = self.consensus.leader().filter(is_other).filter(can_receive);
        let Some((leader, request)) = leader.zip(request.for_leader()) else {
            return Some(reply);
        };
        let change = RelayedChange {
            number: state.relay.register(reply),
            credential: credential.clone(),
            document: self.services.view.gate().document_version(),
            request,
        };
        state
            .peers
            .send(leader, &PeerMessage::RelayChange(Box::new(change)));
        None
    }

    /// Begins a change that another server has sent, and sends it the result.
    pub(super) fn answer_relayed(&mut self, from: ServerId, change: &RelayedChange, state: &Loop) {
        let permitted = self.services.view.gate().permit_relayed(change);
        let identity = &change.credential.identity;
        let result = match permitted.map(|request| self.answer(identity, &request, state)) {
            Some(ControlReply::ServersChanged { result }) => result,
            // The client asks again. Once its server has this document, that server decides and logs.
            _ => Box::new(Err(ChangeRefused::NotLeading { leader: None })),
        };
        let number = change.number;
        state
            .peers
            .send(from, &PeerMessage::RelayedResult { number, result });
    }
}
