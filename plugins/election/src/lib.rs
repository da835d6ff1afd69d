//! The standard plugin `election`: named elections, each with one leader at a time.
//!
//! It uses these nodes below the mount:
//!
//! - `leaders/NAME` exists while a session leads the election NAME. It is an ephemeral node of that
//!   session, created when its candidate was elected. Its value is the candidate's `id` and `data`,
//!   and its `czxid` is the fencing token. Observers read and watch this node.
//! - `queue/NAME#NUMBER` is a waiting candidate.

use folkmoot_sdk::fair_queue::Grant;
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::prelude::*;
use serde_json::json;

/// The largest size of a candidate's `id` and `data` together. One call can elect the leaders of
/// many elections, and their nodes must fit into its transaction.
pub const CANDIDATE_BYTES_MAX: usize = 16 * 1024;
/// The parent of the leaders' nodes.
const LEADERS: &str = "leaders";

/// Named elections.
#[derive(Debug, Default)]
pub struct Election;

impl Recipe for Election {
    fn describe() -> Description {
        Description::new("election", env!("CARGO_PKG_VERSION"))
            .handles_changed_nodes()
            .operation(
                "acquire",
                "Waits until this candidate leads the election `name`. Replies with a fencing \
                 token and the path of its guard node, relative to the mount. The node's value \
                 contains `id` and `data`. Candidates with a higher `priority` come first, but do \
                 not replace a leader. `wait_ms` limits the wait: 0 does not wait, and null or no \
                 value sets no limit.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "name": {"type": "string", "minLength": 1, "maxLength": QueueName::BYTES_MAX},
                    "id": {"type": "string"},
                    "data": {"type": "string"},
                    "priority": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
                    "wait_ms": {"type": ["integer", "null"], "minimum": 0},
                },
                "required": ["name", "id"],
                "additionalProperties": false,
            }))
            .replies(Grant::schema())
            .grants()
            .rejects("held")
            .rejects("bad-name")
            .rejects("too-large")
            .may_wait()
            .operation(
                "release",
                "Takes the reply of `acquire`, and resigns. The next candidate leads immediately.",
            )
            .takes(Grant::schema())
            .replies(json!({"type": "object"}))
            .rejects("not-holder")
            .operation(
                "proclaim",
                "Takes the `token` and the `guard` of a leader, and replaces its `data`. The token \
                 stays valid.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "token": {"type": "integer", "minimum": 1},
                    "guard": {"type": "string"},
                    "data": {"type": "string"},
                },
                "required": ["token", "guard", "data"],
                "additionalProperties": false,
            }))
            .replies(json!({"type": "object"}))
            .rejects("not-holder")
            .rejects("too-large")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let arguments: Acquire = operation.arguments()?;
                let name = QueueName::parse(arguments.name)?;
                let candidate = Candidate {
                    leader: Leader {
                        id: arguments.id,
                        data: arguments.data,
                    },
                    priority: arguments.priority,
                };
                self.enter(cx, &name, &candidate, arguments.wait_ms)?
                    .or_rejection(|| Rejection::new("held", "another candidate leads or waits"))
            }
            "release" => self.release(cx, &operation.arguments()?),
            "proclaim" => proclaim(cx, operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Election);

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Acquire {
    name: String,
    id: String,
    #[serde(default)]
    data: String,
    #[serde(default)]
    priority: u32,
    #[serde(default)]
    wait_ms: MaxWait,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Proclaim {
    token: Zxid,
    guard: String,
    data: String,
}

/// A waiting candidate.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Candidate {
    leader: Leader,
    priority: u32,
}

/// The value of the leader's node.
#[derive(serde::Serialize, serde::Deserialize)]
struct Leader {
    id: String,
    data: String,
}

impl Leader {
    fn check_size(&self) -> Result<(), Rejection> {
        if self.id.len() + self.data.len() <= CANDIDATE_BYTES_MAX {
            return Ok(());
        }
        let message = format!("`id` and `data` have more than {CANDIDATE_BYTES_MAX} bytes");
        Err(Rejection::new("too-large", message))
    }
}

/// Changes the leader's node in place, which keeps its `czxid` and so the token.
fn proclaim(cx: &mut Context, arguments: Proclaim) -> Result<Outcome, Rejection> {
    let Proclaim { token, guard, data } = arguments;
    let grant = Grant { token, guard };
    grant.check(cx)?;
    let leader: Option<Leader> = cx.tree().read_json(&grant.guard)?;
    let leader = Leader {
        data,
        ..leader.ok_or(TreeError::NoNode)?
    };
    leader.check_size()?;
    cx.tree_mut().set(&grant.guard, to_json(&leader)?)?;
    Outcome::reply(&json!({}))
}

impl FairQueue for Election {
    type Request = Candidate;
    type Reply = Grant;

    fn check(&self, _: &QueueName, candidate: &Candidate) -> Result<(), Rejection> {
        candidate.leader.check_size()
    }

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        candidate: &Candidate,
    ) -> Result<Option<Grant>, Rejection> {
        let leader = format!("{LEADERS}/{name}");
        if cx.tree().stat(&leader)?.is_some() {
            return Ok(None);
        }
        let data = to_json(&candidate.leader)?;
        Ok(Some(Grant::create(cx, leader, data, session)?))
    }

    fn priority(&self, candidate: &Candidate) -> u32 {
        candidate.priority
    }
}
