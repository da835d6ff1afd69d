//! The file `BOOTSTRAP.servers` beside the bootstrap file, with the servers of the cluster. The log
//! contains them, too. A server that has lost its data, or that was just added, finds the others
//! with the file.

use std::path::{Path, PathBuf};
use std::sync::mpsc;

use folkmoot_proto::servers::Servers;

use crate::data::directory::{is_read_only, write_durably};
use crate::error::StartError;
use crate::fatal::Fatal;

/// Returns the path of the file.
#[must_use]
pub fn servers_path(bootstrap: &Path) -> PathBuf {
    let mut name = bootstrap.as_os_str().to_owned();
    name.push(".servers");
    name.into()
}

/// Reads the file, if there is a valid one.
pub(crate) fn read(bootstrap: &Path) -> Option<Servers> {
    let bytes = folkmoot_io::input::read(servers_path(bootstrap)).ok()?;
    Servers::from_bytes(&folkmoot_io::text::exact_json(bytes).ok()?).ok()
}

/// Writes the file in the background: a slow disk must not delay the network stage.
#[derive(Debug)]
pub(crate) struct ServersFile(mpsc::Sender<Servers>);

impl ServersFile {
    pub(crate) fn start(bootstrap: &Path, fatal: &Fatal) -> Result<Self, StartError> {
        let (store, changes) = mpsc::channel::<Servers>();
        let path = servers_path(bootstrap);
        let fatal = fatal.clone();
        std::thread::Builder::new()
            .name("servers-file".to_owned())
            .spawn(move || {
                let _guard = fatal.guard("servers-file");
                for servers in changes {
                    // The log has the servers too, so a read-only configuration can do without.
                    if let Err(error) = write_durably(&path, &servers.to_bytes())
                        && !is_read_only(&error)
                    {
                        tracing::warn!(path = %path.display(), %error, "cannot store the servers");
                    }
                }
            })
            .map_err(|source| StartError::Thread {
                what: "servers-file",
                source,
            })?;
        Ok(Self(store))
    }

    /// Stores the servers, if they are no longer those of the bootstrap file.
    pub(crate) fn store(&self, servers: &Servers) {
        if servers.has_changed() {
            // This fails only while the server stops.
            let _ = self.0.send(servers.clone());
        }
    }
}
