//! The state does not grow beyond the limit of the leader, and only such growth is refused. Deletes
//! and standard releases continue (rule R51).

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::Request;
use folkmoot_proto::reply::Refusal;

use super::quotas::{frees, new_node};
use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

/// Checks `txn`, which answers `request`. `size` is that of the state just before, if a server has
/// applied exactly that state.
pub(crate) fn check(
    oracle: &Oracle,
    (limit, size): (u64, Option<u64>),
    zxid: Zxid,
    txn: &Txn,
    request: &Request,
) -> Checked {
    let Some(origin) = &txn.origin else {
        return Ok(());
    };
    let is_true = match (&origin.reply, new_node(oracle, request)) {
        (
            Err(Refusal::MemoryFull {
                limit: named,
                actual,
            }),
            _,
        ) => *named == limit && *actual > limit.max(size.unwrap_or(0)) && !frees(request),
        (Ok(_), Some((path, data))) => {
            size.is_none_or(|size| size + (path.len() + data.len()) as u64 <= limit)
        }
        _ => true,
    };
    match is_true {
        true => Ok(()),
        false => Err(violation!(
            "memory",
            "zxid {zxid}: {request:?} has {origin:?}, with {size:?} of at most {limit} bytes"
        )),
    }
}
