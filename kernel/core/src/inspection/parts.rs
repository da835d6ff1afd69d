//! The parts in which two descriptions of a call differ.

use std::collections::BTreeSet;

use serde_json::Value;

const SIDES: [&str; 2] = ["active", "candidate"];

/// The fields by which the entries of `changes` and `completions` are matched, and the words that
/// precede their values in the name of a part.
const IDENTIFIERS: [(&str, &str); 7] = [
    ("create", ""),
    ("set", ""),
    ("delete", ""),
    ("timer", "timer "),
    ("cancel_timer", "timer "),
    ("follow", "session "),
    ("ticket", "wait "),
];

/// Maximum number of parts in one difference. They are found on the thread of all mounts.
const PARTS_MAX: usize = 32;

/// A field or an entry that differs between the active recipe and the candidate.
struct Part<'a> {
    /// Its place, such as `result.reply.total` or `changes[/stock/total].value`.
    name: String,
    /// The name without the texts in brackets, which similar calls have in common.
    kind: String,
    /// Its value for the active recipe, and for the candidate. One of them can lack it.
    values: [Option<&'a Value>; 2],
}

/// Adds two keys to an entry of a report's `differences`, which the leaders of 6c3d24b omit:
///
/// - `parts` lists the smallest parts that differ, each with its `name` and the values of `active`
///   and `candidate`. Results come first, then the replies to waiting requests, then the changes.
/// - `kind` is the same for all differences in one operation or event and in the same fields.
pub fn mark_difference(difference: &mut Value) {
    let mut parts = Vec::new();
    for section in ["result", "completions", "changes"] {
        let values = SIDES.map(|side| difference.get(side)?.get(section));
        let part = Part {
            name: section.to_owned(),
            kind: section.to_owned(),
            values,
        };
        match values {
            [Some(Value::Array(active)), Some(Value::Array(candidate))] => {
                part.split_entries([active, candidate], &mut parts);
            }
            _ => part.split(&mut parts),
        }
    }
    let text = |pointer| difference.pointer(pointer).and_then(Value::as_str);
    let event = || text("/call/event")?.split(' ').next();
    let call = text("/call/operation").or_else(event).unwrap_or_default();
    let kinds = BTreeSet::from_iter(parts.iter().map(|part| part.kind.as_str()));
    let kind = format!("{call}: {}", Vec::from_iter(kinds).join(", "));
    let parts = parts.iter().map(Part::describe).collect();
    if let Value::Object(difference) = difference {
        difference.insert("kind".to_owned(), kind.into());
        difference.insert("parts".to_owned(), parts);
    }
}

impl<'a> Part<'a> {
    fn describe(&self) -> Value {
        let values = SIDES.into_iter().zip(self.values);
        let values = values.filter_map(|(side, value)| Some((side, value?.clone())));
        values.chain([("name", self.name.clone().into())]).collect()
    }

    fn split(self, parts: &mut Vec<Self>) {
        match self.values {
            [active, candidate] if active == candidate || parts.len() >= PARTS_MAX => {}
            // Objects without a common field, such as a reply and a rejection, stay whole.
            [Some(Value::Object(active)), Some(Value::Object(candidate))]
                if active.keys().any(|key| candidate.contains_key(key)) =>
            {
                for key in BTreeSet::from_iter(active.keys().chain(candidate.keys())) {
                    let field = Self {
                        name: format!("{}.{key}", self.name),
                        kind: format!("{}.{key}", self.kind),
                        values: [active.get(key), candidate.get(key)],
                    };
                    field.split(parts);
                }
            }
            [Some(Value::Array(active)), Some(Value::Array(candidate))] => {
                for place in 0..active.len().max(candidate.len()) {
                    let values = [active.get(place), candidate.get(place)];
                    self.entry(&place.to_string(), values).split(parts);
                }
            }
            _ => parts.push(self),
        }
    }

