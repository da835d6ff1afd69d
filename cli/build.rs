//! Packs into the binary: the standard plugins, the crates that other plugins need, and the
//! templates of `folkmoot plugin new`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

use xtask::name_of;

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

/// The variable that names a directory like `target/guests`, for builds that cannot build the guests.
const PREBUILT: &str = "FOLKMOOT_GUESTS";

fn main() -> ExitCode {
    match pack() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn pack() -> xtask::Result<()> {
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
    let packed = listing("CRATES", &crates) + &listing("TEMPLATES", &templates);
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(output.join("packed.rs"), packed)?;
    let components = match env::var_os(PREBUILT) {
        Some(directory) => prebuilt(&root.join(directory))?,
        None => build_plugins(root, &output)?,
    };
    println!("cargo::rerun-if-env-changed={PREBUILT}");
    let mut source = "static COMPONENTS: &[(&str, &str, &[u8])] = &[\n".to_owned();
    for guest in xtask::standard_guests() {
        let (name, file) = (name_of(guest), components.join(format!("{guest}.wasm")));
        let version = version_of(&root.join("plugins").join(name).join("Cargo.toml"))?;
        writeln!(
            source,
            "    ({name:?}, {version:?}, include_bytes!({file:?})),"
        )?;
    }
    Ok(fs::write(output.join("standard.rs"), source + "];\n")?)
}

/// Builds the standard plugins, and returns the directory of their components.
fn build_plugins(root: &Path, output: &Path) -> xtask::Result<PathBuf> {
    // The SDK, its interfaces and the workspace's manifest are watched as packed files.
    for file in ["Cargo.lock", ".cargo/config.toml", "plugins/components"] {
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

/// Adds the file `root/path`, or all files in that directory except tests, under the names that
/// `name` returns.
fn add(
    files: &mut Vec<(String, PathBuf)>,
    root: &Path,
    path: &Path,
    name: &dyn Fn(&Path) -> String,
) -> io::Result<()> {
    let full = root.join(path);
    watch(&full);
    if full.is_file() {
        files.push((name(path), full));
        return Ok(());
    }
    let mut entries = fs::read_dir(&full)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let inside = path.join(entry.file_name());
        // Crates compile their own tests only in this repository.
        let is_test = path.components().any(|part| part.as_os_str() == "src")
            && inside.file_stem().is_some_and(|stem| stem == "tests");
        if !is_test {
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
