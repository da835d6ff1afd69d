//! A rebalancer that reads earlier loads, and reports the ranges that have stayed busy.

use folkmoot_sdk::rebalancer::prelude::*;

#[derive(Default)]
pub struct Steady;

impl Rebalancer for Steady {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("steady", "1.0.0", "Reports ranges that stay busy.")
            .configured_by(schema::<()>())
            .needs_ranges()
            .wants_earlier_loads()
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut plan = Plan::new();
        for (range, row) in input.ranges() {
            let earlier = input.partition_details(row).earlier_loads.as_deref();
            if let Some([load, ..]) = earlier
                && *load > 100.0
            {
                plan.report_hot_key(range.first, *load, "busy");
            }
        }
        Ok(plan)
    }
}

folkmoot_sdk::export_rebalancer!(Steady);

#[cfg(test)]
mod tests {
    use folkmoot_sdk::rebalancer::{PartitionRow, Rebalancer as _};
    use folkmoot_test_kernel::TestCluster;

    use super::Steady;

    #[test]
    fn only_a_range_with_an_earlier_load_is_reported() {
        let input = TestCluster::new(1, 1).ranges(1, 4).load(0, 500.0).input();
        assert_eq!(Steady.plan(&input).unwrap().hot_keys().len(), 0);
        let mut details = input.partition_details(PartitionRow(0)).clone();
        details.earlier_loads = Some(vec![400.0]);
        let plan = Steady.plan(&input.with_details(&[], &[details])).unwrap();
        assert!(plan.hot_keys().map(|key| key.load).eq([400.0]));
    }
}
