//! Calls to policies that have not returned, and the pauses between questions to a failing policy.

use std::collections::BTreeMap;

use folkmoot_proto::{Digest, MapId, Term, Tick, Ticket, Zxid};

use super::{PolicyAnswer, PolicyCallId, PolicyFailure};

/// Time limit for an answer, in milliseconds, from the answer to the question before it. A policy can
/// take 2 s of a processor that it shares.
const ANSWER_MS: u64 = 10_000;
/// The late questions of a thread that are remembered. Its queue is shorter.
const OVERDUE_MAX: usize = 64;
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
    /// Returns the number of the server's thread that answers this asker, one question after the other.
    pub(super) fn lane(self) -> u8 {
        match self {
            Self::Detector(_) => 0,
            Self::Map(_) => 1,
            Self::Request(_) | Self::Shadow(_) => 2,
        }
    }

    /// Returns the transaction that created the asker.
    pub(super) fn created(self) -> Zxid {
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
    /// When the questions before it had their answers, on the monotonic clock.
    pub(crate) began: Tick,
}

/// The calls that have not returned. They outlive a change of leader, so that no policy gets more
/// and more questions while it is slow.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    last: u64,
    open: BTreeMap<PolicyCallId, Question>,
    threads: BTreeMap<u8, PolicyThread>,
}

#[derive(Debug, Default)]
struct PolicyThread {
    /// When it has last answered in order.
    free_at: Tick,
    /// The late questions that still occupy it, in their order.
    overdue: Vec<(PolicyCallId, Asker)>,
}

impl Questions {
    /// Returns a new question to the policy `digest` by the leader of `term`, given the time on the monotonic clock and
    /// on the leader's active clock.
    pub(crate) fn prepare(
        &mut self,
        (asker, digest): (Asker, Digest),
        term: Term,
        (at, active): (Tick, Tick),
    ) -> Question {
        self.last += 1;
        Question {
            id: PolicyCallId(self.last),
            asker,
            digest,
            term,
            at,
            active,
            began: at,
        }
    }

    /// Records that a question was sent to its thread.
    pub(crate) fn sent(&mut self, question: Question) {
        self.open.insert(question.id, question);
    }

    pub(crate) fn get(&self, id: PolicyCallId) -> Option<Question> {
        self.open.get(&id).copied()
    }

    /// Removes the question that an answer belongs to. Returns none if it was asked too long ago.
    pub(crate) fn answered(
        &mut self,
        id: PolicyCallId,
        answer: &PolicyAnswer,
        now: Tick,
    ) -> Option<Question> {
        let question = self.remove(id);
        // A full queue refuses a question at once, which frees nothing.
        let has_run = *answer != Err(PolicyFailure::NotReady);
        // An earlier question that is still open has lost its answer, and must become late.
        let is_next = |asker: Asker| {
            self.first_of(asker.lane())
                .is_none_or(|first| first.id > id)
        };
        let has_run = has_run && question.is_some_and(|question| is_next(question.asker));
        let is_overdue = |thread: &PolicyThread| thread.overdue.iter().any(|(late, _)| *late == id);
        let thread = match question {
            Some(question) if has_run => {
                Some(self.threads.entry(question.asker.lane()).or_default())
            }
            _ => self.threads.values_mut().find(|thread| is_overdue(thread)),
        };
        if let Some(thread) = thread {
            thread.free_at = now;
            thread.overdue.retain(|(late, _)| *late > id);
        }
        question
    }

    fn remove(&mut self, id: PolicyCallId) -> Option<Question> {
        let question = self.open.remove(&id)?;
        let began = self.began(&question);
        Some(Question { began, ..question })
    }

    fn began(&self, question: &Question) -> Tick {
        let thread = self.threads.get(&question.asker.lane());
        thread.map_or(question.began, |thread| thread.free_at.max(question.began))
    }

    pub(super) fn first_of(&self, lane: u8) -> Option<&Question> {
        self.open.values().find(|open| open.asker.lane() == lane)
    }

    /// Returns the question that is late first, and when.
    fn first_late(&self) -> Option<(Tick, PolicyCallId)> {
        let late = |lane| {
            let first = self.first_of(lane)?;
            Some((self.began(first).plus_millis(ANSWER_MS), first.id))
        };
        (0..3).filter_map(late).min()
    }

