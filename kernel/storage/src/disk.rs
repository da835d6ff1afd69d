//! The disk operations of the log, on files.
//!
//! ```text
//! LOG/segment-0000000000000001.log        numbers in hexadecimal
//! LOG/recovery.copy                       ignored after a crash
//! ```
//!
//! Writes run on the caller's thread, with `O_DIRECT | O_DSYNC`. They are durable when they return,
//! without the page cache in between (faster than `fdatasync`, and `/proc/PID/io` is exact).
//! If the file system does not support `O_DIRECT`, `fdatasync` follows each write. Creating,
//! renaming and removing files can take long, so a separate worker thread does it.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::thread;

use crossbeam_channel::{Receiver, Sender, TryRecvError};
use folkmoot_replication::log::{
    BLOCK_BYTES, Disk, DiskError, DiskOp, DiskOpKind, LogFile, LogReader, OpId, SegmentNumber,
};
use rustix::fs::{FallocateFlags, OFlags, fallocate};
use rustix::io::Errno;

use crate::aligned::AlignedBuffer;
use crate::files::patiently;
use crate::inventory::Inventory;
use crate::steps::SyncSteps;

/// Permissions of a segment. It contains data of clients, so only its owner can read it.
pub(crate) const PRIVATE: u32 = 0o600;
/// Bytes of one write of zeros: large enough to be fast, and small enough not to delay the log's
/// own writes.
const ZEROS_BYTES: usize = 1024 * 1024;

/// The panic message if the worker thread, which must outlive its disk, has ended.
const WORKER_ENDED: &str = "the worker thread for the log's files has ended unexpectedly";

/// The result of an operation.
pub(crate) type Done = (OpId, Result<(), DiskError>);

/// The files of a log.
#[derive(Debug)]
pub struct FileDisk {
    directory: PathBuf,
    direct: bool,
    /// The segment that is being written.
    current: Option<(LogFile, File)>,
    pub(crate) inventory: Inventory,
    buffer: AlignedBuffer,
    done: VecDeque<Done>,
    to_worker: Sender<DiskOp>,
    from_worker: Receiver<Done>,
    worker: thread::JoinHandle<()>,
    /// The task that waits for the worker's results.
    waiter: Arc<Mutex<Waker>>,
}

/// Wakes the log for each result of the worker thread, and at that thread's end.
struct Waiter(Arc<Mutex<Waker>>);

impl Waiter {
    fn wake(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .wake_by_ref();
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.wake();
    }
}

impl FileDisk {
    /// Opens a directory, or creates it, and checks whether its file system supports `O_DIRECT`.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created or written.
    pub fn open(directory: &Path) -> Result<Self, DiskError> {
        create_private_dir(directory).map_err(|error| io_error(LogFile::Copy, &error))?;
        let direct = supports_direct(directory).map_err(|error| io_error(LogFile::Copy, &error))?;
        if !direct {
            tracing::warn!(directory = %directory.display(), "the file system does not support O_DIRECT: the log uses fdatasync");
        }
        let (to_worker, ops) = crossbeam_channel::unbounded::<DiskOp>();
        let (done, from_worker) = crossbeam_channel::unbounded();
        let inventory =
            Inventory::open(directory).map_err(|error| io_error(LogFile::Copy, &error))?;
        for (number, _) in LogFiles(directory).segments()? {
            inventory.add(path_of(directory, LogFile::Segment(number)));
        }
        let worker = FileWorker {
            inventory: inventory.clone(),
            directory: directory.to_owned(),
            direct,
        };
        let waiter = Arc::new(Mutex::new(Waker::noop().clone()));
        let waiting = Waiter(waiter.clone());
        let worker = thread::Builder::new()
            .name("log-files".to_owned())
            .spawn(move || {
                // After a panic, the channel must close before the waiter looks at it.
                let (waiting, done) = (waiting, done);
                for op in ops {
                    // This fails only if the disk was dropped, and the result is not needed.
                    let _ = done.send((op.id, worker.carry_out(&op.kind)));
                    waiting.wake();
                }
            })
            .map_err(|error| io_error(LogFile::Copy, &error))?;
        Ok(Self {
            directory: directory.to_owned(),
            direct,
            current: None,
            inventory,
            buffer: AlignedBuffer::default(),
            done: VecDeque::new(),
            to_worker,
            from_worker,
            worker,
            waiter,
        })
    }

