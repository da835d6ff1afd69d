//! The warnings about clients that have met a limit.

use std::collections::HashMap;
use std::net::SocketAddr;

use folkmoot_proto::Tick;
use folkmoot_proto::limits::Limits;

/// The number of warnings about one kind of limit in a period, so that a flood neither fills the log
/// nor hides other limits.
const WARNINGS_MAX: u64 = 10;
const PERIOD_MS: u64 = 10_000;

/// For each kind of limit, the beginning of its period and the number of refusals since.
#[derive(Debug, Default)]
pub(super) struct Refusals(HashMap<&'static str, (Tick, u64)>);

impl Refusals {
    pub(super) fn warn(
        &mut self,
        now: Tick,
        client: SocketAddr,
        limit: &'static str,
        reason: &str,
    ) {
        match self.count(now, limit) {
            Some(0) => tracing::warn!(%client, limit, "refused a ZooKeeper client: {reason}"),
            Some(omitted) => {
                tracing::warn!(%client, limit, omitted, "refused a ZooKeeper client: {reason}");
            }
            None => {}
        }
    }

    /// Counts a refusal. If it is logged, returns the number of those before it that were not.
    fn count(&mut self, now: Tick, limit: &'static str) -> Option<u64> {
        let (since, count) = self.0.entry(limit).or_insert((now, 0));
        let mut omitted = 0;
        if now.millis_since(*since) >= PERIOD_MS {
            omitted = count.saturating_sub(WARNINGS_MAX);
            (*since, *count) = (now, 0);
        }
        *count += 1;
        (*count <= WARNINGS_MAX).then_some(omitted)
    }
}

/// Warns at the start if the cluster refuses requests that the gateway accepts. Its limits apply to
/// ZooKeeper's clients only where they are below their defaults.
pub(super) fn warn_of_lower_limits(request_bytes_max: usize, limits: &Limits) {
    let defaults = Limits::default();
    for (name, limit, default) in [
        (
            "value_bytes_max",
            limits.value_bytes_max,
            defaults.value_bytes_max,
        ),
        (
            "txn_bytes_max",
            limits.txn_bytes_max,
            defaults.txn_bytes_max,
        ),
    ] {
        if limit < default && (limit as usize) < request_bytes_max {
            tracing::warn!(
                "ZooKeeper's clients can send requests of {request_bytes_max} bytes, but the \
                 cluster refuses writes beyond its {name} of {limit}: run `folkmoot cluster \
                 raise-limit {name} {default}`"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_no_other_limit() {
        let mut refusals = Refusals::default();
        let logged = (0..1000).filter_map(|_| refusals.count(Tick::ZERO, "watches"));
        assert_eq!(logged.count(), 10);
        assert_eq!(refusals.count(Tick::ZERO, "connections"), Some(0));
        let later = Tick::ZERO.plus_millis(PERIOD_MS);
        assert_eq!(refusals.count(later, "watches"), Some(990));
    }
}
