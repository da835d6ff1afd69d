//! The next timeout of each connection of a driver.
//!
//! Nearly each packet moves a timeout to a later time. Its entry moves only once it is the first one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::link::{Link, State};

pub(crate) struct Deadlines {
    origin: Instant,
    /// By whole milliseconds, so that close timeouts share a wake-up, and then by handle.
    queue: BTreeMap<(u64, usize), Arc<Link>>,
}

impl Deadlines {
    pub(crate) fn new(origin: Instant) -> Self {
        Self {
            origin,
            queue: BTreeMap::new(),
        }
    }

    /// Returns the first entry, which can be earlier than its timeout.
    pub(crate) fn first(&self) -> Option<(Instant, &Arc<Link>)> {
        let (&(due, _), link) = self.queue.first_key_value()?;
        Some((self.origin + Duration::from_millis(due), link))
    }

    /// Moves an entry if its timeout is earlier, and removes it if there is none.
    pub(crate) fn advance(&mut self, link: &Arc<Link>, state: &mut State) {
        let due = self.due(state);
        if due
            .zip(state.queued_at)
            .is_none_or(|(due, queued)| due < queued)
        {
            self.set(link, state, due);
        }
    }

    /// Moves an entry to its timeout. Returns whether it was elsewhere.
    pub(crate) fn correct(&mut self, link: &Arc<Link>, state: &mut State) -> bool {
        let due = self.due(state);
        let has_moved = due != state.queued_at;
        if has_moved {
            self.set(link, state, due);
        }
        has_moved
    }

    pub(crate) fn remove(&mut self, link: &Arc<Link>, state: &mut State) {
        self.set(link, state, None);
    }

    fn due(&self, state: &mut State) -> Option<u64> {
        // The timeout of a closed connection would discard the packet with the reason.
        if state.is_released || state.owes_close {
            return None;
        }
        let wait = state
            .quic
            .poll_timeout()?
            .saturating_duration_since(self.origin);
        Some(wait.as_secs() * 1000 + u64::from(wait.subsec_nanos().div_ceil(1_000_000)))
    }

    fn set(&mut self, link: &Arc<Link>, state: &mut State, due: Option<u64>) {
        if let Some(former) = std::mem::replace(&mut state.queued_at, due) {
            self.queue.remove(&(former, link.handle.0));
        }
        if let Some(due) = due {
            self.queue.insert((due, link.handle.0), link.clone());
        }
    }
}
