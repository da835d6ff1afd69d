//! Raw projects: those in Python or JavaScript that call the WIT directly, without an SDK. Releases
//! up to 0.1.2 create them.

use std::path::Path;

use folkmoot_host::World;

use super::sources::{self, code, words};
use super::support;
use crate::failure::Failure;

/// The world of a recipe that uses the interface `callers`.
pub(super) const WITH_CALLERS: &str = "folkmoot:access/recipe-with-callers@0.1.0";
/// The world of a recipe with all interfaces.
pub(super) const FULL_RECIPE: &str = "folkmoot:host/full-recipe@0.1.0";
/// The interfaces that only that world has.
const HOST_INTERFACES: [&str; 4] = ["budget", "revocation", "clock", "outside"];

/// The language of a raw project.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Script {
    Python,
    Javascript,
}

/// Returns the world whose export a source defines as a class or a constant.
pub(super) fn exported_world(text: &str) -> Option<World> {
    let defines = |line: &&str| line.starts_with("class ") || line.starts_with("export ");
    let words = text.lines().filter(defines);
    let words = words.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
    let words: Vec<_> = words.collect();
    let exports = |world: &World| {
        let export = world.export();
        words.iter().any(|word| word.eq_ignore_ascii_case(export))
    };
    World::ALL.into_iter().find(exports)
}

/// Updates the support code beside a source file, and returns the name of the world to build.
///
/// The compilers import all interfaces of a world, and the servers of earlier releases refuse those
/// that they lack. So this is the smallest world with all that the project may use.
pub(super) fn prepare(source: &Path, script: Script) -> Result<&'static str, Failure> {
    let Some(world) = exported_world(&sources::read(source)?) else {
        return Err(Failure::configuration(format!(
            "{} does not define a plugin: import the SDK as a project of `folkmoot plugin new` \
             does, or export a guest (for a recipe), a planner (for a rebalancer) or a detector \
             (for a failure detector)",
            source.display()
        )));
    };
    let project = source.parent().unwrap_or(source);
    support::update(project, script, world)?;
    let files = sources::files_in(project, |_| {}).into_keys();
    let files = files.filter(|file| file.extension() == source.extension());
    let texts = Vec::from_iter(files.filter_map(|file| sources::read(&file).ok()));
    Ok(match world {
        World::Recipe if texts.iter().any(|text| imports_host(text)) => FULL_RECIPE,
        World::Recipe if texts.iter().any(|text| imports_callers(text)) => WITH_CALLERS,
        _ => world.name(),
    })
}

fn imports_callers(text: &str) -> bool {
    code(text).any(|line| {
        // A long list of Python's imports has a line for each.
        let is_import =
            line.contains("import") || line.contains('@') || line.starts_with("callers");
        is_import && words(line).any(|word| word == "callers")
    })
}

/// Returns whether a source imports from the package `folkmoot:host`. A project's own module `clock`
/// must not count.
fn imports_host(text: &str) -> bool {
    let code = Vec::from_iter(code(text)).join("\n");
    let mut python_imports = code.split("wit_world.imports").skip(1).map(|rest| {
        let line = rest.lines().next().unwrap_or_default();
        match rest.split_once(')') {
            Some((list, _)) if line.contains('(') => list,
            _ => line,
        }
    });
    code.contains("folkmoot:host/")
        || python_imports.any(|names| words(names).any(|name| HOST_INTERFACES.contains(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_import_of_callers_counts() {
        let imports = [
            "from wit_world.imports import callers, tree",
            "from wit_world.imports.callers import identity",
            "    callers,",
            "} from 'folkmoot:access/callers@0.1.0';",
        ];
        assert!(imports.into_iter().all(imports_callers));
        let others = ["# import callers", "import my_callers", "n = len(callers)"];
        assert!(!others.into_iter().any(imports_callers));
    }

    #[test]
    fn only_an_import_from_the_host_counts() {
        let imports = [
            "from wit_world.imports import budget, tree",
            "from wit_world.imports.clock import now",
            "from wit_world.imports import (\n    log,\n    outside,\n)",
            "import { revoke } from 'folkmoot:host/revocation@0.1.0';",
        ];
        assert!(imports.into_iter().all(imports_host));
        let others = [
            "# from wit_world.imports import clock",
            "from wit_world.imports import tree\nimport clock",
            "from wit_world.imports import (tree)\nbudget = min(1, 2)",
            "import { budget } from './clock.js';",
        ];
        assert!(!others.into_iter().any(imports_host));
    }

    #[test]
    fn the_support_code_needs_no_later_server() {
        for (script, file, text) in [
            (Script::Python, "plugin.py", "class Guest(exports.Guest):"),
            (Script::Javascript, "plugin.js", "export const guest = {};"),
        ] {
            let project = tempfile::tempdir().unwrap();
            let source = project.path().join(file);
            std::fs::write(&source, text).unwrap();
            assert_eq!(prepare(&source, script), Ok("recipe"));
        }
    }
}
