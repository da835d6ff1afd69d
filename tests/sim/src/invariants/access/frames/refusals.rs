//! A server refuses a map watch or a session only if a document that it has applied demands that.

use folkmoot_core::execution::StreamId;
use folkmoot_proto::access::{CLIENT, Credential, Right};
use folkmoot_proto::client::{Closure, MapRefusal, ServerFrame};
use folkmoot_proto::{ServerId, SessionId, Zxid};

use super::{Stream, Streams};
use crate::invariants::access::may_own;
use crate::oracle::Oracle;
use crate::oracle::access::Rules;
use crate::violation::{Checked, violation};

/// The last transactions that a server has applied before and after a turn.
type AppliedSpan = (Zxid, Zxid);

impl Streams {
    /// Checks a frame that a server sends in a turn.
    pub(crate) fn check_refusal(
        &self,
        oracle: &Oracle,
        key: (ServerId, StreamId),
        turn: AppliedSpan,
        frame: &ServerFrame,
    ) -> Checked {
        let is_denial = match frame {
            ServerFrame::MapRefused { reason, .. } => matches!(reason, MapRefusal::AccessDenied(_)),
            ServerFrame::Closing { reason } => matches!(reason, Closure::AccessDenied(_)),
            _ => return Ok(()),
        };
        let Some(stream) = self.0.get(&key) else {
            return Ok(());
        };
        let own = &*stream.credential;
        let sessions = Vec::from_iter(stream.sessions(oracle));
        // A session of feature level 1 has the rights of the default client until it is named.
        let is_unnamed = |id| {
            oracle
                .sessions
                .get(id)
                .is_some_and(|of| !of.is_named_at(turn.0))
        };
        let unnamed = sessions
            .iter()
            .any(is_unnamed)
            .then(|| Credential::named(CLIENT));
        let credentials = || [Some(own), unnamed.as_ref()].into_iter().flatten();
        let keys = || {
            let lives = sessions.iter().filter_map(|id| oracle.sessions.get(id));
            lives.flat_map(|life| life.credentials_between(turn.0, turn.1))
        };
        let is_due = |rules: Rules<'_>| match (frame, is_denial) {
            (ServerFrame::MapRefused { group, .. }, true) => {
                let target = format!("group:{group}");
                credentials().any(|of| !rules.permits(&of.identity, Right::Read, &target))
            }
            (ServerFrame::MapRefused { .. }, false) => {
                rules.has_role(&own.identity, |role| role.watches.is_some())
            }
            // The server can still have the session under another of its keys.
            (_, true) if keys().any(|key| rules.revokes(key)) => true,
            (_, true) => credentials().any(|of| {
                let is_cut =
                    |id: &SessionId| has_lost_right(oracle, rules, (*id, &of.identity), turn);
                !rules.admits(of) || sessions.iter().any(is_cut)
            }),
            (_, false) => true,
        };
        match oracle.documents.between(turn.0, turn.1).any(is_due) {
            true => Ok(()),
            false => Err(violation!(
                "due_refusal",
                "server {}, between the zxids {turn:?}, sends {frame:?} to {own:?} with {}",
                key.0,
                oracle.documents.at(turn.1).describe(own)
            )),
        }
    }
}

impl Stream {
    /// Returns the session that the stream has, or asks for.
    fn sessions<'a>(&'a self, oracle: &'a Oracle) -> impl Iterator<Item = SessionId> + 'a {
        let sessions = oracle.sessions.iter();
        let own = sessions.filter(|(id, life)| match self.session {
            Some(session) => **id == session,
            None => Some(life.secret) == self.secret,
        });
        own.map(|(id, _)| *id)
    }
}

/// Returns whether a session waits or owns a node during a turn, where the rules do not permit it.
fn has_lost_right(
    oracle: &Oracle,
    rules: Rules<'_>,
    (session, identity): (SessionId, &str),
    (from, to): AppliedSpan,
) -> bool {
    let waits = oracle.waits.iter().filter(|(ticket, wait)| {
        let lasts = wait.ended.as_ref().is_none_or(|(end, ..)| *end > from);
        wait.session == session && ticket.0 <= to.0 && lasts
    });
    // A wait for the kernel itself has no mount, and needs no right.
    let mut mounts = waits.filter_map(|(_, wait)| oracle.mounts.get(&wait.mount));
    let mut nodes = oracle.tree.owned_between(session, from, to);
    mounts.any(|mount| !rules.permits(identity, Right::Call, mount))
        || nodes.any(|path| !may_own(rules, identity, path))
}
