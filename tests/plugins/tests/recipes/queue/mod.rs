//! The behaviour of queues, natively and in WebAssembly.

mod redelivery;

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        items_are_delivered_in_order,
        a_higher_priority_is_delivered_first,
        a_waiting_worker_gets_an_item_in_the_transaction_of_its_put,
        waiting_workers_share_the_items_of_one_request,
        a_try_of_an_empty_queue_returns_nothing,
        a_worker_takes_several_items,
        a_delayed_item_arrives_in_time,
        redelivery::an_item_is_delivered_again_after_its_timeout,
        redelivery::an_item_is_delivered_again_after_its_session,
        redelivery::a_late_worker_cannot_acknowledge_the_next_delivery,
        redelivery::a_worker_acknowledges_an_item_and_takes_the_next_one,
        redelivery::an_extended_delivery_lasts_longer,
        redelivery::extensions_do_not_delay_other_deliveries,
        redelivery::a_released_item_keeps_its_place,
        redelivery::a_released_item_can_be_delayed,
        redelivery::an_item_that_always_fails_becomes_a_dead_letter,
        redelivery::backoff_spreads_the_attempts_over_minutes,
        redelivery::backoff_follows_timeouts_and_sessions,
        redelivery::a_worker_can_overrule_the_backoff_of_the_mount,
        the_length_counts_the_items_of_one_queue,
        many_items_are_counted_in_steps,
        a_full_queue_rejects_items,
        a_waiting_worker_that_gives_up_loses_no_item,
        late_events_lose_no_item,
        lost_events_lose_no_item,
        many_deliveries_end_in_steps,
        a_new_delivery_does_not_stop_such_steps,
        many_waiting_workers_are_served_in_steps,
        the_largest_items_are_delivered,
        acknowledging_leaves_no_nodes,
        acknowledging_ends_an_extension,
        an_item_can_be_acknowledged_by_a_deletion,
        the_instance_keeps_no_state,
        bad_arguments_are_rejected,
    ] {
        scenario(mount());
    }
}

fn items_are_delivered_in_order(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!([1, "two"]));
    let precise = json!({"three": [0.1, u64::MAX, null]});
    put(&mut mount, session, json!([precise]));
    for item in [json!(1), json!("two"), precise] {
        let delivery = take(&mut mount, session);
        assert_delivers(&delivery, item, 1);
        ack(&mut mount, session, &delivery);
    }
}

fn a_higher_priority_is_delivered_first(mut mount: Mount) {
    let session = mount.open_session();
    for (item, priority) in [("a", 0), ("b", 0), ("c", 9), ("d", 10), ("e", 10)] {
        let arguments = json!({"name": "mail", "items": [item], "priority": priority});
        mount.call(session, "put", arguments);
    }
    for item in ["d", "e", "c", "a", "b"] {
        assert_eq!(take(&mut mount, session)["item"], item);
    }
}

fn a_waiting_worker_gets_an_item_in_the_transaction_of_its_put(mut mount: Mount) {
    let [one, two, producer] = [0; 3].map(|_| mount.open_session());
    let (first, second) = (wait(&mut mount, one), wait(&mut mount, two));
    mount.hold_events();
    put(&mut mount, producer, json!(["a"]));
    assert_eq!(delivered(&mount, first)["item"], "a");
    assert!(mount.waits(second));
    put(&mut mount, producer, json!(["b"]));
    assert_eq!(delivered(&mount, second)["item"], "b");
    assert_eq!(mount.children("queue"), Vec::<String>::new());
}

fn waiting_workers_share_the_items_of_one_request(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let arguments = json!({"name": "mail", "max": 10});
    let first = mount.call_and_wait(one, "take", arguments);
    let second = wait(&mut mount, two);
    put(&mut mount, one, json!(["a", "b", "c"]));
    assert_eq!(delivered(&mount, first)["item"], "a");
    assert_eq!(delivered(&mount, second)["item"], "b");
    assert_eq!(take(&mut mount, two)["item"], "c");
}

fn a_try_of_an_empty_queue_returns_nothing(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    assert_eq!(try_take(&mut mount, one), Vec::<Value>::new());
    // Somebody who waits comes first.
    let ticket = wait(&mut mount, two);
    assert_eq!(try_take(&mut mount, one), Vec::<Value>::new());
    assert!(mount.waits(ticket));
}

fn a_worker_takes_several_items(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a", "b", "c", "d"]));
    let deliveries = mount.call(session, "take", json!({"name": "mail", "max": 3}));
    let deliveries = deliveries["deliveries"].as_array().expect("a list");
    let items: Vec<_> = deliveries.iter().map(|taken| &taken["item"]).collect();
    assert_eq!(items, ["a", "b", "c"]);
    for delivery in deliveries {
        ack(&mut mount, session, delivery);
    }
    assert_eq!(take(&mut mount, session)["item"], "d");
}

