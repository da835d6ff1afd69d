//! A grant while the program holds it.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{LeaseView, SessionState, grant_lease};
use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::holders::Releasing;
use super::outcome::Release;
use super::{Grant, GrantError, GrantMutexGuard, release, release_again, release_of};
use crate::error::CallError;
use crate::plugins::call::parse;
use crate::session::Session;
use crate::session::clock;
use crate::session::closing::{CallSite, Work};
use crate::session::driver::{Command, Following, Key};
use crate::session::pending::PendingRequest;
use crate::session::state::StateChanges;

/// Something that a recipe has granted to this session, such as a lock. If the guard is dropped
/// without [`GrantGuard::release`], the grant is released in the background.
///
/// [`jeopardy`](Self::jeopardy), [`lost`](Self::lost) and [`is_safe`](Self::is_safe) follow the
/// session and the grant itself:
///
/// | cause | jeopardy | lost |
/// |---|---|---|
/// | heartbeats are not acknowledged | after two thirds of the session timeout | before the session can expire |
/// | an operator revokes the grant | at once | one session timeout later |
/// | the grant has a duration | a third of it before its end, or a third of the session timeout if that is less | before its end |
/// | a client or the plugin deletes the grant's node | at once | at once |
///
/// In the last case the next holder can begin before this one is notified. Only the fencing token
/// keeps the two apart.
///
/// [`Session::close`] also reports both at once, while guarded writes still succeed. It then waits for
/// the release, unless the closing task is the guard's holder. The holder is the task that has last
/// called a method of the guard, or else acquired it. So use a guard after you move it to another task.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::{Lock, Multi};
///
/// let guard = Lock::new(&session, "/locks", "deploy").acquire().await?;
/// println!("token {}: higher than that of every earlier holder", guard.token());
/// // Refused if the lock was granted to another session, however long this process was paused.
/// let both = Multi::new().guard(guard.guard()).set("/a", "1", None).set("/b", "1", None);
/// tokio::select! {
///     done = session.multi(both) => println!("done at {}", done?.zxid),
///     () = guard.jeopardy() => println!("the lock may soon be granted to another session"),
/// }
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct GrantGuard {
    turn: GrantMutexGuard,
    guard: Guard,
    session: Session,
    key: Key,
    /// The lease of the grant, apart from that of the session.
    lease: watch::Receiver<LeaseView>,
    mount: String,
    grant: Grant,
    reply: Vec<u8>,
    /// Boxed, because programs keep guards in their own enums and futures.
    release: Box<Release>,
    released: bool,
    work: Work,
    /// Whether the session had this grant before, so that a release could end it for another holder.
    pub(super) is_repeat: bool,
}

impl GrantGuard {
    /// Holds what a call of `session` to the plugin at `mount` has returned. Prefer
    /// [`GrantRequest`](super::GrantRequest), which refuses a second holder, and releases what is
    /// granted to a dropped future.
    ///
    /// A duration in the reply counts from before the call was sent. Create the guard right after
    /// the reply: if the session has forgotten that call, the grant counts as lost.
    ///
    /// If the session holds the grant already, the guards share it, as at a `reentrant` lock: it lasts
    /// until the last one is released. A reply does not show whether the plugin intends that.
    ///
    /// # Errors
    ///
    /// [`CallError::BadReply`] if the reply contains no token and no guard.
    #[deprecated(note = "use `GrantRequest`: this function lets two tasks hold the same lock")]
    pub fn new(session: &Session, mount: &str, reply: &[u8]) -> Result<Self, CallError> {
        let mut held = Self::in_turn(session, mount, reply, None)?;
        if std::mem::take(&mut held.is_repeat) {
            session.holders().share(&held.guard);
        }
        Ok(held)
    }

