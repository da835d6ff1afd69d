//! Requests that wait for a policy: for a preview of its plan, or for a check of its configuration.
//!
//! The wait stores the question, so that a new leader can ask again. The policy's answer is only
//! reported; nothing is changed. A comparison cannot be continued, so that a new leader ends the
//! request for it.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::{Right, Team};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Tick, Ticket};

use super::Job;
use crate::access::rights_of;
use crate::detection::team_on;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::partitions::{Maps, Preview, check_map};
use crate::plugin::PluginRuntime;
use crate::policy::client::{Asker, timeout};
use crate::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld};
use crate::state::View;
use crate::transaction::components::world_of_policy;
use crate::transaction::policies::{Memo, memo_of, waiting_team};
use crate::transaction::{KERNEL_MOUNT, detectors};
use crate::turn::{Turn, Work};

/// Time for which a policy that is not compiled yet is asked again, in milliseconds.
const COMPILE_MS: u64 = 10_000;
/// Delay before it is asked again, in milliseconds.
const NOT_READY_MS: u64 = 250;
/// Maximum number of questions in progress, for each team. Their thread has room for twice as many, so that some
/// remains for a comparison of policies.
const IN_PROGRESS_MAX: usize = 4;

/// The requests that wait for policies. A new leader collects them again from the state.
#[derive(Debug)]
pub(in crate::execution::leader) struct PolicyRequests {
    /// Whether the waits that began under a former leader are still to be added.
    is_new: bool,
    /// New waits, which may be for a policy.
    arrived: BTreeSet<Ticket>,
    /// Waits that have not been started, by team.
    queues: BTreeMap<Option<Team>, BTreeSet<Ticket>>,
    /// The teams of the waits in progress, and of those that have ended before their answers.
    started: BTreeMap<Ticket, Option<Team>>,
    /// Waits that have been started.
    in_progress: BTreeMap<Ticket, Waiting>,
}

/// A wait that has been started.
#[derive(Debug)]
struct Waiting {
    since: Tick,
    step: Step,
}

#[derive(Debug)]
enum Step {
    /// Ask the policy at this time.
    AskAt(Tick),
    /// The policy has been asked.
    Asked(PolicyCallId, About),
    Answered(About, PolicyAnswer),
}

/// The subject of a question.
#[derive(Debug)]
enum About {
    Preview(Box<Preview>),
    Configuration,
}

impl Default for PolicyRequests {
    fn default() -> Self {
        Self {
            is_new: true,
            arrived: BTreeSet::new(),
            queues: BTreeMap::new(),
            started: BTreeMap::new(),
            in_progress: BTreeMap::new(),
        }
    }
}

impl Job for PolicyRequests {
    const WORK: Option<Work> = Some(Work::PolicyRequests);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let (turn, jobs) = (
            &mut LeaderTurn::new(cx, &mut leader.executor),
            &mut leader.jobs,
        );
        jobs.policy_requests
            .advance_all(turn, &jobs.maps, jobs.shadow.tickets());
    }

    fn due(&self, _: &Leader, _: &Context) -> Option<Tick> {
        let due = |waiting: &Waiting| match waiting.step {
            Step::AskAt(at) => Some(at),
            Step::Asked(..) | Step::Answered(..) => None,
        };
        self.in_progress.values().filter_map(due).min()
    }

    fn restart(&mut self, cx: &Context, work: &Work) {
        if let Work::Wait { .. } | Work::PolicyRequests = work {
            self.reset(cx.overlay());
        }
    }
}

impl PolicyRequests {
    /// Adds a wait, which may be for a policy or for something else.
    pub(in crate::execution::leader) fn began(&mut self, ticket: Ticket) {
        self.arrived.insert(ticket);
    }

    /// Handles the answer to a question.
    pub(in crate::execution::leader) fn answered(
        &mut self,
        ticket: Ticket,
        id: PolicyCallId,
        answer: PolicyAnswer,
    ) {
        if let Some(waiting) = self.in_progress.get_mut(&ticket)
            && matches!(waiting.step, Step::Asked(asked, _) if asked == id)
            && let Step::Asked(_, about) =
                core::mem::replace(&mut waiting.step, Step::AskAt(Tick::ZERO))
        {
            waiting.step = Step::Answered(about, answer);
        }
    }

    /// Starts waiting requests, and completes those whose answers have arrived.
    /// `shadows` are the waits for the comparisons in progress.
    fn advance_all(
        &mut self,
        turn: &mut impl Turn,
        maps: &Maps,
        shadows: impl Iterator<Item = Ticket>,
    ) {
        if !turn.may_execute() {
            return;
        }
        if core::mem::take(&mut self.is_new) {
            self.arrived
                .extend(turn.view().waits_of_mount(KERNEL_MOUNT));
        }
        for ticket in shadows {
            self.arrived.remove(&ticket);
        }
        for (ticket, waiting) in core::mem::take(&mut self.in_progress) {
            self.advance(turn, maps, ticket, waiting);
        }
        for ticket in core::mem::take(&mut self.arrived) {
            if memo_of(turn.view(), ticket).is_some() {
                let team = waiting_team(turn.view(), ticket);
                self.queues.entry(team).or_default().insert(ticket);
            }
        }
        self.started.retain(|ticket, _| {
            self.in_progress.contains_key(ticket)
                || turn.askers().any(|asker| asker == Asker::Request(*ticket))
        });
        let mut queues = core::mem::take(&mut self.queues);
        queues.retain(|team, queue| {
            while self.occupied(turn, team.as_ref()) < IN_PROGRESS_MAX
                && let Some(ticket) = queue.pop_first()
            {
                let waiting = Waiting {
                    since: turn.tick(),
                    step: Step::AskAt(turn.tick()),
                };
                self.advance(turn, maps, ticket, waiting);
                if self.in_progress.contains_key(&ticket) {
                    self.started.insert(ticket, team.clone());
                }
            }
            !queue.is_empty()
        });
        self.queues = queues;
    }

