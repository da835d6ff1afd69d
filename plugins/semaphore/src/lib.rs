//! The standard plugin `semaphore`: named semaphores with fair queues.
//!
//! It uses these nodes below the mount:
//!
//! - `holders/NAME#PERMITS-NUMBER` exists while a session has PERMITS permits of the semaphore NAME.
//!   It is an ephemeral node of that session, created at the grant. Its `czxid` is the fencing
//!   token.
//! - `queue/NAME#NUMBER` is a waiting request.
//!
//! The number of used permits is stored nowhere. Each grant lists the holders and adds up their
//! permits, so that the number is right after any failure. The price is a limit on the number of
//! permits: [`PERMITS_MAX`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use folkmoot_sdk::fair_queue::Grant;
use folkmoot_sdk::policy::{self, BAD_CONFIGURATION};
use folkmoot_sdk::prelude::*;
use serde_json::json;

/// The largest number of permits of a semaphore. The kernel lists this many nodes at once.
pub const PERMITS_MAX: u32 = 1_000;
/// The parent of the holders' nodes.
const HOLDERS: &str = "holders";
/// The number of holders that a call lists before it leaves the next grants to a timer.
const LISTED_MAX: usize = 2_000;

/// Named semaphores with fair queues. The fields are the configuration of the mount.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Semaphore {
    /// The number of permits of each semaphore.
    permits: u32,
    /// The number of permits of the semaphores with these names.
    by_name: BTreeMap<String, u32>,
}

impl Default for Semaphore {
    fn default() -> Self {
        Self {
            permits: 1,
            by_name: BTreeMap::new(),
        }
    }
}

impl Recipe for Semaphore {
    fn describe() -> Description {
        let permits = json!({"type": "integer", "minimum": 0, "maximum": PERMITS_MAX});
        Description::new("semaphore", env!("CARGO_PKG_VERSION"))
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "permits": permits,
                    "by_name": {"type": "object", "additionalProperties": permits},
                },
                "additionalProperties": false,
            }))
            .handles_changed_nodes()
            .view("Holders", "holders/{name}#{permits}-{number}")
            .operation(
                "acquire",
                "Acquires `permits` permits of the semaphore `name`, or 1 if no number is given. \
                 Replies with a fencing token and the path of its guard node, relative to the \
                 mount. `wait_ms` limits the wait: 0 does not wait, and null or no value sets no \
                 limit.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "name": {"type": "string", "minLength": 1, "maxLength": QueueName::BYTES_MAX},
                    "permits": {"type": "integer", "minimum": 1},
                    "wait_ms": {"type": ["integer", "null"], "minimum": 0},
                },
                "required": ["name"],
                "additionalProperties": false,
            }))
            .replies(Grant::schema())
            .grants()
            .rejects("held")
            .rejects("bad-name")
            .rejects("too-many-permits")
            .may_wait()
            .operation(
                "release",
                "Takes the reply of `acquire`, returns its permits, and grants them to the next \
                 sessions in the queue.",
            )
            .takes(Grant::schema())
            .replies(json!({"type": "object"}))
            .rejects("not-holder")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        let mut permits = self.by_name.values().chain([&self.permits]);
        if permits.any(|permits| *permits > PERMITS_MAX) {
            let message = format!("a semaphore has at most {PERMITS_MAX} permits");
            return Err(Rejection::new(BAD_CONFIGURATION, message));
        }
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let arguments: Acquire = operation.arguments()?;
                let name = QueueName::parse(arguments.name)?;
                self.in_call()
                    .enter(cx, &name, &arguments.permits, arguments.wait_ms)?
                    .or_rejection(|| {
                        Rejection::new("held", "other sessions have the permits or wait for them")
                    })
            }
            "release" => self.in_call().release(cx, &operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.in_call().settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Semaphore);

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Acquire {
    name: String,
    #[serde(default = "one")]
    permits: NonZeroU32,
    #[serde(default)]
    wait_ms: MaxWait,
}

fn one() -> NonZeroU32 {
    NonZeroU32::MIN
}

impl Semaphore {
    fn in_call(&self) -> InCall<'_> {
        InCall {
            semaphore: self,
            listed: Cell::new(0),
        }
    }

    fn permits_of(&self, name: &QueueName) -> u32 {
        let own = self.by_name.get(&*name.original());
        own.copied().unwrap_or(self.permits)
    }
}

/// The semaphores during one call.
struct InCall<'a> {
    semaphore: &'a Semaphore,
    /// The number of holders that the call has listed.
    listed: Cell<usize>,
}

impl FairQueue for InCall<'_> {
    /// The number of permits.
    type Request = NonZeroU32;
    type Reply = Grant;

    fn check(&self, name: &QueueName, request: &NonZeroU32) -> Result<(), Rejection> {
        let permits = self.semaphore.permits_of(name);
        if request.get() <= permits {
            return Ok(());
        }
        let message = "the semaphore has fewer permits than the request asks for";
        Err(Rejection::new("too-many-permits", message).with("permits", permits))
    }

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &NonZeroU32,
    ) -> Result<Option<Grant>, Rejection> {
        if self.listed.get() >= LISTED_MAX {
            let now = cx.now();
            self.settle_at(cx, name, now)?;
            return Ok(None);
        }
        if self.used(cx, name)? + request.get() > self.semaphore.permits_of(name) {
            return Ok(None);
        }
        let prefix = format!("{HOLDERS}/{name}#{request}-");
        Ok(Some(Grant::create_numbered(cx, &prefix, "", session)?))
    }
}

impl InCall<'_> {
    /// Returns the number of used permits. If all are used, it can return a lower number, but not
    /// less than there are.
    fn used(&self, cx: &Context, name: &QueueName) -> Result<u32, Rejection> {
        let prefix = format!("{name}#");
        // Each holder has at least one permit, so that this many holders have all of them.
        let limit = self.semaphore.permits_of(name);
        let page = cx.tree().children(HOLDERS, Some(&prefix), limit)?;
        // Long names take longer to compare.
        let listed = page.len() * (1 + prefix.len() / 50);
        self.listed.set(self.listed.get() + listed);
        let holders = page.iter().map_while(|holder| holder.strip_prefix(&prefix));
        let permits = holders.filter_map(|holder| holder.split('-').next()?.parse::<u32>().ok());
        Ok(permits.sum())
    }
}
