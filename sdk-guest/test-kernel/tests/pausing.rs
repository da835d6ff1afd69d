//! Fair queues that cannot serve all requests in one call.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::json;

/// A gate that admits everybody once it is open. Fifty of its grants exceed the host calls of a call.
#[derive(Default)]
struct Gate<const IS_ALWAYS_LOW: bool>;

impl<const IS_ALWAYS_LOW: bool> FairQueue for Gate<IS_ALWAYS_LOW> {
    type Request = ();
    type Reply = ();

    fn grant(
        &self,
        cx: &mut Context,
        _: &QueueName,
        _: SessionId,
        (): &(),
    ) -> Result<Option<()>, Rejection> {
        for _ in 0..100 {
            cx.tree().stat("")?;
        }
        Ok(cx.tree().stat("open")?.map(drop))
    }

    fn should_pause(&self, cx: &Context) -> bool {
        IS_ALWAYS_LOW || cx.budget().is_low()
    }
}

impl<const IS_ALWAYS_LOW: bool> Recipe for Gate<IS_ALWAYS_LOW> {
    fn describe() -> Description {
        Description::new("gate", "0.1.0")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let name = QueueName::parse("gate".to_owned())?;
        if operation.name() == "open" {
            cx.tree_mut().create("open", "")?;
            return Outcome::reply(&self.settle(cx, &name)?);
        }
        let entered = self.enter(cx, &name, &(), operation.max_wait()?)?;
        entered.or_rejection(|| Rejection::new("held", "the gate is closed"))
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

#[test]
fn a_queue_pauses_when_its_budget_is_low_and_still_serves_everybody() {
    for mut mount in [Mount::of::<Gate<false>>(), Mount::of::<Gate<true>>()] {
        let session = mount.open_session();
        let tickets = [(); 60].map(|()| mount.call_and_wait(session, "pass", json!({})));
        mount.call(session, "open", json!({}));
        assert!(!mount.waits(tickets[0]) && mount.waits(tickets[10]));
        mount.advance_millis(60);
        for ticket in tickets {
            let passed = Completion::Reply(json!(null));
            assert_eq!(mount.completion(ticket), Some(passed));
        }
    }
}

/// Admits each request at the time that it names. Only the operation `plan` sets a timer.
#[derive(Default)]
struct Timetable;

impl FairQueue for Timetable {
    type Request = u64;
    type Reply = ();

    fn grant(
        &self,
        cx: &mut Context,
        _: &QueueName,
        _: SessionId,
        at: &u64,
    ) -> Result<Option<()>, Rejection> {
        Ok((cx.now().0 >= *at).then_some(()))
    }
}

impl Recipe for Timetable {
    fn describe() -> Description {
        Description::new("timetable", "0.1.0")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let name = QueueName::parse("hall/gate".to_owned())?;
        if operation.name() == "settle" {
            return Outcome::reply(&self.settle(cx, &name)?);
        }
        let at: u64 = operation.argument("at")?;
        if operation.name() == "plan" {
            return Outcome::reply(&self.settle_at(cx, &name, LogTime(at))?);
        }
        let entered = self.enter(cx, &name, &at, MaxWait::Unlimited)?;
        entered.or_rejection(|| Rejection::new("held", "it is too early"))
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

#[test]
fn a_pause_and_settle_at_do_not_replace_each_others_timer() {
    for plans_first in [true, false] {
        let mut mount = Mount::of::<Timetable>();
        let session = mount.open_session();
        let now = mount.now().0;
        let (soon, later) = (json!({"at": now + 10}), json!({"at": now + 1_000}));
        let early = [(); 60].map(|()| mount.call_and_wait(session, "pass", soon.clone()));
        let late = mount.call_and_wait(session, "pass", later.clone());
        mount.advance_millis(10);
        if plans_first {
            mount.call(session, "plan", later.clone());
        }
        mount.call(session, "settle", json!({}));
        assert!(!mount.waits(early[0]) && mount.waits(early[59]));
        if !plans_first {
            mount.call(session, "plan", later);
        }
        mount.advance_millis(100);
        assert!(!mount.waits(early[59]) && mount.waits(late));
        mount.advance_millis(1_000);
        assert_eq!(mount.completion(late), Some(Completion::Reply(json!(null))));
    }
}
