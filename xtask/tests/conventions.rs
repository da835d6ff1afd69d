//! The conventions of `CONTRIBUTING.md` that a search of the source code can check.

use crate::{assert_none, files};

/// The modules of `kernel/replication`. Each imports only those before it.
const REPLICATION: &str = "mutation clock log checkpoint consensus health driver";

/// The modules of `kernel/core`, in the same way.
const CORE: &str = "mutation fairness state access policy transaction audit archive plugin \
    turn partitions detection inspection execution driver";

/// The modules of `kernel/server`, in the same way.
const SERVER: &str = "lock clock private_file problems error fatal store config tls shares buffers \
    transport views metrics services backups data options parts host audit snapshots peers \
    listeners execution network restart threads server";

/// The modules of `cli/src/commands`, in the same way.
const COMMANDS: &str = "usage manual audit bench group quota server cluster backup detector \
    session auth mount migration node job member partition plugin";

/// The folders of the move from ZooKeeper in `cli/src`, with their modules in the same way.
const MIGRATION: [(&str, &str); 4] = [
    ("commands/migration", "findings files import to_snapshot"),
    (
        "commands/migration/files",
        "reader config processes roles settings servers tests server_tests",
    ),
    (
        "commands/migration/import",
        "paths scope tree connection live source target check pass excluded returning changes writer verify",
    ),
    ("commands/migration/to_snapshot", "args directory"),
];

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn first_name(text: &str) -> &str {
    text.split(|c| !is_name(c)).next().unwrap_or_default()
}

/// Returns the lines of a file that are neither comments nor tests.
fn code<'a>(path: &str, text: &'a str) -> impl Iterator<Item = &'a str> {
    let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
    let before_tests = text.split("mod tests {").next().unwrap();
    let lines = before_tests.lines().map(str::trim);
    lines.filter(move |line| !is_test && !line.starts_with("//"))
}

/// Returns the path of a file's module within its crate.
fn module_path(file: &str) -> Vec<&str> {
    let names = file.split_once("/src/").unwrap().1.split('/');
    let mut names = Vec::from_iter(names.map(first_name));
    if matches!(names[..], ["lib" | "main"] | [.., "mod"]) {
        names.pop();
    }
    names
}

/// Adds the paths in the `use` tree at the beginning of `text`, which continues the path `before`.
/// Returns the rest of the text.
fn expand<'a>(before: &[&'a str], text: &'a str, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand(before, rest, paths);
            // Skips `as NAME`.
            rest = rest[rest.find([',', '}']).unwrap()..].trim_start_matches(',');
        }
        return &rest.trim_start()[1..];
    }
    let (mut path, name) = (before.to_vec(), first_name(text));
    match name {
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        "self" => {}
        _ => path.push(name),
    }
    match text[name.len()..].strip_prefix("::") {
        Some(rest) => expand(&path, rest, paths),
        None => {
            paths.push(path);
            &text[name.len()..]
        }
    }
}

/// Returns the paths in the code of `module` that begin with `crate` or `super`, from the crate's root.
fn imports<'a>(module: &[&'a str], mut code: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    while let Some(start) = code.find(is_name) {
        code = &code[start..];
        code = match code.starts_with("crate::") || code.starts_with("super::") {
            true => expand(module, code, &mut paths),
            false => &code[first_name(code).len()..],
        };
    }
    paths
}

/// Returns the imports in the `files` of a crate that do not follow the `order` of the modules in
/// `parent`. The crate's other modules come before all of these. The root and `parent` come last, so
/// an import of one of their own names counts too: it can be a re-export of anything.
fn upward_imports(files: &[(String, String)], parent: &[&str], order: &str) -> Vec<String> {
    let modules = Vec::from_iter(files.iter().map(|(path, _)| module_path(path)));
    let layer = |path: &[&str]| match path.strip_prefix(parent) {
        Some(within) => {
            let name = within.first()?;
            Some(1 + order.split(' ').position(|module| module == *name)?)
        }
        None => (modules
            .iter()
            .any(|module| Some(&module[..]) == path.get(..1)))
        .then_some(0),
    };
    let mut problems = Vec::new();
    for ((path, text), module) in files.iter().zip(&modules) {
        if parent.starts_with(module) || text.contains("\n#![cfg(test)]\n") {
            continue;
        }
        let Some(own) = layer(module) else {
            problems.push(format!("{path} is missing in the order of modules"));
            continue;
        };
        let code = Vec::from_iter(code(path, text)).join(" ");
        for imported in imports(module, &code) {
            if layer(&imported).is_none_or(|layer| layer > own) {
                problems.push(format!("{path} imports crate::{}", imported.join("::")));
            }
        }
    }
    problems
}

