//! Merges several crates into one, because cargo-semver-checks ignores re-exports of other crates.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use crate::{Result, at, is_doc_hidden, item};

/// The version of rustdoc's format in which [`ID_KEYS`] is complete.
pub(crate) const FORMAT: u64 = 57;
/// The keys whose numbers are ids of items.
const ID_KEYS: [&str; 7] = [
    "id",
    "items",
    "impls",
    "implementations",
    "fields",
    "tuple",
    "variants",
];

/// The position of a crate, and an id in that crate.
type Origin = (usize, u64);

/// Returns the crate `api`, whose modules are the `public` crates. An item of another crate has a
/// path in it only if one of these re-exports the item.
pub(crate) fn merge(crates: &[Value], public: &[String]) -> Result<Value> {
    let first = crates.first().ok_or("rustdoc has written no JSON")?;
    if at(first, "/format_version") != FORMAT {
        let advice = format!("check `ID_KEYS` in {}, and raise `FORMAT`", file!());
        return Err(format!("rustdoc's format has changed: {advice}").into());
    }
    let mut ids = Ids::new(crates)?;
    let mut modules = Vec::new();
    for name in public {
        let module = json!({"kind": "module", "path": [name.replace('-', "_")]});
        let root = ids.definitions.get(&key(&module));
        modules.push(ids.assign(*root.ok_or(format!("{name} has no JSON"))?));
    }
    let root = json!({
        "id": 0, "crate_id": 0, "name": "api", "visibility": "public", "links": {}, "attrs": [],
        "inner": {"module": {"is_crate": true, "is_stripped": false, "items": modules}},
    });
    let (mut index, mut paths) = (Map::from_iter([("0".to_owned(), root)]), Map::new());
    while let Some(((position, old), new)) = ids.pending.pop() {
        if let Some(summary) = ids.summary((position, old)) {
            paths.insert(new.to_string(), summary.clone());
        }
        let found = crates.get(position).map(|krate| item(krate, &old.into()));
        // Blanket implementations are most of the JSON, and follow from the other ones.
        let is_needed =
            |item: &&Value| !item.is_null() && at(item, "/inner/impl/blanket_impl").is_null();
        if let Some(mut copy) = found.filter(is_needed).cloned() {
            ids.translate(position, "", &mut copy);
            reveal_former_name(&mut copy);
            index.insert(new.to_string(), copy);
        }
    }
    Ok(json!({
        "root": 0, "index": index, "paths": paths, "external_crates": {}, "includes_private": true,
        "crate_version": at(first, "/crate_version"), "target": at(first, "/target"),
        "format_version": FORMAT,
    }))
}

/// Removes `#[doc(hidden)]` from an item of a `renamed.rs`. Former names are promised, but the tool
/// treats hidden imports and the methods of hidden `impl` blocks as private.
fn reveal_former_name(item: &mut Value) {
    let file = at(item, "/span/filename").as_str().unwrap_or_default();
    if file.ends_with("/renamed.rs")
        && let Some(Value::Array(attributes)) = item.get_mut("attrs")
    {
        attributes.retain(|attribute| !is_doc_hidden(attribute));
    }
}

/// Returns the name that identifies an item across crates.
fn key(summary: &Value) -> String {
    format!("{}{}", at(summary, "/kind"), at(summary, "/path"))
}

/// The ids of the merged crate.
struct Ids<'a> {
    crates: &'a [Value],
    definitions: HashMap<String, Origin>,
    assigned: HashMap<Origin, usize>,
    /// The items that have an id, and are not copied yet.
    pending: Vec<(Origin, usize)>,
}

impl<'a> Ids<'a> {
    fn new(crates: &'a [Value]) -> Result<Self> {
        let mut definitions = HashMap::new();
        for (position, krate) in crates.iter().enumerate() {
            for (id, summary) in at(krate, "/paths").as_object().into_iter().flatten() {
                if at(summary, "/crate_id") == 0 {
                    definitions.insert(key(summary), (position, id.parse()?));
                }
            }
        }
        Ok(Self {
            crates,
            definitions,
            assigned: HashMap::new(),
            pending: Vec::new(),
        })
    }

    fn summary(&self, (position, id): Origin) -> Option<&'a Value> {
        at(self.crates.get(position)?, "/paths").get(id.to_string())
    }

    /// Returns the new id of an item, which is the same from each crate that refers to it.
    fn assign(&mut self, mut origin: Origin) -> usize {
        if let Some(summary) = self.summary(origin)
            && at(summary, "/crate_id") != 0
        {
            origin = *self.definitions.entry(key(summary)).or_insert(origin);
        }
        let next = self.assigned.len() + 1;
        *self.assigned.entry(origin).or_insert_with(|| {
            self.pending.push((origin, next));
            next
        })
    }

    /// Rewrites the `value` of a `key` in the crate at `position` for the merged crate.
    fn translate(&mut self, position: usize, key: &str, value: &mut Value) {
        match value {
            Value::Bool(is_crate) if key == "is_crate" => *is_crate = false,
            Value::Object(links) if key == "links" => links.clear(),
            Value::Object(members) => {
                for (key, member) in members {
                    self.translate(position, key, member);
                }
            }
            Value::Array(elements) => {
                for element in elements {
                    self.translate(position, key, element);
                }
            }
            _ => {
                if let Some(id) = value.as_u64().filter(|_| ID_KEYS.contains(&key)) {
                    *value = self.assign((position, id)).into();
                }
            }
        }
    }
}
