//! The turn of a server's execution stage, without I/O. The server and the simulator call the same
//! function, and only carry out the actions, in order. The simulator thus tests the order of steps
//! that runs. [`folkmoot_replication::driver`] does the same for consensus.

use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::{Digest, Now, ServerId, Ticket};
use folkmoot_replication::consensus::ConsensusEvent;

use crate::execution::{ClientEvent, Execution, ExecutionAction, Progress};
use crate::plugin::PluginRuntime;
use crate::policy::{PolicyAnswer, PolicyCallId};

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
