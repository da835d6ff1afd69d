//! Finds, opens and decompresses the snapshots and transaction logs of a ZooKeeper.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, SystemTime};

use flate2::bufread::MultiGzDecoder;
use folkmoot_zookeeper::saved::{Error, Incomplete, Kind, Replay, Tree};

use crate::failure::{Code, Failure};

/// The directory that ZooKeeper creates in `dataDir` and in `dataLogDir`.
pub(super) const VERSION: &str = "version-2";
const BUFFER_BYTES: usize = 256 * 1024;
const GZIP: &[u8] = b"\x1f\x8b";
const SNAPPY: &[u8] = b"\x82SNAPPY\0";
/// The largest block of Snappy. ZooKeeper writes 32 KiB.
const SNAPPY_BLOCK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The first zxid of an ensemble. That of a single server is 1.
const FIRST_OF_ENSEMBLE: i64 = 0x1_0000_0001;
/// The reads of files that are incomplete while ZooKeeper changes them.
pub(super) const READS_MAX: u32 = 4;
/// The time in which a running ZooKeeper usually finishes a write.
pub(super) const WRITE_TIME: Duration = Duration::from_millis(100);
pub(super) const OTHER_SERVER: &str = "use the files of another ZooKeeper server";
const PASS_LOGS: &str =
    "pass ZooKeeper's dataLogDir with --data-log-dir, or its zoo.cfg with --from-config";

/// What the files tell besides their nodes.
#[derive(Debug)]
pub(crate) struct Report {
    /// Each text names a file or a directory.
    pub(crate) findings: Vec<(Kind, String)>,
    /// The zxid and the time of the last transaction in the logs.
    pub(crate) logged: Option<(i64, i64)>,
    /// The paths that each open session has written in the logs.
    pub(crate) written: BTreeMap<i64, BTreeSet<String>>,
    /// Whether ZooKeeper has written to the files while they were read.
    pub(crate) has_changed: bool,
    /// The evidence that the last transactions are missing.
    pub(super) lost_end: Option<String>,
}

impl Report {
    /// Returns whether the files show no sign of missing writes. Warnings do not count, such as a damaged file
    /// that others replace.
    pub(super) fn is_whole(&self) -> bool {
        !self.findings.iter().any(|(kind, _)| kind.is_loss())
    }
}

