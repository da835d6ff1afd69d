//! The files from which this process has read certificates, keys and tokens.
//!
//! Released programs construct [`ClientConfig`](crate::ClientConfig) from all its fields, so it
//! cannot gain one for paths. A client therefore finds its files by their content.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use folkmoot_proto::Digest;

static ORIGINS: Mutex<BTreeMap<Digest, PathBuf>> = Mutex::new(BTreeMap::new());

/// Records the file of a content. A pipe is left out, because it cannot be read twice.
pub(crate) fn record(file: &Path, content: &[u8]) {
    // Links are not resolved: Kubernetes renews a file by replacing one.
    if let Ok(file) = std::path::absolute(file)
        && file.is_file()
        && !content.is_empty()
    {
        let mut origins = ORIGINS.lock().unwrap_or_else(PoisonError::into_inner);
        origins.insert(Digest::sha256(content), file);
    }
}

/// Returns the file from which this content was read last.
pub(crate) fn file_with(content: &[u8]) -> Option<PathBuf> {
    let origins = ORIGINS.lock().unwrap_or_else(PoisonError::into_inner);
    origins.get(&Digest::sha256(content)).cloned()
}
