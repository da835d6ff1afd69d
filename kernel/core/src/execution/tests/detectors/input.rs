//! The input of failure detectors, and their status for operators.

use super::*;

/// No detector is asked while all sessions send heartbeats.
#[test]
fn a_detector_is_asked_while_a_session_is_silent() {
    let mut watched = Watched::new();
    let client = watched.open(2_000);
    let mut asked = 0;
    for _ in 0..10 {
        watched.beat(&client);
        asked += watched.pass(400, no_verdicts);
    }
    assert_eq!(asked, 0);
    let asked = watched.pass(1_400, no_verdicts);
    assert!((13..=14).contains(&asked), "{asked} times in 1.3 s");
}

/// A stalled server forwards several heartbeats together, although its clients are regular.
#[test]
fn touches_that_are_forwarded_together_are_not_jitter() {
    let mut watched = Watched::new();
    let client = watched.open(2_000);
    let began = watched.cluster.now;
    for sequence in 1..=12 {
        // Three at a time.
        watched.pass(if sequence % 3 == 0 { 1_200 } else { 0 }, no_verdicts);
        let arrived = began.plus_millis(sequence * 400);
        watched.cluster.late_heartbeat(&client, sequence, arrived);
        watched.cluster.run();
    }
    let question = watched.next_question();
    let subjects = table(&question.call, "subjects");
    let f64s = |column: &str| match subjects.column(column) {
        Some(Cells::F64s(cells)) => cells[1],
        other => panic!("{column}: {other:?}"),
    };
    assert_eq!(u32s(subjects, "arrivals-n")[1], 11);
    assert_eq!(
        (f64s("arrivals-mean-ms"), f64s("arrivals-sd-ms")),
        (400.0, 0.0)
    );
    let samples = table(&question.call, "samples");
    assert_eq!(u32s(samples, "subject"), [1; 4]);
}

#[test]
fn a_detector_sees_classes_zones_and_the_observer() {
    let mut watched = Watched::new();
    watched.join("g", "a", 1_000);
    watched.join("g", "b", 2_000);
    watched.pass(1_150, no_verdicts);
    watched.cluster.now = watched.cluster.now.plus_millis(5_000);
    let question = watched.next_question();
    let subjects = table(&question.call, "subjects");
    assert_eq!(strings(subjects, "class"), ["", "g"]);
    assert_eq!(u32s(subjects, "zone"), [u32::MAX, 1]);
    assert_eq!(u64s(subjects, "server"), [1, 2]);
    assert_eq!(u64s(subjects, "ceiling-ms"), [900_000, 6_000]);
    let zones = table(&question.call, "zones");
    assert_eq!(strings(zones, "name"), ["z-a", "z-b"]);
    assert_eq!(u32s(zones, "population"), [0, 1]);
    assert_eq!(u32s(zones, "expired"), [1, 0]);
    let observer = table(&question.call, "observer");
    let observed = |column: &str| u64s(observer, column)[0];
    assert!(observed("stall-ms") >= 5_000 && observed("since-stall-ms") <= 200);
    assert!(observed("lag-ms") >= 4_950);
    assert!(
        (1_000..2_000).contains(&observed("since-elected-ms")),
        "a stall does not count"
    );
    assert!(
        question.subjects().iter().all(|row| row.silent_ms < 2_000),
        "nor as silence of sessions"
    );
}

/// Returns a cell of a session's row.
fn cell(call: &PolicyCall, client: &Client, column: &str) -> f64 {
    let subjects = table(call, "subjects");
    let mut keys = u64s(subjects, "key").iter();
    let row = keys.position(|key| *key == client.session.0);
    let row = row.expect("a row of its own");
    match subjects.column(column) {
        Some(Cells::U32s(cells)) => f64::from(cells[row]),
        Some(Cells::U64s(cells)) => cells[row] as f64,
        Some(Cells::F64s(cells)) => cells[row],
        other => panic!("{column}: {other:?}"),
    }
}

#[test]
fn detectors_see_the_connection_and_age_of_a_session() {
    let mut watched = Watched::new();
    let client = watched.open(4_000);
    watched.beat(&client);
    let question = watched.next_question();
    let call = question.call.clone();
    watched.answer(&question, no_verdicts(&call));
    assert_eq!(cell(&call, &client, "rtt-ms"), 1.5);
    assert_eq!(cell(&call, &client, "connection"), 1.0);
    let young = cell(&call, &client, "age-ms");
    assert!((1_000.0..2_000.0).contains(&young), "{young}");
    // The end of a former attachment's stream has no effect.
    let former = client.clone();
    let client = watched.cluster.resume(&client, server(3));
    watched.beat(&client);
    watched.close_stream(&former);
    let question = watched.next_question();
    watched.answer(&question, no_verdicts(&question.call));
    assert_eq!(cell(&question.call, &client, "connection"), 1.0);
    watched.beat(&client);
    watched.close_stream(&client);
    let question = watched.next_question();
    watched.answer(&question, no_verdicts(&question.call));
    assert_eq!(cell(&question.call, &client, "connection"), 3.0);
    assert!(cell(&question.call, &client, "age-ms") > young);
    // A new leader knows the age of the session, but nothing of its connection.
    watched.cluster.change_leader(server(2));
    let question = watched.next_question();
    assert_eq!(cell(&question.call, &client, "connection"), 0.0);
    assert!(cell(&question.call, &client, "age-ms") > young);
}

