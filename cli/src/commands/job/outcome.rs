//! The outcome of a job, which `folkmoot hold` passes to the recipe.

use folkmoot_client::Session;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
pub(super) struct Outcome {
    ok: bool,
    /// None if the command did not start, or was stopped because of its grant.
    exit_code: Option<u8>,
}

impl Outcome {
    /// A job that handles a signal can exit with 0 before its work is done.
    pub(super) fn new(exit_code: Option<u8>, was_told_to_stop: bool) -> Self {
        let ok = exit_code == Some(0) && !was_told_to_stop;
        Self { ok, exit_code }
    }
}

/// Returns whether the recipe of a mount gets the outcome. An identity that may only call the mount
/// cannot find its description. It sends the outcome, which the client omits after a rejection.
pub(super) async fn is_wanted(session: &Session, mount: &str) -> bool {
    let description = description(session, mount).await;
    description.as_ref().is_none_or(is_declared)
}

async fn description(session: &Session, path: &str) -> Option<Value> {
    let (mounts, plugins) = tokio::try_join!(session.mounts(), session.plugins()).ok()?;
    let mount = mounts.iter().find(|it| it.path == path)?;
    let plugin = plugins.iter().find(|it| it.digest == mount.digest)?;
    serde_json::from_str(&plugin.description).ok()
}

fn is_declared(description: &Value) -> bool {
    let is_release = |it: &&Value| it.get("name").and_then(Value::as_str) == Some("release");
    let operations = description.get("operations").and_then(Value::as_array);
    let release = operations.into_iter().flatten().find(is_release);
    let arguments = release.and_then(|it| it.get("arguments"));
    arguments.is_some_and(has_outcome)
}

/// Searches the whole schema, because alternatives and definitions can have the property.
fn has_outcome(schema: &Value) -> bool {
    match schema {
        Value::Object(keywords) => keywords.iter().any(|(key, value)| match key.as_str() {
            "properties" => value.get("outcome").is_some(),
            _ => has_outcome(value),
        }),
        Value::Array(schemas) => schemas.iter().any(has_outcome),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_job_that_succeeds_by_itself_is_ok() {
        for (code, was_told_to_stop, ok) in [
            (Some(0_u8), false, true),
            (Some(0), true, false),
            (Some(3), false, false),
            (None, false, false),
        ] {
            let outcome = Outcome::new(code, was_told_to_stop);
            assert_eq!(json!(outcome), json!({"ok": ok, "exit_code": code}));
        }
    }

    #[test]
    fn only_the_arguments_of_release_declare_an_outcome() {
        let declares = |name: &str, arguments: &Value| {
            is_declared(&json!({"operations": [{"name": name, "arguments": arguments}]}))
        };
        let with = json!({"properties": {"outcome": {}}});
        assert!(declares("release", &with));
        assert!(declares("release", &json!({"anyOf": [{}, with]})));
        assert!(!declares("acquire", &with));
        assert!(!declares("release", &json!({"properties": {"a": with}})));
        assert!(!declares("release", &Value::Null));
    }
}
