//! The file with the revoked keys of servers, as a JSON array of hashes. The log contains them too, but
//! a server that starts must refuse them before it applies its log.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use folkmoot_proto::Digest;

use crate::error::CertificateError;

/// The name of the file in the data directory.
pub(crate) const FILE: &str = "revoked-keys";

/// Reads the file in a data directory. It exists only once a key is revoked.
pub(crate) fn read(data: &Path) -> Result<BTreeSet<Digest>, CertificateError> {
    let path = data.join(FILE);
    let keys = match folkmoot_io::input::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error.to_string()),
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map_err(|error| format!("{error}: copy this file from another server, or delete it")),
    };
    let what = "the revoked keys";
    keys.map_err(|reason| CertificateError::Unreadable { what, path, reason })
}
