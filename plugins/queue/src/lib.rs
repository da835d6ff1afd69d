//! The standard plugin `queue`: named work queues, whose items are delivered until a worker has
//! acknowledged them.
//!
//! An item is one node below the mount, which moves:
//!
//! - `items/NAME/PLACE` is an item that can be taken. The places of a queue sort by priority, and
//!   then by the order of arrival.
//! - `hidden/TIME#SESSION#NUMBER` is an item that cannot be taken before that time: it was delivered
//!   to that session, or is delayed (then the session is 0). The path and `czxid` of this
//!   node are the right to acknowledge the item, and a guard for writes.
//! - `queue/NAME#NUMBER` is a waiting request.
//!
//! So each call touches a few nodes, however long the queue is: `put` creates one, `take` moves one,
//! and `ack` deletes one.

mod hidden;
mod items;
mod length;

use folkmoot_sdk::fair_queue::Entered;
use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use hidden::{Hidden, Sweep};
use items::Item;

/// The number of items in one call.
const ITEMS_MAX: usize = 50;
/// The size of the items in one call, as JSON.
const BYTES_MAX: usize = 64 * 1024;

/// Named work queues. The fields are the configuration of the mount.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Queue {
    /// The time after which an item is delivered again that was not acknowledged.
    timeout_ms: u64,
    /// The number of deliveries after which an item becomes a dead letter. 0 sets no limit.
    deliveries_max: u32,
    /// The number of items that a queue can contain, and that can be hidden at the same time.
    length_max: u64,
    /// Whether a failed attempt delays its item, unless `take` says otherwise.
    backoff: bool,
    /// The delay after the first attempt. It doubles with each further one.
    backoff_ms: u64,
    /// The longest such delay.
    backoff_max_ms: u64,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            timeout_ms: 30_000,
            deliveries_max: 10,
            length_max: 100_000,
            backoff: false,
            backoff_ms: 1_000,
            backoff_max_ms: 60_000,
        }
    }
}

/// An item, as a worker gets it.
#[derive(Debug, serde::Serialize)]
pub struct Delivery {
    item: Box<RawValue>,
    token: Zxid,
    guard: String,
    /// The number of deliveries of this item, including this one.
    attempt: u32,
}

