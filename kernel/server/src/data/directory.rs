//! The data directory of a server: its files, its lock and its identity.
//!
//! ```text
//! DATA/lock                      locked (flock) by the process that uses the directory
//! DATA/identity.json             format, cluster, server, incarnation, and why it was created
//! DATA/log/                      the write-ahead log
//! DATA/checkpoint/               the checkpoint
//! DATA/reserve                   reserved space, for a checkpoint or a start on a full disk
//! DATA/starts                    the number of starts, by which peers recognise a copy
//! DATA/commit-mark               the entry up to which a restarted server applies its log
//! DATA/reset-keys                the keys with which a restarted server resets old connections
//! DATA/revoked-keys              the keys that this server refuses from other servers
//! DATA/shared-authorities        the authorities that the gateway has shared with the other ports
//! DATA/refused                   the reason why this directory must not be used again
//! BOOTSTRAP.begun-by-SERVER      next to the bootstrap file: this server has started before
//! BOOTSTRAP.servers              next to the bootstrap file: the servers, once they have changed
//! ```
//!
//! The file `begun-by` distinguishes a first start from a start after the data directory was lost.
//! A server that has lost its votes and acknowledgements must not vote as if there had never been
//! any (rule R21). Where the configuration is read-only, only the other servers can tell.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use folkmoot_proto::{ClusterId, Incarnation, ServerId};
use folkmoot_replication::log::{BootId, RecoveredMark};
use folkmoot_storage::{MarkFile, boot_id, create_private_dir};
use rustix::fs::{Access, FlockOperation, access, flock};

use crate::clock;
use crate::data::servers_file::servers_path;
use crate::error::StartError;
use crate::private_file::sync_parent;
use crate::transport::ResetKeys;

pub(crate) const IDENTITY: &str = "identity.json";
const COMMIT_MARK: &str = "commit-mark";
const REFUSED: &str = "refused";
const RESET_KEYS: &str = "reset-keys";
const STARTS: &str = "starts";
/// The server's own entries of the directory. Without its identity, the rest counts as damaged, so
/// an interrupted move leaves nothing that a server would start on.
const ENTRIES: [&str; 10] = [
    IDENTITY,
    "log",
    "checkpoint",
    "compiled",
    "reserve",
    STARTS,
    COMMIT_MARK,
    RESET_KEYS,
    crate::tls::revoked::FILE,
    REFUSED,
];
/// The format of the whole directory. A version of the software that writes something that the
/// version before it cannot read increments it.
const FORMAT: u32 = 1;
/// Permissions of a file that only its owner can read and write.
const PRIVATE: u32 = 0o600;

/// An open data directory. It stays locked until this value is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: File,
    identity: Identity,
}

/// The reason a data directory was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Origin {
    /// The first start of the server.
    Bootstrap,
    /// The original data directory was lost.
    Wiped,
    /// The server was added to an existing cluster.
    Joined,
}

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    #[serde(default = "first_format")]
    format: u32,
    cluster: ClusterId,
    #[serde(alias = "member")]
    server: ServerId,
    incarnation: Incarnation,
    origin: Origin,
    /// Set once the log was created. It must not be missing from then on.
    begun: bool,
    /// The file is still that of the first release.
    #[serde(skip)]
    is_of_first_release: bool,
}

/// The format of directories from before `identity.json` contained it.
fn first_format() -> u32 {
    1
}

impl DataDir {
    /// Opens the data directory of `server`, or creates it.
    pub(crate) fn open(
        path: &Path,
        cluster: ClusterId,
        server: ServerId,
        (bootstrap, was_added): (&Path, bool),
    ) -> Result<Self, StartError> {
        let unusable = |error: io::Error| StartError::unusable(path, error);
        create_private_dir(path).map_err(unusable)?;
        let lock = lock(path)?;
        let identity = match fs::read(path.join(IDENTITY)) {
            Ok(bytes) => parse_identity(path, &bytes, cluster, server)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_identity(path, cluster, server, (bootstrap, was_added))?
            }
            Err(error) => return Err(unusable(error)),
        };
        let mark = mark_path(bootstrap, server);
        if !mark.exists() {
            let text = format!("{}\n", identity.incarnation);
            match write_durably(&mark, text.as_bytes()) {
                Err(error) if is_read_only(&error) => {}
                written => written.map_err(|source| StartError::Mark { path: mark, source })?,
            }
        }
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
            identity,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(crate) fn checkpoint(&self) -> PathBuf {
        self.path.join("checkpoint")
    }

