//! The handover of ceilings from a deposed leader to its successor (rule R53).
//!
//! A session is *silent* while its client sends no heartbeats. Its *ceiling* is the latest time at which
//! it expires then: three timeouts after its last heartbeat or attachment. Every *lease*, the time for
//! which a client relies on its session, ends before the ceiling.
//!
//! Heartbeats are not logged, so a new leader gives each session a full timeout. If the leadership
//! changed more often than that, a dead client would keep its locks for ever. So the deposed leader sends
//! the time that is left until each ceiling, and its successor expires the session by then. The message
//! can be lost, which only delays expiries.
//!
//! Times are on the leader's *active clock*, which leaves out the stalls of its process.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, SessionId, Term};

use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_CEILINGS, View};

/// Maximum number of ceilings in one message, which then has about 64 KiB.
const CEILINGS_PER_MESSAGE: usize = 4096;

/// The ceilings of a deposed leader. Its server keeps them until there is another leader.
#[derive(Debug)]
pub(in crate::execution) struct CeilingHandover {
    /// The term of the deposed leader.
    term: Term,
    /// Each session with the milliseconds until its ceiling. These are durations, because the clocks of
    /// two leaders cannot be compared.
    sessions: Vec<(SessionId, u64)>,
}

impl CeilingHandover {
    /// Sends the ceilings to the next leader, which passes them to [`Leader::receive_ceilings`].
    pub(in crate::execution) fn send(self, cx: &mut Context, leader: ServerId) {
        for sessions in self.sessions.chunks(CEILINGS_PER_MESSAGE) {
            let message = LeaderMessage::Ceilings {
                term: self.term,
                sessions: sessions.to_vec(),
            };
            cx.send_to_leader(leader, message);
        }
    }
}

impl Leader {
    /// Ends this leader, which was deposed, and returns the ceilings for its successor.
    /// Returns none during an upgrade from a release that has no such message.
    pub(in crate::execution) fn into_handover(self, cx: &Context) -> Option<CeilingHandover> {
        // Below this feature level, the successor can be a release that cannot decode the message.
        if cx.state().feature_level() < LEVEL_OF_CEILINGS {
            return None;
        }
        let active = self.executor.active();
        let mut sessions = Vec::new();
        for (session, ceiling) in self.sessions.deadlines.ceilings() {
            // If the opening is not applied, it may never be committed, and the successor can give the
            // same id to another session.
            let is_applied = cx.state().session(session).is_some();
            // If a heartbeat or an attachment still waits here, the client is alive, although its
            // ceiling does not show that yet.
            if is_applied && !self.is_client_waiting(cx, session) {
                sessions.push((session, ceiling.millis_since(active)));
            }
        }
        let term = self.term();
        Some(CeilingHandover { term, sessions })
    }

    /// Handles a message with ceilings of the deposed leader of `term`: each session with the
    /// milliseconds that it has left.
    pub(in crate::execution::leader) fn receive_ceilings(
        &mut self,
        term: Term,
        sessions: Vec<(SessionId, u64)>,
    ) {
        // If there is a term between the two, its leader may have extended a lease beyond the ceiling.
        // The session would then expire while its client relies on it.
        let is_previous = term.0.checked_add(1) == Some(self.term().0)
            || mutation::is_on(Mutation::SilenceOutlastsContact);
        if is_previous && !mutation::is_on(Mutation::SilenceForgotten) {
            self.sessions.received_ceilings.extend(sessions);
            self.adopt_ceilings();
        }
    }

    /// Lowers the deadlines of sessions to the received ceilings. It runs when these arrive, and when
    /// the leader has given the sessions their deadlines, which can happen in either order.
    pub(super) fn adopt_ceilings(&mut self) {
        // Until the first entry of the term is applied, no session has a deadline to lower, and the
        // ceilings would be lost.
        if !self.executor.has_started() {
            return;
        }
        let active = self.executor.active();
        for (session, left_ms) in core::mem::take(&mut self.sessions.received_ceilings) {
            let ceiling = active.plus_millis(left_ms);
            self.sessions.deadlines.adopt_ceiling(session, ceiling);
        }
    }
}
