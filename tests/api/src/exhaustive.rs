//! Finds new exhaustive types, including re-exported ones.
//!
//! Clippy cannot do this in `folkmoot-proto`. Most of its types are internal, and the lints also
//! report the types that rkyv derives.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

use crate::{Result, at, is_doc_hidden, item, list};

/// Items by their public paths.
type Exports<'a> = BTreeMap<String, &'a Value>;

/// Returns the paths of the exhaustive types that the release does not have under any name.
pub(crate) fn new_types(released: &Value, current: &Value) -> Result<Vec<String>> {
    let (before, mut now) = (exports(released)?, exports(current)?);
    let kept = before.keys().filter_map(|path| now.get(path));
    let kept: HashSet<_> = kept.map(|item| at(item, "/id")).collect();
    now.retain(|_, item| !kept.contains(at(item, "/id")) && is_exhaustive(current, item));
    Ok(now.into_keys().collect())
}

fn exports(krate: &Value) -> Result<Exports<'_>> {
    let mut exports = Exports::new();
    let mut modules = vec![(String::new(), item(krate, at(krate, "/root")))];
    while let Some((prefix, module)) = modules.pop() {
        let children = list(module, "/inner/module/items").iter();
        for child in children.map(|id| item(krate, id)).filter(|c| is_public(c)) {
            let import = child.pointer("/inner/use");
            let name = at(import.unwrap_or(child), "/name").as_str();
            let path = format!("{prefix}{}", name.unwrap_or_default());
            let target = import.map_or(child, |import| item(krate, at(import, "/id")));
            let source = format!("/paths/{}/path/0", at(child, "/inner/use/id"));
            let source = at(krate, &source).as_str().unwrap_or_default();
            if target.is_null() && source.starts_with("folkmoot") {
                let advice = format!("add {source} to `REEXPORTED` in xtask/src/api.rs");
                return Err(format!("{path} cannot be checked: {advice}").into());
            }
            if at(child, "/inner/use/is_glob") == true {
                modules.push((prefix.clone(), target));
            } else if target.pointer("/inner/module").is_some() {
                modules.push((format!("{path}::"), target));
            } else {
                let aliased = target.pointer("/inner/type_alias/type/resolved_path/id");
                exports.insert(path, aliased.map_or(target, |id| item(krate, id)));
            }
        }
    }
    Ok(exports)
}

/// Returns whether programs may use an item. Former names are hidden and deprecated.
fn is_public(item: &Value) -> bool {
    let is_hidden = list(item, "/attrs").iter().any(is_doc_hidden);
    at(item, "/visibility") == "public" && (!is_hidden || !at(item, "/deprecation").is_null())
}

fn is_exhaustive(krate: &Value, checked: &Value) -> bool {
    if list(checked, "/attrs").contains(&"non_exhaustive".into()) {
        return false;
    }
    let Some(kind) = checked.pointer("/inner/struct/kind") else {
        return checked.pointer("/inner/enum").is_some();
    };
    let mut fields = list(kind, "/plain/fields")
        .iter()
        .chain(list(kind, "/tuple"));
    fields.all(|id| is_public(item(krate, id)))
}
