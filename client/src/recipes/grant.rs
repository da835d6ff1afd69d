//! Grants: everything that recipes give to one session at a time, such as locks and permits.

mod duration;
mod guard;
mod holders;
mod outcome;
mod turns;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::SessionState;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Guard, Operation};
use folkmoot_proto::released::Refusal;
use folkmoot_proto::reply::Outcome;
use serde_json::{Map, Value};
use tokio::time::Instant;

pub(crate) use self::duration::TimedReplies;
pub use self::guard::GrantGuard;
pub(crate) use self::holders::Holders;
pub(crate) use self::outcome::Release;
use self::turns::Turn;
pub(crate) use self::turns::Turns;
use crate::error::{CallError, NoResponse, ReadError};
use crate::plugins::call::{Call, CancelOutcome, bad_arguments, json, parse};
use crate::session::Session;
use crate::session::closing::{closed, refuse};
use crate::session::pending::{FollowUp, OnAbandoned};

/// The usual operation, and the only one that must accept `wait_ms`.
const ACQUIRE: &str = "acquire";
/// The pause before a release is repeated, after a temporary refusal or a plugin fault.
const RELEASE_PAUSE: Duration = Duration::from_millis(250);
/// The same after a bug of the leader, because each panic costs it the instances of all plugins.
const BUG_PAUSE: Duration = Duration::from_secs(5);
/// The time after the end of a limited wait in which the reply of the cluster must arrive.
const REPLY_GRACE: Duration = Duration::from_secs(1);

/// A request for something that a recipe grants to a session: a lock, permits, or whatever your own
/// plugin grants. [`Lock`](crate::Lock), [`Semaphore`](crate::Semaphore) and
/// [`Election`](crate::Election) are built on it.
///
/// The recipe needs two operations: `acquire`, which replies with a token and the path of a guard
/// node, and `release`, which takes that reply. With `FairQueue` of the SDK, this is the type
/// `Grant`.
///
/// If the plugin replies with a grant that the session holds, the request is rejected with `held`,
/// unless the plugin counts the repeats in the guard node, as a `reentrant` lock does.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::GrantRequest;
///
/// let room = GrantRequest::new(&session, "/rooms").with("seats", 12);
/// let guard = room.acquire().await?;
/// guard.session().set("/meeting", "begins", None).await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct GrantRequest {
    session: Session,
    mount: String,
    operation: String,
    arguments: Map<String, Value>,
    turns: Option<Arc<Turns>>,
}

/// The current turn, if there are turns.
type GrantMutexGuard = Option<Arc<Turn>>;

/// The reason something was not granted or not released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum GrantError {
    /// The session no longer has the grant. The work that relied on it may have overlapped with
    /// that of the next holder, except for guarded writes.
    #[error("{path} is no longer held with token {token}: the grant was lost")]
    NotHeld {
        /// The path of the grant's node.
        path: String,
        /// The fencing token of the lost grant.
        token: Zxid,
    },
    /// The call to the plugin failed, or its outcome is unknown.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl GrantError {
    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Call(error) if error.is_retryable())
    }

    /// Returns whether the call may have taken effect.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        matches!(self, Self::Call(error) if error.outcome_is_unknown())
    }
}

/// A grant as recipes describe it: in the reply to `acquire` or a similar operation, and in the
/// argument of `release`.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Grant {
    pub(crate) token: Zxid,
    /// The path of the grant's node below the mount.
    pub(crate) guard: String,
}

impl Grant {
    pub(crate) fn guard(&self, mount: &str) -> Guard {
        Guard {
            path: [mount.trim_end_matches('/'), "/", self.guard.as_str()].concat(),
            token: self.token,
        }
    }
}

