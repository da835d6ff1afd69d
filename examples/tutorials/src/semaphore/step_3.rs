//! Step 3: the number of permits is the configuration of the mount.

use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;

/// A semaphore. Its fields are the configuration of the mount.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Semaphore {
    permits: u32,
}

impl Default for Semaphore {
    fn default() -> Self {
        Self { permits: 3 }
    }
}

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
        let holders = cx.tree().children("holders", None, self.permits)?;
        if holders.len() >= self.permits as usize {
            return Ok(None);
        }
        let prefix = format!("holders/{name}#");
        Ok(Some(Grant::create_numbered(cx, &prefix, "", session)?))
    }
}

impl Recipe for Semaphore {
    fn describe() -> Description {
        Description::new("my-semaphore", "0.3.0")
            .operation("acquire", "Acquires a permit, and waits for it.")
            .grants()
            .may_wait()
            .operation(
                "release",
                "Takes the reply of `acquire`, and returns the permit.",
            )
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        Ok(())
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
    fn more_permits_admit_those_who_wait() {
        let mut mount = Mount::configured::<Semaphore>(br#"{"permits": 1}"#);
        let (one, two) = (mount.open_session(), mount.open_session());
        mount.call(one, "acquire", json!({}));
        let ticket = mount.call_and_wait(two, "acquire", json!({}));
        mount
            .configure(br#"{"permits": 2}"#)
            .expect("a valid configuration");
        assert!(!mount.waits(ticket));
    }
}
