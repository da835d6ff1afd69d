//! Backups: the whole state of a cluster as of one entry, in one file. The file begins with a line
//! that names the format. Then it contains the frames with which servers send each other snapshots.
//! It ends with a checksum of all this in 8 bytes, which backups of the release 6c3d24b lack.
//!
//! A backup is loaded completely before it is used, and verified by its hash (rule R27).

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use folkmoot_core::state::{Span, State, ViewId};
use folkmoot_proto::LogIndex;
use folkmoot_proto::frame::{self, FrameError};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::peer::SnapshotFrame;
use folkmoot_proto::record::{RecordChange, StateMeta};
use xxhash_rust::xxh3::Xxh3;

use crate::error::StartError;
use crate::private_file::PrivateFile;
use crate::services::state_access::records;
use crate::store::{Progress, StoreError};

/// The first line of a backup.
const BACKUP_HEADER: &[u8] = b"folkmoot backup 1\n";

/// The size of each write of a backup to its file.
const WRITE_BYTES: usize = 1024 * 1024;

/// The reason a backup cannot be read or used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} is not a backup of this version", path.display())]
    NotABackup { path: PathBuf },
    /// The file is damaged, or it was not written completely.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// An archived entry cannot be applied.
    #[error("the archived entry {index} is not valid: {reason}")]
    Entry { index: LogIndex, reason: String },
    #[error("{store} contains no regular backup{target} that loads")]
    NoBackup { store: String, target: String },
    /// Archives have damaged or unreadable files, or gaps.
    #[error("{store} has damage or gaps: {}. {outcome}", flaws.join("; "))]
    Flawed {
        store: String,
        flaws: Vec<String>,
        outcome: String,
    },
    #[error(
        "{store} contains the backups of several clusters: choose the directory of one of them: {}",
        clusters.join(", ")
    )]
    SeveralClusters {
        store: String,
        clusters: Vec<String>,
    },
    /// The archives contradict each other (rule R80).
    #[error(
        "{store} contains several histories of one cluster, which was reset to old copies, installed \
         again or cloned: choose one with --history, or with auto.restore.from and auto.restore.history: {}",
        histories.join(", ")
    )]
    SeveralHistories {
        store: String,
        histories: Vec<String>,
    },
    #[error(
        "{name} does not name one history in {store}: choose one of these: {}",
        histories.join(", ")
    )]
    NoSuchHistory {
        store: String,
        name: String,
        histories: Vec<String>,
    },
    /// The record of the last restore is damaged.
    #[error("{file} contains no zxid")]
    NoZxid { file: String },
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{} contains no data: use the data of another server", path.display())]
    NoData { path: PathBuf },
    #[error("{0}")]
    Start(#[from] StartError),
}

impl BackupError {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| Self::File {
            path: path.to_owned(),
            source,
        }
    }
}

/// The reason the frames of a backup cannot be read to their end.
#[derive(Debug, thiserror::Error)]
enum Damage {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("it ends within a frame")]
    Truncated,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("its frames are out of order")]
    Disordered,
    #[error("its end is missing")]
    NoEnd,
}

/// Loads a backup from a file, and verifies it.
///
/// # Errors
///
/// The file cannot be read, or is not a complete backup.
pub fn load_backup(path: &Path, progress: Progress<'_>) -> Result<State, BackupError> {
    let file = File::open(path).map_err(BackupError::file(path))?;
    load_backup_from(file, path, progress)
}

/// Loads the backup that `file` reads, and verifies it. `path` is for errors.
///
/// # Errors
///
/// The file is not a complete backup.
pub fn load_backup_from(
    mut file: impl Read,
    path: &Path,
    progress: Progress<'_>,
) -> Result<State, BackupError> {
    let damaged = |reason: String| BackupError::Damaged {
        path: path.to_owned(),
        reason,
    };
    let mut header = Vec::new();
    let mut start = file.by_ref().take(BACKUP_HEADER.len() as u64);
    start
        .read_to_end(&mut header)
        .map_err(BackupError::file(path))?;
    if header != BACKUP_HEADER {
        let path = path.to_owned();
        return Err(BackupError::NotABackup { path });
    }
    let mut frames = Frames {
        file,
        buffer: BytesMut::new(),
        checksum: Xxh3::new(),
        progress,
    };
    frames.checksum.update(BACKUP_HEADER);
    let meta = match frames
        .next()
        .map_err(|damage| damaged(damage.to_string()))?
    {
        Some(SnapshotFrame::Offer { meta, .. }) => meta,
        _ => return Err(damaged("it does not begin with a position".to_owned())),
    };
    let mut records = Records {
        frames,
        chunk: Vec::new().into_iter(),
        count: 0,
        end: None,
    };
    let state = State::from_records(&meta, &mut records);
    match records.end {
        Some(Ok(())) => state.map_err(|error| damaged(error.to_string())),
        Some(Err(damage)) => Err(damaged(damage.to_string())),
        None => Err(damaged(match state {
            Ok(_) => "it has too many records".to_owned(),
            Err(error) => error.to_string(),
        })),
    }
}

