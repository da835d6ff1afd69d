//! Permits to stop members (rule R42).

use std::collections::BTreeSet;

use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{MAP_PERMITS_MAX, PERMIT_MEMBERS_MAX, PERMIT_MS_MAX};
use folkmoot_proto::partition::{MapRecord, MemberIndex, Permit};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{LogTime, MapId};

use crate::mutation::{self, Mutation};
use crate::partitions::assignment::{replica_on, replicas_outside_permits};
use crate::partitions::roster::MemberCache;
use crate::state::View;
use crate::state::kernel_nodes::BadNode;
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::number;
use crate::transaction::tree::{check_count, check_limit};

/// Maximum number of reasons in a refusal.
const REASONS_MAX: usize = 16;

/// Permits these members to stop at the same time, if each of their partitions keeps a ready
/// replica elsewhere. Members that hold a valid permit count as stopped.
pub(in crate::partitions) fn permit(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    members: &[String],
    ttl_ms: u64,
) -> Result<Outcome, Refusal> {
    check_count("members of a permit", members.len(), PERMIT_MEMBERS_MAX)?;
    check_limit("milliseconds of a permit", ttl_ms, PERMIT_MS_MAX)?;
    let mut stopping = BTreeSet::new();
    for name in members {
        stopping.insert(number(record, name)?);
    }
    let now = builder.stamp().log_time;
    let mut ledger = builder.view().ledger(map);
    ledger.permits.retain(|permit| permit.until > now);
    check_count(
        "permits of a map",
        ledger.permits.len() + 1,
        MAP_PERMITS_MAX,
    )?;
    let asked: Vec<MemberIndex> = stopping.iter().copied().collect();
    if !mutation::is_on(Mutation::PermitForgotten) {
        let granted = ledger.permits.iter().flat_map(|permit| &permit.members);
        stopping.extend(granted.copied());
    }
    let reasons = reasons(builder, (map, record), &asked, &stopping)?;
    if !reasons.is_empty() {
        return Err(Refusal::NotSafe { reasons });
    }
    let (permit, until) = (builder.stamp().zxid, now.plus_millis(ttl_ms));
    ledger.permits.push(Permit {
        id: permit,
        members: asked,
        until,
    });
    builder.effect(Effect::PutLedger {
        map,
        ledger: Box::new(ledger),
    })?;
    Ok(Outcome::Permitted { permit, until })
}

/// Returns the end of a member's last valid permit.
pub(in crate::partitions) fn until(
    permits: &[Permit],
    member: MemberIndex,
    now: LogTime,
) -> Option<LogTime> {
    let valid = permits
        .iter()
        .filter(|it| it.until > now && it.members.contains(&member));
    valid.map(|it| it.until).max()
}

/// Returns the reasons why `asked` cannot stop while all of `stopping` do; the first ones if there
/// are many.
fn reasons(
    builder: &TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    asked: &[MemberIndex],
    stopping: &BTreeSet<MemberIndex>,
) -> Result<Vec<String>, BadNode> {
    let view = builder.view();
    let mut roster = MemberCache::default();
    let mut reasons = Vec::new();
    let mut more = 0;
    let mut seen = BTreeSet::new();
    let needed = replicas_outside_permits(record.data, &record.config);
    for member in asked {
        let name = roster.member(view, record, *member).name.clone();
        for partition in view.held_by(map, *member) {
            let held = view.partition(map, partition);
            let Some(held) = held.filter(|held| !held.assignment.is_dropping()) else {
                continue;
            };
            let mut stays = |member: MemberIndex| {
                let replica = replica_on(&held.assignment, member);
                let incarnation = roster.member(view, record, member).incarnation;
                let ready =
                    replica.is_some_and(|it| it.is_ready() && Some(it.incarnation) == incarnation);
                ready && !stopping.contains(&member)
            };
            let replicas = held.assignment.replicas.iter();
            let left = replicas.filter(|it| stays(it.member)).count();
            if left >= needed || !seen.insert(partition) {
                continue;
            }
            if reasons.len() < REASONS_MAX {
                let lack = match left {
                    0 => "no ready replica on a member that stays".to_owned(),
                    _ => format!("fewer than the {needed} ready replicas that a write needs"),
                };
                reasons.push(format!("without {name}, partition {partition} has {lack}"));
            } else {
                more += 1;
            }
        }
    }
    if more > 0 {
        reasons.push(format!("and {more} more partitions"));
    }
    roster.check().map(|()| reasons)
}
