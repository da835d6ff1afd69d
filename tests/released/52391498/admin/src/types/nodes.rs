//! The types and functions of nodes and errors.

mod errors {
    use std::fmt::{Debug, Display};
    use std::path::Path;

    use folkmoot_admin::errors::{Code, Failure};
    use folkmoot_client::Session;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        Failure [Clone, Debug, Eq, DeserializeOwned, Display, Serialize] {
            code: Code, exit: u8, message: String, details: Vec<String>,
        }
    }
    enums! {
        Code [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            BadPath, Reserved, NoNode, NodeExists, NoParent, NotEmpty, Undeletable, BadVersion,
            GuardFailed, EphemeralParent, OwnerSessionClosed, TooLarge, MultiRefused, UnknownMount,
            MountExists, UnknownComponent, ComponentInUse, ComponentRefused, WrongWorld, BadMember,
            MemberInUse, UnknownMember, BadMap, UnknownMap, MapExists, UnknownPartition,
            PartitionBusy, TooManyPartitions, NotSafe, Rejected, PluginFault, PluginLoading,
            MountThrottled, DeadlineExceeded, WaitCancelled, MountRemoved, SessionEnded, BadTimeout,
            DiskFull, Forbidden, BadAcl, BadArguments, MemoryFull, QuotaExceeded, TooManyViews,
            TooManyReads, Compacted, WatchEnded, MapRefused, MemberLeft, AccessDenied,
            InvalidDocument, DocumentChanged, LockOut, NoDocument, WrongSecret, WrongNumber,
            NumberReused, UnknownWait, NotRenewed, Configuration, NoServerReachable, NoLeader,
            SessionRefused, NoAnswer, OutcomeUnknown, BadReply, UpgradeNeeded, OldRelease, Held,
            WaitEnded, GrantLost, SessionLost, Pending, NotHeld, NotAGrant, UnknownSession,
            SessionNeeded, OwnSession, UnknownOperation, BadName, Command, NotReleased, NotReading,
            BadLine, KeeperKilled, Interrupted, Stdout, Runtime, Zookeeper, ZookeeperDisconnected,
            ImportLoses, TreesDiffer, NoWayBack, NoPlan, BadPlan, Exists, MissingTool, ToolFailed,
            Sandbox, ScenarioFailed, RecordingInProgress, LeaderChanged, TooSlow, BadRecording,
            NothingCompared, MigrationFailed, DecisionsDiffer, NotReady, ServersNotChanged,
            InProgress, NotTransferred, DataNeeded, TokenUsed, TokenExpired, CertificatesNotRenewed,
            BackupFailed, AuditFlawed, PortTaken, DataDirInUse, Permission, OtherCluster,
            OtherServer, LaterFormat, Damaged, Refused, NotStarted, Panicked, Removed, Replaced,
            DataLost, CopiedData, ServerEnded, Plugin(value: String),
        }
    }
    functions! {
        Failure::in_session(Failure, &Session) -> Failure;
        Code::because(Code, &str) -> Failure;
        Failure::rejected(&str, &str) -> Failure;
        Failure::configuration(&str) -> Failure;
        Failure::file(&Path, &std::io::Error) -> Failure;
        Failure::interrupted() -> Failure;
        Failure::with_exit(Failure, u8) -> Failure;
        Failure::and(Failure, &str) -> Failure;
    }
}

mod exit {
    use folkmoot_admin::errors::exit::{
        BROKEN_PIPE, CONFIGURATION, DIFFERENT, INTERRUPTED, JOB_MEANINGS, JOBS, KILLED, MEANINGS,
        NO_CLUSTER, NO_LOCK, REFUSED, UNKNOWN,
    };

    const _: u8 = REFUSED;
    const _: u8 = CONFIGURATION;
    const _: u8 = NO_CLUSTER;
    const _: u8 = UNKNOWN;
    const _: u8 = DIFFERENT;
    const _: u8 = NO_LOCK;
    const _: u8 = INTERRUPTED;
    const _: u8 = KILLED;
    const _: u8 = BROKEN_PIPE;
    const _: &[(u8, &str)] = MEANINGS;
    const _: &str = JOBS;
    const _: &[(u8, &str)] = JOB_MEANINGS;
}

