//! Generates `docs/reference/errors.md`.

use super::codes::SECTIONS;
use super::exit::{JOB_MEANINGS, JOBS, MEANINGS};

const INTRODUCTION: &str = r#"# Error and exit codes

<!-- Generated from client/admin/src/errors: FOLKMOOT_GOLDEN=write cargo test -p folkmoot-admin -->

Scripts can rely on these codes, but not on messages. With `--output json`, an error is one line on stderr:

```json
{"error":"no-node","exit":1,"message":"no node at /config"}
```

A refused write has no effect. A plugin can reject a call with codes of its own, which have exit code 1.
In Rust, `error.kind().code()` returns the code.
"#;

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
    page
}

#[test]
fn the_page_of_codes_is_current() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/errors.md"
    );
    if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, page()).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == page();
    assert!(is_current, "run this test with FOLKMOOT_GOLDEN=write");
}
