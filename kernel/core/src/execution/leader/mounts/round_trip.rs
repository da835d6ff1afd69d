//! Compares a mount's nodes before a migration with those after the conversion back (rule R83).
//!
//! Only the recipe can read its nodes, so equal bytes would be too strict a demand. A node counts as lost
//! only if a value that it had is missing or different. The operator judges all other differences.

use std::collections::BTreeMap;

use folkmoot_proto::replacement::PathSample;
use folkmoot_proto::split_last;
use serde_json::Value;

/// The digits that end the name of a sequential node.
const SEQUENCE_DIGITS: usize = 20;
/// The length up to which a value can be a default.
const DEFAULT_BYTES_MAX: usize = 64;
/// The factor by which another formatting can shorten a value. A longer original is not parsed, so the
/// limit of a transaction also limits this work.
const FORMATTING_FACTOR_MAX: usize = 8;
/// The depth up to which a list can return in another order. Each level compares all text below it.
const REORDERED_DEPTH_MAX: usize = 3;

/// A node that either migration has written, with its value before the first and after the second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Returned<'a> {
    pub(super) path: &'a str,
    pub(super) before: Option<&'a [u8]>,
    pub(super) after: Option<&'a [u8]>,
}

#[derive(Debug, Default)]
pub(super) struct Differences {
    pub(super) lost: PathSample,
    /// The nodes that differ without a sign of loss.
    pub(super) other: PathSample,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Same,
    Other,
    Lost,
}

/// The nodes whose paths differ only in sequence numbers, each with its value. A recipe cannot choose
/// these numbers, so only their order counts.
#[derive(Default)]
struct Series<'a> {
    before: Vec<(&'a str, &'a [u8])>,
    after: Vec<(&'a str, &'a [u8])>,
}

/// Compares nodes of the mount at `root`, which must come in the order of their paths.
pub(super) fn compare<'a>(root: &str, nodes: impl Iterator<Item = Returned<'a>>) -> Differences {
    let mut all = BTreeMap::<String, Series>::new();
    for node in nodes {
        let series = all.entry(without_numbers(node.path)).or_default();
        let with_path = |value| (node.path, value);
        series.before.extend(node.before.map(with_path));
        series.after.extend(node.after.map(with_path));
    }
    let mut differences = Differences::default();
    for series in all.into_values() {
        let mut successors = series.after.into_iter();
        for (path, value) in series.before {
            let likeness = match successors.next() {
                Some((same, after)) if same == path => compare_values(value, after),
                Some((_, after)) => compare_values(value, after).max(Likeness::Other),
                None if is_dispensable(root, path, value) => Likeness::Other,
                None => Likeness::Lost,
            };
            match likeness {
                Likeness::Same => {}
                Likeness::Other => differences.other.push(path),
                Likeness::Lost => differences.lost.push(path),
            }
        }
        successors.for_each(|(path, _)| differences.other.push(path));
    }
    differences
}

fn without_numbers(path: &str) -> String {
    let names = path.split('/').map(|name| {
        let digits = name.bytes().rev().take_while(u8::is_ascii_digit).count();
        let stem = name.len().saturating_sub(SEQUENCE_DIGITS);
        match name.get(..stem).filter(|_| digits >= SEQUENCE_DIGITS) {
            // No path has this character.
            Some(stem) => format!("{stem}\0"),
            None => name.to_owned(),
        }
    });
    Vec::from_iter(names).join("/")
}

/// Returns whether a missing node probably means the same as this one. An empty node directly below the
/// mount is usually a directory. Further down, its name is usually data, such as the member of a set.
fn is_dispensable(root: &str, path: &str, value: &[u8]) -> bool {
    if value.is_empty() {
        return split_last(path).is_some_and(|(parent, _)| parent == root);
    }
    value.len() <= DEFAULT_BYTES_MAX
        && (value.iter().all(|byte| *byte == 0) || parse(value).is_some_and(|it| is_default(&it)))
}

fn compare_values(before: &[u8], after: &[u8]) -> Likeness {
    if before == after {
        return Likeness::Same;
    }
    if before.is_empty() {
        return Likeness::Other;
    }
    if before.len() > FORMATTING_FACTOR_MAX * (after.len() + DEFAULT_BYTES_MAX) {
        return Likeness::Lost;
    }
    match (parse(before), parse(after)) {
        (Some(before), Some(after)) => compare_json(&before, &after, 0),
        (Some(before), None) if after.is_empty() && is_default(&before) => Likeness::Other,
        _ => Likeness::Lost,
    }
}

fn parse(value: &[u8]) -> Option<Value> {
    serde_json::from_slice(value).ok()
}

