//! Fair queues: requests that wait for a lock, a permit or anything else that a recipe grants.

mod grant;
mod name;
mod resume;
mod steps;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::event::Event;
use crate::host::TreeError;
use crate::ids::{LogTime, SessionId, Ticket};
use crate::operation::{Outcome, to_json};
use crate::rejection::Rejection;

pub use grant::{Grant, Release, TimedGrant, with_parent};
pub use name::QueueName;
use name::{Position, SEPARATOR};
use steps::{STEPS_MAX, Steps};

/// The parent of all entries.
const QUEUE: &str = "queue";
/// The timer that continues with one queue.
const TIMER_SETTLE: &str = "settle#";
/// The end of the name of a second such timer, so that a pause keeps the time of
/// [`FairQueue::settle_at`]. Every release ignores the text behind the queue's name, and so handles
/// this timer after a rollback. A new prefix could collide with a recipe's own timers.
const PAUSE: &str = "#pause";
/// The beginning of the names of timers that continue with all queues.
const TIMER_RESYNC: &str = "resync#";
/// The number of nodes of an ended session whose names one call examines.
const REMOVED_MAX: usize = 250;

/// A recipe that lets requests wait until it can grant them, in a fair order.
///
/// The recipe implements [`grant`](FairQueue::grant). The provided methods do the rest: no request
/// overtakes another unless [`passes_over`](FairQueue::passes_over) allows it, requests whose clients
/// have given up are skipped, and a long queue is served in several transactions. The recipe calls
///
/// - [`enter`](FairQueue::enter) for a request that can wait,
/// - [`settle`](FairQueue::settle) after it has released something,
/// - [`settle_after`](FairQueue::settle_after) for every event.
///
/// The queue uses the nodes `queue/NAME#NUMBER` below the mount. After the end of a session it
/// finds the queues to serve by the names of the session's ephemeral nodes. The recipe must
/// therefore represent each grant as an ephemeral node whose name is [`QueueName::as_str`], or
/// begins with it and `#`, such as `holders/NAME` or `holders/NAME#7`.
///
/// ```
/// use folkmoot_sdk::prelude::*;
///
/// /// Named mutexes: `acquire` and `release`.
/// #[derive(Default)]
/// struct Mutex;
///
/// impl FairQueue for Mutex {
///     type Request = ();
///     type Reply = Grant;
///
///     fn grant(
///         &self,
///         cx: &mut Context,
///         name: &QueueName,
///         session: SessionId,
///         (): &(),
///     ) -> Result<Option<Grant>, Rejection> {
///         let holder = format!("holders/{name}");
///         if cx.tree().stat(&holder)?.is_some() {
///             return Ok(None);
///         }
///         Ok(Some(Grant::create(cx, holder, "", session)?))
///     }
/// }
///
/// impl Recipe for Mutex {
///     fn describe() -> Description {
///         Description::new("mutex", "0.1.0")
///             .operation("acquire", "Waits for the mutex `name`.")
///             .grants()
///             .may_wait()
///             .operation("release", "Takes the reply of `acquire`, and releases the mutex.")
///     }
///
///     fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
///         match operation.name() {
///             "acquire" => {
///                 let name = QueueName::parse(operation.argument("name")?)?;
///                 let entered = self.enter(cx, &name, &(), operation.max_wait()?)?;
///                 entered.or_rejection(|| Rejection::new("held", "the mutex is held"))
///             }
///             "release" => self.release(cx, &operation.arguments()?),
///             _ => Err(operation.unknown()),
///         }
///     }
///
///     fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
///         self.settle_after(cx, &event)
///     }
/// }
/// ```
pub trait FairQueue {
    /// The content of a request, such as a number of permits. It is stored as JSON while the request
    /// waits.
    type Request: Serialize + DeserializeOwned;

    /// The reply to a granted request, usually [`Grant`].
    type Reply: Serialize;

