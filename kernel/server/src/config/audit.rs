//! The table `[audit]`.

use std::num::NonZeroU32;
use std::time::Duration;

use folkmoot_io::units;
use serde::{Deserialize, Deserializer, Serialize};

use crate::store::Store;

/// The largest `file_bytes`. Readers keep a file of each server in memory.
const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The audit log of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Audit {
    /// The directory for the files, or the URL of one in an object store. Each server creates
    /// directories of its own there.
    pub directory: String,
    /// The size of this server's files beyond which it deletes the oldest one.
    #[serde(default = "default_keep_bytes", deserialize_with = "units::bytes")]
    pub keep_bytes: u64,
    /// The size of the lines from which a file is complete.
    #[serde(default = "default_file_bytes", deserialize_with = "file_bytes")]
    pub file_bytes: u64,
    /// The time between two writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<NonZeroU32>,
}

impl Audit {
    /// Creates the configuration with the defaults.
    #[must_use]
    pub const fn at(directory: String) -> Self {
        Self {
            directory,
            keep_bytes: default_keep_bytes(),
            file_bytes: default_file_bytes(),
            every_ms: None,
        }
    }

    /// Returns the time between two writes. For an object store, each one uploads the whole last
    /// file.
    pub(crate) fn every(&self) -> Duration {
        let is_local = Store::local_path(self.directory.as_ref()).is_some();
        let default = if is_local { 1000 } else { 10_000 };
        Duration::from_millis(self.every_ms.map_or(default, NonZeroU32::get).into())
    }
}

/// About 25 million lines. Without a limit, the files would fill a disk that the log may share.
const fn default_keep_bytes() -> u64 {
    4 * 1024 * 1024 * 1024
}

const fn default_file_bytes() -> u64 {
    16 * 1024 * 1024
}

fn file_bytes<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    match units::bytes(from)? {
        bytes @ 1..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(serde::de::Error::custom(
            "the size of a file must be above 0, and at most 256MiB",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_file_is_checked_at_its_limits() {
        let with =
            |bytes| toml::from_str::<Audit>(&format!("directory = 'a'\nfile_bytes = {bytes}"));
        let accepted = [0, 1, FILE_BYTES_MAX, FILE_BYTES_MAX + 1].map(|bytes| with(bytes).is_ok());
        assert_eq!(accepted, [false, true, true, false]);
    }
}
