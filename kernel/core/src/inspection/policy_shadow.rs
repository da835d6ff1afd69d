//! A candidate that runs beside the policy of a group, without effect, to compare the two.
//!
//! Policies are pure. So the leader can ask the active one again, with its live input, and then the
//! candidate. Both answer on a thread for which neither plans nor verdicts wait.

use std::collections::VecDeque;

use folkmoot_proto::detector::group_of_node;
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, Tick, Ticket, Zxid};
use serde_json::Value;

use crate::detection::{Detection, Differences};
use crate::partitions::{Maps, PlanQuestion};
use crate::plugin::CallCost;
use crate::policy::client::Asker;
use crate::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld, Table};
use crate::state::View;
use crate::transaction::policies::waiting_team;
use crate::turn::Turn;

/// Pause after a comparison, as a multiple of its duration: the comparisons use a tenth of the time.
const PAUSE_FACTOR: u64 = 9;
/// Number of partitions for each millisecond of the minimum pause. The leader copies the map for
/// each comparison, which takes up to 2 µs for a partition.
const PARTITIONS_PER_MS: usize = 50;
/// Minimum pause after an answer that a policy is not ready, in milliseconds.
const NOT_READY_MS: u64 = 250;

/// The comparison of two policies.
#[derive(Debug)]
pub(super) struct PolicyShadow {
    world: PolicyWorld,
    /// The group; empty for the default failure detector.
    group: String,
    /// The reason for a comparison that does not wait for the next plan. A quiet map has at least the
    /// first one.
    trigger: Option<&'static str>,
    question: Option<Question>,
    /// No question begins before this time.
    pause_until: Tick,
    /// The sessions on which the detectors differed in the last question.
    known: Differences,
    /// The last described difference, which is not described again.
    last: Option<Value>,
}

/// A question that both policies get.
#[derive(Debug)]
struct Question {
    began: Tick,
    /// The question to a rebalancer.
    plan: Option<Box<PlanQuestion>>,
    tables: Vec<Table>,
    /// The policies that are still to be asked: the active one first, unless it is the kernel.
    to_ask: VecDeque<PolicyConfig>,
    asked: Option<PolicyCallId>,
    /// The answers, with the time that each took, in nanoseconds.
    answers: Vec<(PolicyAnswer, u64)>,
}

/// The result of a comparison.
pub(super) struct Compared {
    pub(super) costs: [CallCost; 2],
    pub(super) is_different: bool,
    pub(super) difference: Option<Value>,
}

impl PolicyShadow {
    /// Begins to compare a candidate with the policy of the same world that serves a group.
    pub(super) fn new(view: &impl View, group: &str, world: PolicyWorld) -> Result<Self, Refusal> {
        if world == PolicyWorld::Rebalancer && view.map_of(group).is_none() {
            let group = group.to_owned();
            return Err(Refusal::UnknownMap { group });
        }
        Ok(Self {
            world,
            group: group_of_node(group).to_owned(),
            trigger: Some("request"),
            question: None,
            pause_until: Tick::ZERO,
            known: Differences::new(),
            last: None,
        })
    }

    pub(super) fn world(&self) -> PolicyWorld {
        self.world
    }

    /// Asks the next policy if that is due. Returns the result once both have answered.
    pub(super) fn run(
        &mut self,
        turn: &mut impl Turn,
        (maps, detection): (&mut Maps, &mut Detection),
        (ticket, candidate): (Ticket, Digest),
    ) -> Option<Compared> {
        if self.question.is_none() && turn.tick() >= self.pause_until {
            self.question = self.begin(turn, (maps, detection), (ticket, candidate));
        }
        let mut question = self.question.take_if(|question| question.asked.is_none())?;
        let delays_others = self.world == PolicyWorld::FailureDetector
            && detection.would_delay_others(turn.view(), &self.group);
        if question.ask_next(turn, ticket, self.world, delays_others) {
            self.question = Some(question);
            return None;
        }
        self.compare(question, turn.tick(), detection)
    }

    pub(super) fn answered(&mut self, id: PolicyCallId, answer: PolicyAnswer, nanos: u64) {
        if let Some(question) = &mut self.question
            && question.asked == Some(id)
        {
            question.asked = None;
            question.answers.push((answer, nanos));
        }
    }

