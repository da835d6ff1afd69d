//! The calls about followers.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use folkmoot_proto::partition::{MapConfig, MapData, MapRecord};

use super::*;
use crate::FollowerError;

const P: PartitionId = PartitionId(1);
const FOLLOWER: Zxid = Zxid(11);

/// Returns a partition with token 21, and a follower that is ready, or copies for move 60.
fn followed(state: ReplicaState) -> PartitionRecord {
    let movement = (state != ReplicaState::Ready).then_some((60, MovePhase::Preparing));
    let mut record = record(Some(21), movement);
    let replica = Replica::new(MemberIndex(2), FOLLOWER, state);
    record.assignment.replicas.push(replica);
    record
}

/// Returns a world in which the member owns partition 1 with this record.
async fn owning(record: PartitionRecord) -> World {
    let mut world = World::new(&[], &[]).await;
    let other = RoutedMember {
        member: MemberIndex(2),
        id: "other".to_owned(),
        incarnation: Some(FOLLOWER),
        ..me()
    };
    let map = MapRecord {
        group: "g".to_owned(),
        config: MapConfig::default(),
        data: MapData::default(),
        layout: Zxid(5),
        members: Vec::new(),
        next_partition: PartitionId(3),
        partitions: 2,
        frozen: false,
        breaker: None,
        approved: false,
        changed: Zxid(5),
    };
    let body = FullBody {
        layout: Zxid(5),
        map: Some(map),
        members: vec![me(), other],
        partitions: vec![(P, record)],
    };
    let update = MapUpdate {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        base: None,
        through: world.through,
        body: body.to_compact(),
    };
    receive(&mut world.core, ServerFrame::Map(update));
    world.pass_on();
    assert_eq!(world.call().await, "assigned 1");
    world.settle().await;
    world
}

fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[tokio::test]
async fn a_copy_waits_until_its_replica_is_listed_and_a_watch_ends_with_the_ownership() {
    let mut world = owning(owned(21)).await;
    let owner = world.owner.clone();
    let mut admission = pin!(owner.admit_copy(P, "21.60.11"));
    assert!(poll_once(admission.as_mut()).is_pending());
    world.change(1, followed(ReplicaState::Empty));
    let follower = admission.await.unwrap();
    let followers = owner.followers(P).unwrap();
    assert_eq!(followers.list, [follower]);
    let outdated = owner.admit_copy(P, "20.60.11").await;
    assert_eq!(outdated, Err(FollowerError::NotOwner { partition: P }));

    let mut changed = pin!(owner.followers_changed(P, &followers));
    assert!(poll_once(changed.as_mut()).is_pending());
    world.change(1, record(None, None));
    assert_eq!(changed.await, None);
}

/// Answers the next request for withdrawals, which must have one for each result.
async fn answer_withdrawals(world: &mut World, results: &[&str]) {
    loop {
        if let Some(Command::Request {
            operation: Operation::Kernel(call),
            pending,
            ..
        }) = world.inbox.recv().await
            && let KernelOperation::WithdrawFollowers(call) = *call
        {
            assert_eq!(call.withdrawals.len(), results.len());
            let reply = format!(r#"{{"results":{results:?}}}"#);
            pending.answer(Ok((Zxid(30), Outcome::Invoked(reply.into_bytes()))));
            return;
        }
    }
}

#[tokio::test]
async fn concurrent_withdrawals_share_one_request() {
    let mut world = owning(followed(ReplicaState::Ready)).await;
    let owner = world.owner.clone();
    let follower = owner.followers(P).unwrap().list.remove(0);
    let withdraw = |partition| owner.withdraw(PartitionId(partition), Zxid(21), &follower);
    let cluster = answer_withdrawals(&mut world, &["recorded", "too-few-replicas"]);
    let (first, second, third, ()) = tokio::join!(withdraw(1), withdraw(2), withdraw(1), cluster);
    let partition = PartitionId(2);
    let too_few = Err(FollowerError::TooFewReplicas { partition });
    assert_eq!([first, second, third], [Ok(()), too_few, Ok(())]);
}

#[tokio::test]
async fn withdrawals_continue_after_the_runtime_of_a_caller_has_stopped() {
    let mut world = owning(followed(ReplicaState::Ready)).await;
    let owner = world.owner.clone();
    let follower = owner.followers(P).unwrap().list.remove(0);
    let withdraw = || owner.withdraw(P, Zxid(21), &follower);
    let other = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    {
        let _entered = other.enter();
        assert!(poll_once(pin!(withdraw())).is_pending());
    }
    let mut later = pin!(withdraw());
    assert!(poll_once(later.as_mut()).is_pending());
    other.shutdown_background();
    let both = async { tokio::join!(later, answer_withdrawals(&mut world, &["recorded"])) };
    let ended = tokio::time::timeout(std::time::Duration::from_secs(60), both).await;
    assert_eq!(ended.unwrap(), (Ok(()), ()));
}
