//! No session expires while its client has a lease. The lease ends before the session timeout,
//! counted from when the client sent the last acknowledged heartbeat, and leaves room for clock
//! drift (rule R16).

use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::{SessionId, Zxid};

use crate::violation::{Checked, violation};

/// Checks a committed `txn`. `has_lease` returns whether the client of a session relies on it.
pub(crate) fn check(zxid: Zxid, txn: &Txn, has_lease: impl Fn(SessionId) -> bool) -> Checked {
    for effect in &txn.effects {
        if let Effect::CloseSession {
            session,
            expired: true,
        } = effect
            && has_lease(*session)
        {
            return Err(violation!(
                "leases",
                "zxid {zxid} expires session {session}, but its client has a lease"
            ));
        }
    }
    Ok(())
}
