//! The standard plugin `rate-limit`: named token buckets, from which clients take permits in a fair
//! order.
//!
//! A bucket is the node `buckets/NAME` below the mount. Its value is what the bucket contained at
//! some time, from which every call computes what it contains now. A full bucket needs no node.
//! `queue/NAME#NUMBER` is a waiting request.

mod bucket;

use std::collections::BTreeMap;

use folkmoot_sdk::fair_queue::with_parent;
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;
use serde_json::json;

use bucket::{Bucket, Limit};

/// The parent of the buckets that are not full.
const BUCKETS: &str = "buckets";
/// The timer that removes buckets which have become full.
const TIMER_FULL: &str = "full";
/// The time between two such searches.
const FULL_MS: u64 = 60_000;
/// The number of buckets that one call examines.
const PAGE: usize = 200;

/// Named token buckets. The fields are the configuration of the mount.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RateLimit {
    /// The number of permits that a bucket gets in `per_ms`.
    permits: u64,
    per_ms: u64,
    /// The number of permits in a full bucket; `permits` if there is none.
    burst: Option<u64>,
    /// The limits of single names. Each has the three fields above.
    by_name: BTreeMap<String, Limit>,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self {
            permits: 10,
            per_ms: bucket::one_second(),
            burst: None,
            by_name: BTreeMap::new(),
        }
    }
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Take {
    name: String,
    #[serde(default = "one")]
    permits: u64,
    #[serde(default)]
    wait_ms: MaxWait,
}

const fn one() -> u64 {
    1
}

/// The request of a waiting client.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Request {
    permits: u64,
}

/// The reply to `take`.
#[derive(serde::Serialize)]
pub struct Taken {
    /// The number of permits that are left.
    left: u64,
}

impl Recipe for RateLimit {
    fn describe() -> Description {
        let number = json!({"type": "integer", "minimum": 1});
        let burst = json!({"type": ["integer", "null"], "minimum": 1});
        Description::new("rate-limit", env!("CARGO_PKG_VERSION"))
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "permits": number,
                    "per_ms": number,
                    "burst": burst,
                    "by_name": {"type": "object", "additionalProperties": {
                        "type": "object",
                        "properties": {"permits": number, "per_ms": number, "burst": burst},
                        "required": ["permits"],
                        "additionalProperties": false,
                    }},
                },
                "additionalProperties": false,
            }))
            .operation(
                "take",
                "Takes `permits` permits, or one, from the bucket `name`, and waits until they are \
                 there. `wait_ms` limits the wait. If it is too short, the call is rejected \
                 immediately, and `retry_after_ms` is the time after which the permits can be \
                 there.",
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
            .replies(json!({
                "type": "object",
                "properties": {"left": {"type": "integer"}},
                "required": ["left"],
            }))
            .rejects("limited")
            .rejects("too-many")
            .rejects("bad-name")
            .may_wait()
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        self.limit().check()?;
        for (name, limit) in &self.by_name {
            QueueName::parse(name.clone())?;
            limit.check()?;
        }
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "take" => self.take(cx, operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        match &event {
            Event::Timer { name, payload, .. } if name == TIMER_FULL => {
                return self.remove_full(cx, &String::from_utf8_lossy(payload));
            }
            Event::Resync => {
                let now = cx.now();
                cx.timers().set(TIMER_FULL, now, "")?;
            }
            _ => {}
        }
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(RateLimit);

impl FairQueue for RateLimit {
    type Request = Request;
    type Reply = Taken;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        _session: SessionId,
        request: &Request,
    ) -> Result<Option<Taken>, Rejection> {
        let (limit, now) = (self.limit_of(&name.original()), cx.now());
        let bucket = read(cx, name)?;
        match limit.take(bucket, now, request.permits) {
            Ok(bucket) => {
                write(cx, name, &bucket)?;
                let left = limit.permits_in(&bucket);
                Ok(Some(Taken { left }))
            }
            Err(millis) => {
                self.settle_at(cx, name, now.plus_millis(millis))?;
                Ok(None)
            }
        }
    }

    fn follows_sessions(&self) -> bool {
        false
    }
}

impl RateLimit {
    fn limit(&self) -> Limit {
        Limit {
            permits: self.permits,
            per_ms: self.per_ms,
            burst: self.burst,
        }
    }

    fn limit_of(&self, name: &str) -> Limit {
        self.by_name.get(name).copied().unwrap_or(self.limit())
    }

    fn take(&self, cx: &mut Context, take: Take) -> Result<Outcome, Rejection> {
        let name = QueueName::parse(take.name)?;
        let limit = self.limit_of(&name.original());
        if take.permits == 0 {
            let message = "take: the number of permits must be at least 1";
            return Err(Rejection::bad_arguments(message));
        }
        if take.permits > limit.burst() {
            return Err(Rejection::new(
                "too-many",
                "the bucket can never contain that many permits",
            )
            .with("burst", limit.burst()));
        }
        let bucket = read(cx, &name)?;
        let missing_ms = limit.take(bucket, cx.now(), take.permits).err();
        let limited = || {
            Rejection::new(
                "limited",
                "the permits are not there in time: try again later",
            )
            .with("retry_after_ms", missing_ms.unwrap_or(1))
        };
        if let (Some(missing), MaxWait::Millis(patience)) = (missing_ms, take.wait_ms)
            && missing >= patience
        {
            return Err(limited());
        }
        let request = Request {
            permits: take.permits,
        };
        self.enter(cx, &name, &request, take.wait_ms)?
            .or_rejection(limited)
    }

    /// Removes buckets that have become full, and continues behind the name `after`.
    fn remove_full(&self, cx: &mut Context, after: &str) -> Result<(), Rejection> {
        let now = cx.now();
        let names = cx.tree().children(BUCKETS, Some(after), PAGE as u32)?;
        for name in &names {
            let path = format!("{BUCKETS}/{name}");
            let bucket: Option<Bucket> = cx.tree().read_json(&path)?;
            if bucket.is_some_and(|bucket| self.limit_of(name).is_full(bucket, now)) {
                cx.tree_mut().delete(&path)?;
            }
        }
        if let Some(last) = names.last().filter(|_| names.len() == PAGE) {
            cx.timers().set(TIMER_FULL, now, last.as_str())?;
        } else if !cx.tree().children(BUCKETS, None, 1)?.is_empty() {
            cx.timers().set(TIMER_FULL, now.plus_millis(FULL_MS), "")?;
        }
        Ok(())
    }
}

/// Returns a bucket, or `None` if it is full.
fn read(cx: &Context, name: &QueueName) -> Result<Option<Bucket>, Rejection> {
    Ok(cx.tree().read_json(&format!("{BUCKETS}/{name}"))?)
}

fn write(cx: &mut Context, name: &QueueName, bucket: &Bucket) -> Result<(), Rejection> {
    let path = format!("{BUCKETS}/{name}");
    let data = to_json(bucket)?;
    match cx.tree_mut().set(&path, data.clone()) {
        Err(TreeError::NoNode) => {}
        result => return Ok(result.map(drop)?),
    }
    with_parent(cx, BUCKETS, |cx| cx.tree_mut().create(&path, data.clone()))?;
    // The first bucket starts the search for full ones.
    if cx.tree().stat(BUCKETS)?.is_some_and(|of| of.children == 1) {
        let due = cx.now().plus_millis(FULL_MS);
        cx.timers().set(TIMER_FULL, due, "")?;
    }
    Ok(())
}
