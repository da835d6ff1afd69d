//! The interfaces `revocation`, `clock` and `outside`.

use folkmoot_core::plugin::NEEDS_FEATURE_LEVEL;
use folkmoot_core::state::View as _;
use folkmoot_host::examine;
use folkmoot_test_kernel::Completion;
use serde_json::{Value, json};

use crate::support::component;
use crate::support::host::mount;

#[test]
fn a_component_reads_the_clock_only_while_it_may() {
    let mut mount = mount("gate");
    let session = mount.open_session();
    let rejection = mount.call_rejected(session, "now", json!({}));
    assert_eq!(rejection.code, "not-granted");
    assert!(rejection.message.contains("--allow clock"), "{rejection}");
    mount.allow("clock");
    mount.set_wall_time(1_000);
    mount.advance_millis(500);
    assert_eq!(mount.call(session, "now", json!({})), 1_500);
    mount.withdraw("clock");
    let rejection = mount.call_rejected(session, "now", json!({}));
    assert_eq!(rejection.code, "not-granted");
}

#[test]
fn a_component_waits_for_a_node_outside_and_revokes_its_grant() {
    let mut mount = mount("gate");
    mount.allow("revoke");
    mount.allow("read:/fleet");
    let session = mount.open_session();
    let request = json!({"name": "a", "path": "/fleet/open"});
    let ticket = mount.call_and_wait(session, "acquire", request);
    mount.set_outside("/fleet/open", "yes");
    let Some(Completion::Reply(grant)) = mount.completion(ticket) else {
        panic!("the request is not granted");
    };
    assert_eq!(
        mount.call(session, "read", json!({"path": "/fleet/open"})),
        "yes"
    );
    assert_eq!(
        mount.call(session, "list", json!({"path": "/fleet"})),
        json!(["open"])
    );
    mount.delete_outside("/fleet/open");
    assert_eq!(
        mount.call(session, "list", json!({"path": "/fleet"})),
        json!([])
    );

    assert!(!mount.has_revoked_grant(session));
    assert_eq!(
        mount.call(session, "preempt", json!({"path": "holders/a"})),
        true
    );
    assert!(mount.has_revoked_grant(session));
    mount.call(session, "release", grant);
    assert!(!mount.has_revoked_grant(session));
}

#[test]
fn a_component_sees_each_state_of_a_member() {
    let mut mount = mount("gate");
    mount.allow("group:db");
    let session = mount.open_session();
    let events =
        |mount: &folkmoot_test_kernel::Mount| mount.node("events").map(|it| it.stat.version);
    for (set, state, available) in [
        ("suspect", "suspect", false),
        ("unhealthy", "alive", false),
        ("draining", "draining", false),
        ("gone", "gone", false),
        ("alive", "alive", true),
    ] {
        let before = events(&mount);
        mount.set_member("db", "a", set);
        assert_eq!(events(&mount), before.map(|count| count + 1), "{set}");
        mount.advance_millis(5_000);
        let members = mount.call(session, "members", json!({"group": "db"}));
        assert_eq!(members, json!([["a", state, available]]));
    }
}

#[test]
fn a_page_has_a_hundred_members() {
    let mut mount = mount("gate");
    for number in 0..101 {
        mount.set_member("db", &number.to_string(), "alive");
    }
    mount.allow("group:db");
    let session = mount.open_session();
    let members = mount.call(session, "members", json!({"group": "db"}));
    assert_eq!(members.as_array().map(Vec::len), Some(100));
}

/// The servers of earlier releases would refuse them.
#[test]
fn only_components_that_use_a_capability_need_its_feature_level() {
    let mut mount = mount("gate");
    let installed = mount.server().state().components();
    let description: Value = serde_json::from_str(&installed[0].1.description).expect("JSON");
    assert_eq!(description[NEEDS_FEATURE_LEVEL], 5);
    assert_eq!(
        description["capabilities"],
        json!(["revoke", "clock", "outside"])
    );
    for guest in xtask::standard_guests().chain(["four-eyes"]) {
        let bytes = component(guest);
        let imports = examine::imports(&bytes).expect("a component");
        let is_new = |import: &&str| import.starts_with("folkmoot:host");
        assert!(!imports.iter().any(is_new), "{guest}: {imports:?}");
    }
}
