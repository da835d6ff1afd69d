//! Builds the standard plugins as components, and lists them for `lib.rs`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use xtask::name_of;

/// The files and directories on which all standard plugins depend.
const SHARED_SOURCES: [&str; 7] = [
    ".cargo/config.toml",
    "Cargo.lock",
    "Cargo.toml",
    "plugins/components",
    "sdk-guest/Cargo.toml",
    "sdk-guest/src",
    "sdk-guest/wit",
];

/// The variable that names a directory like `target/guests`, for builds that cannot build the guests.
const PREBUILT: &str = "FOLKMOOT_GUESTS";

fn main() -> ExitCode {
    match list_components() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn list_components() -> xtask::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let root = package.ancestors().nth(2).unwrap_or(&package);
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let components = match env::var_os(PREBUILT) {
        Some(directory) => prebuilt(&root.join(directory))?,
        None => build_plugins(root, &output)?,
    };
    println!("cargo::rerun-if-env-changed={PREBUILT}");
    let mut source = "&[\n".to_owned();
    for guest in xtask::standard_guests() {
        let name = name_of(guest);
        let file = components.join(format!("{guest}.wasm"));
        let version = version_of(&root.join("plugins").join(name).join("Cargo.toml"))?;
        writeln!(
            source,
            "    ({name:?}, {version:?}, include_bytes!({file:?})),"
        )?;
    }
    Ok(fs::write(output.join("components.rs"), source + "]\n")?)
}

/// Builds the standard plugins, and returns the directory of their components.
fn build_plugins(root: &Path, output: &Path) -> xtask::Result<PathBuf> {
    for file in SHARED_SOURCES {
        watch(&root.join(file));
    }
    for guest in xtask::standard_guests() {
        for part in ["Cargo.toml", "src"] {
            watch(&root.join("plugins").join(name_of(guest)).join(part));
        }
    }
    // All profiles, clippy and `cargo xtask guests` share one build. `cargo install --git` has its
    // target directory elsewhere, and must not write to its checkout.
    let shared = xtask::target_directory_of(root);
    let target = match output.starts_with(&shared) {
        true => &shared,
        false => output,
    };
    // These copies are the program's own: every test replaces those in `target/guests`, and cargo
    // would compile the program again.
    let directory = output.join("guests");
    xtask::build_guests_in(root, target, &directory, xtask::is_standard)?;
    Ok(directory)
}

/// Checks that a directory has the components of all standard plugins, and returns it.
fn prebuilt(directory: &Path) -> xtask::Result<PathBuf> {
    for guest in xtask::standard_guests() {
        let file = directory.join(format!("{guest}.wasm"));
        if !file.is_file() {
            let file = file.display();
            let advice = "name the directory that `cargo xtask guests` prints";
            return Err(format!("{PREBUILT} is set, but {file} does not exist: {advice}").into());
        }
    }
    Ok(directory.to_path_buf())
}

/// Returns the version in the manifest of a standard plugin, which the plugin also reports.
fn version_of(manifest: &Path) -> xtask::Result<String> {
    watch(manifest);
    let text = fs::read_to_string(manifest)?;
    let mut lines = text.lines();
    let version = lines.find_map(|line| line.strip_prefix("version = \"")?.strip_suffix('"'));
    let missing = || format!("{} has no version of its own", manifest.display());
    Ok(version.ok_or_else(missing)?.to_owned())
}

/// Makes cargo run this script again when a file, or any file in a directory, changes.
fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}
