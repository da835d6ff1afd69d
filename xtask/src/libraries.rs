//! Builds the clients for Java and TypeScript, for the tests and for the packages.
//!
//! Each is built in a copy below the target directory, so that the tools write nothing beside the sources.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, root, run, target_directory};

/// The directories that the tools of a developer leave among the sources.
const PRODUCTS: [&str; 4] = ["target", "node_modules", "dist", "build"];

/// The built Java client.
#[derive(Debug)]
pub struct Java {
    /// The copy of `client/java`.
    pub directory: PathBuf,
    /// The client's jar, with those that it needs, and a provider for SLF4J.
    pub lib: PathBuf,
    /// A Maven repository with all modules.
    pub repository: PathBuf,
}

/// The built TypeScript client.
#[derive(Debug)]
pub struct TypeScript {
    /// The copy of `client/typescript`, with its `node_modules`.
    pub directory: PathBuf,
    /// The result of `npm pack`.
    pub package: PathBuf,
}

/// Builds the Java client, unless it is current. Needs a JDK and Maven.
pub fn java() -> Result<Java> {
    let version = env!("CARGO_PKG_VERSION");
    let directory = build_once("java", |directory| {
        let repository = directory.join("repository");
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "deploy"]);
        maven.args(["-Dmaven.test.skip", "-Dmaven.install.skip"]);
        let place = repository.display();
        maven.arg(format!("-DaltDeploymentRepository=local::file:{place}"));
        run(maven.current_dir(directory))?;
        let jar = format!("folkmoot-client-{version}.jar");
        let built = directory.join("client/target");
        fs::copy(built.join(&jar), built.join("lib").join(&jar))?;
        Ok(())
    })?;
    Ok(Java {
        lib: directory.join("client/target/lib"),
        repository: directory.join("repository"),
        directory,
    })
}

/// Builds the TypeScript client, unless it is current. Needs npm.
pub fn typescript() -> Result<TypeScript> {
    let directory = build_once("typescript", |directory| {
        for arguments in [&["install", "--no-audit", "--no-fund"][..], &["pack"]] {
            let mut npm = Command::new("npm");
            npm.args(arguments).arg("--loglevel=error");
            run(npm.current_dir(directory))?;
        }
        Ok(())
    })?;
    let package = format!("folkmoot-client-{}.tgz", env!("CARGO_PKG_VERSION"));
    Ok(TypeScript {
        package: directory.join(package),
        directory,
    })
}

/// Builds a new copy of a client if its sources have changed, and returns the copy's directory.
fn build_once(language: &str, build: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let sources = root().join("client").join(language);
    let directory = target_directory().join("libraries").join(language);
    fs::create_dir_all(&directory)?;
    // Each test is a process of its own, and several of them need the client at the same time.
    let lock = File::create(directory.with_extension("lock"))?;
    lock.lock()?;

    let mut files = Vec::new();
    read_sources(&sources, Path::new(""), &mut files)?;
    files.sort();
    let mut hasher = DefaultHasher::new();
    files.hash(&mut hasher);
    let stamp = directory.join(format!("built-{:016x}", hasher.finish()));
    if !stamp.exists() {
        fs::remove_dir_all(&directory)?;
        for (path, content) in files {
            let copy = directory.join(path);
            fs::create_dir_all(copy.parent().unwrap_or(&directory))?;
            fs::write(copy, content)?;
        }
        build(&directory)?;
        fs::write(stamp, "")?;
    }
    Ok(directory)
}

/// Adds the files below `base/path`, each with its path from `base` and its content.
fn read_sources(base: &Path, path: &Path, files: &mut Vec<(PathBuf, Vec<u8>)>) -> Result<()> {
    for entry in fs::read_dir(base.join(path))? {
        let name = entry?.file_name();
        let path = path.join(&name);
        if !base.join(&path).is_dir() {
            files.push((path.clone(), fs::read(base.join(path))?));
        } else if !PRODUCTS.iter().any(|product| name == *product) {
            read_sources(base, &path, files)?;
        }
    }
    Ok(())
}
