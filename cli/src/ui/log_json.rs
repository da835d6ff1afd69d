//! The lines of a server's log as JSON objects, with `timestamp`, `level`, `target` and `message`.

use chrono::{SecondsFormat, Utc};
use folkmoot_io::escape;
use serde_json::{Map, Value};
use tracing::Level;

/// Each text is cut at this length. Cutting the line would leave invalid JSON.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Returns the line of a message that `tracing` has not formatted. It can have further `fields`.
pub(super) fn line(level: Level, message: &str, mut fields: Map<String, Value>) -> String {
    let now = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
    let required = [
        ("timestamp", now.as_str()),
        ("level", level.as_str()),
        ("target", "folkmoot"),
        ("message", message),
    ];
    for (key, text) in required {
        fields.entry(key).or_insert_with(|| text.into());
    }
    for value in fields.values_mut() {
        if let Value::String(text) = value {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
    }
    escape::json(&Value::Object(fields).to_string())
}

/// Returns the line of an event that `tracing` has formatted, with `end` after its message.
pub(super) fn event(formatted: &str, end: &str) -> String {
    let mut fields: Map<_, _> = serde_json::from_str(formatted).unwrap_or_default();
    if let Some(Value::String(message)) = fields.get_mut("message") {
        message.push_str(end);
    }
    line(Level::INFO, formatted, fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_gives_one_short_line_of_json() {
        let text = format!("\"\n\u{1b}\u{202e}{}", "ä".repeat(TEXT_BYTES_MAX));
        let formatted = serde_json::json!({"level": "WARN", "message": "a", "name": text});
        let line = event(&formatted.to_string(), " (b)");
        assert!(line.len() < 2 * TEXT_BYTES_MAX && !line.contains(['\n', '\u{1b}', '\u{202e}']));
        let read: Value = serde_json::from_str(&line).unwrap();
        assert_eq!([&read["level"], &read["message"]], ["WARN", "a (b)"]);
        assert_eq!(read["name"], text[..TEXT_BYTES_MAX]);
    }
}
