//! Rights hold while the access document changes (rule R54).
//!
//! - [`writes`]: each write was permitted by the document just before its zxid, and no session
//!   changes its identity.
//! - [`frames`]: no client receives data that is newer than the end of its right, or a refusal
//!   that is not due.
//! - A session that is [cut](is_cut) ends. `leases` and `grants` check that it does not end early.

pub(crate) mod frames;
pub(crate) mod writes;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::Right;
use folkmoot_proto::group::member_of_live_path;
use folkmoot_proto::partition::partition_of_owner_path;

use crate::oracle::Oracle;
use crate::oracle::access::Rules;

/// Returns whether an identity may read the node of a guard. That of a partition follows its group.
pub(crate) fn may_read(rules: Rules<'_>, identity: &str, path: &str) -> bool {
    let group = partition_of_owner_path(path).map(|(group, _)| format!("group:{group}"));
    let mut targets = [Some(path), group.as_deref()].into_iter().flatten();
    targets.any(|target| rules.permits(identity, Right::Read, target))
}

/// Returns whether an identity may have an ephemeral node at a path.
fn may_own(rules: Rules<'_>, identity: &str, path: &str) -> bool {
    match member_of_live_path(path) {
        Some((group, _)) => rules.permits(identity, Right::Write, &format!("group:{group}")),
        None => rules.permits(identity, Right::Call, path),
    }
}

/// Returns whether a session has lost its admission, or the right to something that it waits for or
/// owns.
pub(crate) fn is_cut(oracle: &Oracle, session: SessionId) -> bool {
    let (rules, credential) = (oracle.documents.now(), oracle.credential(session));
    let identity = &credential.identity;
    if rules.is_unlimited(identity) {
        return false;
    }
    let waits = oracle.waits.values();
    let waits = waits.filter(|wait| wait.session == session && wait.ended.is_none());
    let mut mounts = waits.filter_map(|wait| oracle.mounts.get(&wait.mount));
    !rules.admits(&credential)
        || mounts.any(|mount| !rules.permits(identity, Right::Call, mount))
        || !oracle
            .tree
            .owned_by(session)
            .all(|path| may_own(rules, identity, path))
}
