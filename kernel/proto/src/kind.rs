//! The table of errors, which has all facts of each code.
//!
//! The clients, the command line, HTTP and the gateway for ZooKeeper read their values here. The
//! manual's page and the constants of Go and Python are generated:
//! `FOLKMOOT_GOLDEN=write cargo xtask test the_page_of_codes`.

/// When a failed request can succeed, although the program changes nothing in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retry {
    /// Only after somebody has corrected the program or its input.
    Never,
    /// After a pause. It is safe to repeat the request.
    Later,
    /// When the work begins again, as that of a service does. Not every such error ends the
    /// session: after `full`, for example, a later call in the same session can succeed.
    NewSession,
    /// When an operator has corrected the cause, such as a credential, a right or a quota.
    Operator,
}

/// A row of the table. A list begins with the usual value, and is empty if its interface does not
/// report the error.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ErrorFacts {
    pub retry: Retry,
    pub exit_codes: &'static [u8],
    pub http_statuses: &'static [u16],
    /// Values of `KeeperException.Code`. Clients repeat a request after -7, `OPERATIONTIMEOUT`.
    pub zookeeper_codes: &'static [i32],
    /// The title of its section in the manual.
    pub section: &'static str,
    pub meaning: &'static str,
}

macro_rules! sections {
    ($($name:ident $title:literal)*) => {
        $(const $name: &str = $title;)*

        impl ErrorFacts {
            /// The titles of the manual's sections, in their order.
            pub const SECTIONS: &[&str] = &[$($name),*];
        }
    };
}

macro_rules! kinds {
    ($(
        $kind:ident $code:literal $retry:ident $exits:tt $http:tt $zookeeper:tt $section:ident
        $meaning:literal
    )*) => {
        /// The cause of an error, whatever its type. Later releases add kinds, so a `match` needs an
        /// arm with `_`.
        ///
        /// Each kind has a code, which the command line, HTTP, Python and Go report for the same
        /// cause. Some kinds occur only there. A plugin's rejection is always [`Self::Rejected`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorKind {
            $(#[doc = concat!("The code `", $code, "`. ", $meaning)] $kind,)*
        }

        impl ErrorKind {
            #[doc(hidden)]
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns the code, such as `access-denied`. It never changes.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self { $(Self::$kind => $code,)* }
            }

            #[doc(hidden)]
            #[must_use]
            pub fn from_code(code: &str) -> Option<Self> {
                match code { $($code => Some(Self::$kind),)* _ => None }
            }

            #[doc(hidden)]
            #[must_use]
            pub const fn facts(self) -> &'static ErrorFacts {
                match self {$(
                    Self::$kind => &ErrorFacts {
                        retry: Retry::$retry,
                        exit_codes: &$exits,
                        http_statuses: &$http,
                        zookeeper_codes: &$zookeeper,
                        section: $section,
                        meaning: $meaning,
                    },
                )*}
            }
        }
    };
}

impl ErrorKind {
    /// Returns whether the row has [`Retry::Later`]. An error with more facts can be more exact: no
    /// server becomes reachable for a client with the wrong certificate.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        matches!(self.facts().retry, Retry::Later)
    }
}

sections! {
    WRITES "Refusals of writes"
    READS "Other refusals, reads and watches"
    ACCESS "Access control"
    HTTP_SESSIONS "Sessions over HTTP"
    CLIENTS "Clients and connections"
    JOBS "Locks, jobs and sessions"
    TOOLS "The command line and tools for plugins"
    CLUSTER "Operating a cluster"
    SERVER "Running a server"
    FURTHER "Further refusals, with exit code 1"
    HTTP "Requests over HTTP"
    RECIPES "Rejections of the standard recipes"
    GO "Ends of grants and partitions in Go"
}

