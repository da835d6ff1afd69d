//! The end of a session, whether its client closes it or it expires.

use std::collections::BTreeMap;

use folkmoot_proto::effect::{Effect, MountEvent, WaitEndCause};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MountId, SessionId};

use super::TransactionBuilder;
use super::groups::live_node_removed;
use super::revocations;
use super::tree::delete_unchecked;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// Closes an open session. The same transaction ends its waits and deletes its ephemeral nodes and
/// unfinished uploads; the affected plugins get an event afterwards, so that a faulty one cannot
/// prevent it (rule R12). It always fits into a transaction, because what a session can own is
/// limited (rule R32).
pub(crate) fn end_session(
    draft: &mut TransactionBuilder,
    session: SessionId,
    expired: bool,
) -> Result<(), Refusal> {
    end_waits(draft, session)?;
    let mut removed: BTreeMap<MountId, Vec<String>> = BTreeMap::new();
    for mount in draft.view().followers(session) {
        removed.insert(mount, Vec::new());
    }
    for path in draft.view().ephemerals(session) {
        if let Some((mount, relative)) = below_mount(draft, &path) {
            removed.entry(mount).or_default().push(relative);
        }
        delete_unchecked(draft, &path)?;
        live_node_removed(draft, &path, expired)?;
    }
    for digest in draft.view().uploads_of_session(session) {
        draft.effect(Effect::DropUpload { digest })?;
    }
    revocations::forget(draft, session)?;
    draft.effect(Effect::CloseSession { session, expired })?;
    if mutation::is_on(Mutation::SessionEndNotQueued) {
        return Ok(());
    }
    for (mount, removed) in removed {
        draft.queue_event(mount, MountEvent::SessionClosed { session, removed })?;
    }
    Ok(())
}

fn end_waits(draft: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
    for ticket in draft.view().waits_of_session(session) {
        let Some(wait) = draft.view().wait(ticket).cloned() else {
            continue;
        };
        draft.effect(Effect::EndWait { ticket })?;
        draft.queue_wait_ended(&wait, WaitEndCause::SessionEnded)?;
    }
    Ok(())
}

/// Returns the mount above a node, and the node's path relative to it.
pub(super) fn below_mount(draft: &TransactionBuilder, path: &str) -> Option<(MountId, String)> {
    let mount = draft.view().mount_covering(path)?;
    let relative = path.strip_prefix(mount.path.as_str())?;
    Some((mount.id, relative.trim_start_matches('/').to_owned()))
}
