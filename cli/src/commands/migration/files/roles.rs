//! Asks a ZooKeeper server whether it runs and leads. `srvr` is the one word that it answers by default.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 4096;

/// A server that accepts connections.
pub(super) struct Role {
    pub(super) address: String,
    pub(super) leads: bool,
    /// `None` during an election, and behind TLS.
    pub(super) zxid: Option<i64>,
    clients: usize,
}

pub(super) fn ask(address: &str) -> Option<Role> {
    let mut sockets = address.to_socket_addrs().ok()?;
    let mut stream = sockets.find_map(|it| TcpStream::connect_timeout(&it, ANSWER_WITHIN).ok())?;
    let mut text = String::new();
    // A server that does not answer is running all the same.
    let _ = stream
        .set_read_timeout(Some(ANSWER_WITHIN))
        .and_then(|()| stream.write_all(b"srvr"))
        .and_then(|()| stream.take(ANSWER_BYTES_MAX).read_to_string(&mut text));
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    // The gateway can have taken over ZooKeeper's port.
    (!text.to_lowercase().contains("folkmoot")).then(|| Role {
        address: address.to_owned(),
        leads: matches!(field("Mode: "), Some("leader" | "standalone")),
        // The question has a connection, too.
        clients: field("Connections: ")
            .and_then(|it| it.parse::<usize>().ok()?.checked_sub(1))
            .unwrap_or(0),
        zxid: field("Zxid: 0x").and_then(|digits| i64::from_str_radix(digits, 16).ok()),
    })
}

/// Returns the number of connections that these servers report.
pub(crate) fn clients(addresses: impl Iterator<Item = String>) -> usize {
    addresses
        .filter_map(|it| ask(&it))
        .map(|role| role.clients)
        .sum()
}
