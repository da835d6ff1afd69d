//! `folkmoot call`, and the calls with which jobs get their grants.

use std::time::{Duration, Instant};

use folkmoot_admin::nodes::Data;
use folkmoot_client::{CallError, CancelOutcome, ErrorKind, NoResponse, Refusal, Session};
use serde_json::Value;

use crate::args::{Format, Global, json_error};
use crate::commands::mount::operations;
use crate::components::standard;
use crate::connect::{self, retry_transient};
use crate::failure::{Code, Failure};
use crate::former_leases::LeaseWait;
use crate::ui::{Output, note};

/// A call of a plugin.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) mount: String,
    pub(crate) operation: String,
    pub(crate) payload: Vec<u8>,
    /// The time for which the call can wait in the cluster.
    pub(crate) wait: Option<Duration>,
    /// Whether `--timeout` limits the time until the first reply. A job instead waits as long as its
    /// session has a lease, because a new leader can compile the plugin for longer.
    pub(crate) times_out: bool,
}

/// The time after which a note says that a call waits.
const NOTE_AFTER: Duration = Duration::from_secs(1);

impl Call {
    pub(super) async fn run(
        &self,
        session: &Session,
        global: &Global,
        out: Output,
    ) -> Result<(), Failure> {
        let timeout = connect::timeout(global);
        match self.request(session, timeout, global.typed_timeout).await? {
            Some(reply) => print_reply(&reply, out),
            None => {
                let text = "the call was still waiting at the end of --wait, and was cancelled";
                Err(Code::WaitEnded.because(text))
            }
        }
    }

    /// Repeats the call after transient errors until `timeout`, and while former leases can run.
    /// Without `--wait`, `leases_limit` limits the wait for those.
    pub(crate) async fn request(
        &self,
        session: &Session,
        timeout: Duration,
        leases_limit: Option<Duration>,
    ) -> Result<Option<Vec<u8>>, CallError> {
        let is_transient =
            |error: &CallError| error.is_retryable() && error.kind() != ErrorKind::FormerLeases;
        let (mut call, mut leases) = (self.clone(), LeaseWait::new(self.wait.or(leases_limit)));
        loop {
            let request = async || call.reply(session).await;
            match retry_transient(timeout, is_transient, request).await {
                Err(error) if leases.outlasts(error.kind()) => leases.pause(error).await,
                reply => return reply,
            }
            call.wait = self.wait.and(leases.left());
        }
    }

    /// Returns the reply, or `None` if the call waited too long and was cancelled. At an unused
    /// standard path, this mounts the recipe, which does not count as waiting.
    async fn reply(&self, session: &Session) -> Result<Option<Vec<u8>>, CallError> {
        let mut reply = self.reply_of_mounted(session).await;
        if let Err(CallError::Rejected { code, message, .. }) = &mut reply
            && code == Code::UnknownOperation.name()
        {
            let known = operations::names(session, &self.mount).await;
            // Some plugins name their operations themselves.
            let others = message.replacen(&self.operation, "", 1);
            if !known.iter().all(|name| others.contains(name)) {
                *message += &format!(": {} has {}", self.mount, known.join(", "));
            }
        }
        reply
    }

    async fn reply_of_mounted(&self, session: &Session) -> Result<Option<Vec<u8>>, CallError> {
        let reply = self.attempt(session).await;
        if matches!(&reply, Err(CallError::Rejected { code, .. }) if code == "bad-arguments")
            && !self.payload.is_empty()
            && let Some(reason) = json_error(&self.payload)
        {
            note(format!("the arguments are not JSON: {reason}"));
        }
        let is_unknown = matches!(reply, Err(CallError::Refused(Refusal::UnknownMount { .. })));
        if !is_unknown || standard::mount_of(&self.mount) != Some(&self.mount) {
            return reply;
        }
        // The error of the command remains that of the call, which is known to have had no effect.
        if let Err(failure) = standard::mount_if_unused(session, &self.mount).await {
            note(format!("cannot mount {}: {failure}", self.mount));
            return reply;
        }
        self.attempt(session).await
    }

    async fn attempt(&self, session: &Session) -> Result<Option<Vec<u8>>, CallError> {
        let payload = self.payload.clone();
        let call = session.begin_call(&self.mount, &self.operation, payload);
        let mut call = call.await?;
        let began = Instant::now();
        let first = self.wait.unwrap_or(NOTE_AFTER).min(NOTE_AFTER);
        if let Ok(reply) = tokio::time::timeout(first, self.answer(&mut call)).await {
            return reply.map(Some);
        }
        if call.is_waiting() && self.wait != Some(first) {
            note("the call waits in the cluster; press Ctrl-C to cancel it");
        }
        let Some(wait) = self.wait else {
            return self.answer(&mut call).await.map(Some);
        };
        let left = wait.saturating_sub(began.elapsed());
        if let Ok(reply) = tokio::time::timeout(left, self.answer(&mut call)).await {
            return reply.map(Some);
        }
        match call.cancel().await? {
            CancelOutcome::Cancelled => Ok(None),
            CancelOutcome::Completed(reply) => Ok(Some(reply)),
        }
    }

    async fn answer(&self, call: &mut folkmoot_client::Call) -> Result<Vec<u8>, CallError> {
        loop {
            match call.reply().await {
                Err(CallError::NoResponse(NoResponse::TimedOut { .. })) if !self.times_out => {}
                reply => return reply,
            }
        }
    }
}

fn print_reply(reply: &[u8], out: Output) -> Result<(), Failure> {
    match (out.format, serde_json::from_slice::<Value>(reply)) {
        (Format::Text, _) => out.raw(reply, b"\n"),
        (Format::Json, Ok(document)) => out.print("", &document),
        (Format::Json, Err(_)) => out.print("", &Data::new(reply)),
    }
}
