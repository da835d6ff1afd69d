//! The commands `get`, `set`, `create`, `delete`, `ls`, `stat` and `call`.

pub(crate) mod import;
pub(crate) mod watch;

use std::io::Read;
use std::time::{Duration, Instant};

use folkmoot_client::{
    CallError, CancelOutcome, Guard, NodeKind, Refusal, Session, SessionState, WriteError,
};
use serde_json::{Value, json};

use crate::args;
use crate::commands::plugin::standard;
use crate::connect::retry_transient;
use crate::failure::{Failure, NO_CLUSTER, NO_LOCK};
use crate::ui::{self, Output, note};

pub(crate) async fn get(
    session: &Session,
    path: &str,
    read: args::ReadOptions,
    out: Output,
) -> Result<(), Failure> {
    let node = reader(session, read).get(path).await?;
    if out.format == args::Format::Text {
        return out.raw(&node.data, b"");
    }
    let (key, text) = ui::value(&node.data);
    let stat = ui::stat_document(path, &node.stat);
    out.print(
        "",
        &json!({ "path": path, key: text, "stat": stat, "zxid": node.zxid }),
    )
}

pub(crate) async fn set(
    session: &Session,
    path: &str,
    data: Vec<u8>,
    expect: Option<u64>,
    guards: &[Guard],
    out: Output,
) -> Result<(), Failure> {
    let written = writer(session, guards).set(path, data, expect).await?;
    let document = json!({ "path": path, "version": written.version, "zxid": written.zxid });
    out.print(&format!("version {}", written.version), &document)
}

pub(crate) async fn create(
    session: &Session,
    create: args::Create,
    data: Vec<u8>,
    out: Output,
) -> Result<(), Failure> {
    let kind = NodeKind {
        ephemeral: create.ephemeral,
        sequential: create.sequential,
    };
    if create.parents {
        create_parents(session, &create.path).await?;
    }
    let writer = writer(session, &create.guards.guards);
    let created = writer.create(&create.path, data, kind).await?;
    let document = json!({ "path": created.path, "zxid": created.zxid });
    out.print(&created.path, &document)?;
    if create.ephemeral {
        ui::note("the node exists until this command is interrupted");
        let ended = SessionState::Ended { expired: false };
        session.state_changes().wait_for(ended).await;
        let text = format!(
            "the session has ended, and {} was deleted with it",
            created.path
        );
        return Err(Failure::new(NO_CLUSTER, "session-ended", text));
    }
    Ok(())
}

