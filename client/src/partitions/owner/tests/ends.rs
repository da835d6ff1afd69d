//! The ends of an owner's work that its program asks for.

use folkmoot_proto::group::GroupOperation;

use super::*;
use crate::session::stopping::Incident;

fn member(world: &World) -> Member {
    let group = Group::new(&world.owner.inner.session, "g");
    Member::new(group, "me", INCARNATION)
}

async fn serving(gates: &[&str]) -> World {
    let mut world = World::new(gates, &[]).await;
    world.change(1, owned(21));
    assert_eq!(world.call().await, "assigned 1");
    world
}

async fn request(world: &mut World) -> Operation {
    loop {
        if let Command::Request { operation, .. } = world.inbox.recv().await.unwrap() {
            return operation;
        }
    }
}

#[tokio::test]
async fn a_leave_or_a_close_follows_revoked_even_if_its_caller_gives_up() {
    for is_close in [false, true] {
        let mut world = serving(&["revoked 1"]).await;
        let member = member(&world);
        let ending = tokio::spawn(async move {
            match is_close {
                true => member.group().session().close().await,
                false => member.leave().await.map(drop),
            }
        });
        assert_eq!(world.call().await, "revoked 1");
        ending.abort();
        assert!(ending.await.is_err());
        world.change(2, owned(22));
        assert!(world.owner.owns(PartitionId(1)) && !world.owner.owns(PartitionId(2)));
        while let Ok(command) = world.inbox.try_recv() {
            assert!(matches!(command, Command::Wake));
        }
        world.open("revoked 1");
        match request(&mut world).await {
            Operation::CloseSession => assert!(is_close),
            Operation::Group {
                operation: GroupOperation::Leave,
                ..
            } => assert!(!is_close),
            other => panic!("{other:?}"),
        }
        assert_eq!(world.owner.owned(), []);
        assert_eq!(world.calls.try_recv().ok(), None);
    }
}

#[tokio::test]
async fn the_lease_of_a_leaving_member_ends_after_the_session_timeout() {
    let mut world = serving(&["revoked 1"]).await;
    let member = member(&world);
    tokio::spawn(async move { member.leave().await });
    assert_eq!(world.call().await, "revoked 1");
    world.core.handle_timeout(clock::now().plus_millis(10_000));
    world.pass_on();
    assert_eq!(world.call().await, "dropped revoked 1");
    assert_eq!(world.call().await, "lost 1");
    assert!(matches!(request(&mut world).await, Operation::Group { .. }));
}

#[tokio::test]
async fn a_session_is_left_to_expire_while_a_callback_runs() {
    let mut world = serving(&["revoked 1"]).await;
    world.owner.inner.table.write().stop_by(Tick::ZERO);
    assert!(world.owner.inner.session.close().await.is_err());
    let commands = std::iter::from_fn(|| world.inbox.try_recv().ok());
    let commands = Vec::from_iter(commands.filter(|it| !matches!(it, Command::Wake)));
    assert!(matches!(commands.as_slice(), [Command::Abandon]));
}

#[tokio::test]
async fn a_member_has_one_owner_at_a_time() {
    let mut world = serving(&[]).await;
    let (member, handler) = (member(&world), Arc::clone(&world.handler));
    let second = member.partitions(Arc::clone(&handler)).await;
    assert!(matches!(second, Err(MapError::Refused { .. })));
    drop(world.owner);
    tokio::spawn(async move { member.partitions(handler).await });
    while !matches!(world.inbox.recv().await.unwrap(), Command::Hold { .. }) {}
}

#[tokio::test]
async fn a_report_of_unserved_counts_as_one_failure_of_assigned() {
    let mut world = serving(&["lost 1"]).await;
    let grant = world.owner.grant(PartitionId(1)).unwrap();
    for failed in 1..=3 {
        world.owner.unserved(&grant);
        assert_eq!(world.call().await, "lost 1");
        world.owner.unserved(&grant);
        let is_declined = world.owner.inner.table.read().reports_at().is_some();
        assert_eq!(is_declined, failed == 3);
        world.open("lost 1");
        assert_eq!(world.call().await, "assigned 1");
    }
    world.settle().await;
}

