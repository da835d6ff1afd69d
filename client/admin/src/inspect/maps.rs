//! Partition maps. These functions read the client's copy in place, because a [`MapView`] of a large
//! map takes long to build. Those that return `None` have found no map.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client::{
    MapConfig, MapView, PartitionId, PartitionKey, PartitionView, PluginInfo, Route, Router, Zxid,
};
pub use folkmoot_client_core::FullMap;
#[doc(hidden)]
pub use folkmoot_client_core::MapHistory;
use folkmoot_proto::partition::{MemberIndex, PartitionRecord};
use serde::Serialize;

use super::end_page;
use super::plugins::with_digest;
use super::replicas::{self, ReplicaReport};
use crate::{Code, Failure};

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Summary {
    pub group: String,
    pub partitions: usize,
    pub replicas: u32,
    pub live_members: usize,
    pub unowned: usize,
    /// The partitions that move or catch up.
    pub moving: usize,
    /// The name of the rebalancer, or `no policy`.
    pub policy: String,
    pub frozen: bool,
    /// The reason why the policy is stopped.
    pub breaker: Option<String>,
}

pub fn summary(full: &FullMap, plugins: &[PluginInfo]) -> Option<Summary> {
    let map = full.map.as_ref()?;
    let (mut unowned, mut moving) = (0, 0);
    for record in full.partitions.values() {
        unowned += usize::from(live_owner(full, record).is_none());
        moving += usize::from(record.assignment.movement.is_some());
    }
    let members = full.members.values();
    Some(Summary {
        group: map.group.clone(),
        partitions: full.partitions.len(),
        replicas: map.config.replicas,
        live_members: members.filter_map(|member| member.incarnation).count(),
        unowned,
        moving,
        policy: policy_name(&map.config, plugins),
        frozen: map.frozen,
        breaker: map.breaker.clone().map(|breaker| breaker.reason),
    })
}

/// A map in a list.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "MapSummary"))]
#[non_exhaustive]
pub struct Totals {
    #[serde(flatten)]
    pub summary: Summary,
    /// The partitions in [`Summary::moving`] that stay where they are, while replicas catch up.
    pub catching_up: usize,
    /// The partitions with a replica that waits for its turn to catch up.
    pub queued: usize,
    /// The partitions that have an owner, but fewer ready replicas than `min_replicas`. It is 0 unless
    /// the map holds data, or sets a minimum.
    pub below_minimum: usize,
    /// Whether the members hold the only copies of the data. `None` if the map does not say.
    pub holds_data: Option<bool>,
    /// The ready replicas, including the owner's, that a write needs.
    pub min_replicas: u32,
}

pub fn totals(full: &FullMap, plugins: &[PluginInfo]) -> Option<Totals> {
    let moves = full
        .partitions
        .values()
        .filter_map(|it| it.assignment.movement.as_ref());
    let (map, records) = (full.map.as_ref()?, || full.partitions.values());
    let has_queued = |it: &&PartitionRecord| replicas::queued(full, it).next().is_some();
    Some(Totals {
        queued: records().filter(has_queued).count(),
        below_minimum: records()
            .filter(|it| replicas::is_below_minimum(full, it))
            .count(),
        holds_data: map.data.holds_data,
        min_replicas: map.min_replicas(),
        summary: summary(full, plugins)?,
        catching_up: moves.filter(|it| it.is_catch_up()).count(),
    })
}

/// Returns the owner of a partition, if the promoted incarnation is alive (rule R33).
pub(super) fn live_owner(full: &FullMap, record: &PartitionRecord) -> Option<MemberIndex> {
    let owner = record.assignment.owner?;
    lives(full, owner.member, owner.incarnation).then_some(owner.member)
}

pub(super) fn lives(full: &FullMap, member: MemberIndex, incarnation: Zxid) -> bool {
    let member = full.members.get(&member);
    member.is_some_and(|member| member.incarnation == Some(incarnation))
}

/// Returns the member that owns a partition after its move.
pub(super) fn next_owner(record: &PartitionRecord) -> Option<MemberIndex> {
    record.assignment.movement.as_ref()?.target.first().copied()
}