    pub(crate) fn reserve(&self) -> PathBuf {
        self.path.join("reserve")
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.identity.incarnation
    }

    /// Returns whether the log has not been created yet.
    pub(crate) fn is_fresh(&self) -> bool {
        !self.identity.begun
    }

    /// Records that the log was created or opened. This also replaces a file of the first release,
    /// which then refuses the directory instead of failing on a later entry of the log.
    pub(crate) fn log_created(&mut self) -> Result<(), StartError> {
        if self.identity.begun && !self.identity.is_of_first_release {
            return Ok(());
        }
        self.identity.is_of_first_release = false;
        self.identity.begun = true;
        let written = self.identity.write(&self.path);
        written.map_err(|error| StartError::unusable(&self.path, error))
    }

    pub(crate) fn origin(&self) -> Origin {
        self.identity.origin
    }

    /// Counts this start, and returns the count. Returns 0 if it cannot be stored.
    pub(crate) fn count_start(&self) -> u64 {
        let count = || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).mode(PRIVATE);
            let mut file = options.open(self.path.join(STARTS))?;
            let mut before = String::new();
            file.read_to_string(&mut before)?;
            let starts = before.trim().parse().unwrap_or(0_u64) + 1;
            // In place, which works on a full disk.
            file.write_all_at(format!("{starts:020}\n").as_bytes(), 0)?;
            file.sync_all()?;
            File::open(&self.path)?.sync_all().map(|()| starts)
        };
        count().unwrap_or_default()
    }

    /// Returns the commit mark of the last start. Call it before this start is counted.
    pub(crate) fn last_mark(&self, run: u64) -> Option<RecoveredMark> {
        let starts = fs::read_to_string(self.path.join(STARTS)).ok()?;
        let start = starts.trim().parse().ok()?;
        let path = self.path.join(COMMIT_MARK);
        MarkFile::read(&path, self.incarnation(), start, boot(run))
    }

    /// Opens the commit mark for the start that [`Self::count_start`] has returned.
    pub(crate) fn open_mark(&self, start: u64, run: u64) -> Result<MarkFile, StartError> {
        let path = self.path.join(COMMIT_MARK);
        let start = (start != 0).then_some(start);
        MarkFile::open(path, self.incarnation(), start, boot(run))
            .map_err(|error| StartError::unusable(&self.path, format!("{COMMIT_MARK}: {error}")))
    }

    /// Returns the stored keys, or stores the `first` ones. They thus outlast a new certificate.
    pub(crate) fn reset_keys(&self, first: ResetKeys) -> ResetKeys {
        let path = self.path.join(RESET_KEYS);
        if let ([clients, peers], []) = fs::read(&path).unwrap_or_default().as_chunks() {
            return [*clients, *peers];
        }
        // Without the file, old connections may have to wait for their timeouts.
        let _ = write_durably(&path, first.as_flattened());
        first
    }

    /// Lets the next start answer no reads without a leader. A server that has left its cluster would otherwise
    /// serve its last state for ever, also to keys that are revoked later.
    pub(crate) fn remove_commit_mark(&self) {
        let removed = fs::remove_file(self.path.join(COMMIT_MARK));
        match removed.and_then(|()| fs::File::open(&self.path)?.sync_all()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::error!(%error, "cannot remove the commit mark: do not start this server again");
            }
            _ => {}
        }
    }

    /// Records that no server may start on this directory again.
    pub(crate) fn refuse(&self, reason: &str) {
        if let Err(error) = write_durably(&self.path.join(REFUSED), reason.as_bytes()) {
            tracing::error!(%error, "cannot mark the data directory: do not start this server again");
        }
    }
}

/// Returns the host's boot. If it has no id, each run counts as a boot of its own.
fn boot(run: u64) -> BootId {
    boot_id().unwrap_or(BootId(run.into()))
}

