//! Tests of grants, against the commands that a session sends.

use folkmoot_proto::client::{ReadOutcome, Stat};
use folkmoot_proto::{Digest, WallTime};
use tokio::sync::mpsc::UnboundedReceiver;

use super::*;
use crate::error::{InstallError, WriteError};
use crate::session::driver::{Command, RequestResult};
use crate::session::pending::PendingRequest;
use crate::session::tests::{unattended, without_lease};
use crate::{Counter, Lock, Semaphore};

const BOUND: Duration = Duration::from_millis(50);

/// Returns the next command that sends something.
async fn next(inbox: &mut UnboundedReceiver<Command>) -> Command {
    loop {
        let command = tokio::time::timeout(Duration::from_secs(5), inbox.recv()).await;
        match command
            .expect("a command is sent")
            .expect("a handle is left")
        {
            // Without the task's side, the grant would count as lost.
            Command::FollowGrant { following, .. } => {
                tokio::spawn(async move { following.lease.closed().await });
            }
            Command::ForgetGrant { .. } => {}
            command => return command,
        }
    }
}

/// Returns the next request: its text, and the handle for the reply.
async fn request(inbox: &mut UnboundedReceiver<Command>) -> (String, PendingRequest) {
    match next(inbox).await {
        Command::Request {
            operation, pending, ..
        } => (text(&operation), pending),
        _ => panic!("not a request"),
    }
}

fn text(operation: &Operation) -> String {
    match operation {
        Operation::Invoke {
            operation, payload, ..
        } => format!("{operation} {}", String::from_utf8_lossy(payload)),
        other => format!("{other:?}"),
    }
}

fn granted(token: u64) -> RequestResult {
    let grant = format!("{{\"token\":{token},\"guard\":\"holders/l\"}}");
    Ok((Zxid(token), Outcome::Invoked(grant.into_bytes())))
}

fn released() -> RequestResult {
    Ok((Zxid(100), Outcome::Invoked(b"{}".to_vec())))
}

fn throttled() -> RequestResult {
    let mount = "/locks".to_owned();
    Err(Refusal::MountThrottled { mount }.into())
}

/// Polls a future until it has sent its command.
async fn begin<F: Future>(future: &mut std::pin::Pin<Box<F>>) {
    let polled = tokio::time::timeout(Duration::from_millis(5), future).await;
    assert!(polled.is_err(), "the future is already complete");
}

