//! The files that `build.rs` has packed into this binary: the crates and SDKs for plugins, and
//! templates.
//!
//! A project contains a copy of its SDK. So it needs no checkout of Folkmoot, and a plugin
//! always matches the version of this command.

use std::path::{Path, PathBuf};

use folkmoot_proto::Digest;

use crate::failure::Failure;

include!(concat!(env!("OUT_DIR"), "/packed.rs"));

/// The directory of the crates in a project.
const DIRECTORY: &str = ".folkmoot/crates";
/// The files of the WIT package.
const INTERFACES: &str = "folkmoot-sdk/wit";
/// The file with the declaration of the WIT package, which must come first.
const PACKAGE: &str = "types.wit";
/// The further packages, each of which has one file.
const FURTHER_PACKAGES: [&str; 2] = ["access/callers.wit", "host/host.wit"];

/// Returns the packed files in a directory, with their paths in it.
fn within(
    files: &'static [(&'static str, &'static str)],
    directory: &str,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    let inside = move |path: &'static str| path.strip_prefix(directory)?.strip_prefix('/');
    let files = files.iter();
    files.filter_map(move |(path, text)| Some((inside(path)?, *text)))
}

/// Returns the files of a template, with their paths.
pub(super) fn template(name: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    within(TEMPLATES, name)
}

/// Returns the files of the SDK `python` or `typescript`, with their paths.
pub(super) fn sdk(name: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    within(SDKS, name)
}

/// Returns the WIT packages of all interfaces as one file.
pub(super) fn interfaces() -> String {
    let (further, mut files): (Vec<_>, Vec<_>) =
        within(CRATES, INTERFACES).partition(|(file, _)| FURTHER_PACKAGES.contains(file));
    files.sort_by_key(|(file, _)| *file != PACKAGE);
    let files = files.iter().map(|(_, text)| text.trim_end().to_owned());
    // The further packages of a file have their contents in braces.
    let further = further
        .iter()
        .map(|(_, text)| text.replacen(';', " {", 1) + "\n}");
    Vec::from_iter(files.chain(further)).join("\n\n") + "\n"
}

/// Puts the definition of the interfaces into a project that is not in Rust, and returns its path.
pub(super) fn unpack_interfaces(project: &Path) -> Result<PathBuf, Failure> {
    let file = project.join(".folkmoot/folkmoot.wit");
    write(&file, &interfaces())?;
    Ok(file)
}

/// Puts the crates into a project that uses them, in place of those of another version.
pub(super) fn unpack_crates(project: &Path) -> Result<(), Failure> {
    let manifest = project.join("Cargo.toml");
    let text = folkmoot_io::text::read(&manifest).map_err(|e| Failure::file(&manifest, &e))?;
    if !text.contains(DIRECTORY) {
        return Ok(());
    }
    let directory = project.join(DIRECTORY);
    remove_other_version(&directory, CRATES)?;
    for (path, text) in CRATES {
        let file = directory.join(path);
        match *path {
            "Cargo.toml" => write(&file, &workspace(text)?)?,
            path if path.ends_with("/Cargo.toml") => write(&file, &without_tests(text)?)?,
            _ => write(&file, text)?,
        }
    }
    Ok(())
}

/// Puts the SDK `python` or `typescript` into a project, in place of that of another version, and
/// returns its directory.
pub(super) fn unpack_sdk(project: &Path, name: &str) -> Result<PathBuf, Failure> {
    let directory = project.join(".folkmoot").join(name);
    let files = Vec::from_iter(sdk(name));
    remove_other_version(&directory, &files)?;
    for (path, text) in files {
        write(&directory.join(path), text)?;
    }
    Ok(directory)
}

/// Removes a directory that was unpacked from other files, because it can have some that these do
/// not replace. A file beside the directory records their digest.
fn remove_other_version(directory: &Path, files: &[(&str, &str)]) -> Result<(), Failure> {
    let packed: String = files
        .iter()
        .flat_map(|(path, text)| [*path, *text])
        .collect();
    let digest = Digest::sha256(packed.as_bytes()).to_string();
    let marked = directory.with_extension("digest");
    if directory.exists() && std::fs::read_to_string(&marked).ok().as_ref() != Some(&digest) {
        std::fs::remove_dir_all(directory).map_err(|e| Failure::file(directory, &e))?;
    }
    write(&marked, &digest)
}

/// Returns the manifest of a packed crate. Its tests and their dependencies are not packed.
fn without_tests(manifest: &str) -> Result<String, Failure> {
    let mut manifest: toml::Table = manifest.parse().map_err(Failure::configuration)?;
    manifest.retain(|section, _| !["dev-dependencies", "test"].contains(&section));
    toml::to_string(&manifest).map_err(Failure::configuration)
}

