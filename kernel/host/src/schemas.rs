//! Checks JSON against the schemas in a plugin's description. A schema loads no file and no URL.

mod cost;

use std::collections::BTreeMap;

use boon::{CompileError, Compiler, Draft, SchemeUrlLoader, ValidationError};
use folkmoot_core::plugin::ConfigurationCheck;
use serde_json::Value;
use wasmparser::{Parser, Payload};

use self::cost::{Cost, STEPS_MAX};
use crate::limits::FAULT_MESSAGE_BYTES_MAX;

/// The custom section of a component whose configurations the server checks. Others can have schemas that
/// were never true. The SDK's macros write it too.
const MARK: &str = "folkmoot:checks-configuration";
/// The name of each schema for the library.
const URL: &str = "folkmoot:///schema";
/// The number of mistakes in one message.
const MISTAKES_MAX: usize = 3;
/// The size of a configuration that a server parses. Its values can take a hundred times as much memory.
const CHECKED_BYTES_MAX: usize = 256 * 1024;

/// A schema is invalid, or a value does not match it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(String);

impl SchemaError {
    fn new(mut message: String) -> Self {
        message.truncate(message.floor_char_boundary(FAULT_MESSAGE_BYTES_MAX));
        Self(message)
    }
}

/// The schemas of a plugin, for commands and tests. Their checks have no limits.
#[derive(Debug, Default)]
pub struct Schemas {
    configuration: Option<Schema>,
    arguments: BTreeMap<String, Schema>,
    replies: BTreeMap<String, Schema>,
}

impl Schemas {
    /// Compiles all schemas of a description.
    pub fn new(description: &str) -> Result<Self, SchemaError> {
        let mut schemas = Self::for_configuration(description)?;
        let operations = field(description, "operations")?.unwrap_or_default();
        for operation in operations.as_array().into_iter().flatten() {
            let Some(name) = operation.get("name").and_then(Value::as_str) else {
                continue;
            };
            for (key, all) in [
                ("arguments", &mut schemas.arguments),
                ("reply", &mut schemas.replies),
            ] {
                if let Some(source) = operation.get(key).filter(|it| !it.is_null()) {
                    let schema = Schema::new(format!("{key} of {name}"), source.clone())?;
                    all.insert(name.to_owned(), schema);
                }
            }
        }
        Ok(schemas)
    }

    /// Compiles only the schema of the configuration.
    pub fn for_configuration(description: &str) -> Result<Self, SchemaError> {
        let source = field(description, "configuration")?;
        Ok(Self {
            configuration: source.map(Schema::for_configuration).transpose()?,
            ..Self::default()
        })
    }

    /// An empty configuration stands for the defaults, so that only the plugin can judge it.
    pub fn check_configuration(&self, json: &[u8]) -> Result<(), SchemaError> {
        check(
            self.configuration.as_ref().filter(|_| !json.is_empty()),
            json,
        )
    }

    /// Empty arguments count as an empty object, as in the SDK.
    pub fn check_arguments(&self, operation: &str, json: &[u8]) -> Result<(), SchemaError> {
        let json: &[u8] = if json.is_empty() { b"{}" } else { json };
        check(self.arguments.get(operation), json)
    }

    pub fn check_reply(&self, operation: &str, json: &[u8]) -> Result<(), SchemaError> {
        check(self.replies.get(operation), json)
    }
}

fn check(schema: Option<&Schema>, json: &[u8]) -> Result<(), SchemaError> {
    schema.map_or(Ok(()), |schema| schema.check(&schema.parse(json)?))
}

fn field(description: &str, key: &str) -> Result<Option<Value>, SchemaError> {
    let mut fields: serde_json::Map<String, Value> = serde_json::from_str(description)
        .map_err(|error| SchemaError::new(format!("the description is invalid: {error}")))?;
    Ok(fields.remove(key).filter(|it| !it.is_null()))
}

/// The schema of a configuration for a server, which limits the work of compiling and checking.
#[derive(Debug)]
pub(crate) struct Bounded {
    cost: Cost,
    schema: Schema,
}

impl Bounded {
    pub(crate) fn new(description: &str) -> Result<Self, SchemaError> {
        let source = field(description, "configuration")?.unwrap_or(Value::Bool(true));
        let cost = Cost::new(&source).map_err(|reason| {
            SchemaError::new(format!(
                "servers cannot check the schema of the configuration: {reason}"
            ))
        })?;
        let schema = Schema::for_configuration(source)?;
        Ok(Self { cost, schema })
    }

    /// Leaves a configuration to the plugin if it is too large or too deep: it can be right.
    pub(crate) fn check(&self, json: &[u8]) -> ConfigurationCheck {
        // On a new leader, any check can be the one that has compiled the schema.
        let mut steps = self.cost.steps_to_compile;
        if json.len() > CHECKED_BYTES_MAX {
            return ConfigurationCheck::new(steps, None);
        }
        let checked = self.schema.parse(json).and_then(|value| {
            let counted = self.cost.steps(&value);
            steps += counted.unwrap_or(STEPS_MAX);
            counted.map_or(Ok(()), |_| self.schema.check(&value))
        });
        ConfigurationCheck::new(steps, checked.err().map(|error| error.0))
    }
}

struct Schema {
    /// What it describes, for messages.
    subject: String,
    compiled: boon::Schemas,
    root: boon::SchemaIndex,
}

impl Schema {
    fn for_configuration(source: Value) -> Result<Self, SchemaError> {
        Self::new("configuration".to_owned(), source)
    }

