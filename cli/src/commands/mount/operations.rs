//! `folkmoot mount operations`: prints what a plugin describes. All of that is the plugin's own text,
//! and can have any form.

use folkmoot_client::Session;
use serde::Serialize;
use serde_json::Value;

use super::show::find;
use crate::components::{label, with_digest};
use crate::failure::Failure;
use crate::ui::Output;

/// The characters in a line of a summary.
const WIDTH: usize = 96;
/// The depth up to which the text shows a schema.
const DEPTH_MAX: usize = 4;

#[derive(Serialize)]
struct Described {
    path: String,
    plugin: String,
    operations: Vec<Value>,
}

async fn read(session: &Session, path: &str) -> Result<Described, Failure> {
    let mount = find(session, path).await?.mount;
    let plugins = session.plugins().await?;
    let plugin = with_digest(&plugins, mount.digest);
    let description = plugin.and_then(|plugin| serde_json::from_str(&plugin.description).ok());
    Ok(Described {
        path: mount.path,
        plugin: plugin.map(label).unwrap_or_default(),
        operations: list(&description.unwrap_or_default(), "operations").to_vec(),
    })
}

/// Returns the names of a mount's operations, or none if they cannot be read.
pub(crate) async fn names(session: &Session, mount: &str) -> Vec<String> {
    let described = read(session, mount).await;
    let operations = described.iter().flat_map(|mount| &mount.operations);
    operations.map(|of| name(of).to_owned()).collect()
}

pub(super) async fn show(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let described = read(session, path).await?;
    let (path, plugin) = (&described.path, &described.plugin);
    let title = match described.operations.is_empty() {
        true => format!("{path}: {plugin}, which describes no operations"),
        false => format!("{path}: {plugin}"),
    };
    let lines = described.operations.iter().flat_map(lines);
    out.print_lines([title].into_iter().chain(lines), &described)
}

fn lines(operation: &Value) -> Vec<String> {
    let may_wait = operation.get("may_wait").and_then(Value::as_bool) == Some(true);
    let waits = if may_wait { " (can wait)" } else { "" };
    let mut lines = vec![String::new(), format!("{}{waits}", name(operation))];
    let summary = operation.get("summary").and_then(Value::as_str);
    for (index, word) in summary.unwrap_or_default().split_whitespace().enumerate() {
        match lines.last_mut() {
            Some(line) if index > 0 && line.len() + word.len() < WIDTH => line.extend([" ", word]),
            _ => lines.push(format!("  {word}")),
        }
    }
    for key in ["arguments", "reply"] {
        let schema = operation.get(key);
        lines.extend(schema.map(|schema| format!("  {key:<11} {}", form(schema, 0))));
    }
    let rejections = list(operation, "rejections").iter();
    let rejections: Vec<_> = rejections.filter_map(Value::as_str).collect();
    if !rejections.is_empty() {
        lines.push(format!("  rejections  {}", rejections.join(", ")));
    }
    lines
}

/// Abbreviates a JSON Schema: `{name: string, wait_ms?: integer|null}`.
fn form(schema: &Value, depth: usize) -> String {
    let inner = |schema| form(schema, depth + 1);
    let choices = [list(schema, "oneOf"), list(schema, "anyOf")].concat();
    let forms: Vec<_> = if depth == DEPTH_MAX {
        vec!["…".to_owned()]
    } else if let Some(properties) = schema.get("properties").and_then(Value::as_object) {
        let fields = properties.iter().map(|(key, schema_of_key)| {
            let is_required = list(schema, "required").iter().any(|other| other == key);
            let mark = if is_required { "" } else { "?" };
            format!("{key}{mark}: {}", inner(schema_of_key))
        });
        vec![format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))]
    } else if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        vec!["{}".to_owned()]
    } else if let Some(items) = schema.get("items") {
        vec![format!("[{}]", inner(items))]
    } else if let values @ [_, ..] = list(schema, "enum") {
        values.iter().map(Value::to_string).collect()
    } else if !choices.is_empty() {
        choices.iter().map(|of| form(of, depth + 1)).collect()
    } else {
        let names = schema.get("type").into_iter().chain(list(schema, "type"));
        names.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    match forms.is_empty() {
        true => "any".to_owned(),
        false => forms.join("|"),
    }
}

pub(super) fn name(operation: &Value) -> &str {
    let name = operation.get("name").unwrap_or(operation);
    name.as_str().unwrap_or_default()
}

pub(super) fn list<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    let items = object.get(key).and_then(Value::as_array);
    items.map_or(&[], Vec::as_slice)
}
