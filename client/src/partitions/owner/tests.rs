//! An owner, in a cluster that the test simulates.

mod ends;
mod followers;
mod ranges;
mod starts;

use std::collections::BTreeMap;
use std::sync::Mutex;

use folkmoot_client_core::{MapKey, Output, OwnerEvent, OwnershipTracker, SessionCore};
use folkmoot_proto::client::{ClientFrame, KernelOperation, Operation, ServerFrame};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::group_call::{Decline, DeclinePartitions};
use folkmoot_proto::partition::{
    Assignment, FullBody, MapDetail, MapOperation, MapUpdate, MemberIndex, Move, MovePhase,
    MoveReason, Owner, PartitionLoad, PartitionRecord, PartitionReport, PartitionSpec, Replica,
    ReplicaState, RoutedMember,
};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{ConnEpoch, LogTime, RequestId, ServerId, SessionId, SessionSecret};
use tokio::sync::Semaphore;

use super::*;
use crate::groups::group::Group;

const KEY: Key = 1;
const INCARNATION: Zxid = Zxid(10);
const TIMEOUT_MS: u32 = 3_600_000;

/// Reports each callback to the test, which can block it or make it panic.
struct Handler {
    calls: mpsc::UnboundedSender<String>,
    gates: BTreeMap<String, Semaphore>,
    panics: Mutex<Vec<String>>,
    preparations: Mutex<Vec<Option<Preparation>>>,
}

impl Handler {
    async fn step(&self, call: &str, partition: PartitionId) {
        let call = format!("{call} {partition}");
        let dropped = OnDrop {
            text: format!("dropped {call}"),
            calls: self.calls.clone(),
        };
        let _ = self.calls.send(call.clone());
        let panics = {
            let mut panics = self.panics.lock().unwrap();
            let place = panics.iter().position(|it| *it == call);
            place.map(|place| panics.remove(place)).is_some()
        };
        assert!(!panics, "the test requested a panic");
        if let Some(gate) = self.gates.get(&call) {
            gate.acquire().await.unwrap().forget();
        }
        std::mem::forget(dropped);
    }
}

struct OnDrop {
    text: String,
    calls: mpsc::UnboundedSender<String>,
}

impl Drop for OnDrop {
    fn drop(&mut self) {
        let _ = self.calls.send(self.text.clone());
    }
}

impl PartitionHandler for Arc<Handler> {
    async fn started(&self, _: &[(PartitionId, PartitionKey)]) {
        self.step("started", PartitionId(0)).await;
        if self.gates.contains_key("default started") {
            starts::WithoutStarted.started(&[]).await;
        }
    }

    async fn prepare(&self, partition: PartitionId, _: &PartitionKey) -> Result<(), PrepareError> {
        if !self.gates.contains_key("no preparation") {
            self.preparations
                .lock()
                .unwrap()
                .push(Preparation::current());
        }
        self.step("prepare", partition).await;
        Ok(())
    }

    async fn assigned(&self, grant: &Grant) {
        self.step("assigned", grant.partition).await;
    }

    async fn revoked(&self, partition: PartitionId) {
        self.step("revoked", partition).await;
    }

    async fn lost(&self, partition: PartitionId) {
        self.step("lost", partition).await;
    }

    async fn replica_merged(
        &self,
        partition: PartitionId,
        _: &PartitionKey,
        _: &(PartitionId, PartitionKey),
    ) {
        self.step("merged", partition).await;
    }

    async fn replica_dropped(&self, partition: PartitionId, _: &PartitionKey) {
        if self.gates.contains_key(&format!("free {partition}")) {
            self.step("free", partition).await;
        }
    }
}

/// An owner, its session and the simulated cluster.
struct World {
    core: SessionCore,
    owner: PartitionOwner,
    handler: Arc<Handler>,
    calls: mpsc::UnboundedReceiver<String>,
    inbox: mpsc::UnboundedReceiver<Command>,
    events: mpsc::UnboundedSender<OwnerEvent>,
    through: Zxid,
}

impl World {
    /// Callbacks in `gates` block until the test opens them. Each entry of `panics` causes one panic.
    async fn new(gates: &[&str], panics: &[&str]) -> Self {
        let mut world = Self::without_map(gates, panics).await;
        world.update(None, vec![me()], Vec::new());
        let now = clock::now();
        world.core.handle_heartbeat_ack(now, now, Some(Zxid(1)));
        world.pass_on();
        assert_eq!(world.call().await, "started 0");
        // The engine is runnable if the callback has returned, and runs before this task continues.
        tokio::task::yield_now().await;
        world
    }

