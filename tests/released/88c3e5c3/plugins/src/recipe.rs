//! A recipe with derived schemas: one job at a time, whose holder reports its outcome.

use folkmoot_sdk::fair_queue::Release;
use folkmoot_sdk::policy::configuration;
use folkmoot_sdk::prelude::*;
use schemars::JsonSchema;
use serde::Deserialize;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Job {
    /// The outcome of a holder that sends none.
    presumed: u64,
}

impl Recipe for Job {
    fn describe() -> Description {
        Description::new("job", "1.0.0")
            .succeeds("task")
            .configured_by(schema::<Self>())
            .operation("acquire", "Begins the job.")
            .replies(schema::<Grant>())
            .grants()
            .operation("release", "Ends the job, and returns its outcome.")
            .takes(schema::<Release<u64>>())
            .replies(schema::<u64>())
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let session = cx.caller()?;
                Outcome::reply(&Grant::create(cx, "jobs/only".to_owned(), "", session)?)
            }
            "release" => {
                let release: Release<u64> = operation.arguments()?;
                release.grant().check(cx)?;
                cx.tree_mut().delete("jobs/only")?;
                Outcome::reply(&release.outcome.unwrap_or(self.presumed))
            }
            _ => Err(operation.unknown()),
        }
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_release_can_carry_an_outcome() {
        let mut mount = Mount::configured::<Job>(br#"{"presumed":3}"#);
        let session = mount.open_session();
        let grant = mount.call(session, "acquire", json!({}));
        assert_eq!(mount.call(session, "release", grant), 3);
        let mut grant = mount.call(session, "acquire", json!({}));
        grant["outcome"] = json!(7);
        assert_eq!(mount.call(session, "release", grant), 7);
    }

    #[test]
    fn the_description_has_the_derived_schemas() {
        let described = json!(Job::describe());
        assert_eq!(described["succeeds"], json!(["task"]));
        let presumed = &described["configuration"]["properties"]["presumed"];
        assert_eq!(presumed["type"], "integer");
        assert_eq!(described["operations"][0]["grants"], true);
        let required = &described["operations"][1]["arguments"]["required"];
        assert_eq!(required, &json!(["guard", "token"]));
    }
}
