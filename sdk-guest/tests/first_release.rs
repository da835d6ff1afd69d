//! Code with the names of the first release.

#![allow(deprecated, reason = "the former names are the subject")]

use folkmoot_sdk::prelude::*;
use folkmoot_sdk::rebalancer::{Draft, MemberRow, PartitionRow, Role};
use folkmoot_test_kernel::TestCluster;

#[test]
fn the_former_name_of_a_tree_error_is_a_pattern() {
    let is_former = |error| matches!(error, TreeError::OwnerNotOpen);
    assert!(is_former(TreeError::OwnerSessionClosed));
    assert!(!is_former(TreeError::NoNode));
}

#[test]
fn the_leader_of_a_partition_is_its_owner() {
    assert!(matches!(Role::Leader, Role::Owner));
    let cluster = TestCluster::new(2, 1).copies(2);
    assert_eq!(
        (cluster.leaders(), cluster.leader_moves()),
        (cluster.owners(), 0)
    );
    let (input, partition, other) = (cluster.input(), PartitionRow(0), MemberRow(1));
    assert_eq!(input.partition(partition).leader(), Some(MemberRow(0)));
    let mut draft = Draft::keep(&input);
    draft.place(partition, other);
    assert_eq!(
        draft.can_lead(partition, other),
        draft.can_own(partition, other)
    );
    draft.lead(partition, other);
    draft.settle_leader(partition);
    assert_eq!(draft.leader_of(partition), Some(other));
}
