//! The archived log. Objects cannot grow, so each write is a small file of its own. These are
//! merged into parts of some MiB, so that each entry is uploaded twice at most.

use std::time::Duration;

use bytes::Bytes;
use folkmoot_core::archive::{Proof, Tail};
use folkmoot_proto::LogIndex;
use folkmoot_proto::entry::Entry;
use tokio::sync::mpsc;

use super::files::{BackupName, LogName, TAIL_FILES_MAX, decode_log, encode_write, log_file};
use super::keeper::Shared;
use crate::lock::lock;
use crate::store::{Queue, StoreError};

/// The size from which a part of the log is complete.
const PART_BYTES: usize = 4 * 1024 * 1024;
/// The number of files from which a part is complete. A restore needs a request for each.
pub(super) const PART_FILES: usize = 256;
/// Maximum number of parts that wait for their merge. The files of further ones stay small.
const MERGES_MAX: usize = 4;
/// The time without new entries after which the archive is compared with the state.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// The time between two comparisons while the server is behind its archive.
const CATCH_UP_EVERY: Duration = Duration::from_millis(100);

/// The reason a server no longer writes to a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// The server stops.
    Stopped,
    /// Another process writes there too, such as a clone. The archive must be compared again.
    OtherWriter,
    OtherHistory(Proof),
}

/// The extent of the archived log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogProgress {
    /// The first entry after the last gap.
    pub(super) begins: LogIndex,
    /// The entry that follows the archived ones.
    pub(super) next: LogIndex,
}

/// Successive small files, with their encoded entries.
type Part = Vec<(LogName, Bytes)>;

/// The archived log.
pub(super) struct Log<'a, A> {
    shared: &'a Shared,
    /// The time between two writes of new entries.
    every: Duration,
    /// Returns the last entry that the server has applied.
    applied: A,
    /// The time without new entries after which this is compared with the archive.
    pub(super) compare_every: Duration,
    /// Whether the entry before the next one is not archived.
    after_gap: bool,
    /// The hash of the write that ends before the next entry.
    previous: Option<u64>,
    part: Part,
}

impl<'a, A: Fn() -> LogIndex> Log<'a, A> {
    pub(super) fn new(shared: &'a Shared, every: Duration, applied: A) -> Self {
        Self {
            shared,
            every,
            applied,
            compare_every: COMPARE_EVERY,
            after_gap: true,
            previous: None,
            part: Vec::new(),
        }
    }

    /// Reads the end of the archive, after which the log continues.
    pub(super) async fn open(&mut self) -> Tail {
        let reporter = &self.shared.reporter;
        let read = async || self.continue_archived().await;
        reporter.insist("read the archived log", 0, read).await
    }

    /// Waits until the server has reached the end of the archive without contradicting it. Nothing may
    /// be written before, because the archive can have another history (rule R80).
    pub(super) async fn catch_up(
        &self,
        tail: &Tail,
        queue: &mut Queue,
        leader_commit: impl Fn() -> Option<LogIndex>,
    ) -> Result<(), Ended> {
        let mut unwritten = Vec::new();
        loop {
            // Read before the queue is: the entries up to this one were queued before.
            let applied = (self.applied)();
            let (entries, has_stopped) = queue.take();
            let reached = applied.max(queue.last_taken());
            if let Some(proof) = tail.disprove(&entries, reached, leader_commit()) {
                queue.put_back(unwritten.into_iter().chain(entries));
                return Err(Ended::OtherHistory(proof));
            }
            let next = self.next();
            unwritten.extend(entries.into_iter().filter(|entry| entry.index >= next));
            if reached >= tail.end() {
                queue.put_back(unwritten);
                return Ok(());
            }
            if has_stopped {
                return Err(Ended::Stopped);
            }
            tokio::time::sleep(CATCH_UP_EVERY).await;
        }
    }

    /// Writes entries, after [`Self::catch_up`].
    pub(super) async fn keep(mut self, queue: &mut Queue) -> Ended {
        let shared = self.shared;
        let (complete, mut parts) = mpsc::channel(MERGES_MAX);
        let merging = async {
            while let Some(part) = parts.recv().await {
                merge(shared, part).await;
            }
        };
        tokio::join!(self.write_all(queue, complete), merging).0
    }

    async fn write_all(&mut self, queue: &mut Queue, complete: mpsc::Sender<Part>) -> Ended {
        loop {
            // Read before the queue is: the entries up to this one were queued before.
            let applied = (self.applied)();
            let received = tokio::time::timeout(self.compare_every, queue.receive()).await;
            let mut entries = match received {
                Ok(None) => return Ended::Stopped,
                Ok(Some(entries)) => entries,
                Err(_) => {
                    if applied >= self.next() && queue.is_empty() {
                        self.skip_to(applied.next(), &complete);
                    }
                    continue;
                }
            };
            // After a restart, the server receives some entries again.
            entries.retain(|entry| entry.index >= self.next());
            for run in entries.chunk_by(|entry, after| after.index == entry.index.next()) {
                if let Err(ended) = self.write(run, &complete).await {
                    let next = self.next();
                    queue.put_back(entries.iter().filter(|it| it.index >= next).cloned());
                    return ended;
                }
            }
            queue.rest(self.every).await;
        }
    }

    fn next(&self) -> LogIndex {
        self.shared.log.borrow().next
    }

