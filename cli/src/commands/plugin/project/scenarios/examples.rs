//! Finds valid calls of the operations that grant, for the check of their [contract](super::contract).
//!
//! Only the author can say which configuration, arguments and earlier calls an operation needs. So the
//! calls come from the scenarios. The schema is the last resort.

use folkmoot_proto::reply::Outcome;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::changes::{Changes, Replaceable as _};
use super::{Stage, first_word};

/// The number of different calls that are kept for each operation, among those that were granted and
/// among those that waited. The check of each plays its scenario again.
const EXAMPLES_MAX: usize = 3;
/// The longest string, and the deepest object, that a schema can ask for.
const GUESS_SIZE_MAX: u64 = 256;
const GUESS_DEPTH_MAX: usize = 8;

/// An operation in a recipe's description.
#[derive(Deserialize)]
pub(super) struct Declared {
    pub(super) name: String,
    #[serde(default)]
    grants: Value,
    #[serde(default)]
    arguments: Value,
}

/// Returns the operations that declare `grants`.
pub(super) fn granting(description: &str) -> Vec<Declared> {
    #[derive(Default, Deserialize)]
    struct Description {
        operations: Vec<Declared>,
    }

    let Description { mut operations } = serde_json::from_str(description).unwrap_or_default();
    operations.retain(|operation| operation.grants == true);
    operations
}

/// A line of a scenario.
#[derive(Clone)]
struct Line {
    session: String,
    text: String,
    is_check: bool,
}

/// A call that a recipe has granted, or has made wait.
pub(super) struct Example {
    before: Vec<Line>,
    pub(super) session: String,
    pub(super) operation: String,
    pub(super) arguments: Map<String, Value>,
    pub(super) has_waited: bool,
}

impl Example {
    /// Brings a new stage to the point before the call.
    pub(super) fn prepare(&self, stage: &mut Changes) -> Result<(), String> {
        self.before.iter().try_for_each(|line| match line.is_check {
            true => stage.check(&line.session, &line.text),
            false => stage.act(&line.session, &line.text),
        })
    }

    /// Returns the line that has given the session its identity and roles.
    pub(super) fn identity(&self) -> Option<&str> {
        let mut lines = self.before.iter().rev();
        let found = lines.find(|line| {
            line.session == self.session && !line.is_check && line.text.starts_with('@')
        });
        found.map(|line| line.text.as_str())
    }
}

/// A stage that keeps the examples among its calls.
pub(super) struct Collector<'a> {
    stage: Changes,
    granting: &'a [Declared],
    played: Vec<Line>,
    examples: &'a mut Vec<Example>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(
        stage: Changes,
        granting: &'a [Declared],
        examples: &'a mut Vec<Example>,
    ) -> Self {
        Self {
            stage,
            granting,
            played: Vec::new(),
            examples,
        }
    }

    /// Tries the simplest calls of an operation, until the recipe accepts one.
    pub(super) fn guess(&mut self, operation: &Declared) {
        let by_schema = simplest(&operation.arguments, 0).to_string();
        for arguments in [by_schema.as_str(), r#"{"name": "a"}"#] {
            let known = self.examples.len();
            let played = self.act("", &format!("{} {arguments}", operation.name));
            if played.is_err() || self.examples.len() > known {
                return;
            }
        }
    }

    /// Returns the example in a line that has just been played, if it is a new one.
    fn example(&mut self, session: &str, line: &str) -> Option<Example> {
        let (operation, arguments) = first_word(line);
        self.granting.iter().find(|it| it.name == operation)?;
        let calls = self.stage.calls_of_built()?;
        let has_waited = matches!(calls.reply(session).ok()?, Outcome::Waiting(_));
        let mut arguments: Map<String, Value> = match arguments {
            "" => Map::new(),
            json => serde_json::from_str(&calls.expand(json).ok()?).ok()?,
        };
        if operation == super::contract::ACQUIRE {
            arguments.remove(super::contract::WAIT_MS);
        }
        let is_alike = |it: &&Example| it.operation == operation && it.has_waited == has_waited;
        let alike = Vec::from_iter(self.examples.iter().filter(is_alike));
        let is_new = alike.iter().all(|it| it.arguments != arguments);
        (is_new && alike.len() < EXAMPLES_MAX).then(|| Example {
            before: self.played.clone(),
            session: session.to_owned(),
            operation: operation.to_owned(),
            arguments,
            has_waited,
        })
    }

    fn keep(&mut self, session: &str, text: &str, is_check: bool) {
        self.played.push(Line {
            session: session.to_owned(),
            text: text.to_owned(),
            is_check,
        });
    }
}

impl Stage for Collector<'_> {
    fn act(&mut self, session: &str, line: &str) -> Result<(), String> {
        self.stage.act(session, line)?;
        let example = self.example(session, line);
        self.examples.extend(example);
        self.keep(session, line, false);
        Ok(())
    }

    fn check(&mut self, session: &str, expected: &str) -> Result<(), String> {
        self.keep(session, expected, true);
        self.stage.check(session, expected)
    }

    fn require_success(&self) -> Result<(), String> {
        self.stage.require_success()
    }
}

/// Returns a small value that probably matches a schema. Anything unknown becomes an object.
fn simplest(schema: &Value, depth: usize) -> Value {
    let listed = schema.pointer("/enum/0").or(schema.get("const"));
    if let Some(value) = listed {
        return value.clone();
    }
    let at_least = |key: &str| {
        let least = schema.get(key).and_then(Value::as_u64);
        least.unwrap_or_default().max(1)
    };
    let kind = schema.pointer("/type/0").or(schema.get("type"));
    match kind.and_then(Value::as_str) {
        Some("string") => {
            let length = at_least("minLength").min(GUESS_SIZE_MAX);
            String::from_iter((0..length).map(|_| 'a')).into()
        }
        Some("integer" | "number") => at_least("minimum").into(),
        Some("boolean") => false.into(),
        Some("array") => Value::Array(Vec::new()),
        _ => {
            let required = schema.get("required").and_then(Value::as_array);
            let required = required.filter(|_| depth < GUESS_DEPTH_MAX);
            let names = required.into_iter().flatten().filter_map(Value::as_str);
            let fields = names.map(|name| {
                let field = schema.get("properties").and_then(|all| all.get(name));
                let value = simplest(field.unwrap_or(&Value::Null), depth + 1);
                (name.to_owned(), value)
            });
            Value::Object(fields.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_guess_has_the_required_arguments() {
        let schema = json!({
            "properties": {
                "name": {"type": "string", "minLength": 2},
                "permits": {"type": ["integer", "null"], "minimum": 0},
                "mode": {"enum": ["read", "write"]},
                "shared": {"type": "boolean"},
            },
            "required": ["name", "permits", "mode"],
        });
        let expected = json!({"name": "aa", "permits": 1, "mode": "read"});
        assert_eq!(simplest(&schema, 0), expected);
        assert_eq!(simplest(&Value::Null, 0), json!({}));
    }
}
