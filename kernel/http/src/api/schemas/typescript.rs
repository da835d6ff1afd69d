//! Prints the schemas of the OpenAPI document as types for the dashboard.

use serde_json::Value;

use super::shape::items;

const HEADER: &str = "\
// Generated from the Rust types and ../openapi: FOLKMOOT_GOLDEN=write cargo xtask test the_schemas_are
";

/// With the zxids, the keys whose large numbers `IDS` in `store.js` replaces by their text.
const IDS: &[&str] = &[
    "id",
    "token",
    "session",
    "incarnation",
    "ephemeral_owner",
    "next",
];

pub(super) fn declarations(document: &Value) -> String {
    let mut text = HEADER.to_owned();
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        text += &format!("\nexport type {name} = {};\n", print(schema, ""));
    }
    text += "\nexport interface Get {\n";
    for (path, route) in document["paths"].as_object().unwrap() {
        let body = &route["get"]["responses"]["200"]["content"]["application/json"];
        if let Some(schema) = body.get("schema") {
            text += &format!("  \"{path}\": {};\n", print(schema, "  "));
        }
    }
    text + "}\n"
}

fn print(schema: &Value, indent: &str) -> String {
    let join = |list: &Value, separator, print: &dyn Fn(&Value) -> String| {
        let parts: Vec<_> = items(list).iter().map(print).collect();
        parts.join(separator)
    };
    if let Some(target) = schema["$ref"].as_str() {
        target.replace("#/components/schemas/", "")
    } else if let Some(value) = schema.get("const") {
        value.to_string()
    } else if let Some(values) = schema.get("enum") {
        join(values, " | ", &Value::to_string)
    } else if let Some(variants) = schema.get("oneOf") {
        join(variants, " | ", &|variant| print(variant, indent))
    } else if let Some(parts) = schema.get("allOf") {
        join(parts, " & ", &|part| print(part, indent))
    } else if schema["type"].is_array() {
        join(&schema["type"], " | ", &|kind| {
            print_as(kind, schema, indent)
        })
    } else {
        print_as(&schema["type"], schema, indent)
    }
}

fn print_as(kind: &Value, schema: &Value, indent: &str) -> String {
    match kind.as_str() {
        Some("integer") => "number".to_owned(),
        Some("array") => format!("Array<{}>", print(&schema["items"], indent)),
        Some("object") => print_object(schema, indent),
        other => other.unwrap_or("unknown").to_owned(),
    }
}

fn print_object(schema: &Value, indent: &str) -> String {
    let Some(fields) = schema["properties"].as_object() else {
        let value = print(&schema["additionalProperties"], indent);
        return format!("Record<string, {value}>");
    };
    let inner = format!("{indent}  ");
    let mut text = "{\n".to_owned();
    for (key, field) in fields.iter().filter(|(key, _)| !key.ends_with("_text")) {
        let is_required = items(&schema["required"]).iter().any(|other| other == key);
        let is_id = key.ends_with("zxid") || IDS.contains(&key.as_str());
        let has_twin = fields.contains_key(&format!("{key}_text"));
        let mark = if is_required { "" } else { "?" };
        let or_text = if is_id && has_twin { " | string" } else { "" };
        text += &format!("{inner}{key}{mark}: {}{or_text};\n", print(field, &inner));
    }
    text + indent + "}"
}