#[test]
fn detectors_see_the_rest_of_an_announced_restart() {
    let mut watched = Watched::new();
    let mut client = watched.join("g", "a", 4_000);
    watched.beat(&client);
    let question = watched.next_question();
    assert_eq!(cell(&question.call, &client, "declared-pause-ms"), 0.0);
    watched.answer(&question, no_verdicts(&question.call));
    let announce = Operation::Group {
        group: "g".to_owned(),
        member: "a".to_owned(),
        operation: GroupOperation::Report {
            healthy: true,
            restart_delay_ms: Some(10_000),
        },
    };
    let announced = watched.cluster.call(&mut client, announce);
    assert_eq!(announced, Ok(Outcome::GroupChanged));
    watched.beat(&client);
    let question = watched.next_question();
    let (pause, silent) = (
        cell(&question.call, &client, "declared-pause-ms"),
        cell(&question.call, &client, "silent-ms"),
    );
    assert_eq!(pause, 10_000.0 - silent);
}

#[test]
fn detectors_see_how_slow_the_leaders_log_is() {
    let mut watched = Watched::new();
    let _client = watched.open(4_000);
    watched
        .cluster
        .server(server(1))
        .execution
        .observe_log_write(77);
    let call = watched.next_question().call;
    assert_eq!(u64s(table(&call, "observer"), "fsync-ms"), [77]);
}

#[test]
fn operators_see_whether_a_detector_answers() {
    let mut watched = Watched::new();
    let client = watched.open(4_000);
    watched.beat(&client);
    let standing = |watched: &mut Watched| {
        watched.cluster.pass_ms(200);
        let status = watched.cluster.server(server(1)).execution.status();
        assert_eq!(status.detectors.len(), 1);
        status.detectors[0].clone()
    };
    let unasked = standing(&mut watched);
    assert_eq!((unasked.group.as_str(), unasked.answered_at), ("", None));
    let question = watched.next_question();
    let answered_at = watched.cluster.now().tick;
    watched.answer(&question, no_verdicts(&question.call));
    assert_eq!(standing(&mut watched).answered_at, Some(answered_at));
    for faults in 1..=2 {
        let question = watched.next_question();
        let fault = PolicyFailure::Fault {
            kind: "trap".to_owned(),
            message: format!("the {faults}. time"),
        };
        let text = fault.to_string();
        watched.answer(&question, Err(fault));
        let failing = standing(&mut watched);
        assert_eq!(failing.answered_at, Some(answered_at));
        assert_eq!(failing.faults, faults);
        assert_eq!(failing.problem.as_deref(), Some(text.as_str()));
    }
    let question = watched.next_question();
    watched.answer(&question, no_verdicts(&question.call));
    let well = standing(&mut watched);
    assert!(well.answered_at > Some(answered_at));
    assert_eq!((well.faults, well.problem), (0, None));
    let others = watched.cluster.server(server(2)).execution.status();
    assert!(others.detectors.is_empty(), "it does not lead");
}

/// A heartbeat waits for its round when the stream ends. It does not reopen the connection.
#[test]
fn a_touch_from_before_the_end_of_a_stream_does_not_reopen_it() {
    let mut watched = Watched::new();
    let client = watched.open(4_000);
    watched.beat(&client);
    watched.cluster.hold_barriers = true;
    watched.cluster.pass_ms(60);
    watched.beat(&client);
    watched.close_stream(&client);
    watched.cluster.hold_barriers = false;
    watched.cluster.answer_barriers();
    watched.cluster.pass_ms(100);
    let question = watched.next_question();
    assert_eq!(cell(&question.call, &client, "connection"), 3.0);
}

/// A new attachment replaces the connection that was closed.
#[test]
fn a_new_attachment_opens_the_connection() {
    let mut watched = Watched::new();
    let client = watched.open(4_000);
    watched.beat(&client);
    watched.close_stream(&client);
    let client = watched.cluster.resume(&client, server(3));
    let question = watched.next_question();
    assert!(cell(&question.call, &client, "connection") < 2.0);
}
