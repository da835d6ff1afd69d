//! Scenarios of operators who take a lock away (rules R49, R50).

use folkmoot_core::state::View as _;
use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::session::KERNEL;

use super::leader::{Client, Leader, invoke};
use crate::runtime::Known;

/// A lock with a holder and a waiter.
struct Contest {
    leader: Leader,
    holder: Client,
    waiter: Client,
    /// The path of the holder's node.
    path: String,
    token: u64,
}

impl Contest {
    fn new(raises_level: bool) -> Result<Self, String> {
        let mut leader = Leader::new()?;
        if raises_level {
            leader.raise_feature_level()?;
        }
        let (mut holder, mut waiter) = (leader.open(1)?, leader.open(2)?);
        leader.mount(&mut holder, Known::Lock)?;
        let acquire = || invoke(Known::Lock, "acquire", "{\"name\":\"l\"}");
        leader
            .call(&mut holder, acquire())?
            .map_err(|refusal| refusal.to_string())?;
        leader.wait(&mut waiter, acquire())?;
        let path = format!("{}/holders/l", Known::Lock.mount());
        let node = leader.state().node(&path);
        let token = node.ok_or("the lock has no holder")?.stat.czxid.0;
        Ok(Self {
            leader,
            holder,
            waiter,
            path,
            token,
        })
    }

    fn is_waiter_served(&mut self) -> bool {
        let completion = self.leader.completion(&self.waiter);
        matches!(completion, Some(Ok(Outcome::Invoked(_))))
    }
}

/// The holder ignores a revocation, sends heartbeats, and moves whenever they are not acknowledged.
/// The waiter gets the lock after two session timeouts, and not before the holder's lease has ended
/// (rule R49).
pub(super) fn a_holder_that_ignores_a_revocation_loses_its_session() -> Result<(), String> {
    let mut contest = Contest::new(true)?;
    let arguments = serde_json::json!({"path": contest.path, "token": contest.token});
    let revoke = Operation::call(
        KERNEL.to_owned(),
        "revoke".to_owned(),
        arguments.to_string().into_bytes(),
    );
    let revoked = contest.leader.call(&mut contest.waiter, revoke)?;
    revoked.map_err(|refusal| refusal.to_string())?;
    let mut renewed_at = 0;
    for second in 0..22 {
        let leader = &mut contest.leader;
        leader.heartbeat(&contest.holder, second);
        leader.heartbeat(&contest.waiter, 100 + second);
        leader.pass(1_000)?;
        if leader.acknowledged.contains(&second) {
            renewed_at = second;
        }
        if contest.is_waiter_served() {
            return match second + 1 >= renewed_at + 10 && renewed_at >= 9 {
                true => Ok(()),
                false => Err(format!(
                    "the waiter gets the lock in second {second}, and the holder's lease was \
                     renewed in second {renewed_at}"
                )),
            };
        }
        if renewed_at < second {
            contest.holder = contest.leader.resume(&contest.holder)?;
        }
    }
    Err("the holder still has the lock after 22 s".to_owned())
}

/// The holder is cut off, and sends a heartbeat during every quorum round. One of them is thus always
/// waiting, and its session must still expire (rules R49, R54).
pub(super) fn a_flood_of_heartbeats_delays_no_expiry() -> Result<(), String> {
    let mut contest = Contest::new(true)?;
    let arguments = serde_json::json!({"session": contest.holder.session});
    let expire = Operation::call(
        KERNEL.to_owned(),
        "expire".to_owned(),
        arguments.to_string().into_bytes(),
    );
    let expired = contest.leader.call(&mut contest.waiter, expire)?;
    expired.map_err(|refusal| refusal.to_string())?;
    for sequence in 0..1_200 {
        let leader = &mut contest.leader;
        leader.hold_barriers();
        leader.pass(10)?;
        leader.heartbeat(&contest.holder, sequence);
        leader.heartbeat(&contest.waiter, sequence);
        leader.answer_barriers()?;
    }
    match contest.is_waiter_served() {
        true => Ok(()),
        false => Err("the holder still has the lock after 12 s".to_owned()),
    }
}

/// A client deletes the node of the holder. The waiter gets the lock without another call, at each
/// feature level (rule R50).
pub(super) fn a_deleted_holder_makes_room_for_the_next() -> Result<(), String> {
    for raises_level in [false, true] {
        let mut contest = Contest::new(raises_level)?;
        let mut operator = contest.leader.open(3)?;
        let delete = TreeOperation::delete(&contest.path, None).into();
        let deleted = contest.leader.call(&mut operator, delete)?;
        deleted.map_err(|refusal| refusal.to_string())?;
        contest.leader.pass(100)?;
        if !contest.is_waiter_served() {
            return Err("the lock is free, and the waiter still waits".to_owned());
        }
    }
    Ok(())
}
