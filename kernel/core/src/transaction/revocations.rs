//! Operators take grants away and end sessions (rule R49).
//!
//! A revocation deletes nothing. It notifies the holder, and later keeps the leader from accepting
//! the holder's heartbeats. So the grant ends in one of the two ways that are safe for every client:
//! by its release, or by the expiry of its session.

use folkmoot_proto::client::Guard;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::session::{
    EXPIRE, Expire, REVOCATIONS, REVOKE, Revocation, Revocations, Revoke,
};
use folkmoot_proto::{LogTime, SessionId};
use serde::de::DeserializeOwned;

use super::groups::json;
use super::sessions::end_session;
use super::tree::{check_guards, check_value, delete_unchecked, put, writable};
use super::{TransactionBuilder, below_mounts};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_REVOCATIONS, View};

/// Executes a call to the kernel's own mount.
pub(crate) fn call(
    draft: &mut TransactionBuilder,
    caller: SessionId,
    operation: &str,
    payload: &[u8],
) -> Result<Outcome, Refusal> {
    let session = match operation {
        REVOKE => revoke(draft, arguments(payload)?)?,
        EXPIRE => expire(draft, caller, arguments(payload)?)?,
        _ => return Err(unknown_operation()),
    };
    let reply = serde_json::json!({ "session": session });
    Ok(Outcome::Invoked(json(&reply)))
}

pub(crate) fn unknown_operation() -> Refusal {
    let message = format!("the operations of the kernel are `{REVOKE}` and `{EXPIRE}`");
    rejected("unknown-operation", message)
}

/// Gives the holder of a grant one session timeout to release it. Returns its session.
fn revoke(
    draft: &mut TransactionBuilder,
    Revoke { path, token }: Revoke,
) -> Result<SessionId, Refusal> {
    writable(&path)?;
    let guard = Guard { path, token };
    check_guards(draft, core::slice::from_ref(&guard))?;
    let path = guard.path;
    below_mounts::check_not_waiting(draft.view(), &path)?;
    let node = draft.view().node(&path);
    let owner = node.and_then(|node| node.stat.ephemeral_owner);
    let Some(holder) = owner.and_then(|owner| draft.view().session(owner)) else {
        let message =
            format!("{path} belongs to no session, so it has no lease: delete it instead");
        return Err(rejected("not-a-grant", message));
    };
    let session = holder.id;
    let due = draft.clock().plus_millis(u64::from(holder.timeout_ms));
    let mut revocations = of_session(draft.view(), session);
    // A repeated revocation does not give the holder more time.
    if !revocations.covers(&path, token) {
        revocations.grants.push(Revocation { path, token, due });
        store(draft, session, &revocations)?;
    }
    Ok(session)
}

fn expire(
    draft: &mut TransactionBuilder,
    caller: SessionId,
    Expire { session, now }: Expire,
) -> Result<SessionId, Refusal> {
    if session == caller {
        let message = "a session cannot expire itself: close it".to_owned();
        return Err(rejected("own-session", message));
    }
    if draft.view().session(session).is_none() {
        let message = format!("session {session} is not open: see `folkmoot session list`");
        return Err(rejected("unknown-session", message));
    }
    if now || mutation::is_on(Mutation::ExpireWithoutLease) {
        end_session(draft, session, true)?;
        return Ok(session);
    }
    let_expire(draft, session).map(|()| session)
}

/// Keeps the leader from extending the lease of a session.
pub(crate) fn let_expire(
    draft: &mut TransactionBuilder,
    session: SessionId,
) -> Result<(), Refusal> {
    let revocations = Revocations {
        expiring: true,
        ..of_session(draft.view(), session)
    };
    store(draft, session, &revocations)
}

fn store(
    draft: &mut TransactionBuilder,
    session: SessionId,
    revocations: &Revocations,
) -> Result<(), Refusal> {
    check_level(draft.view(), LEVEL_OF_REVOCATIONS)?;
    if draft.view().node(REVOCATIONS).is_none() {
        put(draft, REVOCATIONS, Vec::new(), None)?;
    }
    let value = json(revocations);
    check_value(draft, &value)?;
    // The node is not ephemeral, because the session may have no room for another one.
    put(draft, &Revocations::path(session), value, None)
}

/// Returns the demands on a session, without the grants that have ended.
pub(crate) fn of_session(view: &impl View, session: SessionId) -> Revocations {
    let Some(path) = node_of(view, session) else {
        return Revocations::default();
    };
    let value = view.node(&path).map_or(&[][..], |node| node.data);
    let mut revocations = Revocations::parse(value);
    let lasts = |grant: &Revocation| view.grant(&grant.path) == Some(grant.token);
    revocations.grants.retain(lasts);
    revocations
}

/// Returns whether the leader must let the lease of a session run out.
pub(crate) fn is_cut_off(view: &impl View, session: SessionId, now: LogTime) -> bool {
    let Revocations { expiring, grants } = of_session(view, session);
    let is_cut_off = expiring || grants.iter().any(|grant| grant.due <= now);
    is_cut_off && !mutation::is_on(Mutation::RevokedKeepsLease)
}

/// Deletes the demands on a session that ends.
pub(super) fn forget(draft: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
    node_of(draft.view(), session).map_or(Ok(()), |path| delete_unchecked(draft, &path))
}

/// Returns the path of a session's node, if it has one. Each heartbeat asks, and few clusters have
/// any.
fn node_of(view: &impl View, session: SessionId) -> Option<String> {
    view.node(REVOCATIONS)
        .filter(|parent| parent.stat.num_children > 0)?;
    Some(Revocations::path(session)).filter(|path| view.node(path).is_some())
}

pub(crate) fn arguments<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(payload).map_err(|error| bad_arguments(&error))
}

pub(crate) fn bad_arguments(error: &serde_json::Error) -> Refusal {
    // The error can repeat a text of any length.
    let message = error.to_string().chars().take(200).collect();
    rejected("bad-arguments", message)
}

pub(crate) fn check_level(view: &impl View, level: u32) -> Result<(), Refusal> {
    if view.feature_level() >= level {
        return Ok(());
    }
    Err(Refusal::upgrade_needed())
}

pub(crate) fn rejected(code: &str, message: String) -> Refusal {
    Refusal::Rejected {
        code: code.to_owned(),
        message,
        details: Vec::new(),
    }
}
