//! The configuration of one server: `server.toml`.
//!
//! ```toml
//! id = 1
//! data = "data"
//! bootstrap = "bootstrap.json"
//!
//! [peer]
//! listen = "0.0.0.0:7101"
//! advertise = "m1.example.net:7101"
//!
//! [client]
//! listen = "0.0.0.0:7201"
//! advertise = "m1.example.net:7201"
//!
//! [tls]
//! ca = "ca.pem"
//! certificate = "server.pem"
//! key = "server.key"
//!
//! [[tls.client_authority]]     # optional: an outside authority of clients
//! file = "spire-bundle.pem"
//! prefix = "spiffe://example.org/ns/pay"
//!
//! [http.tls]                   # optional: the HTTP API and the dashboard
//! listen = "0.0.0.0:7201"
//!
//! [zookeeper]                  # optional: serves ZooKeeper's clients
//! listen = "127.0.0.1:2181"
//!
//! [zookeeper.tls]              # optional: the same with TLS
//! listen = "0.0.0.0:2281"
//! certificate = "zookeeper.pem"
//! key = "zookeeper.key"
//! ca = "zookeeper-clients.pem" # optional: clients need a certificate of this authority
//!
//! [backups]                    # optional: regular backups, and the log between them
//! directory = "backups"        # or "s3://BUCKET/DIRECTORY"
//! every_minutes = 60
//! keep = 24
//! log_every_ms = 500
//!
//! [audit]                      # optional: a line of JSON for each transaction
//! directory = "audit"
//!
//! [monitor]                    # optional: metrics and probes
//! listen = "0.0.0.0:7301"
//!
//! [memory]                     # optional: limits below those of the host
//! state_bytes_max = "2GiB"
//! buffer_bytes_max = "256MiB"
//! ```
//!
//! Paths are relative to the file. An unknown key is an error, so that a misspelt key is not
//! silently ignored. The servers of the cluster are not configured here, because they are in the
//! log (rule R21). Sizes and durations are numbers in the unit of their key, or texts such as
//! `"64MiB"` and `"1h"`.

mod audit;
mod http;
mod mistakes;
mod monitor;
mod moved;
mod sasl;
mod tls;
mod zookeeper;

use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroU32, NonZeroUsize};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use folkmoot_io::{text, units};
use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::limits::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use folkmoot_replication::log::BLOCK_BYTES;

pub use self::audit::Audit;
pub use self::http::{Http, HttpConfigError, HttpTls};
pub use self::monitor::Monitor;
pub use self::moved::Moved;
pub use self::sasl::ZooKeeperSasl;
pub use self::tls::{ClientAuthority, Tls};
pub use self::zookeeper::{ZooKeeper, ZooKeeperTls};
use crate::store::Store;

/// The shortest timeout of a ZooKeeper client's session, in milliseconds. The reply to a ping must
/// arrive within a third of it, and waits for a round in which the leader confirms the session.
const SESSION_MS_MIN: u32 = 400;
/// The range of [`ZooKeeper::request_bytes_max`]. A hello must fit, and a request must fit into one
/// entry of the log.
const REQUEST_BYTES: RangeInclusive<usize> = 64..=4 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServerConfig {
    /// This server's id in the bootstrap file.
    #[serde(alias = "member")]
    pub id: ServerId,
    /// The data directory. It is created if it does not exist.
    pub data: PathBuf,
    /// The bootstrap file. It must be identical on all servers of a cluster.
    pub bootstrap: PathBuf,
    /// The newest protocol version to offer. The default is the newest one that this server
    /// supports. Older servers and clients need no setting, because each connection uses the newest
    /// common version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u32>,
    /// The endpoint for the other servers.
    pub peer: Endpoint,
    /// The endpoint for clients.
    pub client: Endpoint,
    #[serde(default, skip_serializing_if = "Moved::is_empty")]
    pub moved: Moved,
    /// The server's certificate and the cluster's certificate authority.
    pub tls: Tls,
    #[serde(default)]
    pub log: Log,
    #[serde(default, skip_serializing_if = "Memory::is_default")]
    pub memory: Memory,
    /// The listeners for the HTTP API and the dashboard. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<Http>,
    /// The listener for ZooKeeper's clients. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZooKeeper>,
    /// The listener for metrics and probes. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Monitor>,
    /// The regular backups. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// The audit log. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<Audit>,
    /// A message for each setting of the file that cannot be meant. The server reports them.
    #[serde(skip)]
    pub mistakes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// The local address, `IP:PORT`.
    pub listen: SocketAddr,
    /// The address that others connect to, `HOST:PORT`. It must match the bootstrap file.
    pub advertise: String,
    /// Whether clients whose UDP is blocked can connect to the same address over TCP. The default is
    /// true. Servers connect to each other only over UDP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<bool>,
    /// The number of threads for the connections of clients. The default leaves two processors to
    /// consensus and execution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threads: Option<NonZeroU8>,
}

