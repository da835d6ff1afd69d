//! The policy reaches its band in a few plans, and then stops.

use std::collections::BTreeSet;

use folkmoot_auto_shard::AutoShard;
use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_test_kernel::TestCluster;

const KEY: u64 = u64::MAX / 7;

/// Returns members with a load of 1,000 each.
fn even(members: usize, ranges: usize, max: u32) -> TestCluster {
    let cluster = TestCluster::new(members, ranges).ranges(1, max);
    (0..ranges).fold(cluster, |it, range| {
        it.load(range, 1e3 * members as f64 / ranges as f64)
    })
}

/// Spreads a load over 200 neighbouring keys.
fn spot(cluster: TestCluster, at: u64, load: f64) -> TestCluster {
    (0..200).fold(cluster, |it, key| {
        it.key_load(at + (key << 40), load / 200.0)
    })
}

fn plans(cluster: TestCluster, count: usize) -> TestCluster {
    (0..count).fold(cluster, |it, _| {
        it.report_loads()
            .check(&AutoShard::default())
            .advance_millis(5_000)
    })
}

/// Plans until nothing has changed for longer than a merge waits.
#[track_caller]
fn settle(mut cluster: TestCluster) -> TestCluster {
    let mut quiet = 0;
    for _ in 0..200 {
        cluster = plans(cluster, 1);
        quiet = if cluster.plan().is_empty() {
            quiet + 1
        } else {
            0
        };
        if quiet == 14 {
            return cluster;
        }
    }
    panic!("the policy does not stop: {:?}", cluster.plan());
}

#[track_caller]
fn assert_at_most(cluster: &TestCluster, load: f64) {
    assert!(
        cluster.loads().values().all(|it| *it <= load),
        "{:.0?}",
        cluster.loads()
    );
}

#[test]
fn a_hot_partition_is_split_and_spread_in_two_plans() {
    let split = plans(spot(even(6, 12, 200), KEY, 3e3), 1);
    let reason = "b has 267 % of its share of the load, and gives up a part of this range";
    assert_eq!(
        Vec::from_iter(split.plan().splits().map(|it| it.reason)),
        [reason]
    );
    let (input, moved) = (split.input(), plans(split, 1));
    assert_at_most(&moved, 1.2 * 1500.0);
    let widths = moved
        .plan()
        .assignments()
        .map(|it| input.range(it.partition).unwrap().width());
    assert!(widths.sum::<f64>() < 0.001);
}

#[test]
fn one_partition_is_spread_over_many_members_in_three_plans() {
    assert_at_most(&plans(even(40, 1, 1000), 3), 1200.0);
}

#[test]
fn a_key_that_is_too_hot_gets_its_own_partition_and_member() {
    for key in [0, KEY, u64::MAX] {
        let cluster = plans(even(6, 12, 200).key_load(key, 5e3), 3);
        assert_at_most(&cluster, 1.05 * 5e3);
        let cluster = settle(cluster);
        assert!(
            cluster
                .input()
                .ranges()
                .iter()
                .any(|(it, _)| (it.first, it.last) == (key, key))
        );
        assert_eq!(
            Vec::from_iter(cluster.plan().hot_keys().map(|it| it.hash)),
            [key]
        );
        let cooled = settle(cluster.key_load(key, 0.0));
        assert_eq!(cooled.plan().hot_keys().len(), 0);
        assert_at_most(&cooled, 1200.0);
    }
}

#[test]
fn two_heavy_keys_of_a_partition_part_although_no_member_has_room() {
    let cluster = even(8, 16, 200).key_load(KEY, 1e3).key_load(KEY + 1, 1e3);
    assert_at_most(&plans(cluster, 3), 1.2 * 1250.0);
}

#[test]
fn merges_of_partitions_make_room_for_each_new_hot_spot() {
    let mut cluster = even(6, 36, 36);
    for at in (1..12).map(|it| mix(1, it) / 2) {
        cluster = settle(spot(cluster, at, 3e3));
        assert_at_most(&cluster, 1.2 * 1500.0);
        assert!(cluster.input().specs().len() <= 30);
        cluster = spot(cluster, at, 0.0);
    }
}

#[test]
fn missing_stale_and_tiny_loads_change_no_partition() {
    let hot = spot(even(4, 4, 99), KEY, 3e3);
    let stale = hot.clone().advance_millis(30_001);
    let tiny = TestCluster::new(4, 4)
        .ranges(1, 99)
        .load(0, 3.0)
        .report_loads();
    for cluster in [
        stale.clone(),
        stale.load(0, 1e3).load(1, 1e3),
        tiny,
        TestCluster::new(1, 40).ranges(1, 40),
    ] {
        assert!(cluster.check(&AutoShard::default()).plan().is_empty());
    }
    assert!(
        !hot.advance_millis(30_000)
            .check(&AutoShard::default())
            .plan()
            .is_empty()
    );
}

