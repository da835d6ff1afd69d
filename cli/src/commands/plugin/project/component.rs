//! `folkmoot plugin build`: builds the component of a project, and examines it as a server does.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use folkmoot_core::inspection::Compiled;
use folkmoot_core::state::NodeLayout;
use folkmoot_host::{Components, Manifest, Sandbox, World};
use folkmoot_io::text;
use folkmoot_proto::Digest;
use folkmoot_proto::limits::Limits;
use serde::{Deserialize, Serialize};

use super::{Kind, Language, execute, output_of, packed, sources, support};
use crate::components;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

const TARGET: &str = "wasm32-unknown-unknown";
/// The cargo profile of components, and its settings if the project does not define it.
const PROFILE: &str = "guest";
const PROFILE_SETTINGS: [&str; 6] = [
    "inherits='release'",
    "opt-level=3",
    "lto=true",
    "codegen-units=1",
    "panic='abort'",
    "strip='debuginfo'",
];

/// The world of a recipe in Python or JavaScript that uses the interface `callers`.
const WITH_CALLERS: &str = "folkmoot:access/recipe-with-callers@0.1.0";

/// The size above which compiling a component takes more than a few seconds.
const LARGE_BYTES: usize = 2_000_000;

/// A component that was built.
#[derive(Debug)]
pub(super) struct Component {
    /// The name of the plugin.
    pub(super) name: String,
    pub(super) file: PathBuf,
    pub(super) bytes: Vec<u8>,
}

/// Builds the component of the project in a directory.
pub(super) fn build(directory: &Path) -> Result<Component, Failure> {
    let (name, file) = match Language::detect(directory)? {
        Language::Rust => build_rust(directory)?,
        Language::Python => build_python(directory)?,
        Language::Javascript => build_javascript(directory)?,
    };
    let mut bytes = components::read(&file)?;
    folkmoot_host::schemas::mark(&mut bytes);
    std::fs::write(&file, &bytes).map_err(|error| Failure::file(&file, &error))?;
    Ok(Component { name, file, bytes })
}

/// The part of `cargo metadata` that is needed here.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    target_directory: PathBuf,
    workspace_root: PathBuf,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    crate_types: Vec<String>,
}

fn build_rust(directory: &Path) -> Result<(String, PathBuf), Failure> {
    packed::unpack_crates(directory)?;
    let metadata = ["metadata", "--no-deps", "--format-version", "1"];
    let metadata = output_of(Command::new("cargo").args(metadata).current_dir(directory))?;
    let metadata: Metadata = serde_json::from_slice(&metadata).map_err(Failure::configuration)?;
    let manifest = directory
        .join("Cargo.toml")
        .canonicalize()
        .map_err(|error| Failure::file(directory, &error))?;
    let mut packages = metadata.packages.into_iter();
    let Some(package) = packages.find(|package| package.manifest_path == manifest) else {
        let text = format!("{} is not the manifest of a package", manifest.display());
        return Err(Failure::configuration(text));
    };
    let is_library = |kind: &String| ["cdylib", "lib", "rlib"].contains(&kind.as_str());
    let mut targets = package.targets.iter();
    let Some(library) = targets.find(|target| target.crate_types.iter().any(is_library)) else {
        let text = format!("{} has no library: create src/lib.rs", package.name);
        return Err(Failure::configuration(text));
    };

    add_target(directory)?;
    let mut cargo = Command::new("cargo");
    // Build only the `cdylib`: with an `rlib` as well, cargo ignores the profile's `lto`.
    cargo
        .args(["rustc", "--package", &package.name, "--lib"])
        .args(["--crate-type", "cdylib", "--target", TARGET])
        .args(["--profile", PROFILE])
        .current_dir(directory);
    if !defines_profile(&metadata.workspace_root.join("Cargo.toml")) {
        for setting in PROFILE_SETTINGS {
            cargo.args(["--config", &format!("profile.{PROFILE}.{setting}")]);
        }
    }
    execute(&mut cargo)?;

    let built = metadata.target_directory.join(TARGET).join(PROFILE);
    let built = built.join(format!("{}.wasm", library.name.replace('-', "_")));
    let file = metadata
        .target_directory
        .join(format!("{}.wasm", package.name));
    let component = components::read(&built)?;
    std::fs::write(&file, component).map_err(|error| Failure::file(&file, &error))?;
    Ok((package.name, file))
}

