//! Attempts to connect to a peer, and the reasons why they fail.

use std::net::SocketAddr;
use std::time::Duration;

use folkmoot_io::names::Names;
use folkmoot_proto::handshake::{Version, server_name};
use folkmoot_proto::{Digest, ServerId};
use rustls::pki_types::CertificateDer;

use super::{PeersContext, peer_certificate, peer_version};
use crate::lock::lock;

/// The time for which most attempts wait for a name, and for one address. It is short, because QUIC waits
/// longer before each retransmission, while a new attempt sends a packet immediately.
pub(super) const QUICK_TIMEOUT: Duration = Duration::from_millis(750);
/// The same for a handshake that needs two round trips through a full queue. QUIC's idle timeout limits each to 3 s.
pub(super) const PATIENT_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum number of addresses tried for a peer's name: two address families, and a few networks.
const ADDRESSES_MAX: usize = 8;

/// The reason a peer could not be reached. Another attempt follows.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("no answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("no answer, and the last error of sending to {0} is: {1}")]
    Send(SocketAddr, std::io::Error),
    #[error("the name server has not answered yet")]
    ResolveTimeout,
    #[error("cannot resolve the address: {0}")]
    Resolve(String),
    #[error("it has only IPv6 addresses, which need peer.listen = \"[::]:PORT\" in server.toml")]
    NoAddress,
    #[error("its key is revoked")]
    Revoked,
    #[error(
        "it supports no protocol version from {} to {}",
        Version::OLDEST,
        Version::NEWEST
    )]
    Version,
    #[error("{0}")]
    Connect(#[from] folkmoot_quic::ConnectError),
    #[error("{0}")]
    Connection(#[from] folkmoot_quic::ConnectionError),
}

/// A connection that this server has dialled.
pub(super) struct Connected {
    pub(super) connection: folkmoot_quic::Connection,
    /// The name that was dialled.
    pub(super) address: String,
    /// The beginning of the handshake (rule R52).
    pub(super) began: tokio::time::Instant,
    pub(super) version: Version,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) key: Digest,
    pub(super) chain: Vec<Digest>,
}

/// The attempts to connect to one peer.
pub(super) struct Attempts<'a> {
    pub(super) endpoint: &'a folkmoot_quic::Endpoint,
    pub(super) names: &'a Names,
    pub(super) context: &'a PeersContext,
    pub(super) peer: ServerId,
    /// The time for a name, and for each of its addresses.
    pub(super) timeout: Duration,
    /// The first of these attempts. Some errors of sending come only every few seconds.
    pub(super) began: std::time::Instant,
}

impl Attempts<'_> {
    /// Makes one attempt for each address of a name.
    pub(super) async fn connect(&self, name: &str) -> Result<Connected, DialError> {
        let found = tokio::time::timeout(self.timeout, self.names.addresses(name)).await;
        let found = found.map_err(|_| DialError::ResolveTimeout)?;
        let has_ipv6 = self.endpoint.local_addr().is_ok_and(|own| own.is_ipv6());
        let addresses = found
            .map_err(|error| DialError::Resolve(error.to_string()))?
            .into_iter();
        let addresses = addresses.filter(|address| has_ipv6 || address.is_ipv4());
        let send_error = |address| self.endpoint.send_error(address, self.began);
        let dial = |address| self.dial(name, address);
        first_that_answers(addresses, self.timeout, dial, send_error).await
    }

    async fn dial(&self, name: &str, address: SocketAddr) -> Result<Connected, DialError> {
        let keys = &self.context.keys;
        let config = lock(&self.context.dial_config).clone();
        let began = tokio::time::Instant::now();
        let connecting = self
            .endpoint
            .connect_with(config, address, &server_name(self.peer))?;
        let connection = connecting.await?;
        let (certificate, chain) = peer_certificate(&connection).ok_or(DialError::Revoked)?;
        let key = *chain
            .first()
            .filter(|_| !chain.iter().any(|key| keys.is_revoked(*key)))
            .ok_or(DialError::Revoked)?;
        keys.set_peer(self.peer, key);
        let version = peer_version(&connection).ok_or(DialError::Version)?;
        Ok(Connected {
            connection,
            address: name.to_owned(),
            began,
            version,
            certificate,
            key,
            chain,
        })
    }
}

/// Dials one address after the other, until one answers in time. Returns the last error if none
/// does.
async fn first_that_answers<T, Dialling>(
    addresses: impl Iterator<Item = SocketAddr>,
    timeout: Duration,
    dial: impl Fn(SocketAddr) -> Dialling,
    send_error: impl Fn(SocketAddr) -> Option<std::io::Error>,
) -> Result<T, DialError>
where
    Dialling: Future<Output = Result<T, DialError>>,
{
    let mut answer = Err(DialError::NoAddress);
    for address in addresses.take(ADDRESSES_MAX) {
        let explain_silence = |_| match send_error(address) {
            Some(error) => Err(DialError::Send(address, error)),
            None => Err(DialError::Timeout(timeout)),
        };
        let in_time = tokio::time::timeout(timeout, dial(address)).await;
        answer = in_time.unwrap_or_else(explain_silence);
        if answer.is_ok() {
            break;
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name can have an address that is unreachable, for example in another network.
    #[tokio::test]
    async fn every_address_of_a_name_is_dialled() {
        let addresses = ["192.0.2.1:1", "192.0.2.2:1", "192.0.2.3:1"];
        let addresses = addresses.map(|address| address.parse().expect("an address"));
        let [refuses, silent, answers] = addresses;
        let dial = |address| async move {
            if address == silent {
                std::future::pending::<()>().await;
            }
            match address == refuses {
                true => Err(DialError::Version),
                false => Ok(address),
            }
        };
        let dialled = first_that_answers(addresses.into_iter(), QUICK_TIMEOUT, dial, |_| None);
        assert_eq!(dialled.await.expect("one answers"), answers);
        let none = first_that_answers(std::iter::empty(), QUICK_TIMEOUT, dial, |_| None);
        assert!(matches!(none.await, Err(DialError::NoAddress)));
    }
}