/// Returns the tree that ZooKeeper serves after a start from these files.
///
/// `directory` is ZooKeeper's `dataDir`, its `version-2`, or one snapshot. The logs are in
/// `log_directory`, or else among the snapshots; one snapshot alone has none. `progress` receives
/// the bytes that were read, and their total, which changes if a snapshot is damaged. Only a read that
/// `traces` completes [`Report::written`] from the logs before the snapshot.
pub(super) fn read(
    directory: &Path,
    log_directory: Option<&Path>,
    traces: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(Tree, Report), Failure> {
    let (mut files, mut reads) = (Files::find(directory, log_directory)?, 1);
    loop {
        let mut result = read_listed(&files, directory, log_directory, traces, progress);
        let is_whole = result.as_ref().is_ok_and(|(_, report)| report.is_whole());
        if !is_whole {
            thread::sleep(WRITE_TIME);
        }
        // A running ZooKeeper can have purged a listed file, or begun a log that its snapshot needs.
        let later = Files::find(directory, log_directory)?;
        if is_whole || later == files || reads == READS_MAX {
            if let Ok((_, report)) = &mut result {
                report.has_changed = reads > 1 || later.logs != files.logs;
            }
            return result;
        }
        (files, reads) = (later, reads + 1);
    }
}

fn read_listed(
    files: &Files,
    directory: &Path,
    log_directory: Option<&Path>,
    traces: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(Tree, Report), Failure> {
    let mut progress = Progress {
        done: 0,
        total: 0,
        report: progress,
    };
    let mut warnings = Vec::new();
    let mut replay = files.begin(&mut progress, &mut warnings)?;
    let replaced = |text: &String| (Kind::ReplacedFile, text.clone());
    let mut findings: Vec<_> = warnings.iter().map(replaced).collect();
    let (base, mut lost_end) = (replay.applied(), None);
    let mut logs = files.logs_after(base).iter().peekable();
    while let Some(log) = logs.next() {
        findings.extend(
            files
                .missing_before(log, base, &replay)
                .map(|text| (Kind::MissingLogs, text)),
        );
        let read = match logs.peek() {
            Some(_) => log.apply(&mut replay, &mut progress),
            None => log.apply_last(&mut replay, &mut progress),
        };
        let end = read.map_err(|error| failed(&log.path, error, &warnings))?;
        if let Some(Incomplete { offset, bytes }) = end {
            let text = format!(
                "{}: {bytes} bytes at byte {offset} are not a whole transaction, and are ignored \
                 as by ZooKeeper: unless it has crashed or is still running, {OTHER_SERVER}",
                log.path.display()
            );
            // A crash looks like a cut copy, unless the next log continues without a gap.
            let wanted = replay.applied().saturating_add(1);
            let kind = match logs.peek() {
                Some(next) if next.zxid <= wanted => Kind::ReplacedFile,
                _ => Kind::CutLog,
            };
            lost_end = logs.peek().is_none().then(|| text.clone());
            warnings.push(text.clone());
            findings.push((kind, text));
        }
    }
    let (logged, latest) = (replay.logged(), replay.latest());
    for log in files.logs.iter().rev().skip(files.logs_after(base).len()) {
        let mut quiet = Progress {
            done: 0,
            total: 0,
            report: &mut |_, _| {},
        };
        // The tree does not need these logs, so a damaged one counts as purged.
        if !traces
            || !replay.has_older_sessions()
            || !open(log, &mut quiet).is_ok_and(|mut input| replay.trace(&mut input).is_ok())
        {
            break;
        }
    }
    let written = replay.take_written();
    let tree = replay.finish();
    let tree = tree.map_err(|error| failed(directory, error, &warnings))?;
    let end = logged.map_or(0, |(zxid, _)| zxid);
    let missing = files.missing_changes(directory, end, tree.zxid);
    let missing = missing.filter(|_| !files.is_unchanged_export(log_directory, latest));
    findings.extend(missing.clone().map(|text| (Kind::MissingLogs, text)));
    if log_directory.is_some_and(|logs| inner(logs) != inner(directory)) && directory.is_dir() {
        findings.extend(
            files
                .ignored_log(directory)?
                .map(|text| (Kind::MissingLogs, text)),
        );
    }
    let pid = inner(directory).with_file_name("zookeeper_server.pid");
    if pid.exists() {
        findings.push((Kind::Running, format!("{} exists", pid.display())));
    }
    let report = Report {
        findings,
        logged,
        written,
        has_changed: false,
        lost_end: missing.or(lost_end),
    };
    Ok((tree, report))
}

/// A snapshot or a log.
#[derive(PartialEq)]
pub(super) struct Saved {
    path: PathBuf,
    /// The zxid in the name.
    zxid: i64,
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Saved {
    fn apply(
        &self,
        replay: &mut Replay,
        progress: &mut Progress<'_>,
    ) -> Result<Option<Incomplete>, Error> {
        replay.log(self.zxid, &mut open(self, progress)?)
    }

    /// Applies the log to which ZooKeeper can be writing. If a bad record is whole in a second read,
    /// all bytes after it are later than the first read, and need not be whole.
    fn apply_last(
        &self,
        replay: &mut Replay,
        progress: &mut Progress<'_>,
    ) -> Result<Option<Incomplete>, Error> {
        let bad_offset = |end: &Result<Option<Incomplete>, Error>| match end {
            Ok(Some(Incomplete { offset, .. })) | Err(Error::Damaged { offset }) => Some(*offset),
            _ => None,
        };
        let size = || fs::metadata(&self.path).map(|file| file.len());
        let (reserved, first) = (size()?, self.apply(replay, progress));
        if bad_offset(&first).is_none() {
            return first;
        }
        thread::sleep(WRITE_TIME);
        let second = self.apply(replay, progress);
        // ZooKeeper writes into reserved space. A file that grows can be an unfinished copy.
        match bad_offset(&second) > bad_offset(&first) && size()? == reserved {
            true => Ok(None),
            false => second,
        }
    }
}

/// The snapshots and the logs, each with the oldest first.
#[derive(PartialEq)]
struct Files {
    snapshots: Vec<Saved>,
    logs: Vec<Saved>,
}

impl Files {
    fn find(directory: &Path, log_directory: Option<&Path>) -> Result<Self, Failure> {
        let metadata = fs::metadata(directory).map_err(|error| Failure::file(directory, &error))?;
        let snapshots = if metadata.is_dir() {
            list(directory, "snapshot")?
        } else {
            let zxid = zxid_in_name(directory, "snapshot");
            if zxid.is_none() && log_directory.is_some() {
                let problem = "the name does not tell where the logs continue: give the file its \
                               original name, such as snapshot.1f00000a2c";
                return Err(wrong(directory, problem));
            }
            vec![Saved {
                path: directory.to_owned(),
                zxid: zxid.unwrap_or(0),
                bytes: metadata.len(),
                modified: metadata.modified().ok(),
            }]
        };
        let logs = match log_directory.or(metadata.is_dir().then_some(directory)) {
            Some(directory) => list(directory, "log")?,
            None => Vec::new(),
        };
        let is_foreign =
            |directory: &&Path| logs.is_empty() && !inner(directory).ends_with(VERSION);
        if let Some(directory) = log_directory.filter(is_foreign) {
            let problem =
                format!("no file log.* is here or in {VERSION}: pass ZooKeeper's dataLogDir");
            return Err(wrong(directory, problem));
        }
        let files = Self { snapshots, logs };
        if files.snapshots.is_empty() && !files.has_first_log() {
            let problem =
                format!("no file snapshot.* is here or in {VERSION}: pass ZooKeeper's dataDir");
            return Err(wrong(directory, problem));
        }
        Ok(files)
    }

    /// Returns the evidence that the snapshots have other logs beside them than those that were read.
    /// Earlier ones can be from before ZooKeeper had a `dataLogDir`.
    fn ignored_log(&self, directory: &Path) -> Result<Option<String>, Failure> {
        // This includes the checksum, the session and the time of the first transaction.
        let head = |log: &Saved| {
            let mut bytes = [0; 56];
            File::open(&log.path).ok()?.read_exact(&mut bytes).ok()?;
            Some(bytes)
        };
        let is_ignored = |own: &Saved| {
            self.logs.first().is_none_or(|log| log.zxid <= own.zxid)
                && !self
                    .logs
                    .iter()
                    .any(|log| log.zxid == own.zxid && head(log) == head(own))
        };
        let ignored = list(directory, "log")?.into_iter().find(is_ignored);
        Ok(ignored.map(|log| format!(
"{}: the directory of the logs lacks this one, and can be another server's: check --data-log-dir",
log.path.display())))
    }

    /// Returns whether the logs need no snapshot. ZooKeeper 3.4 writes none at its first start.
    fn has_first_log(&self) -> bool {
        let first = self.logs.first();
        first.is_some_and(|log| matches!(log.zxid, 1 | FIRST_OF_ENSEMBLE))
    }

    fn logs_after(&self, zxid: i64) -> &[Saved] {
        let begun = (self.logs).partition_point(|log| log.zxid <= zxid.saturating_add(1));
        self.logs.split_at(begun.saturating_sub(1)).1
    }

    fn log_bytes_after(&self, zxid: i64) -> u64 {
        self.logs_after(zxid).iter().map(|log| log.bytes).sum()
    }

    /// Reads the newest snapshot that is valid.
    fn begin(
        &self,
        progress: &mut Progress<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Replay, Failure> {
        let has_first_log = self.has_first_log();
        for (older, snapshot) in self.snapshots.iter().enumerate().rev() {
            let (path, zxid) = (&snapshot.path, snapshot.zxid);
            progress.total = progress.done + snapshot.bytes + self.log_bytes_after(zxid);
            let input = open(snapshot, progress);
            match input.and_then(|mut input| Replay::from_snapshot(zxid, &mut input)) {
                Ok(replay) => return Ok(replay),
                Err(error) if is_system_error(&error) || (older == 0 && !has_first_log) => {
                    return Err(failed(path, error, warnings));
                }
                Err(error) => warnings.push(format!(
                    "{}: {error}; older files are read in its place",
                    path.display()
                )),
            }
        }
        let first = self.logs.first().map(|log| log.path.display());
        warnings.extend(first.map(|first| {
            format!("there is no valid snapshot: the tree is built from the logs, from {first} on")
        }));
        progress.total = progress.done + self.log_bytes_after(0);
        Ok(Replay::from_nothing())
    }

    /// Returns the transactions that the files' names prove, and the `latest` one in a snapshot.
    fn changes(&self, latest: i64) -> impl Iterator<Item = i64> {
        let named = self
            .snapshots
            .iter()
            .chain(&self.logs)
            .map(|file| file.zxid);
        // The zxid with which a leader begins belongs to no transaction.
        named.chain([latest]).filter(|zxid| zxid & 0xffff_ffff != 0)
    }

    /// Returns whether the files are those of `folkmoot export`, and need no log.
    fn is_unchanged_export(&self, log_directory: Option<&Path>, latest: i64) -> bool {
        let Some(Saved { path, zxid, .. }) = self.snapshots.first() else {
            return false;
        };
        // At its start, ZooKeeper writes the snapshot again or raises the epoch. From then on, it can
        // have logs in any directory.
        let mut header = [0; 16];
        let is_unused = File::open(path)
            .and_then(|mut file| file.read_exact(&mut header))
            .is_ok()
            && header.ends_with(b"Folkmoot")
            && self.snapshots.len() == 1
            && current_epoch(path) == Ok(Some(zxid >> 32));
        path.with_file_name(format!("exported.{zxid:x}")).exists()
            && self.changes(latest).all(|change| change < *zxid)
            && (is_unused || log_directory.is_some())
    }

    /// Returns the evidence of a gap before a log. A new leader's first zxid does not show one, so the
    /// earlier logs must reach `base`, the zxid of the snapshot: a log with it can have later ones.
    fn missing_before(&self, log: &Saved, base: i64, replay: &Replay) -> Option<String> {
        if log.zxid <= replay.applied().saturating_add(1) {
            return None;
        }
        let (path, end) = (
            log.path.display(),
            replay.logged().map_or(0, |(zxid, _)| zxid),
        );
        let lost = self
            .changes(replay.latest())
            .find(|zxid| end < *zxid && (base..log.zxid).contains(zxid))?;
        Some(format!(
            "{path}: the earlier logs lack the transaction {lost:#x}: {OTHER_SERVER}"
        ))
    }

    /// Returns the evidence that ZooKeeper has had changes after the `end` of the logs.
    fn missing_changes(&self, directory: &Path, end: i64, latest: i64) -> Option<String> {
        let directory = directory.display();
        if self.logs.is_empty() {
            return Some(format!(
                "{directory}: no transaction log was read, so changes during and after the \
                 snapshot are missing: {PASS_LOGS}"
            ));
        }
        let latest = self.changes(latest).max().filter(|latest| *latest > end)?;
        Some(format!(
            "{directory}: the logs end at {end:#x}, but the files show changes up to \
             {latest:#x}, so some are missing: stop ZooKeeper before you copy its files, or \
             {OTHER_SERVER}"
        ))
    }
}

/// Returns the directory with the files, for a `dataDir`, a `dataLogDir`, or their `version-2`.
pub(super) fn inner(directory: &Path) -> PathBuf {
    let inner = directory.join(VERSION);
    if inner.exists() {
        inner
    } else {
        directory.to_owned()
    }
}

/// Returns the epoch of the last leader that a server has followed. A single server records none.
pub(super) fn current_epoch(data: &Path) -> Result<Option<i64>, Failure> {
    let path = match data.is_dir() {
        true => inner(data).join("currentEpoch"),
        false => data.with_file_name("currentEpoch"),
    };
    match folkmoot_io::text::read(&path).map(|text| text.trim().parse::<u32>()) {
        Ok(Ok(epoch)) => Ok(Some(epoch.into())),
        Ok(Err(_)) => Err(wrong(
            &path,
            format!("the file has no number: {OTHER_SERVER}"),
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::file(&path, &error)),
    }
}

/// Returns the files of a kind, the oldest first.
pub(super) fn list(directory: &Path, kind: &str) -> Result<Vec<Saved>, Failure> {
    let directory = &inner(directory);
    let unreadable = |error| Failure::file(directory, &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if let Some(zxid) = zxid_in_name(&path, kind) {
            let metadata = match fs::metadata(&path) {
                // ZooKeeper has just purged the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                    continue;
                }
                found => found.map_err(|error| Failure::file(&path, &error))?,
            };
            let bytes = metadata.len();
            files.push(Saved {
                path,
                zxid,
                bytes,
                modified: metadata.modified().ok(),
            });
        }
    }
    files.sort_by(|one, other| (one.zxid, &one.path).cmp(&(other.zxid, &other.path)));
    Ok(files)
}

fn zxid_in_name(path: &Path, kind: &str) -> Option<i64> {
    let name = path.file_name()?.to_str()?;
    let rest = name.strip_prefix(kind)?.strip_prefix('.')?;
    let compressed = rest.strip_suffix(".gz").or(rest.strip_suffix(".snappy"));
    let zxid = u64::from_str_radix(compressed.unwrap_or(rest), 16).ok()?;
    zxid.try_into().ok()
}

pub(super) fn wrong(path: &Path, problem: impl Display) -> Failure {
    Failure::configuration(format!("{}: {problem}", path.display()))
}

/// Returns whether an error is the fault of this machine, and not of the file's contents.
fn is_system_error(error: &Error) -> bool {
    matches!(error, Error::Io(error)
        if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::OutOfMemory)
}

/// Returns the failure for a file. The warnings so far tell why this file was needed.
fn failed(path: &Path, error: Error, warnings: &[String]) -> Failure {
    let advice = match &error {
        _ if is_system_error(&error) => return wrong(path, error),
        Error::Foreign { .. } => "pass ZooKeeper's dataDir, or a snapshot from it".to_owned(),
        Error::Format { .. } => {
            "import from the running ZooKeeper with --from-zookeeper".to_owned()
        }
        Error::Damaged { offset } => format!(
            "{OTHER_SERVER}, or give up the later changes: in a copy of the directory, cut the file \
             to {offset} bytes and remove the later logs"
        ),
        Error::Gap { .. } => format!("add the files that precede this one, or {OTHER_SERVER}"),
        Error::UnknownAcl { .. } => format!("{PASS_LOGS}, or {OTHER_SERVER}"),
        Error::Io(_) | Error::Unfinished | Error::Checksum => OTHER_SERVER.to_owned(),
    };
    let mut failure = Code::Zookeeper.because(format!("{}: {error}: {advice}", path.display()));
    failure.details = warnings.to_vec();
    failure
}

struct Progress<'a> {
    done: u64,
    total: u64,
    report: &'a mut dyn FnMut(u64, u64),
}

/// A file that reports the bytes that are read from it.
struct Counted<'a, 'b>(File, &'a mut Progress<'b>);

impl Read for Counted<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, progress) = self;
        let bytes = file.take(BUFFER_BYTES as u64).read(buffer)?;
        progress.done += bytes as u64;
        // The log of a running ZooKeeper grows.
        (progress.report)(progress.done, progress.total.max(progress.done));
        Ok(bytes)
    }
}

