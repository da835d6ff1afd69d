//! The properties of consistent hashing with bounded loads.

use folkmoot_bounded_load::BoundedLoad;
use folkmoot_sdk::rebalancer::{Member, Rebalancer};
use folkmoot_test_kernel::TestCluster;

#[test]
fn no_member_exceeds_its_bound() {
    for slack in ["0.05", "0.25", "1"] {
        let mut policy = BoundedLoad::default();
        let configuration = format!("{{\"slack\": {slack}}}");
        policy.configure(configuration.as_bytes()).unwrap();
        let cluster = TestCluster::vacant(7, 1000).check(&policy);
        let bound = (1000.0 / 7.0 * (1.0 + slack.parse::<f64>().unwrap())).ceil() as usize;
        let most = cluster.counts().into_values().max().unwrap();
        assert!(most <= bound, "{most} with slack {slack}");
    }
}

/// A member with very little capacity can be the only one that is allowed to hold a partition.
#[test]
fn every_member_is_reached() {
    let capacity = |capacity| move |member: &mut Member| member.capacity[0] = capacity;
    let cluster = TestCluster::vacant(3, 9)
        .with_member("a", capacity(1))
        .with_member("b", capacity(1_000_000))
        .with_member("c", capacity(1_000_000))
        .allow(4, &["a"])
        .check(&BoundedLoad::default());
    assert_eq!(cluster.members_of(4), ["a"]);
}

#[test]
fn a_new_member_moves_little_more_than_its_share() {
    let policy = BoundedLoad::default();
    let cluster = TestCluster::vacant(9, 1000)
        .check(&policy)
        .join("new", "")
        .check(&policy);
    assert!(cluster.moves() < 250, "{}", cluster.moves());
}

#[test]
fn invalid_configurations_are_rejected() {
    for bad in ["{\"slack\": 0}", "{\"slack\": 11}", "{\"slick\": 1}", "x"] {
        let rejection = BoundedLoad::default()
            .configure(bad.as_bytes())
            .unwrap_err();
        assert_eq!(rejection.code, "bad-configuration");
    }
}
