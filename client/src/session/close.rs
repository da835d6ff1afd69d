//! The close of a session.

use std::time::Duration;

use folkmoot_client_core::SessionState;
use folkmoot_proto::SessionId;
use folkmoot_proto::client::Operation;

use crate::error::{NoResponse, WriteError};
use crate::partitions::owner::Handover;
use crate::session::Session;
use crate::session::closing::{CallSite, WorkKind};
use crate::session::driver::Command;

/// The time for which a service waits for the close of a session before it tries the next one.
const RETIRE_PATIENCE: Duration = Duration::from_secs(1);

impl Session {
    /// Closes the session. The cluster deletes its ephemeral nodes in the same transaction.
    ///
    /// These steps come first, even if the future is dropped:
    ///
    /// 1. The work on partitions ends, as in [`Member::leave`](crate::Member::leave).
    /// 2. Every [`GrantGuard`](crate::GrantGuard) reports its loss, and acquires and takes end.
    /// 3. This waits for the guards that another task has acquired or used last, and for the return of
    ///    items that no caller got. It waits at most for the present lease, within one session timeout.
    ///
    /// # Errors
    ///
    /// The session had already expired, or no reply arrived in time. If the cluster refuses the
    /// request, or a callback still runs after the session timeout, the session is left to expire.
    pub async fn close(&self) -> Result<(), WriteError> {
        self.hand_over(true, self.request_timeout()).await
    }

    /// Closes the session without waiting for guards. Use it only if no task works under a grant.
    ///
    /// # Errors
    ///
    /// See [`Session::close`].
    pub async fn close_without_holders(&self) -> Result<(), WriteError> {
        self.hand_over(false, self.request_timeout()).await
    }

    /// Closes the session of a service that continues, and waits only briefly for the cluster. For as
    /// long as a handle is kept, the session's task keeps trying to deliver the request.
    #[doc(hidden)]
    pub async fn retire(&self, awaits_holders: bool) {
        // After an error, the session has ended already, will be closed, or expires.
        let _ = self.hand_over(awaits_holders, Some(RETIRE_PATIENCE)).await;
    }

    async fn hand_over(
        &self,
        awaits_holders: bool,
        patience: Option<Duration>,
    ) -> Result<(), WriteError> {
        let session = self.clone();
        let place = CallSite::current();
        let close = move |is_idle| session.end(place, awaits_holders, is_idle, patience);
        Handover::begin(self, None).then(close).await
    }

    /// Ends the work on partitions, which is the first step of [`Session::close`].
    #[doc(hidden)]
    pub async fn stop_owners(&self) {
        Handover::begin(self, None).wait().await;
    }

    async fn end(
        self,
        place: CallSite,
        awaits_holders: bool,
        is_idle: bool,
        patience: Option<Duration>,
    ) -> Result<(), WriteError> {
        // A callback that still runs can rely on any lock of the session.
        if !is_idle {
            self.command(Command::Abandon)?;
            let after = self.timeout();
            return Err(NoResponse::TimedOut { after }.into());
        }
        let lease = self.state_changes().time_until(SessionState::LeaseExpired);
        self.closing().begin(place, lease.min(self.timeout()));
        let awaits_holders = awaits_holders && self.closing().must_wait(WorkKind::Holder);
        // Without a task, the request keeps its place in the order of the session's writes.
        if !awaits_holders && !self.closing().must_wait(WorkKind::Other) {
            return self.send_close(patience).await;
        }
        let task = tokio::spawn(async move {
            if awaits_holders {
                self.closing().wait(WorkKind::Holder).await;
            }
            // The cancellation of a take needs the cluster, so a shutdown can give up on it.
            let _ = self.ending_step(self.closing().wait(WorkKind::Other)).await;
            self.send_close(patience).await
        });
        task.await.map_err(|_| NoResponse::RuntimeStopped)?
    }

    async fn send_close(&self, patience: Option<Duration>) -> Result<(), WriteError> {
        if self.id() == SessionId::ZERO {
            return Ok(self.command(Command::Abandon)?);
        }
        // It needs no permit, so that unanswered requests cannot keep a session open.
        let mut handle = self.submit(Operation::CloseSession, Vec::new())?;
        match self.ending_step(handle.reply(patience)).await? {
            Ok(_) => Ok(()),
            // The reply was lost, and a server has since reported that the session is closed.
            Err(WriteError::NoResponse(NoResponse::SessionEnded { expired: false, .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
