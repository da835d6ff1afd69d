//! In any period of log time, a rate limit gives out at most its burst and what its rate adds in that
//! time, also across changes of the leader. It gives permits in the order of the requests, and
//! refuses none that are there.
//!
//! Taking from a bucket that never contains more than the burst limits all periods at once: the
//! bucket is empty exactly when the limit of some period is reached.

use std::collections::BTreeMap;

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::Request;
use folkmoot_proto::{LogTime, Zxid};

use super::calls::{Answer, Calls};
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::Violation;

/// The configuration in [`Known::configuration`].
pub(crate) const CONFIGURATION: &[u8] = br#"{"permits": 3, "per_ms": 1000, "burst": 4}"#;
const PERMITS: u64 = 3;
const PER_MS: u64 = 1_000;
const BURST: u64 = 4;

#[derive(Clone, Debug)]
pub(crate) struct RateLimits {
    calls: Calls,
    /// The content of each bucket after the last request, in thousandths of a permit.
    buckets: BTreeMap<String, (u64, LogTime)>,
}

impl Default for RateLimits {
    fn default() -> Self {
        Self {
            calls: Calls::new(Known::RateLimit),
            buckets: BTreeMap::new(),
        }
    }
}

impl RateLimits {
    /// Checks a transaction. `request` is the one that it answers, if any.
    pub(crate) fn check(
        &mut self,
        at: (Zxid, LogTime),
        txn: &Txn,
        request: Option<&Request>,
    ) -> Result<Option<Event>, Violation> {
        let step = self.calls.step(at, txn, request);
        let wrong = |what: &str, buckets: &BTreeMap<_, _>| {
            let facts = format!("zxid {}: {what}: {step:?}, {buckets:?}", at.0);
            Err(Violation::new("rate_limits", facts))
        };
        for (call, reply) in step.replied() {
            let name = call.name();
            let permits = call.arguments["permits"].as_u64().unwrap_or(1);
            let Some(left) = self.content(name, step.now).checked_sub(permits * PER_MS) else {
                return wrong("more permits are taken than there are", &self.buckets);
            };
            self.buckets.insert(name.to_owned(), (left, step.now));
            if !reply.is_null() && reply["left"] != left / PER_MS {
                return wrong(
                    "the number of permits that are left is wrong",
                    &self.buckets,
                );
            }
            let waiting = self.calls.waiting("take", name);
            if waiting.iter().any(|other| other.zxid < call.zxid) {
                return wrong("a request overtakes another one", &self.buckets);
            }
        }
        if let Some((call, Answer::Rejected(code))) = &step.called {
            let permits = call.arguments["permits"].as_u64().unwrap_or(1);
            let is_free = self.calls.waiting("take", call.name()).is_empty()
                && self.content(call.name(), step.now) >= permits * PER_MS;
            if is_free || (code == "too-many") != (permits > BURST) {
                return wrong("the request is rejected without a reason", &self.buckets);
            }
        }
        let has_waited = !step.served.is_empty();
        Ok(has_waited.then_some(Event::PermitsAwaited))
    }

    /// Returns what a bucket contains, in thousandths of a permit.
    fn content(&self, name: &str, now: LogTime) -> u64 {
        let full = BURST * PER_MS;
        self.buckets.get(name).map_or(full, |(content, at)| {
            full.min(content + (now.0 - at.0) * PERMITS)
        })
    }
}
