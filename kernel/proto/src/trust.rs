//! The certificate authorities that a server trusts, since version 6 of the protocol (rule R81).

use crate::Digest;

/// The authorities of one port of a server.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[non_exhaustive]
#[derive(serde::Serialize, serde::Deserialize)]
pub struct PortTrust {
    /// `peer`, `client` or `zookeeper`. HTTP has the authorities of `client`.
    pub port: String,
    /// The authorities that the port accepts for new connections.
    pub authorities: Vec<TrustedAuthority>,
    /// The hashes of the keys of the authorities that have issued the certificates of the connected
    /// clients. A connection outlasts the removal of its authority.
    pub issuers: Vec<Digest>,
}

/// A certificate authority, and the clients for which a port accepts it.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[non_exhaustive]
#[derive(serde::Serialize, serde::Deserialize)]
pub struct TrustedAuthority {
    /// The hash of its key.
    pub key: Digest,
    /// The beginning of the identities that an external authority may issue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

impl TrustedAuthority {
    #[must_use]
    pub fn new(key: Digest, prefix: Option<String>) -> Self {
        Self { key, prefix }
    }
}

/// Returns whether a URI begins with all segments of a prefix.
#[must_use]
pub fn is_within(uri: &str, prefix: &str) -> bool {
    let rest = uri.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