    pub(super) fn in_turn(
        session: &Session,
        mount: &str,
        reply: &[u8],
        turn: GrantMutexGuard,
    ) -> Result<Self, CallError> {
        let grant: Grant = parse(reply)?;
        let guard = grant.guard(mount);
        let release = release_of(mount, &grant);
        let timeout_ms = u64::try_from(session.timeout().as_millis()).unwrap_or(u64::MAX);
        let duration = session.timed_replies().duration_of(reply);
        let (sender, lease) = watch::channel(grant_lease(clock::now(), timeout_ms, duration));
        let key = session.key();
        // This fails only if the session has ended, which its own state shows.
        let _ = session.command(Command::FollowGrant {
            key,
            guard: guard.clone(),
            following: Following {
                lease: sender,
                release: release.clone(),
            },
        });
        let changes = StateChanges::new(lease.clone());
        Ok(Self {
            work: session.closing().add(CallSite::current(), Some(changes)),
            is_repeat: session.holders().add(&guard),
            mount: mount.to_owned(),
            grant,
            reply: reply.to_vec(),
            release: Box::new(release.into()),
            session: session.guarded_by(guard.clone()),
            key,
            lease,
            guard,
            turn,
            released: false,
        })
    }

    /// Returns the fencing token. Each grant of a lock has a higher token than the grants before.
    /// Pass it to external systems that reject tokens lower than the highest they have seen: this
    /// protects them from a holder that was paused.
    #[must_use]
    pub fn token(&self) -> Zxid {
        self.mark_used();
        self.guard.token
    }

