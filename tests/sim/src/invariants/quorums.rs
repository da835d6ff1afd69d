//! A server decides only with a quorum: it is elected by the votes that it has received (Raft §5.2,
//! rule R45), and confirms a read only with servers that have sent a message since (rule R20). A
//! server that has lost its data claims no part in a quorum (rule R21).

use std::collections::BTreeMap;

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{ServerId, Term};

use crate::violation::{Checked, Violation};

/// The messages that the servers have received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quorums {
    /// The number of messages so far, which serves as a clock.
    received: u64,
    /// The number of the last message, by receiver and sender.
    last: BTreeMap<(ServerId, ServerId), u64>,
    /// The servers from which a candidate has received a vote.
    votes: BTreeMap<(ServerId, Term), Vec<ServerId>>,
}

pub(super) fn is_quorum(listed: &Servers, servers: &[ServerId]) -> bool {
    let agrees = |server| servers.contains(&server);
    listed.failures_survived(agrees).is_some()
}

impl Quorums {
    pub(crate) fn received(&mut self, by: ServerId, from: ServerId, message: &ConsensusMessage) {
        self.received += 1;
        self.last.insert((by, from), self.received);
        if let ConsensusMessage::VoteReply {
            term,
            pre: false,
            granted: true,
        } = message
        {
            self.votes.entry((by, *term)).or_default().push(from);
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.received
    }

    /// Returns `server`, and those from which it has received a message after `since`.
    pub(super) fn in_contact(&self, server: ServerId, since: u64) -> Vec<ServerId> {
        let all = (server, ServerId::ZERO)..=(server, ServerId(u64::MAX));
        let recent = self.last.range(all).filter(|(_, at)| **at > since);
        recent.map(|((_, from), _)| *from).chain([server]).collect()
    }

    /// Checks the election of a server whose log ends with these servers.
    pub(super) fn elected(&mut self, server: ServerId, term: Term, listed: &Servers) -> Checked {
        let mut votes = self.votes.remove(&(server, term)).unwrap_or_default();
        votes.push(server);
        if is_quorum(listed, &votes) {
            return Ok(());
        }
        let facts = format!("server {server} leads term {term} by {votes:?} of {listed:?}");
        Err(Violation::new("election_quorum", facts))
    }
}

/// Checks a message of a server that has lost its data, and has not joined again.
pub(super) fn sent_without_vote(server: ServerId, message: &ConsensusMessage) -> Checked {
    let counts = match message {
        ConsensusMessage::VoteReply { granted, .. } => *granted,
        ConsensusMessage::AppendReply { is_voting, .. }
        | ConsensusMessage::HeartbeatReply { is_voting, .. } => *is_voting,
        ConsensusMessage::ReadRequest { is_voting, .. } => *is_voting == Some(true),
        _ => false,
    };
    if !counts {
        return Ok(());
    }
    let facts = format!("server {server} has lost its data, but sends {message:?}");
    Err(Violation::new("wiped_votes", facts))
}
