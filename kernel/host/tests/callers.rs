//! The package `folkmoot:access`.

use folkmoot_core::plugin::NEEDS_FEATURE_LEVEL;
use folkmoot_core::state::View as _;
use folkmoot_host::{Manifest, World};
use serde_json::{Value, json};

use crate::support::component;
use crate::support::host::mount;

#[test]
fn a_component_sees_identities_and_roles() {
    let mut mount = mount("four-eyes");
    let shared = mount.open_session();
    assert_eq!(mount.call(shared, "propose", json!({})), "client");
    let rejection = mount.call_rejected(shared, "approve", json!({}));
    assert_eq!(rejection.code, "no-approver");
    let ann = mount.open_session_as("pay/ann", &["approver"]);
    assert_eq!(mount.call(ann, "approve", json!({})), "client");
    assert_eq!(mount.call(ann, "propose", json!({})), "pay/ann");
}

#[test]
fn only_the_imports_decide_on_the_feature_level() {
    for (name, level) in [("four-eyes", json!(2)), ("counter", Value::Null)] {
        let mut mount = mount(name);
        let installed = mount.server().state().components();
        let description: Value = serde_json::from_str(&installed[0].1.description).expect("JSON");
        assert_eq!(description[NEEDS_FEATURE_LEVEL], level, "{name}");
    }
    let claim = r#"{"name": "a", "version": "1", "needs_feature_level": 9}"#;
    let manifest = Manifest::parse(World::Rebalancer, claim).expect("a description");
    assert!(!manifest.json.contains(NEEDS_FEATURE_LEVEL));
}

/// The servers of earlier releases would refuse them.
#[test]
fn components_that_do_not_use_the_package_do_not_import_it() {
    let package = b"folkmoot:access";
    let names = |name| {
        component(name)
            .windows(package.len())
            .any(|at| at == package)
    };
    assert!(names("four-eyes"));
    for guest in xtask::standard_guests() {
        assert!(!names(guest), "{guest}");
    }
}
