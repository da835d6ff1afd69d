//! The progress of an attempt to connect, which decides when the next one begins and when timers run.
//!
//! Each attempt is a task: one for each endpoint, which starts one for each of its addresses.

use std::time::Duration;

use tokio::sync::watch;

use crate::transport::patience::lapse;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    /// The attempt waits behind other handshakes of this process, which is no fault of the server.
    Queued,
    /// The server is probably down. The attempt continues, but the next one need not wait.
    Doubtful,
}

tokio::task_local! {
    static PROGRESS: watch::Sender<Progress>;
}

/// Returns the attempt, and the receiver of its reports.
pub(super) fn track<T>(
    attempt: impl Future<Output = T>,
) -> (impl Future<Output = T>, watch::Receiver<Progress>) {
    let (sender, receiver) = watch::channel(Progress::Running);
    (PROGRESS.scope(sender, attempt), receiver)
}

/// Reports the progress of the calling attempt, if that is tracked.
pub(super) fn report(progress: Progress) {
    let change = |last: &mut Progress| std::mem::replace(last, progress) != progress;
    let _ = PROGRESS.try_with(|sender| sender.send_if_modified(change));
}

/// Returns the progress of an attempt that never reports.
pub(super) fn untracked() -> watch::Receiver<Progress> {
    watch::channel(Progress::Running).1
}

/// Returns the progress of the calling attempt.
pub(super) fn own() -> watch::Receiver<Progress> {
    let tracked = PROGRESS.try_with(watch::Sender::subscribe);
    tracked.unwrap_or_else(|_| untracked())
}

/// Waits for this report, and for ever if the attempt ends without it.
pub(super) async fn reaches(mut progress: watch::Receiver<Progress>, wanted: Progress) {
    if progress.wait_for(|now| *now == wanted).await.is_err() {
        std::future::pending().await
    }
}

/// Runs a timer, which begins again after the attempt was queued.
pub(super) async fn after_queue<Timer: Future<Output = ()>>(
    mut progress: watch::Receiver<Progress>,
    timer: impl Fn() -> Timer,
) {
    loop {
        tokio::select! {
            biased;
            () = reaches(progress.clone(), Progress::Queued) => {}
            () = timer() => return,
        }
        let left = progress.wait_for(|now| *now != Progress::Queued);
        if left.await.is_err() {
            return timer().await;
        }
    }
}

/// Like [`limit`](super::patience::limit), but the time begins again after the caller was queued.
pub(super) async fn limit_after_queue<T>(
    time: Duration,
    turns: u32,
    run: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = run => Some(result),
        () = after_queue(own(), || lapse(time, turns)) => None,
    }
}
