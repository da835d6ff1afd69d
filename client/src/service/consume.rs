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
use crate::{CallError, Client, Delivery, ErrorKind, Queue, Session, SessionState};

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
            let (lent, fate) = delivery.lend();
            let begin = |stop: Stop| {
                let watchdog = self.watch_overrun(&session, stop.clone());
                let mut work = work.lock().unwrap_or_else(PoisonError::into_inner);
                watchdog.during((*work)(lent, stop))
            };
            let (result, loss) = supervise(begin, self.keep(&delivery, &fate)).await;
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

    /// The stop of an item's work means that its lease has ended.
    fn watch_overrun(&self, session: &Session, stop: Stop) -> Watchdog {
        let work = format!("the work of `consume` for {}/{}", self.mount, self.name);
        Overrun::new(session, work).watch(async move { stop.requested().await }, ready(()))
    }

    /// Extends a delivery, and returns when another worker may have its item.
    async fn keep(&self, delivery: &Delivery, fate: &watch::Receiver<Fate>) {
        let extending = async {
            let mut since = Instant::now();
            let left = |since: Instant| self.ack_timeout.saturating_sub(since.elapsed());
            while let Ok(Some(asked)) = timeout(left(since), self.extend(delivery, since)).await {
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