/// Regular backups of the cluster's state, as this server has it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backups {
    /// The directory for the files, preferably on another machine, or the URL of one in an object
    /// store. Each server creates directories of its own there.
    pub directory: String,
    /// The time between two backups.
    #[serde(default = "default_every_minutes", deserialize_with = "some_minutes")]
    pub every_minutes: NonZeroU32,
    /// The number of backups to keep.
    #[serde(default = "default_keep")]
    pub keep: NonZeroUsize,
    /// The time between two writes of new entries. Each is one request to an object store.
    #[serde(default = "default_log_every_ms")]
    pub log_every_ms: NonZeroU32,
}

/// At most a second of writes is then lost with the cluster.
const fn default_log_every_ms() -> NonZeroU32 {
    let Some(millis) = NonZeroU32::new(500) else {
        unreachable!()
    };
    millis
}

fn some_minutes<'de, D: serde::Deserializer<'de>>(from: D) -> Result<NonZeroU32, D::Error> {
    NonZeroU32::new(units::minutes(from)?)
        .ok_or_else(|| serde::de::Error::custom("the time must be at least a minute"))
}

/// An hour.
const fn default_every_minutes() -> NonZeroU32 {
    let Some(minutes) = NonZeroU32::new(60) else {
        unreachable!()
    };
    minutes
}

/// Those of a day.
const fn default_keep() -> NonZeroUsize {
    let Some(backups) = NonZeroUsize::new(24) else {
        unreachable!()
    };
    backups
}

/// Limits of memory. The defaults follow from the limits of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Memory {
    /// The size beyond which the state does not grow. The limit of a majority of the voters applies.
    #[serde(deserialize_with = "folkmoot_io::units::optional_bytes")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_bytes_max: Option<u64>,
    /// The budget for the buffers of all clients; at least 32 MiB.
    #[serde(deserialize_with = "folkmoot_io::units::optional_bytes")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buffer_bytes_max: Option<u64>,
}

impl Memory {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// Bytes of a log segment, a multiple of [`BLOCK_BYTES`] between [`SEGMENT_BYTES_MIN`] and
    /// [`SEGMENT_BYTES_MAX`].
    #[serde(default = "default_segment_bytes", deserialize_with = "units::bytes")]
    pub segment_bytes: u64,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            segment_bytes: default_segment_bytes(),
        }
    }
}

/// 64 MiB: even at tens of MiB per second, a segment lasts for seconds, and two can be filled with
/// zeros within a second.
const fn default_segment_bytes() -> u64 {
    64 * 1024 * 1024
}

