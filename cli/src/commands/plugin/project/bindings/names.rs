//! Turns any text of a description into identifiers, literals and comments.

use std::collections::BTreeSet;

/// The identifiers of one scope.
pub(super) struct Scope(BTreeSet<String>);

impl Scope {
    /// Creates a scope in which these words are taken.
    pub(super) fn without(reserved: &str) -> Self {
        Self(reserved.split_whitespace().map(str::to_owned).collect())
    }

    /// Takes an identifier, with as many underscores as make it unique.
    pub(super) fn take(&mut self, mut wanted: String) -> String {
        while !self.0.insert(wanted.clone()) {
            wanted.push('_');
        }
        wanted
    }

    /// Takes an identifier for each name. Names that need no change come first, so that `a_b` never
    /// stands for `a-b` if both exist.
    pub(super) fn take_all<'a>(
        &mut self,
        names: impl Iterator<Item = &'a str>,
        case: fn(&str) -> String,
    ) -> Vec<String> {
        let kept = names.map(|name| (name, case(name) == name && self.0.insert(name.to_owned())));
        let kept = Vec::from_iter(kept);
        let taken = kept.into_iter().map(|(name, is_kept)| match is_kept {
            true => name.to_owned(),
            false => self.take(case(name)),
        });
        taken.collect()
    }
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty())
}

fn with_letter(letter: char, name: String) -> String {
    match name.starts_with(char::is_alphabetic) {
        true => name,
        false => format!("{letter}{name}"),
    }
}

/// Returns an identifier that begins with a lower-case letter.
pub(super) fn snake(name: &str) -> String {
    uncapitalised(&with_letter('x', Vec::from_iter(words(name)).join("_")))
}

/// Returns an identifier that begins with a capital letter.
pub(super) fn pascal(name: &str) -> String {
    with_letter('X', words(name).map(capitalised).collect())
}

/// Returns an identifier that begins with a lower-case letter, and has no underscore.
pub(super) fn camel(name: &str) -> String {
    uncapitalised(&pascal(name))
}

/// Returns an identifier without lower-case letters.
pub(super) fn screaming(name: &str) -> String {
    snake(name).to_ascii_uppercase()
}

pub(super) fn capitalised(identifier: &str) -> String {
    let (first, rest) = identifier.split_at(1);
    first.to_ascii_uppercase() + rest
}

pub(super) fn uncapitalised(identifier: &str) -> String {
    let (first, rest) = identifier.split_at(1);
    first.to_ascii_lowercase() + rest
}

fn is_visible(c: char) -> bool {
    c.is_ascii_graphic() || c.is_alphanumeric()
}

/// Returns a string literal that is valid in both Python and Go.
pub(super) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c == ' ' || is_visible(c) => c.to_string(),
        c => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

/// Returns a string literal for Java or TypeScript. It is ASCII, because the default encoding of
/// `javac` 17 depends on the machine.
pub(super) fn utf16_quoted(text: &str, quote: char) -> String {
    let escaped = text.chars().map(|c| match c {
        c if c == quote || c == '\\' => format!("\\{c}"),
        ' '..='~' => c.to_string(),
        // `javac` would replace `\u000a` with a line break before it reads the literal.
        '\n' | '\r' => c.escape_default().to_string(),
        c => {
            let escape = |unit: &u16| format!("\\u{unit:04x}");
            c.encode_utf16(&mut [0; 2]).iter().map(escape).collect()
        }
    });
    format!("{quote}{}{quote}", String::from_iter(escaped))
}

/// Returns a text that cannot end a comment of one line.
pub(super) fn one_line(text: &str) -> String {
    let words = text.split(|c| !is_visible(c));
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
}
