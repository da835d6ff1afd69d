//! Effects: the changes that a transaction makes, absolute and strict (rule R6).
//!
//! An effect states the result ("the version is now 7"), not the change ("add 1"). Applying it
//! fails if its preconditions do not hold. [`crate::batch`] describes the compact encoding. Tags
//! are never reused.

use std::sync::Arc;

use crate::access::{Access, Credential};
use crate::codec::Compact as _;
use crate::ended::EndCause;
use crate::group_call::NewPartition;
use crate::import::History;
use crate::intent::{Announcement, Intent, Refused};
use crate::partition::{
    Assignment, HiddenMap, Layout, MapLedger, MapRecord, MemberIndex, PartitionId, PartitionKey,
    PartitionRecord,
};
use crate::session::ClientProcess;
use crate::zookeeper::Attributes;
use crate::{
    ConnEpoch, Digest, LogTime, MapId, MountId, RequestId, SecretHash, ServerId, SessionId, Ticket,
    Zxid,
};

/// A change of the replicated state. Its zxid and times are those of the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Creates a node with `czxid = mzxid = pzxid =` the transaction's zxid, and version 0. The
    /// parent's `pzxid` becomes the same zxid.
    CreateNode {
        /// There must be no node at this path.
        path: String,
        data: Vec<u8>,
        /// The session that owns the node, if the node is ephemeral.
        owner: Option<SessionId>,
        /// The parent's new `cversion`.
        parent_cversion: u64,
        /// For a sequential node, the parent's new counter.
        parent_sequence: Option<u64>,
    },
    /// Sets the value of a node. Its `mzxid` becomes the transaction's zxid.
    SetNode {
        path: String,
        data: Vec<u8>,
        /// The new version.
        version: u64,
    },
    /// Deletes a node without children.
    DeleteNode {
        path: String,
        /// The parent's new `cversion`.
        parent_cversion: u64,
    },
    /// Opens a session, whose id is the transaction's zxid, and attaches it to `server` with epoch
    /// 1.
    OpenSession {
        secret: SecretHash,
        timeout_ms: u32,
        server: ServerId,
    },
    /// Attaches a session to another server, or to the same one again (rule R15).
    AttachSession {
        session: SessionId,
        /// The new epoch.
        epoch: ConnEpoch,
        server: ServerId,
    },
    /// Deletes a session, with its replies, completions, subscriptions and unsealed uploads.
    /// Earlier effects delete its ephemeral nodes and end its waits.
    CloseSession {
        session: SessionId,
        /// Whether the session expired; otherwise its client closed it.
        expired: bool,
    },
    /// Deletes acknowledged completions of a session.
    DropCompletions {
        session: SessionId,
        tickets: Vec<Ticket>,
    },
    /// Begins a wait, whose ticket is the transaction's zxid (rule R11).
    BeginWait {
        session: SessionId,
        request: RequestId,
        /// The mount whose plugin can complete the wait; zero if the kernel completes it, as for an
        /// installation.
        mount: MountId,
        /// The time at which the kernel ends the wait.
        deadline: Option<LogTime>,
        /// Returned to the plugin in the event that the kernel has ended the wait.
        memo: Vec<u8>,
    },
    /// Ends a wait. Its result is one of the transaction's completions.
    EndWait {
        ticket: Ticket,
    },
    /// Subscribes a mount to the end of a session. Has no effect if it is subscribed already.
    FollowSession {
        mount: MountId,
        session: SessionId,
    },
    /// Sets a timer of a mount, or replaces the one with this name.
    SetTimer {
        mount: MountId,
        name: String,
        due: LogTime,
        /// Passed to the plugin in the event.
        payload: Vec<u8>,
    },
    CancelTimer {
        mount: MountId,
        name: String,
    },
    /// Appends an event to a mount's queue (rule R12).
    QueueEvent {
        mount: MountId,
        event: MountEvent,
    },
    /// Removes the first events from a mount's queue, because they were handled or are replaced by
    /// one `resync`.
    DequeueEvents {
        mount: MountId,
        count: u32,
    },
    /// Creates a mount, whose id is the transaction's zxid, or changes one.
    PutMount {
        mount: MountId,
        path: String,
        digest: Digest,
        /// The argument of the plugin's `configure`.
        config: Vec<u8>,
        /// The zxid of this transaction. Warm instances are reused only within one version of their
        /// mount (rule R14).
        version: Zxid,
    },
    /// Deletes a mount, with its timers, events and subscriptions. Earlier effects of the same
    /// transaction end its waits.
    RemoveMount {
        mount: MountId,
    },
    /// Appends a chunk to an upload (rule R31).
    PutChunk {
        digest: Digest,
        session: SessionId,
        /// The size of the whole component.
        size: u32,
        /// The position of the chunk: the total size of the previous chunks.
        offset: u32,
        data: Vec<u8>,
    },
    /// Marks an upload as complete, so that it is examined.
    SealUpload {
        digest: Digest,
        name: String,
        /// The wait that ends with the installation.
        ticket: Ticket,
    },
    /// Deletes an unfinished or refused upload.
    DropUpload {
        digest: Digest,
    },
    /// Installs a sealed upload as a component.
    PutComponent {
        digest: Digest,
        /// The result of the plugin's `describe`, as JSON.
        description: String,
    },
    /// Deletes a component that nothing uses.
    RemoveComponent {
        digest: Digest,
    },
    /// Creates a partition map, whose id is the transaction's zxid. Its partitions have no replicas
    /// yet.
    CreateMap {
        record: Box<MapRecord>,
        layout: Layout,
    },
    /// Changes the record of a map, for example its configuration or its members.
    PutMap {
        map: MapId,
        /// The new record, without the names of members. The group, layout and number of partitions
        /// do not change.
        record: Box<MapRecord>,
        /// The changed names: that of a new member, or an empty one for a forgotten member. The
        /// others are left out, so that a large group does not log all of its names each time.
        names: Vec<(MemberIndex, String)>,
    },
    /// Like `PutMap`, with the names of all members in the record. Only the first release wrote it.
    PutWholeMap {
        map: MapId,
        record: Box<MapRecord>,
    },
    /// Deletes a map with its partitions.
    RemoveMap {
        map: MapId,
    },
    /// Begins a hidden map without partitions, whose id is the transaction's zxid (rule R68). This
    /// effect and the next four need feature level 3.
    ReserveMap {
        hidden: Box<HiddenMap>,
    },
    /// Creates the next reserved partitions of a hidden map.
    FillMap {
        map: MapId,
        keys: Vec<PartitionKey>,
    },
    /// Makes a complete hidden map the map of its group.
    PublishMap {
        map: MapId,
        record: Box<MapRecord>,
    },
    /// Removes a map, and leaves its partitions in a hidden one.
    HideMap {
        map: MapId,
    },
    /// Deletes up to `count` partitions of a hidden map, and that map with its last one.
    SweepMap {
        map: MapId,
        count: u32,
    },
    /// Replaces the part of a map that changes often.
    PutLedger {
        map: MapId,
        ledger: Box<MapLedger>,
    },
    /// Replaces the record of an existing partition.
    PutPartition {
        map: MapId,
        partition: PartitionId,
        record: Box<PartitionRecord>,
    },
    /// Changes the replicas, the owner or the move of a partition.
    Assign {
        map: MapId,
        partition: PartitionId,
        assignment: Box<Assignment>,
    },
    /// Replaces a partition by its parts. The map's layout becomes the transaction's zxid (rule
    /// R39).
    SplitPartition {
        map: MapId,
        partition: PartitionId,
        /// The new partitions, which get the map's next ids.
        parts: Vec<PartitionRecord>,
    },
    /// Replaces the attributes of an existing node. They are deleted with the node.
    SetAttributes {
        path: String,
        attributes: Box<Attributes>,
    },
    /// Records the process for which this transaction has opened a session. The record is deleted
    /// with the session. Since feature level 2.
    NameOpener {
        process: Box<ClientProcess>,
    },
    /// Begins the end of a session whose ephemeral nodes do not fit into one transaction (rule R32).
    /// Its epoch rises, and it is never attached again. Since feature level 2.
    BeginSessionEnd {
        session: SessionId,
        end: SessionEnd,
    },
    /// Replaces the zxids, times and versions of an imported node, which must not be ephemeral. The
    /// zxids are below that of the transaction. Since feature level 2.
    SetHistory {
        path: String,
        history: Box<History>,
    },
    /// Records the credential with which a session was last opened or attached. The record is
    /// deleted with the session. Since feature level 2.
    IdentifySession {
        session: SessionId,
        credential: Box<Credential>,
    },
    /// Replaces the access document by its next version (rule R54). Since feature level 2.
    SetAccess {
        access: Arc<Access>,
    },
    /// Changes nothing. It is the last effect of a request that the others do not show, and the only
    /// one of a refusal (rule R57). Since feature level 2.
    Intent {
        intent: Box<Intent>,
    },
    /// Changes nothing, and logs a request that is no write (rule R57). Since feature level 2.
    Announce {
        announcement: Box<Announcement>,
    },
    /// Replaces the names of a component, which keeps at least one (rule R56). Since feature level 2.
    NameComponent {
        digest: Digest,
        names: Vec<String>,
    },
    /// Stores an upload under another key, which has no upload or component (rule R56). Since
    /// feature level 2.
    MoveUpload {
        from: Digest,
        to: Digest,
    },
    /// Changes nothing, and gives the leader's reason for the expiry in this transaction. Since
    /// feature level 2.
    ExplainExpiry {
        cause: Box<EndCause>,
    },
    /// Adds partitions without replicas, which get the map's next ids. The map's layout becomes the
    /// transaction's zxid. Since feature level 2.
    AddPartitions {
        map: MapId,
        partitions: Vec<NewPartition>,
    },
    /// Deletes named partitions (rule R59). The map's layout becomes the transaction's zxid. Since
    /// feature level 2.
    RemovePartitions {
        map: MapId,
        partitions: Vec<PartitionId>,
    },
    /// Changes nothing, and gives a policy's reason for moves that this transaction begins. Since
    /// feature level 3.
    ExplainMoves {
        reason: String,
        partitions: Vec<PartitionId>,
    },
    /// Changes nothing, and records that this transaction gives up the newest data of these partitions
    /// (rule R38). Since feature level 4.
    LoseData {
        map: MapId,
        partitions: Vec<PartitionId>,
        /// The member that has the data; empty if it has reported its replica as failed.
        holder: String,
        /// Whether an operator has accepted the loss.
        accepted: bool,
    },
    /// Changes nothing, and marks the request that this transaction announces as refused (rule R57).
    /// Since feature level 3.
    ExplainRefusal {
        refused: Box<Refused>,
    },
    /// Replaces neighbouring ranges by one, which gets the map's next id. The map's layout becomes the
    /// transaction's zxid (rule R66). Since feature level 3.
    MergePartitions {
        map: MapId,
        /// In the order of their hashes.
        partitions: Vec<PartitionId>,
        whole: Box<PartitionRecord>,
    },
    /// Changes nothing, and names a grant that a recipe revokes in this transaction (rule R49). Since
    /// feature level 5.
    ExplainRevocation {
        path: String,
        token: Zxid,
        /// The holder.
        session: SessionId,
    },
}

