//! The turns of a server's network stage and execution stage, without I/O. The server and the
//! simulator call the same functions, and only carry out the actions, in order. The simulator thus
//! tests the order of steps that runs.

use folkmoot_proto::peer::{ConsensusMessage, ExecutionMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Digest, Incarnation, LogIndex, Now, ServerId, Term, Tick, Ticket};

use crate::consensus::{Action, Consensus, ConsensusEvent, LogRead, PersistId, ProposedBatch};
use crate::execution::{ClientEvent, Execution, ExecutionAction, Progress};
use crate::plugin::PluginRuntime;
use crate::policy::{PolicyAnswer, PolicyCallId};

/// An input for consensus.
#[derive(Debug)]
pub enum ConsensusInput {
    /// A message of a server, and the incarnation of its data directory.
    Message(ServerId, Incarnation, ConsensusMessage),
    /// All writes up to this one are on disk.
    Durable(PersistId),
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

/// An input for execution.
#[derive(Debug)]
pub enum ExecutionInput {
    /// From a client connected to this server.
    Client(ClientEvent),
    /// From the execution of a peer.
    Peer(ServerId, ExecutionMessage),
    /// The ordered stream to or from a peer was lost.
    PeerStreamLost(ServerId),
    Consensus(ConsensusEvent),
    /// The description of an uploaded component, or the reason why it cannot be installed.
    Examined((Digest, Ticket), Result<String, String>),
    /// A component was compiled, and can be called.
    ComponentReady(Digest),
    /// The answer of a policy.
    Policy(PolicyCallId, PolicyAnswer),
    /// The lines that a policy has logged. They precede its answer.
    PolicyLines(PolicyCallId, Vec<String>),
}

impl ExecutionInput {
    /// Returns the bytes of committed entries in this input.
    fn committed_bytes(&self) -> usize {
        match self {
            Self::Consensus(ConsensusEvent::Committed { entries }) => {
                entries.iter().map(|entry| entry.payload.len()).sum()
            }
            _ => 0,
        }
    }
}

/// Passes inputs to consensus, and returns the resulting actions. `now` must have been read after
/// the inputs were dequeued (rule R8).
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

/// Takes inputs until a limit of the turn is reached, and makes one step. Returns the resulting
/// actions, and whether another turn must follow immediately. `now` must have been read after the
/// inputs were dequeued (rule R8).
///
/// After the event that a snapshot replaces the state, execution takes no inputs. They must wait
/// until [`Execution::replace_state`] was called.
pub fn execution_turn(
    execution: &mut Execution,
    plugins: &mut dyn PluginRuntime,
    now: Now,
    inputs: impl Iterator<Item = ExecutionInput>,
) -> (Vec<ExecutionAction>, Progress) {
    execution_turn_with_permits(execution, plugins, now, inputs.map(|input| (input, ())))
}

/// The same for inputs that hold room in a queue. Each permit is dropped once its input is handled,
/// which for a client's input can be in a later turn.
pub fn execution_turn_with_permits<P: core::fmt::Debug + Send + Sync + 'static>(
    execution: &mut Execution,
    plugins: &mut dyn PluginRuntime,
    now: Now,
    mut inputs: impl Iterator<Item = (ExecutionInput, P)>,
) -> (Vec<ExecutionAction>, Progress) {
    let mut inputs_left = execution.config().turn_inputs_max;
    let mut bytes_left = execution.config().turn_bytes_max;
    while !execution.awaits_state()
        && inputs_left > 0
        && bytes_left > 0
        && let Some((input, permit)) = inputs.next()
    {
        bytes_left = bytes_left.saturating_sub(input.committed_bytes());
        match input {
            ExecutionInput::Client(event) => {
                let is_drained = matches!(event, ClientEvent::Drained { .. });
                let before = execution.read_work();
                if !execution.offer_client(now, event, permit) {
                    continue;
                }
                // This is never deferred, and can send maps to a client that has caught up.
                if is_drained {
                    bytes_left = bytes_left.saturating_sub(execution.read_work() - before);
                }
            }
            ExecutionInput::Peer(from, message) => execution.handle_peer(now, from, message),
            ExecutionInput::PeerStreamLost(peer) => execution.peer_stream_lost(now, peer),
            ExecutionInput::Consensus(event) => execution.handle_consensus(now, event),
            ExecutionInput::Examined(upload, result) => {
                execution.handle_examined(now, upload, result);
            }
            ExecutionInput::ComponentReady(digest) => execution.component_ready(now, digest),
            ExecutionInput::Policy(id, answer) => execution.handle_policy(now, id, answer),
            ExecutionInput::PolicyLines(id, lines) => execution.handle_policy_lines(now, id, lines),
        }
        inputs_left -= 1;
    }
    let is_cut_short = inputs_left == 0 || bytes_left == 0;
    let mut progress = Progress::Idle;
    if !execution.awaits_state() {
        execution.handle_deferred(now);
        progress = execution.step(now, plugins);
        if is_cut_short || execution.has_deferred() {
            progress = Progress::More;
        }
    }
    let applied = execution.newly_applied();
    let applied = applied.map(|index| ExecutionAction::Applied { index });
    (execution.drain_actions().chain(applied).collect(), progress)
}
