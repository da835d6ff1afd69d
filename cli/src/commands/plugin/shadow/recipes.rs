//! The report on two recipes, for people.

use std::collections::BTreeMap;

use folkmoot_core::inspection::mark_difference;
use serde::Deserialize;
use serde_json::Value;

use super::{MORE, SIDES};
use crate::failure::{Code, Failure};

/// The number of kinds of differences that are shown, and of the parts of each.
const SHOWN: usize = 5;
/// The number of characters that are shown of a value.
const VALUE_CHARS_MAX: usize = 100;
/// The number of equal characters that are shown before the difference of two long values.
const CONTEXT_CHARS: usize = 20;

/// The part `migration` of a report.
#[derive(Deserialize)]
struct Migration {
    from_state_version: u64,
    to_state_version: u64,
    failed: u64,
    failure: Option<String>,
    layout_only: u64,
}

impl Migration {
    fn from_report(report: &Value) -> Option<Self> {
        Self::deserialize(report.get("migration")?).ok()
    }

    fn versions(&self) -> String {
        let (from, to) = (self.from_state_version, self.to_state_version);
        format!("from state version {from} to {to}")
    }
}

/// Fails if the nodes could not be migrated for a call.
pub(crate) fn check_migration(report: &Value) -> Result<(), Failure> {
    let Some(migration) = Migration::from_report(report).filter(|migration| migration.failed > 0)
    else {
        return Ok(());
    };
    Err(Code::MigrationFailed.because(format!(
        "the nodes could not be migrated {} for {} calls, which were not compared: {}",
        migration.versions(),
        migration.failed,
        migration.failure.as_deref().unwrap_or_default(),
    )))
}

/// Describes the migration, and one difference of each kind. Those that a client can see come first.
pub(crate) fn differences(report: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(migration) = Migration::from_report(report) {
        let versions = migration.versions();
        lines.push(match report.get("compared").and_then(Value::as_u64) {
            None | Some(0) => format!("the candidate needs a migration {versions}"),
            Some(_) => format!(
                "the nodes were migrated {versions} before each compared call; {} calls differ \
                 only in the layout, and count as equal",
                migration.layout_only
            ),
        });
    }
    let listed = report.get("differences").and_then(Value::as_array);
    let listed = listed.map(Vec::as_slice).unwrap_or_default();
    let mut kinds = BTreeMap::new();
    for (place, mut difference) in listed.iter().cloned().enumerate() {
        if difference.get("parts").is_none() {
            mark_difference(&mut difference);
        }
        let kind = text(&difference, "/kind").to_owned();
        let rank = (
            text(&difference, "/parts/0/name").starts_with("changes"),
            place,
        );
        kinds.entry(kind).or_insert((rank, 0, difference)).1 += 1;
    }
    let mut kinds: Vec<_> = kinds.into_values().collect();
    kinds.sort_by_key(|(rank, ..)| *rank);
    let is_complete = report.get("different") == Some(&listed.len().into());
    let at_least = if is_complete { "" } else { "at least " };
    for (_, count, difference) in kinds.iter().take(SHOWN) {
        let similar = match count - 1 {
            0 => String::new(),
            more => format!(", and in {at_least}{more} more like it"),
        };
        lines.push(format!("difference in {}{similar}", call(difference)));
        lines.extend(parts(difference));
    }
    if kinds.len() > SHOWN {
        lines.push(MORE.to_owned());
    }
    lines
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    let text = value.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default()
}

fn call(difference: &Value) -> String {
    let call = match difference.pointer("/call/arguments") {
        Some(arguments) => format!("{} {arguments}", text(difference, "/call/operation")),
        None => format!("the event {}", text(difference, "/call/event")),
    };
    excerpt(&call, 0)
}

fn parts(difference: &Value) -> Vec<String> {
    let parts = difference.get("parts").and_then(Value::as_array);
    let parts = parts.map(Vec::as_slice).unwrap_or_default();
    let mut lines = Vec::new();
    for part in parts.iter().take(SHOWN) {
        lines.push(format!("  {}", text(part, "/name")));
        let shown = |side| part.get(side).map_or("(none)".to_owned(), Value::to_string);
        let values = SIDES.map(shown);
        let pairs = values[0].chars().zip(values[1].chars());
        let equal = pairs.take_while(|(one, other)| one == other).count();
        let skipped = match equal + CONTEXT_CHARS > VALUE_CHARS_MAX {
            true => equal - CONTEXT_CHARS,
            false => 0,
        };
        for (side, value) in SIDES.iter().zip(&values) {
            lines.push(format!("    {side:<9}  {}", excerpt(value, skipped)));
        }
    }
    if parts.len() > SHOWN {
        lines.push("  and further parts".to_owned());
    }
    lines
}

/// Returns as much of a text as is shown, without its first characters.
fn excerpt(text: &str, skipped: usize) -> String {
    let mut rest = text.chars().skip(skipped);
    let shown: String = rest.by_ref().take(VALUE_CHARS_MAX).collect();
    let dots = |is_cut| if is_cut { "…" } else { "" };
    format!(
        "{}{shown}{}",
        dots(skipped > 0),
        dots(rest.next().is_some())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the text about differences without marks, as a leader of 6c3d24b reports them.
    fn shown(listed: &[String]) -> String {
        let (count, listed) = (listed.len(), listed.join(","));
        let report = format!(r#"{{"different": {count}, "differences": [{listed}]}}"#);
        differences(&serde_json::from_str(&report).unwrap()).join("\n")
    }

    fn difference(operation: &str, active: &str, candidate: &str) -> String {
        let call = format!(r#"{{"operation": "{operation}", "arguments": {{}}}}"#);
        format!(r#"{{"call": {call}, "active": {active}, "candidate": {candidate}}}"#)
    }

    #[test]
    fn a_rare_reply_comes_before_frequent_changes() {
        let (deletes, keeps) = (r#"{"changes": [{"delete": "/a"}]}"#, r#"{"changes": []}"#);
        let mut listed = vec![difference("clean", deletes, keeps); 9];
        let reply = |total| format!(r#"{{"result": {{"reply": {{"id": 1, "total": {total}}}}}}}"#);
        listed.push(difference("add", &reply(101), &reply(1)));
        let expected = r#"difference in add {}
  result.reply.total
    active     101
    candidate  1
difference in clean {}, and in 8 more like it
  changes[/a]
    active     {"delete":"/a"}
    candidate  (none)"#;
        assert_eq!(shown(&listed), expected);
    }

    #[test]
    fn long_values_are_shown_where_they_differ() {
        let long = "ü".repeat(500);
        let reply = |word| format!(r#"{{"result": {{"reply": "{long}{word}{long}"}}}}"#);
        let text = shown(&[difference("get", &reply("old"), &reply("new"))]);
        assert!(text.contains("üoldü") && text.contains("ünewü"), "{text}");
        assert!(
            text.lines().all(|line| line.chars().count() < 120),
            "{text}"
        );
    }
}
