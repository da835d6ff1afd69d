//! The files in which Linux reports on the process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Dir;

/// Files of `/proc` and `/sys`, which stay open. A read from the beginning returns present values.
#[derive(Default)]
pub(super) struct SystemFiles {
    open: BTreeMap<PathBuf, File>,
    descriptors: Option<Dir>,
}

impl SystemFiles {
    pub(super) fn read(&mut self, path: impl AsRef<Path>) -> Option<String> {
        let path = path.as_ref();
        // The files of a cgroup come and go with its controller.
        if !self.open.contains_key(path) && path.exists() {
            self.open.insert(path.to_owned(), File::open(path).ok()?);
        }
        let text = read_whole(self.open.get(path)?);
        if text.is_none() {
            self.open.remove(path);
        }
        text
    }

    /// Returns the number of files that the process has open.
    pub(super) fn count_descriptors(&mut self) -> io::Result<u64> {
        let mut directory = match self.descriptors.take() {
            Some(directory) => directory,
            None => Dir::new(File::open("/proc/self/fd")?)?,
        };
        directory.rewind();
        let entries = directory.by_ref().count() as u64;
        self.descriptors = Some(directory);
        // Two entries are `.` and `..`.
        Ok(entries.saturating_sub(2))
    }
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
        let (path, mut files) = (directory.path().join("file"), SystemFiles::default());
        assert_eq!(files.read(&path), None);
        for text in ["long".repeat(2000), "short".to_owned()] {
            std::fs::write(&path, &text).unwrap();
            assert_eq!(files.read(&path), Some(text));
            assert!(files.count_descriptors().unwrap() >= 2);
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(files.read(&path).as_deref(), Some("short"));
    }
}
