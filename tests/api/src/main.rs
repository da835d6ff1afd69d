//! Prepares rustdoc's JSON for cargo-semver-checks, and refuses new exhaustive types.
//!
//! Usage: `folkmoot-api RELEASED CURRENT CRATE...`. The first two are directories with the JSON of
//! the public `CRATE`s, and of the crates whose items these re-export. The results are
//! `RELEASED.json` and `CURRENT.json`.

mod exhaustive;
mod merge;
#[cfg(test)]
mod tests;

use std::fs;
use std::process::ExitCode;

use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    match execute(&Vec::from_iter(std::env::args().skip(1))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn execute(arguments: &[String]) -> Result<()> {
    let [released, current, public @ ..] = arguments else {
        return Err("arguments are missing: run `cargo xtask api`".into());
    };
    let new = exhaustive::new_types(&prepare(released, public)?, &prepare(current, public)?)?;
    if new.is_empty() {
        return Ok(());
    }
    let new = new.join(", ");
    Err(format!("new public types are exhaustive: add `#[non_exhaustive]` to {new}").into())
}

fn prepare(directory: &str, public: &[String]) -> Result<Value> {
    let mut crates = Vec::new();
    for file in fs::read_dir(directory)? {
        crates.push(serde_json::from_slice(&fs::read(file?.path())?)?);
    }
    let merged = merge::merge(&crates, public)?;
    fs::write(format!("{directory}.json"), merged.to_string())?;
    Ok(merged)
}

/// Returns the value at a JSON pointer, or null.
fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

/// Returns the elements of the array at a JSON pointer, if there is one.
fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    at(value, pointer).as_array().map_or(&[], Vec::as_slice)
}

/// Returns an item of a crate, or null if another crate defines it.
fn item<'a>(krate: &'a Value, id: &Value) -> &'a Value {
    at(krate, &format!("/index/{id}"))
}

fn is_doc_hidden(attribute: &Value) -> bool {
    at(attribute, "/other") == "#[doc(hidden)]"
}
