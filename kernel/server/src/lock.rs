//! The way in which all threads lock a mutex.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even after a panic. The guard of the thread that has panicked reports that.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
