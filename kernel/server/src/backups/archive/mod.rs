//! The archive of a server: regular backups, and the log between them. Together, they contain the
//! state as of any transaction of the period for which backups are kept.
//!
//! An archive is a directory of its own for each server, so that servers never write the same file.
//! It contains one history: a server whose log contradicts it begins another directory (rule R80).

mod backups;
mod choice;
mod files;
mod keeper;
mod log;
mod place;
mod reader;
mod restore;
mod restores;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use keeper::Keeper;
pub use reader::Archives;
pub use restore::{Restored, Target};
pub use restores::{first_zxid, last_restore, record_restore, zxid_of_time};
