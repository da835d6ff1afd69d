//! The documents with which operators look at sessions, mounts, plugins and groups. The command line
//! prints them, and the HTTP API serves them.

pub mod maps;
pub mod mounts;
pub mod plugins;
pub mod sessions;
pub mod tables;

use folkmoot_client::{ReadError, ReadRefusal};

pub fn unless_missing<T>(result: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match result {
        Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
        result => result.map(Some),
    }
}
