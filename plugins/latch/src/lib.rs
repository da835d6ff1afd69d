//! The standard plugin `latch`: named latches, which hold back everybody who waits until they have
//! been counted down.
//!
//! A closed latch is the node `latches/NAME` below the mount, whose value is the count. Clients can
//! watch it. An open latch has no node. `queue/NAME#NUMBER` is a waiting request.

use folkmoot_sdk::fair_queue::with_parent;
use folkmoot_sdk::prelude::*;
use serde_json::{Map, Value, json};

/// The parent of the closed latches.
const LATCHES: &str = "latches";

/// Named latches.
#[derive(Debug, Default)]
pub struct Latch;

impl Recipe for Latch {
    fn describe() -> Description {
        let times = json!({"type": ["integer", "null"], "minimum": 1});
        let wait_ms = json!({"type": ["integer", "null"], "minimum": 0});
        let count = json!({
            "type": "object",
            "properties": {"count": {"type": "integer"}},
            "required": ["count"],
        });
        Description::new("latch", env!("CARGO_PKG_VERSION"))
            .operation(
                "close",
                "Closes the latch `name` until it was counted down `count` times, or once without \
                 a `count`. If it is closed already, nothing changes. Replies with the count.",
            )
            .takes(arguments(Some(("count", times))))
            .replies(count.clone())
            .rejects("bad-name")
            .operation(
                "count_down",
                "Counts the latch down by one, and opens it at 0. Replies with the count.",
            )
            .takes(arguments(None))
            .replies(count.clone())
            .rejects("bad-name")
            .operation("open", "Opens the latch, whatever its count is.")
            .takes(arguments(None))
            .replies(count)
            .rejects("bad-name")
            .operation(
                "wait",
                "Waits until the latch is open. `wait_ms` limits the wait: 0 does not wait.",
            )
            .takes(arguments(Some(("wait_ms", wait_ms))))
            .replies(json!({"type": "object"}))
            .rejects("closed")
            .rejects("bad-name")
            .may_wait()
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "close" => close(cx, operation.arguments()?),
            "count_down" => {
                let name = named(&operation)?;
                let count = cx.tree().read_u64(&path_of(&name))?.saturating_sub(1);
                self.count_down_to(cx, &name, count)
            }
            "open" => {
                let name = named(&operation)?;
                self.count_down_to(cx, &name, 0)
            }
            "wait" => self.wait(cx, operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Latch);

/// Returns the schema of a name, perhaps with another argument.
fn arguments(other: Option<(&str, Value)>) -> Value {
    let name = json!({"type": "string", "minLength": 1, "maxLength": QueueName::BYTES_MAX});
    let properties = [("name", name)].into_iter().chain(other);
    let properties: Map<_, _> = properties
        .map(|(name, schema)| (name.to_owned(), schema))
        .collect();
    json!({
        "type": "object",
        "properties": properties,
        "required": ["name"],
        "additionalProperties": false,
    })
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    name: String,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Close {
    name: String,
    count: Option<u64>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Wait {
    name: String,
    #[serde(default)]
    wait_ms: MaxWait,
}

/// The latch for which a client waits.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Request {
    /// The `czxid` of the latch. The client is released when this latch opens, even if another one
    /// of the same name was closed since.
    latch: Zxid,
}

impl FairQueue for Latch {
    type Request = Request;
    type Reply = Map<String, Value>;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        _session: SessionId,
        request: &Request,
    ) -> Result<Option<Self::Reply>, Rejection> {
        let latch = cx.tree().stat(&path_of(name))?;
        let is_closed = latch.is_some_and(|latch| latch.czxid == request.latch);
        Ok((!is_closed).then(Map::new))
    }

    fn follows_sessions(&self) -> bool {
        false
    }
}

impl Latch {
    fn count_down_to(
        &self,
        cx: &mut Context,
        name: &QueueName,
        count: u64,
    ) -> Result<Outcome, Rejection> {
        let path = path_of(name);
        if count > 0 {
            cx.tree_mut().write_u64(&path, count)?;
        } else if cx.tree_mut().delete(&path)? {
            self.settle(cx, name)?;
        }
        reply(count)
    }

    fn wait(&self, cx: &mut Context, wait: Wait) -> Result<Outcome, Rejection> {
        let name = QueueName::parse(wait.name)?;
        let Some(latch) = cx.tree().stat(&path_of(&name))? else {
            return Outcome::reply(&Map::new());
        };
        let latch = latch.czxid;
        self.enter(cx, &name, &Request { latch }, wait.wait_ms)?
            .or_rejection(|| Rejection::new("closed", "the latch is closed"))
    }
}

fn close(cx: &mut Context, close: Close) -> Result<Outcome, Rejection> {
    let path = path_of(&QueueName::parse(close.name)?);
    let count = close.count.unwrap_or(1);
    if count == 0 {
        return Err(Rejection::bad_arguments(
            "close: the count must be at least 1",
        ));
    }
    let created = with_parent(cx, LATCHES, |cx| {
        cx.tree_mut().create(&path, count.to_string())
    });
    match created {
        Err(TreeError::NodeExists) => reply(cx.tree().read_u64(&path)?),
        created => {
            created?;
            reply(count)
        }
    }
}

fn named(operation: &Operation) -> Result<QueueName, Rejection> {
    QueueName::parse(operation.arguments::<Named>()?.name)
}

fn path_of(name: &QueueName) -> String {
    format!("{LATCHES}/{name}")
}

fn reply(count: u64) -> Result<Outcome, Rejection> {
    Outcome::reply(&json!({"count": count}))
}
