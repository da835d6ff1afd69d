//! Finds a ZooKeeper on this machine that runs on certain files. An idle one does not change them, and
//! ZooKeeper locks none of them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use procfs::process::{FDPermissions, FDTarget, Process, all_processes};

use super::config::Config;
use super::reader::inner;

/// The main classes of a server. Their first argument is its configuration.
const SERVERS: [&str; 2] = [
    "org.apache.zookeeper.server.quorum.QuorumPeerMain",
    "org.apache.zookeeper.server.ZooKeeperServerMain",
];

/// The device and the inode of a file, which are the same inside and outside a container.
type FileId = (u64, u64);

/// Returns the ids of the processes that run a server on one of these directories.
pub(super) fn running_on(directories: &[PathBuf]) -> Vec<i32> {
    let ids = Vec::from_iter(directories.iter().filter_map(|path| id(&inner(path))));
    let files = directories
        .iter()
        .flat_map(|path| fs::read_dir(inner(path)));
    let files = files.flatten().flatten().map(|file| file.path());
    let logs = Vec::from_iter(
        files
            .filter(|path| is_log(path))
            .filter_map(|path| id(&path)),
    );
    let runs = |process: &Process| {
        configured_directory(process).is_some_and(|own| ids.contains(&own))
            || writes_to(process, &logs)
    };
    let all = all_processes().into_iter().flatten().flatten();
    all.filter(runs).map(|process| process.pid()).collect()
}

fn id(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

fn is_log(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| stem == "log")
}

/// Returns the `dataDir` of a server. Unlike its open files, its command line is visible to other users.
fn configured_directory(process: &Process) -> Option<FileId> {
    let line = process.cmdline().ok()?;
    let class = line
        .iter()
        .position(|word| SERVERS.contains(&word.as_str()))?;
    let file = process.cwd().unwrap_or_default().join(line.get(class + 1)?);
    // In a container, the same paths name other files.
    let root = PathBuf::from(format!("/proc/{}/root", process.pid()));
    if id(&root).is_some_and(|root| Some(root) != id(Path::new("/"))) {
        return None;
    }
    let (data, _) = Config::read(&file).ok()?.directories().ok()??;
    id(&inner(&data))
}

/// Returns whether a process has one of the logs open for writing, as a server does from its first
/// transaction on. This also finds one that is embedded in another program.
fn writes_to(process: &Process, logs: &[FileId]) -> bool {
    let mut descriptors = process.fd().into_iter().flatten().flatten();
    descriptors.any(|open| {
        let link = PathBuf::from(format!("/proc/{}/fd/{}", process.pid(), open.fd));
        open.mode().contains(FDPermissions::WRITE)
            && matches!(&open.target, FDTarget::Path(path) if is_log(path))
            && id(&link).is_some_and(|file| logs.contains(&file))
    })
}