    /// Wakes this task for each result of the worker thread.
    pub(crate) fn set_waiter(&self, waiter: &Waker) {
        self.waiter
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(waiter);
    }

    /// Waits for the next result.
    pub(crate) fn wait_done(&mut self) -> Done {
        if let Some(done) = self.done.pop_front() {
            return done;
        }
        match self.from_worker.recv() {
            Ok(done) => done,
            Err(_) => panic!("{WORKER_ENDED}"),
        }
    }

    /// Waits until the worker thread has finished all operations, so that the files no longer
    /// change. If a disk is dropped without this call, the thread finishes in the background.
    pub(crate) fn end(self) {
        drop(self.to_worker);
        // A panic was logged already, and unfinished operations are handled like those of a crash.
        let _ = self.worker.join();
    }

    /// Simulates a panic of the worker thread.
    #[cfg(test)]
    pub(crate) fn lose_worker(&mut self) {
        self.from_worker = crossbeam_channel::bounded(0).1;
    }

    fn write(&mut self, file: LogFile, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let failed = |error: io::Error| io_error(file, &error);
        if self
            .current
            .as_ref()
            .is_none_or(|(current, _)| *current != file)
        {
            let path = path_of(&self.directory, file);
            // The former segment's descriptor may be the only one to be had.
            self.current = None;
            let opened = patiently(|| options(self.direct).write(true).open(&path));
            let opened = opened.map_err(failed)?;
            let metadata = opened.metadata().map_err(failed)?;
            let end = offset + data.len() as u64;
            if end > metadata.len() {
                return Err(DiskError::Short { file, end });
            }
            self.inventory.set_open(path, metadata.ino());
            self.current = Some((file, opened));
        }
        let Some((_, opened)) = &self.current else {
            return Err(DiskError::Missing { file });
        };
        if self.direct {
            let written = opened.write_all_at(self.buffer.copy_of(data), offset);
            self.buffer.shrink();
            return written.map_err(failed);
        }
        opened.write_all_at(data, offset).map_err(failed)?;
        opened.sync_data().map_err(failed)
    }
}

impl Disk for FileDisk {
    fn submit(&mut self, op: DiskOp) {
        match &op.kind {
            DiskOpKind::Write { file, offset, data } => {
                let result = self.write(*file, *offset, data);
                self.done.push_back((op.id, result));
            }
            DiskOpKind::CreateZeroed { .. }
            | DiskOpKind::Rename { .. }
            | DiskOpKind::Remove { .. } => {
                if let DiskOpKind::Rename { from: file, .. } | DiskOpKind::Remove { file } =
                    &op.kind
                    && self
                        .current
                        .as_ref()
                        .is_some_and(|(current, _)| current == file)
                {
                    self.current = None;
                }
                let id = op.id;
                if self.to_worker.send(op).is_err() {
                    let reason = "the worker thread for the log's files has ended".to_owned();
                    self.done.push_back((id, Err(DiskError::Io { reason })));
                }
            }
        }
    }

    fn poll_done(&mut self) -> Option<Done> {
        self.done
            .pop_front()
            .or_else(|| match self.from_worker.try_recv() {
                Err(TryRecvError::Disconnected) => panic!("{WORKER_ENDED}"),
                done => done.ok(),
            })
    }
}

impl LogReader for FileDisk {
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError> {
        LogFiles(&self.directory).segments()
    }

    fn read(
        &self,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        LogFiles(&self.directory).read(segment, offset, bytes)
    }
}

/// The files of the log in a directory, for reading only.
#[derive(Debug)]
pub struct LogFiles<'a>(pub &'a Path);

