//! The reply to a withdrawal is true, and no withdrawal leaves too few ready replicas (rule R89).

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::partition::{
    Assignment, Replica, WithdrawFollowers, Withdrawal, Withdrawals, Withdrawn,
};
use folkmoot_proto::reply::Outcome;

use super::{Assignments, Replicas, end_of_rest, is_assigned, valid_owner};
use crate::client::worker::GROUP;
use crate::invariants::maps::{Events, ready};
use crate::oracle::Oracle;
use crate::seen::Event;

/// The least time for which a withdrawn member gets no copies, in milliseconds.
const REST_MS: u64 = 1_000;

/// Returns the withdrawals in the map under test that `txn` has executed, and their results.
pub(in crate::invariants) fn answered<'a>(
    txn: &Txn,
    request: &'a Request,
) -> Option<(&'a WithdrawFollowers, Vec<Withdrawn>)> {
    if let Operation::Kernel(call) = &request.operation
        && let KernelOperation::WithdrawFollowers(call) = &**call
        && call.group == GROUP
        && let Ok(Outcome::Invoked(reply)) = &txn.origin.as_ref()?.reply
    {
        let reply: Withdrawals = serde_json::from_slice(reply).expect("the results of withdrawals");
        return Some((call, reply.results));
    }
    None
}

impl Replicas {
    /// Checks the results of a request, which has left the assignments `after`.
    pub(super) fn check_withdrawals(
        &mut self,
        oracle: &Oracle,
        after: &Assignments<'_>,
        call: &WithdrawFollowers,
        results: &[Withdrawn],
    ) -> Result<Events, String> {
        if results.len() != call.withdrawals.len() {
            return Err("the number of results is wrong".to_owned());
        }
        let mut events = Events::new();
        for (withdrawal, &result) in call.withdrawals.iter().zip(results) {
            let is_owned = |it: &&Assignment| {
                let owner = valid_owner(oracle, it).and_then(|it| oracle.maps.name(it));
                owner == Some(&call.member) && it.owner.map(|it| it.token) == Some(withdrawal.token)
            };
            let before = oracle.maps.now.get(&withdrawal.partition).filter(is_owned);
            let after = after.get(&withdrawal.partition);
            let checked = match (before.zip(after), result) {
                (None, Withdrawn::NotOwner) => Ok(None),
                (None, _) | (_, Withdrawn::NotOwner) => Err("it is wrong about the owner"),
                (Some((before, after)), _) => {
                    self.check_result(oracle, (before, after), withdrawal, result)
                }
            };
            events.extend(checked.map_err(|what| format!("{what}; from {before:?} to {after:?}"))?);
        }
        Ok(events)
    }

    /// Checks the result that the owner gets for one follower.
    fn check_result(
        &mut self,
        oracle: &Oracle,
        (before, after): (&Assignment, &Assignment),
        withdrawal: &Withdrawal,
        result: Withdrawn,
    ) -> Result<Option<Event>, &'static str> {
        let follower = |of: &Assignment| {
            let is_named = |it: &Replica| it.incarnation == withdrawal.incarnation;
            let mut replicas = of.replicas.iter().copied();
            replicas.find(|it| is_named(it) && is_assigned(oracle, it))
        };
        let was_ready = follower(before).is_some_and(|it| it.is_ready());
        let (left, least) = (ready(oracle, after).count(), min_replicas(oracle));
        if result == Withdrawn::TooFewReplicas {
            return match was_ready && left <= least {
                true => Ok(Some(Event::WithdrawalRefused)),
                false => Err("the partition can do without that follower"),
            };
        }
        if follower(after).is_some() {
            return Err("the withdrawn replica still follows");
        }
        if was_ready && left < least {
            return Err("too few ready replicas are left");
        }
        let Some(withdrawn) = follower(before) else {
            return Ok(None);
        };
        // The withdrawals during a rest do not extend it.
        if end_of_rest(oracle, withdrawn.member) <= oracle.log_time {
            let until = oracle.log_time.plus_millis(REST_MS);
            self.rests.insert(withdrawn.incarnation, until);
        }
        Ok(Some(match was_ready {
            true => Event::FollowerWithdrawn,
            false => Event::CopyWithdrawn,
        }))
    }
}

pub(super) fn min_replicas(oracle: &Oracle) -> usize {
    let map = oracle.maps.map.as_ref();
    map.map_or(0, |(_, it)| {
        it.data.min_replicas.unwrap_or(2).min(it.config.replicas) as usize
    })
}
