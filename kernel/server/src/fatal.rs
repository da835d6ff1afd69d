//! Fatal errors: how a thread stops the server.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use folkmoot_stages::{OwnedStage, Stage};
use futures_util::future::{AbortHandle, Abortable};
use tokio::sync::Notify;

use crate::error::{RunError, StartError};
use crate::lock::lock;

/// The stack size of threads that run plugins: 256 KiB of Wasm stack, and the host's frames around
/// it.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// The reason the server must stop, shared by its threads. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fatal(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    reason: Mutex<Option<RunError>>,
    reported: Notify,
    /// The server is stopping.
    stopping: Mutex<bool>,
    stopped: Condvar,
}

impl Fatal {
    /// Stops the server. The first report counts, except that it replaces [`RunError::Ended`]: a
    /// thread may have ended only because another one failed.
    pub(crate) fn report(&self, reason: RunError) {
        tracing::error!("{reason}");
        let mut first = lock(&self.0.reason);
        if matches!(*first, None | Some(RunError::Ended { .. })) {
            *first = Some(reason);
        }
        drop(first);
        self.0.reported.notify_one();
    }

    /// Records that the server is stopping, so that threads may end from now on.
    pub(crate) fn stop(&self) {
        *lock(&self.0.stopping) = true;
        self.0.stopped.notify_all();
    }

    /// Waits for up to `time`, and returns whether the server is stopping.
    pub(crate) fn stops_within(&self, time: Duration) -> bool {
        let stopping = lock(&self.0.stopping);
        let waited = self
            .0
            .stopped
            .wait_timeout_while(stopping, time, |stopping| !*stopping);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Handles the end of a thread or socket that the server needs. This is an error unless the
    /// server is stopping, or another thread has reported a reason.
    pub(crate) fn ended(&self, what: RunError) {
        let explained = self.stops_within(Duration::ZERO) || lock(&self.0.reason).is_some();
        if !explained {
            self.report(what);
        }
    }

    pub(crate) async fn reported(&self) {
        self.0.reported.notified().await;
    }

    /// Returns the reported reason if it concerns the data directory, and a restart would hide it.
    pub(crate) fn lasting_reason(&self) -> Option<String> {
        let reason = lock(&self.0.reason);
        let lasts = |reason: &&RunError| {
            matches!(reason, RunError::Copied { .. } | RunError::DataLost { .. })
        };
        reason.as_ref().filter(lasts).map(RunError::to_string)
    }

    /// Returns whether the cluster has cast this server out, so that it gets no further entries.
    pub(crate) fn is_cast_out(&self) -> bool {
        matches!(
            *lock(&self.0.reason),
            Some(RunError::Removed | RunError::Replaced | RunError::KeyRevoked { .. })
        )
    }

    /// Takes the reported reason.
    pub(crate) fn take(&self) -> Option<RunError> {
        lock(&self.0.reason).take()
    }

    /// Returns a guard that reports a panic of the thread that drops it.
    pub(crate) fn guard(&self, thread: &'static str) -> PanicGuard {
        PanicGuard {
            fatal: self.clone(),
            thread,
        }
    }

    /// Starts a thread that the server needs: if it ends by itself, the server stops.
    pub(crate) fn start_thread(
        &self,
        name: &'static str,
        body: impl FnOnce() + Send + 'static,
    ) -> Result<std::thread::JoinHandle<()>, StartError> {
        let fatal = self.clone();
        std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                let _guard = fatal.guard(name);
                body();
                fatal.ended(RunError::Ended { thread: name });
            })
            .map_err(|source| StartError::Thread { what: name, source })
    }

    /// Does the same for the loop of a stage, whose end closes the stage.
    pub(crate) fn start_stage(
        &self,
        stage: OwnedStage,
        body: impl Future<Output = ()> + Send + 'static,
    ) {
        let fatal = self.clone();
        Stage::clone(&stage).spawn(async move {
            let thread = stage.name();
            let _guard = fatal.guard(thread);
            body.await;
            fatal.ended(RunError::Ended { thread });
        });
    }

    /// Spawns a task beside the calling one, in its stage or in its runtime. A panic stops the server:
    /// otherwise, the stream or peer that the task served would stay silent forever.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Task {
        let (stage, thread) = (Stage::current(), std::thread::current());
        let guard = self.guard(match (&stage, thread.name()) {
            (Some(stage), _) => stage.name(),
            (None, Some("zookeeper")) => "zookeeper",
            (None, _) => "clients",
        });
        let (handle, registration) = AbortHandle::new_pair();
        // The block below would reserve memory for the task twice, for each client.
        let (task, finished) = (Abortable::new(Box::pin(task), registration), handle.clone());
        let task = async move {
            let _guard = guard;
            let _ = task.await;
            finished.abort();
        };
        match stage {
            Some(stage) => stage.spawn(task),
            None => drop(tokio::spawn(task)),
        }
        Task(handle)
    }
}

