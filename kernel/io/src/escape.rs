//! Text of users, made safe for terminals and logs.

use std::borrow::Cow;

/// Returns the text as one line that cannot control a terminal, or reorder the text around it.
#[must_use]
pub fn line(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unsafe(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped.into()
}

/// Returns the lines of a text such as a traceback, each as [`line`] does. All but the first one
/// begin with a bar, so that none can pass for a message of its own.
#[must_use]
pub fn lines(text: &str) -> Vec<String> {
    let bars = std::iter::once("").chain(std::iter::repeat("  | "));
    let parts = bars.zip(text.trim_end_matches('\n').split('\n'));
    parts
        .map(|(bar, part)| format!("{bar}{}", line(part)))
        .collect()
}

/// Returns compact JSON with the same value, which [`line`] does not change.
#[must_use]
pub fn json(document: &str) -> String {
    let mut escaped = String::with_capacity(document.len());
    for character in document.chars() {
        match is_unsafe(character) {
            true => escaped += &format!("\\u{:04x}", u32::from(character)),
            false => escaped.push(character),
        }
    }
    escaped
}

/// Returns the text as [`line`] does, for an element or an attribute of SVG.
#[must_use]
pub fn xml(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in line(text).chars() {
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            // XML 1.0 §2.2 forbids them, even as references.
            '\u{fffe}' | '\u{ffff}' => escaped.extend(character.escape_default()),
            character => escaped.push(character),
        }
    }
    escaped
}

/// Returns whether a character controls a terminal, ends a line, or changes the direction of text.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_xml_stay_valid() {
        assert_eq!(json("\"\u{9b}\u{202e}ü\""), r#""\u009b\u202eü""#);
        assert_eq!(xml("<a&\u{1b}\u{ffff}"), r"&lt;a&amp;\u{1b}\u{ffff}");
    }

    #[test]
    fn only_characters_that_control_the_output_are_escaped() {
        assert_eq!(line("größe \\ \"日本\""), "größe \\ \"日本\"");
        assert_eq!(
            line("a\n\u{1b}[31m\u{9b}\u{202e}"),
            r"a\n\u{1b}[31m\u{9b}\u{202e}"
        );
    }
}
