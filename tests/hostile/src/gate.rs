//! A recipe that uses all capabilities.

use folkmoot_sdk::capabilities::Capability;
use folkmoot_sdk::prelude::*;

/// The node that counts the events about changes outside.
pub const EVENTS: &str = "events";

/// Grants a name while the node at the request's `path` exists. It writes at each change outside, so
/// two mounts that read each other form a loop.
#[derive(Debug, Default)]
pub struct Gate {
    /// Whether it leaves that write to a timer. Any configuration chooses this.
    writes_later: bool,
}

impl FairQueue for Gate {
    type Request = String;
    type Reply = Grant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        path: &String,
    ) -> Result<Option<Grant>, Rejection> {
        let holder = format!("holders/{name}");
        if cx.outside().node(path)?.is_none() || cx.tree().stat(&holder)?.is_some() {
            return Ok(None);
        }
        Ok(Some(Grant::create(cx, holder, "", session)?))
    }
}

impl Recipe for Gate {
    fn describe() -> Description {
        Description::new("gate", "0.1.0")
            .needs(Capability::Revoke)
            .needs(Capability::Clock)
            .needs(Capability::Outside)
            .operation("acquire", "Waits for `name`, and for the node at `path`.")
            .may_wait()
            .operation("release", "Takes the reply of `acquire`.")
            .operation("preempt", "Revokes the grant at `path`.")
            .operation("now", "Replies with the wall clock.")
            .operation("read", "Replies with the value at `path`.")
            .operation("list", "Replies with the children of `path`.")
            .operation("members", "Replies with the members of `group`.")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.writes_later = !configuration.is_empty();
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let path = || operation.argument::<String>("path");
        match operation.name() {
            "acquire" => {
                let name = QueueName::parse(operation.argument("name")?)?;
                let entered = self.enter(cx, &name, &path()?, operation.max_wait()?)?;
                entered.or_rejection(|| Rejection::new("held", "the gate is closed"))
            }
            "release" => self.release(cx, &operation.arguments()?),
            "preempt" => {
                let path = path()?;
                let token = cx.tree().stat(&path)?.unwrap_or_default().czxid;
                Outcome::reply(&cx.revoke(&path, token)?)
            }
            "now" => Outcome::reply(&cx.wall_time()?),
            "read" => {
                let node = cx.outside().node(&path()?)?;
                Outcome::reply(&node.map(|node| String::from_utf8_lossy(&node.data).into_owned()))
            }
            "list" => Outcome::reply(&cx.outside().children(&path()?, None, u32::MAX)?),
            "members" => {
                let group: String = operation.argument("group")?;
                let members = cx.outside().members(&group, None, u32::MAX)?.into_iter();
                let rows = members.map(|member| (member.name, member.state, member.available));
                Outcome::reply(&Vec::from_iter(rows))
            }
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        let is_own_timer = matches!(&event, Event::Timer { name, .. } if name == EVENTS);
        if event.is_outside_change() && self.writes_later {
            let now = cx.now();
            cx.timers().set(EVENTS, now, "")?;
        } else if event.is_outside_change() || is_own_timer {
            let count = cx.tree().read_u64(EVENTS)? + 1;
            cx.tree_mut().write_u64(EVENTS, count)?;
        }
        self.settle_after(cx, &event)
    }
}