    /// Grants a request if that is possible now, and returns the reply. Returns `None` if the
    /// request must wait.
    ///
    /// Older requests are served first, so check only whether enough is free.
    ///
    /// # Errors
    ///
    /// An error rejects the request, for example if its session has too many nodes. Return it before
    /// you write anything: the current call can be that of another client, and continues.
    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &Self::Request,
    ) -> Result<Option<Self::Reply>, Rejection>;

    /// Rejects a request that can never be granted. It is called before the request enters the
    /// queue, and again when it is the next one, because the configuration can have changed.
    ///
    /// # Errors
    ///
    /// The rejection that the client receives.
    fn check(&self, name: &QueueName, request: &Self::Request) -> Result<(), Rejection> {
        let _ = (name, request);
        Ok(())
    }

    /// Returns the priority of a request. Those with a higher one are served first, those with the
    /// same one in the order of their arrival.
    fn priority(&self, request: &Self::Request) -> u32 {
        let _ = request;
        0
    }

    /// Returns whether a request is blocked by something that later ones may not need, such as a
    /// busy zone. The queue then examines the next one, without a call of [`FairQueue::grant`]. The
    /// request keeps its place, and is served before all later ones once this returns false.
    ///
    /// A request starves if later ones keep taking what it needs. To prevent that, store
    /// [`Context::now`] in it, and return false once it is too old: all later ones then wait for it.
    ///
    /// One call examines at most 50 requests, and a timer continues behind them. Meanwhile, a new
    /// request waits, or gets [`Entered::WouldWait`]. [`FairQueue::settle`] begins at the front
    /// again, so call it whenever a request may no longer be blocked.
    ///
    /// # Errors
    ///
    /// An error rejects the request.
    fn passes_over(
        &self,
        cx: &Context,
        name: &QueueName,
        request: &Self::Request,
    ) -> Result<bool, Rejection> {
        let _ = (cx, name, request);
        Ok(false)
    }

    /// Returns whether the end of a session can free what it was granted. If not, the recipe gets no
    /// events about the sessions that it has served.
    fn follows_sessions(&self) -> bool {
        true
    }

    /// Returns whether this call should leave the further requests to a timer, before it has examined
    /// 50. With the SDK's feature `budget`, that is when the [budget](crate::budget::Budget) is low.
    fn should_pause(&self, cx: &Context) -> bool {
        // Even a call that is never made would add the import to an unoptimised build.
        #[cfg(feature = "budget")]
        return cx.budget().is_low();
        #[cfg(not(feature = "budget"))]
        {
            let _ = cx;
            false
        }
    }

    /// Grants the caller's request, or adds it to the queue.
    ///
    /// # Errors
    ///
    /// The errors of [`FairQueue::check`] and [`FairQueue::grant`], and those of the tree.
    fn enter(
        &self,
        cx: &mut Context,
        name: &QueueName,
        request: &Self::Request,
        wait: MaxWait,
    ) -> Result<Entered, Rejection> {
        let session = cx.caller()?;
        self.check(name, request)?;
        let position = Position::of_priority(self.priority(request));
        // If the caller cannot wait, its call may be rejected, which would undo grants to others.
        let others = match wait {
            MaxWait::Millis(0) => Others::Keep,
            _ => Others::Serve,
        };
        // A stream of new requests must not keep a search from reaching the end of the queue. But
        // with a priority, a request can enter before the place of that search.
        let start = match position.0.is_empty() {
            true => Start::Resume,
            false => Start::Front,
        };
        let next = advance(self, cx, name, (start, others), &mut Steps::default())?;
        if next.is_none_or(|next| position.is_before(name, &next))
            && !self.passes_over(cx, name, request)?
            && let Some(reply) = self.grant(cx, name, session, request)?
        {
            if self.follows_sessions() {
                cx.sessions().follow(session);
            }
            return Ok(Entered::Done(Outcome::reply(&reply)?));
        }
        let deadline = match wait {
            MaxWait::Millis(0) => return Ok(Entered::WouldWait),
            MaxWait::Millis(millis) => Some(cx.now().plus_millis(millis)),
            MaxWait::Unlimited => None,
        };
        if start == Start::Front {
            // The search that this call has left unfinished could skip the new entry.
            resume::take(cx, name)?;
        }
        let entry = Entry {
            ticket: cx.ticket(),
            request,
        };
        let prefix = format!("{QUEUE}/{name}{SEPARATOR}{}", position.0);
        let value = to_json(&entry)?;
        let created = with_parent(cx, QUEUE, |cx| {
            cx.tree_mut()
                .create_ephemeral_sequential(&prefix, value.clone(), session)
        })?;
        Ok(Entered::Done(Outcome::wait(deadline, created.name)))
    }

    /// Grants as many waiting requests as possible. Call it after every change that may permit a
    /// grant. It does nothing if there is none.
    ///
    /// # Errors
    ///
    /// The errors of [`FairQueue::grant`], and those of the tree.
    fn settle(&self, cx: &mut Context, name: &QueueName) -> Result<(), Rejection> {
        advance(self, cx, name, SETTLE, &mut Steps::default()).map(|_| ())
    }

    /// Calls [`FairQueue::settle`] at a later time, when something becomes free without a call. A
    /// queue has one such time: the last one that was set.
    ///
    /// # Errors
    ///
    /// [`TreeError::TooLarge`] if the mount has too many timers.
    fn settle_at(&self, cx: &mut Context, name: &QueueName, due: LogTime) -> Result<(), TreeError> {
        cx.timers().set(&format!("{TIMER_SETTLE}{name}"), due, "")
    }

    /// Ends a grant of the caller, and grants what has become free to the next in line.
    ///
    /// # Errors
    ///
    /// A rejection `not-holder` if the caller does not have this grant, and the errors of
    /// [`FairQueue::settle`].
    fn release(&self, cx: &mut Context, grant: &Grant) -> Result<Outcome, Rejection> {
        let name = grant.delete(cx)?;
        self.settle(cx, &name)?;
        Outcome::reply(&serde_json::Map::new())
    }

    /// Handles an event: grants what has become free. Ignores events that do not concern queues.
    ///
    /// # Errors
    ///
    /// The errors of [`FairQueue::grant`], and those of the tree.
    fn settle_after(&self, cx: &mut Context, event: &Event) -> Result<(), Rejection> {
        match event {
            Event::SessionClosed { removed, .. } => {
                // Reading all names could already use up the fuel of the call.
                if removed.len() > REMOVED_MAX {
                    return begin_resync(self, cx);
                }
                // The kernel sends an event of its own for each wait of the session.
                let freed = removed.iter().filter(|path| !is_in_queue(path));
                settle_paths(self, cx, freed)
            }
            Event::WaitEnded { memo, .. } => {
                let entry = String::from_utf8_lossy(memo);
                let Some(name) = QueueName::of_entry(&entry) else {
                    return Ok(());
                };
                // The entry still exists if its session is open.
                cx.tree_mut().delete(&format!("{QUEUE}/{entry}"))?;
                self.settle(cx, &name)
            }
            Event::Timer { name, payload, .. } if name.starts_with(TIMER_RESYNC) => {
                resync(self, cx, name, Some(&String::from_utf8_lossy(payload)))
            }
            Event::Timer { name, .. } if name.starts_with(resume::TIMER) => {
                let name = name
                    .strip_prefix(resume::TIMER)
                    .and_then(QueueName::of_path);
                let (how, steps) = ((Start::Resume, Others::Serve), &mut Steps::default());
                name.map_or(Ok(()), |name| {
                    advance(self, cx, &name, how, steps).map(drop)
                })
            }
            Event::Timer { name, .. } => {
                let name = name.strip_prefix(TIMER_SETTLE).and_then(QueueName::of_path);
                name.map_or(Ok(()), |name| self.settle(cx, &name))
            }
            Event::Resync | Event::ConfigurationChanged => begin_resync(self, cx),
            Event::Other { .. } if event.is_outside_change() => begin_resync(self, cx),
            Event::Other { .. } => settle_paths(self, cx, event.changed_nodes().iter()),
        }
    }
}

