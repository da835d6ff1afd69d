//! What a partition map contains, with names in place of numbers.

use std::collections::BTreeMap;

use folkmoot_client_core::FullMap;
use folkmoot_proto::group::MemberState;
use folkmoot_proto::partition::{
    MapConfig, MapRecord, MemberIndex, MovePhase, MoveReason, PartitionId, PartitionKey,
    PartitionRecord, RoutedMember,
};
use folkmoot_proto::{LogTime, Zxid};

use crate::groups::group::MemberInfo;
#[cfg(feature = "_schemas")]
use crate::schemas;

/// A partition map as of one zxid.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MapView {
    /// The name of the group.
    pub group: String,
    /// The last transaction that the view reflects.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub zxid: Zxid,
    /// The zxid of the layout, which changes when partitions are split, added or removed.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub layout: Zxid,
    /// The configuration of the map.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::MapConfig"))]
    pub config: MapConfig,
    /// Whether moves for balance are stopped.
    pub frozen: bool,
    /// The reason the policy was disabled, until an operator approves it or chooses another.
    pub breaker: Option<String>,
    /// All members, ordered by id, including those that have gone and are not yet removed.
    pub members: Vec<MapMember>,
    /// All partitions, ordered by id.
    pub partitions: Vec<PartitionView>,
}

/// A member of the map's group.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MapMember {
    /// The id of the member.
    pub id: String,
    /// The address that the member has published. Empty unless it is alive.
    pub address: String,
    /// The zone of the member, or an empty string.
    pub zone: String,
    /// The incarnation of the member. `None` unless it is alive.
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<schemas::Large>"))]
    pub incarnation: Option<Zxid>,
}

/// A partition, its properties and its location.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "PartitionState"))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct PartitionView {
    /// The id of the partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub partition: PartitionId,
    /// The range of hashes, or the name, that defines the partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::PartitionKey"))]
    pub key: PartitionKey,
    /// The recorded owner, even if it has gone.
    pub owner: Option<OwnerView>,
    /// The members that have the partition or are about to get it, including the owner.
    pub replicas: Vec<ReplicaView>,
    /// The move in progress.
    pub movement: Option<MoveView>,
    /// The time at which the owner was promoted, on the log clock.
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub since: LogTime,
    /// The reason for that promotion.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub why: MoveReason,
    /// The weight of each replica, in up to 4 dimensions.
    pub weights: Vec<u64>,
    /// The cost of moving a replica, in a unit that the group chooses.
    pub move_cost: u64,
    /// The only member that can own the partition, if it is pinned.
    pub pin: Option<String>,
    /// The only members that can have the partition. If empty, all members can.
    pub allowed: Vec<String>,
    /// Whether the policy must leave the partition where it is.
    pub frozen: bool,
    /// A text that operators give the partition, such as its tenant. Empty for none.
    pub label: String,
}

/// The recorded owner of a partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct OwnerView {
    /// The id of the member.
    pub member: String,
    /// The incarnation of the member that was promoted.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub incarnation: Zxid,
    /// The fencing token: the zxid of the promotion.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub token: Zxid,
    /// Whether that incarnation is alive. If not, nobody owns the partition (rule R33).
    pub lives: bool,
}

/// A replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ReplicaView {
    /// The id of the member.
    pub member: String,
    /// Whether the replica is up to date and can be promoted (rule R40).
    pub ready: bool,
    /// Whether the incarnation that got the replica is alive. It is also false while a replica of a
    /// live member waits for its turn to catch up.
    pub lives: bool,
}

/// A move in progress.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MoveView {
    /// The zxid of the transaction that began the move.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub id: Zxid,
    /// The phase of the move.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub phase: MovePhase,
    /// The members that will have the partition. The first becomes the owner. Empty if the
    /// partition is being dropped.
    pub target: Vec<String>,
    /// The reason for the move.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub reason: MoveReason,
    /// The time at which the phase times out, on the log clock.
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub deadline: LogTime,
}

/// The reasons for a partition's location.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Explanation {
    /// The zxid of the map's layout.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub layout: Zxid,
    /// The partition.
    pub partition: PartitionView,
    /// All members, ordered by id.
    pub members: Vec<Candidate>,
}

