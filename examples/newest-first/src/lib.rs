//! A rebalancer for rolling updates. It moves each partition only once, to a member of the newest version.
//!
//! Members join with their version, as in `folkmoot member join --meta version=1.4.2`. Start a new member,
//! drain an old one, and repeat. Other policies spread the partitions of the drained member over old members
//! too, from which they must soon move again.

use folkmoot_sdk::rebalancer::MoveState;
use folkmoot_sdk::rebalancer::prelude::*;

/// The number of replicas that one plan moves for balance, and the time until the next plan.
const MOVES_PER_PLAN: usize = 8;
const AGAIN_MS: u64 = 2_000;

/// Prefers the members of the newest version, and balances only when all have it.
#[derive(Default)]
pub struct NewestFirst;

/// Returns the numbers in a member's version, so that 1.10 comes after 1.9.
fn version(input: &Input, member: MemberRow) -> Vec<u64> {
    let text = input.meta(member, "version").unwrap_or_default();
    let parts = text.split(|char: char| !char.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).collect()
}

impl Rebalancer for NewestFirst {
    fn describe() -> PolicyDescription {
        let summary = "Moves each partition once during a rolling update.";
        PolicyDescription::new("newest-first", "0.1.0", summary).needs("meta.value")
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let members = input.members();
        let versions: Each<MemberRow, _> =
            Each::of(members.rows().map(|it| version(input, it)).collect());
        let mut draft = Draft::keep(input);
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                // An old member is better than none.
                let rank =
                    |it: &MemberRow| (std::cmp::Reverse(&versions[*it]), draft.held(*it).count);
                let Some(member) = draft.candidates(partition.row).min_by_key(rank) else {
                    break;
                };
                draft.place(partition.row, member);
            }
        }
        let live = members
            .rows()
            .filter(|it| members[*it].liveness == Liveness::Live);
        let is_updating = live
            .collect::<Vec<_>>()
            .windows(2)
            .any(|pair| matches!(pair, [one, other] if versions[*one] != versions[*other]));
        // The next few moves wait until these have ended.
        let is_moving = input
            .moves()
            .iter()
            .any(|it| it.state == MoveState::UnderWay);
        let mut moves = 0;
        while !is_updating && !is_moving && moves < MOVES_PER_PLAN && move_one(&mut draft) {
            moves += 1;
        }
        let mut plan = draft.into_plan("a member has more than its share");
        plan.again_ms = (is_moving || !plan.is_empty()).then_some(AGAIN_MS);
        Ok(plan)
    }
}

/// Moves a replica from a full member to one that has at least two fewer. Returns whether it did.
fn move_one(draft: &mut Draft) -> bool {
    let input = draft.input();
    let count = |member: &MemberRow| draft.held(*member).count;
    let mut takers = Vec::from_iter(
        input
            .members()
            .rows()
            .filter(|it| input.members()[*it].takes()),
    );
    takers.sort_by_key(count);
    // Zones or capacities can forbid the move from the fullest to the emptiest.
    let pairs = takers
        .iter()
        .flat_map(|to| takers.iter().rev().map(move |from| (*from, *to)));
    let found = pairs
        .filter(|(from, to)| count(to) + 1 < count(from))
        .find_map(|(from, to)| {
            let can_move = |it: &PartitionRow| {
                draft.members_of(*it).contains(&from) && draft.can_move(*it, from, to)
            };
            Some((input.specs().rows().find(can_move)?, from, to))
        });
    if let Some((partition, from, to)) = found {
        draft.shift(partition, from, to);
    }
    found.is_some()
}

folkmoot_sdk::export_rebalancer!(NewestFirst);

#[cfg(test)]
mod tests {
    use folkmoot_sticky_balanced::StickyBalanced;
    use folkmoot_test_kernel::TestCluster;

    use super::*;

    /// Replaces four members one after the other. Returns the number of moves of their 48 partitions.
    fn rolling_update(policy: &impl Rebalancer) -> usize {
        let old = ["a", "b", "c", "d"];
        let mut cluster = TestCluster::new(4, 48);
        for name in old {
            cluster = cluster.meta(name, "version", "1.9");
        }
        let mut moves = 0;
        for name in old {
            let new = format!("new-{name}");
            cluster = cluster
                .join(&new, "")
                .meta(&new, "version", "1.10")
                .check(policy);
            moves += cluster.moves();
            cluster = cluster.drain(name).check(policy);
            moves += cluster.moves();
            cluster = cluster.lose(name).check(policy);
            moves += cluster.moves();
        }
        let counts = cluster.counts();
        assert!(
            old.iter()
                .all(|name| counts[format!("new-{name}").as_str()] == 12)
        );
        moves
    }

    #[test]
    fn each_partition_moves_once_in_a_rolling_update() {
        assert_eq!(rolling_update(&NewestFirst), 48);
        let sticky = rolling_update(&StickyBalanced::default());
        assert!(sticky >= 72, "sticky-balanced makes {sticky} moves");
    }

    #[test]
    fn a_new_member_of_the_same_version_gets_its_share_a_little_at_a_time() {
        let mut cluster = TestCluster::new(1, 40).join("b", "");
        for moves in [8, 8, 4, 0] {
            cluster = cluster.check(&NewestFirst);
            assert_eq!(
                (cluster.moves(), cluster.plan().again_ms.is_some()),
                (moves, moves > 0)
            );
        }
    }
}
