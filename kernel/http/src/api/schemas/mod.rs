//! Derives `openapi/derived.json` and the dashboard's `schemas.d.ts` from the types of the bodies.
//!
//! Both files are committed, so a change of the contract shows in a review, and an installation
//! does not compile `schemars`.
//!
//! A nested type with `schemars(title = "…")` is a schema with that name. Any other one is inlined,
//! and generated clients name it after its place. A field's comment is its description, unless a
//! part that is written by hand has one. Those parts also add examples, limits, and the keys of
//! flattened fields with `schemars(skip)`.

mod shape;
mod typescript;

use std::path::Path;

use folkmoot_admin::nodes::{At, Found, FoundNodes};
use schemars::JsonSchema;
use serde_json::{Value, json};

use super::{about, call, children, inspect, sessions, subtree};

/// Keys that this server always sends, but that are optional in generated clients, which also talk
/// to other releases. The dashboard comes from the server itself, and can rely on them.
const OPTIONAL: &[(&str, &str)] = &[
    ("MapPage", "holds_data"),
    ("MapPage", "min_replicas"),
    ("MapPage", "partitions_below_minimum"),
    ("MapPage", "queued_replicas"),
    ("MapSummary", "below_minimum"),
    ("MapSummary", "catching_up"),
    ("MapSummary", "holds_data"),
    ("MapSummary", "min_replicas"),
    ("MapSummary", "queued"),
    ("MountTables", "former_holders"),
    ("PartitionExplanation", "history"),
    ("PartitionExplanation", "holds_data"),
    ("PartitionExplanation", "min_replicas"),
    ("PartitionExplanation", "partitions_below_minimum"),
    ("PartitionExplanation", "queued_replicas"),
    ("ServerReport", "commit"),
    ("Status", "elections"),
    ("Status", "headline"),
];

/// The derived part of the OpenAPI document.
#[derive(Default)]
pub(super) struct Schemas {
    paths: Value,
    named: Value,
}

impl Schemas {
    pub(super) fn named<T: JsonSchema>(&mut self, name: &str) {
        self.named[name] = shape::derive::<T>(&mut self.named);
    }

    /// Adds a schema that refers to an earlier one for the keys that both have.
    pub(super) fn extension<T: JsonSchema>(&mut self, name: &str, base: &str) {
        let mut own = shape::derive::<T>(&mut self.named);
        for key in self.named[base]["properties"].as_object().unwrap().keys() {
            shape::remove(&mut own["properties"], key);
            make_optional(&mut own, key);
        }
        self.named[name] = json!({ "allOf": [shape::reference(base), own] });
    }

    pub(super) fn request<T: JsonSchema>(&mut self, method: &str, path: &str) {
        let body = &mut self.paths[path][method]["requestBody"];
        body["content"]["application/json"]["schema"] = shape::derive::<T>(&mut self.named);
    }

    pub(super) fn response<T: JsonSchema>(&mut self, method: &str, path: &str, status: u16) {
        let body = &mut self.paths[path][method]["responses"][status.to_string()];
        body["content"]["application/json"]["schema"] = shape::derive::<T>(&mut self.named);
    }

    fn to_json(&self) -> String {
        let mut part = json!({ "paths": self.paths, "components": { "schemas": self.named } });
        fit(&mut part, &about::document("{}"), "");
        format!("{part:#}\n")
    }
}

fn make_optional(object: &mut Value, key: &str) {
    let required = object["required"].as_array_mut().unwrap();
    required.retain(|other| other != key);
}

/// Drops the descriptions that are also written by hand, and checks that no gap remains.
fn fit(derived: &mut Value, by_hand: &Value, place: &str) {
    if by_hand["description"].is_string() {
        shape::remove(derived, "description");
    }
    let is_blank = derived
        .as_object()
        .is_some_and(|keys| keys.keys().all(|key| key == "description"));
    let is_gap = is_blank && by_hand.is_null();
    assert!(!is_gap, "{place} has no schema: write it by hand");
    for (key, value) in derived.as_object_mut().into_iter().flatten() {
        fit(value, &by_hand[key], &format!("{place}/{key}"));
    }
}

fn compare(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(&path, text).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == text;
    assert!(
        is_current,
        "{file}: run this test with FOLKMOOT_GOLDEN=write"
    );
}

#[test]
fn the_schemas_are_those_of_the_types() {
    let mut schemas = Schemas::default();
    schemas.response::<about::Whoami>("get", "/v1/whoami", 200);
    schemas.named::<At<Found>>("Node");
    schemas.named::<At<children::Page>>("ChildrenPage");
    schemas.named::<At<FoundNodes>>("FoundNodes");
    schemas.request::<subtree::Paths>("post", subtree::READ);
    schemas.request::<call::Call>("post", "/v1/call/{mount}");
    schemas.response::<super::maps::Ensured>("put", "/v1/groups/{group}/map", 200);
    sessions::describe(&mut schemas);
    inspect::describe(&mut schemas);

    let types = typescript::declarations(&about::document(&schemas.to_json()));
    for (name, key) in OPTIONAL {
        make_optional(&mut schemas.named[name], key);
    }
    compare("openapi/derived.json", &schemas.to_json());
    compare("dashboard/schemas.d.ts", &types);
}
