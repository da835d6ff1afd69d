//! The rules that a draft enforces, and the violations that the invariants find.

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sdk::table::{Table, TableError};
use folkmoot_test_kernel::{TestCluster, violations};

/// Gives each missing replica to the member with the fewest replicas.
#[derive(Default)]
struct LeastLoaded;

impl Rebalancer for LeastLoaded {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("least-loaded", "0.1.0", "Fills vacancies.")
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = Draft::keep(input);
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                let candidates = draft.candidates(partition.row);
                let Some(member) = candidates.min_by_key(|row| draft.held(*row).count) else {
                    break;
                };
                draft.place(partition.row, member);
            }
        }
        Ok(draft.into_plan("placed"))
    }
}

#[test]
fn missing_replicas_are_placed_and_others_stay() {
    let cluster = TestCluster::new(3, 12).lose("b").check(&LeastLoaded);
    assert_eq!(cluster.moves(), 4);
    assert_eq!(cluster.counts()["b"], 0);
    assert_eq!(cluster.check(&LeastLoaded).moves(), 0);
}

#[test]
fn an_absent_member_keeps_replicas_but_yields_leadership() {
    let cluster = TestCluster::vacant(3, 9).replicas(2).check(&LeastLoaded);
    let led = cluster.owners()["b"];
    let cluster = cluster.away("b").check(&LeastLoaded);
    assert_eq!((cluster.moves(), cluster.owner_moves()), (0, led));
    assert_eq!(cluster.owners()["b"], 0);
    let alone = TestCluster::new(3, 9).away("b").check(&LeastLoaded);
    assert_eq!((alone.moves(), alone.owners()["b"]), (0, 3));
}

#[test]
fn a_draining_member_keeps_only_replicas_without_another_place() {
    let cluster = TestCluster::new(3, 9).allow(1, &["b"]).drain("b");
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!(cluster.counts()["b"], 1);
    assert_eq!(cluster.members_of(1), ["b"]);
}

/// Partition 1 may only be on a, which is full, so it stays on c. So c has no room for the replica
/// that b would give up.
#[test]
fn a_draining_member_keeps_a_replica_whose_new_place_is_taken() {
    let cluster = TestCluster::vacant(3, 2)
        .with_partition(0, |spec| spec.copies = 2)
        .allow(0, &["a", "b"])
        .allow(1, &["c"])
        .check(&LeastLoaded);
    let cluster = cluster
        .with_member("a", |member| member.capacity[0] = 1)
        .with_member("c", |member| member.capacity[0] = 1)
        .allow(0, &["a", "b", "c"])
        .allow(1, &["a"])
        .drain("b")
        .check(&LeastLoaded);
    assert_eq!(cluster.members_of(1), ["c"]);
    assert_eq!(cluster.members_of(0), ["a", "b"]);
}

#[test]
fn a_cordoned_member_keeps_its_replicas_and_gets_no_new_ones() {
    let cluster = TestCluster::new(3, 9).cordon("b").lose("c");
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!((cluster.counts()["a"], cluster.counts()["b"]), (6, 3));
}

#[test]
fn replicas_are_in_different_zones_if_there_are_enough() {
    let cluster = TestCluster::vacant(6, 30)
        .replicas(3)
        .zones(&["x", "y", "z"]);
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!(cluster.moves(), 90);
    let cluster = cluster.lose("c").lose("f").check(&LeastLoaded);
    assert_eq!(cluster.moves(), 30, "two zones hold the third replica");
    let cluster = cluster.join("g", "z").check(&LeastLoaded);
    assert_eq!(cluster.moves(), 30, "and give it back");
}

#[test]
fn a_pinned_partition_is_led_by_its_member_or_waits() {
    let cluster = TestCluster::new(3, 9).replicas(2).pin(0, "b");
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!(cluster.members_of(0)[0], "b");
    let cluster = cluster.lose("b").check(&LeastLoaded);
    assert_eq!(cluster.plan().unplaced().count(), 1);
    assert_eq!(cluster.members_of(0), ["a"], "it does not move");
}

#[test]
fn a_pinned_member_replaces_a_replica_in_its_zone() {
    let cluster = TestCluster::vacant(2, 1)
        .replicas(2)
        .zones(&["east", "west"]);
    let cluster = cluster.check(&LeastLoaded).join("c", "east").pin(0, "c");
    assert_eq!(cluster.check(&LeastLoaded).members_of(0), ["c", "b"]);
    // The only replica is in the zone of the pinned member.
    let cluster = TestCluster::new(1, 1).replicas(2).zones(&["east"]);
    let cluster = cluster.join("b", "west").join("c", "east").pin(0, "c");
    assert_eq!(cluster.check(&LeastLoaded).members_of(0), ["c", "b"]);
}

#[test]
fn a_frozen_partition_stays() {
    let frozen = |spec: &mut _| {
        let spec: &mut folkmoot_sdk::rebalancer::PartitionSpec = spec;
        spec.frozen = true;
    };
    let cluster = TestCluster::new(3, 9).with_partition(1, frozen).drain("b");
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!(cluster.members_of(1), ["b"]);
    let cluster = cluster.lose("b").check(&LeastLoaded);
    assert_ne!(cluster.members_of(1), ["b"], "except when its member fails");
    assert_eq!(cluster.members_of(1).len(), 1);
}

