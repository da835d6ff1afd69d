//! The Rust client of Folkmoot. Its sessions survive lost connections, failed servers and leader
//! changes.
//!
//! - [`Client`] connects to any server of the cluster and opens sessions. With it, you can
//!   [`lock`](Client::lock), [`lead`](Client::lead), [`consume`](Client::consume),
//!   [`join`](Client::join) and [`cache`](Client::cache) without handling sessions.
//! - [`Session`] reads and writes nodes. Its writes take effect in order and never twice, even if
//!   the connection is lost. Its reads are never older than what it has seen or written.
//! - [`Subtree`] selects nodes to read as of one zxid, and a [`Txn`] compares, branches and reads.
//! - [`Watch`] is an ordered stream of transactions. It resumes after a reconnect without gaps.
//! - [`Lock`], [`Semaphore`] and [`Counter`] use the standard plugins. A [`GrantGuard`] carries a
//!   fencing token, and reports when the lock or permit may soon be lost. [`GrantRequest`] does the
//!   same for your own plugins.
//! - [`Group`] registers application processes and finds them.
//! - [`PartitionMap`] assigns partitions to the members of a group, [`PartitionOwner`] tracks those
//!   of this member, and [`Router`] finds the owner of a key.
//! - [`access::AccessControl`] explains rights, and reads and replaces the access document.
//! - [`cluster_status`] returns the status of every server, even without a leader, and
//!   [`change_servers`] adds, replaces and removes servers.
//!
//! # Errors
//!
//! Two methods of the error types tell you what to do next:
//!
//! - `is_retryable()`: the same call can succeed later, and repeating it is safe.
//! - `outcome_is_unknown()`, on errors of writes: the request may have taken effect. Read the state
//!   before you repeat it.
//!
//! If both are false, the request had no effect and would fail again. The description of the
//! error's variant explains what to correct.
//!
//! # Example
//!
//! ```no_run
//! use folkmoot_client::{Client, ClientConfig, Lock};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientConfig::from_environment()?).await?;
//! let session = client.open_session().await?;
//!
//! let guard = Lock::new(&session, "/locks", "nightly-report").acquire().await?;
//! // Takes effect only while the lock is held, even if this process was paused in between.
//! guard.session().set("/reports/last", "today", None).await?;
//! guard.release().await?;
//!
//! session.close().await?;
//! # Ok(()) }
//! ```

#![warn(missing_docs)]
// A released exhaustive type can never get another field or variant.
#![deny(clippy::exhaustive_enums, clippy::exhaustive_structs)]

pub mod access;
mod cache;
mod client;
mod config;
mod error;
#[doc(hidden)]
pub mod failure;
mod gate;
mod groups;
mod origins;
mod partitions;
mod plugins;
mod recipes;
mod renamed;
#[cfg(feature = "_schemas")]
#[doc(hidden)]
pub mod schemas;
mod service;
mod session;
mod transport;
mod watch;

