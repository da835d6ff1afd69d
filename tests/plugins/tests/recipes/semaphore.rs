//! The behaviour of semaphores, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        permits_are_granted_until_none_is_left,
        several_permits_are_granted_at_once_or_not_at_all,
        a_small_request_does_not_overtake_a_large_one,
        a_session_can_have_several_grants,
        permits_return_with_their_session,
        a_grant_is_a_node_of_its_holder,
        a_request_that_cannot_wait_is_rejected,
        a_request_for_more_permits_than_exist_is_rejected,
        new_permits_are_granted_to_those_who_wait,
        new_permits_belong_to_those_who_wait_first,
        a_waiting_request_is_rejected_if_too_few_permits_are_left,
        names_can_have_their_own_number_of_permits,
        many_grants_take_several_transactions,
        bad_arguments_and_configurations_are_rejected,
    ] {
        scenario(mount());
    }
}

fn permits_are_granted_until_none_is_left(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 2}));
    let sessions = open(&mut mount, 4);
    let first = acquire(&mut mount, sessions[0], 1);
    acquire(&mut mount, sessions[1], 1);
    let (third, fourth) = (
        wait(&mut mount, sessions[2], 1),
        wait(&mut mount, sessions[3], 1),
    );
    mount.call(sessions[0], "release", first);
    granted(&mount, third);
    assert!(mount.waits(fourth));
    assert_eq!(mount.children("holders").len(), 2);
}

fn several_permits_are_granted_at_once_or_not_at_all(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 12}));
    let sessions = open(&mut mount, 3);
    let ten = acquire(&mut mount, sessions[0], 10);
    let one = acquire(&mut mount, sessions[1], 1);
    let two = wait(&mut mount, sessions[2], 2);
    mount.call(sessions[1], "release", one);
    let two = granted(&mount, two);
    let all = wait(&mut mount, sessions[1], 12);
    mount.call(sessions[0], "release", ten);
    assert!(mount.waits(all));
    mount.call(sessions[2], "release", two);
    granted(&mount, all);
}

fn a_small_request_does_not_overtake_a_large_one(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 3}));
    let sessions = open(&mut mount, 3);
    let two = acquire(&mut mount, sessions[0], 2);
    let large = wait(&mut mount, sessions[1], 3);
    // One permit is free.
    let small = wait(&mut mount, sessions[2], 1);
    mount.call(sessions[0], "release", two);
    let large = granted(&mount, large);
    assert!(mount.waits(small));
    mount.call(sessions[1], "release", large);
    granted(&mount, small);
}

fn a_session_can_have_several_grants(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 2}));
    let sessions = open(&mut mount, 2);
    let first = acquire(&mut mount, sessions[0], 1);
    let second = acquire(&mut mount, sessions[0], 1);
    assert_ne!(first["guard"], second["guard"]);
    let waiting = wait(&mut mount, sessions[1], 1);
    mount.call(sessions[0], "release", first.clone());
    granted(&mount, waiting);
    let again = mount.call_rejected(sessions[0], "release", first);
    assert_eq!(again.code, "not-holder");
    let other = mount.call_rejected(sessions[1], "release", second);
    assert_eq!(other.code, "not-holder");
}

fn permits_return_with_their_session(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 5}));
    let sessions = open(&mut mount, 3);
    acquire(&mut mount, sessions[0], 3);
    acquire(&mut mount, sessions[0], 2);
    let waiting = [1, 2].map(|place| wait(&mut mount, sessions[place], 2));
    mount.close_session(sessions[0]);
    for ticket in waiting {
        granted(&mount, ticket);
    }
}

fn a_grant_is_a_node_of_its_holder(mut mount: Mount) {
    let session = mount.open_session();
    let grant = acquire(&mut mount, session, 1);
    let guard = grant["guard"].as_str().expect("a path");
    let node = mount.node(guard).expect("the holder's node");
    assert_eq!(json!(node.stat.czxid), grant["token"]);
    assert_eq!(node.stat.owner, Some(session));
    mount.call(session, "release", grant);
    assert_eq!(mount.children("holders"), Vec::<String>::new());
}

fn a_request_that_cannot_wait_is_rejected(mut mount: Mount) {
    let sessions = open(&mut mount, 2);
    let attempt = json!({"name": "pool", "wait_ms": 0});
    let grant = mount.call(sessions[0], "acquire", attempt.clone());
    let rejection = mount.call_rejected(sessions[1], "acquire", attempt.clone());
    assert_eq!(rejection.code, "held");
    mount.call(sessions[0], "release", grant);
    mount.call(sessions[1], "acquire", attempt);
}

