//! The public types and functions that the release added. This module only has to compile.

use std::fmt::Debug;
use std::hash::Hash;
use std::ops::Deref;
use std::time::Duration;

use folkmoot_client::{
    Absence, BudgetUse, CacheError, CallError, Campaign, ChangedPartitions, Client, ClusterId,
    ConnectError, Consumer, DataState, Delivery, Digest, Discovery, Election, EndpointReport,
    ErrorKind, GrantError, GrantGuard, GrantRequest, Installation, Leadership, MapSettings,
    MapSpec, Merging, MountId, MoveView, NodeChanges, OnLoss, PartitionId, PartitionMap,
    PartitionOwner, PluginInfo, PluginLine, PluginLineKind, PluginLog, PolicyConfig, Preparation,
    PreviousPlugin, Queue, QueueLength, ReadError, Replaced, Replacement, Router, ServerHealth,
    ServerId, Session, Source, Term, WallTime, WriteError, Zxid,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

type PluginUser = folkmoot_client::PluginUser<'static>;

open_structs! {
    BudgetUse [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        measure: String, used: u64, limit: u64,
    }
    EndpointReport [] { absence: Option<Absence> }
    Installation [Copy, Debug, Eq, Serialize, DeserializeOwned] { zxid: Zxid, time: WallTime }
    MapSettings [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        replicas: Option<u32>, readiness: Option<bool>, offline_delay_ms: Option<u64>,
        prepare_timeout_ms: Option<u64>, revoke_timeout_ms: Option<u64>,
        min_residence_ms: Option<u64>, moves_in_flight_max: Option<u32>,
        member_moves_in_flight_max: Option<u32>, balance_per_minute: Option<u32>,
        recovery_per_minute: Option<u32>, approval_percent: Option<u32>, on_loss: Option<OnLoss>,
        min_partitions: Option<u32>, max_partitions: Option<u32>, fixed_ranges: bool,
    }
    MapSpec [Clone, Debug, Default, Eq, DeserializeOwned] {
        ranges: Option<u32>, names: Option<Vec<String>>, policy: Option<String>,
        policy_config: Option<Value>, settings: MapSettings,
    }
    PluginLine [Clone, Debug, Eq, Serialize] {
        at_ms: WallTime, place: String, digest: Digest, kind: PluginLineKind, text: String,
    }
    Preparation [Clone, Debug, Eq] { data: DataState, source: Option<Source> }
    PreviousPlugin [Clone, Debug, Default, Eq] { digest: Option<Digest>, configuration: Vec<u8> }
    QueueLength [Copy, Debug, Default, Eq, Serialize, DeserializeOwned] {
        ready: u64, delayed: u64, taken: u64, dead: u64,
    }
    Replaced [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        zxid: Zxid, nodes: NodeChanges, budget: Vec<BudgetUse>,
    }
    Replacement [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        digest: Digest, config: Option<String>, if_version: Option<Zxid>, force: bool,
        dry_run: bool,
    }
    ServerHealth [] { links: Option<Vec<ServerId>>, can_restart: Option<bool> }
    Source [Clone, Debug, Eq] { member: String, address: String, token: Zxid }
}
open_enums! {
    Absence [Copy, Debug, Eq] { Silent, Declines }
    DataState [Copy, Debug, Eq] { Empty, Behind, Current }
    OnLoss [Copy, Debug, Default, Eq, Serialize, DeserializeOwned] { Continue, Wait }
    PluginLineKind [Copy, Debug, Eq, Serialize] { Log, Fault, Dropped }
    PluginUser [Copy, Debug, Eq] { Mount(id: MountId), Map(group: &str), Detector(group: &str) }
    ErrorKind [Copy, Debug, Eq, Hash] {
        NoDocument, WrongSecret, WrongNumber, NumberReused, UnknownWait, NotRenewed, OldRelease,
        Held, WaitEnded, GrantLost, SessionLost, Pending, SessionNeeded, BadName, Command,
        NotReleased, NotReading, BadLine, KeeperKilled, Interrupted, Stdout, Runtime, Zookeeper,
        ZookeeperDisconnected, ImportLoses, TreesDiffer, NoWayBack, NoPlan, BadPlan, Exists,
        MissingTool, ToolFailed, Sandbox, ScenarioFailed, BadRecording, NothingCompared,
        MigrationFailed, DecisionsDiffer, NotReady, InProgress, NotTransferred, DataNeeded,
        TokenUsed, TokenExpired, AuditFlawed, PortTaken, DataDirInUse, Permission, OtherCluster,
        OtherServer, LaterFormat, Damaged, Refused, NotStarted, Panicked, Removed, Replaced,
        DataLost, CopiedData, ServerEnded, ImportConflicts, NotAudited, BadRequest, Unauthenticated,
        OtherSite, NoRoute, TooManyConnections, TooManyRequests, BadConfiguration, NoMigration,
        NoSession, BadValue, NotHolder, TooManyPermits, Full, Incomplete, Closed, Overflow, Limited,
        TooMany, Jeopardy, Revoked, Released, MountInUse, MountChanged,
    }
}
opaque! {
    Campaign [Clone, Debug]
    Consumer [Clone, Debug]
    Leadership [Clone, Debug, Deref<Target = GrantGuard>]
    PluginLog [Debug, Default]
}
functions! {
    BudgetUse::new(&str, u64, u64) -> BudgetUse;
    Campaign::new(&str, &str, &str) -> Campaign;
    Campaign::with_data(Campaign, &str) -> Campaign;
    Campaign::with_priority(Campaign, u32) -> Campaign;
    Client::cluster_id(&Client).await -> Result<ClusterId, ConnectError>;
    Client::discover(&Client, &str).await -> Result<Discovery, CacheError>;
    Client::follow_restores(&Client) -> ();
    Client::router(&Client, &str).await -> Result<Router, CacheError>;
    Client::session(&Client).await -> Result<Session, ConnectError>;
    Consumer::new(&str, &str) -> Consumer;
    Consumer::with_ack_timeout(Consumer, Duration) -> Consumer;
    DataState::as_str(DataState) -> &'static str;
    Delivery::session(&Delivery) -> &Session;
    Election::proclaim(&Election, &GrantGuard, &str).await -> Result<(), GrantError>;
    ErrorKind::from_code(&str) -> Option<ErrorKind>;
    ErrorKind::is_retryable(ErrorKind) -> bool;
    GrantGuard::release_with(GrantGuard, &Value).await -> Result<(), GrantError>;
    GrantGuard::reply(&GrantGuard) -> Result<Value, CallError>;
    GrantRequest::with_arguments(GrantRequest, &Value) -> Result<GrantRequest, CallError>;
    Installation::new(Zxid, WallTime) -> Installation;
    Leadership::proclaim(&Leadership, &str).await -> Result<(), GrantError>;
    MapSpec::names(Vec<&str>) -> MapSpec;
    MapSpec::ranges(u32) -> MapSpec;
    MoveView::is_catch_up(&MoveView) -> bool;
    PartitionMap::abandoned_merges(&PartitionMap).await -> Result<Vec<(Merging, String)>, ReadError>;
    PartitionMap::accept_loss(
        &PartitionMap, Vec<PartitionId>, Zxid,
    ).await -> Result<ChangedPartitions, WriteError>;
    PartitionMap::ensure(&PartitionMap, &MapSpec).await -> Result<bool, WriteError>;
    PartitionMap::on_loss(&PartitionMap).await -> Result<OnLoss, ReadError>;
    PartitionMap::policy_reason(
        &PartitionMap, PartitionId,
    ).await -> Result<Option<String>, ReadError>;
    PartitionMap::set_on_loss(&PartitionMap, OnLoss).await -> Result<Zxid, WriteError>;
    PartitionOwner::preparation(&PartitionOwner, PartitionId) -> Option<Preparation>;
    PluginLine::new(WallTime, (String, Digest), PluginLineKind, String) -> PluginLine;
    PluginLog::has_more(&PluginLog) -> bool;
    PluginLog::new(&str) -> PluginLog;
    PluginLog::read(&mut PluginLog, &Session).await -> Result<Option<Vec<PluginLine>>, ReadError>;
    PluginLog::select(&mut PluginLog, Vec<Digest>) -> ();
    PluginLog::term(&PluginLog) -> Term;
    PluginUser::from_node(&'static str) -> Option<PluginUser>;
    PluginUser::previous_path(PluginUser) -> String;
    Preparation::current() -> Option<Preparation>;
    PreviousPlugin::decode(&[u8]) -> PreviousPlugin;
    PreviousPlugin::digest_in(&[u8]) -> Option<Digest>;
    PreviousPlugin::encode(&PreviousPlugin) -> Vec<u8>;
    PreviousPlugin::from_policy(Option<&PolicyConfig>) -> PreviousPlugin;
    PreviousPlugin::new(Digest, &[u8]) -> PreviousPlugin;
    Queue::length(&Queue).await -> Result<QueueLength, CallError>;
    Queue::with_backoff(Queue) -> Queue;
    Replaced::new(Zxid, NodeChanges, Vec<BudgetUse>) -> Replaced;
    Replacement::config(Replacement, &str) -> Replacement;
    Replacement::dry_run(Replacement, bool) -> Replacement;
    Replacement::force(Replacement, bool) -> Replacement;
    Replacement::if_version(Replacement, Zxid) -> Replacement;
    Replacement::new(Digest) -> Replacement;
    Session::call_json(&Session, &str, &str, &Value).await -> Result<Value, CallError>;
    Session::installations(&Session).await -> Result<Vec<(PluginInfo, Installation)>, ReadError>;
    Session::previous_plugin(
        &Session, PluginUser,
    ).await -> Result<Option<PreviousPlugin>, ReadError>;
    Session::reinstall(&Session, Digest, &str).await -> Result<(), WriteError>;
    Session::replace_plugin(&Session, &str, Replacement).await -> Result<Replaced, WriteError>;
}
