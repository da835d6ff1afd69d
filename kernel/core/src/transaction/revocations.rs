//! Operators and recipes take grants away, and operators end sessions (rule R49).
//!
//! A revocation deletes nothing. It notifies the holder, and later keeps the leader from accepting
//! the holder's heartbeats. So the grant ends in one of the two ways that are safe for every client:
//! by its release, or by the expiry of its session.

use folkmoot_proto::client::Guard;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::session::{Expire, REVOCATIONS, Revocation, Revocations, Revoke};
use folkmoot_proto::{LogTime, SessionId, Zxid};

use super::groups::json;
use super::sessions::end_session;
use super::tree::{check_guards, check_value, delete_unchecked, put, writable};
use super::{TransactionBuilder, below_mounts};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{LEVEL_OF_REVOCATIONS, Session, State, View};

/// Returns the reply that names the session which an operation concerns.
fn concerning(session: SessionId) -> Outcome {
    Outcome::Invoked(json(&serde_json::json!({ "session": session })))
}

/// Gives the holder of a grant one session timeout to release it.
pub(crate) fn revoke(
    builder: &mut TransactionBuilder,
    Revoke { path, token }: Revoke,
) -> Result<Outcome, Refusal> {
    let holder = holder(builder, &path, token)?;
    let session = holder.id;
    let due = builder.clock().plus_millis(u64::from(holder.timeout_ms));
    let mut revocations = read_demands(builder.view(), session)?;
    // A repeated revocation does not give the holder more time.
    if !revocations.covers(&path, token) {
        revocations.grants.push(Revocation { path, token, due });
        store(builder, session, &revocations)?;
    }
    Ok(concerning(session))
}

/// Returns the holder of a grant. The node of a waiting request is no grant.
pub(crate) fn holder<'a>(
    builder: &'a TransactionBuilder,
    path: &str,
    token: Zxid,
) -> Result<&'a Session, Refusal> {
    writable(path)?;
    let guard = Guard {
        path: path.to_owned(),
        token,
    };
    check_guards(builder, core::slice::from_ref(&guard))?;
    below_mounts::check_not_waiting(builder.view(), path)?;
    let node = builder.view().node(path);
    let owner = node.and_then(|node| node.stat.ephemeral_owner);
    let holder = owner.and_then(|owner| builder.view().session(owner));
    holder.ok_or_else(|| KernelRefusal::NotAGrant { path: guard.path }.into())
}

pub(crate) fn expire(
    builder: &mut TransactionBuilder,
    caller: SessionId,
    Expire { session, now }: Expire,
) -> Result<Outcome, Refusal> {
    if session == caller {
        return Err(KernelRefusal::OwnSession.into());
    }
    if builder.view().session(session).is_none() {
        return Err(KernelRefusal::UnknownSession { session }.into());
    }
    if now || mutation::is_on(Mutation::ExpireWithoutLease) {
        end_session(builder, session, true)?;
        return Ok(concerning(session));
    }
    let_expire(builder, session).map(|()| concerning(session))
}

/// The time until which a holder can release a revoked grant. The nodes stay after that, and can be many.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastDeadline {
    /// The state for which `due` holds.
    zxid: Zxid,
    due: Option<LogTime>,
}

impl LastDeadline {
    /// Reads the nodes, unless the committed state is the same as last time.
    pub(crate) fn update(&mut self, state: &State) {
        if core::mem::replace(&mut self.zxid, state.zxid()) != state.zxid() {
            self.due = last_deadline(state);
        }
    }

    pub(crate) fn may_be_pending(self, view: &impl View) -> bool {
        match self.zxid == view.zxid() {
            true => self.due > Some(view.log_time()),
            false => view
                .node(REVOCATIONS)
                .is_some_and(|parent| parent.stat.num_children > 0),
        }
    }
}

fn last_deadline(view: &impl View) -> Option<LogTime> {
    let names = view.children(REVOCATIONS, None, usize::MAX);
    // A session with a bad value is cut off at once, so no deadline is pending for it.
    let demands = names
        .iter()
        .filter_map(|name| kernel_nodes::revocations(name).read(view).ok()?);
    let grants = demands.flat_map(|demands| demands.grants);
    grants.map(|grant| grant.due).max()
}

/// Keeps the leader from extending the lease of a session.
pub(crate) fn let_expire(
    builder: &mut TransactionBuilder,
    session: SessionId,
) -> Result<(), Refusal> {
    let revocations = Revocations {
        expiring: true,
        ..demands_on(builder.view(), session)
    };
    store(builder, session, &revocations)
}

fn store(
    builder: &mut TransactionBuilder,
    session: SessionId,
    revocations: &Revocations,
) -> Result<(), Refusal> {
    check_level(builder.view(), LEVEL_OF_REVOCATIONS)?;
    if builder.view().node(REVOCATIONS).is_none() {
        put(builder, REVOCATIONS, Vec::new(), None)?;
    }
    let node = kernel_nodes::revocations(session);
    let value = node.encode(revocations);
    check_value(builder, &value)?;
    // The node is not ephemeral, because the session may have no room for another one.
    node.write_encoded(builder, value, None)
}

/// Returns the demands on a session, without the grants that have ended.
///
/// If their value is bad, an operator has demanded something, but it is unknown what. A session that
/// went on could keep a revoked grant for ever, so it expires, which meets any demand (rule R76).
pub(crate) fn demands_on(view: &impl View, session: SessionId) -> Revocations {
    read_demands(view, session).unwrap_or_else(|_| Revocations {
        expiring: !mutation::is_on(Mutation::BadDemandsIgnored),
        grants: Vec::new(),
    })
}

fn read_demands(view: &impl View, session: SessionId) -> Result<Revocations, BadNode> {
    if node_of(view, session).is_none() {
        return Ok(Revocations::default());
    }
    let mut revocations = kernel_nodes::revocations(session)
        .read(view)?
        .unwrap_or_default();
    let lasts = |grant: &Revocation| view.grant(&grant.path) == Some(grant.token);
    revocations.grants.retain(lasts);
    Ok(revocations)
}

/// Returns whether the leader must let the lease of a session run out.
pub(crate) fn is_cut_off(view: &impl View, session: SessionId, now: LogTime) -> bool {
    let Revocations { expiring, grants } = demands_on(view, session);
    let is_cut_off = expiring || grants.iter().any(|grant| grant.due <= now);
    is_cut_off && !mutation::is_on(Mutation::RevokedKeepsLease)
}

/// Deletes the demands on a session that ends.
pub(super) fn forget(builder: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
    node_of(builder.view(), session).map_or(Ok(()), |path| delete_unchecked(builder, &path))
}

/// Returns the path of a session's node, if it has one. Each heartbeat asks, and few clusters have
/// any.
fn node_of(view: &impl View, session: SessionId) -> Option<String> {
    view.node(REVOCATIONS)
        .filter(|parent| parent.stat.num_children > 0)?;
    Some(Revocations::path(session)).filter(|path| view.node(path).is_some())
}

pub(crate) fn check_level(view: &impl View, level: u32) -> Result<(), Refusal> {
    if view.feature_level() >= level {
        return Ok(());
    }
    Err(KernelRefusal::UpgradeNeeded.into())
}
