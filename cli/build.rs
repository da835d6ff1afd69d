//! Packs into the binary: the crates and SDKs that plugins need, and the templates of
//! `folkmoot plugin new`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

/// The packed crates, and their directories in the repository.
const CRATES: [(&str, &str); 9] = [
    ("folkmoot-sdk", "sdk-guest"),
    ("folkmoot-test-kernel", "sdk-guest/test-kernel"),
    ("folkmoot-core", "kernel/core"),
    ("folkmoot-replication", "kernel/replication"),
    ("folkmoot-proto", "kernel/proto"),
    ("folkmoot-mutation", "kernel/mutation"),
    ("folkmoot-io", "kernel/io"),
    ("folkmoot-client", "client"),
    ("folkmoot-client-core", "client/core"),
];

/// The packed parts of the SDKs for Python and TypeScript, in the directory `sdk-guest`.
const SDKS: [&str; 3] = [
    "python/folkmoot_sdk",
    "python/requirements.txt",
    "typescript",
];

/// The tests of the SDK for TypeScript.
const TYPESCRIPT_TESTS: &str = "typescript/test";

/// The files and directories that tools leave beside the sources.
const LEFT_BY_TOOLS: [&str; 6] = [
    "node_modules",
    "package-lock.json",
    "__pycache__",
    ".mypy_cache",
    ".pytest_cache",
    ".ruff_cache",
];

fn main() -> ExitCode {
    match pack() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn pack() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let root = package.parent().unwrap_or(&package);
    let mut crates = vec![("Cargo.toml".to_owned(), root.join("Cargo.toml"))];
    for (name, directory) in CRATES {
        for part in ["Cargo.toml", "src", "wit"] {
            let part = Path::new(directory).join(part);
            if root.join(&part).exists() {
                add(&mut crates, root, &part, &|path| {
                    let inside = path.strip_prefix(directory).unwrap_or(path);
                    format!("{name}/{}", inside.display())
                })?;
            }
        }
    }
    let mut templates = Vec::new();
    add(&mut templates, &package, "templates".as_ref(), &|path| {
        let inside = path.strip_prefix("templates").unwrap_or(path);
        inside.display().to_string()
    })?;
    let mut sdks = Vec::new();
    for part in SDKS {
        add(&mut sdks, &root.join("sdk-guest"), part.as_ref(), &|path| {
            path.display().to_string()
        })?;
    }
    let packed =
        listing("CRATES", &crates) + &listing("SDKS", &sdks) + &listing("TEMPLATES", &templates);
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(output.join("packed.rs"), packed)
}

/// Adds the file `root/path`, or all files in that directory except tests, under the names that
/// `name` returns.
fn add(
    files: &mut Vec<(String, PathBuf)>,
    root: &Path,
    path: &Path,
    name: &dyn Fn(&Path) -> String,
) -> io::Result<()> {
    let full = root.join(path);
    println!("cargo::rerun-if-changed={}", full.display());
    if full.is_file() {
        files.push((name(path), full));
        return Ok(());
    }
    let mut entries = fs::read_dir(&full)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let inside = path.join(entry.file_name());
        // Crates compile their own tests only in this repository.
        let is_rust_test = path.components().any(|part| part.as_os_str() == "src")
            && inside.file_stem().is_some_and(|stem| stem == "tests");
        let is_test = is_rust_test || inside == Path::new(TYPESCRIPT_TESTS);
        if !is_test && !LEFT_BY_TOOLS.iter().any(|name| inside.ends_with(name)) {
            add(files, root, &inside, name)?;
        }
    }
    Ok(())
}

/// Returns the source of a constant with the names and contents of the files.
fn listing(constant: &str, files: &[(String, PathBuf)]) -> String {
    let mut source = format!("const {constant}: &[(&str, &str)] = &[\n");
    for (name, file) in files {
        // Writing to a string cannot fail.
        let _ = writeln!(source, "    ({name:?}, include_str!({file:?})),");
    }
    source + "];\n"
}
