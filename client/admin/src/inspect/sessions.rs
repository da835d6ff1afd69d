//! The sessions of all clients.

use std::collections::{BTreeMap, BTreeSet};

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{
    ClientProcess, EndedSession, MountInfo, ReadError, ReadRefusal, Session, SessionId,
    SessionInfo, WallTime, Zxid,
};
use folkmoot_proto::group::member_of_live_path;
use folkmoot_sdk::fair_queue::QueueName;
use futures_util::future::try_join_all;
use serde::Serialize;

use super::mounts::QUEUE;
use super::{end_page, unless_missing};
use crate::{Code, Failure};

/// The number of sessions that one page examines.
const EXAMINED_MAX: usize = 20_000;
/// The number of ended sessions that are read at a time for a filter.
const ENDED_PAGE: usize = 256;

/// A choice of sessions.
pub struct Filter {
    identity: Option<String>,
    /// In lower case.
    text: Option<String>,
}

impl Filter {
    /// `text` is searched for in the id, the identity and the process, in either case.
    pub fn new(identity: Option<String>, text: Option<&str>) -> Self {
        let text = text.map(str::to_lowercase);
        Self { identity, text }
    }

    fn passes(&self, id: SessionId, identity: Option<&String>, process: &ClientProcess) -> bool {
        let contains = |text: &String| {
            let numbers = [Some(id.0), process.pid.map(u64::from)].into_iter();
            let numbers = numbers.flatten().map(|number| number.to_string());
            let texts = [&process.host, &process.program, &process.address];
            let texts = texts.into_iter().flatten().chain(identity);
            let mut facts = numbers.chain(texts.map(|fact| fact.to_lowercase()));
            facts.any(|fact| fact.contains(text))
        };
        (self.identity.is_none() || self.identity.as_ref() == identity)
            && self.text.as_ref().is_none_or(contains)
    }
}

/// A page of sessions.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Sessions<T, Key> {
    pub sessions: Vec<T>,
    /// The value of `after` for the next page; `None` at the end.
    pub next: Option<Key>,
}

/// Lists open sessions except the reading one. With a filter, the page can be short although more
/// follow.
pub async fn list(
    session: &Session,
    filter: &Filter,
    mut after: SessionId,
    limit: u32,
) -> Result<Sessions<SessionInfo, SessionId>, Failure> {
    let (mut sessions, mut examined) = (Vec::new(), 0);
    let next = loop {
        let mut page = session.sessions_after(after).await.map_err(read_failure)?;
        let Some(last) = page.last() else {
            break None;
        };
        (after, examined) = (last.id, examined + page.len());
        page.retain(|info| {
            info.id != session.id() && filter.passes(info.id, info.identity.as_ref(), &info.process)
        });
        sessions.append(&mut page);
        let next = end_page(&mut sessions, limit, |info| info.id);
        if next.is_some() || examined >= EXAMINED_MAX {
            break next.or(Some(after));
        }
    };
    Ok(Sessions { sessions, next })
}

/// Lists the sessions that ended before a zxid, latest first. This can examine all that the server
/// remembers.
pub async fn list_ended(
    session: &Session,
    filter: &Filter,
    only_expired: bool,
    mut before: Option<Zxid>,
    limit: u32,
) -> Result<Sessions<EndedSession, Zxid>, Failure> {
    let (mut sessions, mut wanted) = (Vec::new(), limit as usize + 1);
    let next = loop {
        let page = session.ended_sessions(before, wanted).await;
        let mut page = page.map_err(read_failure)?;
        let Some(last) = page.last() else {
            break None;
        };
        // The filter has rejected some, or these are the last ones.
        (before, wanted) = (Some(last.zxid), ENDED_PAGE);
        page.retain(|ended| {
            (!only_expired || ended.cause.is_expiry())
                && filter.passes(ended.id, ended.identity.as_ref(), &ended.process)
        });
        sessions.append(&mut page);
        if let Some(next) = end_page(&mut sessions, limit, |ended| ended.zxid) {
            break Some(next);
        }
    };
    Ok(Sessions { sessions, next })
}

/// An open session, and the meaning of its nodes.
#[derive(Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct OpenSession {
    #[serde(flatten)]
    pub info: SessionInfo,
    pub grants: Vec<MountNode>,
    pub waiting: Vec<MountNode>,
    pub memberships: Vec<Membership>,
}