/// Closes the session, or else leaves, as soon as it gets a partition.
struct Quitter(Member, bool);

impl PartitionHandler for Quitter {
    async fn assigned(&self, _: &Grant) {
        let _ = match self.1 {
            true => self.0.group().session().close().await,
            false => self.0.leave().await.map(drop),
        };
    }

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}

#[tokio::test]
async fn a_leave_or_a_close_does_not_wait_for_the_callback_that_calls_it() {
    for is_close in [false, true] {
        let mut world = serving(&[]).await;
        let session = world.owner.inner.session.clone();
        let other = || Member::new(Group::new(&session, "h"), "me", INCARNATION);
        let (member, handler) = (other(), Quitter(other(), is_close));
        let owning = tokio::spawn(async move { member.partitions(handler).await });
        let events = loop {
            if let Command::Hold { holding, .. } = world.inbox.recv().await.unwrap() {
                break holding.events;
            }
        };
        let _ = events.send(OwnerEvent::Began);
        let _owner = owning.await.unwrap().unwrap();
        let grant = world.owner.grant(PartitionId(1)).unwrap();
        let _ = events.send(OwnerEvent::Assign(grant));
        let sent = tokio::time::timeout(session.timeout() / 2, request(&mut world)).await;
        assert_eq!(matches!(sent.unwrap(), Operation::CloseSession), is_close);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_work_is_an_overrun_only_after_its_lease() {
    for has_lease in [true, false] {
        let mut world = serving(&["revoked 1", "lost 1"]).await;
        let mut incidents = world.owner.inner.session.stopping().record();
        if has_lease {
            world.owner.fail(PartitionId(1));
            world.core.handle_timeout(clock::now());
        } else {
            let member = member(&world);
            tokio::spawn(async move { member.leave().await });
            assert_eq!(world.call().await, "revoked 1");
            world.core.handle_timeout(clock::now().plus_millis(10_000));
        }
        world.pass_on();
        while world.call().await != "lost 1" {}
        let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
        assert_eq!(incident.is_err(), has_lease, "{incident:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_fails_during_its_revocation_is_no_overrun() {
    let mut world = serving(&["revoked 1", "lost 1"]).await;
    let mut incidents = world.owner.inner.session.stopping().record();
    let member = member(&world);
    tokio::spawn(async move { member.leave().await });
    assert_eq!(world.call().await, "revoked 1");
    world.owner.fail(PartitionId(1));
    world.core.handle_timeout(clock::now());
    world.pass_on();
    while world.call().await != "lost 1" {}
    let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
    assert!(incident.is_err(), "{incident:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_work_on_a_partition_that_is_taken_from_a_live_session_is_an_overrun() {
    for taken in [record(None, None), owned(22)] {
        let mut world = serving(&["lost 1"]).await;
        let mut incidents = world.owner.inner.session.stopping().record();
        world.change(1, taken);
        assert_eq!(world.call().await, "lost 1");
        let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
        assert!(matches!(incident, Ok(Some(Incident::Overrun(_)))));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_work_after_the_lease_of_a_partition_is_an_overrun_in_an_active_session() {
    let mut world = serving(&["lost 1"]).await;
    let mut incidents = world.owner.inner.session.stopping().record();
    let later = clock::now().plus_millis(TIMEOUT_MS.into());
    world.core.handle_timeout(later);
    world.pass_on();
    assert_eq!(world.call().await, "lost 1");
    let table = world.owner.inner.table.clone();
    assert!(!table.read().is_taken(PartitionId(1), Zxid(21)));
    let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
    assert!(matches!(incident, Ok(Some(Incident::Overrun(_)))));
}

#[tokio::test(start_paused = true)]
async fn slow_work_after_a_refused_watch_is_no_overrun() {
    let mut world = serving(&["lost 1"]).await;
    let mut incidents = world.owner.inner.session.stopping().record();
    let refused = ServerFrame::MapRefused {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        reason: "too many".to_owned().into(),
    };
    receive(&mut world.core, refused);
    world.pass_on();
    assert_eq!(world.call().await, "lost 1");
    let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
    assert!(incident.is_err(), "{incident:?}");
}
