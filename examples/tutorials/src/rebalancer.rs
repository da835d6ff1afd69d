//! The rebalancer of `docs/extend/first-rebalancer.md`.

use folkmoot_sdk::rebalancer::prelude::*;

/// Gives replicas to the member with the fewest, until all have about the same number.
#[derive(Default)]
pub struct LeastLoaded;

impl Rebalancer for LeastLoaded {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("least-loaded", "0.1.0", "Keeps members even.")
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
                    let to = input.members().rows().filter(can_move).min_by_key(count);
                    if let Some(to) = to.filter(|to| count(to) + 1 < count(&from)) {
                        draft.shift(partition, from, to);
                        has_moved = true;
                    }
                }
            }
        }
        balance_owners(&mut draft);
        let mut plan = draft.into_plan("the member with the fewest replicas");
        // These moves can make room for further ones, so ask to be called again.
        plan.again_ms = (!plan.is_empty()).then_some(5_000);
        Ok(plan)
    }
}
folkmoot_sdk::export_rebalancer!(LeastLoaded);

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
    fn members_get_equal_shares_as_they_come_and_go() {
        let cluster = TestCluster::new(3, 12).lose("b").check(&LeastLoaded);
        assert_eq!(cluster.moves(), 4);
        assert_eq!(cluster.counts(), [("a", 6), ("b", 0), ("c", 6)].into());
        let cluster = cluster.join("d", "").check(&LeastLoaded);
        assert_eq!((cluster.moves(), cluster.counts()["d"]), (4, 4));
        assert_eq!(cluster.check(&LeastLoaded).moves(), 0);
    }

    #[test]
    fn a_new_member_owns_about_its_share() {
        let policy = LeastLoaded;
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
