//! The behaviour of counters, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::Mount;
use serde_json::json;

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        additions_add_up,
        the_total_is_a_node,
        reset_replies_with_the_previous_total,
        an_overflow_is_rejected_and_changes_nothing,
        bad_arguments_are_rejected,
        a_configuration_is_rejected,
    ] {
        scenario(mount());
    }
}

fn additions_add_up(mut mount: Mount) {
    let (one, other) = (mount.open_session(), mount.open_session());
    assert_eq!(mount.call(one, "read", json!({})), json!({"total": 0}));
    assert_eq!(
        mount.call(one, "add", json!({"amount": 5})),
        json!({"total": 5})
    );
    mount.discard_instance();
    assert_eq!(
        mount.call(other, "add", json!({"amount": -7})),
        json!({"total": -2})
    );
    assert_eq!(mount.call(one, "read", json!({})), json!({"total": -2}));
}

fn the_total_is_a_node(mut mount: Mount) {
    let session = mount.open_session();
    assert_eq!(mount.node("total"), None);
    mount.call(session, "add", json!({"amount": -12}));
    assert_eq!(mount.node("total").expect("a node").data, b"-12");
}

fn reset_replies_with_the_previous_total(mut mount: Mount) {
    let session = mount.open_session();
    mount.call(session, "add", json!({"amount": 9}));
    assert_eq!(mount.call(session, "reset", json!({})), json!({"total": 9}));
    assert_eq!(mount.call(session, "read", json!({})), json!({"total": 0}));
}

fn an_overflow_is_rejected_and_changes_nothing(mut mount: Mount) {
    let session = mount.open_session();
    mount.call(session, "add", json!({"amount": i64::MAX}));
    let rejection = mount.call_rejected(session, "add", json!({"amount": 1}));
    assert_eq!(rejection.code, "overflow");
    assert_eq!(
        mount.call(session, "read", json!({})),
        json!({"total": i64::MAX})
    );
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    for (operation, arguments) in [
        ("add", json!({})),
        ("add", json!({"amount": "5"})),
        ("add", json!({"amount": 1.5})),
        ("add", json!({"amount": 1, "by": 2})),
        ("add", json!([1])),
        ("read", json!({"amount": 1})),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, Rejection::BAD_ARGUMENTS);
    }
    let rejection = mount.call_rejected(session, "double", json!({}));
    assert_eq!(rejection.code, Rejection::UNKNOWN_OPERATION);
    assert_eq!(mount.node("total"), None);
}

fn a_configuration_is_rejected(mut mount: Mount) {
    let rejection = mount.configure(b"{}").expect_err("it accepts none");
    assert_eq!(rejection.code, "bad-configuration");
    let session = mount.open_session();
    assert_eq!(mount.call(session, "read", json!({})), json!({"total": 0}));
}