/// The time for which a request can wait. As a JSON argument, it is a number of milliseconds, or
/// null for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Option<u64>")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum MaxWait {
    /// There is no limit.
    #[default]
    Unlimited,
    /// The number of milliseconds. With 0, the request never waits.
    Millis(u64),
}

impl From<Option<u64>> for MaxWait {
    fn from(millis: Option<u64>) -> Self {
        millis.map_or(Self::Unlimited, Self::Millis)
    }
}

/// The result of [`FairQueue::enter`].
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Entered {
    /// The request was granted, or waits.
    Done(Outcome),
    /// The request cannot be granted now, and is not allowed to wait.
    WouldWait,
}

impl Entered {
    /// Returns the outcome of the call, or the rejection of a request that is not allowed to wait.
    ///
    /// # Errors
    ///
    /// That rejection.
    pub fn or_rejection(self, reject: impl FnOnce() -> Rejection) -> Result<Outcome, Rejection> {
        match self {
            Self::Done(outcome) => Ok(outcome),
            Self::WouldWait => Err(reject()),
        }
    }
}

/// Returns whether a path below the mount is that of an entry.
fn is_in_queue(path: &str) -> bool {
    path.split('/').next() == Some(QUEUE)
}

/// The value of a waiting request's node.
#[derive(Serialize, Deserialize)]
#[serde(bound(deserialize = "R: Deserialize<'de> + From<serde_json::Value>"))]
struct Entry<R> {
    ticket: Ticket,
    /// Missing in the entries of the first release's lock.
    #[serde(default = "without_fields")]
    request: R,
}

