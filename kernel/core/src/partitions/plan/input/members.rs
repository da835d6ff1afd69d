//! The tables of a rebalancer's input that describe members.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::group::{MemberSpec, live_path};
use folkmoot_proto::partition::{MemberIndex, key_hash};

use super::DIMENSIONS;
use crate::partitions::roster::MemberView;
use crate::policy::{Cells, Table};
use crate::state::View;

const CAPACITIES: [&str; DIMENSIONS] = ["capacity", "capacity-2", "capacity-3", "capacity-4"];

pub(super) fn member_table(facts: &BTreeMap<MemberIndex, MemberView>, now: LogTime) -> Table {
    let all = || facts.values();
    let live = |it: &MemberView| match (it.lives(), it.is_within_offline_delay(now)) {
        (true, _) => 1,
        (false, true) => 2,
        (false, false) => 0,
    };
    let intent = |it: &MemberView| match (it.draining, it.cordoned) {
        (true, _) => 2,
        (false, true) => 1,
        (false, false) => 0,
    };
    let since = |it: &MemberView| it.conduct.changed.unwrap_or_default().0;
    let failures = |it: &MemberView| it.conduct.recent_failures(now);
    let failed_at = |it: &MemberView| {
        let recent = it.conduct.failed.filter(|_| failures(it) > 0);
        recent.map_or(0, |failed| failed.at.0)
    };
    let key = |it: &MemberView| key_hash(it.name.as_bytes());
    let mut table = Table::new("members", facts.len())
        .with(
            "name",
            Cells::Strings(all().map(|it| it.name.clone()).collect()),
        )
        .with("key", Cells::U64s(all().map(key).collect()))
        .with("live", Cells::U32s(all().map(live).collect()))
        .with(
            "topology",
            Cells::Strings(all().map(|it| it.zone.clone()).collect()),
        )
        .with("since", Cells::U64s(all().map(since).collect()))
        .with("failures", Cells::U32s(all().map(failures).collect()))
        .with("failed-at", Cells::U64s(all().map(failed_at).collect()))
        .with("intent", Cells::U32s(all().map(intent).collect()));
    for (dimension, name) in CAPACITIES.iter().enumerate() {
        let capacities: Vec<u64> = all().map(|it| capacity(it, dimension)).collect();
        if capacities.iter().any(|capacity| *capacity != u64::MAX) {
            table = table.with(name, Cells::U64s(capacities));
        }
    }
    table
}

/// Returns the metadata of the live members.
pub(super) fn meta_table(
    view: &impl View,
    group: &str,
    members: &BTreeMap<MemberIndex, MemberView>,
) -> Table {
    let (mut rows, mut names, mut values) = (Vec::new(), Vec::new(), Vec::new());
    for (row, member) in (0..).zip(members.values()) {
        let live = view.node(&format!("{}/{}", live_path(group), member.name));
        let spec = live.and_then(|node| serde_json::from_slice::<MemberSpec>(node.data).ok());
        for (name, value) in spec.into_iter().flat_map(|spec| spec.meta) {
            rows.push(row);
            names.push(name);
            values.push(value);
        }
    }
    Table::new("meta", rows.len())
        .with("member", Cells::U32s(rows))
        .with("name", Cells::Strings(names))
        .with("value", Cells::Strings(values))
}

/// Returns a member's capacity in a dimension.
fn capacity(member: &MemberView, dimension: usize) -> u64 {
    member.capacity.get(dimension).copied().unwrap_or(u64::MAX)
}