/// Whether a member can own a partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Candidate {
    /// The id of the member.
    pub member: String,
    /// `owner`, `replica`, or `None` if it does not have the partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub has: Option<&'static str>,
    /// The reasons against the member, for people. If empty, it can own the partition.
    pub reasons_against: Vec<String>,
}

impl MapView {
    /// Returns `None` if the group has no map.
    pub(super) fn new(full: &FullMap) -> Option<Self> {
        Self::with_partitions(full, full.partitions.iter())
    }

    /// Creates a view with only these partitions, for `folkmoot-admin`.
    #[doc(hidden)]
    pub fn with_partitions<'a>(
        full: &FullMap,
        partitions: impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)>,
    ) -> Option<Self> {
        let MapRecord {
            group,
            config,
            frozen,
            breaker,
            ..
        } = full.map.clone()?;
        let mut members: Vec<_> = full.members.values().map(MapMember::new).collect();
        members.sort_by(|one, other| one.id.cmp(&other.id));
        Some(Self {
            group,
            zxid: full.through,
            layout: full.layout,
            config,
            frozen,
            breaker: breaker.map(|breaker| breaker.reason),
            members,
            partitions: partitions
                .map(|(partition, record)| PartitionView::new(*partition, record, &full.members))
                .collect(),
        })
    }

    /// Returns a partition by its id.
    #[must_use]
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionView> {
        let place = self
            .partitions
            .binary_search_by_key(&partition, |view| view.partition);
        self.partitions.get(place.ok()?)
    }

    /// Returns a partition by its name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&PartitionView> {
        let mut partitions = self.partitions.iter();
        partitions.find(|view| view.name() == Some(name))
    }

    /// Returns whether an outdated replica of a partition waits for its turn to catch up (rule R88). Its
    /// member is alive and keeps the data, but gets no writes yet.
    #[must_use]
    pub fn is_queued(&self, partition: &PartitionView, replica: &ReplicaView) -> bool {
        let is_alive = |it: &MapMember| it.id == replica.member && it.incarnation.is_some();
        let owner = partition.owner.as_ref();
        !replica.lives
            && owner.is_none_or(|it| it.member != replica.member)
            && self.members.iter().any(is_alive)
    }

    /// Explains the location of a partition. `members` are those of the group.
    #[must_use]
    pub fn explain(&self, partition: PartitionId, members: &[MemberInfo]) -> Option<Explanation> {
        let partition = self.partition(partition)?.clone();
        let explained = |member| {
            let mut candidate = candidate(&partition, member);
            if candidate.has.is_none() {
                candidate
                    .reasons_against
                    .extend(self.lack_of_room(&partition, member));
            }
            candidate
        };
        Some(Explanation {
            layout: self.layout,
            members: members.iter().map(explained).collect(),
            partition,
        })
    }

    /// Describes the first capacity of a member that one more replica would exceed.
    fn lack_of_room(&self, partition: &PartitionView, member: &MemberInfo) -> Option<String> {
        let holds = |it: &&PartitionView| it.replicas.iter().any(|it| it.member == member.id);
        let mut limits = member
            .record
            .capacity
            .iter()
            .zip(&partition.weights)
            .enumerate();
        limits.find_map(|(dimension, (capacity, weight))| {
            let held = self.partitions.iter().filter(holds);
            let weights = held.filter_map(|it| it.weights.get(dimension));
            let used = weights.fold(0, |sum: u64, weight| sum.saturating_add(*weight));
            (used.saturating_add(*weight) > *capacity)
                .then(|| format!("it lacks room: it holds {used} of its capacity of {capacity}"))
        })
    }
}

impl MoveView {
    /// Returns whether it moves nothing, and only asks replicas to prepare again.
    #[must_use]
    pub fn is_catch_up(&self) -> bool {
        (self.reason, self.phase) == (MoveReason::Rejoin, MovePhase::Preparing)
    }
}

impl MapMember {
    fn new(member: &RoutedMember) -> Self {
        Self {
            id: member.id.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            incarnation: member.incarnation,
        }
    }
}

