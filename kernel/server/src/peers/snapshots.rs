//! The snapshots that this server sends to its peers, one at a time, and those that it receives.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use folkmoot_proto::peer::{SnapshotFrame, StreamPurpose};
use folkmoot_proto::{ServerId, frame};
use folkmoot_replication::driver::ConsensusInput;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::peers::{LocalServer, PeerEvent};
use crate::services::Services;
use crate::snapshots::checkpoint::CheckpointQueue;
use crate::snapshots::incoming::SnapshotRefused;
use crate::snapshots::transfer::{self, SnapshotError};
use crate::transport::stream::FrameReader;

/// The parts that send and receive snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots {
    pub(crate) own: LocalServer,
    pub(crate) checkpoints: CheckpointQueue,
    pub(crate) events: mpsc::Sender<PeerEvent>,
    pub(crate) services: Services,
    /// Locked while a snapshot is being sent.
    pub(crate) turn: Arc<Mutex<()>>,
}

impl Snapshots {
    /// Begins to send the state to a peer. If another peer is being served, or this one cannot be
    /// reached, consensus receives a failure, and tries again when the peer answers.
    pub(crate) fn send(&self, to: ServerId, connection: Option<folkmoot_quic::Connection>) {
        let turn = self.turn.clone().try_lock_owned().ok();
        let Some((connection, turn)) = connection.zip(turn) else {
            self.notify_consensus(ConsensusInput::SnapshotFailed(to));
            return;
        };
        tracing::info!(%to, "sending a snapshot to a peer");
        let hello = self.own.hello(StreamPurpose::Snapshot);
        let (state, events) = (self.services.state(), self.events.clone());
        self.services.fatal.spawn(async move {
            let begun = async |index| {
                let (reply, term) = oneshot::channel();
                let _ = events.send(PeerEvent::SnapshotBegun(to, index, reply)).await;
                term.await.ok()
            };
            let input = match transfer::send(connection, &hello, &state, begun, turn).await {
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
            let _ = events.send(PeerEvent::Consensus(input)).await;
        });
    }

    /// Receives a snapshot, and reports the result to the sender. A failed snapshot has no effect.
    pub(super) async fn receive(
        &self,
        from: ServerId,
        mut reader: FrameReader,
        mut answer: folkmoot_quic::SendStream,
    ) {
        let result = transfer::receive(&mut reader, self.own.cluster, &self.checkpoints).await;
        let result = match result {
            Ok((term, meta)) => {
                tracing::info!(%from, index = %meta.index, "received a snapshot");
                self.services.refused_snapshots.store(0, Ordering::Relaxed);
                let event = PeerEvent::Consensus(ConsensusInput::SnapshotPrepared(term, meta));
                // This fails only while the server stops.
                let _ = self.events.send(event).await;
                Ok(())
            }
            Err(error) => {
                tracing::warn!(%from, %error, "could not receive a snapshot");
                if matches!(error, SnapshotError::Store(SnapshotRefused::Memory(_))) {
                    (self.services.refused_snapshots).fetch_add(1, Ordering::Relaxed);
                }
                Err(error.to_string())
            }
        };
        let mut frames = Vec::new();
        if frame::encode_for_all(&SnapshotFrame::Answer { result }, &mut frames).is_ok()
            && answer.write_all(&frames).await.is_ok()
        {
            let _ = answer.finish();
            let _ = answer.stopped().await;
        }
    }

    fn notify_consensus(&self, input: ConsensusInput) {
        let events = self.events.clone();
        self.services.fatal.spawn(async move {
            let _ = events.send(PeerEvent::Consensus(input)).await;
        });
    }
}