#[test]
fn modules_import_in_one_direction() {
    let problems = [
        upward_imports(&files("kernel/replication/src/", ".rs"), &[], REPLICATION),
        upward_imports(&files("kernel/core/src/", ".rs"), &[], CORE),
        upward_imports(&files("kernel/server/src/", ".rs"), &[], SERVER),
        upward_imports(&files("cli/src/", ".rs"), &["commands"], COMMANDS),
    ];
    assert_none(&problems.concat());
}

/// A second decoder would bring a second answer to a bad value (rule R76).
#[test]
fn only_kernel_node_decodes_the_values_of_nodes() {
    // The last three decode a plugin's own nodes, a plugin's reply and a client's request.
    let decoders = [
        "state/kernel_nodes/",
        "mounts/round_trip.rs",
        "inspection/done.rs",
        "transaction/access.rs",
    ];
    let calls = [
        "serde_json::from_slice",
        "Revocations::parse",
        "GroupConfig::from_node",
    ];
    let mut problems = Vec::new();
    for (path, text) in files("kernel/core/src/", ".rs") {
        let decodes = code(&path, &text).any(|line| calls.iter().any(|call| line.contains(call)));
        if decodes && !decoders.iter().any(|it| path.contains(it)) {
            problems.push(format!("{path} decodes JSON itself: use a `KernelNode`"));
        }
    }
    assert_none(&problems);
}

#[test]
fn the_move_from_zookeeper_imports_in_one_direction() {
    let cli = files("cli/src/", ".rs");
    for (folder, order) in MIGRATION {
        let within = format!("cli/src/{folder}/");
        assert!(!files(&within, ".rs").is_empty(), "{within} is empty");
        let mut problems = upward_imports(&cli, &Vec::from_iter(folder.split('/')), order);
        // The order of the enclosing folder decides which other files may import this one.
        problems.retain(|problem| problem.starts_with(&within));
        assert_none(&problems);
    }
}

#[test]
fn an_upward_import_is_found_in_any_form() {
    let count = |file: &str, text: &str| {
        let files = [("shared.rs", ""), (file, text)]
            .map(|(file, text)| (format!("a/src/{file}"), text.to_owned()));
        upward_imports(&files, &["nouns"], "low middle high").len()
    };
    let (middle, inner) = ("nouns/middle/mod.rs", "nouns/middle/inner.rs");
    for (file, text, expected) in [
        (
            middle,
            "use crate::{nouns::low::{self, A as _}, shared};",
            0,
        ),
        (middle, "use super::low; // This line ends here.", 0),
        (inner, "use super::{high, *}; use super::super::low;", 0),
        ("nouns/mod.rs", "use crate::nouns::high;", 0),
        (middle, "fn f() { crate::nouns::high::f() }", 1),
        (middle, "use crate::nouns::{\nlow::{A, B},\nhigh,\n};", 1),
        (middle, "use super::high;", 1),
        (inner, "use super::super::{low, high::A};", 1),
        (middle, "use crate::Exported; use super::Exported;", 2),
        (middle, "use super::*; use crate::nouns;", 2),
        ("other.rs", "use crate::nouns::low;", 1),
        ("nouns/new.rs", "", 1),
    ] {
        assert_eq!(count(file, text), expected, "{file}: {text}");
    }
}

/// Cargo does not find these files by itself, and would silently skip their tests.
#[test]
fn each_test_file_is_part_of_its_program() {
    let mut missing = Vec::new();
    for (program, text) in files("", "main.rs") {
        let Some(directory) = program
            .strip_suffix("main.rs")
            .filter(|path| path.ends_with("/tests/"))
        else {
            continue;
        };
        for (path, content) in files(directory, ".rs") {
            let module = first_name(&path[directory.len()..]);
            // Other crates can include a module without tests by its path.
            if content.contains("#[test]") && !text.contains(&format!("mod {module};")) {
                missing.push(format!("{program} lacks `mod {module};`"));
            }
        }
    }
    assert_none(&missing);
}

#[test]
fn the_documents_of_commands_are_typed() {
    let shipped = ["cli/src/", "cli/bench/", "cli/trials/", "client/admin/"]
        .map(|directory| files(directory, ".rs"));
    let mut problems = Vec::new();
    for (path, text) in shipped.concat() {
        let literals = code(&path, &text).filter(|line| line.contains("json!("));
        problems.extend(literals.map(|line| format!("{path}: {line}")));
    }
    assert_none(&problems);
}
