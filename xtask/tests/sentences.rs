//! The rule of `CONTRIBUTING.md` that no code decides by the sentence of an error.

use crate::{assert_none, files};

/// The files that search a message, each with the reason why no type can replace that.
const EXCEPTIONS: [(&str, &str); 7] = [
    (
        "cli/src/commands/cluster/mod.rs",
        "it leaves out a text that it has printed already, whatever its words",
    ),
    (
        "cli/src/commands/plugin/project/scenarios/recipe.rs",
        "the user's scenario names a part of its plugin's message",
    ),
    (
        "client/admin/src/access/files/mod.rs",
        "it finds the user's own value in the message, to show its line",
    ),
    ("client/go/causes.go", "Go has no types for alerts of TLS"),
    (
        "client/src/error/connection.rs",
        "a server sends only the text of its TLS library",
    ),
    (
        "kernel/server/src/restart.rs",
        "the standard library has no type for EAI_AGAIN",
    ),
    (
        "kernel/zookeeper/src/client/writes.rs",
        "it finds its own random text in the reply to a probe",
    ),
];

/// The usual names of an error's text, in Rust, Python, Go and JavaScript.
const MESSAGES: [&str; 7] = [
    "message",
    "reason",
    "error.to_string()",
    "failure.to_string()",
    "refusal.to_string()",
    "str(error)",
    "Error()",
];

const SEARCHES: [&str; 14] = [
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    ".split(",
    ".split_once(",
    ".find(",
    ".startswith(",
    ".endswith(",
    ".includes(",
    ".startsWith(",
    ".endsWith(",
    ".match(",
];

/// Returns whether code searches a message, searches any text for a phrase, or names a code by a literal.
fn matches_a_sentence(code: &str) -> bool {
    // The formatter puts each call of a chain on a line of its own.
    let code = code.lines().map(str::trim);
    let code = String::from_iter(code.filter(|line| !line.starts_with("//")));
    let is_phrase = |rest: &str| {
        rest.split('"')
            .next()
            .is_some_and(|it| it.trim().contains(' '))
    };
    let before_phrases = [
        ".contains(\"",
        "strings.Contains(text, \"",
        "message == \"",
        "reason == \"",
    ];
    let has_phrase = |before: &&str| code.split(*before).skip(1).any(is_phrase);
    let is_searched = |message: &&str| {
        let mut searches = SEARCHES.iter();
        searches.any(|search| code.contains(&format!("{message}{search}")))
    };
    let others = [
        "Code::from(\"",
        " in str(error)",
        " in error.message",
        "strings.Contains(err.Error()",
    ];
    before_phrases.iter().any(has_phrase)
        || MESSAGES.iter().any(is_searched)
        || others.iter().any(|other| code.contains(other))
}

#[test]
fn no_code_decides_by_the_sentence_of_an_error() {
    let mut found = Vec::new();
    for directory in ["cli/", "client/", "kernel/", "plugins/", "sdk-guest/"] {
        for ending in [".rs", ".py", ".go", ".js"] {
            for (path, text) in files(directory, ending) {
                let is_test = ["/tests/", "tests.rs", "_test.go"].map(|it| path.contains(it));
                let is_exempt = path.starts_with("kernel/proto/src/released/");
                let shipped = text.split("mod tests {").next().unwrap();
                if !is_test.contains(&true) && !is_exempt && matches_a_sentence(shipped) {
                    found.push(path);
                }
            }
        }
    }
    let excepted = EXCEPTIONS.map(|(path, _)| path.to_owned());
    let new = found.iter().filter(|path| !excepted.contains(path));
    let new = new.map(|path| format!("{path}: match the error's kind or variant, not its text"));
    let needless = excepted.iter().filter(|path| !found.contains(path));
    let needless = needless.map(|path| format!("{path}: remove it from the exceptions"));
    assert_none(&Vec::from_iter(new.chain(needless)));
}

#[test]
fn a_search_in_a_sentence_is_found_in_each_language() {
    for (code, is_found) in [
        ("failure.message.contains(HINT)", true),
        ("breaker\n    .reason\n    .split(':')", true),
        ("text.contains(\"folkmoot rebuild\")", true),
        ("Code::from(\"not-audited\")", true),
        ("if \"no node\" in str(error):", true),
        ("strings.Contains(err.Error(), hint)", true),
        ("error.message.includes('no node')", true),
        ("movement.reason == \"unplaced\"", false),
        ("endpoint.contains(\"://\")", false),
        ("// message.contains(HINT)", false),
    ] {
        assert_eq!(matches_a_sentence(code), is_found, "{code}");
    }
}