/// How a session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionEnd {
    /// Whether the session expired; otherwise a client closed it.
    pub expired: bool,
    /// The session's own request to close it. The transaction that closes the session answers it.
    pub request: Option<RequestId>,
}

crate::compact_struct!(SessionEnd { expired, request });

/// An event for the plugin of a mount (rule R12).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum MountEvent {
    /// A session that the mount follows has ended.
    SessionClosed {
        session: SessionId,
        /// The session's ephemeral nodes below the mount, which were deleted with it, as paths
        /// relative to the mount.
        removed: Vec<String>,
    },
    /// The kernel has ended a wait.
    WaitEnded {
        ticket: Ticket,
        /// The session that waited.
        session: SessionId,
        cause: WaitEndCause,
        /// The memo that the plugin stored with the wait.
        memo: Vec<u8>,
    },
    Timer {
        name: String,
        due: LogTime,
        /// The payload that the plugin stored with the timer.
        payload: Vec<u8>,
    },
    /// The queue was full and its events were dropped: the plugin must read the tree again.
    Resync,
    /// The mount got another configuration or component, which may grant what the former did not.
    ConfigurationChanged,
    /// A client has created, set or deleted nodes of the mount (rule R50). Since feature level 2.
    NodesChanged {
        /// Relative to the mount.
        paths: Vec<String>,
    },
    /// Paths or groups that the mount may read have changed, or its permissions for them (rule R84).
    /// Since feature level 5.
    OutsideChanged,
}

