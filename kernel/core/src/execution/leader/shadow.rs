//! A candidate that runs beside the recipe of a mount, without effect, to compare the two. For
//! policies, see `policy_shadow`.
//!
//! The leader makes each call with the candidate first, undoes its effects, and then makes the real
//! call at the same place in the order of transactions. A recipe can only see its transaction, so a
//! candidate that does the same as the recipe has the same result and the same effects.

use folkmoot_proto::batch::Completion;
use folkmoot_proto::codec::Compact;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Digest, MountId, RequestId, SessionId, Tick, Ticket, Zxid};
use serde_json::{Value, json};

use super::Leader;
use super::policy_shadow::{Compared, PolicyShadow};
use crate::execution::context::Context;
use crate::plugin::{
    CallCost, CallResult, Discard, GuestCall, GuestOutcome, PluginRuntime, RECIPE,
};
use crate::state::{Mount, View};
use crate::transaction::components::world_of_policy;
use crate::transaction::policies::Memo;
use crate::transaction::tree::{check_count, parse};
use crate::transaction::{KERNEL_MOUNT, TransactionBuilder};
use crate::turn::Turn;

/// Maximum duration, in milliseconds.
const MILLIS_MAX: u32 = 600_000;
/// Time after the end in which the leader must report, in milliseconds.
const REPORT_MS: u64 = 2_000;
/// Share of time that the candidate can use, in percent. Calls beyond it are not compared.
const SHARE_PERCENT: u64 = 10;
/// Maximum size of the reported differences. Further ones are only counted.
const DIFFERENCES_BYTES_MAX: usize = 256 * 1024;
/// Maximum length of a payload that a report shows.
const PAYLOAD_BYTES_MAX: usize = 4096;

/// The comparison in progress. It is only in the leader's memory, and ends with its term.
#[derive(Debug)]
pub(super) struct Shadow {
    /// The request that waits for the report.
    pub(super) ticket: Ticket,
    pub(super) subject: Subject,
    pub(super) candidate: Digest,
    began: Tick,
    ends: Tick,
    pub(super) calls: u64,
    compared: u64,
    /// The cost of the compared calls, by the recipe and by the candidate.
    costs: [CallCost; 2],
    different: u64,
    differences: Vec<Value>,
    differences_bytes: usize,
}

/// The active plugin that a candidate is compared with.
#[derive(Debug)]
pub(super) enum Subject {
    /// The recipe of a mount.
    Mount(MountId),
    /// The policy of a group.
    Policy(Box<PolicyShadow>),
}

/// The result and the effects of a call.
#[derive(Debug)]
pub(super) struct Done {
    pub(super) result: CallResult,
    pub(super) effects: Vec<Effect>,
    pub(super) completions: Vec<Completion>,
    pub(super) cost: CallCost,
}

impl Leader {
    /// Begins to run an installed recipe beside that of a mount, or a policy beside that of a group.
    /// The request waits for the report.
    pub(super) fn begin_shadow(
        &mut self,
        now: Tick,
        draft: &mut TransactionBuilder,
        (session, request): (SessionId, RequestId),
        of: &str,
        (candidate, millis): (Digest, u32),
    ) -> Result<Outcome, Refusal> {
        let subject = subject_of(draft.view(), of, candidate)?;
        check_count(
            "milliseconds of a shadow",
            millis as usize,
            MILLIS_MAX as usize,
        )?;
        let shadows = 1 + usize::from(self.shadow.is_some());
        check_count("shadows of the cluster", shadows, 1)?;
        let deadline = draft.clock().plus_millis(u64::from(millis) + REPORT_MS);
        let memo = Memo::Shadow.to_compact();
        draft.begin_wait(session, request, KERNEL_MOUNT, Some(deadline), memo)?;
        let ticket = Ticket(draft.stamp().zxid.0);
        self.shadow = Some(Shadow {
            ticket,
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
        });
        Ok(Outcome::Waiting(ticket))
    }