/// Returns whether a directory is not meant to be written, as a mounted configuration is not.
pub(crate) fn is_read_only(error: &io::Error) -> bool {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem)
}

/// Checks that a server may start on the directory, and can use all its files. A file that it may
/// not read would otherwise look like damage.
pub(crate) fn check_usable(directory: &Path) -> Result<(), StartError> {
    let own = ENTRIES
        .iter()
        .chain(&["lock"])
        .map(|name| directory.join(name));
    let mut unchecked: Vec<_> = own.collect();
    let check = |path: &Path| match access(path, Access::READ_OK | Access::WRITE_OK) {
        Err(error @ rustix::io::Errno::ACCESS) => Err(StartError::Permission {
            directory: directory.to_owned(),
            path: path.to_owned(),
            user: rustix::process::geteuid().as_raw(),
            source: error.into(),
        }),
        _ => Ok(()),
    };
    check(directory)?;
    while let Some(path) = unchecked.pop() {
        check(&path)?;
        let entries = fs::read_dir(&path).into_iter().flatten().flatten();
        unchecked.extend(entries.map(|entry| entry.path()));
    }
    let path = directory.join(REFUSED);
    match fs::read_to_string(&path) {
        Ok(reason) => Err(StartError::Refused { path, reason }),
        Err(_) => Ok(()),
    }
}

/// Checks that a directory is still that of a running server.
pub(crate) fn check_identity(
    path: &Path,
    cluster: ClusterId,
    server: ServerId,
    incarnation: Incarnation,
) -> Result<(), StartError> {
    let unusable = |reason: String| StartError::unusable(path, format!("{IDENTITY}: {reason}"));
    let bytes = fs::read(path.join(IDENTITY)).map_err(|error| unusable(error.to_string()))?;
    match parse_identity(path, &bytes, cluster, server)?.incarnation == incarnation {
        true => Ok(()),
        false => Err(unusable("it names another data directory".to_owned())),
    }
}

/// Moves the data of a stopped server aside, so that the server begins without any. Returns the
/// directory that has it then.
///
/// # Errors
///
/// Fails if the server still runs, or if the files cannot be moved.
pub fn set_data_aside(path: &Path) -> Result<PathBuf, StartError> {
    let _lock = lock(path)?;
    // Within the directory, which can be a mount point or a link, and keeps its owner.
    let aside = path.join(format!("former-{}", clock::now().wall.0));
    let move_all = || {
        // The reserve holds no data, and its space is needed.
        let _ = fs::remove_file(path.join("reserve"));
        create_private_dir(&aside)?;
        for name in ENTRIES {
            match fs::rename(path.join(name), aside.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => File::open(path)?.sync_all()?,
            }
        }
        File::open(&aside)?.sync_all()
    };
    move_all().map_err(|error| {
        StartError::unusable(
            path,
            format!("cannot move its files to {}: {error}", aside.display()),
        )
    })?;
    Ok(aside)
}

fn lock(directory: &Path) -> Result<File, StartError> {
    let path = directory.join("lock");
    let unusable = |error: io::Error| {
        StartError::unusable(
            directory,
            format!("cannot lock {}: {error}", path.display()),
        )
    };
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(PRIVATE)
        .open(&path)
        .map_err(unusable)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StartError::DataDirInUse {
            path: directory.to_owned(),
        }),
        Err(error) => Err(unusable(error.into())),
    }
}

/// Parses the identity of an existing data directory, and checks that it matches the configuration.
fn parse_identity(
    path: &Path,
    bytes: &[u8],
    cluster: ClusterId,
    server: ServerId,
) -> Result<Identity, StartError> {
    let damaged =
        |error: serde_json::Error| StartError::damaged(path, format!("identity.json: {error}"));
    // A later format can have other fields.
    let fields: serde_json::Value = serde_json::from_slice(bytes).map_err(damaged)?;
    if let Some(found) = fields.get("format").and_then(serde_json::Value::as_u64)
        && found > u64::from(FORMAT)
    {
        return Err(StartError::LaterFormat {
            path: path.to_owned(),
            found,
            supported: FORMAT,
        });
    }
    let identity = Identity {
        is_of_first_release: fields.get("member").is_some(),
        ..serde_json::from_value(fields).map_err(damaged)?
    };
    if identity.cluster != cluster {
        return Err(StartError::OtherCluster {
            path: path.to_owned(),
            found: identity.cluster,
            configured: cluster,
        });
    }
    if identity.server != server {
        return Err(StartError::OtherServer {
            path: path.to_owned(),
            found: identity.server,
            configured: server,
        });
    }
    Ok(identity)
}

