//! The channel through which a watch's events reach the program, and its limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use folkmoot_client_core::{WatchError, WatchEvent};
use folkmoot_proto::Tick;
use tokio::sync::{mpsc, watch};

use crate::session::clock;

/// The maximum number of bytes of events that the program has not read, for each watch.
pub(crate) const WATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The channel for a watch's events.
pub(crate) struct WatchSink {
    pub(crate) events: mpsc::UnboundedSender<WatchEvent>,
    /// The number of bytes of events that the program has not read.
    pub(crate) unread_bytes: Arc<AtomicUsize>,
    /// The time of the last event before the end. The watch ages from there once this is dropped.
    pub(crate) received_at: watch::Sender<Tick>,
}

impl WatchSink {
    /// Delivers an event. Returns whether more can follow.
    pub(super) fn deliver(&self, event: WatchEvent) -> bool {
        let over = matches!(event, WatchEvent::Ended(_));
        let unread = self
            .unread_bytes
            .fetch_add(event_bytes(&event), Ordering::Relaxed);
        if unread <= WATCH_BYTES_MAX || over {
            if !over {
                // No receiver waits for this time, so none needs a notification.
                self.received_at.send_if_modified(|at| {
                    *at = clock::now();
                    false
                });
            }
            return self.events.send(event).is_ok() && !over;
        }
        let limit = WATCH_BYTES_MAX;
        let _ = self
            .events
            .send(WatchEvent::Ended(WatchError::ConsumerTooSlow { limit }));
        false
    }
}

/// Returns the number of bytes that an event counts against [`WATCH_BYTES_MAX`].
pub(crate) fn event_bytes(event: &WatchEvent) -> usize {
    const OVERHEAD: usize = 64;
    match event {
        // The program requested the whole snapshot. Only the events after it count.
        WatchEvent::Snapshot { .. } => 0,
        WatchEvent::Events { changes, .. } => changes
            .iter()
            .map(|change| OVERHEAD + change.path.len() + change.data.len())
            .sum(),
        WatchEvent::Began(_) | WatchEvent::Progress(_) | WatchEvent::Ended(_) => OVERHEAD,
    }
}
