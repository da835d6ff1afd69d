//! A thread that checks whether this server could start again from its files (rule R72).
//!
//! A server without its data stops, because its acknowledgements would count as copies. Any other
//! unusable file is a problem.

use std::error::Error;
use std::fs::{File, Metadata};
use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::time::{Duration, Instant};

use folkmoot_proto::Incarnation;
use folkmoot_storage::{Inventory, Missing, lacks_files};

use crate::config::ServerConfig;
use crate::data::{bootstrap, directory};
use crate::error::{RunError, StartError};
use crate::listeners::zookeeper;
use crate::options::ConfigSource;
use crate::parts::Parts;
use crate::problems::ProblemKind;
use crate::services::Services;
use crate::tls::http::HttpCertificates;
use crate::tls::{Identity, LOOK_EVERY};

/// The time after which a finding is checked again. A key and its certificate, for example, cannot be
/// replaced at the same moment.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);
/// The time after which unchanged files are read again, because a certificate can expire.
const READ_EVERY: Duration = Duration::from_secs(30);

/// A configuration, with the inode and the time of the last change of each file that it names.
type Inputs = (ServerConfig, Vec<(u64, i64, i64)>);

pub(crate) struct RestartThread {
    config: ServerConfig,
    source: Option<Box<dyn ConfigSource>>,
    incarnation: Incarnation,
    data: [Inventory; 2],
    /// The last check that has passed. It verifies signatures, and visits each file of the data.
    passed: Option<(Instant, Inputs)>,
    unfinished_move: Option<String>,
    services: Services,
}

impl RestartThread {
    pub(crate) fn new(parts: &mut Parts, services: &Services) -> Self {
        Self {
            config: parts.config.clone(),
            source: parts.options.config_source.take(),
            incarnation: parts.data.directory.incarnation(),
            data: [parts.data.log.inventory(), parts.data.store.inventory()],
            passed: None,
            unfinished_move: None,
            services: services.clone(),
        }
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        while !self.services.fatal.stops_within(LOOK_EVERY) {
            let obstacle = match self.confirmed(Self::missing_data) {
                Some(Missing::Gone(path)) => {
                    self.services.fatal.ended(RunError::DataGone { path });
                    return;
                }
                Some(Missing::Moved(path)) => Some(format!(
                    "a directory above {} was moved: move it back, before the log needs its next file",
                    path.display()
                )),
                None => match self.confirmed(|this| this.check_files().err()) {
                    Some(_) if lacks_descriptors() => continue,
                    error => error.map(|it| it.to_string()),
                },
            };
            self.services.problems.set_restart_obstacle(obstacle);
        }
    }

    fn confirmed<T>(&mut self, find: fn(&mut Self) -> Option<T>) -> Option<T> {
        find(self)?;
        match self.services.fatal.stops_within(CONFIRM_AFTER) {
            true => None,
            false => find(self),
        }
    }

    fn missing_data(&mut self) -> Option<Missing> {
        self.data.iter().filter_map(Inventory::missing).max()
    }

    fn check_files(&mut self) -> Result<(), Box<dyn Error>> {
        let config = match &self.source {
            Some(source) => source.next_config(self.config.id)?,
            None => self.config.clone(),
        };
        self.check_recorded(&config)?;
        let files = named_files(&config);
        // A second read of a pipe finds nothing, or waits forever.
        if files.iter().any(|it| it.file_type().is_fifo()) {
            return Ok(());
        }
        let stamps = files
            .iter()
            .map(|it| (it.ino(), it.ctime(), it.ctime_nsec()));
        let inputs: Inputs = (config, stamps.collect());
        let recent = self
            .passed
            .as_ref()
            .filter(|(at, _)| at.elapsed() < READ_EVERY);
        if recent.is_none_or(|(_, known)| *known != inputs) {
            self.read_files(&inputs.0)?;
            check_listeners(&self.config, &inputs.0)?;
            self.passed = Some((Instant::now(), inputs));
        }
        Ok(())
    }

