//! Checks with cargo-semver-checks that the public crates keep the API of the last release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::released::{self, RELEASE};
use xtask::{Result, cargo, find_or_install, root, run, target_directory};

const PUBLIC: [&str; 4] = [
    "folkmoot-client",
    "folkmoot-admin",
    "folkmoot-sdk",
    "folkmoot-test-kernel",
];
/// The internal crates from which the public ones re-export items.
const REEXPORTED: [&str; 2] = ["folkmoot-proto", "folkmoot-client-core"];

const TOOL: &str = "cargo-semver-checks";
/// This version must read the JSON of the rustdoc in `rust-toolchain.toml`.
const TOOL_VERSION: &str = "0.52.0";

/// A private or hidden field determines whether programs can build a struct.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items \
                             --document-hidden-items --cap-lints=allow";

pub(crate) fn check() -> Result<()> {
    let directory = target_directory().join("api/comparison");
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    let [sources, released, current] = [RELEASE, "released", "current"].map(|n| directory.join(n));
    unpack_release(&sources)?;
    let mut tool = Command::new(find_or_install(TOOL, TOOL_VERSION)?);
    document(&sources, &released)?;
    document(root(), &current)?;
    let mut merge = build("run");
    merge.args(["--package", "folkmoot-api", "--"]);
    run(merge.args([&released, &current]).args(PUBLIC))?;
    // Whatever the versions are, a release may add and deprecate, and nothing else.
    run(tool
        .args(["semver-checks", "--release-type", "minor"])
        .arg("--baseline-rustdoc")
        .arg(released.with_extension("json"))
        .arg("--current-rustdoc")
        .arg(current.with_extension("json")))
}

fn unpack_release(sources: &Path) -> Result<()> {
    released::export(&["."], sources)?;
    let manifest = sources.join("Cargo.toml");
    let released = fs::read_to_string(&manifest)?;
    // In one target directory, only the version distinguishes the two builds of a crate.
    if released.contains(concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"")) {
        return Err(format!("the version is still that of {RELEASE}: raise it first").into());
    }
    // With the same profiles, both builds share their dependencies.
    let current = fs::read_to_string(root().join("Cargo.toml"))?;
    if let Some((workspace, _)) = released.split_once("\n[profile.")
        && let Some((_, profiles)) = current.split_once("\n[profile.")
    {
        fs::write(manifest, format!("{workspace}\n[profile.{profiles}"))?;
    }
    Ok(())
}

/// Writes the JSON of the crates in `sources` to the directory `output`. The tool itself would
/// compile the dependencies again for each crate.
fn document(sources: &Path, output: &Path) -> Result<()> {
    let crates = PUBLIC.iter().chain(&REEXPORTED);
    run(build("doc")
        .args(["--no-deps", "--lib"])
        .args(crates.clone().flat_map(|name| ["--package", name]))
        .env("RUSTDOCFLAGS", RUSTDOC_FLAGS)
        .current_dir(sources))?;
    fs::create_dir_all(output)?;
    for file in crates.map(|name| format!("{}.json", name.replace('-', "_"))) {
        fs::rename(build_directory().join("doc").join(&file), output.join(file))?;
    }
    Ok(())
}

/// Creates a cargo command that permits rustdoc's JSON, which is unstable.
fn build(command: &str) -> Command {
    let mut cargo = cargo(&[command, "--locked", "--target-dir"]);
    cargo.arg(build_directory()).env("RUSTC_BOOTSTRAP", "1");
    cargo
}

/// Returns a separate target directory, because `RUSTC_BOOTSTRAP` makes cargo compile again.
fn build_directory() -> PathBuf {
    target_directory().join("api/build")
}