// Add a row at the end, because programs can cast a kind to its position.
kinds! {
    // Kind and code                                  Retry      Exit          HTTP       ZK     Section
    BadPath "bad-path"                                Never      [1]           [400]      [-8]   WRITES
        "The path is invalid: correct it."
    Reserved "reserved"                               Never      [1]           [400]      [-8]   WRITES
        "Only the kernel writes below `/folkmoot`: choose another path."
    NoNode "no-node"                                  Never      [1]           [404]      [-101] WRITES
        "The node does not exist: create it."
    NodeExists "node-exists"                          Never      [1]           [409]      [-110] WRITES
        "The node exists: set it, or choose another path."
    NoParent "no-parent"                              Never      [1]           [409]      [-101] WRITES
        "The parent is missing: create it first."
    NotEmpty "not-empty"                              Never      [1]           [409]      [-111] WRITES
        "The node has children: delete them first."
    Undeletable "undeletable"                         Never      [1]           [409]      [-8]   WRITES
        "The kernel needs this node: keep it."
    BadVersion "bad-version"                          Never      [1]           [409]      [-103] WRITES
        "The node has changed: read it again."
    GuardFailed "guard-failed"                        NewSession [1]           [409]      [-103] WRITES
        "The guard's grant has ended: stop its work."
    EphemeralParent "ephemeral-parent"                Never      [1]           [409]      [-108] WRITES
        "Ephemeral nodes have no children: choose another parent."
    OwnerSessionClosed "owner-session-closed"         Never      [1]           [409]      [-112] WRITES
        "The session that should own the ephemeral node has ended: choose an open session."
    TooLarge "too-large"                              Never      [1]           [413]      [-8]   WRITES
        "The request exceeds a limit: make it smaller."
    MultiRefused "multi-refused"                      Never      [1]           [409]      []     WRITES
        "One operation was refused, so none took effect: correct it."
    UnknownMount "unknown-mount"                      Operator   [1]           [404]      [-101] WRITES
        "Nothing is mounted there: see `mount list`."
    MountExists "mount-exists"                        Never      [1]           [409]      [-8]   WRITES
        "Mounts cannot be nested: choose another path."
    UnknownComponent "unknown-component"              Operator   [1]           [404]      [-8]   WRITES
        "The component is not installed: install it."
    ComponentInUse "component-in-use"                 Never      [1]           [409]      [-8]   WRITES
        "A mount, map or detector uses it: change that first."
    ComponentRefused "component-refused"              Never      [1]           [409]      [-8]   WRITES
        "The component is unusable: correct and rebuild it."
    BadMember "bad-member"                            Never      [1]           [400]      [-8]   WRITES
        "A group's or member's name or description is invalid: correct it."
    MemberInUse "member-in-use"                       NewSession [1]           [409]      [-8]   WRITES
        "Another session has this member's id: wait until that session ends, or pass the member's secret."
    UnknownMember "unknown-member"                    Never      [1]           [404]      [-8]   WRITES
        "The member does not exist in the group or session: join."
    BadMap "bad-map"                                  Never      [1]           [400]      [-8]   WRITES
        "The map's configuration or change is invalid: correct it."
    UnknownMap "unknown-map"                          Operator   [1]           [404]      [-8]   WRITES
        "The group has no partition map: create one."
    MapExists "map-exists"                            Never      [1]           [409]      [-8]   WRITES
        "The group has a map: change that one."
    UnknownPartition "unknown-partition"              Never      [1]           [404, 409] [-8]   WRITES
        "The partition never existed, or was split: read the map."
    PartitionBusy "partition-busy"                    NewSession [1]           [409]      [-8]   WRITES
        "The partition's state prevents this: try later."
    NotSafe "not-safe"                                NewSession [1]           [409]      [-8]   WRITES
        "These members cannot stop together: stop fewer, or wait."
    WrongWorld "wrong-world"                          Never      [1]           [409]      [-8]   WRITES
        "The plugin is of the wrong kind, such as a rebalancer in place of a recipe: choose another."
    Rejected "rejected"                               Never      [1]           [409]      [-8]   WRITES
        "A plugin rejected the call: see the plugin's own code."
    PluginFault "plugin-fault"                        Operator   [1]           [409]      [-8]   WRITES
        "The plugin failed without any effect: correct the plugin."
    PluginLoading "plugin-loading"                    Later      [1]           [503]      [-8]   WRITES
        "The leader could not compile the plugin yet: try again."
    MountThrottled "mount-throttled"                  Later      [1]           [429]      [-8]   WRITES
        "The plugin is slow or faulty: try later."
    DeadlineExceeded "deadline-exceeded"              Never      [1]           [409]      [-8]   WRITES
        "The call waited until its deadline: call again."
    WaitCancelled "wait-cancelled"                    NewSession [1]           [409]      [-8]   WRITES
        "The waiting call was cancelled: call again."
    MountRemoved "mount-removed"                      Operator   [1]           [409]      [-8]   WRITES
        "The mount was removed while the call waited: mount it again."
    SessionEnded "session-ended"                      NewSession [1, 3, 75]    [409, 410] [-112] WRITES
        "The session was closed or expired: open another."
    DiskFull "disk-full"                              Later      [1]           [507]      [-7]   WRITES
        "Disks are full: free space."
    BadTimeout "bad-timeout"                          Operator   [1]           [400]      [-8]   WRITES
        "The session timeout is out of range: change it."
    TooManyPartitions "too-many-partitions"           Operator   [1]           [409]      [-8]   WRITES
        "All maps together exceed their limit: use fewer partitions."
    Forbidden "forbidden"                             Operator   [1]           [403]      [-102] WRITES
        "The access control list forbids this: use another identity."
    BadAcl "bad-acl"                                  Never      [1]           [409]      [-114] WRITES
        "The access control list is invalid: correct it."
    BadArguments "bad-arguments"                      Never      [1]           [400, 409] [-8]   WRITES
        "An argument is invalid: correct it."
    MemoryFull "memory-full"                          Later      [1]           [507]      [-7]   READS
        "The cluster's data has reached its memory limit: delete nodes, or add memory."
    QuotaExceeded "quota-exceeded"                    Operator   [1]           [409]      [-125] READS
        "A quota is used up: delete something, or raise it."
    AccessDenied "access-denied"                      Operator   [1]           [403]      [-102] ACCESS
        "The identity lacks the right that the message names: see `auth whoami`."
    InternalError "internal-error"                    Operator   [1]           [500]      [-1]   FURTHER
        "A server met a bug, and the request had no effect: report it."
    UpgradeNeeded "upgrade-needed"                    Operator   [1]           [503, 409] [-8]   CLIENTS
        "A server's release lacks this: upgrade all servers."
    UnknownOperation "unknown-operation"              Never      [1]           [409]      [-8]   JOBS
        "The mount lacks this operation: correct its name."
    NotAGrant "not-a-grant"                           Never      [1]           [409]      [-8]   JOBS
        "The node is not ephemeral, so it cannot be revoked: delete it instead."
    OwnSession "own-session"                          Never      [1]           [409]      [-8]   JOBS
        "A session cannot expire itself: close it."
    UnknownSession "unknown-session"                  Never      [1]           [404, 409] [-8]   JOBS
        "The session is not open: see `session list`."
    UnknownName "unknown-name"                        Never      [1]           [409]      [-8]   FURTHER
        "The component does not have this name: see `folkmoot plugin list`."
    InvalidDocument "invalid-document"                Never      [1]           [409]      [-8]   ACCESS
        "The access document has a mistake, or is too large: correct it."
    DocumentChanged "document-changed"                NewSession [1]           [409]      [-8]   ACCESS
        "Others keep changing the access document: try again."
    LockOut "lock-out"                                Never      [1]           [409]      [-8]   ACCESS
        "The document takes `cluster:access` from you: keep it, or use `--authority`."
    UnknownEvent "unknown-event"                      Never      [1]           [409]      [-8]   FURTHER
        "The event was delivered or skipped meanwhile: see `folkmoot cluster status`."
    FormerLeases "former-leases"                      Later      [1]           [409]      [-7]   FURTHER
        "The cluster has just replaced another one, whose clients can still hold locks: try again after the time in the message."
    TooManyViews "too-many-views"                     Later      [1]           [429]      [-7]   READS
        "Too many listings and snapshots are open, in total or for the team: try later."
    TooManyReads "too-many-reads"                     Later      [1]           [429]      [-7]   READS
        "Too many reads are waiting, in total or for the team: try later."
    NoLeader "no-leader"                              Later      [3]           [503]      [-7]   CLIENTS
        "The cluster has no leader: start the missing servers."
    RecordingInProgress "recording-in-progress"       Later      [1]           []         []     TOOLS
        "Another recording is running: wait."
    LeaderChanged "leader-changed"                    Never      [1]           []         []     TOOLS
        "The recording or comparison ended with its leader: begin another."
    TooSlow "too-slow"                                NewSession [1]           [408]      []     TOOLS
        "A recording was read, or the body of an HTTP request was sent, too slowly: use a faster connection."
    Compacted "compacted"                             NewSession [1]           [410]      []     READS
        "The events are no longer available: watch from the current state."
    WatchEnded "watch-ended"                          NewSession [1]           [409, 503] []     READS
        "The client read its events too slowly, or there are too many watches: read faster, or watch less."
    MapRefused "map-refused"                          Never      [1]           [400]      []     READS
        "The group's name is invalid, or the session watches too many maps."
    MemberLeft "member-left"                          NewSession [1]           [409]      []     READS
        "The member has left: join again."
    Configuration "configuration"                     Operator   [2, 1]        [400]      []     CLIENTS
        "An option or file is invalid or unusable: correct it."
    NoServerReachable "no-server-reachable"           Later      [3]           [503]      []     CLIENTS
        "No server answers: check addresses and certificates."
    SessionRefused "session-refused"                  Later      [1]           [503]      []     CLIENTS
        "The cluster refused the session: see the message."
    NoAnswer "no-answer"                              Later      [3, 75]       [503]      [-7]   CLIENTS
        "No answer arrived in time: try again."
    OutcomeUnknown "outcome-unknown"                  NewSession [4]           [504]      []     CLIENTS
        "The request may have taken effect: check before repeating it."
    BadReply "bad-reply"                              Never      [4]           [409]      []     CLIENTS
        "The plugin's reply is unreadable: check the mount and the effect."
    NotHeld "not-held"                                NewSession [1]           [409]      []     JOBS
        "Nobody holds the grant: see `mount show`."
    ServersNotChanged "servers-not-changed"           Never      [1]           []         []     CLUSTER
        "The leader refused the change: see the message."
    CertificatesNotRenewed "certificates-not-renewed" Never      [1]           []         []     CLUSTER
        "Some servers keep their certificates: try again."
    BackupFailed "backup-failed"                      Never      [1]           []         []     CLUSTER
        "A backup cannot be made, verified or restored: see the message."
    NoDocument "no-document"                          Never      [1]           [409]      []     ACCESS
        "Tokens and revocations need an access document: apply one."
    WrongSecret "wrong-secret"                        NewSession [1]           [403]      []     HTTP_SESSIONS
        "The session has another secret or identity: check both."
    WrongNumber "wrong-number"                        Never      [1]           [409]      []     HTTP_SESSIONS
        "The write is neither the last nor the next one: use `next_request`."
    NumberReused "number-reused"                      Never      [1]           [409]      []     HTTP_SESSIONS
        "Another write has this number: repeat that one, then use the next."
    UnknownWait "unknown-wait"                        NewSession [1]           [404]      []     HTTP_SESSIONS
        "The request with this number did not have to wait, or you have already acknowledged its result."
    NotRenewed "not-renewed"                          Later      [3]           [503]      []     HTTP_SESSIONS
        "The heartbeat extended no lease: release revoked grants, and repeat it."
    OldRelease "old-release"                          Later      [3]           [503]      []     CLIENTS
        "The leader's release is too old to report what plugins use: upgrade it."
    Held "held"                                       Never      [75]          [409]      []     JOBS
        "Nothing was granted in time: try later."
    WaitEnded "wait-ended"                            Never      [75]          [409]      []     JOBS
        "The call still waited after `--wait`: wait longer."
    GrantLost "grant-lost"                            NewSession [75]          []         []     JOBS
        "The grant was lost: check the job's work."
    SessionLost "session-lost"                        NewSession [75]          []         []     JOBS
        "The lease expired, and the job was stopped: join again."
    Pending "pending"                                 Never      [75]          []         []     JOBS
        "The revocation has not ended yet: wait."
    SessionNeeded "session-needed"                    Never      [1]           [409]      []     JOBS
        "Grants and ephemeral nodes need a session: open one for the HTTP request."
    BadName "bad-name"                                Never      [1]           [400]      []     JOBS
        "The recipe refuses this name: choose another."
    Command "command"                                 Never      [2, 126, 127] []         []     JOBS
        "The job cannot be started or supervised: see the message."
    NotReleased "not-released"                        Never      [75]          []         []     JOBS
        "The job did not release a partition in time, and was stopped: release sooner."
    NotReading "not-reading"                          Never      [75]          []         []     JOBS
        "The job did not read its events, and was stopped: keep reading them."
    BadLine "bad-line"                                Never      [2]           []         []     JOBS
        "The job wrote an invalid reply, and was stopped: correct it."
    KeeperKilled "keeper-killed"                      Never      [137]         []         []     JOBS
        "A supervising process was killed: check that the job has ended."
    Interrupted "interrupted"                         Never      [130]         []         []     TOOLS
        "SIGINT or SIGTERM ended the command. Another signal N gives 128 + N."
    Stdout "stdout"                                   Never      [1, 141]      []         []     TOOLS
        "The output cannot be written: check its reader or disk."
    Runtime "runtime"                                 Never      [2]           []         []     TOOLS
        "Threads cannot start: check the process's limits."
    Zookeeper "zookeeper"                             Never      [1]           []         []     TOOLS
        "The import's source failed: see the message."
    ZookeeperDisconnected "zookeeper-disconnected"    Never      [1]           []         []     TOOLS
        "The connection to ZooKeeper was lost: import again."
    ImportLoses "import-loses"                        Never      [1]           []         []     TOOLS
        "The import or export cannot keep everything: see the list."
    TreesDiffer "trees-differ"                        Never      [5]           []         []     TOOLS
        "The copy differs from ZooKeeper: import again."
    NoWayBack "no-way-back"                           Never      [1]           []         []     TOOLS
        "The mount's upgrade cannot be undone: correct the plugin, or add `--no-way-back`. Or `rollback` finds no previous plugin."
    NoPlan "no-plan"                                  Never      [1]           []         []     TOOLS
        "The policy produced no plan: see the message."
    BadPlan "bad-plan"                                Never      [1]           []         []     TOOLS
        "The plan is unreadable: report this bug."
    Exists "exists"                                   Never      [1]           []         []     TOOLS
        "The project's directory exists: choose another name."
    MissingTool "missing-tool"                        Never      [2]           []         []     TOOLS
        "A build tool is missing: install it."
    ToolFailed "tool-failed"                          Never      [1]           []         []     TOOLS
        "A build tool failed: read its output."
    Sandbox "sandbox"                                 Never      [1]           []         []     TOOLS
        "The plugin host cannot start: see the message."
    ScenarioFailed "scenario-failed"                  Never      [1]           []         []     TOOLS
        "A scenario failed: correct it or the plugin."
    BadRecording "bad-recording"                      Never      [1]           []         []     TOOLS
        "The recording is unreadable: record again."
    NothingCompared "nothing-compared"                Never      [1]           []         []     TOOLS
        "The recording has no calls: record while clients call."
    MigrationFailed "migration-failed"                Never      [1]           []         []     TOOLS
        "The nodes cannot be migrated for the candidate: see the message."
    DecisionsDiffer "decisions-differ"                Never      [5]           []         []     TOOLS
        "The replay decided differently: read its report."
    NotReady "not-ready"                              Never      [1]           []         []     CLUSTER
        "No server may stop now, or the cluster is not healthy: wait, or repair what is named."
    InProgress "in-progress"                          Never      [4]           []         []     CLUSTER
        "The change has not ended: see `cluster status`."
    NotTransferred "not-transferred"                  Never      [1]           []         []     CLUSTER
        "The leader is unchanged: choose a running voter."
    DataNeeded "data-needed"                          Never      [1]           []         []     CLUSTER
        "The cluster needs this server's data: start the others first."
    TokenUsed "token-used"                            Never      [1]           []         []     CLUSTER
        "The join token was used: remove the server, and add it again."
    TokenExpired "token-expired"                      Never      [1]           []         []     CLUSTER
        "The join token has expired: remove the server, and add it again."
    AuditFlawed "audit-flawed"                        Never      [1]           []         []     CLUSTER
        "Lines or files of the audit log are missing or changed: read the report."
    PortTaken "port-taken"                            Never      [1]           []         []     SERVER
        "Another process uses the port: stop it."
    DataDirInUse "data-dir-in-use"                    Never      [1, 2]        []         []     SERVER
        "Another process uses the data directory: stop it."
    Permission "permission"                           Never      [1, 2]        []         []     SERVER
        "The data is not accessible: correct its owner and mode."
    OtherCluster "other-cluster"                      Never      [2]           []         []     SERVER
        "The data belongs to another cluster: correct the configuration."
    OtherServer "other-server"                        Never      [2]           []         []     SERVER
        "The data belongs to another server: correct the configuration."
    LaterFormat "later-format"                        Never      [2]           []         []     SERVER
        "A later release wrote the data: start that release."
    Damaged "damaged"                                 Never      [1]           []         []     SERVER
        "The data is damaged: run `rebuild`."
    Refused "refused"                                 Never      [2]           []         []     SERVER
        "The data directory records why this server must not start: see the message."
    NotStarted "not-started"                          Never      [1]           []         []     SERVER
        "A thread or the plugin host cannot start: check the limits."
    Panicked "panicked"                               Never      [1]           []         []     SERVER
        "The start failed: report this bug."
    Removed "removed"                                 Never      [2]           []         []     SERVER
        "The server was removed: delete its files."
    Replaced "replaced"                               Never      [2]           []         []     SERVER
        "Another data directory took this one's place: delete this one."
    DataLost "data-lost"                              Never      [2]           []         []     SERVER
        "The server's data was lost: run `cluster replace`."
    CopiedData "copied-data"                          Never      [2]           []         []     SERVER
        "The data is an old copy or clone: rebuild or delete it."
    ServerEnded "server-ended"                        Never      [1, 2]        []         []     SERVER
        "The server stopped by itself: see the message."
    ImportConflicts "import-conflicts"                Never      [1]           []         []     FURTHER
        "The import would undo changes in the cluster: see the list."
    NotAudited "not-audited"                          Never      [1]           []         []     FURTHER
        "The audit log does not show the document at that point: see the message."
    BadRequest "bad-request"                          Never      []            [400, 415] []     HTTP
        "The request is malformed: correct it."
    Unauthenticated "unauthenticated"                 Operator   []            [401]      []     HTTP
        "The credential is missing, invalid or revoked: send a valid one."
    OtherSite "other-site"                            Never      []            [403]      []     HTTP
        "A page of another web site has caused the request: use the dashboard."
    NoRoute "no-route"                                Never      []            [404, 405] []     HTTP
        "The path or its method does not exist: see `/v1/openapi.json`."
    TooManyConnections "too-many-connections"         Later      []            [503]      []     HTTP
        "The server has too many connections: reuse yours, or try another server."
    TooManyRequests "too-many-requests"               Later      []            [429]      []     HTTP
        "Too many requests are open: wait for their responses."
    BadConfiguration "bad-configuration"              Never      [1]           [409]      []     RECIPES
        "The plugin does not accept this configuration: correct it."
    NoMigration "no-migration"                        Never      [1]           [409]      []     RECIPES
        "The plugin cannot convert the mount's nodes: choose another version."
    NoSession "no-session"                            Never      [1]           [409]      []     RECIPES
        "The plugin asked for the caller's session during an event, which has no caller: correct the plugin."
    BadValue "bad-value"                              Operator   [1]           [409]      []     RECIPES
        "A node of the queue has a value that is no item: delete it."
    NotHolder "not-holder"                            NewSession [1]           [409]      []     RECIPES
        "The session does not have this grant: stop its work."
    TooManyPermits "too-many-permits"                 Never      [1]           [409]      []     RECIPES
        "The semaphore has fewer permits in total: ask for fewer."
    Full "full"                                       NewSession [1]           [409]      []     RECIPES
        "The queue is full: try later."
    Incomplete "incomplete"                           NewSession [1]           [409]      []     RECIPES
        "Other participants of the barrier are missing: wait."
    Closed "closed"                                   NewSession [1]           [409]      []     RECIPES
        "The latch is closed: wait."
    Overflow "overflow"                               Never      [1]           [409]      []     RECIPES
        "The counter's total would exceed 64 bits: add less."
    Limited "limited"                                 NewSession [1]           [409]      []     RECIPES
        "The rate limit has too few permits now: try later."
    TooMany "too-many"                                Never      [1]           [409]      []     RECIPES
        "The rate limit's bucket never has that many permits: ask for fewer."
    Jeopardy "jeopardy"                               NewSession []            []         []     GO
        "The lease ends soon: stop the work."
    Revoked "revoked"                                 NewSession []            []         []     GO
        "An operator demands the grant back, or the partition moves: stop the work."
    Released "released"                               Never      []            []         []     GO
        "The program has released it."
    MountInUse "mount-in-use"                         Never      [1]           [409]      [-8]   FURTHER
        "The mount has holders or waiters, which a recipe of another name could ignore: wait, or add `--force`."
    MountChanged "mount-changed"                      Never      [1]           [409]      [-8]   FURTHER
        "Somebody else has changed the mount: look at it again."
    EndsGrants "ends-grants"                          Never      [1]           [409]      [-8]   FURTHER
        "The mount's migration would end grants: wait until they are released, or add `--end-grants`."
    TooFewReplicas "too-few-replicas"                 Later      [1]           [409]      []     FURTHER
        "The partition has fewer ready replicas than `--min-replicas`: do not acknowledge the write."
    NotOwner "not-owner"                              Never      [1]           [409]      []     FURTHER
        "The member does not own the partition with this token: send the request to the present owner."
}