/// The reason a configuration is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration {}: {source}", path.display())]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The file is not valid TOML, or contains an unknown key or an invalid value. The message
    /// names the line.
    #[error("the configuration {} is invalid: {reason}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error("`id` is 0 in the configuration {}: server ids begin with 1", path.display())]
    ServerZero { path: PathBuf },
    #[error(
        "log.segment_bytes is {actual} in the configuration {}: \
         it must be between {SEGMENT_BYTES_MIN} and {SEGMENT_BYTES_MAX} and a multiple of {BLOCK_BYTES}",
        path.display()
    )]
    SegmentBytes { path: PathBuf, actual: u64 },
    #[error(
        "protocol is {actual} in the configuration {}: this version of the server supports {} to {}",
        path.display(), Version::OLDEST, Version::NEWEST
    )]
    Protocol { path: PathBuf, actual: u32 },
    #[error(
        "zookeeper.listen is {address} in the configuration {}, which other machines can reach \
         without encryption: listen on 127.0.0.1, or set zookeeper.insecure = true",
        path.display()
    )]
    OpenToOthers { path: PathBuf, address: SocketAddr },
    #[error(
        "zookeeper.timeout_min_ms in the configuration {} must be between {SESSION_MS_MIN} and \
         zookeeper.timeout_max_ms: the cluster cannot confirm shorter sessions in time",
        path.display()
    )]
    SessionTimeouts { path: PathBuf },
    #[error(
        "zookeeper.request_bytes_max is {actual} in the configuration {}: it must be between {} and \
         {}, because a request must fit into one entry of the log. Replies can be larger without it",
        path.display(), REQUEST_BYTES.start(), REQUEST_BYTES.end()
    )]
    RequestBytes { path: PathBuf, actual: usize },
}

