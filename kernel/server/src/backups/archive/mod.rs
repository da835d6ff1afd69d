//! The archive of a server: regular backups, and the log between them. Together, they contain the
//! state as of any transaction of the period for which backups are kept.
//!
//! An archive is a directory of its own for each server, so that servers never write the same file.

mod backups;
mod files;
mod keeper;
mod log;
mod place;
mod reader;
mod reporter;
mod restore;
mod restores;
mod s3;
#[cfg(test)]
mod tests;
mod transfer;
mod verify;

pub(crate) use backups::LastBackup;
pub(crate) use keeper::{Keeper, supervise};
pub(crate) use log::{LogFeed, Queue};
pub(crate) use place::blocking;
pub use place::{Place, PlaceError};
pub use reader::Archives;
pub(crate) use reporter::Reporter;
pub use restore::{Restored, Target};
pub use restores::{first_zxid, last_restore, record_restore};
