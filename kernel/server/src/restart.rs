//! A thread that checks whether this server could start again from its files (rule R72).
//!
//! A server without its data stops, because its acknowledgements would count as copies. Any other
//! unusable file is a problem, and so is a connected client that the files would lock out (rule R81).

use std::error::Error;
use std::fs::{File, Metadata};
use std::io;
use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use folkmoot_proto::{ClusterId, Incarnation};
use folkmoot_storage::{Inventory, Missing, lacks_files};

use crate::config::ServerConfig;
use crate::data::{bootstrap, directory};
use crate::error::{RunError, StartError};
use crate::listeners::zookeeper;
use crate::options::ConfigSource;
use crate::parts::Parts;
use crate::problems::ProblemKind;
use crate::services::Services;
use crate::services::trust::ByPort;
use crate::tls::authorities::{Authorities, Port};
use crate::tls::http::HttpCertificates;
use crate::tls::{CertificateError, Identity, LOOK_EVERY, read_certificates, read_key};
use crate::transport::canonical;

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
    cluster: ClusterId,
    incarnation: Incarnation,
    data: [Inventory; 2],
    /// The last check that has passed. It verifies signatures, and visits each file of the data.
    passed: Option<(Instant, Inputs)>,
    /// The authorities in the files that have passed, except those that come from pipes.
    next_trust: ByPort,
    unfinished_move: Option<String>,
    unstarted_sections: Option<String>,
    aliases: Aliases,
    services: Services,
}

impl RestartThread {
    pub(crate) fn new(parts: &mut Parts, services: &Services) -> Self {
        Self {
            config: parts.config.clone(),
            source: parts.options.config_source.take(),
            cluster: parts.data.bootstrap.cluster,
            incarnation: parts.data.directory.incarnation(),
            data: [parts.data.log.inventory(), parts.data.store.inventory()],
            passed: None,
            next_trust: ByPort::new(),
            unfinished_move: None,
            unstarted_sections: None,
            aliases: Aliases::default(),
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
            if obstacle.is_some() {
                // The files that have passed are no longer those of the next start.
                self.passed = None;
                self.next_trust.clear();
            }
            let problems = &self.services.problems;
            problems.set_restart_obstacle(obstacle);
            let lock_out = self.services.trust.review(&self.next_trust);
            problems.update(ProblemKind::LockOut, lock_out);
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
        self.report_unstarted(&config);
        self.check_recorded(&config)?;
        let files = named_files(&config);
        let stamps = files
            .iter()
            .map(|it| (it.ino(), it.ctime(), it.ctime_nsec()));
        let inputs: Inputs = (config, stamps.collect());
        let recent = self
            .passed
            .as_ref()
            .filter(|(at, _)| at.elapsed() < READ_EVERY);
        if recent.is_none_or(|(_, known)| *known != inputs) {
            self.next_trust = self.read_files(&inputs.0)?;
            check_listeners(&self.config, &inputs.0)?;
            self.passed = Some((Instant::now(), inputs));
        }
        Ok(())
    }

    /// Reports the sections that protect data, if they were added after the start. Nobody would notice
    /// that they have no effect, until the data is needed.
    fn report_unstarted(&mut self, next: &ServerConfig) {
        let running = &self.config;
        let backups = next.backups.is_some() && running.backups.is_none();
        let audit = next.audit.is_some() && running.audit.is_none();
        let added = [backups.then_some("[backups]"), audit.then_some("[audit]")];
        let added = Vec::from_iter(added.into_iter().flatten()).join(" and ");
        let message = (!added.is_empty())
            .then(|| format!("this server has started before server.toml had {added}: restart it"));
        if message != self.unstarted_sections {
            let problems = &self.services.problems;
            match &message {
                Some(message) => problems.begin(ProblemKind::Setting, "unstarted", message),
                None => problems.end(ProblemKind::Setting, "unstarted"),
            };
            self.unstarted_sections = message;
        }
    }

    /// Checks that the others would find this server after a restart of all. As at the first start,
    /// only `advertise` counts: behind NAT or a proxy, `listen` says nothing.
    fn check_recorded(&mut self, config: &ServerConfig) -> Result<(), String> {
        let (id, advertised) = (config.id, &config.peer.advertise);
        let servers = self.services.ensemble.get().servers;
        let own = servers
            .iter()
            .find(|it| it.id == id && !self.aliases.are_same([&it.peer_address, advertised]));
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

    /// Reads the files that a start reads before it loads the data. Changes none. Returns the
    /// authorities of the ports for clients.
    fn read_files(&self, config: &ServerConfig) -> Result<ByPort, Box<dyn Error>> {
        let mut trust = ByPort::new();
        directory::check_usable(&config.data)?;
        let cluster = match is_pipe(&config.bootstrap) {
            true => self.cluster,
            false => bootstrap::read_file(config)?.1.cluster,
        };
        if !is_pipe(&config.data.join(directory::IDENTITY)) {
            directory::check_identity(&config.data, cluster, config.id, self.incarnation)?;
        }
        let [own, http, gateway] = PemFiles::by_section(config);
        for files in [&own, &http, &gateway] {
            if own.has_pipe() || files.has_pipe() {
                files.check_each()?;
            }
        }
        if !own.has_pipe() {
            let identity = Identity::load(&config.tls, config.id, config.newest_protocol())?;
            identity.unrevoked_key(|key| self.services.keys.is_revoked(key))?;
            let section = config.http.as_ref().and_then(|it| it.tls.as_ref());
            if let Some(section) = section.filter(|_| !http.has_pipe()) {
                HttpCertificates::new(config, section).load()?;
            }
            trust.insert(Port::Client, identity.trusted);
        }
        if let Some(mut section) = config.zookeeper.clone() {
            section.sasl.take_if(|it| is_pipe(&it.users));
            section
                .tls
                .take_if(|_| own.has_pipe() || gateway.has_pipe());
            zookeeper::check_files(&section, &config.tls)?;
            if let Some(tls) = &section.tls {
                trust.insert(Port::ZooKeeper, Authorities::read(tls.ca.as_deref())?);
            }
        }
        Ok(trust)
    }
}

/// Recognises two spellings of one address, such as a host's name and its IP address.
#[derive(Default)]
struct Aliases {
    known: Option<[String; 2]>,
    /// A silent name server must delay neither the other checks nor the server's stop.
    look_up: Option<JoinHandle<io::Result<Option<[String; 2]>>>>,
}

impl Aliases {
    /// For different texts, returns whether the last answered look-up has found a common address.
    fn are_same(&mut self, pair: [&String; 2]) -> bool {
        if let Some(ended) = self.look_up.take_if(|it| it.is_finished())
            && let Ok(answer) = ended.join()
            && !answer.as_ref().is_err_and(is_unanswered)
        {
            self.known = answer.ok().flatten();
        }
        let pair = pair.map(String::clone);
        let are_same = pair[0] == pair[1] || self.known.as_ref() == Some(&pair);
        if pair[0] != pair[1] && self.look_up.is_none() {
            let look_up = move || -> io::Result<_> {
                let first = Vec::from_iter(pair[0].to_socket_addrs()?.map(canonical));
                let mut second = pair[1].to_socket_addrs()?.map(canonical);
                Ok(second.any(|it| first.contains(&it)).then_some(pair))
            };
            self.look_up = thread::Builder::new().spawn(look_up).ok();
        }
        are_same
    }
}

/// Returns whether a failed look-up says nothing about the name. The standard library shows
/// `EAI_AGAIN` only as the text of glibc or musl.
fn is_unanswered(error: &io::Error) -> bool {
    let text = error.to_string();
    text.contains("Temporary failure") || text.contains("Try again") || lacks_files(error)
}

/// The certificates and the key that are loaded together.
#[derive(Default)]
struct PemFiles<'a> {
    certificates: Vec<&'a PathBuf>,
    key: Option<&'a PathBuf>,
}

impl<'a> PemFiles<'a> {
    /// Returns those of `[tls]`, `[http.tls]` and `[zookeeper.tls]`.
    fn by_section(config: &'a ServerConfig) -> [Self; 3] {
        let tls = &config.tls;
        let outside = tls.client_authority.iter().map(|it| &it.file);
        let own = Self {
            certificates: outside.chain([&tls.ca, &tls.certificate]).collect(),
            key: Some(&tls.key),
        };
        let http = config.http.as_ref().and_then(|it| it.tls.as_ref());
        let http = http.map(|it| Self {
            certificates: it.certificate.iter().collect(),
            key: it.key.as_ref(),
        });
        let gateway = config.zookeeper.as_ref().and_then(|it| it.tls.as_ref());
        let gateway = gateway.map(|it| Self {
            certificates: it.ca.iter().chain([&it.certificate]).collect(),
            key: Some(&it.key),
        });
        [own, http.unwrap_or_default(), gateway.unwrap_or_default()]
    }

