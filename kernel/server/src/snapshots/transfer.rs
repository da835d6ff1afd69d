//! Transfer of a snapshot from one server to another, on a separate stream with low priority. Its
//! content bypasses consensus and execution: it is read from a view of the sender's state, and
//! written to the receiver's checkpoint store.

use std::time::{Duration, Instant};

use folkmoot_proto::handshake::Protocol;
use folkmoot_proto::peer::{PeerHello, SnapshotFrame};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{ClusterId, LogIndex, Term, frame};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::OwnedMutexGuard;

use crate::buffers::Meter;
use crate::services::state_access::{BACKUP_PAUSE, OpenView, StateAccess, ViewLost};
use crate::snapshots::checkpoint::CheckpointQueue;
use crate::snapshots::incoming::SnapshotRefused;
use crate::transport;
use crate::transport::stream::{FrameReader, ReadError};

/// A transfer is abandoned if the receiver accepts no data for this long, so that the next receiver
/// gets its snapshot. A chunk is small, but the receiver's disk may be busy with a checkpoint.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum time in which a receiver must verify a state and make it durable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);
/// The time between two lines in the log about a snapshot that is being received.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// Lower than for all other streams to the peer.
const PRIORITY: i32 = -1;

/// The reason a snapshot could not be transferred.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("{0}")]
    Connection(#[from] folkmoot_quic::ConnectionError),
    #[error("{0}")]
    Write(#[from] std::io::Error),
    #[error("{0}")]
    Read(#[from] ReadError),
    #[error("{0}")]
    Frame(#[from] frame::FrameError),
    #[error("{0}")]
    View(#[from] ViewLost),
    #[error("the receiver made no progress for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("the stream ended early")]
    Ended,
    #[error("the snapshot's frames are out of order")]
    Disordered,
    #[error("{sent} records were sent, but {received} were received")]
    Count { sent: u64, received: u64 },
    #[error("the snapshot belongs to cluster {theirs}, not to {ours}")]
    OtherCluster { theirs: ClusterId, ours: ClusterId },
    #[error("the receiver refused the snapshot: {0}")]
    Refused(String),
    #[error("{0}")]
    Store(#[from] SnapshotRefused),
}

/// Streams this server's state to a peer. `begun` receives the last entry in the snapshot before
/// any data is sent; from then on, the peer needs the log after that entry. It returns this
/// server's present term, because the entry may be committed in a later term than the one that
/// asked for the snapshot. `turn` is released after the last byte, so that another transfer need
/// not wait for this receiver's answer.
pub(crate) async fn send(
    connection: folkmoot_quic::Connection,
    hello: &PeerHello,
    state: &StateAccess,
    begun: impl AsyncFnOnce(LogIndex) -> Option<Term>,
    turn: OwnedMutexGuard<()>,
) -> Result<StateMeta, SnapshotError> {
    let version = transport::version(&connection, Protocol::Peer).ok_or(SnapshotError::Ended)?;
    let (mut stream, answer) = connection.open_bi().await?;
    // This fails only if the stream is closed, which the first write reports too.
    let _ = stream.set_priority(PRIORITY);
    let view = state.open_view().await?;
    let meta = view.meta().clone();
    let term = begun(meta.index).await.ok_or(SnapshotError::Ended)?;
    let mut frames = Vec::new();
    frame::encode(hello, version, &mut frames)?;
    send_view(&mut stream, term, view, frames, None).await?;
    let _ = stream.finish();
    drop(turn);
    let mut answer = FrameReader::new(answer, version, Meter::default());
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer.read_one())
        .await
        .map_err(|_| SnapshotError::Stalled(ANSWER_TIMEOUT))?;
    match answer? {
        Some(SnapshotFrame::Answer { result: Ok(()) }) => Ok(meta),
        Some(SnapshotFrame::Answer {
            result: Err(reason),
        }) => Err(SnapshotError::Refused(reason)),
        Some(_) => Err(SnapshotError::Disordered),
        None => Err(SnapshotError::Ended),
    }
}

/// The time in which a client must read a backup: the open view takes more and more memory.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(1800);

/// Streams this server's state to a client, as a backup.
pub(crate) async fn back_up(
    connection: &folkmoot_quic::Connection,
    state: &StateAccess,
) -> Result<StateMeta, SnapshotError> {
    let mut stream = connection.open_uni().await?;
    let _ = stream.set_priority(PRIORITY);
    let meta = write_backup(&mut stream, state).await?;
    let _ = stream.stopped().await;
    Ok(meta)
}

/// Writes this server's state to a client's stream, and ends the stream.
pub(crate) async fn write_backup(
    stream: &mut (impl AsyncWrite + Unpin),
    state: &StateAccess,
) -> Result<StateMeta, SnapshotError> {
    let view = state.open_view().await?;
    let meta = view.meta().clone();
    let sending = send_view(stream, meta.term, view, Vec::new(), Some(BACKUP_PAUSE));
    tokio::time::timeout(BACKUP_TIMEOUT, sending)
        .await
        .map_err(|_| SnapshotError::Stalled(BACKUP_TIMEOUT))??;
    let _ = stream.shutdown().await;
    Ok(meta)
}

/// Writes the records of a view after the bytes `first`, with a `pause` after each chunk.
async fn send_view(
    stream: &mut (impl AsyncWrite + Unpin),
    term: Term,
    mut view: OpenView,
    first: Vec<u8>,
    pause: Option<Duration>,
) -> Result<(), SnapshotError> {
    let mut frames = first;
    let meta = view.meta().clone();
    frame::encode_for_all(&SnapshotFrame::Offer { term, meta }, &mut frames)?;
    write(stream, &frames, PROGRESS_TIMEOUT).await?;
    let mut sent = 0;
    loop {
        let records = view.read().await?;
        frames.clear();
        if records.is_empty() {
            frame::encode_for_all(&SnapshotFrame::End { records: sent }, &mut frames)?;
            return write(stream, &frames, PROGRESS_TIMEOUT).await;
        }
        sent += records.len() as u64;
        frame::encode_for_all(&SnapshotFrame::Chunk { records }, &mut frames)?;
        write(stream, &frames, PROGRESS_TIMEOUT).await?;
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Writes frames. Fails if the receiver accepts no byte for `timeout`. A thin link can need longer for all.
async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    mut frames: &[u8],
    timeout: Duration,
) -> Result<(), SnapshotError> {
    while !frames.is_empty() {
        let written = tokio::time::timeout(timeout, stream.write_buf(&mut frames)).await;
        if written.map_err(|_| SnapshotError::Stalled(timeout))?? == 0 {
            return Err(SnapshotError::Ended);
        }
    }
    Ok(())
}

/// Receives a snapshot of `cluster`, and prepares it in the checkpoint store. Also returns the term of
/// its sender.
pub(crate) async fn receive(
    reader: &mut FrameReader,
    cluster: ClusterId,
    checkpoints: &CheckpointQueue,
) -> Result<(Term, StateMeta), SnapshotError> {
    let Some(SnapshotFrame::Offer { term, meta }) = reader.read_one().await? else {
        return Err(SnapshotError::Disordered);
    };
    if meta.cluster != cluster {
        return Err(SnapshotError::OtherCluster {
            theirs: meta.cluster,
            ours: cluster,
        });
    }
    let incoming = checkpoints.begin_snapshot(meta.clone()).await?;
    let mut received = 0;
    let mut reported = Instant::now();
    loop {
        match reader.read_one().await? {
            Some(SnapshotFrame::Chunk { records }) => {
                received += records.len() as u64;
                incoming.write(records).await?;
                if reported.elapsed() >= REPORT_EVERY {
                    reported = Instant::now();
                    tracing::info!(records = received, "receiving a snapshot");
                }
            }
            Some(SnapshotFrame::End { records: sent }) if sent == received => {
                incoming.finish().await?;
                return Ok((term, meta));
            }
            Some(SnapshotFrame::End { records: sent }) => {
                return Err(SnapshotError::Count { sent, received });
            }
            Some(_) => return Err(SnapshotError::Disordered),
            None => return Err(SnapshotError::Ended),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A receiver whose disk hangs keeps its connection open, and would block the snapshots of
    /// other servers.
    #[tokio::test]
    async fn a_transfer_without_progress_is_abandoned() {
        let (mut stream, _receiver) = tokio::io::duplex(64);
        let fits = write(&mut stream, &[0; 64], PROGRESS_TIMEOUT).await;
        assert!(fits.is_ok());
        let timeout = Duration::from_millis(1);
        let stalled = tokio::select! {
            biased;
            written = write(&mut stream, &[0; 64], timeout) => written,
            // This sleep begins after the write, so the write's timeout ends first.
            () = async { tokio::time::sleep(timeout).await } => panic!("the write has no timeout"),
        };
        assert!(matches!(stalled, Err(SnapshotError::Stalled(_))));
    }
}
