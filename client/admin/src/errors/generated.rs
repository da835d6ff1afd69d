//! Generates the page of error codes, and the constants for the clients in other languages.

use std::path::Path;

use folkmoot_proto::{ErrorFacts, ErrorKind, Retry};

use super::exit::{JOB_MEANINGS, JOBS, MEANINGS};

const INTRODUCTION: &str = r#"# Error and exit codes

<!-- Generated from kernel/proto/src/kind.rs: FOLKMOOT_GOLDEN=write cargo xtask test the_page_of_codes -->

Scripts can rely on these codes, but not on messages. With `--output json`, an error is one line on stderr:

```json
{"error":"no-node","exit":1,"message":"no node at /config"}
```

A refused write has no effect. A plugin can reject a call with codes of its own, which have exit code 1.
In Rust, `error.kind().code()` returns the code. The other clients have a constant for each code: `folkmoot.ErrNoNode` in Go,
`folkmoot.codes.NO_NODE` in Python, `Codes.NO_NODE` in Java, and `codes.NO_NODE` in TypeScript.

*Retry* is `later` if you can repeat the request after a pause. The other two values say how [a service](../use/services.md) such as `lead`
reacts if your work returns the error. With `new session`, it starts your work again after a pause. With `operator`, a running service keeps
trying until an operator has corrected the cause.
`new session` does not mean that your session has ended: after `full` or `not-safe`, for example, you can wait and call again in the same session.
An error's own flag `retryable` can be more exact, because it depends on the cause.
The next columns have the exit code, HTTP's status and ZooKeeper's code, with the usual value first.
A plugin's rejection has status 409 and is not retryable, whatever its code. Status 503 is always retryable.
"#;

const ORIGIN: &str = "Code generated from kernel/proto/src/kind.rs. DO NOT EDIT.";

const GO_CURES: &str = "
// cure is what lets an error pass that is not retryable.
type cure int

const (
\tbyNewSession cure = iota + 1
\tbyOperator
)

var cures = map[string]cure{
";

const JAVA_BEGINNING: &str = "
package io.github.folkmoot;

import java.util.Map;

/** The values of {@link FolkmootException#code()}, which the manual's page on errors explains. */
public final class Codes {
";

const JAVA_CURES: &str = "
  /** What lets an error pass that is not retryable. */
  enum Cure {
    BY_NEW_SESSION,
    BY_OPERATOR
  }

  static final Map<String, Cure> CURES = Map.ofEntries(
";

const TYPESCRIPT_CURES: &str = "
/** What lets an error pass that is not retryable. */
export const cures: ReadonlyMap<string, 'new-session' | 'operator'> = new Map([
";

/// Returns the code and the facts of each row.
fn rows() -> impl Iterator<Item = (&'static str, &'static ErrorFacts)> {
    ErrorKind::ALL
        .iter()
        .map(|kind| (kind.code(), kind.facts()))
}

/// Returns each code that has a cure, with one of these two names for it.
fn cures(
    new_session: &'static str,
    operator: &'static str,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    rows().filter_map(move |(code, facts)| match facts.retry {
        Retry::NewSession => Some((code, new_session)),
        Retry::Operator => Some((code, operator)),
        _ => None,
    })
}

fn list(values: &[impl ToString]) -> String {
    Vec::from_iter(values.iter().map(ToString::to_string)).join(", ")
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
    for title in ErrorFacts::SECTIONS {
        page += &format!("\n## {title}\n\n");
        page += "|Code|Retry|Exit|HTTP|ZooKeeper|Meaning and remedy|\n|---|---|---|---|---|---|\n";
        for (code, facts) in rows().filter(|(_, facts)| facts.section == *title) {
            let retry = match facts.retry {
                Retry::Later => "later",
                Retry::NewSession => "new session",
                Retry::Operator => "operator",
                _ => "",
            };
            let (exit, http) = (list(facts.exit_codes), list(facts.http_statuses));
            let (zookeeper, meaning) = (list(facts.zookeeper_codes), facts.meaning);
            page += &format!("|`{code}`|{retry}|{exit}|{http}|{zookeeper}|{meaning}|\n");
        }
    }
    page
}

fn go() -> String {
    let capitalised = |word: &str| match word {
        "acl" => word.to_uppercase(),
        _ => word[..1].to_uppercase() + &word[1..],
    };
    let name = |code: &str| code.split('-').map(capitalised).collect::<String>();
    let mut file = format!("// {ORIGIN}\n\npackage folkmoot\n\n");
    file += "// The codes of the manual's page on errors. Some occur only on the command line.\nconst (\n";
    for (code, ErrorFacts { meaning, .. }) in rows() {
        file += &format!("\t// {meaning}\n\tErr{} Code = \"{code}\"\n", name(code));
    }
    file += ")\n";
    file += GO_CURES;
    let cures = Vec::from_iter(cures("byNewSession", "byOperator"));
    // The values are aligned, as gofmt demands.
    let width = cures.iter().map(|(code, _)| code.len()).max().unwrap();
    for (code, cure) in cures {
        let padding = " ".repeat(width - code.len());
        file += &format!("\t\"{code}\": {padding}{cure},\n");
    }
    file + "}\n"
}

/// Returns the name of a code in all languages but Go.
fn constant(code: &str) -> String {
    code.to_uppercase().replace('-', "_")
}

fn python() -> String {
    let summary = "The values of `FolkmootError.code`, which the manual's page on errors explains.";
    let mut file = format!("# {ORIGIN}\n\"\"\"{summary}\"\"\"\n\nfrom typing import Final\n\n");
    for (code, _) in rows() {
        file += &format!("{}: Final = \"{code}\"\n", constant(code));
    }
    file += "\n# What lets an error pass that is not retryable.\n";
    file += "_cures: Final[dict[str, str]] = {\n";
    for (code, cure) in cures("new-session", "operator") {
        file += &format!("    {}: \"{cure}\",\n", constant(code));
    }
    file + "}\n"
}

fn java() -> String {
    let mut file = format!("// {ORIGIN}\n{JAVA_BEGINNING}");
    for (code, _) in rows() {
        file += &format!(
            "  public static final String {} = \"{code}\";\n",
            constant(code)
        );
    }
    let cures = cures("BY_NEW_SESSION", "BY_OPERATOR");
    let entries =
        cures.map(|(code, cure)| format!("      Map.entry({}, Cure.{cure})", constant(code)));
    file + JAVA_CURES + &Vec::from_iter(entries).join(",\n") + ");\n\n  private Codes() {}\n}\n"
}

fn typescript() -> String {
    let mut file = format!("// {ORIGIN}\n\n");
    file +=
        "/** The values of `FolkmootError.code`, which the manual's page on errors explains. */\n";
    file += "export const codes = {\n";
    for (code, _) in rows() {
        file += &format!("  {}: '{code}',\n", constant(code));
    }
    file += "} as const;\n";
    file += TYPESCRIPT_CURES;
    for (code, cure) in cures("new-session", "operator") {
        file += &format!("  [codes.{}, '{cure}'],\n", constant(code));
    }
    file + "]);\n"
}

#[test]
fn the_page_of_codes_and_the_constants_are_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (path, text) in [
        ("docs/reference/errors.md", page()),
        ("client/go/codes.go", go()),
        ("client/python/python/folkmoot/codes.py", python()),
        (
            "client/java/client/src/main/java/io/github/folkmoot/Codes.java",
            java(),
        ),
        ("client/typescript/src/codes.ts", typescript()),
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
