//! The turns on their way from execution to the thread of a listener.

use std::sync::{Arc, Condvar, Mutex, PoisonError};

use tokio::sync::Notify;

use crate::lock::lock;
use crate::views::ExecutionView;

/// The bytes that wait for a listener before execution waits too. A limit in turns would let a short
/// delay of the listener stop the commits.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug)]
struct Mailbox<T> {
    waiting: Mutex<Waiting<T>>,
    arrived: Notify,
    emptied: Condvar,
}

#[derive(Debug)]
struct Waiting<T> {
    turns: Vec<T>,
    bytes: usize,
    is_closed: bool,
}

/// Execution's end of the mailbox.
#[derive(Debug)]
pub(super) struct Sender<T> {
    mailbox: Arc<Mailbox<T>>,
    view: Arc<ExecutionView>,
}

/// The listener's end of the mailbox.
#[derive(Debug)]
pub(super) struct Receiver<T>(Arc<Mailbox<T>>);

pub(super) fn channel<T>(view: Arc<ExecutionView>) -> (Sender<T>, Receiver<T>) {
    let waiting = Waiting {
        turns: Vec::new(),
        bytes: 0,
        is_closed: false,
    };
    let mailbox = Arc::new(Mailbox {
        waiting: Mutex::new(waiting),
        arrived: Notify::new(),
        emptied: Condvar::new(),
    });
    let receiver = Receiver(mailbox.clone());
    (Sender { mailbox, view }, receiver)
}

impl<T> Sender<T> {
    /// Adds a turn that takes these bytes of memory. A wait for room counts as a stall (rule R69).
    pub(super) fn send(&self, turn: T, bytes: usize) {
        let is_full = |waiting: &mut Waiting<T>| waiting.bytes > WAITING_BYTES_MAX;
        let mailbox = &self.mailbox;
        let mut waiting = lock(&mailbox.waiting);
        if is_full(&mut waiting) {
            folkmoot_stages::hand_off();
            let emptied = self
                .view
                .while_busy(|| mailbox.emptied.wait_while(waiting, is_full));
            waiting = emptied.unwrap_or_else(PoisonError::into_inner);
        }
        if !waiting.is_closed {
            waiting.bytes += bytes;
            waiting.turns.push(turn);
            drop(waiting);
            mailbox.arrived.notify_one();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        lock(&self.mailbox.waiting).is_closed = true;
        self.mailbox.arrived.notify_one();
    }
}

impl<T> Receiver<T> {
    /// Waits until a turn may have arrived, or execution has ended. Cancel safe.
    pub(super) async fn arrived(&self) {
        self.0.arrived.notified().await;
    }

    /// Returns whether execution has ended, and its last turn was taken.
    pub(super) fn has_ended(&self) -> bool {
        let waiting = lock(&self.0.waiting);
        waiting.is_closed && waiting.turns.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0.waiting).turns.is_empty()
    }

    pub(super) fn take(&self) -> Vec<T> {
        let mut waiting = lock(&self.0.waiting);
        if std::mem::take(&mut waiting.bytes) > WAITING_BYTES_MAX {
            self.0.emptied.notify_one();
        }
        std::mem::take(&mut waiting.turns)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        lock(&self.0.waiting).is_closed = true;
        self.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn execution_waits_only_for_many_bytes_and_counts_as_busy_meanwhile() {
        let view = crate::services::Services::idle().0.view;
        let (sender, receiver) = channel(view.clone());
        (0..10_000).for_each(|_| sender.send((), 1024));
        assert_eq!(receiver.take().len(), 10_000);
        let send = move |_| sender.send((), WAITING_BYTES_MAX / 16 + 1);
        let execution = std::thread::spawn(move || (0..64).for_each(send));
        let is_blocked = || {
            let is_full = lock(&receiver.0.waiting).bytes > WAITING_BYTES_MAX;
            view.busy_since().filter(|_| is_full)
        };
        for _ in 0..2 {
            folkmoot_e2e::wait_until("a full mailbox", is_blocked, String::new);
            assert_eq!(receiver.take().len(), 16);
        }
        drop(receiver);
        let has_ended = || execution.is_finished().then_some(());
        folkmoot_e2e::wait_until("the last turn", has_ended, String::new);
        assert_eq!(view.busy_since(), None);
    }
}
