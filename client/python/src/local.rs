//! The Rust values behind Python's objects, which belong to the process that created them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::operation::{Operation, ToPython};

/// A value that only this process can use or drop.
///
/// A child of `fork` has a copy without the client's thread. Its locks can be held for ever, and its
/// destructors would wake the thread of the parent. So the child gets errors, and leaks the copy.
pub(crate) struct Local<T> {
    process: u32,
    /// Locked only under the GIL, and so never during a fork.
    open: Mutex<Option<Open<T>>>,
}

struct Open<T> {
    value: Arc<T>,
    /// Dropping it ends the operations that use the value.
    users: watch::Sender<()>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Send + Sync + 'static> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        let (value, users) = (Arc::new(value), watch::Sender::new(()));
        Self {
            process: std::process::id(),
            open: Mutex::new(Some(Open { value, users })),
        }
    }

    fn open(&self) -> Result<MutexGuard<'_, Option<Open<T>>>> {
        match self.process == std::process::id() {
            true => Ok(lock(&self.open)),
            false => Err(Error::forked()),
        }
    }

    /// Returns `None` after the value was closed.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> Result<Option<R>> {
        Ok(self.open()?.as_ref().map(|open| read(&open.value)))
    }

    pub(crate) fn get(&self) -> Result<Arc<T>> {
        let value = self.open()?.as_ref().map(|open| Arc::clone(&open.value));
        value.ok_or_else(Error::closed)
    }

    /// Drops the value, as soon as its operations have ended.
    pub(crate) fn close(&self) -> Result<()> {
        let open = self.open()?.take();
        drop(open);
        Ok(())
    }

    /// Starts an operation that uses the value. Its result is `closed` once the value is closed.
    pub(crate) fn start_or<R: ToPython, F: Future<Output = Result<R>> + Send + 'static>(
        &self,
        closed: Result<R>,
        work: impl FnOnce(Arc<T>) -> F,
    ) -> Result<Operation> {
        let open = self.open()?;
        let Some(Open { value, users }) = open.as_ref() else {
            return Operation::start(async { closed });
        };
        let (work, mut user) = (work(Arc::clone(value)), users.subscribe());
        Operation::start(async move {
            tokio::select! {
                biased;
                result = work => result,
                _ = user.changed() => closed,
            }
        })
    }

    pub(crate) fn start<R: ToPython, F: Future<Output = Result<R>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<T>) -> F,
    ) -> Result<Operation> {
        self.start_or(Err(Error::closed()), work)
    }

    /// Closes the value, and starts an operation that consumes it.
    pub(crate) fn finish<R: ToPython, F: Future<Output = Result<R>> + Send>(
        &self,
        work: impl FnOnce(T) -> F + Send + 'static,
    ) -> Result<Operation> {
        let Open { mut value, .. } = self.open()?.take().ok_or_else(Error::closed)?;
        Operation::start(async move {
            // The other users are tasks of this thread, which end when they are next polled.
            let value = loop {
                match Arc::try_unwrap(value) {
                    Ok(value) => break value,
                    Err(shared) => value = shared,
                }
                tokio::task::yield_now().await;
            };
            work(value).await
        })
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            std::mem::forget(std::mem::take(&mut self.open));
        }
    }
}
