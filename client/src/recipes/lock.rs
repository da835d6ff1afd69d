//! Locks, which use the standard plugin `lock`.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::recipes::grant::{GrantError, GrantGuard, GrantRequest, Turns};
use crate::session::Session;
use crate::{Client, ConnectError, ErrorKind};

/// The pause before a lock is requested again from a mount that has used up its time.
const THROTTLED_PAUSE: Duration = Duration::from_millis(250);

/// A named lock at a mount of the `lock` plugin. It is granted in the order of the requests.
///
/// The cluster grants a lock to a *session*. Tasks that share a session take turns: the second
/// `acquire` waits until the guard of the first is released. A task that acquires a lock that it
/// already holds therefore waits forever.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use folkmoot_client::Lock;
///
/// let lock = Lock::new(&session, "/locks", "nightly-report");
/// if let Some(guard) = lock.try_acquire_for(Duration::from_secs(5)).await? {
///     tokio::select! {
///         () = guard.jeopardy() => println!("stop: the lock may soon be lost"),
///         written = guard.session().set("/reports/last", "today", None) => { written?; }
///     }
///     guard.release().await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    pub(crate) request: GrantRequest,
    /// Whether `acquire` also waits while the mount is throttled.
    pub(super) outwaits_throttling: bool,
}

impl Client {
    /// Returns a lock on the [shared session](Client::session). Call it for each use, because that
    /// session can be replaced. The callers in one process exclude each other too.
    ///
    /// ```no_run
    /// # async fn example(client: folkmoot_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = client.lock("/locks", "nightly-report").await?.acquire().await?;
    /// guard.session().set("/reports/last", "today", None).await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Client::session`].
    pub async fn lock(&self, mount: &str, name: &str) -> Result<Lock, ConnectError> {
        Ok(Lock {
            outwaits_throttling: true,
            ..Lock::new(&self.session().await?, mount, name)
        })
    }
}

impl Lock {
    /// Creates a handle that acquires the lock exclusively. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        // The plugin returns the same grant to a session that already holds the lock.
        let turns = session.lock_turns().for_lock(mount, name);
        let request = GrantRequest::new(session, mount).with("name", name);
        Self {
            request: request.in_turns(turns),
            outwaits_throttling: false,
        }
    }

    /// Creates a handle that shares the lock with others, as readers do: several sessions can hold
    /// it at the same time, but none of them exclusively. This sends nothing to the cluster.
    #[must_use]
    pub fn shared(session: &Session, mount: &str, name: &str) -> Self {
        let request = GrantRequest::new(session, mount).with("name", name);
        Self {
            request: request.with("shared", true),
            outwaits_throttling: false,
        }
    }

    /// Waits for the lock, without a time limit. Cancel safe.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::acquire`].
    pub async fn acquire(&self) -> Result<GrantGuard, GrantError> {
        loop {
            match self.request.acquire().await {
                Err(error)
                    if self.outwaits_throttling && error.kind() == ErrorKind::MountThrottled =>
                {
                    tokio::time::sleep(THROTTLED_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Waits for the lock for at most `patience`. Returns `None` if that time has passed. Cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::try_acquire_for`].
    pub async fn try_acquire_for(
        &self,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        self.request.try_acquire_for(patience).await
    }

    /// Acquires the lock if it is free. Returns `None` if it is held or others wait for it.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::try_acquire_for`].
    pub async fn try_acquire(&self) -> Result<Option<GrantGuard>, GrantError> {
        self.request.try_acquire().await
    }
}

/// The turns for the exclusive locks of a session.
#[derive(Debug, Default)]
pub(crate) struct LockTurns {
    by_lock: HashMap<(String, String), Weak<Turns>>,
    prune_at: usize,
}

impl LockTurns {
    fn for_lock(&mut self, mount: &str, name: &str) -> Arc<Turns> {
        let lock = (mount.to_owned(), name.to_owned());
        if let Some(turns) = self.by_lock.get(&lock).and_then(Weak::upgrade) {
            return turns;
        }
        if self.by_lock.len() >= self.prune_at {
            self.by_lock.retain(|_, turns| turns.strong_count() > 0);
            self.prune_at = (self.by_lock.len() * 2).max(64);
        }
        let turns = Arc::default();
        self.by_lock.insert(lock, Arc::downgrade(&turns));
        turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_of_unused_locks_are_removed() {
        let mut turns = LockTurns::default();
        let kept = turns.for_lock("/locks", "kept");
        for name in 0..1000 {
            turns.for_lock("/locks", &name.to_string());
        }
        assert!(turns.by_lock.len() <= 65, "{}", turns.by_lock.len());
        assert!(Arc::ptr_eq(&kept, &turns.for_lock("/locks", "kept")));
    }
}