    /// Makes a call with the candidate, if the mount has one that has time left, and undoes its
    /// effects.
    pub(super) fn call_candidate(
        &mut self,
        now: Tick,
        mut draft: TransactionBuilder,
        mount: &Mount,
        session: Option<SessionId>,
        call: &GuestCall,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Option<(GuestCall, Done)>) {
        let is_of = |of: &&mut Shadow| matches!(of.subject, Subject::Mount(of) if of == mount.id);
        let Some(shadow) = self.shadow.as_mut().filter(is_of) else {
            return (draft, None);
        };
        shadow.calls += 1;
        if !shadow.has_time(now) || !plugins.is_ready(shadow.candidate) {
            return (draft, None);
        }
        let candidate = Mount {
            digest: shadow.candidate,
            // The candidate has an instance of its own, even if it is the same component.
            version: Zxid(shadow.ticket.0),
            ..mount.clone()
        };
        let mark = draft.mark();
        let (mut draft, result, ..) =
            self.run_guest(draft, &candidate, session, call.clone(), plugins);
        let done = Done::of(&result, &draft, plugins.last_call());
        draft.roll_back(mark);
        (draft, Some((call.clone(), done)))
    }

    /// Compares what the candidate did with what the recipe did.
    pub(super) fn compare(
        &mut self,
        candidate: Option<(GuestCall, Done)>,
        active: impl FnOnce() -> Done,
    ) {
        if let Some((call, candidate)) = candidate
            && let Some(shadow) = &mut self.shadow
        {
            shadow.compare(&call, &active(), &candidate);
        }
    }

    /// Reports the comparison when its time is over, or drops it when nobody waits for it any more.
    pub(super) fn end_shadow(&mut self, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
        let Some(shadow) = &self.shadow else {
            return;
        };
        let wait = cx.overlay().wait(shadow.ticket).cloned();
        let is_due = shadow.ends <= cx.tick() && self.executor.may_execute(cx);
        if wait.is_some() && !is_due {
            return;
        }
        match shadow.subject {
            // Frees the instance of the candidate.
            Subject::Mount(mount) => plugins.discard(Discard::Mount(mount)),
            Subject::Policy(_) => drop(self.detection.take_question()),
        }
        let report = shadow.report(cx.tick()).to_string().into_bytes();
        self.shadow = None;
        if let Some(wait) = wait {
            self.turn(cx)
                .transact(|draft| draft.complete(&wait, Ok(Outcome::Invoked(report))));
        }
    }
}

