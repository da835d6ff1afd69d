//! A request between a handle and the session's task: its reply, and the follow-up if the caller
//! has given up.

use std::time::Duration;

use folkmoot_proto::client::Operation;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::error::NoResponse;
use crate::session::driver::{Key, RequestResult};

/// Returns the follow-up to a reply whose caller has given up. For example, a lock that was granted
/// to a dropped future is released. It runs in the session's task, without a handle of the session.
pub(crate) type OnAbandoned = Box<dyn FnOnce(RequestResult) -> Option<FollowUp> + Send>;

/// A request that the task itself submits.
pub(crate) struct FollowUp {
    /// The delay before the request is submitted.
    pub(crate) after: Duration,
    pub(crate) operation: Operation,
    /// Returns the follow-up to its own reply.
    pub(crate) on_abandoned: OnAbandoned,
}

/// A reply on its way to a handle.
pub(crate) struct Answered {
    pub(crate) result: RequestResult,
    pub(crate) on_abandoned: Option<OnAbandoned>,
}

/// The task's side of a request.
pub(crate) struct PendingRequest {
    answer: oneshot::Sender<Answered>,
    waits: Option<oneshot::Sender<()>>,
    /// Set if the request can be cancelled.
    pub(crate) key: Option<Key>,
    on_abandoned: Option<OnAbandoned>,
    /// Held until the reply arrives, even if the caller gives up before.
    permit: Option<OwnedSemaphorePermit>,
}

impl PendingRequest {
    /// Creates both sides of a request.
    pub(crate) fn new(key: Option<Key>, on_abandoned: Option<OnAbandoned>) -> (Self, ReplyHandle) {
        let (answer, answered) = oneshot::channel();
        let (waits, confirmed) = oneshot::channel();
        let pending = Self {
            answer,
            waits: Some(waits),
            key,
            on_abandoned,
            permit: None,
        };
        let handle = ReplyHandle {
            answered: Some(answered),
            confirmed: Some(confirmed),
        };
        (pending, handle)
    }

    /// Adds the permit, which is returned when the cluster has replied or has confirmed that the
    /// request waits.
    pub(crate) fn holding(self, permit: OwnedSemaphorePermit) -> Self {
        Self {
            permit: Some(permit),
            ..self
        }
    }

    /// Creates a request without a caller.
    pub(crate) fn detached(on_abandoned: OnAbandoned) -> Self {
        Self::new(None, Some(on_abandoned)).0
    }

    /// Notifies the caller that the cluster has confirmed that the request waits.
    pub(crate) fn wait(&mut self) {
        self.permit = None;
        if let Some(waits) = self.waits.take() {
            let _ = waits.send(());
        }
    }

    /// Sends the reply to the caller. Returns the follow-up if the caller has given up.
    pub(crate) fn answer(self, result: RequestResult) -> Option<FollowUp> {
        let on_abandoned = self.on_abandoned;
        let missed = self
            .answer
            .send(Answered {
                result,
                on_abandoned,
            })
            .err()?;
        missed.follow()
    }
}

impl Answered {
    /// Returns the follow-up of a reply that its caller did not receive.
    pub(crate) fn follow(self) -> Option<FollowUp> {
        self.on_abandoned?(self.result)
    }
}

/// The caller's side of a request.
pub(crate) struct ReplyHandle {
    answered: Option<oneshot::Receiver<Answered>>,
    /// Completes when the cluster has replied, or has confirmed that the request waits.
    confirmed: Option<oneshot::Receiver<()>>,
}

impl ReplyHandle {
    /// Waits for the reply. `bound` limits the time until the cluster replies or confirms that the
    /// request waits; the wait itself has no limit. This can be called again after a timeout, or if
    /// its future was dropped.
    pub(crate) async fn reply(&mut self, bound: Option<Duration>) -> RequestResult {
        if let Some(confirmed) = &mut self.confirmed {
            match bound {
                None => drop(confirmed.await),
                Some(after) => match tokio::time::timeout(after, confirmed).await {
                    Ok(confirmed) => drop(confirmed),
                    Err(_) => return Err(NoResponse::TimedOut { after }.into()),
                },
            }
            self.confirmed = None;
        }
        let Some(answered) = &mut self.answered else {
            return Err(NoResponse::RuntimeStopped.into());
        };
        let result = match answered.await {
            Ok(answered) => answered.result,
            Err(_) => Err(NoResponse::RuntimeStopped.into()),
        };
        self.answered = None;
        result
    }

    /// Returns whether the reply has not been received yet.
    pub(crate) fn is_open(&self) -> bool {
        self.answered.is_some()
    }

    /// Returns whether [`ReplyHandle::reply`] has received the confirmation that the request waits.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_open() && self.confirmed.is_none()
    }

    /// Abandons the request. Returns the reply if it has already arrived.
    pub(crate) fn close(&mut self) -> Option<Answered> {
        let mut answered = self.answered.take()?;
        answered.close();
        answered.try_recv().ok()
    }
}

impl std::fmt::Debug for ReplyHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplyHandle")
            .field("is_open", &self.is_open())
            .finish_non_exhaustive()
    }
}
