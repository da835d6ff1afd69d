//! Brings the output of `schemars` into the released shape, from which generated clients take their
//! names and types.

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

/// Returns the schema of `T`, and adds those with a title that it contains to `named`.
pub(super) fn derive<T: JsonSchema>(named: &mut Value) -> Value {
    let mut generator = SchemaGenerator::default();
    let schema = json!(T::json_schema(&mut generator));
    let definitions = json!(generator.definitions());
    Shaper { definitions, named }.shape(schema)
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

pub(super) fn remove(object: &mut Value, key: &str) -> Option<Value> {
    object.as_object_mut()?.remove(key)
}

/// Returns the items of an array, and none for any other value.
pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

struct Shaper<'a> {
    definitions: Value,
    named: &'a mut Value,
}

impl Shaper<'_> {
    fn shape(&mut self, mut schema: Value) -> Value {
        if schema == true {
            return json!({});
        }
        let target = schema["$ref"].as_str().unwrap_or_default();
        if let Some(name) = target.strip_prefix("#/definitions/") {
            return self.resolve(name);
        }
        if schema["anyOf"][1]["type"] == "null" {
            return or_null(self.shape(schema["anyOf"][0].take()));
        }
        if schema["minimum"] == 0.0 {
            schema["minimum"] = json!(0);
            schema["maximum"] = match schema["format"] == "uint32" {
                true => json!(u32::MAX),
                false => json!(u64::MAX),
            };
        }
        // Generators would change names and types for the first three. The comment of a type is
        // about Rust, and `flatten` copies it to other types.
        for key in ["title", "format", "default", "description"] {
            remove(&mut schema, key);
        }
        if let Some(item) = remove(&mut schema, "items") {
            schema["items"] = self.shape(item);
        }
        if let Some(Value::Object(fields)) = remove(&mut schema, "properties") {
            for (key, field) in fields {
                self.add_field(&mut schema, &key, field);
            }
        }
        for key in ["oneOf", "anyOf"] {
            if let Some(Value::Array(variants)) = remove(&mut schema, key) {
                let variants: Vec<_> = variants.into_iter().map(|one| self.shape(one)).collect();
                unite(&mut schema, &variants);
            }
        }
        schema
    }

    fn resolve(&mut self, name: &str) -> Value {
        let schema = self.shape(self.definitions[name].clone());
        let Some(title) = self.definitions[name]["title"].as_str() else {
            return schema;
        };
        self.named[title] = schema;
        reference(title)
    }

    fn add_field(&mut self, object: &mut Value, key: &str, field: Value) {
        if field["format"] == "uint128" {
            object["properties"][format!("{key}_text")] = reference("Digits");
        }
        // `None` is sent as null. A field that is absent instead names its inner type in `with`.
        if field["type"][1] == "null" || field["anyOf"][1]["type"] == "null" {
            add(&mut object["required"], &json!(key));
        }
        let description = field["description"].as_str().map(for_json);
        object["properties"][key] = self.shape(field);
        if let Some(description) = description {
            object["properties"][key]["description"] = json!(description);
        }
    }
}

fn or_null(mut schema: Value) -> Value {
    if schema["$ref"].is_string() {
        return json!({ "oneOf": [schema, { "type": "null" }] });
    }
    schema["type"] = json!([schema["type"], "null"]);
    schema
}

/// Adds the keys and values of all variants of an enum to one schema, so that clients get one class.
fn unite(schema: &mut Value, variants: &[Value]) {
    for variant in variants {
        schema["type"] = variant["type"].clone();
        for value in items(&variant["enum"]) {
            add(&mut schema["enum"], value);
        }
        for (key, field) in variant["properties"].as_object().into_iter().flatten() {
            match &mut schema["properties"][key] {
                tag if tag["enum"].is_array() => add(&mut tag["enum"], &field["enum"][0]),
                new @ Value::Null => *new = field.clone(),
                known => assert_eq!(known, field, "two variants differ in {key}"),
            }
        }
        for key in items(&variant["required"]) {
            if variants
                .iter()
                .all(|other| items(&other["required"]).contains(key))
            {
                add(&mut schema["required"], key);
            }
        }
    }
}

fn add(set: &mut Value, value: &Value) {
    if !items(set).contains(value) {
        *set = items(set).iter().chain([value]).cloned().collect();
    }
}

/// Rewrites a comment for readers of JSON.
fn for_json(comment: &str) -> String {
    comment.replace("`None`", "`null`")
}
