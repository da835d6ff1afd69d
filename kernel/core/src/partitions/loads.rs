//! The loads that owners report for their partitions, and the questions to a policy because of
//! them.
//!
//! Loads are hints: they are not logged, and a new leader has none until owners report again. A
//! load belongs to the partition and not to its owner: it stays valid until the next report, even
//! if the owner changes.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use folkmoot_proto::group::{live_path, member_of_live_path};
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, PartitionLoad};
use folkmoot_proto::{Digest, SessionId, Tick, Zxid};

use super::Maps;
use super::plan_input::Rows;
use crate::policy::{Cells, Table};
use crate::state::View;

/// Minimum interval between two questions about one map because of loads, in milliseconds. Owners
/// report every 5 s, so each has reported again by then.
const ASK_MS: u64 = 10_000;
/// Range of delays after which a policy can ask to be called again, in milliseconds.
const AGAIN_MS: RangeInclusive<u64> = 1_000..=600_000;

/// The columns that a policy declares if it plans by loads.
const LOADS: [&str; 2] = ["partitions.load", "members.load"];

/// The loads of one map.
#[derive(Clone, Debug, Default)]
pub(super) struct Loads {
    known: BTreeMap<PartitionId, Load>,
    /// The loads of members as a whole, by their names, with the incarnations that have reported them.
    members: BTreeMap<String, (Zxid, Load)>,
    /// Whether there are loads that no question has included.
    new: bool,
    /// No question because of loads is asked before this time.
    ask_from: Tick,
    /// When the policy asked to be called again, whatever happens.
    again_at: Option<Tick>,
    /// The current policy, and whether it needs loads.
    needed_by: Option<(Digest, bool)>,
}

#[derive(Clone, Copy, Debug)]
struct Load {
    load: u64,
    /// When it arrived, on the leader's active clock.
    at: Tick,
}

impl Loads {
    fn take(&mut self, reported: Vec<PartitionLoad>, at: Tick) {
        self.new |= !reported.is_empty();
        let known = reported.into_iter().map(|report| {
            let load = report.load;
            (report.partition, Load { load, at })
        });
        self.known.extend(known);
    }

    pub(super) fn retain(&mut self, exists: impl Fn(PartitionId) -> bool) {
        self.known.retain(|partition, _| exists(*partition));
    }

    /// Forgets the load of a member unless it lives in the same incarnation.
    pub(super) fn member_changed(&mut self, name: &str, incarnation: Option<Zxid>) {
        if self
            .members
            .get(name)
            .is_some_and(|(it, _)| Some(*it) != incarnation)
        {
            self.members.remove(name);
        }
    }

    pub(super) fn are_new(&self) -> bool {
        self.new
    }

    /// Returns the time of the call for which the policy's last answer has asked.
    pub(super) fn again_at(&self) -> Option<Tick> {
        self.again_at
    }

    /// Sets the policy that plans for the map. It is asked because of loads only if it declares
    /// that it needs them.
    pub(super) fn planned_by(&mut self, view: &impl View, policy: Option<Digest>) {
        if self.needed_by.map(|(policy, _)| policy) == policy {
            return;
        }
        self.needed_by = policy.map(|digest| {
            let component = view.component(digest);
            let needs = component
                .is_some_and(|component| LOADS.iter().any(|it| component.needs_column(it)));
            (digest, needs)
        });
    }

    /// Returns when the next question is due because of loads, or at the policy's own request.
    pub(super) fn due(&self) -> Option<Tick> {
        let is_needed = self.needed_by.is_some_and(|(_, is_needed)| is_needed);
        let new = (self.new && is_needed).then_some(self.ask_from);
        new.into_iter().chain(self.again_at).min()
    }

    /// Records a question, which includes all known loads.
    pub(super) fn asked(&mut self, now: Tick) {
        self.new = false;
        self.ask_from = now.plus_millis(ASK_MS);
        self.again_at = None;
    }

