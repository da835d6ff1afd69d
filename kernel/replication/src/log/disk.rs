//! The disk operations of the log, and the guarantees that they need.
//!
//! The log numbers its operations (`Log::poll_op`). A disk carries them out, and reports each one
//! exactly once. At most one write and one maintenance operation are pending at a time. They
//! concern different files, so a disk may finish them in either order.
//!
//! # Durability
//!
//! **An operation that was reported as done is durable**: data, file length and directory entry are
//! on stable storage, whatever happens next. An operation that was submitted and not reported is
//! *open*. If the process or the machine crashes, an open operation can leave the following:
//!
//! - `CreateZeroed`: no file, or a file of any length up to the requested one, all zeros. An
//!   existing file of that name may remain.
//! - `Write`: each 512-byte sector independently holds its old or its new bytes. The length of the
//!   file does not change, since writes stay within it.
//! - `Rename`: the file has the old or the new name, never neither. An existing file with the new
//!   name may have been replaced or not.
//! - `Remove`: the file exists or not.
//!
//! Changes of names take effect in order: when one is reported as done, all earlier ones are on
//! stable storage too, including those of an earlier process.
//!
//! If only the process crashes, a reader may also *see* bytes of an open write, or names of an open
//! rename, that are not on stable storage. A later crash of the machine can undo them, sector by
//! sector, unless they are written again and reported as done (rule R22). Reading bytes back
//! therefore does not prove that they are durable.
//!
//! A failed operation can leave the same as an open one. It ends the process, and nothing is
//! retried (rule R22). The only exception is a `CreateZeroed` that fails with [`DiskError::Full`]:
//! it leaves nothing, and can be retried.

/// The unit of all writes. A disk can tear a write at smaller units (512 bytes).
pub const BLOCK_BYTES: usize = 4096;

/// The id of an operation; increases by 1, and is unique within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// The number of a segment, ascending from 1. A number is never reused for other content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentNumber(pub u64);

impl SegmentNumber {
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl core::fmt::Display for SegmentNumber {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        core::fmt::Display::fmt(&self.0, f)
    }
}

/// A file in the log's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogFile {
    /// A segment, written or prepared. The name contains its number; a recycled file still holds
    /// the bytes of another segment.
    Segment(SegmentNumber),
    /// The copy of the last segment's valid part that recovery writes before it renames the file to
    /// that segment (rule R22). After a crash, its content is ignored.
    Copy,
}

impl core::fmt::Display for LogFile {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Segment(number) => write!(f, "segment {number}"),
            Self::Copy => f.write_str("the recovery copy"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskOp {
    pub id: OpId,
    pub kind: DiskOpKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOpKind {
    /// Creates a file of `bytes` zeros; replaces an existing one.
    CreateZeroed {
        file: LogFile,
        /// A multiple of [`BLOCK_BYTES`].
        bytes: u64,
    },
    Write {
        file: LogFile,
        /// A multiple of [`BLOCK_BYTES`].
        offset: u64,
        /// A multiple of [`BLOCK_BYTES`], within the file's length.
        data: Vec<u8>,
    },
    /// Renames a file atomically; replaces an existing one.
    Rename {
        from: LogFile,
        to: LogFile,
    },
    Remove {
        file: LogFile,
    },
}

impl core::fmt::Display for DiskOpKind {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::CreateZeroed { file, bytes } => write!(f, "create {file} of {bytes} bytes"),
            Self::Write { file, offset, data } => {
                write!(f, "write {} bytes at {offset} of {file}", data.len())
            }
            Self::Rename { from, to } => write!(f, "rename {from} to {to}"),
            Self::Remove { file } => write!(f, "remove {file}"),
        }
    }
}

/// The error of a disk operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    #[error("the disk is full")]
    Full,
    #[error("{file} is missing")]
    Missing { file: LogFile },
    #[error("{file} ends before byte {end}")]
    Short {
        file: LogFile,
        /// The end of the attempted read or write.
        end: u64,
    },
    #[error("{file} has damaged sectors that cannot be read")]
    Unreadable { file: LogFile },
    #[error("{reason}")]
    Io { reason: String },
}

/// Carries out numbered operations, on files or in the simulator's memory.
pub trait Disk {
    fn submit(&mut self, op: DiskOp);

    /// Returns each finished operation once.
    fn poll_done(&mut self) -> Option<(OpId, Result<(), DiskError>)>;
}

/// Reads the log's files, when a process starts and for entries that are no longer in memory. Calls
/// block.
pub trait LogReader {
    /// Returns all segments with their lengths in bytes, in any order.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read.
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError>;

    /// Reads `bytes` bytes of a segment from `offset`.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing, too short, or unreadable.
    fn read(&self, segment: SegmentNumber, offset: u64, bytes: usize)
    -> Result<Vec<u8>, DiskError>;
}
