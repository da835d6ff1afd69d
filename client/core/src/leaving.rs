//! When a session looks for another server, and when it stops looking.

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Tick;
use folkmoot_proto::client::Closure;

use crate::{Output, Phase, SessionCore};

/// The client tries another server if the session is not attached within its timeout divided by
/// this number, or within 1 s if that is longer.
const ATTACH_TIMEOUT_DIVISOR: u64 = 4;
/// The longest wait for an attachment that a slow commit explains.
const COMMIT_MS_MAX: u64 = 60_000;
/// The time after which a moving session sends heartbeats. Most moves take less, and need none.
const QUICK_MS: u64 = 100;

/// The reason why a session looks for another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaving {
    /// An answer is late. The stream stays in use during the search, because the answer can still
    /// come, and the other servers can be busy.
    Overdue,
    /// The stream is of no further use.
    Refused,
}

impl SessionCore {
    /// Records that the server of the present stream reports when another one is better (rule R69). An
    /// opening then waits there for its commit.
    pub fn rely_on_server(&mut self) {
        self.relies_on_server = !mutation::is_on(Mutation::OpenImpatiently);
    }

    /// Begins a search if an answer is overdue, and ends one whose answer has come.
    pub(crate) fn review_server(&mut self, now: Tick) {
        if self.beats_at().is_some_and(|at| at <= now)
            && let (Some(session), Phase::Attaching { beats, .. }) = (self.session, &mut self.phase)
        {
            *beats = true;
            let timeout_ms = self.timeout_ms;
            self.outputs.push_back(Output::Moving {
                session,
                timeout_ms,
            });
        }
        if self.overdue_at().is_none_or(|at| at > now) {
            self.leaving.take_if(|why| *why == Leaving::Overdue);
        } else if self.leaving.is_none() {
            let reason = match self.phase {
                Phase::Attached { .. } => "heartbeats are not acknowledged",
                _ => "the session was not attached in time",
            };
            let reason = Closure::Other(reason.to_owned());
            self.leaving = Some(Leaving::Overdue);
            self.outputs.push_back(Output::Move { reason });
        }
    }

    /// Returns when to begin heartbeats for an attachment that waits for its commit (rule R15).
    pub(crate) fn beats_at(&self) -> Option<Tick> {
        let Phase::Attaching {
            since,
            beats: false,
        } = self.phase
        else {
            return None;
        };
        let may_beat = self.session.is_some()
            && !self.only_reads
            && !mutation::is_on(Mutation::NoRenewalWhileMoving);
        may_beat.then(|| since.plus_millis(QUICK_MS))
    }

    /// Returns why the session needs another server, or none if the present one will do.
    pub fn leaving(&self) -> Option<Leaving> {
        self.leaving
    }

    /// Returns the time at which the client looks for another server.
    pub(crate) fn overdue_at(&self) -> Option<Tick> {
        let part = u64::from(self.timeout_ms) / ATTACH_TIMEOUT_DIVISOR;
        match self.phase {
            _ if self.only_reads => None,
            Phase::Attaching { since, .. } => {
                let least_ms = part.max(1000);
                // Each further server would need another commit.
                let wait_ms = match &self.lease {
                    Some(lease) if lease.renewed() > since => lease.move_at().millis_since(since),
                    None if self.relies_on_server => COMMIT_MS_MAX,
                    _ => 0,
                };
                Some(since.plus_millis(wait_ms.min(COMMIT_MS_MAX).max(least_ms)))
            }
            Phase::Attached { since } => {
                let lease = self.lease.as_ref()?;
                Some(lease.move_at().max(since.plus_millis(part)))
            }
            Phase::Detached | Phase::Over => None,
        }
    }

    pub(crate) fn request_move(&mut self, reason: Closure) {
        if self.leaving.replace(Leaving::Refused) != Some(Leaving::Refused) {
            self.outputs.push_back(Output::Move { reason });
        }
    }
}
