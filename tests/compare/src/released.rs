//! Builds the server and the clients of the last release, with the profile of `cargo install`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use folkmoot_e2e::release::{self, RELEASE};

/// Release 0.1.2 crashes under valgrind. These later commits repair that, and change no path of a request.
const VALGRIND_REPAIRS: [&str; 3] = ["64ec16c9", "5de30fd9", "04a4b9f1"];

/// Returns whether a value of `--baseline` means the last release.
pub(crate) fn is_release(baseline: &Path) -> bool {
    baseline == RELEASE
}

/// Returns the program that a value of `--baseline` means, and builds it if necessary.
pub(crate) fn baseline_program(baseline: &Path) -> Result<PathBuf> {
    if !is_release(baseline) {
        let missing = || format!("cannot find the baseline {}", baseline.display());
        return baseline.canonicalize().with_context(missing);
    }
    let target = target_directory()?;
    let built = release::directory(&target).join("release/folkmoot");
    if !built.is_file() {
        eprintln!("building release {RELEASE}, which takes some minutes the first time");
        unpack_repaired(&target)?;
        release::cargo_build(&target, &["--release", "--package=folkmoot"])?;
    }
    Ok(built)
}

/// Builds a program of this package with the release's client library. `source` is relative to `src`.
pub(crate) fn client_program(name: &str, source: &str) -> Result<PathBuf> {
    let target = target_directory()?;
    let built = release::directory(&target).join("release").join(name);
    let own = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("src")
        .join(source);
    let modified = |file: &Path| file.metadata().and_then(|meta| meta.modified()).ok();
    if modified(&built) < modified(&own) {
        let programs = unpack_repaired(&target)?.join("client/src/bin");
        fs::create_dir_all(&programs)?;
        fs::copy(own, programs.join(name).with_extension("rs"))?;
        let selected = ["--release", "--package=folkmoot-client", "--bin", name];
        release::cargo_build(&target, &selected)?;
    }
    Ok(built)
}

pub(crate) fn target_directory() -> Result<PathBuf> {
    let this = std::env::current_exe()?;
    let target = this.ancestors().nth(2).context("no target directory")?;
    Ok(target.to_owned())
}

fn unpack_repaired(target: &Path) -> Result<PathBuf> {
    let sources = release::unpack_sources(target)?;
    let patch = sources.join("repair.patch");
    for commit in VALGRIND_REPAIRS {
        let mut git = Command::new("git");
        git.args(["diff-tree", "--patch", commit, "--"]);
        git.args(["Cargo.toml", "Cargo.lock", "cli", "kernel"]);
        git.current_dir(release::root());
        release::run(git.stdout(fs::File::create(&patch)?))?;
        let mut apply = Command::new("patch");
        apply.args(["--quiet", "--force", "--strip=1", "--input"]);
        release::run(apply.arg(&patch).current_dir(&sources))?;
    }
    Ok(sources)
}
