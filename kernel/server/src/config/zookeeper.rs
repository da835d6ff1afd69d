//! The section `[zookeeper]`.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use folkmoot_io::units;

use super::ZooKeeperSasl;

/// The listeners for ZooKeeper's clients.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZooKeeper {
    /// The local address for connections without encryption, `IP:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// Permits addresses at which clients on other machines need no certificate. Everybody who can
    /// connect can use the nodes below `/zk`.
    #[serde(default)]
    pub insecure: bool,
    /// The shortest session timeout. Shorter ones are extended to it.
    #[serde(default = "default_timeout_min_ms", deserialize_with = "units::millis")]
    pub timeout_min_ms: u32,
    /// The longest session timeout. Longer ones are cut to it.
    #[serde(default = "default_timeout_max_ms", deserialize_with = "units::millis")]
    pub timeout_max_ms: u32,
    /// The name and the hash of the password of a user who may do everything, as in ZooKeeper's
    /// `superDigest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub super_digest: Option<String>,
    /// The hash with which an entry for `auth` is stored, like ZooKeeper's `digestAlg`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest_algorithm: Option<folkmoot_zookeeper::DigestAlgorithm>,
    /// Lets clients that ask for it read while this server has no leader, like ZooKeeper's
    /// `readonlymode.enabled`.
    #[serde(default)]
    pub read_only_mode: bool,
    /// Permits the commands `dump`, `wchc`, `wchp` and `hash`, which reveal nodes regardless of their
    /// access control lists.
    #[serde(default)]
    pub dump: bool,
    /// The number of connections from one IP address, like ZooKeeper's `maxClientCnxns`. By default,
    /// three quarters of all that are possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections_per_address_max: Option<NonZeroUsize>,
    /// The memory for watches. Beyond it, the client that uses the most is disconnected.
    #[serde(default = "default_watch_bytes_max", deserialize_with = "units::bytes")]
    pub watch_bytes_max: usize,
    /// The size of a request, like ZooKeeper's `jute.maxbuffer`.
    #[serde(default, deserialize_with = "units::optional_bytes")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_bytes_max: Option<usize>,
    /// The time between two searches for empty containers, like ZooKeeper's
    /// `znode.container.checkIntervalMs`. The leader's value applies.
    #[serde(default, deserialize_with = "some_millis")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_check_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ZooKeeperTls>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<ZooKeeperSasl>,
}

/// The listener with TLS for ZooKeeper's clients. Paths are those of PEM files.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZooKeeperTls {
    /// The local address, `IP:PORT`.
    pub listen: SocketAddr,
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authority for the certificates of clients. Without it, clients need none, which
    /// [`ZooKeeper::insecure`] must permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
}

fn some_millis<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    match units::millis(from)? {
        0 => Err(serde::de::Error::custom(
            "the interval must be at least 1 ms",
        )),
        millis => Ok(Some(millis)),
    }
}

const fn default_watch_bytes_max() -> usize {
    folkmoot_zookeeper::WATCH_BYTES_MAX
}

impl ZooKeeper {
    /// Returns the default configuration for an address without encryption.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen: Some(listen),
            insecure: false,
            timeout_min_ms: default_timeout_min_ms(),
            timeout_max_ms: default_timeout_max_ms(),
            super_digest: None,
            digest_algorithm: None,
            read_only_mode: false,
            dump: false,
            connections_per_address_max: None,
            watch_bytes_max: default_watch_bytes_max(),
            request_bytes_max: None,
            container_check_ms: None,
            tls: None,
            sasl: None,
        }
    }

    /// Returns an address at which clients on other machines need no certificate.
    pub(super) fn open_to_others(&self) -> Option<SocketAddr> {
        let without_certificates = self.tls.as_ref().filter(|tls| tls.ca.is_none());
        let addresses = [self.listen, without_certificates.map(|tls| tls.listen)];
        let mut addresses = addresses.into_iter().flatten();
        addresses.find(|address| !address.ip().is_loopback())
    }
}

const fn default_timeout_min_ms() -> u32 {
    folkmoot_zookeeper::TIMEOUTS_MS.0
}

const fn default_timeout_max_ms() -> u32 {
    folkmoot_zookeeper::TIMEOUTS_MS.1
}
