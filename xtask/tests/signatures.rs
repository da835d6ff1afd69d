//! The rules of `CONTRIBUTING.md` for the errors and the names of functions.

use crate::{assert_none, files};

/// The types whose `FromStr` a release has published with a `String`. Each also has a `parse`.
const PARSED_WITH_A_STRING: [&str; 4] = ["Addresses", "Owner", "Right", "ServerSpec"];

/// Returns the declarations of a file that begin with one of `keywords`, each as one line up to its
/// body. Leaves out the deprecated ones.
fn declarations(text: &str, keywords: &[&str]) -> Vec<String> {
    let mut lines = text.lines().map(str::trim);
    let (mut found, mut is_deprecated) = (Vec::new(), false);
    let is_end = |line: &str| line.ends_with(['{', '}', ';']);
    while let Some(line) = lines.next() {
        if line.starts_with("//") {
            continue;
        }
        is_deprecated |= line.starts_with("#[deprecated");
        let mut whole = line.to_owned();
        if line.split(' ').any(|word| keywords.contains(&word)) {
            while !is_end(&whole)
                && let Some(next) = lines.next()
            {
                whole = format!("{whole} {next}");
            }
            found.extend((!is_deprecated).then(|| whole.clone()));
        }
        is_deprecated &= !is_end(&whole);
    }
    found
}

/// Returns whether a type contains a `Result` whose error is a `String`.
fn has_string_as_error(written: &str) -> bool {
    let written = written.replace(' ', "");
    written.match_indices("Result<").any(|(start, name)| {
        let (arguments, mut depth) = (&written[start + name.len()..], 0);
        let end_of_value = arguments.find(|char| {
            depth += i32::from("<([".contains(char)) - i32::from(">)]".contains(char));
            depth < 0 || (depth == 0 && char == ',')
        });
        let error = &arguments[end_of_value.unwrap_or_default()..];
        error.starts_with(",String>") || error.starts_with(",String,>")
    })
}

/// Returns the public functions and type aliases of a file that have a `String` as their error.
fn untyped_errors(text: &str) -> Vec<String> {
    let mut found = declarations(text, &["fn", "type"]);
    found.retain(|declaration| {
        let result = declaration.rsplit_once(") -> ");
        let result = result.or_else(|| declaration.split_once(" = "));
        declaration.starts_with("pub ")
            && result.is_some_and(|(_, result)| has_string_as_error(result))
    });
    found
}

#[test]
fn public_functions_return_typed_errors() {
    let mut problems = Vec::new();
    for (path, text) in [files("kernel/", ".rs"), files("client/", ".rs")].concat() {
        let found = untyped_errors(&text).into_iter();
        problems.extend(found.map(|declaration| format!("{path}: {declaration}")));
        for rest in text.split("FromStr for ").skip(1) {
            let (name, body) = rest.split_once(" {").unwrap_or_default();
            if body.trim_start().starts_with("type Err = String;")
                && !PARSED_WITH_A_STRING.contains(&name)
            {
                problems.push(format!("{path}: impl FromStr for {name}"));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn a_string_is_found_only_as_the_error_of_a_public_item() {
    for (text, count) in [
        ("pub fn a() -> Result<(), String> {", 1),
        (
            "pub async fn a(\nb: u8,\n) -> Result<(u8, u8), String> {",
            1,
        ),
        ("pub fn a() -> Option<Result<Vec<u8>, String>> {", 1),
        ("pub type A = Result<u8, String>;", 1),
        ("pub fn a() -> Result<BTreeMap<u8, String>, Error> {", 0),
        ("pub fn a() -> io::Result<String> {", 0),
        ("pub(crate) fn a() -> Result<(), String> {", 0),
        ("#[deprecated]\npub fn a() -> Result<(), String> {", 0),
        (
            "#[deprecated]\nconst A: u8 = 0;\npub fn a() -> Result<(), String> {",
            1,
        ),
    ] {
        assert_eq!(untyped_errors(text).len(), count, "{text}");
    }
}

#[test]
fn no_function_is_called_of() {
    let directories = ["kernel/", "client/", "cli/src/"].map(|directory| files(directory, ".rs"));
    let mut problems = Vec::new();
    for (path, text) in directories.concat() {
        for declaration in declarations(&text, &["fn"]) {
            let (_, rest) = declaration.split_once("fn ").unwrap_or_default();
            let name = rest.split(['(', '<']).next().unwrap_or_default();
            if name.trim_start_matches("is_").split('_').next() == Some("of") {
                problems.push(format!(
                    "{path}: give `{name}` a name that says what it does"
                ));
            }
        }
    }
    assert_none(&problems);
}
