//! A service that works on the items of a queue.

use std::future::ready;
use std::sync::{Mutex, Once, PoisonError};
use std::time::Duration;

use folkmoot_proto::Tick;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::retry::{Pauses, row};
use super::{ServiceError, Stop, supervise};
use crate::recipes::queue::Fate;
use crate::session::clock;
use crate::session::overrun::{Overrun, Watchdog};
use crate::{
    CLOCK_DRIFT_PERMILLE, CallError, Client, Delivery, ErrorKind, Queue, Session, SessionState,
};

/// The queue of [`Client::consume`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Consumer {
    mount: String,
    name: String,
    ack_timeout: Duration,
}

impl Consumer {
    /// Describes a worker for the queue `name`.
    #[must_use]
    pub fn new(mount: &str, name: &str) -> Self {
        Self {
            mount: mount.to_owned(),
            name: name.to_owned(),
            ack_timeout: Duration::from_secs(30),
        }
    }

    /// Sets the time after which the queue takes back an item that is not extended. The default is 30 s.
    #[must_use]
    pub fn with_ack_timeout(mut self, timeout: Duration) -> Self {
        self.ack_timeout = timeout;
        self
    }

    async fn serve<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        work: &Mutex<impl FnMut(Delivery, Stop) -> Work>,
        warning: &Once,
        session: Session,
        stop: Stop,
    ) -> Result<(), ServiceError> {
        let plain =
            Queue::new(&session, &self.mount, &self.name).with_ack_timeout(self.ack_timeout);
        let (spreading, mut has_backoff) = (plain.clone().with_backoff(), true);
        loop {
            let queue = if has_backoff { &spreading } else { &plain };
            let asked = Moment::now();
            let delivery = match stop.or(queue.take()).await {
                None => return Ok(()),
                Some(Err(error)) if has_backoff && row(&error) == Some(ErrorKind::BadArguments) => {
                    warning.call_once(|| {
                        tracing::warn!(mount = %self.mount, "the plugin has no backoff: upgrade it");
                    });
                    has_backoff = false;
                    continue;
                }
                Some(taken) => taken?,
            };
            let since = match self.confirm(&delivery, asked, &stop).await {
                Ok(since) if self.has_item(&session, since) => since,
                Err(error) if row(&error) != Some(ErrorKind::NotHolder) => return Err(error.into()),
                _ => {
                    tracing::warn!(queue = %self.name, "an item was lost before its work began");
                    continue;
                }
            };
            let (lent, fate) = delivery.lend();
            let begin = |stop: Stop| {
                let watchdog = self.watch_overrun(&session, stop.clone());
                let mut work = work.lock().unwrap_or_else(PoisonError::into_inner);
                watchdog.during((*work)(lent, stop))
            };
            let (result, loss) = supervise(begin, self.keep(&delivery, since, &fate)).await;
            if let Err(error) = &result {
                let attempt = delivery.attempt();
                tracing::warn!(%error, queue = %self.name, attempt, "the work on an item has failed");
            }
            // Work that was stopped may be incomplete, and the item may still be ours.
            let (fate, is_done) = (*fate.borrow(), result.is_ok() && loss.is_none());
            match settle(delivery, fate, is_done, has_backoff).await {
                Err(error) if row(&error) == Some(ErrorKind::NotHolder) => {
                    tracing::warn!(%error, queue = %self.name, "an item was lost");
                }
                settled => settled?,
            }
        }
    }

    /// Returns a time from which the item is reserved for the ack timeout. After a long wait or a
    /// pause of the process, the delivery can have any age, so only an extension gives such a time.
    async fn confirm(
        &self,
        delivery: &Delivery,
        asked: Moment,
        stop: &Stop,
    ) -> Result<Moment, CallError> {
        if !self.until_extension(asked).is_zero() {
            return Ok(asked);
        }
        let extension = self.extend_until_accepted(delivery, stop);
        delivery.session().ending_step(extension).await?
    }

    /// Repeats an extension after temporary errors, until the stop. Returns the time at which the last
    /// one was sent.
    async fn extend_until_accepted(
        &self,
        delivery: &Delivery,
        stop: &Stop,
    ) -> Result<Moment, CallError> {
        let begun = Instant::now();
        loop {
            let sent = Moment::now();
            match delivery.extend(self.ack_timeout).await {
                Err(error) if !lacks_space(&error) => {
                    let pause = delivery.pause_after(error.clone(), begun);
                    stop.or(pause).await.unwrap_or(Err(error))?;
                }
                _ => return Ok(sent),
            }
        }
    }

    /// Returns whether no other worker can have an item that is reserved from `since`.
    fn has_item(&self, session: &Session, since: Moment) -> bool {
        let has_lease = session.state() < SessionState::LeaseExpired;
        has_lease && !self.time_left(since).is_zero()
    }

    fn until_extension(&self, since: Moment) -> Duration {
        (self.ack_timeout / 3).saturating_sub(since.elapsed())
    }

    /// Returns the rest of a reservation whose request was sent at `since`.
    fn time_left(&self, since: Moment) -> Duration {
        let millis = u64::try_from(self.ack_timeout.as_millis()).unwrap_or(u64::MAX);
        let micros = millis.saturating_mul(1000 - CLOCK_DRIFT_PERMILLE);
        Duration::from_micros(micros).saturating_sub(since.elapsed())
    }

    /// The stop of an item's work means that its lease has ended.
    fn watch_overrun(&self, session: &Session, stop: Stop) -> Watchdog {
        let work = format!("the work of `consume` for {}/{}", self.mount, self.name);
        Overrun::new(session, work).watch(async move { stop.requested().await }, ready(()))
    }

    /// Extends a delivery, and returns when another worker may have its item.
    async fn keep(&self, delivery: &Delivery, mut since: Moment, fate: &watch::Receiver<Fate>) {
        let extending = async {
            while let Ok(Some(asked)) =
                timeout(self.time_left(since), self.extend(delivery, since)).await
            {
                since = asked;
            }
        };
        let mut states = delivery.session().state_changes();
        tokio::select! {
            () = extending => {}
            _ = states.wait_for(SessionState::LeaseExpired) => {}
        }
        // A delivery that the work ends itself is not lost.
        let is_open = *fate.borrow() == Fate::Open;
        if !is_open {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the time at which the next extension was sent, unless the delivery has ended.
    async fn extend(&self, delivery: &Delivery, since: Moment) -> Option<Moment> {
        sleep(self.until_extension(since)).await;
        let mut pauses = Pauses::new();
        loop {
            let asked = Moment::now();
            match delivery.extend(self.ack_timeout).await {
                Ok(()) => return Some(asked),
                Err(error) if row(&error) == Some(ErrorKind::NotHolder) => return None,
                Err(error) => tracing::warn!(%error, queue = %self.name, "cannot extend an item"),
            }
            pauses.wait().await;
        }
    }
}

/// A time on the clock of the timers, and on that of the leases. Only the latter continues while the
/// machine is suspended (rule R16).
#[derive(Clone, Copy)]
struct Moment {
    timers: Instant,
    leases: Tick,
}

impl Moment {
    fn now() -> Self {
        Self {
            timers: Instant::now(),
            leases: clock::now(),
        }
    }

    fn elapsed(self) -> Duration {
        self.timers.elapsed().max(clock::elapsed_since(self.leases))
    }
}

/// Returns whether the cluster had no space for an extension. The plugin has accepted such a call, so
/// the item is still ours. Its `ack` frees space.
fn lacks_space(error: &CallError) -> bool {
    matches!(
        row(error),
        Some(ErrorKind::MemoryFull | ErrorKind::QuotaExceeded)
    )
}

async fn settle(
    delivery: Delivery,
    fate: Fate,
    is_done: bool,
    has_backoff: bool,
) -> Result<(), CallError> {
    match fate {
        Fate::Ended => {
            delivery.forget();
            Ok(())
        }
        Fate::Open if is_done => delivery.ack().await,
        _ if has_backoff => delivery.release(Duration::ZERO).await,
        _ => {
            let seconds = 2_u64.saturating_pow(delivery.attempt().saturating_sub(1));
            delivery.release(Duration::from_secs(seconds.min(60))).await
        }
    }
}

impl Client {
    /// Runs `work` for one item of a queue after the other, and extends the item meanwhile. After
    /// success, the item is acknowledged, unless the work has acknowledged or released it. An error of
    /// the work is logged, and the item is delivered again after a growing delay.
    ///
    /// `shutdown` ends the wait for an item, but lets the present one finish. The [`Stop`] means only
    /// that another worker can get the item. The work must not block its thread, which also sends the
    /// extensions.
    ///
    /// ```no_run
    /// # use folkmoot_client::{Client, Consumer, ServiceError};
    /// # use tokio::signal::ctrl_c;
    /// # async fn example(client: Client) -> Result<(), ServiceError> {
    /// client.consume(Consumer::new("/queues", "mail"), ctrl_c(), |delivery, _stop| async move {
    ///     println!("send {}", delivery.item::<String>()?);
    ///     Ok(())
    /// }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Client::run`].
    pub async fn consume<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        consumer: Consumer,
        shutdown: impl Future,
        work: impl FnMut(Delivery, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let (work, warning) = (Mutex::new(work), Once::new());
        let serve = |session: Session, stop: Stop| consumer.serve(&work, &warning, session, stop);
        self.serve(shutdown, serve).await
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;
    use folkmoot_proto::client::Operation;
    use folkmoot_proto::reply::Outcome;
    use tokio::sync::mpsc::UnboundedReceiver;
    use tokio::time::advance;

    use super::*;
    use crate::Refusal;
    use crate::session::driver::{Command, RequestResult};
    use crate::session::pending::PendingRequest;
    use crate::session::tests::{unattended, without_lease};

    type Inbox = UnboundedReceiver<Command>;

    async fn expect(inbox: &mut Inbox, expected: &str) -> PendingRequest {
        loop {
            if let Command::Request {
                operation: Operation::Invoke { operation, .. },
                pending,
                ..
            } = inbox.recv().await.unwrap()
            {
                assert_eq!(operation, expected);
                return pending;
            }
        }
    }

    /// Answers the next take after some seconds, and returns the time of its request.
    async fn deliver(inbox: &mut Inbox, item: u64, seconds: u64) -> Instant {
        let take = expect(inbox, "take").await;
        let asked = Instant::now();
        advance(Duration::from_secs(seconds)).await;
        let delivery = serde_json::json!({"item": item, "token": 9, "guard": "g", "attempt": 1});
        let reply = serde_json::json!({"deliveries": [delivery]}).to_string();
        take.answer(Ok((Zxid(9), Outcome::Invoked(reply.into_bytes()))));
        asked
    }

    async fn accept(inbox: &mut Inbox, operation: &str, seconds: u64) {
        let request = expect(inbox, operation).await;
        advance(Duration::from_secs(seconds)).await;
        request.answer(Ok((Zxid(9), Outcome::Invoked(b"{}".to_vec()))));
    }

    async fn reject_extension(inbox: &mut Inbox) {
        let lost: RequestResult = Err(Refusal::Rejected {
            code: "not-holder".to_owned(),
            message: String::new(),
            details: Vec::new(),
        }
        .into());
        expect(inbox, "extend").await.answer(lost);
    }

    async fn consume(script: impl AsyncFnOnce(&mut Inbox)) -> Vec<u64> {
        consume_in(unattended(None), script).await
    }

    /// Runs a consumer against a script, and returns the items whose work has begun. The work on
    /// item 0 lasts until its stop.
    async fn consume_in(
        (session, mut inbox): (Session, Inbox),
        script: impl AsyncFnOnce(&mut Inbox),
    ) -> Vec<u64> {
        let consumer = Consumer::new("/queues", "q").with_ack_timeout(Duration::from_secs(300));
        let (_running, shutdown) = watch::channel(());
        let begun = Mutex::new(Vec::new());
        let warning = Once::new();
        let work = Mutex::new(|delivery: Delivery, stop: Stop| {
            let item = delivery.item::<u64>().unwrap();
            begun.lock().unwrap().push(item);
            async move {
                if item == 0 {
                    stop.requested().await;
                }
                Ok::<(), ServiceError>(())
            }
        });
        tokio::select! {
            ended = consumer.serve(&work, &warning, session, Stop(shutdown)) => panic!("{ended:?}"),
            () = script(&mut inbox) => {}
        }
        begun.lock().unwrap().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_item_is_confirmed_before_its_work() {
        let begun = consume(async |inbox: &mut Inbox| {
            deliver(inbox, 1, 99).await;
            accept(inbox, "ack", 0).await;

            deliver(inbox, 2, 100).await;
            accept(inbox, "extend", 0).await;
            accept(inbox, "ack", 0).await;

            deliver(inbox, 3, 400).await;
            reject_extension(inbox).await;
            accept(inbox, "release", 0).await;

            deliver(inbox, 4, 400).await;
            accept(inbox, "extend", 297).await;
            accept(inbox, "release", 0).await;
        });
        assert_eq!(begun.await, [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_that_lacks_space_lets_the_work_run() {
        use folkmoot_proto::reply::Refusal;

        let limit = 1;
        let actual = 2;
        let quota = Refusal::QuotaExceeded {
            quota: "q".to_owned(),
            measure: "bytes".to_owned(),
            limit,
            actual,
        };
        for refusal in [Refusal::MemoryFull { limit, actual }, quota] {
            let begun = consume(async move |inbox: &mut Inbox| {
                deliver(inbox, 1, 400).await;
                expect(inbox, "extend").await.answer(Err(refusal.into()));
                accept(inbox, "ack", 0).await;
            });
            assert_eq!(begun.await, [1]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_is_repeated_after_a_temporary_error() {
        use folkmoot_proto::reply::Refusal;

        let throttled = Refusal::MountThrottled {
            mount: "/queues".to_owned(),
        };
        let loading = Refusal::PluginLoading {
            mount: "/queues".to_owned(),
        };
        let begun = consume(async move |inbox: &mut Inbox| {
            deliver(inbox, 1, 400).await;
            expect(inbox, "extend").await.answer(Err(throttled.into()));
            reject_extension(inbox).await;
            accept(inbox, "release", 0).await;

            // The reservation counts from the extension that is accepted.
            deliver(inbox, 2, 400).await;
            let first = expect(inbox, "extend").await;
            advance(Duration::from_secs(400)).await;
            first.answer(Err(loading.into()));
            accept(inbox, "extend", 0).await;
            accept(inbox, "ack", 0).await;
        });
        assert_eq!(begun.await, [2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_repetition_of_a_confirmation() {
        use folkmoot_proto::reply::Refusal;

        let (session, mut inbox) = unattended(None);
        let consumer = Consumer::new("/queues", "q");
        let (running, shutdown) = watch::channel(());
        let work = Mutex::new(|_: Delivery, _: Stop| ready(Ok::<(), ServiceError>(())));
        let warning = Once::new();
        let script = async {
            deliver(&mut inbox, 1, 400).await;
            let extension = expect(&mut inbox, "extend").await;
            drop(running);
            let mount = "/queues".to_owned();
            extension.answer(Err(Refusal::MountThrottled { mount }.into()));
        };
        let serving = consumer.serve(&work, &warning, session, Stop(shutdown));
        let (ended, ()) = tokio::join!(serving, script);
        let error = ended.unwrap_err();
        assert_eq!(row(&*error), Some(ErrorKind::MountThrottled));
    }

    #[tokio::test(start_paused = true)]
    async fn no_work_begins_without_the_lease_of_the_session() {
        let begun = consume_in(without_lease(None), async |inbox: &mut Inbox| {
            deliver(inbox, 1, 30).await;
            accept(inbox, "release", 0).await;
        });
        assert_eq!(begun.await, Vec::<u64>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn an_item_ages_while_the_machine_is_suspended() {
        let suspension = clock::elapsed_since(Tick::ZERO);
        let consumer = Consumer::new("/queues", "q").with_ack_timeout(suspension);
        let asked = Moment {
            timers: Instant::now(),
            leases: Tick::ZERO,
        };
        assert_eq!(consumer.until_extension(asked), Duration::ZERO);
        assert_eq!(consumer.time_left(asked), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_an_item_counts_from_its_request_and_allows_for_drift() {
        let begun = consume(async |inbox: &mut Inbox| {
            let asked = deliver(inbox, 0, 50).await;
            let _unanswered = expect(inbox, "extend").await;
            assert_eq!(asked.elapsed().as_secs(), 100);
            accept(inbox, "release", 0).await;
            assert_eq!(asked.elapsed().as_secs(), 297);
        });
        assert_eq!(begun.await, [0]);
    }
}
