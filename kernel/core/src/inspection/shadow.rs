//! A candidate that runs beside the recipe of a mount, without effect, to compare the two. For
//! policies, see `policy_shadow`.
//!
//! The leader makes the real call first. It then sets the effects aside, makes the call with the
//! candidate, and undoes that. A recipe can only see its transaction, and the candidate gets the real
//! call's answers about the budget. So a candidate that does the same as the recipe has the same result
//! and the same effects.

use std::collections::BTreeSet;

use folkmoot_proto::access::{ClusterPart, Target};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::detector::group_of_node;
use folkmoot_proto::limits::SHADOW_MS_MAX;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{Digest, MountId, RequestId, SessionId, Tick, Ticket, Zxid};
use serde_json::{Value, json};

use super::done::{Done, Likeness};
use super::inspector::Inspector;
use super::migration::{Migrations, Upgrade};
use super::policy_shadow::{Compared, PolicyShadow};
use crate::detection::Detection;
use crate::partitions::Maps;
use crate::plugin::{Call, CallCost, Discard, GuestCall, MigrationTime, PluginRuntime, RECIPE};
use crate::policy::{PolicyAnswer, PolicyCallId};
use crate::state::{Mount, NodeLayout, View};
use crate::transaction::components::world_of_policy;
use crate::transaction::policies::Memo;
use crate::transaction::tree::{check_count, parse};
use crate::transaction::{KERNEL_MOUNT, TransactionBuilder};
use crate::turn::Turn;

/// Time after the end in which the leader must report, in milliseconds.
const REPORT_MS: u64 = 2_000;
/// Share of time that all candidates can use together, in percent. Calls beyond it are not compared.
const SHARE_PERCENT: u64 = 10;
/// Maximum size of the reported differences. Further ones are only counted.
const DIFFERENCES_BYTES_MAX: usize = 256 * 1024;

/// The comparisons in progress, at most one of each team. They are only in the leader's memory, and
/// end with its term.
#[derive(Debug, Default)]
pub(crate) struct Shadow(Vec<Comparison>);

#[derive(Debug)]
struct Comparison {
    /// The request that waits for the report.
    ticket: Ticket,
    /// The session of that request.
    session: SessionId,
    team: Inspector,
    subject: Subject,
    candidate: Digest,
    began: Tick,
    ends: Tick,
    calls: u64,
    compared: u64,
    /// The cost of the compared calls, by the recipe and by the candidate.
    costs: [CallCost; 2],
    different: u64,
    differences: Vec<Value>,
    differences_bytes: usize,
    /// The kinds of a recipe's differences in the report.
    kinds: BTreeSet<String>,
    migrations: Migrations,
    /// The layouts of the last active component and of the candidate. Their descriptions are too
    /// long to parse for each call.
    layouts: Option<(Digest, [NodeLayout; 2])>,
}

/// The active plugin that a candidate is compared with.
#[derive(Debug)]
enum Subject {
    /// The recipe of a mount.
    Mount(MountId),
    /// The policy of a group.
    Policy(Box<PolicyShadow>),
}

impl Shadow {
    /// Begins to run an installed recipe beside that of a mount, or a policy beside that of a group.
    /// The request waits for the report.
    pub(crate) fn begin(
        &mut self,
        now: Tick,
        builder: &mut TransactionBuilder,
        (session, request): (SessionId, RequestId),
        name: &str,
        (candidate, millis): (Digest, u32),
    ) -> Result<Outcome, Refusal> {
        let team = Inspector::new(builder.view(), session, target_of(name));
        let subject = subject_of(builder.view(), name, candidate)?;
        check_count(
            "milliseconds of a shadow",
            millis as usize,
            SHADOW_MS_MAX as usize,
        )?;
        let shadows = 1 + self.0.iter().filter(|other| other.team == team).count();
        check_count(&format!("shadows of {}", team.name()), shadows, 1)?;
        let deadline = builder.clock().plus_millis(u64::from(millis) + REPORT_MS);
        let memo = Memo::Shadow.to_compact();
        builder.begin_wait(session, request, KERNEL_MOUNT, Some(deadline), memo)?;
        let ticket = Ticket(builder.stamp().zxid.0);
        let mut comparison = Comparison {
            ticket,
            session,
            team,
            subject,
            candidate,
            began: now,
            ends: now.plus_millis(millis.into()),
            calls: 0,
            compared: 0,
            costs: [CallCost::default(); 2],
            different: 0,
            differences: Vec::new(),
            differences_bytes: 0,
            kinds: BTreeSet::new(),
            migrations: Migrations::default(),
            layouts: None,
        };
        // The report names the state versions even if no call arrives.
        if let Subject::Mount(mount) = comparison.subject
            && let Some(mount) = builder.view().mount(mount)
        {
            let [from, to] = comparison.layouts(builder.view(), mount.digest);
            comparison.migrations.expect(from, to);
        }
        self.0.push(comparison);
        Ok(Outcome::Waiting(ticket))
    }

