//! Accepts TCP connections, for all listeners. Each of them applies its own limits.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

/// The pause after a failure. If the process has too many open files, the connection stays in the
/// backlog, and the next attempt would fail at once.
const PAUSE: Duration = Duration::from_millis(100);

/// Waits for the next connection, and returns it with the address of its other end. Cancel safe.
///
/// After a failure, this pauses and tries again. It logs each failure with `section`,
/// the listener's section in the configuration.
pub async fn next_connection(listener: &TcpListener, section: &str) -> (TcpStream, SocketAddr) {
    until_accepted(section, || listener.accept()).await
}

async fn until_accepted<T, F>(section: &str, mut accept: impl FnMut() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        match accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!(%error, "cannot accept a connection at {section}.listen"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// The error of a process that has too many open files.
    const EMFILE: i32 = 24;

    #[tokio::test]
    async fn a_listener_without_free_files_pauses_and_loses_no_connection() {
        let listener = &TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let client = client.await.unwrap();
        let mut attempts = Vec::new();
        let accept = || {
            attempts.push(Instant::now());
            let has_files = attempts.len() > 2;
            async move {
                match has_files {
                    true => listener.accept().await,
                    false => Err(io::Error::from_raw_os_error(EMFILE)),
                }
            }
        };
        let (_, from) = until_accepted("test", accept).await;
        assert_eq!(from, client.local_addr().unwrap());
        assert_eq!(attempts.len(), 3);
        assert!(attempts.is_sorted_by(|earlier, later| *earlier + PAUSE <= *later));
    }
}
