//! The ceilings that a deposed leader sends to its successor (rule R53).

use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, SessionId, Term};

use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_CEILINGS, View};

const CEILINGS_PER_MESSAGE: usize = 4096;

/// The ceilings of a deposed leader, on their way to its successor (rule R53).
#[derive(Debug)]
pub(in crate::execution) struct Bequest {
    term: Term,
    sessions: Vec<(SessionId, u64)>,
}

impl Bequest {
    pub(in crate::execution) fn send(self, cx: &mut Context, leader: ServerId) {
        for sessions in self.sessions.chunks(CEILINGS_PER_MESSAGE) {
            let (term, sessions) = (self.term, sessions.to_vec());
            cx.send_to_leader(leader, LeaderMessage::Ceilings { term, sessions });
        }
    }
}

impl Leader {
    /// Ends this leader. A session whose client waits for it is not silent.
    pub(in crate::execution) fn bequeath(self, cx: &Context) -> Option<Bequest> {
        let is_silent = |id| cx.state().session(id).is_some() && !self.is_awaiting(cx, id);
        let silent = self
            .sessions
            .deadlines
            .ceilings
            .iter()
            .filter(|(id, _)| is_silent(**id));
        let left = silent.map(|(id, it)| (*id, it.at.millis_since(self.executor.active())));
        (cx.state().feature_level() >= LEVEL_OF_CEILINGS).then(|| Bequest {
            term: self.term(),
            sessions: left.collect(),
        })
    }

    /// Handles the ceilings of the leader of `term`. Any leader between the two could have extended a lease.
    pub(in crate::execution::leader) fn inherit(
        &mut self,
        term: Term,
        sessions: Vec<(SessionId, u64)>,
    ) {
        let is_previous = term.0.checked_add(1) == Some(self.term().0)
            || mutation::is_on(Mutation::SilenceOutlastsContact);
        if is_previous && !mutation::is_on(Mutation::SilenceForgotten) {
            self.sessions.inherited.extend(sessions);
            self.adopt_ceilings();
        }
    }

    pub(super) fn adopt_ceilings(&mut self) {
        if self.executor.has_started() {
            for (session, left_ms) in core::mem::take(&mut self.sessions.inherited) {
                self.sessions
                    .deadlines
                    .lower(session, self.executor.active().plus_millis(left_ms));
            }
        }
    }
}
