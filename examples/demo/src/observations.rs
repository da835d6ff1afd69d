//! Collects the reports of the workers that compete for the lock, and checks the guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::lock_worker::Event;
use crate::workers::Report;
use crate::{Row, row};

#[derive(Default)]
pub(crate) struct Observations {
    /// The longest pause in acknowledged writes after the leader was killed.
    pub(crate) failover: Option<Duration>,
    /// The time from the restart of the killed server until it had caught up.
    pub(crate) caught_up: Option<Duration>,
    /// The time until another worker acquired the lock of a killed one.
    pub(crate) moved_on: Option<Duration>,
    /// The final value of the counter.
    pub(crate) counter: Option<u64>,
    /// By fencing token.
    grants: BTreeMap<u64, Grant>,
    /// Tokens that were granted twice, or to a worker that already had a newer one.
    bad_tokens: usize,
    released: BTreeSet<u64>,
    acknowledged_at: Vec<Duration>,
    written: u64,
    /// For each token of a lost lock, whether the write with it was refused.
    stale: BTreeMap<u64, bool>,
    added: u64,
    /// Workers whose last addition has no reply yet.
    adding: BTreeSet<String>,
    /// Earlier additions that never had a reply.
    unknown: u64,
}

/// An acquisition of the lock.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) worker: String,
    /// The fencing token.
    pub(crate) token: u64,
    pub(crate) at: Duration,
}

impl Observations {
    pub(crate) fn add(&mut self, reports: Vec<Report<Event>>) {
        for Report { worker, at, event } in reports {
            match event {
                Event::Acquired { token } => {
                    self.acknowledged_at.push(at);
                    let mut newer = self.grants.range(token..);
                    let is_bad =
                        newer.any(|(_, grant)| grant.token == token || grant.worker == worker);
                    self.bad_tokens += usize::from(is_bad);
                    self.grants.insert(token, Grant { worker, token, at });
                }
                Event::Wrote => {
                    self.acknowledged_at.push(at);
                    self.written += 1;
                }
                Event::Adding => {
                    if !self.adding.insert(worker) {
                        self.unknown += 1;
                    }
                }
                Event::Added => {
                    self.acknowledged_at.push(at);
                    self.adding.remove(&worker);
                    self.added += 1;
                }
                Event::AddRefused => {
                    self.adding.remove(&worker);
                }
                Event::Released { token } => {
                    self.released.insert(token);
                }
                Event::StaleWrite { token, refused } => {
                    self.stale.insert(token, refused);
                }
            }
        }
    }

    /// Returns how often the lock was acquired.
    pub(crate) fn acquisitions(&self) -> usize {
        self.grants.len()
    }

    /// Returns the newest acquisition.
    pub(crate) fn newest_grant(&self) -> Option<&Grant> {
        self.grants.values().next_back()
    }

    /// Returns the first acquisition after the one with `token`.
    pub(crate) fn grant_after(&self, token: u64) -> Option<Grant> {
        let mut later = self.grants.range(token + 1..);
        later.next().map(|(_, grant)| grant.clone())
    }

    pub(crate) fn was_released(&self, token: u64) -> bool {
        self.released.contains(&token)
    }

    /// Returns whether the write with the token of a lost lock was refused, once it has a reply.
    pub(crate) fn stale_write_was_refused(&self, token: u64) -> Option<bool> {
        self.stale.get(&token).copied()
    }

    /// Returns the longest time without an acknowledged write since `since`.
    pub(crate) fn longest_pause_since(&self, since: Duration) -> Duration {
        let later = self.acknowledged_at.iter().filter(|at| **at > since);
        let mut times: Vec<_> = later.copied().chain([since]).collect();
        times.sort_unstable();
        let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
        pauses.max().unwrap_or_default()
    }

    /// Returns the checks. `agreement` is the state on which all servers agree.
    pub(crate) fn rows(&self, agreement: &str) -> Vec<Row> {
        let millis =
            |time: Option<Duration>| format!("{} ms", time.unwrap_or_default().as_millis());
        let refused = self.stale.values().filter(|refused| **refused).count();
        let (added, unknown) = (self.added, self.unknown + self.adding.len() as u64);
        let counter = self.counter.unwrap_or_default();
        vec![
            row(
                "leader killed: longest pause in acknowledged writes",
                millis(self.failover),
                self.failover.is_some(),
            ),
            row(
                "killed server: caught up after its restart in",
                millis(self.caught_up),
                self.caught_up.is_some(),
            ),
            row(
                "killed worker: lock acquired by another worker after",
                millis(self.moved_on),
                self.moved_on.is_some(),
            ),
            row(
                "acquisitions, with unique and increasing tokens",
                format!("{} ({} guarded writes)", self.grants.len(), self.written),
                self.bad_tokens == 0,
            ),
            row(
                "writes with the token of a lost lock that were refused",
                format!("{refused} of {}", self.stale.len()),
                refused > 0 && refused == self.stale.len(),
            ),
            row(
                "counter: acknowledged ≤ value ≤ acknowledged + unknown",
                format!("{added} ≤ {counter} ≤ {added} + {unknown}"),
                (added..=added + unknown).contains(&counter),
            ),
            row(
                "all servers have the same zxid and state hash",
                agreement,
                true,
            ),
        ]
    }
}
