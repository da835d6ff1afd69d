//! ZooKeeper's error codes.

use folkmoot_proto::ErrorKind;
use folkmoot_proto::client::ReadRefusal;
use folkmoot_proto::released::is_long_path;
use folkmoot_proto::reply::Refusal;

pub(crate) const RUNTIME_INCONSISTENCY: i32 = -2;
pub(crate) const MARSHALLING: i32 = -5;
pub(crate) const UNIMPLEMENTED: i32 = -6;
pub(crate) const BAD_ARGUMENTS: i32 = -8;
pub(crate) const NO_NODE: i32 = code_for(ErrorKind::NoNode);
pub(crate) const NO_AUTH: i32 = code_for(ErrorKind::Forbidden);
pub(crate) const NODE_EXISTS: i32 = code_for(ErrorKind::NodeExists);
pub(crate) const AUTH_FAILED: i32 = -115;
pub(crate) const NOT_READ_ONLY: i32 = -119;
pub(crate) const NO_WATCHER: i32 = -121;
pub(crate) const RECONFIG_DISABLED: i32 = -123;
pub(crate) const SASL_REQUIRED: i32 = -124;
pub(crate) const QUOTA_EXCEEDED: i32 = code_for(ErrorKind::QuotaExceeded);

const fn code_for(kind: ErrorKind) -> i32 {
    match kind.facts().zookeeper_codes {
        [usual, ..] => *usual,
        [] => BAD_ARGUMENTS,
    }
}

/// Returns the kind of a refusal, or that of the refused operation in a `multi`.
fn cause(refusal: &Refusal) -> ErrorKind {
    match refusal {
        Refusal::MultiRefused { code, .. } => {
            ErrorKind::from_code(code).unwrap_or(ErrorKind::MultiRefused)
        }
        refusal => refusal.kind(),
    }
}

/// Returns the code for a refused write, and the position of the refused operation.
pub(crate) fn write_error(refusal: &Refusal) -> (i32, usize) {
    let index = match refusal {
        Refusal::MultiRefused { index, .. } => usize::try_from(*index).unwrap_or(usize::MAX),
        _ => 0,
    };
    (code_for(cause(refusal)), index)
}

/// Returns the kind of the limit and the reason if a write was refused because of a limit.
pub(crate) fn limit_of(refusal: &Refusal) -> Option<(&'static str, String)> {
    let reason = match refusal {
        Refusal::MultiRefused { reason, .. } => reason.clone(),
        refusal => refusal.to_string(),
    };
    let limit = match cause(refusal) {
        ErrorKind::TooLarge => "size",
        ErrorKind::MemoryFull => "memory",
        ErrorKind::QuotaExceeded => "quota",
        ErrorKind::DiskFull => "disk",
        ErrorKind::AccessDenied => "access",
        ErrorKind::BadPath if is_long_path(&reason) => "path",
        _ => return None,
    };
    Some((limit, reason))
}

pub(crate) fn read_error(refusal: &ReadRefusal) -> i32 {
    code_for(refusal.kind())
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::reply::KernelRefusal;

    use super::*;

    #[test]
    fn each_row_reaches_the_gateway() {
        for kind in ErrorKind::ALL {
            let refusal = Refusal::MultiRefused {
                index: 2,
                reason: String::new(),
                code: kind.code().to_owned(),
            };
            let code = kind.facts().zookeeper_codes.first().unwrap_or(&-8);
            assert_eq!(write_error(&refusal), (*code, 2), "{kind:?}");
        }
    }

    #[test]
    fn a_refusal_of_the_kernel_is_no_bad_argument() {
        let early = KernelRefusal::FormerLeases { seconds: 7 };
        assert_eq!(write_error(&early.into()), (-7, 0));
        assert_eq!(write_error(&Refusal::internal_error()), (-1, 0));
        assert_eq!(read_error(&ReadRefusal::BehindWatch), -7);
    }
}
