//! The end of a delivery without success: timeouts, extensions, releases, backoff and dead letters.

use super::*;

pub(super) fn an_item_is_delivered_again_after_its_timeout(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    put(&mut mount, one, json!(["a", "b"]));
    let first = take_for(&mut mount, one, 1_000);
    let other = take_for(&mut mount, one, 400);
    mount.advance_millis(399);
    let ticket = wait(&mut mount, two);
    mount.advance_millis(4);
    let delivery = delivered(&mount, ticket);
    assert_delivers(&delivery, "b", 2);
    assert!(
        delivery["token"].as_u64() > other["token"].as_u64(),
        "tokens rise"
    );
    // The first one is not due yet.
    ack(&mut mount, one, &first);
    mount.advance_millis(1_000);
    assert_eq!(try_take(&mut mount, two), Vec::<Value>::new());
}

pub(super) fn an_item_is_delivered_again_after_its_session(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    put(&mut mount, one, json!(["a", "b", "c"]));
    take(&mut mount, one);
    let kept = take(&mut mount, two);
    take(&mut mount, one);
    let ticket = wait(&mut mount, three);
    mount.close_session(one);
    mount.advance_millis(1);
    assert_eq!(delivered(&mount, ticket)["item"], "a");
    let delivery = take(&mut mount, three);
    assert_delivers(&delivery, "c", 2);
    ack(&mut mount, two, &kept);
    assert_eq!(try_take(&mut mount, three), Vec::<Value>::new());
}

pub(super) fn a_late_worker_cannot_acknowledge_the_next_delivery(mut mount: Mount) {
    let (late, next) = (mount.open_session(), mount.open_session());
    put(&mut mount, late, json!(["a"]));
    let old = take_for(&mut mount, late, 100);
    mount.advance_millis(101);
    for operation in ["ack", "extend", "release"] {
        let rejection = mount.call_rejected(late, operation, receipt_of(&old));
        assert_eq!(rejection.code, "not-holder");
    }
    let current = take(&mut mount, next);
    for operation in ["ack", "extend", "release"] {
        let rejection = mount.call_rejected(late, operation, receipt_of(&old));
        assert_eq!(rejection.code, "not-holder");
        // Not even with the other path.
        let mixed = json!({"token": old["token"], "guard": current["guard"]});
        let rejection = mount.call_rejected(late, operation, mixed);
        assert_eq!(rejection.code, "not-holder");
    }
    ack(&mut mount, next, &current);
    let rejection = mount.call_rejected(next, "ack", receipt_of(&current));
    assert_eq!(rejection.code, "not-holder");
}

pub(super) fn a_worker_acknowledges_an_item_and_takes_the_next_one(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a", "b"]));
    let first = take(&mut mount, session);
    let arguments = |delivery| json!({"name": "mail", "ack": receipt_of(delivery)});
    let second = only(mount.call(session, "take", arguments(&first)));
    assert_eq!(second["item"], "b");
    // Nothing is taken if the delivery has ended.
    put(&mut mount, session, json!(["c"]));
    let rejection = mount.call_rejected(session, "take", arguments(&first));
    assert_eq!(rejection.code, "not-holder");
    mount.call(session, "take", arguments(&second));
    // The item is also acknowledged if there is no other one yet.
    let third = mount.children("hidden").pop().expect("the third item");
    let guard = format!("hidden/{third}");
    let token = mount.node(&guard).expect("the third item").stat.czxid;
    let third = json!({"token": token, "guard": guard});
    let ticket = mount.call_and_wait(session, "take", arguments(&third));
    assert_eq!(mount.children("hidden"), Vec::<String>::new());
    put(&mut mount, session, json!(["d"]));
    assert_eq!(delivered(&mount, ticket)["item"], "d");
}

pub(super) fn an_extended_delivery_lasts_longer(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let delivery = take_for(&mut mount, session, 1_000);
    for _ in 0..3 {
        mount.advance_millis(900);
        extend(&mut mount, session, &delivery, 1_000);
    }
    // An extension shortens nothing.
    extend(&mut mount, session, &delivery, 1);
    mount.advance_millis(999);
    assert_eq!(try_take(&mut mount, session), Vec::<Value>::new());
    mount.advance_millis(2);
    assert_eq!(take(&mut mount, session)["attempt"], 2);
    let rejection = mount.call_rejected(session, "ack", receipt_of(&delivery));
    assert_eq!(rejection.code, "not-holder");
}

pub(super) fn extensions_do_not_delay_other_deliveries(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a", "b", "c"]));
    let long = take_for(&mut mount, session, 100);
    extend(&mut mount, session, &long, 60_000);
    mount.advance_millis(200);
    take_for(&mut mount, session, 500);
    take_for(&mut mount, session, 300);
    for item in ["c", "b"] {
        mount.advance_millis(302);
        assert_eq!(take_for(&mut mount, session, 90_000)["item"], item);
    }
    mount.advance_millis(60_000);
    assert_eq!(take(&mut mount, session)["item"], "a");
}

