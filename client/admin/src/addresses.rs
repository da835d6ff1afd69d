//! The addresses of servers. Those with which no cluster can work are refused.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use folkmoot_proto::ServerId;
use serde::{Deserialize, Serialize};

use crate::Failure;

/// The limits of a host name, and of each part between its dots (RFC 1035 §2.3.4).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A server of a new cluster, as text `ID=HOST:PEERPORT/CLIENTPORT`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ServerSpec {
    pub id: ServerId,
    pub addresses: Addresses,
}

/// The addresses of a server, as text and in JSON `HOST:PEERPORT/CLIENTPORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// In one spelling, so that equal addresses are equal texts.
    host: String,
    peer_port: u16,
    client_port: u16,
}

/// The reason why the addresses of a server, or its id, are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    #[error("{text:?} is not of the form HOST:PEERPORT/CLIENTPORT, such as 10.0.0.1:7101/7201")]
    MalformedAddresses { text: String },
    #[error("{text:?} is not of the form ID=HOST:PEERPORT/CLIENTPORT")]
    MalformedServer { text: String },
    #[error("server ids start at 1")]
    ZeroId,
    #[error("the host {host:?} {problem}")]
    Host { host: String, problem: BadHost },
    #[error("nobody can connect to port 0: choose a port from 1 to 65535")]
    ZeroPort,
    #[error("port {port} is given twice: other servers and clients need a port each")]
    DuplicatePort { port: u16 },
}

/// The problem of a host. Its message continues a sentence that names the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadHost {
    #[error("is not the address of one machine: give the address that others connect to")]
    NotUnicast,
    #[error("is link-local, and needs an interface: use another address of the machine")]
    LinkLocal,
    #[error("is a URL: give only the host")]
    Url,
    #[error("contains a space: remove it")]
    Space,
    #[error("contains a port: a server has two, as in HOST:7101/7201, and none for elections")]
    Port,
    #[error("is neither an IP address nor a host name")]
    Malformed,
}

impl ServerSpec {
    /// Parses `ID=HOST:PEERPORT/CLIENTPORT`.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let bad = || AddressError::MalformedServer { text: text.into() };
        let (id, addresses) = text.trim().split_once('=').ok_or_else(bad)?;
        match id.parse().map_err(|_| bad())? {
            0 => Err(AddressError::ZeroId),
            id => Ok(Self {
                id: ServerId(id),
                addresses: Addresses::parse(addresses)?,
            }),
        }
    }
}

