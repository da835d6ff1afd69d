//! Calls to policies that have not returned, and the pauses between questions to a failing policy.

use std::collections::BTreeMap;

use folkmoot_proto::{Digest, MapId, Term, Tick, Ticket, Zxid};

use super::{PolicyCallId, PolicyFailure};

/// Time limit for an answer, in milliseconds. A policy can take 2 s, and may have to wait for its
/// turn.
const ANSWER_MS: u64 = 10_000;
/// Delay before a policy that is not compiled yet is asked again, in milliseconds.
const NOT_READY_MS: u64 = 500;
/// Delay before a policy is asked again after a fault, in milliseconds. It doubles with each
/// further fault.
const FAULT_MS_MIN: u64 = 200;
/// Maximum of this delay, in milliseconds.
const FAULT_MS_MAX: u64 = 10_000;

/// The part of the leader that asks a policy, and gets its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// The choice of a failure detector.
    Detector(Zxid),
    /// The controller of a partition map.
    Map(MapId),
    /// A client's request, which waits under this ticket.
    Request(Ticket),
    /// The comparison of two policies, for which a request waits under this ticket.
    Shadow(Ticket),
}

impl Asker {
    /// Returns the transaction that created the asker.
    fn created(self) -> Zxid {
        match self {
            Self::Detector(zxid) => zxid,
            Self::Map(map) => Zxid(map.0),
            Self::Request(ticket) | Self::Shadow(ticket) => Zxid(ticket.0),
        }
    }
}

/// A call that has not returned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    pub(crate) id: PolicyCallId,
    pub(crate) asker: Asker,
    /// The policy.
    pub(crate) digest: Digest,
    /// The term of the leader that asked.
    pub(crate) term: Term,
    /// When it was asked, on the monotonic clock.
    pub(crate) at: Tick,
    /// The same on the leader's active clock.
    pub(crate) active: Tick,
}

/// The calls that have not returned. They outlive a change of leader, so that no policy gets more
/// and more questions while it is slow.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    last: u64,
    open: BTreeMap<PolicyCallId, Question>,
}

impl Questions {
    /// Records a call of the policy `digest` by the leader of `term`. `now` is the time on the monotonic clock and on the
    /// leader's active clock.
    pub(crate) fn ask(
        &mut self,
        (asker, digest): (Asker, Digest),
        term: Term,
        (at, active): (Tick, Tick),
    ) -> PolicyCallId {
        self.last += 1;
        let id = PolicyCallId(self.last);
        let question = Question {
            id,
            asker,
            digest,
            term,
            at,
            active,
        };
        self.open.insert(id, question);
        id
    }

    /// Removes the question that an answer belongs to. Returns none if it was asked too long ago.
    pub(crate) fn answered(&mut self, id: PolicyCallId) -> Option<Question> {
        self.open.remove(&id)
    }

    /// Removes and returns a question that was not answered in time, if there is one.
    pub(crate) fn take_late(&mut self, now: Tick) -> Option<Question> {
        // Ids and times have the same order.
        let late = self.next_late().is_some_and(|late| late <= now);
        late.then(|| self.open.pop_first())?
            .map(|(_, question)| question)
    }

    /// Returns when the next question is late.
    pub(crate) fn next_late(&self) -> Option<Tick> {
        let (_, first) = self.open.first_key_value()?;
        Some(first.at.plus_millis(ANSWER_MS))
    }

    /// Returns the askers that wait for an answer.
    pub(crate) fn askers(&self) -> impl Iterator<Item = Asker> {
        self.open.values().map(|question| question.asker)
    }

    /// Forgets the questions of askers that were created after `base`, because the overlay that
    /// contained them was discarded. Others can get the same ids.
    pub(crate) fn overlay_dropped(&mut self, base: Zxid) {
        self.open
            .retain(|_, question| question.asker.created() <= base);
    }

    /// Continues after the ids of `former`, so that none is reused.
    pub(crate) fn continue_after(&mut self, former: &Self) {
        self.last = former.last;
    }
}

/// The failure that stands for a missing answer.
pub(crate) fn timeout(message: &str) -> PolicyFailure {
    PolicyFailure::Fault {
        kind: "timeout".to_owned(),
        message: message.to_owned(),
    }
}

/// The pauses between questions to a policy that fails.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BackOff {
    /// Faults in a row. A policy that is not compiled yet is no fault.
    faults: u32,
    is_failing: bool,
    until: Tick,
}

impl BackOff {
    pub(crate) fn failed(&mut self, now: Tick, failure: &PolicyFailure) {
        self.is_failing = true;
        let pause_ms = match failure {
            PolicyFailure::NotReady => NOT_READY_MS,
            PolicyFailure::Rejected { .. } | PolicyFailure::Fault { .. } => {
                let doubled = FAULT_MS_MIN << self.faults.min(16);
                self.faults = self.faults.saturating_add(1);
                doubled.min(FAULT_MS_MAX)
            }
        };
        self.until = now.plus_millis(pause_ms);
    }

    pub(crate) fn succeeded(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn faults(&self) -> u32 {
        self.faults
    }

    /// Returns whether the last question has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Returns when the policy can be asked again.
    pub(crate) fn until(&self) -> Tick {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_are_late_in_their_order() {
        let mut questions = Questions::default();
        let mut ask = |asker, at| questions.ask((asker, Digest([1; 32])), Term(1), (at, at));
        let first = ask(Asker::Map(MapId(7)), Tick(0));
        let second = ask(Asker::Detector(Zxid(9)), Tick(5));
        assert!(questions.take_late(Tick(ANSWER_MS * 1000 - 1)).is_none());
        let late = questions.take_late(Tick(ANSWER_MS * 1000));
        assert_eq!(late.map(|question| question.id), Some(first));
        assert!(questions.answered(first).is_none());
        questions.overlay_dropped(Zxid(8));
        assert!(questions.answered(second).is_none());
    }

    #[test]
    fn pauses_double_up_to_their_maximum() {
        let mut back_off = BackOff::default();
        let fault = timeout("none");
        let mut pauses = [0; 8];
        for pause in &mut pauses {
            back_off.failed(Tick::ZERO, &fault);
            *pause = back_off.until().0 / 1000;
        }
        assert_eq!(pauses, [200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]);
        back_off.succeeded();
        assert_eq!(back_off.until(), Tick::ZERO);
    }
}
