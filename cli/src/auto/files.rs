//! The files beside the bootstrap file, which the server writes itself.
//!
//! The record is written last. Until it has an id, the other files count for nothing, so a crash at
//! any moment only repeats a step.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use folkmoot_admin::files::create_directory;
use folkmoot_auto::{Description, Empty, Own, Record, Volume, Write};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::Servers;
use folkmoot_server::config::Moved;
use folkmoot_server::{ServerConfig, restored_path, servers_path, set_data_aside, write_durably};

use crate::failure::{Failure, not_started};

#[derive(Clone, Debug)]
pub(super) struct Files {
    bootstrap: PathBuf,
    data: PathBuf,
    address: String,
    moved: Moved,
}

impl Files {
    pub(super) fn new(config: &ServerConfig) -> Self {
        Self {
            bootstrap: config.bootstrap.clone(),
            data: config.data.clone(),
            address: config.peer.advertise.clone(),
            moved: config.moved.clone(),
        }
    }

    pub(super) fn restored(&self) -> PathBuf {
        restored_path(&self.bootstrap)
    }

    /// Returns the file with the first state of a cluster that this server is about to create.
    pub(super) fn staged(&self) -> PathBuf {
        self.bootstrap.with_file_name("staged.backup")
    }

    /// Returns the file with this server's state in the cluster that was replaced.
    pub(super) fn rescued(&self) -> PathBuf {
        self.bootstrap.with_file_name("rescued.backup")
    }

    /// Returns the file with the id of a cluster that still lacks its standard plugins.
    pub(super) fn lacks_plugins(&self) -> PathBuf {
        self.bootstrap.with_added_extension("lacks-plugins")
    }

    fn record_path(&self) -> PathBuf {
        self.bootstrap.with_added_extension("auto")
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Failure> {
        read_json(&self.record_path())
    }

    /// Creates the record at the first start.
    pub(super) fn open(&self) -> Result<(), Failure> {
        if self.record()?.is_some() {
            return Ok(());
        }
        let used = [self.bootstrap.clone(), self.data.join("identity.json")];
        if let Some(file) = used.iter().find(|file| file.exists()) {
            return Err(Failure::configuration(format!(
                "{} belongs to a server without [auto], and was not changed: give this server its \
                 `id` instead, or empty directories",
                file.display()
            )));
        }
        create_directory(self.bootstrap.parent().unwrap_or(Path::new("")))?;
        self.change(Write::Record(Record::Empty(Empty {
            volume: Volume(u64::from_le_bytes(random()?)),
            rescued: None,
            former: None,
            founded: None,
        })))
    }

    /// Returns what the files say about this server.
    pub(super) fn own(&self) -> Result<Own, Failure> {
        let deleted = || Failure::configuration("its files were deleted: restart it");
        let record = self.record()?.ok_or_else(deleted)?;
        let description = match &record {
            Record::Empty(_) => None,
            Record::Settled {
                founders, lineage, ..
            } => {
                let bootstrap = fs::read_to_string(&self.bootstrap);
                Some(Description {
                    bootstrap: bootstrap.map_err(|error| Failure::file(&self.bootstrap, &error))?,
                    founders: founders.clone(),
                    // The log has the servers too, and the kernel writes a damaged file again.
                    servers: read_json(&servers_path(&self.bootstrap)).or_else(|error| {
                        let has_log = self.data.join("identity.json").exists();
                        if has_log {
                            Ok(Some(Servers::default()))
                        } else {
                            Err(error)
                        }
                    })?,
                    lineage: lineage.clone(),
                })
            }
        };
        Ok(Own {
            address: self.address.clone(),
            record,
            description: description.map(|stored| self.after_moves(stored)),
            spare: Volume(u64::from_le_bytes(random()?)),
            replaced: BTreeSet::new(),
            traces: None,
            claims: false,
        })
    }

    /// Applies `[moved]`, with which the operator states that the volumes are no copies.
    fn after_moves(&self, mut description: Description) -> Description {
        if !self.moved.is_empty()
            && let Ok(file) = Bootstrap::from_bytes(description.bootstrap.as_bytes())
        {
            let first = || Servers::from_bootstrap(&file);
            for server in &mut description.servers.get_or_insert_with(first).servers {
                server.peer_address = self.moved.address(server);
            }
        }
        description
    }

    /// Makes a change.
    ///
    /// # Panics
    ///
    /// For a first state, which its caller has to get.
    pub(super) fn change(&self, change: Write) -> Result<(), Failure> {
        match change {
            Write::Record(record) => {
                let bytes = serde_json::to_vec(&record).map_err(Failure::configuration)?;
                write(&self.record_path(), &bytes)
            }
            Write::SetDataAside => self.set_data_aside(),
            Write::TakeFirstState => {
                let staged = self.staged();
                in_directory(&staged, fs::rename(&staged, self.restored()))
            }
            Write::StageFirstState | Write::FetchFirstState(..) => {
                panic!("the caller gets the first state")
            }
            Write::RemoveFirstState => remove(&self.restored()),
            Write::RemoveMark(id) => remove(
                &self
                    .bootstrap
                    .with_added_extension(format!("begun-by-{id}")),
            ),
            Write::Servers(Some(servers)) => {
                write(&servers_path(&self.bootstrap), &servers.to_bytes())
            }
            Write::Servers(None) => remove(&servers_path(&self.bootstrap)),
            Write::Bootstrap(text) => write(&self.bootstrap, text.as_bytes()),
            Write::RemoveCopy => remove(&self.rescued()),
        }
    }

    fn set_data_aside(&self) -> Result<(), Failure> {
        // A crash can have left any of them.
        let parts = ["identity.json", "log", "checkpoint", "refused"];
        if parts.iter().any(|part| self.data.join(part).exists()) {
            let aside = set_data_aside(&self.data).map_err(not_started)?;
            tracing::warn!(
                "the data of this server's former cluster is now in {}",
                aside.display()
            );
        }
        Ok(())
    }

    /// Deletes the copies of states that no server of this cluster will read.
    pub(super) fn clean_up(&self) -> Result<(), Failure> {
        if servers_path(&self.bootstrap).exists() {
            remove(&self.restored())?;
        }
        remove(&self.staged())?;
        remove(&self.rescued())
    }
}

pub(super) fn random<const BYTES: usize>() -> Result<[u8; BYTES], Failure> {
    let (source, mut bytes) = (Path::new("/dev/urandom"), [0; BYTES]);
    let read =
        fs::File::open(source).and_then(|mut file| io::Read::read_exact(&mut file, &mut bytes));
    read.map_err(|error| Failure::file(source, &error))?;
    Ok(bytes)
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, Failure> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read
            .and_then(|bytes| Ok(Some(serde_json::from_slice(&bytes)?)))
            .map_err(|error| Failure::file(path, &error)),
    }
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    write_durably(path, bytes).map_err(|error| Failure::file(path, &error))
}

/// Removes a file for good: one that returned after a crash would belong to another cluster.
pub(super) fn remove(path: &Path) -> Result<(), Failure> {
    in_directory(path, fs::remove_file(path))
}

/// Makes the removal or renaming of a file durable. A missing file has gone before.
fn in_directory(path: &Path, change: io::Result<()>) -> Result<(), Failure> {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let sync = |()| fs::File::open(directory.unwrap_or(Path::new(".")))?.sync_all();
    match change.and_then(sync) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::file(path, &error)),
        _ => Ok(()),
    }
}