impl Addresses {
    /// Parses `HOST:PEERPORT/CLIENTPORT`.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let bad = || AddressError::MalformedAddresses { text: text.into() };
        let (host, ports) = text.rsplit_once(':').ok_or_else(bad)?;
        let (peer, client) = ports.split_once('/').ok_or_else(bad)?;
        let port = |text: &str| text.parse().map_err(|_| bad());
        Self::try_new(host, port(peer)?, port(client)?)
    }

    pub fn try_new(host: &str, peer_port: u16, client_port: u16) -> Result<Self, AddressError> {
        let host = checked_host(host)?;
        if peer_port == 0 || client_port == 0 {
            return Err(AddressError::ZeroPort);
        }
        if peer_port == client_port {
            return Err(AddressError::DuplicatePort { port: peer_port });
        }
        Ok(Self {
            host,
            peer_port,
            client_port,
        })
    }

    pub fn peer(&self) -> String {
        format!("{}:{}", self.host, self.peer_port)
    }

    pub fn client(&self) -> String {
        format!("{}:{}", self.host, self.client_port)
    }

    /// Returns the addresses to listen on, for other servers and for clients: the host itself if it
    /// is an IP address or `localhost`, and all addresses of both families if it is another name.
    pub(crate) fn listen(&self) -> [SocketAddr; 2] {
        let ip = match literal(&self.host) {
            Some(ip) => ip,
            None if self.host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            None => Ipv6Addr::UNSPECIFIED.into(),
        };
        [self.peer_port, self.client_port].map(|port| SocketAddr::new(ip, port))
    }

    /// Checks that this server can reach the one at `other`, a `HOST:PORT`. A socket that is bound
    /// to an address of one family cannot send to the other family.
    pub(crate) fn check_family(&self, other: &str) -> Result<(), Failure> {
        let host = other.rsplit_once(':').map_or(other, |(host, _)| host);
        match (literal(&self.host), literal(host)) {
            (Some(own), Some(ip)) if own.is_ipv4() != ip.is_ipv4() => {
                Err(Failure::configuration(format!(
                    "the servers at {own} and {ip} cannot reach each other: use IPv4 for all \
                     servers, or IPv6, or host names"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that the servers of a new cluster can all listen, and reach each other.
pub fn check_together(servers: &[ServerSpec]) -> Result<(), Failure> {
    let mut taken: Vec<(String, ServerId)> = Vec::new();
    for ServerSpec { id, addresses } in servers {
        for address in [addresses.peer(), addresses.client()] {
            for (other, by) in &taken {
                addresses.check_family(other)?;
                if *other == address {
                    return Err(Failure::configuration(format!(
                        "servers {by} and {id} both have the address {address}: give each its own \
                         host or ports"
                    )));
                }
            }
            taken.push((address, *id));
        }
    }
    Ok(())
}

fn literal(host: &str) -> Option<IpAddr> {
    let bracketed = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let ip: IpAddr = bracketed.unwrap_or(host).parse().ok()?;
    Some(ip.to_canonical())
}

fn checked_host(host: &str) -> Result<String, AddressError> {
    let problem = match literal(host) {
        Some(ip) if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
            BadHost::NotUnicast
        }
        Some(IpAddr::V6(ip)) if ip.is_unicast_link_local() => BadHost::LinkLocal,
        Some(IpAddr::V6(ip)) => return Ok(format!("[{ip}]")),
        Some(IpAddr::V4(ip)) => return Ok(ip.to_string()),
        None if is_name(host) => return Ok(host.to_ascii_lowercase()),
        None if host.contains("://") => BadHost::Url,
        None if host.contains(char::is_whitespace) => BadHost::Space,
        None if host.matches(':').count() == 1 => BadHost::Port,
        None => BadHost::Malformed,
    };
    let host = host.to_owned();
    Err(AddressError::Host { host, problem })
}

fn is_name(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    // Docker's names can contain underscores.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && label.trim_matches('-') == label
    };
    // It is a mistyped IP address otherwise, such as 10.0.1.
    let has_letter = name.contains(|c: char| c.is_ascii_alphabetic());
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label) && has_letter
}

/// [`Addresses::parse`] has a typed error.
impl FromStr for Addresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

impl Serialize for Addresses {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        format!("{}/{}", self.peer(), self.client_port).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Addresses {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).map_err(serde::de::Error::custom)
    }
}

/// [`ServerSpec::parse`] has a typed error.
impl FromStr for ServerSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_listens_on_its_ip_address_or_on_all() {
        for (text, peer, listen) in [
            ("2=Node_2.example.:1/2", "node_2.example.:1", "[::]:1"),
            (" 2=10.0.0.2:1/2", "10.0.0.2:1", "10.0.0.2:1"),
            ("2=localhost:1/2", "localhost:1", "127.0.0.1:1"),
            ("2=[0::1]:1/2", "[::1]:1", "[::1]:1"),
            ("2=::1:1/2", "[::1]:1", "[::1]:1"),
        ] {
            let ServerSpec { id, addresses } = text.parse().unwrap();
            assert_eq!((id, addresses.peer().as_str()), (ServerId(2), peer));
            assert_eq!(addresses.listen()[0].to_string(), listen);
        }
    }

    #[test]
    fn addresses_that_cannot_work_are_refused_with_the_cause() {
        for (text, cause) in [
            ("1", "ID=HOST"),
            ("0=h:1/2", "start at 1"),
            ("1=h:1", "of the form"),
            ("1=h:1/99999", "of the form"),
            ("1=h:2888:3888;2181", "of the form"),
            ("1=:1/2", "neither"),
            ("1=10.0.0.256:1/2", "neither"),
            ("1=root@h:1/2", "neither"),
            ("1=a..b:1/2", "neither"),
            ("1=https://h:1/2", "URL"),
            ("1= h:1/2", "space"),
            ("1=h:2888:3888/2181", "contains a port"),
            ("1=h:0/2", "port 0"),
            ("1=h:1/1", "twice"),
            ("1=0.0.0.0:1/2", "one machine"),
            ("1=[::]:1/2", "one machine"),
            ("1=224.0.0.1:1/2", "one machine"),
            ("1=[fe80::1]:1/2", "link-local"),
        ] {
            let error = text.parse::<ServerSpec>().unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn servers_need_their_own_addresses_of_one_family() {
        let check = |texts: [&str; 2]| check_together(&texts.map(|text| text.parse().unwrap()));
        assert_eq!(check(["1=h:1/2", "2=[::1]:1/2"]), Ok(()));
        assert!(check(["1=h:1/2", "2=H:2/3"]).is_err());
        assert!(check(["1=10.0.0.1:1/2", "2=[::ffff:10.0.0.1]:1/3"]).is_err());
        assert!(check(["1=10.0.0.1:1/2", "2=[fd00::1]:1/2"]).is_err());
    }
}
