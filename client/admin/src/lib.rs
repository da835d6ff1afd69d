//! The operator's model of a cluster: its status, changes of its servers, join tokens,
//! certificates, restores and error codes.
//!
//! Every result is a type whose JSON is that of `--output json`. Nothing here prints, parses
//! arguments or exits.

// A released exhaustive type can never get another field or variant.
#![deny(clippy::exhaustive_enums, clippy::exhaustive_structs)]

pub mod access;
pub mod addresses;
pub mod backups;
pub mod bearer;
pub mod certificates;
pub mod errors;
pub mod files;
pub mod init;
pub mod inspect;
mod invitation;
pub mod issued;
pub mod join;
pub mod multi;
pub mod nodes;
mod pki;
mod record;
mod renamed;
pub mod retry;
pub mod servers;
pub mod status;

use std::path::PathBuf;

use folkmoot_client::ClientConfig;

pub use errors::{Code, Failure};

/// The receiver of progress and warnings, one line at a time.
pub type Notes<'a> = &'a (dyn Fn(String) + Sync);

/// An operator's access to a running cluster.
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Admin<'a> {
    /// Its `connect_timeout` also limits the wait for a change.
    pub config: ClientConfig,
    /// The context file from which the endpoints come. Changes of the servers update it.
    pub context: Option<PathBuf>,
    pub note: Notes<'a>,
}
