//! Builds programs of the last release from git.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
pub use xtask::released::{RELEASE, RELEASE_LEVEL};

/// Returns the place for the release's sources and programs, below the target directory.
#[must_use]
pub fn directory(target: &Path) -> PathBuf {
    target.join("released").join(RELEASE)
}

/// Builds `folkmoot`, unless it is already there. Returns its path.
pub fn build(target: &Path) -> Result<PathBuf> {
    let program = directory(target).join("debug/folkmoot");
    if !program.is_file() {
        unpack_sources(target)?;
        cargo_build(target, &["--workspace", "--bin", "folkmoot"])?;
    }
    Ok(program)
}

/// Unpacks the sources, and returns their directory.
pub fn unpack_sources(target: &Path) -> Result<PathBuf> {
    let sources = directory(target).join("sources");
    // An earlier build can have added files.
    if sources.exists() {
        std::fs::remove_dir_all(&sources)?;
    }
    export(&["."], &sources)?;
    Ok(sources)
}

/// Writes the release's files that match these patterns of git to a directory.
pub fn export(patterns: &[&str], directory: &Path) -> Result<()> {
    xtask::released::export(patterns, directory).map_err(anyhow::Error::from_boxed)
}

/// Runs `cargo build` on the unpacked sources.
pub fn cargo_build(target: &Path, arguments: &[&str]) -> Result<()> {
    let directory = directory(target);
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--locked"]).args(arguments);
    // The library of a plugin has no hash in its file name, so a shared directory would mix both trees.
    cargo.env("CARGO_BUILD_BUILD_DIR", &directory);
    cargo.env("CARGO_TARGET_DIR", &directory);
    run(cargo.current_dir(directory.join("sources")))
}

/// Unpacks the components of the release to `components` in this directory.
pub fn unpack_components(directory: &Path) -> Result<()> {
    let archive = root().join(format!("tests/released/{RELEASE}/files.tar.xz"));
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(archive).arg("components");
    run(tar.current_dir(directory))
}

/// Returns the root of the working tree.
#[must_use]
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a command that must succeed, without capturing its output.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command.status();
    let status = status.with_context(|| format!("{command:?} did not start"))?;
    ensure!(status.success(), "{command:?} failed ({status})");
    Ok(())
}
