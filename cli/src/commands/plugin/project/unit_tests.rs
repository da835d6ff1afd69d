//! Runs `cargo test`, and checks the calls of its mounts against their schemas.
//!
//! The test kernel's `transcript` only records them, so that no project compiles a validator.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::Path;
use std::process::Command;

use folkmoot_host::schemas::Schemas;
use folkmoot_test_kernel::transcript;

use super::{execute, packed};
use crate::failure::{Code, Failure};

pub(super) fn run(project: &Path) -> Result<(), Failure> {
    let file = project.join(format!(".folkmoot/transcript-{}", std::process::id()));
    let failed = |error: std::io::Error| Failure::file(&file, &error);
    packed::write(&file, "")?;
    let mut cargo = Command::new("cargo");
    cargo.env(transcript::VARIABLE, file.canonicalize().map_err(failed)?);
    let tested = execute(cargo.arg("test").current_dir(project));
    let recorded = File::open(&file).map_err(failed);
    let _ = fs::remove_file(&file);
    tested?;
    check(BufReader::new(recorded?)).map_err(|reason| Code::ScenarioFailed.because(reason))
}

fn check(recorded: impl Read) -> Result<(), String> {
    let mut recipes = BTreeMap::<String, Schemas>::new();
    for entry in serde_json::Deserializer::from_reader(recorded).into_iter::<[String; 5]>() {
        let [test, recipe, part, operation, text] = entry.map_err(|error| error.to_string())?;
        let json = text.as_bytes();
        let checked = match (part.as_str(), recipes.get(&recipe)) {
            (transcript::DESCRIPTION, None) => {
                Schemas::new(&text).map(|schemas| _ = recipes.insert(recipe, schemas))
            }
            (transcript::CONFIGURATION, Some(schemas)) => schemas.check_configuration(json),
            (transcript::ARGUMENTS, Some(schemas)) => schemas.check_arguments(&operation, json),
            (transcript::REPLY, Some(schemas)) => schemas.check_reply(&operation, json),
            _ => Ok(()),
        };
        checked.map_err(|error| format!("test {test}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reply_against_its_schema_fails_its_test() {
        let recipe = json!({"operations": [{"name": "add", "reply": {"type": "integer"}}]});
        let described = json!(["adds", "1", transcript::DESCRIPTION, "", recipe.to_string()]);
        let checked = |reply: &str| {
            let replied = json!(["adds", "1", transcript::REPLY, "add", reply]);
            check(format!("{described}\n{replied}\n").as_bytes())
        };
        assert_eq!(checked("5"), Ok(()));
        assert!(checked("[]").unwrap_err().starts_with("test adds: "));
    }
}