async fn create_parents(session: &Session, path: &str) -> Result<(), Failure> {
    for (end, _) in path.match_indices('/').filter(|(end, _)| *end > 0) {
        let parent = path.get(..end).unwrap_or_default();
        match session
            .create(parent, Vec::new(), NodeKind::PERSISTENT)
            .await
        {
            Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(crate) async fn delete(
    session: &Session,
    path: &str,
    expect: Option<u64>,
    guards: &[Guard],
    out: Output,
) -> Result<(), Failure> {
    let zxid = writer(session, guards).delete(path, expect).await?;
    out.print(
        &format!("deleted {path}"),
        &json!({ "path": path, "zxid": zxid }),
    )
}

pub(crate) async fn list(
    session: &Session,
    path: &str,
    read: args::ReadOptions,
    out: Output,
) -> Result<(), Failure> {
    let children = reader(session, read).children(path).await?;
    let document = json!({ "path": path, "children": children.names, "zxid": children.zxid });
    out.print_lines(&children.names, &document)
}

pub(crate) async fn stat(
    session: &Session,
    path: &str,
    read: args::ReadOptions,
    out: Output,
) -> Result<(), Failure> {
    match reader(session, read).exists(path).await? {
        Some(stat) => out.print_lines(
            ui::stat_text(&stat).lines(),
            &ui::stat_document(path, &stat),
        ),
        None => {
            let refusal = folkmoot_client::ReadRefusal::NoNode {
                path: path.to_owned(),
            };
            Err(folkmoot_client::ReadError::Refused(refusal).into())
        }
    }
}

/// A call of a plugin.
pub(crate) struct Call {
    pub(crate) mount: String,
    pub(crate) operation: String,
    pub(crate) payload: Vec<u8>,
    /// The time for which the call can wait in the cluster.
    pub(crate) wait: Option<Duration>,
}

/// The time after which a note says that a call waits.
const NOTE_AFTER: Duration = Duration::from_secs(1);

impl Call {
    pub(crate) async fn run(
        &self,
        session: &Session,
        guards: &[Guard],
        timeout: Duration,
        out: Output,
    ) -> Result<(), Failure> {
        let writer = writer(session, guards);
        let call = async || self.reply(&writer).await;
        match retry_transient(timeout, CallError::is_retryable, call).await? {
            Some(reply) => print_reply(&reply, out),
            None => {
                let text = "the call was still waiting at the end of --wait, and was cancelled";
                Err(Failure::new(NO_LOCK, "wait-ended", text))
            }
        }
    }

    /// Returns the reply, or `None` if the call waited too long and was cancelled. At an unused
    /// standard path, this mounts the recipe, which does not count as waiting.
    pub(crate) async fn reply(&self, session: &Session) -> Result<Option<Vec<u8>>, CallError> {
        let reply = self.attempt(session).await;
        if matches!(&reply, Err(CallError::Rejected { code, .. }) if code == "bad-arguments")
            && !self.payload.is_empty()
            && let Some(reason) = args::json_error(&self.payload)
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
        if let Ok(reply) = tokio::time::timeout(first, call.reply()).await {
            return reply.map(Some);
        }
        if call.is_waiting() && self.wait != Some(first) {
            note("the call waits in the cluster; press Ctrl-C to cancel it");
        }
        let Some(wait) = self.wait else {
            return call.reply().await.map(Some);
        };
        let left = wait.saturating_sub(began.elapsed());
        if let Ok(reply) = tokio::time::timeout(left, call.reply()).await {
            return reply.map(Some);
        }
        match call.cancel().await? {
            CancelOutcome::Cancelled => Ok(None),
            CancelOutcome::Completed(reply) => Ok(Some(reply)),
        }
    }
}

fn print_reply(reply: &[u8], out: Output) -> Result<(), Failure> {
    match out.format {
        args::Format::Text => out.raw(reply, b"\n"),
        args::Format::Json => {
            let document = serde_json::from_slice::<Value>(reply).unwrap_or_else(|_| {
                let (key, text) = ui::value(reply);
                json!({ key: text })
            });
            out.print("", &document)
        }
    }
}

fn reader(session: &Session, options: args::ReadOptions) -> Session {
    if options.linearizable {
        session.linearizable()
    } else {
        session.clone()
    }
}

fn writer(session: &Session, guards: &[Guard]) -> Session {
    guards.iter().fold(session.clone(), |session, guard| {
        session.guarded_by(guard.clone())
    })
}

/// Returns the value or payload of a command. This is read before a session is opened, so that you
/// can take your time to type it, and can interrupt.
pub(crate) fn input(command: &args::Command) -> Result<Vec<u8>, Failure> {
    let text = match command {
        args::Command::Set { value, .. } => {
            if let Some(file) = &value.file {
                return std::fs::read(file).map_err(|error| Failure::file(file, &error));
            }
            value.value.as_deref()
        }
        args::Command::Create(create) => Some(create.value.as_str()),
        args::Command::Call { payload, .. } => Some(payload.as_str()),
        _ => None,
    };
    let mut bytes = Vec::new();
    match text {
        Some("-") => {
            let read = std::io::stdin().lock().read_to_end(&mut bytes);
            let failed = |error| Failure::configuration(format!("cannot read stdin: {error}"));
            read.map_err(failed)?;
        }
        text => bytes.extend_from_slice(text.unwrap_or_default().as_bytes()),
    }
    match command {
        args::Command::Call { .. } => Ok(args::for_plugin(bytes)),
        _ => Ok(bytes),
    }
}
