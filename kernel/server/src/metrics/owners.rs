//! Counts the partitions that lack an owner or a replica, a slice at a time, so that turns stay short.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use folkmoot_core::state::kernel_nodes::{self, KernelNode};
use folkmoot_core::state::{Key, Value, View};
use folkmoot_proto::group::MemberRecord;
use folkmoot_proto::partition::{
    Assignment, Awaited, MapConfig, MapRecord, MemberIndex, PartitionId, ReplicaState, Vacancy,
    WaitEnd,
};
use folkmoot_proto::{LogTime, MapId, Tick};
use serde::de::DeserializeOwned;

use super::catch_ups::{Backlog, Progress};
use crate::clock;

/// The partitions of one slice.
const SLICE: usize = 1024;
/// The time between two slices, in milliseconds.
const SLICE_EVERY_MS: u64 = 10;
/// The shortest pause after a count, in milliseconds. It grows with the time that the count took.
const PAUSE_MS: u64 = 1000;

/// The result for one group. A partition without an owner does not count a second time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    pub(crate) group: String,
    pub(crate) ownerless: u64,
    /// The partitions that lack a replica, and get none from a timely copy or from a queue that advances.
    pub(crate) short_of_replicas: u64,
    /// The partitions whose owners must refuse writes, in a map that holds data or sets a minimum.
    pub(crate) below_minimum: u64,
    /// The replicas that wait for their turn to catch up.
    pub(super) queued: u64,
    /// Whether those get no turns.
    pub(crate) is_stalled: bool,
    /// The partitions that lack a replica unless the queue advances.
    relying_on_queue: u64,
    backlog: Backlog,
    /// The partitions that wait for an outdated copy, by the member that an operator has chosen.
    pub(crate) chosen: BTreeMap<String, u64>,
    pub(super) hot_keys: u64,
    /// The waits for the newest data, each with its number of partitions.
    pub(crate) awaited: Vec<(Awaited, u64)>,
    /// The same during the count: by the holder, and by whether the loss is accepted. Each has its first end.
    vacancies: BTreeMap<(Option<MemberIndex>, bool), (u64, LogTime)>,
}

impl Census {
    /// Ends a count: if the queue is stalled, the partitions that rely on it are short of replicas.
    fn judge_queue(
        &mut self,
        before: Option<&Progress>,
        config: &MapConfig,
        now: LogTime,
    ) -> Option<Progress> {
        let progress = Progress::after(before, std::mem::take(&mut self.backlog), now)?;
        self.is_stalled = self.relying_on_queue > 0 && progress.is_stalled(config, now);
        if self.is_stalled {
            self.short_of_replicas += self.relying_on_queue;
        }
        Some(progress)
    }

    /// Returns the count of a group `g` whose three queued replicas have had no turn for so many prepare timeouts.
    #[cfg(test)]
    pub(crate) fn with_stalled_queue(timeouts: u64) -> Self {
        let config = MapConfig::default();
        let count = || Self {
            group: "g".to_owned(),
            relying_on_queue: 3,
            backlog: Backlog::from([(MemberIndex(1), 3)]),
            ..Self::default()
        };
        let before = count().judge_queue(None, &config, LogTime(0));
        let (mut census, now) = (count(), LogTime(timeouts * config.prepare_timeout_ms));
        census.judge_queue(before.as_ref(), &config, now);
        census
    }

    /// Counts a partition that waits for its data. In a map without data, none does.
    fn add_vacancy(&mut self, map: &MapRecord, holder: Option<MemberIndex>, vacancy: &Vacancy) {
        if map.data.is_stateless() {
            return;
        }
        if let Some(chosen) = vacancy.chosen.and_then(|it| map.members.get(it.0 as usize)) {
            *self.chosen.entry(chosen.clone()).or_default() += 1;
            return;
        }
        let (wait, end) = (
            (holder, vacancy.accepted.is_some()),
            vacancy.delay_end(&map.config),
        );
        let (count, first_end) = self.vacancies.entry(wait).or_insert((0, end));
        (*count, *first_end) = (*count + 1, end.min(*first_end));
    }
}

#[derive(Debug, Default)]
pub(crate) struct Owners {
    due: Tick,
    count: Option<Count>,
    progress: BTreeMap<MapId, Progress>,
}

/// A count in progress.
#[derive(Debug)]
struct Count {
    began: Tick,
    next: Key,
    maps: BTreeMap<MapId, Census>,
}

impl Owners {
    pub(crate) fn is_counting(&self) -> bool {
        self.count.is_some()
    }

