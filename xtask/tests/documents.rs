//! The documents name files, link to each other and quote code. Each of these must exist.

use std::path::Path;

use xtask::root;

use crate::{assert_none, files};

/// Returns the paths that a name with alternatives in braces stands for.
fn expand(name: &str) -> Vec<String> {
    let alternatives = name
        .split_once('{')
        .and_then(|(start, rest)| Some((start, rest.split_once('}')?)));
    let Some((start, (alternatives, end))) = alternatives else {
        return vec![name.to_owned()];
    };
    let paths = alternatives.split(',');
    paths
        .map(|middle| format!("{start}{middle}{end}"))
        .collect()
}

#[test]
fn files_that_documents_name_exist() {
    let (mut named, mut missing) = (0, Vec::new());
    for (document, text) in files("", ".md") {
        // Every second part is code.
        let code = text.split('`').skip(1).step_by(2);
        let is_path = |code: &&str| {
            let top = code.split_once('/').map_or("", |(top, _)| top);
            let is_ours = ["kernel", "client", "cli", "sdk-guest", "tests", "xtask"].contains(&top);
            is_ours && (code.ends_with(".rs") || code.ends_with('/'))
        };
        let beside = root().join(&document);
        for path in code.filter(is_path).flat_map(expand) {
            named += 1;
            if !root().join(&path).exists() && !beside.with_file_name(&path).exists() {
                missing.push(format!("{document}: {path}"));
            }
        }
    }
    assert!(named > 100, "only {named} files");
    assert_none(&missing);
}

/// Returns whether a document has a heading with this anchor.
fn has_anchor(document: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(document).unwrap();
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| {
        let mut words = heading.trim_start_matches(['#', ' ']).to_lowercase();
        words.retain(|c| c.is_alphanumeric() || " -_".contains(c));
        words.replace(' ', "-") == anchor
    })
}

#[test]
fn links_lead_somewhere_and_the_index_has_every_page() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).unwrap();
    let mut problems = Vec::new();
    for (document, text) in files("", ".md") {
        let page = document
            .strip_prefix("docs/")
            .filter(|page| *page != "README.md");
        if page.is_some_and(|page| !index.contains(&format!("]({page})"))) {
            problems.push(format!("docs/README.md lacks {document}"));
        }
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let mut target = root().join(&document);
            if !file.is_empty() {
                target.set_file_name(file);
            }
            if !target.exists() || !(anchor.is_empty() || has_anchor(&target, anchor)) {
                problems.push(format!("{document}: {link}"));
            }
        }
    }
    assert_none(&problems);
}

/// Returns the non-empty lines of a text without indentation and comment marks, as one string.
fn normalised(text: &str) -> String {
    let lines = text
        .lines()
        .map(|line| match line.trim_start().starts_with("//") {
            true => line.trim_start_matches(['/', '!', ' ']).trim_end(),
            false => line.trim(),
        });
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("# "));
    lines.collect::<Vec<_>>().join("\n")
}

/// So every example is compiled, and most of them are tested.
#[test]
fn rust_examples_in_documents_are_excerpts_of_source_files() {
    let sources = files("", ".rs");
    let sources: Vec<_> = sources.iter().map(|(_, text)| normalised(text)).collect();
    let is_in_source = |text: &str| sources.iter().any(|source| source.contains(text));
    let (mut checked, mut unknown) = (0, Vec::new());
    for (document, text) in files("", ".md") {
        if is_in_source(&format!("/{document}\")")) {
            // Its examples are tests of the crate that includes it.
            continue;
        }
        for example in text.split("```rust\n").skip(1) {
            let example = example.split("```").next().unwrap_or_default();
            checked += 1;
            if !is_in_source(&normalised(example)) {
                unknown.push(format!("{document}:\n{example}"));
            }
        }
    }
    assert!(checked > 10, "only {checked} examples");
    assert_none(&unknown);
}

/// `.ci/check-typescript` checks the types of these files.
#[test]
fn typescript_examples_in_documents_are_excerpts_of_source_files() {
    let sources = files("", ".ts");
    let sources: Vec<_> = sources.iter().map(|(_, text)| normalised(text)).collect();
    let mut unknown = Vec::new();
    for (document, text) in files("", ".md") {
        for example in text.split("```ts\n").skip(1) {
            let example = normalised(example.split("```").next().unwrap_or_default());
            if !sources.iter().any(|source| source.contains(&example)) {
                unknown.push(format!("{document}:\n{example}"));
            }
        }
    }
    assert_none(&unknown);
}
