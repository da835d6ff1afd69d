//! Renewed certificates and tokens, for new connections.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};

use crate::error::ConfigError;
use crate::transport::tls::{self, Settings};
use crate::{ClientConfig, origins};

/// The time for which a connection waits for the files, which can be on a disk that does not answer.
const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// The last usable settings of a client.
pub(crate) struct Renewal {
    /// The files of the authority, the certificate and the key, where there are any.
    files: [Option<PathBuf>; 3],
    /// The configuration of the settings. It is locked while the files are read.
    used: Arc<Mutex<ClientConfig>>,
    settings: watch::Sender<Settings>,
}

impl Renewal {
    pub(crate) fn new(config: &ClientConfig) -> Result<Self, ConfigError> {
        let contents = [&config.ca, &config.certificate, &config.key];
        Ok(Self {
            settings: watch::Sender::new(tls::settings(config)?),
            files: contents.map(|content| origins::file_with(content)),
            used: Arc::new(Mutex::new(config.clone())),
        })
    }

    pub(crate) fn settings(&self) -> Settings {
        self.settings.borrow().clone()
    }

    /// Reads the files again, and uses them if they have changed and are usable.
    pub(crate) async fn renew(self: &Arc<Self>) {
        if self.files.iter().all(Option::is_none) {
            return;
        }
        let read = async {
            let (own, mut used) = (self.clone(), self.used.clone().lock_owned().await);
            tokio::task::spawn_blocking(move || own.read(&mut used)).await
        };
        if let Ok(Ok(Err(error))) = tokio::time::timeout(READ_TIMEOUT, read).await {
            tracing::warn!(%error, "the former certificates remain in use");
        }
    }

    fn read(&self, used: &mut ClientConfig) -> Result<(), ConfigError> {
        let mut new = used.clone();
        let contents = [&mut new.ca, &mut new.certificate, &mut new.key];
        for (content, file) in contents.into_iter().zip(&self.files) {
            if let Some(file) = file {
                *content = crate::config::read(file)?;
            }
        }
        if (&new.ca, &new.certificate, &new.key) != (&used.ca, &used.certificate, &used.key) {
            self.settings.send_replace(tls::settings(&new)?);
            *used = new;
            tracing::debug!("new connections use the new certificates");
        }
        Ok(())
    }
}
