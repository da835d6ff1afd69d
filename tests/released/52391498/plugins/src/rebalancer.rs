//! A rebalancer that begins a range at each busy key, and merges ranges if no key is busy.

use folkmoot_sdk::rebalancer::prelude::*;

#[derive(Default)]
pub struct BusyFirst;

impl Rebalancer for BusyFirst {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("busy-first", "1.0.0", "Splits at busy keys.").needs_ranges()
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut plan = Plan::new();
        plan.clear_hot_keys();
        let ranges = input.ranges();
        for &(range, row) in &ranges {
            if let Some(key) = input.samples(row).iter().find(|key| key.load > 100.0) {
                plan.report_hot_key(key.hash, key.load, "busy");
                if key.hash > range.first {
                    plan.split(row, &[key.hash], "busy");
                }
            }
        }
        if let [(left, into), (right, row), ..] = ranges[..]
            && let Some(limits) = input.range_limits()
            && ranges.len() > limits.min as usize
            && plan.hot_keys().len() == 0
            && left.adjoins(right)
        {
            plan.merge(row, into, "idle");
        }
        Ok(plan)
    }
}

folkmoot_sdk::export_rebalancer!(BusyFirst);

#[cfg(test)]
mod tests {
    use folkmoot_sdk::rebalancer::{MemberRow, PartitionRow, Rebalancer as _};
    use folkmoot_test_kernel::{ErrorKind, TestCluster};

    use super::BusyFirst;

    const _: ErrorKind = ErrorKind::NoNode;

    #[test]
    fn a_busy_key_begins_a_range() {
        let cluster = TestCluster::new(1, 2).ranges(1, 4).key_load(7, 500.0);
        let plan = BusyFirst.plan(&cluster.input()).unwrap();
        assert!(plan.splits().map(|split| split.points).eq([[7]]));
        assert!(plan.hot_keys().map(|key| key.hash).eq([7]));
        let cluster = cluster.check(&BusyFirst).report_loads();
        assert_ne!(cluster.partition_at(6), cluster.partition_at(7));
        assert_eq!(cluster.loads()["a"], 500.0);
    }

    #[test]
    fn idle_ranges_merge() {
        let cluster = TestCluster::new(1, 2).ranges(1, 4);
        let plan = BusyFirst.plan(&cluster.input()).unwrap();
        assert!(plan.merges().map(|merge| merge.reason).eq(["idle"]));
        let cluster = cluster.check(&BusyFirst);
        assert_eq!(cluster.partition_at(u64::MAX), Some(0));
    }

    #[test]
    fn the_input_has_the_details_of_members_and_partitions() {
        let cluster = TestCluster::new(2, 1)
            .named(0, "acme")
            .meta("b", "disk", "ssd");
        let input = cluster
            .member_load("b", 3.0)
            .fail("b", 0)
            .advance_millis(5)
            .input();
        let input = input.restricted(|_: &str, _: MemberRow| true);
        assert_eq!(input.partition_details(PartitionRow(0)).name, "acme");
        assert_eq!(input.meta(MemberRow(1), "disk"), Some("ssd"));
        let details = input.member_details(MemberRow(1));
        let load = details.load.unwrap();
        assert_eq!((details.failures, load.value, load.age_ms), (1, 3.0, 5));
    }
}
