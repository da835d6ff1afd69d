//! The TCP port for clients, which has the address of their UDP port. HTTP can listen there too, and
//! then passes on the connections of these clients.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_io::accept::next_connection;
use folkmoot_proto::handshake::{Protocol, Version};
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::config::ServerConfig;
use crate::lock::lock;
use crate::shares::SharedPool;
use crate::transport::canonical;

/// The number of connections that wait to be accepted. All clients of a failed server arrive at once.
const BACKLOG: u16 = 4096;
/// The bytes of a connection that are searched for the name of the protocol.
const HELLO_BYTES_MAX: usize = 4096;
/// The pause before the rest of an incomplete hello is expected.
const HELLO_PAUSE: Duration = Duration::from_millis(20);
/// The first byte of a TLS handshake (RFC 8446 §5.1).
const HANDSHAKE: u8 = 22;

/// The open files that clients leave to the rest of the server, which could otherwise not write its log.
pub(crate) const OTHER_FILES: u64 = 512;

/// The TLS settings for new connections.
pub(crate) type Settings = Arc<Mutex<Arc<rustls::ServerConfig>>>;

/// The part of the port that any thread can use. Cheap to clone. The default takes no connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Port {
    /// The address, and the queue for the connections that HTTP has accepted.
    shared: Option<(SocketAddr, mpsc::Sender<std::net::TcpStream>)>,
    pub(crate) open: SharedPool,
}

/// Returns a `part` of the limit of open files.
pub(crate) fn files(part: impl FnOnce(u64) -> u64) -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(part(files)).unwrap_or(usize::MAX)
}

/// Returns the number of sockets for the clients of all listeners. If they could take every file, the server
/// could not write its log. So it reserves [`OTHER_FILES`], but at most a quarter, so that clients still get some.
pub(crate) fn sockets_max() -> usize {
    files(|files| files - OTHER_FILES.min(files / 4))
}

/// The port before its listener runs.
pub(crate) struct Bound {
    pub(crate) port: Port,
    listener: Option<TcpListener>,
    passed: mpsc::Receiver<std::net::TcpStream>,
}

/// Binds the port at the `address` of the UDP socket. A server that lacks it still serves QUIC, and
/// configurations of earlier releases may use the number for something else.
pub(crate) fn bind(config: &ServerConfig, address: SocketAddr) -> Bound {
    let (sender, passed) = mpsc::channel(BACKLOG.into());
    let is_wanted = config.client.tcp != Some(false);
    let http = config.http.iter().flat_map(|http| {
        let secure = http.tls.as_ref().map(|tls| tls.listen);
        http.listen.into_iter().chain(secure)
    });
    let has_http = |address| http.clone().any(|http| covers(http, address));
    let only_v6 = has_http((Ipv4Addr::UNSPECIFIED, address.port()).into());
    let listener = (is_wanted && !has_http(address)).then(|| listen(address, only_v6));
    let listener = listener.transpose().unwrap_or_else(|error| {
        tracing::warn!(
            "clients cannot fall back to TCP, because {address} is not available ({error}): free \
             that TCP port, or set client.tcp = false"
        );
        None
    });
    let port = Port {
        shared: is_wanted.then_some((address, sender)),
        open: SharedPool::default(),
    };
    Bound {
        port,
        listener,
        passed,
    }
}

/// Returns whether a socket that listens at `wide` takes the connections to `address`.
fn covers(wide: SocketAddr, address: SocketAddr) -> bool {
    let (ip, other) = (wide.ip().to_canonical(), address.ip().to_canonical());
    let is_any = ip.is_unspecified() && (ip.is_ipv6() || other.is_ipv4());
    wide.port() == address.port() && (ip == other || is_any)
}

pub(crate) fn listen(address: SocketAddr, only_v6: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(only_v6)?;
    }
    // The connections of the former process must not keep a restarted server from its port.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG.into())?;
    Ok(socket.into())
}

impl Port {
    pub(crate) fn connections(&self) -> usize {
        self.open.total()
    }

    /// Takes a connection that HTTP has accepted, if it comes from a client of frames. Otherwise,
    /// returns it unread.
    pub(crate) async fn divert(&self, stream: TcpStream) -> io::Result<Option<TcpStream>> {
        let local = stream.local_addr()?;
        match &self.shared {
            Some((own, queue)) if covers(*own, local) && offers_frames(&stream).await? => {
                // Beyond the backlog, the client tries again.
                let _ = queue.try_send(stream.into_std()?);
                Ok(None)
            }
            _ => Ok(Some(stream)),
        }
    }
}

/// Waits for the first bytes of a connection. Returns whether they are a hello of TLS that offers the
/// protocol of clients.
async fn offers_frames(stream: &TcpStream) -> io::Result<bool> {
    let (mut buffer, name) = (
        vec![0; HELLO_BYTES_MAX],
        Protocol::Client.name(Version::OLDEST),
    );
    loop {
        let length = stream.peek(&mut buffer).await?;
        let [HANDSHAKE, record @ ..] = buffer.split_at(length).0 else {
            return Ok(false);
        };
        if let [_, _, high, low, hello @ ..] = record
            && (hello.len() >= u16::from_be_bytes([*high, *low]).into() || length == buffer.len())
        {
            return Ok(hello.windows(name.len()).any(|bytes| bytes == name));
        }
        tokio::time::sleep(HELLO_PAUSE).await;
    }
}

/// The source of new connections.
pub(crate) struct Arrivals {
    listener: Option<tokio::net::TcpListener>,
    passed: mpsc::Receiver<std::net::TcpStream>,
    settings: Settings,
}

impl Arrivals {
    /// Must be called within the runtime of clients.
    pub(crate) fn new(bound: Bound, settings: Settings) -> io::Result<Self> {
        let listener = bound.listener.map(tokio::net::TcpListener::from_std);
        Ok(Self {
            listener: listener.transpose()?,
            passed: bound.passed,
            settings,
        })
    }

    pub(crate) fn tls(&self) -> Arc<rustls::ServerConfig> {
        lock(&self.settings).clone()
    }

    /// Waits for a connection, and returns it with the client's address.
    pub(crate) async fn next(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let own = async { Some(next_connection(self.listener.as_ref()?, "client").await) };
            let (stream, from) = tokio::select! {
                Some(accepted) = own => accepted,
                Some(passed) = self.passed.recv() => match (passed.peer_addr(), TcpStream::from_std(passed)) {
                    (Ok(from), Ok(stream)) => (stream, from),
                    // The client has left.
                    (Err(_), _) => continue,
                    (_, Err(error)) => {
                        tracing::warn!(%error, "cannot take a client's connection from the HTTP listener");
                        continue;
                    }
                },
                else => std::future::pending().await,
            };
            return (stream, canonical(from));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_covers_its_own_address_or_all_of_its_families() {
        for (wide, address, expected) in [
            ("10.0.0.1:1", "10.0.0.1:1", true),
            ("10.0.0.1:1", "[::ffff:10.0.0.1]:1", true),
            ("0.0.0.0:1", "10.0.0.1:1", true),
            ("[::]:1", "0.0.0.0:1", true),
            ("0.0.0.0:1", "[::]:1", false),
            ("127.0.0.1:1", "0.0.0.0:1", false),
            ("0.0.0.0:1", "10.0.0.1:2", false),
        ] {
            let covered = covers(wide.parse().unwrap(), address.parse().unwrap());
            assert_eq!(covered, expected, "{wide} {address}");
        }
    }
}
