//! The behaviour of double barriers, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        participants_enter_and_leave_together,
        a_late_participant_joins_the_round,
        the_next_round_waits_again,
        a_participant_that_gives_up_does_not_count,
        a_participant_that_has_given_up_does_not_extend_the_round,
        a_lost_participant_does_not_count_before_the_round,
        a_lost_participant_has_left,
        a_round_whose_participants_are_all_lost_is_over,
        a_try_completes_a_barrier_or_is_rejected,
        a_participant_can_leave_without_waiting,
        many_participants_enter_and_leave_in_steps,
        late_and_lost_events_block_nobody,
        a_finished_round_leaves_no_nodes,
        bad_arguments_are_rejected,
    ] {
        scenario(mount());
    }
}

fn participants_enter_and_leave_together(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let first = wait(&mut mount, sessions[0]);
    let second = wait(&mut mount, sessions[1]);
    assert!(mount.waits(first) && mount.waits(second));
    let third = enter(&mut mount, sessions[2]);
    let guard = third["guard"].as_str().expect("a path");
    let node = mount.node(guard).expect("the participant");
    assert_eq!(node.stat.owner, Some(sessions[2]));
    assert_eq!(json!(node.stat.czxid), third["token"]);
    let grants = [done(&mount, first), done(&mount, second), third];
    let leaving: Vec<_> = (0..2)
        .map(|place| mount.call_and_wait(sessions[place], "leave", grants[place].clone()))
        .collect();
    assert!(leaving.iter().all(|ticket| mount.waits(*ticket)));
    mount.hold_events();
    assert_eq!(
        mount.call(sessions[2], "leave", grants[2].clone()),
        json!({})
    );
    assert!(
        leaving
            .iter()
            .all(|ticket| done(&mount, *ticket) == json!({}))
    );
}

fn a_late_participant_joins_the_round(mut mount: Mount) {
    let sessions: Vec<_> = (0..4).map(|_| mount.open_session()).collect();
    let grants = round(&mut mount, &sessions[..3]);
    let waits = mount.call_and_wait(sessions[0], "leave", grants[0].clone());
    let late = enter(&mut mount, sessions[3]);
    for (place, grant) in [(1, &grants[1]), (2, &grants[2])] {
        mount.call_and_wait(sessions[place], "leave", grant.clone());
    }
    assert!(mount.waits(waits));
    mount.call(sessions[3], "leave", late);
    assert_eq!(done(&mount, waits), json!({}));
}

fn the_next_round_waits_again(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    for _ in 0..3 {
        let grants = round(&mut mount, &sessions);
        leave_all(&mut mount, &sessions, grants);
    }
}

fn a_participant_that_gives_up_does_not_count(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let impatient = json!({"name": "phase", "participants": 3, "wait_ms": 500});
    let ended = mount.call_and_wait(sessions[0], "enter", impatient);
    let cancelled = wait(&mut mount, sessions[0]);
    // The plugin has not received the events when the next participant arrives.
    mount.hold_events();
    mount.advance_millis(500);
    assert_eq!(
        mount.completion(ended),
        Some(Completion::Ended(WaitEndCause::Deadline))
    );
    assert!(mount.cancel_wait(cancelled));
    let waits = [wait(&mut mount, sessions[1]), wait(&mut mount, sessions[2])];
    mount.deliver_events();
    assert!(waits.iter().all(|ticket| mount.waits(*ticket)));
    assert_eq!(mount.children("members").len(), 2);
    enter(&mut mount, sessions[0]);
    assert!(!mount.waits(waits[0]) && !mount.waits(waits[1]));
}

fn a_participant_that_has_given_up_does_not_extend_the_round(mut mount: Mount) {
    let sessions: Vec<_> = (0..4).map(|_| mount.open_session()).collect();
    let impatient = json!({"name": "phase", "participants": 3, "wait_ms": 500});
    mount.call_and_wait(sessions[3], "enter", impatient);
    // The plugin has not received the event before the end of the round.
    mount.hold_events();
    mount.advance_millis(500);
    let grants = round(&mut mount, &sessions[..3]);
    leave_all(&mut mount, &sessions[..3], grants);
    let next = wait(&mut mount, sessions[3]);
    mount.deliver_events();
    assert!(mount.waits(next));
}

fn a_lost_participant_does_not_count_before_the_round(mut mount: Mount) {
    let sessions: Vec<_> = (0..4).map(|_| mount.open_session()).collect();
    wait(&mut mount, sessions[0]);
    mount.hold_events();
    mount.close_session(sessions[0]);
    let waits = [wait(&mut mount, sessions[1]), wait(&mut mount, sessions[2])];
    mount.deliver_events();
    assert!(waits.iter().all(|ticket| mount.waits(*ticket)));
    enter(&mut mount, sessions[3]);
}

fn a_lost_participant_has_left(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let grants = round(&mut mount, &sessions);
    let waits = mount.call_and_wait(sessions[0], "leave", grants[0].clone());
    mount.close_session(sessions[1]);
    assert!(mount.waits(waits));
    mount.close_session(sessions[2]);
    assert_eq!(done(&mount, waits), json!({}));
}

fn a_round_whose_participants_are_all_lost_is_over(mut mount: Mount) {
    let sessions: Vec<_> = (0..4).map(|_| mount.open_session()).collect();
    round(&mut mount, &sessions[..3]);
    mount.hold_events();
    for session in &sessions[..3] {
        mount.close_session(*session);
    }
    let ticket = wait(&mut mount, sessions[3]);
    mount.deliver_events();
    assert!(mount.waits(ticket));
}

