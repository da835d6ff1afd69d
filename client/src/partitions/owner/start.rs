//! The state of the callback `started`, on which all other callbacks depend.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::{AbortHandle, Id, JoinSet};

use super::PrepareError;

tokio::task_local! {
    static IS_IGNORED: Arc<AtomicBool>;
}

/// Records, inside `started`, that the program does not receive the list of its replicas.
pub(super) fn ignore() {
    let _ = IS_IGNORED.try_with(|it| it.store(true, Ordering::Relaxed));
}

#[derive(Debug, Default)]
pub(super) struct Start {
    task: Option<AbortHandle>,
    is_ignored: Arc<AtomicBool>,
    /// Whether `started` was skipped or aborted. No other callback runs then.
    pub(super) is_cancelled: bool,
}

impl Start {
    pub(super) fn spawn(
        &mut self,
        calls: &mut JoinSet<Result<(), PrepareError>>,
        started: impl Future<Output = ()> + Send + 'static,
    ) {
        let call = IS_IGNORED.scope(Arc::clone(&self.is_ignored), async {
            started.await;
            Ok(())
        });
        self.task = Some(calls.spawn(call));
    }

    /// Returns the task of `started`, while it runs.
    pub(super) fn running(&self) -> Option<Id> {
        self.task.as_ref().map(AbortHandle::id)
    }

    /// Handles the end of a task. Returns whether it was that of `started`.
    pub(super) fn finish(&mut self, task: Id) -> bool {
        self.task.take_if(|it| it.id() == task).is_some()
    }

    pub(super) fn abort(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
            self.is_cancelled = true;
        }
    }

    pub(super) fn is_ignored(&self) -> bool {
        self.is_ignored.load(Ordering::Relaxed)
    }
}
