//! A closed session has no ephemeral nodes (rules R12, R32).

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;

use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

/// Checks `txn`, which has just been applied.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Checked {
    for effect in &txn.effects {
        let Effect::CloseSession { session, .. } = effect else {
            continue;
        };
        if let Some(path) = oracle.tree.owned_by(*session).next() {
            return Err(violation!(
                "ephemerals",
                "zxid {zxid} closes session {session}, but its node {path} remains"
            ));
        }
    }
    Ok(())
}
