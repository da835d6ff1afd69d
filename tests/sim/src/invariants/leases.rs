//! No session expires while its client has a lease. The lease ends before the session timeout,
//! counted from when the client sent the last acknowledged heartbeat, and leaves room for clock
//! drift (rule R16).

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::{SessionId, Zxid};

use crate::violation::{Checked, violation};

/// Returns the sessions whose expiry a transaction makes final. An operator can end one at once, and
/// then accepts that its client still has a lease.
pub(crate) fn expired(txn: &Txn, request: Option<&Request>) -> Vec<SessionId> {
    let forced = request.and_then(|request| match &request.operation {
        Operation::Kernel(operation) => match **operation {
            KernelOperation::Expire(expire) => Some(expire),
            _ => None,
        },
        _ => None,
    });
    let forced = forced.filter(|expire| expire.now).map(|of| of.session);
    let expired = txn.effects.iter().filter_map(|effect| match effect {
        Effect::CloseSession { session, expired } => expired.then_some(*session),
        Effect::BeginSessionEnd { session, end } => end.expired.then_some(*session),
        _ => None,
    });
    expired.filter(|session| Some(*session) != forced).collect()
}

/// Checks an expiry. `has_lease` returns whether the client of a session relies on it.
pub(crate) fn check(
    zxid: Zxid,
    session: SessionId,
    has_lease: impl Fn(SessionId) -> bool,
) -> Checked {
    match has_lease(session) {
        true => Err(violation!(
            "leases",
            "zxid {zxid} expires session {session}, but its client has a lease"
        )),
        false => Ok(()),
    }
}