    /// Counts a slice, if one is due. After the last one, returns the result.
    pub(crate) fn step(&mut self, state: &impl View, now: Tick) -> Option<Vec<Census>> {
        if now < self.due {
            return None;
        }
        let mut count = self.count.take().unwrap_or_else(|| Count {
            began: now,
            next: Key::Partition(MapId::ZERO, PartitionId(0)),
            maps: BTreeMap::new(),
        });
        if let Some(next) = count.slice(state) {
            self.count = Some(Count { next, ..count });
            self.due = now.plus_millis(SLICE_EVERY_MS);
            return None;
        }
        self.due = now.plus_millis(PAUSE_MS + 4 * now.millis_since(count.began));
        let (before, time) = (std::mem::take(&mut self.progress), state.log_time());
        let existing = |(map, mut census): (MapId, Census)| {
            let record = state.map(map)?;
            let progress = census.judge_queue(before.get(&map), &record.config, time);
            self.progress.extend(progress.map(|it| (map, it)));
            let group = record.group.clone();
            let keys = read(state, &kernel_nodes::hot_keys(&group));
            let hot_keys = keys.map_or(0, |keys| keys.len() as u64);
            Some(Census {
                group,
                hot_keys,
                awaited: awaited(state, record, &census),
                ..census
            })
        };
        Some(count.maps.into_iter().filter_map(existing).collect())
    }
}

/// Returns the value of a node. Metrics grant nothing, so a bad value counts as a missing one (rule R76).
fn read<T: DeserializeOwned>(state: &impl View, node: &KernelNode<T>) -> Option<T> {
    node.read(state).ok().flatten()
}

fn member_record<T: DeserializeOwned>(
    state: &impl View,
    map: &MapRecord,
    member: MemberIndex,
) -> Option<T> {
    let name = map.members.get(member.0 as usize)?;
    read(state, &kernel_nodes::member(&map.group, name).holding())
}

/// Counts the replicas that prepare within their deadline. An avoided member does not count, because each
/// restart and each further attempt gives it a new deadline.
fn preparing(
    assignment: &Assignment,
    now: LogTime,
    mut is_sound: impl FnMut(MemberIndex) -> bool,
) -> usize {
    let in_time = assignment.movement.as_ref().filter(|it| it.deadline > now);
    let is_asked = |member| in_time.is_some_and(|it| it.target.contains(&member));
    let replicas = assignment.replicas.iter();
    replicas
        .filter(|it| !it.is_ready() && is_asked(it.member) && is_sound(it.member))
        .count()
}

fn awaited(state: &impl View, map: &MapRecord, census: &Census) -> Vec<(Awaited, u64)> {
    let on_loss = read(state, &kernel_nodes::on_loss(&map.group)).unwrap_or_default();
    let now = clock::now().wall;
    let waits = census
        .vacancies
        .iter()
        .map(|(&(holder, is_accepted), &(count, end))| {
            let name = holder.and_then(|it| map.members.get(it.0 as usize));
            let record = holder.and_then(|it| member_record::<MemberRecord>(state, map, it));
            let holder = (name.cloned(), record.as_ref());
            (
                Awaited::new(holder, (is_accepted, end), (&map.config, on_loss), now),
                count,
            )
        });
    waits.collect()
}

