//! The reasons a log cannot be continued.

use folkmoot_proto::{ClusterId, Incarnation, LogIndex, ServerId, Term};

use super::bytes::Malformed;
use super::format::VERSION;
use super::{DiskError, LogReadError, SegmentNumber};

/// The reason a log cannot be continued. The files are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    #[error("cannot read the log: {0}")]
    Disk(#[from] DiskError),
    /// The log has no segment: its directory is empty, or its creation was interrupted.
    #[error("the log does not exist")]
    NoLog,
    /// The files contain write groups, but no readable segment header.
    #[error("the log is damaged: the header of segment {segment} is unreadable")]
    HeaderLost { segment: SegmentNumber },
    #[error("the log belongs to cluster {found}, but this server belongs to cluster {expected}")]
    OtherCluster {
        found: ClusterId,
        expected: ClusterId,
    },
    #[error("the log belongs to server {found}, but this is server {expected}")]
    OtherServer { found: ServerId, expected: ServerId },
    /// The log belongs to another incarnation of the data directory.
    #[error("the log has incarnation {found}, but its data directory has incarnation {expected}")]
    OtherIncarnation {
        found: Incarnation,
        expected: Incarnation,
    },
    /// The log was written by a version of the program with another format.
    #[error(
        "segment {segment} of the log has format {found}, but this program reads format {}",
        VERSION
    )]
    Version { segment: SegmentNumber, found: u32 },
    /// A write group is intact, but this version cannot decode it.
    #[error("cannot decode segment {segment} of the log at byte {offset}: {error}")]
    Malformed {
        segment: SegmentNumber,
        /// The start of the write group.
        offset: u64,
        error: Malformed,
    },
    #[error(transparent)]
    Read(#[from] LogReadError),
    /// Entries between the checkpoint and the log are missing.
    #[error(
        "the log begins after entry {log_after}, but the checkpoint ends at entry {checkpoint}"
    )]
    Gap {
        /// The entry before the log's first one.
        log_after: LogIndex,
        /// 0 if there is no checkpoint.
        checkpoint: LogIndex,
    },
    /// The checkpoint is ahead of the log, and no record names an installed snapshot (rule R25):
    /// the end of the log was lost, or the checkpoint belongs to another log.
    #[error("the checkpoint is at entry {checkpoint}, but the log ends at entry {log}")]
    CheckpointAhead { checkpoint: LogIndex, log: LogIndex },
    #[error("entry {index} has term {checkpoint} in the checkpoint, but term {log} in the log")]
    CheckpointDiffers {
        index: LogIndex,
        checkpoint: Term,
        log: Term,
    },
    /// The log continues a snapshot that is neither current nor prepared (rule R25).
    #[error("the log continues the snapshot at entry {index}, which is missing")]
    SnapshotMissing { index: LogIndex },
}
