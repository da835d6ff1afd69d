//! New directories of clusters and servers. They can be mount points, or have a parent that only
//! root can write, so that their files are prepared inside them.

use std::path::Path;
use std::{fs, io};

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

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}
