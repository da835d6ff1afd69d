//! Tests the policy without a cluster and without WebAssembly.

use example_custom_rebalancer::FillUp;
use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_test_kernel::TestCluster;

fn policy(configuration: &str) -> FillUp {
    let mut policy = FillUp::default();
    assert_eq!(policy.configure(configuration.as_bytes()), Ok(()));
    policy
}

#[test]
fn partitions_of_a_lost_member_go_to_one_other_member() {
    let policy = policy(r#"{"at_most": 8}"#);
    let cluster = TestCluster::new(3, 12).lose("b").check(&policy);
    assert_eq!(cluster.moves(), 4);
    assert_eq!(cluster.counts(), [("a", 8), ("b", 0), ("c", 4)].into());
    assert_eq!(cluster.check(&policy).moves(), 0, "the plan is stable");
}

#[test]
fn members_are_filled_up_one_after_the_other() {
    let policy = policy(r#"{"at_most": 5}"#);
    let cluster = TestCluster::vacant(3, 7).check(&policy);
    assert_eq!(cluster.counts(), [("a", 5), ("b", 2), ("c", 0)].into());
    let cluster = TestCluster::vacant(2, 12).check(&policy);
    assert_eq!(
        cluster.counts(),
        [("a", 6), ("b", 6)].into(),
        "the limit is exceeded evenly"
    );
}

#[test]
fn a_member_is_emptied_only_if_the_others_have_room_for_all_its_replicas() {
    for (configuration, counts) in [
        (r#"{"at_most": 5}"#, [4, 4, 4]),
        (r#"{"at_most": 7}"#, [7, 5, 0]),
        ("", [12, 0, 0]),
    ] {
        let policy = policy(configuration);
        let cluster = TestCluster::new(3, 12).check(&policy);
        assert_eq!(Vec::from_iter(cluster.counts().into_values()), counts);
        assert!(cluster.check(&policy).plan().is_empty());
    }
}

#[test]
fn replicas_of_a_partition_are_in_different_zones() {
    let cluster = TestCluster::vacant(4, 6).replicas(2).zones(&["x", "y"]);
    let cluster = cluster.check(&policy(""));
    assert_eq!(
        cluster.counts(),
        [("a", 6), ("b", 6), ("c", 0), ("d", 0)].into()
    );
}

#[test]
fn an_invalid_configuration_is_rejected() {
    let refused = FillUp::default().configure(br#"{"most": 5}"#).unwrap_err();
    assert_eq!(refused.code, "bad-configuration");
}