/// The partitions of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Share {
    /// Partitions that it owns.
    pub owned: usize,
    /// Its ready replicas of partitions that it does not own.
    pub ready: usize,
    /// The moves after which it is the new owner.
    pub arriving: usize,
    /// The moves after which it is no longer the owner.
    pub leaving: usize,
}

/// Counts the partitions of each member, by its id.
pub fn shares(full: &FullMap) -> BTreeMap<String, Share> {
    let mut shares: BTreeMap<MemberIndex, Share> = BTreeMap::new();
    for record in full.partitions.values() {
        let owner = live_owner(full, record);
        let successor = next_owner(record).filter(|next| Some(*next) != owner);
        if let Some(owner) = owner {
            let share = shares.entry(owner).or_default();
            share.owned += 1;
            share.leaving += usize::from(successor.is_some() || record.assignment.is_dropping());
        }
        if let Some(successor) = successor {
            shares.entry(successor).or_default().arriving += 1;
        }
        for replica in &record.assignment.replicas {
            let follows = Some(replica.member) != owner && replica.is_ready();
            if follows && lives(full, replica.member, replica.incarnation) {
                shares.entry(replica.member).or_default().ready += 1;
            }
        }
    }
    let named = |(member, share)| Some((full.members.get(&member)?.id.clone(), share));
    shares.into_iter().filter_map(named).collect()
}

/// A choice of partitions.
#[derive(Default)]
#[cfg_attr(test, derive(serde::Deserialize), serde(default))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Filter {
    /// The member that owns them, has a replica, or gets one.
    pub member: Option<String>,
    pub moving: bool,
    pub unowned: bool,
    pub first: Option<PartitionId>,
    pub last: Option<PartitionId>,
}

impl Filter {
    /// Returns the partitions that pass, ordered by id.
    pub(super) fn apply<'a>(
        &'a self,
        full: &'a FullMap,
    ) -> impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)> {
        let named = |id: &String| full.members.values().find(|member| member.id == *id);
        let member = self.member.as_ref().map(named);
        let from_first = full.partitions.range(self.first.unwrap_or_default()..);
        let span = from_first.take_while(|(id, _)| self.last.is_none_or(|last| **id <= last));
        span.filter(move |(_, record)| {
            (!self.moving || record.assignment.movement.is_some())
                && (!self.unowned || live_owner(full, record).is_none())
                && member.is_none_or(|known| known.is_some_and(|known| has(record, known.member)))
        })
    }
}

fn has(record: &PartitionRecord, member: MemberIndex) -> bool {
    involved(record).any(|other| other == member)
}

/// Returns the members that own a partition, have a replica, or get one.
fn involved(record: &PartitionRecord) -> impl Iterator<Item = MemberIndex> {
    let assignment = &record.assignment;
    let owner = assignment.owner.iter().map(|owner| owner.member);
    let replicas = assignment.replicas.iter().map(|replica| replica.member);
    let target = assignment.movement.iter().flat_map(|it| &it.target);
    owner.chain(replicas).chain(target.copied())
}

/// Returns the ids of the members that have a partition, get it, or must get it.
pub(super) fn named_members(partition: &PartitionView) -> impl Iterator<Item = &String> {
    let owner = partition.owner.iter().map(|owner| &owner.member);
    let replicas = partition.replicas.iter().map(|replica| &replica.member);
    let target = partition.movement.iter().flat_map(|it| &it.target);
    owner.chain(replicas).chain(target).chain(&partition.pin)
}

/// A page of a map's partitions, and the members that they name.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Page {
    #[serde(flatten)]
    pub view: MapView,
    pub policy_name: String,
    /// The partitions that pass the filter, on all pages.
    pub total: usize,
    /// The value of `after` for the next page; `None` at the end.
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<u32>"))]
    pub next: Option<PartitionId>,
}

pub fn page(
    full: &FullMap,
    plugins: &[PluginInfo],
    filter: &Filter,
    after: Option<PartitionId>,
    limit: u32,
) -> Option<Page> {
    page_from(full, plugins, filter.apply(full), after, limit)
}

/// A page of a map, or of its changes.
#[doc(hidden)]
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
pub struct Changes {
    #[serde(flatten)]
    page: Page,
    #[serde(flatten)]
    replicas: ReplicaReport,
    /// `None` if the pages list the whole map. Only the first page names any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "_schemas", schemars(default, with = "Vec<u32>"))]
    removed: Option<Vec<PartitionId>>,
}