mod multi {
    use folkmoot_admin::multi::{Guard, Guards, Multi, Step, value};
    use folkmoot_client::Zxid;
    use serde::de::DeserializeOwned;

    const _: fn(Vec<Guard>) -> Guards = Guards;

    structs! {
        Multi [DeserializeOwned] { operations: Vec<Step>, guards: Guards }
        Guard [DeserializeOwned] { path: String, token: Zxid }
    }
    enums! {
        Step [DeserializeOwned] {
            Check { path: String, version: Option<u64> },
            Create {
                path: String, data: Option<String>, data_hex: Option<String>, ephemeral: bool,
                sequential: bool, ttl_ms: Option<u64>,
            },
            Set {
                path: String, data: Option<String>, data_hex: Option<String>, version: Option<u64>,
                ttl_ms: Option<u64>, remove_ttl: bool,
            },
            Delete { path: String, version: Option<u64> },
        }
    }
    opaque! {
        Guards [Default, DeserializeOwned]
    }
    functions! {
        Step::operation(Step) -> Result<_, &'static str>;
        value(Option<String>, Option<String>) -> Result<Option<Vec<u8>>, &'static str>;
    }
}

mod nodes {
    use folkmoot_admin::nodes::{Data, written_path};
    use folkmoot_client::{Digest, SnapshotNode, Stat, TreeOutcome, Zxid};
    use serde::Serialize;

    type At = folkmoot_admin::nodes::At<()>;
    type Changed = folkmoot_admin::nodes::Changed<'static>;
    type Metadata = folkmoot_admin::nodes::Metadata<'static>;
    type Content = folkmoot_admin::nodes::Content<'static>;
    type Children = folkmoot_admin::nodes::Children<'static>;
    type Change = folkmoot_admin::nodes::Change<'static>;
    type Changes = folkmoot_admin::nodes::Changes<'static>;

    structs! {
        At [Serialize] { zxid: Zxid, facts: () }
        Metadata [Serialize] { path: &str, stat: Stat }
        Children [Serialize] { path: &str, children: &[String] }
        Change [Serialize] { path: &str, change: &'static str, version: u64, data: Option<Data> }
        Changes [Serialize] { changes: &[Change] }
    }
    enums! {
        Changed [Serialize] {
            Node { path: &str }, Value { path: &str, version: u64 },
            Mount { path: &str, digest: Digest }, Plugin { digest: Digest }, Group { group: &str },
            Member { group: &str, member: &str }, Map { group: &str, partitions: usize },
            Detector { group: &str, digest: Digest },
        }
        Data [Serialize] { Text(value: String), Hex(value: String) }
    }
    opaque! {
        Content [Serialize]
    }
    functions! {
        Changed::new(&str, &TreeOutcome) -> Changed;
        written_path(&_, &TreeOutcome) -> String;
        Data::new(&[u8]) -> Data;
        Data::beginning(&[u8], usize) -> Data;
        Content::new(&str, &[u8], Stat) -> Content;
        Change::new(&folkmoot_client::Change, bool) -> Change;
        Change::from_snapshot(&SnapshotNode, bool) -> Change;
        Change::of_snapshot(&SnapshotNode, bool) -> Change;
        Changed::of(&str, &TreeOutcome) -> Changed;
    }
}

mod conversions {
    use folkmoot_admin::multi::Guards;
    use folkmoot_admin::{Code, Failure};
    use folkmoot_client::{BackupError, CallError, ErrorKind, Guard, InstallError};

    functions! {
        Failure::from(BackupError) -> Failure;
        Failure::from(CallError) -> Failure;
        Failure::from(InstallError) -> Failure;
        Code::from(ErrorKind) -> Code;
        Vec::from(Guards) -> Vec<Guard>;
    }
}
