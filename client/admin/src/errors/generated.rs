//! Generates the page of error codes, and the constants for Go and Python.

use std::collections::BTreeSet;
use std::path::Path;

use super::codes::{FURTHER_SECTIONS, SECTIONS};
use super::exit::{JOB_MEANINGS, JOBS, MEANINGS};

const INTRODUCTION: &str = r#"# Error and exit codes

<!-- Generated from client/admin/src/errors: FOLKMOOT_GOLDEN=write cargo test -p folkmoot-admin -->

Scripts can rely on these codes, but not on messages. With `--output json`, an error is one line on stderr:

```json
{"error":"no-node","exit":1,"message":"no node at /config"}
```

A refused write has no effect. A plugin can reject a call with codes of its own, which have exit code 1.
In Rust, `error.kind().code()` returns the code. Go and Python have a constant for each code, such as `folkmoot.ErrNoNode`
and `folkmoot.codes.NO_NODE`.
"#;

const ORIGIN: &str = "Code generated from client/admin/src/errors/codes.rs. DO NOT EDIT.";

/// Returns the name and meaning of each code.
pub(super) fn codes() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = SECTIONS.iter().flat_map(|(_, rows)| *rows);
    let further = FURTHER_SECTIONS.iter().flat_map(|(_, rows)| *rows);
    rows.map(|(name, _, meaning)| (*name, *meaning))
        .chain(further.copied())
}

fn page() -> String {
    let exits = |meanings: &[(u8, &str)]| {
        let rows = meanings
            .iter()
            .map(|(exit, text)| format!("|{exit}|{text}|\n"));
        format!("|Exit|Meaning|\n|---|---|\n{}", rows.collect::<String>())
    };
    let (general, jobs) = (exits(MEANINGS), exits(JOB_MEANINGS));
    let mut page = format!("{INTRODUCTION}\n## Exit codes\n\n{general}\n{JOBS}\n\n{jobs}");
    for (title, rows) in SECTIONS {
        page += &format!("\n## {title}\n\n|Code|Exit|Meaning and remedy|\n|---|---|---|\n");
        for (name, exits, meaning) in *rows {
            let exits: Vec<_> = exits.iter().map(u8::to_string).collect();
            page += &format!("|`{name}`|{}|{meaning}|\n", exits.join(", "));
        }
    }
    for (title, rows) in FURTHER_SECTIONS {
        page += &format!("\n## {title}\n\n|Code|Meaning and remedy|\n|---|---|\n");
        for (name, meaning) in *rows {
            page += &format!("|`{name}`|{meaning}|\n");
        }
    }
    page
}

fn go() -> String {
    let mut file = format!("// {ORIGIN}\n\npackage folkmoot\n\n");
    file += "// The codes of the manual's page on errors. Some occur only on the command line.\nconst (\n";
    for (name, meaning) in codes() {
        let capitalised = |word: &str| match word {
            "acl" => word.to_uppercase(),
            _ => word[..1].to_uppercase() + &word[1..],
        };
        let constant: String = name.split('-').map(capitalised).collect();
        file += &format!("\t// {meaning}\n\tErr{constant} Code = \"{name}\"\n");
    }
    file + ")\n"
}

fn python() -> String {
    let summary = "The values of `FolkmootError.code`, which the manual's page on errors explains.";
    let mut file = format!("# {ORIGIN}\n\"\"\"{summary}\"\"\"\n\nfrom typing import Final\n\n");
    for (name, _) in codes() {
        let constant = name.to_uppercase().replace('-', "_");
        file += &format!("{constant}: Final = \"{name}\"\n");
    }
    file
}

#[test]
fn the_page_of_codes_and_the_constants_are_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (path, text) in [
        ("docs/reference/errors.md", page()),
        ("client/go/codes.go", go()),
        ("client/python/python/folkmoot/codes.py", python()),
    ] {
        if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
            std::fs::write(root.join(path), &text).unwrap();
        }
        let is_current = std::fs::read_to_string(root.join(path)).unwrap() == text;
        assert!(
            is_current,
            "{path}: run this test with FOLKMOOT_GOLDEN=write"
        );
    }
}

#[test]
fn each_code_has_one_row() {
    let mut seen = BTreeSet::new();
    for (name, _) in codes() {
        assert!(seen.insert(name), "{name}");
    }
}