fn a_request_for_more_permits_than_exist_is_rejected(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 3}));
    let session = mount.open_session();
    let arguments = json!({"name": "pool", "permits": 4});
    let rejection = mount.call_rejected(session, "acquire", arguments);
    assert_eq!(rejection.code, "too-many-permits");
    let details = [("permits".to_owned(), "3".to_owned())];
    assert_eq!(rejection.details, details);
}

fn new_permits_are_granted_to_those_who_wait(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 3}));
    let sessions = open(&mut mount, 4);
    acquire(&mut mount, sessions[0], 3);
    let waiting = [1, 2, 3].map(|place| wait(&mut mount, sessions[place], 1));
    configure(&mut mount, json!({"permits": 5}));
    granted(&mount, waiting[0]);
    granted(&mount, waiting[1]);
    assert!(mount.waits(waiting[2]));
}

fn new_permits_belong_to_those_who_wait_first(mut mount: Mount) {
    let sessions = open(&mut mount, 3);
    acquire(&mut mount, sessions[0], 1);
    let first = wait(&mut mount, sessions[1], 1);
    // The plugin has not handled the change when the next request arrives.
    mount.hold_events();
    configure(&mut mount, json!({"permits": 2}));
    let second = wait(&mut mount, sessions[2], 1);
    granted(&mount, first);
    assert!(mount.waits(second));
}

fn a_waiting_request_is_rejected_if_too_few_permits_are_left(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 3}));
    let sessions = open(&mut mount, 3);
    let holder = acquire(&mut mount, sessions[0], 3);
    let large = wait(&mut mount, sessions[1], 3);
    let small = wait(&mut mount, sessions[2], 2);
    configure(&mut mount, json!({"permits": 2}));
    mount.call(sessions[0], "release", holder);
    match mount.completion(large) {
        Some(Completion::Rejected(rejection)) => assert_eq!(rejection.code, "too-many-permits"),
        other => panic!("the request should be rejected, but is {other:?}"),
    }
    granted(&mount, small);
}

fn names_can_have_their_own_number_of_permits(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 2, "by_name": {"pool": 3}}));
    let session = mount.open_session();
    acquire(&mut mount, session, 3);
    let other = json!({"name": "other", "permits": 3});
    let rejection = mount.call_rejected(session, "acquire", other);
    assert_eq!(rejection.code, "too-many-permits");
    // They are different semaphores, although their names have a common prefix.
    for name in ["poo", "pool!", "pool2"] {
        mount.call(session, "acquire", json!({"name": name, "permits": 2}));
    }
}

fn many_grants_take_several_transactions(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 1000}));
    let sessions = open(&mut mount, 2);
    let twenty = acquire(&mut mount, sessions[0], 20);
    for _ in 0..980 {
        acquire(&mut mount, sessions[0], 1);
    }
    let waiting: Vec<_> = (0..20).map(|_| wait(&mut mount, sessions[1], 1)).collect();
    mount.call(sessions[0], "release", twenty);
    // Each grant lists all holders, and a call must not take too long.
    assert!(mount.waits(waiting[19]));
    mount.advance_millis(20);
    for ticket in waiting {
        granted(&mount, ticket);
    }
}

fn bad_arguments_and_configurations_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    for (operation, arguments, code) in [
        ("acquire", json!({}), "bad-arguments"),
        (
            "acquire",
            json!({"name": "a", "permits": 0}),
            "bad-arguments",
        ),
        ("acquire", json!({"name": "a//b"}), "bad-name"),
        ("release", json!({"guard": "a"}), "bad-arguments"),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code);
    }
    for configuration in [
        json!({"permits": 1001}),
        json!({"by_name": {"a": 1001}}),
        json!({"permit": 1}),
    ] {
        let rejected = mount.configure(configuration.to_string().as_bytes());
        assert_eq!(
            rejected.expect_err("a bad configuration").code,
            "bad-configuration"
        );
    }
}

fn configure(mount: &mut Mount, configuration: Value) {
    mount
        .configure(configuration.to_string().as_bytes())
        .expect("a valid configuration");
}

fn open(mount: &mut Mount, sessions: usize) -> Vec<SessionId> {
    (0..sessions).map(|_| mount.open_session()).collect()
}

fn acquire(mount: &mut Mount, session: SessionId, permits: u32) -> Value {
    let arguments = json!({"name": "pool", "permits": permits});
    mount.call(session, "acquire", arguments)
}

fn wait(mount: &mut Mount, session: SessionId, permits: u32) -> Ticket {
    let arguments = json!({"name": "pool", "permits": permits});
    mount.call_and_wait(session, "acquire", arguments)
}

#[track_caller]
fn granted(mount: &Mount, ticket: Ticket) -> Value {
    match mount.completion(ticket) {
        Some(Completion::Reply(grant)) => grant,
        other => panic!("the permits should be granted, but the wait is {other:?}"),
    }
}
