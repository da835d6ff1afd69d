//! The end of a session, whether its client closes it or it expires.

use std::collections::BTreeMap;

use folkmoot_proto::effect::{Effect, MountEvent, SessionEnd, WaitEndCause};
use folkmoot_proto::ended::EndCause;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MountId, SessionId};

use super::bounds::{Bounds, deletion_bytes};
use super::groups::live_node_removed;
use super::revocations;
use super::tree::delete_unchecked;
use super::{TransactionBuilder, below_mounts};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_LARGE_WRITES, LEVEL_OF_REVOCATIONS, Session, View};

/// The nodes that one step of a session's end deletes, which takes a few milliseconds.
const STEP_NODES: usize = 2048;
/// The bytes of paths after which a step ends, so that its batch has room for requests.
const STEP_PATH_BYTES: usize = 96 * 1024;

/// Ends an open session whose deadline has passed, and logs the cause.
pub(crate) fn expire_session(
    builder: &mut TransactionBuilder,
    session: SessionId,
    cause: EndCause,
) -> Result<(), Refusal> {
    end_session(builder, session, true)?;
    if builder.len() > 0 && builder.view().feature_level() >= LEVEL_OF_REVOCATIONS {
        let cause = Box::new(cause);
        builder.annotate(Effect::ExplainExpiry { cause });
    }
    Ok(())
}

/// Ends an open session without a request of its own. See [`advance_end`].
pub(crate) fn end_session(
    builder: &mut TransactionBuilder,
    session: SessionId,
    expired: bool,
) -> Result<(), Refusal> {
    if builder.view().ending(session).is_some() {
        // The leader takes the further steps, because the last one may have to answer a request.
        return Ok(());
    }
    let request = None;
    advance_end(builder, session, SessionEnd { expired, request })
}

/// Closes an open session, or takes the next step towards it if its nodes do not fit into the
/// transaction (rule R32). The first step ends its waits and memberships, and makes the end final.
pub(crate) fn advance_end(
    builder: &mut TransactionBuilder,
    session: SessionId,
    end: SessionEnd,
) -> Result<(), Refusal> {
    let begun = builder.view().ending(session);
    let end = begun.unwrap_or(end);
    end_waits(builder, session)?;
    if ends_at_once(builder, session) {
        return close(builder, session, end);
    }
    builder.bounds = Bounds::WIDEST;
    if begun.is_none() {
        builder.effect(Effect::BeginSessionEnd { session, end })?;
    }
    for path in builder.view().memberships(session) {
        delete_unchecked(builder, &path)?;
        live_node_removed(builder, &path, end)?;
    }
    let view = builder.view();
    for path in view.first_ephemerals(session, STEP_NODES, STEP_PATH_BYTES) {
        delete_unchecked(builder, &path)?;
    }
    below_mounts::notify(builder, &[])
}

/// Returns whether one transaction can delete the nodes of a session. Only ZooKeeper's clients can
/// have more.
fn ends_at_once(builder: &TransactionBuilder, session: SessionId) -> bool {
    let view = builder.view();
    let fits = |session: &Session| {
        let bytes = deletion_bytes(session.ephemerals, session.ephemeral_bytes);
        let bounds = Bounds::native(view.limits());
        session.ephemerals as usize <= bounds.effects / 2 && bytes <= bounds.deletion_bytes
    };
    view.session(session).is_none_or(fits)
        || view.feature_level() < LEVEL_OF_LARGE_WRITES
        || mutation::is_on(Mutation::SessionEndsAtOnce)
}

/// Closes a session without waits, and deletes its ephemeral nodes and unfinished uploads. The
/// affected plugins get an event afterwards, so that a faulty one cannot prevent it (rule R12).
fn close(
    builder: &mut TransactionBuilder,
    session: SessionId,
    end: SessionEnd,
) -> Result<(), Refusal> {
    let expired = end.expired;
    let mut removed: BTreeMap<MountId, Vec<String>> = BTreeMap::new();
    for mount in builder.view().followers(session) {
        removed.insert(mount, Vec::new());
    }
    for path in builder.view().ephemerals(session) {
        if let Some((mount, relative)) = below_mount(builder, &path) {
            removed.entry(mount).or_default().push(relative);
        }
        delete_unchecked(builder, &path)?;
        live_node_removed(builder, &path, end)?;
    }
    for digest in builder.view().uploads_of_session(session) {
        builder.effect(Effect::DropUpload { digest })?;
    }
    revocations::forget(builder, session)?;
    builder.effect(Effect::CloseSession { session, expired })?;
    if mutation::is_on(Mutation::SessionEndNotQueued) {
        return Ok(());
    }
    for (mount, removed) in removed {
        builder.queue_event(mount, MountEvent::SessionClosed { session, removed })?;
    }
    Ok(())
}

fn end_waits(builder: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
    for ticket in builder.view().waits_of_session(session) {
        let Some(wait) = builder.view().wait(ticket).cloned() else {
            continue;
        };
        builder.effect(Effect::EndWait { ticket })?;
        builder.queue_wait_ended(&wait, WaitEndCause::SessionEnded)?;
    }
    Ok(())
}

/// Returns the mount above a node, and the node's path relative to it.
pub(super) fn below_mount(builder: &TransactionBuilder, path: &str) -> Option<(MountId, String)> {
    let mount = builder.view().mount_covering(path)?;
    let relative = path.strip_prefix(mount.path.as_str())?;
    Some((mount.id, relative.trim_start_matches('/').to_owned()))
}
