//! The lease of a session, and servers that the client leaves.

use super::*;

#[test]
fn jeopardy_is_reported_in_time_and_ended_by_an_acknowledgement() {
    let mut script = Script::open();
    script.core.handle_heartbeat_ack(at(1000), at(500), None);
    script.outputs();
    script.pass(7165);
    assert_eq!(script.states(), []);
    script.pass(1);
    assert_eq!(script.states(), [SessionState::Jeopardy]);
    script.pass(500 + 9900 - 7166);
    assert_eq!(script.states(), [SessionState::LeaseExpired]);
    // The cluster has not expired the session, although it could have.
    let now = script.now;
    script.core.handle_heartbeat_ack(now, now, None);
    assert_eq!(script.states(), [SessionState::Active]);
}

/// The cluster can close the session at any time after the request was submitted.
#[test]
fn closing_a_session_ends_its_lease() {
    let mut script = Script::open();
    script.outputs();
    script.core.submit(Operation::CloseSession, Vec::new());
    assert_eq!(script.states(), [SessionState::LeaseExpired]);
    let now = script.now;
    script.core.handle_heartbeat_ack(now, now, None);
    script.pass(20_000);
    assert_eq!(script.states(), []);
}

/// Otherwise, its heartbeats would keep locks that nobody releases.
#[test]
fn a_session_that_the_cluster_refuses_to_close_is_left_to_expire() {
    let refusal = || Err(folkmoot_proto::reply::Refusal::internal_error());
    let mut script = Script::open();
    script.core.submit(Operation::Sync, Vec::new());
    script.core.submit(Operation::CloseSession, Vec::new());
    assert_eq!(script.sent_ids(), [1, 2]);
    script.receive(reply(1, refusal()));
    script.receive(reply(1, refusal()));
    assert!(!script.core.is_over());
    script.outputs();
    script.receive(reply(2, refusal()));
    let outputs = script.outputs();
    assert!(
        matches!(
            &outputs[..],
            [Output::Answer(_), .., Output::Ended { expired: false }]
        ),
        "{outputs:?}"
    );
}

#[test]
fn the_client_leaves_a_server_that_does_not_acknowledge_heartbeats() {
    let mut script = Script::open();
    script.pass(3999);
    assert_eq!(script.outputs(), []);
    script.pass(1);
    let outputs = script.outputs();
    assert!(matches!(&outputs[..], [Output::Move { .. }]), "{outputs:?}");
}

#[test]
fn a_late_acknowledgement_ends_a_move_but_not_one_after_a_refusal() {
    let mut script = Script::open();
    let acknowledge = |script: &mut Script| {
        (script.core).handle_heartbeat_ack(script.now, script.now, None);
        script.pass(1);
        script.core.leaving()
    };
    let moves = |script: &mut Script| {
        let outputs = script.outputs().into_iter();
        outputs
            .filter(|output| matches!(output, Output::Move { .. }))
            .count()
    };
    script.pass(4000);
    script.pass(1000);
    assert_eq!(script.core.leaving(), Some(crate::Leaving::Overdue));
    assert_eq!((acknowledge(&mut script), moves(&mut script)), (None, 1));

    script.pass(4000);
    let reason = folkmoot_proto::client::Closure::Other("it stops".to_owned());
    let (server, closing) = (folkmoot_proto::ServerId(1), ServerFrame::Closing { reason });
    assert_eq!(
        script.core.handle_frame(script.now, server, closing),
        Ok(())
    );
    assert_eq!(acknowledge(&mut script), Some(crate::Leaving::Refused));
    assert_eq!(moves(&mut script), 2);
}

#[test]
fn the_client_leaves_a_server_that_does_not_attach_the_session() {
    let mut script = Script::open();
    script.core.handle_disconnected();
    script.connect(2);
    script.outputs();
    script.pass(2500);
    let outputs = script.outputs();
    assert!(
        matches!(&outputs[..], [Output::Moving { .. }, Output::Move { .. }]),
        "{outputs:?}"
    );
}

/// The leader counts the timeout from the first `Open` that it executes, and treats the second one
/// as a repetition.
#[test]
fn the_lease_of_a_new_session_counts_from_its_first_open() {
    let core = SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS);
    let mut script = Script {
        core,
        now: at(500),
        server: server(1),
    };
    script.connect(1);
    assert!(matches!(&script.sent()[..], [ClientFrame::Open { .. }]));
    script.core.handle_disconnected();
    script.pass(4000);
    script.connect(2);
    assert!(matches!(&script.sent()[..], [ClientFrame::Open { .. }]));
    script.receive(attached(1, 0, 7));
    let lease = |output| match output {
        Output::Lease(view) => Some(view.expires_at),
        _ => None,
    };
    let leases: Vec<_> = script.outputs().into_iter().filter_map(lease).collect();
    assert_eq!(leases, [at(500 + 9900)]);
}

#[test]
fn resuming_a_session_does_not_renew_its_lease() {
    let mut script = Script::open();
    script.pass(8000);
    script.outputs();
    script.reconnect(2, 7, 0);
    script.pass(1900);
    let over = |output: &Output| matches!(output, Output::Lease(view) if view.state == SessionState::LeaseExpired);
    assert!(script.outputs().iter().any(over));
}

#[test]
fn attaching_to_another_session_is_a_violation() {
    let mut script = Script::open();
    script.core.handle_disconnected();
    script.connect(2);
    script.sent();
    let other = ServerFrame::Attached {
        session: SessionId(8),
        epoch: ConnEpoch(1),
        timeout_ms: TIMEOUT_MS,
        last_id: RequestId::ZERO,
        zxid: Zxid(8),
    };
    let handled = script.try_receive(other);
    assert!(
        matches!(handled, Err(Violation::OtherSession { .. })),
        "{handled:?}"
    );
}
