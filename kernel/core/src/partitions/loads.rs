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
use super::plan::input::Rows;
use super::ranges::loads::{EARLIER, Load, RangeLoads, Sample};
use crate::policy::{Cells, Table};
use crate::state::{Key, Value, View};

/// Minimum interval between two questions about one map because of loads, in milliseconds. Owners
/// report every 5 s, so each has reported again by then.
const ASK_MS: u64 = 10_000;
/// Range of delays after which a policy can ask to be called again, in milliseconds.
const AGAIN_MS: RangeInclusive<u64> = 1_000..=600_000;

/// The columns that a policy declares if it plans by loads.
const LOADS: [&str; 3] = ["partitions.load", "members.load", "samples.load"];
const EARLIER_COLUMNS: [&str; EARLIER] = [
    "earlier-load-1",
    "earlier-load-2",
    "earlier-load-3",
    "earlier-load-4",
    "earlier-load-5",
];

/// The number of ranges whose samples the leader keeps. The maps have equal parts of it.
const SAMPLED_MAX: usize = 32 * 1024;
/// The same for one map, which bounds the input of its policy.
const MAP_SAMPLED_MAX: usize = 2048;
/// The number of partitions that one read examines (rule R69).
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
    /// Whether the current policy requests earlier loads.
    pub(super) wants_earlier: bool,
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
        let component = policy.and_then(|digest| view.component(digest));
        let needs = |column: &str| component.is_some_and(|it| it.needs_column(column));
        self.needed_by = policy.map(|digest| (digest, LOADS.into_iter().any(needs)));
        self.wants_earlier = EARLIER_COLUMNS
            .iter()
            .any(|name| needs(&format!("partitions.{name}")));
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
            if table.name == "partitions" && rows.range_loads.last.iter().any(Option::is_some) {
                rows.range_loads.add_to(table, active);
            } else if table.name == "partitions" && !self.known.is_empty() {
                // Both are in ascending order of ids.
                let mut known = self.known.iter().peekable();
                let mut loads = LoadRows::new(rows.range_loads.with_earlier);
                loads.last.reserve(rows.partitions.len());
                for (partition, _) in &rows.partitions {
                    while known.next_if(|(other, _)| *other < partition).is_some() {}
                    let load = known.next_if(|(other, _)| *other == partition);
                    loads.push(load.map(|it| it.1));
                }
                loads.add_to(table, active);
            } else if let Some(Cells::Strings(names)) = table.column("name")
                && table.name == "members"
                && !self.members.is_empty()
            {
                let mut loads = LoadRows::default();
                for name in names {
                    loads.push(self.members.get(name).map(|it| &it.1));
                }
                loads.add_to(table, active);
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

/// The loads of the rows of a table.
#[derive(Debug, Default)]
pub(super) struct LoadRows {
    /// The last report of each row, and when it arrived.
    last: Vec<Option<(f64, Tick)>>,
    with_earlier: bool,
    /// The rows that have a load, if earlier loads are requested. Other maps do not pay for them.
    earlier: Vec<(usize, Load)>,
}

impl LoadRows {
    pub(super) fn new(with_earlier: bool) -> Self {
        Self {
            with_earlier,
            ..Self::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.last.len()
    }

    pub(super) fn push(&mut self, load: Option<&Load>) {
        if let Some(load) = load.filter(|_| self.with_earlier) {
            self.earlier.push((self.last.len(), *load));
        }
        self.last.push(load.map(|it| (it.load, it.at)));
    }

    fn add_to(&self, table: &mut Table, active: Tick) {
        let cells = self.last.iter().map(|it| {
            it.map_or((0.0, u64::MAX), |(load, at)| {
                (load, active.millis_since(at))
            })
        });
        let (loads, ages) = cells.unzip();
        table.add("load", Cells::F64s(loads));
        table.add("load-age", Cells::U64s(ages));
        if self.earlier.is_empty() {
            return;
        }
        let mut columns = EARLIER_COLUMNS.map(|name| (name, vec![-1.0; self.len()]));
        for (row, load) in self.earlier.iter().filter(|it| it.1.is_recent(active)) {
            for ((_, cells), earlier) in columns.iter_mut().zip(load.earlier) {
                if let Some(cell) = cells.get_mut(*row).filter(|_| !earlier.is_nan()) {
                    *cell = f64::from(earlier);
                }
            }
        }
        for (name, cells) in columns {
            table.add(name, Cells::F64s(cells));
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::ranges::loads::PAUSE_MS;

    /// Returns the newest earlier loads of three partitions, of which only the second can have a load.
    fn earlier(load: Option<Load>, are_wanted: bool, active: Tick) -> Option<Cells> {
        let [ranges, names] = [false, true].map(|has_names| {
            let mut loads = Loads::default();
            let mut rows = Rows {
                range_loads: LoadRows::new(are_wanted),
                ..Rows::default()
            };
            for (id, load) in (0..).map(PartitionId).zip([None, load, None]) {
                rows.partitions.push((id, None));
                match has_names {
                    true => loads.known.extend(load.map(|it| (id, it))),
                    false => rows.range_loads.push(load.as_ref()),
                }
            }
            let mut tables = [Table::new("partitions", 3)];
            loads.add_to(&mut tables, &rows, active);
            tables[0].column("earlier-load-1").cloned()
        });
        assert_eq!(ranges, names);
        ranges
    }

    fn second_report(after_ms: u64) -> Load {
        Load::new(9.0, Tick::ZERO.plus_millis(after_ms)).after(Load::new(7.0, Tick::ZERO))
    }

    #[test]
    fn earlier_loads_are_built_only_on_request_and_with_a_load() {
        let load = second_report(5_000);
        assert!(earlier(Some(load), true, load.at).is_some());
        assert_eq!(earlier(Some(load), false, load.at), None);
        assert_eq!(earlier(None, true, load.at), None);
    }

    #[test]
    fn earlier_loads_expire_during_a_pause_of_the_reports() {
        for (pause_ms, age_ms, expected) in [
            (PAUSE_MS, PAUSE_MS, 7.0),
            (PAUSE_MS + 1, 0, -1.0),
            (5_000, PAUSE_MS + 1, -1.0),
        ] {
            let load = second_report(pause_ms);
            let shown = earlier(Some(load), true, load.at.plus_millis(age_ms));
            assert_eq!(shown, Some(Cells::F64s(vec![-1.0, expected, -1.0])));
        }
    }
}
