//! A rebalancer that makes the last member the owner of each partition of which it has a replica.

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sdk::rebalancer::{PartitionSpec, Role};

#[derive(Default)]
pub struct LastOwns;

const _: Role = Role::Owner;
const _: fn(u64, u64, u32) -> PartitionSpec = PartitionSpec::new;

impl Rebalancer for LastOwns {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("last-owns", "1.0.0", "Prefers the last member.")
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = Draft::keep(input);
        let last = input.members().iter().map(|(row, _)| row).last();
        for partition in input.partitions() {
            let row = partition.row;
            while draft.lacks(row) {
                let Some(member) = draft.candidates(row).next() else {
                    break;
                };
                draft.place(row, member);
            }
            draft.settle_owner(row);
            let is_better = |last: &MemberRow| {
                draft.members_of(row).contains(last) && draft.can_own(row, *last)
            };
            if let Some(last) = last.filter(is_better)
                && partition.owner() != Some(last)
            {
                draft.make_owner(row, last);
                assert_eq!(draft.owner_of(row), Some(last));
            }
        }
        Ok(draft.into_plan("last"))
    }
}

folkmoot_sdk::export_rebalancer!(LastOwns);

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::TestCluster;

    use super::*;

    #[test]
    fn a_member_that_joins_becomes_the_owner() {
        let cluster = TestCluster::vacant(1, 4).replicas(2).check(&LastOwns);
        let cluster = cluster.join("z", "east").check(&LastOwns);
        let moved = cluster.owner_moves();
        let cluster = cluster.check(&LastOwns);
        assert_eq!(moved + cluster.owner_moves(), 4);
        assert_eq!(cluster.owners().get("z"), Some(&4));
    }
}
