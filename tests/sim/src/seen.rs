//! Counts notable events: a run without faults proves nothing.

use std::fmt;

macro_rules! events {
    ($($(#[$doc:meta])* $name:ident => $text:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Event {
            $($(#[$doc])* $name,)*
        }

        impl Event {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns a description for reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

events! {
    Elected => "elections",
    /// A leader was deposed or stepped down.
    Deposed => "leaders deposed",
    /// A follower noticed that the leader's process had ended.
    EndedLeaderDetected => "ended leaders detected",
    /// A firewall let a follower assume that the leader's process had ended.
    LeaderReportedWrongly => "leaders wrongly reported as ended",
    /// A follower's log was truncated.
    ConflictRepaired => "conflicts repaired",
    /// A snapshot arrived from a peer.
    SnapshotReceived => "snapshots received",
    /// The sender wrote a checkpoint before its snapshot had arrived.
    SnapshotOutlasted => "snapshots that took longer than a checkpoint",
    /// A server that had fallen behind continues from a snapshot.
    SnapshotInstalled => "snapshots installed",
    /// A server's process ended without warning.
    Crash => "crashes",
    /// A process was stopped for a while.
    Pause => "pauses",
    /// A network partition began.
    Partition => "network partitions",
    /// A connection between servers broke and lost its tail.
    LinkBroken => "peer connections broken",
    /// A crash lost writes that were not synced.
    WritesLost => "unsynced writes lost",
    WriteTorn => "writes torn",
    /// A message between servers of which at least one supports only the former protocol version.
    OlderProtocol => "messages in the former protocol version",
    /// Acknowledged data was damaged on one disk.
    BitRot => "bit rot",
    /// A disk lost data that a majority needed: no majority of the other disks had all of it.
    MajorityDamaged => "losses on a disk that a majority needs",
    /// The disks of all servers became slow at the same time.
    AllDisksSlow => "periods in which all disks are slow",
    ClientsSentAway => "slow servers that send their clients away",
    RenewedWhileMoving => "leases renewed before an attachment",
    /// A server started with damage below its durable mark, and does not vote until it is repaired.
    DamageFound => "damaged logs found",
    SyncFailed => "syncs failed",
    DiskFull => "disks full",
    RequestPanicked => "planted panics in requests",
    OwnWorkPanicked => "planted panics in the leader's own work",
    /// The data directory of a server was emptied.
    Wiped => "servers wiped",
    /// A server with an emptied data directory does not vote, because a peer has recorded its
    /// earlier incarnation.
    WipeDetected => "wiped servers recognised by peers",
    /// An operator added, replaced or removed a server.
    ServersChanged => "changes of the servers",
    /// A follower committed an entry before its leader (rule R48).
    EarlyCommit => "early commits of followers",
    /// A leader appended an entry from which on decisions need two majorities (rule R45).
    JointPhase => "joint phases",
    EarlyCommitWhileJoint => "early commits in joint phases",
    ElectedWhileJoint => "elections in joint phases",
    ReadWhileJoint => "reads confirmed in joint phases",
    /// A server truncated an entry with servers.
    ChangeUndone => "changes of the servers undone",
    /// All servers supported the features of a later release, and began to use them.
    LevelRaised => "feature levels raised",
    /// A backup was restored to a new cluster, without the transactions after it.
    Restored => "restored backups",
    /// A log segment was removed or recycled after a checkpoint.
    SegmentDropped => "log segments dropped",
    Checkpoint => "checkpoints",
    /// Consensus refused a batch.
    ProposeRefused => "proposals refused",
    /// Consensus refused a batch because the log could not keep up.
    RefusedUnderLoad => "proposals refused under load",
    /// An overlay with transactions in it was discarded.
    OverlayDropped => "overlays discarded",
    /// A warm plugin instance was dropped at random.
    InstanceDropped => "plugin instances dropped",
    PluginFault => "plugin faults",
    SessionOpened => "sessions opened",
    /// A session was attached again, usually to another server.
    SessionMoved => "sessions moved",
    SessionExpired => "sessions expired",
    /// A paused client resumed while the expiry of its session was proposed and not committed.
    ResumedDuringExpiry => "clients that resumed during the expiry of their session",
    /// A client closed its session.
    SessionClosed => "sessions closed",
    /// A server asked a client to resend requests.
    Rewind => "rewinds",
    /// A request was not admitted, and consumed no id.
    NotAdmitted => "requests not admitted",
    /// A request was not admitted because too many were queued at the leader.
    Overloaded => "leaders overloaded",
    /// A request that was sent more than once was answered.
    Retried => "requests retried",
    /// A request was refused, and the refusal was logged.
    Refused => "refusals",
    Replied => "requests answered",
    LinearizableRead => "linearizable reads",
    LocalRead => "local reads",
    RegistersRead => "linearizable reads of several registers",
    RegisterSwapped => "compare-and-sets that succeeded",
    /// A compare-and-set returned the value that it had found instead.
    SwapFailed => "compare-and-sets that failed",
    ParentsCreated => "puts that created parents",
    /// A step of a transaction was refused, and the steps before it were undone.
    StepsUndone => "transactions refused after a write",
    /// A read barrier was lost, so that the read needs another one.
    ReadRetried => "reads retried",
    WaitBegun => "waits begun",
    WaitCompleted => "waits completed",
    /// A wait was completed in a later term than that in which it began.
    WaitSurvived => "waits completed after failover",
    /// A client cancelled a wait.
    WaitCancelled => "waits cancelled",
    LockAcquired => "locks acquired",
    /// A holder was notified that its grant is revoked or has ended.
    GrantShortened => "grants revoked or ended early",
    /// A program ignored a revocation, and the client library released the grant.
    RevokedGrantReleased => "revoked grants that the library released",
    /// A session expired while it had a revoked grant, or an operator had requested its end.
    RevokedSessionExpired => "sessions expired after a revocation",
    PermitsAcquired => "permits acquired",
    CandidateElected => "candidates elected",
    BarrierEntered => "participants that entered a barrier",
    /// A change of a mount was checked, and undone.
    MountChecked => "checked changes of mounts",
    /// A candidate ran beside the recipe of a mount, for one call or more.
    CallsCompared => "comparisons with a candidate",
    /// Enough participants were at a barrier, and entered.
    BarrierPassed => "barriers passed",
    LatchOpened => "latches opened",
    /// A request for permits of a rate limit has waited for them.
    PermitsAwaited => "waits for a rate limit",
    /// An item of a queue was delivered.
    ItemDelivered => "items delivered",
    /// An item of a queue was delivered again.
    ItemRedelivered => "items delivered again",
    /// A guarded write was refused because its token was old.
    StaleTokenRefused => "stale tokens refused",
    /// A session joined the group as a member.
    MemberJoined => "members joined",
    /// A session took over a member with the secret of the member's former session.
    MemberTakenOver => "members taken over",
    /// A member asked to leave the group.
    MemberLeft => "members that left",
    /// A member received the partition map, or changes to it.
    MapUpdate => "map updates received",
    /// A member became the owner of a partition.
    PartitionGained => "partitions gained",
    /// An owner released a partition when it was asked to.
    PartitionReleased => "partitions released",
    /// A live owner did not release a partition in time and lost it.
    PartitionForced => "partitions taken by force",
    /// A partition lost an owner that had disappeared.
    PartitionRecovered => "partitions recovered",
    /// A restarted member owns a partition again, with the data on its disk.
    DataReopened => "partitions whose newest data returned",
    DataLost => "losses of data after the delay",
    LossAccepted => "losses of data that operators accepted",
    ChosenReplicaPromoted => "outdated replicas that operators chose",
    CatchUpBegun => "catch-ups",
    HandedOverBeforeCatchUp => "handovers beside an outdated replica",
    FollowerWithdrawn => "ready followers withdrawn",
    CopyWithdrawn => "followers withdrawn during their copies",
    WithdrawalRefused => "withdrawals refused for too few replicas",
    PartitionLabelled => "partitions labelled",
    PartitionAdded => "partitions added",
    /// A name was added that an earlier partition had.
    NameAddedAgain => "names added again",
    /// A dropped partition was removed after its owner had released or lost it.
    PartitionDropped => "owned partitions dropped",
    /// The kernel removed a member that was gone.
    MemberRemoved => "members removed",
    MovedForBalance => "moves for balance",
    /// A policy was called with the loads that owners had measured.
    LoadsShown => "policy calls with loads",
    /// The call also had a report before the last one.
    EarlierLoadsShown => "policy calls with earlier loads",
    SplitAtPoints => "splits at several points",
    SplitByPolicy => "splits by policies",
    MergedByOperator => "merges by operators",
    MergedByPolicy => "merges by policies",
    MergedAfterWait => "merges after a move",
    MergedAfterFailover => "merges that a later leader completed",
    MergedWithFollowers => "merges of ranges with followers",
    MergeAbandoned => "merges abandoned",
    ReplicaMerged => "replicas that members merged",
    FormerRangeRefused => "tokens from before a split or merge refused",
    SamplesShown => "policy calls with samples of keys",
    /// A permit to stop members was granted.
    Permitted => "permits to stop",
    /// Two thirds of a session timeout passed without an acknowledged heartbeat.
    Jeopardy => "clients in jeopardy",
    /// A transaction's events arrived on a watch.
    WatchEvents => "watch events",
    /// A watch continued on another stream.
    WatchResumed => "watches resumed",
    /// A watch ended because its events were no longer kept.
    WatchCompacted => "watches compacted",
    /// A watch ended because its client did not read the events fast enough.
    WatchTooSlow => "watches too slow",
    /// A mount's event queue was full and was replaced by a single `resync` event.
    Resync => "resyncs of mounts",
    /// A request was refused because its session reached a limit on what it owns or waits for.
    CapReached => "session limits reached",
    /// A ZooKeeper client got the lock, by Curator's recipe.
    VisitorLocked => "locks of ZooKeeper clients",
    /// A ZooKeeper client received an event.
    VisitorEvent => "events for ZooKeeper clients",
    /// A ZooKeeper client received an event while it resumed its watch.
    VisitorMissedEvent => "missed events for ZooKeeper clients",
    VisitorWrote => "writes of ZooKeeper clients",
    /// A write of a ZooKeeper client was refused because of its version.
    VisitorRefused => "refused writes of ZooKeeper clients",
    /// A ZooKeeper client read a value after a `sync`.
    VisitorSynced => "linearizable reads of ZooKeeper clients",
    VisitorExpired => "expired sessions of ZooKeeper clients",
    HttpSessionOpened => "sessions of HTTP clients",
    HttpSessionExpired => "expired sessions of HTTP clients",
    HttpSessionClosed => "closed sessions of HTTP clients",
    HttpReplied => "writes of HTTP clients",
    /// A write was committed without its reply, and a new server answered the repetition.
    HttpRepeatedElsewhere => "HTTP writes repeated at another server",
    /// A write arrived after its client had used later numbers.
    HttpLateWriteRefused => "late HTTP writes refused",
    /// A relay lost a session while a request was waiting, usually to another server.
    HttpDetached => "HTTP requests whose session was detached",
    /// The acknowledgement of a heartbeat did not name its session.
    HttpNotRenewed => "HTTP heartbeats not accepted",
    /// The response to a heartbeat arrived after that to an overlapping one.
    HttpHeartbeatOvertaken => "HTTP heartbeats overtaken",
    HttpLockAwaited => "locks that HTTP clients waited for",
    HttpWaitCancelled => "waits that HTTP clients cancelled",
    HttpCancelledTooLate => "locks that HTTP clients got after cancelling",
    HttpLockRevoked => "revoked locks of HTTP clients",
    HttpGuardHeld => "guarded HTTP writes",
    HttpGuardFailed => "guarded HTTP writes refused",
    HttpPartitionGained => "partitions that HTTP clients gained",
    HttpPartitionReleased => "partitions that HTTP clients released",
    /// A heartbeat extended the session, but no partition, because the relay lacked the map.
    HttpMapBehind => "HTTP heartbeats without the map",
    SyncHeld => "locks that wishes got",
    SyncHeldInTurn => "locks that passed between the holds of one session",
    SyncLateGrant => "grants for unwanted holds",
    SyncRevoked => "revoked holds",
    SyncBeforeLease => "responses to wishes before a lease was due",
    /// An operator's demand kept the leader from extending the lease, and the client still got its news.
    SyncWithoutLease => "responses to wishes whose lease was withheld",
    SyncSeveralAnswered => "responses to several versions",
    SyncWriteCancelled => "writes given up before their execution",
    SyncPartitionRemoved => "differences that remove partitions",
    SyncSnapshot => "snapshots for the watches of wishes",
    SyncEvents => "transactions for the watches of wishes",
    DocumentChanged => "access documents applied",
    WriteDenied => "writes denied",
    ReadDenied => "reads denied",
    /// A watch was refused, or has lost its right.
    WatchDenied => "watches denied",
    MapDenied => "maps denied",
    /// A ZooKeeper client received `NoAuth`.
    VisitorDenied => "requests of ZooKeeper clients denied",
    KeyReplaced => "revoked keys replaced",
    ResumedWithNewKey => "sessions resumed with a new key",
    CutSessionExpired => "cut sessions expired",
    /// A client had the secret of another identity's session, or of one before a restore.
    ResumeRefused => "foreign sessions refused",
    QuotaExceeded => "writes beyond a quota",
    /// A session was refused, because a role of its identity had all its sessions.
    SessionQuotaReached => "sessions beyond a quota",
    /// A component got a further name.
    ComponentShared => "components named again",
    /// The first name of a component was removed, and the next one took its place.
    ComponentInherited => "components inherited",
    TimeToLivePassed => "times to live that passed",
    ContainerDeleted => "empty containers deleted",
    ZxidJumped => "jumps of the zxid",
    ExpiredInSteps => "sessions that expired in steps",
    ClosedInSteps => "sessions closed in steps",
    /// The state changed while the changes for a checkpoint were being copied.
    DeltaInSteps => "entries applied during the copy of a delta",
    LockReentered => "locks acquired again",
    /// A lock that was lost with a session was granted after its delay.
    LockDelayed => "locks granted after a delay",
    /// The wall clock of a server jumped.
    ClockJump => "wall clock jumps",
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen([u64; Event::ALL.len()]);

impl Default for Seen {
    fn default() -> Self {
        Self([0; Event::ALL.len()])
    }
}

impl Seen {
    pub(crate) fn count(&mut self, event: Event) {
        self.0[event as usize] += 1;
    }

    #[must_use]
    pub fn of(&self, event: Event) -> u64 {
        self.0[event as usize]
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            *mine += theirs;
        }
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in Event::ALL {
            writeln!(f, "{:>10}  {}", self.of(*event), event.name())?;
        }
        Ok(())
    }
}
