//! A recipe whose grants have a deadline: one holder for each name, for `for_ms` at most.

use folkmoot_sdk::fair_queue::TimedGrant;
use folkmoot_sdk::prelude::*;
use serde::{Deserialize, Serialize};

/// The beginning of the name of the timer that ends a grant.
const TIMER_END: &str = "end#";

/// Permits that end by themselves.
#[derive(Debug, Default)]
pub struct Permits;

/// What a waiter has asked for.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    for_ms: u64,
    asked: LogTime,
}

impl FairQueue for Permits {
    type Request = Request;
    type Reply = TimedGrant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &Request,
    ) -> Result<Option<TimedGrant>, Rejection> {
        let holder = format!("holders/{name}");
        if cx.tree().stat(&holder)?.is_some() {
            return Ok(None);
        }
        let grant = Grant::create(cx, holder, "", session)?;
        let end = cx.now().plus_millis(request.for_ms);
        // This replaces the timer of the former holder.
        let timer = format!("{TIMER_END}{name}");
        cx.timers().set(&timer, end, grant.token.to_string())?;
        Ok(Some(grant.until(request.asked, end)))
    }
}

impl Recipe for Permits {
    fn describe() -> Description {
        Description::new("permits", "0.1.0")
            .handles_changed_nodes()
            .operation(
                "acquire",
                "Waits for the permit `name`, which lasts `for_ms`.",
            )
            .grants()
            .may_wait()
            .operation(
                "release",
                "Takes the token and the guard of a permit, and ends it.",
            )
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let name = QueueName::parse(operation.argument("name")?)?;
                let request = Request {
                    for_ms: operation.argument("for_ms")?,
                    asked: cx.now(),
                };
                let entered = self.enter(cx, &name, &request, operation.max_wait()?)?;
                entered.or_rejection(|| Rejection::new("held", "the permit is held"))
            }
            "release" => self.release(cx, &operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        let Event::Timer { name, payload, .. } = &event else {
            return self.settle_after(cx, &event);
        };
        let Some(name) = name.strip_prefix(TIMER_END).and_then(QueueName::of_path) else {
            return self.settle_after(cx, &event);
        };
        // The event can arrive after the next grant.
        let holder = format!("holders/{name}");
        let token = cx.tree().stat(&holder)?.map(|node| node.czxid.to_string());
        if token.is_some_and(|token| token.as_bytes() == payload) {
            cx.tree_mut().delete(&holder)?;
        }
        self.settle(cx, &name)
    }
}

folkmoot_sdk::export!(Permits);
