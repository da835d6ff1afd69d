//! Creates ZooKeeper's data directory. It gets the name that ZooKeeper reads only when it is complete.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::backups::progress;
use crate::failure::Failure;

const VERSION: &str = "version-2";
const PARTIAL: &str = "partial";
/// The bytes between two syncs. One large sync would stall the log of a server on the same disk.
const WRITE_BYTES: usize = 4 * 1024 * 1024;

pub(super) fn check_empty(directory: &Path) -> Result<(), Failure> {
    match fs::read_dir(directory).map(Iterator::count) {
        Ok(0) => Ok(()),
        Ok(1) if directory.join(PARTIAL).is_dir() => Err(Failure::configuration(format!(
            "{} is an unfinished export: unless that is still running, delete it and repeat the command",
            directory.join(PARTIAL).display()
        ))),
        Ok(_) => Err(Failure::configuration(format!(
            "{} is not empty: export to a new directory",
            directory.display()
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Failure::file(directory, &error)),
    }
}

/// Checks that the user can create the directory, and leaves nothing behind.
pub(super) fn check_writable(directory: &Path) -> Result<(), Failure> {
    let existing = directory.ancestors().find(|path| path.exists());
    let probe = existing
        .unwrap_or(Path::new("."))
        .join(format!(".{PARTIAL}-{}", std::process::id()));
    let tried = fs::create_dir(&probe).and_then(|()| fs::remove_dir(&probe));
    tried.map_err(|error| Failure::file(directory, &error))
}

/// Returns the time of the last write to ZooKeeper's files. Their reader reports all errors.
pub(super) fn last_change(directory: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(directory.join(VERSION)).or_else(|_| fs::read_dir(directory));
    entries
        .ok()?
        .filter_map(|entry| entry.ok()?.metadata().ok()?.modified().ok())
        .max()
}

/// Writes all files, or none if it fails or is cancelled. There is no log, because a ZooKeeper with a
/// `dataLogDir` refuses one among its snapshots.
pub(super) async fn write(directory: &Path, zxid: i64, snapshot: &[u8]) -> Result<(), Failure> {
    check_empty(directory)?;
    let epoch = (zxid >> 32).to_string();
    let written = async {
        let partial = Partial::create(directory)?;
        partial.add("acceptedEpoch", epoch.as_bytes()).await?;
        partial.add("currentEpoch", epoch.as_bytes()).await?;
        // An import needs this name after ZooKeeper has rewritten the snapshot.
        partial
            .add(
                &format!("exported.{zxid:x}"),
                b"Written by `folkmoot export`.\n",
            )
            .await?;
        partial.add(&format!("snapshot.{zxid:x}"), snapshot).await?;
        partial.publish(directory)
    };
    written
        .await
        .map_err(|error| Failure::file(directory, &error))
}

/// An unfinished directory, which is removed with this value.
struct Partial(PathBuf);

impl Partial {
    fn create(directory: &Path) -> io::Result<Self> {
        DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(directory)?;
        let path = directory.join(PARTIAL);
        // This fails if another export is writing here.
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    async fn add(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(self.0.join(name))?;
        let progress = progress("wrote");
        for chunk in content.chunks(WRITE_BYTES) {
            file.write_all(chunk)?;
            file.sync_all()?;
            progress(chunk.len());
            // An interrupt takes effect here.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn publish(self, directory: &Path) -> io::Result<()> {
        File::open(&self.0)?.sync_all()?;
        // The user needs no permission to read the parent.
        if let Ok(parent) = File::open(directory.join("..")) {
            parent.sync_all()?;
        }
        fs::rename(&self.0, directory.join(VERSION))?;
        File::open(directory)?.sync_all()
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // The name is gone after a success, and the caller reports a failure.
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_remains_of_a_killed_export_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let _partial = Partial::create(directory.path()).unwrap();
        let message = check_empty(directory.path()).unwrap_err().message;
        assert!(message.contains("unfinished export"), "{message}");
    }

    #[tokio::test]
    async fn an_export_is_private_and_whole_or_absent() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("new");
        assert!(
            write(&directory, 26 << 32, b"cancelled")
                .now_or_never()
                .is_none()
        );
        write(&directory, 26 << 32, b"first").await.unwrap();
        write(&directory, 26 << 32, b"second").await.unwrap_err();
        for (name, content) in [("snapshot.1a00000000", "first"), ("currentEpoch", "26")] {
            let file = directory.join(VERSION).join(name);
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o77, 0);
        }
    }
}
