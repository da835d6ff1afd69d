//! The work that waits for the receiver or for a driver.

use std::sync::Mutex;
use std::task::{Context, Waker};

use crate::lock;

/// Holds the work and the waker of a sleeping task, or nothing once it is closed.
pub(crate) struct Inbox<T>(Mutex<Option<(T, Option<Waker>)>>);

impl<T: Default> Inbox<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Some((T::default(), None))))
    }

    /// Accesses the work. Like the other methods, returns none if the inbox is closed.
    pub(crate) fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> Option<R> {
        lock(&self.0).as_mut().map(|(work, _)| access(work))
    }

    /// Adds work, and wakes the task.
    pub(crate) fn post<R>(&self, add: impl FnOnce(&mut T) -> R) -> Option<R> {
        let (result, task) = lock(&self.0)
            .as_mut()
            .map(|(work, task)| (add(work), task.take()))?;
        if let Some(task) = task {
            task.wake();
        }
        Some(result)
    }

    /// Accesses the work, and lets the next post wake this task.
    pub(crate) fn watch<R>(&self, cx: &Context<'_>, access: impl FnOnce(&mut T) -> R) -> Option<R> {
        lock(&self.0).as_mut().map(|(work, task)| {
            task.get_or_insert_with(|| cx.waker().clone());
            access(work)
        })
    }

    /// Drops the work, and wakes the task so that it ends.
    pub(crate) fn close(&self) {
        let contents = lock(&self.0).take();
        if let Some((_, Some(task))) = contents {
            task.wake();
        }
    }
}
