//! A thread that checks whether this server could start again from its files (rule R72).
//!
//! A server without its data stops, because its acknowledgements would count as copies. Any other
//! unusable file is a problem.

use std::error::Error;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use folkmoot_proto::Incarnation;
use folkmoot_storage::{FjallStore, LogInventory, lacks_files};

use crate::config::ServerConfig;
use crate::data::{bootstrap, directory};
use crate::error::RunError;
use crate::listeners::zookeeper;
use crate::options::ConfigSource;
use crate::parts::Parts;
use crate::services::Services;
use crate::tls::http::HttpCertificates;
use crate::tls::{Identity, LOOK_EVERY};

/// The time after which a finding is checked again. A key and its certificate, for example, cannot be
/// replaced at the same moment.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);

pub(crate) struct RestartThread {
    config: ServerConfig,
    source: Option<Box<dyn ConfigSource>>,
    incarnation: Incarnation,
    log: LogInventory,
    checkpoint: PathBuf,
    has_had_checkpoint: bool,
    services: Services,
}

impl RestartThread {
    pub(crate) fn new(parts: &mut Parts, services: &Services) -> Self {
        let checkpoint = parts.data.directory.checkpoint();
        Self {
            config: parts.config.clone(),
            source: parts.options.config_source.take(),
            incarnation: parts.data.directory.incarnation(),
            log: parts.data.log.inventory(),
            has_had_checkpoint: FjallStore::has_state(&checkpoint) == Some(true),
            checkpoint,
            services: services.clone(),
        }
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        while !self.services.fatal.stops_within(LOOK_EVERY) {
            if let Some(path) = self.confirmed(Self::lost_data) {
                self.services.fatal.ended(RunError::DataGone { path });
                return;
            }
            let error = self.confirmed(|this| this.check_files().err());
            if !lacks_descriptors() {
                self.services
                    .problems
                    .set_restart_obstacle(error.map(|it| it.to_string()));
            }
        }
    }

    fn confirmed<T>(&mut self, find: fn(&mut Self) -> Option<T>) -> Option<T> {
        find(self)?;
        match self.services.fatal.stops_within(CONFIRM_AFTER) {
            true => None,
            false => find(self),
        }
    }

    fn lost_data(&mut self) -> Option<PathBuf> {
        let segment = self.log.lost();
        if segment.is_some() || lacks_descriptors() {
            return segment;
        }
        let has_state = FjallStore::has_state(&self.checkpoint)?;
        self.has_had_checkpoint |= has_state;
        (self.has_had_checkpoint && !has_state).then(|| self.checkpoint.clone())
    }

    /// Reads the files that a start reads before it loads the data. Changes none.
    fn check_files(&self) -> Result<(), Box<dyn Error>> {
        let next = self
            .source
            .as_ref()
            .map(|it| it.next_config(self.config.id));
        let next = next.transpose()?;
        let config = next.as_ref().unwrap_or(&self.config);
        directory::check_usable(&config.data)?;
        let cluster = bootstrap::read_file(config)?.1.cluster;
        directory::check_identity(&config.data, cluster, config.id, self.incarnation)?;
        let identity = Identity::load(&config.tls, config.id, config.newest_protocol())?;
        identity.unrevoked_key(|key| self.services.keys.is_revoked(key))?;
        if let Some(section) = config.http.as_ref().and_then(|http| http.tls.as_ref()) {
            HttpCertificates::new(config, section).load()?;
        }
        if let Some(section) = &config.zookeeper {
            zookeeper::check_files(section, &config.tls)?;
        }
        Ok(())
    }
}

/// Returns whether no file can be opened at present. That is not the fault of the files.
fn lacks_descriptors() -> bool {
    File::open("/").is_err_and(|error| lacks_files(&error))
}
