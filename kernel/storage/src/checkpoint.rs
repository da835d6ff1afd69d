//! The checkpoint store, on fjall.
//!
//! ```text
//! CHECKPOINT/current                 the name of the current state, and a newline
//! CHECKPOINT/prepared                the same for a snapshot that may replace it, followed by its
//!                                    encoded `StateMeta`
//! CHECKPOINT/state-0000000000000001  a fjall database with one keyspace, "state". Key 0 has a
//!                                    version byte and an encoded `StateMeta`; the records have
//!                                    their own keys with a 1 in front
//! ```
//!
//! A delta is one batch, so that a state and its log position change together (rule R26). A full
//! state is written to a database of its own and read back once; only then does `prepared` name it.
//! One rename makes it the current state (rule R25).

mod database;
mod full;
mod pointer;
mod tables;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore, FullWriter, Records};

use self::database::StateDatabase;
use self::full::IngestingWriter;
use self::pointer::Pointer;
use crate::disk::create_private_dir;
use crate::files::patiently;
use crate::inventory::Inventory;

/// The position of a state, and its records in the order of their keys.
pub type StoredState = (
    StateMeta,
    Box<dyn Iterator<Item = Result<RecordChange, CheckpointError>> + Send>,
);

pub struct FjallStore {
    directory: PathBuf,
    current: Option<Current>,
    inventory: Inventory,
}

/// The current state.
struct Current {
    name: String,
    meta: StateMeta,
    /// None after an error. The next delta opens it again.
    database: Option<StateDatabase>,
}

impl std::fmt::Debug for FjallStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let current = self
            .current
            .as_ref()
            .map(|current| (&current.name, current.meta.index));
        f.debug_struct("FjallStore")
            .field("directory", &self.directory)
            .field("current", &current)
            .finish()
    }
}

impl FjallStore {
    /// Opens the store in `directory`, or creates it. Removes the files of unfinished operations.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be used, or if its checkpoint is damaged.
    pub fn open(directory: &Path) -> Result<Self, CheckpointError> {
        create_private_dir(directory).map_err(|error| io_error(&error))?;
        let mut store = Self {
            directory: directory.to_owned(),
            current: None,
            inventory: Inventory::open(directory).map_err(|error| io_error(&error))?,
        };
        if let Some(pointer) = Pointer::read(directory, Pointer::CURRENT)? {
            store.set_current(Current::open(directory, pointer.state)?);
        }
        store.remove_unnamed()?;
        Ok(store)
    }

    /// Returns the files of the current state, updated while the store is open.
    #[must_use]
    pub fn inventory(&self) -> Inventory {
        self.inventory.clone()
    }

    /// Does the same as [`CheckpointStore::load`], for another thread.
    ///
    /// # Errors
    ///
    /// Fails if an earlier error has closed the database.
    pub fn read(&self) -> Result<Option<StoredState>, CheckpointError> {
        let Some(current) = &self.current else {
            return Ok(None);
        };
        let database = current.database.as_ref().ok_or(CheckpointError::Closed)?;
        Ok(Some((current.meta.clone(), Box::new(database.records()))))
    }

    fn set_current(&mut self, new: Current) {
        if let Some(former) = &self.current {
            self.inventory.remove(&self.directory.join(&former.name));
        }
        self.inventory.add(self.directory.join(Pointer::CURRENT));
        self.inventory.add(self.directory.join(&new.name));
        self.current = Some(new);
        self.list_tables();
    }

    fn list_tables(&self) {
        if let Some(database) = self.current.as_ref().and_then(|it| it.database.as_ref()) {
            self.inventory.set_tree(&database.tree);
        }
    }

    fn remove_unnamed(&self) -> Result<(), CheckpointError> {
        let prepared =
            Pointer::read(&self.directory, Pointer::PREPARED)?.map(|pointer| pointer.state);
        let current = self.current.as_ref().map(|current| &current.name);
        for name in state_names(&self.directory)? {
            if Some(&name) != current && Some(&name) != prepared.as_ref() {
                remove_state(&self.directory, &name)?;
            }
        }
        Ok(())
    }

    fn next_name(&self) -> Result<String, CheckpointError> {
        let numbers = state_names(&self.directory)?
            .into_iter()
            .filter_map(|name| number(&name));
        let number = numbers.max().unwrap_or(0) + 1;
        Ok(format!("{STATE_PREFIX}{number:016x}"))
    }

    /// Writes the first state.
    fn begin_current(
        &mut self,
        meta: StateMeta,
        changes: &[RecordChange],
    ) -> Result<(), CheckpointError> {
        let name = self.next_name()?;
        let database = StateDatabase::open(&self.directory.join(&name));
        let written = database.and_then(|database| {
            database.write(&meta, changes)?;
            Ok(database)
        });
        let database = match written {
            Ok(database) => database,
            Err(error) => {
                // An incomplete state would only waste space. The next start removes the rest.
                let _ = remove_state(&self.directory, &name);
                return Err(error);
            }
        };
        Pointer {
            state: name.clone(),
            meta: None,
        }
        .write(&self.directory, Pointer::CURRENT)?;
        self.set_current(Current {
            name,
            meta,
            database: Some(database),
        });
        Ok(())
    }
}