fn without_fields<R: From<serde_json::Value>>() -> R {
    serde_json::json!({}).into()
}

/// Whether a call serves the requests that already wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    Serve,
    /// Leave them in the queue, for the event that has made this possible.
    Keep,
}

/// Serves all requests that can be served.
const SETTLE: (Start, Others) = (Start::Front, Others::Serve);

/// The entry at which a call begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Front,
    /// Behind those that the previous call has passed over, if it did not finish.
    Resume,
}

/// Settles the queues that these nodes are named after.
fn settle_paths<'a, Q: FairQueue + ?Sized>(
    queue: &Q,
    cx: &mut Context,
    paths: impl Iterator<Item = &'a String>,
) -> Result<(), Rejection> {
    let mut names: Vec<_> = paths.filter_map(|path| QueueName::of_path(path)).collect();
    names.sort();
    names.dedup();
    if names.len() > STEPS_MAX as usize / 2 {
        return begin_resync(queue, cx);
    }
    let mut steps = Steps::default();
    let mut settle = |name| advance(queue, cx, name, SETTLE, &mut steps).map(drop);
    names.iter().try_for_each(&mut settle)
}

/// Serves the requests of a queue in their order, and removes those that no longer wait. Returns the
/// first entry that remains, and that was not passed over.
fn advance<Q: FairQueue + ?Sized>(
    queue: &Q,
    cx: &mut Context,
    name: &QueueName,
    (start, others): (Start, Others),
    steps: &mut Steps,
) -> Result<Option<String>, Rejection> {
    let prefix = name.entries();
    let mut passed: Option<String> = None;
    loop {
        let after = passed.as_ref().unwrap_or(&prefix);
        let page = cx.tree().children(QUEUE, Some(after), 1)?;
        let next = page.into_iter().next();
        let Some(entry) = next.filter(|entry| entry.starts_with(&prefix)) else {
            return Ok(None);
        };
        if entry.strip_prefix(&prefix) == Some(resume::NODE) {
            passed = resume::take(cx, name)?.filter(|_| start == Start::Resume);
            continue;
        }
        if !steps.take(queue, cx) {
            // Until the timer fires, the entry remains, so that no request overtakes it.
            if let Some(passed) = passed {
                resume::save(cx, name, &passed)?;
            } else {
                let (timer, now) = (format!("{TIMER_SETTLE}{name}{PAUSE}"), cx.now());
                cx.timers().set(&timer, now, "")?;
            }
            return Ok(Some(entry));
        }
        match serve(queue, cx, name, others, steps, &entry)? {
            Served::NotYet => return Ok(Some(entry)),
            Served::PassedOver => passed = Some(entry),
            Served::Removable => {
                cx.tree_mut().delete(&format!("{QUEUE}/{entry}"))?;
            }
        }
    }
}