    /// Removes and returns a question that was not answered in time, if there is one, with the failure
    /// that stands for its answer. Waiting behind another policy is no fault.
    pub(crate) fn take_late(&mut self, now: Tick) -> Option<(Question, PolicyFailure)> {
        let (_, id) = self.first_late().filter(|(late, _)| *late <= now)?;
        let question = self.remove(id)?;
        let overdue = &mut self
            .threads
            .entry(question.asker.lane())
            .or_default()
            .overdue;
        let is_own = overdue
            .first()
            .is_none_or(|(_, running)| *running == question.asker);
        overdue.truncate(OVERDUE_MAX - 1);
        overdue.push((id, question.asker));
        let failure = match is_own {
            true => timeout("the policy did not answer in time"),
            false => PolicyFailure::NotReady,
        };
        Some((question, failure))
    }

    /// Returns when the next question is late.
    pub(crate) fn next_late(&self) -> Option<Tick> {
        self.first_late().map(|(late, _)| late)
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

    const DONE: PolicyAnswer = Ok(Vec::new());

    impl Questions {
        fn ask(&mut self, asker: (Asker, Digest), term: Term, now: (Tick, Tick)) -> PolicyCallId {
            let question = self.prepare(asker, term, now);
            self.sent(question);
            question.id
        }
    }

    #[test]
    fn questions_are_late_in_their_order() {
        let mut questions = Questions::default();
        let mut ask = |asker, at| questions.ask((asker, Digest([1; 32])), Term(1), (at, at));
        let first = ask(Asker::Map(MapId(7)), Tick(0));
        let second = ask(Asker::Detector(Zxid(9)), Tick(5));
        assert!(questions.take_late(Tick(ANSWER_MS * 1000 - 1)).is_none());
        let late = questions.take_late(Tick(ANSWER_MS * 1000));
        assert_eq!(late.map(|(question, _)| question.id), Some(first));
        assert!(questions.answered(first, &DONE, Tick(0)).is_none());
        questions.overlay_dropped(Zxid(8));
        assert!(questions.answered(second, &DONE, Tick(0)).is_none());
    }

    #[test]
    fn a_policy_is_charged_only_for_its_own_time() {
        let (mut questions, second) = (Questions::default(), |at: u64| Tick(at * 1_000_000));
        let ask = |questions: &mut Questions, map, at| {
            let asker = (Asker::Map(MapId(map)), Digest([1; 32]));
            questions.ask(asker, Term(1), (second(at), second(at)))
        };
        let faults = |questions: &mut Questions, at| {
            let late = std::iter::from_fn(|| questions.take_late(second(at)));
            Vec::from_iter(late.map(|(_, failure)| failure != PolicyFailure::NotReady))
        };
        let [slow, endless, innocent, refused] =
            [1, 2, 3, 4].map(|map| ask(&mut questions, map, 0));
        assert!(questions.answered(slow, &DONE, second(9)).is_some());
        questions.answered(refused, &Err(PolicyFailure::NotReady), second(12));
        assert_eq!(questions.next_late(), Some(second(19)));
        assert_eq!(faults(&mut questions, 19), [true, false]);
        let again = [2, 4].map(|map| ask(&mut questions, map, 20));
        assert_eq!(faults(&mut questions, 30), [true, false]);

        let last = ask(&mut questions, 5, 31);
        for (id, at) in [endless, innocent, again[0], again[1]]
            .into_iter()
            .zip([35, 40, 45, 50])
        {
            assert!(questions.answered(id, &DONE, second(at)).is_none());
            assert_eq!(questions.next_late(), Some(second(at + 10)));
        }
        let last = questions.answered(last, &DONE, second(51)).unwrap();
        assert_eq!(last.began, second(50));
    }

    #[test]
    fn later_answers_do_not_keep_a_lost_question_open() {
        let mut questions = Questions::default();
        let mut ask = |at| {
            questions.ask(
                (Asker::Request(Ticket(7)), Digest([1; 32])),
                Term(1),
                (at, at),
            )
        };
        let (_, later) = (ask(Tick::ZERO), ask(Tick(9_000_000)));
        assert!(questions.answered(later, &DONE, Tick(9_100_000)).is_some());
        assert_eq!(questions.next_late(), Some(Tick(ANSWER_MS * 1000)));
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
