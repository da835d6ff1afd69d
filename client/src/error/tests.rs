//! Tests of which errors can be retried, and which leave the outcome unknown.

use folkmoot_proto::ClusterId;
use folkmoot_proto::client::AttachRefused;
use folkmoot_proto::released::WatchEnd;
use folkmoot_proto::{PathError, Zxid};

use super::*;
use crate::GrantError;

fn path() -> String {
    "/a".to_owned()
}

/// Refusals, and whether the same call can succeed later.
fn refusals() -> Vec<(Refusal, bool)> {
    let (mount, reason, code) = (path, path, path);
    vec![
        (
            Refusal::BadPath {
                path: path(),
                error: PathError::TooLong,
            },
            false,
        ),
        (Refusal::Reserved { path: path() }, false),
        (Refusal::NoNode { path: path() }, false),
        (Refusal::NodeExists { path: path() }, false),
        (Refusal::NoParent { path: path() }, false),
        (Refusal::NotEmpty { path: path() }, false),
        (Refusal::Undeletable { path: path() }, false),
        (
            Refusal::BadVersion {
                path: path(),
                expected: 1,
                actual: 2,
            },
            false,
        ),
        (
            Refusal::GuardFailed {
                path: path(),
                token: Zxid(1),
                current: None,
            },
            false,
        ),
        (Refusal::EphemeralParent { path: path() }, false),
        (Refusal::OwnerSessionClosed, false),
        (
            Refusal::TooLarge {
                what: path(),
                limit: 1,
                actual: 2,
            },
            false,
        ),
        (
            Refusal::MultiRefused {
                index: 0,
                reason: reason(),
                code: code(),
            },
            false,
        ),
        (Refusal::UnknownMount { mount: mount() }, false),
        (Refusal::MountExists { mount: mount() }, false),
        (Refusal::UnknownComponent { digest: path() }, false),
        (Refusal::ComponentInUse { by: mount() }, false),
        (Refusal::BadMember { reason: path() }, false),
        (
            Refusal::MemberInUse {
                group: path(),
                member: path(),
            },
            false,
        ),
        (
            Refusal::UnknownMember {
                group: path(),
                member: path(),
            },
            false,
        ),
        (Refusal::ComponentRefused { reason: reason() }, false),
        (
            Refusal::Rejected {
                code: code(),
                message: path(),
                details: Vec::new(),
            },
            false,
        ),
        (
            Refusal::PluginFault {
                kind: path(),
                message: path(),
            },
            false,
        ),
        (Refusal::PluginLoading { mount: mount() }, true),
        (Refusal::MountThrottled { mount: mount() }, true),
        (Refusal::DeadlineExceeded, false),
        (Refusal::WaitCancelled, false),
        (Refusal::MountRemoved, false),
        (Refusal::SessionEnded, false),
        (
            Refusal::BadTimeout {
                min_ms: 1,
                max_ms: 2,
            },
            false,
        ),
        (
            Refusal::TooManyPartitions {
                limit: 1,
                actual: 2,
            },
            false,
        ),
        (Refusal::DiskFull, true),
    ]
}

/// Every reason for a missing reply: whether the outcome of a write is unknown, and whether a read
/// can be retried.
fn unanswered() -> [(NoResponse, bool, bool); 6] {
    let ended = |sent| NoResponse::SessionEnded {
        expired: true,
        sent,
    };
    let after = Duration::from_secs(1);
    [
        (ended(true), true, false),
        (ended(false), false, false),
        (NoResponse::TimedOut { after }, true, true),
        (NoResponse::HeldBack { after }, false, true),
        (NoResponse::RuntimeStopped, true, false),
        (NoResponse::UnexpectedReply { reply: path() }, true, false),
    ]
}

