//! Builds and tests projects in Python.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use folkmoot_host::World;

use super::raw::{self, Script};
use super::{execute, packed, sources};
use crate::failure::{Code, Failure};
use crate::ui::note;

/// The directory of the SDK, in the repository and in a project.
pub(super) const SDK: &str = "python";
/// The name under which projects import it.
const PACKAGE: &str = "folkmoot_sdk";
const SOURCE: &str = "plugin.py";
const PYTHON: &str = "python3";
const COMPILER: &str = "componentize-py";
/// The virtual environment of a project, into which the compiler is installed.
const TOOLS: &str = ".folkmoot/tools";

pub(super) fn build(project: &Path, component: &Path) -> Result<(), Failure> {
    let source = project.join(SOURCE);
    let Some(world) = world_in_sdk(&sources::read(&source)?) else {
        let world = raw::prepare(&source, Script::Python)?;
        // Nothing pins the compiler of a raw project, but later ones lack the modules that it imports.
        let compiler = match version(Path::new(COMPILER)) {
            Some(found) if !is_later(&found, pinned_version()) => COMPILER.into(),
            _ => pinned_compiler(project)?,
        };
        let mut command = componentize(&compiler, project, world, component)?;
        return execute(command.arg("plugin"));
    };
    let (world, module) = match world {
        World::Recipe => (recipe_world(project), "recipe"),
        World::Rebalancer => (world.name(), "rebalancer"),
        World::FailureDetector => (world.name(), "detector"),
    };
    let sdk = packed::unpack_sdk(project, SDK)?;
    let mut command = componentize(&pinned_compiler(project)?, project, world, component)?;
    command.arg("--python-path").arg(sdk);
    execute(command.arg(format!("{PACKAGE}._component.{module}")))
}

/// Returns the command that builds a component. It still needs the module with the world's export.
fn componentize(
    compiler: &Path,
    project: &Path,
    world: &str,
    component: &Path,
) -> Result<Command, Failure> {
    let mut command = Command::new(compiler);
    command
        .arg("--wit-path")
        .arg(packed::unpack_interfaces(project)?);
    command.args(["--world", world, "componentize", "--stub-wasi"]);
    command.arg("--python-path").arg(project);
    command.arg("--output").arg(component);
    Ok(command)
}

/// Returns false for a raw project.
pub(super) fn is_sdk_project(project: &Path) -> Result<bool, Failure> {
    Ok(world_in_sdk(&sources::read(&project.join(SOURCE))?).is_some())
}

/// Returns the kind of plugin by the modules of the SDK that a source imports, or `None` for a raw
/// project.
fn world_in_sdk(text: &str) -> Option<World> {
    let imports = sources::code(text).filter(|line| {
        let module = line.strip_prefix("from ").or(line.strip_prefix("import "));
        module.is_some_and(|module| sources::words(module).any(|word| word == PACKAGE))
    });
    let words = Vec::from_iter(imports.flat_map(sources::words));
    if words.contains(&"rebalancer") {
        Some(World::Rebalancer)
    } else if words.contains(&"detector") {
        Some(World::FailureDetector)
    } else {
        (!words.is_empty()).then_some(World::Recipe)
    }
}

/// Returns the smallest world with all interfaces that a recipe of the SDK may use. Each further one
/// needs a higher feature level.
fn recipe_world(project: &Path) -> &'static str {
    let files = sources::files_in(project, |_| {}).into_keys();
    let files = files.filter(|file| file.extension() == Some("py".as_ref()) && !is_test(file));
    let texts = Vec::from_iter(files.filter_map(|file| sources::read(&file).ok()));
    let lines = Vec::from_iter(texts.iter().flat_map(|text| sources::code(text)));
    let mentions = |name: &str| lines.iter().any(|line| line.contains(name));
    if ["FairQueue", ".budget", "capabilities"]
        .into_iter()
        .any(mentions)
    {
        raw::FULL_RECIPE
    } else if mentions(".callers") {
        raw::WITH_CALLERS
    } else {
        World::Recipe.name()
    }
}

/// Returns the version of the compiler that the SDK needs.
fn pinned_version() -> &'static str {
    let files = packed::sdk(SDK).filter(|(path, _)| *path == "requirements.txt");
    let mut lines = files.flat_map(|(_, text)| text.lines());
    let pinned = lines.find_map(|line| line.strip_prefix(COMPILER)?.strip_prefix("=="));
    pinned.unwrap_or_else(|| unreachable!("the SDK pins its compiler"))
}

fn is_later(version: &str, other: &str) -> bool {
    let numbers = |text: &str| Vec::from_iter(text.split('.').map(|it| it.parse::<u32>().ok()));
    numbers(version) > numbers(other)
}

/// Returns the version of a compiler, or `None` if it does not run.
fn version(compiler: &Path) -> Option<String> {
    let output = Command::new(compiler).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.trim().strip_prefix(COMPILER)?;
    Some(version.trim().to_owned())
}

