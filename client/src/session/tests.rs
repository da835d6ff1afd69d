//! Tests of sessions without a task.

use super::*;
use crate::ReadError;
use crate::WatchOptions;

/// A session without a task: its commands stay in the queue until the test handles them.
pub(crate) fn unattended(
    request_timeout: Option<Duration>,
) -> (Session, mpsc::UnboundedReceiver<Command>) {
    with_lease_until(Tick(u64::MAX), request_timeout, Stopping::default())
}

/// A session without a task whose lease has expired, as in a long outage.
pub(crate) fn without_lease(
    request_timeout: Option<Duration>,
) -> (Session, mpsc::UnboundedReceiver<Command>) {
    with_lease_until(Tick::ZERO, request_timeout, Stopping::default())
}

pub(crate) fn with_lease_until(
    expires_at: Tick,
    request_timeout: Option<Duration>,
    stopping: Stopping,
) -> (Session, mpsc::UnboundedReceiver<Command>) {
    let (commands, inbox) = mpsc::unbounded_channel();
    let view = LeaseView {
        state: SessionState::Active,
        jeopardy_at: expires_at,
        expires_at,
    };
    let opened = Opened {
        session: SessionId(7),
        timeout: Duration::from_secs(10),
        denial: watch::channel(None).1,
        behind_since: watch::channel(None).1,
        runtime: None,
    };
    let (renewed, lease) = watch::channel(view);
    tokio::spawn(async move { renewed.closed().await });
    let session = Session::new(opened, commands, lease, request_timeout, stopping);
    (session, inbox)
}

#[tokio::test]
async fn requests_too_large_for_a_frame_are_refused_before_they_are_queued() {
    let (session, mut inbox) = unattended(Some(Duration::from_millis(10)));
    let long = "v".repeat(6 << 20);
    assert!(matches!(
        session.get(&long).await,
        Err(ReadError::Refused(crate::ReadRefusal::BadPath { .. }))
    ));
    assert!(matches!(
        session.watch(WatchOptions::node(&long)).await,
        Err(crate::WatchError::Ended(crate::WatchEnd::BadPath { .. }))
    ));
    let guarded = session.guarded_by(Guard {
        path: long,
        token: Zxid(7),
    });
    assert!(matches!(
        guarded.sync().await,
        Err(WriteError::Refused(crate::Refusal::BadPath { .. }))
    ));
    assert!(inbox.try_recv().is_err(), "a command was queued");
}

/// As in an outage.
#[tokio::test]
async fn a_watch_that_does_not_begin_times_out() {
    let after = Duration::from_millis(10);
    let (session, _asked) = unattended(Some(after));
    let options = WatchOptions::node("/a");
    let begun = tokio::time::timeout(Duration::from_secs(5), session.watch(options)).await;
    let error = begun.expect("it times out").unwrap_err();
    assert_eq!(error, crate::WatchError::TimedOut { after });
}

#[tokio::test]
async fn an_outage_does_not_queue_requests_without_bound() {
    let after = Duration::from_millis(10);
    let (session, mut inbox) = unattended(Some(after));
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..BACKLOG_MAX {
        let session = session.clone();
        requests.spawn(async move { session.sync().await });
    }
    let timed_out: WriteError = NoResponse::TimedOut { after }.into();
    for result in requests.join_all().await {
        assert_eq!(result, Err(timed_out.clone()));
    }
    let held_back = NoResponse::HeldBack { after };
    assert_eq!(session.sync().await, Err(held_back.clone().into()));
    assert_eq!(session.get("/a").await, Err(held_back.into()));
    let called = session.call("/counter", "add", "").await;
    assert_eq!(called, Err(NoResponse::HeldBack { after }.into()));
    // The session can still be closed.
    assert_eq!(session.close().await, Err(timed_out.clone()));
    // A reply, or here the loss of one, returns its permit.
    drop(inbox.try_recv());
    assert_eq!(session.sync().await, Err(timed_out));
}

#[tokio::test]
async fn copies_age_while_an_active_session_catches_up_for_long() {
    let (mut session, _inbox) = unattended(None);
    let (behind_since, receiver) = watch::channel(None);
    Arc::get_mut(&mut session.shared).unwrap().behind_since = receiver;
    let ago = |seconds: u64| Some(Tick(clock::now().0 - seconds * 1_000_000));

    behind_since.send_replace(ago(0));
    assert_eq!(session.age_of_copy(None), Duration::ZERO);
    behind_since.send_replace(ago(7));
    assert!(session.age_of_copy(None) >= Duration::from_secs(7));
    behind_since.send_replace(None);
    assert_eq!(session.age_of_copy(None), Duration::ZERO);
}
