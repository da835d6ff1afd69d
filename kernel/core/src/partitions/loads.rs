//! The loads that owners report for their partitions, and the questions to a policy because of
//! them.
//!
//! Loads are hints: they are not logged, and a new leader has none until owners report again. A
//! load belongs to the partition and not to its owner: it stays valid until the next report, even
//! if the owner changes.

use core::ops::{ControlFlow, RangeInclusive};
use std::collections::BTreeMap;

use folkmoot_proto::client::ReadOutcome;
use folkmoot_proto::group::{live_path, member_of_live_path};
use folkmoot_proto::partition::{
    KeyLoad, LoadsPage, LoadsQuery, MapRecord, MemberIndex, PartitionId, PartitionKey,
    PartitionLoad, RangeLoad, RangeSamples,
};
use folkmoot_proto::peer::{FrontendMessage, RecordingReader};
use folkmoot_proto::{Digest, MapId, SessionId, Tick, Zxid};

use super::Maps;
use super::plan_input::Rows;
use super::range_loads::{EARLIER, Load, RangeLoads, Sample};
use crate::policy::{Cells, Table};
use crate::state::{Key, Value, View};

/// Minimum interval between two questions about one map because of loads, in milliseconds. Owners
/// report every 5 s, so each has reported again by then.
const ASK_MS: u64 = 10_000;
/// Range of delays after which a policy can ask to be called again, in milliseconds.
const AGAIN_MS: RangeInclusive<u64> = 1_000..=600_000;

/// The columns that a policy declares if it plans by loads.
const LOADS: [&str; 3] = ["partitions.load", "members.load", "samples.load"];

/// The number of ranges whose samples the leader keeps. The maps have equal parts of it.
const SAMPLED_MAX: usize = 32 * 1024;
/// The same for one map, which bounds the input of its policy.
const MAP_SAMPLED_MAX: usize = 2048;
/// The number of partitions that one read examines (rule R19).
const PAGE_MAX: usize = 1024;

/// The loads of one map.
#[derive(Clone, Debug, Default)]
pub(super) struct Loads {
    /// The loads of named partitions.
    known: BTreeMap<PartitionId, Load>,
    pub(super) ranges: RangeLoads,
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

impl Loads {
    /// Returns the load of a partition, for a client.
    fn read(&self, partition: PartitionId, key: &PartitionKey, active: Tick) -> Option<RangeLoad> {
        let (load, samples) = match *key {
            PartitionKey::Name(_) => (*self.known.get(&partition)?, Vec::new()),
            PartitionKey::Range { first, last } => {
                let span = self.ranges.get((first, last))?;
                (span.load, span.samples)
            }
        };
        let keys = samples.iter().map(|it| KeyLoad {
            hash: it.hash,
            load: it.load.round() as u64,
        });
        Some(RangeLoad {
            partition,
            load: load.load.round() as u64,
            age_ms: active.millis_since(load.at),
            hottest: keys.filter(|it| it.load > 0).max_by_key(|it| it.load),
        })
    }

    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.known.remove(&partition);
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
            if table.name == "partitions" && rows.range_loads.iter().any(Option::is_some) {
                add_columns(table, &rows.range_loads, active);
                add_earlier(table, &rows.range_loads);
            } else if table.name == "partitions" && !self.known.is_empty() {
                // Both are in ascending order of ids.
                let mut known = self.known.iter().peekable();
                let loads = rows.partitions.iter().map(|(partition, _)| {
                    while known.next_if(|(other, _)| *other < partition).is_some() {}
                    known
                        .next_if(|(other, _)| *other == partition)
                        .map(|it| *it.1)
                });
                let loads = Vec::from_iter(loads);
                add_columns(table, &loads, active);
                add_earlier(table, &loads);
            } else if let Some(Cells::Strings(names)) = table.column("name")
                && table.name == "members"
                && !self.members.is_empty()
            {
                let loads = names
                    .iter()
                    .map(|name| self.members.get(name).map(|it| it.1));
                let loads = Vec::from_iter(loads);
                add_columns(table, &loads, active);
            }
        }
    }
}

/// Returns the table of these samples, each with the row of its partition.
pub(super) fn sample_table(samples: &[(u32, Sample)]) -> Table {
    let all = || samples.iter();
    Table::new("samples", samples.len())
        .with("partition", Cells::U32s(all().map(|it| it.0).collect()))
        .with("hash", Cells::U64s(all().map(|it| it.1.hash).collect()))
        .with("load", Cells::F64s(all().map(|it| it.1.load).collect()))
        .with("before", Cells::F64s(all().map(|it| it.1.before).collect()))
}

fn add_columns(table: &mut Table, loads: &[Option<Load>], active: Tick) {
    let cells =
        |it: Option<Load>| it.map_or((0.0, u64::MAX), |it| (it.load, active.millis_since(it.at)));
    let (loads, ages) = loads.iter().copied().map(cells).unzip();
    table.add("load", Cells::F64s(loads));
    table.add("load-age", Cells::U64s(ages));
}

