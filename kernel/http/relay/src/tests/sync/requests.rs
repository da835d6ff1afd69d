//! The versions and the limits of a request, and its lease.

use folkmoot_proto::limits::REQUEST_BYTES_MAX;

use super::*;

/// Returns a wish that creates a node. Its id is its version.
fn write(version: u64) -> Wish {
    let operation = TreeOperation::create(format!("/{version}"), "", NodeKind::PERSISTENT);
    Wish {
        version: Some(RequestId(version)),
        ..wish(
            version,
            Subject::Write(Some((operation.into(), Vec::new()))),
        )
    }
}

fn with_wishes(wishes: impl IntoIterator<Item = Wish>) -> Wishes {
    Script::default().request(&Vec::from_iter(wishes))
}

fn with_watches(watches: impl IntoIterator<Item = Watched>) -> Wishes {
    Wishes {
        watches: Vec::from_iter(watches),
        ..Wishes::default()
    }
}

/// Returns whether the relay refuses a request without opening a stream.
fn is_invalid(request: Wishes) -> bool {
    let mut bench = Bench::default();
    match &bench.ask(Ask::Sync(Box::new(request))).outputs[..] {
        [Output::Respond(_, Err(Failure::Invalid(_)))] => true,
        [Output::Open(..)] => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn r87_the_unanswered_versions_follow_each_other() {
    assert!(!is_invalid(with_wishes([write(2), write(1)])));
    assert!(is_invalid(with_wishes([write(2)])));
    assert!(is_invalid(with_wishes([write(1), write(3)])));
    assert!(is_invalid(with_wishes([
        write(1),
        Wish { id: 2, ..write(1) }
    ])));
    assert!(is_invalid(Wishes {
        answered: RequestId(u64::MAX),
        ..Wishes::default()
    }));
}

#[test]
fn each_wish_and_each_watch_has_its_own_id() {
    assert!(is_invalid(with_wishes([
        write(1),
        Wish { id: 1, ..write(2) }
    ])));
    assert!(is_invalid(with_watches([watched(1), watched(1)])));
}

#[test]
fn a_request_has_limits() {
    for excess in [0, 1] {
        let wishes = (1..=WISHES_MAX as u64 + excess).map(write);
        assert_eq!(is_invalid(with_wishes(wishes)), excess > 0);
        let watches = (1..=WATCHES_MAX as u64 + excess).map(watched);
        assert_eq!(is_invalid(with_watches(watches)), excess > 0);
    }
}

#[test]
fn the_mark_of_a_page_has_a_path() {
    for (after, is_path) in [("/w/a", true), ("w//", false)] {
        let mark = WatchMark::Paging {
            after: after.to_owned(),
            first: Zxid(1),
            latest: Zxid(1),
        };
        let request = with_watches([Watched { mark, ..watched(1) }]);
        assert_eq!(is_invalid(request), !is_path);
    }
}

#[test]
fn an_answer_that_the_cluster_never_gave_is_a_wrong_number() {
    let mut script = Script::default();
    script.submit(Wishes {
        answered: RequestId(4),
        ..with_wishes([write(5)])
    });
    let expected = RequestId(1);
    let wrong = Err(Failure::WrongNumber { expected });
    assert_eq!(script.timed_answer().0, wrong);
    assert_eq!(script.unanswered, []);
}

#[test]
fn r87_a_request_without_a_change_sends_no_write() {
    let (mut script, hold) = granted(lock(), GRANT);
    script.submit(Wishes {
        wait_ms: None,
        ..script.request(&[hold])
    });
    let (answer, waited_ms) = script.timed_answer();
    let Ok(Response::Synced(synced)) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(script.unanswered, []);
    assert_eq!(synced.wishes, []);
    assert_eq!(waited_ms, 2000);
    assert_eq!(synced.terms.lease_ms, 9900 + 1980);
}

#[test]
fn r87_news_waits_for_a_heartbeat_only_if_the_lease_is_due() {
    for (wait_ms, heartbeats, lease_ms) in [(Some(1000), 0, 0), (Some(0), 1, 9900), (None, 1, 9900)]
    {
        let mut script = Script::default();
        script.submit(Wishes {
            wait_ms,
            ..with_wishes([write(1)])
        });
        script.reply(Err(Refusal::DiskFull));
        let synced = script.synced();
        assert_eq!(synced.answered, RequestId(1));
        assert_eq!(script.heartbeats, heartbeats);
        assert_eq!(synced.terms.lease_ms, lease_ms);
    }
}

#[test]
fn a_request_carries_out_a_limited_number_of_versions() {
    let mut script = Script::default();
    script.submit(with_wishes((1..=STEPS_MAX as u64 + 1).map(write)));
    assert_eq!(script.unanswered.len(), STEPS_MAX);
    assert!(script.unanswered.iter().all(|it| it.acked_up_to.0 == 0));
    for _ in 0..STEPS_MAX {
        script.reply(Err(Refusal::DiskFull));
    }
    let synced = script.synced();
    assert_eq!(synced.answered.0, STEPS_MAX as u64);
    assert_eq!(synced.wishes.len(), STEPS_MAX);
}

#[test]
fn r87_steps_without_replies_do_not_keep_the_lease_back() {
    let mut script = Script::default();
    let request = Wishes {
        wait_ms: Some(2000),
        ..with_wishes([write(1), write(2)])
    };
    script.submit(request.clone());
    let stuck = script.synced();
    assert_eq!(stuck.answered, RequestId::ZERO);
    assert_eq!(stuck.terms.lease_ms, 9900 + 1980);

    script.submit(request);
    assert_eq!(script.unanswered.len(), 2, "a step is sent again");
    script.reply(Err(Refusal::DiskFull));
    let (answer, waited_ms) = script.timed_answer();
    assert!(matches!(answer, Ok(Response::Synced(it)) if it.answered.0 == 1));
    assert_eq!(waited_ms, 100);
}

#[test]
fn a_step_that_is_not_admitted_is_sent_again_unless_there_is_no_leader() {
    let not_admitted = |reason| ServerFrame::NotAdmitted {
        id: RequestId(1),
        reason,
    };
    let mut script = Script::default();
    script.submit(with_wishes([write(1)]));
    let sent = std::mem::take(&mut script.unanswered);
    script.frame(not_admitted(NotAdmitted::Overloaded));
    assert_eq!(script.unanswered, []);
    script.pass(10);
    assert_eq!(script.unanswered, sent);

    script.frame(not_admitted(NotAdmitted::NoLeader));
    let no_leader = Unavailable::NotAdmitted(NotAdmitted::NoLeader);
    assert_eq!(script.responses, [Err(no_leader.into())]);
}

#[test]
fn a_write_that_is_too_large_only_uses_up_its_version() {
    let operation = TreeOperation::set("/a", vec![0; REQUEST_BYTES_MAX], None);
    let mut large = wish(1, Subject::Write(Some((operation.into(), Vec::new()))));
    let (sent, news) = Script::default().step(&mut large, Ok(Outcome::Synced));
    assert_eq!(sent, Operation::Sync);
    assert!(matches!(
        news.result,
        Some((_, Err(Refusal::TooLarge { .. })))
    ));
    assert!(news.is_forgotten);
}

#[test]
fn a_later_request_ends_the_wait_of_an_earlier_one() {
    let mut script = Script::default();
    script.submit(Wishes::default());
    assert_eq!(script.responses, []);
    script.submit(Wishes::default());
    assert!(matches!(script.timed_answer(), (Ok(_), 0)));
    assert!(matches!(script.timed_answer(), (Ok(_), 2000)));
}

#[test]
fn a_replaced_request_does_not_postpone_the_next_lease() {
    let mut script = Script::default();
    // Both arrive before the first heartbeat is acknowledged.
    let copy = Ask::Sync(Box::new(script.request(&[])));
    script.bench.ask(copy.clone());
    let first_outputs = std::mem::take(&mut script.bench.outputs);
    script.bench.ask(copy);
    script.bench.outputs.splice(0..0, first_outputs);
    script.serve();
    assert_eq!(script.synced().terms.next_ms, 0);
    assert_eq!(script.synced().terms.next_ms, u64::from(TIMEOUT_MS) / 5);
}

#[test]
fn the_paths_that_outlast_a_request_count_as_cached() {
    let path = format!("/{}", "p".repeat(900));
    let hold = Hold {
        mount: path.clone(),
        ..lock()
    };
    let (mut script, _) = granted(hold, GRANT);
    assert!(script.bench.relay.cached_bytes > path.len());

    let watch = Watched {
        path: path.clone(),
        ..watched(1)
    };
    for (watches, has_path) in [(vec![watch], true), (Vec::new(), false)] {
        script.submit(Wishes {
            watches,
            ..script.request(&[])
        });
        script.synced();
        assert_eq!(script.bench.relay.cached_bytes > path.len(), has_path);
    }
}

#[test]
fn a_slow_server_finds_the_loss_of_the_last_grant_in_a_long_list() {
    let (mut script, held) = granted(lock(), GRANT);
    let with_id = |id| Wish {
        id,
        subject: Subject::Hold(Hold {
            mount: format!("/locks-{id}"),
            ..lock()
        }),
        ..held.clone()
    };
    let wishes = Vec::from_iter((1..=900).map(with_id));
    script.deleted.insert("/locks-900/holders/l".to_owned());
    let mut lost = BTreeSet::new();
    // The client lists its grants in turns, so the server forgets them between two long lists.
    for listed in [wishes.as_slice(), &[]].repeat(4) {
        script.reads_left = Some(300);
        script.submit(script.request(listed));
        let news = script.synced().wishes.into_iter();
        lost.extend(
            news.filter(|it| it.state == WishState::Lost)
                .map(|it| it.id),
        );
    }
    assert_eq!(lost, BTreeSet::from([900]));
}
