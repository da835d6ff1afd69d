//! The behaviour of latches, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::json;

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        an_open_latch_holds_nobody_back,
        the_last_count_releases_all,
        a_latch_opens_at_once,
        closing_a_closed_latch_changes_nothing,
        a_client_waits_for_the_latch_that_it_found,
        a_wait_ends_at_its_deadline_or_with_its_session,
        many_clients_are_released_in_steps,
        late_and_lost_events_hold_nobody_back,
        an_open_latch_leaves_no_nodes,
        bad_arguments_are_rejected,
    ] {
        scenario(mount());
    }
}

fn an_open_latch_holds_nobody_back(mut mount: Mount) {
    let session = mount.open_session();
    assert_eq!(
        mount.call(session, "wait", json!({"name": "go"})),
        json!({})
    );
    assert_eq!(call(&mut mount, session, "count_down"), 0);
    assert_eq!(call(&mut mount, session, "open"), 0);
}

fn the_last_count_releases_all(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let closed = mount.call(one, "close", json!({"name": "go", "count": 3}));
    assert_eq!(closed, json!({"count": 3}));
    let tickets = [wait(&mut mount, one), wait(&mut mount, two)];
    for count in [2, 1] {
        assert_eq!(call(&mut mount, one, "count_down"), count);
        assert!(tickets.iter().all(|ticket| mount.waits(*ticket)));
    }
    // The last one releases them in its own transaction.
    mount.hold_events();
    assert_eq!(call(&mut mount, two, "count_down"), 0);
    assert!(tickets.iter().all(|ticket| released(&mount, *ticket)));
}

fn a_latch_opens_at_once(mut mount: Mount) {
    let session = mount.open_session();
    mount.call(session, "close", json!({"name": "go", "count": 3}));
    let ticket = wait(&mut mount, session);
    call(&mut mount, session, "open");
    assert!(released(&mount, ticket));
}

fn closing_a_closed_latch_changes_nothing(mut mount: Mount) {
    let session = mount.open_session();
    mount.call(session, "close", json!({"name": "go", "count": 2}));
    call(&mut mount, session, "count_down");
    let closed = mount.call(session, "close", json!({"name": "go", "count": 5}));
    assert_eq!(closed, json!({"count": 1}));
}

fn a_client_waits_for_the_latch_that_it_found(mut mount: Mount) {
    let session = mount.open_session();
    call(&mut mount, session, "close");
    let old: Vec<_> = (0..60).map(|_| wait(&mut mount, session)).collect();
    mount.hold_events();
    call(&mut mount, session, "open");
    // Some are not released yet when the latch is closed again.
    call(&mut mount, session, "close");
    let new = wait(&mut mount, session);
    mount.deliver_events();
    mount.advance_millis(10);
    assert!(old.iter().all(|ticket| released(&mount, *ticket)));
    assert!(mount.waits(new));
    call(&mut mount, session, "open");
    assert!(released(&mount, new));
}

fn a_wait_ends_at_its_deadline_or_with_its_session(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    call(&mut mount, one, "close");
    let rejection = mount.call_rejected(two, "wait", json!({"name": "go", "wait_ms": 0}));
    assert_eq!(rejection.code, "closed");
    let ticket = mount.call_and_wait(two, "wait", json!({"name": "go", "wait_ms": 500}));
    wait(&mut mount, two);
    mount.advance_millis(500);
    let ended = Completion::Ended(WaitEndCause::Deadline);
    assert_eq!(mount.completion(ticket), Some(ended));
    mount.close_session(two);
    assert_eq!(mount.children("queue"), Vec::<String>::new());
}

fn many_clients_are_released_in_steps(mut mount: Mount) {
    let session = mount.open_session();
    call(&mut mount, session, "close");
    let tickets: Vec<_> = (0..500).map(|_| wait(&mut mount, session)).collect();
    call(&mut mount, session, "open");
    mount.advance_millis(100);
    assert!(tickets.iter().all(|ticket| released(&mount, *ticket)));
}

fn late_and_lost_events_hold_nobody_back(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    call(&mut mount, one, "close");
    let tickets: Vec<_> = (0..120).map(|_| wait(&mut mount, one)).collect();
    mount.hold_events();
    call(&mut mount, two, "open");
    mount.advance_millis(1_000);
    mount.lose_events();
    mount.discard_instance();
    mount.deliver_events();
    mount.advance_millis(100);
    assert!(tickets.iter().all(|ticket| released(&mount, *ticket)));
}

fn an_open_latch_leaves_no_nodes(mut mount: Mount) {
    let session = mount.open_session();
    call(&mut mount, session, "close");
    wait(&mut mount, session);
    call(&mut mount, session, "open");
    for parent in ["latches", "queue"] {
        assert_eq!(mount.children(parent), Vec::<String>::new(), "{parent}");
    }
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    for (operation, arguments, code) in [
        ("close", json!({"name": "a", "count": 0}), "bad-arguments"),
        ("open", json!({"name": "a", "count": 1}), "bad-arguments"),
        ("wait", json!({"name": "a//b"}), "bad-name"),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code);
    }
}

/// Calls an operation that replies with the count.
#[track_caller]
fn call(mount: &mut Mount, session: SessionId, operation: &str) -> u64 {
    let reply = mount.call(session, operation, json!({"name": "go"}));
    reply["count"].as_u64().unwrap_or(u64::MAX)
}

fn wait(mount: &mut Mount, session: SessionId) -> Ticket {
    mount.call_and_wait(session, "wait", json!({"name": "go"}))
}

fn released(mount: &Mount, ticket: Ticket) -> bool {
    mount.completion(ticket) == Some(Completion::Reply(json!({})))
}