/// Acquires the lock `l` with the token 9.
async fn acquired(session: &Session, inbox: &mut UnboundedReceiver<Command>) -> GrantGuard {
    let lock = Lock::new(session, "/locks", "l");
    let mut acquiring = Box::pin(lock.acquire());
    begin(&mut acquiring).await;
    request(inbox).await.1.answer(granted(9));
    acquiring.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_the_lock_of_a_client_waits_while_its_mount_is_throttled() {
    let (session, mut inbox) = unattended(None);
    let mut lock = Lock::new(&session, "/locks", "l");
    let mut acquiring = Box::pin(lock.acquire());
    begin(&mut acquiring).await;
    request(&mut inbox).await.1.answer(throttled());
    assert!(acquiring.await.is_err_and(|error| error.is_retryable()));

    lock.outwaits_throttling = true;
    let cluster = async {
        request(&mut inbox).await.1.answer(throttled());
        request(&mut inbox).await.1.answer(granted(9));
    };
    let (guard, ()) = tokio::join!(lock.acquire(), cluster);
    assert_eq!(guard.unwrap().token(), Zxid(9));
}

fn is_timeout(result: Result<(), CallError>) -> bool {
    matches!(
        result,
        Err(CallError::NoResponse(NoResponse::TimedOut { after })) if after == BOUND
    )
}

#[tokio::test(start_paused = true)]
async fn requests_time_out_without_a_reply() {
    let (session, _asked) = unattended(Some(BOUND));
    let digest = Digest::sha256(b"");
    let lock = |name| Lock::new(&session, "/locks", name);
    let of_lock = |error| match error {
        GrantError::Call(error) => error,
        error @ GrantError::NotHeld { .. } => panic!("{error}"),
    };
    let results = tokio::time::timeout(BOUND * 20, async {
        [
            Counter::new(&session, "/counter").add(1).await.map(drop),
            lock("a").try_acquire().await.map(drop).map_err(of_lock),
            lock("b").acquire().await.map(drop).map_err(of_lock),
            session
                .mount("/m", digest, "")
                .await
                .map(drop)
                .map_err(CallError::from),
            match session.install(b"", "name").await {
                Err(InstallError::Write(error)) => Err(error.into()),
                other => panic!("{other:?}"),
            },
        ]
    });
    for result in results.await.expect("every request ends") {
        assert!(is_timeout(result.clone()), "{result:?}");
    }
}

/// The first request that timed out keeps its turn until the cluster answers.
#[tokio::test(start_paused = true)]
async fn an_outage_ends_every_acquire_of_a_lock() {
    let (session, _asked) = without_lease(Some(BOUND));
    let lock = Lock::new(&session, "/locks", "l");
    for _ in 0..2 {
        let acquired = tokio::time::timeout(BOUND * 20, lock.acquire()).await;
        let error = acquired.expect("it times out").unwrap_err();
        assert_eq!(
            error,
            CallError::from(NoResponse::TimedOut { after: BOUND }).into()
        );
    }
}

/// Rule R13: a paused holder can write after the lock was granted to another session.
#[tokio::test]
async fn a_write_through_the_guards_session_carries_the_guard() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let mut writing = Box::pin(guard.session().set("/a", "1", None));
    begin(&mut writing).await;
    let Command::Request { guards, .. } = next(&mut inbox).await else {
        panic!("not a request");
    };
    let path = "/locks/holders/l".to_owned();
    let token = Zxid(9);
    assert_eq!(guards, [Guard { path, token }]);
}

#[tokio::test]
async fn a_confirmed_wait_has_no_time_limit() {
    let (session, mut inbox) = unattended(Some(BOUND));
    let lock = Lock::new(&session, "/locks", "l");
    let acquiring = tokio::spawn(async move { lock.acquire().await.map(|guard| guard.token()) });
    let (asks, mut acquire) = request(&mut inbox).await;
    assert_eq!(asks, "acquire {\"name\":\"l\"}");
    acquire.wait();
    tokio::time::sleep(BOUND * 2).await;
    assert!(acquire.answer(granted(9)).is_none());
    assert_eq!(acquiring.await.unwrap(), Ok(Zxid(9)));
}

