//! The report of a server on itself and its host, since version 3 of the protocol.

use crate::trust::PortTrust;
use crate::{Digest, ServerId, Term, Zxid};

/// The code of the [`Problem`] that names the clients whose certificates or tokens expire soon.
pub const CLIENT_EXPIRY: &str = "client-expiry";
/// The code of the [`Problem`] of a server that could not start again from its files.
pub const RESTART: &str = "restart";
/// The code of the [`Problem`] that names the connected clients which a restart would lock out.
pub const LOCK_OUT: &str = "lock-out";
/// The code of the notice of a server that compiles a plugin which was mounted after its start.
pub const COMPILING: &str = "compiling";
/// The code of a leader's notice about the peers that have not answered in its term. Its age is the
/// shortest of their silences.
pub const UNANSWERED: &str = "unanswered";

/// The part of a server's report that [`ServerStatus`](crate::client::ServerStatus) lacks.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[non_exhaustive]
#[derive(serde::Serialize, serde::Deserialize)]
pub struct ServerHealth {
    /// The term of the last entry in the server's log, committed or not. Of several servers, the
    /// one with the highest term and then the highest index has the most.
    pub last_term: Term,
    /// The last transaction in that log.
    pub last_zxid: Zxid,
    /// The feature level that the cluster uses.
    pub feature_level: u32,
    /// The size of the state in bytes. It is the same on all servers at the same zxid.
    pub state_bytes: u64,
    /// The size up to which this server has room for the state at present.
    pub state_bytes_max: u64,
    /// The failures since the server's start.
    pub problems: Vec<Problem>,
    /// The content of the cluster's bootstrap file.
    #[serde(skip)]
    pub bootstrap: Vec<u8>,
    /// The hashes of the keys of this server, and of the peers that it has had since its start. Empty
    /// from an earlier release, and in a report that another server has passed on.
    /// Further entries for this server are the authorities in its chain.
    // They have a frame of their own, because version 3 has no room for them.
    #[rkyv(with = rkyv::with::Skip)]
    #[serde(skip)]
    pub keys: Vec<(ServerId, Digest)>,
    /// The servers whose messages arrive at this one. `None` from an earlier release.
    #[rkyv(with = rkyv::with::Skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Vec<ServerId>>,
    /// Whether the server could start again from its files. If not, a problem gives the reason.
    /// `None` from an earlier release.
    #[rkyv(with = rkyv::with::Skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can_restart: Option<bool>,
    /// The certificate authorities of each port. Empty from an earlier release.
    #[rkyv(with = rkyv::with::Skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trust: Vec<PortTrust>,
}

impl ServerHealth {
    /// Completes the report of a server that reports its links. Such a server also checks its files, so
    /// the problems must be set before.
    #[doc(hidden)]
    pub fn set_links(&mut self, links: Vec<ServerId>) {
        let prevents = |problem: &Problem| problem.code == RESTART && problem.is_present;
        self.can_restart = Some(!self.problems.iter().any(prevents));
        self.links = Some(links);
    }
}

/// A kind of failure that a server has survived.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[non_exhaustive]
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Problem {
    /// The name of the kind, such as `backup-store`.
    pub code: String,
    /// The last failure, and what to do about it.
    pub message: String,
    /// The number of failures since the server's start. It is 0 for a condition that is pending: it
    /// becomes a problem unless it passes soon. If it is not present either, it is only a notice.
    pub count: u64,
    /// Milliseconds since the last failure.
    pub age_ms: u64,
    /// Whether the cause still exists.
    #[serde(rename = "present")]
    pub is_present: bool,
}
