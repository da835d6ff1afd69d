//! Partition maps, and the leases of partitions.

mod followers;
mod leases;
mod loads;
mod starts;
mod updates;

use folkmoot_proto::LogTime;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    Assignment, FullBody, MapDetail, MapUpdate, MemberIndex, Move, MovePhase, MoveReason, Owner,
    PartitionId, PartitionKey, PartitionLoad, PartitionRecord, PartitionReport, PartitionSpec,
    Replica, ReplicaState, RoutedMember, RoutedPartition, RoutingBody,
};

use super::super::copies::MapCopy;
use super::*;

const ME: Zxid = Zxid(10);
const MY_NUMBER: MemberIndex = MemberIndex(1);
const OTHER: MemberIndex = MemberIndex(2);
const P: PartitionId = PartitionId(4);
const HOLDER: HolderKey = 77;
const NO_REPLICAS: OwnerEvent = OwnerEvent::Started(Vec::new());

/// A session with a member that owns partitions of group `g`.
struct Owning {
    script: Script,
    table: SharedTable,
}

fn full() -> MapKey {
    MapKey {
        group: "g".to_owned(),
        detail: MapDetail::Full,
    }
}

fn members() -> Vec<RoutedMember> {
    let member = |number: MemberIndex, id: &str, incarnation| RoutedMember {
        member: number,
        id: id.to_owned(),
        incarnation: Some(incarnation),
        address: format!("{id}:1"),
        zone: String::new(),
    };
    vec![
        member(MY_NUMBER, "me", ME),
        member(OTHER, "other", Zxid(11)),
    ]
}

fn owned_by(member: MemberIndex, incarnation: Zxid, token: u64) -> PartitionRecord {
    let owner = Owner {
        member,
        incarnation,
        token: Zxid(token),
    };
    record(Some(owner), Vec::new(), None)
}

fn record(owner: Option<Owner>, replicas: Vec<Replica>, movement: Option<Move>) -> PartitionRecord {
    PartitionRecord {
        key: PartitionKey::Name("p".to_owned()),
        spec: PartitionSpec::default(),
        assignment: Assignment {
            owner,
            replicas,
            movement,
            since: LogTime(0),
            why: MoveReason::Balance,
            vacancy: None,
        },
        created: Zxid(1),
        changed: Zxid(1),
    }
}

fn mine(token: u64) -> PartitionRecord {
    owned_by(MY_NUMBER, ME, token)
}

fn movement(id: u64, phase: MovePhase) -> Move {
    Move {
        id: Zxid(id),
        phase,
        target: vec![OTHER],
        reason: MoveReason::Balance,
        deadline: LogTime(0),
    }
}

fn revoked(token: u64, move_id: u64) -> PartitionRecord {
    let mut record = mine(token);
    record.assignment.movement = Some(movement(move_id, MovePhase::Revoking));
    record
}

fn caught_up(ready: bool) -> PartitionRecord {
    let replica = Replica {
        behind_since: folkmoot_proto::LogTime(0),
        member: MY_NUMBER,
        incarnation: ME,
        state: if ready {
            ReplicaState::Ready
        } else {
            ReplicaState::Empty
        },
    };
    let movement = movement(30, MovePhase::Preparing);
    record(None, vec![replica], Some(movement))
}

fn update(base: Option<u64>, through: u64, body: &FullBody) -> ServerFrame {
    ServerFrame::Map(MapUpdate {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        base: base.map(Zxid),
        through: Zxid(through),
        body: body.to_compact(),
    })
}

fn body(members: Vec<RoutedMember>, partitions: &[(PartitionId, PartitionRecord)]) -> FullBody {
    FullBody {
        layout: Zxid(5),
        map: None,
        members,
        partitions: partitions.to_vec(),
    }
}

fn gain(token: u64) -> OwnerEvent {
    OwnerEvent::Assign(Grant {
        group: "g".into(),
        partition: P,
        key: PartitionKey::Name("p".to_owned()),
        token: Zxid(token),
    })
}

