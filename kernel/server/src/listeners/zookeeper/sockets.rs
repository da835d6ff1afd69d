//! The listening sockets, and the limits on the number of connections.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, TcpListener};

use folkmoot_zookeeper::sasl::Sasl;
use rustix::process::{Resource, getrlimit};
use socket2::SockRef;

use super::tls::Certificates;
use crate::config::{Tls, ZooKeeper, ZooKeeperSasl};
use crate::error::StartError;
use crate::transport::tcp::OTHER_FILES;

/// Maximum number of connections.
const CONNECTIONS_MAX: u64 = 64 * 1024;
/// The number of connections that wait to be accepted. All clients of a failed server arrive at
/// once, and those beyond it wait for a second.
pub(super) const BACKLOG: i32 = 4096;

/// A listening socket, with TLS or without.
pub(super) type Socket = (TcpListener, Option<Certificates>);

/// The listener before its start.
pub(crate) struct Bound {
    pub(super) config: ZooKeeper,
    pub(super) sockets: Vec<Socket>,
    pub(super) sasl: Option<Sasl>,
}

/// Binds the configured sockets. Returns none if there are none.
pub(crate) fn bind(config: Option<ZooKeeper>, cluster: &Tls) -> Result<Option<Bound>, StartError> {
    let Some(config) = config else {
        return Ok(None);
    };
    let sasl = config.sasl.as_ref().map(ZooKeeperSasl::load).transpose()?;
    let mut sockets = Vec::new();
    if let Some(address) = config.listen {
        sockets.push((listen("zookeeper", address)?, None));
    }
    if let Some(secure) = &config.tls {
        let certificates = Certificates::load(secure, cluster)?;
        sockets.push((listen("zookeeper.tls", secure.listen)?, Some(certificates)));
    }
    Ok((!sockets.is_empty()).then_some(Bound {
        config,
        sockets,
        sasl,
    }))
}

/// Checks the files that [`bind`] reads.
pub(crate) fn check_files(config: &ZooKeeper, cluster: &Tls) -> Result<(), StartError> {
    config.sasl.as_ref().map(ZooKeeperSasl::load).transpose()?;
    if let Some(secure) = &config.tls {
        Certificates::load(secure, cluster)?;
    }
    Ok(())
}

fn listen(what: &'static str, address: SocketAddr) -> Result<TcpListener, StartError> {
    let socket = TcpListener::bind(address).and_then(|socket| {
        socket.set_nonblocking(true)?;
        SockRef::from(&socket).listen(BACKLOG)?;
        Ok(socket)
    });
    socket.map_err(|source| StartError::listening(what, address, source))
}

/// Returns the number of connections that are possible. Each needs a file descriptor, and a server
/// without free ones could not write its log.
fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current;
    let slots = files.map_or(CONNECTIONS_MAX, |files| files.saturating_sub(OTHER_FILES));
    usize::try_from(slots.min(CONNECTIONS_MAX)).unwrap_or(usize::MAX)
}

/// The reason a connection is refused, with the number of open ones.
#[derive(Debug, thiserror::Error)]
pub(super) enum TooMany {
    #[error("the server has {0} connections: add servers, or raise the limit of open files")]
    InAll(usize),
    #[error(
        "its address has {0} connections: raise `connections_per_address_max`, whose default follows the limit of open files"
    )]
    FromAddress(usize),
}

impl TooMany {
    /// Returns the reason for the server's status.
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::InAll(_) => {
                "they have too many connections: add servers, or raise LimitNOFILE or ulimit -n"
            }
            Self::FromAddress(_) => {
                "an address has too many connections: find it in the log, or raise \
                 connections_per_address_max, whose default follows LimitNOFILE or ulimit -n"
            }
        }
    }
}

/// Counts the open connections, so that one machine cannot keep all others from connecting.
#[derive(Debug)]
pub(super) struct Slots {
    free: usize,
    pub(super) per_address_max: usize,
    taken: HashMap<IpAddr, usize>,
}

impl Slots {
    pub(super) fn new(config: &ZooKeeper) -> Self {
        let free = connections_max();
        Self {
            free,
            per_address_max: config
                .connections_per_address_max
                .map_or(free / 4 * 3, usize::from),
            taken: HashMap::new(),
        }
    }

    /// Takes a slot for a connection, or returns why there is none.
    pub(super) fn take(&mut self, address: IpAddr) -> Result<(), TooMany> {
        let taken = self.taken.get(&address).copied().unwrap_or_default();
        if self.free == 0 {
            return Err(TooMany::InAll(connections_max()));
        }
        if taken >= self.per_address_max {
            return Err(TooMany::FromAddress(taken));
        }
        self.free -= 1;
        self.taken.insert(address, taken + 1);
        Ok(())
    }

    pub(super) fn release(&mut self, address: IpAddr) {
        self.free += 1;
        if let Some(taken @ 2..) = self.taken.remove(&address) {
            self.taken.insert(address, taken - 1);
        }
    }
}