    /// Returns the number of a team's questions. Those from before a restart of this part have no team.
    fn occupied(&self, turn: &impl Turn, team: Option<&Team>) -> usize {
        let team_of = |ticket| self.started.get(&ticket).and_then(Option::as_ref);
        let is_own = |asker: &Asker| matches!(*asker, Asker::Request(it) if team_of(it) == team);
        let started = self.started.values().filter(|it| it.as_ref() == team);
        started.count().max(turn.askers().filter(is_own).count())
    }

    /// Advances a wait by one step, unless it has ended.
    fn advance(&mut self, turn: &mut impl Turn, maps: &Maps, ticket: Ticket, waiting: Waiting) {
        let Waiting { since, step } = waiting;
        let memo = memo_of(turn.view(), ticket);
        let Some(memo) = memo.filter(|memo| !matches!(memo, Memo::Install { .. })) else {
            return;
        };
        if !turn.attempt(Work::Wait { ticket }) {
            return;
        }
        let now = turn.tick();
        let step = match step {
            _ if !turn.may_execute() => step,
            Step::Asked(..) => step,
            Step::AskAt(at) if now < at => step,
            Step::AskAt(_) => match ask(turn, maps, ticket, memo) {
                Ok(asked) => asked,
                Err(refusal) => return complete(turn, ticket, Err(refusal)),
            },
            Step::Answered(_, Err(PolicyFailure::NotReady))
                if now < since.plus_millis(COMPILE_MS) =>
            {
                Step::AskAt(now.plus_millis(NOT_READY_MS))
            }
            Step::Answered(about, answer) => {
                let answer = answer.map_err(|failure| match failure {
                    PolicyFailure::NotReady => timeout("the policy is not compiled yet: try again"),
                    failure => failure,
                });
                let reply = match about {
                    About::Preview(preview) => Ok(Outcome::Planned(preview.describe(turn, answer))),
                    About::Configuration => configuration_reply(answer),
                };
                return complete(turn, ticket, reply);
            }
        };
        self.in_progress.insert(ticket, Waiting { since, step });
    }
}

fn complete(turn: &mut impl Turn, ticket: Ticket, reply: Reply) {
    turn.transact(|builder| {
        let Some(wait) = builder.view().wait(ticket).cloned() else {
            return Ok(());
        };
        builder.complete(&wait, reply)
    });
}

/// Sends a question to its policy.
fn ask(turn: &mut impl Turn, maps: &Maps, ticket: Ticket, memo: Memo) -> Result<Step, Refusal> {
    let (about, choice, tables) = match memo {
        Memo::Preview { group, choice } => {
            // An earlier leader can have accepted the request.
            check_map(turn.view(), &group)?;
            let Some((preview, tables)) = maps.preview(turn, &group, "request") else {
                return Err(Refusal::UnknownMap { group });
            };
            (About::Preview(Box::new(preview)), choice, Some(tables))
        }
        Memo::Try { choice } => (About::Configuration, choice, None),
        Memo::Shadow | Memo::Install { .. } => return Err(Refusal::DeadlineExceeded),
    };
    let world = world_of_policy(turn.view(), choice.digest)?;
    let call = PolicyCall {
        world,
        digest: choice.digest,
        configuration: choice.configuration.into_bytes(),
        tables,
        for_operator: true,
        // A check must not accept a configuration for which the detector would have no time in use.
        delays_others: world == PolicyWorld::FailureDetector
            && others_have_detectors(turn.view(), ticket),
        team: waiting_team(turn.view(), ticket),
    };
    Ok(Step::Asked(turn.ask(Asker::Request(ticket), call), about))
}

/// Returns whether a team waits, and another one has a detector. A check names no group, so this holds
/// if the team cannot choose a detector that is in use, or if several teams have one.
fn others_have_detectors(view: &impl View, ticket: Ticket) -> bool {
    let (Some(wait), Some(_)) = (view.wait(ticket), waiting_team(view, ticket)) else {
        return false;
    };
    let rights = rights_of(view, wait.session);
    let groups = Vec::from_iter(detectors::chosen(view).into_iter().map(|(group, _)| group));
    let teams = BTreeSet::from_iter(groups.iter().map(|group| team_on(view, group)));
    let is_foreign = groups
        .iter()
        .any(|group| !rights.has(Right::Write, detectors::target(group)));
    is_foreign || teams.len() > 1
}

/// Converts a policy's answer about its configuration into a reply.
fn configuration_reply(answer: PolicyAnswer) -> Reply {
    Err(match answer {
        Ok(_) => return Ok(Outcome::PolicyAccepted),
        Err(PolicyFailure::Rejected { code, message }) => Refusal::Rejected {
            code,
            message,
            details: Vec::new(),
        },
        Err(PolicyFailure::Fault { kind, message }) => Refusal::PluginFault { kind, message },
        Err(failure @ PolicyFailure::NotReady) => Refusal::PluginFault {
            kind: "timeout".to_owned(),
            message: failure.to_string(),
        },
    })
}