fn compare_json(before: &Value, after: &Value, depth: usize) -> Likeness {
    let worst = |parts: &mut dyn Iterator<Item = Likeness>| parts.max().unwrap_or(Likeness::Same);
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            let kept = before.iter().map(|(key, value)| match after.get(key) {
                Some(returned) => compare_json(value, returned, depth + 1),
                None if is_default(value) => Likeness::Other,
                None => Likeness::Lost,
            });
            let added = after.keys().filter(|key| !before.contains_key(*key));
            worst(&mut kept.chain(added.map(|_| Likeness::Other)))
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            let pairs = before.iter().zip(after);
            let in_order = worst(&mut pairs.map(|(it, other)| compare_json(it, other, depth + 1)));
            let is_reordered = in_order == Likeness::Lost
                && depth <= REORDERED_DEPTH_MAX
                && sorted(before) == sorted(after);
            if is_reordered {
                Likeness::Other
            } else {
                in_order
            }
        }
        _ if before == after => Likeness::Same,
        // Some languages write 5 as 5.0.
        (Value::Number(before), Value::Number(after))
            if before.is_f64() != after.is_f64() && before.as_f64() == after.as_f64() =>
        {
            Likeness::Other
        }
        (Value::Null, _) => Likeness::Other,
        (_, Value::Null) if is_default(before) => Likeness::Other,
        _ => Likeness::Lost,
    }
}

fn sorted(items: &[Value]) -> Vec<String> {
    let mut texts = Vec::from_iter(items.iter().map(Value::to_string));
    texts.sort_unstable();
    texts
}

/// Returns whether programs usually assume this value for a missing one.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::Likeness::{Lost, Other, Same};
    use super::*;

    fn differences(nodes: &[(&str, Option<&str>, Option<&str>)]) -> Differences {
        let nodes = nodes.iter().map(|&(path, before, after)| Returned {
            path,
            before: before.map(str::as_bytes),
            after: after.map(str::as_bytes),
        });
        compare("/m", nodes)
    }

    #[test]
    fn only_a_missing_or_different_value_is_a_loss() {
        for (before, after, expected) in [
            ("5", "5", Same),
            (r#"{"a":1,"b":[2]}"#, r#"{ "b": [2], "a": 1 }"#, Same),
            ("5", "5.0", Other),
            (r#"{"a":1}"#, r#"{"a":1,"b":2}"#, Other),
            (r#"{"a":1,"b":0,"c":[]}"#, r#"{"a":1,"c":null}"#, Other),
            (r#"{"a":[1,{"b":2}]}"#, r#"{"a":[{"b":2},1]}"#, Other),
            ("", "marker", Other),
            ("{}", "", Other),
            ("5", "0", Lost),
            ("0", "5", Lost),
            ("5", "", Lost),
            ("5", r#""5""#, Lost),
            ("9007199254740993", "9007199254740992", Lost),
            (r#"{"a":1,"b":2}"#, r#"{"a":1}"#, Lost),
            (r#"{"a":{"b":5300}}"#, r#"{"a":{"b":5000}}"#, Lost),
            ("[1,2]", "[1]", Lost),
            ("[1,1,2]", "[1,2,2]", Lost),
            ("\u{5}\0", "\0\0", Lost),
        ] {
            let likeness = compare_values(before.as_bytes(), after.as_bytes());
            assert_eq!(likeness, expected, "{before} and {after}");
        }
    }

    #[test]
    fn a_much_longer_original_is_not_parsed() {
        let longest = FORMATTING_FACTOR_MAX * (1 + DEFAULT_BYTES_MAX);
        for (length, expected) in [(longest, Same), (longest + 1, Lost)] {
            let padded = format!("{:length$}", 5);
            assert_eq!(compare_values(padded.as_bytes(), b"5"), expected);
        }
    }

    #[test]
    fn a_missing_node_is_a_loss_unless_it_had_a_default() {
        let found = differences(&[
            ("/m/added", None, Some("7")),
            ("/m/count", Some("\0\0\0\0"), None),
            ("/m/directory", Some(""), None),
            ("/m/members/ann", Some(""), None),
            ("/m/passing", None, None),
            ("/m/stock/apples", Some("0"), None),
            ("/m/stock/pears", Some("5"), None),
        ]);
        assert_eq!(found.lost.paths, ["/m/members/ann", "/m/stock/pears"]);
        let other = ["/m/added", "/m/count", "/m/directory", "/m/stock/apples"];
        assert_eq!(found.other.paths, other);
    }

    #[test]
    fn sequential_nodes_can_return_with_other_numbers_in_the_same_order() {
        let [first, second, third] = [0, 1, 2].map(|number| format!("/m/item-{number:020}"));
        let shifted = |values: [Option<&str>; 2]| {
            differences(&[
                (&first, None, values[0]),
                (&second, Some("a"), values[1]),
                (&third, Some("b"), None),
            ])
        };
        let kept = shifted([Some("a"), Some("b")]);
        assert_eq!((kept.lost.count, kept.other.count), (0, 2));
        assert_eq!(shifted([Some("b"), Some("a")]).lost.count, 2);
        assert_eq!(shifted([Some("a"), None]).lost.paths, [third.as_str()]);
    }
}
