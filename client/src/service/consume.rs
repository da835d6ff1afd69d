//! A service that works on the items of a queue.

use std::future::ready;
use std::sync::{Mutex, Once, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::retry::{Pauses, row};
use super::{ServiceError, Stop, supervise};
use crate::recipes::queue::Fate;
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
            let asked = Instant::now();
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
            let since = match self.confirm(&delivery, asked).await {
                Ok(since) if !self.time_left(since).is_zero() => since,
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
    async fn confirm(&self, delivery: &Delivery, asked: Instant) -> Result<Instant, CallError> {
        if asked.elapsed() < self.ack_timeout / 3 {
            return Ok(asked);
        }
        let sent = Instant::now();
        let extension = delivery.extend(self.ack_timeout);
        if let Err(error) = delivery.session().ending_step(extension).await? {
            // The plugin has accepted such a call, so the item is still ours. Its `ack` frees space.
            let kind = row(&error);
            if !matches!(kind, Some(ErrorKind::MemoryFull | ErrorKind::QuotaExceeded)) {
                return Err(error);
            }
        }
        Ok(sent)
    }

    /// Returns the rest of a reservation whose request was sent at `since`.
    fn time_left(&self, since: Instant) -> Duration {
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
    async fn keep(&self, delivery: &Delivery, mut since: Instant, fate: &watch::Receiver<Fate>) {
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
    async fn extend(&self, delivery: &Delivery, since: Instant) -> Option<Instant> {
        sleep((self.ack_timeout / 3).saturating_sub(since.elapsed())).await;
        let mut pauses = Pauses::new();
        loop {
            let asked = Instant::now();
            match delivery.extend(self.ack_timeout).await {
                Ok(()) => return Some(asked),
                Err(error) if row(&error) == Some(ErrorKind::NotHolder) => return None,
                Err(error) => tracing::warn!(%error, queue = %self.name, "cannot extend an item"),
            }
            pauses.wait().await;
        }
    }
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
    use crate::session::tests::unattended;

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

    /// Runs a consumer against a script, and returns the items whose work has begun. The work on
    /// item 0 lasts until its stop.
    async fn consume(script: impl AsyncFnOnce(&mut Inbox)) -> Vec<u64> {
        let (session, mut inbox) = unattended(None);
        let consumer = Consumer::new("/queues", "q").with_ack_timeout(Duration::from_secs(300));
        let (_running, shutdown) = watch::channel(());
        let (begun, warning) = (Mutex::new(Vec::new()), Once::new());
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
            let lost: RequestResult = Err(Refusal::Rejected {
                code: "not-holder".to_owned(),
                message: String::new(),
                details: Vec::new(),
            }
            .into());
            expect(inbox, "extend").await.answer(lost);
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

        let (limit, actual) = (1, 2);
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
