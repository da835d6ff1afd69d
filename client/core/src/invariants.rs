//! The check of a session's whole state, which precedes each frame and each output.
//!
//! A failure is a bug of this crate. A wrong frame of a server is a [`Violation`](crate::Violation)
//! or has no effect, and no order of calls is wrong. The check takes constant time.

use folkmoot_proto::{RequestId, SessionId, Tick, Zxid};

use crate::{SessionCore, SessionState};

/// The positions that must not go back, as of the last check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checked {
    session: Option<SessionId>,
    last_seen: Zxid,
    answered: RequestId,
    submitted: RequestId,
    lease_end: Option<Tick>,
    is_over: bool,
}

impl Checked {
    fn precedes(&self, later: &Self) -> bool {
        (self.session.is_none() || self.session == later.session)
            && self.last_seen <= later.last_seen
            && self.answered <= later.answered
            && self.submitted <= later.submitted
            && self.lease_end <= later.lease_end
            && (later.is_over || !self.is_over)
    }
}

impl SessionCore {
    pub(crate) fn check(&mut self) {
        self.reads.check();
        let present = Checked {
            session: self.session,
            last_seen: self.last_seen,
            answered: self.requests.check(),
            submitted: self.requests.last_submitted(),
            lease_end: self.published.map(|view| view.expires_at),
            is_over: self.is_over(),
        };
        let before = std::mem::replace(&mut self.checked, present);
        assert!(
            before.precedes(&present),
            "the session went back from {before:?} to {present:?}"
        );
        self.check_lease();
    }

    /// Asserts that the program relies on nothing beyond the lease, or after the end (rule R16).
    fn check_lease(&self) {
        let (session, phase, lease) = (self.session, &self.phase, self.lease);
        assert!(
            session.is_some() == lease.is_some() && (session.is_some() || !self.is_attached()),
            "session {session:?} is {phase:?}, with {lease:?}"
        );
        let (closing, tracked) = (self.closing, self.maps.tracked());
        let fits = self.published.is_none_or(|view| match view.state {
            SessionState::Ended { .. } => self.is_over(),
            state => {
                !self.is_over()
                    && (!closing || state == SessionState::LeaseExpired)
                    && lease.is_some_and(|lease| view.expires_at <= lease.expires_at())
            }
        });
        assert!(
            fits && (!closing || tracked == 0),
            "session {session:?} has published {:?}, and tracks {tracked} members: it is {phase:?}, \
             with {lease:?}, closing {closing}",
            self.published,
        );
    }
}
