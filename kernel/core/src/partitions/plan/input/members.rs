//! The tables of a policy's input that describe members: `members` and `meta`. The leader builds them once for
//! each call to the policy, and `docs/internals/policy-tables.md` defines their columns.
//!
//! Both get all members of the map, including absent ones. A member's position among them is its *row*, by which
//! the other tables and the policy's answer name it.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MemberIndex, key_hash};

use super::DIMENSIONS;
use crate::partitions::readable::checked;
use crate::partitions::roster::MemberView;
use crate::policy::{Cells, Table};
use crate::state::View;
use crate::state::kernel_nodes;

/// The column of each dimension of a member's capacity.
const CAPACITIES: [&str; DIMENSIONS] = ["capacity", "capacity-2", "capacity-3", "capacity-4"];
/// The capacity of a member that has declared none in a dimension.
const UNLIMITED: u64 = u64::MAX;

/// The values of the column `live`.
enum Liveness {
    /// The member has left, or its time to return has ended.
    Gone = 0,
    Live = 1,
    /// The member is absent, but keeps its replicas until its offline delay ends (rule R38).
    Awaited = 2,
}

/// The values of the column `intent`.
enum Intent {
    Serving = 0,
    /// The member keeps its partitions, but gets no new ones. An operator has cordoned it, or it is suspect,
    /// unhealthy, or has failed recently (rule R41).
    Cordoned = 1,
    /// The member's partitions must move away.
    Draining = 2,
}

/// Returns the table `members`, with one row for each member as it is at `now`.
pub(super) fn member_table(members: &BTreeMap<MemberIndex, MemberView>, now: LogTime) -> Table {
    let all = || members.values();
    let live = |it: &MemberView| match (it.lives(), it.is_within_offline_delay(now)) {
        (true, _) => Liveness::Live as u32,
        (false, true) => Liveness::Awaited as u32,
        (false, false) => Liveness::Gone as u32,
    };
    // A draining member can also be cordoned. If it were shown as that, its partitions would stay.
    let intent = |it: &MemberView| match (it.draining, it.cordoned) {
        (true, _) => Intent::Draining as u32,
        (false, true) => Intent::Cordoned as u32,
        (false, false) => Intent::Serving as u32,
    };
    // The time when the member last joined or left, or 0 if none is recorded.
    let since = |it: &MemberView| it.failure_history.changed.unwrap_or_default().0;
    // A member fails if it misses the deadline of a move, reports a failure, or keeps restarting. The count
    // returns to 0 after a long time without a failure.
    let failures = |it: &MemberView| it.failure_history.recent_failures(now);
    // The record keeps a failure after it has stopped counting. The policy must not see a time without a count.
    let failed_at = |it: &MemberView| {
        let recent = it.failure_history.failed.filter(|_| failures(it) > 0);
        recent.map_or(0, |failed| failed.at.0)
    };
    // A member's row changes when others are added or removed. Its key never changes.
    let key = |it: &MemberView| key_hash(it.name.as_bytes());
    let names = all().map(|it| it.name.clone());
    // The column `topology` has the whole location, such as `zone/rack`.
    let zones = all().map(|it| it.zone.clone());
    let mut table = Table::new("members", members.len())
        .with("name", Cells::Strings(names.collect()))
        .with("key", Cells::U64s(all().map(key).collect()))
        .with("live", Cells::U32s(all().map(live).collect()))
        .with("topology", Cells::Strings(zones.collect()))
        .with("since", Cells::U64s(all().map(since).collect()))
        .with("failures", Cells::U32s(all().map(failures).collect()))
        .with("failed-at", Cells::U64s(all().map(failed_at).collect()))
        .with("intent", Cells::U32s(all().map(intent).collect()));
    for (dimension, name) in CAPACITIES.iter().enumerate() {
        let capacity = |it: &MemberView| it.capacity.get(dimension).copied().unwrap_or(UNLIMITED);
        let capacities: Vec<u64> = all().map(capacity).collect();
        // A missing column means that no member has a limit. Every column costs the policy *fuel*, its budget
        // of instructions for one call.
        if capacities.iter().any(|capacity| *capacity != UNLIMITED) {
            table.add(name, Cells::U64s(capacities));
        }
    }
    table
}

/// Returns the table `meta`, with one row for each entry of the metadata with which a live member has joined.
pub(super) fn meta_table(
    view: &impl View,
    group: &str,
    members: &BTreeMap<MemberIndex, MemberView>,
) -> Table {
    let mut member_rows = Vec::new();
    let mut names = Vec::new();
    let mut values = Vec::new();
    for (row, member) in (0..).zip(members.values()) {
        // The metadata is in the member's ephemeral node, so an absent member has none.
        let spec = checked(kernel_nodes::live_member(group, &member.name).read(view));
        for (name, value) in spec.into_iter().flat_map(|spec| spec.meta) {
            member_rows.push(row);
            names.push(name);
            values.push(value);
        }
    }
    Table::new("meta", member_rows.len())
        .with("member", Cells::U32s(member_rows))
        .with("name", Cells::Strings(names))
        .with("value", Cells::Strings(values))
}
