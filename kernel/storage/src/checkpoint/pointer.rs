//! A small file that names a state, and is replaced atomically.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use bytes::Bytes;
use folkmoot_proto::record::StateMeta;
use folkmoot_replication::checkpoint::CheckpointError;
use folkmoot_replication::log::{decode_state_meta, encode_state_meta};

use super::io_error;
use crate::disk::sync_directory;
use crate::files::patiently;

/// The content of such a file.
pub(super) struct Pointer {
    /// The name of the state's database.
    pub(super) state: String,
    /// The log position, for a prepared state only.
    pub(super) meta: Option<StateMeta>,
}

impl Pointer {
    pub(super) const CURRENT: &'static str = "current";
    pub(super) const PREPARED: &'static str = "prepared";

    /// Reads a pointer, if it exists.
    pub(super) fn read(directory: &Path, file: &str) -> Result<Option<Self>, CheckpointError> {
        let bytes = match patiently(|| fs::read(directory.join(file))) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error(&error)),
        };
        let damaged = || CheckpointError::Damaged {
            reason: format!("the file {file} does not name a database"),
        };
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let (Some(state), Some(meta)) = (parts.next(), parts.next()) else {
            return Err(damaged());
        };
        let state = std::str::from_utf8(state).map_err(|_| damaged())?;
        super::number(state).ok_or_else(damaged)?;
        let meta = match meta {
            [] => None,
            meta => {
                let meta = Bytes::copy_from_slice(meta);
                Some(decode_state_meta(meta).map_err(|_| damaged())?)
            }
        };
        Ok(Some(Self {
            state: state.to_owned(),
            meta,
        }))
    }

    /// Writes the pointer. It is durable when this returns; until then, the old one remains.
    pub(super) fn write(&self, directory: &Path, file: &str) -> Result<(), CheckpointError> {
        let mut bytes = self.state.clone().into_bytes();
        bytes.push(b'\n');
        if let Some(meta) = &self.meta {
            bytes.extend(encode_state_meta(meta));
        }
        replace(directory, file, &bytes).map_err(|error| io_error(&error))
    }

    /// Removes a pointer, if it exists.
    pub(super) fn remove(directory: &Path, file: &str) -> Result<(), CheckpointError> {
        match fs::remove_file(directory.join(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result.and_then(|()| sync_directory(directory)),
        }
        .map_err(|error| io_error(&error))
    }
}

fn replace(directory: &Path, file: &str, bytes: &[u8]) -> io::Result<()> {
    let draft = directory.join(format!("{file}.draft"));
    let mut written = patiently(|| File::create(&draft))?;
    written.write_all(bytes)?;
    written.sync_all()?;
    fs::rename(&draft, directory.join(file))?;
    sync_directory(directory)
}