/// Returns the compiler in the pinned version: the one on the `PATH`, or else the project's own,
/// which is installed if necessary.
fn pinned_compiler(project: &Path) -> Result<PathBuf, Failure> {
    let pinned = pinned_version();
    let tools = project.join(TOOLS);
    let own = tools.join("bin").join(COMPILER);
    for compiler in [Path::new(COMPILER), &own] {
        if version(compiler).is_some_and(|version| version == pinned) {
            return Ok(compiler.to_owned());
        }
    }
    note(format!(
        "installing {COMPILER} {pinned} in {}",
        tools.display()
    ));
    let requirement = format!("{COMPILER}=={pinned}");
    let advise = |failure: Failure| {
        failure.and(format!(
            "Plugins in Python need {COMPILER} {pinned}: run `pip install {requirement}`, and put it \
             on your PATH"
        ))
    };
    // An environment stops working when its project moves.
    execute(
        Command::new(PYTHON)
            .args(["-m", "venv", "--clear"])
            .arg(&tools),
    )
    .map_err(advise)?;
    let mut pip = Command::new(tools.join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check"]);
    execute(pip.arg(&requirement)).map_err(advise)?;
    Ok(own)
}

/// Runs the tests of a project of the SDK: with pytest if that is installed, or else with unittest.
pub(super) fn test(project: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::file(project, &error);
    let project = &project.canonicalize().map_err(failed)?;
    let files = sources::files_in(project, |_| {}).into_keys();
    let tests = Vec::from_iter(files.filter(|file| is_test(file)));
    if tests.is_empty() || !is_sdk_project(project)? {
        return Ok(());
    }
    let mut paths = vec![packed::unpack_sdk(project, SDK)?];
    let inherited = std::env::var_os("PYTHONPATH");
    paths.extend(inherited.iter().flat_map(std::env::split_paths));
    let paths = std::env::join_paths(paths).map_err(Failure::configuration)?;
    let mut python = Command::new(PYTHON);
    python.env("PYTHONPATH", paths).current_dir(project);
    python.args(["-m", runner(&tests)?]).args(&tests);
    execute(&mut python).map_err(|failure| failure.and("The tests in Python have not passed"))
}

fn is_test(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let module = name.strip_suffix(".py");
    module.is_some_and(|module| module.starts_with("test_") || module.ends_with("_test"))
}

/// Returns the module that runs these files.
fn runner(tests: &[PathBuf]) -> Result<&'static str, Failure> {
    let mut probe = Command::new(PYTHON);
    probe.args(["-c", "import pytest"]).stderr(Stdio::null());
    if probe.status().is_ok_and(|status| status.success()) {
        return Ok("pytest");
    }
    // unittest would find no tests in a file for pytest, and report success.
    for file in tests {
        if !sources::read(file)?.contains("TestCase") {
            let file = file.display();
            let text = format!("{file} needs pytest: install it with `pip install pytest`");
            return Err(Code::MissingTool.because(text));
        }
    }
    Ok("unittest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_imports_of_the_sdk_decide_the_world() {
        for (source, expected) in [
            ("from folkmoot_sdk import Recipe", Some(World::Recipe)),
            (
                "import folkmoot_sdk as sdk\nimport detector",
                Some(World::Recipe),
            ),
            (
                "from folkmoot_sdk import rebalancer",
                Some(World::Rebalancer),
            ),
            (
                "from folkmoot_sdk import Bounds\nfrom folkmoot_sdk.detector import (",
                Some(World::FailureDetector),
            ),
            ("# import folkmoot_sdk\nclass Guest(exports.Guest):", None),
        ] {
            assert_eq!(world_in_sdk(source), expected, "{source}");
        }
    }

    #[test]
    fn a_recipe_imports_only_the_packages_that_it_uses() {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        std::fs::write(project.join("test_plugin.py"), "FairQueue").unwrap();
        for (source, expected) in [
            ("# It needs no capabilities.", "recipe"),
            ("cx.callers.identity(cx.caller)", raw::WITH_CALLERS),
            ("class Lock(FairQueue[None, Grant]):", raw::FULL_RECIPE),
            ("if cx.budget.is_low():", raw::FULL_RECIPE),
            ("    capabilities=['clock'],", raw::FULL_RECIPE),
        ] {
            std::fs::write(project.join("helper.py"), source).unwrap();
            assert_eq!(recipe_world(project), expected, "{source}");
        }
    }

    #[test]
    fn the_compiler_is_pinned() {
        assert_eq!(pinned_version().split('.').count(), 3);
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert!(is_later("0.26.0", "0.25.1"));
        assert!(!is_later("0.25.1", "0.25.1"));
        assert!(!is_later("0.9.2", "0.25.1"));
    }
}