impl ServerConfig {
    /// Reads `server.toml`. Relative paths in it are resolved against the directory of the file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or is invalid.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let text = text::read(path).map_err(|source| ConfigError::Unreadable {
            path: path.to_owned(),
            source,
        })?;
        Self::from_toml(&text, path)
    }

    /// Parses the text of the configuration file `path`, which need not exist.
    ///
    /// # Errors
    ///
    /// Fails if the text is invalid.
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let config: Self = toml::from_str(text).map_err(|error| {
            // A missing key has no place in the file.
            let span = error.span().filter(|span| span.end > 0);
            ConfigError::Malformed {
                path: path.to_owned(),
                reason: text::error_at(text, span.map(|span| span.start), error.message()),
            }
        })?;
        config.checked(path)
    }

    /// The same for the parsed content of the file.
    ///
    /// # Errors
    ///
    /// Fails if the content is invalid.
    pub fn from_table(table: toml::Table, path: &Path) -> Result<Self, ConfigError> {
        let config = table.try_into::<Self>();
        let config = config.map_err(|error| ConfigError::Malformed {
            path: path.to_owned(),
            reason: error.to_string().trim().replace('\n', " "),
        })?;
        config.checked(path)
    }

    fn checked(mut self, path: &Path) -> Result<Self, ConfigError> {
        if self.id == ServerId::ZERO {
            return Err(ConfigError::ServerZero {
                path: path.to_owned(),
            });
        }
        let actual = self.log.segment_bytes;
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&actual)
            || !actual.is_multiple_of(BLOCK_BYTES as u64)
        {
            return Err(ConfigError::SegmentBytes {
                path: path.to_owned(),
                actual,
            });
        }
        if let Some(actual) = self.protocol
            && Version::from_number(actual).is_none()
        {
            return Err(ConfigError::Protocol {
                path: path.to_owned(),
                actual,
            });
        }
        if let Some(zookeeper) = &self.zookeeper
            && !(SESSION_MS_MIN..=zookeeper.timeout_max_ms).contains(&zookeeper.timeout_min_ms)
        {
            return Err(ConfigError::SessionTimeouts {
                path: path.to_owned(),
            });
        }
        if let Some(zookeeper) = &self.zookeeper
            && let Some(actual) = zookeeper.request_bytes_max
            && !REQUEST_BYTES.contains(&actual)
        {
            return Err(ConfigError::RequestBytes {
                path: path.to_owned(),
                actual,
            });
        }
        if let Some(zookeeper) = &self.zookeeper
            && !zookeeper.insecure
            && let Some(address) = zookeeper.open_to_others()
        {
            return Err(ConfigError::OpenToOthers {
                path: path.to_owned(),
                address,
            });
        }
        if self.peer.tcp.is_some() {
            return Err(ConfigError::Malformed {
                path: path.to_owned(),
                reason: "servers connect to each other only over UDP: remove peer.tcp".to_owned(),
            });
        }
        if self.peer.threads.is_some() {
            return Err(ConfigError::Malformed {
                path: path.to_owned(),
                reason: "one thread serves the other servers: remove peer.threads".to_owned(),
            });
        }
        if let Some(Err(error)) = self.http.as_ref().map(Http::check) {
            let (path, reason) = (path.to_owned(), error.to_string());
            return Err(ConfigError::Malformed { path, reason });
        }
        let directory = path.parent().unwrap_or(Path::new(""));
        self.mistakes = mistakes::find(&self, directory);
        self.resolve(directory);
        Ok(self)
    }

    /// Reads the bootstrap file, and returns the payload of the bootstrap entry.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or is not text.
    pub fn read_bootstrap(&self) -> std::io::Result<Vec<u8>> {
        Ok(text::exact_json(folkmoot_io::input::read(
            &self.bootstrap,
        )?)?)
    }

    /// Returns the newest version of the protocols to offer.
    pub(crate) fn newest_protocol(&self) -> Version {
        let configured = self.protocol.and_then(Version::from_number);
        configured.unwrap_or(Version::NEWEST)
    }

    fn resolve(&mut self, directory: &Path) {
        for path in [
            &mut self.data,
            &mut self.bootstrap,
            &mut self.tls.ca,
            &mut self.tls.certificate,
            &mut self.tls.key,
        ] {
            // Joining an absolute path gives that path.
            *path = directory.join(&*path);
        }
        for outside in &mut self.tls.client_authority {
            outside.file = directory.join(&outside.file);
        }
        if let Some(http) = &mut self.http {
            http.resolve(directory);
        }
        let backups = self.backups.as_mut().map(|backups| &mut backups.directory);
        let audit = self.audit.as_mut().map(|audit| &mut audit.directory);
        for store in backups.into_iter().chain(audit) {
            if !Store::is_url(store) {
                *store = directory.join(&*store).to_string_lossy().into_owned();
            }
        }
        if let Some(sasl) = self
            .zookeeper
            .as_mut()
            .and_then(|section| section.sasl.as_mut())
        {
            sasl.users = directory.join(&sasl.users);
        }
        let tls = self
            .zookeeper
            .as_mut()
            .and_then(|section| section.tls.as_mut());
        if let Some(ZooKeeperTls {
            certificate,
            key,
            ca,
            ..
        }) = tls
        {
            for path in [Some(certificate), Some(key), ca.as_mut()]
                .into_iter()
                .flatten()
            {
                *path = directory.join(&*path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
id = 2
data = "data"
bootstrap = "../bootstrap.json"
[peer]
listen = "127.0.0.1:7101"
advertise = "localhost:7101"
[client]
listen = "[::1]:7201"
advertise = "localhost:7201"
[tls]
ca = "/etc/folkmoot/ca.pem"
certificate = "server.pem"
key = "server.key"
"#;

    fn parse(text: &str) -> Result<ServerConfig, ConfigError> {
        ServerConfig::from_toml(text, Path::new("conf/server.toml"))
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let config = parse(TEXT).expect("valid");
        assert_eq!(config.id, ServerId(2));
        assert_eq!(config.data, Path::new("conf/data"));
        assert_eq!(config.bootstrap, Path::new("conf/../bootstrap.json"));
        assert_eq!(config.tls.ca, Path::new("/etc/folkmoot/ca.pem"));
        assert_eq!(config.log.segment_bytes, 64 * 1024 * 1024);
    }

    #[test]
    fn the_first_release_called_the_id_member() {
        let former = parse(&TEXT.replace("id = 2", "member = 2"));
        assert_eq!(former.expect("valid"), parse(TEXT).expect("valid"));
        assert!(parse(&format!("member = 3\n{TEXT}")).is_err());
    }

    #[test]
    fn an_unknown_key_is_named_in_the_error() {
        for text in [
            format!("dta = \"x\"\n{TEXT}"),
            format!("{TEXT}\n[log]\nsegment_byte = 8388608"),
            format!("{TEXT}\ncipher = \"none\""),
        ] {
            let error = parse(&text).expect_err("an unknown key");
            assert!(matches!(error, ConfigError::Malformed { .. }), "{error}");
            assert!(error.to_string().contains("unknown field"), "{error}");
        }
    }

    #[test]
    fn only_clients_can_use_tcp() {
        let with = |table: &str| parse(&TEXT.replace(table, &format!("{table}\ntcp = false")));
        assert_eq!(with("[client]").expect("valid").client.tcp, Some(false));
        let error = with("[peer]").expect_err("a key of clients");
        assert!(error.to_string().contains("remove peer.tcp"), "{error}");
    }

    #[test]
    fn only_clients_have_a_number_of_threads() {
        let with = |table: &str, count| {
            parse(&TEXT.replace(table, &format!("{table}\nthreads = {count}")))
        };
        assert_eq!(
            with("[client]", 3).expect("valid").client.threads,
            NonZeroU8::new(3)
        );
        assert!(with("[client]", 0).is_err());
        let error = with("[peer]", 3).expect_err("a key of clients");
        assert!(error.to_string().contains("remove peer.threads"), "{error}");
    }

    #[test]
    fn segment_bytes_are_checked_at_the_caps() {
        let with = |bytes: u64| parse(&format!("{TEXT}\n[log]\nsegment_bytes = {bytes}"));
        assert!(with(SEGMENT_BYTES_MIN).is_ok());
        assert!(with(SEGMENT_BYTES_MAX).is_ok());
        for bytes in [
            SEGMENT_BYTES_MIN - 4096,
            SEGMENT_BYTES_MAX + 4096,
            SEGMENT_BYTES_MIN + 1,
        ] {
            let error = with(bytes).expect_err("beyond the caps");
            assert!(matches!(error, ConfigError::SegmentBytes { .. }), "{error}");
        }
    }

    #[test]
    fn zookeeper_is_not_served_to_other_machines_by_accident() {
        let with = |more: &str| parse(&format!("{TEXT}\n[zookeeper]\n{more}"));
        let open = "listen = \"0.0.0.0:2181\"";
        let error = with(open).expect_err("reachable without encryption");
        assert!(matches!(error, ConfigError::OpenToOthers { .. }), "{error}");
        assert!(with(&format!("{open}\ninsecure = true")).is_ok());
        let error = with("listen = \"127.0.0.1:2181\"\ntimeout_min_ms = 60000").expect_err("above");
        assert!(
            matches!(error, ConfigError::SessionTimeouts { .. }),
            "{error}"
        );
        let config = with("listen = \"127.0.0.1:2181\"").expect("valid");
        let address = "127.0.0.1:2181".parse().expect("an address");
        assert_eq!(config.zookeeper, Some(ZooKeeper::at(address)));
    }

    #[test]
    fn limits_that_the_gateway_cannot_keep_are_explained() {
        let with = |more: String| parse(&format!("{TEXT}\n[zookeeper]\n{more}"));
        for (key, valid, invalid, reason) in [
            ("request_bytes_max", 4 << 20, (4 << 20) + 1, "of the log"),
            ("request_bytes_max", 64, 63, "between 64 and"),
            ("timeout_min_ms", 400, 399, "cannot confirm"),
            ("container_check_ms", 1, 0, "at least 1 ms"),
        ] {
            with(format!("{key} = {valid}")).expect(key);
            let error = with(format!("{key} = {invalid}")).expect_err(key);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn sizes_and_durations_can_have_units() {
        let with = |[segment, every, min, max, watches]: [&str; 5]| {
            parse(&format!(
                "{TEXT}[log]\nsegment_bytes = {segment}\n\
                 [backups]\ndirectory = 'b'\nevery_minutes = {every}\n\
                 [zookeeper]\ntimeout_min_ms = {min}\ntimeout_max_ms = {max}\n\
                 watch_bytes_max = {watches}"
            ))
        };
        let bare = with(["8388608", "120", "5000", "60000", "1000"]).expect("valid");
        let typed = with(["'8MiB'", "'2h'", "'5s'", "'1m'", "'1kB'"]).expect("valid");
        assert_eq!(bare, typed);
        let error = with(["'8MiB'", "'90s'", "'5s'", "'1m'", "1"]).expect_err("a fraction");
        assert!(
            error.to_string().contains("line 19 (every_minutes)"),
            "{error}"
        );
    }

    #[test]
    fn a_written_configuration_reads_back() {
        let config = parse(TEXT).expect("valid");
        let text = toml::to_string(&config).expect("serializable");
        let back = ServerConfig::from_toml(&text, Path::new("server.toml")).expect("valid");
        assert_eq!(config, back);
    }
}
