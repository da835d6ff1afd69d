//! Reads the metrics and probes of a server.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The time limit of a response. A paused server accepts connections, and sends nothing.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Requests a path, and returns the status and the body.
///
/// # Errors
///
/// Fails if the server does not answer.
pub fn get(address: &str, path: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let parsed = response
        .split_once("\r\n\r\n")
        .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned())));
    parsed.ok_or_else(|| io::Error::other(format!("not a response: {response:?}")))
}

/// Returns the value of the first series that has this name and at least these labels.
#[must_use]
pub fn value(metrics: &str, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    metrics.lines().find_map(|line| {
        let (all, value) = line
            .strip_prefix(name)?
            .strip_prefix('{')?
            .rsplit_once("} ")?;
        let has = |(label, of): &(&str, &str)| all.contains(&format!("{label}={of:?}"));
        labels.iter().all(has).then(|| value.parse().ok())?
    })
}
