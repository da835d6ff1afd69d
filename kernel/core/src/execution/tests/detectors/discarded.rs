//! The leader's data on discarded transactions is discarded, too (rule R3): the next session or
//! choice can get the same id.

use folkmoot_proto::client::ClientFrame;

use super::*;
use crate::execution::tests::clients::create;
use crate::execution::tests::cluster::Proposals;

/// The overlay with a session of a long timeout is discarded, and another session gets its id.
#[test]
fn a_session_does_not_inherit_the_deadline_of_a_discarded_one() {
    let mut cluster = Cluster::new(3);
    cluster.proposals = Proposals::Hold;
    let secret = cluster.new_secret();
    let stream = cluster.new_stream();
    let timeout_ms = 300_000;
    cluster.frame(server(2), stream, ClientFrame::Open { secret, timeout_ms });
    cluster.run();
    cluster.refuse_one();
    cluster.proposals = Proposals::Commit;
    let client = cluster.open_for(server(3), 1_000);
    // Its client fails immediately.
    cluster.pass_ms(6_000);
    let lives = cluster.state(server(1)).session(client.session).is_some();
    assert!(!lives, "the ceiling of a session of 1 s is 3 s");
}

/// A session that was never committed is not a subject.
#[test]
fn a_discarded_session_is_not_a_subject() {
    let mut watched = Watched::new();
    watched.cluster.proposals = Proposals::Hold;
    let secret = watched.cluster.new_secret();
    let stream = watched.cluster.new_stream();
    let timeout_ms = 1_000;
    let open = ClientFrame::Open { secret, timeout_ms };
    watched.cluster.frame(server(2), stream, open);
    watched.cluster.run();
    watched.cluster.refuse_one();
    watched.cluster.proposals = Proposals::Commit;
    watched.cluster.close_by_client(server(2), stream);
    let admin = watched.admin.clone();
    let mut asked = 0;
    for _ in 0..60 {
        watched.beat(&admin);
        asked += watched.pass(1_000, no_verdicts);
    }
    assert_eq!(watched.sessions(), 1);
    let ghosts: Vec<_> = match watched.pass_unanswered(5_000).pop() {
        None => Vec::new(),
        Some(question) => question.subjects(),
    };
    let ghosts: Vec<_> = ghosts
        .into_iter()
        .filter(|row| row.key != admin.session.0)
        .collect();
    assert!(ghosts.is_empty(), "asked {asked} times: {ghosts:?}");
}

/// Two clients choose a detector. The overlay with the first choice is discarded, and the second
/// gets its zxid.
#[test]
fn a_discarded_choice_has_no_effect() {
    let mut watched = Watched::without_choice();
    let mut other = watched.cluster.open_for(server(3), 300_000);
    let _silent = watched.open(200_000);
    let choose = |configuration: &str| Operation::SetDetector {
        group: String::new(),
        choice: Some(policy_config(watched.digest, configuration)),
    };
    let (one, two) = (choose("one"), choose("two"));
    watched.cluster.proposals = Proposals::Hold;
    watched.cluster.send(&mut watched.admin, one);
    watched.cluster.pass_ms(100);
    watched.cluster.refuse_one();
    watched.cluster.proposals = Proposals::Commit;
    assert_eq!(watched.cluster.call(&mut other, two), CHOSEN);
    watched.cluster.others.clear();
    let mut questions = Vec::new();
    for _ in 0..100 {
        watched.beat(&other.clone());
        questions.extend(watched.pass_unanswered(1_000));
        if !questions.is_empty() {
            break;
        }
    }
    let question = questions.pop().expect("a question");
    let configuration = String::from_utf8_lossy(&question.call.configuration).into_owned();
    assert_eq!(configuration, "two");
}

/// A batch is refused while a session is held. The session is still held afterwards.
#[test]
fn a_held_session_survives_a_discarded_overlay() {
    let mut expired = Vec::new();
    for phase in 0..20 {
        let mut watched = Watched::new();
        let client = watched.open(2_040);
        watched.pass(2_400, hold_all);
        let pass = |watched: &mut Watched, millis| {
            for question in watched.pass_unanswered(millis) {
                watched.answer(&question, hold_all(&question.call));
            }
        };
        pass(&mut watched, 5 * phase);
        assert!(watched.lives(&client), "it is held");
        let admin = watched.admin.clone();
        watched.cluster.proposals = Proposals::Hold;
        watched.cluster.submit_as(&admin, admin.next, create("/x"));
        watched.cluster.proposals = Proposals::Commit;
        watched.cluster.refuse_one();
        for _ in 0..40 {
            pass(&mut watched, 5);
        }
        if !watched.lives(&client) {
            expired.push(phase);
        }
    }
    assert!(expired.is_empty(), "it expired in phases {expired:?}");
}

/// The transaction that withdraws a suspicion is discarded, after the last detector was removed. It
/// is repeated.
#[test]
fn a_lost_withdrawal_of_a_suspicion_is_repeated() {
    let mut watched = Watched::new();
    let client = watched.join("g", "a", 10_000);
    watched.pass(3_000, suspect_silent);
    assert!(watched.record("g", "a").suspect);
    watched.cluster.proposals = Proposals::Hold;
    let admin = watched.admin.clone();
    let choose = Operation::SetDetector {
        group: String::new(),
        choice: None,
    };
    watched.cluster.submit_as(&admin, admin.next, choose);
    watched.cluster.commit_one();
    watched.cluster.pass_ms(300);
    assert!(
        !watched.cluster.proposed.is_empty(),
        "the suspicion is withdrawn"
    );
    watched.cluster.refuse_one();
    watched.cluster.proposals = Proposals::Commit;
    for _ in 0..20 {
        watched.beat(&client);
        watched.beat(&admin);
        watched.cluster.pass_ms(1_000);
    }
    assert!(watched.lives(&client));
    assert!(!watched.record("g", "a").suspect, "it has no detector");
}

/// The expiry at the ceiling is discarded with the overlay. The session cannot be held for as long
/// again.
#[test]
fn a_lost_expiry_does_not_move_the_ceiling() {
    let mut watched = Watched::new();
    let client = watched.open(2_000);
    watched.pass(5_900, hold_all);
    assert!(watched.lives(&client));
    watched.cluster.proposals = Proposals::Hold;
    watched.pass(400, hold_all);
    while !watched.cluster.proposed.is_empty() {
        watched.cluster.refuse_one();
    }
    watched.cluster.proposals = Proposals::Commit;
    let mut more = 0;
    while watched.lives(&client) && more < 20_000 {
        watched.pass(100, hold_all);
        more += 100;
    }
    assert!(more <= 2_200, "it was held for another {more} ms");
}
