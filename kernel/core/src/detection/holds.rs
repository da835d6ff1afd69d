//! The delay of a session's expiry after its timeout (rules R43, R53).

use folkmoot_proto::ended::{EndCause, LastConnection};
use folkmoot_proto::{SessionId, Tick, Zxid};

use super::Detection;
use super::subjects::{Connection, Subject};
use crate::mutation::{self, Mutation};

/// Number of timeouts after which a silent session expires, whatever delays it.
pub const CEILING_TIMEOUTS: u64 = 3;
/// The time that a last heartbeat needs to reach the leader, and an expiry to be committed, in
/// milliseconds.
const TRANSIT_MS: u64 = 500;
/// Interval between two checks of a session that a detector holds, in milliseconds.
const OBJECTION_MS: u64 = 100;
/// The number of checks per timeout of a session that an outage holds. There can be very many.
const CHECKS_PER_TIMEOUT: u64 = 8;

impl Detection {
    /// Decides on a session whose timeout has passed. Returns the time on the leader's active clock
    /// at which to decide again, or none if it expires now.
    pub(crate) fn hold(&mut self, session: SessionId, now: Tick, active: Tick) -> Option<Tick> {
        let (until, objector) = self.decide(session, now, active)?;
        let delays = &mut self.subjects.get_mut(session)?.delays;
        delays.outage |= objector.is_none();
        delays.detector = objector.or(delays.detector);
        Some(until)
    }

    /// Returns the end of a delay, and the detector that causes it unless an outage does.
    fn decide(
        &mut self,
        session: SessionId,
        now: Tick,
        active: Tick,
    ) -> Option<(Tick, Option<Zxid>)> {
        let subject = self.subjects.get(session)?;
        let timeout_ms = u64::from(subject.timeout_ms);
        let hold = |millis: u64, silence_max_ms: u64| {
            let end = subject.seen_at.plus_millis(silence_max_ms);
            (active < end).then(|| active.plus_millis(millis).min(end))
        };
        let ceiling_ms = |broken: Mutation| match mutation::is_on(broken) {
            true => 100 * timeout_ms,
            false => CEILING_TIMEOUTS * timeout_ms,
        };
        if self.outages.affects_many(&self.subjects, subject, active) {
            let ceiling_ms = ceiling_ms(Mutation::OutagePastCeiling);
            return Some((hold(timeout_ms / CHECKS_PER_TIMEOUT, ceiling_ms)?, None));
        }
        let objector = Some(self.objector(subject, now, active)?);
        let ceiling_ms = ceiling_ms(Mutation::HoldPastCeiling);
        if self.outages.affects(subject, active) || mutation::is_on(Mutation::DetectorHoldsDead) {
            return Some((hold(OBJECTION_MS, ceiling_ms)?, objector));
        }
        // A dead client loses its session within 1.2 of the timeouts that it knows. For a client of
        // ZooKeeper, these are twelve elevenths of the kernel's (rule R44).
        let on_time_ms = (timeout_ms * 12 / 11).saturating_sub(TRANSIT_MS);
        let restart_ms = subject.placement.as_ref().map_or(0, |read| read.pause_ms);
        let until = hold(OBJECTION_MS, on_time_ms.max(restart_ms).min(ceiling_ms))?;
        Some((until, objector))
    }

    /// Returns one of the session's detectors that objects to its expiry.
    fn objector(&self, subject: &Subject, now: Tick, active: Tick) -> Option<Zxid> {
        let objects = |detector: &Zxid| {
            let verdict = self.current_verdict(subject, *detector, now);
            verdict.is_some_and(|verdict| verdict.hold_until > active)
        };
        self.serving(subject).find(objects)
    }

    /// Describes the silence of a session that expires.
    pub(crate) fn silence(&self, session: SessionId, active: Tick) -> EndCause {
        let Some(subject) = self.subjects.get(session) else {
            return EndCause::Expired;
        };
        let connection = match subject.connection {
            Connection::Unknown if self.outages.is_awaited(subject) => LastConnection::Unknown,
            Connection::Unknown | Connection::Open => LastConnection::Open,
            Connection::Lost => LastConnection::Lost,
            Connection::Closed => LastConnection::Closed,
        };
        let mut detectors = self.by_group.iter();
        let detector = detectors.find(|(_, choice)| Some(**choice) == subject.delays.detector);
        EndCause::Silent {
            silent_ms: subject.silent_ms(active),
            connection,
            delayed_by_outage: subject.delays.outage,
            delayed_by_detector: detector.map(|(group, _)| group.clone()),
        }
    }
}
