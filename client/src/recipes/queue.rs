//! Work queues, which use the standard plugin `queue`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;
use folkmoot_proto::released::Refusal;
use folkmoot_proto::reply::Outcome;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{CallError, WriteError};
use crate::plugins::call::{json, parse};
use crate::recipes::grant::{Grant, invoke, pause_before_repeat, within};
use crate::session::Session;
use crate::session::closing::{CallSite, Work, closed, refuse};
use crate::session::driver::Command;
use crate::session::multi::{Multi, MultiResult};
use crate::session::pending::{FollowUp, OnAbandoned, PendingRequest};

/// A named work queue at a mount of the `queue` plugin. Each item is delivered to one worker at a
/// time, and again to another one until a worker has acknowledged it.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Queue;
///
/// let mail = Queue::new(&session, "/queues", "mail").with_backoff();
/// mail.put(&"to: ada").await?;
/// let delivery = mail.take().await?;
/// println!("send {}", delivery.item::<String>()?);
/// delivery.ack().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Queue {
    session: Session,
    mount: String,
    name: String,
    ack_timeout: Option<Duration>,
    backoff: bool,
}

/// The numbers of items in a [`Queue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct QueueLength {
    /// The items that can be taken now.
    pub ready: u64,
    /// The items that wait for the end of a delay.
    pub delayed: u64,
    /// The items that workers have.
    pub taken: u64,
    /// The dead letters.
    pub dead: u64,
}

/// How items are put into a [`Queue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct PutOptions {
    /// Items with a higher priority are delivered first.
    pub priority: u32,
    /// The time before which the items are not delivered, in whole milliseconds.
    pub delay: Duration,
}

#[derive(Serialize)]
struct Put<'a, T> {
    name: &'a str,
    items: &'a [T],
    priority: u32,
    delay_ms: u64,
}

#[derive(Serialize)]
struct Take<'a> {
    name: &'a str,
    max: u32,
    wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ack: Option<&'a Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    backoff: bool,
}

#[derive(serde::Deserialize)]
struct Deliveries {
    deliveries: Vec<Delivered>,
}

#[derive(serde::Deserialize)]
struct Delivered {
    item: Box<RawValue>,
    token: Zxid,
    guard: String,
    attempt: u32,
}

