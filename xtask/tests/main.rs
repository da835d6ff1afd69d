//! Checks of the repository itself: its documents, and the conventions of its code.

#![cfg(test)]

mod codes;
mod conventions;
mod documents;
mod monitoring;
mod packages;
mod sentences;
mod signatures;
mod targets;

use std::fs;

/// Returns the paths and contents of the files below a directory whose names end with `ending`.
fn files(directory: &str, ending: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(xtask::root().join(directory)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{directory}{name}");
        if !entry.file_type().unwrap().is_dir() {
            let text = || fs::read_to_string(entry.path()).unwrap();
            found.extend(name.ends_with(ending).then(|| (path, text())));
        } else if !["target", "node_modules", "dist"].contains(&name.as_str())
            && !name.starts_with('.')
        {
            found.extend(files(&format!("{path}/"), ending));
        }
    }
    found
}

fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
