//! The work that must end before a session is closed: the holders of grants, takes, and returns of items.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use folkmoot_client_core::SessionState;
use folkmoot_proto::Tick;
use tokio::sync::watch;
use tokio::task;

use crate::error::{CallError, NoResponse};
use crate::session::clock;
use crate::session::state::StateChanges;

/// The place where work runs. A close cannot wait for work in its own place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallSite {
    Task(task::Id),
    Thread(thread::ThreadId),
    Background,
}

impl CallSite {
    pub(crate) fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

/// Work that lasts until all clones are dropped. After the first drop, it runs in the background.
#[derive(Clone, Debug)]
pub(crate) struct Work(watch::Sender<CallSite>);

impl Work {
    pub(crate) fn move_to(&self, place: CallSite) {
        // A close waits only for the end of the channel, so a move needs no notification.
        self.0.send_if_modified(|it| {
            *it = place;
            false
        });
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.move_to(CallSite::Background);
    }
}

/// The kinds of work that a close can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkKind {
    /// The program's work under a grant.
    Holder,
    /// Takes and returns of items, which wait for the cluster.
    Other,
}

#[derive(Clone)]
struct Entry {
    place: watch::Receiver<CallSite>,
    /// The lease of the grant, if this is its holder.
    grant: Option<StateChanges>,
}

impl Entry {
    fn is_alive(&self) -> bool {
        self.place.has_changed().is_ok()
    }

    fn kind(&self) -> WorkKind {
        match self.grant {
            Some(_) => WorkKind::Holder,
            None => WorkKind::Other,
        }
    }

    fn time_left(&self) -> Duration {
        let grant = self.grant.as_ref();
        grant.map_or(Duration::MAX, |it| {
            it.time_until(SessionState::LeaseExpired)
        })
    }
}

#[derive(Default)]
pub(crate) struct Closing {
    entries: Mutex<Vec<Entry>>,
    /// The end of all grants, once a close has begun. Heartbeats do not extend it.
    deadline: watch::Sender<Option<Tick>>,
    /// The places that have called a close. Two closing holders must not wait for each other.
    closers: watch::Sender<Vec<CallSite>>,
}

impl Closing {
    /// Records work. Check [`Self::has_begun`] afterwards, because an earlier close may miss it.
    pub(crate) fn add(&self, place: CallSite, grant: Option<StateChanges>) -> Work {
        let (work, place) = watch::channel(place);
        let mut entries = self.entries();
        if entries.len() == entries.capacity() {
            entries.retain(Entry::is_alive);
            // The room keeps these scans rare.
            let alive = entries.len();
            entries.reserve(alive);
        }
        entries.push(Entry { place, grant });
        Work(work)
    }

    /// Asks all work to end within `lease`.
    pub(super) fn begin(&self, closer: CallSite, lease: Duration) {
        self.closers.send_modify(|it| it.push(closer));
        let millis = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let deadline = clock::now().plus_millis(millis);
        self.deadline.send_modify(|it| *it = it.or(Some(deadline)));
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.deadline.borrow().is_some()
    }

    pub(crate) async fn begun(&self) {
        let mut deadline = self.deadline.subscribe();
        if !self.has_begun() {
            let _ = deadline.changed().await;
        }
    }

    /// Runs a request until a close begins. Its caller may hold a grant that the close waits for.
    pub(crate) async fn interrupt<T>(
        &self,
        request: impl Future<Output = T>,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            () = self.begun() => {}
            result = request => return Ok(result),
        }
        Err(refuse().await)
    }

    /// Returns the time until a close stops waiting.
    pub(crate) fn time_left(&self) -> Duration {
        let until = |at: Tick| Duration::from_micros(at.0.saturating_sub(clock::now().0));
        self.deadline.borrow().map_or(Duration::MAX, until)
    }

    pub(super) fn must_wait(&self, kind: WorkKind) -> bool {
        self.next_awaited(kind).is_some()
    }

    /// Waits until the work in other places has ended, or its leases have.
    pub(super) async fn wait(&self, kind: WorkKind) {
        let mut closers = self.closers.subscribe();
        while let Some(mut entry) = self.next_awaited(kind) {
            let limit = entry.time_left().min(self.time_left());
            let ended = async { while entry.place.changed().await.is_ok() {} };
            tokio::select! {
                _ = tokio::time::timeout(limit, ended) => {}
                _ = closers.changed() => {}
            }
        }
    }

    fn next_awaited(&self, kind: WorkKind) -> Option<Entry> {
        let left = self.time_left();
        let closers = self.closers.borrow().clone();
        let is_awaited = |entry: &&Entry| {
            entry.is_alive()
                && entry.kind() == kind
                && !closers.contains(&entry.place.borrow())
                && !entry.time_left().min(left).is_zero()
        };
        self.entries().iter().find(is_awaited).cloned()
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error of a request that a close has ended. `sent` is whether an effect can remain.
pub(crate) fn closed(sent: bool) -> NoResponse {
    let expired = false;
    NoResponse::SessionEnded { expired, sent }
}

/// Fails a request during a close. It yields, so that a caller's retry loop cannot starve the close.
pub(crate) async fn refuse() -> CallError {
    task::yield_now().await;
    closed(false).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_never_ends_is_awaited_until_the_first_deadline() {
        let closing = Closing::default();
        let _work = closing.add(CallSite::Background, None);
        closing.begin(CallSite::current(), Duration::from_millis(20));
        closing.begin(CallSite::current(), Duration::from_secs(60));
        let waiting = closing.wait(WorkKind::Other);
        let waited = tokio::time::timeout(Duration::from_secs(5), waiting).await;
        assert!(waited.is_ok() && closing.time_left().is_zero());
    }

    #[tokio::test]
    async fn a_close_stops_waiting_for_a_holder_that_closes_too() {
        let (closing, lease) = (Closing::default(), Duration::from_secs(60));
        let other = CallSite::Task(tokio::spawn(async {}).id());
        let _work = [CallSite::current(), other].map(|place| closing.add(place, None));
        closing.begin(CallSite::current(), lease);
        assert!(closing.must_wait(WorkKind::Other));
        let both = async {
            tokio::join!(closing.wait(WorkKind::Other), async {
                closing.begin(other, lease);
            })
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_secs(5)) => panic!("the close still waits"),
            _ = both => {}
        }
    }
}