#[test]
fn an_expired_certificate_is_named_as_such() {
    let at = rustls::pki_types::UnixTime::since_unix_epoch;
    let expired = rustls::CertificateError::ExpiredContext {
        time: at(Duration::from_secs(2)),
        not_after: at(Duration::from_secs(1)),
    };
    let reason = || rustls::Error::from(expired.clone()).to_string();
    for error in [
        AttemptError::NotTrusted { reason: reason() },
        AttemptError::CertificateRefused { reason: reason() },
    ] {
        assert!(error.to_string().contains("it has expired"), "{error}");
    }
}

#[test]
fn errors_of_writes_calls_and_locks_report_retries_and_unknown_outcomes() {
    let mut codes: Vec<_> = refusals()
        .iter()
        .map(|(refusal, _)| refusal.code())
        .collect();
    codes.sort_unstable();
    codes.dedup();
    assert_eq!(codes.len(), 32, "each refusal is in the table once");
    for (refusal, retryable) in refusals() {
        let write = WriteError::from(refusal);
        assert_eq!(write.is_retryable(), retryable, "{write:?}");
        assert!(!write.outcome_is_unknown(), "{write:?}");
        let call = CallError::from(write.clone());
        assert_eq!(call.is_retryable(), retryable, "{call:?}");
        assert!(!call.outcome_is_unknown(), "{call:?}");
        let grant = GrantError::from(call);
        assert_eq!(grant.is_retryable(), retryable, "{grant:?}");
        assert!(!grant.outcome_is_unknown(), "{grant:?}");
        let install = InstallError::from(write);
        assert_eq!(install.is_retryable(), retryable, "{install:?}");
        assert!(!install.outcome_is_unknown(), "{install:?}");
    }
    for (unanswered, unknown, _) in unanswered() {
        assert_eq!(unanswered.outcome_is_unknown(), unknown, "{unanswered:?}");
        let timed_out = matches!(unanswered, NoResponse::TimedOut { .. });
        let was_held_back = matches!(unanswered, NoResponse::HeldBack { .. });
        let write = WriteError::from(unanswered);
        assert_eq!(write.is_retryable(), was_held_back, "{write:?}");
        assert_eq!(write.outcome_is_unknown(), unknown, "{write:?}");
        let call = CallError::from(write.clone());
        assert_eq!(call.is_retryable(), was_held_back, "{call:?}");
        assert_eq!(call.outcome_is_unknown(), unknown, "{call:?}");
        let grant = GrantError::from(call);
        assert_eq!(grant.is_retryable(), was_held_back, "{grant:?}");
        assert_eq!(grant.outcome_is_unknown(), unknown, "{grant:?}");
        let install = InstallError::from(write);
        let again = timed_out || was_held_back;
        assert_eq!(install.is_retryable(), again, "{install:?}");
        assert_eq!(install.outcome_is_unknown(), unknown, "{install:?}");
    }
    let too_large = InstallError::TooLarge { bytes: 2, limit: 1 };
    assert!(!too_large.is_retryable() && !too_large.outcome_is_unknown());
    let bad_reply = CallError::BadReply { reason: path() };
    assert!(!bad_reply.is_retryable() && bad_reply.outcome_is_unknown());
    let not_held = GrantError::NotHeld {
        path: path(),
        token: Zxid(1),
    };
    assert!(!not_held.is_retryable() && !not_held.outcome_is_unknown());
}