/// Adds the earlier reports of partitions. A missing one is -1.
fn add_earlier(table: &mut Table, loads: &[Option<Load>]) {
    for back in 0..EARLIER {
        let cell = |it: &Option<Load>| {
            let load = it.as_ref().and_then(|it| it.earlier.get(back));
            load.filter(|it| !it.is_nan())
                .map_or(-1.0, |it| f64::from(*it))
        };
        let name = format!("earlier-load-{}", back + 1);
        table.add(name.as_str(), Cells::F64s(loads.iter().map(cell).collect()));
    }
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
        loads: Vec<PartitionLoad>,
    ) {
        let Some((map, record)) = view.map_of(group) else {
            return;
        };
        let own = loads
            .iter()
            .find_map(|it| Some((it.member()?, it.load as f64)));
        if let Some((incarnation, load)) = own
            && let Some(controller) = self.controllers.get_mut(&map)
        {
            for path in view.memberships(session) {
                let member = member_of_live_path(&path).filter(|(it, _)| *it == group);
                let is_same =
                    |(_, name): &(_, &str)| view.incarnation(group, name) == Some(incarnation);
                if let Some((_, name)) = member.filter(is_same) {
                    let load = (incarnation, Load::new(load, active));
                    controller.loads.members.insert(name.to_owned(), load);
                    controller.loads.new = true;
                    controller.planner.measured();
                }
            }
        }
        let mut owned = owned_by(view, (map, record), session);
        self.take_hints((map, record), loads, |known, report| {
            let load = Load::new(report.load as f64, active);
            match owned(report.partition, report.token) {
                Some(&PartitionKey::Range { first, last }) => {
                    known.ranges.report((first, last), load)
                }
                Some(PartitionKey::Name(_)) => {
                    let last = known.known.entry(report.partition).or_insert(load);
                    *last = load.after(*last);
                }
                None => return false,
            }
            true
        });
    }

    /// Receives samples, under the same conditions as loads.
    pub(crate) fn samples_reported(
        &mut self,
        view: &impl View,
        active: Tick,
        session: SessionId,
        group: &str,
        ranges: &[RangeSamples],
    ) {
        let Some(map) = view
            .map_of(group)
            .filter(|_| RangeSamples::are_valid(ranges))
        else {
            return;
        };
        let mut owned = owned_by(view, map, session);
        self.take_hints(map, ranges, |known, range| {
            match owned(range.partition, range.token) {
                Some(&PartitionKey::Range { first, last }) => {
                    known.ranges.sample((first, last), &range.samples, active)
                }
                _ => false,
            }
        });
    }

    /// Records hints with `take`, which returns whether it has accepted one.
    fn take_hints<T>(
        &mut self,
        (map, record): (MapId, &MapRecord),
        hints: impl IntoIterator<Item = T>,
        mut take: impl FnMut(&mut Loads, T) -> bool,
    ) {
        let maps = self.controllers.len();
        let Some(controller) = self.controllers.get_mut(&map) else {
            return;
        };
        let mut has_any = false;
        for hint in hints {
            has_any |= take(&mut controller.loads, hint);
        }
        if has_any {
            let spans = 4 * record.partitions as usize + 256;
            controller
                .loads
                .ranges
                .limit(spans, (SAMPLED_MAX / maps).clamp(1, MAP_SAMPLED_MAX));
            controller.loads.new = true;
            controller.planner.measured();
        }
    }

    /// Returns the reply to a read of loads. The reader's server has checked its right.
    pub(crate) fn read_loads(
        &self,
        view: &impl View,
        active: Tick,
        (reader, query): &(RecordingReader, LoadsQuery),
    ) -> FrontendMessage {
        let (mut page, mut left) = (Box::<LoadsPage>::default(), PAGE_MAX);
        if let Some((map, _)) = view.map_of(&query.group)
            && let Some(loads) = self.controllers.get(&map).map(|it| &it.loads)
            && !(loads.known.is_empty() && loads.ranges.is_empty())
        {
            view.scan(&Key::Partition(map, query.from), &mut |key, value| {
                let (&Key::Partition(other, id), Value::Partition(record)) = (key, value) else {
                    return ControlFlow::Break(());
                };
                if other != map || left == 0 {
                    page.next = (other == map).then_some(id);
                    return ControlFlow::Break(());
                }
                left -= 1;
                page.loads.extend(loads.read(id, &record.key, active));
                ControlFlow::Continue(())
            });
        }
        FrontendMessage::Recording(Box::new((*reader, Ok(ReadOutcome::Loads(page)))))
    }
}

/// Returns a function that finds the key of a partition, if the session owns it with a token.
fn owned_by<'a>(
    view: &'a impl View,
    (map, record): (MapId, &'a MapRecord),
    session: SessionId,
) -> impl FnMut(PartitionId, Zxid) -> Option<&'a PartitionKey> {
    let mut lives_as = BTreeMap::new();
    move |partition, token| {
        let partition = view.partition(map, partition)?;
        let owner = partition.assignment.owner?;
        let incarnation = lives_as
            .entry(owner.member)
            .or_insert_with(|| incarnation_of(view, record, owner.member, session));
        (owner.token == token && *incarnation == Some(owner.incarnation)).then_some(&partition.key)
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
