//! Permits to reboot: one host in each zone, and a limited number in all.
//!
//! A permit belongs to a host and not to a session, because the reboot ends the session. So it is the
//! persistent node `holders/ZONE`. It ends when the host releases it, or at its deadline.

use std::num::NonZeroU64;

use folkmoot_sdk::fair_queue::{TimedGrant, with_parent};
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::policy::{self, BAD_CONFIGURATION};
use folkmoot_sdk::prelude::*;
use serde::{Deserialize, Serialize};

/// The parent of the permits. The timer of a permit has the name of its node.
const HOLDERS: &str = "holders";
/// The highest limit. One call can then examine all permits.
const PERMITS_MAX: u32 = 100;
/// The maximum length of a host's name, as in the DNS.
const HOST_BYTES_MAX: usize = 253;

/// The recipe. Its fields are the configuration of the mount.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RebootPermits {
    /// The number of permits in all zones together. With 0, every host waits.
    at_most: u32,
    /// The time from the grant of a permit to its deadline.
    duration_ms: NonZeroU64,
}

impl Default for RebootPermits {
    fn default() -> Self {
        Self {
            at_most: 1,
            duration_ms: const { NonZeroU64::new(30 * 60 * 1000).unwrap() },
        }
    }
}

/// The arguments of `acquire`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Acquire {
    host: String,
    zone: String,
    #[serde(default)]
    wait_ms: MaxWait,
}

/// A host, and one form of the arguments of `release`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Host {
    host: String,
    zone: String,
}

/// A request in the queue.
#[derive(Debug, Deserialize, Serialize)]
pub struct Request {
    host: String,
    /// The node that the permit will have.
    guard: String,
    asked: LogTime,
}

/// The value of a permit's node.
#[derive(Deserialize, Serialize)]
struct Permit {
    host: String,
    deadline: LogTime,
}

/// The reply to `acquire`.
#[derive(Debug, Serialize)]
pub struct Granted {
    #[serde(flatten)]
    grant: TimedGrant,
    remaining_ms: u64,
}

/// The reply to `release`.
#[derive(Serialize)]
struct Released {
    released: bool,
}

