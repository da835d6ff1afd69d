//! The results of the judgement.

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::{Fitness, HealthReport, Latencies, PeerMessage};

/// The reason why a server cannot serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("it cannot reach a leader: check its connections to the other servers")]
    NoLeader,
    #[error("its disk is full: free some space")]
    DiskFull,
    #[error("a write to its log does not end: check its disk")]
    Disk,
    #[error("its execution has stalled: check its processors, its memory and its log")]
    Execution,
    #[error("it is behind: let it catch up, or check its disks and its network")]
    Behind,
    #[error("its entries are not committed: check its network, and the disks of the others")]
    NoCommit,
    #[error("its thread for the network has stalled: check its processors and its log")]
    Network,
    #[error("it stalls again and again: check its host, its processors and its log")]
    Stalls,
}

/// What a server does with its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    #[default]
    Serves,
    /// It cannot serve, and another server can, or may.
    SendsAway(Fault),
    /// All servers have a fault, so clients gain nothing by moving.
    Waits,
}

impl Service {
    #[must_use]
    pub fn sends_away(self) -> bool {
        matches!(self, Self::SendsAway(_))
    }

    /// Returns the text for clients and operators, if the server sends its clients away.
    #[must_use]
    pub fn reason(self) -> Option<String> {
        match self {
            Self::SendsAway(fault) => Some(format!(
                "this server sends its clients to the others, because {fault}"
            )),
            Self::Serves | Self::Waits => None,
        }
    }

    /// Returns whether listeners must turn away new sessions. Without a leader, execution does that.
    #[must_use]
    pub fn refuses(self) -> bool {
        matches!(self, Self::SendsAway(fault) if fault != Fault::NoLeader)
    }
}

/// The writes of the last minutes, if too many of them were slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{slow} of {all} writes of the log in 5 min have taken over 100 ms: measure with `folkmoot \
     bench disk`, and give the server a disk of its own"
)]
pub struct SlowDisk {
    pub(super) slow: u64,
    pub(super) all: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub service: Service,
    pub fault: Option<Fault>,
    pub slow_disk: Option<SlowDisk>,
    /// The delay that the disks of the majority explain. A server that is so far behind is still ready.
    pub tolerance_ms: u64,
    /// The report to all peers, if one is due.
    pub report: Option<Report>,
}

/// The health of a server, for its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    pub fitness: Fitness,
    pub latencies: Latencies,
    /// See [`HealthReport::round_trip_ms`].
    pub round_trip_ms: Option<u64>,
}

impl Report {
    /// Returns the message for a peer with this version of the protocol.
    #[must_use]
    pub fn to_message(self, version: Version, links: &[ServerId]) -> Option<PeerMessage> {
        match version {
            Version::V1 | Version::V2 | Version::V3 => None,
            Version::V4 => Some(PeerMessage::Fitness(self.fitness)),
            Version::V5 => Some(PeerMessage::Health(Box::new((
                self.fitness,
                self.latencies,
                links.to_vec(),
            )))),
            Version::V6 => Some(PeerMessage::HealthReport(Box::new(HealthReport {
                fitness: self.fitness,
                latencies: self.latencies,
                links: links.to_vec(),
                round_trip_ms: self.round_trip_ms,
            }))),
        }
    }
}