pub(super) fn a_released_item_keeps_its_place(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a", "b"]));
    let delivery = take(&mut mount, session);
    mount.call(session, "release", receipt_of(&delivery));
    let again = take(&mut mount, session);
    assert_delivers(&again, "a", 2);
    // A waiting worker gets it in the same transaction.
    take(&mut mount, session);
    let ticket = wait(&mut mount, session);
    mount.call(session, "release", receipt_of(&again));
    assert_eq!(delivered(&mount, ticket)["attempt"], 3);
}

pub(super) fn a_released_item_can_be_delayed(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let delivery = take(&mut mount, session);
    let mut arguments = receipt_of(&delivery);
    arguments["delay_ms"] = json!(5_000);
    mount.call(session, "release", arguments);
    // The worker has no right to it any more, and its end changes nothing.
    let rejection = mount.call_rejected(session, "ack", receipt_of(&delivery));
    assert_eq!(rejection.code, "not-holder");
    mount.close_session(session);
    let session = mount.open_session();
    mount.advance_millis(4_999);
    assert_eq!(try_take(&mut mount, session), Vec::<Value>::new());
    mount.advance_millis(1);
    assert_eq!(take(&mut mount, session)["attempt"], 2);
}

pub(super) fn an_item_that_always_fails_becomes_a_dead_letter(mut mount: Mount) {
    configure(&mut mount, br#"{"deliveries_max": 3}"#);
    let session = mount.open_session();
    put(&mut mount, session, json!(["poison", "fine"]));
    for attempt in 1..=3 {
        // Only `release` counts as an attempt.
        for operation in ["return", "release"] {
            let delivery = take(&mut mount, session);
            assert_delivers(&delivery, json!("poison"), attempt);
            mount.call(session, operation, receipt_of(&delivery));
        }
    }
    assert_eq!(take(&mut mount, session)["item"], "fine");
    assert_eq!(try_take(&mut mount, session), Vec::<Value>::new());
    // The dead letters are a queue, in which items stay.
    let letters = json!({"name": "mail.dead"});
    for _ in 0..2 {
        let letter = mount.call(session, "take", letters.clone());
        let letter = &letter["deliveries"][0];
        assert_eq!(letter["item"], "poison");
        mount.call(session, "release", receipt_of(letter));
    }
    for moved in [1, 0] {
        let reply = mount.call(session, "redrive", json!({"name": "mail"}));
        assert_eq!(reply, json!({"moved": moved}));
    }
    assert_eq!(take(&mut mount, session)["attempt"], 1);
}

pub(super) fn backoff_spreads_the_attempts_over_minutes(mut mount: Mount) {
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let arguments = json!({"name": "mail", "backoff": true});
    let mut delivery = only(mount.call(session, "take", arguments.clone()));
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60, 60] {
        mount.call(session, "release", receipt_of(&delivery));
        let ticket = mount.call_and_wait(session, "take", arguments.clone());
        delivery = delivered_after(&mut mount, ticket, seconds * 1_000);
    }
    mount.call(session, "release", receipt_of(&delivery));
    assert_eq!(mount.children("items/mail.dead").len(), 1);
}

pub(super) fn backoff_follows_timeouts_and_sessions(mut mount: Mount) {
    configure(&mut mount, br#"{"backoff": true, "backoff_ms": 200}"#);
    let (one, two) = (mount.open_session(), mount.open_session());
    put(&mut mount, one, json!(["a", "b"]));
    take_for(&mut mount, one, 100);
    // The timer must not wait for this delivery.
    take(&mut mount, two);
    let ticket = wait(&mut mount, one);
    assert_delivers(&delivered_after(&mut mount, ticket, 300), "a", 2);
    mount.close_session(one);
    let ticket = wait(&mut mount, two);
    assert_delivers(&delivered_after(&mut mount, ticket, 400), "a", 3);
}

pub(super) fn a_worker_can_overrule_the_backoff_of_the_mount(mut mount: Mount) {
    configure(&mut mount, br#"{"backoff": true}"#);
    let session = mount.open_session();
    put(&mut mount, session, json!(["a"]));
    let delivery = take(&mut mount, session);
    mount.call(session, "return", receipt_of(&delivery));
    let delivery = only(mount.call(session, "take", json!({"name": "mail", "backoff": false})));
    mount.call(session, "release", receipt_of(&delivery));
    let mut arguments = receipt_of(&take(&mut mount, session));
    arguments["delay_ms"] = json!(50);
    mount.call(session, "release", arguments);
    let ticket = wait(&mut mount, session);
    assert_delivers(&delivered_after(&mut mount, ticket, 50), "a", 3);
}
