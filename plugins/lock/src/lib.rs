//! The standard plugin `lock`: named locks, exclusive or shared, with fair queues.
//!
//! It uses these nodes below the mount:
//!
//! - `holders/NAME` exists while a session holds the lock NAME exclusively. It is an ephemeral node
//!   of that session, created at the grant. Its `czxid` is the fencing token: a write that is
//!   guarded with this path and token succeeds only while the grant lasts.
//! - `readers/NAME#NUMBER` is the same for each session that shares the lock.
//! - `queue/NAME#NUMBER` is a waiting request.
//! - `delays/NAME` exists only if the mount has a delay: see [`Lock::delay_ms`].
//!
//! The kernel thus deletes everything that belongs to an ended session, even if this plugin fails,
//! and the plugin then grants the lock to the next session when it handles the event. Until then, a
//! lock can be free while sessions wait for it. Every call looks at the queue first, so that no
//! session overtakes another.

use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;
use serde_json::json;

/// The parent of the exclusive holders' nodes.
const HOLDERS: &str = "holders";
/// The parent of the nodes of those who share a lock.
const READERS: &str = "readers";
/// The parent of the delays.
const DELAYS: &str = "delays";
/// The number of delays that the end of a session starts. The others start with the next request.
const DELAYS_MAX: usize = 50;
/// The beginning of the name of the timer for the end of a delay.
const TIMER_DELAY: &str = "delay#";

/// Named locks with fair queues. The fields are the configuration of the mount.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Lock {
    /// Whether a session that acquires a lock several times must release it as often. Otherwise the
    /// first release frees the lock.
    reentrant: bool,
    /// The time for which nobody gets a lock whose holder has lost its session without a release.
    /// It protects resources that do not check fencing tokens.
    delay_ms: u64,
}

impl Recipe for Lock {
    fn describe() -> Description {
        Description::new("lock", env!("CARGO_PKG_VERSION"))
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "reentrant": {"type": "boolean"},
                    "delay_ms": {"type": "integer", "minimum": 0},
                },
                "additionalProperties": false,
            }))
            .handles_changed_nodes()
            .operation(
                "acquire",
                "Acquires the lock `name`. Replies with a fencing token and the path of its guard \
                 node, relative to the mount. `wait_ms` limits the wait: 0 does not wait, and null \
                 or no value sets no limit. With `shared`, several sessions can hold the lock at \
                 the same time, but none exclusively.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "name": {"type": "string", "minLength": 1, "maxLength": QueueName::BYTES_MAX},
                    "shared": {"type": "boolean"},
                    "wait_ms": {"type": ["integer", "null"], "minimum": 0},
                },
                "required": ["name"],
                "additionalProperties": false,
            }))
            .replies(Grant::schema())
            .grants()
            .rejects("held")
            .rejects("bad-name")
            .may_wait()
            .operation(
                "release",
                "Takes the reply of `acquire`, releases the lock, and grants it to the next \
                 session in the queue.",
            )
            .takes(json!({
                "type": "object",
                "properties": {
                    "token": {"type": "integer", "minimum": 1},
                    "guard": {"type": "string"},
                    "name": {"type": "string", "description": "instead of the guard"},
                },
                "required": ["token"],
                "additionalProperties": false,
            }))
            .replies(json!({"type": "object"}))
            .rejects("not-holder")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => self.acquire(cx, operation.arguments()?),
            "release" => self.release_one(cx, &grant_to_release(&operation)?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        match &event {
            Event::SessionClosed { removed, .. } if self.delay_ms > 0 => {
                let lost = removed.iter().filter(|path| path.starts_with(HOLDERS));
                for path in lost.take(DELAYS_MAX) {
                    if let Some(name) = QueueName::of_path(path) {
                        self.is_free(cx, &name)?;
                    }
                }
            }
            Event::Timer { name, .. } => {
                if let Some(name) = name.strip_prefix(TIMER_DELAY) {
                    let name = QueueName::parse(name.to_owned())?;
                    self.is_free(cx, &name)?;
                    return self.settle(cx, &name);
                }
            }
            _ => {}
        }
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Lock);

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Acquire {
    name: String,
    #[serde(default)]
    shared: bool,
    #[serde(default)]
    wait_ms: MaxWait,
}

/// Returns the argument of `release`. Callers of the first release pass the name of the lock in
/// place of the guard.
fn grant_to_release(operation: &Operation) -> Result<Grant, Rejection> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct ByName {
        name: String,
        token: Zxid,
    }

    operation.arguments().or_else(|rejection| {
        let ByName { name, token } = operation.arguments().or(Err(rejection))?;
        let guard = holder_of(&QueueName::parse(name)?);
        Ok(Grant { token, guard })
    })
}

/// A waiting request.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Request {
    #[serde(default)]
    shared: bool,
}

