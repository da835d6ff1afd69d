//! Copies of the whole state: checkpoints on this server's disk, and snapshots for peers. Only one
//! snapshot is sent at a time.

pub(crate) mod checkpoint;
mod incoming;
pub(crate) mod transfer;

use std::sync::Arc;

use folkmoot_core::driver::ConsensusInput;
use folkmoot_proto::ServerId;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::network::NetworkEvent;
use crate::peers::LocalServer;
use crate::snapshots::checkpoint::CheckpointQueue;
use crate::threads::Services;

/// The parts that send and receive snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots {
    pub(crate) own: LocalServer,
    pub(crate) checkpoints: CheckpointQueue,
    pub(crate) events: mpsc::Sender<NetworkEvent>,
    pub(crate) services: Services,
    /// Locked while a snapshot is being sent.
    pub(crate) turn: Arc<Mutex<()>>,
}

impl Snapshots {
    /// Begins to send the state to a peer. If another peer is being served, or this one cannot be
    /// reached, consensus receives a failure, and tries again when the peer answers.
    pub(crate) fn send(&self, to: ServerId, connection: Option<quinn::Connection>) {
        let turn = self.turn.clone().try_lock_owned().ok();
        let Some((connection, turn)) = connection.zip(turn) else {
            self.notify_consensus(ConsensusInput::SnapshotFailed(to));
            return;
        };
        tracing::info!(%to, "sending a snapshot to a peer");
        let (own, state, events) = (self.own.clone(), self.services.state(), self.events.clone());
        self.services.fatal.spawn(async move {
            let begun = async |index| {
                let (reply, term) = oneshot::channel();
                let _ = events.send(NetworkEvent::SnapshotBegun(to, index, reply)).await;
                term.await.ok()
            };
            let input = match transfer::send(connection, &own, &state, begun, turn).await {
                Ok(meta) => {
                    tracing::info!(%to, index = %meta.index, "sent a snapshot to a peer");
                    ConsensusInput::SnapshotSent(to)
                }
                Err(error) => {
                    tracing::warn!(%to, %error, "could not send a snapshot to a peer: trying again later");
                    ConsensusInput::SnapshotFailed(to)
                }
            };
            // This fails only while the server stops.
            let _ = events.send(NetworkEvent::Consensus(input)).await;
        });
    }

    fn notify_consensus(&self, input: ConsensusInput) {
        let events = self.events.clone();
        self.services.fatal.spawn(async move {
            let _ = events.send(NetworkEvent::Consensus(input)).await;
        });
    }
}
