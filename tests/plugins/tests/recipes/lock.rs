//! The behaviour of locks, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        a_free_lock_is_granted_immediately,
        the_grant_is_a_node_of_the_holder,
        waiters_are_served_in_order,
        release_grants_the_next_in_its_transaction,
        a_try_is_rejected_while_the_lock_is_held,
        a_holder_gets_its_token_again,
        only_the_holder_releases_and_only_with_its_token,
        a_lock_is_freed_with_its_session,
        a_closed_session_is_skipped,
        a_wait_ends_at_its_deadline,
        a_cancelled_wait_is_skipped,
        no_session_overtakes_while_an_event_is_pending,
        a_try_gets_a_lock_whose_waits_have_all_ended,
        a_try_does_not_overtake_a_waiting_session,
        a_session_waits_for_a_second_turn,
        a_session_with_as_many_nodes_as_possible_gets_its_lock,
        many_ended_waits_are_removed_in_steps,
        a_session_that_held_many_locks_frees_them_all,
        a_resync_replaces_lost_events,
        names_with_a_common_prefix_are_different_locks,
        a_free_lock_leaves_no_nodes,
        the_instance_keeps_no_state,
        bad_arguments_are_rejected,
        readers_share_a_lock_and_writers_do_not,
        a_reader_does_not_overtake_a_writer,
        a_reentrant_lock_is_released_as_often_as_it_was_acquired,
        a_lost_lock_is_delayed,
        a_shorter_delay_takes_effect_for_sessions_that_wait,
        a_released_lock_is_not_delayed,
        a_delay_ends_although_many_requests_have_timed_out,
        a_delay_begins_with_a_request_that_does_not_wait,
        the_delay_of_a_lock_that_nobody_wants_leaves_no_nodes,
        a_resync_does_not_cut_off_an_earlier_one,
        the_end_of_a_session_with_thousands_of_locks_serves_all,
    ] {
        scenario(mount());
    }
}

fn a_free_lock_is_granted_immediately(mut mount: Mount) {
    let session = mount.open_session();
    let token = acquire(&mut mount, session);
    assert!(token > session.0, "a grant is younger than its session");
    release(&mut mount, session, token);
    assert!(acquire(&mut mount, session) > token, "tokens rise");
}

fn the_grant_is_a_node_of_the_holder(mut mount: Mount) {
    let session = mount.open_session();
    let grant = mount.call(session, "acquire", json!({"name": "deploy"}));
    assert_eq!(grant["guard"], "holders/deploy");
    let holder = mount.node("holders/deploy").expect("the holder's node");
    assert_eq!(json!(holder.stat.czxid), grant["token"]);
    assert_eq!(holder.stat.owner, Some(session));
}

fn waiters_are_served_in_order(mut mount: Mount) {
    let sessions: Vec<_> = (0..5).map(|_| mount.open_session()).collect();
    let mut token = acquire(&mut mount, sessions[0]);
    let tickets: Vec<_> = sessions[1..]
        .iter()
        .map(|session| wait(&mut mount, *session))
        .collect();
    for (holder, ticket) in sessions.iter().zip(&tickets) {
        assert!(mount.waits(*ticket));
        release(&mut mount, *holder, token);
        let next = granted(&mount, *ticket);
        assert!(next > token, "tokens rise");
        token = next;
    }
}

fn release_grants_the_next_in_its_transaction(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.hold_events();
    release(&mut mount, one, token);
    let holder = mount.node("holders/deploy").expect("the next holder");
    assert_eq!(holder.stat.owner, Some(two));
    assert_eq!(holder.stat.czxid.0, granted(&mount, ticket));
    assert_eq!(mount.children("queue"), Vec::<String>::new());
}

fn a_try_is_rejected_while_the_lock_is_held(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let rejection = try_acquire(&mut mount, two);
    assert_eq!(rejection.code, "held");
    assert_eq!(
        rejection.details,
        [
            ("holder".to_owned(), one.to_string()),
            ("token".to_owned(), token.to_string()),
        ]
    );
}