impl LogReader for LogFiles<'_> {
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError> {
        let failed = |error: io::Error| io_error(LogFile::Copy, &error);
        let mut segments = Vec::new();
        for entry in fs::read_dir(self.0).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if let Some(number) = entry.file_name().to_str().and_then(segment_number) {
                segments.push((number, entry.metadata().map_err(failed)?.len()));
            }
        }
        Ok(segments)
    }

    fn read(
        &self,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        let file = LogFile::Segment(segment);
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => DiskError::Short {
                file,
                end: offset + bytes as u64,
            },
            _ if Errno::from_io_error(&error) == Some(Errno::IO) => DiskError::Unreadable { file },
            _ => io_error(file, &error),
        };
        let opened = patiently(|| File::open(path_of(self.0, file))).map_err(failed)?;
        let mut data = vec![0; bytes];
        opened.read_exact_at(&mut data, offset).map_err(failed)?;
        Ok(data)
    }
}

/// Carries out all operations except writes, on the worker thread.
struct FileWorker {
    inventory: Inventory,
    directory: PathBuf,
    direct: bool,
}

impl FileWorker {
    fn carry_out(&self, kind: &DiskOpKind) -> Result<(), DiskError> {
        let path = |file| path_of(&self.directory, file);
        let (removed, created) = match kind {
            DiskOpKind::CreateZeroed { file, .. } => (None, Some(*file)),
            DiskOpKind::Rename { from, to } => (Some(*from), Some(*to)),
            DiskOpKind::Remove { file } => (Some(*file), None),
            DiskOpKind::Write { .. } => (None, None),
        };
        for file in removed.into_iter().chain(created) {
            self.inventory.remove(&path(file));
        }
        let (file, result) = match kind {
            DiskOpKind::CreateZeroed { file, bytes } => (*file, self.create_zeroed(*file, *bytes)),
            DiskOpKind::Rename { from, to } => (*from, fs::rename(path(*from), path(*to))),
            DiskOpKind::Remove { file } => (*file, fs::remove_file(path(*file))),
            DiskOpKind::Write { file, .. } => {
                let reason = "the worker thread does not write to the log".to_owned();
                (*file, Err(io::Error::other(reason)))
            }
        };
        if let (Some(file), Ok(())) = (created, &result) {
            self.inventory.add(path(file));
        }
        result
            .and_then(|()| sync_directory(&self.directory))
            .map_err(|error| io_error(file, &error))
    }

    /// Creates a file and writes its zeros, instead of only allocating them, so that later writes
    /// change no metadata.
    fn create_zeroed(&self, file: LogFile, bytes: u64) -> io::Result<()> {
        let path = path_of(&self.directory, file);
        // Always create a new file: the blocks of an existing one may not be on disk (rule R22).
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut flags = OFlags::empty();
        flags.set(OFlags::DIRECT, self.direct);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(PRIVATE);
        options.custom_flags(flags.bits().cast_signed());
        let created = patiently(|| options.open(&path))?;
        // The copy is made at the start, when there is no write of the log to delay.
        let steps = (file != LogFile::Copy).then(SyncSteps::new);
        let made = allocate(&created, bytes).and_then(|_| write_zeros(&created, bytes, steps));
        // Some file systems report only now that there is no space.
        let made = made.and_then(|()| created.sync_all());
        if made.is_err() {
            // An incomplete file would only waste space.
            let _ = fs::remove_file(&path);
        }
        made
    }
}

/// Writes `bytes` zeros. The file can be open with or without `O_DIRECT`.
pub(crate) fn write_zeros(file: &File, bytes: u64, mut steps: Option<SyncSteps>) -> io::Result<()> {
    let mut buffer = AlignedBuffer::default();
    let mut offset = 0;
    while offset < bytes {
        let count = usize::try_from(bytes - offset)
            .unwrap_or(usize::MAX)
            .min(ZEROS_BYTES);
        if let Some(steps) = &mut steps {
            steps.before_write(count, || file.sync_data())?;
        }
        file.write_all_at(buffer.bytes_mut(count), offset)?;
        offset += count as u64;
    }
    Ok(())
}