#[test]
fn a_new_member_of_a_large_group_gets_partitions() {
    let cluster = plans(even(30, 60, 999).join("new", ""), 3);
    assert!(cluster.loads()["new"] > 400.0, "{:.0?}", cluster.loads());
}

#[test]
fn partitions_only_move_in_a_map_without_limits() {
    let cluster = (0..40).fold(TestCluster::new(4, 40), |it, at| {
        it.load(at, if at % 4 == 0 { 250.0 } else { 50.0 })
    });
    assert_at_most(&plans(cluster, 1), 1200.0);
}

#[test]
fn replicated_partitions_are_balanced_by_capacity() {
    let mut cluster = even(6, 24, 200).replicas(3).zones(&["x", "y", "z"]);
    for (name, capacity) in ["a", "b", "c", "d", "e", "f"]
        .into_iter()
        .zip([400, 100, 100, 100, 100, 100])
    {
        cluster = cluster.with_member(name, |it| it.capacity[0] = capacity);
    }
    for (name, load) in settle(spot(cluster, KEY, 3e3)).loads() {
        assert!(
            load <= if name == "a" { 4800.0 } else { 1200.0 },
            "{name}: {load}"
        );
    }
}

#[test]
fn restricted_partitions_keep_the_invariants_and_settle() {
    for seed in 0..40 {
        let draw = |what, end| mix(seed, what) % end;
        let cluster = even(5 + draw(1, 4) as usize, 12, 12 + draw(2, 80) as u32);
        let cluster = cluster
            .replicas(1 + draw(3, 3) as u32)
            .zones(&["x", "y", "z"])
            .pin(0, "a")
            .allow(1, &["a", "b", "c"])
            .label(2, "acme");
        let cluster = cluster
            .with_member("c", |it| it.capacity[0] = 9)
            .with_partition(7, |it| it.frozen = true);
        let cluster = (1..60).fold(cluster, |it, rank| {
            it.key_load(mix(seed, rank), draw(4, 6000) as f64 / rank as f64)
        });
        let cluster = settle(spot(cluster, draw(5, 1 << 63), draw(6, 9000) as f64));
        let cluster = settle(cluster.drain("d").lose("e").join("new", "x"));
        assert_eq!(cluster.counts()["d"], 0, "{seed}");
        assert!(cluster.counts()["c"] <= 9, "{seed}");
    }
}

#[test]
fn partitions_are_placed_evenly_within_uneven_zones() {
    let cluster = TestCluster::vacant(80, 800)
        .replicas(3)
        .zones(&["x", "x", "y", "z"]);
    let cluster = cluster.check(&AutoShard::default());
    assert!(cluster.owners().values().all(|it| *it == 10));
    assert!(
        cluster.counts().values().all(|it| (16..=44).contains(it)),
        "{:?}",
        cluster.counts()
    );
}

#[test]
fn the_partitions_of_a_member_have_different_followers() {
    for (members, ranges, least) in [(30, 60, 50), (6, 96, 15), (100, 1000, 800)] {
        let cluster = TestCluster::vacant(members, ranges).replicas(2);
        let cluster = cluster.check(&AutoShard::default());
        let pairs = (0..ranges).map(|it| BTreeSet::from_iter(cluster.members_of(it)));
        let pairs = BTreeSet::from_iter(pairs).len();
        assert!(pairs >= least, "{members} members form {pairs} pairs");
        for (name, count) in cluster.counts() {
            assert!(count.abs_diff(2 * ranges / members) <= 1, "{name}: {count}");
        }
    }
}

/// Returns the hashes that the fullest member holds, relative to the mean.
fn fullest(cluster: &TestCluster) -> f64 {
    let input = cluster.input();
    let mut data = Each::filled(input.members().len(), 0.0);
    for partition in input.partitions() {
        for replica in partition.replicas {
            data[replica.member] += input.range(partition.row).unwrap().width();
        }
    }
    let data = data.values();
    data.iter().copied().fold(0.0, f64::max) * data.len() as f64 / data.iter().sum::<f64>()
}

#[test]
fn members_that_join_in_turn_get_equal_parts_of_the_data() {
    for (members, ranges, replicas) in [
        (6, 24, 2),
        (5, 1, 2),
        (7, 4, 3),
        (9, 2, 2),
        (20, 12, 3),
        (4, 200, 2),
    ] {
        let cluster = TestCluster::new(1, ranges)
            .ranges(1, 400)
            .replicas(replicas);
        let mut cluster = (0..ranges).fold(cluster, |it, at| it.load(at, 1e5));
        for member in 1..members {
            cluster = plans(cluster.join(&format!("m{member}"), ""), 1);
        }
        let fullest = fullest(&settle(cluster));
        assert!(fullest <= 1.3, "{members} members: {fullest}");
    }
}

