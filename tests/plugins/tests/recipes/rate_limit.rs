//! The behaviour of rate limits, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        a_full_bucket_permits_a_burst,
        permits_arrive_in_time_and_in_order,
        a_large_request_is_not_overtaken,
        a_try_is_rejected_with_the_time_to_wait,
        a_wait_that_is_too_short_is_rejected_immediately,
        a_client_that_gives_up_takes_no_permits,
        names_have_their_own_limits,
        a_higher_limit_applies_to_those_who_wait,
        many_clients_are_served_in_steps,
        lost_events_stop_nobody,
        full_buckets_are_removed,
        bad_arguments_are_rejected,
    ] {
        let mut mount = mount();
        configure(&mut mount, json!({"permits": 2, "per_ms": 100, "burst": 4}));
        scenario(mount);
    }
}

fn a_full_bucket_permits_a_burst(mut mount: Mount) {
    let session = mount.open_session();
    for left in [3, 2, 1, 0] {
        assert_eq!(take(&mut mount, session), left);
    }
    let ticket = wait(&mut mount, session, 1);
    mount.advance_millis(49);
    assert!(mount.waits(ticket));
    mount.advance_millis(1);
    assert!(granted(&mount, ticket));
}

fn permits_arrive_in_time_and_in_order(mut mount: Mount) {
    let session = mount.open_session();
    empty(&mut mount, session);
    let tickets: Vec<_> = (0..20).map(|_| wait(&mut mount, session, 1)).collect();
    for ticket in tickets {
        mount.advance_millis(49);
        assert!(mount.waits(ticket));
        mount.advance_millis(1);
        assert!(granted(&mount, ticket));
    }
}

fn a_large_request_is_not_overtaken(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    empty(&mut mount, one);
    let large = wait(&mut mount, one, 4);
    mount.advance_millis(150);
    let small = wait(&mut mount, two, 1);
    let rejection = try_take(&mut mount, two);
    assert_eq!(rejection.code, "limited");
    mount.advance_millis(50);
    assert!(granted(&mount, large) && mount.waits(small));
    mount.advance_millis(50);
    assert!(granted(&mount, small));
}

fn a_try_is_rejected_with_the_time_to_wait(mut mount: Mount) {
    let session = mount.open_session();
    empty(&mut mount, session);
    mount.advance_millis(20);
    let rejection = try_take(&mut mount, session);
    assert_eq!(rejection.code, "limited");
    let time = ("retry_after_ms".to_owned(), "30".to_owned());
    assert_eq!(rejection.details, [time]);
    mount.advance_millis(30);
    assert_eq!(take(&mut mount, session), 0);
}

fn a_wait_that_is_too_short_is_rejected_immediately(mut mount: Mount) {
    let session = mount.open_session();
    empty(&mut mount, session);
    let arguments = |wait_ms| json!({"name": "api", "permits": 2, "wait_ms": wait_ms});
    let rejection = mount.call_rejected(session, "take", arguments(100));
    assert_eq!(rejection.code, "limited");
    let ticket = mount.call_and_wait(session, "take", arguments(101));
    mount.advance_millis(100);
    assert!(granted(&mount, ticket));
}

fn a_client_that_gives_up_takes_no_permits(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    empty(&mut mount, one);
    let cancelled = wait(&mut mount, one, 4);
    wait(&mut mount, one, 4);
    let ticket = wait(&mut mount, two, 1);
    mount.hold_events();
    assert!(mount.cancel_wait(cancelled));
    mount.close_session(one);
    mount.advance_millis(50);
    mount.discard_instance();
    mount.deliver_events();
    assert!(granted(&mount, ticket));
}

fn names_have_their_own_limits(mut mount: Mount) {
    configure(
        &mut mount,
        json!({"permits": 1, "by_name": {"api": {"permits": 5, "per_ms": 1}}}),
    );
    let session = mount.open_session();
    assert_eq!(take(&mut mount, session), 4);
    let other = mount.call(session, "take", json!({"name": "other"}));
    assert_eq!(other, json!({"left": 0}));
}