/// Allocates `bytes` bytes of disk space for a new file, or fails immediately if there is not
/// enough. Returns false if the file system allocates space only for written data.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<bool> {
    let allocated =
        rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, bytes));
    match allocated {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the options for opening a segment for writing.
fn options(direct: bool) -> OpenOptions {
    let mut flags = OFlags::empty();
    if direct {
        flags = OFlags::DIRECT | OFlags::DSYNC;
    }
    let mut options = OpenOptions::new();
    options.custom_flags(flags.bits().cast_signed());
    options
}

/// Returns whether files in `directory` can be written with `O_DIRECT`.
fn supports_direct(directory: &Path) -> io::Result<bool> {
    let path = directory.join("direct.probe");
    File::create(&path)?;
    let written = options(true).write(true).open(&path).and_then(|file| {
        let mut buffer = AlignedBuffer::default();
        file.write_all_at(buffer.bytes_mut(BLOCK_BYTES), 0)
    });
    fs::remove_file(&path)?;
    match written {
        Ok(()) => Ok(true),
        Err(error) if is_unsupported(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS)
    )
}

/// Creates a directory and its missing parents, accessible only to their owner. An existing
/// directory is left unchanged.
///
/// # Errors
///
/// Returns the system's error.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    patiently(|| File::open(directory))?.sync_all()
}

fn path_of(directory: &Path, file: LogFile) -> PathBuf {
    match file {
        LogFile::Segment(number) => directory.join(format!("segment-{:016x}.log", number.0)),
        LogFile::Copy => directory.join("recovery.copy"),
    }
}

fn segment_number(name: &str) -> Option<SegmentNumber> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    u64::from_str_radix(digits, 16).ok().map(SegmentNumber)
}

fn io_error(file: LogFile, error: &io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::Full,
        io::ErrorKind::NotFound => DiskError::Missing { file },
        _ => DiskError::Io {
            reason: error.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_replication::log::SegmentNumber;

    use super::*;
    use crate::Missing;

    #[test]
    fn a_segment_is_lost_unless_the_log_has_removed_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = FileDisk::open(directory.path()).expect("a disk");
        let [first, second] = [1, 2].map(|number| LogFile::Segment(SegmentNumber(number)));
        let create = |file| DiskOpKind::CreateZeroed {
            file,
            bytes: 1 << 16,
        };
        let rename = DiskOpKind::Rename {
            from: LogFile::Copy,
            to: second,
        };
        let remove = DiskOpKind::Remove { file: first };
        for kind in [create(first), create(LogFile::Copy), rename, remove] {
            disk.submit(DiskOp { id: OpId(1), kind });
            disk.wait_done().1.expect("a disk that works");
        }
        disk.write(second, 0, &[0; BLOCK_BYTES])
            .expect("a disk that works");
        assert_eq!(disk.inventory.missing(), None);

        let (path, aside) = (
            path_of(directory.path(), second),
            directory.path().join("aside"),
        );
        fs::rename(&path, &aside).expect("a file");
        let gone = Some(Missing::Gone(path.clone()));
        assert_eq!(disk.inventory.missing(), gone);
        fs::copy(&aside, &path).expect("a file");
        assert_eq!(disk.inventory.missing(), gone, "the writes miss the copy");
        fs::rename(&aside, &path).expect("a file");
        assert_eq!(disk.inventory.missing(), None);
        fs::write(&path, "").expect("a file");
        assert_eq!(disk.inventory.missing(), gone);
    }

    /// Another disk may then be opened on the same directory.
    #[test]
    fn files_do_not_change_after_the_disk_has_ended() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = FileDisk::open(directory.path()).expect("a disk");
        for number in 1..=8 {
            let file = LogFile::Segment(SegmentNumber(number));
            let kind = DiskOpKind::CreateZeroed {
                file,
                bytes: 1 << 20,
            };
            let id = OpId(number);
            disk.submit(DiskOp { id, kind });
        }
        disk.end();
        let last = LogFile::Segment(SegmentNumber(8));
        assert!(path_of(directory.path(), last).is_file());
    }
}