    /// Returns the waits for the reports.
    pub(crate) fn tickets(&self) -> impl Iterator<Item = Ticket> {
        self.0.iter().map(|comparison| comparison.ticket)
    }

    /// Returns when the next report is due.
    pub(crate) fn timeout(&self) -> Option<Tick> {
        self.0.iter().map(|comparison| comparison.ends).min()
    }

    /// Drops the comparisons whose requests were executed after `base`, with the overlay.
    pub(crate) fn overlay_dropped(&mut self, base: Zxid) {
        self.0.retain(|comparison| comparison.ticket.0 <= base.0);
    }

    /// Returns whether a candidate runs beside the recipe of this mount.
    pub(crate) fn is_beside(&self, mount: MountId) -> bool {
        self.0.iter().any(|comparison| comparison.is_beside(mount))
    }

    /// Makes a call with each candidate of the mount that has time left, and undoes its effects.
    pub(crate) fn call_candidates(
        &mut self,
        now: Tick,
        mut builder: TransactionBuilder,
        call: &Call<'_>,
        active: &Done,
        time: &mut MigrationTime,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Vec<(Ticket, Done)>) {
        let (sharers, mut candidates) = (self.0.len() as u64, Vec::new());
        let comparisons = self.0.iter_mut();
        for comparison in comparisons.filter(|comparison| comparison.is_beside(call.mount.id)) {
            comparison.calls += 1;
            if !comparison.has_time(now, sharers) || !plugins.is_ready(comparison.candidate) {
                continue;
            }
            let [from, to] = comparison.layouts(builder.view(), call.mount.digest);
            let path = call.mount.path.as_str();
            if from.state_version != to.state_version
                && !time.admits_shadow(builder.view(), path, now)
            {
                continue;
            }
            let beside = |digest| Mount {
                digest,
                // A trial has instances of its own, even of the active component (rule R14).
                version: Zxid(comparison.ticket.0),
                ..call.mount.clone()
            };
            let upgrade = Upgrade {
                from,
                to,
                active: Some(beside(call.mount.digest)),
                operator: comparison.session,
            };
            let mount = &beside(comparison.candidate);
            let call = Call {
                mount,
                ..call.clone()
            };
            let done;
            (builder, done) =
                comparison
                    .migrations
                    .trial(builder, &upgrade, call, &active.budget, plugins);
            if let Some(cost) = comparison.migrations.unpaid.take() {
                time.charge(builder.view(), path, now, cost);
                time.rest_after(now, cost);
            }
            candidates.extend(done.map(|done| (comparison.ticket, done)));
        }
        (builder, candidates)
    }

    /// Compares what the candidates did with what the recipe did.
    pub(crate) fn compare(
        &mut self,
        call: &GuestCall,
        active: &Done,
        candidates: &[(Ticket, Done)],
    ) {
        for (ticket, candidate) in candidates {
            if let Some(comparison) = self.0.iter_mut().find(|one| one.ticket == *ticket) {
                let difference = match active.compare(candidate, call) {
                    Likeness::Same => None,
                    Likeness::LayoutOnly => {
                        comparison.migrations.layout_only += 1;
                        None
                    }
                    Likeness::Different(difference) => Some(difference),
                };
                comparison.add(Compared {
                    costs: [active.cost, candidate.cost],
                    is_different: difference.is_some(),
                    difference,
                });
            }
        }
    }

    /// Handles the answer of one of the policies that are compared under this ticket.
    pub(crate) fn answered(
        &mut self,
        (ticket, id): (Ticket, PolicyCallId),
        answer: PolicyAnswer,
        nanos: u64,
    ) {
        if let Some(comparison) = self.0.iter_mut().find(|one| one.ticket == ticket)
            && let Subject::Policy(policies) = &mut comparison.subject
        {
            policies.answered(id, answer, nanos);
        }
    }

    /// Advances the comparisons of policies. Reports any comparison when its time is over, or drops
    /// it when nobody waits for it any more.
    pub(crate) fn run(
        &mut self,
        turn: &mut impl Turn,
        (maps, detection): (&mut Maps, &mut Detection),
        plugins: &mut dyn PluginRuntime,
    ) {
        (self.0).retain_mut(|comparison| comparison.run(turn, (maps, detection), plugins));
    }
}

/// Returns the thing whose plugin is compared.
fn target_of(name: &str) -> Target<'_> {
    match group_of_node(name) {
        "" => Target::Cluster(ClusterPart::Detector),
        path if path.starts_with('/') => Target::Path(path),
        group => Target::Group(group),
    }
}