/// Returns the world of a component in Python or JavaScript, which defines the world's export as a
/// class or a constant.
fn world_of(source: &Path) -> Result<World, Failure> {
    // Python can declare other encodings, so that the compiler decides what is valid.
    let bytes = folkmoot_io::input::read(source).map_err(|error| Failure::file(source, &error))?;
    let text =
        text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    let defines = |line: &&str| line.starts_with("class ") || line.starts_with("export ");
    let words = text.lines().filter(defines);
    let words = words.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
    let words: Vec<_> = words.collect();
    let exports = |world: &World| {
        let export = world.export();
        words.iter().any(|word| word.eq_ignore_ascii_case(export))
    };
    let world = World::ALL.into_iter().find(exports);
    world.ok_or_else(|| {
        Failure::configuration(format!(
            "{} does not define a plugin: export a guest (for a recipe), a planner (for a \
             rebalancer) or a detector (for a failure detector)",
            source.display()
        ))
    })
}

/// Updates the support code beside a source file, and returns the name of the world to build.
fn prepare(source: &Path, language: Language) -> Result<&'static str, Failure> {
    let world = world_of(source)?;
    let kind = match world {
        World::Recipe => Kind::Recipe,
        World::Rebalancer => Kind::Rebalancer,
        World::FailureDetector => Kind::FailureDetector,
    };
    support::update(source.parent().unwrap_or(source), language, kind)?;
    Ok(match world {
        World::Recipe if mentions_callers(source) => WITH_CALLERS,
        _ => world.name(),
    })
}

/// Returns whether a file of the project may use the interface `callers`. The compilers import all
/// interfaces of a world, and the servers of earlier releases refuse this one.
fn mentions_callers(source: &Path) -> bool {
    let files = sources::files_in(source.parent().unwrap_or(source), |_| {});
    let files = files.keys();
    let mut files = files.filter(|file| file.extension() == source.extension());
    files.any(|file| {
        let bytes = folkmoot_io::input::read(file).unwrap_or_default();
        String::from_utf8_lossy(&bytes).lines().any(imports_callers)
    })
}

fn imports_callers(line: &str) -> bool {
    let line = line.trim();
    let is_comment = line.starts_with('#') || line.starts_with("//");
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    // A long list of Python's imports has a line for each.
    let is_import = line.contains("import") || line.contains('@') || line.starts_with("callers");
    !is_comment && is_import && words.any(|word| word == "callers")
}

fn build_python(directory: &Path) -> Result<(String, PathBuf), Failure> {
    let (name, file) = output_file(directory)?;
    let interfaces = packed::unpack_interfaces(directory)?;
    let mut python = Command::new("componentize-py");
    python.arg("--wit-path").arg(interfaces);
    let world = prepare(&directory.join("plugin.py"), Language::Python)?;
    python.args(["--world", world]);
    python.args(["componentize", "--stub-wasi", "plugin"]);
    execute(
        python
            .arg("--python-path")
            .arg(directory)
            .arg("--output")
            .arg(&file),
    )?;
    Ok((name, file))
}

fn build_javascript(directory: &Path) -> Result<(String, PathBuf), Failure> {
    let (name, file) = output_file(directory)?;
    let interfaces = packed::unpack_interfaces(directory)?;
    let tool = directory.join("node_modules/.bin/componentize-qjs");
    if !tool.exists() {
        execute(Command::new("npm").arg("install").current_dir(directory))?;
    }
    let source = directory.join("plugin.js");
    let mut javascript = Command::new(tool);
    javascript.args(["--world", prepare(&source, Language::Javascript)?]);
    javascript.arg("--js").arg(source);
    javascript.arg("--wit").arg(interfaces);
    javascript.args(["--stub-wasi", "--sync", "--opt-size"]);
    execute(javascript.arg("--output").arg(&file))?;
    Ok((name, file))
}

/// Returns the name of a plugin, which is that of its directory, and the file of its component.
fn output_file(directory: &Path) -> Result<(String, PathBuf), Failure> {
    let failed = |error: std::io::Error| Failure::file(directory, &error);
    let directory = directory.canonicalize().map_err(failed)?;
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let target = directory.join("target");
    std::fs::create_dir_all(&target).map_err(failed)?;
    Ok((name.to_string(), target.join(format!("{name}.wasm"))))
}

/// Returns whether the manifest of a workspace defines the profile of components.
fn defines_profile(manifest: &Path) -> bool {
    let text = text::read(manifest).unwrap_or_default();
    let manifest = text.parse::<toml::Table>().unwrap_or_default();
    let profiles = manifest.get("profile");
    profiles.is_some_and(|profiles| profiles.get(PROFILE).is_some())
}