impl MountEvent {
    /// The kind with which plugins receive [`MountEvent::NodesChanged`].
    pub const NODES_CHANGED: &str = "nodes-changed";
    /// The kind with which plugins receive [`MountEvent::OutsideChanged`].
    pub const OUTSIDE_CHANGED: &str = "outside-changed";

    /// Returns eight hexadecimal digits by which an operator can name this event.
    #[must_use]
    pub fn id(&self) -> String {
        let digest = Digest::sha256(&self.to_compact()).to_string();
        digest.chars().take(8).collect()
    }

    /// Describes the event for an operator, with its id.
    #[must_use]
    pub fn describe(&self) -> String {
        let what = match self {
            Self::SessionClosed { session, .. } => format!("the end of session {session}"),
            Self::WaitEnded { session, .. } => format!("the end of a wait of session {session}"),
            Self::Timer { name, .. } => format!("the timer {:?}", crate::ended::shortened(name)),
            Self::Resync => "the request to read its nodes again".to_owned(),
            Self::ConfigurationChanged => "its new configuration".to_owned(),
            Self::NodesChanged { .. } => "a client's write".to_owned(),
            Self::OutsideChanged => "a change outside the mount".to_owned(),
        };
        format!("event {}, {what}", self.id())
    }

    /// Returns the payload with which plugins receive [`MountEvent::NodesChanged`].
    #[must_use]
    pub fn payload_of_paths(paths: &[String]) -> Vec<u8> {
        serde_json::json!({ "paths": paths })
            .to_string()
            .into_bytes()
    }
}

