//! The replicas of a map with readiness, in the committed log (rules R38, R88, R89): when they copy, when
//! they stop following, and which of them stay. `data` checks which writes they have.

mod catch_ups;
mod copies;
mod withdrawals;

use std::collections::BTreeMap;

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::Request;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::members_path;
use folkmoot_proto::partition::{Assignment, MemberIndex, PartitionId, Replica};
use folkmoot_proto::{LogTime, Zxid};

pub(super) use self::withdrawals::answered;
use super::maps::{Events, incarnation};
use crate::client::worker::GROUP;
use crate::oracle::Oracle;
use crate::violation::{Violation, violation};

/// The feature level from which outdated replicas wait for their turn, and can be withdrawn.
pub(crate) const LEVEL_OF_CATCH_UPS: u32 = 5;

type Assignments<'a> = BTreeMap<PartitionId, &'a Assignment>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas {
    /// By incarnation, the time before which a withdrawn member must not catch up.
    rests: BTreeMap<Zxid, LogTime>,
    /// When an assignment last changed.
    changed: LogTime,
}

impl Replicas {
    /// Checks `txn`, which is about to be applied, and was executed at `level` or a later one.
    pub(super) fn logged(
        &mut self,
        oracle: &Oracle,
        (zxid, level): (Zxid, u32),
        txn: &Txn,
        request: Option<&Request>,
    ) -> Result<Events, Violation> {
        let maps = &oracle.maps;
        let Some((_, map)) = maps.map.as_ref().filter(|it| it.1.config.readiness) else {
            return Ok(Events::new());
        };
        let mut now = Assignments::from_iter(maps.now.iter().map(|(id, it)| (*id, it)));
        let (mut config, mut events) = (&map.config, Events::new());
        for effect in &txn.effects {
            match effect {
                Effect::PutMap { map, record, .. } if maps.is_checked(*map) => {
                    config = &record.config;
                }
                Effect::LoseData { map, .. } if maps.is_checked(*map) && maps.is_stateless() => {
                    return Err(violation!(
                        "replicas",
                        "zxid {zxid}: a map without data logs a loss"
                    ));
                }
                Effect::Assign {
                    map,
                    partition,
                    assignment: after,
                } if maps.is_checked(*map) => {
                    self.changed = oracle.log_time;
                    let before = now.insert(*partition, after);
                    let Some(before) = before.filter(|_| config.readiness) else {
                        continue;
                    };
                    let mut check = || {
                        copies::check_move(oracle, before, after)?;
                        if level >= LEVEL_OF_CATCH_UPS {
                            events.extend(copies::check_successor(oracle, before, after)?);
                            events.extend(self.check_copies(oracle, &now, before, after)?);
                        }
                        Ok(())
                    };
                    check().map_err(|what: String| {
                        violation!(
                            "replicas",
                            "zxid {zxid}, partition {partition}: {what}; from {before:?} to {after:?}"
                        )
                    })?;
                }
                _ => {}
            }
        }
        if let Some((call, results)) = request.and_then(|it| answered(txn, it)) {
            let checked = self.check_withdrawals(oracle, &now, call, &results);
            events.extend(checked.map_err(|what| {
                violation!("replicas", "zxid {zxid}: {call:?} gets {results:?}: {what}")
            })?);
        }
        Ok(events)
    }
}

fn replica_on(assignment: &Assignment, member: MemberIndex) -> Option<&Replica> {
    assignment.replicas.iter().find(|it| it.member == member)
}

/// Returns whether a replica belongs to the live process of its member.
pub(super) fn is_assigned(oracle: &Oracle, replica: &Replica) -> bool {
    incarnation(oracle, replica.member) == Some(replica.incarnation)
}

/// Returns the owner's member, if the promoted incarnation lives.
fn valid_owner(oracle: &Oracle, assignment: &Assignment) -> Option<MemberIndex> {
    let owner = assignment.owner?;
    (incarnation(oracle, owner.member) == Some(owner.incarnation)).then_some(owner.member)
}

/// Returns a time from the history of failures in a member's record.
fn recorded_time(oracle: &Oracle, member: MemberIndex, pointer: &str) -> Option<LogTime> {
    let name = oracle.maps.name(member)?;
    let node = oracle
        .tree
        .now(&format!("{}/{name}", members_path(GROUP)))?;
    let record: serde_json::Value = serde_json::from_slice(&node.data).ok()?;
    record.pointer(pointer)?.as_u64().map(LogTime)
}

/// Returns the end of the last rest that the kernel has given a withdrawn member.
fn end_of_rest(oracle: &Oracle, member: MemberIndex) -> LogTime {
    recorded_time(oracle, member, "/silence/rests_until").unwrap_or_default()
}
