//! The errors of the packets that a socket sends, and among them the hosts that refuse its packets.
//!
//! A host refuses packets for a port that no process uses, so this is the quickest sign of a crash.
//! Linux sends each other host six such errors, and then one per second. QUIC's own packets use them
//! up within milliseconds, so the errors for exactly these packets must be read (`IP_RECVERR`).

use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use nix::errno::Errno;
use nix::libc::{sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};

/// Attempts to send a packet. An error for an earlier packet fails the next one, whatever its
/// destination.
const SEND_ATTEMPTS: usize = 3;
/// The destinations whose last error is kept.
const DESTINATIONS_MAX: usize = 64;

/// Lets a socket keep the errors of its packets. If that fails, only silence shows a crash.
pub fn report(socket: &UdpSocket) {
    let _ = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
    let _ = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
}

/// The last error for each recent destination of such a socket. QUIC treats their packets as lost, so a
/// local firewall or a missing route would otherwise look like a host that does not answer.
#[derive(Debug, Default)]
pub struct SendErrors(Mutex<VecDeque<Failure>>);

#[derive(Clone, Copy, Debug)]
struct Failure {
    destination: SocketAddr,
    error: Errno,
    at: Instant,
}

impl SendErrors {
    /// Sends a packet.
    ///
    /// # Errors
    ///
    /// Only if the socket's buffer is full. Other errors are recorded.
    pub fn send(&self, to: SocketAddr, attempt: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let mut last = None;
        for _ in 0..SEND_ATTEMPTS {
            match attempt() {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    last = error.raw_os_error().map(Errno::from_raw);
                }
                sent => return sent,
            }
        }
        // A refusal always concerns an earlier packet, and `take` finds its destination.
        if let Some(error) = last.filter(|error| *error != Errno::ECONNREFUSED) {
            self.record(canonical(to), error);
        }
        Ok(())
    }

    /// Takes the next error that the network has reported. Returns the canonical destination of its packet,
    /// if it is a refusal.
    ///
    /// # Errors
    ///
    /// `WouldBlock` if no error is left.
    pub fn take(&self, socket: &UdpSocket) -> io::Result<Option<SocketAddr>> {
        // The options of QUIC add control messages of their own.
        let mut control = nix::cmsg_space!(sock_extended_err, sockaddr_in6, [u8; 256]);
        let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
        let socket = socket.as_raw_fd();
        let report = recvmsg::<SockaddrStorage>(socket, &mut [], Some(&mut control), flags)?;
        let number = |message| match message {
            ControlMessageOwned::Ipv4RecvErr(error, _)
            | ControlMessageOwned::Ipv6RecvErr(error, _) => i32::try_from(error.ee_errno).ok(),
            _ => None,
        };
        let number = report.cmsgs().ok().and_then(|mut all| all.find_map(number));
        let destination = report.address.and_then(|address| {
            let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
            v4.or(address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
        });
        let (Some(destination), Some(number)) = (destination.map(canonical), number) else {
            return Ok(None);
        };
        let error = Errno::from_raw(number);
        self.record(destination, error);
        Ok((error == Errno::ECONNREFUSED).then_some(destination))
    }

    /// Returns the last error of a packet to this destination, if there was one after `since`.
    #[must_use]
    pub fn last(&self, destination: SocketAddr, since: Instant) -> Option<io::Error> {
        let is_wanted = |it: &&Failure| it.destination == canonical(destination) && it.at >= since;
        self.failures()
            .iter()
            .find(is_wanted)
            .map(|it| it.error.into())
    }

    fn record(&self, destination: SocketAddr, error: Errno) {
        // QUIC searches for the largest packet that fits, so this one is expected.
        if error == Errno::EMSGSIZE {
            return;
        }
        let mut failures = self.failures();
        let place = failures.iter().position(|it| it.destination == destination);
        let former = place.and_then(|place| failures.remove(place));
        if former.is_none_or(|former| former.error != error) {
            tracing::debug!(%destination, %error, "cannot send a packet");
        }
        let at = Instant::now();
        failures.push_front(Failure {
            destination,
            error,
            at,
        });
        failures.truncate(DESTINATIONS_MAX);
    }

    fn failures(&self) -> MutexGuard<'_, VecDeque<Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_error_is_kept_for_its_own_destination() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let errors = SendErrors::default();
        let began = Instant::now();
        for (port, error, is_kept) in [
            (1, Errno::EPERM, true),
            (1, Errno::ENETUNREACH, true),
            (2, Errno::EMSGSIZE, false),
            (3, Errno::ECONNREFUSED, false),
        ] {
            assert!(errors.send(address(port), || Err(error.into())).is_ok());
            let last = errors.last(address(port), began);
            let number = last.and_then(|it| it.raw_os_error());
            assert_eq!(number, is_kept.then_some(error as i32));
        }
        let later = Instant::now() + std::time::Duration::from_secs(1);
        assert!(errors.last(address(1), later).is_none());
    }
}
