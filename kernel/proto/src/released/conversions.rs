//! The conversions between the kernel's errors and their released forms.
//!
//! A released form has no variant for a later reason, and carries it in the fields of another one.
//! Released programs and servers recognise these forms, and the log has them. So the texts here never
//! change.

use super::{ReadRefusal, Refusal, WatchEnd};
use crate::access::{ClusterPart, Denial, Target};
use crate::client::{self, Closure, MapRefusal};
use crate::codec::{Compact, DecodeError, Input};
use crate::handshake::Version;
use crate::partition::Breaker;
use crate::reply::{self, KernelRefusal};
use crate::{ErrorKind, PathError};

/// The beginning of the text of a denial.
pub(crate) const DENIED: &str = "access denied: ";
/// The beginning of the text with which a server refuses a client by an outdated document.
pub(crate) const NOT_CAUGHT_UP: &str =
    "this server has not caught up with a leader since its start, and by its old state, ";
/// The texts before the server's cluster, and before the one that the client expects.
pub(crate) const OTHER_CLUSTER: (&str, &str) = ("this server belongs to cluster ", ", not to ");
/// The beginning of the reason of a breaker while a plan waits for approval.
pub(crate) const AWAITS_APPROVAL: &str = "its first plan moves";
/// The `what` of a `TooLarge` that stands for `MemoryFull`.
const STATE_BYTES: &str = "bytes of the cluster's state";
/// Joins the measure and the name in the `what` of a `TooLarge` that stands for `QuotaExceeded`.
const OF_QUOTA: &str = " of the quota ";
/// The detail that tells a rejection by the kernel from a plugin's with the same code.
const FROM_KERNEL: (&str, &str) = ("source", "kernel");

/// Implements both conversions. The listed variants have the same fields in both types, and the arms
/// take precedence over them.
macro_rules! conversions {
    (
        $module:ident::$name:ident { $($variant:ident $({ $($field:ident),* })?,)* }
        to_released { $($to:tt)* }
        from_released { $($from:tt)* }
    ) => {
        impl From<$module::$name> for $name {
            fn from(error: $module::$name) -> Self {
                match error {
                    $($to)*
                    $($module::$name::$variant $({ $($field),* })? => {
                        Self::$variant $({ $($field),* })?
                    })*
                }
            }
        }

        impl From<$name> for $module::$name {
            fn from(error: $name) -> Self {
                match error {
                    $($from)*
                    $($name::$variant $({ $($field),* })? => Self::$variant $({ $($field),* })?,)*
                }
            }
        }
    };
}

// A released refusal converts back to itself, because servers hash the encoding of stored replies.
conversions! {
    reply::Refusal {
        BadPath { path, error },
        Reserved { path },
        NoNode { path },
        NodeExists { path },
        NoParent { path },
        NotEmpty { path },
        Undeletable { path },
        BadVersion { path, expected, actual },
        GuardFailed { path, token, current },
        EphemeralParent { path },
        OwnerSessionClosed,
        TooLarge { what, limit, actual },
        MultiRefused { index, reason, code },
        UnknownMount { mount },
        MountExists { mount },
        UnknownComponent { digest },
        ComponentRefused { reason },
        Rejected { code, message, details },
        PluginFault { kind, message },
        PluginLoading { mount },
        MountThrottled { mount },
        DeadlineExceeded,
        WaitCancelled,
        MountRemoved,
        SessionEnded,
        BadTimeout { min_ms, max_ms },
        ComponentInUse { by },
        BadMember { reason },
        MemberInUse { group, member },
        UnknownMember { group, member },
        BadMap { reason },
        UnknownMap { group },
        MapExists { group },
        UnknownPartition { group, partition },
        PartitionBusy { group, partition, reason },
        NotSafe { reasons },
        WrongWorld { digest, world },
        TooManyPartitions { limit, actual },
        DiskFull,
        Forbidden { path },
        BadAcl,
        BadArguments { reason },
    }
    to_released {
        reply::Refusal::MemoryFull { limit, actual } => {
            Self::TooLarge { what: STATE_BYTES.to_owned(), limit, actual }
        }
        reply::Refusal::QuotaExceeded { quota, measure, limit, actual } => {
            Self::TooLarge { what: [&measure, OF_QUOTA, &quota].concat(), limit, actual }
        }
        reply::Refusal::AccessDenied(denial) => Self::Forbidden { path: denial.into() },
        reply::Refusal::Kernel(refusal) => as_rejection(&refusal),
    }
    from_released {
        Refusal::TooLarge { what, limit, actual } if what == STATE_BYTES => {
            Self::MemoryFull { limit, actual }
        }
        Refusal::TooLarge { what, limit, actual } if what.contains(OF_QUOTA) => {
            let (measure, quota) = what.split_once(OF_QUOTA).unwrap_or_default();
            Self::quota_exceeded(quota, measure, limit, actual)
        }
        Refusal::Forbidden { path } if !path.starts_with('/') => Denial::new(path).into(),
        ref rejection @ Refusal::Rejected { ref code, ref message, ref details }
            if rejection_kind(code, details) != ErrorKind::Rejected =>
        {
            let (code, message, details) = (code.clone(), message.clone(), details.clone());
            from_rejection(rejection).map_or(Self::Rejected { code, message, details }, Self::Kernel)
        }
    }
}