    fn has_pipe(&self) -> bool {
        self.certificates
            .iter()
            .chain(&self.key)
            .any(|it| is_pipe(it))
    }

    /// Parses each file that is no pipe, without comparing it with the others.
    fn check_each(&self) -> Result<(), CertificateError> {
        for file in self.certificates.iter().filter(|it| !is_pipe(it)) {
            read_certificates(file)?;
        }
        if let Some(file) = self.key.filter(|it| !is_pipe(it)) {
            read_key(file)?;
        }
        Ok(())
    }
}

/// A second read of a pipe finds nothing, or waits forever.
fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.file_type().is_fifo())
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
    let identity = config.data.join(directory::IDENTITY);
    let mut paths = vec![&config.data, &identity, &config.bootstrap];
    for files in PemFiles::by_section(config) {
        paths.extend(files.certificates.into_iter().chain(files.key));
    }
    if let Some(gateway) = &config.zookeeper {
        paths.extend(gateway.sasl.iter().map(|it| &it.users));
    }
    paths.iter().filter_map(|it| it.metadata().ok()).collect()
}

/// Returns whether no file can be opened at present. That is not the fault of the files.
fn lacks_descriptors() -> bool {
    File::open("/").is_err_and(|error| lacks_files(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_holds_only_until_the_next_look_up_ends() {
        let pair = ["127.0.0.1:1", "127.0.0.2:1"].map(str::to_owned);
        let mut aliases = Aliases {
            known: Some(pair.clone()),
            look_up: None,
        };
        assert!(aliases.are_same(pair.each_ref()));
        while !aliases.look_up.as_ref().unwrap().is_finished() {
            thread::yield_now();
        }
        assert!(!aliases.are_same(pair.each_ref()));
    }

    #[test]
    fn an_alias_outlasts_a_silent_name_server_but_not_its_name() {
        let pair = ["127.0.0.1:1", "127.0.0.2:1"].map(str::to_owned);
        for (text, holds) in [
            ("Temporary failure in name resolution", true),
            ("Try again", true),
            ("Name or service not known", false),
        ] {
            let look_up = thread::spawn(move || Err(io::Error::other(text)));
            while !look_up.is_finished() {
                thread::yield_now();
            }
            let mut aliases = Aliases {
                known: Some(pair.clone()),
                look_up: Some(look_up),
            };
            assert_eq!(aliases.are_same(pair.each_ref()), holds, "{text}");
        }
    }
}
