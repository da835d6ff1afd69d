//! The tasks of a stage.

use std::future::poll_fn;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use slab::Slab;

use crate::lock;
use crate::pool::{self, Shared};
use crate::scheduler::Kind;

/// A stage. Its tasks begin in the order in which they were woken. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Stage {
    pub(crate) pool: Arc<Shared>,
    pub(crate) position: usize,
}

/// Closes its stage when it is dropped. The stage then drops its tasks.
#[derive(Debug)]
pub struct OwnedStage(pub(crate) Stage);

#[derive(Debug)]
pub(crate) struct Tasks {
    name: &'static str,
    pub(crate) kind: Kind,
    all: Mutex<Slab<Waker>>,
    /// Changes only under the lock of `all`.
    is_closed: AtomicBool,
}

impl Tasks {
    pub(crate) fn new(name: &'static str, kind: Kind) -> Self {
        Self {
            name,
            kind,
            all: Mutex::default(),
            is_closed: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

impl Stage {
    /// Returns the stage of the calling task.
    #[must_use]
    pub fn current() -> Option<Self> {
        pool::current()
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.tasks().name
    }

    /// Returns the number of threads that can run its tasks at once.
    #[must_use]
    pub fn width(&self) -> usize {
        self.tasks().kind.width()
    }

    /// Starts a task, or drops it if the stage is closed. Nothing interrupts a task, so one that always
    /// finds work must [yield](yield_now).
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The block below would reserve memory for the task twice.
        let task = Box::pin(task);
        let mut all = lock(&self.tasks().all);
        if self.tasks().is_closed() {
            return;
        }
        let (entry, stage) = (all.vacant_entry(), self.clone());
        let listed = Listed(self.clone(), entry.key());
        let (runnable, handle) = async_task::spawn(
            async move {
                let _listed = listed;
                task.await;
            },
            move |runnable| stage.pool.schedule(stage.position, runnable),
        );
        entry.insert(runnable.waker());
        drop(all);
        handle.detach();
        runnable.schedule();
    }

    fn tasks(&self) -> &Tasks {
        self.pool.tasks(self.position)
    }
}

/// The place of a task in the list of its stage.
struct Listed(Stage, usize);

impl Drop for Listed {
    fn drop(&mut self) {
        let tasks = self.0.tasks();
        let mut all = lock(&tasks.all);
        all.remove(self.1);
        if all.is_empty() && tasks.is_closed() {
            self.0.pool.finish_stage();
        }
    }
}

impl Deref for OwnedStage {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.0
    }
}

impl Drop for OwnedStage {
    fn drop(&mut self) {
        let all = lock(&self.tasks().all);
        self.tasks().is_closed.store(true, Ordering::Release);
        all.iter().for_each(|(_, task)| task.wake_by_ref());
        if all.is_empty() {
            self.pool.finish_stage();
        }
    }
}

/// Lets the tasks run first that are already awake.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
