//! Text files as editors, shells and other systems save them, and errors as text.

use std::io;
use std::path::Path;

/// The reason why bytes are not text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The line has another encoding, such as Latin-1, which cannot be told from similar ones.
    #[error("line {line} is not valid UTF-8: save the file as UTF-8")]
    Encoding {
        /// The number of the line, from 1.
        line: usize,
    },
    /// The line has a NUL character.
    #[error("line {line} contains binary data: use a text file in UTF-8")]
    Binary {
        /// The number of the line, from 1.
        line: usize,
    },
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Describes an error with all its causes. Libraries for HTTP name the real one last.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Reads a file of [limited size](crate::input::read), and returns its text as [`decode`] does.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&crate::input::read(path)?)?)
}

/// Returns the text of a file in UTF-8 or UTF-16, without byte order marks, and with `\n` as the end
/// of each line. A line that begins with `#` is a comment, and can have any encoding.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let mut lines = Vec::new();
    for (line, bytes) in (1..).zip(plain(bytes).split(|byte| *byte == b'\n')) {
        if bytes.contains(&0) {
            return Err(TextError::Binary { line });
        }
        let text = String::from_utf8_lossy(bytes);
        // Files that were joined have several marks.
        let text = text.trim_start_matches('\u{feff}');
        if str::from_utf8(bytes).is_err() && !text.trim_start().starts_with('#') {
            return Err(TextError::Encoding { line });
        }
        lines.push(text.to_owned());
    }
    Ok(lines.join("\n"))
}

/// Returns JSON whose bytes have a meaning, such as a digest. They only change if no parser would
/// accept them, because of a byte order mark or another encoding.
pub fn exact_json(bytes: Vec<u8>) -> Result<Vec<u8>, TextError> {
    let is_foreign =
        |text: &str| text.starts_with('\u{feff}') || text.contains(['\0', END_OF_FILE]);
    match str::from_utf8(&bytes) {
        Ok(text) if !is_foreign(text) => Ok(bytes),
        _ => decode(&bytes).map(String::into_bytes),
    }
}

/// Ctrl-Z, with which some tools of Windows end a file.
const END_OF_FILE: char = '\u{1a}';

/// Converts UTF-16 to UTF-8, and all ends of lines to `\n`. Invalid bytes stay invalid.
pub(crate) fn plain(bytes: &[u8]) -> Vec<u8> {
    let bytes = match bytes {
        // Without a mark, the first character is in ASCII in all of our formats.
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => from_utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => from_utf16(bytes, u16::from_be_bytes),
        _ => bytes.to_vec(),
    };
    let mut plain = Vec::with_capacity(bytes.len());
    let mut rest = bytes.into_iter().peekable();
    while let Some(byte) = rest.next() {
        match (byte, rest.peek()) {
            (b'\r', Some(b'\n')) => {}
            (b'\r', _) => plain.push(b'\n'),
            (byte, None) if char::from(byte) == END_OF_FILE => {}
            (byte, _) => plain.push(byte),
        }
    }
    plain
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Vec<u8> {
    const INVALID: u8 = 0xff;
    let (pairs, odd) = bytes.as_chunks();
    let mut utf8 = Vec::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match character {
            Ok(character) => utf8.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            Err(_) => utf8.push(INVALID),
        }
    }
    utf8.extend(odd.iter().map(|_| INVALID));
    utf8
}

/// Describes a parser's error at a byte of the text: the number of the line, the line's key, and
/// the reason. Values can be secret, and are left out.
#[must_use]
pub fn error_at(text: &str, offset: Option<usize>, reason: &str) -> String {
    let Some(before) = offset.and_then(|offset| text.get(..offset)) else {
        return reason.to_owned();
    };
    let index = before.matches('\n').count();
    let line = text.lines().nth(index).unwrap_or_default();
    let key = line
        .split_once('=')
        .map(|(key, _)| format!(" ({})", key.trim()));
    let (key, hint) = (key.unwrap_or_default(), hint(line));
    format!("line {}{key}: {}{hint}", index + 1, reason.trim_end())
}

/// Returns an addition to the error for a line, if it has a character that is hard to notice.
/// Word processors and web pages insert them.
#[must_use]
pub fn hint(line: &str) -> String {
    let describe = |character: char| {
        let name = match character {
            '\u{2018}'..='\u{201f}' => "a typographic quotation mark",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "a typographic dash",
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                "an invisible character"
            }
            _ if character.is_whitespace() && !character.is_ascii() => "a special space",
            _ => return None,
        };
        let code = u32::from(character);
        Some(format!(
            "; the line contains {name} (U+{code:04X}): type it again"
        ))
    };
    line.chars().find_map(describe).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = \"größe\"\n\nb = 2\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn encodings_and_line_ends_do_not_change_the_text() {
        for end in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", TEXT.replace('\n', end));
                for bytes in [
                    utf16(&text, u16::to_le_bytes),
                    utf16(&text, u16::to_be_bytes),
                    format!("{text}\u{1a}").into_bytes(),
                    text.into_bytes(),
                ] {
                    assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line_except_in_comments() {
        let refused = decode(b"# gr\xf6\xdfe\r\na = \"gr\xf6\xdfe\"");
        assert_eq!(refused, Err(TextError::Encoding { line: 2 }));
        assert_eq!(decode(b"ab\n\0"), Err(TextError::Binary { line: 2 }));
    }

    #[test]
    fn json_that_parsers_accept_keeps_its_bytes() {
        assert_eq!(exact_json(b"{}\r\n".into()), Ok(b"{}\r\n".into()));
        assert_eq!(exact_json("\u{feff}{}\r\n".into()), Ok(b"{}\n".into()));
    }

    #[test]
    fn an_error_names_the_line_and_characters_that_are_hard_to_see() {
        assert_eq!(
            error_at("a = 1\nb =\u{a0}2", Some(9), "no value"),
            "line 2 (b): no value; the line contains a special space (U+00A0): type it again"
        );
    }
}