/// The reply to `take`.
#[derive(Debug, Default, serde::Serialize)]
pub struct Deliveries {
    deliveries: Vec<Delivery>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Put {
    name: String,
    items: Vec<Box<RawValue>>,
    #[serde(default)]
    priority: u32,
    #[serde(default)]
    delay_ms: u64,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Take {
    name: String,
    #[serde(default = "one")]
    max: u32,
    timeout_ms: Option<u64>,
    #[serde(default)]
    wait_ms: MaxWait,
    ack: Option<Grant>,
    backoff: Option<bool>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Extend {
    token: Zxid,
    guard: String,
    timeout_ms: Option<u64>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Release {
    token: Zxid,
    guard: String,
    #[serde(default)]
    delay_ms: u64,
}

/// The request of a waiting worker.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Request {
    timeout_ms: u64,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    backoff: bool,
    /// The number of items. It is not stored: a worker that has to wait gets one.
    #[serde(skip, default = "one")]
    max: u32,
}

const fn one() -> u32 {
    1
}

impl Recipe for Queue {
    fn describe() -> Description {
        let name = json!({"type": "string", "minLength": 1, "maxLength": QueueName::BYTES_MAX});
        let millis = json!({"type": "integer", "minimum": 0});
        let timeout = json!({"type": ["integer", "null"], "minimum": 0});
        let token = json!({"type": "integer", "minimum": 1});
        let guard = json!({"type": "string"});
        let count = json!({"type": "integer", "minimum": 0});
        let empty = json!({"type": "object"});
        Description::new("queue", env!("CARGO_PKG_VERSION"))
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "timeout_ms": {"type": "integer", "minimum": 1},
                    "deliveries_max": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
                    "length_max": count,
                    "backoff": {"type": "boolean"},
                    "backoff_ms": millis,
                    "backoff_max_ms": millis,
                },
                "additionalProperties": false,
            }))
            .view("Delivered or delayed", "hidden/{due}#{session}#{number}")
            .operation(
                "put",
                "Adds `items`, which are any JSON values, to the queue `name`. Items with a higher \
                 `priority` are delivered first, and those with the same one in the order in which \
                 they were put. With `delay_ms`, they can be taken only after that time.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "name": name,
                    "items": {"type": "array", "minItems": 1, "maxItems": ITEMS_MAX},
                    "priority": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
                    "delay_ms": millis,
                },
                "required": ["name", "items"],
                "additionalProperties": false,
            }))
            .replies(empty.clone())
            .rejects("bad-name")
            .rejects("full")
            .rejects("too-large")
            .operation(
                "take",
                "Waits for an item of the queue `name`, and replies with its delivery, or with up \
                 to `max` if that many items are there. An item is delivered again unless it is \
                 acknowledged within `timeout_ms`, and when the session ends. `wait_ms` limits the \
                 wait: with 0, the reply can be empty. `ack` acknowledges an earlier delivery in \
                 the same request. With `backoff`, a failed attempt delays the item, for longer \
                 each time.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "name": name,
                    "max": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
                    "timeout_ms": timeout,
                    "wait_ms": {"type": ["integer", "null"], "minimum": 0},
                    "ack": {"anyOf": [receipt(&token, &guard, None), {"type": "null"}]},
                    "backoff": {"type": ["boolean", "null"]},
                },
                "required": ["name"],
                "additionalProperties": false,
            }))
            .replies(json!({
                "type": "object",
                "properties": {"deliveries": {"type": "array", "items": {
                    "type": "object",
                    "properties": {
                        "item": {},
                        "token": token,
                        "guard": guard,
                        "attempt": {"type": "integer", "minimum": 1},
                    },
                    "required": ["item", "token", "guard", "attempt"],
                }}},
                "required": ["deliveries"],
            }))
            .rejects("bad-name")
            .rejects("not-holder")
            .may_wait()
            .operation(
                "ack",
                "Takes the `token` and the `guard` of a delivery, and removes the item.",
            )
            .takes(receipt(&token, &guard, None))
            .replies(empty.clone())
            .rejects("not-holder")
            .operation(
                "extend",
                "Takes the `token` and the `guard` of a delivery. The item is delivered again \
                 `timeout_ms` from now, and not earlier.",
            )
            .takes(receipt(&token, &guard, Some(("timeout_ms", &timeout))))
            .replies(empty.clone())
            .rejects("not-holder")
            .operation(
                "release",
                "Takes the `token` and the `guard` of a delivery, and gives the item back, to be \
                 delivered again after `delay_ms`. If that is 0, the backoff of its `take` applies.",
            )
            .takes(receipt(&token, &guard, Some(("delay_ms", &millis))))
            .replies(empty.clone())
            .rejects("not-holder")
            .operation(
                "return",
                "Does the same as `release`, but the delivery does not count as an attempt. It is \
                 for an item that no worker has seen, as after a cancelled `take`.",
            )
            .takes(receipt(&token, &guard, Some(("delay_ms", &millis))))
            .replies(empty)
            .rejects("not-holder")
            .operation(
                "redrive",
                "Moves dead letters, which are the items of the queue `NAME.dead`, to the end of \
                 the queue `name`. Replies with the number of `moved` items: repeat it until that \
                 is 0.",
            )
            .takes(json!({
                "type": "object",
                "properties": {"name": name},
                "required": ["name"],
            }))
            .replies(json!({
                "type": "object",
                "properties": {"moved": {"type": "integer"}},
                "required": ["moved"],
            }))
            .rejects("bad-name")
            .operation(
                "length",
                "Counts the items of the queue `name` that are `ready`, `delayed` or `taken`, and \
                 its `dead` letters.",
            )
            .takes(json!({
                "type": "object",
                "properties": {"name": name},
                "required": ["name"],
            }))
            .replies(json!({
                "type": "object",
                "properties": {"ready": count, "delayed": count, "taken": count, "dead": count},
                "required": ["ready", "delayed", "taken", "dead"],
            }))
            .rejects("bad-name")
            .may_wait()
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        if self.timeout_ms == 0 {
            let message = "timeout_ms must be at least 1";
            return Err(Rejection::new(policy::BAD_CONFIGURATION, message));
        }
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "put" => self.put(cx, &operation),
            "take" => self.take(cx, operation.arguments()?),
            "ack" => {
                acknowledge(cx, &operation.arguments()?)?;
                done()
            }
            "extend" => self.extend(cx, operation.arguments()?),
            "release" | "return" => self.give_back(cx, &operation),
            "redrive" => self.redrive(cx, operation.argument("name")?),
            "length" => length::begin(cx, operation.argument("name")?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        match &event {
            Event::SessionClosed { session, .. } => {
                self.sweep(cx, &Sweep::Session(*session), "")?;
            }
            Event::Timer { name, payload, .. } => {
                if name.starts_with(length::TIMER) {
                    return length::go_on(cx, payload);
                }
                if let Some(sweep) = Sweep::of_timer(name) {
                    return self.sweep(cx, &sweep, &String::from_utf8_lossy(payload));
                }
            }
            // The queues are settled in this call, which leaves no room for more.
            Event::Resync => Sweep::All(cx.zxid().0).go_on(cx, "")?,
            _ => {}
        }
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Queue);

