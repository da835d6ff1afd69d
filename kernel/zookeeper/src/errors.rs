//! ZooKeeper's error codes.

use folkmoot_proto::client::ReadRefusal;
use folkmoot_proto::released::is_long_path;
use folkmoot_proto::reply::Refusal;

const SYSTEM_ERROR: i32 = -1;
pub(crate) const RUNTIME_INCONSISTENCY: i32 = -2;
pub(crate) const MARSHALLING: i32 = -5;
pub(crate) const UNIMPLEMENTED: i32 = -6;
pub(crate) const OPERATION_TIMEOUT: i32 = -7;
pub(crate) const BAD_ARGUMENTS: i32 = -8;
pub(crate) const NO_NODE: i32 = -101;
pub(crate) const NO_AUTH: i32 = -102;
pub(crate) const NODE_EXISTS: i32 = -110;
pub(crate) const AUTH_FAILED: i32 = -115;
pub(crate) const NOT_READ_ONLY: i32 = -119;
pub(crate) const NO_WATCHER: i32 = -121;
pub(crate) const RECONFIG_DISABLED: i32 = -123;
pub(crate) const SASL_REQUIRED: i32 = -124;
pub(crate) const QUOTA_EXCEEDED: i32 = -125;

/// Returns the code for a refused write, and the position of the refused operation.
pub(crate) fn write_error(refusal: &Refusal) -> (i32, usize) {
    let (code, index) = match refusal {
        Refusal::MultiRefused { code, index, .. } => (code.as_str(), *index),
        refusal if refusal.is_internal_error() => return (SYSTEM_ERROR, 0),
        refusal => (refusal.code(), 0),
    };
    let code = match code {
        "no-node" | "no-parent" | "unknown-mount" => NO_NODE,
        "forbidden" | "access-denied" => NO_AUTH,
        "bad-version" | "guard-failed" => -103,
        "ephemeral-parent" => -108,
        "node-exists" => NODE_EXISTS,
        "not-empty" => -111,
        "session-ended" | "owner-session-closed" => -112,
        "bad-acl" => -114,
        "quota-exceeded" => QUOTA_EXCEEDED,
        // Clients repeat a request after this error, and there may be room by then.
        "disk-full" | "memory-full" | "former-leases" => OPERATION_TIMEOUT,
        _ => BAD_ARGUMENTS,
    };
    (code, usize::try_from(index).unwrap_or(usize::MAX))
}

/// Returns the kind of the limit and the reason if a write was refused because of a limit.
pub(crate) fn limit_of(refusal: &Refusal) -> Option<(&'static str, String)> {
    let (code, reason) = match refusal {
        Refusal::MultiRefused { code, reason, .. } => (code.as_str(), reason.clone()),
        refusal => (refusal.code(), refusal.to_string()),
    };
    let limit = match code {
        "too-large" => "size",
        "memory-full" => "memory",
        "quota-exceeded" => "quota",
        "disk-full" => "disk",
        "access-denied" => "access",
        "bad-path" if is_long_path(&reason) => "path",
        _ => return None,
    };
    Some((limit, reason))
}

pub(crate) fn read_error(refusal: &ReadRefusal) -> i32 {
    match refusal {
        ReadRefusal::NoNode { .. } => NO_NODE,
        ReadRefusal::Forbidden { .. } | ReadRefusal::AccessDenied(_) => NO_AUTH,
        ReadRefusal::InternalError => SYSTEM_ERROR,
        ReadRefusal::BadPath { .. } => BAD_ARGUMENTS,
        ReadRefusal::TooManyViews
        | ReadRefusal::TooManyReads
        | ReadRefusal::NoLeader
        | ReadRefusal::BehindWatch
        | ReadRefusal::NotRecorded { .. } => OPERATION_TIMEOUT,
    }
}
