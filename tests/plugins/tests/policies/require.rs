//! Labels that are restricted to members with certain metadata.

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sticky_balanced::StickyBalanced;
use folkmoot_test_kernel::TestCluster;

fn policy() -> StickyBalanced {
    let mut policy = StickyBalanced::default();
    policy
        .configure(br#"{"require": {"video": {"gpu": "yes"}}}"#)
        .unwrap();
    policy
}

fn with_video(cluster: TestCluster) -> TestCluster {
    (0..4).fold(cluster, |cluster, partition| {
        cluster.label(partition, "video")
    })
}

#[test]
fn a_label_moves_to_the_members_that_suit_it() {
    let cluster = with_video(TestCluster::new(3, 12))
        .meta("c", "gpu", "yes")
        .meta("a", "gpu", "no");
    let cluster = cluster.check(&policy());
    assert!((0..4).all(|partition| cluster.members_of(partition) == ["c"]));
    assert_eq!(cluster.counts(), [("a", 4), ("b", 4), ("c", 4)].into());
    // An absent member has no metadata, and keeps its partitions all the same.
    assert_eq!(cluster.away("c").check(&policy()).moves(), 0);
}

#[test]
fn a_label_that_no_member_suits_is_not_placed() {
    let cluster = with_video(TestCluster::vacant(2, 6))
        .pin(3, "a")
        .check(&policy());
    assert_eq!(cluster.plan().unplaced().len(), 3);
    assert_eq!(cluster.members_of(3), ["a"]);
    assert_eq!(cluster.counts().values().sum::<usize>(), 3);
}

#[test]
fn the_rule_for_zones_holds_among_few_members() {
    let cluster = with_video(TestCluster::vacant(4, 4))
        .replicas(2)
        .zones(&["x", "y"]);
    let cluster = cluster
        .meta("a", "gpu", "yes")
        .meta("c", "gpu", "yes")
        .check(&policy());
    assert!((0..4).all(|partition| cluster.members_of(partition).len() == 1));
    assert_eq!(cluster.check(&policy()).moves(), 0);
}

/// The kernel stops a policy that moves partitions again after its plan was carried out.
#[test]
fn a_plan_is_final_even_if_the_shares_cannot_be_reached() {
    for (partitions, videos) in (20..220)
        .step_by(9)
        .flat_map(|all| [2, 3, 5, 9].map(|nth| (all, all / nth)))
    {
        let cluster = TestCluster::vacant(8, partitions).replicas(2);
        let cluster = (0..videos).fold(cluster, |cluster, it| cluster.label(it, "video"));
        let suited = ["a", "b", "c"].iter();
        let mut cluster = suited.fold(cluster, |cluster, it| cluster.meta(it, "gpu", "yes"));
        for step in 0..5 {
            cluster = match step {
                1 => cluster.away("a").away("b"),
                2 => cluster.lose("a").lose("b"),
                3 => cluster.join("z", ""),
                4 => cluster.lose("d"),
                _ => cluster,
            };
            cluster = cluster.check(&policy()).check(&policy());
            let moves = (cluster.moves(), cluster.owner_moves());
            assert_eq!(moves, (0, 0), "{videos} of {partitions}, step {step}");
        }
    }
}

#[test]
fn an_unsuitable_replica_stays_until_it_has_a_replacement() {
    let cluster = TestCluster::vacant(3, 4).replicas(3).check(&policy());
    let mut cluster = with_video(cluster).meta("c", "gpu", "yes");
    let mut suitable = vec!["c"];
    for next in ["d", "e", "f"] {
        cluster = cluster.check(&policy()).check(&policy());
        assert!(cluster.plan().is_empty(), "the plan is final");
        for members in (0..4).map(|partition| cluster.members_of(partition)) {
            assert_eq!(members.len(), 3);
            assert!(suitable.contains(&members[0]), "{members:?}");
            assert!(
                suitable.iter().all(|it| members.contains(it)),
                "{members:?}"
            );
        }
        cluster = cluster.join(next, "").meta(next, "gpu", "yes");
        suitable.push(next);
    }
}

#[test]
fn an_unsuitable_replica_keeps_its_room() {
    let cluster = TestCluster::vacant(2, 2).replicas(2).allow(1, &["b"]);
    let cluster = cluster.check(&policy()).allow(1, &[]);
    let cluster = cluster.with_member("a", |member| member.capacity[0] = 1);
    let cluster = cluster
        .label(0, "video")
        .meta("b", "gpu", "yes")
        .check(&policy());
    assert_eq!(cluster.members_of(0), ["b", "a"]);
    assert_eq!(cluster.members_of(1), ["b"]);
    let cluster = cluster.check(&policy());
    assert!(cluster.plan().is_empty());
    assert_eq!(cluster.plan().unplaced().len(), 2);
    let cluster = cluster.join("c", "");
    let cluster = cluster.with_member("c", |member| member.capacity[0] = 1);
    let cluster = cluster.check(&policy());
    assert_eq!(cluster.counts(), [("a", 1), ("b", 2), ("c", 1)].into());
    assert!(cluster.check(&policy()).plan().is_empty());
}
