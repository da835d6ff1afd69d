//! Wakes the calls that wait for a change of a partition's followers or ownership.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_proto::partition::PartitionId;
use tokio::sync::watch;

/// Has an entry only for the partitions for which a call waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Signals(Arc<Mutex<HashMap<PartitionId, watch::Sender<()>>>>);

impl Signals {
    /// Returns a signal for all changes from now on.
    pub(super) fn subscribe(&self, partition: PartitionId) -> Signal<'_> {
        let receiver = self.senders().entry(partition).or_default().subscribe();
        Signal {
            signals: self,
            partition,
            receiver: Some(receiver),
        }
    }

    pub(super) fn notify(&self, partition: PartitionId) {
        if let Some(sender) = self.senders().get(&partition) {
            sender.send_replace(());
        }
    }

    pub(super) fn notify_all(&self) {
        for sender in self.senders().values() {
            sender.send_replace(());
        }
    }

    fn senders(&self) -> MutexGuard<'_, HashMap<PartitionId, watch::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Signal<'a> {
    signals: &'a Signals,
    partition: PartitionId,
    /// `None` only while the signal is dropped.
    receiver: Option<watch::Receiver<()>>,
}

impl Signal<'_> {
    /// Waits until something may have changed since the last call. Cancel safe.
    pub(super) async fn changed(&mut self) {
        if let Some(receiver) = &mut self.receiver {
            // The sender stays for as long as it has a receiver.
            let _ = receiver.changed().await;
        }
    }
}

impl Drop for Signal<'_> {
    fn drop(&mut self) {
        let mut senders = self.signals.senders();
        self.receiver = None;
        let sender = senders.get(&self.partition);
        if sender.is_some_and(watch::Sender::is_closed) {
            senders.remove(&self.partition);
        }
    }
}
