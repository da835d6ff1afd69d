//! Runs cargo to build the programs and the guests, which are the plugins of this repository.

pub mod libraries;
pub mod manual;
pub mod released;
pub mod targets;

use std::error::Error;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const WASM: &str = "wasm32-unknown-unknown";
/// The cargo profile of guests, in the workspace's `Cargo.toml`.
const PROFILE: &str = "guest";
/// The names of the guests. All are standard plugins, except those in the directories `examples` and
/// `for-tests`.
const GUESTS: &[&str] = &[
    "lock",
    "counter",
    "semaphore",
    "election",
    "queue",
    "barrier",
    "latch",
    "rate-limit",
    "policies/fixed-timeout",
    "policies/phi-accrual",
    "policies/sticky-balanced",
    "policies/rendezvous",
    "policies/bounded-load",
    "policies/load-aware",
    "policies/auto-shard",
    "examples/custom-rebalancer",
    "examples/newest-first",
    "examples/local-health",
    "examples/four-eyes",
    "examples/once-per-period",
    "examples/reboot-permits",
    "for-tests/budgeted",
    "for-tests/flawed-mutex",
    "for-tests/gate",
    "for-tests/hostile",
    "for-tests/hostile-policy",
    "for-tests/next-counter",
    "for-tests/permits",
];

/// The variable that tells tests that all guests are current. Nextest runs each test in a process of
/// its own, and each would wait for cargo.
pub const GUESTS_BUILT: &str = "FOLKMOOT_GUESTS_BUILT";

/// Returns whether a guest is a standard plugin, which the program `folkmoot` contains.
#[must_use]
pub fn is_standard(guest: &str) -> bool {
    !guest.starts_with("examples/") && !guest.starts_with("for-tests/")
}

/// Returns the names of the standard plugins' guests, such as `lock` and `policies/rendezvous`.
pub fn standard_guests() -> impl Iterator<Item = &'static str> {
    GUESTS.iter().copied().filter(|name| is_standard(name))
}

/// Returns the name of a guest without its directory.
#[must_use]
pub fn name_of(guest: &str) -> &str {
    guest.rsplit('/').next().unwrap_or(guest)
}

/// Builds the guests whose names are `wanted`, and copies their components to
/// `target/guests/NAME.wasm`. Returns that directory.
pub fn build_guests(wanted: impl Fn(&str) -> bool) -> Result<PathBuf> {
    let directory = target_directory().join("guests");
    if std::env::var_os(GUESTS_BUILT).is_none() {
        build_guests_in(root(), &target_directory(), &directory, wanted)?;
    }
    Ok(directory)
}

/// Builds the `wanted` guests of the sources in `root` below the directory `target`, and copies
/// their components to `directory/NAME.wasm`. Several processes can do this at the same time: cargo
/// locks its target directory, and components are replaced atomically.
pub fn build_guests_in(
    root: &Path,
    target: &Path,
    directory: &Path,
    wanted: impl Fn(&str) -> bool,
) -> Result<()> {
    add_target(root)?;
    let build = build_directory(root, target);
    let guests = Vec::from_iter(GUESTS.iter().copied().filter(|name| wanted(name)));
    for selection in selections(&guests) {
        let mut cargo = cargo(&["build", "--locked", "--target", WASM, "--profile", PROFILE]);
        cargo
            .args(selection)
            .current_dir(root)
            .env("CARGO_TARGET_DIR", &build)
            .env("CARGO_BUILD_BUILD_DIR", &build)
            // The flags for the host, and clippy, must neither change the guests nor rebuild them.
            .env("CARGO_ENCODED_RUSTFLAGS", "")
            .env_remove("RUSTC_WORKSPACE_WRAPPER")
            .env_remove("CARGO_INCREMENTAL");
        run(&mut cargo)?;
    }
    let built = build.join(WASM).join(PROFILE).join("examples");
    for name in guests {
        let file = format!("{}.wasm", example(name));
        let component = directory.join(format!("{name}.wasm"));
        let partial = component.with_extension(format!("{}.new", std::process::id()));
        fs::create_dir_all(component.parent().unwrap_or(directory))?;
        fs::copy(built.join(file), &partial)?;
        fs::rename(&partial, &component)?;
    }
    Ok(())
}

/// Returns the name of a guest's target.
fn example(guest: &str) -> String {
    name_of(guest).replace('-', "_")
}

