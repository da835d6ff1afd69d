//! The network between clients and the store, with faults.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const REFUSAL: &[u8] = b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 40\r\n\r\n\
                         <Error><Code>AccessDenied</Code></Error>";

/// The faults of the network, which a test can change at any time, and its counters.
#[derive(Debug, Default)]
pub struct Link {
    /// Answers each PUT with 403, as after a change of the permissions.
    pub refuses_writes: AtomicBool,
    /// Ends each connection after about this many bytes from the store; 0 for never.
    pub cuts_after: AtomicUsize,
    /// The bytes of all requests, with their headers.
    pub uploaded: AtomicUsize,
}

impl Link {
    /// Forwards connections to `store`. Returns the address for clients.
    pub(crate) fn start(self: Arc<Self>, store: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        // The threads end with their connections, or with the test program.
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let link = Arc::clone(&self);
                std::thread::spawn(move || link.forward(&client, store));
            }
        });
        address
    }

    fn forward(&self, client: &TcpStream, store: SocketAddr) -> io::Result<()> {
        let store = TcpStream::connect(store)?;
        client.set_nodelay(true)?;
        store.set_nodelay(true)?;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let _ = self.requests(client, &store);
                store.shutdown(Shutdown::Both)
            });
            let _ = self.responses(&store, client);
            client.shutdown(Shutdown::Both)
        })
    }

    fn requests(&self, mut client: &TcpStream, mut store: &TcpStream) -> io::Result<()> {
        while let Some(bytes) = receive(client)? {
            if bytes.starts_with(b"PUT ") && self.refuses_writes.load(Ordering::Relaxed) {
                client.write_all(REFUSAL)?;
                return io::copy(&mut client, &mut io::sink()).map(drop);
            }
            self.uploaded.fetch_add(bytes.len(), Ordering::Relaxed);
            store.write_all(&bytes)?;
        }
        Ok(())
    }

    fn responses(&self, store: &TcpStream, mut client: &TcpStream) -> io::Result<()> {
        let mut sent = 0;
        while let Some(bytes) = receive(store)? {
            client.write_all(&bytes)?;
            sent += bytes.len();
            if (1..=sent).contains(&self.cuts_after.load(Ordering::Relaxed)) {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the next bytes; none at the end.
fn receive(mut from: &TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = vec![0; 16 * 1024];
    let count = from.read(&mut bytes)?;
    bytes.truncate(count);
    Ok((count > 0).then_some(bytes))
}