    /// Records an answer, with which the policy can ask to be called again.
    pub(super) fn answered(&mut self, now: Tick, answer: &[Table]) {
        let again = answer.iter().find(|table| table.name == "again");
        let after = match again.and_then(|table| table.column("after")) {
            Some(Cells::U64s(after)) => after.first(),
            _ => None,
        };
        let clamped = |after: &u64| (*after).clamp(*AGAIN_MS.start(), *AGAIN_MS.end());
        self.again_at = after.map(|after| now.plus_millis(clamped(after)));
    }

    /// Adds the loads to the tables `partitions` and `members`, as far as there are any.
    pub(super) fn add_to(&self, tables: &mut [Table], rows: &Rows, active: Tick) {
        for table in tables {
            if table.name == "partitions" && !self.known.is_empty() {
                // Both are in ascending order of ids.
                let mut known = self.known.iter().peekable();
                let loads = rows.partitions.iter().map(|(partition, _)| {
                    while known.next_if(|(other, _)| *other < partition).is_some() {}
                    known
                        .next_if(|(other, _)| *other == partition)
                        .map(|it| *it.1)
                });
                add_columns(table, loads.collect(), active);
            } else if let Some(Cells::Strings(names)) = table.column("name")
                && table.name == "members"
                && !self.members.is_empty()
            {
                let loads = names
                    .iter()
                    .map(|name| self.members.get(name).map(|it| it.1));
                let loads = loads.collect();
                add_columns(table, loads, active);
            }
        }
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are more than any measurement has"
)]
fn add_columns(table: &mut Table, loads: Vec<Option<Load>>, active: Tick) {
    let cells = |it: Option<Load>| {
        it.map_or((0.0, u64::MAX), |it| {
            (it.load as f64, active.millis_since(it.at))
        })
    };
    let (loads, ages) = loads.into_iter().map(cells).unzip();
    table.add("load", Cells::F64s(loads));
    table.add("load-age", Cells::U64s(ages));
}

impl Maps {
    /// Receives the loads that a session measured. Partitions that it does not own now with the
    /// given token are ignored. `active` is the time on the leader's active clock.
    pub(crate) fn loads_reported(
        &mut self,
        view: &impl View,
        active: Tick,
        session: SessionId,
        group: &str,
        mut loads: Vec<PartitionLoad>,
    ) {
        let Some((map, record)) = view.map_of(group) else {
            return;
        };
        let own = loads.iter().find_map(|it| Some((it.member()?, it.load)));
        if let Some((incarnation, load)) = own
            && let Some(controller) = self.controllers.get_mut(&map)
        {
            for path in view.memberships(session) {
                let member = member_of_live_path(&path).filter(|(it, _)| *it == group);
                let is_same =
                    |(_, name): &(_, &str)| view.incarnation(group, name) == Some(incarnation);
                if let Some((_, name)) = member.filter(is_same) {
                    let load = (incarnation, Load { load, at: active });
                    controller.loads.members.insert(name.to_owned(), load);
                    controller.loads.new = true;
                    controller.planner.measured();
                }
            }
        }
        let mut lives_as = BTreeMap::new();
        loads.retain(|load| {
            let partition = view.partition(map, load.partition);
            let owner = partition.and_then(|record| record.assignment.owner);
            owner.is_some_and(|owner| {
                let incarnation = lives_as
                    .entry(owner.member)
                    .or_insert_with(|| incarnation_of(view, record, owner.member, session));
                owner.token == load.token && *incarnation == Some(owner.incarnation)
            })
        });
        if let Some(controller) = self.controllers.get_mut(&map)
            && !loads.is_empty()
        {
            controller.loads.take(loads, active);
            controller.planner.measured();
        }
    }
}

/// Returns the incarnation of a member, if it lives with this session.
fn incarnation_of(
    view: &impl View,
    map: &MapRecord,
    member: MemberIndex,
    session: SessionId,
) -> Option<Zxid> {
    let name = map.members.get(member.0 as usize)?;
    let live = view.node(&format!("{}/{name}", live_path(&map.group)))?;
    (live.stat.ephemeral_owner == Some(session)).then_some(live.stat.czxid)
}