#[tokio::test(start_paused = true)]
async fn try_acquire_for_gives_up_if_the_cluster_does_not_answer() {
    let (session, mut inbox) = unattended(Some(BOUND));
    let lock = Lock::new(&session, "/locks", "l");
    let acquiring = tokio::spawn(async move { lock.try_acquire_for(BOUND).await.map(drop) });
    let (_, mut acquire) = request(&mut inbox).await;
    acquire.wait();
    let acquired = tokio::time::timeout(BOUND * 20, acquiring).await;
    let error = acquired.expect("it times out").unwrap().unwrap_err();
    assert!(error.outcome_is_unknown(), "{error}");
    let cancels = next(&mut inbox).await;
    assert!(matches!(cancels, Command::Cancel { pending: None, .. }));
    // The lock is granted after all, and is released.
    let back = acquire.answer(granted(9)).expect("a release");
    assert_eq!(
        text(&back.operation),
        "release {\"token\":9,\"guard\":\"holders/l\"}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_request_of_another_task_is_no_contention() {
    let (session, _unanswered) = unattended(None);
    let lock = Lock::new(&session, "/locks", "l");
    // The first request keeps the turn.
    let first = lock.try_acquire_for(BOUND).await;
    let second = lock.try_acquire_for(BOUND).await;
    for result in [first, second, lock.try_acquire().await] {
        assert!(matches!(
            result,
            Err(GrantError::Call(CallError::NoResponse(
                NoResponse::TimedOut { .. }
            )))
        ));
    }
}

#[tokio::test]
async fn a_dropped_acquire_is_cancelled_and_its_grant_released() {
    let (session, mut inbox) = unattended(None);
    let lock = Lock::new(&session, "/locks", "l");
    let mut acquiring = Box::pin(lock.acquire());
    begin(&mut acquiring).await;
    let (_, acquire) = request(&mut inbox).await;
    assert!(acquire.answer(granted(9)).is_none());
    // The reply has arrived, but the future is not polled again.
    drop(acquiring);
    let Command::Missed(missed) = next(&mut inbox).await else {
        panic!("the task is not notified of the missed reply");
    };
    let back = missed.follow().expect("a release");
    assert_eq!(
        text(&back.operation),
        "release {\"token\":9,\"guard\":\"holders/l\"}"
    );
    // The release is repeated until it succeeds.
    let again = (back.on_abandoned)(throttled()).expect("another");
    assert_eq!(again.after, RELEASE_PAUSE);
    assert_eq!(text(&again.operation), text(&back.operation));
    let bug = Err(folkmoot_proto::reply::Refusal::internal_error().into());
    let again = (again.on_abandoned)(bug).expect("another after a bug of the leader");
    assert_eq!(again.after, BUG_PAUSE);
    assert!((again.on_abandoned)(released()).is_none());
}

#[tokio::test]
async fn tasks_of_one_session_take_turns() {
    let (session, mut inbox) = unattended(None);
    let lock = Lock::new(&session, "/locks", "l");
    let first = tokio::spawn({
        let lock = lock.clone();
        async move { lock.acquire().await }
    });
    let (_, acquire) = request(&mut inbox).await;
    acquire.answer(granted(9));
    let guard = first.await.unwrap().unwrap();
    let other = Lock::new(&session, "/locks", "l");
    assert!(matches!(other.try_acquire().await, Ok(None)));
    assert!(matches!(other.try_acquire_for(BOUND).await, Ok(None)));
    let mut second = Box::pin(other.acquire());
    begin(&mut second).await;
    drop(guard);
    begin(&mut second).await;
    let (asks, release) = request(&mut inbox).await;
    assert_eq!(asks, "release {\"token\":9,\"guard\":\"holders/l\"}");
    // Now, the second acquire would get the same token.
    assert!(inbox.try_recv().is_err(), "it overtakes the release");
    let again = release.answer(throttled()).expect("another release");
    begin(&mut second).await;
    assert!(inbox.try_recv().is_err(), "it overtakes the release");
    assert!((again.on_abandoned)(released()).is_none());
    begin(&mut second).await;
    let (asks, acquire) = request(&mut inbox).await;
    assert_eq!(asks, "acquire {\"name\":\"l\"}");
    acquire.answer(granted(11));
    assert_eq!(second.await.unwrap().token(), Zxid(11));
}

/// Each of their grants has a node of its own, so that a release cannot end another grant.
#[tokio::test]
async fn shared_locks_and_permits_do_not_take_turns() {
    let (session, mut inbox) = unattended(None);
    let shared = Lock::shared(&session, "/locks", "l").request;
    let permits = Semaphore::new(&session, "/semaphores", "l").with_permits(2);
    let reader = "acquire {\"name\":\"l\",\"shared\":true}";
    let permits = (permits.request, "acquire {\"name\":\"l\",\"permits\":2}");
    for (handle, expected) in [(shared, reader), permits] {
        let mut guards = Vec::new();
        for token in [9, 10] {
            let mut acquiring = Box::pin(handle.acquire());
            begin(&mut acquiring).await;
            let (asks, acquire) = request(&mut inbox).await;
            assert_eq!(asks, expected);
            acquire.answer(granted(token));
            guards.push(acquiring.await.unwrap());
        }
        drop(guards);
        for _ in 0..2 {
            let (asks, _) = request(&mut inbox).await;
            assert!(asks.starts_with("release"), "{asks}");
        }
    }
}

#[tokio::test]
async fn a_release_is_repeated_after_a_temporary_refusal() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let releasing = tokio::spawn(guard.release());
    request(&mut inbox).await.1.answer(throttled());
    // Otherwise the lock would stay held after space has been freed.
    let refused = Err(Refusal::DiskFull.into());
    request(&mut inbox).await.1.answer(refused);
    let (asks, release) = request(&mut inbox).await;
    assert_eq!(asks, "release {\"token\":9,\"guard\":\"holders/l\"}");
    release.answer(released());
    assert_eq!(releasing.await.unwrap(), Ok(()));
    assert!(inbox.try_recv().is_err(), "it is released once");
}

