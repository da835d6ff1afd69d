//! The durations of grants, which count from before their requests were sent.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Tick;

/// The key of the duration in a reply, with its quotes.
const KEY: &[u8] = b"\"grant_duration_ms\"";
/// The number of replies that a session remembers.
const REPLIES_MAX: usize = 1024;

#[derive(serde::Deserialize)]
struct Timed {
    grant_duration_ms: u64,
}

/// The last replies with a duration, and the times before their requests were sent.
/// [`GrantGuard::new`](super::GrantGuard::new) gets only the reply.
#[derive(Debug, Default)]
pub(crate) struct TimedReplies(Mutex<VecDeque<(Vec<u8>, Tick)>>);

impl TimedReplies {
    /// Records the reply to a call, if it has a duration.
    pub(crate) fn record(&self, reply: &[u8], asked: Tick) {
        if millis_of(reply).is_some() {
            let mut replies = self.replies();
            if replies.len() == REPLIES_MAX {
                replies.pop_front();
            }
            replies.push_back((reply.to_vec(), asked));
        }
    }

    /// Returns the beginning and the milliseconds of the duration in a reply. If the beginning is
    /// unknown, the duration has passed.
    pub(super) fn duration_of(&self, reply: &[u8]) -> Option<(Tick, u64)> {
        let millis = millis_of(reply)?;
        let replies = self.replies();
        let same = replies.iter().filter(|(recorded, _)| recorded == reply);
        let asked = same.map(|(_, asked)| *asked).min();
        Some(asked.map_or((Tick::ZERO, 0), |asked| (asked, millis)))
    }

    fn replies(&self) -> MutexGuard<'_, VecDeque<(Vec<u8>, Tick)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn millis_of(reply: &[u8]) -> Option<u64> {
    // The replies of all calls pass here, and few are worth parsing.
    reply.windows(KEY.len()).find(|bytes| *bytes == KEY)?;
    let timed: Timed = serde_json::from_slice(reply).ok()?;
    Some(timed.grant_duration_ms)
}