conversions! {
    client::ReadRefusal {
        NoNode { path },
        BadPath { path, error },
        TooManyViews,
        TooManyReads,
        NoLeader,
        NotRecorded { reason },
        Forbidden { path },
    }
    to_released {
        client::ReadRefusal::AccessDenied(denial) => Self::Forbidden { path: denial.into() },
        // Released clients would repeat the read after `NoLeader`, and meet the bug again.
        client::ReadRefusal::InternalError => Self::TooManyViews,
        // Clients repeat their read after this one.
        client::ReadRefusal::BehindWatch => Self::NoLeader,
    }
    from_released {
        ReadRefusal::Forbidden { path } if !path.starts_with('/') => Denial::new(path).into(),
    }
}

conversions! {
    client::WatchEnd {
        CancelledByClient,
        Compacted { floor },
        TooSlow { limit },
        BadPath { error },
        TooMany,
        SessionEnded,
    }
    to_released { client::WatchEnd::AccessDenied => Self::ACCESS_DENIED, }
    from_released { WatchEnd::ACCESS_DENIED => Self::AccessDenied, }
}

impl Compact for reply::Refusal {
    fn encode(&self, out: &mut Vec<u8>) {
        Refusal::from(self.clone()).encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Refusal::decode(input).map(Self::from)
    }
}

/// Returns a refusal of the kernel as a rejection, whose details are its facts.
fn as_rejection(refusal: &KernelRefusal) -> Refusal {
    Refusal::Rejected {
        code: refusal.kind().code().to_owned(),
        message: refusal.to_string(),
        details: details_of_rejection(refusal),
    }
}

/// Returns the kernel's mark, and the facts that are not the whole message.
fn details_of_rejection(refusal: &KernelRefusal) -> Vec<(String, String)> {
    let message = refusal.to_string();
    let facts = refusal.facts().into_iter();
    let facts = facts.filter(|(_, value)| *value != message);
    // Programs compare a refusal with the `upgrade-needed` of c9ed6cbd, which has no details.
    let mark = (*refusal != KernelRefusal::UpgradeNeeded).then_some(FROM_KERNEL);
    let mark = mark.map(|(name, value)| (name, value.to_owned()));
    let details = mark.into_iter().chain(facts);
    (details.map(|(name, value)| (name.to_owned(), value))).collect()
}

impl reply::Refusal {
    /// Returns the rejection that stands for this refusal, if `version` lacks the variant of its row.
    pub(super) fn to_former(&self, version: Version) -> Option<Self> {
        let Self::Kernel(refusal) = self else {
            return None;
        };
        (version < refusal.first_version()).then(|| Self::Rejected {
            code: refusal.kind().code().to_owned(),
            message: refusal.to_string(),
            details: details_of_rejection(refusal),
        })
    }
}

/// Returns the refusal of the kernel that [`as_rejection`] converts to exactly this one.
fn from_rejection(rejection: &Refusal) -> Option<KernelRefusal> {
    let Refusal::Rejected {
        code,
        message,
        details,
    } = rejection
    else {
        return None;
    };
    let fact = |name: &str| {
        let detail = details.iter().find(|(known, _)| known == name);
        detail.map_or(message.as_str(), |(_, value)| value)
    };
    KernelRefusal::from_facts(rejection_kind(code, details), fact)
        .filter(|refusal| as_rejection(refusal) == *rejection)
}