#[test]
fn no_member_gets_more_than_it_can_hold() {
    let cluster = TestCluster::vacant(3, 30)
        .with_member("a", |member| member.max = Some(2))
        .with_member("b", |member| member.capacity[0] = 5);
    let cluster = cluster.check(&LeastLoaded);
    assert_eq!((cluster.counts()["a"], cluster.counts()["b"]), (2, 5));
    let full = TestCluster::vacant(1, 3).with_member("a", |member| member.max = Some(2));
    assert_eq!(full.check(&LeastLoaded).plan().unplaced().count(), 1);
}

#[test]
fn a_move_in_progress_counts_as_completed() {
    use folkmoot_sdk::rebalancer::{Move, MoveState};
    let cluster = TestCluster::new(3, 9);
    let under_way = Move {
        id: 7,
        partition: PartitionRow(0),
        from: Some(MemberRow(0)),
        to: MemberRow(2),
        state: MoveState::UnderWay,
    };
    let input = cluster.input().with_moves(vec![under_way]);
    assert_eq!(Input::from_tables(&input.to_tables()), Ok(input.clone()));
    let draft = Draft::keep(&input);
    assert_eq!(draft.members_of(PartitionRow(0)), [MemberRow(2)]);
    assert_eq!(draft.held(MemberRow(2)).count, 4);
}

/// Finds every kind of violation.
#[test]
fn violations_are_found() {
    let cluster = TestCluster::new(4, 8)
        .replicas(2)
        .zones(&["x", "y"])
        .cordon("d")
        .allow(1, &["a", "b"])
        .pin(2, "c")
        .lose("b");
    let input = cluster.input();
    let found = |partition: u32, members: &[u32]| {
        let good = LeastLoaded.plan(&input).unwrap();
        let mut plan = Plan::new();
        let others = good.assignments();
        for it in others.filter(|it| it.partition != PartitionRow(partition)) {
            plan.assign(it.partition, it.members, it.priority, it.reason.to_owned());
        }
        for it in good.unplaced() {
            plan.leave_unplaced(it.partition, it.missing, it.reason.to_owned());
        }
        let members: Vec<MemberRow> = members.iter().map(|row| MemberRow(*row)).collect();
        plan.assign(PartitionRow(partition), &members, 0, "broken");
        violations(&input, &plan).join("; ")
    };
    assert_eq!(
        violations(&input, &LeastLoaded.plan(&input).unwrap()),
        [""; 0]
    );
    for (partition, members, expected) in [
        (0, &[][..], "it is assigned to no member"),
        (0, &[0, 0], "two replicas are on one member"),
        (0, &[0, 1], "b does not accept partitions"),
        (0, &[0, 3], "d does not accept partitions"),
        (0, &[0, 2, 3], "it has more replicas than it should"),
        (1, &[2], "c is not allowed to have it"),
        (2, &[0], "it is pinned to another member"),
    ] {
        let found = found(partition, members);
        assert!(found.contains(expected), "{found:?}, not {expected:?}");
    }
    let two_zones = TestCluster::new(4, 1)
        .replicas(2)
        .zones(&["x", "y"])
        .input();
    let mut plan = Plan::new();
    plan.assign(PartitionRow(0), &[MemberRow(0), MemberRow(2)], 0, "broken");
    let found = violations(&two_zones, &plan).join("; ");
    assert!(found.contains("2 replicas are in one zone"), "{found:?}");
    let nothing = violations(&input, &Plan::new()).join("; ");
    assert!(nothing.contains("lacks replicas"), "{nothing}");
}

/// Rejects invalid tables, and names them.
#[test]
fn invalid_tables_are_rejected() {
    let good = TestCluster::new(3, 9)
        .allow(1, &["a", "b"])
        .input()
        .to_tables();
    let with = |name: &str, column: &str, data| {
        let mut tables = good.clone();
        let table = tables.iter_mut().find(|table| table.name == name).unwrap();
        let column = table.columns.iter_mut().find(|it| it.name == column);
        column.unwrap().data = data;
        Input::from_tables(&tables).unwrap_err().to_string()
    };
    use folkmoot_sdk::table::Data::{F64s, U32s};
    assert!(with("replicas", "member", U32s(vec![3; 9])).contains("a row beyond 3"));
    assert!(with("replicas", "role", U32s(vec![2; 9])).contains("invalid value"));
    let descending = U32s((0..9).rev().collect());
    assert!(with("replicas", "partition", descending).contains("invalid value"));
    assert!(with("allowed", "member", U32s(vec![1, 0])).contains("invalid value"));
    assert!(with("partitions", "load", F64s(vec![f64::NAN; 9])).contains("not finite"));
    assert!(with("partitions", "pin", U32s(vec![9; 9])).contains("a row beyond 3"));
    let mut without: Vec<Table> = good.clone();
    without.retain(|table| table.name != "members");
    let expected = TableError::NoTable("members".to_owned());
    assert_eq!(Input::from_tables(&without), Err(expected));
}

#[test]
fn a_label_reaches_the_policy_through_the_tables() {
    let tables = TestCluster::new(2, 3).label(1, "acme").input().to_tables();
    let input = Input::from_tables(&tables).unwrap();
    let labels: Vec<_> = input
        .partitions()
        .map(|partition| partition.spec.label.clone())
        .collect();
    assert_eq!(labels, ["", "acme", ""]);
}