/// Otherwise, it would fail when the other grant has been released.
#[tokio::test]
async fn a_release_does_not_depend_on_another_grant() {
    let (session, mut inbox) = unattended(None);
    let other = Guard {
        path: "/locks/holders/other".to_owned(),
        token: Zxid(7),
    };
    let guard = acquired(&session.guarded_by(other), &mut inbox).await;
    let mut releasing = Box::pin(guard.release());
    begin(&mut releasing).await;
    match next(&mut inbox).await {
        Command::Request { guards, .. } => assert_eq!(guards, []),
        _ => panic!("not a request"),
    }
}

#[tokio::test]
async fn a_dropped_release_continues() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let mut releasing = Box::pin(guard.release());
    begin(&mut releasing).await;
    drop(releasing);
    let (_, release) = request(&mut inbox).await;
    assert!(release.answer(throttled()).is_some(), "it is repeated");
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_dropped_between_two_attempts_continues() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let mut releasing = Box::pin(guard.release());
    begin(&mut releasing).await;
    request(&mut inbox).await.1.answer(throttled());
    begin(&mut releasing).await;
    assert!(inbox.try_recv().is_err(), "there is no pause");
    drop(releasing);
    let (asks, release) = request(&mut inbox).await;
    assert_eq!(asks, "release {\"token\":9,\"guard\":\"holders/l\"}");
    assert!(release.answer(throttled()).is_some(), "it is repeated");
    let ended: WriteError = NoResponse::RuntimeStopped.into();
    assert_eq!(pause_before_repeat(&ended.into()), None);
}

#[tokio::test]
async fn only_a_limited_wait_ends_before_the_request_timeout() {
    let bound = REPLY_GRACE + BOUND * 4;
    let (session, _asked) = unattended(Some(bound));
    let plain = plain(&session);
    let (limited, other) = tokio::join!(plain.try_acquire_for(BOUND), plain.try_acquire());
    for (result, after) in [(limited, BOUND + REPLY_GRACE), (other, bound)] {
        let expected = CallError::from(NoResponse::TimedOut { after });
        assert_eq!(result.unwrap_err(), GrantError::Call(expected));
    }
}

fn plain(session: &Session) -> GrantRequest {
    GrantRequest::new(session, "/locks/").with("name", "l")
}

/// Answers the next request, which must have this operation.
async fn serve(inbox: &mut UnboundedReceiver<Command>, operation: &str, result: RequestResult) {
    let (asks, pending) = request(inbox).await;
    assert!(asks.starts_with(operation), "{asks}");
    assert!(pending.answer(result).is_none());
}