/// Opens a file. Its first bytes tell the compression, because a copy can have any name.
fn open<'a>(saved: &Saved, progress: &'a mut Progress<'_>) -> Result<Box<dyn Read + 'a>, Error> {
    let file = Counted(File::open(&saved.path)?, progress);
    let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
    let first = file.fill_buf()?;
    Ok(if first.starts_with(GZIP) {
        Box::new(BufReader::new(Decompressed(MultiGzDecoder::new(file))))
    } else if first.starts_with(SNAPPY) {
        // Two versions follow the letters.
        file.consume(SNAPPY.len() + 8);
        let block = Cursor::default();
        Box::new(Decompressed(Snappy { file, block }))
    } else {
        Box::new(file)
    })
}

/// Explains the errors of a decoder.
struct Decompressed<R>(R);

impl<R: Read> Read for Decompressed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let explain = |error: io::Error| match error.raw_os_error() {
            Some(_) => error,
            None => io::Error::other(format!("the file is cut off or damaged ({error})")),
        };
        self.0.read(buffer).map_err(explain)
    }
}

/// Decodes the stream of the library snappy-java: blocks of raw Snappy, each after its length. This
/// is not the framing that `snap` reads.
struct Snappy<R> {
    file: R,
    block: Cursor<Vec<u8>>,
}

impl<R: BufRead> Read for Snappy<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.fill_buf()?.is_empty() && !self.file.fill_buf()?.is_empty() {
            let (mut length, mut compressed) = ([0; 4], Vec::new());
            self.file.read_exact(&mut length)?;
            let mut block = self.file.by_ref().take(u32::from_be_bytes(length).into());
            block.read_to_end(&mut compressed)?;
            if snap::raw::decompress_len(&compressed)? > SNAPPY_BLOCK_BYTES_MAX {
                return Err(io::Error::other("a block is too large"));
            }
            self.block = Cursor::new(snap::raw::Decoder::new().decompress_vec(&compressed)?);
        }
        self.block.read(buffer)
    }
}