/// Returns the incarnation of a data directory, without changing it; none if it has no log yet.
pub(crate) fn used_incarnation(
    path: &Path,
    cluster: ClusterId,
    server: ServerId,
) -> Result<Option<Incarnation>, StartError> {
    match fs::read(path.join(IDENTITY)) {
        Ok(bytes) => {
            let identity = parse_identity(path, &bytes, cluster, server)?;
            Ok(identity.begun.then_some(identity.incarnation))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.join("log").exists() => {
            Ok(None)
        }
        Err(error) => Err(StartError::unusable(path, format!("{IDENTITY}: {error}"))),
    }
}

/// Creates the identity of a new data directory.
fn create_identity(
    path: &Path,
    cluster: ClusterId,
    server: ServerId,
    (bootstrap, was_added): (&Path, bool),
) -> Result<Identity, StartError> {
    for part in ["log", "checkpoint"] {
        if path.join(part).exists() {
            return Err(StartError::damaged(
                path,
                format!("identity.json is missing beside {part}"),
            ));
        }
    }
    let unusable = |error: io::Error| StartError::unusable(path, error);
    // The file with the servers exists only once the cluster has changed.
    let has_started = mark_path(bootstrap, server).exists() || servers_path(bootstrap).exists();
    let origin = match has_started && !was_added {
        true => Origin::Wiped,
        false if was_added => Origin::Joined,
        false => Origin::Bootstrap,
    };
    let identity = Identity {
        format: FORMAT,
        cluster,
        server,
        incarnation: Incarnation(random().map_err(unusable)?),
        origin,
        begun: false,
        is_of_first_release: false,
    };
    identity.write(path).map_err(unusable)?;
    Ok(identity)
}

impl Identity {
    fn write(&self, directory: &Path) -> io::Result<()> {
        let bytes = serde_json::to_vec_pretty(self)?;
        write_durably(&directory.join(IDENTITY), &bytes)
    }
}

fn mark_path(bootstrap: &Path, server: ServerId) -> PathBuf {
    let mut name = bootstrap.as_os_str().to_owned();
    name.push(format!(".begun-by-{server}"));
    name.into()
}

/// Writes a file atomically and durably: after a crash it is complete, or unchanged.
///
/// # Errors
///
/// The file or its directory cannot be written.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".draft");
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(PRIVATE)
        .open(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    sync_parent(path)
}

/// Returns 64 random bits from the operating system.
pub(crate) fn random() -> io::Result<u64> {
    let mut bytes = [0; 8];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const CLUSTER: ClusterId = ClusterId([1; 16]);

    struct Machine(tempfile::TempDir);

    impl Machine {
        fn new() -> Self {
            let directory = tempfile::tempdir().expect("a temporary directory");
            fs::write(directory.path().join("bootstrap.json"), b"{}").expect("writable");
            Self(directory)
        }

        fn data(&self) -> PathBuf {
            self.0.path().join("data")
        }

        fn open(&self, cluster: ClusterId, server: u64) -> Result<DataDir, StartError> {
            let bootstrap = self.0.path().join("bootstrap.json");
            DataDir::open(&self.data(), cluster, ServerId(server), (&bootstrap, false))
        }
    }

    #[test]
    fn a_data_directory_keeps_its_incarnation() {
        let machine = Machine::new();
        let first = machine.open(CLUSTER, 1).expect("created");
        assert_eq!(first.origin(), Origin::Bootstrap);
        let incarnation = first.incarnation();
        drop(first);
        let again = machine.open(CLUSTER, 1).expect("opened");
        assert_eq!(again.incarnation(), incarnation);
        assert_eq!(again.origin(), Origin::Bootstrap);
    }

    /// Rule R21: a start after the data directory was lost is not a first start.
    #[test]
    fn r21_a_wiped_data_directory_is_distinguished_from_a_new_one() {
        let machine = Machine::new();
        let first = machine.open(CLUSTER, 1).expect("created").incarnation();
        fs::remove_dir_all(machine.data()).expect("removable");
        let wiped = machine.open(CLUSTER, 1).expect("created again");
        assert_eq!(wiped.origin(), Origin::Wiped);
        assert_ne!(wiped.incarnation(), first);
        drop(wiped);
        assert_eq!(
            machine.open(CLUSTER, 1).expect("opened").origin(),
            Origin::Wiped
        );
    }

    /// The files contain session secrets and everything that clients have written.
    #[test]
    fn only_the_owner_can_access_the_files() {
        let machine = Machine::new();
        drop(machine.open(CLUSTER, 1).expect("created"));
        let mode = |path: PathBuf| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!(mode(machine.data()), 0o700);
        for file in ["lock", IDENTITY] {
            assert_eq!(mode(machine.data().join(file)), 0o600, "{file}");
        }
    }

    #[test]
    fn a_data_directory_in_use_is_refused() {
        let machine = Machine::new();
        let _first = machine.open(CLUSTER, 1).expect("created");
        assert!(matches!(
            machine.open(CLUSTER, 1),
            Err(StartError::DataDirInUse { .. })
        ));
    }

    #[test]
    fn the_data_directory_of_another_cluster_or_server_is_refused() {
        let machine = Machine::new();
        drop(machine.open(CLUSTER, 1).expect("created"));
        assert!(matches!(
            machine.open(ClusterId([2; 16]), 1),
            Err(StartError::OtherCluster { .. })
        ));
        assert!(matches!(
            machine.open(CLUSTER, 2),
            Err(StartError::OtherServer { .. })
        ));
    }

    #[test]
    fn older_formats_are_opened_and_later_ones_refused() {
        let machine = Machine::new();
        let first = machine.open(CLUSTER, 1).expect("created").incarnation();
        let file = machine.data().join(IDENTITY);
        let text = fs::read_to_string(&file).expect("readable");
        let without = text.replace("\"format\": 1,", "");
        assert_ne!(without, text);
        fs::write(&file, without).expect("writable");
        let older = machine.open(CLUSTER, 1).expect("the first format");
        assert_eq!(older.incarnation(), first);
        drop(older);

        let later = text.replace("\"format\": 1,", "\"format\": 2, \"colour\": \"red\",");
        fs::write(&file, &later).expect("writable");
        let error = machine.open(CLUSTER, 1).expect_err("a later format");
        assert!(
            matches!(error, StartError::LaterFormat { found: 2, .. }),
            "{error}"
        );
        assert_eq!(fs::read_to_string(&file).expect("readable"), later);
    }

    #[test]
    fn the_identity_of_the_first_release_is_replaced_once_the_log_is_open() {
        let machine = Machine::new();
        let mut created = machine.open(CLUSTER, 1).expect("created");
        created.log_created().expect("writable");
        drop(created);
        let file = machine.data().join(IDENTITY);
        let present = fs::read_to_string(&file).expect("readable");
        let former = present.replace("\"format\": 1,", "");
        let former = former.replace("\"server\"", "\"member\"");
        fs::write(&file, &former).expect("writable");

        let mut directory = machine.open(CLUSTER, 1).expect("opened");
        assert_eq!(fs::read_to_string(&file).expect("readable"), former);
        directory.log_created().expect("writable");
        assert_eq!(fs::read_to_string(&file).expect("readable"), present);
    }

    #[test]
    fn data_without_an_identity_is_refused_and_kept() {
        let machine = Machine::new();
        fs::create_dir_all(machine.data().join("log")).expect("created");
        assert!(matches!(
            machine.open(CLUSTER, 1),
            Err(StartError::Damaged { .. })
        ));
        assert!(!machine.data().join("identity.json").exists());
    }
}
