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

/// A message from the task to the caller.
enum Message {
    /// The cluster has confirmed that the request waits. The reply follows on this channel.
    Waits(oneshot::Receiver<Message>),
    Answered(Answered),
}

impl Message {
    /// Returns the reply if it has already arrived, and refuses a later one.
    fn abandon(self) -> Option<Answered> {
        match self {
            Self::Answered(answered) => Some(answered),
            Self::Waits(mut next) => {
                next.close();
                next.try_recv().ok()?.abandon()
            }
        }
    }
}

/// The task's side of a request.
pub(crate) struct PendingRequest {
    caller: oneshot::Sender<Message>,
    /// Set if the request can be cancelled.
    pub(crate) key: Option<Key>,
    on_abandoned: Option<OnAbandoned>,
    /// Held until the reply arrives, even if the caller gives up before.
    permit: Option<OwnedSemaphorePermit>,
}

impl PendingRequest {
    /// Creates both sides of a request.
    pub(crate) fn new(key: Option<Key>, on_abandoned: Option<OnAbandoned>) -> (Self, ReplyHandle) {
        let (caller, next) = oneshot::channel();
        let pending = Self {
            caller,
            key,
            on_abandoned,
            permit: None,
        };
        let handle = ReplyHandle {
            next: Some(next),
            is_confirmed: false,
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
        let (caller, next) = oneshot::channel();
        let _ = std::mem::replace(&mut self.caller, caller).send(Message::Waits(next));
    }

    /// Sends the reply to the caller. Returns the follow-up if the caller has given up.
    pub(crate) fn answer(self, result: RequestResult) -> Option<FollowUp> {
        let message = Message::Answered(Answered {
            result,
            on_abandoned: self.on_abandoned,
        });
        let missed = self.caller.send(message).err()?;
        missed.abandon()?.follow()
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
    /// `None` after the reply.
    next: Option<oneshot::Receiver<Message>>,
    /// Whether the confirmation that the request waits was received.
    is_confirmed: bool,
}

impl ReplyHandle {
    /// Waits for the reply. `bound` limits the time until the cluster replies or confirms that the
    /// request waits; the wait itself has no limit. This can be called again after a timeout, or if
    /// its future was dropped.
    pub(crate) async fn reply(&mut self, bound: Option<Duration>) -> RequestResult {
        while let Some(next) = &mut self.next {
            let message = match bound {
                Some(after) if !self.is_confirmed => tokio::time::timeout(after, next)
                    .await
                    .map_err(|_| NoResponse::TimedOut { after })?,
                _ => next.await,
            };
            self.next = None;
            match message {
                Ok(Message::Waits(next)) => (self.next, self.is_confirmed) = (Some(next), true),
                Ok(Message::Answered(answered)) => return answered.result,
                Err(_) => break,
            }
        }
        Err(NoResponse::RuntimeStopped.into())
    }

    /// Returns whether the reply has not been received yet.
    pub(crate) fn is_open(&self) -> bool {
        self.next.is_some()
    }

    /// Returns whether [`ReplyHandle::reply`] has received the confirmation that the request waits.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_open() && self.is_confirmed
    }

    /// Abandons the request. Returns the reply if it has already arrived.
    pub(crate) fn close(&mut self) -> Option<Answered> {
        let mut next = self.next.take()?;
        next.close();
        next.try_recv().ok()?.abandon()
    }
}

impl std::fmt::Debug for ReplyHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplyHandle")
            .field("is_open", &self.is_open())
            .finish_non_exhaustive()
    }
}
