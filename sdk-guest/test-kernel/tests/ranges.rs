//! Splits and merges in a `TestCluster`.

use folkmoot_sdk::rebalancer::{Input, MemberRow, PartitionRow as P, Plan};
use folkmoot_test_kernel::TestCluster;

const QUARTER: u64 = 1 << 62;

fn after(cluster: &TestCluster, fill: fn(&mut Plan)) -> Result<TestCluster, String> {
    let mut plan = Plan::new();
    fill(&mut plan);
    cluster.clone().try_check(|_| Ok(plan.clone()))
}

#[test]
fn partitions_pass_their_loads_through_splits_and_merges() {
    let cluster = TestCluster::new(2, 4)
        .ranges(3, 5)
        .load(0, 80.0)
        .key_load(7, 5.0);
    let input = cluster.input();
    assert_eq!(input.samples(P(0))[0].hash, 7);
    assert_eq!(Input::from_tables(&input.to_tables()), Ok(input));
    let cluster = after(&cluster, |plan| {
        plan.split(P(0), &[QUARTER / 4], "hot");
        plan.report_hot_key(7, 5.0, "too hot");
    })
    .unwrap();
    assert_eq!(
        [0, QUARTER / 4, QUARTER].map(|it| cluster.partition_at(it).unwrap()),
        [3, 4, 0]
    );
    let cluster = after(&cluster, |plan| plan.merge(P(4), P(0), "cold")).unwrap();
    assert_eq!(cluster.loads(), [("a", 25.0), ("b", 60.0)].into());
    assert_eq!(cluster.moves(), 1);
}

#[test]
fn impossible_splits_and_merges_of_partitions_are_named() {
    let cluster = TestCluster::new(2, 4).ranges(3, 5);
    let refuses = |cluster: &TestCluster, reason: &str, fill: fn(&mut Plan)| {
        let found = after(cluster, fill).unwrap_err();
        assert!(found.contains(reason), "{found}");
    };
    refuses(&cluster, "points", |it| it.split(P(0), &[], ""));
    refuses(&cluster, "points", |it| it.split(P(0), &[0], ""));
    refuses(&cluster, "points", |it| it.split(P(0), &[QUARTER], ""));
    refuses(&cluster, "points", |it| it.split(P(0), &[2, 2], ""));
    refuses(&cluster, "maximum", |it| it.split(P(0), &[1, 2], ""));
    refuses(&cluster, "neighbours", |it| it.merge(P(0), P(3), ""));
    refuses(&cluster, "negative", |it| it.report_hot_key(1, -1.0, ""));
    refuses(&cluster, "twice", |it| {
        it.merge(P(0), P(1), "");
        it.assign(P(1), &[MemberRow(0)], 0, "");
    });
    let merge = |it: &mut Plan| it.merge(P(0), P(1), "");
    refuses(&cluster.clone().ranges(4, 5), "minimum", merge);
    refuses(&cluster.clone().label(0, "acme"), "differ", merge);
    refuses(&cluster.away("b"), "no live owner", merge);
    refuses(&TestCluster::new(2, 4), "no limits", merge);
}
