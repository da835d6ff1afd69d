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
    let name = with_letter('x', Vec::from_iter(words(name)).join("_"));
    let (first, rest) = name.split_at(1);
    first.to_ascii_lowercase() + rest
}

/// Returns an identifier that begins with a capital letter.
pub(super) fn pascal(name: &str) -> String {
    let words = words(name).map(|word| word.split_at(1));
    let words = words.map(|(first, rest)| first.to_ascii_uppercase() + rest);
    with_letter('X', words.collect())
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

/// Returns a text that cannot end its comment.
pub(super) fn one_line(text: &str) -> String {
    let words = text.split(|c| !is_visible(c));
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
}
