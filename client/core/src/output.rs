//! The results of a session, and the violations that end a stream.

use folkmoot_proto::client::AttachRefused;
use folkmoot_proto::client::Closure;
use folkmoot_proto::codec::DecodeError;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{ConnEpoch, ReadId, RequestId, SessionId, WatchId, Zxid};

use crate::{Answer, HolderKey, LeaseView, MapEvent, MapKey, OwnerEvent, ReadAnswer, WatchEvent};

/// A violation of the protocol by a server. The client closes the stream, and tries another server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("reply to request {id}, although {expected} is next")]
    ReplyOutOfOrder { id: RequestId, expected: RequestId },
    #[error(
        "attached at request {last_id}, although {answered} have replies and {submitted} were submitted"
    )]
    LastId {
        last_id: RequestId,
        answered: RequestId,
        submitted: RequestId,
    },
    #[error("reply to the unknown read {id}")]
    UnknownRead { id: ReadId },
    #[error("events of watch {watch} out of order, at zxid {zxid}")]
    EventOutOfOrder { watch: WatchId, zxid: Zxid },
    #[error("attached to session {actual}, not {expected}")]
    OtherSession {
        expected: SessionId,
        actual: SessionId,
    },
    #[error("cannot decode the map of {group}: {error}")]
    BadMap { group: String, error: DecodeError },
    #[error("update of the map of {group} out of order, from {base:?} through {through}")]
    MapOutOfOrder {
        group: String,
        base: Option<Zxid>,
        through: Zxid,
    },
    #[error("update of a map with layout {received}, although the copy has layout {known}")]
    OtherLayout { known: Zxid, received: Zxid },
    #[error("update of the unknown partition {partition}")]
    UnknownPartition { partition: PartitionId },
    #[error("a frame that is not allowed in this state of the stream")]
    Unexpected,
}

/// An action for the caller of [`SessionCore`](crate::SessionCore).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The final reply to a request.
    Answer(Answer),
    /// The cluster has confirmed that the request waits. Its reply follows later.
    Waits(RequestId),
    /// The session ended before the request had a reply.
    NoResponse { id: RequestId, sent: bool },
    /// The result of a read.
    ReadAnswer(ReadAnswer),
    /// The session ended before the read had a result.
    ReadUnanswered { id: ReadId, sent: bool },
    /// An event of a watch.
    Watch(WatchId, WatchEvent),
    /// An event of a partition map.
    Map(MapKey, MapEvent),
    /// An event for an owner of partitions.
    Owner(HolderKey, OwnerEvent),
    /// The session is attached: include it in the heartbeats of this connection.
    Attached {
        session: SessionId,
        epoch: ConnEpoch,
        timeout_ms: u32,
    },
    /// The attachment takes its time: include the session in the heartbeats of this connection, with the
    /// epoch [`MOVING`](folkmoot_proto::client::MOVING).
    Moving { session: SessionId, timeout_ms: u32 },
    /// An owner of partitions needs a heartbeat now. If the session is attached, call
    /// [`Heartbeats::attach`](crate::Heartbeats::attach) again.
    Heartbeat { timeout_ms: u32 },
    /// The lease changed.
    Lease(LeaseView),
    /// The server does not serve the session: connect to another one. See
    /// [`SessionCore::leaving`](crate::SessionCore::leaving).
    Move { reason: Closure },
    /// The cluster refused to open the session.
    OpenRefused(AttachRefused),
    /// The session has ended.
    Ended { expired: bool },
}
