//! The last release, against which `cargo xtask api` and `cargo xtask upgrade` check this tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::{Result, root, run};

/// The commit of the last release.
pub const RELEASE: &str = "88c3e5c3";
/// The feature level of that release.
pub const RELEASE_LEVEL: u32 = 4;

/// Writes the release's files that match these patterns of git to a directory.
pub fn export(patterns: &[&str], directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let archive = std::path::absolute(directory.join("release.tar"))?;
    let mut git = Command::new("git");
    git.args(["archive", "--output"]).arg(&archive).arg(RELEASE);
    run(git.args(patterns).current_dir(root()))
        .map_err(|error| format!("{error}: in a shallow clone, run `git fetch --unshallow`"))?;
    // With the times of the commit, cargo could reuse a build of other sources of that version.
    let mut tar = Command::new("tar");
    run(tar.arg("-xmf").arg(&archive).current_dir(directory))?;
    Ok(fs::remove_file(archive)?)
}
