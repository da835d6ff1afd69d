//! Step 2: requests wait in a fair queue.

use folkmoot_sdk::prelude::*;

/// A semaphore with three permits.
#[derive(Default)]
pub struct Semaphore;

impl FairQueue for Semaphore {
    type Request = ();
    type Reply = Grant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        (): &(),
    ) -> Result<Option<Grant>, Rejection> {
        if cx.tree().children("holders", None, 3)?.len() == 3 {
            return Ok(None);
        }
        let prefix = format!("holders/{name}#");
        Ok(Some(Grant::create_numbered(cx, &prefix, "", session)?))
    }
}

impl Recipe for Semaphore {
    fn describe() -> Description {
        Description::new("my-semaphore", "0.2.0")
            .operation("acquire", "Acquires a permit, and waits for it.")
            .grants()
            .may_wait()
            .operation(
                "release",
                "Takes the reply of `acquire`, and returns the permit.",
            )
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let name = QueueName::parse("permit".to_owned())?;
                self.enter(cx, &name, &(), operation.max_wait()?)?
                    .or_rejection(|| Rejection::new("held", "all permits are taken"))
            }
            "release" => self.release(cx, &operation.arguments()?),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}
folkmoot_sdk::export!(Semaphore);

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    #[test]
    fn the_fourth_session_waits() {
        let mut mount = Mount::of::<Semaphore>();
        let sessions = [0; 4].map(|_| mount.open_session());
        for session in &sessions[..3] {
            mount.call(*session, "acquire", json!({}));
        }
        let ticket = mount.call_and_wait(sessions[3], "acquire", json!({}));
        mount.close_session(sessions[1]);
        assert!(!mount.waits(ticket));
    }

    #[test]
    fn a_request_can_refuse_to_wait() {
        let mut mount = Mount::of::<Semaphore>();
        let session = mount.open_session();
        for _ in 0..3 {
            mount.call(session, "acquire", json!({"wait_ms": 0}));
        }
        let rejection = mount.call_rejected(session, "acquire", json!({"wait_ms": 0}));
        assert_eq!(rejection.code, "held");
    }

    #[test]
    fn lost_events_delay_nobody() {
        let mut mount = Mount::of::<Semaphore>();
        let sessions = [0; 4].map(|_| mount.open_session());
        for session in &sessions[..3] {
            mount.call(*session, "acquire", json!({}));
        }
        let ticket = mount.call_and_wait(sessions[3], "acquire", json!({}));
        mount.hold_events();
        mount.close_session(sessions[1]);
        mount.lose_events();
        mount.deliver_events();
        assert!(!mount.waits(ticket));
    }
}
