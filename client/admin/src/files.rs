//! New files and directories of clusters and servers. A directory can be a mount point, or have a
//! parent that only root can write, so that its files are prepared inside it.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::{fs, io};

use crate::Failure;

/// The mode of files that everyone can read.
pub(crate) const PUBLIC: u32 = 0o644;
/// The mode of private keys.
pub(crate) const PRIVATE: u32 = 0o600;

/// Writes a file that does not exist yet, and syncs it.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<(), Failure> {
    let write = || {
        let mut options = fs::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(content.as_ref())?;
        file.sync_all()
    };
    write().map_err(|error| Failure::file(path, &error))
}

/// Replaces a file atomically, so that a concurrent command never reads half of it.
pub fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let partial = path.with_extension(format!("partial-{}", std::process::id()));
    fs::write(&partial, text)
        .and_then(|()| fs::rename(&partial, path))
        .map_err(|error| Failure::file(path, &error))
}

pub fn create_directory(path: &Path) -> Result<(), Failure> {
    fs::create_dir_all(path).map_err(|error| Failure::file(path, &error))
}

/// Returns the number of entries; 0 if the directory is missing, or is the root of a new file system.
pub(crate) fn entries(directory: &Path) -> io::Result<usize> {
    let is_content = |entry: &io::Result<fs::DirEntry>| !matches!(entry, Ok(entry) if entry.file_name() == "lost+found");
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        entries => Ok(entries?.filter(is_content).count()),
    }
}

/// Moves all files to `directory`. The configuration comes last, so that no server starts without
/// the others.
pub(crate) fn move_files(partial: &Path, directory: &Path) -> io::Result<()> {
    let names = fs::read_dir(partial)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(|name| name == "server.toml");
    for name in names {
        fs::rename(partial.join(&name), directory.join(&name))?;
    }
    fs::remove_dir(partial)?;
    sync(directory)
}

/// Deletes the prepared files, and the directory around them if it `is_new`.
pub(crate) fn discard(partial: &Path, is_new: bool) {
    let _ = fs::remove_dir_all(partial);
    if is_new && let Some(directory) = partial.parent() {
        let _ = fs::remove_dir(directory);
    }
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}