    /// Checks that the others would find this server after a restart of all. As at the first start,
    /// only `advertise` counts: behind NAT or a proxy, `listen` says nothing.
    fn check_recorded(&mut self, config: &ServerConfig) -> Result<(), String> {
        let (id, advertised) = (config.id, &config.peer.advertise);
        let servers = self.services.ensemble.get().servers;
        let own = servers
            .iter()
            .find(|it| it.id == id && it.peer_address != *advertised);
        let message = own.filter(|_| servers.len() > 1).map(|own| {
            format!(
                "peer.advertise is {advertised}, but the cluster has recorded {}: run `folkmoot \
                 cluster move {id} HOST:PEER/CLIENT`, or correct server.toml",
                own.peer_address
            )
        });
        // With `[moved]`, a restart works, but the move is still unfinished.
        let is_bridged = config.moved.servers().any(|it| it == id);
        let unfinished = message.clone().filter(|_| is_bridged);
        if unfinished != self.unfinished_move {
            let problems = &self.services.problems;
            match &unfinished {
                Some(message) => problems.begin(ProblemKind::Setting, "moved", message),
                None => problems.end(ProblemKind::Setting, "moved"),
            };
            self.unfinished_move = unfinished;
        }
        message.filter(|_| !is_bridged).map_or(Ok(()), Err)
    }

    /// Reads the files that a start reads before it loads the data. Changes none.
    fn read_files(&self, config: &ServerConfig) -> Result<(), Box<dyn Error>> {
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

/// Binds for a moment each address that is new in the `next` configuration.
fn check_listeners(running: &ServerConfig, next: &ServerConfig) -> Result<(), StartError> {
    let held = listeners(running);
    for (what, address) in listeners(next).into_iter().filter(|it| !held.contains(it)) {
        let mut probe = address;
        // A restart frees this server's own ports, so only their IP address is tried.
        if held.iter().any(|(_, own)| own.port() == address.port()) {
            probe.set_port(0);
        }
        let error = match what {
            "peer" | "client" => UdpSocket::bind(probe).err(),
            _ => TcpListener::bind(probe).err(),
        };
        // A start may survive other errors, with further privileges or by falling back to IPv4.
        if let Some(error) = error.filter(|it| matches!(it.kind(), AddrInUse | AddrNotAvailable)) {
            return Err(StartError::listening(what, address, error));
        }
    }
    Ok(())
}

fn listeners(config: &ServerConfig) -> Vec<(&'static str, SocketAddr)> {
    let mut all = vec![
        ("peer", config.peer.listen),
        ("client", config.client.listen),
    ];
    all.extend(config.monitor.iter().map(|it| ("monitor", it.listen)));
    if let Some(http) = &config.http {
        all.extend(http.listen.map(|it| ("http", it)));
        all.extend(http.tls.iter().map(|it| ("http.tls", it.listen)));
    }
    if let Some(gateway) = &config.zookeeper {
        all.extend(gateway.listen.map(|it| ("zookeeper", it)));
        all.extend(gateway.tls.iter().map(|it| ("zookeeper.tls", it.listen)));
    }
    all
}

/// Returns those files of a configuration that exist.
fn named_files(config: &ServerConfig) -> Vec<Metadata> {
    let (tls, identity) = (&config.tls, config.data.join(directory::IDENTITY));
    let mut paths = vec![&config.data, &identity, &config.bootstrap];
    paths.extend([&tls.ca, &tls.certificate, &tls.key]);
    paths.extend(tls.client_authority.iter().map(|it| &it.file));
    if let Some(own) = config.http.as_ref().and_then(|http| http.tls.as_ref()) {
        paths.extend(own.certificate.iter().chain(&own.key));
    }
    if let Some(gateway) = &config.zookeeper {
        paths.extend(gateway.sasl.iter().map(|it| &it.users));
        if let Some(own) = &gateway.tls {
            paths.extend(own.ca.iter().chain([&own.certificate, &own.key]));
        }
    }
    paths.iter().filter_map(|it| it.metadata().ok()).collect()
}

/// Returns whether no file can be opened at present. That is not the fault of the files.
fn lacks_descriptors() -> bool {
    File::open("/").is_err_and(|error| lacks_files(&error))
}
