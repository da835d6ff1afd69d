//! Spares a task the polls of sources that have not woken it.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The gate of one source of events, such as a channel, a timer or a stream.
///
/// A loop around `select!` polls all its sources before and after each event. A gate that lasts as long
/// as its source closes when the source is pending, and opens when the source wakes the task.
#[derive(Default)]
pub(crate) struct Gate(Option<Arc<State>>);

struct State {
    is_open: AtomicBool,
    task: Waker,
}

impl Gate {
    /// Waits until `poll` is ready. The source must keep its waker when this future is dropped.
    pub(crate) fn wait<T>(
        &mut self,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |cx| {
            let state = self.state_for(cx.waker());
            if !state.is_open.swap(false, Ordering::Acquire) {
                return Poll::Pending;
            }
            let waker = Waker::from(Arc::clone(state));
            let result = poll(&mut Context::from_waker(&waker));
            if result.is_ready() {
                state.is_open.store(true, Ordering::Release);
            }
            result
        })
    }

    /// Returns the state. It begins open for another task, whose waker the source does not have yet.
    fn state_for(&mut self, task: &Waker) -> &Arc<State> {
        self.0.take_if(|state| !state.task.will_wake(task));
        self.0.get_or_insert_with(|| {
            Arc::new(State {
                is_open: AtomicBool::new(true),
                task: task.clone(),
            })
        })
    }
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_open.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;

    const MOMENT: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn a_pending_source_is_polled_again_only_after_it_has_woken_the_task() {
        // In a task, whose waker is certain to equal its clones.
        let test = tokio::spawn(async {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let (mut gate, mut polls) = (Gate::default(), 0);
            let mut results = Vec::new();
            for sent in [0, 0, 2, 0, 0] {
                (0..sent).for_each(|number| sender.send(number).unwrap());
                let next = gate.wait(|cx| {
                    polls += 1;
                    receiver.poll_recv(cx)
                });
                let received = timeout(MOMENT, next).await.ok().flatten();
                results.push((received, polls));
            }
            results
        });
        let expected = [(None, 1), (None, 1), (Some(0), 2), (Some(1), 3), (None, 4)];
        assert_eq!(test.await.unwrap(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_has_moved_wakes_its_new_task() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let mut gate = Gate::default();
        let early = timeout(MOMENT, gate.wait(|cx| receiver.poll_recv(cx))).await;
        assert!(early.is_err());
        let other = tokio::spawn(async move { gate.wait(|cx| receiver.poll_recv(cx)).await });
        tokio::task::yield_now().await;
        sender.send(7).unwrap();
        assert_eq!(timeout(MOMENT, other).await.unwrap().unwrap(), Some(7));
    }
}
