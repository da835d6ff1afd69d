//! Places each partition on the member that holds the fewest.

use folkmoot_sdk::rebalancer::prelude::*;
use schemars::JsonSchema;
use serde::Deserialize;

/// The policy. The struct is also its configuration.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FewestFirst {
    /// The number of replicas for each member. By default, only its capacity is the limit.
    #[schemars(range(min = 1))]
    at_most: Option<u32>,
}

impl Rebalancer for FewestFirst {
    fn describe() -> PolicyDescription {
        let summary = "Places each partition on the member that holds the fewest.";
        let (name, version) = (env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"));
        PolicyDescription::new(name, version, summary).configured_by(schema::<Self>())
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        Ok(())
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        // Keep replicas where they are if possible, because moves are expensive.
        let mut draft = Draft::keep(input);
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                let count = |member: &MemberRow| draft.held(*member).count;
                let fits =
                    |member: &MemberRow| self.at_most.is_none_or(|most| count(member) < most);
                let candidates = draft.candidates(partition.row);
                let Some(member) = candidates.filter(fits).min_by_key(count) else {
                    break;
                };
                draft.place(partition.row, member);
            }
        }
        // A new member gets its share: replicas move while one member has two more than another.
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for partition in input.partitions().map(|partition| partition.row) {
                // Followers move first, because a change of the owner interrupts its clients.
                let members = draft.members_of(partition).to_vec();
                for from in members.into_iter().rev() {
                    let count = |member: &MemberRow| draft.held(*member).count;
                    let can_move = |to: &MemberRow| {
                        input.members()[from].takes() && draft.can_move(partition, from, *to)
                    };
                    let has_room =
                        |to: &MemberRow| self.at_most.is_none_or(|most| count(to) < most);
                    let to = input.members().rows().filter(can_move).min_by_key(count);
                    if let Some(to) = to.filter(|to| count(to) + 1 < count(&from) && has_room(to)) {
                        draft.shift(partition, from, to);
                        has_moved = true;
                    }
                }
            }
        }
        balance_owners(&mut draft);
        let mut plan = draft.into_plan("the member with the fewest partitions");
        // These moves can make room for further ones, so ask to be called again.
        plan.again_ms = (!plan.is_empty()).then_some(5_000);
        Ok(plan)
    }
}

folkmoot_sdk::export_rebalancer!(FewestFirst);

/// Makes a follower the owner while it owns at least two partitions fewer. This copies no data.
fn balance_owners(draft: &mut Draft) {
    let input = draft.input();
    let takes = |member: &MemberRow| input.members()[*member].takes();
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for partition in input.partitions().map(|partition| partition.row) {
            let Some(owner) = draft.owner_of(partition).filter(takes) else {
                continue;
            };
            let leads = |member: &MemberRow| draft.held(*member).leads;
            let can_own = |member: &MemberRow| takes(member) && draft.can_own(partition, *member);
            let members = draft.members_of(partition).iter().copied();
            let next = members.filter(can_own).min_by_key(leads);
            if let Some(next) = next.filter(|next| leads(next) + 1 < leads(&owner)) {
                draft.make_owner(partition, next);
                has_moved = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::TestCluster;

    #[test]
    fn the_partitions_of_a_lost_member_are_spread_evenly() {
        let policy = FewestFirst::default();
        let cluster = TestCluster::new(3, 12).lose("b").check(&policy);
        assert_eq!(cluster.counts(), [("a", 6), ("b", 0), ("c", 6)].into());
        let cluster = cluster.join("d", "").check(&policy);
        assert_eq!(cluster.counts()["d"], 4, "a new member gets its share");
        assert_eq!(cluster.check(&policy).moves(), 0, "the plan is stable");
    }

    #[test]
    fn no_member_gets_more_than_the_limit() {
        let mut policy = FewestFirst::default();
        assert_eq!(policy.configure(br#"{"at_most": 2}"#), Ok(()));
        let cluster = TestCluster::vacant(2, 5).check(&policy);
        assert_eq!(cluster.counts(), [("a", 2), ("b", 2)].into());
    }

    #[test]
    fn a_new_member_owns_about_its_share() {
        let policy = FewestFirst::default();
        let cluster = TestCluster::vacant(4, 48).replicas(3).check(&policy);
        let cluster = cluster.join("e", "").check(&policy);
        let owners = cluster.owners();
        assert!(
            owners.values().all(|it| (9..=11).contains(it)),
            "{owners:?}"
        );
        assert!(cluster.check(&policy).plan().is_empty());
    }
}