#[test]
fn followers_are_balanced_without_loads() {
    let policy = AutoShard::default();
    let cluster = TestCluster::new(2, 24).replicas(2).check(&policy);
    let cluster = cluster.join("c", "").join("d", "").check(&policy);
    assert!(cluster.counts().values().all(|it| (11..=13).contains(it)));
    assert_eq!(cluster.owner_moves(), 0);
    assert!(cluster.check(&policy).plan().is_empty());
}

#[test]
fn followers_settle_beside_a_partition_whose_pinned_member_drains() {
    let policy = AutoShard::default();
    let mut cluster = TestCluster::vacant(4, 14).replicas(3).zones(&["x", "y"]);
    for (name, capacity) in [("a", 15), ("b", 2), ("c", 15), ("d", 2)] {
        cluster = cluster.with_member(name, |it| it.capacity[0] = capacity);
    }
    let cluster = cluster
        .pin(13, "b")
        .check(&policy)
        .drain("b")
        .check(&policy);
    let cluster = cluster.join("new 3", "w").check(&policy);
    assert_eq!(cluster.check(&policy).moves(), 0);
}

#[test]
fn a_new_owner_keeps_its_followers_until_a_later_plan() {
    let policy = AutoShard::default();
    let cluster = TestCluster::vacant(2, 24).replicas(2).advance_millis(1);
    let cluster = cluster
        .check(&policy)
        .join("c", "")
        .advance_millis(9_999)
        .check(&policy);
    assert!(cluster.plan().is_empty() && cluster.plan().again_ms.is_some());
    assert!(cluster.advance_millis(1).check(&policy).moves() > 0);
}

#[test]
fn only_a_load_in_each_of_the_last_reports_changes_partitions() {
    let acts = |configuration: &str, earlier: &[f64]| {
        let input = spot(even(4, 4, 99), KEY, 1e3).input();
        let details = Vec::from_iter(input.specs().rows().map(|row| {
            let mut details = input.partition_details(row).clone();
            details.earlier_loads = Some(if row.0 == 0 {
                earlier.to_vec()
            } else {
                vec![1e3; 5]
            });
            details
        }));
        let mut policy = AutoShard::default();
        policy.configure(configuration.as_bytes())?;
        policy
            .plan(&input.with_details(&[], &details))
            .map(|it| !it.is_empty())
    };
    assert_eq!(acts("", &[2e3, 2e3, 2e3, 2e3, 1e3]), Ok(true));
    assert_eq!(acts("", &[2e3, 2e3, 2e3, 1e3, 2e3]), Ok(false));
    assert_eq!(acts("", &[2e3; 3]), Ok(false));
    assert_eq!(acts(r#"{"reports":1}"#, &[1e3; 5]), Ok(true));
    assert_eq!(acts(r#"{"reports":6}"#, &[2e3; 5]), Ok(true));
    for invalid in [r#"{"reports":0}"#, r#"{"reports":7}"#] {
        assert!(acts(invalid, &[]).is_err());
    }
}

#[test]
fn a_partition_that_is_split_gets_its_missing_replica_in_a_later_plan() {
    // The only place for the second replica is the one that `b` frees in the same plan.
    let cluster = TestCluster::new(3, 6)
        .ranges(1, 8)
        .with_partition(0, |it| it.copies = 2)
        .allow(0, &["a", "b"])
        .with_member("b", |it| it.capacity[0] = 2)
        .load(1, 2500.0)
        .load(4, 2500.0)
        .key_load(7, 5e3);
    let cluster = plans(cluster, 1);
    assert_eq!(
        (cluster.plan().splits().len(), cluster.counts()["b"]),
        (1, 1)
    );
    let cluster = plans(cluster, 1);
    assert_eq!(
        cluster.members_of(cluster.partition_at(7).unwrap()).len(),
        2
    );
}

#[test]
fn partitions_do_not_merge_across_a_gap_in_the_input() {
    let merges = |input: &Input| AutoShard::default().plan(input).unwrap().merges().len();
    let input = even(1, 40, 99).input();
    assert!(merges(&input) > 0);
    let shortened = Vec::from_iter(input.specs().rows().map(|row| {
        let mut details = input.partition_details(row).clone();
        details.range.as_mut().unwrap().last -= 1;
        details
    }));
    assert_eq!(merges(&input.with_details(&[], &shortened)), 0);
}
