//! `folkmoot revoke`, and the deprecated `lock --revoke`: take grants away from their holders.

use std::time::Duration;

use folkmoot_admin::inspect::mounts::{Extent, MountedName};
use folkmoot_admin::inspect::sessions::{describe, host};
use folkmoot_admin::inspect::unless_missing;
use folkmoot_client::{
    CallError, ChangeKind, ClientProcess, Guard, Multi, Refusal, Session, SessionId, SessionInfo,
    WatchOptions, WriteError, Zxid,
};
use serde::Serialize;

use crate::args::duration;
use crate::failure::{Code, Failure, kernel_call_failure};
use crate::ui::{Output, note};

#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// A lock, an election or a semaphore as MOUNT/NAME, for all of its holders; or the node of one
    /// grant.
    pub(crate) path: String,
    /// Revoke only the grant with this fencing token.
    #[arg(long)]
    pub(crate) token: Option<u64>,
    /// End the grant immediately, without waiting for its holder. The next holder then starts while
    /// this one may still work: only guarded writes are safe.
    #[arg(long)]
    pub(crate) now: bool,
    /// Seconds to wait for the grant to end. If the time runs out, the revocation still continues.
    /// [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
}

#[derive(Serialize)]
struct Revoked<'a> {
    revoked: Vec<Grant<'a>>,
}

#[derive(Serialize)]
struct Grant<'a> {
    path: &'a str,
    token: Zxid,
    session: SessionId,
    identity: Option<&'a str>,
    process: Option<&'a ClientProcess>,
}

/// Revokes the grants at a path, and waits until they have ended.
pub(crate) async fn run(session: &Session, arguments: &Revoke, out: Output) -> Result<(), Failure> {
    let path = &arguments.path;
    let mut grants = find(session, path).await?;
    let wanted = arguments.token.map(Zxid);
    grants.retain(|(grant, _)| wanted.is_none_or(|token| grant.token == token));
    if grants.is_empty() {
        let token = arguments.token.map(|token| format!(" with token {token}"));
        let text = format!(
            "nobody holds {path}{}: see `folkmoot mount show`",
            token.unwrap_or_default()
        );
        return Err(Code::NotHeld.because(text));
    }
    let holders = describe(session, grants.iter().map(|(_, holder)| *holder).collect()).await?;
    let (mut lines, mut revoked) = (Vec::new(), Vec::new());
    for (grant, holder) in &grants {
        let info = holders.get(holder);
        let who = who(*holder, info);
        if arguments.now {
            delete(session, grant).await?;
        } else {
            ask(session, grant).await?;
            note(format!(
                "waiting until {who} has stopped, or its lease has ended"
            ));
        }
        let token = grant.token;
        lines.push(format!("revoked {path} with token {token} from {who}"));
        revoked.push(Grant {
            path: &grant.path,
            token,
            session: *holder,
            identity: info.and_then(|info| info.identity.as_deref()),
            process: info.map(|info| &info.process),
        });
    }
    let nodes = revoked.iter().map(|grant| (grant.path, grant.token));
    let pending = format!("{path} is still held, and its revocation continues");
    until_gone(session, nodes.collect(), arguments.wait, &pending).await?;
    out.print_lines(lines, &Revoked { revoked })
}

/// Returns the grants with a name, or else the one whose node is at the path, with their holders.
async fn find(session: &Session, path: &str) -> Result<Vec<(Guard, SessionId)>, Failure> {
    let grant = |path: String, stat: folkmoot_client::Stat| {
        let token = stat.czxid;
        Some((Guard { path, token }, stat.ephemeral_owner?))
    };
    let mut named = Ok(Vec::new());
    match MountedName::find(session, path).await? {
        Some(MountedName { name: None, mount }) => {
            let text = format!("{path} is a mount: add a name, as in {}/NAME", mount.path);
            return Err(Failure::configuration(text));
        }
        Some(place) => {
            let read = place.tables(session, &Extent::first(10_000)).await;
            named = read.map(|(tables, _)| tables);
        }
        None => {}
    }
    let tables = match named {
        // The path of a node need not be a valid name.
        Err(failure) if failure.code == Code::BadName => Vec::new(),
        named => named?,
    };
    let tables = tables.into_iter().filter(|table| !table.is_queue());
    let rows = tables.flat_map(|table| table.rows);
    let mut grants: Vec<_> = rows.filter_map(|row| grant(row.path, row.stat)).collect();
    if grants.is_empty() {
        // With `call` alone, `exists` would report that nobody holds it.
        let node = unless_missing(session.get(path).await)?;
        grants.extend(node.and_then(|node| grant(path.to_owned(), node.stat)));
    }
    Ok(grants)
}

async fn ask(session: &Session, grant: &Guard) -> Result<(), Failure> {
    match session.revoke(grant).await {
        // The holder has released it in the meantime.
        Err(CallError::Refused(Refusal::GuardFailed { .. })) => Ok(()),
        result => result.map_err(kernel_call_failure),
    }
}

async fn delete(session: &Session, grant: &Guard) -> Result<(), Failure> {
    let delete = Multi::new().guard(grant.clone()).delete(&grant.path, None);
    match session.multi(delete).await {
        Ok(_) | Err(WriteError::Refused(Refusal::GuardFailed { .. })) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn who(id: SessionId, info: Option<&SessionInfo>) -> String {
    let pid = info.and_then(|info| info.process.pid);
    let session = match info.and_then(|info| info.identity.as_ref()) {
        Some(identity) => format!("session {id} of {identity}"),
        None => format!("session {id}"),
    };
    match (pid, info.and_then(host)) {
        (Some(pid), Some(host)) => format!("{session} (process {pid} on {host})"),
        (None, Some(host)) => format!("{session} (at {host})"),
        (_, None) => session,
    }
}

/// Waits until the nodes are deleted, or have other tokens than these. `pending` is the message if
/// that takes longer than `wait`.
async fn until_gone(
    session: &Session,
    nodes: Vec<(&str, Zxid)>,
    wait: Option<Duration>,
    pending: &str,
) -> Result<(), Failure> {
    let end = wait.map(|wait| tokio::time::Instant::now() + wait);
    for (path, token) in nodes {
        let (snapshot, mut changes) = session.watch_and_read(WatchOptions::node(path)).await?;
        let mut nodes = snapshot.nodes.iter();
        let mut exists = nodes.any(|node| node.stat.czxid == token);
        while exists {
            let next = match end {
                None => changes.next().await,
                Some(end) => tokio::time::timeout_at(end, changes.next())
                    .await
                    .map_err(|_| Code::Pending.because(pending))?,
            };
            let Some(transaction) = next else {
                return Err(Code::Pending.because(pending));
            };
            let mut changes = transaction?.changes.into_iter();
            exists = changes.all(|change| change.kind != ChangeKind::Deleted);
        }
    }
    Ok(())
}
