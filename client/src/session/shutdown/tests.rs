//! Tests of the budget, with sessions whose requests get no reply.

use std::future::pending;

use folkmoot_proto::Zxid;

use super::ShutdownCause::{Close, Signal};
use super::*;
use crate::session::stopping::Stopping;
use crate::session::tests::with_lease_until;
use crate::{Group, Member, Queue};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

fn cut_off(stopping: &Stopping) -> Session {
    with_lease_until(Tick::ZERO, None, stopping.clone()).0
}

/// Returns the whole seconds until a step without a reply fails.
async fn seconds_of_a_step(session: &Session) -> u64 {
    let began = Instant::now();
    let result = session.ending_step(pending::<()>()).await;
    assert_eq!(result, Err(NoResponse::TimedOut { after: TIMEOUT }));
    began.elapsed().as_secs()
}

async fn seconds_of_a_shutdown(session: Session, cause: ShutdownCause) -> u64 {
    session.begin_shutdown(cause);
    seconds_of_a_step(&session).await
}

#[tokio::test(start_paused = true)]
async fn all_sessions_of_a_shutdown_share_one_budget_and_one_warning() {
    let stopping = Stopping::default();
    let mut incidents = stopping.record();
    let shut_down = |cause| seconds_of_a_shutdown(cut_off(&stopping), cause);
    assert_eq!(tokio::join!(shut_down(Signal), shut_down(Signal)), (5, 5));
    assert_eq!(shut_down(Signal).await, 0);
    sleep(60 * SECOND).await;
    assert_eq!(shut_down(Close).await, 0);
    let expected = Incident::ShutdownTimedOut(TIMEOUT);
    assert_eq!(incidents.try_recv(), Ok(expected));
    assert!(incidents.is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_slow_steps_cost_time() {
    let session = cut_off(&Stopping::default());
    session.begin_shutdown(Signal);
    for _ in 0..100 {
        session.ending_step(sleep(SECOND * 9 / 10)).await.unwrap();
    }
    let slow = || session.ending_step(sleep(2 * SECOND));
    assert_eq!(tokio::join!(slow(), slow()), (Ok(()), Ok(())));
    sleep(60 * SECOND).await;
    assert_eq!(seconds_of_a_step(&session).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_later_shutdown_has_a_new_budget() {
    let stopping = Stopping::default();
    assert_eq!(seconds_of_a_shutdown(cut_off(&stopping), Signal).await, 5);
    sleep(2 * SECOND).await;
    assert_eq!(seconds_of_a_shutdown(cut_off(&stopping), Signal).await, 5);
    let (recovered, _commands) = with_lease_until(Tick(u64::MAX), None, stopping);
    assert_eq!(seconds_of_a_shutdown(recovered, Close).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_step_is_limited_from_the_shutdown_of_its_own_session() {
    let stopping = Stopping::default();
    let session = cut_off(&stopping);
    session.begin_shutdown(Signal);
    session.withdraw_shutdown();
    let signals = async {
        seconds_of_a_shutdown(cut_off(&stopping), Signal).await;
        sleep(15 * SECOND).await;
        session.begin_shutdown(Signal);
    };
    assert_eq!(tokio::join!(seconds_of_a_step(&session), signals).0, 25);
}

#[tokio::test(start_paused = true)]
async fn ending_steps_are_still_sent_when_the_budget_is_spent() {
    let (session, commands) = with_lease_until(Tick::ZERO, None, Stopping::default());
    let member = Member::new(Group::new(&session, "g"), "a", Zxid(1));
    let call = session.begin_call("/locks", "acquire", "{}").await.unwrap();
    session.begin_shutdown(Signal);
    let began = Instant::now();
    assert!(call.cancel().await.unwrap_err().outcome_is_unknown());
    let before = commands.len();
    assert!(member.leave().await.unwrap_err().outcome_is_unknown());
    assert!(session.close().await.unwrap_err().outcome_is_unknown());
    assert_eq!(commands.len(), before + 2);
    assert_eq!(began.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_close_gives_up_on_the_cancellation_of_a_take() {
    let (session, _unanswered) = with_lease_until(Tick(u64::MAX), None, Stopping::default());
    let queue = Queue::new(&session, "/queues", "q");
    assert!(tokio::time::timeout(SECOND, queue.take()).await.is_err());
    session.begin_shutdown(Signal);
    let closed = tokio::time::timeout(TIMEOUT + SECOND, session.close()).await;
    assert!(closed.expect("it gives up").is_err());
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_shutdown_does_not_limit_a_step_that_still_waits() {
    let session = cut_off(&Stopping::default());
    session.begin_shutdown(Signal);
    let withdrawal = async {
        sleep(SECOND / 2).await;
        session.withdraw_shutdown();
    };
    let step = session.ending_step(sleep(2 * TIMEOUT));
    assert_eq!(tokio::join!(step, withdrawal).0, Ok(()));
}
