//! `folkmoot session`: the sessions of all clients.

mod ended;
pub(crate) mod suspended;

use std::time::Duration;

use clap::Subcommand;
use folkmoot_admin::inspect::sessions::{host, read_failure, state_of};
use folkmoot_client::{Session, SessionId, SessionInfo, WallTime};
use folkmoot_core::execution::Work;
use tokio::time::Instant;

use crate::args::{Global, duration};
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::{Code, Failure, kernel_call_failure};
use crate::ui::{Output, note};

/// The time between two checks whether a session has ended.
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// List the open sessions, except that of this command.
    ///
    /// Without read on cluster:access, this lists only the sessions of your identity.
    List {
        /// List the sessions that have ended instead, newest first, each with the cause.
        #[arg(long)]
        ended: bool,
        /// Number of ended sessions to list.
        #[arg(long, value_name = "N", default_value_t = 100, requires = "ended")]
        limit: usize,
    },
    /// Print a session with its process and ephemeral nodes, which include its grants, or why it ended.
    Show {
        /// Id of the session.
        id: u64,
    },
    /// End a session, which releases its grants and deletes its ephemeral nodes.
    ///
    /// The cluster stops extending the session, and ends it once its client's lease has certainly
    /// ended. That takes about one session timeout, for which this command waits.
    Expire {
        /// Id of the session.
        id: u64,
        /// End it immediately. Its client may work on while others get its locks and partitions:
        /// only guarded writes are then safe.
        #[arg(long)]
        now: bool,
        /// Seconds to wait for the session to end. If the time runs out, the session still ends
        /// later. [default: no limit]
        #[arg(long, value_name = "SECONDS", value_parser = duration, conflicts_with = "now")]
        wait: Option<Duration>,
    },
}

#[derive(serde::Serialize)]
struct Ended {
    session: SessionId,
}

pub(crate) async fn run(global: &Global, command: SessionCommand) -> Result<(), Failure> {
    let is_local_read = matches!(
        command,
        SessionCommand::List { .. } | SessionCommand::Show { .. }
    );
    let body = async |session: &Session, out: Output| match command {
        SessionCommand::List { ended: false, .. } => list(session, out).await,
        SessionCommand::List { limit, .. } => ended::list(session, limit, out).await,
        SessionCommand::Show { id } => show(session, SessionId(id), out).await,
        SessionCommand::Expire { id, now, wait } => {
            let id = SessionId(id);
            if now {
                warn_if_stuck(session, Some(id)).await;
                session
                    .expire_session_now(id)
                    .await
                    .map_err(kernel_call_failure)?;
            } else {
                session
                    .expire_session(id)
                    .await
                    .map_err(kernel_call_failure)?;
                note(format!("waiting until the lease of session {id} has ended"));
                until_ended(session, id, wait).await?;
            }
            out.print(&format!("session {id} has ended"), &Ended { session: id })
        }
    };
    with_session_or_stale(global, Interrupts::End, is_local_read, body).await
}

/// Warns of suspended work that holds up one session, or any. Returns whether there is certainly none.
async fn warn_if_stuck(session: &Session, id: Option<SessionId>) -> bool {
    let matters = |work: &Work| match work {
        Work::Request { session, .. } | Work::SessionEnd { session } => {
            id.is_none_or(|id| id == *session)
        }
        _ => matches!(work, Work::FailureDetection | Work::HiddenMaps),
    };
    suspended::warn(session, matters).await
}

/// Waits for the end of a session. The right to expire it does not include a watch of its nodes.
async fn until_ended(
    session: &Session,
    id: SessionId,
    wait: Option<Duration>,
) -> Result<(), Failure> {
    let (began, mut is_clear) = (Instant::now(), true);
    loop {
        // The end itself can meet the bug.
        is_clear = is_clear && warn_if_stuck(session, Some(id)).await;
        match session.session_info(id).await {
            Ok(None) => return Ok(()),
            Err(error) if !error.is_retryable() => return Err(read_failure(error)),
            _ if wait.is_some_and(|wait| began.elapsed() >= wait) => {
                let text = format!("session {id} is still open, and expires later");
                return Err(Code::Pending.because(text));
            }
            _ => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

async fn list(session: &Session, out: Output) -> Result<(), Failure> {
    let mut sessions = session.sessions().await.map_err(read_failure)?;
    sessions.retain(|info| info.id != session.id());
    warn_if_stuck(session, None).await;
    let headings = facts(&SessionInfo::default()).map(|(name, _)| name.to_uppercase());
    let row = |info: &SessionInfo| facts(info).map(|(_, fact)| fact);
    out.list(headings.each_ref().map(String::as_str), &sessions, row)
}

async fn show(session: &Session, id: SessionId, out: Output) -> Result<(), Failure> {
    let Some(info) = session.session_with_paths(id).await.map_err(read_failure)? else {
        return ended::show(session, id, out).await;
    };
    warn_if_stuck(session, Some(id)).await;
    let address = info.process.address.clone().unwrap_or_default();
    let paths = info.paths.iter().flatten();
    let paths = paths.map(|path| match info.revoked.contains(path) {
        true => ("node", format!("{path} (revoked)")),
        false => ("node", path.clone()),
    });
    let details = [
        ("address", address),
        ("cut off", info.cut.clone().unwrap_or_default()),
    ];
    let facts = facts(&info).into_iter().chain(details);
    let facts = facts.chain(paths).filter(|(_, fact)| !fact.is_empty());
    out.print_lines(facts.map(|(name, fact)| format!("{name:<12}{fact}")), &info)
}

fn facts(info: &SessionInfo) -> [(&'static str, String); 11] {
    let process = &info.process;
    let pid = process.pid.map(|pid| pid.to_string());
    let timeout = f64::from(info.timeout_ms) / 1000.0;
    [
        ("session", info.id.to_string()),
        ("identity", info.identity.clone().unwrap_or_default()),
        ("host", host(info).unwrap_or_default()),
        ("pid", pid.unwrap_or_default()),
        ("program", process.program.clone().unwrap_or_default()),
        ("opened", info.opened.map(time).unwrap_or_default()),
        ("timeout", format!("{timeout} s")),
        ("server", info.server.to_string()),
        ("ephemerals", info.ephemerals.to_string()),
        ("waits", info.waits.to_string()),
        ("state", state_of(info, None).unwrap_or_default().to_owned()),
    ]
}

/// Formats a time in UTC, to the second.
pub(crate) fn time(time: WallTime) -> String {
    let time = i64::try_from(time.0).ok();
    let time = time.and_then(chrono::DateTime::from_timestamp_millis);
    time.map_or_else(String::new, |time| {
        time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true)
    })
}

/// Shortens a text of a client or a plugin.
pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    let more = text.chars().nth(chars_max).map(|_| '…');
    text.chars().take(chars_max).chain(more).collect()
}
