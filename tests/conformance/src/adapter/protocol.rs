//! The commands and errors of the protocol in the README.

use folkmoot_admin::Failure;
use folkmoot_client::{
    CacheError, CallError, ConfigError, ConnectError, FollowerError, GrantError, MapError,
    NodesError, ReadError, ServiceError, WatchError, WriteError, Zxid,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::followers::Replicas;
use super::scripted::{Ending, Scripted};
use super::services::Service;
use super::trees::{NodePut, Read, Transaction};

#[derive(Debug, Deserialize)]
pub(super) struct Line {
    pub(super) id: u64,
    #[serde(flatten)]
    pub(super) command: Command,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
#[rustfmt::skip]
pub(super) enum Command {
    Open { timeout_ms: u64, request_timeout_ms: Option<u64>, shutdown_timeout_ms: Option<u64>, exit_on_overrun: Option<bool> },
    Close,
    CloseClient {},
    UntilSignal {},
    Cancel { of: u64 },
    Create { path: String, data: String, ephemeral: Option<bool>, sequential: Option<bool> },
    Get { path: String },
    Set { path: String, data: String, version: Option<u64>, under: Option<u64>, partition: Option<u32> },
    Delete { path: String, version: Option<u64> },
    Children { path: String },
    Multi { operations: Vec<Operation> },
    Read(Read),
    PutNode(NodePut),
    Txn(Transaction),
    Watch { path: String, from: Option<Zxid> },
    Age { of: u64 },
    Call { mount: String, operation: String, argument: Value, wait_ms: Option<u64> },
    Acquire(Acquire),
    Safe { of: u64 },
    Release { of: u64, outcome: Option<Value> },
    Observe { mount: String, name: String },
    Add { mount: String, amount: i64 },
    Put { mount: String, name: String, item: String },
    Take { mount: String, name: String, wait_ms: Option<u64> },
    Ack { of: u64 },
    Length { mount: String, name: String },
    LatchClose { mount: String, name: String, count: u64 },
    LatchCountDown { mount: String, name: String },
    LatchWait { mount: String, name: String },
    BarrierEnter { mount: String, name: String, participants: u32 },
    BarrierLeave { of: u64 },
    RateTry { mount: String, name: String, permits: u64 },
    Join { group: String, member: String, address: String, of: Option<u64> },
    Leave { of: u64 },
    Members { group: String },
    Own { of: u64, slow: Option<bool>, slow_prepare: Option<bool>, only: Option<u32>, busy: Option<bool>, failures: Option<u32> },
    Proceed { of: u64 },
    Decline { of: u64, partition: u32, kind: String },
    Record { of: u64, key: String, count: u64 },
    Owns { of: u64, partition: u32 },
    Followers(Replicas),
    FollowersChanged(Replicas),
    AdmitCopy(Replicas),
    Withdraw(Replicas),
    Replicate(Replicas),
    ClusterId,
    Router { group: String },
    Route { of: u64, key: String },
    Session,
    Cache { path: String },
    Cached { of: u64, path: String },
    Discover { group: String },
    Discovered { of: u64 },
    ClientRouter { group: String },
    Run(Service),
    Lead(Service),
    Consume(Service),
    Finish { of: u64 },
    Serve(Scripted),
    End { of: u64, #[serde(flatten)] ending: Ending },
    Shutdown { of: u64 },
}

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
#[rustfmt::skip]
pub(super) enum Operation {
    Check { path: String, version: Option<u64> },
    Create { path: String, data: Option<String> },
    Set { path: String, data: Option<String>, version: Option<u64> },
    Delete { path: String, version: Option<u64> },
}

#[derive(Debug, Deserialize)]
pub(super) struct Acquire {
    pub(super) of: Option<u64>,
    pub(super) recipe: Recipe,
    pub(super) mount: String,
    pub(super) name: String,
    pub(super) wait_ms: Option<u64>,
    #[serde(default)]
    pub(super) shared: bool,
    #[serde(default)]
    pub(super) by_client: bool,
    pub(super) permits: Option<u32>,
    #[serde(default)]
    pub(super) candidate: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Recipe {
    Lock,
    Semaphore,
    Election,
    Grant,
}

#[derive(Debug, Serialize)]
pub(super) struct Error {
    pub(super) code: String,
    retryable: bool,
    outcome_unknown: bool,
    message: String,
}

impl Error {
    pub(super) fn new(code: &str, message: impl ToString) -> Self {
        Self {
            code: code.to_owned(),
            retryable: false,
            outcome_unknown: false,
            message: message.to_string(),
        }
    }

    fn of(error: impl Into<Failure>, retryable: bool, outcome_unknown: bool) -> Self {
        let Failure { code, message, .. } = error.into();
        Self {
            code: code.name().to_owned(),
            retryable,
            outcome_unknown,
            message,
        }
    }
}

/// Converts errors with the codes that the command line gives them.
macro_rules! convert {
    ($($source:ty: $error:ident => $retryable:expr, $unknown:expr;)*) => {$(
        impl From<$source> for Error {
            fn from($error: $source) -> Self {
                let (retryable, unknown) = ($retryable, $unknown);
                Self::of($error, retryable, unknown)
            }
        }
    )*};
}

convert! {
    ConfigError: error => false, false;
    ConnectError: error => error.is_retryable(), false;
    ReadError: error => error.is_retryable(), false;
    NodesError: error => error.is_retryable(), false;
    WatchError: error => error.is_retryable(), false;
    MapError: error => error.is_retryable(), false;
    FollowerError: error => error.is_retryable(), false;
    WriteError: error => error.is_retryable(), error.outcome_is_unknown();
    CallError: error => error.is_retryable(), error.outcome_is_unknown();
}

impl From<CacheError> for Error {
    fn from(error: CacheError) -> Self {
        Self::new(error.kind().code(), error)
    }
}

impl From<ServiceError> for Error {
    fn from(error: ServiceError) -> Self {
        Self::new("service-ended", error)
    }
}

impl From<GrantError> for Error {
    fn from(error: GrantError) -> Self {
        let retryable = error.is_retryable();
        match error {
            GrantError::NotHeld { .. } => Self::new("grant-lost", error),
            GrantError::Call(error) => Self {
                retryable,
                ..error.into()
            },
        }
    }
}