impl Count {
    /// Returns the beginning of the next slice, if there is one.
    fn slice(&mut self, state: &impl View) -> Option<Key> {
        let (mut left, mut next, mut incarnations) = (SLICE, None, BTreeMap::new());
        let mut sound = BTreeMap::new();
        state.scan(&self.next, &mut |key, value| {
            let (&Key::Partition(map, _), Value::Partition(partition)) = (key, value) else {
                return ControlFlow::Break(());
            };
            if left == 0 {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            left -= 1;
            // The record keeps an owner that has gone until another one is promoted (rule R33).
            let mut incarnation_of = |member: MemberIndex| {
                *incarnations.entry((map, member)).or_insert_with(|| {
                    let record = state.map(map)?;
                    state.incarnation(&record.group, record.members.get(member.0 as usize)?)
                })
            };
            let Assignment {
                owner,
                replicas,
                vacancy,
                ..
            } = &partition.assignment;
            let is_owned =
                owner.is_some_and(|owner| incarnation_of(owner.member) == Some(owner.incarnation));
            // An outdated replica stays listed until its replacement is ready.
            let ready = replicas
                .iter()
                .filter(|it| it.is_ready() && incarnation_of(it.member) == Some(it.incarnation));
            let wanted = state.map(map).map_or(0, |record| record.config.replicas);
            let ready = ready.count();
            let census = self.maps.entry(map).or_default();
            let mut queued = Vec::new();
            for replica in replicas.iter().filter(|_| is_owned) {
                let Some(live) = incarnation_of(replica.member) else {
                    continue;
                };
                if partition.assignment.state(replica, Some(live)) == ReplicaState::Behind {
                    *census.backlog.entry(replica.member).or_default() += 1;
                    queued.extend((live != replica.incarnation).then_some(replica.member));
                }
            }
            let mut is_sound = |member| {
                *sound.entry((map, member)).or_insert_with(|| {
                    let record = state
                        .map(map)
                        .and_then(|it| member_record(state, it, member));
                    // The field `why` does not show the pause of a member that is cordoned, suspect or draining.
                    record.is_some_and(|it: serde_json::Value| {
                        let has = |field| it.pointer(field).is_some_and(|it| !it.is_null());
                        has("/incarnation") && !has("/failed/until")
                    })
                })
            };
            let copies = |member| !queued.contains(&member) && is_sound(member);
            let preparing = preparing(&partition.assignment, state.log_time(), copies);
            let in_line = queued.iter().filter(|it| is_sound(**it)).count();
            let lacking = (wanted as usize).saturating_sub(ready + preparing);
            census.ownerless += u64::from(!is_owned);
            census.queued += queued.len() as u64;
            census.short_of_replicas += u64::from(is_owned && lacking > in_line);
            census.relying_on_queue += u64::from((1..=in_line).contains(&lacking));
            let Some(record) = state.map(map) else {
                return ControlFlow::Continue(());
            };
            let has_minimum =
                record.data.holds_data == Some(true) || record.data.min_replicas.is_some();
            let takes_writes = is_owned && has_minimum && !partition.assignment.is_dropping();
            census.below_minimum +=
                u64::from(takes_writes && ready < record.min_replicas() as usize);
            if let Some(vacancy) = vacancy.as_ref().filter(|_| ready == 0) {
                census.add_vacancy(record, owner.map(|it| it.member), vacancy);
            }
            ControlFlow::Continue(())
        });
        next
    }
}

/// Returns the waiting partitions by group, member and end. Only `names_max` series have the two names.
pub(super) fn by_awaited(census: &[Census], names_max: usize) -> Vec<(Vec<String>, u64)> {
    let mut named = Vec::new();
    let mut others = BTreeMap::from([("command", 0), ("timeout", 0)]);
    let series = |labels: [&str; 3], count| (labels.map(str::to_owned).to_vec(), count);
    for map in census {
        for (wait, count) in &map.awaited {
            let ends = match wait.ends {
                WaitEnd::Command => "command",
                WaitEnd::Timeout => "timeout",
                _ => continue,
            };
            let member = wait.member.as_deref().unwrap_or_default();
            match named.len() < names_max {
                true => named.push(series([&map.group, member, ends], *count)),
                false => *others.entry(ends).or_default() += count,
            }
        }
    }
    named.extend(
        others
            .into_iter()
            .map(|(ends, count)| series(["", "", ends], count)),
    );
    named
}

/// Returns a figure for at most `names_max` groups, and the sum of the others with
/// an empty name.
pub(super) fn by_group(
    census: &[Census],
    names_max: usize,
    figure: fn(&Census) -> u64,
) -> Vec<(String, u64)> {
    let mut groups = Vec::from_iter(census.iter().map(|of| (&of.group, figure(of))));
    // The groups that need attention get their names first.
    groups.sort_by_key(|(_, count)| *count == 0);
    let others = groups.iter().skip(names_max).map(|(_, count)| count).sum();
    let named = groups.into_iter().take(names_max);
    let named = named.map(|(group, count)| (group.clone(), count));
    named.chain([(String::new(), others)]).collect()
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;
    use folkmoot_proto::partition::ReplicaState::{Behind, Ready};
    use folkmoot_proto::partition::{Move, MovePhase, MoveReason, Replica};

    use super::*;

    #[test]
    fn only_a_timely_catch_up_counts_as_a_replica() {
        let replica = |(member, state)| Replica::new(MemberIndex(member), Zxid(1), state);
        let assignment = Assignment {
            replicas: [(0, Ready), (1, Behind), (2, Behind)].map(replica).to_vec(),
            movement: Some(Move {
                id: Zxid(2),
                phase: MovePhase::Preparing,
                target: vec![MemberIndex(0), MemberIndex(1)],
                reason: MoveReason::Rejoin,
                deadline: LogTime(10),
            }),
            ..Assignment::default()
        };
        assert_eq!(preparing(&assignment, LogTime(9), |_| true), 1);
        assert_eq!(preparing(&assignment, LogTime(10), |_| true), 0);
        assert_eq!(preparing(&assignment, LogTime(9), |_| false), 0);
    }
}