/// Whether an entry can be removed.
#[derive(Debug, PartialEq, Eq)]
enum Served {
    NotYet,
    /// The request waits, but later ones need not.
    PassedOver,
    /// The request was answered, or its wait has ended.
    Removable,
}

fn serve<Q: FairQueue + ?Sized>(
    queue: &Q,
    cx: &mut Context,
    name: &QueueName,
    others: Others,
    steps: &mut Steps,
    entry: &str,
) -> Result<Served, Rejection> {
    let node = cx.tree().node(&format!("{QUEUE}/{entry}"))?;
    steps.spend(node.as_ref().map_or(0, |node| node.data.len()));
    let Some((session, Entry { ticket, request })) = node.and_then(|node| {
        let entry: Entry<serde_json::Value> = serde_json::from_slice(&node.data).ok()?;
        Some((node.stat.owner?, entry))
    }) else {
        return Ok(Served::Removable);
    };
    if !cx.waits().is_waiting(ticket) {
        return Ok(Served::Removable);
    }
    // The mount can have another plugin or configuration since the request entered the queue.
    let request = serde_json::from_value(request).map_err(Rejection::bad_arguments);
    let request = request.and_then(|request| queue.check(name, &request).map(|()| request));
    let request = request.and_then(|it| Ok((queue.passes_over(cx, name, &it)?, it)));
    let reply = match request {
        Ok((true, _)) => return Ok(Served::PassedOver),
        _ if others == Others::Keep => return Ok(Served::NotYet),
        Ok((false, request)) => match grant_waiting(queue, cx, name, session, &request, entry) {
            Ok(Some(reply)) => Ok(to_json(&reply)?),
            Ok(None) => return Ok(Served::NotYet),
            Err(rejection) => Err(rejection),
        },
        Err(rejection) => Err(rejection),
    };
    if queue.follows_sessions() {
        cx.sessions().follow(session);
    }
    steps.spend(reply.as_ref().map_or(0, Vec::len));
    if cx.waits().complete(ticket, reply) {
        Ok(Served::Removable)
    } else {
        Err(Rejection::new(
            "too-large",
            "the transaction has no room for the reply",
        ))
    }
}

/// Grants a waiting request if that is possible now. An error concerns only this request.
fn grant_waiting<Q: FairQueue + ?Sized>(
    queue: &Q,
    cx: &mut Context,
    name: &QueueName,
    session: SessionId,
    request: &Q::Request,
    entry: &str,
) -> Result<Option<Q::Reply>, Rejection> {
    match queue.grant(cx, name, session, request) {
        Err(error) => {
            // The entry is also a node of the session, which may have no room for another one.
            cx.tree_mut().delete(&format!("{QUEUE}/{entry}"))?;
            let reply = queue.grant(cx, name, session, request)?;
            reply.map(Some).ok_or(error)
        }
        granted => granted,
    }
}

/// Settles every queue, because it is unknown what has changed. A search has a timer of its own, so
/// that an earlier one can reach its end.
fn begin_resync<Q: FairQueue + ?Sized>(queue: &Q, cx: &mut Context) -> Result<(), Rejection> {
    let timer = format!("{TIMER_RESYNC}{}", cx.zxid());
    resync(queue, cx, &timer, None)
}

/// Settles a few queues behind the name `after`, and sets the timer that continues.
fn resync<Q: FairQueue + ?Sized>(
    queue: &Q,
    cx: &mut Context,
    timer: &str,
    after: Option<&str>,
) -> Result<(), Rejection> {
    let mut after = after.map(str::to_owned);
    let mut steps = Steps::default();
    for _ in 0..STEPS_MAX / 2 {
        let page = cx.tree().children(QUEUE, after.as_deref(), 1)?;
        let Some(entry) = page.into_iter().next() else {
            return Ok(());
        };
        after = Some(match QueueName::of_entry(&entry) {
            Some(name) => {
                advance(queue, cx, &name, SETTLE, &mut steps)?;
                name.behind_entries()
            }
            None => entry,
        });
    }
    let now = cx.now();
    let after = after.unwrap_or_default();
    Ok(cx.timers().set(timer, now, after)?)
}
