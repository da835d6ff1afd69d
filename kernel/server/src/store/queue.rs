//! The bounded queue of committed entries, from the network stage to a thread that writes to a store.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use folkmoot_proto::LogIndex;
use folkmoot_proto::entry::Entry;
use folkmoot_replication::consensus::ConsensusEvent;
use tokio::sync::{Notify, mpsc, watch};

/// Maximum bytes of entries that wait for a writer. Beyond it, entries are left out: the archive then
/// makes another backup, and the audit log reads them from the log.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Passes committed entries to the archive or the audit log, without waiting for it.
#[derive(Debug)]
pub(crate) struct LogFeed {
    entries: mpsc::UnboundedSender<Vec<Entry>>,
    waiting: Arc<Waiting>,
    /// The server stops when this is dropped.
    _running: watch::Sender<()>,
}

/// The other end of a [`LogFeed`].
#[derive(Debug)]
pub(crate) struct Queue {
    entries: mpsc::UnboundedReceiver<Vec<Entry>>,
    waiting: Arc<Waiting>,
    running: watch::Receiver<()>,
    /// Entries that the writer has taken, and must take again.
    returned: Vec<Entry>,
    last_taken: LogIndex,
}

/// The entries in the queue.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    bytes: AtomicUsize,
    urgent: Notify,
}

impl Waiting {
    /// Ends the pause between two writes.
    pub(crate) fn hurry(&self) {
        self.urgent.notify_one();
    }
}

impl LogFeed {
    pub(crate) fn new() -> (Self, Queue) {
        let (sender, entries) = mpsc::unbounded_channel();
        let (keep_running, running) = watch::channel(());
        let waiting = Arc::default();
        let feed = Self {
            entries: sender,
            waiting: Arc::clone(&waiting),
            _running: keep_running,
        };
        let queue = Queue {
            entries,
            waiting,
            running,
            returned: Vec::new(),
            last_taken: LogIndex::ZERO,
        };
        (feed, queue)
    }

    /// Passes the entries of an event on, if it has any.
    pub(crate) fn observe(&self, event: &ConsensusEvent) {
        let ConsensusEvent::Committed { entries } = event else {
            return;
        };
        if self.waiting.bytes.load(Ordering::Relaxed) >= WAITING_BYTES_MAX {
            return;
        }
        let added = bytes(entries);
        let waiting = self.waiting.bytes.fetch_add(added, Ordering::Relaxed) + added;
        // This fails only while the server stops.
        let _ = self.entries.send(entries.clone());
        if waiting >= WAITING_BYTES_MAX / 4 {
            self.waiting.hurry();
        }
    }
}

impl Queue {
    /// Returns a receiver whose sender is dropped when the server stops.
    pub(crate) fn running(&self) -> watch::Receiver<()> {
        self.running.clone()
    }

    pub(crate) fn waiting(&self) -> Arc<Waiting> {
        self.waiting.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.returned.is_empty() && self.entries.is_empty()
    }

    /// Returns the last entry that was ever taken.
    pub(crate) const fn last_taken(&self) -> LogIndex {
        self.last_taken
    }

    /// Puts entries back at the front.
    pub(crate) fn put_back(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.returned.splice(..0, entries);
    }

    /// Waits for entries, and takes all of them. Returns none after the last ones. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Option<Vec<Entry>> {
        if self.returned.is_empty() {
            self.returned = self.entries.recv().await?;
            (self.waiting.bytes).fetch_sub(bytes(&self.returned), Ordering::Relaxed);
        }
        Some(self.take().0)
    }

    /// Takes the waiting entries. Also returns whether they are the last ones.
    pub(crate) fn take(&mut self) -> (Vec<Entry>, bool) {
        let mut entries = Vec::new();
        let end = loop {
            match self.entries.try_recv() {
                Ok(more) => entries.extend(more),
                Err(end) => break end,
            }
        };
        (self.waiting.bytes).fetch_sub(bytes(&entries), Ordering::Relaxed);
        entries.splice(..0, std::mem::take(&mut self.returned));
        if let Some(last) = entries.last() {
            self.last_taken = self.last_taken.max(last.index);
        }
        (entries, end == mpsc::error::TryRecvError::Disconnected)
    }

    /// Waits between two writes, unless many entries wait or the server stops.
    pub(crate) async fn rest(&mut self, time: Duration) {
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            () = self.waiting.urgent.notified() => {}
            () = stop(&mut self.running) => {}
        }
    }

    /// Waits after a failure. Breaks if the server stops.
    pub(crate) async fn pause(&mut self, time: Duration) -> ControlFlow<()> {
        match tokio::time::timeout(time, stop(&mut self.running)).await {
            Ok(()) => ControlFlow::Break(()),
            Err(_) => ControlFlow::Continue(()),
        }
    }
}

fn bytes(entries: &[Entry]) -> usize {
    let each = entries.iter().map(|entry| entry.payload.len());
    each.map(|payload| payload + size_of::<Entry>()).sum()
}

/// Waits until the server stops.
pub(super) async fn stop(running: &mut watch::Receiver<()>) {
    while running.changed().await.is_ok() {}
}
