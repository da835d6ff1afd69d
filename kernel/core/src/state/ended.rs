//! The description of a session that a transaction ends.

use folkmoot_proto::access::shown_identity;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::ended::{ENDED_PATHS_MAX, EndCause, EndedSession, shortened};

use super::apply::Stamp;
use super::kernel_nodes;
use super::key::Key;
use super::value::Value;
use super::view::View;

/// Describes the session that a transaction ends, on the state before it. An end in steps counts
/// with its first one, which is final (rule R32).
pub(super) fn ended_by(view: &impl View, stamp: Stamp, txn: &Txn) -> Option<Box<EndedSession>> {
    let (id, expired) = txn.effects.iter().find_map(|effect| match *effect {
        Effect::CloseSession { session, expired } => Some((session, expired)),
        Effect::BeginSessionEnd { session, end } => Some((session, end.expired)),
        _ => None,
    })?;
    let session = view.session(id).filter(|_| view.ending(id).is_none())?;
    let mut ended = Box::<EndedSession>::default();
    (ended.id, ended.server, ended.timeout_ms) = (id, session.server, session.timeout_ms);
    (ended.ephemerals, ended.waits) = (session.ephemerals, session.waits);
    (ended.ended, ended.zxid) = (stamp.wall_time, stamp.zxid);
    ended.identity = view
        .credential(id)
        .map(|of| shown_identity(&of.identity).to_owned());
    if let Some(Value::Opener(opener)) = view.value(&Key::Opener(id)) {
        (ended.opened, ended.process) = (Some(opener.opened), opener.process.clone());
    }
    let paths = view.first_ephemerals(id, ENDED_PATHS_MAX, usize::MAX);
    ended.paths = paths.iter().map(|path| shortened(path)).collect();
    // Only two requests end another session: an operator's `expire`, and a successor's `join`.
    let is_by_other = txn.origin.as_ref().is_some_and(|by| by.session != id);
    // The leader lets a session expire whose demands are bad, so they count as that demand (rule R76).
    let demands = kernel_nodes::revocations(id).read(view);
    let is_demanded = demands.map_or(true, |demands| demands.is_some_and(|it| it.expiring));
    ended.cause = match (expired, is_by_other) {
        // A client that sees the demand stops its work, and closes the session itself.
        (false, false) if is_demanded => EndCause::Operator { now: false },
        (false, false) => EndCause::Closed,
        (false, true) => EndCause::Replaced,
        (true, true) => EndCause::Operator { now: true },
        (true, false) => match txn.effects.last() {
            Some(Effect::ExplainExpiry { cause }) => (**cause).clone(),
            _ => EndCause::Expired,
        },
    };
    Some(ended)
}
