//! The rebalancer of `docs/extend/first-rebalancer.md`.

use folkmoot_sdk::rebalancer::prelude::*;

/// Gives each missing replica to the member with the fewest replicas.
#[derive(Default)]
pub struct LeastLoaded;

impl Rebalancer for LeastLoaded {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("least-loaded", "0.1.0", "Fills vacancies.")
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = Draft::keep(input);
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                let count = |member: &MemberRow| draft.held(*member).count;
                let Some(member) = draft.candidates(partition.row).min_by_key(count) else {
                    break;
                };
                draft.place(partition.row, member);
            }
        }
        Ok(draft.into_plan("the member with the fewest replicas"))
    }
}
folkmoot_sdk::export_rebalancer!(LeastLoaded);

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::TestCluster;

    #[test]
    fn the_others_share_what_a_lost_member_had() {
        let cluster = TestCluster::new(3, 12).lose("b").check(&LeastLoaded);
        assert_eq!(cluster.moves(), 4);
        assert_eq!(cluster.counts(), [("a", 6), ("b", 0), ("c", 6)].into());
        assert_eq!(cluster.check(&LeastLoaded).moves(), 0);
    }
}
