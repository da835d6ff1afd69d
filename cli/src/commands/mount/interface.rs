//! The calls that one version of a recipe accepts and the next one refuses, as far as their descriptions
//! show it.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use super::operations::{list, name};

#[derive(Debug, Default, Serialize)]
pub(super) struct Breaks {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    removed_operations: Vec<String>,
    /// For each operation, the arguments that only the next version requires.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    required_arguments: BTreeMap<String, Vec<String>>,
}

impl Breaks {
    /// Compares two descriptions. These are the plugins' own texts, and can have any form.
    pub(super) fn between(present: &str, next: &str) -> Self {
        let [present, next] =
            [present, next].map(|text| serde_json::from_str::<Value>(text).unwrap_or_default());
        let mut breaks = Self::default();
        for operation in list(&present, "operations") {
            let called = name(operation);
            let Some(successor) = list(&next, "operations")
                .iter()
                .find(|it| name(it) == called)
            else {
                breaks.removed_operations.push(called.to_owned());
                continue;
            };
            let required =
                newly_required(part(operation, "arguments"), part(successor, "arguments"));
            if !required.is_empty() {
                breaks
                    .required_arguments
                    .insert(called.to_owned(), required);
            }
        }
        breaks
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.removed_operations.is_empty() {
            lines.push(format!(
                "operations that go: {}",
                self.removed_operations.join(", ")
            ));
        }
        for (operation, arguments) in &self.required_arguments {
            lines.push(format!(
                "newly required arguments of {operation}: {}",
                arguments.join(", ")
            ));
        }
        lines
    }
}

/// Returns the keys that only the next schema requires. Those within an argument have the form `outer.inner`.
fn newly_required(present: &Value, next: &Value) -> Vec<String> {
    let required = list(next, "required").iter();
    let added = required.filter(|key| !list(present, "required").contains(key));
    let mut keys = Vec::from_iter(added.filter_map(Value::as_str).map(str::to_owned));
    for (outer, schema) in part(present, "properties")
        .as_object()
        .into_iter()
        .flatten()
    {
        let within = newly_required(schema, part(part(next, "properties"), outer));
        keys.extend(within.iter().map(|inner| format!("{outer}.{inner}")));
    }
    keys
}

fn part<'a>(object: &'a Value, key: &str) -> &'a Value {
    object.get(key).unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn removed_operations_and_newly_required_arguments_are_named() {
        let add = |required: Value, within: Value| {
            let properties = json!({"item": {"required": within}});
            json!({"name": "add", "arguments": {"required": required, "properties": properties}})
        };
        let present = json!({"operations": [add(json!(["amount", "old"]), json!([])), "take", {"name": "read"}]});
        let next =
            json!({"operations": [add(json!(["amount", "unit"]), json!(["id"])), "read", "new"]});
        let [present, next] = [present, next].map(|it| it.to_string());
        let expected = [
            "operations that go: take",
            "newly required arguments of add: unit, item.id",
        ];
        assert_eq!(Breaks::between(&present, &next).lines(), expected);
        assert!(Breaks::between(&next, &next).lines().is_empty());
        assert!(Breaks::between("no JSON", &next).lines().is_empty());
    }
}