    /// Continues after the entries that an earlier process has archived.
    async fn continue_archived(&mut self) -> Result<Tail, StoreError> {
        let store = &self.shared.store;
        let names = store.list().await?.files;
        let mut backups = names.iter().rev();
        let backup = backups.find_map(|name| BackupName::parse(name));
        let mut tail = Tail::new(backup.map(Into::into));
        let mut logs = names.iter().filter_map(|name| LogName::parse(name)).rev();
        let Some(last) = logs.clone().next() else {
            return Ok(tail);
        };
        let file = decode_log(last.first, &store.read(&last.to_string()).await?);
        tail.prepend(&file.entries);
        for log in logs.clone().take(TAIL_FILES_MAX).skip(1) {
            if tail.is_distinctive() {
                break;
            }
            // An unreadable file proves nothing, and must not stop the backups.
            if let Ok(content) = store.read(&log.to_string()).await {
                tail.prepend(&decode_log(log.first, &content).entries);
            }
        }
        // Damaged entries are written again if the server still receives them.
        let intact = file.run_from(last.first).last();
        self.after_gap = intact.is_none() && last.after_gap;
        lock(&self.shared.log_files).extend(logs.clone().map(|log| log.first));
        let begin = logs.find(|log| log.after_gap);
        let next = intact.map_or(last.first, |entry| entry.index.next());
        let previous = file.writes.iter().find(|write| write.next == next);
        self.previous = previous.map(|write| write.hash);
        self.shared.log.send_replace(LogProgress {
            begins: begin.map_or(LogIndex::ZERO, |log| log.first),
            next,
        });
        Ok(tail)
    }

    /// Leaves out the entries before `next`, which this process never received.
    fn skip_to(&mut self, next: LogIndex, complete: &mpsc::Sender<Part>) {
        self.end_part(complete);
        self.after_gap = true;
        self.previous = None;
        let begins = next;
        self.shared.log.send_replace(LogProgress { begins, next });
    }

    fn end_part(&mut self, complete: &mpsc::Sender<Part>) {
        let part = std::mem::take(&mut self.part);
        if part.len() > 1 {
            // A log in small files is just as complete.
            let _ = complete.try_send(part);
        }
    }

    /// Writes successive entries.
    async fn write(
        &mut self,
        mut entries: &[Entry],
        complete: &mpsc::Sender<Part>,
    ) -> Result<(), Ended> {
        if let Some(first) = entries.first()
            && first.index != self.next()
        {
            self.skip_to(first.index, complete);
        }
        while let Some(first) = entries.first() {
            let mut size = 0;
            let fits = |entry: &&Entry| {
                let is_first = size == 0;
                size += entry.payload.len() + size_of::<Entry>();
                is_first || size <= PART_BYTES
            };
            let count = entries.iter().take_while(fits).count();
            let (now, later) = entries.split_at(count);
            let name = LogName {
                first: first.index,
                after_gap: std::mem::take(&mut self.after_gap),
            };
            let (hash, write) = encode_write(self.previous, &now.to_vec());
            self.store(name, log_file([&write])).await?;
            self.previous = Some(hash);
            lock(&self.shared.log_files).insert(name.first);
            let next = LogIndex(first.index.0 + count as u64);
            self.shared.log.send_modify(|log| log.next = next);
            // A large file needs no merge.
            if write.len() >= PART_BYTES / 2 {
                self.end_part(complete);
            } else {
                self.part.push((name, write));
            }
            let bytes: usize = self.part.iter().map(|(_, write)| write.len()).sum();
            if bytes >= PART_BYTES || self.part.len() >= PART_FILES {
                self.end_part(complete);
            }
            entries = later;
        }
        Ok(())
    }

    /// Writes a file, however long the store fails. It replaces only a damaged file.
    async fn store(&self, name: LogName, content: Bytes) -> Result<(), Ended> {
        let Shared {
            store, reporter, ..
        } = self.shared;
        let (first, name, mut attempts) = (name.first, name.to_string(), 0_u64);
        // An attempt that has failed can have written the file all the same.
        let is_foreign = |found: Vec<u8>| {
            found != content && decode_log(first, &found).run_from(first).next().is_some()
        };
        let write = async || {
            attempts += 1;
            if attempts > 1 {
                store.create().await?;
            }
            if store.read_note(&name).await?.is_some_and(is_foreign) {
                return Ok(Err(Ended::OtherWriter));
            }
            store.replace(&name, content.clone()).await.map(Ok)
        };
        let written = reporter.insist("write the log", content.len(), write).await;
        if attempts > 1 {
            self.shared.recovered.notify_one();
        }
        written
    }
}

/// Replaces the first file of a part by one with all its entries, and deletes the others. This
/// order keeps the log complete at each step: the last file that begins at or before an entry
/// contains it. After a failure, the rest of the small files stay until they are outdated.
async fn merge(shared: &Shared, part: Part) {
    const WHAT: &str = "merge the files of the log";
    let Shared {
        store, reporter, ..
    } = shared;
    let content = log_file(part.iter().map(|(_, write)| write));
    let names: Vec<_> = part.into_iter().map(|(name, _)| name).collect();
    let Some((first, others)) = names.split_first() else {
        return;
    };
    let _deleting = shared.deleting.lock().await;
    let merged = async {
        let bytes = content.len();
        let file = first.to_string();
        let replace = store.replace(&file, content);
        reporter.watch(WHAT, bytes, replace).await?;
        lock(&shared.log_files).insert(first.first);
        for name in others {
            lock(&shared.log_files).remove(&name.first);
            let file = name.to_string();
            reporter.watch(WHAT, 0, store.delete(&file)).await?;
        }
        Ok::<_, StoreError>(())
    };
    reporter.result(WHAT, merged.await);
}