fn a_holder_gets_its_token_again(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    assert_eq!(acquire(&mut mount, one), token);
    release(&mut mount, one, token);
    granted(&mount, ticket);
}

fn only_the_holder_releases_and_only_with_its_token(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    for (session, token) in [(two, token), (one, token + 1), (one, token - 1)] {
        let arguments = json!({"guard": "holders/deploy", "token": token});
        let rejection = mount.call_rejected(session, "release", arguments);
        assert_eq!(rejection.code, "not-holder");
    }
    release(&mut mount, one, token);
    let arguments = json!({"guard": "holders/deploy", "token": token});
    let rejection = mount.call_rejected(one, "release", arguments);
    assert_eq!(rejection.code, "not-holder");
}

fn a_lock_is_freed_with_its_session(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.close_session(one);
    assert!(granted(&mount, ticket) > token);
    mount.close_session(two);
    assert_eq!(mount.node("holders/deploy"), None);
}

fn a_closed_session_is_skipped(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    let token = acquire(&mut mount, one);
    wait(&mut mount, two);
    let ticket = wait(&mut mount, three);
    mount.close_session(two);
    assert!(mount.waits(ticket));
    release(&mut mount, one, token);
    granted(&mount, ticket);
}

fn a_wait_ends_at_its_deadline(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = mount.call_and_wait(two, "acquire", json!({"name": "deploy", "wait_ms": 500}));
    mount.advance_millis(499);
    assert!(mount.waits(ticket));
    mount.advance_millis(1);
    assert_eq!(
        mount.completion(ticket),
        Some(Completion::Ended(WaitEndCause::Deadline))
    );
    assert_eq!(mount.children("queue"), Vec::<String>::new());
    release(&mut mount, one, token);
    assert_eq!(mount.node("holders/deploy"), None);
}

fn a_cancelled_wait_is_skipped(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    let token = acquire(&mut mount, one);
    let cancelled = wait(&mut mount, two);
    let ticket = wait(&mut mount, three);
    mount.hold_events();
    assert!(mount.cancel_wait(cancelled));
    // The plugin has not received the event, and finds that the wait has ended when it completes
    // it.
    release(&mut mount, one, token);
    let token = granted(&mount, ticket);
    mount.deliver_events();
    let holder = mount.node("holders/deploy").expect("a holder");
    assert_eq!(holder.stat.czxid.0, token);
}

fn no_session_overtakes_while_an_event_is_pending(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    acquire(&mut mount, one);
    let second = wait(&mut mount, two);
    mount.hold_events();
    mount.close_session(one);
    assert_eq!(mount.node("holders/deploy"), None, "the kernel deleted it");
    let third = wait(&mut mount, three);
    let token = granted(&mount, second);
    mount.deliver_events();
    assert!(mount.waits(third));
    release(&mut mount, two, token);
    granted(&mount, third);
}

fn a_try_gets_a_lock_whose_waits_have_all_ended(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.hold_events();
    mount.cancel_wait(ticket);
    release(&mut mount, one, token);
    mount.call(three, "acquire", json!({"name": "deploy", "wait_ms": 0}));
    mount.deliver_events();
    let holder = mount.node("holders/deploy").expect("a holder");
    assert_eq!(holder.stat.owner, Some(three));
}

fn a_try_does_not_overtake_a_waiting_session(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.hold_events();
    mount.close_session(one);
    let rejection = try_acquire(&mut mount, three);
    assert_eq!(rejection.code, "held");
    assert_eq!(rejection.details, []);
    assert!(mount.waits(ticket), "the rejection undid the grant");
    mount.deliver_events();
    granted(&mount, ticket);
}

fn a_session_waits_for_a_second_turn(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let (first, second) = (wait(&mut mount, two), wait(&mut mount, two));
    release(&mut mount, one, token);
    let token = granted(&mount, first);
    assert!(mount.waits(second));
    release(&mut mount, two, token);
    assert!(granted(&mount, second) > token);
}

