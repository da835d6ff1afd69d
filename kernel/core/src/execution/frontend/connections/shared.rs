//! Decides whether a stream can use the present attachment of its session, beside streams at other servers
//! (rule R64). The leader sees one epoch, and executes each request id once, from whichever server.

use folkmoot_proto::client::SHARED;
use folkmoot_proto::{ConnEpoch, SessionId};

use super::streams::{Phase, Stream};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_SHARING, State, View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// The stream wants the session for itself.
    No,
    /// It waits for its read barrier, or for the last step of the session's end.
    Waits,
    Shares(SessionId, ConnEpoch),
    /// The leader would check the rights of another credential than the stream's (rule R54), or a server
    /// of an earlier release may have the session.
    NeedsAttachment,
}

pub(super) fn is_wanted(stream: &Stream) -> bool {
    matches!(
        stream.phase,
        Phase::Resuming {
            last_seen: SHARED,
            ..
        }
    )
}

pub(super) fn state(state: &State, stream: &Stream) -> Sharing {
    let Phase::Resuming {
        session,
        last_seen: SHARED,
        epoch,
        read_index,
        ..
    } = stream.phase
    else {
        return Sharing::No;
    };
    let is_recent = read_index.is_some_and(|index| index <= state.position().index);
    let is_ending = state.ending(session).is_some() && !mutation::is_on(Mutation::ShareEnding);
    let waits = is_ending || (!is_recent && mutation::is_on(Mutation::ShareAfterBarrier));
    let Some(open) = state.session(session).filter(|_| !waits) else {
        return Sharing::Waits;
    };
    let shown = (&stream.credential.identity, stream.credential.proof);
    let logged = state.credential(session);
    let is_same = logged.map(|logged| (&logged.identity, logged.proof) == shown);
    let is_open = state.feature_level() >= LEVEL_OF_SHARING;
    match is_same {
        // The state can be old, but so can that of a stream that has shared the session for long.
        Some(true) if is_open => Sharing::Shares(session, open.epoch),
        _ if !is_recent => Sharing::Waits,
        Some(true) | None if epoch == Some(open.epoch) => Sharing::Shares(session, open.epoch),
        _ => Sharing::NeedsAttachment,
    }
}