struct Frames<'a, R> {
    file: R,
    buffer: BytesMut,
    /// Of everything before the buffer.
    checksum: Xxh3,
    progress: Progress<'a>,
}

impl<R: Read> Frames<'_, R> {
    fn next(&mut self) -> Result<Option<SnapshotFrame>, Damage> {
        loop {
            let payload = frame::split(&mut self.buffer)?;
            if let Some(payload) = payload {
                let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
                self.checksum.update(&length.to_le_bytes());
                self.checksum.update(&payload);
                let decoded: SnapshotFrame = frame::from_bytes(&payload)?;
                return Ok(Some(decoded));
            }
            match self.fill()? {
                true => {}
                false if self.buffer.is_empty() => return Ok(None),
                false => return Err(Damage::Truncated),
            }
        }
    }

    /// Reads further bytes. Returns false at the end of the file.
    fn fill(&mut self) -> Result<bool, Damage> {
        let mut chunk = Vec::new();
        let read = self.file.by_ref().take(1 << 16).read_to_end(&mut chunk);
        (self.progress)(read?);
        self.buffer.extend_from_slice(&chunk);
        Ok(!chunk.is_empty())
    }

    /// Checks what follows the last frame. The hash of a state does not cover all bytes.
    fn end(&mut self) -> Result<(), Damage> {
        self.fill()?;
        if self.buffer.is_empty() || *self.buffer == self.checksum.digest().to_le_bytes() {
            return Ok(());
        }
        Err(Damage::Checksum)
    }
}

/// The records of a backup. `end` is set once there are no further ones.
struct Records<'a, R> {
    frames: Frames<'a, R>,
    chunk: std::vec::IntoIter<RecordChange>,
    count: u64,
    end: Option<Result<(), Damage>>,
}

impl<R: Read> Iterator for Records<'_, R> {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.chunk.next() {
                self.count += 1;
                return Some((record.key, record.value.unwrap_or_default()));
            }
            if self.end.is_some() {
                return None;
            }
            match self.frames.next() {
                Ok(Some(SnapshotFrame::Chunk { records })) => self.chunk = records.into_iter(),
                Ok(Some(SnapshotFrame::End { records })) if records == self.count => {
                    self.end = Some(self.frames.end());
                }
                Ok(Some(_)) => self.end = Some(Err(Damage::Disordered)),
                Ok(None) => self.end = Some(Err(Damage::NoEnd)),
                Err(reason) => self.end = Some(Err(reason)),
            }
        }
    }
}

/// Encodes a backup, piece by piece.
#[derive(Default)]
pub(crate) struct Encoder {
    checksum: Xxh3,
    records: u64,
}

impl Encoder {
    pub(crate) fn begin(&mut self, meta: StateMeta) -> Result<Vec<u8>, FrameError> {
        let term = meta.term;
        self.frame(BACKUP_HEADER.to_vec(), &SnapshotFrame::Offer { term, meta })
    }

    pub(crate) fn chunk(&mut self, records: Vec<RecordChange>) -> Result<Vec<u8>, FrameError> {
        self.records += records.len() as u64;
        self.frame(Vec::new(), &SnapshotFrame::Chunk { records })
    }

    pub(crate) fn end(mut self) -> Result<Vec<u8>, FrameError> {
        let records = self.records;
        let mut bytes = self.frame(Vec::new(), &SnapshotFrame::End { records })?;
        bytes.extend(self.checksum.digest().to_le_bytes());
        Ok(bytes)
    }

