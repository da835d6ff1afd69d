//! The files in which Linux reports on the process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::Dir;

use crate::lock::lock;

/// Returns the present content of a file in `/proc` or `/sys`. The file stays open for all threads, so
/// that a lack of descriptors hides no limit from them.
pub(super) fn read(path: impl AsRef<Path>) -> Option<String> {
    static OPEN: Mutex<BTreeMap<PathBuf, File>> = Mutex::new(BTreeMap::new());
    let (path, mut open) = (path.as_ref(), lock(&OPEN));
    // The files of a cgroup come and go with its controller.
    if !open.contains_key(path) && path.exists() {
        open.insert(path.to_owned(), File::open(path).ok()?);
    }
    let text = read_whole(open.get(path)?);
    if text.is_none() {
        open.remove(path);
    }
    text
}

/// Returns the number of files that the process has open.
pub(super) fn count_descriptors() -> io::Result<u64> {
    static OPEN: Mutex<Option<Dir>> = Mutex::new(None);
    let mut open = lock(&OPEN);
    let mut directory = match open.take() {
        Some(directory) => directory,
        None => Dir::new(File::open("/proc/self/fd")?)?,
    };
    directory.rewind();
    let entries = directory.by_ref().count() as u64;
    *open = Some(directory);
    // Two entries are `.` and `..`.
    Ok(entries.saturating_sub(2))
}

/// Reads a file in one call. These files return all that fits.
fn read_whole(file: &File) -> Option<String> {
    let mut text = vec![0; 4096];
    loop {
        let bytes = file.read_at(&mut text, 0).ok()?;
        if bytes < text.len() {
            text.truncate(bytes);
            return String::from_utf8(text).ok();
        }
        text.resize(2 * bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_stays_open_and_returns_its_present_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert_eq!(read(&path), None);
        for text in ["long".repeat(2000), "short".to_owned()] {
            std::fs::write(&path, &text).unwrap();
            assert_eq!(read(&path), Some(text));
            assert!(count_descriptors().unwrap() >= 2);
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(read(&path).as_deref(), Some("short"));
    }
}
