//! The documents name files of the source code, and contain parts of them. Each of them must exist.

#![allow(
    clippy::expect_used,
    reason = "a test's helpers may fail as its tests may"
)]

use std::path::{Path, PathBuf};

/// Returns the paths that a name with alternatives in braces stands for.
fn expand(name: &str) -> Vec<String> {
    let alternatives = name
        .split_once('{')
        .and_then(|(start, rest)| Some((start, rest.split_once('}')?)));
    let Some((start, (alternatives, end))) = alternatives else {
        return vec![name.to_owned()];
    };
    let paths = alternatives.split(',');
    paths.map(|of| format!("{start}{of}{end}")).collect()
}

#[test]
fn files_that_documents_name_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut missing = Vec::new();
    let mut named = 0;
    for document in [
        "ARCHITECTURE.md",
        "docs/internals/rules.md",
        "docs/reference/glossary.md",
    ] {
        let text = std::fs::read_to_string(root.join(document)).expect("a document");
        // Every second part is code.
        let code = text.split('`').skip(1).step_by(2);
        let is_path = |of: &&str| of.ends_with(".rs") && of.contains('/');
        for path in code.filter(is_path).flat_map(expand) {
            named += 1;
            if !root.join(&path).exists() {
                missing.push(format!("{document}: {path}"));
            }
        }
    }
    assert!(named > 100, "only {named} files");
    assert!(missing.is_empty(), "{missing:#?}");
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

fn files(directory: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            files(&path, extension, found);
        } else if path.extension().is_some_and(|of| of == extension) {
            found.push(path);
        }
    }
}

/// So every example is compiled, and most of them are tested.
#[test]
fn rust_examples_in_documents_are_excerpts_of_source_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (mut sources, mut documents) = (Vec::new(), Vec::new());
    files(&root, "rs", &mut sources);
    files(&root, "md", &mut documents);
    let read = |path: &PathBuf| std::fs::read_to_string(path).expect("a text file");
    let sources: Vec<_> = sources.iter().map(|path| normalised(&read(path))).collect();
    let (mut checked, mut unknown) = (0, Vec::new());
    for document in documents {
        let name = document
            .strip_prefix(&root)
            .expect("a document below the root");
        let included = format!("/{}\")", name.display());
        if sources.iter().any(|source| source.contains(&included)) {
            // Its examples are tests of the crate that includes it.
            continue;
        }
        let text = read(&document);
        for example in text.split("```rust\n").skip(1) {
            let example = example.split("```").next().unwrap_or_default();
            checked += 1;
            let wanted = normalised(example);
            if !sources.iter().any(|source| source.contains(&wanted)) {
                unknown.push(format!("{}:\n{example}", document.display()));
            }
        }
    }
    assert!(checked > 10, "only {checked} examples");
    assert!(unknown.is_empty(), "{}", unknown.join("\n"));
}