    fn frame(&mut self, mut bytes: Vec<u8>, frame: &SnapshotFrame) -> Result<Vec<u8>, FrameError> {
        frame::encode_for_all(frame, &mut bytes)?;
        self.checksum.update(&bytes);
        Ok(bytes)
    }
}

/// Makes a backup of the frames of a snapshot that are written to it.
pub struct BackupWriter<W> {
    out: W,
    checksum: Xxh3,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the beginning.
    ///
    /// # Errors
    ///
    /// `out` fails.
    pub fn begin(out: W) -> io::Result<Self> {
        let checksum = Xxh3::new();
        let mut writer = Self { out, checksum };
        writer.write(BACKUP_HEADER)?;
        Ok(writer)
    }

    /// Writes frames.
    ///
    /// # Errors
    ///
    /// `out` fails.
    pub fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        self.checksum.update(frames);
        self.out.write_all(frames)
    }

    /// Writes the end.
    ///
    /// # Errors
    ///
    /// `out` fails.
    pub fn end(mut self) -> io::Result<()> {
        self.out.write_all(&self.checksum.digest().to_le_bytes())?;
        self.out.flush()
    }
}

/// A local file for a backup, which only its owner can read. Without [`BackupFile::publish`], it is
/// removed when this value is dropped.
#[derive(Debug)]
pub struct BackupFile {
    file: BufWriter<PrivateFile>,
    path: PathBuf,
}

impl BackupFile {
    /// Begins a file under another name.
    ///
    /// # Errors
    ///
    /// The directory cannot be written, or `path` exists and is not a regular file.
    pub fn create(path: &Path) -> Result<Self, BackupError> {
        let file = PrivateFile::create(path).map_err(BackupError::file(path))?;
        Ok(Self {
            file: BufWriter::with_capacity(WRITE_BYTES, file),
            path: path.to_owned(),
        })
    }

    /// Returns the writer for the content.
    pub fn content(&mut self) -> &mut impl Write {
        &mut self.file
    }

    /// Writes a state as the content.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn write_state(
        &mut self,
        state: &mut State,
        progress: Progress<'_>,
    ) -> Result<(), BackupError> {
        let mut write = |piece: Result<Vec<u8>, FrameError>| {
            let piece = piece.map_err(io::Error::other);
            let written = piece.and_then(|piece| {
                progress(piece.len());
                self.file.write_all(&piece)
            });
            written.map_err(BackupError::file(&self.path))
        };
        let mut encoder = Encoder::default();
        write(encoder.begin(state.meta()))?;
        for records in Chunks::new(state) {
            write(encoder.chunk(records))?;
        }
        write(encoder.end())
    }

    /// Loads what was written, and verifies it.
    ///
    /// # Errors
    ///
    /// The content is not a complete backup.
    pub fn load(&mut self, progress: Progress<'_>) -> Result<State, BackupError> {
        self.file.flush().map_err(BackupError::file(&self.path))?;
        load_backup(self.file.get_ref().partial(), progress)
    }

    /// Gives the complete file its name.
    ///
    /// # Errors
    ///
    /// The file or its directory cannot be written.
    pub fn publish(mut self) -> Result<(), BackupError> {
        let flushed = self.file.flush();
        let published = flushed.and_then(|()| self.file.get_ref().publish());
        published.map_err(BackupError::file(&self.path))
    }
}

impl Drop for BackupFile {
    fn drop(&mut self) {
        self.file.get_ref().discard();
    }
}

/// The records of a state that nobody else uses, in chunks.
pub(crate) struct Chunks<'a> {
    state: &'a mut State,
    view: ViewId,
    is_over: bool,
}

impl<'a> Chunks<'a> {
    pub(crate) fn new(state: &'a mut State) -> Self {
        let Ok(view) = state.open_view(Span::Everything) else {
            panic!("a state that nobody else uses has no open views");
        };
        Self {
            state,
            view,
            is_over: false,
        }
    }
}

impl Iterator for Chunks<'_> {
    type Item = Vec<RecordChange>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        let read = self.state.read_view(self.view, CHUNK_BYTES_MAX);
        self.is_over = read.last;
        if self.is_over {
            self.state.close_view(self.view);
        }
        Some(records(read))
    }
}
