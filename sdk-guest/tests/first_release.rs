//! Code with the names of the first release.

#![allow(deprecated, reason = "the former names are the subject")]

use folkmoot_sdk::prelude::*;

#[test]
fn the_former_name_of_a_tree_error_is_a_pattern() {
    let is_former = |error| matches!(error, TreeError::OwnerNotOpen);
    assert!(is_former(TreeError::OwnerSessionClosed));
    assert!(!is_former(TreeError::NoNode));
}
