//! All error codes. These tables are also the source of `docs/reference/errors.md`, and of the
//! constants for Go and Python.

use folkmoot_client::Refusal;
use serde::{Deserialize, Serialize};

use super::exit::{
    BROKEN_PIPE, CONFIGURATION, DIFFERENT, INTERRUPTED, KILLED, NO_CLUSTER, NO_LOCK, REFUSED,
    UNKNOWN,
};

/// Defines [`Code`]. A row has the variant, its name, its exit codes with the usual one first, and
/// its meaning. The first section has a row for each variant of [`Refusal`], or does not compile.
macro_rules! codes {
    ($title:literal { $($refusal:ident $name:literal $exits:tt $meaning:literal)* } $($rest:tt)*) => {
        const _: fn(&Refusal) = |refusal| match refusal { $(Refusal::$refusal { .. })|* => {} };
        codes!(@all $title { $($refusal $name $exits $meaning)* } $($rest)*);
    };
    (@all $($title:literal { $($code:ident $name:literal [$($exit:expr),+] $meaning:literal)* })*) => {
        /// The kind of a failure, for programs. A released name never changes.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[expect(clippy::exhaustive_enums, reason = "released")]
        pub enum Code {
            $($(#[doc = $meaning] #[serde(rename = $name)] $code,)*)*
            /// The code with which a plugin has rejected a call, or a further code of the manual.
            #[serde(untagged)]
            Plugin(String),
        }

        /// The titles of the sections, with the name, exit codes and meaning of each of their codes.
        #[cfg(test)]
        pub(super) const SECTIONS: &[(&str, &[Row])] =
            &[$(($title, &[$(($name, &[$($exit),+], $meaning)),*])),*];

        impl Code {
            pub fn name(&self) -> &str {
                match self { $($(Self::$code => $name,)*)* Self::Plugin(name) => name }
            }

            pub(super) fn exit(&self) -> u8 {
                match self { $($(Self::$code => [$($exit),+][0],)*)* Self::Plugin(_) => REFUSED }
            }
        }

        impl From<&str> for Code {
            fn from(name: &str) -> Self {
                match name { $($($name => Self::$code,)*)* _ => Self::Plugin(name.to_owned()) }
            }
        }
    };
}

#[cfg(test)]
type Row = (&'static str, &'static [u8], &'static str);

codes! {
    "Refusals of writes" {
        BadPath "bad-path" [REFUSED] "The path is invalid: correct it."
        Reserved "reserved" [REFUSED] "Only the kernel writes below `/folkmoot`: choose another path."
        NoNode "no-node" [REFUSED] "The node does not exist: create it."
        NodeExists "node-exists" [REFUSED] "The node exists: set it, or choose another path."
        NoParent "no-parent" [REFUSED] "The parent is missing: create it first."
        NotEmpty "not-empty" [REFUSED] "The node has children: delete them first."
        Undeletable "undeletable" [REFUSED] "The kernel needs this node: keep it."
        BadVersion "bad-version" [REFUSED] "The node has changed: read it again."
        GuardFailed "guard-failed" [REFUSED] "The guard's grant has ended: stop its work."
        EphemeralParent "ephemeral-parent" [REFUSED] "Ephemeral nodes have no children: choose another parent."
        OwnerSessionClosed "owner-session-closed" [REFUSED] "The node's owner is closed: choose an open session."
        TooLarge "too-large" [REFUSED] "The request exceeds a limit: make it smaller."
        MultiRefused "multi-refused" [REFUSED] "One operation was refused, so none took effect: correct it."
        UnknownMount "unknown-mount" [REFUSED] "Nothing is mounted there: see `mount list`."
        MountExists "mount-exists" [REFUSED] "Mounts cannot be nested: choose another path."
        UnknownComponent "unknown-component" [REFUSED] "The component is not installed: install it."
        ComponentInUse "component-in-use" [REFUSED] "A mount, map or detector uses it: change that first."
        ComponentRefused "component-refused" [REFUSED] "The component is unusable: correct and rebuild it."
        WrongWorld "wrong-world" [REFUSED] "The component is of another kind: choose another."
        BadMember "bad-member" [REFUSED] "A group's or member's name or description is invalid: correct it."
        MemberInUse "member-in-use" [REFUSED] "Another session has this member: wait, or use its secret."
        UnknownMember "unknown-member" [REFUSED] "The member does not exist in the group or session: join."
        BadMap "bad-map" [REFUSED] "The map's configuration or change is invalid: correct it."
        UnknownMap "unknown-map" [REFUSED] "The group has no partition map: create one."
        MapExists "map-exists" [REFUSED] "The group has a map: change that one."
        UnknownPartition "unknown-partition" [REFUSED] "The partition never existed, or was split: read the map."
        PartitionBusy "partition-busy" [REFUSED] "The partition's state prevents this: try later."
        TooManyPartitions "too-many-partitions" [REFUSED] "All maps together exceed their limit: use fewer partitions."
        NotSafe "not-safe" [REFUSED] "These members cannot stop together: stop fewer, or wait."
        Rejected "rejected" [REFUSED] "A plugin rejected the call: see the plugin's own code."
        PluginFault "plugin-fault" [REFUSED] "The plugin failed without any effect: correct the plugin."
        PluginLoading "plugin-loading" [REFUSED] "The leader has failed to compile the plugin, and tries again or gives up its leadership: try again."
        MountThrottled "mount-throttled" [REFUSED] "The plugin is slow or faulty: try later."
        DeadlineExceeded "deadline-exceeded" [REFUSED] "The wait's deadline has passed: call again."
        WaitCancelled "wait-cancelled" [REFUSED] "The wait was cancelled: call again."
        MountRemoved "mount-removed" [REFUSED] "The mount was removed during the wait: mount it again."
        SessionEnded "session-ended" [REFUSED, NO_CLUSTER, NO_LOCK] "The session was closed or expired: open another."
        BadTimeout "bad-timeout" [REFUSED] "The session timeout is out of range: change it."
        DiskFull "disk-full" [REFUSED] "Disks are full: free space."
        Forbidden "forbidden" [REFUSED] "The access control list forbids this: use another identity."
        BadAcl "bad-acl" [REFUSED] "The access control list is invalid: correct it."
        BadArguments "bad-arguments" [REFUSED] "An argument is invalid: correct it."
    }
    "Other refusals, reads and watches" {
        MemoryFull "memory-full" [REFUSED] "The state has no room: delete nodes, or add memory."
        QuotaExceeded "quota-exceeded" [REFUSED] "A quota is used up: delete something, or raise it."
        TooManyViews "too-many-views" [REFUSED] "Too many listings and snapshots are open, in total or for the team: try later."
        TooManyReads "too-many-reads" [REFUSED] "Too many reads are waiting, in total or for the team: try later."
        Compacted "compacted" [REFUSED] "The events are no longer available: watch from the current state."
        WatchEnded "watch-ended" [REFUSED] "The watch was too slow, or one too many: watch less."
        MapRefused "map-refused" [REFUSED] "The group's name is invalid, or the session watches too many maps."
        MemberLeft "member-left" [REFUSED] "The member has left: join again."
    }
    "Access control" {
        AccessDenied "access-denied" [REFUSED] "The identity lacks the right that the message names: see `auth whoami`."
        InvalidDocument "invalid-document" [REFUSED] "The access document has a mistake, or is too large: correct it."
        DocumentChanged "document-changed" [REFUSED] "Others keep changing the access document: try again."
        LockOut "lock-out" [REFUSED] "The document takes `cluster:access` from you: keep it, or use `--authority`."
        NoDocument "no-document" [REFUSED] "Tokens and revocations need an access document: apply one."
    }
    "Sessions over HTTP" {
        WrongSecret "wrong-secret" [REFUSED] "The session has another secret or identity: check both."
        WrongNumber "wrong-number" [REFUSED] "The write is neither the last nor the next one: use `next_request`."
        NumberReused "number-reused" [REFUSED] "Another write has this number: repeat that one, then use the next."
        UnknownWait "unknown-wait" [REFUSED] "The request began no wait, or its result was acknowledged."
        NotRenewed "not-renewed" [NO_CLUSTER] "The heartbeat extended no lease: release revoked grants, and repeat it."
    }
    "Clients and connections" {
        Configuration "configuration" [CONFIGURATION, REFUSED] "An option or file is invalid or unusable: correct it."
        NoServerReachable "no-server-reachable" [NO_CLUSTER] "No server answers: check addresses and certificates."
        NoLeader "no-leader" [NO_CLUSTER] "The cluster has no leader: start the missing servers."
        SessionRefused "session-refused" [REFUSED] "The cluster refused the session: see the message."
        NoAnswer "no-answer" [NO_CLUSTER, NO_LOCK] "No answer arrived in time: try again."
        OutcomeUnknown "outcome-unknown" [UNKNOWN] "The request may have taken effect: check before repeating it."
        BadReply "bad-reply" [UNKNOWN] "The plugin's reply is unreadable: check the mount and the effect."
        UpgradeNeeded "upgrade-needed" [REFUSED] "A server's release lacks this: upgrade all servers."
        OldRelease "old-release" [NO_CLUSTER] "The leader's release reports no use of plugins: upgrade it."
    }
    "Locks, jobs and sessions" {
        Held "held" [NO_LOCK] "Nothing was granted in time: try later."
        WaitEnded "wait-ended" [NO_LOCK] "The call still waited after `--wait`: wait longer."
        GrantLost "grant-lost" [NO_LOCK] "The grant was lost: check the job's work."
        SessionLost "session-lost" [NO_LOCK] "The lease expired, and the job was stopped: join again."
        Pending "pending" [NO_LOCK] "The revocation has not ended yet: wait."
        NotHeld "not-held" [REFUSED] "Nobody holds the grant: see `mount show`."
        NotAGrant "not-a-grant" [REFUSED] "The node has no session: delete it instead."
        UnknownSession "unknown-session" [REFUSED] "The session is not open: see `session list`."
        SessionNeeded "session-needed" [REFUSED] "Grants and ephemeral nodes need a session: open one for the HTTP request."
        OwnSession "own-session" [REFUSED] "A session cannot expire itself: close it."
        UnknownOperation "unknown-operation" [REFUSED] "The mount lacks this operation: correct its name."
        BadName "bad-name" [REFUSED] "The recipe refuses this name: choose another."
        Command "command" [CONFIGURATION, 126, 127] "The job cannot be started or supervised: see the message."
        NotReleased "not-released" [NO_LOCK] "The job did not release a partition in time, and was stopped: release sooner."
        NotReading "not-reading" [NO_LOCK] "The job did not read its events, and was stopped: keep reading them."
        BadLine "bad-line" [CONFIGURATION] "The job wrote an invalid reply, and was stopped: correct it."
        KeeperKilled "keeper-killed" [KILLED] "A supervising process was killed: check that the job has ended."
    }
    "The command line and tools for plugins" {
        Interrupted "interrupted" [INTERRUPTED] "Signal N ended the command, with exit code 128 + N."
        Stdout "stdout" [REFUSED, BROKEN_PIPE] "The output cannot be written: check its reader or disk."
        Runtime "runtime" [CONFIGURATION] "Threads cannot start: check the process's limits."
        Zookeeper "zookeeper" [REFUSED] "The import's source failed: see the message."
        ZookeeperDisconnected "zookeeper-disconnected" [REFUSED] "The connection to ZooKeeper was lost: import again."
        ImportLoses "import-loses" [REFUSED] "The import or export cannot keep everything: see the list."
        TreesDiffer "trees-differ" [DIFFERENT] "The copy differs from ZooKeeper: import again."
        NoWayBack "no-way-back" [REFUSED] "The mount's upgrade cannot be undone: add `--no-way-back`."
        NoPlan "no-plan" [REFUSED] "The policy produced no plan: see the message."
        BadPlan "bad-plan" [REFUSED] "The plan is unreadable: report this bug."
        Exists "exists" [REFUSED] "The project's directory exists: choose another name."
        MissingTool "missing-tool" [CONFIGURATION] "A build tool is missing: install it."
        ToolFailed "tool-failed" [REFUSED] "A build tool failed: read its output."
        Sandbox "sandbox" [REFUSED] "The plugin host cannot start: see the message."
        ScenarioFailed "scenario-failed" [REFUSED] "A scenario failed: correct it or the plugin."
        RecordingInProgress "recording-in-progress" [REFUSED] "Another recording is running: wait."
        LeaderChanged "leader-changed" [REFUSED] "The recording or comparison ended with its leader: begin another."
        TooSlow "too-slow" [REFUSED] "A recording was read, or the body of an HTTP request was sent, too slowly: use a faster connection."
        BadRecording "bad-recording" [REFUSED] "The recording is unreadable: record again."
        NothingCompared "nothing-compared" [REFUSED] "The recording has no calls: record while clients call."
        MigrationFailed "migration-failed" [REFUSED] "The nodes cannot be migrated for the candidate: see the message."
        DecisionsDiffer "decisions-differ" [DIFFERENT] "The replay decided differently: read its report."
    }
    "Operating a cluster" {
        NotReady "not-ready" [REFUSED] "No server may stop now: wait, or repair the named ones."
        ServersNotChanged "servers-not-changed" [REFUSED] "The leader refused the change: see the message."
        InProgress "in-progress" [UNKNOWN] "The change has not ended: see `cluster status`."
        NotTransferred "not-transferred" [REFUSED] "The leader is unchanged: choose a running voter."
        DataNeeded "data-needed" [REFUSED] "The cluster needs this server's data: start the others first."
        TokenUsed "token-used" [REFUSED] "The join token was used: remove the server, and add it again."
        TokenExpired "token-expired" [REFUSED] "The join token has expired: do the same."
        CertificatesNotRenewed "certificates-not-renewed" [REFUSED] "Some servers keep their certificates: try again."
        BackupFailed "backup-failed" [REFUSED] "A backup cannot be made, verified or restored: see the message."
        AuditFlawed "audit-flawed" [REFUSED] "Lines or files of the audit log are missing or changed: read the report."
    }
    "Running a server" {
        PortTaken "port-taken" [REFUSED] "Another process uses the port: stop it."
        DataDirInUse "data-dir-in-use" [REFUSED, CONFIGURATION] "Another process uses the data directory: stop it."
        Permission "permission" [REFUSED, CONFIGURATION] "The data is not accessible: correct its owner and mode."
        OtherCluster "other-cluster" [CONFIGURATION] "The data belongs to another cluster: correct the configuration."
        OtherServer "other-server" [CONFIGURATION] "The data belongs to another server: correct the configuration."
        LaterFormat "later-format" [CONFIGURATION] "A later release wrote the data: start that release."
        Damaged "damaged" [REFUSED] "The data is damaged: run `rebuild`."
        Refused "refused" [CONFIGURATION] "The data directory records a reason not to start: follow it."
        NotStarted "not-started" [REFUSED] "A thread or the plugin host cannot start: check the limits."
        Panicked "panicked" [REFUSED] "The start failed: report this bug."
        Removed "removed" [CONFIGURATION] "The server was removed: delete its files."
        Replaced "replaced" [CONFIGURATION] "Another data directory took this one's place: delete this one."
        DataLost "data-lost" [CONFIGURATION] "The server's data was lost: run `cluster replace`."
        CopiedData "copied-data" [CONFIGURATION] "The data is an old copy or clone: rebuild or delete it."
        ServerEnded "server-ended" [REFUSED, CONFIGURATION] "The server stopped by itself: see the message."
    }
}

/// The sections of codes that have no variant, with the name and meaning of each. Rust programs see them as
/// [`Code::Plugin`] or never. New codes belong here, because released programs can match all variants.
#[cfg(test)]
#[rustfmt::skip]
pub(super) const FURTHER_SECTIONS: &[(&str, &[(&str, &str)])] = &[
    ("Further refusals, with exit code 1", &[
        ("internal-error", "A server met a bug, and the request had no effect: report it."),
        ("unknown-name", "The component does not have this name: see `folkmoot plugin list`."),
        ("former-leases", "The cluster has just replaced another one, whose leases can still run: try again after the time in the message."),
        ("unknown-event", "The event was delivered or skipped meanwhile: see `folkmoot cluster status`."),
        ("import-conflicts", "The import would undo changes in the cluster: see the list."),
        ("not-audited", "The audit log does not show the document at that point: see the message."),
    ]),
    ("Requests over HTTP", &[
        ("bad-request", "The request is malformed: correct it."),
        ("unauthenticated", "The credential is missing, invalid or revoked: send a valid one."),
        ("other-site", "A page of another web site has caused the request: use the dashboard."),
        ("no-route", "The path or its method does not exist: see `/v1/openapi.json`."),
        ("too-many-connections", "The server has too many connections: reuse yours, or try another server."),
        ("too-many-requests", "Too many requests are open: wait for their responses."),
    ]),
    ("Rejections of the standard recipes", &[
        ("bad-configuration", "The plugin does not accept this configuration: correct it."),
        ("no-migration", "The plugin cannot convert the mount's nodes: choose another version."),
        ("no-session", "The operation needs a calling session, and an event has none: correct the plugin."),
        ("bad-value", "A node of the queue has a value that is no item: delete it."),
        ("not-holder", "The session does not have this grant: stop its work."),
        ("too-many-permits", "The semaphore has fewer permits in total: ask for fewer."),
        ("full", "The queue is full: try later."),
        ("incomplete", "Other participants of the barrier are missing: wait."),
        ("closed", "The latch is closed: wait."),
        ("overflow", "The counter's total would exceed 64 bits: add less."),
        ("limited", "The rate limit has too few permits now: try later."),
        ("too-many", "The rate limit's bucket never has that many permits: ask for fewer."),
    ]),
    ("Ends of grants and partitions in Go", &[
        ("jeopardy", "The lease ends soon: stop the work."),
        ("revoked", "An operator demands the grant back, or the partition moves: stop the work."),
        ("released", "The program has released it."),
    ]),
];