    async fn without_map(gates: &[&str], panics: &[&str]) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        let gate = |name: &&str| ((*name).to_owned(), Semaphore::new(0));
        let handler = Arc::new(Handler {
            calls: sender,
            preparations: Mutex::default(),
            gates: gates.iter().map(gate).collect(),
            panics: Mutex::new(panics.iter().map(|name| (*name).to_owned()).collect()),
        });
        let (session, mut inbox) = crate::session::tests::unattended(None);
        let member = Member::new(Group::new(&session, "g"), "me", INCARNATION);
        let owning = tokio::spawn({
            let handler = Arc::clone(&handler);
            async move { member.partitions(handler).await }
        });
        let Some(Command::Hold { holding, .. }) = inbox.recv().await else {
            panic!("no partitions are tracked");
        };
        let core = open_session();
        let mut world = Self {
            core,
            events: holding.events.clone(),
            owner: {
                let _ = holding.events.send(OwnerEvent::Began);
                owning.await.unwrap().unwrap()
            },
            handler,
            calls,
            inbox,
            through: Zxid(20),
        };
        let map = MapKey {
            group: "g".to_owned(),
            detail: MapDetail::Full,
        };
        world.core.submit_map(map);
        while world.core.poll_frame(clock::now()).is_some() {}
        let holder =
            OwnershipTracker::new(holding.group, holding.member, INCARNATION, holding.table);
        world.core.hold(clock::now(), KEY, holder);
        world
    }

    fn update(
        &mut self,
        base: Option<Zxid>,
        members: Vec<RoutedMember>,
        partitions: Vec<(PartitionId, PartitionRecord)>,
    ) {
        let body = FullBody {
            layout: Zxid(5),
            map: None,
            members,
            partitions,
        };
        let update = MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Full,
            base,
            through: self.through,
            body: body.to_compact(),
        };
        receive(&mut self.core, ServerFrame::Map(update));
        self.pass_on();
    }

    fn change(&mut self, partition: u32, record: PartitionRecord) {
        let base = self.through;
        self.through = Zxid(base.0 + 1);
        self.update(
            Some(base),
            Vec::new(),
            vec![(PartitionId(partition), record)],
        );
    }

    fn pass_on(&mut self) {
        while let Some(output) = self.core.poll_output() {
            if let Output::Owner(KEY, event) = output {
                let _ = self.events.send(event);
            }
        }
    }

    fn open(&self, call: &str) {
        self.handler.gates[call].add_permits(1);
    }

    async fn call(&mut self) -> String {
        self.calls.recv().await.unwrap()
    }

    async fn failed_attempt(&mut self) {
        for call in ["assigned 1", "dropped assigned 1", "lost 1"] {
            assert_eq!(self.call().await, call);
        }
    }

    /// Returns when the engine has handled all earlier events. No callback may come meanwhile.
    async fn settle(&mut self) {
        self.change(2, owned(22));
        assert_eq!(self.call().await, "assigned 2");
    }

    /// Accepts the next reports, and returns them.
    async fn reported(&mut self) -> Vec<PartitionReport> {
        loop {
            let command = self.inbox.recv().await.unwrap();
            if let Command::Request {
                operation: Operation::Map { operation, .. },
                pending,
                ..
            } = command
            {
                pending.answer(Ok((Zxid(1), Outcome::Reported { current: 1 })));
                let MapOperation::Report { member, reports } = operation else {
                    panic!("{operation:?}");
                };
                assert_eq!(member, "me");
                return reports;
            }
        }
    }
}

fn me() -> RoutedMember {
    RoutedMember {
        member: MemberIndex(1),
        id: "me".to_owned(),
        incarnation: Some(INCARNATION),
        address: String::new(),
        zone: String::new(),
    }
}

fn open_session() -> SessionCore {
    let mut core = SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS);
    core.handle_connected(clock::now(), Vec::new());
    while core.poll_frame(clock::now()).is_some() {}
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: TIMEOUT_MS,
        last_id: RequestId::ZERO,
        zxid: Zxid(7),
    };
    receive(&mut core, attached);
    core
}

