//! Keeps the support code of [raw](super::raw) projects at the version of this binary.
//!
//! The last line of each copy has the checksum of the others. So any release can tell whether the
//! author has edited the copy, also in a fresh clone.

use std::io::ErrorKind;
use std::path::Path;

use folkmoot_host::World;
use folkmoot_proto::Digest;

use super::packed;
use super::raw::Script;
use crate::failure::Failure;
use crate::ui::note;

/// The text between the sign of a comment and the checksum. It must never change.
const STAMP: &str = " `folkmoot plugin build` updates this file unless you edit it: ";
/// The directory with the present versions of edited files.
const ORIGINALS: &str = ".folkmoot/support";
/// The checksums of the copies that releases up to 0.1.1 write, without a stamp.
const UNSTAMPED: &[&str] = &[
    "21a703d4a4899157", // policy.js
    "07dec97271558c16", // policy.js
    "7138531e011cd37f", // draft.js
    "5b7eef268748a527", // draft.js
    "abe0ec7e258031a0", // draft.js
    "845df9b1e0a1d573", // fair-queue.js
    "97c872595d954cdb", // policy.py
    "c6572a9bff13517f", // draft.py
    "3d2332b3d4386a98", // draft.py
    "c631899b70324f13", // draft.py
    "4b3535736ac2c32a", // fair_queue.py
];

/// Writes the support files of a project, except those that its author has edited.
pub(super) fn update(project: &Path, script: Script, world: World) -> Result<(), Failure> {
    let (template, comment) = match script {
        Script::Python => ("python-raw", "#"),
        Script::Javascript => ("javascript-raw", "//"),
    };
    let modules: &[&str] = match world {
        World::Recipe => &["fair_queue.py", "fair-queue.js"],
        World::Rebalancer => &["policy.py", "policy.js", "draft.py", "draft.js"],
        World::FailureDetector => &["policy.py", "policy.js"],
    };
    for (name, code) in packed::template(template).filter(|(name, _)| modules.contains(name)) {
        let (file, latest) = (project.join(name), checksum(code));
        let stamp = format!("\n{comment}{STAMP}");
        let stamped = format!("{code}\n{stamp}{latest}\n");
        let present = match folkmoot_io::input::read(&file) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => code.to_owned(),
            Err(error) => return Err(Failure::file(&file, &error)),
        };
        let (body, recorded) = present.rsplit_once(&stamp).unwrap_or((&present, ""));
        if recorded.starts_with(&latest) {
            continue;
        }
        let actual = checksum(body);
        let is_unedited = match recorded.trim_end() {
            "" => actual == latest || UNSTAMPED.contains(&actual.as_str()),
            recorded => actual == recorded,
        };
        if is_unedited {
            packed::write(&file, &stamped)?;
            if actual != latest {
                note(format!("updated {}", file.display()));
            }
        } else {
            let original = project.join(ORIGINALS).join(name);
            packed::write(&original, &stamped)?;
            note(format!(
                "{} has your edits, and is not updated: merge {} into it, or delete it",
                file.display(),
                original.display()
            ));
        }
    }
    Ok(())
}

/// Returns a checksum that ignores the ends of lines, which git can convert.
fn checksum(code: &str) -> String {
    let digest = Digest::sha256(code.trim_end().replace("\r\n", "\n").as_bytes());
    digest.to_string().chars().take(16).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_kind_of_project_gets_its_modules() {
        for (script, world, expected) in [
            (Script::Python, World::Recipe, "fair_queue.py"),
            (Script::Python, World::Rebalancer, "draft.py policy.py"),
            (Script::Python, World::FailureDetector, "policy.py"),
            (Script::Javascript, World::Recipe, "fair-queue.js"),
            (Script::Javascript, World::Rebalancer, "draft.js policy.js"),
            (Script::Javascript, World::FailureDetector, "policy.js"),
        ] {
            let project = tempfile::tempdir().unwrap();
            update(project.path(), script, world).unwrap();
            let files = fs::read_dir(project.path()).unwrap();
            let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
            let mut names = Vec::from_iter(names);
            names.sort();
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn only_unedited_copies_are_replaced() {
        let project = tempfile::tempdir().unwrap();
        let file = project.path().join("policy.py");
        let updated = || {
            update(project.path(), Script::Python, World::Rebalancer).unwrap();
            fs::read_to_string(&file).unwrap()
        };
        let latest = updated();
        assert!(latest.contains("def read(") && !project.path().join("plugin.py").exists());

        let old = format!("a = 1\nb = 2\n\n#{STAMP}{}\n", checksum("a = 1\nb = 2"));
        for unedited in [old.clone(), old.replace('\n', "\r\n")] {
            fs::write(&file, unedited).unwrap();
            assert_eq!(updated(), latest);
        }
        for edited in [
            format!("c = 3\n{old}"),
            format!("{old}c = 3\n"),
            format!("{latest}c = 3\n"),
            "c = 3\n".to_owned(),
        ] {
            fs::write(&file, &edited).unwrap();
            assert_eq!(updated(), edited);
        }
        let original = project.path().join(ORIGINALS).join("policy.py");
        assert_eq!(fs::read_to_string(original).unwrap(), latest);
    }
}
