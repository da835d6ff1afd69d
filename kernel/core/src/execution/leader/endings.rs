//! The further steps of sessions whose end does not fit into one transaction (rule R32).

use folkmoot_proto::SessionId;
use folkmoot_proto::batch::Origin;
use folkmoot_proto::reply::Outcome;

use super::executor::LeaderTurn;
use crate::state::View;
use crate::transaction::sessions::advance_end;
use crate::turn::{Turn, Work};

/// Returns the oldest such session whose end is not suspended.
pub(super) fn next(turn: &impl Turn) -> Option<SessionId> {
    let may_end = |session| !turn.is_suspended(&Work::SessionEnd { session });
    let first = turn.view().base().first_ending(may_end);
    first.filter(|_| turn.may_execute())
}

/// Takes the next step for a session, once the previous step is applied. Requests and heartbeats thus
/// have their turn in between.
pub(super) fn step(turn: &mut LeaderTurn<'_>, id: SessionId) {
    let (overlay, applied) = (turn.view(), turn.view().base());
    let (Some(session), Some(end)) = (overlay.session(id), overlay.ending(id)) else {
        return;
    };
    if applied.session(id) != Some(session) {
        return;
    }
    let origin = end.request.map(|request| Origin {
        session: id,
        request,
        acked_up_to: session.acked_up_to,
        reply: Ok(Outcome::SessionClosed),
    });
    let mut draft = turn.begin();
    let mark = draft.mark();
    if advance_end(&mut draft, id, end).is_err() {
        // A step always fits. If one ever did not, stopping would stop each leader in turn.
        draft.roll_back(mark);
        return turn.abandon(draft);
    }
    let is_closed = draft.view().session(id).is_none();
    turn.commit(draft, origin.filter(|_| is_closed));
}