    /// Matches entries by their node, timer or wait, so that an additional one does not make all
    /// later ones differ.
    fn split_entries(self, [active, candidate]: [&'a Vec<Value>; 2], parts: &mut Vec<Self>) {
        let found = parts.len();
        let identified = |entry| (identifier(entry), entry);
        let mut unmatched: Vec<_> = candidate.iter().map(identified).collect();
        for (name, entry) in active.iter().map(identified) {
            let place = unmatched.iter().position(|(other, _)| *other == name);
            let other = place.map(|place| unmatched.remove(place).1);
            self.entry(&name, [Some(entry), other]).split(parts);
        }
        for (name, entry) in unmatched {
            self.entry(&name, [None, Some(entry)]).split(parts);
        }
        if parts.len() == found && found < PARTS_MAX && active != candidate {
            let mut pairs = active.iter().zip(candidate);
            let first = pairs.find(|(one, other)| one != other).unzip();
            parts.push(self.entry("order", [first.0, first.1]));
        }
    }

    fn entry(&self, name: &str, values: [Option<&'a Value>; 2]) -> Self {
        Self {
            name: format!("{}[{name}]", self.name),
            kind: format!("{}[]", self.kind),
            values,
        }
    }
}

fn identifier(entry: &Value) -> String {
    let named = IDENTIFIERS.iter().find_map(|(field, word)| {
        Some(match entry.get(field)? {
            Value::String(name) => format!("{word}{name}"),
            number => format!("{word}{number}"),
        })
    });
    named.unwrap_or_else(|| "other".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(active: Value, candidate: Value) -> Vec<String> {
        let mut difference = json!({"active": active, "candidate": candidate});
        mark_difference(&mut difference);
        let parts = difference["parts"].as_array().into_iter().flatten();
        let names = parts.filter_map(|part| part["name"].as_str());
        names.map(str::to_owned).collect()
    }

    #[test]
    fn only_the_fields_that_differ_are_named() {
        let reply = |reply| json!({"result": {"reply": reply}});
        let active = reply(json!({"same": 1, "total": 5, "hosts": ["a", "b"]}));
        let candidate = reply(json!({"same": 1, "total": 6, "hosts": ["a"], "new": null}));
        let expected = ["hosts[1]", "new", "total"].map(|name| format!("result.reply.{name}"));
        assert_eq!(names(active.clone(), candidate), expected);
        let rejected = json!({"result": {"rejected": {"code": "no"}}});
        assert_eq!(names(active, rejected), ["result"]);
    }

    #[test]
    fn the_number_of_parts_is_limited() {
        let reply = |value: u8| json!({"result": {"reply": vec![value; PARTS_MAX + 1]}});
        assert_eq!(names(reply(0), reply(1)).len(), PARTS_MAX);
    }

    #[test]
    fn changes_are_matched_by_their_nodes() {
        let set = |path: &str, value: u8| json!({"set": path, "value": value});
        let changes = |changes: &[Value]| json!({"changes": changes});
        let active = || changes(&[set("/a", 1), set("/b", 1)]);
        let more = changes(&[set("/new", 1), set("/a", 1), set("/b", 2)]);
        assert_eq!(
            names(active(), more),
            ["changes[/b].value", "changes[/new]"]
        );
        let swapped = changes(&[set("/b", 1), set("/a", 1)]);
        assert_eq!(names(active(), swapped), ["changes[order]"]);
    }

    #[test]
    fn the_kind_of_a_difference_has_no_paths_and_no_values() {
        let kind = |operation: &str, path: &str| {
            let mut difference = json!({
                "call": {"operation": operation, "arguments": path},
                "active": {"changes": [{"delete": path}]},
                "candidate": {"changes": []},
            });
            mark_difference(&mut difference);
            difference["kind"].clone()
        };
        assert_eq!(kind("release", "/a"), kind("release", "/b"));
        assert_ne!(kind("release", "/a"), kind("reset", "/a"));
    }
}
