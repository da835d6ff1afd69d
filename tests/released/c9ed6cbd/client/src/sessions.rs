//! Revocations, and the sessions of others.

use std::time::Duration;

use folkmoot_client::*;

use crate::{LONG, Result};

pub async fn revocations(client: &Client, operator: &Session) -> Result {
    let holder = client.open_session().await?;
    let held: GrantGuard = Lock::new(&holder, "/locks", "db/migrate").acquire().await?;
    let left: Duration = held.time_until(SessionState::Jeopardy);
    assert!(!left.is_zero() && left <= held.time_until(SessionState::LeaseExpired));
    assert!(holder.state_changes().time_until(SessionState::Jeopardy) < LONG);

    operator.sync().await?;
    let info = operator.session_with_paths(holder.id()).await?;
    let info: SessionInfo = info.ok_or("no session")?;
    assert_eq!(info.paths, Some(vec![held.guard().path]));
    assert_eq!(info.process.pid, Some(std::process::id()));
    assert_eq!(info.identity.as_deref(), Some("client"));

    operator.revoke(&held.guard()).await?;
    held.jeopardy().await;
    let info = operator.session_info(holder.id()).await?;
    assert_eq!(info.ok_or("no session")?.revoked.len(), 1);
    let guard = held.guard();
    held.release().await?;
    let again: CallError = operator.revoke(&guard).await.unwrap_err();
    assert!(matches!(
        again,
        CallError::Refused(Refusal::GuardFailed { .. })
    ));
    holder.close().await?;
    Ok(())
}

pub async fn ends(client: &Client, operator: &Session) -> Result {
    let other = client.open_session().await?;
    operator.sync().await?;
    let all: Vec<SessionInfo> = operator.sessions().await?;
    assert!(all.iter().any(|info| info.id == other.id()));
    assert_eq!(operator.sessions_after(other.id()).await?, []);

    operator.expire_session(other.id()).await?;
    let info = operator.session_info(other.id()).await?;
    assert!(info.ok_or("no session")?.expiring);
    operator.expire_session_now(other.id()).await?;
    let ended = operator.ended_session(other.id()).await?;
    let ended: EndedSession = ended.ok_or("no end")?;
    assert_eq!(ended.cause, EndCause::Operator { now: true });
    assert!(ended.cause.is_expiry() && !ended.cause.explain().is_empty());
    assert_eq!(ended.cause.name(), "operator");
    let earlier = operator.ended_sessions(Some(ended.zxid), 1).await?;
    assert_eq!(earlier[0].cause, EndCause::Closed);
    Ok(())
}

/// Only has to compile, because a lease changes only with the next heartbeat.
const _: fn(StateChanges) = |mut changes| {
    drop(async move { changes.lease_changed().await });
};
