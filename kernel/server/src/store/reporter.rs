//! Repeats the actions on a store that fail, and reports them in the server's status and in its log.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::Instant;

use super::queue::stop;
use crate::problems::{ProblemKind, Problems};

/// The time until the next attempt after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// The time without an answer after which a store counts as failing.
const PATIENCE: Duration = Duration::from_secs(10);
/// The speed of a write below which a store counts as failing, although the write continues.
const BYTES_PER_SECOND_MIN: usize = 128 * 1024;
/// The time in which a server that is stopping writes the last entries.
const LAST_WRITE: Duration = Duration::from_secs(2);

/// Reports on actions. Each is named by a verb and its object, such as "write a backup".
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    problems: Problems,
    kind: ProblemKind,
    /// The table of `server.toml` that names the store.
    table: &'static str,
    /// The action that fails if the thread panics.
    task: &'static str,
    pub(crate) patience: Duration,
    pub(crate) retry: Duration,
}

impl Reporter {
    pub(crate) fn new(
        problems: Problems,
        kind: ProblemKind,
        table: &'static str,
        task: &'static str,
    ) -> Self {
        Self {
            problems,
            kind,
            table,
            task,
            patience: PATIENCE,
            retry: RETRY,
        }
    }

    /// Counts a failure. The first of a series is logged.
    pub(crate) fn failed(&self, what: &str, error: &dyn Display) {
        let message = format!(
            "could not {what} ({error}): check the space, the permissions and the connection of \
             the directory in [{}]",
            self.table
        );
        if self.problems.begin(self.kind, what, message) {
            tracing::warn!(%error, "could not {what}");
        }
    }

    pub(crate) fn succeeded(&self, what: &str) {
        if self.problems.end(self.kind, what) {
            tracing::info!("this server can {what} again");
        }
    }

    /// Reports the result of an action.
    pub(crate) fn result<T>(&self, what: &str, result: Result<T, impl Display>) -> Option<T> {
        match &result {
            Ok(_) => self.succeeded(what),
            Err(error) => self.failed(what, error),
        }
        result.ok()
    }

    /// Waits for a step that transfers this many bytes, and reports it while it hangs.
    pub(crate) async fn watch<T>(
        &self,
        what: &str,
        bytes: usize,
        step: impl Future<Output = T>,
    ) -> T {
        let patience = self.patience + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64);
        let begun = Instant::now();
        tokio::pin!(step);
        loop {
            if let Ok(result) = tokio::time::timeout(patience, &mut step).await {
                return result;
            }
            let seconds = begun.elapsed().as_secs();
            self.failed(what, &format!("no answer for {seconds} s"));
        }
    }

    /// Watches an action, and reports its result.
    pub(crate) async fn attempt<T, E: Display>(
        &self,
        what: &str,
        bytes: usize,
        action: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        self.result(what, self.watch(what, bytes, action).await)
    }

    /// Repeats an action until it succeeds.
    pub(crate) async fn insist<T, E: Display>(
        &self,
        what: &str,
        bytes: usize,
        mut action: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        loop {
            if let Some(done) = self.attempt(what, bytes, action()).await {
                return done;
            }
            tokio::time::sleep(self.retry).await;
        }
    }
}

/// Runs `keep` until it returns or the server stops, and again after each panic.
pub(crate) fn supervise(
    runtime: &Runtime,
    reporter: &Reporter,
    running: &watch::Receiver<()>,
    mut keep: impl AsyncFnMut(),
) {
    let mut pause = Duration::ZERO;
    loop {
        let mut running = running.clone();
        let stopped = async {
            stop(&mut running).await;
            tokio::time::sleep(LAST_WRITE).await;
        };
        let kept = async {
            tokio::time::sleep(pause).await;
            keep().await;
        };
        let healthy = async {
            tokio::time::sleep(pause + 2 * reporter.patience).await;
            reporter.succeeded(reporter.task);
            std::future::pending().await
        };
        let run = async {
            tokio::select! {
                () = kept => {}
                () = stopped => {}
                () = healthy => {}
            }
        };
        // Each run reads its position from the store, and notices the entries that were lost.
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| runtime.block_on(run))) else {
            return;
        };
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        reporter.failed(
            reporter.task,
            &format!("panic: {}", text.unwrap_or_default()),
        );
        if running.has_changed().is_err() {
            return;
        }
        pause = reporter.retry;
    }
}