/// The reason why the kernel ended a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum WaitEndCause {
    Deadline,
    SessionEnded,
    Cancelled,
    /// The mount was removed. The plugin gets no event for this.
    MountRemoved,
}

crate::compact_enum!(Effect {
    1 = CreateNode { path, data, owner, parent_cversion, parent_sequence },
    2 = SetNode { path, data, version },
    3 = DeleteNode { path, parent_cversion },
    4 = OpenSession { secret, timeout_ms, server },
    5 = AttachSession { session, epoch, server },
    6 = CloseSession { session, expired },
    7 = DropCompletions { session, tickets },
    8 = BeginWait { session, request, mount, deadline, memo },
    9 = EndWait { ticket },
    10 = FollowSession { mount, session },
    11 = SetTimer { mount, name, due, payload },
    12 = CancelTimer { mount, name },
    13 = QueueEvent { mount, event },
    14 = DequeueEvents { mount, count },
    15 = PutMount { mount, path, digest, config, version },
    16 = RemoveMount { mount },
    17 = PutChunk { digest, session, size, offset, data },
    18 = SealUpload { digest, name, ticket },
    19 = DropUpload { digest },
    20 = PutComponent { digest, description },
    21 = RemoveComponent { digest },
    22 = CreateMap { record, layout },
    23 = PutWholeMap { map, record },
    24 = RemoveMap { map },
    25 = PutLedger { map, ledger },
    26 = PutPartition { map, partition, record },
    27 = Assign { map, partition, assignment },
    30 = SplitPartition { map, partition, parts },
    31 = PutMap { map, record, names },
    32 = SetAttributes { path, attributes },
    33 = NameOpener { process },
    34 = BeginSessionEnd { session, end },
    35 = SetHistory { path, history },
    36 = IdentifySession { session, credential },
    37 = SetAccess { access },
    40 = NameComponent { digest, names },
    41 = Intent { intent },
    42 = Announce { announcement },
    43 = MoveUpload { from, to },
    44 = ExplainExpiry { cause },
    45 = AddPartitions { map, partitions },
    46 = RemovePartitions { map, partitions },
    47 = ExplainMoves { reason, partitions },
    48 = ExplainRefusal { refused },
    49 = MergePartitions { map, partitions, whole },
    52 = ReserveMap { hidden },
    53 = FillMap { map, keys },
    54 = PublishMap { map, record },
    55 = HideMap { map },
    56 = SweepMap { map, count },
    57 = LoseData { map, partitions, holder, accepted },
    58 = ExplainRevocation { path, token, session },
});

crate::compact_enum!(MountEvent {
    1 = SessionClosed { session, removed },
    2 = WaitEnded { ticket, session, cause, memo },
    3 = Timer { name, due, payload },
    4 = Resync,
    5 = ConfigurationChanged,
    6 = NodesChanged { paths },
    7 = OutsideChanged,
});

crate::compact_enum!(WaitEndCause {
    1 = Deadline,
    2 = SessionEnded,
    3 = Cancelled,
    4 = MountRemoved,
});
