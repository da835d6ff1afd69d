//! Asks a ZooKeeper server whether it runs and leads. `srvr` is the one word that it answers by default.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::thread;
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

/// Asks all servers at once, so that the waits for silent ones do not add up.
pub(super) fn ask_all(addresses: impl Iterator<Item = String>) -> Vec<Role> {
    let asked = Vec::from_iter(addresses.map(|it| thread::spawn(move || ask(&it))));
    asked
        .into_iter()
        .filter_map(|it| {
            it.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
        .collect()
}

fn ask(address: &str) -> Option<Role> {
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
    ask_all(addresses).iter().map(|role| role.clients).sum()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn no_question_waits_for_another_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let count = thread::spawn(move || clients(std::iter::repeat_n(address, 2)));
        for (mut stream, _) in [listener.accept().unwrap(), listener.accept().unwrap()] {
            stream.read_exact(&mut [0; 4]).unwrap();
            stream.write_all(b"Connections: 3\n").unwrap();
        }
        assert_eq!(count.join().unwrap(), 4);
    }
}