/// Returns the manifest of the workspace of the packed crates, from that of the repository. The
/// crates inherit their versions and dependencies from it.
fn workspace(repository: &str) -> Result<String, Failure> {
    let mut manifest: toml::Table = repository.parse().map_err(Failure::configuration)?;
    manifest.retain(|section, _| section == "workspace");
    let names: Vec<_> = CRATES
        .iter()
        .filter_map(|(path, _)| path.strip_suffix("/Cargo.toml"))
        .collect();
    if let Some(toml::Value::Table(workspace)) = manifest.get_mut("workspace") {
        workspace.insert("members".to_owned(), names.clone().into());
        // Warnings of a later compiler are not for the author of a plugin.
        let lints = toml::toml! { rust = { warnings = "allow" } };
        workspace.insert("lints".to_owned(), lints.into());
        if let Some(toml::Value::Table(dependencies)) = workspace.get_mut("dependencies") {
            dependencies.retain(|name, from| from.get("path").is_none() || names.contains(&name));
            for (name, from) in dependencies.iter_mut() {
                if let Some(path) = from.get_mut("path") {
                    *path = name.clone().into();
                }
            }
        }
    }
    toml::to_string(&manifest).map_err(Failure::configuration)
}

/// Writes a file unless it has this content already, so that cargo does not compile it again.
pub(super) fn write(file: &Path, text: &str) -> Result<(), Failure> {
    if std::fs::read(file).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(());
    }
    let parent = file.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(parent)
        .and_then(|()| std::fs::write(file, text))
        .map_err(|error| Failure::file(file, &error))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fs;

    use wit_parser::{Resolve, SourceMap};

    use super::*;

    #[test]
    fn cargo_accepts_the_unpacked_manifests() {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        fs::write(project.join("Cargo.toml"), format!("# {DIRECTORY}")).unwrap();
        unpack_crates(project).unwrap();
        let read = std::process::Command::new(env!("CARGO"))
            .args(["metadata", "--offline", "--no-deps", "--manifest-path"])
            .arg(project.join(DIRECTORY).join("Cargo.toml"))
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&read.stderr);
        assert!(read.status.success(), "{errors}");
    }

    #[test]
    fn files_of_another_version_are_removed() {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        fs::write(project.join("Cargo.toml"), format!("# {DIRECTORY}")).unwrap();
        unpack_crates(project).unwrap();
        let added = project.join(DIRECTORY).join("folkmoot-sdk/src/added.rs");
        fs::write(&added, "").unwrap();
        unpack_crates(project).unwrap();
        assert!(added.exists(), "the version is the same");
        fs::write(project.join(".folkmoot/crates.digest"), "another version").unwrap();
        unpack_crates(project).unwrap();
        assert!(!added.exists());
        let kept = project.join(DIRECTORY).join("folkmoot-sdk/src/lib.rs");
        assert!(kept.exists());
    }

    #[test]
    fn the_sdks_are_unpacked_without_their_tests() {
        let project = tempfile::tempdir().unwrap();
        let python = unpack_sdk(project.path(), "python").unwrap();
        assert!(python.join("folkmoot_sdk/__init__.py").is_file());
        let typescript = unpack_sdk(project.path(), "typescript").unwrap();
        assert!(typescript.join("build.mjs").is_file());
        assert!(!python.join("tests").exists() && !typescript.join("test").exists());
    }

    /// Returns the names of everything in a package, by interface and world.
    fn contents(files: SourceMap) -> BTreeMap<String, BTreeSet<String>> {
        let package = files.parse().map_err(|(_, error)| error).unwrap();
        let mut resolve = Resolve::default();
        let package = resolve.push_group(package).unwrap();
        let package = &resolve.packages[package];
        let mut contents = BTreeMap::new();
        for (name, id) in &package.interfaces {
            let interface = &resolve.interfaces[*id];
            let names = interface.functions.keys().chain(interface.types.keys());
            contents.insert(format!("{}/{name}", package.name), names.cloned().collect());
        }
        for (name, id) in &package.worlds {
            let world = &resolve.worlds[*id];
            let items = world.imports.keys().chain(world.exports.keys());
            let names = items.map(|item| resolve.name_world_key(item)).collect();
            contents.insert(format!("{} {name}", package.name), names);
        }
        contents
    }

    #[test]
    fn the_interfaces_are_one_valid_file() {
        let (mut package, mut one) = (SourceMap::default(), SourceMap::default());
        for (path, text) in within(CRATES, INTERFACES) {
            if !FURTHER_PACKAGES.contains(&path) {
                package.push_str(path, text);
            }
        }
        one.push_str("folkmoot.wit", interfaces());
        let package = contents(package);
        assert!(package.len() > 10, "{package:?}");
        assert_eq!(contents(one), package);
    }
}
