//! The result and the effects of a call, and the description of a difference between two of them.

use folkmoot_proto::batch::Completion;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Reply};
use serde_json::{Value, json};

use super::mark_difference;
use crate::plugin::{BudgetAnswers, CallCost, CallResult, Called, GuestCall, GuestOutcome};
use crate::state::kernel_nodes::is_reserved;
use crate::transaction::TransactionBuilder;

/// Maximum length of a payload that a report shows.
const PAYLOAD_BYTES_MAX: usize = 4096;

/// The result and the effects of a call.
#[derive(Debug)]
pub(crate) struct Done {
    pub(super) result: CallResult,
    pub(super) effects: Vec<Effect>,
    pub(super) completions: Vec<Completion>,
    pub(super) cost: CallCost,
    /// A recording has these in an item of their own, before the call.
    pub(super) budget: BudgetAnswers,
    /// Whether the call was made on nodes that were converted to another state version.
    pub(super) is_migrated: bool,
}

/// The result of comparing two calls.
pub(super) enum Likeness {
    Same,
    /// They differ only as two layouts of the nodes do.
    LayoutOnly,
    /// An entry for the `differences` of a report.
    Different(Value),
}

/// The numbers of a recipe's effects and of completions in a transaction.
type Written = (usize, usize);

impl Done {
    pub(crate) fn new(called: &Called, builder: &TransactionBuilder) -> Self {
        Self {
            result: called.result.clone(),
            effects: own_effects(builder).cloned().collect(),
            completions: builder.written().1.to_vec(),
            cost: called.cost,
            budget: called.budget.clone(),
            is_migrated: false,
        }
    }

    pub(super) fn written(builder: &TransactionBuilder) -> Written {
        (own_effects(builder).count(), builder.written().1.len())
    }

    /// Removes the writes of the migration that preceded the call.
    pub(super) fn without_migration(mut self, before: Written, after: Written) -> Self {
        self.effects.drain(before.0..after.0);
        self.completions.drain(before.1..after.1);
        self.is_migrated = true;
        self
    }

    /// Compares the results and the effects of the active recipe with those of a candidate.
    pub(super) fn compare(&self, candidate: &Self, call: &GuestCall) -> Likeness {
        if self.is_same(candidate) {
            return Likeness::Same;
        }
        let mut sides = [self.describe(), candidate.describe()];
        // Two languages can write the same JSON with other spaces.
        if sides[0] == sides[1] {
            return Likeness::Same;
        }
        if candidate.is_migrated {
            // No layout explains that only one side ends a grant, at its deadline for example.
            let keeps_changes = self.alone_deletes(candidate) || candidate.alone_deletes(self);
            for side in &mut sides {
                remove_layout(side, keeps_changes);
            }
            if sides[0] == sides[1] {
                return Likeness::LayoutOnly;
            }
        }
        let call = describe_call(call);
        let mut difference = json!({ "call": call, "active": sides[0], "candidate": sides[1] });
        mark_difference(&mut difference);
        // The marks ignore the layout, but the report has the whole calls.
        for (side, done) in [("active", self), ("candidate", candidate)] {
            if let Some(side) = difference.get_mut(side).filter(|_| candidate.is_migrated) {
                *side = done.describe();
            }
        }
        Likeness::Different(difference)
    }

    /// Returns whether this call deletes a node, and the other one has the same result without
    /// changing any.
    fn alone_deletes(&self, other: &Self) -> bool {
        let deletes = |effect: &Effect| matches!(effect, Effect::DeleteNode { .. });
        let changes = |effect: &Effect| {
            deletes(effect) || matches!(effect, Effect::CreateNode { .. } | Effect::SetNode { .. })
        };
        self.result == other.result
            && self.effects.iter().any(deletes)
            && !other.effects.iter().any(changes)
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

/// Returns the effects without a session's revocations, which the kernel can add. They name its
/// grants at other mounts.
fn own_effects(builder: &TransactionBuilder) -> impl Iterator<Item = &Effect> {
    builder.written().0.iter().filter(|effect| match effect {
        Effect::CreateNode { path, .. } | Effect::SetNode { path, .. } => !is_reserved(path),
        _ => true,
    })
}

/// Removes the parts of a described call that depend on the layout of the nodes: the changes except
/// revocations, the memo of a wait, and the paths of guards.
fn remove_layout(described: &mut Value, keeps_changes: bool) {
    let remove_guard = |reply: Option<&mut Value>| {
        if let Some(Value::Object(reply)) = reply
            && reply.contains_key("token")
            && let Some(guard) = reply.get_mut("guard")
        {
            *guard = Value::Null;
        }
    };
    remove_guard(described.pointer_mut("/result/reply"));
    if let Some(Value::Array(completions)) = described.get_mut("completions") {
        for completion in completions {
            remove_guard(completion.get_mut("reply"));
        }
    }
    if let Some(memo) = described.pointer_mut("/result/waits/memo") {
        *memo = Value::Null;
    }
    if let Some(Value::Array(changes)) = described.get_mut("changes")
        && !keeps_changes
    {
        // The path of a grant depends on the layout, but its holder does not.
        changes.retain_mut(|change| change.get_mut("revoke").map(Value::take).is_some());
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
        Effect::ExplainRevocation { path, session, .. } => {
            json!({ "revoke": path, "holder": session })
        }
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
