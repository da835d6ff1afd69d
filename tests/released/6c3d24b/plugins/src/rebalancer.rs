//! A rebalancer that gives each member the same number of replicas.

use folkmoot_sdk::rebalancer::prelude::*;
use serde_json::json;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub struct Even {
    afresh: bool,
}

impl Rebalancer for Even {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("even", "1.0.0", "Spreads replicas evenly.")
            .configured_by(json!({"type": "object"}))
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        Ok(())
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = match self.afresh {
            true => Draft::from_scratch(input),
            false => Draft::keep(input),
        };
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                let Some(member) = emptiest(&draft, &partition) else {
                    break;
                };
                assert!(draft.can_place(partition.row, member) && partition.allows(member));
                draft.place(partition.row, member);
            }
            draft.settle_leader(partition.row);
        }
        if input.request.mode == Mode::Full {
            input.partitions().for_each(|of| level(&mut draft, &of));
        }
        let mut plan = draft.into_plan("even");
        plan.score("zones", 0.0, input.zone_count() as f64);
        Ok(plan)
    }
}

folkmoot_sdk::export_rebalancer!(Even);

fn emptiest(draft: &Draft, partition: &Partition) -> Option<MemberRow> {
    let members: &Each<MemberRow, Member> = draft.input().members();
    let rank = |row: &MemberRow| {
        (
            draft.held(*row).count,
            mix(partition.key, members[*row].key),
        )
    };
    draft.candidates(partition.row).min_by_key(rank)
}

/// Moves a replica if another member has at least two fewer.
fn level(draft: &mut Draft, partition: &Partition) {
    let row: PartitionRow = partition.row;
    let Some(from) = draft.leader_of(row) else {
        return;
    };
    let fits = |(to, member): &(MemberRow, &Member)| {
        let lighter = draft.held(*to).count + 1 < draft.held(from).count;
        member.takes() && lighter && draft.can_move(row, from, *to)
    };
    if let Some((to, _)) = draft.input().members().iter().find(fits) {
        draft.shift(row, from, to);
        assert!(draft.members_of(row).contains(&to));
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_sdk::rebalancer::{PartitionSpec, Replica, Role};
    use folkmoot_test_kernel::{TestCluster, check_invariants, violations};

    use super::*;

    #[test]
    fn replicas_follow_the_members() {
        let policy = Even::default();
        let cluster = TestCluster::vacant(3, 12).check(&policy);
        assert_eq!(cluster.moves(), 12);
        let cluster = cluster.join("d", "south").check(&policy);
        assert!(cluster.counts().values().all(|count| *count == 3));
        assert_eq!((cluster.moves(), cluster.leader_moves()), (3, 3));
        let cluster = cluster.away("a").back("a").lose("b").drain("c");
        let cluster = cluster.check(&policy);
        assert_eq!((cluster.counts()["a"], cluster.leaders()["d"]), (6, 6));
        assert_eq!(cluster.plan().scores()[0].name, "zones");
    }

    #[test]
    fn constraints_are_kept() {
        let cluster = TestCluster::vacant(4, 2)
            .copies(2)
            .zones(&["east", "west"])
            .cordon("d")
            .with_member("a", |member| member.max = Some(2))
            .with_partition(0, |partition| partition.move_cost = 2)
            .load(0, 1.5)
            .label(0, "acme")
            .pin(0, "b")
            .allow(1, &["b", "c"]);
        let mut policy = Even::default();
        policy.configure(br#"{"afresh": true}"#).unwrap();
        let cluster = cluster.try_check(|input| policy.plan(input)).unwrap();
        assert_eq!(cluster.members_of(0)[0], "b");
        assert!(cluster.members_of(1).contains(&"c"));
        assert_eq!(cluster.input().spec(PartitionRow(0)).label, "acme");
        assert!(TestCluster::new(2, 2).check(&Even::default()).moves() == 0);
    }

    #[test]
    fn a_plan_is_written_by_hand() {
        let (a, b, row) = (MemberRow(0), MemberRow::at(1), PartitionRow(0));
        let members = vec![Member::new("a", 1), Member::new("b", 2)];
        let replica = Replica {
            member: a,
            role: Role::Leader,
            ready: true,
        };
        let input = Input::new(members, vec![PartitionSpec::new(0, 0, 1)])
            .with_replicas([&[replica][..]])
            .with_allowed([&[a, b][..]])
            .with_moves(Vec::new());
        assert_eq!(input.partition(row).leader(), Some(a));
        assert!(input.moves().is_empty() && input.specs().len() == 1);

        let mut plan = Plan::new();
        plan.assign(row, &[b], 1, "by hand");
        assert_eq!(check_invariants(&input, &plan), Ok(()));
        let plan = Plan::from_tables(&plan.into_tables(), &input).unwrap();
        assert_eq!(plan.assignments().next().unwrap().members, [b]);

        let mut twice = Plan::new();
        twice.assign(row, &[b, b], 1, "twice");
        twice.leave_unplaced(row, 1, "no room");
        assert!(!twice.is_empty() && twice.unplaced().len() == 1);
        assert!(!violations(&input, &twice).is_empty());
    }
}