impl Recipe for RebootPermits {
    fn describe() -> Description {
        Description::new("reboot-permits", "0.1.0")
            .view("Permits", "holders/{zone}")
            .operation(
                "acquire",
                "Waits until `host` in `zone` may reboot. A host that has a permit gets it again.",
            )
            .grants()
            .may_wait()
            .rejects("held")
            .operation(
                "release",
                "Ends the permit of `host` in `zone`, or the one with this `token` and `guard`.",
            )
            .rejects("not-holder")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        if self.at_most > PERMITS_MAX {
            let message = format!("at_most cannot exceed {PERMITS_MAX}");
            return Err(Rejection::new(BAD_CONFIGURATION, message));
        }
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => self.acquire(cx, operation.arguments()?),
            // `folkmoot hold` sends the token and the guard, which a host has lost after its reboot.
            "release" => match operation.arguments() {
                Ok(grant) => self.release_grant(cx, &grant),
                Err(_) => self.release_host(cx, &operation.arguments()?),
            },
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        if event == Event::Resync {
            // The lost events can include those of timers. Serving the queue needs a call of its own.
            for zone in cx.tree().children(HOLDERS, None, PERMITS_MAX)? {
                let guard = format!("{HOLDERS}/{zone}");
                if let Some(permit) = permit_at(cx, &guard)? {
                    cx.timers().set(&guard, permit.deadline, "")?;
                }
            }
            let now = cx.now();
            return Ok(self.settle_at(cx, &queue()?, now)?);
        }
        // The event of a timer can arrive after the zone's next grant, so the node decides.
        if let Event::Timer { name, .. } = &event
            && is_guard(name)
            && permit_at(cx, name)?.is_some_and(|permit| permit.deadline <= cx.now())
        {
            return self.end(cx, name);
        }
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(RebootPermits);

impl FairQueue for RebootPermits {
    type Request = Request;
    type Reply = Granted;

    /// A host whose zone is busy does not hold up other zones. It cannot starve: once its zone is
    /// free, no later request passes it.
    fn passes_over(
        &self,
        cx: &Context,
        _: &QueueName,
        request: &Request,
    ) -> Result<bool, Rejection> {
        Ok(cx.tree().stat(&request.guard)?.is_some())
    }

    fn grant(
        &self,
        cx: &mut Context,
        _: &QueueName,
        _: SessionId,
        request: &Request,
    ) -> Result<Option<Granted>, Rejection> {
        let permits = cx.tree().stat(HOLDERS)?.map_or(0, |node| node.children);
        if permits >= self.at_most.into() {
            return Ok(None);
        }
        let deadline = cx.now().plus_millis(self.duration_ms.get());
        let host = request.host.clone();
        let value = to_json(&Permit { host, deadline })?;
        // The timer comes first: if there are too many, no permit is left without one.
        cx.timers().set(&request.guard, deadline, "")?;
        let create = |cx: &mut Context| cx.tree_mut().create(&request.guard, value.clone());
        let token = with_parent(cx, HOLDERS, create)?;
        Ok(Some(request.reply(token, cx.now(), deadline)))
    }

    fn follows_sessions(&self) -> bool {
        false
    }
}

impl RebootPermits {
    fn acquire(&self, cx: &mut Context, arguments: Acquire) -> Result<Outcome, Rejection> {
        let host = Host {
            host: arguments.host,
            zone: arguments.zone,
        };
        let request = Request {
            guard: host.guard()?,
            host: host.host,
            asked: cx.now(),
        };
        // A script that has crashed before the reboot must not wait for its own permit.
        if let Some(permit) = permit_at(cx, &request.guard)?
            && let Some(node) = cx.tree().stat(&request.guard)?
            && permit.host == request.host
            && permit.deadline > cx.now()
        {
            return Outcome::reply(&request.reply(node.czxid, cx.now(), permit.deadline));
        }
        let entered = self.enter(cx, &queue()?, &request, arguments.wait_ms)?;
        entered.or_rejection(|| Rejection::new("held", "no permit is free"))
    }

    /// Succeeds without a permit too, so that a host can call it after every boot.
    fn release_host(&self, cx: &mut Context, host: &Host) -> Result<Outcome, Rejection> {
        let guard = host.guard()?;
        let released = permit_at(cx, &guard)?.is_some_and(|permit| permit.host == host.host);
        if released {
            self.end(cx, &guard)?;
        }
        Outcome::reply(&Released { released })
    }

    fn release_grant(&self, cx: &mut Context, grant: &Grant) -> Result<Outcome, Rejection> {
        let token = cx.tree().stat(&grant.guard)?.map(|node| node.czxid);
        if !is_guard(&grant.guard) || token != Some(grant.token) {
            return Err(Rejection::new("not-holder", "this permit has ended"));
        }
        self.end(cx, &grant.guard)?;
        Outcome::reply(&Released { released: true })
    }

    /// Ends a permit, and serves the hosts that wait.
    fn end(&self, cx: &mut Context, guard: &str) -> Result<(), Rejection> {
        cx.tree_mut().delete(guard)?;
        cx.timers().cancel(guard);
        self.settle(cx, &queue()?)
    }
}

impl Host {
    /// Checks the names, and returns the path of the zone's permit.
    fn guard(&self) -> Result<String, Rejection> {
        if !(1..=HOST_BYTES_MAX).contains(&self.host.len()) {
            let message = format!("the name of a host must have 1 to {HOST_BYTES_MAX} bytes");
            return Err(Rejection::bad_arguments(message));
        }
        let zone = QueueName::parse(self.zone.clone())?;
        Ok(format!("{HOLDERS}/{zone}"))
    }
}

impl Request {
    fn reply(&self, token: Zxid, now: LogTime, deadline: LogTime) -> Granted {
        let guard = self.guard.clone();
        Granted {
            grant: Grant { token, guard }.until(self.asked, deadline),
            remaining_ms: deadline.0.saturating_sub(now.0),
        }
    }
}

/// Returns the only queue. One for each zone would lose the order between the zones.
fn queue() -> Result<QueueName, Rejection> {
    QueueName::parse("hosts".to_owned())
}

fn is_guard(path: &str) -> bool {
    path.split_once('/').is_some_and(|(top, _)| top == HOLDERS)
}

/// Returns the permit in a node. Another value, which an operator has written, blocks the zone until
/// the node is deleted.
fn permit_at(cx: &Context, guard: &str) -> Result<Option<Permit>, TreeError> {
    match cx.tree().read_json(guard) {
        Err(error) if error.code() == "bad-value" => Ok(None),
        permit => permit,
    }
}
