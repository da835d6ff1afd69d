//! Switches that remove a single rule each. They prove that each rule has a check that fails
//! without it.
//!
//! This is a crate of its own because both the kernel and the client have rules to switch off.
//!
//! Without the feature `mutants`, no switch can be on, and [`is_on`] costs nothing. With it, at
//! most one switch is on in a thread, so that other tests can run meanwhile.

pub mod planted;
#[cfg(feature = "mutants")]
mod switch;

macro_rules! mutations {
    ($($(#[doc = $doc:literal])+ $name:ident = $rule:literal,)+) => {
        /// The removal of a rule, or of a part of one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutation {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutation {
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the number of the removed rule, such as `R16`.
            #[must_use]
            pub const fn rule(self) -> &'static str {
                match self {
                    $(Self::$name => $rule,)+
                }
            }

            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }
        }
    };
}

mutations! {
    /// A restarted leader sends a snapshot in place of the entries that its checkpoint covers.
    ForgetCoveredEntries = "R24",
    /// A batch is appended although the previous one was refused.
    AppendUnchained = "R3",
    /// A refusal is sent to the client without being logged.
    RefusalsUnlogged = "R1",
    /// The leader executes a request whose id is beyond the session's next one.
    AcceptGap = "R2",
    /// After a leader change, clients are not asked to resend unanswered requests.
    RewindLate = "R2",
    /// A server has delayed requests sent again, without asking whether they are still on their way.
    RewindUnasked = "R2",
    /// A request that waits for its commit counts as lost.
    RewindUncommitted = "R2",
    /// The overlay keeps the changes of transactions that have been applied.
    OverlayKeepsApplied = "R3",
    /// A leader continues to execute on its overlay after a batch was refused.
    KeepOverlay = "R3",
    /// The transaction with which the zxid jumps joins the open batch.
    JumpJoinsBatch = "R3",
    /// A new leader executes requests before it has applied its own first entry.
    ExecuteBeforeOwnEntry = "R4",
    /// A batch is proposed although its bytes do not decode to what was applied.
    ProposeUnchecked = "R5",
    /// An effect on a node is skipped if its precondition does not hold.
    ApplyTolerantly = "R6",
    /// The deletion of a node does not change the `pzxid` of its parent.
    DeletionKeepsPzxid = "R6",
    /// A mount is called although it has exceeded its share of time or its breaker is open.
    NoThrottle = "R7",
    /// A new leader uses its monotonic clock as the log clock.
    LogClockRestarts = "R9",
    /// A resent request is executed again.
    ExecuteRepeated = "R10",
    /// A stream waits for ever for a reply that another stream has acknowledged.
    AcknowledgedReplyAwaited = "R10",
    /// Completing a wait that has ended returns true to the plugin.
    DeadWaitCompleted = "R11",
    /// A ZooKeeper client that gives up can delete a grant's result that it has not read.
    UnreadGrantDeleted = "R11",
    /// A ZooKeeper client cannot withdraw a call of an earlier connection.
    EarlierCallsForgotten = "R11",
    /// The gateway confirms a withdrawal that has arrived after the grant.
    LateWithdrawalConfirmed = "R11",
    /// Plugins are not notified of the end of sessions.
    SessionEndNotQueued = "R12",
    /// An event is dropped if its handler faults.
    FaultLosesEvent = "R12",
    /// A full event queue is emptied without a `resync` event to the plugin.
    ResyncNotQueued = "R12",
    /// An operator's command skips a later event than the one that it names.
    SkipAnyEvent = "R12",
    /// A plugin does not learn that an event was skipped.
    SkipWithoutResync = "R12",
    /// A guard holds while there is any node at its path.
    GuardByPresence = "R13",
    /// The guard in a ZooKeeper client's `multi` always holds.
    CheckedGuardIgnored = "R13",
    /// Writes through a lock's guarded session carry no guard.
    HandleWithoutGuards = "R13",
    /// An import can give the node of a grant an earlier token.
    ImportBelowMount = "R13",
    /// An import replaces what clients and other sources have written.
    ImportIgnoresWriters = "R65",
    /// The leader lets an import replace a node that has changed since the import's check.
    ImportTrustsItsCheck = "R65",
    /// An import gives a node the versions and counters of the source, also lower ones.
    ImportLowersNumbers = "R65",
    /// Two imports write to one subtree at the same time.
    ImportIgnoresRival = "R65",
    /// Clients can write to a subtree that an export has closed.
    ClosedSubtreeWritable = "R75",
    /// Every subtree is open if the node with the closings has a bad value.
    BadSidesAreOpen = "R76",
    /// A session keeps its revoked grants if the node with the demands on it has a bad value.
    BadDemandsIgnored = "R76",
    /// An export takes any subtree of ZooKeeper for the one that was imported.
    ExportIgnoresHash = "R75",
    /// The marker of an earlier export counts for a subtree that was opened and closed again.
    MarkerOfAnyClosing = "R75",
    /// A merged range keeps the token of one of its parts.
    MergeKeepsToken = "R66",
    /// The leader merges ranges without a move, even if their owners differ.
    MergeAcrossOwners = "R66",
    /// Ranges with the same owner are merged, although their followers differ.
    MergeHalfReady = "R66",
    /// A policy splits and merges beyond the limits of its map.
    RangesBeyondLimits = "R66",
    /// A policy splits and merges in a map without limits.
    RangesWithoutOptIn = "R66",
    /// A policy splits and merges in a frozen map.
    RangesWhileFrozen = "R66",
    /// A policy's splits take nothing from the budget.
    SplitWithoutBudget = "R66",
    /// A policy's waiting merge continues after a freeze or a change of the limits.
    MergeOutlastsPermission = "R66",
    /// After an export, ZooKeeper continues below the zxids of the cluster.
    ExportBelowCluster = "R13",
    /// An export replaces newer nodes of ZooKeeper without a report.
    ExportOverNewer = "R13",
    /// Warm instances are kept when the overlay that they remember is discarded.
    KeepInstances = "R14",
    /// A warm instance is kept after a call whose writes were undone.
    KeepInstanceAfterRejection = "R14",
    /// A call fails because earlier calls have filled the memory of its instance.
    WornInstanceFaults = "R82",
    /// A call is repeated on top of the effects of its first attempt.
    RepeatWithoutUndo = "R82",
    /// The budget of a call stays high while the call becomes long.
    BudgetIgnoresTime = "R82",
    /// The candidate of a shadow or a replay stops its work at another point than the real call.
    CandidateHasOwnBudget = "R82",
    /// Requests and touches of an older attachment are accepted.
    IgnoreEpoch = "R15",
    /// A server reports the end of a session before it is committed.
    ExpiredBeforeCommit = "R15",
    /// Heartbeats are acknowledged without a quorum round.
    TouchWithoutQuorum = "R16",
    /// The lease of a client begins when the acknowledgement of its heartbeat arrives.
    LeaseFromReceipt = "R16",
    /// The lease of a new session begins with the last request to open it, not with the first.
    LeaseFromLastOpen = "R16",
    /// A leader acknowledges heartbeats before it has applied all entries that may have ended their
    /// sessions.
    TouchUnsettled = "R16",
    /// A session expires without a further quorum round, although earlier heartbeats may still be
    /// waiting.
    ExpireUnconfirmed = "R16",
    /// A session expires while a new attachment of its client waits to be executed.
    ExpireAttaching = "R16",
    /// The gateway sends to ZooKeeper clients whose sessions were not confirmed recently.
    SendUnconfirmed = "R44",
    /// While the voters change, decisions need only a majority of the new ones.
    OneMajority = "R45",
    /// While the voters change, one of the two majorities elects a leader.
    ElectedByOneMajority = "R45",
    /// While the voters change, a follower's read request confirms the leader with one majority.
    ReadByOneMajority = "R45",
    /// While the voters change, a leader announces its durable entries to one majority.
    AnnounceToOneMajority = "R45",
    /// Recovery keeps an entry with servers that was truncated.
    RecoverTruncatedServers = "R45",
    /// A server keeps its former list of servers when it installs a snapshot.
    SnapshotKeepsServers = "R45",
    /// The leader raises the feature level before all servers support it.
    RaiseLevelAlone = "R5",
    /// A raise of a limit undoes those that are not applied yet.
    RaiseFromAppliedLimits = "R74",
    /// A state from a checkpoint has the limits of the bootstrap entry.
    CheckpointForgetsLimits = "R74",
    /// Watches keep the limits with which their server has started.
    WatchesKeepLimits = "R74",
    /// The servers change again before the last change is committed.
    ChangeBeforeCommit = "R45",
    /// A leader changes the servers before an entry of its own term is committed.
    ChangeBeforeOwnEntry = "R45",
    /// A server with a new data directory votes before the entry that names it is committed.
    JoinUncommitted = "R46",
    /// A voter that has lost its data gets its new directory without becoming a learner.
    JoinWithoutDemotion = "R46",
    /// The votes of a data directory count after another one has taken its place.
    ReplacedVotes = "R46",
    /// A learner becomes a voter before it has the entries.
    LearnerVotesEarly = "R46",
    /// Clients of the former cluster can continue their sessions in a restored one.
    RestoredSecrets = "R47",
    /// A leader announces entries as durable while it still writes them.
    AnnounceUndurable = "R48",
    /// A follower keeps the leader's announcement into the next term.
    AnnouncementOutlastsTerm = "R48",
    /// A follower commits announced entries before they are durable on it.
    CommitBeforeOwnSync = "R48",
    /// A leader announces its durable entries to a follower although the two are not a quorum.
    AnnounceWithoutQuorum = "R48",
    /// A follower that may not vote commits entries that it shares only with the leader.
    CommitWithoutVote = "R48",
    /// A read barrier leaves out entries that only a follower has committed so far.
    ReadBeforeAnnounced = "R48",
    /// Checkpoints leave out completions that the sessions have not acknowledged.
    CheckpointWithoutCompletions = "R26",
    /// A checkpoint gets the later value of a record that changes between two of its steps.
    CheckpointWithLaterChanges = "R26",
    /// The state hash still includes records that were removed.
    HashKeepsRemoved = "R27",
    /// Only voters receive the state hashes of the others.
    HashesForVotersOnly = "R27",
    /// A reply is sent before the events of its transaction.
    ReplyBeforeEvents = "R28",
    /// After a reconnect, replies are sent before the watches have caught up.
    AnswersOvertakeWatches = "R28",
    /// A watch that resumes after a zxid receives that transaction again.
    ResumeInclusive = "R29",
    /// A watch reports progress up to a zxid before it has delivered all events up to there.
    ProgressAhead = "R29",
    /// A watch whose events are no longer kept resumes with the remaining ones.
    SkipCompacted = "R30",
    /// A watch can resume one transaction before the oldest one that is kept.
    HistoryFloorLow = "R30",
    /// Watches resume although a snapshot or a restart has left a gap in the history.
    WatchesOverSnapshot = "R30",
    /// A component is installed although its examination has failed.
    InstallRefused = "R31",
    /// A mount is called before the leader has compiled its component.
    CallLoading = "R31",
    /// A call is refused for good while the leader compiles its component.
    RefuseWhileCompiling = "R31",
    /// A configuration is applied although its plugin's schema refuses it.
    SchemaIgnored = "R31",
    /// A session can own more than fits into the entry that closes it.
    EphemeralsUncapped = "R32",
    /// A session ends in one transaction, however many nodes it has.
    SessionEndsAtOnce = "R32",
    /// A session whose end has begun can be attached again.
    AttachEnding = "R32",
    /// Uploads without progress are never dropped.
    UploadsStay = "R31",
    /// A live member owns the partitions of its former incarnation.
    OwnerByName = "R34",
    /// A promotion keeps the token of the previous owner.
    KeepToken = "R33",
    /// An owner loses a partition at the deadline of the revoke, even if its lease has not ended.
    ForceByDeadline = "R35",
    /// Leases of partitions are extended although the client has not processed the revoke.
    LeaseWithoutPosition = "R35",
    /// A client keeps its lease of a partition after it has processed the revoke.
    LeaseThroughRevoke = "R35",
    /// A difference does not name the partitions that were removed.
    DifferenceKeepsRemoved = "R67",
    /// A client gets a difference although the server lacks removals, or has another map.
    DifferenceFromAnyCopy = "R67",
    /// A client shows each part of a difference when it arrives.
    DifferenceShownInParts = "R67",
    /// A reply overtakes an update that a slow reader has not been sent yet.
    ReplyOvertakesSkippedUpdate = "R67",
    /// A report about an older move is accepted for the current one.
    LateReportTaken = "R36",
    /// A move is cancelled although the owner is already releasing the partition.
    CancelRevoking = "R36",
    /// The moves of a plan begin although the state on which it is based has changed.
    StalePlan = "R37",
    /// Moves begin regardless of the budget.
    NoBudget = "R37",
    /// Partitions do not wait for the return of an absent member.
    NoOfflineDelay = "R38",
    /// The halves of a split partition keep its token.
    SplitKeepsToken = "R39",
    /// A client reports a range as dropped if a larger one has replaced it.
    MergeLooksDropped = "R39",
    /// A client releases a range while it works on a former one with the same keys.
    ReleaseBeforeFormerRange = "R39",
    /// A client serves keys while it frees their data for a former range.
    ServeBesideDrop = "R39",
    /// A client forgets its declines at a split or a merge.
    DeclinesEndWithRange = "R39",
    /// A replica is promoted before it is ready.
    PromoteUnready = "R40",
    /// A member that is suspected, or reports itself unhealthy, gets new partitions.
    SuspectGetsPartitions = "R41",
    /// A member that fails to prepare, or keeps restarting, gets partitions like any other.
    ForgetFailures = "R41",
    /// A member that keeps restarting is awaited each time.
    AwaitFlapping = "R41",
    /// A partition without an owner waits the whole prepare timeout for a member that has never got ready.
    AwaitLateMember = "R41",
    /// A member gets or keeps a partition that it has declined.
    ForgetDeclines = "R41",
    /// An owner loses a partition by a failure that it has reported as a follower.
    FailWithoutToken = "R35",
    /// A follower stays ready although it has withdrawn that.
    StayReady = "R40",
    /// A report counts although the replica has not copied from the present owner.
    PreparationOutlivesOwner = "R40",
    /// An outdated replica gets ready while the partition waits for its newest data.
    PromoteOutdated = "R38",
    /// A map that is to wait for an operator continues without its newest data.
    LoseWithoutOperator = "R38",
    /// Copies are removed while the partition has no owner.
    TrimWithoutOwner = "R38",
    /// A late or absent copy is removed before another one is ready.
    DropBeforeReplacement = "R38",
    /// The end of a move removes the last ready replica outside the permits to stop.
    TrimIgnoresPermits = "R42",
    /// A planned move begins although all its members have permits to stop.
    MoveIgnoresPermits = "R42",
    /// A planned move begins although its new member has no room yet.
    MoveIgnoresRoom = "R37",
    /// Copies that have timed out together begin together again.
    RetryAllCopies = "R41",
    /// A partition gets an owner although the former owner's process may still hold its lease.
    PromoteWhileFenced = "R34",
    /// A suspect's replica is promoted although a healthy one is ready.
    PromoteSuspect = "R41",
    /// A plan waits only for the former owner, and not for the other replicas.
    AwaitOnlyOwner = "R38",
    /// Moves for balance take the places of more urgent ones.
    RecoveryBehindBalance = "R37",
    /// A permit is granted without taking other permits into account.
    PermitForgotten = "R42",
    /// A failure detector's verdict on a session remains valid after a later heartbeat.
    VerdictOfOldTouch = "R43",
    /// A failure detector's verdict on a session remains valid after a later attachment.
    VerdictOfOldAttachment = "R43",
    /// A failure detector's verdict remains valid after a leader change.
    VerdictOfOldTerm = "R43",
    /// A failure detector's verdict remains valid for any length of time.
    StaleVerdict = "R43",
    /// A failure detector can delay the expiry of a session for ever.
    HoldPastCeiling = "R43",
    /// A failure detector holds a session up to the ceiling without evidence of an outage.
    DetectorHoldsDead = "R53",
    /// Many silent sessions are held without evidence of an outage.
    HoldAnyCrowd = "R53",
    /// An outage also holds a few silent sessions.
    HoldFew = "R53",
    /// Only one session expires after each quorum round.
    ExpireSlowly = "R53",
    /// An outage holds sessions beyond the ceiling.
    OutagePastCeiling = "R53",
    /// A silent client counts as heard until it is overdue by its own timeout.
    LongTimeoutHidesOutage = "R53",
    /// A server without heartbeats of clients sends nothing to the leader.
    NoReports = "R53",
    /// A session whose client has closed the connection is held like a silent one.
    IgnoreClose = "R53",
    /// A session is held although its server works, and has reported the loss of the connection.
    IgnoreLostConnection = "R53",
    /// A client that closes its connection during an outage counts as dead.
    TrustLateClose = "R53",
    /// Sessions expire although their server sends nothing to the leader.
    IgnoreAbsentServer = "R53",
    /// Sessions expire although all clients of their server are silent.
    IgnoreSilentClients = "R53",
    /// Sessions expire although all clients of the cluster are silent.
    IgnoreSilentCluster = "R53",
    /// Sessions expire while clients are still returning after an election or a pause.
    IgnoreReturns = "R53",
    /// Sessions expire while many others are still being attached again, long after their last contact.
    IgnoreLateReturns = "R53",
    /// One client that returns late holds back the expiry of many dead ones.
    TrustFewLateReturns = "R53",
    /// The clients that a server sends away count as lost.
    SentAwayIsLost = "R53",
    /// Held sessions expire as soon as the outage ends.
    NoTimeToReturn = "R53",
    /// A pause of the leader counts towards the timeouts of sessions.
    PauseAgesSessions = "R53",
    /// A pause of a server counts towards the silence of its peers.
    PauseAgesPeers = "R78",
    /// Bulk data fills the queues of the network.
    BulkUnpaced = "R79",
    /// A ZooKeeper client counts as silent while the server does not read its pings.
    HeldBackIsSilent = "R79",
    /// Reads that wait for a commit leave no room for the rounds that renew leases.
    ReadsDisplaceRounds = "R79",
    /// Heartbeats count towards the limit of bulk data.
    HeartbeatsPaced = "R79",
    /// Bulk data yields to a queue of other traffic for as long as that lasts.
    PaceYieldsForEver = "R79",
    /// The heartbeats of clients and their acknowledgements wait behind entries.
    TouchesBehindBulk = "R79",
    /// A follower forwards any amount of requests.
    ForwardWithoutLimit = "R79",
    /// A late answer counts as silence: contact counts from the sending of the heartbeat.
    ContactFromSending = "R8",
    /// Timeouts do not follow the round trips.
    FixedTimeouts = "R19",
    /// A vote is sent before it is durable.
    VoteBeforeDurable = "R17",
    /// A follower acknowledges entries before they are durable.
    AckBeforeDurable = "R17",
    /// A leader counts its own entries before they are durable.
    LeaderCountsUndurable = "R17",
    /// An entry counts as durable because the truncated entry with the same index was.
    DurableByIndexAlone = "R17",
    /// A server applies committed entries before they are durable on it.
    ApplyUndurable = "R17",
    /// Entries are applied before the term in which they were committed is durable.
    ApplyBeforeTerm = "R17",
    /// An installed snapshot does not invalidate the log writes that are in progress.
    SnapshotKeepsDurability = "R17",
    /// A follower advances its commit index beyond the entries that it has verified in this term.
    CommitUnverified = "R18",
    /// A leader sends delayed entries again, without asking whether they were lost.
    ResendUnasked = "R18",
    /// A candidate keeps the entries that it had verified with the former leader.
    CandidateKeepsVerified = "R18",
    /// A leader commits an entry of an earlier term by counting replicas (Raft §5.4.2).
    CommitEarlierTerm = "R18",
    /// A leader without a quorum does not step down.
    StayWithoutQuorum = "R19",
    /// Followers learn a new commit index only with the next append.
    SilentCommit = "R19",
    /// Two servers whose requests for pre-votes cross both become candidates.
    RivalsBothStand = "R19",
    /// The reply to a deposed leader repeats the round of its heartbeat.
    DeposedAnsweredInRound = "R19",
    /// A read barrier is confirmed by a quorum round that began before it.
    ReadJoinsRound = "R20",
    /// A read barrier is confirmed without a quorum round.
    ReadWithoutRound = "R20",
    /// A read barrier is confirmed before an entry of the leader's own term is committed.
    ReadBeforeOwnEntry = "R20",
    /// A follower's read request confirms the leader although the two are not a quorum.
    ReadWithoutQuorum = "R20",
    /// A server without a vote marks its read requests as voting.
    ReadRequestAlwaysVotes = "R20",
    /// A server that has lost its data votes and acknowledges as before.
    WipedVotes = "R21",
    /// A new server votes after the confirmation of one peer fewer than required.
    AdmittedByFewer = "R21",
    /// Servers that have never started can stand in for all confirmations but one.
    NeverStartedSuffices = "R21",
    /// Recovery trusts the page cache: it does not rewrite the valid part of the last segment.
    TrustPageCache = "R22",
    /// Recovery accepts the next segment by its number, without comparing the hash.
    ContinueByNumber = "R23",
    /// Recovery treats lost data as an interrupted write.
    LostIsTorn = "R23",
    /// A server with a damaged log stays in the term of the leader that relies on its entries.
    DamagedKeepsTerm = "R23",
    /// A server with a damaged log votes and acknowledges before the log is repaired.
    DamagedVotes = "R23",
    /// A segment is reused before a checkpoint covers it.
    RecycleUncovered = "R24",
    /// The headers of segments and runs do not repeat the term and the vote.
    HeaderWithoutVote = "R24",
    /// A server starts although its checkpoint is ahead of its log.
    CheckpointAheadStarts = "R25",
    /// The leader expires a session as soon as a revocation is due, without waiting for its lease.
    RevokeByDeadline = "R49",
    /// The leader acknowledges heartbeats of a revoked holder that do not extend its session.
    RevokedAcknowledged = "R49",
    /// A holder that ignores a revocation keeps its session, and with it the grant.
    RevokedKeepsLease = "R49",
    /// A holder that ignores a revocation keeps its session by attaching it again and again.
    RevokedAttachExtends = "R49",
    /// A holder that ignores a revocation keeps its session by sending heartbeats without a pause.
    RevokedTouchDelays = "R49",
    /// An operator's request ends a session while its client has a lease.
    ExpireWithoutLease = "R49",
    /// The client library releases a revoked grant while the program still relies on it.
    ReleaseBeforeLost = "R49",
    /// A plugin gets no event when a client writes to its nodes.
    WriteNotQueued = "R50",
    /// A call in a ZooKeeper client's `multi` creates a node in the mount.
    CallLeavesNode = "R50",
    /// The guard in a ZooKeeper client's `multi` needs no right.
    CheckedGuardWithoutRight = "R54",
    /// The leader checks the rights of a write on the applied state, in place of the overlay.
    RightsOfAppliedState = "R54",
    /// Watches, listings and map watches continue after a document has removed their right.
    RightsCheckedOnce = "R54",
    /// The leader ends a cut session at once, although its client has a lease.
    CloseCutAtOnce = "R54",
    /// A document from an earlier client undoes the revocations of names and of servers' keys.
    ForgetRevocations = "R54",
    /// A server admits a revoked key again after an older list of revocations.
    AdmitRevokedPeer = "R54",
    /// The leader begins any change of the servers that a follower has permitted.
    RelayedChangeUnchecked = "R54",
    /// Voters that are down count for the majority that remains after a revocation.
    RevokeWithStoppedVoters = "R54",
    /// A client with the secret of a session can resume it under another identity.
    ResumeAsAnother = "R54",
    /// A join token is admitted after its use.
    AdmitUsedToken = "R54",
    /// A join token can read and write other nodes than its own.
    TokenDoesAnything = "R54",
    /// A join token can replace its claim.
    ClaimAgain = "R54",
    /// A server certifies a key that has not claimed the join token.
    CertifyAnyKey = "R54",
    /// A native client can resume a session that its certificate has opened at the gateway.
    ResumeAtAnotherPort = "R54",
    /// A connection that resumes the session of a SASL user writes as that user without its password.
    WriteBeforeLogin = "R54",
    /// A SASL user can take over the session of another.
    LoginAsAnother = "R54",
    /// A connection to the gateway keeps the roles of `zookeeper:*` after the upgrade.
    SubjectOutlastsUpgrade = "R54",
    /// A stream keeps a session whose attachment was logged with another credential.
    ShareAttachment = "R54",
    /// A session of feature level 1 gets its name without a new attachment.
    NameWithoutAttachment = "R54",
    /// A ZooKeeper client that may have missed an event stays connected when it may read again.
    HiddenEventStalls = "R54",
    /// A session that ends in the entry of a document is checked with the rights of `client`.
    EndedCountsAsClient = "R54",
    /// A stream without a session reads with the rights of `client`.
    ReaderCountsAsClient = "R54",
    /// A restarted server serves streams without a session from its checkpoint, with an old document.
    ReadFromCheckpoint = "R54",
    /// An entry is applied before the commit mark names it.
    ApplyUnmarked = "R77",
    /// A commit mark that was not synced counts as exact after a power failure.
    MarkOutlastsBoot = "R77",
    /// A commit mark counts although another run has followed the one that wrote it.
    MarkOfAnyRun = "R77",
    /// A server writes a commit mark below the entries that an earlier run may have applied.
    MarkBeforeReplay = "R77",
    /// A sealed commit mark is replaced without a sync.
    UnsealWithoutSync = "R77",
    /// A restarted server reads before it has applied its entries again.
    ReadDuringReplay = "R77",
    /// A read of the logs of all plugins shows places that the reader does not manage.
    LogsWithoutRight = "R54",
    /// The lines of one team's plugins displace those of all teams.
    LogsUnshared = "R55",
    /// The new managers of a mount read the lines from the time of the former ones.
    LogsInherited = "R54",
    /// The state grows beyond the room that the servers have reported.
    StateOutgrowsRoom = "R51",
    /// A transaction grows a usage beyond its quota.
    SpaceUnlimited = "R55",
    /// The replies and results that a team's sessions keep have no limit of their own.
    ResultsUnshared = "R55",
    /// One team can open all sessions of the cluster.
    SessionsUnshared = "R55",
    /// A team that has used up its sessions gets none from its reserve.
    NoSessionReserve = "R55",
    /// The reserve of a team has no limit, so the team can escape its share of the sessions.
    ReserveUnlimited = "R55",
    /// Teams can take the last session of the cluster, and lock out the administrators.
    TeamsTakeLastSession = "R55",
    /// Requests do not wait for the rate of their role.
    RateUnlimited = "R55",
    /// One team can have all groups, detectors, partitions, mounts and components of the cluster.
    StateUnshared = "R55",
    /// Policies are called in the order of the questions, however much time their teams have used.
    PoliciesInOrder = "R55",
    /// A team does not pay for the checks of its configurations.
    SchemaChecksFree = "R55",
    /// A team that removes its name of a component removes the names of other teams too.
    RemoveForeignNames = "R56",
    /// A deployment that changes nothing records the present plugin as the previous one.
    RepeatErasesPrevious = "R71",
    /// A full quota refuses the return to a previous plugin.
    QuotaRefusesRollback = "R71",
    /// A component without a name is removed although a rollback needs it.
    RemovePrevious = "R71",
    /// A transaction whose effects do not show the request is logged without its intent.
    NoIntent = "R57",
    /// A server that continues its audit log within an entry repeats the lines that it has written.
    AuditRepeatsLines = "R57",
    /// A line shows the changes of the access document while other servers cannot write them.
    AuditAheadOfLevel = "R57",
    /// The refused control requests of one team use up the lines of all teams.
    RefusalsShareRate = "R57",
    /// The relay lists a member's partitions before its copy of the map has reached the position in
    /// the acknowledgement.
    ListBeforePosition = "R58",
    /// The lease of an HTTP client begins when the response to its heartbeat arrives.
    HttpLeaseFromReceipt = "R58",
    /// The relay executes a write that is repeated at another server under the next number.
    RenumberRepetition = "R58",
    /// The relay refuses a number by its cache, although the session may have moved.
    NumberFromCache = "R58",
    /// The relay renews a lease although the acknowledgement does not name the session.
    RenewUnnamed = "R58",
    /// The relay sends heartbeats for a session without requests.
    RelayKeepsSession = "R58",
    /// An HTTP client extends the leases of partitions that it must release.
    ExtendRelease = "R58",
    /// The relay answers a heartbeat from the state of a server that lags behind its client.
    BeatBehind = "R58",
    /// The relay does not compare the state of its server with what its client has seen.
    IgnoreSeen = "R58",
    /// The relay lists partitions only after a linearizable read, whatever its client has seen.
    BeatWaitsForCommit = "R58",
    /// A stream shares an attachment only after a read barrier, which waits for the disks.
    ShareAfterBarrier = "R64",
    /// A stream shares the epoch that ends its session.
    ShareEnding = "R64",
    /// A stream that shares a session cannot get the replies from before its last one.
    KeptReplyWithheld = "R64",
    /// A dropped partition is removed immediately, although its owner has a lease.
    DropWithoutRevoke = "R59",
    /// A dropped partition is removed while an owner that was taken over has a lease.
    DropWhileFenced = "R59",
    /// A name is added again while its former partition still has an owner.
    AddWhileDropping = "R59",
    /// A map that is created in steps takes its space only as its partitions appear.
    HiddenMapUnreserved = "R68",
    /// The partitions of an abandoned creation stay for ever.
    KeepAbandonedMap = "R68",
    /// A request that ensures a map resets the settings that it does not name.
    EnsureResetsSettings = "R68",
    /// A request that ensures a map replaces a policy that its client has not seen.
    EnsureOverwritesPolicy = "R68",
    /// The retention of a member that is gone does not wait for its offline delay.
    RemoveWithinDelay = "R60",
    /// A member or its group is removed while a process that was taken over may rely on its lease.
    RemoveFenced = "R60",
    /// A member that is gone is removed although partitions name it as their owner or replica.
    RemoveHolder = "R60",
    /// A member that is gone is removed although partitions are pinned to it.
    RemovePinned = "R60",
    /// A member that is gone is removed although an operator has drained it.
    RemoveDrained = "R60",
    /// A component whose names change stays in the usage of its former names.
    RenameKeepsUsage = "R55",
    /// A cluster begins although a listed server is silent.
    FoundWithoutAll = "R61",
    /// A cluster begins although a former voter is not listed.
    IgnoreUnlistedVoters = "R61",
    /// A cluster begins with the state of the first server that has one.
    FoundWithAnyState = "R61",
    /// A setting that is left over from an earlier recovery acts again.
    ReuseInstruction = "R61",
    /// An empty cluster begins by itself where another one has served.
    EmptyDespiteTraces = "R61",
    /// A cluster begins at the clock, even if that is behind a known zxid.
    ZxidFromClockAlone = "R61",
    /// A cluster begins a margin beyond its predecessor, and so ahead of the clock.
    ZxidAheadOfClock = "R61",
    /// The founder of a cluster lets it grant at once.
    ForgetFormerLeases = "R61",
    /// The leader grants before the time that the founder has set.
    GrantDuringFormerLeases = "R61",
    /// A restored cluster waits only for the sessions in its backup.
    AwaitOnlyKnownSessions = "R73",
    /// The successor of a cluster that still waits ignores the rest of that wait.
    ForgetInheritedWait = "R73",
    /// An operator's end of the wait also applies to later clusters.
    InheritEndOfWait = "R73",
    /// A server takes a committed entry for the archived one with the same index.
    IndexIdentifiesEntry = "R80",
    /// A server continues an archive that goes beyond the leader's log.
    ArchiveBeyondLeader = "R80",
    /// A server continues any archive once it has a snapshot from beyond its end.
    SnapshotContinuesArchive = "R80",
    /// A restore uses archives that contradict each other.
    MixHistories = "R80",
    /// A server sets its data aside as soon as `auto.replace` names its cluster.
    GiveUpAtOnce = "R61",
    /// A server returns to its cluster although a successor may count on it.
    ResumeAlone = "R61",
    /// A server serves although a listed one belongs to a cluster that prevails.
    IgnoreOtherCluster = "R61",
    /// A copy of a volume takes part under another address.
    ServeUnderOtherAddress = "R61",
    /// New instructions are rolled out although no server answers.
    RollOutUnseen = "R61",
    /// Instructions are rolled out that replace the cluster that serves.
    ReplaceServing = "R61",
    /// A list of servers is rolled out that lacks voters.
    UnlistVoters = "R61",
    /// Derived data that differs from a recount is not repaired.
    KeepMiscount = "R62",
    /// The overlay keeps the effects of a transaction that has panicked.
    KeepHalfTransaction = "R63",
    /// A request that has panicked gets no reply.
    PanicUnanswered = "R63",
    /// Work that panics again and again is suspended only in the memory of one leader.
    SuspensionUnlogged = "R63",
    /// A leader never gives way to a better one.
    KeepLead = "R69",
    /// A leader that is too late to renew leases keeps its place beside a quicker majority.
    LateLeaderStays = "R69",
    /// A late leader gives way only once its slow link has carried its whole log.
    LateLeaderSendsAll = "R69",
    /// A leader that is mostly paused keeps its place.
    PausedLeaderStays = "R69",
    /// A server that waits for a commit sends its clients to one that has not yet received the entry.
    SendAwayWithoutCommit = "R69",
    /// A server never sends its clients away.
    KeepClients = "R69",
    /// A server that is paused again and again has no fault.
    ExcuseAllPauses = "R69",
    /// A server compares its disk with the quickest one, and not with those of a majority.
    CompareWithQuickest = "R69",
    /// Each spike counts as a hang, although all servers have such spikes.
    ForgetSpikes = "R69",
    /// The pause between voluntary transfers does not grow.
    TransferWithoutPause = "R69",
    /// A leader that loads plugins gives way to a server that has stalled.
    LoadingIgnoresStalls = "R69",
    /// A migration within its budget counts as a stall.
    MigrationIsStall = "R69",
    /// A leader sends its clients away, because it applies no entry during a long transaction.
    BusyLeaderIsBehind = "R69",
    /// Two voters count for one majority, although no message passes between them.
    CutIsLink = "R72",
    /// Two voters count for one majority, although messages pass in only one direction.
    OneWayIsLink = "R72",
    /// A server reports a link to each peer whose message has ever arrived.
    LinksLastForever = "R72",
    /// During a change, a server may stop although the former voters need it.
    SpareFormerVoters = "R72",
    /// A voter is removed although the remaining ones cannot reach each other.
    RemoveWithoutLinks = "R72",
    /// A learner gets its vote although the cluster then survives fewer failures.
    VoteWithoutLinks = "R72",
    /// Only the writes of clients record the log clock.
    ClockUnlogged = "R9",
    /// The leader records the log clock although no deadline is pending.
    ClockAlwaysLogged = "R9",
    /// A client cannot renew its lease while its attachment waits for a commit.
    NoRenewalWhileMoving = "R15",
    /// The leader acknowledges the heartbeat of a moving client without a quorum round.
    MovingWithoutQuorum = "R15",
    /// A moving client extends the leases of its partitions, whatever revokes it has missed.
    MovingWithoutPosition = "R35",
    /// A client leaves a fit server while its opening waits for a slow commit.
    OpenImpatiently = "R15",
    /// A new leader ignores how long a session was silent under its predecessor.
    SilenceForgotten = "R53",
    /// The silence of a session under any former leader counts, even after later contact.
    SilenceOutlastsContact = "R53",
    /// An unrelated recipe replaces one that has holders.
    AnyRecipeSucceeds = "R70",
    /// Long migrations run back to back.
    MigrateWithoutRest = "R70",
    /// A team can repeat migrations without a limit.
    MigrationsAreFree = "R70",
    /// A grant that is no ephemeral node does not protect its mount.
    OnlyEphemeralsHold = "R70",
    /// Any recipe can take over the holders of a removed mount.
    RemovalForgetsRecipe = "R70",
    /// A recipe with another layout takes over the nodes of a removed mount, without a migration.
    RemovalForgetsLayout = "R70",
    /// A replacement ignores the version that it requires.
    ReplaceAnyVersion = "R70",
    /// An upgrade passes if its plugin only declares the conversion back.
    WayBackOnlyDeclared = "R83",
    /// A conversion back passes its trial although it returns other data.
    WayBackMayLoseData = "R83",
    /// The conversion back sees writes that the trial's first migration has not seen.
    TrialSeesLaterWrites = "R83",
    /// The next step of a trial runs before a rollback that waits.
    TrialOvertakesRollback = "R83",
    /// A team cannot roll back if its trials have used up its time.
    TrialsUseTimeOfRollbacks = "R83",
    /// A plugin gets nodes of a newer layout, although no conversion is declared.
    AnyLayoutIsConverted = "R83",
    /// A migration ends grants without the operator's consent.
    MigrationEndsGrants = "R83",
    /// A recipe uses capabilities that no operator has allowed.
    CapableWithoutOperator = "R84",
    /// A mount is allowed to read what its team may not.
    AllowBeyondTeam = "R84",
    /// A recipe keeps reading after its team has lost the permission.
    ReadAfterDenial = "R84",
    /// A recipe reads without limits once its mount has lost its team.
    NoTeamReadsAll = "R84",
    /// A mount gets events about nodes that its team may not read.
    EventsBeyondTeam = "R84",
    /// A change outside a mount queues no event.
    OutsideNotQueued = "R84",
    /// A new leader queues no event for the changes that its predecessor has not handled.
    OutsideLostWithLeader = "R84",
    /// Each change outside a mount queues an event of its own.
    OutsideNotCombined = "R84",
    /// Two mounts that read each other react to each other without any delay.
    EndlessReactions = "R84",
    /// A chain of reactions slows down although it still serves waiting requests.
    WaitersStallInChain = "R84",
    /// The later pages of a large read show writes that came after its zxid.
    ReadSeesLaterWrites = "R85",
    /// A large read shows the present time to live beside an earlier value.
    ReadSeesLaterTtl = "R85",
    /// A read that fits into one page waits for a view.
    SmallReadTakesView = "R85",
    /// A large read continues after its identity has lost the right.
    LargeReadOutlastsRight = "R85",
    /// A large read that has waited for its view overtakes the events of a watch.
    LargeReadOvertakesWatch = "R85",
    /// A transaction succeeds if its last comparison holds.
    OnlyLastComparison = "R86",
    /// A comparison of the `mzxid` holds for a node that has changed.
    MzxidAlwaysHolds = "R86",
    /// A transaction reads more than its limit.
    ReadValuesUnlimited = "R86",
    /// The values that transactions read can exceed a team's share of results.
    ReadValuesUnshared = "R86",
    /// A comparison needs no right to read its node.
    ComparisonWithoutRight = "R86",
    /// The steps for a failed comparison need no rights.
    OtherwiseWithoutRight = "R86",
    /// A put creates parents where its identity may not write.
    ParentsWithoutRight = "R86",
    /// A step acknowledges the reply before it, which its client may not have.
    StepAcknowledgesUnseen = "R87",
    /// The lease of a sync counts from its response, and not from its heartbeat.
    LeaseFromResponse = "R87",
    /// The wait of an unwanted hold is not cancelled.
    UnwantedWaitStays = "R87",
    /// A grant that overtakes its cancellation is not released.
    LateGrantKept = "R87",
    /// A release is not repeated after a temporary refusal.
    ReleaseGivesUp = "R87",
    /// The relay releases a revoked grant that its client still wants.
    RevokedGrantReleased = "R87",
    /// Two holds of one session get the same grant.
    RepeatedGrantHeld = "R87",
    /// A new hold asks for a grant before the holds of its session that wait for it.
    NewHoldOvertakes = "R87",
    /// A member joins again before its former wish has left.
    JoinOvertakesLeave = "R87",
    /// A server that has not applied a grant reports it as lost.
    LostBeforeGrant = "R87",
    /// The difference in a member's partitions lacks those that it has lost.
    DifferenceKeepsLost = "R87",
    /// A snapshot in pages lacks the changes that came between them.
    PagesSkipChanges = "R87",
    /// A move whose target is ready never asks the owner to release the partition.
    MoveNeverHandsOver = "R36",
    /// An outdated follower is never asked to catch up.
    FollowersNeverCatchUp = "R40",
    /// A partition with too few replicas asks for no plan.
    NoRepairRequested = "R38",
    /// A copy stays although it was replaced.
    SurplusStays = "R38",
    /// Of too many copies, an outdated one stays in place of a ready one.
    TrimPrefersOutdated = "R38",
    /// After a loss, an empty replica can get ready before an outdated one.
    EmptyRacesOutdated = "R38",
    /// An operator's acceptance of a loss has no effect.
    AcceptLossIgnored = "R38",
    /// After a loss, the outdated replica that opens first takes over, whatever its age.
    QuickestCopyWins = "R38",
    /// A drain removes replicas that no member can take.
    DrainDropsCopies = "R38",
    /// A partition that the policy's plan leaves without an owner stays so.
    UnplacedStaysUnowned = "R37",
    /// All catch-ups of a member begin at once.
    CatchUpsIgnoreLimit = "R88",
    /// A move that copies nothing waits for replicas that catch up.
    CatchUpBlocksHandover = "R88",
    /// Recoveries count against the limit of the owner that is gone.
    GoneOwnerUsesLimit = "R88",
    /// Copies to one member can take all slots of their sender.
    OneReceiverTakesAllSlots = "R88",
    /// A catch-up that has shared its member's bandwidth costs that member its replicas when it is late.
    CrowdedCatchUpIsBlamed = "R88",
    /// A withdrawal leaves fewer ready replicas than the map's minimum.
    WithdrawBelowMinimum = "R89",
    /// A withdrawn follower continues under its former preparation, so that its earlier reports count.
    WithdrawalKeepsReports = "R89",
    /// A former owner can withdraw a follower.
    WithdrawWithoutToken = "R89",
    /// A withdrawn member is a follower again immediately, and blocks the writes again.
    WithdrawnReturnsAtOnce = "R89",
    /// A member that still hangs keeps the catch-up that a partition needs, while a healthy one waits.
    SilentMemberKeepsRescue = "R89",
    /// An owner skips a silent follower before the cluster has recorded its withdrawal.
    WriteSkipsSilentFollower = "R89",
    /// An owner acknowledges a write with fewer ready replicas than the map's minimum.
    WriteOnTooFewReplicas = "R89",
    /// An owner serves a copy to a replica that is not among its followers.
    CopyBeforeListed = "R89",
}

#[cfg(feature = "mutants")]
pub use switch::{finds, is_on, switch_off, switch_on};

/// Always returns false in this build.
#[cfg(not(feature = "mutants"))]
#[must_use]
#[inline]
pub const fn is_on(_mutation: Mutation) -> bool {
    false
}