fn receive(core: &mut SessionCore, frame: ServerFrame) {
    let handled = core.handle_frame(clock::now(), ServerId(1), frame);
    assert_eq!(handled, Ok(()));
}

fn record(token: Option<u64>, movement: Option<(u64, MovePhase)>) -> PartitionRecord {
    let (member, incarnation) = (MemberIndex(1), INCARNATION);
    let movement = movement.map(|(id, phase)| Move {
        id: Zxid(id),
        phase,
        target: vec![member],
        reason: MoveReason::Balance,
        deadline: LogTime(0),
    });
    let replica = Replica::new(
        member,
        incarnation,
        token.map_or(ReplicaState::Empty, |_| ReplicaState::Ready),
    );
    PartitionRecord {
        key: PartitionKey::Name("p".to_owned()),
        spec: PartitionSpec::default(),
        assignment: Assignment {
            owner: token.map(|token| Owner {
                member,
                incarnation,
                token: Zxid(token),
            }),
            replicas: vec![replica],
            movement,
            since: LogTime(0),
            why: MoveReason::Balance,
            vacancy: None,
        },
        created: Zxid(1),
        changed: Zxid(1),
    }
}

fn owned(token: u64) -> PartitionRecord {
    record(Some(token), None)
}

fn revoked(token: u64) -> PartitionRecord {
    record(Some(token), Some((50, MovePhase::Revoking)))
}

fn released(partition: u32, token: u64) -> PartitionReport {
    PartitionReport::Released {
        partition: PartitionId(partition),
        movement: Zxid(50),
        token: Zxid(token),
    }
}