/// Returns the schema of a receipt, perhaps with another argument.
fn receipt(token: &Value, guard: &Value, other: Option<(&str, &Value)>) -> Value {
    let properties = [("token", token), ("guard", guard)]
        .into_iter()
        .chain(other);
    let properties: Map<_, _> = properties
        .map(|(name, schema)| (name.to_owned(), schema.clone()))
        .collect();
    json!({
        "type": "object",
        "properties": properties,
        "required": ["token", "guard"],
        "additionalProperties": false,
    })
}

fn acknowledge(cx: &mut Context, receipt: &Grant) -> Result<(), Rejection> {
    let delivery = hidden::check(cx, receipt)?;
    cx.tree_mut().delete(&receipt.guard)?;
    // Only an extension changes the value.
    if delivery.version > 0 {
        hidden::cancel_extension(cx, &receipt.guard);
    }
    Ok(())
}

fn done() -> Result<Outcome, Rejection> {
    Outcome::reply(&Map::new())
}

impl FairQueue for Queue {
    type Request = Request;
    type Reply = Deliveries;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &Request,
    ) -> Result<Option<Deliveries>, Rejection> {
        let due = cx.now().plus_millis(request.timeout_ms);
        let items = items::first(cx, name, request.max)?;
        let mut deliveries = Vec::with_capacity(items.len());
        for (place, item) in items {
            let hidden = Hidden {
                queue: name.to_string(),
                place,
                since: Some(cx.now()),
                until: None,
                backoff: request.backoff,
                item: Item {
                    attempts: item.attempts + 1,
                    ..item
                },
            };
            // If this fails, the item is still in its place.
            let Grant { token, guard } = hidden::hide(cx, due, Some(session), &hidden)?;
            items::remove(cx, name, &hidden.place)?;
            deliveries.push(Delivery {
                attempt: hidden.item.attempts,
                item: hidden.item.value,
                token,
                guard,
            });
        }
        Ok((!deliveries.is_empty()).then_some(Deliveries { deliveries }))
    }
}

impl Queue {
    fn put(&self, cx: &mut Context, operation: &Operation) -> Result<Outcome, Rejection> {
        let put: Put = operation.arguments()?;
        let name = items::parse_name(put.name)?;
        if !(1..=ITEMS_MAX).contains(&put.items.len()) {
            return Err(Rejection::bad_arguments(format_args!(
                "put: {} items, but a request can have 1 to {ITEMS_MAX}",
                put.items.len()
            )));
        }
        if operation.payload().len() > BYTES_MAX {
            return Err(Rejection::new(
                "too-large",
                format_args!(
                    "the request is larger than {BYTES_MAX} bytes: store large data elsewhere, and \
                     queue a reference"
                ),
            ));
        }
        let length = match put.delay_ms {
            0 => items::count(cx, &name)?,
            _ => hidden::count(cx)?,
        };
        if length + put.items.len() as u64 > self.length_max {
            return Err(
                Rejection::new("full", "the queue is full: try again later").with("length", length)
            );
        }
        let due = cx.now().plus_millis(put.delay_ms);
        for value in put.items {
            let item = Item { attempts: 0, value };
            let place = items::add(cx, &name, put.priority, &item)?;
            if put.delay_ms > 0 {
                items::remove(cx, &name, &place)?;
                let hidden = Hidden {
                    queue: name.to_string(),
                    place,
                    since: Some(cx.now()),
                    until: None,
                    backoff: false,
                    item,
                };
                hidden::hide(cx, due, None, &hidden)?;
            }
        }
        self.settle(cx, &name)?;
        done()
    }

