//! The turn of a server's network stage, without I/O. The server and the simulator call the same
//! function, and only carry out the actions, in order. The simulator thus tests the order of steps
//! that runs.

use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick};

use crate::consensus::{Action, Consensus, ConsensusEvent, LogRead, PersistId, ProposedBatch};

/// An input for consensus.
#[derive(Debug)]
pub enum ConsensusInput {
    /// A message of a server, and the incarnation of its data directory.
    Message(ServerId, Incarnation, ConsensusMessage),
    /// All writes up to this one are on disk.
    Durable(PersistId),
    /// The commit mark is written.
    Marked,
    /// Entries were read from disk.
    LogRead(LogRead),
    /// Execution proposes a batch.
    Propose(ProposedBatch),
    /// Execution requests a read barrier.
    ReadBarrier(ReadContext),
    /// Execution requests a confirmation that this server still leads.
    ConfirmLeadership(ReadContext),
    /// Execution has applied the entries up to this one.
    Applied(LogIndex),
    /// The host has memory for this number of bytes in each cache and queue.
    Allowance(usize),
    /// A snapshot from the leader of this term is complete and durable.
    SnapshotPrepared(Term, StateMeta),
    /// A snapshot that ends with this entry is being sent to a peer.
    SnapshotBegun(ServerId, LogIndex),
    /// A peer has received its snapshot.
    SnapshotSent(ServerId),
    /// A snapshot could not be sent to a peer.
    SnapshotFailed(ServerId),
    /// The log no longer has the entries up to this one.
    LogRemoved(LogIndex),
    /// The process that led this term has ended.
    LeaderEnded(Term),
    /// The disk has room for client writes, or no longer has.
    Room(bool),
    /// Transfer leadership before the server stops.
    TransferLeadership,
}

/// Passes inputs to consensus, and returns the resulting actions. `now` is the time on the stage's
/// [active clock](crate::clock), which must have been read after the inputs were dequeued (rule R8).
pub fn consensus_turn(
    consensus: &mut Consensus,
    now: Tick,
    inputs: impl IntoIterator<Item = ConsensusInput>,
) -> Vec<Action> {
    let mut actions = Vec::new();
    for input in inputs {
        match input {
            ConsensusInput::Message(from, incarnation, message) => {
                consensus.handle_message_of(now, (from, incarnation), message);
            }
            ConsensusInput::Durable(id) => consensus.handle_durable(now, id),
            ConsensusInput::Marked => consensus.handle_marked(now),
            ConsensusInput::LogRead(read) => consensus.handle_log_read(now, read),
            ConsensusInput::Propose(batch) => {
                let term = batch.term;
                if let Err(reason) = consensus.propose(now, batch) {
                    // Execution must receive the entries that were committed before first (rule
                    // R3).
                    actions.extend(drain(consensus));
                    let last_appended = consensus.last_appended();
                    let refused = ConsensusEvent::ProposeRefused {
                        reason,
                        term,
                        last_appended,
                    };
                    actions.push(refused.into());
                }
            }
            ConsensusInput::ReadBarrier(context) => consensus.read_barrier(now, context),
            ConsensusInput::ConfirmLeadership(context) => {
                consensus.confirm_leadership(now, context)
            }
            ConsensusInput::Applied(index) => consensus.handle_applied(now, index),
            ConsensusInput::Allowance(bytes) => consensus.set_allowance(bytes),
            ConsensusInput::SnapshotPrepared(term, meta) => {
                consensus.snapshot_installed(now, term, meta);
            }
            ConsensusInput::SnapshotBegun(peer, last) => consensus.snapshot_begun(now, peer, last),
            ConsensusInput::SnapshotSent(peer) => consensus.snapshot_sent(now, peer),
            ConsensusInput::SnapshotFailed(peer) => consensus.snapshot_failed(now, peer),
            ConsensusInput::LogRemoved(up_to) => consensus.log_removed(now, up_to),
            ConsensusInput::LeaderEnded(term) => consensus.handle_leader_ended(now, term),
            ConsensusInput::Room(has_room) => consensus.report_room(now, has_room),
            ConsensusInput::TransferLeadership => consensus.transfer_leadership(now, None),
        }
    }
    if consensus.poll_timeout().is_some_and(|due| due <= now) {
        consensus.handle_timeout(now);
    }
    actions.extend(drain(consensus));
    actions
}

/// Takes the actions of consensus.
pub fn drain(consensus: &mut Consensus) -> impl Iterator<Item = Action> {
    core::iter::from_fn(|| consensus.poll_action())
}