/// Otherwise, the holder could not release the lock.
fn a_session_with_as_many_nodes_as_possible_gets_its_lock(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    // A session can have 10,000 nodes. The last one is its place in the queue.
    for number in 1..10_000 {
        mount.call(two, "acquire", json!({"name": format!("lock-{number}")}));
    }
    let ticket = wait(&mut mount, two);
    let more = mount.call_rejected(two, "acquire", json!({"name": "another"}));
    assert_eq!(more.code, "too-large");
    release(&mut mount, one, token);
    granted(&mount, ticket);
}

fn many_ended_waits_are_removed_in_steps(mut mount: Mount) {
    let [one, two, last] = [0; 3].map(|_| mount.open_session());
    let token = acquire(&mut mount, one);
    let dead: Vec<_> = (0..250).map(|_| wait(&mut mount, two)).collect();
    let ticket = wait(&mut mount, last);
    mount.hold_events();
    for wait in dead {
        mount.cancel_wait(wait);
    }
    release(&mut mount, one, token);
    assert_eq!(mount.node("holders/deploy"), None);
    assert!(mount.waits(ticket));
    // The lock is free, but its queue is not empty: no session overtakes another.
    let late = wait(&mut mount, one);
    assert!(mount.waits(late));
    mount.deliver_events();
    mount.advance_millis(1);
    granted(&mount, ticket);
    assert!(mount.waits(late));
}

fn a_session_that_held_many_locks_frees_them_all(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let tickets: Vec<_> = (0..150)
        .map(|number| {
            let arguments = json!({"name": format!("lock-{number}")});
            mount.call(one, "acquire", arguments.clone());
            mount.call_and_wait(two, "acquire", arguments)
        })
        .collect();
    mount.close_session(one);
    // Each event frees a few locks, and sets a timer for the others.
    mount.advance_millis(10);
    for ticket in tickets {
        granted(&mount, ticket);
    }
}

fn a_resync_replaces_lost_events(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let arguments = |number: u64| json!({"name": format!("lock-{number}")});
    let tickets: Vec<_> = (0..60)
        .map(|number| {
            mount.call(one, "acquire", arguments(number));
            mount.call_and_wait(two, "acquire", arguments(number))
        })
        .collect();
    mount.hold_events();
    mount.close_session(one);
    mount.lose_events();
    mount.deliver_events();
    mount.advance_millis(10);
    for ticket in tickets {
        granted(&mount, ticket);
    }
}

fn names_with_a_common_prefix_are_different_locks(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let names = ["a", "a!", "a$", "a0", "ab"];
    for name in names {
        mount.call(one, "acquire", json!({"name": name}));
        mount.call_and_wait(two, "acquire", json!({"name": name}));
    }
    mount.hold_events();
    mount.close_session(one);
    mount.lose_events();
    mount.deliver_events();
    mount.advance_millis(10);
    for name in names {
        let holder = mount.node(&format!("holders/{name}")).expect(name);
        assert_eq!(holder.stat.owner, Some(two), "{name}");
    }
}

fn a_free_lock_leaves_no_nodes(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    release(&mut mount, one, token);
    let token = granted(&mount, ticket);
    release(&mut mount, two, token);
    assert_eq!(mount.children("holders"), Vec::<String>::new());
    assert_eq!(mount.children("queue"), Vec::<String>::new());
}

fn the_instance_keeps_no_state(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let token = acquire(&mut mount, one);
    mount.discard_instance();
    let ticket = wait(&mut mount, two);
    mount.discard_instance();
    release(&mut mount, one, token);
    granted(&mount, ticket);
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    for (operation, arguments, code) in [
        ("acquire", json!({}), "bad-arguments"),
        ("acquire", json!({"name": 1}), "bad-arguments"),
        (
            "acquire",
            json!({"name": "a", "wait_ms": -1}),
            "bad-arguments",
        ),
        ("acquire", json!({"name": "a", "wait": 1}), "bad-arguments"),
        ("acquire", json!({"name": "a//b"}), "bad-name"),
        ("acquire", json!({"name": ""}), "bad-name"),
        ("release", json!({"guard": "a"}), "bad-arguments"),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code);
    }
    assert_eq!(mount.children(""), Vec::<String>::new());
}

