//! The hosts that refuse the packets of a socket.
//!
//! A host refuses packets for a port that no process uses, so this is the quickest sign of a crash.
//! Linux sends each other host six such errors, and then one per second. QUIC's own packets use them
//! up within milliseconds, so the errors for exactly these packets must be read (`IP_RECVERR`).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc::{sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};

/// Attempts to send a packet. An error for an earlier packet fails the next one, whatever its
/// destination.
const SEND_ATTEMPTS: usize = 3;

/// Lets a socket keep the errors of its packets. If that fails, only silence shows a crash.
pub fn report(socket: &UdpSocket) {
    let _ = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
    let _ = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
}

/// Sends a packet on such a socket.
///
/// # Errors
///
/// Only if the socket's buffer is full. After other errors, QUIC treats the packet as lost.
pub fn send(attempt: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for _ in 0..SEND_ATTEMPTS {
        match attempt() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {}
            sent => return sent,
        }
    }
    Ok(())
}

/// Takes the next error. Returns the canonical destination of its packet, if it is a refusal.
///
/// # Errors
///
/// `WouldBlock` if no error is left.
pub fn take(socket: &UdpSocket) -> io::Result<Option<SocketAddr>> {
    // The options of QUIC add control messages of their own.
    let mut control = nix::cmsg_space!(sock_extended_err, sockaddr_in6, [u8; 256]);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let socket = socket.as_raw_fd();
    let error = recvmsg::<SockaddrStorage>(socket, &mut [], Some(&mut control), flags)?;
    let is_refusal = |message| {
        matches!(message, ControlMessageOwned::Ipv4RecvErr(error, _)
                | ControlMessageOwned::Ipv6RecvErr(error, _)
                if error.ee_errno == Errno::ECONNREFUSED as u32)
    };
    let is_refused = error.cmsgs().is_ok_and(|mut all| all.any(is_refusal));
    let address = error.address.filter(|_| is_refused).and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
        v4.or(address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
    });
    Ok(address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())))
}