fn a_higher_limit_applies_to_those_who_wait(mut mount: Mount) {
    let session = mount.open_session();
    empty(&mut mount, session);
    let ticket = wait(&mut mount, session, 4);
    configure(
        &mut mount,
        json!({"permits": 40, "per_ms": 100, "burst": 2}),
    );
    // The bucket has become smaller than the request, which gets all that it can contain.
    mount.advance_millis(10);
    assert!(granted(&mount, ticket));
}

fn many_clients_are_served_in_steps(mut mount: Mount) {
    configure(&mut mount, json!({"permits": 200, "per_ms": 100}));
    let session = mount.open_session();
    mount.call(session, "take", json!({"name": "api", "permits": 200}));
    let tickets: Vec<_> = (0..200).map(|_| wait(&mut mount, session, 1)).collect();
    mount.hold_events();
    mount.advance_millis(100);
    mount.deliver_events();
    mount.advance_millis(100);
    assert!(tickets.iter().all(|ticket| granted(&mount, *ticket)));
}

fn lost_events_stop_nobody(mut mount: Mount) {
    let session = mount.open_session();
    empty(&mut mount, session);
    let tickets = [wait(&mut mount, session, 1), wait(&mut mount, session, 1)];
    mount.hold_events();
    mount.advance_millis(60);
    mount.lose_events();
    mount.deliver_events();
    mount.advance_millis(100);
    assert!(tickets.iter().all(|ticket| granted(&mount, *ticket)));
}

fn full_buckets_are_removed(mut mount: Mount) {
    let session = mount.open_session();
    for number in 0..500 {
        let name = format!("client-{number}");
        mount.call(session, "take", json!({"name": name}));
    }
    mount.advance_millis(59_990);
    assert_eq!(mount.children("buckets").len(), 500);
    take(&mut mount, session);
    mount.advance_millis(20);
    assert_eq!(mount.children("buckets"), ["api"]);
    mount.advance_millis(60_000);
    assert_eq!(mount.children("buckets"), Vec::<String>::new());
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    for (arguments, code) in [
        (json!({"name": "a", "permits": 0}), "bad-arguments"),
        (json!({"name": "a", "permits": 5}), "too-many"),
        (json!({"name": "a//b"}), "bad-name"),
    ] {
        let rejection = mount.call_rejected(session, "take", arguments);
        assert_eq!(rejection.code, code);
    }
    for configuration in [
        json!({"permits": 0}),
        json!({"per_ms": 0}),
        json!({"burst": 0}),
        json!({"permits": 1_000_000_001}),
        json!({"rate": 5}),
        json!({"by_name": {"a": {"permits": 0, "per_ms": 1}}}),
    ] {
        let rejection = mount.configure(configuration.to_string().as_bytes());
        assert_eq!(
            rejection.expect_err("it is invalid").code,
            "bad-configuration"
        );
    }
}

fn configure(mount: &mut Mount, configuration: Value) {
    mount
        .configure(configuration.to_string().as_bytes())
        .expect("a valid configuration");
}

fn empty(mount: &mut Mount, session: SessionId) {
    mount.call(session, "take", json!({"name": "api", "permits": 4}));
}

#[track_caller]
fn take(mount: &mut Mount, session: SessionId) -> u64 {
    let reply = mount.call(session, "take", json!({"name": "api"}));
    reply["left"].as_u64().unwrap_or(u64::MAX)
}

fn try_take(mount: &mut Mount, session: SessionId) -> Rejection {
    mount.call_rejected(session, "take", json!({"name": "api", "wait_ms": 0}))
}

fn wait(mount: &mut Mount, session: SessionId, permits: u64) -> Ticket {
    mount.call_and_wait(session, "take", json!({"name": "api", "permits": permits}))
}

fn granted(mount: &Mount, ticket: Ticket) -> bool {
    matches!(mount.completion(ticket), Some(Completion::Reply(_)))
}
