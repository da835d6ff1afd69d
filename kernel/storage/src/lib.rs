//! The files of a server: the segments of the write-ahead log, and the checkpoint in fjall.
//!
//! - [`FileDisk`] carries out the log's disk operations on files; [`folkmoot_replication::log::Disk`]
//!   defines their guarantees.
//! - [`LogService`] recovers a log and runs it in a stage, which writes, syncs and reports.
//! - [`MarkFile`] keeps the commit mark, up to which a restarted server applies its log.
//! - [`FjallStore`] is the checkpoint store. No other crate depends on fjall.
//!
//! The caller manages the data directory itself, with its lock and its identity.

mod aligned;
mod checkpoint;
mod disk;
mod files;
mod growth;
mod inventory;
mod mark;
mod reserve;
mod service;
mod space;
mod steps;

pub use checkpoint::{FjallStore, StoredState};
pub use disk::{FileDisk, LogFiles, create_private_dir};
pub use files::lacks_files;
pub use growth::LogGrowth;
pub use inventory::{Inventory, Missing};
pub use mark::{MarkFile, boot_id};
pub use reserve::Reserve;
pub use service::{LogCommand, LogDone, LogOpenError, LogPace, LogService, LogStopped};
pub use space::LogSpace;
