//! The setting `spread_labels`.

use std::collections::BTreeMap;

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sticky_balanced::StickyBalanced;
use folkmoot_test_kernel::TestCluster;
use proptest::prelude::*;

use super::stories;

fn spreading() -> StickyBalanced {
    let mut policy = StickyBalanced::default();
    policy.configure(br#"{"spread_labels": true}"#).unwrap();
    policy
}

/// Gives the partitions these labels in turn, and none for 0.
fn labelled(cluster: TestCluster, labels: &[u8]) -> TestCluster {
    let rows = 0..cluster.input().partitions().len();
    let rows = rows.zip(labels.iter().cycle());
    rows.fold(cluster, |cluster, (row, label)| {
        cluster.label(row, &name(*label))
    })
}

fn name(label: u8) -> String {
    match label {
        0 => String::new(),
        label => format!("topic {label}"),
    }
}

/// Returns for each label how many of the `first` replicas of its partitions each live member has.
fn counts(cluster: &TestCluster, first: usize) -> Vec<Vec<usize>> {
    let input = cluster.input();
    let takers = input.members().iter().filter(|(_, it)| it.takes());
    let none: BTreeMap<MemberRow, usize> = takers.map(|(row, _)| (row, 0)).collect();
    let mut labels = BTreeMap::new();
    for partition in input.partitions().filter(|it| !it.label.is_empty()) {
        let counts = labels.entry(&partition.spec.label);
        let counts = counts.or_insert_with(|| none.clone());
        for replica in partition.replicas.iter().take(first) {
            *counts.get_mut(&replica.member).unwrap() += 1;
        }
    }
    let counts = labels.into_values();
    counts.map(|it| it.into_values().collect()).collect()
}

fn is_even(counts: &[usize]) -> bool {
    counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
}

const REPLICAS: usize = usize::MAX;
const OWNERS: usize = 1;

#[test]
fn two_members_get_half_of_each_topic() {
    let cluster = labelled(TestCluster::new(2, 12), &[1, 2]).check(&StickyBalanced::default());
    assert_eq!(counts(&cluster, REPLICAS), [[6, 0], [0, 6]]);
    let cluster = cluster.check(&spreading());
    assert_eq!(counts(&cluster, REPLICAS), [[3, 3], [3, 3]]);
    assert_eq!(cluster.moves(), 6);
}

#[test]
fn members_that_come_and_go_move_only_their_shares() {
    let cluster = labelled(TestCluster::vacant(3, 60), &[1, 2, 3, 4, 5]).check(&spreading());
    let cluster = cluster.join("new", "").check(&spreading());
    assert_eq!(
        (cluster.moves(), counts(&cluster, 1)),
        (15, vec![vec![3; 4]; 5])
    );
    let cluster = cluster.away("b").check(&spreading());
    assert_eq!(cluster.moves(), 0);
    let cluster = cluster.lose("b").check(&spreading());
    assert_eq!(
        (cluster.moves(), counts(&cluster, 1)),
        (15, vec![vec![4; 3]; 5])
    );
}

#[test]
fn owners_are_spread_without_moving_replicas() {
    let cluster = labelled(TestCluster::new(2, 12).replicas(2), &[1, 2]);
    let cluster = cluster.check(&StickyBalanced::default());
    assert_eq!(counts(&cluster, OWNERS), [[6, 0], [0, 6]]);
    let cluster = cluster.check(&spreading());
    assert_eq!(counts(&cluster, OWNERS), [[3, 3], [3, 3]]);
    assert_eq!((cluster.moves(), cluster.owner_moves()), (0, 6));
}

#[test]
fn shares_of_labels_follow_capacity() {
    let cluster = labelled(TestCluster::new(2, 24), &[1, 2])
        .with_member("a", |member| member.capacity[0] = 300)
        .with_member("b", |member| member.capacity[0] = 100)
        .check(&spreading());
    assert_eq!(counts(&cluster, REPLICAS), [[9, 3], [9, 3]]);
}

#[test]
fn a_heavy_partition_is_exchanged_for_several_light_ones() {
    // Member `a` has four partitions of weight 2, and `b` has eight of weight 1.
    let mut cluster = TestCluster::vacant(2, 12);
    for row in 0..12 {
        let (label, weight, member) = if row < 4 {
            ("x", 2, "a")
        } else {
            ("y", 1, "b")
        };
        cluster = cluster.label(row, label).allow(row, &[member]);
        cluster = cluster.with_partition(row, |spec| spec.weights[0] = weight);
    }
    let cluster = cluster.check(&spreading());
    assert_eq!(counts(&cluster, REPLICAS), [[4, 0], [0, 8]]);
    let cluster = (0..12).fold(cluster, |cluster, row| cluster.allow(row, &[]));
    assert_eq!(
        counts(&cluster.check(&spreading()), REPLICAS),
        [[2, 2], [4, 4]]
    );
}

/// A search in quadratic time would not end within the time limit of a test.
#[test]
fn a_large_map_is_spread_in_one_plan() {
    for (members, labels) in [(2, 2), (200, 100)] {
        let labels: Vec<u8> = (1..=labels).collect();
        let cluster = labelled(TestCluster::new(members, 100_000), &labels);
        let cluster = cluster.check(&spreading());
        assert!(counts(&cluster, REPLICAS).iter().all(|it| is_even(it)));
    }
}

/// Adds labels to the input of a policy.
#[derive(Default)]
struct WithLabels {
    labels: Vec<u8>,
    spreads: bool,
}

impl Rebalancer for WithLabels {
    fn describe() -> PolicyDescription {
        StickyBalanced::describe()
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut specs = input.specs().values().to_vec();
        for (spec, label) in specs.iter_mut().zip(self.labels.iter().cycle()) {
            spec.label = name(*label);
        }
        let with_labels = Input::new(input.members().values().to_vec(), specs)
            .with_replicas(input.partitions().map(|it| it.replicas))
            .with_allowed(input.partitions().map(|it| it.allowed));
        if self.spreads {
            return spreading().plan(&with_labels);
        }
        let plan = StickyBalanced::default().plan(input);
        assert_eq!(StickyBalanced::default().plan(&with_labels), plan);
        assert_eq!(spreading().plan(input), plan);
        plan
    }
}

fn labels() -> impl Strategy<Value = Vec<u8>> {
    (2..12_u8).prop_flat_map(|count| proptest::collection::vec(0..count, 1..60))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 96,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn plans_are_legal_and_settle(story in stories::story(), labels in labels()) {
        stories::run(&story, &WithLabels { labels, spreads: true });
    }

    #[test]
    fn labels_alone_or_the_setting_alone_change_no_plan(story in stories::story(), labels in labels()) {
        stories::run(&story, &WithLabels { labels, spreads: false });
    }

    #[test]
    fn equal_members_differ_by_one_in_all_and_in_each_label(
        (members, partitions, copies) in (2..9_usize, 1..120_usize, 1..4_u32),
        labels in labels(),
    ) {
        let cluster = TestCluster::new(members, partitions).replicas(copies);
        let mut cluster = labelled(cluster, &labels);
        let events: [fn(TestCluster) -> TestCluster; 3] =
            [|it| it, |it| it.join("new", ""), |it| it.lose("a")];
        for event in events {
            cluster = event(cluster).check(&spreading());
            let labels = counts(&cluster, REPLICAS);
            prop_assert!(labels.iter().all(|it| is_even(it)), "{labels:?}");
            let input = cluster.input();
            let takers = input.members().values().iter().filter(|it| it.takes());
            let all: Vec<usize> = takers.map(|it| cluster.counts()[&*it.name]).collect();
            prop_assert!(is_even(&all), "{all:?}");
        }
    }
}
