//! The result and the effects of a call, and the description of a difference between two of them.

use folkmoot_proto::batch::Completion;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Reply};
use serde_json::{Value, json};

use crate::plugin::{Call, CallCost, CallResult, Called, GuestCall, GuestOutcome, PluginRuntime};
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
}

impl Done {
    pub(crate) fn new(called: &Called, draft: &TransactionBuilder) -> Self {
        let (effects, completions) = draft.written();
        // The kernel can add a session's revocations, which name its grants at other mounts.
        let is_own = |effect: &&Effect| match effect {
            Effect::CreateNode { path, .. } | Effect::SetNode { path, .. } => !is_reserved(path),
            _ => true,
        };
        Self {
            result: called.result.clone(),
            effects: effects.iter().filter(is_own).cloned().collect(),
            completions: completions.to_vec(),
            cost: called.cost,
        }
    }

    /// Makes a call, and undoes its effects.
    pub(super) fn by_trial(
        mut draft: TransactionBuilder,
        call: Call<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Self) {
        let mark = draft.mark();
        let (mut draft, called) = call.make(draft, plugins);
        let done = Self::new(&called, &draft);
        draft.roll_back(mark);
        (draft, done)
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
