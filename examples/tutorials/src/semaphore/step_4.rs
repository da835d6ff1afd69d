//! Step 4: another layout of the nodes, with a migration.

use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;

/// A semaphore. Its fields are the configuration of the mount.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Semaphore {
    permits: u32,
}

/// The value of the node `total`, which version 1 of the layout did not have.
#[derive(serde::Serialize, serde::Deserialize)]
struct Total {
    granted: u64,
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
        let before: Option<Total> = cx.tree().read_json("total")?;
        let granted = before.map_or(0, |total| total.granted) + 1;
        cx.tree_mut().write_json("total", &Total { granted })?;
        let prefix = format!("holders/{name}#");
        Ok(Some(Grant::create_numbered(cx, &prefix, "", session)?))
    }
}

impl Recipe for Semaphore {
    fn describe() -> Description {
        Description::new("my-semaphore", "0.4.0")
            .state_version(2)
            .migrates_back_to(1)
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

    fn migrate(&self, cx: &mut Context, from: u64) -> Result<(), Rejection> {
        if from != 1 {
            return Err(Rejection::new(
                "no-migration",
                "only version 1 can be converted",
            ));
        }
        cx.tree_mut().write_json("total", &Total { granted: 0 })?;
        Ok(())
    }

    fn migrate_back(&self, cx: &mut Context) -> Result<(), Rejection> {
        cx.tree_mut().delete("total")?;
        Ok(())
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
    fn grants_are_counted() {
        let mut mount = Mount::of::<Semaphore>();
        let session = mount.open_session();
        for _ in 0..2 {
            let grant = mount.call(session, "acquire", json!({}));
            mount.call(session, "release", grant);
        }
        let total = mount.node("total").expect("the node of the total");
        assert_eq!(total.data, br#"{"granted":2}"#);
    }
}
