//! An owner's request to continue without followers that do not answer (rule R89).

use folkmoot_proto::limits::MAP_DECLINED_MAX;
use folkmoot_proto::partition::{
    MapRecord, MemberIndex, Owner, WithdrawFollowers, Withdrawal, Withdrawals, Withdrawn,
};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{SessionId, Zxid};

use super::declines;
use super::operations::{bad, known_map, reporter, run};
use crate::partitions::assignment::replica_on;
use crate::partitions::moves::run::Run;
use crate::partitions::transition::Event;
use crate::state::View;
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::number;
use crate::transaction::tree::check_count;

/// Executes the withdrawals, and returns the result of each.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    call: &WithdrawFollowers,
) -> Result<Withdrawals, Refusal> {
    let count = call.withdrawals.len();
    check_count("withdrawn followers", count, MAP_DECLINED_MAX)?;
    let (map, record) = known_map(builder, &call.group)?;
    let owner = reporter(builder, session, &record, &call.member)?;
    if !record.config.readiness {
        return Err(bad(
            "a map without readiness promotes any live follower, so none can be withdrawn: use `--readiness true`",
        ));
    }
    if call.withdrawals.iter().any(|it| it.follower == call.member) {
        return Err(bad("an owner cannot withdraw itself: name a follower"));
    }
    let mut run = run(builder, map);
    let (mut results, mut needed) = (Vec::with_capacity(count), Vec::new());
    for withdrawal in &call.withdrawals {
        let result = withdraw(builder, (&mut run, &record), owner, withdrawal)?;
        if result == Withdrawn::TooFewReplicas {
            needed.push((withdrawal.partition, withdrawal.follower.as_str()));
        }
        results.push(result);
    }
    run.finish(builder)?;
    // These partitions take no writes until their followers answer, or others have replaced them.
    declines::give_back_for(builder, (map, &record), &needed)?;
    Ok(Withdrawals { results })
}

fn withdraw(
    builder: &mut TransactionBuilder,
    (run, record): (&mut Run, &MapRecord),
    (member, incarnation): (MemberIndex, Zxid),
    withdrawal: &Withdrawal,
) -> Result<Withdrawn, Refusal> {
    let (partition, token) = (withdrawal.partition, withdrawal.token);
    let owner = Owner {
        member,
        incarnation,
        token,
    };
    let stored = run.assignment(builder, partition);
    let Some(before) = stored.filter(|it| it.owner == Some(owner)) else {
        return Ok(Withdrawn::NotOwner);
    };
    // The follower can have stopped, or have lost its replica, since the owner's copy of the map.
    let live = builder
        .view()
        .incarnation(&record.group, &withdrawal.follower);
    let follower = number(record, &withdrawal.follower).ok().filter(|it| {
        let assigned = replica_on(&before, *it).map(|replica| replica.incarnation);
        live == Some(withdrawal.incarnation) && assigned == live
    });
    let Some(follower) = follower else {
        return Ok(Withdrawn::Recorded);
    };
    let step = run.change(builder, partition, &Event::Withdraw { token, follower })?;
    Ok(match step.is_taken {
        true => Withdrawn::Recorded,
        false => Withdrawn::TooFewReplicas,
    })
}
