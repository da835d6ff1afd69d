//! The sessions of all clients.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client::{ReadError, ReadRefusal, Session, SessionId, SessionInfo};
use tokio::task::JoinSet;

use super::unless_missing;
use crate::{Code, Failure};

/// Describes the sessions that are still open. A server of an earlier release describes none.
pub async fn describe(
    session: &Session,
    ids: BTreeSet<SessionId>,
) -> Result<BTreeMap<SessionId, SessionInfo>, Failure> {
    let mut reads = JoinSet::new();
    for id in ids {
        let session = session.clone();
        reads.spawn(async move { unless_missing(session.session_info(id).await) });
    }
    let mut sessions = BTreeMap::new();
    for info in reads.join_all().await {
        sessions.extend(info?.flatten().map(|info| (info.id, info)));
    }
    Ok(sessions)
}

pub fn of_read(error: ReadError) -> Failure {
    match error {
        ReadError::Refused(ReadRefusal::NoNode { .. }) => upgrade_needed(),
        error => error.into(),
    }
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