    fn take(&self, cx: &mut Context, take: Take) -> Result<Outcome, Rejection> {
        let name = items::parse_name(take.name)?;
        if let Some(receipt) = &take.ack {
            acknowledge(cx, receipt)?;
        }
        let request = Request {
            timeout_ms: take.timeout_ms.unwrap_or(self.timeout_ms).max(1),
            backoff: take.backoff.unwrap_or(self.backoff),
            max: take.max.clamp(1, ITEMS_MAX as u32),
        };
        match self.enter(cx, &name, &request, take.wait_ms)? {
            Entered::Done(outcome) => Ok(outcome),
            Entered::WouldWait => Outcome::reply(&Deliveries::default()),
        }
    }

    fn extend(&self, cx: &mut Context, extend: Extend) -> Result<Outcome, Rejection> {
        let (token, guard) = (extend.token, extend.guard);
        let receipt = Grant { token, guard };
        hidden::check(cx, &receipt)?;
        let timeout_ms = extend.timeout_ms.unwrap_or(self.timeout_ms);
        let until = cx.now().plus_millis(timeout_ms);
        hidden::extend(cx, &receipt.guard, until)?;
        done()
    }

    fn give_back(&self, cx: &mut Context, operation: &Operation) -> Result<Outcome, Rejection> {
        let release: Release = operation.arguments()?;
        let (token, guard) = (release.token, release.guard);
        let receipt = Grant { token, guard };
        hidden::check(cx, &receipt)?;
        if let Some(mut hidden) = hidden::read(cx, &receipt.guard)? {
            if operation.name() == "return" {
                hidden.item.attempts = hidden.item.attempts.saturating_sub(1);
                hidden.backoff = false;
            }
            let name = self.reveal(cx, &receipt.guard, hidden, release.delay_ms)?;
            self.settle(cx, &name)?;
        }
        done()
    }

    /// Moves a hidden item back to its queue, or to the dead letters. Returns the queue that now has
    /// it.
    fn reveal(
        &self,
        cx: &mut Context,
        guard: &str,
        hidden: Hidden,
        delay_ms: u64,
    ) -> Result<QueueName, Rejection> {
        cx.tree_mut().delete(guard)?;
        if hidden.until.is_some() {
            hidden::cancel_extension(cx, guard);
        }
        let name = items::parse_name(hidden.queue.clone())?;
        let is_dead = self.deliveries_max > 0 && hidden.item.attempts >= self.deliveries_max;
        if is_dead && let Some(dead_letters) = items::dead_letters_of(&name)? {
            let priority = items::priority_of(&hidden.place);
            items::add(cx, &dead_letters, priority, &hidden.item)?;
            return Ok(dead_letters);
        }
        let delay_ms = match delay_ms {
            0 if hidden.backoff => self.backoff_after(hidden.item.attempts),
            chosen => chosen,
        };
        if delay_ms > 0 {
            let due = cx.now().plus_millis(delay_ms);
            let hidden = Hidden {
                since: Some(cx.now()),
                until: None,
                backoff: false,
                ..hidden
            };
            hidden::hide(cx, due, None, &hidden)?;
        } else {
            items::put_back(cx, &name, &hidden.place, &hidden.item)?;
        }
        Ok(name)
    }

    /// Returns the delay after this number of failed attempts.
    fn backoff_after(&self, attempts: u32) -> u64 {
        let factor = 2_u64.saturating_pow(attempts.saturating_sub(1));
        self.backoff_ms
            .saturating_mul(factor)
            .min(self.backoff_max_ms)
    }

    fn redrive(&self, cx: &mut Context, name: String) -> Result<Outcome, Rejection> {
        let name = items::parse_name(name)?;
        let Some(dead_letters) = items::dead_letters_of(&name)? else {
            return Err(Rejection::new(
                "bad-name",
                "use the name of the queue, without `.dead`",
            ));
        };
        let letters = items::first(cx, &dead_letters, ITEMS_MAX as u32)?;
        let moved = letters.len();
        for (place, item) in letters {
            items::remove(cx, &dead_letters, &place)?;
            let item = Item {
                attempts: 0,
                ..item
            };
            items::add(cx, &name, items::priority_of(&place), &item)?;
        }
        self.settle(cx, &name)?;
        Outcome::reply(&json!({"moved": moved}))
    }
}