/// Answers the read of the node of the grant 9.
async fn show_count(inbox: &mut UnboundedReceiver<Command>, count: &str) {
    let Command::Read { answer, .. } = next(inbox).await else {
        panic!("not a read");
    };
    let stat = Stat {
        czxid: Zxid(9),
        mzxid: Zxid(9),
        pzxid: Zxid(9),
        ctime: WallTime(0),
        mtime: WallTime(0),
        version: u64::from(!count.is_empty()),
        cversion: 0,
        ephemeral_owner: None,
        num_children: 0,
        data_length: 0,
    };
    let data = count.as_bytes().to_vec();
    let _ = answer
        .0
        .send(Ok((Zxid(9), ReadOutcome::Node { data, stat })));
}

#[tokio::test]
async fn only_a_reentrant_lock_has_a_second_holder_and_each_reply_is_released() {
    for count in ["", "1"] {
        let (session, mut inbox) = unattended(None);
        let first = acquired(&session, &mut inbox).await;
        let plain = plain(&session);
        let (second, ()) = tokio::join!(plain.try_acquire(), async {
            serve(&mut inbox, "acquire", granted(9)).await;
            show_count(&mut inbox, count).await;
        });
        let second = second.unwrap();
        assert_eq!(second.is_some(), count == "1");
        // Neither a refused request nor an abandoned one sends a release while the grant is held.
        begin(&mut Box::pin(plain.acquire())).await;
        serve(&mut inbox, "acquire", granted(9)).await;
        assert!(matches!(next(&mut inbox).await, Command::Cancel { .. }));
        drop((first, second));
        for _ in 0..3 {
            serve(&mut inbox, "release", released()).await;
        }
        assert!(inbox.try_recv().is_err());
    }
}

