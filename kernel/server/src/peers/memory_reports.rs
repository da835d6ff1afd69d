//! The limit of the state, which is what a majority of the voters has room for. Each server holds the
//! whole state, so one with less room stops (rule R51).

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, Tick};

/// The time between two reports to the peers.
pub(crate) const REPORT_EVERY_MS: u64 = 250;
/// The time after which the report of a silent peer no longer counts.
const REPORT_LASTS_MS: u64 = 5000;
/// The time for which the state exceeds a server's room before it stops. One that is behind gets the
/// second, because the state may have shrunk since.
const EXCESS_LASTS_MS: (u64, u64) = (500, 10_000);
/// The least excess that counts. Transactions that drain the state may exceed the limit by as much.
const EXCESS_BYTES_MIN: u64 = 1024 * 1024;

#[derive(Debug)]
pub(crate) struct MemoryReports {
    own: ServerId,
    /// The last report of each server, including this one.
    reports: BTreeMap<ServerId, (u64, Tick)>,
    exceeded_since: Option<Tick>,
}

impl MemoryReports {
    pub(crate) fn new(own: ServerId) -> Self {
        Self {
            own,
            reports: BTreeMap::new(),
            exceeded_since: None,
        }
    }

    pub(crate) fn reported(&mut self, server: ServerId, state_bytes_max: u64, now: Tick) {
        self.reports.insert(server, (state_bytes_max, now));
    }

    pub(crate) fn ended(&mut self, server: ServerId) {
        self.reports.remove(&server);
    }

    fn report_of(&self, server: ServerId, now: Tick) -> Option<u64> {
        let (limit, at) = *self.reports.get(&server)?;
        (now.millis_since(at) < REPORT_LASTS_MS).then_some(limit)
    }

    /// Returns the size up to which the state may grow. A server of an earlier release would be killed
    /// instead of stopping by itself, so its limit always counts.
    pub(crate) fn limit(
        &self,
        voters: &[ServerId],
        serves: impl Fn(ServerId) -> bool,
        stops_by_itself: impl Fn(ServerId) -> bool,
        now: Tick,
    ) -> u64 {
        let report_of = |server: &ServerId| self.report_of(*server, now);
        let serving = voters.iter().filter(|voter| serves(**voter));
        let mut of_serving = Vec::from_iter(serving.filter_map(report_of));
        of_serving.sort_unstable_by(|one, other| other.cmp(one));
        let lowest = voters.iter().filter_map(report_of).min();
        let of_majority = of_serving.get(voters.len() / 2).or(lowest.as_ref());
        let earlier = self.reports.keys().filter(|peer| !stops_by_itself(**peer));
        let limits = earlier.filter_map(report_of).chain(of_majority.copied());
        limits.min().unwrap_or(u64::MAX)
    }

    /// Returns whether a state of this `size` has outgrown this server, while a majority of the voters
    /// `serves` and holds it without this one.
    pub(crate) fn must_stop(
        &mut self,
        voters: &[ServerId],
        serves: impl Fn(ServerId) -> bool,
        size: u64,
        is_current: bool,
        now: Tick,
    ) -> bool {
        let holds = |server: ServerId| {
            let limit = self.report_of(server, now)?;
            Some(size <= limit.saturating_add((limit / 10).max(EXCESS_BYTES_MIN)))
        };
        let holding = voters
            .iter()
            .filter(|voter| serves(**voter) && holds(**voter) == Some(true));
        if holds(self.own) != Some(false) || 2 * holding.count() <= voters.len() {
            self.exceeded_since = None;
            return false;
        }
        let lasted_ms = now.millis_since(*self.exceeded_since.get_or_insert(now));
        lasted_ms >= EXCESS_LASTS_MS.1 || (is_current && lasted_ms >= EXCESS_LASTS_MS.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];
    const MIB: u64 = 1 << 20;

    /// Returns what a server has recorded after these reports of servers 1, 2 and so on, in MiB.
    fn reports(own: u64, limits: &[u64]) -> MemoryReports {
        let mut reports = MemoryReports::new(ServerId(own));
        for (server, limit) in (1..).zip(limits) {
            reports.reported(ServerId(server), limit * MIB, Tick::ZERO);
        }
        reports
    }

    #[test]
    fn r51_only_a_voter_that_the_majority_needs_limits_the_state() {
        let limit = |limits: &[u64]| {
            reports(1, limits).limit(&VOTERS, |_| true, |_| true, Tick::ZERO) / MIB
        };
        assert_eq!(limit(&[90, 10, 80]), 80);
        assert_eq!(limit(&[10, 90, 80, 5]), 80, "beside an observer");
        assert_eq!(limit(&[90, 10]), 10, "without the third voter");
        assert_eq!(limit(&[90]), 90);
        let serves = |server| server != ServerId(3);
        let beside_sick = reports(1, &[90, 10, 80]).limit(&VOTERS, serves, |_| true, Tick::ZERO);
        assert_eq!(beside_sick, 10 * MIB);
        let is_present = |server| server != ServerId(4);
        let beside_earlier =
            reports(1, &[90, 90, 90, 5]).limit(&VOTERS, |_| true, is_present, Tick::ZERO);
        assert_eq!(beside_earlier, 5 * MIB);
    }

    #[test]
    fn r51_a_server_without_room_stops_only_if_a_majority_continues() {
        let stops = |own, limits: &[u64], size| {
            let mut reports = reports(own, limits);
            // A limit of 99 stands for a server whose disk hangs.
            let serves = |server: ServerId| limits.get(server.0 as usize - 1) != Some(&99);
            assert!(!reports.must_stop(&VOTERS, serves, size * MIB, true, Tick::ZERO));
            let later = Tick::ZERO.plus_millis(1000);
            assert!(!reports.must_stop(&VOTERS, serves, size * MIB, false, later));
            reports.must_stop(&VOTERS, serves, size * MIB, true, later)
        };
        assert!(stops(1, &[20, 90, 90], 23));
        assert!(stops(4, &[90, 90, 90, 20], 23), "an observer");
        assert!(!stops(1, &[20, 90, 90], 22), "a full queue drains");
        assert!(!stops(1, &[20, 90], 50));
        assert!(!stops(1, &[20, 90, 99], 50));
        assert!(!stops(1, &[20, 20, 90], 50));
        assert!(!stops(2, &[20, 90, 90], 50));
    }
}
