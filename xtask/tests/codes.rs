//! Checks that the error codes which the code spells out are in the table of codes.

use std::fs;

use crate::{assert_none, files};

/// Each directory and ending of files, with the text before a code in them. Spaces do not count.
const SPELLINGS: &[(&str, &str, &[&str])] = &[
    ("plugins/", "lib.rs", &[".rejects("]),
    ("plugins/", ".rs", &["Rejection::new("]),
    ("sdk-guest/src/", ".rs", &["Rejection::new("]),
    (
        "client/go/",
        ".go",
        &["Code(", "Code=", "Code==", "Code!=", "Code:"],
    ),
    (
        "client/python/python/",
        ".py",
        &["code=", "code==", "code!="],
    ),
];

/// Returns the string literals that directly follow `before`, outside of comments.
fn literals_after(text: &str, before: &str) -> Vec<String> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let text: String = lines.flat_map(str::split_whitespace).collect();
    let literal = |rest: &str| {
        let (literal, _) = rest.strip_prefix('"')?.split_once('"')?;
        Some(literal.to_owned())
    };
    text.split(before).skip(1).filter_map(literal).collect()
}

#[test]
fn the_recipes_and_the_clients_use_only_codes_of_the_table() {
    // A test of `folkmoot-admin` keeps the page equal to the table.
    let page = fs::read_to_string(xtask::root().join("docs/reference/errors.md")).unwrap();
    let mut problems = Vec::new();
    for (directory, ending, spellings) in SPELLINGS {
        for (path, text) in files(directory, ending) {
            if path.ends_with("_test.go") {
                continue;
            }
            let codes = spellings
                .iter()
                .flat_map(|before| literals_after(&text, before));
            let unknown =
                codes.filter(|code| !code.is_empty() && !page.contains(&format!("\n|`{code}`|")));
            problems.extend(unknown.map(|code| format!("{path}: {code}")));
        }
    }
    assert_none(&problems);
}

#[test]
fn a_code_is_found_on_the_next_line() {
    let text = "Rejection::new(\n  \"full\", \"a\"); Rejection::new(name, \"b\")";
    assert_eq!(literals_after(text, "Rejection::new("), ["full"]);
}