impl GrantRequest {
    /// Creates a handle, without arguments for `acquire`. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
            operation: ACQUIRE.to_owned(),
            arguments: Map::new(),
            turns: None,
        }
    }

    /// Adds an argument for `acquire`, or replaces it.
    #[must_use]
    pub fn with(mut self, argument: &str, value: impl Into<Value>) -> Self {
        self.arguments.insert(argument.to_owned(), value.into());
        self
    }

    /// Adds the fields of a struct as arguments. Its type can be that of the plugin's own crate.
    ///
    /// # Errors
    ///
    /// A rejection `bad-arguments` if the value is not an object in JSON.
    pub fn with_arguments(mut self, arguments: &impl serde::Serialize) -> Result<Self, CallError> {
        let fields = serde_json::to_value(arguments).and_then(serde_json::from_value);
        let fields: Map<String, Value> = fields.map_err(bad_arguments)?;
        self.arguments.extend(fields);
        Ok(self)
    }

    /// Calls this operation instead of `acquire`. It gets no argument `wait_ms`: the client measures
    /// a limited wait, and then cancels the call.
    #[must_use]
    pub fn with_operation(mut self, operation: &str) -> Self {
        self.operation = operation.to_owned();
        self
    }

    /// Lets the tasks of the session take turns.
    pub(crate) fn in_turns(self, turns: Arc<Turns>) -> Self {
        Self {
            turns: Some(turns),
            ..self
        }
    }

    /// Waits for the grant, without a time limit.
    ///
    /// Cancel safe: if the future is dropped, the request is cancelled, and what was granted in the
    /// meantime is released.
    ///
    /// # Errors
    ///
    /// The plugin rejected the request, no plugin is mounted there, or the session ended. If the
    /// cluster does not confirm within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout) that the request is
    /// queued, the call fails with [`NoResponse::TimedOut`], and the request is cancelled.
    pub async fn acquire(&self) -> Result<GrantGuard, GrantError> {
        let closing = self.session.closing();
        let turn = match &self.turns {
            None => None,
            Some(turns) => tokio::select! {
                biased;
                turn = closing.interrupt(turns.take()) => Some(turn?),
                // An abandoned request keeps its turn until the cluster has answered it.
                unanswered = self.session.unreachable() => {
                    return Err(CallError::from(unanswered).into());
                }
            },
        };
        Ok(self
            .until_close(Box::pin(self.obtain(None, turn)))
            .await??)
    }

    /// Waits for the grant for at most `patience`, rounded down to milliseconds. Returns `None` if
    /// that time has passed.
    ///
    /// The cluster measures the time, so that it never grants anything to a caller that has just
    /// given up. For this, `acquire` must have the argument `wait_ms`, which is 0 if the request
    /// cannot wait. It then rejects the request with the code `held`.
    ///
    /// If the cluster does not answer, the call gives up one second after `patience`, and is cancelled
    /// in the background. With a `patience` of zero, it waits for the answer for the session timeout, or a
    /// shorter [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    /// Cancel safe, like [`GrantRequest::acquire`].
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::acquire`]. [`NoResponse::TimedOut`] if the call gave up.
    pub async fn try_acquire_for(
        &self,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        let Some(turns) = &self.turns else {
            return self.acquire_in_turn(None, patience).await;
        };
        let begun = Instant::now();
        let turn = tokio::time::timeout(patience, turns.take());
        let turn = self.session.closing().interrupt(turn).await?;
        // A limit that is used up must not become zero, which waits longer for an answer.
        let least = patience.min(Duration::from_nanos(1));
        let patience = patience.saturating_sub(begun.elapsed()).max(least);
        match turn {
            Ok(turn) => self.acquire_in_turn(Some(turn), patience).await,
            Err(_) => self.give_up_turn(turns, patience).await,
        }
    }

    /// Asks for the grant without waiting. Returns `None` if it is not available now, or if others
    /// wait for it.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::try_acquire_for`].
    pub async fn try_acquire(&self) -> Result<Option<GrantGuard>, GrantError> {
        let Some(turns) = &self.turns else {
            return self.acquire_in_turn(None, Duration::ZERO).await;
        };
        match turns.try_take() {
            Some(turn) => self.acquire_in_turn(Some(turn), Duration::ZERO).await,
            None if self.session.closing().has_begun() => Err(refuse().await.into()),
            None => self.give_up_turn(turns, Duration::ZERO).await,
        }
    }

    /// Ends an attempt that has not got its turn. During an outage, a request without an answer keeps
    /// the turn of a free lock. So only a safe holder or an answer of the cluster proves contention.
    async fn give_up_turn(
        &self,
        turns: &Turns,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        if turns.has_holder() && self.session.state() == SessionState::Active {
            return Ok(None);
        }
        let answer = Box::pin(async {
            let session = self.session.linearizable();
            match session.exists("/").await {
                Err(ReadError::NoResponse(unanswered)) => Err(CallError::from(unanswered)),
                _ => Ok(()),
            }
        });
        let answer = within(&self.session, patience, answer);
        self.session.closing().interrupt(answer).await??;
        Ok(None)
    }

    async fn acquire_in_turn(
        &self,
        turn: GrantMutexGuard,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        let obtain = Box::pin(self.obtain(Some(patience), turn));
        let reply = within(&self.session, patience, obtain);
        match self.until_close(reply).await? {
            Ok(guard) => Ok(Some(guard)),
            Err(CallError::Refused(Refusal::DeadlineExceeded)) => Ok(None),
            Err(CallError::Rejected { code, .. }) if code == "held" => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Runs a request until a close begins. The close undoes only an `acquire` for certain.
    async fn until_close<T>(&self, request: impl Future<Output = T>) -> Result<T, CallError> {
        let closing = self.session.closing();
        let can_remain = self.operation != ACQUIRE && !closing.has_begun();
        let result = closing.interrupt(request).await;
        result.map_err(|_| closed(can_remain).into())
    }

    /// Asks until the reply is a grant that the release of no other holder can end.
    async fn obtain(
        &self,
        patience: Option<Duration>,
        turn: GrantMutexGuard,
    ) -> Result<GrantGuard, CallError> {
        let (holders, begun) = (self.session.holders(), Instant::now());
        let left = || patience.map(|it| it.saturating_sub(begun.elapsed()));
        let mut wait = patience;
        loop {
            let ends = holders.ends();
            let reply = self.reply(wait, &turn).await?;
            let mut held = GrantGuard::in_turn(&self.session, &self.mount, &reply, turn.clone())?;
            let guard = held.guard();
            held.is_repeat |= match ends.include(&guard) {
                Some(has_ended) => has_ended,
                None => self.has_ended(&guard).await?,
            };
            if !held.is_repeat || self.is_counted(&guard).await? {
                held.is_repeat = false;
                if self.session.closing().has_begun() {
                    return Err(closed(self.operation != ACQUIRE).into());
                }
                if let Some(turn) = &turn {
                    turn.set_holding(true);
                }
                return Ok(held);
            }
            drop(held);
            // Only a `Lock` waits for the other holder. Any other caller may be that holder itself.
            if self.turns.is_some() {
                let limit = left().unwrap_or(Duration::MAX);
                tokio::select! {
                    ended = tokio::time::timeout(limit, holders.ended(&guard)) => {
                        ended.map_err(|_| already_held(&guard))?;
                    }
                    unanswered = self.session.unreachable() => return Err(unanswered.into()),
                }
            } else if holders.contains(&guard) {
                return Err(already_held(&guard));
            }
            // While a release fails, each request would get the same grant, and add a release.
            let limit = match patience {
                Some(Duration::ZERO) => REPLY_GRACE,
                _ => left().unwrap_or(Duration::MAX),
            };
            tokio::select! {
                released = tokio::time::timeout(limit, holders.released(&guard)) => {
                    released.map_err(|_| already_held(&guard))?;
                }
                unanswered = self.session.unreachable() => return Err(unanswered.into()),
            }
            wait = left();
        }
    }

    /// Asks once, and waits in the cluster for at most `wait`.
    async fn reply(
        &self,
        wait: Option<Duration>,
        turn: &GrantMutexGuard,
    ) -> Result<Vec<u8>, CallError> {
        let Some(limit) = wait.filter(|_| self.operation != ACQUIRE) else {
            let millis = wait.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
            return self.ask(millis, turn).await?.reply().await;
        };
        let mut call = self.ask(None, turn).await?;
        if let Ok(reply) = tokio::time::timeout(limit, call.reply()).await {
            return reply;
        }
        match call.cancel().await? {
            CancelOutcome::Completed(reply) => Ok(reply),
            CancelOutcome::Cancelled => Err(CallError::Refused(Refusal::DeadlineExceeded)),
        }
    }

    async fn has_ended(&self, guard: &Guard) -> Result<bool, CallError> {
        match self.session.exists(&guard.path).await {
            Ok(stat) => Ok(stat.is_none_or(|stat| stat.czxid != guard.token)),
            Err(ReadError::NoResponse(unanswered)) => Err(unanswered.into()),
            Err(_) => Ok(false),
        }
    }

    /// Returns whether the plugin has counted a repeat of this grant, so that each needs its own release.
    async fn is_counted(&self, guard: &Guard) -> Result<bool, CallError> {
        match self.session.get(&guard.path).await {
            Ok(node) => Ok(node.stat.czxid == guard.token
                && node.stat.version > 0
                && parse::<u64>(&node.data).is_ok()),
            Err(ReadError::NoResponse(unanswered)) => Err(unanswered.into()),
            Err(_) => Ok(false),
        }
    }

    /// Sends the request. If the call is dropped and the request is granted nevertheless, the grant
    /// is released.
    async fn ask(&self, wait_ms: Option<u64>, turn: &GrantMutexGuard) -> Result<Call, CallError> {
        let mut arguments = Cow::Borrowed(&self.arguments);
        if let Some(wait_ms) = wait_ms {
            arguments
                .to_mut()
                .insert("wait_ms".to_owned(), wait_ms.into());
        }
        let operation = invoke(&self.mount, &self.operation, json(&*arguments));
        // This must not hold a handle of the session, which would keep the session's task alive.
        let (mount, turn) = (self.mount.clone(), turn.clone());
        let holders = self.session.holders().clone();
        let release_grant: OnAbandoned = Box::new(move |result| {
            let Ok((_, Outcome::Invoked(reply))) = result else {
                return None;
            };
            let grant: Grant = parse(&reply).ok()?;
            let guard = grant.guard(&mount);
            let turn = (turn, holders.release_unused(&guard)?);
            let operation = release_of(&mount, &grant);
            Some(FollowUp {
                after: Duration::ZERO,
                on_abandoned: release_again(operation.clone(), turn),
                operation,
            })
        });
        self.session
            .submit_call(operation, Some(release_grant))
            .await
    }
}

fn already_held(guard: &Guard) -> CallError {
    let path = &guard.path;
    CallError::Rejected {
        code: "held".to_owned(),
        message: format!("this session already holds {path}: release it first"),
        details: Vec::new(),
    }
}

/// Waits for a reply that the cluster sends within `patience`. If the cluster does not answer, this
/// gives up soon afterwards. Zero only means not to queue, so that call lasts as long as a session does
/// without the cluster, which outlasts an election.
pub(crate) async fn within<T>(
    session: &Session,
    patience: Duration,
    reply: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let grace = session.request_timeout().unwrap_or(session.timeout());
    let after = match patience.is_zero() {
        true => grace.min(session.timeout()),
        false => patience.saturating_add(grace.min(REPLY_GRACE)),
    };
    let reply = tokio::time::timeout(after, reply).await;
    reply.unwrap_or(Err(NoResponse::TimedOut { after }.into()))
}

fn release_of(mount: &str, grant: &Grant) -> Operation {
    invoke(mount, "release", json(grant))
}

pub(crate) fn invoke(mount: &str, operation: &str, payload: Vec<u8>) -> Operation {
    Operation::Invoke {
        mount: mount.to_owned(),
        operation: operation.to_owned(),
        payload,
    }
}

/// Returns the pause before a failed release is repeated, if it can succeed later. That includes a
/// bug of the leader, which may depend on the state, or be gone with the next leader.
pub(crate) fn pause_before_repeat(error: &CallError) -> Option<Duration> {
    match error {
        bug if bug.kind() == crate::ErrorKind::InternalError => Some(BUG_PAUSE),
        CallError::Fault { .. } => Some(RELEASE_PAUSE),
        other => other.is_retryable().then_some(RELEASE_PAUSE),
    }
}

/// Returns the follow-up to a release whose caller has given up: another release, if the first one
/// failed temporarily. The turn lasts until the grant is released. Otherwise, a late release could
/// end the next grant, which can have the same token.
pub(crate) fn release_again(release: impl Into<Release>, turn: impl Send + 'static) -> OnAbandoned {
    let mut release: Release = release.into();
    Box::new(move |result| {
        let error = result.map_err(CallError::from).err();
        let Some(after) = error.and_then(|error| release.retry_after(&error)) else {
            drop(turn);
            return None;
        };
        Some(FollowUp {
            after,
            operation: release.operation.clone(),
            on_abandoned: release_again(release, turn),
        })
    })
}

/// Sends a release, and repeats it while the plugin is throttled, loading or failing. If the future
/// is dropped, the other operation continues `in_background`. `released` is then true, or else the
/// caller must still release.
pub(crate) async fn release(
    session: &Session,
    release: &Release,
    in_background: (&Release, impl Clone + Send + Sync + 'static),
    released: &mut bool,
) -> Result<(), CallError> {
    // Otherwise, the release would fail once another grant of this session has ended.
    let session = session.unguarded();
    let begun = Instant::now();
    let (again, turn) = in_background;
    let mut release = Cow::Borrowed(release);
    loop {
        let on_abandoned = release_again(again.clone(), turn.clone());
        let mut call = session
            .submit_call(release.operation.clone(), Some(on_abandoned))
            .await?;
        *released = true;
        let Err(error) = call.reply().await else {
            return release.refusal.clone().map_or(Ok(()), Err);
        };
        let pause = release.to_mut().retry_after(&error);
        *released = pause.is_none();
        let bound = session.request_timeout();
        match pause.filter(|_| bound.is_none_or(|bound| begun.elapsed() < bound)) {
            Some(pause) => tokio::time::sleep(pause).await,
            None => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