/// Lists the partitions whose record or members have changed after `since`. Lists all if the copy's
/// history does not include that zxid.
#[doc(hidden)]
#[deprecated = "use `changes_as_of`"]
pub fn changes(
    copy: (&FullMap, &MapHistory),
    plugins: &[PluginInfo],
    filter: &Filter,
    since: Option<Zxid>,
    after: Option<PartitionId>,
    limit: u32,
) -> Option<Changes> {
    changes_as_of(copy, Zxid::ZERO, plugins, filter, since, after, limit)
}

/// Like [`changes`], for a copy that is known to reflect everything up to `position`.
#[doc(hidden)]
pub fn changes_as_of(
    (full, history): (&FullMap, &MapHistory),
    position: Zxid,
    plugins: &[PluginInfo],
    filter: &Filter,
    since: Option<Zxid>,
    after: Option<PartitionId>,
    limit: u32,
) -> Option<Changes> {
    let through = full.through.max(position);
    let since = since.filter(|since| history.removals.covers(*since) && *since <= through);
    let members = history
        .members
        .iter()
        .filter(|(_, zxid)| Some(**zxid) > since);
    let members: BTreeSet<_> = members.map(|(member, _)| *member).collect();
    let changed = filter.apply(full).filter(|(_, record)| {
        Some(record.changed) > since
            || (!members.is_empty() && involved(record).any(|it| members.contains(&it)))
    });
    let removed = since.map(|since| match after {
        None => history.removals.after(since),
        Some(_) => Vec::new(),
    });
    let mut page = page_from(full, plugins, changed, after, limit)?;
    page.view.zxid = through;
    let listed = page.view.partitions.iter();
    let listed = listed.filter_map(|it| full.partitions.get_key_value(&it.partition));
    let replicas = replicas::report(full, listed)?;
    Some(Changes {
        page,
        replicas,
        removed,
    })
}

fn page_from<'a>(
    full: &FullMap,
    plugins: &[PluginInfo],
    partitions: impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)>,
    after: Option<PartitionId>,
    limit: u32,
) -> Option<Page> {
    let (mut chosen, mut total) = (Vec::new(), 0);
    for (id, record) in partitions {
        total += 1;
        if Some(*id) > after && chosen.len() <= limit as usize {
            chosen.push((id, record));
        }
    }
    let next = end_page(&mut chosen, limit, |(id, _)| **id);
    let mut view = MapView::with_partitions(full, chosen.into_iter())?;
    let named: BTreeSet<_> = view.partitions.iter().flat_map(named_members).collect();
    view.members.retain(|member| named.contains(&member.id));
    Some(Page {
        policy_name: policy_name(&view.config, plugins),
        view,
        total,
        next,
    })
}

/// Returns the name of the map's policy.
pub fn policy_name(config: &MapConfig, plugins: &[PluginInfo]) -> String {
    let Some(choice) = &config.policy else {
        return "no policy".to_owned();
    };
    let plugin = with_digest(plugins, choice.digest);
    plugin.map_or_else(|| choice.digest.to_string(), |plugin| plugin.name.clone())
}

/// Describes the keys of a partition.
pub fn key(key: &PartitionKey) -> String {
    match key {
        PartitionKey::Range { first, last } => format!("hashes {first:016x} to {last:016x}"),
        PartitionKey::Name(name) => format!("named {name}"),
    }
}

/// A key and its route.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Routed<'a> {
    pub routed: &'a str,
    #[serde(flatten)]
    pub route: Route,
}

