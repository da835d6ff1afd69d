//! The public types and functions that the release added. This module only has to compile.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client::access::{
    AccessControl, AccessError, Document, DryRun, Exported, Preview, Revocations, Right,
    UnknownRight, Versioned,
};
use folkmoot_client::{
    AttemptError, BackupError, Cache, CacheError, CacheView, CachedNode, CallError, ChangeError,
    ChangedPartitions, Client, ConfigError, ConnectError, Digest, ErrorKind, Grant, GrantError,
    GrantRequest, Group, GroupConfig, HotKey, InstallError, InvalidValue, KeyLoad, Layout,
    MapConfig, MapError, MemberSpec, Merging, NoResponse, Origin, PartitionChange, PartitionId,
    PartitionMap, PartitionOwner, Problem, Queue, RangeLimits, RangeLoad, ReadError, RenewError,
    ServerHealth, ServerId, Session, Stop, Term, Watch, WatchError, WriteError, Zxid, name_program,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

structs! {
    RangeLoad [Copy, Debug, Eq, Serialize] {
        partition: PartitionId, load: u64, age_ms: u64, hottest: Option<KeyLoad>,
    }
    KeyLoad [Copy, Debug, Eq, Serialize] { hash: u64, load: u64 }
    RangeLimits [Copy, Debug, Eq, Serialize, DeserializeOwned] { min: u32, max: u32 }
    Origin [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        from: Vec<PartitionId>, reason: Option<String>,
    }
    Merging [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        partition: PartitionId, into: PartitionId, reason: Option<String>,
    }
    HotKey [Clone, Debug, Eq, Serialize, DeserializeOwned] { hash: u64, load: u64, reason: String }
}
open_structs! {
    CachedNode [Clone, Debug, Eq] { data: Arc<[u8]>, version: u64 }
    CacheView [Clone, Debug, Default, Eq] { zxid: Zxid, nodes: Arc<BTreeMap<String, CachedNode>> }
    DryRun [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] { preview: Preview }
    Revocations [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        identities: BTreeSet<String>, server_keys: BTreeSet<Digest>,
    }
    Exported [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        versioned: Versioned, revocations: Revocations,
    }
    UnknownRight [Clone, Debug, Eq, Error] { name: String }
    ServerHealth [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        last_term: Term, last_zxid: Zxid, feature_level: u32, state_bytes: u64,
        state_bytes_max: u64, problems: Vec<Problem>, bootstrap: Vec<u8>,
        keys: Vec<(ServerId, Digest)>,
    }
}
open_enums! {
    CacheError [Clone, Debug, Eq, Error] { Connect(value: ConnectError), Watch(value: WatchError) }
    InvalidValue [Clone, Debug, Eq, Error] {
        Name { what: &'static str, name: String }, TextTooLong { what: &'static str, bytes: usize },
        ControlCharacter { what: &'static str }, RetentionTooLong { millis: u64 },
        Zone { zone: String }, TooManyCapacities { count: usize }, ZeroCapacity,
        TooManyMetadataEntries { count: usize }, MetadataTooLarge { bytes: usize },
        OutOfRange { what: &'static str, value: u64, min: u64, max: u64 },
        PartitionCount { count: usize }, DuplicatePartition { name: String },
        WeightCount { count: usize }, WeightTooLarge { weight: u64 },
        MoveCostTooLarge { cost: u64 }, PinNotAllowed { pin: String },
    }
    ErrorKind [Copy, Debug, Eq, Hash] {
        BadPath, Reserved, NoNode, NodeExists, NoParent, NotEmpty, Undeletable, BadVersion,
        GuardFailed, EphemeralParent, OwnerSessionClosed, TooLarge, MultiRefused, UnknownMount,
        MountExists, UnknownComponent, ComponentInUse, ComponentRefused, BadMember, MemberInUse,
        UnknownMember, BadMap, UnknownMap, MapExists, UnknownPartition, PartitionBusy, NotSafe,
        WrongWorld, Rejected, PluginFault, PluginLoading, MountThrottled, DeadlineExceeded,
        WaitCancelled, MountRemoved, SessionEnded, DiskFull, BadTimeout, TooManyPartitions,
        Forbidden, BadAcl, BadArguments, MemoryFull, QuotaExceeded, AccessDenied, InternalError,
        UpgradeNeeded, UnknownOperation, NotAGrant, OwnSession, UnknownSession, UnknownName,
        InvalidDocument, DocumentChanged, LockOut, UnknownEvent, FormerLeases, TooManyViews,
        TooManyReads, NoLeader, RecordingInProgress, LeaderChanged, TooSlow, Compacted, WatchEnded,
        MapRefused, MemberLeft, Configuration, NoServerReachable, SessionRefused, NoAnswer,
        OutcomeUnknown, BadReply, NotHeld, ServersNotChanged, CertificatesNotRenewed, BackupFailed,
    }
}
opaque! {
    Cache [Clone, Debug]
    Stop [Clone, Debug]
}
functions! {
    AccessControl::export(&AccessControl).await -> Result<Exported, AccessError>;
    AccessControl::dry_run(&AccessControl, u64, &Document).await -> Result<DryRun, AccessError>;
    AccessControl::dry_run_revoking(
        &AccessControl, u64, &Document, &Revocations,
    ).await -> Result<DryRun, AccessError>;
    AccessControl::replace_revoking(
        &AccessControl, u64, &Document, &Revocations,
    ).await -> Result<u64, AccessError>;
    CacheError::kind(&CacheError) -> ErrorKind;
    Client::cache(&Client, &str).await -> Result<Cache, CacheError>;
    Cache::get(&Cache, &str) -> Option<CachedNode>;
    Cache::view(&Cache) -> CacheView;
    Cache::age(&Cache) -> Duration;
    Cache::changed(&mut Cache).await -> Result<(), CacheError>;
    ConfigError::kind(&ConfigError) -> ErrorKind;
    AttemptError::kind(&AttemptError) -> ErrorKind;
    ConnectError::kind(&ConnectError) -> ErrorKind;
    NoResponse::kind(&NoResponse) -> ErrorKind;
    WriteError::kind(&WriteError) -> ErrorKind;
    CallError::kind(&CallError) -> ErrorKind;
    ReadError::kind(&ReadError) -> ErrorKind;
    MapError::kind(&MapError) -> ErrorKind;
    InstallError::kind(&InstallError) -> ErrorKind;
    GrantError::kind(&GrantError) -> ErrorKind;
    AccessError::kind(&AccessError) -> ErrorKind;
    ChangeError::kind(&ChangeError) -> ErrorKind;
    BackupError::kind(&BackupError) -> ErrorKind;
    RenewError::kind(&RenewError) -> ErrorKind;
    Group::cordon(&Group, &str, bool).await -> Result<Zxid, WriteError>;
    Group::remove(&Group).await -> Result<Zxid, WriteError>;
    PartitionOwner::report_member_load(&PartitionOwner, u64) -> ();
    PartitionOwner::fail(&PartitionOwner, PartitionId) -> ();
    PartitionOwner::give_back(&PartitionOwner, PartitionId) -> ();
    PartitionOwner::unready(&PartitionOwner, PartitionId) -> ();
    PartitionOwner::unserved(&PartitionOwner, &Grant) -> ();
    PartitionMap::loads(&PartitionMap).await -> Result<Vec<RangeLoad>, ReadError>;
    PartitionMap::limit_ranges(
        &PartitionMap, Option<RangeLimits>,
    ).await -> Result<Zxid, WriteError>;
    PartitionMap::range_limits(&PartitionMap).await -> Result<Option<RangeLimits>, ReadError>;
    PartitionMap::split_at(
        &PartitionMap, PartitionId, Vec<u64>,
    ).await -> Result<ChangedPartitions, WriteError>;
    PartitionMap::merge(&PartitionMap, PartitionId, PartitionId).await -> Result<Zxid, WriteError>;
    PartitionMap::merging(&PartitionMap).await -> Result<Vec<Merging>, ReadError>;
    PartitionMap::hot_keys(&PartitionMap).await -> Result<Vec<HotKey>, ReadError>;
    PartitionMap::origin(&PartitionMap, PartitionId).await -> Result<Option<Origin>, ReadError>;
    PartitionMap::origins(&PartitionMap).await -> Result<BTreeMap<PartitionId, Origin>, ReadError>;
    PartitionMap::plan_without_policy(&PartitionMap).await -> Result<String, WriteError>;
    Session::skip_event(&Session, &str, &str).await -> Result<Zxid, WriteError>;
    Session::remove_plugin_name(&Session, Digest, &str).await -> Result<Zxid, WriteError>;
    GrantRequest::with_operation(GrantRequest, &str) -> GrantRequest;
    Queue::with_ack_timeout(Queue, Duration) -> Queue;
    Stop::requested(&Stop).await -> ();
    Session::close_without_holders(&Session).await -> Result<(), WriteError>;
    name_program(&str) -> ();
    Watch::age(&Watch) -> Duration;
    DryRun::rejection(&DryRun) -> Option<(&str, &str)>;
    Revocations::is_empty(&Revocations) -> bool;
    Revocations::add(&mut Revocations, &Revocations) -> ();
    Revocations::check_identity(&str) -> Result<(), _>;
    Right::parse(&str) -> Result<Right, UnknownRight>;
    GroupConfig::validate(&GroupConfig) -> Result<(), InvalidValue>;
    MemberSpec::validate(&MemberSpec) -> Result<(), InvalidValue>;
    Digest::sha256(&[u8]) -> Digest;
    MapConfig::validate(&MapConfig) -> Result<(), InvalidValue>;
    Layout::validate(&Layout) -> Result<(), InvalidValue>;
    PartitionChange::validate(&PartitionChange) -> Result<(), InvalidValue>;
}