/// Returns what a candidate is to be compared with: `of` is the path of a mount for a recipe, and the
/// name of a group for a policy.
fn subject_of(view: &impl View, of: &str, candidate: Digest) -> Result<Subject, Refusal> {
    let world = match world_of_policy(view, candidate) {
        Ok(world) => Some(world),
        Err(Refusal::WrongWorld { .. }) => None,
        Err(refusal) => return Err(refusal),
    };
    let refused = |reason| Err(Refusal::ComponentRefused { reason });
    match (of.starts_with('/'), world) {
        (true, None) => match view.mount_at(parse(of)?.as_str()) {
            Some(mount) => Ok(Subject::Mount(mount.id)),
            None => Err(Refusal::UnknownMount {
                mount: of.to_owned(),
            }),
        },
        (false, Some(world)) => {
            let policies = PolicyShadow::new(view, of, world)?;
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

impl Shadow {
    /// Returns whether the request was executed after `base`.
    pub(super) fn is_after(&self, base: Zxid) -> bool {
        self.ticket.0 > base.0
    }

    pub(super) fn ends(&self) -> Tick {
        self.ends
    }

    fn has_time(&self, now: Tick) -> bool {
        let [_, spent] = self.costs;
        let micros = now.0.saturating_sub(self.began.0);
        spent.nanos <= micros.saturating_mul(10 * SHARE_PERCENT)
    }

    fn compare(&mut self, call: &GuestCall, active: &Done, candidate: &Done) {
        self.add_costs([active.cost, candidate.cost]);
        let Some(difference) = active.difference(candidate, call) else {
            return;
        };
        self.different += 1;
        self.add_difference(difference);
    }

    /// Adds the comparison of two policies.
    pub(super) fn add(&mut self, compared: Compared) {
        self.add_costs(compared.costs);
        self.different += u64::from(compared.is_different);
        if let Some(difference) = compared.difference {
            self.add_difference(difference);
        }
    }

    fn add_costs(&mut self, costs: [CallCost; 2]) {
        self.compared += 1;
        for (total, cost) in self.costs.iter_mut().zip(costs) {
            total.nanos += cost.nanos;
            total.fuel += cost.fuel;
        }
    }

    fn add_difference(&mut self, difference: Value) {
        let bytes = difference.to_string().len();
        if self.differences_bytes + bytes <= DIFFERENCES_BYTES_MAX {
            self.differences_bytes += bytes;
            self.differences.push(difference);
        }
    }

    fn report(&self, now: Tick) -> Value {
        let cost = |cost: CallCost| json!({ "nanos": cost.nanos, "fuel": cost.fuel });
        let [active, candidate] = self.costs;
        let kind = match &self.subject {
            Subject::Mount(_) => RECIPE,
            Subject::Policy(of) => of.world().name(),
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
        })
    }
}

impl Done {
    pub(super) fn of(result: &CallResult, draft: &TransactionBuilder, cost: CallCost) -> Self {
        let (effects, completions) = draft.written();
        Self {
            result: result.clone(),
            effects: effects.to_vec(),
            completions: completions.to_vec(),
            cost,
        }
    }

    /// Describes a call if the candidate and the active recipe had different results or effects.
    pub(super) fn difference(&self, candidate: &Self, call: &GuestCall) -> Option<Value> {
        if self.is_same(candidate) {
            return None;
        }
        let (active, candidate) = (self.describe(), candidate.describe());
        // Two languages can write the same JSON with other spaces.
        let differs = active != candidate;
        let call = describe_call(call);
        differs.then(|| json!({ "call": call, "active": active, "candidate": candidate }))
    }

    fn is_same(&self, other: &Self) -> bool {
        self.result == other.result
            && self.effects == other.effects
            && self.completions == other.completions
    }

    fn describe(&self) -> Value {
        let result = match &self.result {
            Ok(Ok(GuestOutcome::Reply(reply))) => json!({ "reply": payload(reply) }),
            Ok(Ok(GuestOutcome::Wait { deadline, memo })) => {
                json!({ "waits": { "deadline": deadline, "memo": payload(memo) } })
            }
            Ok(Ok(GuestOutcome::Done)) => json!("done"),
            Ok(Err(rejection)) => json!({ "rejected": {
                "code": rejection.code,
                "message": rejection.message,
                "details": rejection.details,
            } }),
            Err(fault) => json!({ "fault": fault.to_string() }),
        };
        let changes: Vec<_> = self.effects.iter().filter_map(describe_effect).collect();
        let completions: Vec<_> = self.completions.iter().map(describe_completion).collect();
        json!({ "result": result, "changes": changes, "completions": completions })
    }
}

fn describe_call(call: &GuestCall) -> Value {
    match call {
        GuestCall::Invoke {
            operation,
            payload: arguments,
        } => json!({ "operation": operation, "arguments": payload(arguments) }),
        GuestCall::OnEvent { event } => json!({ "event": format!("{event:?}") }),
        GuestCall::Configure | GuestCall::Migrate { .. } => Value::Null,
    }
}

/// Describes an effect of a recipe. The end of a wait is described with its completion.
fn describe_effect(effect: &Effect) -> Option<Value> {
    Some(match effect {
        Effect::CreateNode {
            path, data, owner, ..
        } => json!({ "create": path, "value": payload(data), "owner": owner }),
        Effect::SetNode { path, data, .. } => json!({ "set": path, "value": payload(data) }),
        Effect::DeleteNode { path, .. } => json!({ "delete": path }),
        Effect::FollowSession { session, .. } => json!({ "follow": session }),
        Effect::SetTimer {
            name,
            due,
            payload: data,
            ..
        } => json!({ "timer": name, "due": due, "payload": payload(data) }),
        Effect::CancelTimer { name, .. } => json!({ "cancel_timer": name }),
        Effect::EndWait { .. } | Effect::DequeueEvents { .. } => return None,
        other => json!(format!("{other:?}")),
    })
}

fn describe_completion(completion: &Completion) -> Value {
    json!({ "ticket": completion.ticket, "reply": describe_reply(&completion.reply) })
}

fn describe_reply(reply: &Reply) -> Value {
    match reply {
        Ok(Outcome::Invoked(reply)) => payload(reply),
        other => json!(format!("{other:?}")),
    }
}

/// Returns a payload as JSON if it is JSON, or else as text. Of a large payload, only its length and
/// hash are returned, because this runs on the thread of all mounts.
fn payload(bytes: &[u8]) -> Value {
    if bytes.len() > PAYLOAD_BYTES_MAX {
        let hash = xxhash_rust::xxh3::xxh3_64(bytes);
        return json!(format!("{} bytes with the hash {hash:016x}", bytes.len()));
    }
    let parsed = serde_json::from_slice(bytes);
    parsed.unwrap_or_else(|_| json!(String::from_utf8_lossy(bytes)))
}