fn readers_share_a_lock_and_writers_do_not(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let shared = json!({"name": "deploy", "shared": true});
    let mut grants: Vec<_> = sessions[..2]
        .iter()
        .map(|session| mount.call(*session, "acquire", shared.clone()))
        .collect();
    // A session can share a lock several times.
    grants.push(mount.call(sessions[1], "acquire", shared));
    let writer = wait(&mut mount, sessions[2]);
    for (session, grant) in [0, 1, 1].into_iter().zip(grants) {
        assert!(mount.waits(writer));
        mount.call(sessions[session], "release", grant);
    }
    granted(&mount, writer);
    assert_eq!(mount.children("readers"), Vec::<String>::new());
}

fn a_reader_does_not_overtake_a_writer(mut mount: Mount) {
    let sessions: Vec<_> = (0..4).map(|_| mount.open_session()).collect();
    let shared = json!({"name": "deploy", "shared": true});
    let grant = mount.call(sessions[0], "acquire", shared.clone());
    let writer = wait(&mut mount, sessions[1]);
    let readers =
        [2, 3].map(|place| mount.call_and_wait(sessions[place], "acquire", shared.clone()));
    mount.call(sessions[0], "release", grant);
    let token = granted(&mount, writer);
    assert!(readers.iter().all(|reader| mount.waits(*reader)));
    release(&mut mount, sessions[1], token);
    for reader in readers {
        assert!(granted(&mount, reader) > token);
    }
}