    /// Parses the recipe's whole reply, which can have more than the token and the guard.
    ///
    /// # Errors
    ///
    /// [`CallError::BadReply`] if the reply is not a `T`. The grant is still held.
    pub fn reply<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        self.mark_used();
        parse(&self.reply)
    }

    /// Returns a guard for writes and for a [`Multi`](crate::Multi): they take effect only while
    /// this grant lasts.
    #[must_use]
    pub fn guard(&self) -> Guard {
        self.mark_used();
        self.guard.clone()
    }

    /// Returns a handle of the session that adds this guard to every write.
    #[must_use]
    pub fn session(&self) -> &Session {
        self.mark_used();
        &self.session
    }

    /// Returns whether the session is active, and the grant is neither in jeopardy nor lost. This
    /// reads the clock, and sends nothing.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.mark_used();
        self.session.state() == SessionState::Active
            && !self.session.closing().has_begun()
            && self.lease.borrow().state_at(clock::now()) == SessionState::Active
    }

    /// Returns the time until [`jeopardy`](Self::jeopardy) for [`SessionState::Jeopardy`], and until
    /// [`lost`](Self::lost) for the worse states. A heartbeat can extend it, and the grant can end
    /// earlier.
    #[must_use]
    pub fn time_until(&self, at_best: SessionState) -> Duration {
        self.mark_used();
        let closing = self.session.closing();
        if closing.has_begun() && at_best <= SessionState::Jeopardy {
            return Duration::ZERO;
        }
        let of_grant = StateChanges::new(self.lease.clone()).time_until(at_best);
        let of_grant = of_grant.min(closing.time_left());
        of_grant.min(self.session.state_changes().time_until(at_best))
    }

    /// Waits until the grant may soon be lost, or is lost. Stop the work that relies on it, and
    /// release it.
    pub async fn jeopardy(&self) {
        self.wait_for(SessionState::Jeopardy).await;
    }

    /// Waits until another session may have the grant, or this one is being closed. The work that
    /// relies on it must stop at once.
    pub async fn lost(&self) {
        self.wait_for(SessionState::LeaseExpired).await;
    }

    async fn wait_for(&self, at_best: SessionState) {
        self.mark_used();
        tokio::select! {
            () = self.watch_for(at_best) => {}
            () = self.session.closing().begun() => {}
        }
    }

    fn mark_used(&self) {
        self.work.move_to(CallSite::current());
    }

    /// Returns a wait for the state of the session or the grant. Its task does not become the holder.
    pub(crate) fn watch_for(&self, at_best: SessionState) -> impl Future<Output = ()> + use<> {
        let mut of_session = self.session.state_changes();
        let mut of_grant = StateChanges::new(self.lease.clone());
        async move {
            tokio::select! {
                _ = of_session.wait_for(at_best) => {}
                _ = of_grant.wait_for(at_best) => {}
            }
        }
    }

    /// Stops following the grant, so that its release needs no watch.
    fn forget(&self) {
        if let Some(turn) = &self.turn {
            turn.set_holding(false);
        }
        // This fails only if the session has ended.
        let _ = self.session.command(Command::ForgetGrant { key: self.key });
    }

    /// Releases the grant. The cluster then serves the next session in the queue. While the plugin
    /// is throttled, loading or failing, the release is repeated.
    ///
    /// If the future is dropped, or fails while the grant may still last, the release continues in
    /// the background.
    ///
    /// # Errors
    ///
    /// - [`GrantError::NotHeld`]: the grant was lost before.
    /// - [`GrantError::Call`]: no reply arrived, or the release was still refused after
    ///   [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    pub async fn release(mut self) -> Result<(), GrantError> {
        self.mark_used();
        self.forget();
        self.released = self.session.holders().defer(&self.guard);
        if !self.released {
            self.send_release().await?;
        }
        if self.session.holders().has_due_releases(&self.guard) {
            let session = self.session.unguarded();
            drop(self);
            // A reentrant lock is free only after those releases, whose replies precede this one.
            let _ = session.ending_step(session.sync()).await;
        }
        Ok(())
    }

    /// Releases the grant like [`release`](Self::release), and passes the outcome of the work to the
    /// recipe, as the argument `outcome`. A release in the background keeps it, even if the future is
    /// never polled. If guards [share](Self::new) the grant, only the last one's outcome is sent.
    ///
    /// # Errors
    ///
    /// Those of `release`. If the outcome cannot be sent, or the recipe rejects it or keeps failing,
    /// the grant is released without it, and [`GrantError::Call`] has the reason.
    pub fn release_with(
        mut self,
        outcome: &impl Serialize,
    ) -> impl Future<Output = Result<(), GrantError>> {
        *self.release = Release::with_outcome(&self.mount, &self.grant, outcome);
        self.release()
    }

    async fn send_release(&mut self) -> Result<(), GrantError> {
        let operation: &Release = &self.release;
        let releasing = self.session.holders().releasing(&self.guard);
        let in_background = (operation, (self.turn.clone(), releasing));
        let released = &mut self.released;
        let release = release(&self.session, operation, in_background, released);
        let result = self.session.ending_step(release).await;
        match result.map_err(CallError::from)? {
            Err(CallError::Rejected { code, .. }) if code == "not-holder" => {
                let Guard { path, token } = self.guard();
                Err(GrantError::NotHeld { path, token })
            }
            result => Ok(result?),
        }
    }

    fn release_in_background(&self, release: Release, releasing: &Arc<Releasing>) {
        let operation = release.operation.clone();
        let on_abandoned = release_again(release, (self.turn.clone(), Arc::clone(releasing)));
        let command = Command::Request {
            operation,
            guards: Vec::new(),
            pending: PendingRequest::detached(on_abandoned),
        };
        // This fails only if the session has ended, which released everything.
        let _ = self.session.command(command);
    }
}

impl Drop for GrantGuard {
    fn drop(&mut self) {
        let holders = self.session.holders();
        let releasing = holders.releasing(&self.guard);
        if !self.released {
            self.forget();
            if self.is_repeat {
                holders.release_unused(&self.guard);
            } else if !holders.defer(&self.guard) {
                self.release_in_background(Release::clone(&self.release), &releasing);
            }
        }
        holders.remove(&self.guard, || {
            // The recipe gets an outcome only once.
            let plain = release_of(&self.mount, &self.grant);
            self.release_in_background(plain.into(), &releasing);
        });
    }
}