fn a_try_completes_a_barrier_or_is_rejected(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let try_enter = json!({"name": "phase", "participants": 3, "wait_ms": 0});
    let first = wait(&mut mount, sessions[0]);
    let rejection = mount.call_rejected(sessions[1], "enter", try_enter.clone());
    assert_eq!(rejection.code, "incomplete");
    let second = wait(&mut mount, sessions[1]);
    mount.call(sessions[2], "enter", try_enter);
    assert!(!mount.waits(first) && !mount.waits(second));
}

fn a_participant_can_leave_without_waiting(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let grants = round(&mut mount, &sessions);
    let mut arguments = grants[0].clone();
    arguments["wait_ms"] = json!(0);
    assert_eq!(mount.call(sessions[0], "leave", arguments), json!({}));
    // With a limit, it has left as well.
    let mut arguments = grants[1].clone();
    arguments["wait_ms"] = json!(100);
    let ticket = mount.call_and_wait(sessions[1], "leave", arguments);
    mount.advance_millis(100);
    assert!(!mount.waits(ticket));
    for (session, grant) in sessions.iter().zip(&grants).take(2) {
        let rejection = mount.call_rejected(*session, "leave", grant.clone());
        assert_eq!(rejection.code, "not-holder");
    }
    assert_eq!(
        mount.call(sessions[2], "leave", grants[2].clone()),
        json!({})
    );
}

fn many_participants_enter_and_leave_in_steps(mut mount: Mount) {
    let session = mount.open_session();
    let arguments = json!({"name": "phase", "participants": 250});
    let entering: Vec<_> = (0..249)
        .map(|_| mount.call_and_wait(session, "enter", arguments.clone()))
        .collect();
    let last = mount.call(session, "enter", arguments);
    mount.advance_millis(100);
    let grants: Vec<_> = entering
        .iter()
        .map(|ticket| done(&mount, *ticket))
        .collect();
    let leaving: Vec<_> = grants
        .into_iter()
        .map(|grant| mount.call_and_wait(session, "leave", grant))
        .collect();
    mount.call(session, "leave", last);
    mount.advance_millis(100);
    assert!(
        leaving
            .iter()
            .all(|ticket| done(&mount, *ticket) == json!({}))
    );
}

fn late_and_lost_events_block_nobody(mut mount: Mount) {
    let sessions: Vec<_> = (0..5).map(|_| mount.open_session()).collect();
    let impatient = json!({"name": "phase", "participants": 3, "wait_ms": 500});
    mount.call_and_wait(sessions[3], "enter", impatient);
    mount.hold_events();
    mount.advance_millis(500);
    let grants = round(&mut mount, &sessions[..3]);
    let waits = mount.call_and_wait(sessions[0], "leave", grants[0].clone());
    mount.close_session(sessions[1]);
    mount.close_session(sessions[2]);
    mount.lose_events();
    mount.discard_instance();
    mount.deliver_events();
    mount.advance_millis(100);
    assert_eq!(done(&mount, waits), json!({}));
    assert_eq!(mount.children("members"), Vec::<String>::new());
}

fn a_finished_round_leaves_no_nodes(mut mount: Mount) {
    let sessions: Vec<_> = (0..3).map(|_| mount.open_session()).collect();
    let grants = round(&mut mount, &sessions);
    leave_all(&mut mount, &sessions, grants);
    for parent in ["members", "rounds", "queue"] {
        assert_eq!(mount.children(parent), Vec::<String>::new(), "{parent}");
    }
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    let barrier_of = |participants| json!({"name": "a", "participants": participants});
    for (operation, arguments, code) in [
        ("enter", barrier_of(0), "bad-arguments"),
        ("enter", barrier_of(251), "bad-arguments"),
        (
            "enter",
            json!({"name": "a//b", "participants": 1}),
            "bad-name",
        ),
        (
            "leave",
            json!({"token": 1, "guard": "members/a#1"}),
            "not-holder",
        ),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code);
    }
}

/// Lets these sessions enter, and returns their grants.
fn round(mount: &mut Mount, sessions: &[SessionId]) -> Vec<Value> {
    let (last, others) = sessions.split_last().expect("a session");
    let tickets: Vec<_> = others.iter().map(|one| wait(mount, *one)).collect();
    let last = enter(mount, *last);
    let mut grants: Vec<_> = tickets.iter().map(|ticket| done(mount, *ticket)).collect();
    grants.push(last);
    grants
}

fn leave_all(mount: &mut Mount, sessions: &[SessionId], mut grants: Vec<Value>) {
    let last = grants.pop().expect("a grant");
    let tickets: Vec<_> = sessions
        .iter()
        .zip(grants)
        .map(|(session, grant)| mount.call_and_wait(*session, "leave", grant))
        .collect();
    mount.call(*sessions.last().expect("a session"), "leave", last);
    assert!(tickets.iter().all(|ticket| !mount.waits(*ticket)));
}

#[track_caller]
fn enter(mount: &mut Mount, session: SessionId) -> Value {
    mount.call(
        session,
        "enter",
        json!({"name": "phase", "participants": 3}),
    )
}

#[track_caller]
fn wait(mount: &mut Mount, session: SessionId) -> Ticket {
    mount.call_and_wait(
        session,
        "enter",
        json!({"name": "phase", "participants": 3}),
    )
}

#[track_caller]
fn done(mount: &Mount, ticket: Ticket) -> Value {
    match mount.completion(ticket) {
        Some(Completion::Reply(reply)) => reply,
        other => panic!("the wait should end with a reply, but is {other:?}"),
    }
}
