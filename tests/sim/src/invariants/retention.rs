//! The kernel removes a member only after its retention, and only if nothing refers to it (rule
//! R60).

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{
    GroupConfig, MemberRecord, group_path, live_path, member_of_record_path,
};
use folkmoot_proto::partition::Assignment;

use crate::client::worker::GROUP;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};

/// Checks `txn`, which is about to be applied.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Result<Vec<Event>, Violation> {
    let mut events = Vec::new();
    for effect in txn.effects.iter().filter(|_| txn.origin.is_none()) {
        if let Effect::DeleteNode { path, .. } = effect
            && let Some((GROUP, member)) = member_of_record_path(path)
        {
            if let Some(reason) = keeps(oracle, path, member) {
                return Err(violation!(
                    "retention",
                    "zxid {zxid} removes {member}, but {reason}"
                ));
            }
            events.push(Event::MemberRemoved);
        }
    }
    Ok(events)
}

/// Returns a reason to keep a member.
fn keeps(oracle: &Oracle, path: &str, member: &str) -> Option<&'static str> {
    let value = |path: &str| oracle.tree.now(path).map(|node| &node.data[..]);
    let config = GroupConfig::from_node(value(&group_path(GROUP))?);
    let stored: serde_json::Value = serde_json::from_slice(value(path)?).ok()?;
    let record: MemberRecord = serde_json::from_value(stored.clone()).ok()?;
    let until = record.offline_until.max(record.fenced_until);
    let due = until
        .zip(config.retention_ms)
        .map(|(at, ms)| at.plus_millis(ms));
    let is_it = |number| oracle.maps.name(number) == Some(member);
    let holds = |of: &Assignment| {
        let replicas = of.replicas.iter().map(|replica| replica.member);
        replicas
            .chain(of.owner.map(|owner| owner.member))
            .any(is_it)
    };
    if value(&format!("{}/{member}", live_path(GROUP))).is_some() {
        Some("it is alive")
    } else if due.is_none_or(|due| due > oracle.log_time) {
        Some("its retention has not ended")
    } else if oracle.maps.now.values().any(holds) {
        Some("it holds a partition")
    } else if record.draining && stored["own_drain"] != true {
        Some("an operator has drained it")
    } else {
        None
    }
}
