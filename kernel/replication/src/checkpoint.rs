//! The storage that keeps a server's state between restarts: the current checkpoint (rule R26), and
//! a snapshot that is about to replace it (rule R25). `folkmoot-storage` implements it with files,
//! the simulator in memory.
//!
//! Records are opaque bytes here. The caller must compare a loaded state with
//! [`StateMeta::state_hash`], because a store may have lost the end of it unnoticed.
//!
//! A snapshot replaces the state in three steps, each of them durable before the next:
//! [`FullWriter::finish`] makes it *prepared*, the log record
//! [`crate::log::LogRecord::SnapshotInstalled`] makes it *valid*, and
//! [`CheckpointStore::install_prepared`] makes it current. After a restart in between,
//! `Log::recover` returns whether to install or discard the prepared state.

use folkmoot_proto::record::{RecordChange, StateMeta};

/// The reason why a store could not execute a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    #[error("no space is left for the checkpoint")]
    Full,
    /// The files are not a checkpoint, or not one of this version.
    #[error("the checkpoint is damaged: {reason}")]
    Damaged { reason: String },
    /// The keys of a full state must be in ascending order, without duplicates.
    #[error("the keys of a full state must be in ascending order")]
    Disordered,
    #[error("a full state cannot contain removals")]
    Removal,
    /// Background work of the store has failed. The store must be opened again.
    #[error("the checkpoint is closed after an error")]
    Closed,
    #[error("no snapshot is prepared")]
    NotPrepared,
    /// An error of the operating system or of the storage library.
    #[error("checkpoint: {reason}")]
    Io { reason: String },
}

/// The records of a state, in ascending order of their keys. Each has a value.
pub type Records<'a> = Box<dyn Iterator<Item = Result<RecordChange, CheckpointError>> + 'a>;

/// Stores one state, and at most one more that is prepared to replace it. Methods return only after
/// their changes are durable.
pub trait CheckpointStore {
    /// Returns the position of the current state, or `None` before the first checkpoint.
    fn current(&self) -> Option<&StateMeta>;

    /// Returns the position of the prepared state, if there is one and it is complete.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    fn prepared(&self) -> Result<Option<StateMeta>, CheckpointError>;

    /// Returns the records of the current state, or `None` before the first checkpoint.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    fn load(&self) -> Result<Option<(StateMeta, Records<'_>)>, CheckpointError>;

    /// Applies changes to the current state and moves it to `meta`, atomically: after a crash,
    /// either all changes and the position are present, or none (rule R26).
    ///
    /// # Errors
    ///
    /// If the changes were not written. The current state may be the old or the new one. After
    /// [`CheckpointError::Full`] and [`CheckpointError::Closed`], the caller must repeat the same changes before
    /// it writes others.
    fn write_delta(
        &mut self,
        meta: StateMeta,
        changes: &[RecordChange],
    ) -> Result<(), CheckpointError>;

    /// Begins a full state beside the current one. Removes a state that was prepared before.
    ///
    /// # Errors
    ///
    /// If the store cannot be written.
    fn begin_full(&mut self, meta: StateMeta) -> Result<Box<dyn FullWriter>, CheckpointError>;

    /// Makes the prepared state the current one. The log record of the snapshot must already be
    /// durable (rule R25).
    ///
    /// # Errors
    ///
    /// If no state is prepared or the switch failed. The old state is still current then.
    fn install_prepared(&mut self) -> Result<(), CheckpointError>;

    /// Removes the prepared state, if there is one.
    ///
    /// # Errors
    ///
    /// If the store cannot be written.
    fn discard_prepared(&mut self) -> Result<(), CheckpointError>;
}

/// Writes a full state. If it is dropped before `finish`, the state is not prepared.
pub trait FullWriter: Send {
    /// Adds records. Keys must be in ascending order, also from call to call, and each record must
    /// have a value.
    ///
    /// # Errors
    ///
    /// If the records are invalid or cannot be written.
    fn write(&mut self, records: Vec<RecordChange>) -> Result<(), CheckpointError>;

    /// Makes the state durable and prepared.
    ///
    /// # Errors
    ///
    /// If the state could not be written. It is not prepared then.
    fn finish(self: Box<Self>) -> Result<(), CheckpointError>;
}