#[tokio::test]
async fn a_partition_is_owned_until_its_revoke_has_returned_and_then_reported() {
    let mut world = World::new(&["revoked 1"], &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    let grant = world.owner.owns_key("p").expect("owned");
    assert_eq!(grant.token, Zxid(21));
    let guard = world.owner.guard(PartitionId(1)).expect("owned");
    assert_eq!(guard, grant.guard());
    assert_eq!(guard.path, "/folkmoot/groups/g/owners/1");
    world.change(1, revoked(21));
    assert_eq!(world.call().await, "revoked 1");
    assert!(
        world.owner.owns(PartitionId(1)),
        "until the callback returns"
    );
    world.open("revoked 1");
    assert_eq!(world.reported().await, [released(1, 21)]);
    assert!(!world.owner.owns(PartitionId(1)));
    assert_eq!(world.owner.guard(PartitionId(1)), None);
    assert_eq!(world.owner.owned(), []);
}

#[tokio::test]
async fn heartbeats_do_not_extend_the_time_left_of_a_revoked_partition() {
    let mut world = World::new(&["revoked 1"], &[]).await;
    world.change(1, owned(21));
    world.change(2, owned(22));
    let [first, second] = <[Grant; 2]>::try_from(world.owner.owned()).unwrap();
    world.change(1, revoked(21));
    let later = clock::now().plus_millis(600_000);
    (world.core).handle_heartbeat_ack(later, later, Some(Zxid(1)));
    let minutes = |world: &World, grants: &[&Grant]| {
        let left = world.owner.time_left(grants.iter().copied());
        left.map(|left| (left.as_secs() + 300) / 600 * 10)
    };
    assert_eq!(minutes(&world, &[&second]), Some(70));
    assert_eq!(minutes(&world, &[&second, &first]), Some(60));
    assert_eq!(minutes(&world, &[&first, &second]), Some(60));
    world.change(2, owned(30));
    assert_eq!(minutes(&world, &[&first, &second]), None, "another token");
}

#[tokio::test]
async fn only_callbacks_of_the_same_partition_wait_for_each_other() {
    let mut world = World::new(&["assigned 1"], &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    world.change(1, revoked(21));
    world.change(2, owned(23));
    assert_eq!(world.call().await, "assigned 2");
    world.change(2, revoked(23));
    assert_eq!(world.call().await, "revoked 2");
    assert_eq!(world.reported().await, [released(2, 23)]);
    world.open("assigned 1");
    assert_eq!(world.call().await, "revoked 1");
    assert_eq!(world.reported().await, [released(1, 21)]);
}

#[tokio::test]
async fn a_panic_ends_only_its_own_callback() {
    let mut world = World::new(&[], &["assigned 1", "revoked 1", "prepare 2"]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    assert_eq!(world.call().await, "dropped assigned 1");
    assert_eq!(world.call().await, "lost 1");
    assert_eq!(world.call().await, "assigned 1", "it is repeated");
    world.change(1, revoked(21));
    assert_eq!(world.call().await, "revoked 1");
    assert_eq!(world.reported().await, [released(1, 21)]);
    assert_eq!(world.call().await, "dropped revoked 1");
    world.change(2, record(None, Some((60, MovePhase::Preparing))));
    assert_eq!(world.call().await, "prepare 2");
    assert_eq!(world.call().await, "dropped prepare 2");
    assert_eq!(world.call().await, "prepare 2", "it is repeated");
    let ready = PartitionReport::Ready {
        partition: PartitionId(2),
        movement: Zxid(60),
    };
    loop {
        // The report on partition 1 is repeated until the map reflects it.
        let reports = world.reported().await;
        if reports != [released(1, 21)] {
            assert!(reports.contains(&ready), "{reports:?}");
            break;
        }
    }
}

#[tokio::test]
async fn the_clean_up_after_a_failed_callback_is_neither_aborted_nor_repeated() {
    let mut world = World::new(&["lost 1"], &["assigned 1"]).await;
    world.change(1, owned(21));
    world.failed_attempt().await;
    world.change(1, record(None, Some((60, MovePhase::Preparing))));
    world.settle().await;
    world.open("lost 1");
    assert_eq!(world.call().await, "prepare 1");
}

#[tokio::test]
async fn a_partition_is_unserved_from_the_third_failure_until_an_attempt_succeeds() {
    let mut world = World::new(&["lost 1"], &["assigned 1"; 3]).await;
    let table = world.owner.inner.table.clone();
    world.change(1, owned(21));
    for failed in 1..=3 {
        world.failed_attempt().await;
        assert_eq!(table.read().reports_at().is_some(), failed == 3);
        world.open("lost 1");
    }
    let Some(Command::Request { operation, .. }) = world.inbox.recv().await else {
        panic!("no decline was sent");
    };
    let unserved = KernelOperation::DeclinePartitions(DeclinePartitions {
        group: "g".to_owned(),
        member: "me".to_owned(),
        declines: vec![Decline {
            partition: PartitionId(1),
            kind: DeclineKind::Unserved,
            token: None,
        }],
    });
    assert_eq!(operation, Operation::from(unserved));
    assert_eq!(world.call().await, "assigned 1");
    world.settle().await;
    assert!(world.owner.owns(PartitionId(1)));
    assert_eq!(table.read().reports_at(), None);
}

#[tokio::test]
async fn a_revoke_ends_the_attempts_and_needs_no_callback() {
    for is_during_attempt in [true, false] {
        let mut world = World::new(&["lost 1"], &["assigned 1"]).await;
        world.change(1, owned(21));
        if is_during_attempt {
            world.change(1, revoked(21));
        }
        world.failed_attempt().await;
        world.change(1, revoked(21));
        world.settle().await;
        assert!(world.owner.owns(PartitionId(1)), "until `lost` returns");
        world.open("lost 1");
        assert_eq!(world.reported().await, [released(1, 21)]);
        assert_eq!(world.calls.try_recv().ok(), None);
    }
}

#[tokio::test]
async fn parts_inherit_a_failure_and_report_it_after_the_work_on_the_whole() {
    let mut world = World::new(&["lost 1"], &[]).await;
    let range = |token, first, last| PartitionRecord {
        key: PartitionKey::Range { first, last },
        ..owned(token)
    };
    world.change(1, range(21, 0, u64::MAX));
    assert_eq!(world.call().await, "assigned 1");
    world.owner.fail(PartitionId(1));
    let parts = [(2, range(22, 0, 9)), (3, range(22, 10, u64::MAX))];
    let parts = parts.map(|(id, record)| (PartitionId(id), record));
    world.through = Zxid(22);
    world.update(None, vec![me()], parts.to_vec());
    assert_eq!(world.call().await, "lost 1");
    assert!(!world.owner.owns(PartitionId(2)));
    let has_declined = |command: &Command| matches!(command, Command::Request { .. });
    assert!(!std::iter::from_fn(|| world.inbox.try_recv().ok()).any(|it| has_declined(&it)));
    world.open("lost 1");
    while !has_declined(&world.inbox.recv().await.unwrap()) {}
}

#[tokio::test]
async fn callbacks_of_a_lost_partition_are_aborted() {
    let mut world = World::new(&["assigned 1", "revoked 2"], &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    world.change(1, owned(22));
    assert!(world.owner.owns(PartitionId(1)), "with the new token");
    assert_eq!(world.call().await, "dropped assigned 1");
    assert_eq!(world.call().await, "lost 1");
    assert_eq!(world.call().await, "assigned 1");
    world.change(2, owned(24));
    assert_eq!(world.call().await, "assigned 2");
    world.change(2, revoked(24));
    assert_eq!(world.call().await, "revoked 2");
    // The partition was taken by force, and has another owner.
    world.change(2, record(None, None));
    assert!(!world.owner.owns(PartitionId(2)));
    assert_eq!(world.call().await, "dropped revoked 2");
    assert_eq!(world.call().await, "lost 2");
    assert!(world.inbox.try_recv().is_err(), "a report was sent");
}

#[tokio::test]
async fn a_partition_that_was_regained_during_lost_is_released_after_its_revoke() {
    let mut world = World::new(&["lost 1", "revoked 1"], &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    let later = clock::now().plus_millis(2 * u64::from(TIMEOUT_MS));
    world.core.handle_timeout(later);
    world.pass_on();
    assert_eq!(world.call().await, "lost 1");
    let position = Some(world.through);
    world.core.handle_heartbeat_ack(later, later, position);
    world.change(1, revoked(21));
    world.open("lost 1");
    assert_eq!(world.call().await, "assigned 1");
    assert_eq!(world.call().await, "revoked 1");
    assert!(
        world.owner.owns(PartitionId(1)),
        "until the callback returns"
    );
    world.open("revoked 1");
    assert_eq!(world.reported().await, [released(1, 21)]);
    assert!(!world.owner.owns(PartitionId(1)));
}

#[tokio::test]
async fn an_unneeded_preparation_is_aborted() {
    let mut world = World::new(&["prepare 1"], &[]).await;
    world.change(1, record(None, Some((60, MovePhase::Preparing))));
    assert_eq!(world.call().await, "prepare 1");
    world.change(1, record(None, None));
    assert_eq!(world.call().await, "dropped prepare 1");
    world.change(2, record(None, Some((61, MovePhase::Preparing))));
    assert_eq!(world.call().await, "prepare 2");
    let ready = PartitionReport::Ready {
        partition: PartitionId(2),
        movement: Zxid(61),
    };
    assert_eq!(world.reported().await, [ready]);
}

#[tokio::test]
async fn the_end_of_the_session_is_reported_after_all_callbacks_have_returned() {
    let mut world = World::new(&["lost 1"], &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    receive(&mut world.core, ServerFrame::SessionEnded { expired: true });
    world.pass_on();
    assert_eq!(world.call().await, "lost 1");
    assert!(!world.owner.owns(PartitionId(1)));
    world.open("lost 1");
    let ended = world.owner.ended().await;
    assert_eq!(ended, MapError::SessionEnded { expired: true });
}

#[tokio::test]
async fn the_first_load_of_an_owned_partition_wakes_the_task() {
    let mut world = World::new(&[], &[]).await;
    world.owner.report_load(PartitionId(1), 6);
    assert!(
        world.inbox.try_recv().is_err(),
        "the partition is not owned"
    );
    world.change(1, owned(21));
    world.owner.report_load(PartitionId(1), 7);
    assert!(matches!(world.inbox.try_recv(), Ok(Command::Wake)));
    world.owner.report_load(PartitionId(1), 8);
    assert!(world.inbox.try_recv().is_err(), "the task is awake already");
    let loads = ClientFrame::Loads {
        group: "g".to_owned(),
        loads: vec![PartitionLoad {
            partition: PartitionId(1),
            token: Zxid(21),
            load: 8,
        }],
    };
    assert_eq!(world.core.poll_frame(clock::now()), Some(loads));
}

#[tokio::test]
async fn dropping_the_last_owner_notifies_the_task() {
    let World {
        owner, mut inbox, ..
    } = World::new(&[], &[]).await;
    drop(owner.clone());
    assert!(inbox.try_recv().is_err());
    drop(owner);
    assert!(matches!(inbox.try_recv(), Ok(Command::EndHold { .. })));
}