pub use cache::{Cache, CacheError, CacheView, CachedNode};
pub use client::{
    Absence, Client, EndpointReport, EndpointStatus, back_up, change_servers, cluster_report,
    cluster_status, renew_certificate, request_join, transfer_leadership,
};
pub use config::{ClientConfig, Context, ContextChoice, default_context, split_endpoints};
pub use error::{
    Attempt, AttemptError, BackupError, CallError, ChangeError, ConfigError, ConnectError,
    FollowerError, InstallError, MapError, NoResponse, ReadError, RenewError, WriteError,
};
pub use folkmoot_client_core::{
    CLOCK_DRIFT_PERMILLE, DataState, Follower, Followers, Grant, SessionState, Source, WatchError,
};
pub use folkmoot_proto::capability::{BadCapability, Capability, MountCapabilities};
pub use folkmoot_proto::client::{
    AttachRefused, CalledPlugin, Change, ChangeKind, DetectorStatus, Guard, ListedServer, NodeKind,
    PeerStatus, PluginLine, PluginLineKind, PluginUsage, RecordingEnd, ServerStatus, SnapshotNode,
    Stat, WatchScope,
};
pub use folkmoot_proto::client::{FoundNode, Relation, StepOutcome, TooManyPaths};
pub use folkmoot_proto::ended::{EndCause, EndedSession, LastConnection};
pub use folkmoot_proto::group::{GroupConfig, MemberRecord, MemberSpec, MemberState};
pub use folkmoot_proto::group_call::NewPartition;
pub use folkmoot_proto::health::{Problem, ServerHealth};
pub use folkmoot_proto::partition::{HotKey, KeyLoad, Merging, Origin, RangeLimits, RangeLoad};
pub use folkmoot_proto::partition::{
    Layout, MapConfig, MapSettings, MovePhase, MoveReason, OnLoss, PartitionChange, PartitionId,
    PartitionKey, PolicyConfig, key_hash, owner_path,
};
pub use folkmoot_proto::plugin_history::{Installation, PluginUser, PreviousPlugin};
pub use folkmoot_proto::released::{ReadRefusal, Refusal, WatchEnd};
pub use folkmoot_proto::replacement::{
    BudgetUse, ChangePlugin, PathSample, PluginChanged, Replaced, Replacement, TriedRollback,
};
pub use folkmoot_proto::reply::{NodeChanges, TreeOutcome};
pub use folkmoot_proto::servers::{ChangeRefused, ServerChange};
pub use folkmoot_proto::session::{ClientProcess, SessionInfo};
pub use folkmoot_proto::trust::{PortTrust, TrustedAuthority};
pub use folkmoot_proto::{
    ClusterId, Digest, ErrorKind, InvalidValue, LogIndex, LogTime, MountId, NodePath, ServerId,
    SessionId, Term, WallTime, Zxid,
};
pub use groups::detectors::DetectorInfo;
#[doc(hidden)]
pub use groups::group::GroupNodes;
pub use groups::group::{Discovery, Group, GroupView, Member, MemberInfo};
pub use partitions::owner::{PartitionHandler, PartitionOwner, Preparation, PrepareError};
pub use partitions::partition_map::{
    Candidate, ChangedPartitions, Explanation, MapChanges, MapMember, MapSpec, MapView, MoveView,
    OwnerView, PartitionMap, PartitionView, ReplicaView, StopPermit,
};
pub use partitions::router::{Route, RouteMember, Router};
pub use plugins::call::{Call, CancelOutcome};
pub use plugins::logs::PluginLog;
pub use plugins::recording::Recording;
#[doc(hidden)]
pub use plugins::replacement::lacks_operation;
pub use plugins::{MountInfo, PluginInfo};
pub use recipes::barrier::{Barrier, Participant};
pub use recipes::counter::Counter;
pub use recipes::election::{Election, Leader, Leaders};
pub use recipes::grant::{GrantError, GrantGuard, GrantRequest};
pub use recipes::latch::Latch;
pub use recipes::lock::Lock;
pub use recipes::queue::{Delivery, PutOptions, Queue, QueueLength};
pub use recipes::rate_limit::RateLimit;
pub use recipes::semaphore::Semaphore;
pub use renamed::*;
pub use service::consume::Consumer;
pub use service::lead::{Campaign, Leadership};
#[doc(hidden)]
pub use service::retry::Pauses;
pub use service::{ServiceError, Stop};
pub use session::multi::{Multi, MultiResult};
pub use session::put::{Put, PutResult};
pub use session::sessions::name_program;
#[doc(hidden)]
pub use session::shutdown::{ShutdownBudgets, ShutdownCause};
pub use session::state::StateChanges;
#[doc(hidden)]
pub use session::stopping::Incident;
pub use session::subtree::{Nodes, NodesError, Subtree};
pub use session::txn::{Compare, Step, Txn, TxnResult};
pub use session::{Children, Created, Node, Session, SetResult};
#[doc(hidden)]
pub use transport::stream::{FrameStream, StreamLost};
pub use transport::wire::Transport;
pub use watch::{Snapshot, Transaction, Watch, WatchOptions};
