//! A call to a plugin, in progress.

use folkmoot_proto::Tick;
use folkmoot_proto::reply::Outcome;

use crate::error::{CallError, WriteError};
use crate::session::driver::{Command, Key, RequestResult};
use crate::session::pending::{PendingRequest, ReplyHandle};
use crate::session::{Session, unexpected_reply};

/// A submitted call to a plugin, which may wait in the cluster.
///
/// Dropping it cancels the wait. To find out whether the plugin had already replied, use
/// [`Call::cancel`] instead.
#[derive(Debug)]
pub struct Call {
    session: Session,
    key: Key,
    handle: ReplyHandle,
    /// A time before the request was sent.
    asked: Tick,
}

/// The result of cancelling a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum CancelOutcome {
    /// The wait was cancelled. The plugin granted nothing.
    Cancelled,
    /// The plugin had already replied, with this payload.
    Completed(Vec<u8>),
}

impl Call {
    pub(crate) fn new(session: Session, key: Key, handle: ReplyHandle, asked: Tick) -> Self {
        Self {
            session,
            key,
            handle,
            asked,
        }
    }

    /// Waits for the reply. [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout)
    /// limits the time until the cluster replies or confirms that the call waits; the wait itself
    /// has no limit. You can call this again after a timeout, or if its future was dropped.
    ///
    /// # Errors
    ///
    /// The plugin rejected the call or failed, the kernel refused it, or no reply arrived.
    pub async fn reply(&mut self) -> Result<Vec<u8>, CallError> {
        let bound = self.session.request_timeout();
        let reply = reply_of(self.handle.reply(bound).await)?;
        self.session.timed_replies().record(&reply, self.asked);
        Ok(reply)
    }

    /// Returns whether the cluster has confirmed that the call waits, as far as [`Call::reply`] has
    /// received it.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.handle.is_waiting()
    }

    /// Cancels the wait, and returns whether the plugin had already replied.
    ///
    /// # Errors
    ///
    /// The call itself failed, the session ended, or no reply arrived within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    pub async fn cancel(mut self) -> Result<CancelOutcome, CallError> {
        let (pending, mut cancelled) = PendingRequest::new(None, None);
        self.session.command(Command::Cancel {
            key: self.key,
            pending: Some(pending),
        })?;
        // Only the reply to the call shows whether it was cancelled. It arrives before this one, or
        // with it.
        let cancel = cancelled.reply(self.session.request_timeout());
        let cancel = self.session.ending_step(cancel).await?;
        if let Err(WriteError::NoResponse(unanswered)) = cancel {
            return Err(unanswered.into());
        }
        match self.reply().await {
            Ok(reply) => Ok(CancelOutcome::Completed(reply)),
            Err(CallError::Refused(crate::Refusal::WaitCancelled)) => Ok(CancelOutcome::Cancelled),
            Err(error) => Err(error),
        }
    }
}

fn reply_of(result: RequestResult) -> Result<Vec<u8>, CallError> {
    match result {
        Ok((_, Outcome::Invoked(reply))) => Ok(reply),
        Ok((_, other)) => Err(unexpected_reply(&other).into()),
        Err(error) => Err(error.into()),
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.handle.is_open() {
            return;
        }
        let command = match self.handle.close() {
            Some(missed) => Command::Missed(missed),
            None => Command::Cancel {
                key: self.key,
                pending: None,
            },
        };
        // This fails only if the session, and with it the call, has ended.
        let _ = self.session.command(command);
    }
}

/// Serialises a plain value, which cannot fail.
pub(crate) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    match serde_json::to_vec(value) {
        Ok(bytes) => bytes,
        Err(error) => panic!("a plain value must be valid JSON: {error}"),
    }
}

/// Returns the error for arguments that cannot be sent.
pub(crate) fn bad_arguments(error: serde_json::Error) -> CallError {
    CallError::Rejected {
        code: "bad-arguments".to_owned(),
        message: format!("the arguments are not a JSON object: {error}"),
        details: Vec::new(),
    }
}

/// Parses a plugin's reply.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(reply: &[u8]) -> Result<T, CallError> {
    serde_json::from_slice(reply).map_err(|error| CallError::BadReply {
        reason: error.to_string(),
    })
}