/// Returns the flags that select these guests, for each run of cargo. The packages of one run share
/// their features, and those of an example must not reach the standard plugins.
fn selections(guests: &[&str]) -> Vec<Vec<String>> {
    let mut runs = Vec::new();
    for (package, standard) in [("folkmoot-components", true), ("folkmoot-hostile", false)] {
        let own = guests.iter().filter(|name| is_standard(name) == standard);
        let mut flags = Vec::from_iter(own.map(|name| format!("--example={}", example(name))));
        if !flags.is_empty() {
            flags.push(format!("--package={package}"));
            runs.push(flags);
        }
    }
    runs
}

/// Returns cargo's target directory for guests. They have their own, because the cargo that runs
/// the build script of `folkmoot-standard` holds the lock of `target`.
fn build_directory(root: &Path, target: &Path) -> PathBuf {
    let directory = target.join("guest-build");
    if target.starts_with(root) {
        return directory;
    }
    // Checkouts can share this directory. Cargo compares only the times of files, and would take
    // the components of one checkout for those of an older one.
    let mut hasher = DefaultHasher::new();
    root.hash(&mut hasher);
    directory.join(format!("{:016x}", hasher.finish()))
}

/// Installs the WebAssembly target with rustup, unless the compiler already supports it.
fn add_target(root: &Path) -> Result<()> {
    let libraries = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
        .args(["--print", "target-libdir", "--target", WASM])
        .current_dir(root)
        .output();
    if let Ok(output) = libraries
        && output.status.success()
        && Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir()
    {
        return Ok(());
    }
    run(Command::new("rustup")
        .args(["target", "add", WASM])
        .current_dir(root))
    .map_err(|error| {
        format!(
            "the plugins are built for {WASM}, and this Rust toolchain does not support it \
             ({error}).\nRun `rustup target add {WASM}` with a network connection. Without \
             rustup, install your distribution's package of the Rust standard library for \
             WebAssembly."
        )
        .into()
    })
}

/// Returns a tool from `PATH`. If it is not there, installs this version in the target directory.
pub fn find_or_install(tool: &str, version: &str) -> Result<PathBuf> {
    let version_of = |binary: &Path| {
        let output = Command::new(binary).arg("--version").output().ok()?;
        String::from_utf8(output.stdout).ok()
    };
    if version_of(Path::new(tool)).is_some() {
        return Ok(tool.into());
    }
    let prefix = target_directory().join(tool);
    let binary = prefix.join("bin").join(tool);
    if !version_of(&binary).is_some_and(|line| line.trim_end().ends_with(version)) {
        // Optimising a tool takes far longer than running it.
        run(cargo(&["install", "--locked", "--force", "--debug", tool])
            .args(["--config", "profile.dev.debug=false"])
            .args(["--config", "profile.dev.package.\"*\".opt-level=0"])
            .args(["--version", version, "--root"])
            .arg(prefix))?;
    }
    Ok(binary)
}

/// Creates the command `cargo ARGUMENTS` in the root directory.
#[must_use]
pub fn cargo(arguments: &[&str]) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(arguments).current_dir(root());
    without_package_variables(cargo)
}

/// Prepares a command that runs cargo, directly or through a script.
#[must_use]
pub fn without_package_variables(mut cargo: Command) -> Command {
    // Cargo has set these for this package. The build script of `ring` runs again when they differ
    // from the last build, and half of the workspace is then compiled again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// Runs a command that must succeed, with its output on the terminal.
pub fn run(command: &mut Command) -> Result<()> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    let status = command
        .status()
        .map_err(|error| format!("`{line}` did not start: {error}"))?;
    match status.success() {
        true => Ok(()),
        false => Err(format!("`{line}` failed ({status})").into()),
    }
}

/// Returns the target directory of cargo.
#[must_use]
pub fn target_directory() -> PathBuf {
    target_directory_of(root())
}

/// Returns the target directory of cargo for the sources in `root`.
#[must_use]
pub fn target_directory_of(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Returns the root directory of the project.
#[must_use]
pub fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_plugins_are_built_apart_from_other_guests() {
        let lock = ["--example=lock", "--package=folkmoot-components"];
        let other = ["--example=four_eyes", "--package=folkmoot-hostile"];
        assert_eq!(selections(&["lock"]), [lock]);
        assert_eq!(selections(&["examples/four-eyes", "lock"]), [lock, other]);
    }
}
