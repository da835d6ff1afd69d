//! The ways in which a hold gives its grants back.

use serde_json::json;

use super::*;

/// The reply of a queue.
const DELIVERIES: &str =
    r#"{"items":[{"token":9,"guard":"taken/a"},{"token":9,"guard":"taken/b"}]}"#;

fn given_up(hold: Hold, reply: &str) -> (Script, Wish) {
    let (script, mut wish) = granted(hold, reply);
    wish.is_wanted = false;
    (script, wish)
}

fn with_outcome() -> Hold {
    Hold {
        outcome: Some(r#"{"rows":3}"#.to_owned()),
        ..lock()
    }
}

fn rejected(code: &str) -> Reply {
    Err(Refusal::Rejected {
        code: code.to_owned(),
        message: String::new(),
        details: Vec::new(),
    })
}

fn fault() -> Reply {
    Err(Refusal::PluginFault {
        kind: "panic".to_owned(),
        message: String::new(),
    })
}

fn has_outcome(release: &Operation) -> bool {
    called(release).1.get("outcome").is_some()
}

#[test]
fn a_release_has_the_grant_the_further_keys_and_the_outcome() {
    let mut hold = with_outcome();
    hold.release_with.insert("delay_ms".to_owned(), 5.into());
    let (mut script, mut wish) = given_up(hold, GRANT);
    let (release, news) = script.step(&mut wish, invoked("{}"));
    let argument = json!({"token": 9, "guard": "holders/l", "delay_ms": 5, "outcome": {"rows": 3}});
    assert_eq!(called(&release), ("release", argument));
    assert!(news.state == WishState::Ended && news.is_forgotten);
}

#[test]
fn r87_a_release_is_repeated_after_growing_pauses() {
    let (mut script, mut wish) = given_up(lock(), GRANT);
    for pause_ms in [25, 50, 100, 200, 400, 800, 800] {
        let (release, news) = script.step(&mut wish, Err(Refusal::DiskFull));
        assert_eq!(called(&release).0, "release");
        assert_eq!(news.state, WishState::Ending);
        assert!(!news.needs_version);
        assert_eq!(script.pause_of(&mut wish), pause_ms);
    }
    script.step(&mut wish, Err(Refusal::internal_error()));
    assert_eq!(script.pause_of(&mut wish), 5000);
    assert!(script.step(&mut wish, invoked("{}")).1.is_forgotten);
}

#[test]
fn a_pause_passes_although_the_client_discards_the_responses() {
    let (mut script, mut wish) = given_up(lock(), GRANT);
    script.step(&mut wish, Err(Refusal::internal_error()));
    let needs_version = [0; 6].map(|_| {
        script.submit(script.request(std::slice::from_ref(&wish)));
        let news = script.synced().wishes;
        script.pass(1000);
        news.iter().any(|it| it.needs_version)
    });
    assert_eq!(needs_version, [false, false, false, false, false, true]);
}

#[test]
fn a_release_that_can_never_succeed_ends_the_hold_with_its_error() {
    for (hold, code) in [(lock(), "bad-arguments"), (with_outcome(), "not-holder")] {
        let (mut script, mut wish) = given_up(hold, GRANT);
        let (_, news) = script.step(&mut wish, rejected(code));
        assert_eq!(news.result.unwrap().1, rejected(code));
        assert!(news.is_forgotten);
    }
}

#[test]
fn a_rejected_outcome_does_not_keep_the_grant() {
    let (mut script, mut wish) = given_up(with_outcome(), GRANT);
    let (release, news) = script.step(&mut wish, rejected("bad-outcome"));
    assert!(has_outcome(&release) && news.needs_version);
    assert_eq!(news.result.unwrap().1, rejected("bad-outcome"));
    let (release, news) = script.step(&mut wish, invoked("{}"));
    assert!(!has_outcome(&release) && news.is_forgotten);
}

#[test]
fn an_outcome_is_left_out_after_five_faults() {
    let (mut script, mut wish) = given_up(with_outcome(), GRANT);
    let releases = (0..6).map(|_| script.step(&mut wish, fault()).0);
    let outcomes = Vec::from_iter(releases.map(|it| has_outcome(&it)));
    assert_eq!(outcomes, [true, true, true, true, true, false]);
}

#[test]
fn each_delivery_is_returned() {
    let take = Hold {
        release: Some("return".to_owned()),
        ..lock()
    };
    let (mut script, mut wish) = given_up(take, DELIVERIES);
    for (guard, is_last) in [("taken/a", false), ("taken/b", true)] {
        let (release, news) = script.step(&mut wish, invoked("{}"));
        let argument = json!({"token": 9, "guard": guard});
        assert_eq!(called(&release), ("return", argument));
        assert_eq!(news.is_forgotten, is_last);
        assert_eq!(news.needs_version, !is_last);
    }
}

#[test]
fn a_hold_without_a_release_leaves_its_deliveries_alone() {
    let take = Hold {
        release: None,
        ..lock()
    };
    let (mut script, mut wish) = given_up(take, DELIVERIES);
    let (sent, news) = script.step(&mut wish, Ok(Outcome::Synced));
    assert_eq!(sent, Operation::Sync);
    assert!(news.is_forgotten);
}

#[test]
fn a_reply_without_a_grant_ends_the_hold() {
    let mut take = wish(1, Subject::Hold(lock()));
    let (_, news) = Script::default().step(&mut take, invoked(r#"{"items":[]}"#));
    assert!(news.state == WishState::Ended && news.is_forgotten);
}

/// Returns the news after a second hold has got the grant of the first.
fn repeated(second: Hold) -> (Script, Wish, Vec<News>) {
    let (mut script, first) = granted(lock(), GRANT);
    let second = Wish {
        version: Some(RequestId(2)),
        ..wish(2, Subject::Hold(second))
    };
    script.submit(script.request(&[first.clone(), second]));
    script.reply(invoked(GRANT));
    let news = script.synced().wishes;
    (script, first, news)
}

#[test]
fn a_reentrant_lock_gets_a_release_for_a_hold_that_has_failed() {
    let (mut script, mut first, news) = repeated(Hold {
        argument: br#"{"name":"l","wait_ms":0}"#.to_vec(),
        ..lock()
    });
    let (_, refused) = news[1].result.clone().unwrap();
    assert_eq!(refused.unwrap_err().rejection_code(), Some("held"));
    assert!(news[1].is_forgotten);
    first.mark = news[0].mark.clone();
    first.is_wanted = false;
    for is_last in [false, true] {
        let (release, news) = script.step(&mut first, invoked("{}"));
        assert_eq!(called(&release).0, "release");
        assert_eq!(news.is_forgotten, is_last);
    }
}

#[test]
fn a_hold_beside_a_holder_of_its_session_ends_at_its_time_limit_or_when_it_is_given_up() {
    for (is_wanted, refusal, expected_ms) in [
        (true, Refusal::DeadlineExceeded, 300),
        (false, Refusal::WaitCancelled, 0),
    ] {
        let second = Hold {
            argument: br#"{"name":"l","wait_ms":300}"#.to_vec(),
            ..lock()
        };
        let (mut script, mut first, news) = repeated(second.clone());
        assert_eq!(news[1].state, WishState::Waiting);
        first.mark = news[0].mark.clone();
        let second = Wish {
            is_wanted,
            mark: news[1].mark.clone(),
            ..wish(2, Subject::Hold(second))
        };
        script.submit(Wishes {
            wait_ms: None,
            ..script.request(&[first, second])
        });
        let (Ok(Response::Synced(synced)), waited_ms) = script.timed_answer() else {
            panic!("the request fails");
        };
        assert_eq!(waited_ms, expected_ms);
        assert!(matches!(&synced.wishes[..], [news] if news.id == 2 && news.is_forgotten));
        assert_eq!(synced.wishes[0].result, Some((Zxid::ZERO, Err(refusal))));
    }
}

#[test]
fn a_hold_asks_again_with_what_is_left_of_its_time_limit() {
    let second = Hold {
        argument: br#"{"name":"l","wait_ms":300}"#.to_vec(),
        ..lock()
    };
    let (mut script, _, news) = repeated(second.clone());
    script.pass(100);
    let mut second = Wish {
        mark: news[1].mark.clone(),
        ..wish(2, Subject::Hold(second))
    };
    script.submit(script.request(&[second.clone()]));
    let turn = script.synced().wishes.remove(0);
    assert!(turn.needs_version);
    second.mark = turn.mark;
    let (acquire, _) = script.step(&mut second, invoked(GRANT));
    assert_eq!(
        called(&acquire),
        ("acquire", json!({"name": "l", "wait_ms": 200}))
    );
}

#[test]
fn a_nested_hold_accepts_the_grant_of_another() {
    let (_, _, news) = repeated(Hold {
        is_nested: true,
        ..lock()
    });
    let states = Vec::from_iter(news.iter().map(|it| (it.id, it.state)));
    assert_eq!(states, [(2, WishState::Held)]);
}

/// Returns a hold that waits, and one that was given up after an attempt with its version had asked for the lock.
fn rivals(script: &mut Script) -> Vec<Wish> {
    let mut first = wish(1, Subject::Hold(lock()));
    script.step(&mut first, Ok(Outcome::Waiting(Ticket(5))));
    let second = Wish {
        version: Some(RequestId(2)),
        is_wanted: false,
        ..wish(2, Subject::Hold(lock()))
    };
    vec![first, second]
}

fn result_of_first() -> ServerFrame {
    ServerFrame::Completion {
        ticket: Ticket(5),
        id: RequestId(1),
        zxid: TOKEN,
        reply: invoked(GRANT),
    }
}

fn reply_to(version: u64, reply: Reply) -> ServerFrame {
    ServerFrame::Reply {
        id: RequestId(version),
        zxid: Zxid(1000),
        reply,
    }
}

/// Delivers frames that the server has sent together. Returns the states in the response.
fn states_after(script: &mut Script, frames: Vec<ServerFrame>) -> Vec<(u64, WishState)> {
    let mut outputs = Vec::new();
    for frame in frames {
        outputs.append(&mut script.bench.frame(frame).outputs);
    }
    script.bench.outputs = outputs;
    script.serve();
    let news = script.synced().wishes;
    news.iter().map(|it| (it.id, it.state)).collect()
}

#[test]
fn r87_a_new_stream_does_not_hide_the_result_that_has_a_repeated_grant() {
    let request = Wishes {
        answered: RequestId(1),
        wait_ms: Some(1000),
        wishes: rivals(&mut Script::default()),
        ..Wishes::default()
    };
    let mut script = Script::default();
    script.bench.ask(Ask::Sync(Box::new(request)));
    let frames = vec![
        attached(KEY, 2),
        reply_to(2, invoked(GRANT)),
        result_of_first(),
    ];
    let expected = [(1, WishState::Held), (2, WishState::Ended)];
    assert_eq!(states_after(&mut script, frames), expected);
}

#[test]
fn r87_an_acknowledgement_does_not_hide_the_result_that_has_a_repeated_grant() {
    let mut script = Script::default();
    let mut wishes = rivals(&mut script);
    wishes.push(Wish {
        version: Some(RequestId(3)),
        mark: serde_json::from_str(r#"{"phase":"over","results":[4]}"#).unwrap(),
        ..wish(3, Subject::Write(None))
    });
    script.submit(Wishes {
        wait_ms: Some(1000),
        ..script.request(&wishes)
    });
    let frames = vec![
        result_of_first(),
        reply_to(2, invoked(GRANT)),
        reply_to(3, Ok(Outcome::Acknowledged)),
        result_of_first(),
    ];
    let expected = [
        (1, WishState::Held),
        (2, WishState::Ended),
        (3, WishState::Ended),
    ];
    assert_eq!(states_after(&mut script, frames), expected);
}

#[test]
fn r87_a_refused_read_does_not_hide_the_result_that_has_a_repeated_grant() {
    let request = Wishes {
        answered: RequestId(1),
        wait_ms: Some(1000),
        wishes: rivals(&mut Script::default()),
        ..Wishes::default()
    };
    let mut script = Script::default();
    script.bench.ask(Ask::Sync(Box::new(request)));
    let outputs = &script.bench.attach(2).outputs;
    let fence = outputs.iter().find_map(|output| match output {
        Output::Send(_, ClientFrame::Read(read)) if matches!(read.query, Query::Exists { .. }) => {
            Some(read.id)
        }
        _ => None,
    });
    let refusal = ServerFrame::ReadReply {
        id: fence.unwrap(),
        zxid: Zxid(1000),
        result: Err(ReadRefusal::TooManyReads),
    };
    let frames = vec![refusal, reply_to(2, invoked(GRANT)), result_of_first()];
    let expected = [(1, WishState::Held), (2, WishState::Ended)];
    assert_eq!(states_after(&mut script, frames), expected);
}