    fn new(subject: String, source: Value) -> Result<Self, SchemaError> {
        let invalid = |error: CompileError| {
            let reason = match error {
                CompileError::ValidationError { src, .. } => mistakes(&src),
                other => format!("{other:#}"),
            };
            SchemaError::new(format!("the schema of the {subject} is invalid: {reason}"))
        };
        let (mut compiler, mut compiled) = (Compiler::new(), boon::Schemas::new());
        compiler.set_default_draft(Draft::V2020_12);
        // The default one reads files.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler.add_resource(URL, source).map_err(invalid)?;
        let root = compiler.compile(URL, &mut compiled).map_err(invalid)?;
        Ok(Self {
            subject,
            compiled,
            root,
        })
    }

    fn parse(&self, json: &[u8]) -> Result<Value, SchemaError> {
        serde_json::from_slice(json).map_err(|error| self.refuses(&format!("not JSON: {error}")))
    }

    fn check(&self, value: &Value) -> Result<(), SchemaError> {
        let checked = self.compiled.validate(value, self.root);
        checked.map_err(|error| self.refuses(&mistakes(&error)))
    }

    fn refuses(&self, reason: &str) -> SchemaError {
        SchemaError::new(format!("the schema refuses the {}: {reason}", self.subject))
    }
}

impl core::fmt::Debug for Schema {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_tuple("Schema").field(&self.subject).finish()
    }
}

/// Returns the first of an error's innermost causes, with their places.
fn mistakes(error: &ValidationError<'_, '_>) -> String {
    let (mut open, mut found) = (vec![error], Vec::new());
    while found.len() < MISTAKES_MAX
        && let Some(error) = open.pop()
    {
        open.extend(error.causes.iter().rev());
        if error.causes.is_empty() {
            found.push(match error.instance_location.to_string().as_str() {
                "" => error.kind.to_string(),
                place => format!("at {place}: {}", error.kind),
            });
        }
    }
    found.join("; ")
}

/// Makes servers check the configurations of a component that was just built.
pub fn mark(component: &mut Vec<u8>) {
    if !is_marked(component) {
        // The id of custom sections, the size of this one, and the length of its name.
        component.extend([0, MARK.len() as u8 + 1, MARK.len() as u8]);
        component.extend(MARK.as_bytes());
    }
}

pub(crate) fn is_marked(component: &[u8]) -> bool {
    let mut parts = Parser::new(0).parse_all(component).map_while(Result::ok);
    parts.any(|part| matches!(part, Payload::CustomSection(section) if section.name() == MARK))
}

#[cfg(test)]
mod tests {
    use folkmoot_core::plugin::CHECKS_CONFIGURATION;
    use serde_json::json;

    use super::*;
    use crate::{Manifest, World};

    fn bounded(schema: &Value) -> Result<Bounded, SchemaError> {
        Bounded::new(&json!({"configuration": schema}).to_string())
    }

    #[test]
    fn a_mark_is_found() {
        let mut component = wasm_encoder::Component::new().finish();
        assert!(!is_marked(&component));
        mark(&mut component);
        assert!(is_marked(&component));
    }

    #[test]
    fn a_component_with_an_unusable_schema_is_accepted_without_checks() {
        for (schema, is_usable) in [
            (json!({"type": "integer"}), true),
            (json!({"type": "int"}), false),
            (json!({"$ref": "#/definitions/missing"}), false),
            (json!({"pattern": "^(?!a)"}), false),
            (json!("a number"), false),
        ] {
            let json = json!({"name": "a", "version": "1", "configuration": schema}).to_string();
            let compile = || Some(Bounded::new(&json).map(drop));
            let manifest =
                Manifest::for_component(World::Rebalancer, None, &json, compile).unwrap();
            assert_eq!(
                manifest.json.contains(CHECKS_CONFIGURATION),
                is_usable,
                "{schema}"
            );
            assert_eq!(manifest.unusable_schema.is_none(), is_usable, "{schema}");
        }
    }

    #[test]
    fn a_server_uses_no_schema_whose_work_it_cannot_limit() {
        let deep = (0..40).fold(json!({}), |inner, _| json!({"not": inner}));
        for schema in [
            deep,
            json!({"allOf": vec![true; 1_000]}),
            json!({"$ref": "other.json"}),
            json!({"$ref": "#/default", "default": {}}),
            json!({"$dynamicRef": "#"}),
            json!({"items": {"$id": "other"}}),
            json!({"pattern": "(a{300}){300}"}),
            json!({"allOf": vec![json!({"pattern": r"\d".repeat(100)}); 2]}),
            json!({"patternProperties": {"(?i)a": true}}),
        ] {
            let error = bounded(&schema).unwrap_err();
            assert!(error.0.starts_with("servers cannot check"), "{error}");
        }
    }

    #[test]
    fn a_server_checks_recursive_schemas_within_a_budget() {
        let mistake = |schema, json: &str| bounded(&schema).unwrap().check(json.as_bytes()).mistake;
        let tree = json!({"items": {"$ref": "#"}, "pattern": r"^\w{1,63}$"});
        assert_eq!(mistake(tree.clone(), r#"["a", ["b"]]"#), None);
        assert!(mistake(tree, r#"["a", ["?"]]"#).unwrap().contains("/1/0"));
        let nested = format!("{}{}", "[".repeat(15), "]".repeat(15));
        let branching = json!({"items": {"allOf": vec![json!({"$ref": "#"}); 9]}});
        for schema in [branching, json!({"$ref": "#"})] {
            let checked = bounded(&schema).unwrap().check(nested.as_bytes());
            assert_eq!(checked.mistake, None);
            assert!(checked.steps > STEPS_MAX);
        }
        assert!(mistake(json!({}), &"?".repeat(CHECKED_BYTES_MAX)).is_some());
        assert_eq!(mistake(json!({}), &"?".repeat(CHECKED_BYTES_MAX + 1)), None);
    }
}
