//! The names on which both sides of a TLS handshake must agree: the names in certificates, and the
//! names of the protocols and their versions (ALPN).
//!
//! Each side offers every version that it supports, and the handshake selects the newest common
//! one, before the first frame. `docs/internals/design-interfaces.md` shows how to add a version.

use core::fmt;

use crate::ServerId;

/// The name in every server's certificate.
pub const SERVER_NAME: &str = "server.folkmoot.internal";
/// The name in every client's certificate.
pub const CLIENT_NAME: &str = "client.folkmoot.internal";

/// Returns the name that only the certificate of this server has.
#[must_use]
pub fn server_name(server: ServerId) -> String {
    format!("server-{server}.folkmoot.internal")
}

/// A version of both protocols. A release supports all versions up to its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// The frames that this version encodes differently are in [`crate::released`].
    V1 = 1,
    V2 = 2,
    /// It adds variants at the ends of enums, and encodes all frames of version 2 the same.
    V3 = 3,
    /// It adds variants for refusals, and for the operations of the kernel.
    V4 = 4,
    /// It adds the states of replicas, and the operations on the loss of their data.
    V5 = 5,
    /// Servers report their round trips, and the heartbeats of clients overtake bulk data between them.
    V6 = 6,
}

impl Version {
    pub const OLDEST: Self = Self::V1;
    pub const NEWEST: Self = Self::V6;
    pub const ALL: [Self; 6] = [Self::V1, Self::V2, Self::V3, Self::V4, Self::V5, Self::V6];

    #[must_use]
    pub const fn number(self) -> u32 {
        self as u32
    }

    /// Returns the version with this number, if it is supported.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|version| version.number() == number)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(out)
    }
}

/// The frames that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Between a client and a server.
    Client,
    /// Between two servers.
    Peer,
}

impl Protocol {
    /// Returns the name of a version in the handshake.
    #[must_use]
    pub fn name(self, version: Version) -> Vec<u8> {
        format!("{}/{version}", self.base()).into_bytes()
    }

    /// Returns the names to offer: those of `newest` and the versions before it, the newest first,
    /// and one without a version. The handshake selects that last name if there is no common
    /// version. The server can then report the reason, which an aborted handshake would not show.
    #[must_use]
    pub fn names(self, newest: Version) -> Vec<Vec<u8>> {
        let offered = Version::ALL.into_iter().rev();
        let offered = offered.filter(|version| *version <= newest);
        let names = offered.map(|version| self.name(version));
        names.chain([self.base().into()]).collect()
    }

    /// Returns the version that a handshake has selected, or `None` if there is no common version.
    #[must_use]
    pub fn selected(self, name: &[u8]) -> Option<Version> {
        let mut all = Version::ALL.into_iter();
        all.find(|version| self.name(*version) == name)
    }

    const fn base(self) -> &'static str {
        match self {
            Self::Client => "folkmoot/client",
            Self::Peer => "folkmoot/peer",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_selected() {
        // A server selects the first of its own names that the client offers.
        let select = |server: Version, client: Version| {
            let offered = Protocol::Peer.names(client);
            let mut names = Protocol::Peer.names(server).into_iter();
            let name = names.find(|name| offered.contains(name))?;
            Protocol::Peer.selected(&name)
        };
        assert_eq!(select(Version::V3, Version::V3), Some(Version::V3));
        assert_eq!(select(Version::V3, Version::V2), Some(Version::V2));
        assert_eq!(select(Version::V2, Version::V1), Some(Version::V1));
        assert_eq!(select(Version::V1, Version::V2), Some(Version::V1));
        assert_eq!(Protocol::Peer.selected(b"folkmoot/peer"), None);
    }
}
