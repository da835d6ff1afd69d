//! The checks of input from peers. Consensus drops a message that no correct server sends, and
//! stops for one that proves a loss of safety.

use std::fmt;

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::{LogIndex, Term};

use super::configuration::Configuration;

/// The highest term or index that a peer or a file can state. No cluster reaches it, and counting on
/// from it cannot overflow.
const POSITION_MAX: u64 = u64::MAX / 2;

/// Returns whether a cluster can have reached this term and this entry.
pub(super) const fn is_reachable(term: Term, index: LogIndex) -> bool {
    term.0 <= POSITION_MAX && index.0 <= POSITION_MAX
}

/// Returns whether the term of a message can be adopted. Its other numbers only count once they
/// were compared with the log.
pub(super) const fn has_reachable_term(message: &ConsensusMessage) -> bool {
    match message {
        ConsensusMessage::VoteRequest { term, .. }
        | ConsensusMessage::VoteReply { term, .. }
        | ConsensusMessage::Append { term, .. }
        | ConsensusMessage::AppendReply { term, .. }
        | ConsensusMessage::Heartbeat { term, .. }
        | ConsensusMessage::HeartbeatReply { term, .. }
        | ConsensusMessage::TimeoutNow { term }
        | ConsensusMessage::ReadRequest { term, .. }
        | ConsensusMessage::ReadReply { term, .. }
        | ConsensusMessage::NoRoom { term }
        | ConsensusMessage::Join { term, .. } => term.0 <= POSITION_MAX,
        ConsensusMessage::IdentityRequest { .. } | ConsensusMessage::IdentityReply { .. } => true,
    }
}

/// Returns whether a correct leader of the term `led` can have these entries after `previous`.
pub(super) fn are_of_leader(led: Term, previous: (LogIndex, Term), entries: &[Entry]) -> bool {
    // No leader appends entry 1, so it has term 0.
    let is_possible = |(index, term): (LogIndex, Term)| {
        term <= led && is_reachable(term, index) && (index > LogIndex(1) || term == Term::ZERO)
    };
    let (mut index, mut term) = previous;
    is_possible(previous)
        && entries.iter().all(|entry| {
            let follows = entry.index == index.next() && entry.term >= term;
            (index, term) = (entry.index, entry.term);
            follows
                && is_possible((index, term))
                && (entry.kind == EntryKind::Bootstrap) == (index == LogIndex(1))
                && Configuration::from_entry(entry).is_ok()
        })
}

/// Stops this server, because a well-formed message proves that the cluster has broken a guarantee
/// of Raft. To continue would spread the damage.
#[track_caller]
pub(super) fn stop_for_lost_safety(proof: fmt::Arguments) -> ! {
    panic!(
        "the cluster has lost its safety, because {proof}: check whether a data directory was \
         copied or set back, or a disk has lost synced writes"
    )
}