fn a_delayed_item_arrives_in_time(mut mount: Mount) {
    let session = mount.open_session();
    for (item, delay_ms) in [("late", 2_000), ("soon", 500)] {
        let arguments = json!({"name": "mail", "items": [item], "delay_ms": delay_ms});
        mount.call(session, "put", arguments);
    }
    let ticket = wait(&mut mount, session);
    mount.advance_millis(499);
    assert!(mount.waits(ticket));
    mount.advance_millis(3);
    let delivery = delivered(&mount, ticket);
    assert_delivers(&delivery, "soon", 1);
    assert_eq!(try_take(&mut mount, session), Vec::<Value>::new());
    mount.advance_millis(1_500);
    assert_eq!(take(&mut mount, session)["item"], "late");
}

fn the_length_counts_the_items_of_one_queue(mut mount: Mount) {
    configure(&mut mount, br#"{"deliveries_max": 1}"#);
    let session = mount.open_session();
    for name in ["mail2", "mail", "mail/\"eu\""] {
        let named = json!({"name": name});
        mount.call(session, "put", json!({"name": name, "items": vec![0; 7]}));
        mount.call(
            session,
            "put",
            json!({"name": name, "items": [1, 2, 3], "delay_ms": 500}),
        );
        mount.call(session, "take", json!({"name": name, "max": 2}));
        let delivery = only(mount.call(session, "take", named.clone()));
        mount.call(session, "release", receipt_of(&delivery));
        let length = json!({"ready": 4, "delayed": 3, "taken": 2, "dead": 1});
        assert_eq!(mount.call(session, "length", named), length);
    }
}

fn many_items_are_counted_in_steps(mut mount: Mount) {
    configure(&mut mount, br#"{"backoff": true}"#);
    let (one, two) = (mount.open_session(), mount.open_session());
    for _ in 0..11 {
        put(&mut mount, one, json!(vec![0; 50]));
    }
    take(&mut mount, two);
    assert_eq!(take_all(&mut mount, one), 549);
    mount.close_session(one);
    mount.advance_millis(100);
    let ticket = mount.call_and_wait(two, "length", json!({"name": "mail"}));
    mount.advance_millis(10);
    let length = json!({"ready": 0, "delayed": 549, "taken": 1, "dead": 0});
    assert_eq!(mount.completion(ticket), Some(Completion::Reply(length)));
}

fn a_full_queue_rejects_items(mut mount: Mount) {
    configure(&mut mount, br#"{"length_max": 3}"#);
    let session = mount.open_session();
    put(&mut mount, session, json!([1, 2]));
    let arguments = |name| json!({"name": name, "items": [3, 4]});
    let rejection = mount.call_rejected(session, "put", arguments("mail"));
    assert_eq!(rejection.code, "full");
    mount.call(session, "put", arguments("other"));
    take(&mut mount, session);
    mount.call(session, "put", arguments("mail"));
    let delayed = json!({"name": "mail", "items": [5, 6, 7], "delay_ms": 1});
    assert_eq!(mount.call_rejected(session, "put", delayed).code, "full");
}

fn a_waiting_worker_that_gives_up_loses_no_item(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let late = mount.call_and_wait(one, "take", json!({"name": "mail", "wait_ms": 500}));
    let cancelled = wait(&mut mount, one);
    let gone = wait(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.hold_events();
    mount.advance_millis(500);
    assert_eq!(
        mount.completion(late),
        Some(Completion::Ended(WaitEndCause::Deadline))
    );
    assert!(mount.cancel_wait(cancelled));
    mount.close_session(one);
    assert!(!mount.waits(gone));
    put(&mut mount, two, json!(["a"]));
    assert_eq!(delivered(&mount, ticket)["item"], "a");
    mount.deliver_events();
    assert_eq!(mount.children("queue"), Vec::<String>::new());
}

fn late_events_lose_no_item(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    put(&mut mount, one, json!(["a", "b"]));
    take_for(&mut mount, two, 100);
    take(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.hold_events();
    mount.close_session(one);
    mount.advance_millis(1_000);
    assert!(mount.waits(ticket));
    mount.deliver_events();
    mount.advance_millis(10);
    assert_eq!(delivered(&mount, ticket)["item"], "a");
    assert_eq!(take(&mut mount, two)["item"], "b");
}

fn lost_events_lose_no_item(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let items: Vec<_> = (0..50).collect();
    for _ in 0..3 {
        put(&mut mount, one, json!(items));
    }
    // Some deliveries end with their session, some with their timeout, and some were extended.
    for _ in 0..60 {
        take(&mut mount, one);
    }
    let extended: Vec<_> = (0..60).map(|_| take_for(&mut mount, two, 1_000)).collect();
    for delivery in &extended {
        extend(&mut mount, two, delivery, 5_000);
    }
    for _ in 0..30 {
        take_for(&mut mount, two, 1_000);
    }
    mount.hold_events();
    mount.close_session(one);
    mount.advance_millis(2_000);
    mount.lose_events();
    mount.deliver_events();
    mount.advance_millis(100);
    assert_eq!(take_all(&mut mount, two), 90);
    mount.advance_millis(5_000);
    assert_eq!(take_all(&mut mount, two), 60);
}

fn many_deliveries_end_in_steps(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let items: Vec<_> = (0..50).collect();
    for _ in 0..30 {
        put(&mut mount, one, json!(items));
        mount.call(two, "take", json!({"name": "mail", "max": 10}));
        mount.call(one, "take", json!({"name": "mail", "max": 40}));
    }
    mount.close_session(one);
    mount.advance_millis(100);
    assert_eq!(take_all(&mut mount, two), 1_200);
    mount.advance_millis(30_100);
    let session = mount.open_session();
    assert_eq!(take_all(&mut mount, session), 1_500);
}

fn a_new_delivery_does_not_stop_such_steps(mut mount: Mount) {
    let session = mount.open_session();
    let items: Vec<_> = (0..50).collect();
    for _ in 0..3 {
        put(&mut mount, session, json!(items));
        let arguments = json!({"name": "mail", "max": 50, "timeout_ms": 100});
        mount.call(session, "take", arguments);
    }
    mount.advance_millis(100);
    assert_eq!(mount.children("items/mail").len(), 50);
    take_for(&mut mount, session, 3_600_000);
    mount.advance_millis(10);
    assert_eq!(take_all(&mut mount, session), 149);
}

fn many_waiting_workers_are_served_in_steps(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let tickets: Vec<_> = (0..200).map(|_| wait(&mut mount, two)).collect();
    let items: Vec<_> = (0..50).collect();
    mount.hold_events();
    for _ in 0..4 {
        put(&mut mount, one, json!(items));
    }
    mount.deliver_events();
    mount.advance_millis(100);
    for ticket in tickets {
        delivered(&mount, ticket);
    }
    assert_eq!(mount.children("items/mail"), Vec::<String>::new());
}

/// The worst JSON for the fuel of a call consists of many small values.
fn the_largest_items_are_delivered(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let largest = Value::Array(vec![json!([]); 21_500]);
    let tickets: Vec<_> = (0..3).map(|_| wait(&mut mount, two)).collect();
    for ticket in tickets {
        put(&mut mount, one, json!([largest]));
        assert_eq!(delivered(&mount, ticket)["item"], largest);
    }
    let text = "x".repeat(1_200);
    let tickets: Vec<_> = (0..50).map(|_| wait(&mut mount, two)).collect();
    put(&mut mount, one, Value::Array(vec![json!(text); 50]));
    mount.advance_millis(100);
    for ticket in tickets {
        assert_eq!(delivered(&mount, ticket)["item"], text);
    }
    mount.close_session(two);
    mount.advance_millis(100);
    assert_eq!(take_all(&mut mount, one), 53);
    let arguments = json!({"name": "mail", "items": ["x".repeat(66_000)]});
    assert_eq!(mount.call_rejected(one, "put", arguments).code, "too-large");
}

/// Otherwise, quick workers could use up all timers of the mount.
fn acknowledging_ends_an_extension(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let delivery = take(&mut mount, session);
    extend(&mut mount, session, &delivery, 3_600_000);
    ack(&mut mount, session, &delivery);
    mount.advance_millis(600_000);
    assert_eq!(mount.next_due(), None);
}

fn acknowledging_leaves_no_nodes(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a", "b"]));
    for _ in 0..2 {
        let delivery = take(&mut mount, session);
        ack(&mut mount, session, &delivery);
    }
    for parent in ["items/mail", "hidden", "queue"] {
        assert_eq!(mount.children(parent), Vec::<String>::new(), "{parent}");
    }
}

/// A client can delete the node of a delivery in a transaction of its own, together with the effects
/// of its work. Only the timer is left, and it finds nothing.
fn an_item_can_be_acknowledged_by_a_deletion(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let delivery = take_for(&mut mount, session, 100);
    let guard = delivery["guard"].as_str().expect("a path");
    let token = Zxid(delivery["token"].as_u64().expect("a token"));
    assert_eq!(mount.delete_guarded(session, guard, token), Ok(()));
    assert!(mount.delete_guarded(session, guard, token).is_err());
    mount.advance_millis(1_000);
    assert_eq!(try_take(&mut mount, session), Vec::<Value>::new());
    let rejection = mount.call_rejected(session, "ack", receipt_of(&delivery));
    assert_eq!(rejection.code, "not-holder");
}

fn the_instance_keeps_no_state(mut mount: Mount) {
    let session = mount.open_session();
    let ticket = wait(&mut mount, session);
    mount.discard_instance();
    put(&mut mount, session, json!(["a"]));
    mount.discard_instance();
    let delivery = delivered(&mount, ticket);
    ack(&mut mount, session, &delivery);
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    let many = vec![0; 51];
    for (operation, arguments, code) in [
        ("put", json!({"name": "a"}), "bad-arguments"),
        ("put", json!({"name": "a", "items": []}), "bad-arguments"),
        ("put", json!({"name": "a", "items": many}), "bad-arguments"),
        ("put", json!({"name": "a//b", "items": [1]}), "bad-name"),
        (
            "put",
            json!({"name": "n".repeat(196), "items": [1]}),
            "bad-name",
        ),
        ("take", json!({"name": "", "wait_ms": 0}), "bad-name"),
        ("take", json!({"name": "a", "wait": 0}), "bad-arguments"),
        ("ack", json!({"token": 1}), "bad-arguments"),
        ("ack", json!({"token": 1, "guard": "hidden"}), "not-holder"),
        ("ack", json!({"token": 1, "guard": "items/a"}), "not-holder"),
        ("redrive", json!({"name": "a.dead"}), "bad-name"),
        ("length", json!({"name": ""}), "bad-name"),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code, "{operation}: {rejection}");
    }
    assert_eq!(mount.children(""), Vec::<String>::new());
    for configuration in [&br#"{"timeout_ms": 0}"#[..], br#"{"retries": 1}"#] {
        let rejection = mount.configure(configuration).expect_err("it is invalid");
        assert_eq!(rejection.code, "bad-configuration");
    }
}

fn put(mount: &mut Mount, session: SessionId, items: Value) {
    let reply = mount.call(session, "put", json!({"name": "mail", "items": items}));
    assert_eq!(reply, json!({}));
}

#[track_caller]
fn take(mount: &mut Mount, session: SessionId) -> Value {
    only(mount.call(session, "take", json!({"name": "mail"})))
}

#[track_caller]
fn take_for(mount: &mut Mount, session: SessionId, timeout_ms: u64) -> Value {
    let arguments = json!({"name": "mail", "timeout_ms": timeout_ms});
    only(mount.call(session, "take", arguments))
}

fn try_take(mount: &mut Mount, session: SessionId) -> Vec<Value> {
    let reply = mount.call(session, "take", json!({"name": "mail", "wait_ms": 0}));
    reply["deliveries"].as_array().expect("a list").clone()
}

/// Takes all items that are there, and returns their number.
fn take_all(mount: &mut Mount, session: SessionId) -> usize {
    let arguments = json!({"name": "mail", "wait_ms": 0, "max": 50});
    let mut count = 0;
    loop {
        let reply = mount.call(session, "take", arguments.clone());
        match reply["deliveries"].as_array().expect("a list").len() {
            0 => return count,
            taken => count += taken,
        }
    }
}

fn wait(mount: &mut Mount, session: SessionId) -> Ticket {
    mount.call_and_wait(session, "take", json!({"name": "mail"}))
}

#[track_caller]
fn delivered(mount: &Mount, ticket: Ticket) -> Value {
    match mount.completion(ticket) {
        Some(Completion::Reply(reply)) => only(reply),
        other => panic!("the wait should end with an item, but is {other:?}"),
    }
}

#[track_caller]
fn delivered_after(mount: &mut Mount, ticket: Ticket, millis: u64) -> Value {
    mount.advance_millis(millis - 1);
    assert!(mount.waits(ticket));
    mount.advance_millis(5);
    delivered(mount, ticket)
}

#[track_caller]
fn only(reply: Value) -> Value {
    let deliveries = reply["deliveries"].as_array().expect("a list");
    assert_eq!(deliveries.len(), 1, "{reply}");
    deliveries[0].clone()
}

#[track_caller]
fn assert_delivers(delivery: &Value, item: impl Into<Value>, attempt: u64) {
    assert_eq!(delivery["item"], item.into());
    assert_eq!(delivery["attempt"], attempt);
}

fn receipt_of(delivery: &Value) -> Value {
    json!({"token": delivery["token"], "guard": delivery["guard"]})
}

fn ack(mount: &mut Mount, session: SessionId, delivery: &Value) {
    let reply = mount.call(session, "ack", receipt_of(delivery));
    assert_eq!(reply, json!({}));
}

fn extend(mount: &mut Mount, session: SessionId, delivery: &Value, timeout_ms: u64) {
    let mut arguments = receipt_of(delivery);
    arguments["timeout_ms"] = json!(timeout_ms);
    assert_eq!(mount.call(session, "extend", arguments), json!({}));
}

fn configure(mount: &mut Mount, configuration: &[u8]) {
    let configured = mount.configure(configuration);
    configured.expect("a valid configuration");
}