impl<'a> Routed<'a> {
    pub fn find(router: &Router, group: &str, key: &'a str) -> Result<Self, Failure> {
        if router.layout() == Zxid::ZERO {
            let text = format!("{group} has no partition map");
            return Err(Code::UnknownMap.because(text));
        }
        let Some(route) = router.route(key) else {
            let text = format!("{group} has no partition for {key:?}");
            return Err(Code::UnknownPartition.because(text));
        };
        Ok(Self { routed: key, route })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use folkmoot_client::{LogTime, MovePhase, MoveReason};
    use folkmoot_proto::partition::{
        Assignment, MapRecord, Move, Owner, Replica, ReplicaState, RoutedMember,
    };

    use super::*;

    /// Returns a map of the members `w0`, `w1` and `w2`, of which the last one has gone. Each
    /// partition has an owner, and perhaps a member to which it moves.
    pub(in crate::inspect) fn map_of(partitions: &[(u32, Option<u32>)]) -> FullMap {
        let incarnation = Zxid(1);
        let member = |number: u32| RoutedMember {
            member: MemberIndex(number),
            id: format!("w{number}"),
            incarnation: (number < 2).then_some(incarnation),
            address: String::new(),
            zone: String::new(),
        };
        let replica = |number, state| Replica::new(MemberIndex(number), incarnation, state);
        let record = |&(owner, to): &(u32, Option<u32>)| PartitionRecord {
            key: PartitionKey::Name("p".to_owned()),
            spec: Default::default(),
            assignment: Assignment {
                owner: Some(Owner {
                    member: MemberIndex(owner),
                    incarnation,
                    token: Zxid(7),
                }),
                replicas: [
                    Some(replica(owner, ReplicaState::Ready)),
                    to.map(|to| replica(to, ReplicaState::Empty)),
                ]
                .into_iter()
                .flatten()
                .collect(),
                movement: to.map(|to| Move {
                    id: Zxid(9),
                    phase: MovePhase::Preparing,
                    target: vec![MemberIndex(to)],
                    reason: MoveReason::Balance,
                    deadline: LogTime(0),
                }),
                ..Assignment::default()
            },
            created: Zxid(1),
            changed: Zxid(1),
        };
        let map = MapRecord {
            group: "g".to_owned(),
            config: MapConfig::default(),
            layout: Zxid(1),
            members: Vec::new(),
            next_partition: PartitionId(0),
            partitions: 0,
            frozen: false,
            breaker: None,
            approved: false,
            data: folkmoot_proto::partition::MapData::default(),
            changed: Zxid(1),
        };
        let ids = (0..).map(PartitionId);
        FullMap {
            map: Some(map),
            members: (0..3).map(|id| (MemberIndex(id), member(id))).collect(),
            partitions: ids.zip(partitions.iter().map(record)).collect(),
            ..FullMap::default()
        }
    }

    #[test]
    fn a_member_that_has_gone_owns_nothing() {
        let full = map_of(&[(0, None), (0, Some(1)), (2, Some(1)), (2, None)]);
        let summary = summary(&full, &[]).unwrap();
        assert_eq!((summary.unowned, summary.moving), (2, 2));
        let shares = shares(&full);
        let counts = |id: &str| (shares[id].owned, shares[id].arriving, shares[id].leaving);
        assert_eq!([counts("w0"), counts("w1")], [(2, 0, 1), (0, 2, 0)]);
        assert!(!shares.contains_key("w2"));
    }

    #[test]
    fn pages_continue_within_a_filter() {
        let full = map_of(&[(0, None), (1, None), (0, Some(1)), (2, None), (1, None)]);
        let read = |filter: serde_json::Value, after: Option<u32>| {
            let filter = serde_json::from_value(filter).unwrap();
            let page = page(&full, &[], &filter, after.map(PartitionId), 2).unwrap();
            let ids = page.view.partitions.iter().map(|view| view.partition.0);
            (
                ids.collect::<Vec<_>>(),
                page.total,
                page.next.map(|id| id.0),
            )
        };
        use serde_json::json;
        assert_eq!(
            read(json!({"member": "w1"}), None),
            (vec![1, 2], 3, Some(2))
        );
        assert_eq!(read(json!({"member": "w1"}), Some(2)), (vec![4], 3, None));
        assert_eq!(read(json!({"member": "other"}), None), (vec![], 0, None));
        assert_eq!(read(json!({"moving": true}), None), (vec![2], 1, None));
        assert_eq!(read(json!({"unowned": true}), None), (vec![3], 1, None));
        assert_eq!(
            read(json!({"first": 1, "last": 2}), None),
            (vec![1, 2], 2, None)
        );
        assert_eq!(
            read(json!({"first": 3, "last": 1}), None),
            (vec![], 0, None)
        );
    }
}
