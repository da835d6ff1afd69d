//! `folkmoot plugin inspect`: shows what a component is and needs.

use std::path::Path;

use folkmoot_host::{World, examine};
use folkmoot_proto::Digest;
use serde::Serialize;
use serde_json::Value;

use super::component::Component;
use crate::failure::Failure;
use crate::ui::Output;

#[derive(Serialize)]
struct Inspected<'a> {
    world: &'static str,
    name: &'a str,
    version: &'a str,
    digest: Digest,
    bytes: usize,
    state_version: Option<u64>,
    migrates_back_to: Option<u64>,
    succeeds: &'a [Value],
    /// Those that the recipe declares.
    capabilities: &'a [Value],
    configuration: Option<&'a Value>,
    operations: &'a [Value],
    imports: Vec<&'a str>,
    needs: &'a [String],
    needs_feature_level: u64,
}

pub(super) fn run(file: &Path, out: Output) -> Result<(), Failure> {
    let examined = Component::read(file)?.examine()?;
    let (component, manifest) = (&examined.component, &examined.manifest);
    let described: Value = serde_json::from_str(&manifest.json).map_err(Failure::configuration)?;
    let number = |key: &str| described.get(key).and_then(Value::as_u64);
    let inspected = Inspected {
        world: manifest.world.name(),
        name: &manifest.name,
        version: &manifest.version,
        digest: Digest::sha256(&component.bytes),
        bytes: component.bytes.len(),
        state_version: (manifest.world == World::Recipe).then_some(manifest.state_version),
        migrates_back_to: number("migrates_back_to"),
        succeeds: list(&described, "succeeds"),
        capabilities: list(&described, "capabilities"),
        configuration: described.get("configuration"),
        operations: list(&described, "operations"),
        imports: examine::imports(&component.bytes).map_err(|error| component.refused(error))?,
        needs: &manifest.needs,
        needs_feature_level: number("needs_feature_level").unwrap_or(1),
    };
    out.print_lines(inspected.lines(), &inspected)
}

impl Inspected<'_> {
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("{} {} {}", self.world, self.name, self.version)];
        lines.extend(rows("digest", [self.digest]));
        lines.extend(rows("bytes", [self.bytes]));
        lines.extend(rows("state version", self.state_version));
        lines.extend(rows("migrates back to", self.migrates_back_to));
        lines.extend(rows("succeeds", texts(self.succeeds)));
        lines.extend(rows("capabilities", texts(self.capabilities)));
        lines.extend(rows("configuration", self.configuration.map(shape)));
        lines.extend(rows("feature level", [self.needs_feature_level]));
        lines.extend(rows("imports", &self.imports));
        lines.extend(rows("needs columns", self.needs));
        for operation in self.operations {
            let text = |key: &str| operation.get(key).and_then(Value::as_str);
            let is_set = |key: &str| operation.get(key) == Some(&Value::Bool(true));
            lines.extend(text("name").map(|name| format!("operation {name}")));
            lines.extend(rows("summary", text("summary")));
            lines.extend(rows("arguments", operation.get("arguments").map(shape)));
            lines.extend(rows("reply", operation.get("reply").map(shape)));
            lines.extend(rows("rejections", texts(list(operation, "rejections"))));
            lines.extend(rows("can wait", is_set("may_wait").then_some("yes")));
            lines.extend(rows("grants", is_set("grants").then_some("yes")));
        }
        lines
    }
}

/// Returns a line for each value. The first one has the title.
fn rows(mut title: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) -> Vec<String> {
    let row = |value| format!("  {:<16}  {value}", std::mem::take(&mut title));
    values.into_iter().map(row).collect()
}

/// Returns the elements of a key's array, or its only value.
fn list<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    match object.get(key) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(values)) => values,
        Some(value) => std::slice::from_ref(value),
    }
}

fn texts(values: &[Value]) -> impl Iterator<Item = &str> {
    values.iter().filter_map(Value::as_str)
}

/// Summarises a JSON Schema as a type, such as `{name: string, wait_ms?: integer}`.
fn shape(schema: &Value) -> String {
    let each = |key: &str, show: &dyn Fn(&Value) -> String, between: &str| {
        Vec::from_iter(list(schema, key).iter().map(show)).join(between)
    };
    let properties = schema.get("properties").and_then(Value::as_object);
    let fields = properties.map(|properties| {
        let fields = properties.iter().map(|(name, field)| {
            let is_required = texts(list(schema, "required")).any(|it| it == name.as_str());
            let mark = if is_required { "" } else { "?" };
            format!("{name}{mark}: {}", shape(field))
        });
        format!("{{{}}}", Vec::from_iter(fields).join(", "))
    });
    let named = |name: &Value| match (name.as_str().unwrap_or_default(), &fields) {
        ("object", Some(fields)) => fields.clone(),
        ("array", _) => format!("[{}]", each("items", &shape, ", ")),
        (name, _) => name.to_owned(),
    };
    let forms = [
        schema
            .get("const")
            .map(Value::to_string)
            .unwrap_or_default(),
        each("enum", &Value::to_string, " | "),
        each("type", &named, " | "),
        fields.clone().unwrap_or_default(),
        each("oneOf", &shape, " | "),
        each("anyOf", &shape, " | "),
        each("allOf", &shape, " & "),
        each("$ref", &named, ""),
    ];
    let form = forms.into_iter().find(|form| !form.is_empty());
    form.unwrap_or_else(|| "any".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_schema_is_shown_as_a_type() {
        let schema = json!({"type": "object", "required": ["a"], "properties": {
            "a": {"type": "array", "items": {"enum": ["x", 1]}},
            "b": {"type": ["integer", "null"]},
            "c": true,
        }});
        let expected = r#"{a: ["x" | 1], b?: integer | null, c?: any}"#;
        assert_eq!(shape(&schema), expected);
    }
}