#[test]
fn errors_of_reads_and_watches_report_retries() {
    let reads = [
        (ReadRefusal::NoNode { path: path() }, false),
        (
            ReadRefusal::BadPath {
                path: path(),
                error: PathError::TooLong,
            },
            false,
        ),
        (ReadRefusal::TooManyViews, true),
        (ReadRefusal::NoLeader, true),
    ];
    let refused = reads.map(|(refusal, retryable)| (ReadError::from(refusal), retryable));
    let unanswered =
        unanswered().map(|(reason, _, retryable)| (ReadError::from(reason), retryable));
    for (read, retryable) in refused.into_iter().chain(unanswered) {
        assert_eq!(read.is_retryable(), retryable, "{read:?}");
        assert!(!read.outcome_is_unknown(), "{read:?}");
    }
    let after = Duration::from_secs(1);
    let read = ReadError::from(NoResponse::TimedOut { after });
    assert_eq!(read.to_string(), "no reply within 1000 ms");
    let floor = Zxid(1);
    for (watch, retryable) in [
        (WatchError::Compacted { floor }, false),
        (WatchError::Ended(WatchEnd::CancelledByClient), false),
        (WatchError::Ended(WatchEnd::Compacted { floor }), false),
        (WatchError::Ended(WatchEnd::TooSlow { limit: 1 }), true),
        (
            WatchError::Ended(WatchEnd::BadPath {
                error: PathError::TooLong,
            }),
            false,
        ),
        (WatchError::Ended(WatchEnd::ACCESS_DENIED), false),
        (WatchError::Ended(WatchEnd::TooMany), false),
        (WatchError::Ended(WatchEnd::SessionEnded), false),
        (WatchError::ConsumerTooSlow { limit: 1 }, true),
        (
            WatchError::TimedOut {
                after: Duration::ZERO,
            },
            true,
        ),
        (WatchError::SessionEnded { expired: true }, false),
        (WatchError::RuntimeStopped, false),
    ] {
        assert_eq!(watch.is_retryable(), retryable, "{watch:?}");
    }
}

#[test]
fn connection_errors_report_retries() {
    let reason = path;
    let attempts = [
        (AttemptError::Unresolved { reason: reason() }, true),
        (
            AttemptError::NoAnswer {
                after: Duration::from_secs(1),
            },
            true,
        ),
        (AttemptError::NotTrusted { reason: reason() }, false),
        (AttemptError::CertificateRefused { reason: reason() }, false),
        (
            AttemptError::OtherCluster {
                expected: ClusterId([1; 16]),
                actual: ClusterId([2; 16]),
            },
            false,
        ),
        (AttemptError::Failed { reason: reason() }, true),
    ];
    let none = |errors: &[AttemptError]| {
        let attempt = |error: &AttemptError| Attempt {
            endpoint: "a:1".to_owned(),
            error: error.clone(),
        };
        let attempts = errors.iter().map(attempt).collect();
        ConnectError::NoServerReachable { attempts }
    };
    for (error, retryable) in &attempts {
        assert_eq!(error.is_retryable(), *retryable, "{error:?}");
        let alone = none(std::slice::from_ref(error));
        assert_eq!(alone.is_retryable(), *retryable, "{alone:?}");
        let beside_one_that_may = none(&[error.clone(), attempts[1].0.clone()]);
        assert!(beside_one_that_may.is_retryable());
    }
    let after = Duration::from_secs(1);
    for (error, retryable) in [
        (ConnectError::Config(ConfigError::NoEndpoints), false),
        (none(&[]), true),
        (ConnectError::NoLeader { after }, true),
        (AttachRefused::UnknownSession.into(), false),
        (AttachRefused::WrongSecret.into(), false),
        (
            AttachRefused::BadTimeout {
                min_ms: 1,
                max_ms: 2,
            }
            .into(),
            false,
        ),
        (AttachRefused::TooManySessions.into(), true),
        (AttachRefused::NoLeader.into(), true),
    ] {
        assert_eq!(error.is_retryable(), retryable, "{error:?}");
    }
}

#[test]
fn a_rejection_follows_its_row_only_if_it_is_the_kernels() {
    let early = reply::KernelRefusal::FormerLeases { seconds: 7 };
    let write = WriteError::from(reply::Refusal::from(early));
    let call = CallError::from(write.clone());
    assert!(write.is_retryable() && call.is_retryable());
    assert!(GrantError::from(call).is_retryable());
    for kind in crate::ErrorKind::ALL {
        let write = WriteError::from(Refusal::Rejected {
            code: kind.code().to_owned(),
            message: path(),
            details: Vec::new(),
        });
        assert!(!write.is_retryable(), "{kind:?}");
        assert!(!CallError::from(write).is_retryable(), "{kind:?}");
    }
}