fn lost(token: u64) -> OwnerEvent {
    OwnerEvent::Lost {
        partition: P,
        token: Zxid(token),
        gains: 1,
    }
}

fn revoke(token: u64) -> OwnerEvent {
    OwnerEvent::Revoke {
        partition: P,
        token: Zxid(token),
        gains: 1,
    }
}

impl Owning {
    /// The map has arrived up to zxid 20, and the member owns nothing.
    fn begin() -> Self {
        let mut owning = Self::unknown();
        owning.everything(20, &[]);
        assert_eq!(owning.events(), [OwnerEvent::Began, NO_REPLICAS]);
        owning
    }

    /// The map has not arrived yet.
    fn unknown() -> Self {
        let mut script = Script::open();
        script.core.submit_map(full());
        let table = SharedTable::default();
        let holder = OwnershipTracker::new("g".to_owned(), "me".to_owned(), ME, table.clone());
        let now = script.now;
        script.core.hold(now, HOLDER, holder);
        let since = None;
        assert_eq!(script.sent(), [watch_map(since)]);
        Self { script, table }
    }

    /// The lease is valid, and the member owns `P` with token 25.
    fn with_partition() -> Self {
        let mut owning = Self::begin();
        owning.acknowledge(0, 20);
        owning.change(20, 25, &[(P, mine(25))]);
        assert_eq!(owning.events(), [gain(25)]);
        owning
    }

    fn everything(&mut self, through: u64, partitions: &[(PartitionId, PartitionRecord)]) {
        let body = body(members(), partitions);
        self.script.receive(update(None, through, &body));
    }

    fn change(&mut self, base: u64, through: u64, partitions: &[(PartitionId, PartitionRecord)]) {
        let body = body(Vec::new(), partitions);
        self.script.receive(update(Some(base), through, &body));
    }

    /// Acknowledges a heartbeat that was sent at `sent` milliseconds.
    fn acknowledge(&mut self, sent: u64, position: u64) {
        let now = self.script.now;
        let position = Some(Zxid(position));
        self.script
            .core
            .handle_heartbeat_ack(now, at(sent), position);
    }

    fn events(&mut self) -> Vec<OwnerEvent> {
        let event = |output| match output {
            Output::Owner(HOLDER, event) => Some(event),
            _ => None,
        };
        let outputs = self.script.outputs();
        outputs.into_iter().filter_map(event).collect()
    }

    fn owns(&self) -> bool {
        self.owns_at(self.script.now)
    }

    fn owns_at(&self, now: Tick) -> bool {
        self.table.read().owned(P, now).is_some()
    }

    fn reports(&mut self) -> Vec<PartitionReport> {
        self.table.write().take_reports(self.script.now, 10)
    }
}

fn leave(member: &str) -> Operation {
    Operation::Group {
        group: "g".to_owned(),
        member: member.to_owned(),
        operation: GroupOperation::Leave,
    }
}

fn watch_map(since: Option<u64>) -> ClientFrame {
    ClientFrame::FollowMap {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        since: since.map(Zxid),
    }
}

/// The duration of the lease, in milliseconds.
const LEASE: u64 = 9_900;

#[test]
fn a_session_is_behind_until_the_new_stream_has_updated_its_map() {
    let mut owning = Owning::begin();
    owning.script.reconnect(2, 20, 0);
    assert_eq!(owning.script.core.behind_since(), Some(at(0)));
    owning.change(20, 20, &[]);
    assert_eq!(owning.script.core.behind_since(), None);

    owning.script.reconnect(3, 20, 0);
    owning.change(20, 20, &[(PartitionId(9), owned_by(OTHER, Zxid(11), 8))]);
    assert_eq!(owning.script.core.behind_since(), Some(at(0)));
    owning.change(20, 40, &[(P, mine(25))]);
    assert_eq!(owning.script.core.behind_since(), None);
}