/// A spawned task. It continues when this is dropped.
#[derive(Debug)]
pub(crate) struct Task(AbortHandle);

impl Task {
    /// Drops the task instead of polling it again.
    pub(crate) fn abort(&self) {
        self.0.abort();
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_aborted()
    }
}

/// Reports a panic when it is dropped; held by a thread or task for as long as it runs.
#[derive(Debug)]
pub(crate) struct PanicGuard {
    fatal: Fatal,
    thread: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fatal.report(RunError::Panicked {
                thread: self.thread,
            });
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use folkmoot_stages::{Kind, Pool};

    use super::*;

    /// Returns a stage with threads of its own.
    pub(crate) fn stage() -> OwnedStage {
        let (pool, [stage]) =
            Pool::new([("network", Kind::Brief(std::num::NonZeroUsize::MIN))]).unwrap();
        for pool in std::iter::repeat_n(pool.clone(), pool.threads()) {
            std::thread::spawn(move || pool.run());
        }
        stage
    }

    fn ended(thread: &'static str) -> RunError {
        RunError::Ended { thread }
    }

    #[test]
    fn an_unexpected_end_is_an_error() {
        let fatal = Fatal::default();
        fatal.ended(ended("log"));
        assert!(matches!(
            fatal.take(),
            Some(RunError::Ended { thread: "log" })
        ));
    }

    #[test]
    fn an_end_while_stopping_is_no_error() {
        let fatal = Fatal::default();
        fatal.stop();
        fatal.ended(ended("log"));
        assert!(fatal.take().is_none());
    }

    /// When a thread fails, the others end because their channels close, and their ends may be
    /// reported first.
    #[test]
    fn the_first_failure_is_reported() {
        let fatal = Fatal::default();
        fatal.ended(ended("network"));
        fatal.report(RunError::Panicked {
            thread: "execution",
        });
        fatal.ended(ended("checkpoint"));
        fatal.report(RunError::Panicked { thread: "log" });
        assert!(matches!(
            fatal.take(),
            Some(RunError::Panicked {
                thread: "execution"
            })
        ));
    }

    fn end_of(body: fn()) -> Option<RunError> {
        let fatal = Fatal::default();
        let thread = fatal.start_thread("log", body).expect("a thread");
        let _ = thread.join();
        fatal.take()
    }

    /// A server runs with all of its threads, or not at all.
    #[test]
    fn an_unexpected_end_of_a_thread_stops_the_server() {
        assert!(matches!(
            end_of(|| {}),
            Some(RunError::Ended { thread: "log" })
        ));
        assert!(matches!(
            end_of(|| panic!("for the test")),
            Some(RunError::Panicked { thread: "log" })
        ));
    }

    #[tokio::test]
    async fn a_panicking_task_stops_the_server() {
        let fatal = Fatal::default();
        let panicked = async || {
            tokio::time::timeout(Duration::from_secs(60), fatal.reported())
                .await
                .unwrap();
            match fatal.take() {
                Some(RunError::Panicked { thread }) => thread,
                other => panic!("{other:?}"),
            }
        };
        fatal.spawn(async { panic!("for the test") });
        assert_eq!(panicked().await, "clients");
        let (stage, own) = (stage(), fatal.clone());
        stage.spawn(async move { _ = own.spawn(async { panic!("for the test") }) });
        assert_eq!(panicked().await, "network");
        fatal.start_stage(stage, async { panic!("for the test") });
        assert_eq!(panicked().await, "network");
    }
}