/// Installs the WebAssembly target, unless the compiler of the project already supports it.
fn add_target(directory: &Path) -> Result<(), Failure> {
    let query = ["--print", "target-libdir", "--target", TARGET];
    let libraries = output_of(Command::new("rustc").args(query).current_dir(directory))?;
    if Path::new(String::from_utf8_lossy(&libraries).trim()).is_dir() {
        return Ok(());
    }
    note(format!("installing the Rust target {TARGET}"));
    let rustup = ["target", "add", TARGET];
    execute(Command::new("rustup").args(rustup).current_dir(directory)).map_err(|failure| {
        failure.and(format!(
            "Plugins need the Rust target {TARGET}: run `rustup target add {TARGET}` with a network \
             connection, or install your distribution's package of the Rust standard library for \
             WebAssembly"
        ))
    })
}

/// A component that a cluster would accept.
pub(super) struct Examined {
    pub(super) component: Component,
    pub(super) manifest: Manifest,
    /// The compiled component.
    pub(super) components: Arc<Components>,
}

impl Component {
    /// Reads a file, or a standard plugin.
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        Ok(Self {
            name: components::stem(file),
            file: file.to_owned(),
            bytes: components::read(file)?,
        })
    }

    /// Examines the component as a server does when it is installed.
    pub(super) fn examine(self) -> Result<Examined, Failure> {
        let sandbox = Sandbox::new().map_err(|error| self.refused(error))?;
        self.examine_in(Arc::new(Components::in_memory(sandbox)))
    }

    pub(super) fn refused(&self, error: impl std::fmt::Display) -> Failure {
        let text = format!("{} cannot be a plugin: {error}", self.file.display());
        Code::ComponentRefused.because(text)
    }

    /// Examines the component, and adds it to others that are compiled.
    pub(super) fn examine_in(self, components: Arc<Components>) -> Result<Examined, Failure> {
        let bytes_max = Limits::default().component_bytes_max as usize;
        let bytes = &self.bytes;
        if bytes.len() > bytes_max {
            note(format!(
                "warning: {} exceeds the default limit of {bytes_max} bytes: before you install it, \
                 run `folkmoot cluster raise-limit component_bytes_max {}`",
                self.name,
                bytes.len()
            ));
        }
        if bytes.len() > LARGE_BYTES {
            note(format!(
                "compiling {} ({} kB) as a server does: this can take a minute",
                self.name,
                bytes.len().div_ceil(1000)
            ));
        }
        let manifest = components.examine(Digest::sha256(bytes), bytes, usize::MAX, &|| false);
        let manifest = manifest.map_err(|error| self.refused(error))?;
        if let Some(error) = &manifest.unusable_schema {
            note(format!(
                "only the plugin will check its configurations, because {error}"
            ));
        }
        Ok(Examined {
            component: self,
            manifest,
            components,
        })
    }
}

impl Examined {
    /// Returns the recipe for a replay. Fails for a policy.
    pub(super) fn recipe(&self) -> Result<Compiled, Failure> {
        let (file, world) = (self.component.file.display(), self.manifest.world);
        match world {
            World::Recipe => Ok(Compiled {
                digest: Digest::sha256(&self.component.bytes),
                layout: serde_json::from_str::<NodeLayout>(&self.manifest.json).unwrap_or_default(),
            }),
            _ => {
                let text = format!("{file} is a {world}, but only a recipe has recorded calls");
                Err(Code::ComponentRefused.because(text))
            }
        }
    }

    /// Prints the path, the size and the operations.
    pub(super) fn print(&self, out: Output) -> Result<(), Failure> {
        let manifest = &self.manifest;
        let here = std::env::current_dir().unwrap_or_default();
        let file = &self.component.file;
        let file = file.strip_prefix(here).unwrap_or(file).display();
        let (bytes, world) = (self.component.bytes.len(), manifest.world);
        let operations = manifest.operations.iter();
        let lengths = operations.clone().map(|operation| operation.name.len());
        let width = lengths.max().unwrap_or_default();
        let operations = operations
            .map(|operation| format!("  {:width$}  {}", operation.name, operation.summary));
        let text = format!(
            "{file}: {world} {} {}, {} kB",
            manifest.name,
            manifest.version,
            bytes.div_ceil(1000),
        );
        let built = Built {
            file: &self.component.file,
            bytes,
            description: serde_json::from_str(&manifest.json).map_err(Failure::configuration)?,
        };
        out.print_lines([text].into_iter().chain(operations), &built)
    }
}

#[derive(Serialize)]
struct Built<'a> {
    file: &'a Path,
    bytes: usize,
    description: serde_json::Value,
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
}