impl PartitionView {
    fn new(
        partition: PartitionId,
        record: &PartitionRecord,
        members: &BTreeMap<MemberIndex, RoutedMember>,
    ) -> Self {
        let id = |number: &MemberIndex| match members.get(number) {
            Some(member) => member.id.clone(),
            None => format!("#{}", number.0),
        };
        let ids = |numbers: &[MemberIndex]| numbers.iter().map(id).collect();
        let lives = |number: &MemberIndex, incarnation: Zxid| {
            let member = members.get(number);
            member.is_some_and(|member| member.incarnation == Some(incarnation))
        };
        let PartitionRecord {
            key,
            spec,
            assignment,
            ..
        } = record;
        let replicas = assignment.replicas.iter().map(|replica| ReplicaView {
            member: id(&replica.member),
            ready: replica.is_ready(),
            lives: lives(&replica.member, replica.incarnation),
        });
        Self {
            partition,
            key: key.clone(),
            owner: assignment.owner.as_ref().map(|owner| OwnerView {
                member: id(&owner.member),
                incarnation: owner.incarnation,
                token: owner.token,
                lives: lives(&owner.member, owner.incarnation),
            }),
            replicas: replicas.collect(),
            movement: assignment.movement.as_ref().map(|movement| MoveView {
                id: movement.id,
                phase: movement.phase,
                target: ids(&movement.target),
                reason: movement.reason,
                deadline: movement.deadline,
            }),
            since: assignment.since,
            why: assignment.why,
            weights: spec.weights.clone(),
            move_cost: spec.move_cost,
            pin: spec.pin.as_ref().map(id),
            allowed: ids(&spec.allowed),
            frozen: spec.frozen,
            label: spec.label.clone(),
        }
    }

    /// Returns the name, unless the partition is a range.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match &self.key {
            PartitionKey::Name(name) => Some(name),
            PartitionKey::Range { .. } => None,
        }
    }

    /// Returns whether the partition is removed once its owner has lost it.
    #[must_use]
    pub fn is_dropping(&self) -> bool {
        let movement = self.movement.as_ref();
        movement.is_some_and(|movement| movement.target.is_empty())
    }

    /// Returns the owner, if it is alive.
    #[must_use]
    pub fn live_owner(&self) -> Option<&OwnerView> {
        self.owner.as_ref().filter(|owner| owner.lives)
    }
}

