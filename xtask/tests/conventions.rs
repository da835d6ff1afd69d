//! The conventions of `CONTRIBUTING.md` that a search of the source code can check.

use std::collections::{BTreeMap, BTreeSet};

use crate::{assert_none, files};

/// The modules of `kernel/core`. Each imports only those before it.
const CORE: &str = "mutation state access log checkpoint consensus policy transaction audit plugin \
    turn partitions detection inspection execution driver";

const FILES_OF_A_TYPE_MAX: usize = 8;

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

#[test]
fn the_modules_of_the_core_import_in_one_direction() {
    let place = |name: &str| CORE.split(' ').position(|module| module == name);
    let mut problems = Vec::new();
    for (path, text) in files("kernel/core/src/", ".rs") {
        let own = place(first_name(&path["kernel/core/src/".len()..]));
        for line in code(&path, &text) {
            for imported in line.split("crate::").skip(1).map(first_name) {
                if place(imported).is_none() || place(imported) > own {
                    problems.push(format!("{path}: {line}"));
                }
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn no_type_has_methods_in_many_files() {
    let mut types: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (path, text) in files("", ".rs") {
        let package = path.split("/src/").next().unwrap().to_owned();
        for line in code(&path, &text).filter(|line| !line.contains(" for ")) {
            let generic = line
                .strip_prefix("impl<")
                .and_then(|rest| Some(rest.split_once("> ")?.1));
            if let Some(name) = line.strip_prefix("impl ").or(generic) {
                let key = (package.clone(), first_name(name).to_owned());
                types.entry(key).or_default().insert(path.clone());
            }
        }
    }
    assert!(types.len() > 100, "only {} types", types.len());
    types.retain(|_, files| files.len() > FILES_OF_A_TYPE_MAX);
    assert!(types.is_empty(), "{types:#?}");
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
