//! The files that `build.rs` has packed into this binary: the crates for plugins, and templates.
//!
//! A project contains a copy of the crates. So it needs no checkout of Folkmoot, and a plugin
//! always matches the version of this command.

use std::path::{Path, PathBuf};

use folkmoot_proto::Digest;

use crate::failure::Failure;

include!(concat!(env!("OUT_DIR"), "/packed.rs"));

/// The directory of the crates in a project.
const DIRECTORY: &str = ".folkmoot/crates";
/// The file of a project that contains the digest of its crates.
const DIGEST: &str = ".folkmoot/crates.digest";
/// The files of the WIT package.
const INTERFACES: &str = "folkmoot-sdk/wit/";
/// The file with the declaration of the WIT package, which must come first.
const PACKAGE: &str = "types.wit";
/// The only file of the package `folkmoot:access`.
const ACCESS: &str = "folkmoot-sdk/wit/access/callers.wit";

/// Returns the files of a template, with their paths.
pub(super) fn template(name: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let inside = move |path: &'static str| path.strip_prefix(name)?.strip_prefix('/');
    let files = TEMPLATES.iter();
    files.filter_map(move |(path, text)| Some((inside(path)?, *text)))
}

/// Returns the WIT packages of all interfaces as one file.
pub(super) fn interfaces() -> String {
    let files = CRATES.iter().filter_map(|(path, text)| {
        let file = path.strip_prefix(INTERFACES).filter(|_| *path != ACCESS)?;
        Some((file != PACKAGE, text.trim_end()))
    });
    let mut files: Vec<_> = files.collect();
    files.sort_by_key(|(is_later, _)| *is_later);
    let files: Vec<_> = files.into_iter().map(|(_, text)| text).collect();
    // The further packages of a file have their contents in braces.
    let access = CRATES.iter().filter(|(path, _)| *path == ACCESS);
    let access = access.map(|(_, text)| text.replacen(';', " {", 1) + "\n}\n");
    files.join("\n\n") + "\n\n" + &access.collect::<String>()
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
    let packed: String = CRATES
        .iter()
        .flat_map(|(path, text)| [*path, *text])
        .collect();
    let digest = Digest::sha256(packed.as_bytes()).to_string();
    let marked = project.join(DIGEST);
    if directory.exists() && std::fs::read_to_string(&marked).ok().as_ref() != Some(&digest) {
        // The other version can have files that this one does not replace.
        std::fs::remove_dir_all(&directory).map_err(|e| Failure::file(&directory, &e))?;
    }
    write(&marked, &digest)?;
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
        fs::write(project.join(DIGEST), "another version").unwrap();
        unpack_crates(project).unwrap();
        assert!(!added.exists());
        let kept = project.join(DIRECTORY).join("folkmoot-sdk/src/lib.rs");
        assert!(kept.exists());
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
        for (path, text) in CRATES.iter().filter(|(path, _)| path.ends_with(".wit")) {
            if *path != ACCESS {
                package.push_str(path, *text);
            }
        }
        one.push_str("folkmoot.wit", interfaces());
        let package = contents(package);
        assert!(package.len() > 10, "{package:?}");
        assert_eq!(contents(one), package);
    }
}
