//! The request that states a client's wishes, and its response.

use std::collections::BTreeMap;

use folkmoot_proto::client::{Change, FoundNode, Guard, Operation, WatchEnd, WatchScope};
use folkmoot_proto::group::MemberSpec;
use folkmoot_proto::partition::{PartitionId, PartitionKey};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{RequestId, SessionSecret, Zxid};
use serde_json::{Map, Value};

use super::{Mark, WatchMark};
use crate::{Follower, Member, Partition, Terms};

/// The wishes in one request.
pub const WISHES_MAX: usize = 4096;
/// The watches in one request.
pub const WATCHES_MAX: usize = 1024;

/// What a client wants, and what it knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// The last version whose reply the client has received.
    pub answered: RequestId,
    /// See [`Interests::seen`](crate::Interests::seen).
    pub seen: Option<Zxid>,
    /// The time until the client needs its next lease. Earlier news comes without one. `None` waits for
    /// [`Terms::next_ms`], which is also the limit, and always gets a lease.
    pub wait_ms: Option<u64>,
    /// The server's wall clock at the request's arrival, for the pauses in marks.
    pub clock_ms: u64,
    pub wishes: Vec<Wish>,
    pub watches: Vec<Watched>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    pub id: u64,
    /// The number of the session's write that takes the wish's next step, unless it is answered.
    pub version: Option<RequestId>,
    pub is_wanted: bool,
    /// The mark in the wish's last news.
    pub mark: Mark,
    pub subject: Subject,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Hold(Hold),
    Member(Membership),
    /// A write. Without an operation, it only uses up its version, and ends with
    /// [`Outcome::Synced`](folkmoot_proto::reply::Outcome::Synced).
    Write(Option<(Operation, Vec<Guard>)>),
}

/// A call that grants, and the call that gives its grants back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub mount: String,
    pub operation: String,
    pub argument: Vec<u8>,
    /// `None` leaves the grants alone.
    pub release: Option<String>,
    pub release_with: Map<String, Value>,
    /// The JSON of the work's outcome.
    pub outcome: Option<String>,
    /// Whether the hold accepts a grant that another one has.
    pub is_nested: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub member: Member,
    pub spec: MemberSpec,
    pub predecessor: Option<SessionSecret>,
    pub with_partitions: bool,
    /// Whether the partitions that it owns come with their followers.
    pub with_followers: bool,
}

/// A watch of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    pub id: u64,
    pub path: String,
    pub scope: WatchScope,
    pub with_data: bool,
    pub with_snapshot: bool,
    /// The watch begins after this transaction, and without a snapshot.
    pub from: Option<Zxid>,
    pub mark: WatchMark,
}

/// The response to [`Wishes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// A duration of 0 leaves the client's deadline as it is.
    pub terms: Terms,
    pub answered: RequestId,
    pub seen: Zxid,
    pub wishes: Vec<News>,
    pub watches: Vec<WatchNews>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    pub id: u64,
    pub mark: Mark,
    pub state: WishState,
    /// Whether the wish needs a version for its next step.
    pub needs_version: bool,
    /// Whether the cluster has nothing left of the wish.
    pub is_forgotten: bool,
    /// The reply to a step, or the result of its wait.
    pub result: Option<(Zxid, Reply)>,
    /// That of a member.
    pub incarnation: Option<Zxid>,
    /// Present if the response extends the leases of a member's partitions.
    pub partitions: Option<Difference>,
    /// The reason why the session cannot follow a member's map.
    pub refusal: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WishState {
    Waiting,
    Held,
    Revoked,
    Lost,
    Ending,
    Ended,
}

/// The changes in a member's partitions since the list that its mark names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// See [`Holding::Listed`](crate::Holding::Listed).
    pub layout: Zxid,
    /// Whether it replaces that list.
    pub is_complete: bool,
    pub changed: Vec<Partition>,
    /// The changed replicas that carry a former incarnation of the member.
    pub idle: Vec<(PartitionId, PartitionKey)>,
    pub removed: Vec<PartitionId>,
    /// All followers of those in `changed` that have any. See [`Membership::with_followers`].
    pub followers: BTreeMap<PartitionId, Vec<Follower>>,
    /// The map's least number of ready replicas, for a member that wants followers.
    pub min_replicas: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchNews {
    pub id: u64,
    pub mark: WatchMark,
    pub snapshot: Option<SnapshotPart>,
    pub transactions: Vec<(Zxid, Vec<Change>)>,
    pub end: Option<WatchEnd>,
}

/// A part of a snapshot. It has either nodes, or changes to the nodes of earlier parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPart {
    pub is_first: bool,
    pub is_last: bool,
    pub nodes: Vec<FoundNode>,
    pub changes: Vec<Change>,
}
