//! Receiving a snapshot from a peer: its records are written to the store, and in parallel the
//! state is built from them and verified.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use folkmoot_core::state::{RestoreError, State};
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore, FullWriter};

/// Maximum number of chunks that wait for the thread that builds the state.
const CHUNKS_AHEAD: usize = 4;
/// The time for which a chunk waits for memory. A compilation gives its own back meanwhile.
const MEMORY_WAIT: Duration = Duration::from_secs(1);

/// The reason a snapshot from a peer is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotRefused {
    #[error("another snapshot is being received")]
    Busy,
    #[error("the server is stopping")]
    Stopping,
    #[error(transparent)]
    Store(#[from] CheckpointError),
    /// The limit, as operators know it.
    #[error("the snapshot does not fit within {0}")]
    Memory(&'static str),
    /// The records do not form the announced state.
    #[error("the snapshot is invalid: {0}")]
    Unsound(String),
}

/// The id of a snapshot that is being received. Late requests for a failed snapshot must not affect
/// the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IncomingId(pub(crate) u64);

/// A snapshot that is being received.
pub(crate) struct Receiving {
    pub(crate) id: IncomingId,
    meta: StateMeta,
    writer: Box<dyn FullWriter>,
    records: Sender<Vec<RecordChange>>,
    built: JoinHandle<Result<State, RestoreError>>,
}

impl Receiving {
    pub(crate) fn begin(
        store: &mut dyn CheckpointStore,
        id: IncomingId,
        meta: StateMeta,
    ) -> Result<Self, SnapshotRefused> {
        let writer = store.begin_full(meta.clone())?;
        let (records, received) = crossbeam_channel::bounded::<Vec<RecordChange>>(CHUNKS_AHEAD);
        let announced = meta.clone();
        let built = std::thread::spawn(move || {
            let records = received.into_iter().flatten();
            // The writer has already refused records without a value.
            State::from_records(
                &announced,
                records.map(|record| (record.key, record.value.unwrap_or_default())),
            )
        });
        Ok(Self {
            id,
            meta,
            writer,
            records,
            built,
        })
    }

    pub(crate) fn write(&mut self, records: Vec<RecordChange>) -> Result<(), SnapshotRefused> {
        let began = Instant::now();
        while let Some(limit) = crate::host::exhausted_memory() {
            if began.elapsed() >= MEMORY_WAIT {
                return Err(SnapshotRefused::Memory(limit));
            }
            std::thread::sleep(MEMORY_WAIT / 20);
        }
        self.writer.write(records.clone())?;
        // If the building thread has ended, it has found an error, which `finish` returns.
        let _ = self.records.send(records);
        Ok(())
    }

    /// Returns the state once it is verified and durable.
    pub(crate) fn finish(self) -> Result<(StateMeta, State), SnapshotRefused> {
        drop(self.records);
        let state = match self.built.join() {
            Ok(built) => built.map_err(|error| SnapshotRefused::Unsound(error.to_string()))?,
            Err(_) => {
                return Err(SnapshotRefused::Unsound(
                    "the state cannot be built from its records".to_owned(),
                ));
            }
        };
        self.writer.finish()?;
        Ok((self.meta, state))
    }
}
