//! The order in which teams use the threads of policies (rule R55).
//!
//! Under an access document, a thread gets one question at a time. The next one is of the team that
//! has recently used the least time. A quick policy thus waits for one call of a slow one, however
//! many maps, detectors or requests that one has.

use std::collections::BTreeMap;

use folkmoot_proto::access::Team;
use folkmoot_proto::{Tick, Zxid};

use super::client::{Asker, Question, Questions};
use super::{PolicyCall, VERDICT_MS};
use crate::fairness::FairQueue;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// For each thread, the time after which a team's use counts half, in microseconds: a few of its longest
/// calls. With a longer memory, a busy team would wait until a newcomer has caught up.
const MEMORY_MICROS: [u64; 3] = [1_000_000, 5_000_000, 5_000_000];

/// The questions that wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct PolicyScheduler([Thread; 3]);

#[derive(Debug, Default)]
struct Thread {
    /// Each asker has at most one.
    waiting: FairQueue<Option<Team>, (Question, Box<PolicyCall>)>,
    /// The team of the last question, and its beginning, until it is charged.
    running: Option<(Option<Team>, Tick)>,
    /// The recent use in microseconds, as of `charged_at`. Administrators count as one team.
    used: BTreeMap<Option<Team>, u64>,
    charged_at: Tick,
}

impl PolicyScheduler {
    /// Adds a question, in place of an earlier one of its asker.
    pub(crate) fn push(&mut self, question: Question, call: Box<PolicyCall>) {
        let Some(thread) = self.0.get_mut(usize::from(question.asker.lane())) else {
            unreachable!("each asker has a thread");
        };
        (thread.waiting).retain(|_, (other, _)| other.asker != question.asker);
        let is_fair = !mutation::is_on(Mutation::PoliciesInOrder);
        let team = call.team.clone().filter(|_| is_fair);
        thread.waiting.push(team, (question, call));
    }

    /// Returns the next question for a thread that is free. The caller must send it.
    pub(crate) fn take(
        &mut self,
        view: &impl View,
        sent: &Questions,
        now: Tick,
    ) -> Option<(Question, Box<PolicyCall>)> {
        let mut threads = (0..).zip(&mut self.0).zip(MEMORY_MICROS);
        threads.find_map(|((lane, thread), memory)| {
            let is_unused = thread.waiting.is_empty() && thread.running.is_none();
            if is_unused || sent.first_of(lane).is_some() {
                return None;
            }
            thread.charge(now, memory);
            (thread.waiting).retain(|_, (question, _)| is_wanted(view, question, now));
            thread.begin_next(now)
        })
    }

    pub(crate) fn askers(&self) -> impl Iterator<Item = Asker> {
        let waiting = self.0.iter().flat_map(|thread| thread.waiting.items());
        waiting.map(|(question, _)| question.asker)
    }

    /// See [`Questions::overlay_dropped`].
    pub(crate) fn overlay_dropped(&mut self, base: Zxid) {
        for thread in &mut self.0 {
            (thread.waiting).retain(|_, (question, _)| question.asker.created() <= base);
        }
    }
}

impl Thread {
    /// Lets the former use fade, and adds that of the question that has ended.
    fn charge(&mut self, now: Tick, memory: u64) {
        let elapsed = now.0.saturating_sub(self.charged_at.0);
        self.charged_at = now;
        self.used.retain(|_, used| {
            *used = used.saturating_mul(memory) / memory.saturating_add(elapsed);
            *used > 0
        });
        if let Some((team, began)) = self.running.take() {
            *self.used.entry(team).or_default() += now.0.saturating_sub(began.0);
        }
    }

    fn begin_next(&mut self, now: Tick) -> Option<(Question, Box<PolicyCall>)> {
        let used = |team: &Option<Team>| self.used.get(team).copied();
        let least = self.waiting.keys().map(used).min()?;
        let (mut question, call) = self.waiting.pop_where(|team| used(team) == least)?;
        question.began = now;
        self.running = Some((call.team.clone(), now));
        Some((question, call))
    }
}

/// Returns whether the answer to a question could still be used.
fn is_wanted(view: &impl View, question: &Question, now: Tick) -> bool {
    match question.asker {
        Asker::Detector(_) => now.millis_since(question.at) <= VERDICT_MS,
        Asker::Map(map) => view.map(map).is_some(),
        Asker::Request(ticket) | Asker::Shadow(ticket) => view.wait(ticket).is_some(),
    }
}