impl Queue {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
            name: name.to_owned(),
            ack_timeout: None,
            backoff: false,
        }
    }

    /// Sets the time after which an item that this handle has taken is delivered again, unless it is
    /// acknowledged. The default is the `timeout_ms` of the mount.
    #[must_use]
    pub fn with_ack_timeout(mut self, timeout: Duration) -> Self {
        self.ack_timeout = Some(timeout);
        self
    }

    /// Delays an item that this handle has taken after each failed attempt, for longer each time. Later
    /// items overtake it. If the mount's plugin needs an upgrade, it rejects takes with `bad-arguments`.
    #[must_use]
    pub fn with_backoff(mut self) -> Self {
        self.backoff = true;
        self
    }

    /// Counts the items.
    ///
    /// # Errors
    ///
    /// See [`Queue::take`]. A rejection `unknown-operation` if the mount's plugin needs an upgrade.
    pub async fn length(&self) -> Result<QueueLength, CallError> {
        let name = json(&serde_json::json!({"name": self.name}));
        parse(&self.session.call(&self.mount, "length", name).await?)
    }

    /// Adds an item to the end of the queue. It can be anything that JSON can represent.
    ///
    /// # Errors
    ///
    /// A rejection `full` or `too-large`, or no `queue` plugin is mounted there.
    ///
    /// # Panics
    ///
    /// If JSON cannot represent the item, as a map with keys that are not strings.
    pub async fn put<T: Serialize>(&self, item: &T) -> Result<(), CallError> {
        self.put_all(std::slice::from_ref(item), PutOptions::default())
            .await
    }

    /// Adds up to 50 items in one transaction.
    ///
    /// # Errors
    ///
    /// See [`Queue::put`].
    ///
    /// # Panics
    ///
    /// See [`Queue::put`].
    pub async fn put_all<T: Serialize>(
        &self,
        items: &[T],
        options: PutOptions,
    ) -> Result<(), CallError> {
        let put = json(&Put {
            name: &self.name,
            items,
            priority: options.priority,
            delay_ms: millis(options.delay),
        });
        self.session.call(&self.mount, "put", put).await?;
        Ok(())
    }

    /// Waits for an item, without a time limit.
    ///
    /// Cancel safe: if the future is dropped, the request is cancelled, and an item that was
    /// delivered in the meantime is given back. That delivery does not count as an attempt.
    ///
    /// # Errors
    ///
    /// No `queue` plugin is mounted there, the name is not valid, or the session ended.
    pub async fn take(&self) -> Result<Delivery, CallError> {
        self.take_after(None).await
    }

    /// Waits for an item for at most `patience`, in whole milliseconds. Returns `None` if that time
    /// has passed. Cancel safe, like [`Queue::take`].
    ///
    /// # Errors
    ///
    /// See [`Queue::take`].
    pub async fn try_take_for(&self, patience: Duration) -> Result<Option<Delivery>, CallError> {
        let asking = self.ask(1, Some(millis(patience)), None);
        match within(&self.session, patience, asking).await {
            Ok(mut deliveries) => Ok(deliveries.pop()),
            Err(CallError::Refused(Refusal::DeadlineExceeded)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Takes up to `max` items, and never more than 50. If there are none, this waits for one, like
    /// [`Queue::take`].
    ///
    /// # Errors
    ///
    /// See [`Queue::take`].
    pub async fn take_up_to(&self, max: u32) -> Result<Vec<Delivery>, CallError> {
        self.ask(max, None, None).await
    }

    /// Moves all dead letters back to the end of the queue, and returns their number. Dead letters
    /// are the items of the queue `NAME.dead`.
    ///
    /// # Errors
    ///
    /// See [`Queue::take`].
    pub async fn redrive(&self) -> Result<u64, CallError> {
        #[derive(serde::Deserialize)]
        struct Moved {
            moved: u64,
        }
        let mut all = 0;
        loop {
            let name = json(&serde_json::json!({"name": self.name}));
            let reply = self.session.call(&self.mount, "redrive", name).await?;
            match parse::<Moved>(&reply)?.moved {
                0 => return Ok(all),
                moved => all += moved,
            }
        }
    }

    /// Acknowledges a delivery, and takes an item.
    async fn take_after(&self, ack: Option<&Grant>) -> Result<Delivery, CallError> {
        let delivery = self.ask(1, None, ack).await?.pop();
        delivery.ok_or_else(|| CallError::BadReply {
            reason: "there is no delivery".to_owned(),
        })
    }

    async fn ask(
        &self,
        max: u32,
        wait_ms: Option<u64>,
        ack: Option<&Grant>,
    ) -> Result<Vec<Delivery>, CallError> {
        let take = json(&Take {
            name: &self.name,
            max,
            wait_ms,
            ack,
            timeout_ms: self.ack_timeout.map(millis),
            backoff: self.backoff,
        });
        let closing = self.session.closing();
        let work = closing.add(CallSite::current(), None);
        // An acknowledgement still counts during a close.
        if closing.has_begun() && ack.is_none() {
            drop(work);
            return Err(refuse().await);
        }
        // This must not hold a handle of the session, which would keep the session's task alive.
        let (mount, rest) = (self.mount.clone(), Some(work.clone()));
        let give_back: OnAbandoned = Box::new(move |result| {
            let Ok((_, Outcome::Invoked(reply))) = result else {
                return None;
            };
            let deliveries = parse::<Deliveries>(&reply).ok()?.deliveries.into_iter();
            let grants = deliveries.map(|Delivered { token, guard, .. }| Grant { token, guard });
            give_all_back(mount, "return", grants.collect(), Duration::ZERO, rest)
        });
        let operation = invoke(&self.mount, "take", take);
        let mut call = self.session.submit_call(operation, Some(give_back)).await?;
        let reply: Deliveries = tokio::select! {
            biased;
            () = closing.begun() => return Err(closed(ack.is_some()).into()),
            reply = call.reply() => parse(&reply?)?,
        };
        let deliveries = reply.deliveries.into_iter();
        Ok(deliveries
            .map(|delivery| Delivery::new(self, delivery))
            .collect())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the requests that give deliveries back with this operation, one after the other. A close
/// would count as an attempt, so it waits for `work`.
#[expect(
    clippy::only_used_in_recursion,
    reason = "`work` lasts until it is dropped"
)]
fn give_all_back(
    mount: String,
    operation: &'static str,
    mut grants: Vec<Grant>,
    after: Duration,
    work: Option<Work>,
) -> Option<FollowUp> {
    Some(FollowUp {
        after,
        operation: invoke(&mount, operation, json(grants.last()?)),
        on_abandoned: Box::new(move |result| {
            let error = result.map_err(CallError::from).err();
            // Earlier versions of the plugin lack `return`.
            if let Some(CallError::Rejected { code, .. }) = &error
                && code == "unknown-operation"
                && operation == "return"
            {
                return give_all_back(mount, "release", grants, Duration::ZERO, work);
            }
            let pause = error.as_ref().and_then(pause_before_repeat);
            if pause.is_none() {
                grants.pop();
            }
            give_all_back(mount, operation, grants, pause.unwrap_or_default(), work)
        }),
    })
}

/// An item that was delivered to this session. If it is dropped without [`Delivery::ack`], it is
/// given back in the background, and delivered again.
///
/// The cluster also delivers it again when the timeout of the mount passes without an extension, and
/// when the session ends. So an item can be worked on twice. These effects happen exactly once
/// nevertheless:
///
/// - the writes of [`Delivery::ack_with`], which acknowledge the item in the same transaction;
/// - effects outside the cluster, if the other system rejects tokens that are lower than the highest
///   it has seen for this item. The first delivery can still have been completed before: compare
///   the item's own id as well.
#[derive(Debug)]
pub struct Delivery {
    queue: Queue,
    item: Box<RawValue>,
    grant: Grant,
    attempt: u32,
    ended: bool,
    is_seen: AtomicBool,
    /// Set if this is lent. The lender then gives the item back, and not a drop.
    lender: Option<watch::Sender<Fate>>,
}

/// What the borrower of a delivery has done with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Open,
    /// It has tried to acknowledge or release the item.
    Ending,
    Ended,
}

impl Delivery {
    fn new(queue: &Queue, delivered: Delivered) -> Self {
        let Delivered {
            item,
            token,
            guard,
            attempt,
        } = delivered;
        Self {
            queue: queue.clone(),
            item,
            grant: Grant { token, guard },
            attempt,
            ended: false,
            is_seen: AtomicBool::new(true),
            lender: None,
        }
    }

    /// Returns a second handle for a program's work, and what becomes of it.
    pub(crate) fn lend(&self) -> (Self, watch::Receiver<Fate>) {
        let (lender, fate) = watch::channel(Fate::Open);
        let lent = Self {
            queue: self.queue.clone(),
            item: self.item.clone(),
            grant: self.grant.clone(),
            attempt: self.attempt,
            ended: false,
            is_seen: AtomicBool::new(true),
            lender: Some(lender),
        };
        (lent, fate)
    }

    fn tell_lender(&self, fate: Fate) {
        if let Some(lender) = &self.lender {
            lender.send_replace(fate);
        }
    }

    /// Drops a delivery that its borrower has ended.
    pub(crate) fn forget(mut self) {
        self.ended = true;
    }

    /// Returns the session that has taken the item. It does not add [`Delivery::guard`] to writes.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.queue.session
    }

    /// Sets whether the program has got this delivery, so that a drop counts as an attempt. A binding
    /// for another language holds deliveries before its program does.
    #[doc(hidden)]
    pub fn set_seen(&self, is_seen: bool) {
        self.is_seen.store(is_seen, Ordering::Relaxed);
    }

    /// Returns the item.
    ///
    /// # Errors
    ///
    /// [`CallError::BadReply`] if it is of another type.
    pub fn item<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        parse(self.item.get().as_bytes())
    }

    /// Returns the number of deliveries of this item, including this one.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the fencing token. It is higher than those of all earlier deliveries of this item.
    #[must_use]
    pub fn token(&self) -> Zxid {
        self.grant.token
    }

    /// Returns a guard for writes: they take effect only while this delivery is the current one.
    #[must_use]
    pub fn guard(&self) -> Guard {
        self.grant.guard(&self.queue.mount)
    }

    /// Acknowledges the item, which removes it. While the plugin is throttled, loading or failing,
    /// this is repeated.
    ///
    /// # Errors
    ///
    /// A rejection `not-holder`: the delivery has ended, and another worker may have the item. After
    /// any other error, or if the future is dropped, the item may be delivered again at once.
    pub async fn ack(mut self) -> Result<(), CallError> {
        let payload = json(&self.grant);
        self.end("ack", payload).await
    }

    /// Acknowledges the item, and waits for the next one of the queue. That is one request instead
    /// of two, so that a worker can handle more items.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// # use folkmoot_client::Queue;
    /// let mut delivery = Queue::new(&session, "/queues", "mail").with_backoff().take().await?;
    /// loop {
    ///     println!("send {}", delivery.item::<String>()?);
    ///     delivery = delivery.next().await?; // acknowledges the item, and waits for the next one
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Delivery::ack`] and [`Queue::take`].
    pub async fn next(mut self) -> Result<Self, CallError> {
        self.tell_lender(Fate::Ending);
        let begun = Instant::now();
        loop {
            // After an error or a drop, the item may not be acknowledged, so it is given back. The
            // plugin rejects that if it is.
            match self.queue.take_after(Some(&self.grant)).await {
                // A bug can also end the wait, when the item is already acknowledged.
                Err(bug) if bug.kind() == crate::ErrorKind::InternalError => return Err(bug),
                Err(error) => self.pause_after(error, begun).await?,
                next => {
                    self.ended = true;
                    return next;
                }
            }
        }
    }

    /// Acknowledges the item in the transaction of these writes. So they take effect exactly once,
    /// however often the item is delivered. This deletes the item's node, and so needs the right
    /// `write` on the mount.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::{Multi, NodeKind, Queue};
    ///
    /// let delivery = Queue::new(&session, "/queues", "orders").take().await?;
    /// let shipped = Multi::new().create("/shipped/7", "", NodeKind::PERSISTENT);
    /// delivery.ack_with(shipped).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Refusal::GuardFailed`] if the delivery has ended, or the refusal of another write. Then
    /// nothing takes effect, and the item is given back.
    pub async fn ack_with(mut self, writes: Multi) -> Result<MultiResult, WriteError> {
        self.tell_lender(Fate::Ending);
        let guard = self.guard();
        let writes = writes.delete(&guard.path, None).guard(guard);
        let session = &self.queue.session;
        let result = session.ending_step(session.multi(writes)).await?;
        self.ended = result.is_ok();
        result
    }

    /// Extends the delivery: the item is delivered again `timeout` from now, and not earlier.
    ///
    /// # Errors
    ///
    /// See [`Delivery::ack`].
    pub async fn extend(&self, timeout: Duration) -> Result<(), CallError> {
        let extend = json(&serde_json::json!({
            "token": self.grant.token,
            "guard": self.grant.guard,
            "timeout_ms": millis(timeout),
        }));
        let queue = &self.queue;
        queue.session.call(&queue.mount, "extend", extend).await?;
        Ok(())
    }

    /// Gives the item back, to be delivered again after `delay`.
    ///
    /// # Errors
    ///
    /// See [`Delivery::ack`].
    pub async fn release(mut self, delay: Duration) -> Result<(), CallError> {
        let payload = json(&serde_json::json!({
            "token": self.grant.token,
            "guard": self.grant.guard,
            "delay_ms": millis(delay),
        }));
        // A drop would give the item back without the delay.
        self.ended = !delay.is_zero();
        self.end("release", payload).await
    }

    async fn end(&mut self, operation: &str, payload: Vec<u8>) -> Result<(), CallError> {
        self.tell_lender(Fate::Ending);
        // After an error or a drop, the item is given back, as in `next`.
        let ending = self.call_until_accepted(operation, payload);
        self.queue.session.ending_step(ending).await??;
        self.ended = true;
        Ok(())
    }

    async fn call_until_accepted(
        &self,
        operation: &str,
        payload: Vec<u8>,
    ) -> Result<(), CallError> {
        let begun = Instant::now();
        loop {
            let queue = &self.queue;
            let called = queue.session.call(&queue.mount, operation, payload.clone());
            match called.await {
                Err(error) => self.pause_after(error, begun).await?,
                Ok(_) => return Ok(()),
            }
        }
    }

    /// Waits until a request can be repeated after a temporary error. Returns any other one.
    pub(crate) async fn pause_after(
        &self,
        error: CallError,
        begun: Instant,
    ) -> Result<(), CallError> {
        let bound = self.queue.session.request_timeout();
        let is_late = bound.is_some_and(|limit| begun.elapsed() >= limit);
        let pause = pause_before_repeat(&error).filter(|_| !is_late);
        tokio::time::sleep(pause.ok_or(error)?).await;
        Ok(())
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.ended {
            self.tell_lender(Fate::Ended);
        }
        if self.ended || self.lender.is_some() {
            return;
        }
        let closing = self.queue.session.closing();
        let (operation, work) = match *self.is_seen.get_mut() {
            true => ("release", None),
            false => ("return", Some(closing.add(CallSite::Background, None))),
        };
        let (mount, grants) = (self.queue.mount.clone(), vec![self.grant.clone()]);
        let Some(first) = give_all_back(mount, operation, grants, Duration::ZERO, work) else {
            return;
        };
        let command = Command::Request {
            pending: PendingRequest::detached(first.on_abandoned),
            operation: first.operation,
            guards: Vec::new(),
        };
        // This fails only if the session has ended, which gives the item back.
        let _ = self.queue.session.command(command);
    }
}

#[cfg(test)]
mod tests;