    /// Begins the next question, if the active policy has been asked since the last one.
    fn begin(
        &mut self,
        turn: &mut impl Turn,
        (maps, detection): (&mut Maps, &mut Detection),
        (ticket, candidate): (Ticket, Digest),
    ) -> Option<Question> {
        let mut hides_configuration = false;
        let (plan, tables, active) = match self.world {
            PolicyWorld::Rebalancer => {
                // An earlier plan is no reason for the first comparison.
                let last = maps.take_trigger(&self.group, turn.view());
                let trigger = self.trigger.take().or(last)?;
                let (plan, tables) = maps.question(turn, &self.group, trigger)?;
                let active = plan.active().cloned();
                (Some(Box::new(plan)), tables, active)
            }
            PolicyWorld::FailureDetector => {
                let Some(question) = detection.take_question(Zxid(ticket.0)) else {
                    detection.observe(&self.group, Zxid(ticket.0));
                    return None;
                };
                hides_configuration = question.is_excerpt;
                (None, question.tables, question.active)
            }
        };
        let shown = active.as_ref().filter(|_| !hides_configuration);
        let configuration = shown.map(|policy| policy.configuration.clone());
        let candidate = PolicyConfig {
            digest: candidate,
            configuration: configuration.unwrap_or_default(),
        };
        Some(Question {
            began: turn.tick(),
            plan,
            tables,
            to_ask: active.into_iter().chain([candidate]).collect(),
            asked: None,
            answers: Vec::new(),
        })
    }

    /// Compares the answers to a question.
    fn compare(
        &mut self,
        question: Question,
        now: Tick,
        detection: &Detection,
    ) -> Option<Compared> {
        let partitions = question.plan.as_ref().map_or(0, |plan| plan.len());
        let took = now.0.saturating_sub(question.began.0);
        let copied_ms = u64::try_from(partitions / PARTITIONS_PER_MS).unwrap_or(u64::MAX);
        let pause = Tick(now.0.saturating_add(took.saturating_mul(PAUSE_FACTOR)));
        self.pause_until = pause.max(now.plus_millis(copied_ms));
        let is_ready = |(answer, _): &(PolicyAnswer, u64)| *answer != Err(PolicyFailure::NotReady);
        if !question.answers.iter().all(is_ready) {
            self.trigger = Some("request");
            self.pause_until = self.pause_until.max(now.plus_millis(NOT_READY_MS));
            return None;
        }
        let mut answers = question.answers;
        let (candidate, candidate_nanos) = answers.pop()?;
        let (active, active_nanos) = answers.pop().unzip();
        let (is_different, difference) = match question.plan {
            Some(plan) => {
                let difference = plan.compare(active, candidate);
                (difference.is_some(), difference)
            }
            None => {
                let answers = (active, candidate);
                detection.compare(&self.group, &question.tables, answers, &mut self.known)
            }
        };
        let difference = difference.filter(|new| self.last.as_ref() != Some(new));
        if difference.is_some() {
            self.last.clone_from(&difference);
        }
        let cost = |nanos| CallCost {
            nanos,
            ..CallCost::default()
        };
        Some(Compared {
            costs: [
                cost(active_nanos.unwrap_or_default()),
                cost(candidate_nanos),
            ],
            is_different,
            difference,
        })
    }
}

impl Question {
    /// Asks the next policy. Returns false if there is none.
    fn ask_next(
        &mut self,
        turn: &mut impl Turn,
        ticket: Ticket,
        world: PolicyWorld,
        delays_others: bool,
    ) -> bool {
        let Some(policy) = self.to_ask.pop_front() else {
            return false;
        };
        let call = PolicyCall {
            world,
            digest: policy.digest,
            configuration: policy.configuration.into_bytes(),
            tables: Some(self.tables.clone()),
            for_operator: true,
            // Only the candidate, which comes last: the active detector can be the default one.
            delays_others: delays_others && self.to_ask.is_empty(),
            team: waiting_team(turn.view(), ticket),
        };
        self.asked = Some(turn.ask(Asker::Shadow(ticket), call));
        true
    }
}