fn candidate(partition: &PartitionView, member: &MemberInfo) -> Candidate {
    let id = &member.id;
    let owns = partition
        .owner
        .as_ref()
        .is_some_and(|owner| owner.member == *id);
    let has = match owns {
        true => Some("owner"),
        false => {
            let mut replicas = partition.replicas.iter();
            replicas
                .any(|replica| replica.member == *id)
                .then_some("replica")
        }
    };
    let record = &member.record;
    let mut reasons_against = Vec::new();
    match record.state {
        MemberState::Gone => reasons_against.push(format!("it has gone: {}", record.why)),
        MemberState::Draining => reasons_against.push("it is draining".to_owned()),
        MemberState::Suspect => reasons_against.push("the failure detector suspects it".to_owned()),
        MemberState::Alive => {}
    }
    if !record.healthy && record.state != MemberState::Gone {
        reasons_against.push("it reports that it is unhealthy".to_owned());
    }
    if record.why == "cordoned" && !owns {
        reasons_against.push("an operator has cordoned it".to_owned());
    }
    if let Some(failure) = record.why.strip_prefix("avoided-").filter(|_| !owns) {
        reasons_against.push(format!(
            "it is avoided, unless no member is healthy: {failure}"
        ));
    }
    if partition.is_dropping() && !owns {
        reasons_against.push("the partition is being dropped".to_owned());
    }
    if let Some(pin) = partition.pin.as_ref().filter(|pin| *pin != id) {
        reasons_against.push(format!("the partition is pinned to {pin}"));
    }
    if !partition.allowed.is_empty() && !partition.allowed.contains(id) {
        reasons_against.push("it is not among the members that can have the partition".to_owned());
    }
    Candidate {
        member: id.clone(),
        has,
        reasons_against,
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::group::{MemberRecord, MemberSpec};
    use folkmoot_proto::partition::{
        Assignment, Move, Owner, PartitionSpec, Replica, ReplicaState,
    };
    use folkmoot_proto::{SessionId, WallTime};

    use super::*;

    fn full() -> FullMap {
        let member = |number: u32, id: &str, incarnation: Option<u64>| RoutedMember {
            member: MemberIndex(number),
            id: id.to_owned(),
            incarnation: incarnation.map(Zxid),
            address: format!("{id}:80"),
            zone: "a".to_owned(),
        };
        let members = [
            member(0, "w2", Some(8)),
            member(1, "w1", None),
            member(2, "w3", Some(9)),
        ];
        let owner = Owner {
            member: MemberIndex(1),
            incarnation: Zxid(7),
            token: Zxid(20),
        };
        let replica = Replica::new(MemberIndex(0), Zxid(8), ReplicaState::Ready);
        let movement = Move {
            id: Zxid(30),
            phase: MovePhase::Preparing,
            target: vec![MemberIndex(0), MemberIndex(9)],
            reason: MoveReason::Recovery,
            deadline: LogTime(5),
        };
        let record = PartitionRecord {
            key: PartitionKey::Name("p".to_owned()),
            spec: PartitionSpec {
                pin: Some(MemberIndex(0)),
                ..PartitionSpec::default()
            },
            assignment: Assignment {
                owner: Some(owner),
                replicas: vec![replica],
                movement: Some(movement),
                ..Assignment::default()
            },
            created: Zxid(1),
            changed: Zxid(1),
        };
        let map = MapRecord {
            group: "g".to_owned(),
            config: MapConfig::default(),
            layout: Zxid(5),
            members: Vec::new(),
            next_partition: PartitionId(5),
            partitions: 1,
            frozen: false,
            breaker: None,
            approved: false,
            data: folkmoot_proto::partition::MapData::default(),
            changed: Zxid(5),
        };
        FullMap {
            through: Zxid(40),
            layout: Zxid(5),
            map: Some(map),
            members: members.map(|member| (member.member, member)).into(),
            partitions: [(PartitionId(4), record)].into(),
        }
    }

    #[test]
    fn a_view_names_members_and_shows_which_are_alive() {
        let view = MapView::new(&full()).expect("a map");
        let ids: Vec<_> = view
            .members
            .iter()
            .map(|member| member.id.as_str())
            .collect();
        assert_eq!(ids, ["w1", "w2", "w3"]);
        let partition = view.partition(PartitionId(4)).expect("it exists");
        assert_eq!(view.partition(PartitionId(3)), None);
        let owner = partition.owner.as_ref().expect("a recorded owner");
        assert_eq!((owner.member.as_str(), owner.lives), ("w1", false));
        assert_eq!(partition.live_owner(), None);
        let movement = partition.movement.as_ref().expect("a move");
        assert_eq!(movement.target, ["w2", "#9"]);
        assert!(partition.replicas[0].lives);
        assert_eq!(partition.pin.as_deref(), Some("w2"));
        let no_map = FullMap {
            map: None,
            ..full()
        };
        assert_eq!(MapView::new(&no_map), None);
    }

    #[test]
    fn an_explanation_gives_the_reasons_against_each_member() {
        let info = |id: &str| MemberInfo {
            id: id.to_owned(),
            record: MemberRecord::joined(
                None,
                &MemberSpec::at("a"),
                SessionId(1),
                Zxid(2),
                WallTime(3),
            ),
            spec: None,
        };
        let mut gone = info("w1");
        gone.record.end("session-expired", LogTime(9), WallTime(4));
        let mut unwell = info("w3");
        unwell.record.healthy = false;
        unwell.record.capacity = vec![0];
        let view = MapView::new(&full()).expect("a map");
        let members = [gone, info("w2"), unwell];
        let explained = view.explain(PartitionId(4), &members).expect("it exists");
        let reasons: Vec<_> = explained
            .members
            .iter()
            .map(|candidate| {
                (
                    candidate.member.as_str(),
                    candidate.has,
                    candidate.reasons_against.join("; "),
                )
            })
            .collect();
        let pinned = "the partition is pinned to w2";
        assert_eq!(
            reasons,
            [
                (
                    "w1",
                    Some("owner"),
                    format!("it has gone: session-expired; {pinned}")
                ),
                ("w2", Some("replica"), String::new()),
                (
                    "w3",
                    None,
                    format!(
                        "it reports that it is unhealthy; {pinned}; it lacks room: it holds 0 of its capacity of 0"
                    )
                ),
            ]
        );
    }
}