impl Current {
    fn open(directory: &Path, name: String) -> Result<Self, CheckpointError> {
        let path = directory.join(&name);
        if !path.is_dir() {
            return Err(CheckpointError::Damaged {
                reason: format!("its database {name} is missing"),
            });
        }
        let database = StateDatabase::open(&path)?;
        let Some(meta) = database.meta()? else {
            return Err(CheckpointError::Damaged {
                reason: format!("its database {name} has no log position"),
            });
        };
        Ok(Self {
            name,
            meta,
            database: Some(database),
        })
    }

    /// Writes to the open database, or opens it again after an error. Its journals contain
    /// everything that was durable, as after a restart of the process.
    fn write(
        &mut self,
        directory: &Path,
        meta: &StateMeta,
        changes: &[RecordChange],
    ) -> Result<(), CheckpointError> {
        if let Some(database) = self.database.take() {
            match database.write(meta, changes) {
                Ok(()) => {
                    self.database = Some(database);
                    return Ok(());
                }
                Err(CheckpointError::Closed) => {
                    tracing::warn!("opening the checkpoint again after an error");
                }
                Err(error) => return Err(error),
            }
        }
        let database = StateDatabase::open(&directory.join(&self.name))?;
        database.write(meta, changes)?;
        self.database = Some(database);
        Ok(())
    }
}

impl CheckpointStore for FjallStore {
    fn current(&self) -> Option<&StateMeta> {
        self.current.as_ref().map(|current| &current.meta)
    }

    fn prepared(&self) -> Result<Option<StateMeta>, CheckpointError> {
        let pointer = Pointer::read(&self.directory, Pointer::PREPARED)?;
        let current = self.current.as_ref().map(|current| &current.name);
        // A crash between the two steps of an installation leaves the name in both files.
        let pointer = pointer.filter(|pointer| Some(&pointer.state) != current);
        Ok(pointer.and_then(|pointer| pointer.meta))
    }

    fn load(&self) -> Result<Option<(StateMeta, Records<'_>)>, CheckpointError> {
        Ok(self.read()?.map(|(meta, records)| (meta, records as _)))
    }

    fn write_delta(
        &mut self,
        meta: StateMeta,
        changes: &[RecordChange],
    ) -> Result<(), CheckpointError> {
        let Some(current) = &mut self.current else {
            return self.begin_current(meta, changes);
        };
        current.write(&self.directory, &meta, changes)?;
        current.meta = meta;
        // The write may have opened the database again.
        self.list_tables();
        Ok(())
    }

    fn begin_full(&mut self, meta: StateMeta) -> Result<Box<dyn FullWriter>, CheckpointError> {
        self.discard_prepared()?;
        let name = self.next_name()?;
        Ok(Box::new(IngestingWriter::begin(
            &self.directory,
            name,
            meta,
        )?))
    }

    fn install_prepared(&mut self) -> Result<(), CheckpointError> {
        if self.prepared()?.is_none() {
            return Err(CheckpointError::NotPrepared);
        }
        let Some(prepared) = Pointer::read(&self.directory, Pointer::PREPARED)? else {
            return Err(CheckpointError::NotPrepared);
        };
        let new = Current::open(&self.directory, prepared.state.clone())?;
        Pointer {
            state: prepared.state,
            meta: None,
        }
        .write(&self.directory, Pointer::CURRENT)?;
        // Closes the old database before its files are removed.
        self.set_current(new);
        Pointer::remove(&self.directory, Pointer::PREPARED)?;
        self.remove_unnamed()
    }

    fn discard_prepared(&mut self) -> Result<(), CheckpointError> {
        Pointer::remove(&self.directory, Pointer::PREPARED)?;
        self.remove_unnamed()
    }
}

const STATE_PREFIX: &str = "state-";

fn number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(STATE_PREFIX)?, 16).ok()
}

fn state_names(directory: &Path) -> Result<Vec<String>, CheckpointError> {
    let mut names = Vec::new();
    for entry in patiently(|| fs::read_dir(directory)).map_err(|error| io_error(&error))? {
        let name = entry.map_err(|error| io_error(&error))?.file_name();
        if let Some(name) = name.to_str().filter(|name| number(name).is_some()) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

fn remove_state(directory: &Path, name: &str) -> Result<(), CheckpointError> {
    match patiently(|| fs::remove_dir_all(directory.join(name))) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(&error)),
        _ => Ok(()),
    }
}

pub(crate) fn io_error(error: &io::Error) -> CheckpointError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => CheckpointError::Full,
        _ => CheckpointError::Io {
            reason: error.to_string(),
        },
    }
}