impl FairQueue for Lock {
    type Request = Request;
    type Reply = Grant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &Request,
    ) -> Result<Option<Grant>, Rejection> {
        if !self.is_free(cx, name)? {
            return Ok(None);
        }
        if request.shared {
            let prefix = format!("{READERS}/{name}#");
            return Ok(Some(Grant::create_numbered(cx, &prefix, "", session)?));
        }
        if has_readers(cx, name)? {
            return Ok(None);
        }
        let grant = Grant::create(cx, holder_of(name), "", session)?;
        if self.delay_ms > 0 {
            cx.tree_mut().ensure(DELAYS)?;
            cx.tree_mut().put(&delay_of(name), "")?;
        }
        Ok(Some(grant))
    }
}

impl Lock {
    fn acquire(&self, cx: &mut Context, arguments: Acquire) -> Result<Outcome, Rejection> {
        let name = QueueName::parse(arguments.name)?;
        let shared = arguments.shared;
        if !shared && let Some(grant) = self.acquire_again(cx, &name)? {
            return Outcome::reply(&grant);
        }
        let wait = match arguments.wait_ms {
            // This call begins the delay of a lost lock. A rejection would undo that.
            MaxWait::Millis(0) if self.is_lost(cx, &name)? => MaxWait::Millis(1),
            wait => wait,
        };
        self.enter(cx, &name, &Request { shared }, wait)?
            .or_rejection(|| held(cx, &name))
    }

    /// Returns the grant of a session that already holds the lock exclusively.
    fn acquire_again(
        &self,
        cx: &mut Context,
        name: &QueueName,
    ) -> Result<Option<Grant>, Rejection> {
        let guard = holder_of(name);
        let holder = cx.tree().stat(&guard)?;
        let Some(holder) = holder.filter(|holder| holder.owner == cx.session()) else {
            return Ok(None);
        };
        if self.reentrant {
            let again = again_of(cx, &guard)? + 1;
            cx.tree_mut().write_u64(&guard, again)?;
        }
        let token = holder.czxid;
        Ok(Some(Grant { token, guard }))
    }

    fn release_one(&self, cx: &mut Context, grant: &Grant) -> Result<Outcome, Rejection> {
        grant.check(cx)?;
        if self.reentrant
            && let Some(again) = again_of(cx, &grant.guard)?.checked_sub(1)
        {
            cx.tree_mut().write_u64(&grant.guard, again)?;
            return Outcome::reply(&serde_json::Map::new());
        }
        if self.delay_ms > 0
            && let Some(name) = grant.guard.strip_prefix(HOLDERS)
        {
            cx.tree_mut().delete(&format!("{DELAYS}{name}"))?;
        }
        self.release(cx, grant)
    }

    /// Returns whether no session holds the lock exclusively, and no delay prevents its next grant.
    ///
    /// The node of the delay is empty while the lock is held, and then contains the end of the delay.
    fn is_free(&self, cx: &mut Context, name: &QueueName) -> Result<bool, Rejection> {
        if cx.tree().stat(&holder_of(name))?.is_some() {
            return Ok(false);
        }
        let path = delay_of(name);
        if self.is_lost(cx, name)? {
            let end = cx.now().plus_millis(self.delay_ms);
            cx.tree_mut().write_u64(&path, end.0)?;
            cx.timers().set(&format!("{TIMER_DELAY}{name}"), end, "")?;
            return Ok(false);
        }
        if self.delay_ms > 0 && cx.now() < LogTime(cx.tree().read_u64(&path)?) {
            return Ok(false);
        }
        if self.delay_ms > 0 {
            cx.tree_mut().delete(&path)?;
        }
        Ok(true)
    }

    /// Returns whether the last holder has lost its session without a release, and the delay has not
    /// begun yet.
    fn is_lost(&self, cx: &Context, name: &QueueName) -> Result<bool, Rejection> {
        if self.delay_ms == 0 || cx.tree().stat(&holder_of(name))?.is_some() {
            return Ok(false);
        }
        let delay = cx.tree().node(&delay_of(name))?;
        Ok(delay.is_some_and(|delay| delay.data.is_empty()))
    }
}

fn delay_of(name: &QueueName) -> String {
    format!("{DELAYS}/{name}")
}

fn holder_of(name: &QueueName) -> String {
    format!("{HOLDERS}/{name}")
}

fn has_readers(cx: &Context, name: &QueueName) -> Result<bool, Rejection> {
    let prefix = format!("{name}#");
    let page = cx.tree().children(READERS, Some(&prefix), 1)?;
    Ok(page.iter().any(|reader| reader.starts_with(&prefix)))
}

/// Returns how often the holder has acquired its lock again.
fn again_of(cx: &Context, guard: &str) -> Result<u64, Rejection> {
    match cx.tree().node(guard)? {
        Some(node) if !node.data.is_empty() => Ok(cx.tree().read_u64(guard)?),
        _ => Ok(0),
    }
}

/// Returns the rejection for a call that does not wait. The lock can also be free, if the event
/// about its last holder has not been handled yet.
fn held(cx: &Context, name: &QueueName) -> Rejection {
    match cx.tree().stat(&holder_of(name)) {
        Ok(Some(holder)) => Rejection::new("held", "another session holds the lock")
            .with("holder", holder.owner.unwrap_or_default())
            .with("token", holder.czxid),
        _ => Rejection::new("held", "other sessions hold the lock or wait for it"),
    }
}
