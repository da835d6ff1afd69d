//! Finds the commit of the sources.

use std::env;
use std::path::Path;
use std::process::Command;

/// The variable with which packagers name the commit of sources without git.
const GIVEN: &str = "FOLKMOOT_COMMIT";
const BYTES_MAX: usize = 64;
/// The repository, from the package in which cargo runs this script. With absolute paths, a copy of
/// a checkout and its target directory would watch the original.
const ROOT: &str = "../..";

fn main() {
    println!("cargo::rerun-if-env-changed={GIVEN}");
    let given = env::var(GIVEN).ok().filter(|given| !given.is_empty());
    let commit = given.or_else(|| checked_out(Path::new(ROOT)));
    if let Some(commit) = &commit {
        // Servers report it as the build metadata of a semantic version.
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        if commit.len() > BYTES_MAX || !commit.chars().all(is_allowed) {
            let advice = format!("use up to {BYTES_MAX} letters, digits, dots and hyphens");
            println!("cargo::error={GIVEN} is {commit:?}: {advice}");
            return;
        }
        println!("cargo::rustc-env=FOLKMOOT_FOUND_COMMIT={commit}");
    }
    let version = env!("CARGO_PKG_VERSION");
    let commit = commit.as_deref().unwrap_or("unknown commit");
    println!("cargo::rustc-env=FOLKMOOT_FOUND_VERSION={version} ({commit})");
}

/// Returns the commit that is checked out. Warns if git does not name it.
fn checked_out(root: &Path) -> Option<String> {
    // Unpacked sources can lie within another repository.
    if !root.join(".git").exists() {
        return None;
    }
    let commit = ask_git(root);
    if commit.is_none() {
        println!(
            "cargo::warning=the version will say `unknown commit`, because git is missing or \
             fails: make `git rev-parse HEAD` work, or set {GIVEN}"
        );
        // This file does not exist, so the next build asks git again.
        println!("cargo::rerun-if-changed=unknown-commit");
    }
    commit
}

/// Returns the commit of `HEAD`, and makes cargo run this script again when it changes.
fn ask_git(root: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.arg("rev-parse").args(arguments).current_dir(root);
        let output = git.output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let file = |name: &str| Some(root.join(git(&["--git-path", name])?));
    let branch = file(&git(&["--symbolic-full-name", "HEAD"])?)?;
    // A packed branch has no file until its next commit.
    let branch = branch.ancestors().find(|path| path.exists())?;
    for path in [&file("HEAD")?, &file("reftable")?, branch] {
        // Cargo would run this script at each build for a missing file.
        if path.exists() {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    git(&["--short=8", "HEAD"])
}
