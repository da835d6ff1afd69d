//! The session of an HTTP client ends after its client has gone, although a relay still has it (rule
//! R58).

use std::collections::BTreeMap;

use folkmoot_core::detection::CEILING_TIMEOUTS;
use folkmoot_proto::{SecretHash, Term};

use crate::http::exchanges::LATE_MS;
use crate::oracle::Oracle;
use crate::time::Moment;
use crate::violation::{Checked, violation};

/// The time that an expiry may take beyond the longest hold of a detector, in a world without faults.
pub(crate) const EXPIRY_MS: u64 = 1_500;

#[derive(Debug, Default)]
pub(crate) struct Departures {
    /// When the clients with these secrets have gone. One that was opening has no id.
    secrets: BTreeMap<SecretHash, Moment>,
    /// The latest term, and its beginning. A new leader counts all timeouts again.
    term: (Term, Moment),
}

impl Departures {
    pub(crate) fn add(&mut self, now: Moment, secret: SecretHash) {
        self.secrets.insert(secret, now);
    }

    pub(crate) fn note_term(&mut self, now: Moment, term: Term) {
        if term != self.term.0 {
            self.term = (term, now);
        }
    }

    /// Checks the sessions at `now`, in a world whose faults have ended at `healed_at`.
    pub(crate) fn check(&self, oracle: &Oracle, healed_at: Moment, now: Moment) -> Checked {
        for (session, life) in oracle.sessions.iter().filter(|(_, of)| of.ended.is_none()) {
            let Some(gone) = self.secrets.get(&life.secret) else {
                continue;
            };
            let since = healed_at.plus_millis(LATE_MS).max(*gone).max(self.term.1);
            let longest = CEILING_TIMEOUTS * u64::from(life.timeout_ms) + EXPIRY_MS;
            if since.plus_millis(longest) < now {
                return Err(violation!(
                    "dead_sessions_end",
                    "the client of session {session} is gone since {gone}, but it is still open"
                ));
            }
        }
        Ok(())
    }
}
