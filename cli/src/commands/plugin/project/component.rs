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

use super::{Language, execute, node, output_of, packed, python};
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
        Language::Python => build_script(directory, python::build)?,
        Language::Javascript | Language::Typescript => build_script(directory, node::build)?,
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

/// Builds a project in Python, JavaScript or TypeScript with `compile`, which takes the project and
/// the file of the component. The plugin has the name of its directory.
fn build_script(
    directory: &Path,
    compile: impl FnOnce(&Path, &Path) -> Result<(), Failure>,
) -> Result<(String, PathBuf), Failure> {
    let failed = |error: std::io::Error| Failure::file(directory, &error);
    let directory = directory.canonicalize().map_err(failed)?;
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let target = directory.join("target");
    std::fs::create_dir_all(&target).map_err(failed)?;
    let file = target.join(format!("{name}.wasm"));
    compile(&directory, &file)?;
    Ok((name.to_string(), file))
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