/// Returns whether a detail of a rejection marks it as the kernel's.
#[must_use]
pub fn is_kernel_mark((name, value): &(String, String)) -> bool {
    (name.as_str(), value.as_str()) == FROM_KERNEL
}

/// Returns the kind of a rejection: [`ErrorKind::Rejected`], unless it is the kernel's.
#[must_use]
pub fn rejection_kind(code: &str, details: &[(String, String)]) -> ErrorKind {
    let is_marked = details.iter().any(is_kernel_mark);
    let kind = KernelRefusal::KINDS.iter().find(|kind| kind.code() == code);
    let kind =
        kind.filter(|kind| is_marked || (**kind == ErrorKind::UpgradeNeeded && details.is_empty()));
    kind.copied().unwrap_or(ErrorKind::Rejected)
}

/// Returns the code and the message in the text with which c9ed6cbd refuses a previewed document.
pub(crate) fn split_rejection(text: &str) -> (&str, &str) {
    text.split_once(": ").unwrap_or(("rejected", text))
}

/// Returns whether the `reason` of a `MultiRefused` with the code `bad-path` is the path's length.
#[must_use]
pub fn is_long_path(reason: &str) -> bool {
    reason.ends_with(&PathError::TooLong.to_string())
}

/// Returns the part of a released error's text that says why an identity is refused.
#[must_use]
pub fn denial_in(text: &str) -> Option<&str> {
    text.get(text.find(DENIED)?..)
}

/// Returns whether the text of a denial is about the access document. A leader demands a right on it for each
/// operation that it lacks, and a denial has its target only in this sentence.
#[must_use]
pub fn is_denial_of_access_document(text: &str) -> bool {
    text.contains(&*Target::Cluster(ClusterPart::Access).text())
}

/// Returns the reason of a breaker that awaits approval, without the advice at its end. The record of a map
/// has the numbers of partitions only in that sentence.
#[must_use]
pub fn without_advice(breaker: &Breaker) -> &str {
    breaker.reason.split(':').next().unwrap_or_default()
}

/// Returns the beginning of an identity's part in the message of the problem `client-expiry`. The frame of
/// a problem has no field for identities, and a server filters the reports of its peers too.
#[must_use]
pub fn expiry_subject(identity: &str) -> String {
    format!("{identity:?} uses ")
}

/// Returns the part of such a message that concerns this identity.
#[must_use]
pub fn expiry_in<'a>(message: &'a str, identity: &str) -> Option<&'a str> {
    let subject = expiry_subject(identity);
    message.split("; ").find(|part| part.starts_with(&subject))
}

fn denial(text: &str, prefix: &str) -> Option<Denial> {
    text.strip_prefix(prefix).map(Denial::new)
}

impl From<Closure> for String {
    fn from(closure: Closure) -> Self {
        closure.to_string()
    }
}

/// Recognises the text that a server of protocols 1 to 3 sends.
impl From<String> for Closure {
    fn from(text: String) -> Self {
        let other_cluster = || {
            let (before, between) = OTHER_CLUSTER;
            let (actual, expected) = text.strip_prefix(before)?.split_once(between)?;
            let (actual, expected) = (actual.parse().ok()?, expected.parse().ok()?);
            Some(Self::OtherCluster { actual, expected })
        };
        let denied = denial(&text, DENIED).map(Self::AccessDenied);
        let known = denied.or_else(|| denial(&text, NOT_CAUGHT_UP).map(Self::NotCaughtUp));
        known.or_else(other_cluster).unwrap_or(Self::Other(text))
    }
}

impl From<MapRefusal> for String {
    fn from(refusal: MapRefusal) -> Self {
        refusal.to_string()
    }
}

/// Recognises the text that a server of protocols 1 to 3 sends.
impl From<String> for MapRefusal {
    fn from(reason: String) -> Self {
        match denial(&reason, DENIED) {
            Some(denial) => Self::AccessDenied(denial),
            None if reason.starts_with("invalid group name") => Self::BadGroup { reason },
            None => Self::TooMany { reason },
        }
    }
}

/// The record of a map has only the reason.
impl Compact for Breaker {
    fn encode(&self, out: &mut Vec<u8>) {
        self.reason.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let reason = String::decode(input)?;
        let awaits_approval = reason.starts_with(AWAITS_APPROVAL);
        Ok(Self {
            reason,
            awaits_approval,
        })
    }
}