/// An ephemeral node below a mount.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
pub struct MountNode {
    pub path: String,
    pub mount: String,
    /// The name of the lock, election or semaphore.
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<String>"))]
    pub name: Option<QueueName>,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub token: Zxid,
    /// Milliseconds since the Unix epoch.
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub ctime_ms: WallTime,
    #[serde(skip)]
    is_waiting: bool,
}

#[derive(Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Membership {
    pub group: String,
    pub member: String,
}

impl OpenSession {
    /// Returns `None` if the session is not open, or if this identity may not see it.
    pub async fn read(session: &Session, id: SessionId) -> Result<Option<Self>, Failure> {
        let Some(info) = session.session_with_paths(id).await.map_err(read_failure)? else {
            return Ok(None);
        };
        let (mounts, paths) = (session.mounts().await?, info.paths.as_deref());
        let paths = paths.unwrap_or_default();
        let mut reads = Vec::new();
        for path in paths {
            reads.push(MountNode::read(session, &mounts, path, id));
        }
        let nodes = try_join_all(reads).await?.into_iter().flatten();
        let (waiting, grants) = nodes.partition(|node| node.is_waiting);
        let members = paths.iter().filter_map(|path| member_of_live_path(path));
        let memberships = members.map(|(group, member)| Membership {
            group: group.to_owned(),
            member: member.to_owned(),
        });
        Ok(Some(Self {
            memberships: memberships.collect(),
            info,
            grants,
            waiting,
        }))
    }
}

impl MountNode {
    /// Returns `None` for a node outside of these mounts, or one that `owner` no longer has.
    async fn read(
        session: &Session,
        mounts: &[MountInfo],
        path: &str,
        owner: SessionId,
    ) -> Result<Option<Self>, ReadError> {
        let place = mounts.iter().find_map(|mount| {
            let below = path.strip_prefix(&mount.path)?.strip_prefix('/')?;
            Some((mount, below))
        });
        let Some((mount, below)) = place else {
            return Ok(None);
        };
        let stat = session.exists(path).await?;
        let stat = stat.filter(|stat| stat.ephemeral_owner == Some(owner));
        Ok(stat.map(|stat| Self {
            path: path.to_owned(),
            mount: mount.path.clone(),
            name: QueueName::of_path(path),
            token: stat.czxid,
            ctime_ms: stat.ctime,
            is_waiting: below.split('/').next() == Some(QUEUE),
        }))
    }
}

/// Describes the sessions that are still open. A server of an earlier release describes none.
pub async fn describe(
    session: &Session,
    ids: BTreeSet<SessionId>,
) -> Result<BTreeMap<SessionId, SessionInfo>, Failure> {
    let read = |id| async move { unless_missing(session.session_info(id).await) };
    let found = try_join_all(ids.into_iter().map(read)).await?;
    let open = found.into_iter().flatten().flatten();
    Ok(open.map(|info| (info.id, info)).collect())
}

/// Converts the error of a read about sessions. An earlier release answers with a missing node.
pub fn read_failure(error: ReadError) -> Failure {
    match error {
        ReadError::Refused(ReadRefusal::NoNode { .. }) => upgrade_needed(),
        error => error.into(),
    }
}

#[doc(hidden)]
#[deprecated(note = "use `read_failure`")]
pub fn of_read(error: ReadError) -> Failure {
    read_failure(error)
}

/// Returns the host of a session's process, or else the address from which it connected.
pub fn host(info: &SessionInfo) -> Option<String> {
    let process = &info.process;
    process.host.clone().or_else(|| process.address.clone())
}

/// Returns what an operator has demanded of a session, for one of its grants or for any.
pub fn state_of(info: &SessionInfo, grant: Option<&String>) -> Option<&'static str> {
    let revoked = &info.revoked;
    let is_revoked = grant.map_or(!revoked.is_empty(), |grant| revoked.contains(grant));
    match info.expiring {
        _ if info.cut.is_some() => Some("cut off"),
        true => Some("expiring"),
        false => is_revoked.then_some("revoked"),
    }
}

pub fn upgrade_needed() -> Failure {
    let text = "a server has an earlier release, which lacks this: upgrade all servers";
    Code::UpgradeNeeded.because(text)
}
