//! Builds and tests projects in TypeScript and JavaScript.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::raw::{self, Script};
use super::{execute, packed, sources};
use crate::failure::Failure;

/// The directory of the SDK, in the repository and in a project.
pub(super) const SDK: &str = "typescript";
/// The name under which projects import it.
const PACKAGE: &str = "@folkmoot/sdk";

/// The part of `package.json` that is needed here.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Manifest {
    dependencies: BTreeMap<String, IgnoredAny>,
    dev_dependencies: BTreeMap<String, IgnoredAny>,
    scripts: BTreeMap<String, IgnoredAny>,
}

impl Manifest {
    /// A raw project needs no manifest if its tool is installed.
    fn read(project: &Path) -> Result<Self, Failure> {
        let file = project.join("package.json");
        if !file.exists() {
            return Ok(Self::default());
        }
        serde_json::from_str(&sources::read(&file)?)
            .map_err(|error| Failure::configuration(format!("{}: {error}", file.display())))
    }

    fn packages(&self) -> impl Iterator<Item = &String> {
        self.dependencies.keys().chain(self.dev_dependencies.keys())
    }

    fn lists_sdk(&self) -> bool {
        self.packages().any(|name| name == PACKAGE)
    }
}

pub(super) fn build(project: &Path, component: &Path) -> Result<(), Failure> {
    let manifest = Manifest::read(project)?;
    if !uses_sdk(project, &manifest)? {
        return build_raw(project, &manifest, component);
    }
    install(project, &manifest)?;
    let mut node = Command::new("node");
    node.arg(format!(".folkmoot/{SDK}/build.mjs"));
    execute(node.arg(component).current_dir(project))
}

/// Runs `npm test`, if a project of the SDK has that script.
pub(super) fn test(project: &Path) -> Result<(), Failure> {
    let manifest = Manifest::read(project)?;
    if !uses_sdk(project, &manifest)? || !manifest.scripts.contains_key("test") {
        return Ok(());
    }
    install(project, &manifest)?;
    execute(Command::new("npm").arg("test").current_dir(project))
}

/// Returns false for a raw project.
pub(super) fn is_sdk_project(project: &Path) -> Result<bool, Failure> {
    uses_sdk(project, &Manifest::read(project)?)
}

/// Returns false for a raw project. Its manifest can list the SDK, because an author can copy a raw
/// source into a new project.
fn uses_sdk(project: &Path, manifest: &Manifest) -> Result<bool, Failure> {
    let source = project.join("plugin.js");
    if !source.is_file() {
        return Ok(true);
    }
    let text = sources::read(&source)?;
    let imports_sdk = sources::code(&text).any(|line| line.contains(PACKAGE));
    Ok(imports_sdk || (manifest.lists_sdk() && raw::exported_world(&text).is_none()))
}

/// Unpacks the SDK, and installs the packages that the project lacks.
fn install(project: &Path, manifest: &Manifest) -> Result<(), Failure> {
    if !manifest.lists_sdk() {
        return Err(Failure::configuration(format!(
            "{} does not depend on {PACKAGE}: copy that file from a project of `folkmoot plugin new`",
            project.join("package.json").display()
        )));
    }
    packed::unpack_sdk(project, SDK)?;
    packed::unpack_interfaces(project)?;
    let modules = project.join("node_modules");
    if manifest.packages().all(|name| modules.join(name).exists()) {
        return Ok(());
    }
    npm_install(project)
}

fn npm_install(project: &Path) -> Result<(), Failure> {
    execute(Command::new("npm").arg("install").current_dir(project))
}

fn build_raw(project: &Path, manifest: &Manifest, component: &Path) -> Result<(), Failure> {
    let tool = project.join("node_modules/.bin/componentize-qjs");
    if manifest.lists_sdk() {
        install(project, manifest)?;
    } else if !tool.exists() {
        npm_install(project)?;
    }
    let source = project.join("plugin.js");
    let mut compiler = Command::new(tool);
    compiler.args(["--world", raw::prepare(&source, Script::Javascript)?]);
    compiler.arg("--js").arg(source);
    compiler
        .arg("--wit")
        .arg(packed::unpack_interfaces(project)?);
    compiler.args(["--stub-wasi", "--sync", "--opt-size"]);
    execute(compiler.arg("--output").arg(component))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_raw_source_stays_raw_in_any_project() {
        let released = r#"{"devDependencies": {"componentize-qjs": "0.5.0"}}"#;
        let new = r#"{"dependencies": {"@folkmoot/sdk": "file:.folkmoot/typescript"}}"#;
        let raw = "// Without @folkmoot/sdk.\nexport const guest = {};";
        let policy = "import { detector } from '@folkmoot/sdk';\nexport default detector({});";
        for (manifest, source, expected) in [
            (released, raw, false),
            (new, raw, false),
            (new, policy, true),
            (new, "export { default } from './lock.js';", true),
        ] {
            let project = tempfile::tempdir().unwrap();
            let project = project.path();
            fs::write(project.join("package.json"), manifest).unwrap();
            fs::write(project.join("plugin.js"), source).unwrap();
            let manifest = Manifest::read(project).unwrap();
            assert_eq!(uses_sdk(project, &manifest), Ok(expected), "{source}");
        }
    }
}
