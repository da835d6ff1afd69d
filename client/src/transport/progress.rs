//! The progress of an attempt to connect, which decides when the next one begins.
//!
//! Each attempt is a task: one for each endpoint, which starts one for each of its addresses.

use tokio::sync::watch;

use crate::transport::fallback::{HELLO_HEAD_START, TURNS};
use crate::transport::patience::limit;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    /// The server has done its part of the handshake. Another attempt would probably waste that work.
    Answering,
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

/// Gives an attempt whose server is answering the time for its hello. Returns at once for any other.
pub(super) async fn await_hello(mut progress: watch::Receiver<Progress>) {
    let has_ended = async { _ = progress.wait_for(|now| *now != Progress::Answering).await };
    limit(HELLO_HEAD_START, TURNS, has_ended).await;
}