fn a_reentrant_lock_is_released_as_often_as_it_was_acquired(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    configure(&mut mount, br#"{"reentrant": true}"#);
    let token = acquire(&mut mount, one);
    for _ in 0..2 {
        assert_eq!(acquire(&mut mount, one), token);
    }
    let ticket = wait(&mut mount, two);
    for _ in 0..3 {
        assert!(mount.waits(ticket));
        release(&mut mount, one, token);
    }
    granted(&mount, ticket);
}

fn a_lost_lock_is_delayed(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    delayed(&mut mount);
    acquire(&mut mount, one);
    mount.close_session(one);
    assert_eq!(try_acquire(&mut mount, two).code, "held");
    let ticket = wait(&mut mount, two);
    mount.advance_millis(999);
    assert!(mount.waits(ticket));
    mount.advance_millis(1);
    granted(&mount, ticket);
    // The delay also begins if the event about the lost session is late.
    mount.hold_events();
    mount.close_session(two);
    let ticket = wait(&mut mount, three);
    mount.advance_millis(1_500);
    mount.deliver_events();
    granted(&mount, ticket);
}

fn a_shorter_delay_takes_effect_for_sessions_that_wait(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    configure(&mut mount, br#"{"delay_ms": 60000}"#);
    acquire(&mut mount, one);
    mount.close_session(one);
    let ticket = wait(&mut mount, two);
    configure(&mut mount, b"");
    granted(&mount, ticket);
}

fn a_released_lock_is_not_delayed(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    delayed(&mut mount);
    let token = acquire(&mut mount, one);
    release(&mut mount, one, token);
    let token = acquire(&mut mount, two);
    release(&mut mount, two, token);
    assert_eq!(mount.children("delays"), Vec::<String>::new());
}

fn delayed(mount: &mut Mount) {
    configure(mount, br#"{"delay_ms": 1000}"#);
}

fn a_delay_ends_although_many_requests_have_timed_out(mut mount: Mount) {
    let sessions = [0; 3].map(|_| mount.open_session());
    delayed(&mut mount);
    acquire(&mut mount, sessions[0]);
    for _ in 0..60 {
        let arguments = json!({"name": "deploy", "wait_ms": 500});
        mount.call_and_wait(sessions[1], "acquire", arguments);
    }
    let ticket = wait(&mut mount, sessions[2]);
    mount.close_session(sessions[0]);
    mount.advance_millis(500);
    assert!(mount.waits(ticket));
    mount.advance_millis(1_000);
    granted(&mount, ticket);
}

fn a_delay_begins_with_a_request_that_does_not_wait(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    delayed(&mut mount);
    acquire(&mut mount, one);
    mount.hold_events();
    mount.close_session(one);
    mount.lose_events();
    mount.deliver_events();
    mount.invoke(two, "acquire", br#"{"name": "deploy", "wait_ms": 0}"#);
    mount.advance_millis(1_001);
    mount.call(two, "acquire", json!({"name": "deploy", "wait_ms": 0}));
}

fn the_delay_of_a_lock_that_nobody_wants_leaves_no_nodes(mut mount: Mount) {
    let one = mount.open_session();
    delayed(&mut mount);
    acquire(&mut mount, one);
    mount.close_session(one);
    assert_eq!(mount.children("delays"), ["deploy"]);
    mount.advance_millis(1_000);
    assert_eq!(mount.children("delays"), Vec::<String>::new());
}

fn a_resync_does_not_cut_off_an_earlier_one(mut mount: Mount) {
    let [one, two, three] = [0; 3].map(|_| mount.open_session());
    let name = |number: usize| json!({"name": format!("lock-{number:03}")});
    let tickets: Vec<_> = (0..300)
        .map(|number| {
            mount.call([one, two][number % 2], "acquire", name(number));
            mount.call_and_wait(three, "acquire", name(number))
        })
        .collect();
    mount.close_session(one);
    mount.advance_millis(3);
    mount.hold_events();
    mount.close_session(two);
    mount.advance_millis(1);
    mount.deliver_events();
    mount.advance_millis(100);
    for ticket in tickets {
        granted(&mount, ticket);
    }
}

/// In WebAssembly, the names of all these nodes use more fuel than a call has.
fn the_end_of_a_session_with_thousands_of_locks_serves_all(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    for number in 0..9_999 {
        let name = format!("a-longer-name-{number}");
        mount.call(one, "acquire", json!({"name": name}));
    }
    acquire(&mut mount, one);
    let ticket = wait(&mut mount, two);
    mount.close_session(one);
    mount.advance_millis(1_000);
    granted(&mount, ticket);
}

fn acquire(mount: &mut Mount, session: SessionId) -> u64 {
    token_of(&mount.call(session, "acquire", json!({"name": "deploy"})))
}

fn wait(mount: &mut Mount, session: SessionId) -> Ticket {
    mount.call_and_wait(
        session,
        "acquire",
        json!({"name": "deploy", "wait_ms": null}),
    )
}

fn try_acquire(mount: &mut Mount, session: SessionId) -> Rejection {
    mount.call_rejected(session, "acquire", json!({"name": "deploy", "wait_ms": 0}))
}

fn release(mount: &mut Mount, session: SessionId, token: u64) {
    let reply = mount.call(
        session,
        "release",
        json!({"guard": "holders/deploy", "token": token}),
    );
    assert_eq!(reply, json!({}));
}

#[track_caller]
fn granted(mount: &Mount, ticket: Ticket) -> u64 {
    match mount.completion(ticket) {
        Some(Completion::Reply(grant)) => token_of(&grant),
        other => panic!("the wait should be granted, but is {other:?}"),
    }
}

fn token_of(grant: &Value) -> u64 {
    grant["token"].as_u64().expect("a grant has a token")
}

fn configure(mount: &mut Mount, configuration: &[u8]) {
    let configured = mount.configure(configuration);
    configured.expect("a valid configuration");
}
