//! The file of the commit mark (rule R77).

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use folkmoot_proto::Incarnation;
use folkmoot_replication::log::{BootId, CommitMark, MarkOwner, RecoveredMark};

use crate::disk::{PRIVATE, sync_directory};
use crate::files::patiently;

/// Writes the marks of one run. If the file cannot be written, the run continues without it, and
/// the next one waits for a leader.
#[derive(Debug)]
pub struct MarkFile {
    path: PathBuf,
    boot: BootId,
    open: Option<(File, MarkOwner)>,
    last: Option<CommitMark>,
}

impl MarkFile {
    /// Returns the mark that the start with this number has left, if it is intact.
    #[must_use]
    pub fn read(
        path: &Path,
        incarnation: Incarnation,
        start: u64,
        boot: BootId,
    ) -> Option<RecoveredMark> {
        let owner = owner(&fs::metadata(path).ok()?, incarnation, start);
        RecoveredMark::decode(&fs::read(path).ok()?, owner, boot)
    }

    /// Opens the file for the start with this number. Pass none if the start could not be counted:
    /// the next one would take the present mark for that of this run, so it is removed.
    ///
    /// # Errors
    ///
    /// Fails if the file can be neither used nor removed.
    pub fn open(
        path: PathBuf,
        incarnation: Incarnation,
        start: Option<u64>,
        boot: BootId,
    ) -> io::Result<Self> {
        let open = || {
            let start = start.ok_or_else(|| io::Error::other("the start was not counted"))?;
            // Each run has a new file. A copy of an earlier run that is restored into it then does not count.
            let _ = fs::remove_file(&path);
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(PRIVATE);
            let file = patiently(|| options.open(&path))?;
            let owner = owner(&file.metadata()?, incarnation, start);
            Ok((file, owner))
        };
        let opened = open();
        let mut marks = Self {
            path,
            boot,
            open: None,
            last: None,
        };
        match opened {
            Ok(opened) => marks.open = Some(opened),
            Err(error) => marks.remove(&error)?,
        }
        Ok(marks)
    }

    /// Replaces the mark, with one system call unless `sync` is set.
    ///
    /// # Errors
    ///
    /// Fails if the former mark can be neither replaced nor removed. No further entry may be
    /// applied then.
    pub fn write(&mut self, mark: CommitMark, sync: bool) -> io::Result<()> {
        let Some((file, owner)) = &self.open else {
            return Ok(());
        };
        self.last = Some(mark);
        let written = file.write_all_at(&mark.encode(*owner, self.boot), 0);
        let written = written.and_then(|()| if sync { file.sync_data() } else { Ok(()) });
        written.or_else(|error| self.remove(&error))
    }

    /// Seals the last mark, because this run applies no further entry.
    ///
    /// # Errors
    ///
    /// As for [`MarkFile::write`].
    pub fn close(mut self) -> io::Result<()> {
        let is_sealed = true;
        let sealed = self.last.map(|mark| CommitMark { is_sealed, ..mark });
        sealed.map_or(Ok(()), |mark| self.write(mark, true))
    }

    fn remove(&mut self, cause: &io::Error) -> io::Result<()> {
        tracing::warn!(
            error = %cause,
            file = %self.path.display(),
            "cannot write the commit mark: after its next start, this server answers no reads until it has found a leader"
        );
        self.open = None;
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.path.parent().map_or(Ok(()), sync_directory)),
        }
    }
}

/// Returns the id of the host's present boot, if the system has one.
#[must_use]
pub fn boot_id() -> Option<BootId> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let digits = text.trim().replace('-', "");
    u128::from_str_radix(&digits, 16).ok().map(BootId)
}

/// A copy can get the inode number of a deleted original, but it has a later time of birth.
fn owner(metadata: &fs::Metadata, incarnation: Incarnation, start: u64) -> MarkOwner {
    let born = metadata.created().ok();
    let born = born.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    MarkOwner {
        incarnation,
        start,
        file: (born.unwrap_or_default().as_nanos() << 64) | u128::from(metadata.ino()),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::{LogIndex, Term};
    use folkmoot_replication::log::EntryPlace;

    use super::*;

    const OWN: Incarnation = Incarnation(1);
    const MARK: CommitMark = CommitMark {
        place: EntryPlace {
            term: Term(2),
            index: LogIndex(3),
        },
        is_sealed: false,
    };

    fn written(path: &Path) -> MarkFile {
        let mut file = MarkFile::open(path.to_owned(), OWN, Some(1), BootId(1)).expect("a file");
        file.write(MARK, false).expect("a disk that works");
        file
    }

    fn is_exact(path: &Path, boot: u128) -> Option<bool> {
        MarkFile::read(path, OWN, 1, BootId(boot)).map(|mark| mark.is_exact)
    }

    #[test]
    fn r77_a_stop_seals_the_mark_and_a_copy_has_none() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("mark");
        fs::write(&path, [7; 100]).expect("a disk that works");
        let file = written(&path);
        assert_eq!(is_exact(&path, 1), Some(true));
        assert_eq!(is_exact(&path, 2), Some(false));
        file.close().expect("a disk that works");
        assert_eq!(is_exact(&path, 2), Some(true));

        let copy = directory.path().join("copy");
        fs::copy(&path, &copy).expect("a disk that works");
        assert_eq!(is_exact(&copy, 1), None);

        // The link keeps the inode number from being used again within one tick of the file system's clock.
        fs::hard_link(&path, directory.path().join("link")).expect("a disk that works");
        drop(written(&path));
        fs::copy(&copy, &path).expect("a disk that works");
        assert_eq!(is_exact(&path, 1), None);
    }

    #[test]
    fn r77_a_mark_that_cannot_be_replaced_is_removed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("mark");
        let mut file = written(&path);
        file.open.as_mut().expect("open").0 = File::open(&path).expect("a file");
        file.write(MARK, false).expect("the run continues");
        assert!(!path.exists());

        drop(written(&path));
        MarkFile::open(path.clone(), OWN, None, BootId(1)).expect("the run continues");
        assert!(!path.exists());
    }
}