#[tokio::test]
async fn a_lock_waits_for_a_holder_of_another_type() {
    let (session, mut inbox) = unattended(None);
    #[expect(deprecated, reason = "released programs call it")]
    let first = GrantGuard::new(&session, "/locks", br#"{"token":9,"guard":"holders/l"}"#);
    let lock = Lock::new(&session, "/locks", "l");
    let mut second = Box::pin(lock.acquire());
    begin(&mut second).await;
    serve(&mut inbox, "acquire", granted(9)).await;
    begin(&mut second).await;
    show_count(&mut inbox, "").await;
    begin(&mut second).await;
    drop(first);
    begin(&mut second).await;
    for _ in 0..2 {
        serve(&mut inbox, "release", released()).await;
    }
    assert!(inbox.try_recv().is_err(), "it overtakes the releases");
    begin(&mut second).await;
    serve(&mut inbox, "acquire", granted(11)).await;
    assert_eq!(second.await.unwrap().token(), Zxid(11));
}

#[tokio::test]
async fn a_grant_that_is_released_before_its_repeat_arrives_is_asked_for_again() {
    let (session, mut inbox) = unattended(None);
    let first = acquired(&session, &mut inbox).await;
    let plain = plain(&session);
    let second = tokio::spawn(async move { plain.acquire().await });
    let (_, acquire) = request(&mut inbox).await;
    drop(first);
    acquire.answer(granted(9));
    serve(&mut inbox, "release", released()).await;
    show_count(&mut inbox, "").await;
    serve(&mut inbox, "release", released()).await;
    serve(&mut inbox, "acquire", granted(11)).await;
    assert_eq!(second.await.unwrap().unwrap().token(), Zxid(11));
}

#[tokio::test]
async fn a_retry_does_not_take_the_grant_that_its_abandoned_attempt_releases() {
    let (session, mut inbox) = unattended(None);
    let plain = plain(&session);
    let mut abandoned = Box::pin(plain.acquire());
    begin(&mut abandoned).await;
    let (_, first) = request(&mut inbox).await;
    drop(abandoned);
    assert!(matches!(next(&mut inbox).await, Command::Cancel { .. }));
    let (guard, ()) = tokio::join!(plain.acquire(), async {
        let release = first.answer(granted(9)).expect("a release");
        serve(&mut inbox, "acquire", granted(9)).await;
        show_count(&mut inbox, "").await;
        serve(&mut inbox, "release", released()).await;
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        assert!(inbox.try_recv().is_err(), "it overtakes the first release");
        assert!((release.on_abandoned)(released()).is_none());
        serve(&mut inbox, "acquire", granted(11)).await;
    });
    assert_eq!(guard.unwrap().token(), Zxid(11));
}

#[tokio::test]
async fn a_request_that_has_missed_many_ends_reads_whether_its_grant_exists() {
    let (session, mut inbox) = unattended(None);
    let plain = plain(&session);
    let (guard, ()) = tokio::join!(plain.acquire(), async {
        let (_, acquire) = request(&mut inbox).await;
        for token in (9..200).map(Zxid) {
            let path = "/locks/holders/l".to_owned();
            drop(session.holders().releasing(&Guard { path, token }));
        }
        acquire.answer(granted(9));
        let Command::Read { answer, .. } = next(&mut inbox).await else {
            panic!("not a read");
        };
        let _ = answer.0.send(Ok((Zxid(10), ReadOutcome::Exists(None))));
        show_count(&mut inbox, "").await;
        serve(&mut inbox, "release", released()).await;
        serve(&mut inbox, "acquire", granted(300)).await;
    });
    assert_eq!(guard.unwrap().token(), Zxid(300));
}

#[tokio::test]
async fn a_limited_wait_behind_a_failing_release_ends_without_an_error() {
    let (session, mut inbox) = unattended(None);
    drop(acquired(&session, &mut inbox).await);
    let _again = request(&mut inbox).await.1.answer(throttled());
    let plain = plain(&session);
    let (guard, ()) = tokio::join!(plain.try_acquire_for(BOUND), async {
        serve(&mut inbox, "acquire", granted(9)).await;
        show_count(&mut inbox, "").await;
    });
    assert!(guard.unwrap().is_none());
}

#[tokio::test]
async fn another_operation_gets_no_second_holder() {
    let (session, mut inbox) = unattended(None);
    let _first = acquired(&session, &mut inbox).await;
    let book = plain(&session).with_operation("book");
    let (second, ()) = tokio::join!(book.try_acquire_for(Duration::from_secs(60)), async {
        serve(&mut inbox, r#"book {"name":"l"}"#, granted(9)).await;
        show_count(&mut inbox, "").await;
    });
    assert!(second.unwrap().is_none());
}

#[tokio::test]
async fn guards_from_replies_share_a_grant_until_the_last_release() {
    let (session, mut inbox) = unattended(Some(Duration::from_secs(5)));
    let first = acquired(&session, &mut inbox).await;
    #[expect(deprecated, reason = "released programs call it")]
    let hold = || GrantGuard::new(&session, "/locks", br#"{"token":9,"guard":"holders/l"}"#);
    let last = hold().unwrap();
    drop(hold().unwrap());
    first.release().await.unwrap();
    assert_no_request(&mut inbox);
    let (result, ()) = tokio::join!(last.release(), async {
        for _ in 0..3 {
            serve(&mut inbox, "release", released()).await;
        }
        serve(&mut inbox, "Sync", Ok((Zxid(100), Outcome::Synced))).await;
    });
    assert_eq!(result, Ok(()));
}

fn assert_no_request(inbox: &mut UnboundedReceiver<Command>) {
    while let Ok(command) = inbox.try_recv() {
        assert!(!matches!(command, Command::Request { .. }));
    }
}

#[tokio::test]
async fn a_close_warns_the_holder_in_another_task_and_waits_for_it() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let (start, started) = tokio::sync::oneshot::channel();
    let holder = tokio::spawn(async move {
        start.send(()).unwrap();
        guard.lost().await;
        assert!(!guard.is_safe());
        guard.session().call("/app", "flush", "").await
    });
    started.await.unwrap();
    // The close continues without its future.
    begin(&mut Box::pin(session.close())).await;
    let (asks, flush) = request(&mut inbox).await;
    assert_eq!(asks, "flush ");
    assert!(plain(&session).acquire().await.is_err(), "new work begins");
    assert_no_request(&mut inbox);
    flush.answer(released());
    holder.await.unwrap().unwrap();
    serve(&mut inbox, "release", released()).await;
    assert_eq!(request(&mut inbox).await.0, "CloseSession");
}

#[tokio::test]
async fn a_close_ends_the_wait_of_a_holder_for_a_second_grant() {
    let (session, mut inbox) = unattended(None);
    let (first, second) = (plain(&session), plain(&session).with("name", "m"));
    tokio::spawn(async move {
        let _first = first.acquire().await;
        second.acquire().await
    });
    serve(&mut inbox, "acquire", granted(9)).await;
    let _waiting = request(&mut inbox).await;
    begin(&mut Box::pin(session.close())).await;
    assert!(matches!(next(&mut inbox).await, Command::Cancel { .. }));
    serve(&mut inbox, "release", released()).await;
    assert_eq!(request(&mut inbox).await.0, "CloseSession");
}

#[tokio::test]
async fn a_close_does_not_wait_for_a_guard_of_its_own_task() {
    let (session, mut inbox) = unattended(None);
    let plain = plain(&session);
    let acquiring = tokio::spawn(async move { plain.acquire().await });
    serve(&mut inbox, "acquire", granted(9)).await;
    let guard = acquiring.await.unwrap().unwrap();
    assert!(guard.is_safe());
    begin(&mut Box::pin(session.close())).await;
    assert_eq!(request(&mut inbox).await.0, "CloseSession");
}

const PLAIN: &str = r#"release {"token":9,"guard":"holders/l"}"#;
const WITH_OUTCOME: &str = r#"release {"token":9,"guard":"holders/l","outcome":7}"#;

fn rejected(message: &str) -> RequestResult {
    Err(WriteError::Refused(Refusal::Rejected {
        code: "bad-arguments".to_owned(),
        message: message.to_owned(),
        details: Vec::new(),
    }))
}

#[tokio::test(start_paused = true)]
async fn a_release_keeps_its_outcome_until_the_recipe_refuses_it() {
    let fault = || -> RequestResult {
        let (kind, message) = ("panic".to_owned(), String::new());
        Err(Refusal::PluginFault { kind, message }.into())
    };
    for results in [
        vec![throttled(), rejected("unknown field `outcome`")],
        std::iter::repeat_with(fault).take(5).collect(),
    ] {
        let (session, mut inbox) = unattended(None);
        let guard = acquired(&session, &mut inbox).await;
        let (result, ()) = tokio::join!(guard.release_with(&7), async {
            for result in results {
                serve(&mut inbox, WITH_OUTCOME, result).await;
            }
            serve(&mut inbox, PLAIN, released()).await;
        });
        assert!(matches!(result, Err(GrantError::Call(_))), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_in_the_background_keeps_its_outcome() {
    let (session, mut inbox) = unattended(None);
    drop(acquired(&session, &mut inbox).await.release_with(&7));
    let (asks, pending) = request(&mut inbox).await;
    assert_eq!(asks, WITH_OUTCOME);
    let second = pending.answer(throttled()).unwrap();
    assert_eq!(text(&second.operation), WITH_OUTCOME);
    let third = (second.on_abandoned)(rejected("no")).unwrap();
    assert_eq!(text(&third.operation), PLAIN);
    assert!((third.on_abandoned)(rejected("no")).is_none());
}

#[tokio::test(start_paused = true)]
async fn an_outcome_that_is_not_json_is_reported_after_the_release() {
    let (session, mut inbox) = unattended(None);
    let guard = acquired(&session, &mut inbox).await;
    let outcome = std::collections::BTreeMap::from([((1, 2), 3)]);
    let served = serve(&mut inbox, PLAIN, released());
    let (result, ()) = tokio::join!(guard.release_with(&outcome), served);
    assert!(result.unwrap_err().to_string().contains("the outcome"));
}
