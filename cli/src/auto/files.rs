//! The files beside the bootstrap file, which the server writes itself.
//!
//! The record is written last. Until it has an id, the other files count for nothing, so a crash at
//! any moment only repeats a step.

use std::path::{Path, PathBuf};
use std::{fs, io};

use folkmoot_admin::files::create_directory;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{LogIndex, ServerId, Term};
use folkmoot_server::{ServerConfig, restored_path, servers_path, write_durably};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;

/// The random name of a server's disk while it belongs to no cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Volume(u64);

/// The content of `BOOTSTRAP.auto`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Record {
    Empty(Empty),
    Settled { id: ServerId, founders: Vec<Volume> },
}

/// A server without a cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Empty {
    pub(super) volume: Volume,
    /// The end of its log in the cluster that was replaced.
    pub(super) rescued: Option<(Term, LogIndex)>,
}

/// A cluster, as one of its servers describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Description {
    /// The bootstrap file.
    pub(super) bootstrap: String,
    /// The disks for which the cluster was created. Only these may vote without having received its
    /// log (rule R61).
    pub(super) founders: Vec<Volume>,
    /// The committed servers, once they have changed.
    pub(super) servers: Option<Servers>,
}

#[derive(Clone, Debug)]
pub(super) struct Files {
    bootstrap: PathBuf,
    data: PathBuf,
}

impl Files {
    pub(super) fn new(config: &ServerConfig) -> Self {
        Self {
            bootstrap: config.bootstrap.clone(),
            data: config.data.clone(),
        }
    }

    pub(super) fn restored(&self) -> PathBuf {
        restored_path(&self.bootstrap)
    }

    /// Returns the file with this server's state in the cluster that was replaced.
    pub(super) fn rescued(&self) -> PathBuf {
        self.bootstrap.with_file_name("rescued.backup")
    }

    fn record_path(&self) -> PathBuf {
        self.bootstrap.with_added_extension("auto")
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Failure> {
        read_json(&self.record_path())
    }

    /// Returns the record, and creates it at the first start.
    pub(super) fn open(&self) -> Result<Record, Failure> {
        if let Some(record) = self.record()? {
            return Ok(record);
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
        self.begin_empty(None)
    }

    /// Records that this server belongs to no cluster.
    pub(super) fn begin_empty(&self, rescued: Option<(Term, LogIndex)>) -> Result<Record, Failure> {
        let volume = Volume(u64::from_le_bytes(random()?));
        self.store(Record::Empty(Empty { volume, rescued }))
    }

    /// Makes this server part of a cluster. A founder's first state must be in place. Any other
    /// server gets the `servers`, whose file keeps it from voting until it has received all data.
    pub(super) fn settle(&self, id: ServerId, cluster: Description) -> Result<Record, Failure> {
        let mark = self
            .bootstrap
            .with_added_extension(format!("begun-by-{id}"));
        remove(&mark)?;
        let path = servers_path(&self.bootstrap);
        match cluster.servers {
            Some(servers) => {
                write(&path, &servers.to_bytes()).and_then(|()| remove(&self.restored()))?
            }
            None => remove(&path)?,
        }
        write(&self.bootstrap, cluster.bootstrap.as_bytes())?;
        let founders = cluster.founders;
        self.store(Record::Settled { id, founders })
    }

    pub(super) fn describe(&self, founders: Vec<Volume>) -> Result<Description, Failure> {
        let bootstrap = fs::read_to_string(&self.bootstrap);
        Ok(Description {
            bootstrap: bootstrap.map_err(|error| Failure::file(&self.bootstrap, &error))?,
            founders,
            servers: read_json(&servers_path(&self.bootstrap))?,
        })
    }

    /// Deletes the copies of states that no server of this cluster will read.
    pub(super) fn clean_up(&self) -> Result<(), Failure> {
        if servers_path(&self.bootstrap).exists() {
            remove(&self.restored())?;
        }
        remove(&self.rescued())
    }

    fn store(&self, record: Record) -> Result<Record, Failure> {
        let bytes = serde_json::to_vec(&record).map_err(Failure::configuration)?;
        write(&self.record_path(), &bytes).map(|()| record)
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

fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    write_durably(path, bytes).map_err(|error| Failure::file(path, &error))
}

fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::file(path, &error)),
        _ => Ok(()),
    }
}