/// Returns what a candidate is to be compared with: `name` is the path of a mount for a recipe, and the
/// name of a group for a policy.
fn subject_of(view: &impl View, name: &str, candidate: Digest) -> Result<Subject, Refusal> {
    let world = match world_of_policy(view, candidate) {
        Ok(world) => Some(world),
        Err(Refusal::WrongWorld { .. }) => None,
        Err(refusal) => return Err(refusal),
    };
    let refused = |reason| Err(Refusal::ComponentRefused { reason });
    match (name.starts_with('/'), world) {
        (true, None) => match view.mount_at(parse(name)?.as_str()) {
            Some(mount) => Ok(Subject::Mount(mount.id)),
            None => Err(Refusal::UnknownMount {
                mount: name.to_owned(),
            }),
        },
        (false, Some(world)) => {
            let policies = PolicyShadow::new(view, name, world)?;
            Ok(Subject::Policy(Box::new(policies)))
        }
        (true, Some(world)) => refused(format!(
            "it is a {}: give the name of a group instead of a path",
            world.name()
        )),
        (false, None) => refused(format!(
            "it is a {RECIPE}: give the path of a mount, which begins with /"
        )),
    }
}

impl Comparison {
    /// Returns whether it continues.
    fn run(
        &mut self,
        turn: &mut impl Turn,
        (maps, detection): (&mut Maps, &mut Detection),
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        let candidate = (self.ticket, self.candidate);
        if let Subject::Policy(policies) = &mut self.subject
            && turn.may_execute()
            && let Some(compared) = policies.run(turn, (maps, detection), candidate)
        {
            self.calls += 1;
            self.add(compared);
        }
        let wait = turn.view().wait(self.ticket).cloned();
        let is_due = self.ends <= turn.tick() && turn.may_execute();
        if wait.is_some() && !is_due {
            return true;
        }
        match self.subject {
            // Frees the instance of the candidate.
            Subject::Mount(mount) => plugins.discard(Discard::Mount(mount)),
            Subject::Policy(_) => drop(detection.take_question(Zxid(self.ticket.0))),
        }
        if let Some(wait) = wait {
            let report = self.report(turn.tick()).to_string().into_bytes();
            turn.transact(|builder| builder.complete(&wait, Ok(Outcome::Invoked(report))));
        }
        false
    }

    fn is_beside(&self, mount: MountId) -> bool {
        matches!(self.subject, Subject::Mount(subject) if subject == mount)
    }

    fn layouts(&mut self, view: &impl View, active: Digest) -> [NodeLayout; 2] {
        self.layouts.take_if(|(known, _)| *known != active);
        let digests = [active, self.candidate];
        let read = || {
            (
                active,
                digests.map(|digest| NodeLayout::installed(view, digest)),
            )
        };
        self.layouts.get_or_insert_with(read).1
    }

    fn has_time(&self, now: Tick, sharers: u64) -> bool {
        let [_, spent] = self.costs;
        let micros = now.0.saturating_sub(self.began.0);
        spent.nanos + self.migrations.nanos <= micros.saturating_mul(10 * SHARE_PERCENT) / sharers
    }

    fn add(&mut self, compared: Compared) {
        self.compared += 1;
        self.different += u64::from(compared.is_different);
        for (total, cost) in self.costs.iter_mut().zip(compared.costs) {
            total.nanos += cost.nanos;
            total.fuel += cost.fuel;
        }
        let Some(difference) = compared.difference else {
            return;
        };
        let kind = difference.get("kind").map(Value::to_string);
        // Frequent differences leave half of the room to rare ones.
        let bytes_max = match kind.as_ref().is_some_and(|kind| self.kinds.contains(kind)) {
            true => DIFFERENCES_BYTES_MAX / 2,
            false => DIFFERENCES_BYTES_MAX,
        };
        let bytes = difference.to_string().len();
        if self.differences_bytes + bytes <= bytes_max {
            self.differences_bytes += bytes;
            self.differences.push(difference);
            self.kinds.extend(kind);
        }
    }

    fn report(&self, now: Tick) -> Value {
        let cost = |cost: CallCost| json!({ "nanos": cost.nanos, "fuel": cost.fuel });
        let [active, candidate] = self.costs;
        let kind = match &self.subject {
            Subject::Mount(_) => RECIPE,
            Subject::Policy(policies) => policies.world().name(),
        };
        json!({
            "kind": kind,
            "millis": now.millis_since(self.began),
            "calls": self.calls,
            "compared": self.compared,
            "different": self.different,
            "active": cost(active),
            "candidate": cost(candidate),
            "differences": self.differences,
            "migration": self.migrations.report(),
        })
    }
}
