//! Moves of partitions from one owner to another.

use folkmoot_proto::client::Guard;
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::partition::{
    MapConfig, MapOperation, MovePhase, MoveReason, PartitionId, PartitionKey, PartitionReport,
    owner_path,
};
use folkmoot_proto::reply::{Outcome, Refusal};

use super::super::clients::{create, join_at, member_write};
use super::super::cluster::{Proposals, assert_same_state, server};
use super::{GROUP, Shards, config, move_to, other_than, refused_as};
use crate::state::View;

/// Returns two workers and one partition. Its owner `a` has been asked to release it, and does not
/// respond.
fn revoking() -> Shards {
    revoking_with(config())
}

fn revoking_with(config: MapConfig) -> Shards {
    let mut shards = Shards::running(config, 1, 1);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
    shards.join("b");
    shards.obedient = false;
    assert_eq!(shards.ask(move_to(0, &["b"])), Ok(Outcome::MapChanged));
    shards
}

#[test]
fn partitions_go_to_the_members_with_the_fewest() {
    let mut shards = Shards::new(config(), 12, 3);
    shards.pass(1_000);
    assert_eq!(shards.counts().into_values().collect::<Vec<_>>(), [4, 4, 4]);
    assert_same_state(&shards.cluster);
}

#[test]
pub(in crate::execution::tests) fn r33_a_write_of_a_former_owner_is_refused() {
    let mut shards = revoking();
    let former = shards.token(0);
    let guard = |token| Guard {
        path: owner_path(GROUP, PartitionId(0)),
        token,
    };
    let write = |shards: &mut Shards, path: &str, token| {
        let guards = vec![guard(token)];
        shards
            .cluster
            .call_guarded(&mut shards.admin, guards, create(path))
    };
    assert!(write(&mut shards, "/one", former).is_ok());
    shards.obedient = true;
    shards.pass(100);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
    let current = shards.token(0);
    assert!(current > former, "a promotion has a token of its own");
    let refused = write(&mut shards, "/two", former);
    assert!(refused_as(&refused, "guard-failed"), "{refused:?}");
    assert!(write(&mut shards, "/two", current).is_ok());
    shards.close("b");
    let refused = write(&mut shards, "/three", current);
    assert!(
        refused_as(&refused, "guard-failed"),
        "its session has ended"
    );
}

#[test]
pub(in crate::execution::tests) fn r34_a_returning_member_gets_its_partitions_with_new_tokens() {
    let mut shards = Shards::running(config(), 4, 2);
    let mine: Vec<u32> = (0..4)
        .filter(|it| shards.owner_name(*it).as_deref() == Some("a"))
        .collect();
    let former = shards.token(mine[0]);
    shards.close("a");
    shards.pass(500);
    assert_eq!(
        shards.owner_name(mine[0]),
        None,
        "its partitions wait for it"
    );
    shards.join("a");
    shards.pass(500);
    for partition in &mine {
        assert_eq!(shards.owner_name(*partition).as_deref(), Some("a"));
    }
    assert!(
        shards.token(mine[0]) > former,
        "another incarnation has a new token"
    );
}

/// A member whose session was closed by another process may rely on its lease for one timeout.
#[test]
fn r34_partitions_wait_for_the_lease_of_a_member_that_was_taken_over() {
    let mut shards = Shards::running(config(), 1, 1);
    let paused = shards.workers.remove("a").expect("a worker");
    let successor = shards.cluster.open(server(3));
    shards.workers.insert("a".to_owned(), successor);
    let join = join_at("a", Some(paused.secret));
    assert_eq!(shards.group("a", join), Ok(Outcome::GroupChanged));
    shards.pass(9_000);
    assert_eq!(
        shards.owner_name(0),
        None,
        "the paused process may rely on its lease"
    );
    shards.pass(1_500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
}

/// A batch that waits for the disk keeps the time at which it was begun. A fence that is executed
/// in it later must not begin at that time, because the former process may have renewed its lease
/// since.
#[test]
fn r34_a_fence_counts_from_its_execution() {
    let mut shards = Shards::running(config(), 1, 1);
    let paused = shards.workers.remove("a").expect("a worker");
    let mut successor = shards.cluster.open(server(3));
    let mut admin = shards.admin.clone();
    shards.cluster.proposals = Proposals::Hold;
    // As many batches as can be in flight, and one that stays open.
    for path in ["/one", "/two", "/three"] {
        shards.cluster.submit(&mut admin, create(path));
    }
    shards.cluster.pass_ms(4_000);
    let join = member_write(GROUP, "a", join_at("a", Some(paused.secret)));
    shards.cluster.submit(&mut successor, join);
    shards.cluster.proposals = Proposals::Commit;
    shards.cluster.take_all();
    shards.cluster.run();
    shards.admin = admin;
    shards.workers.insert("a".to_owned(), successor);
    shards.pass(9_000);
    assert_eq!(
        shards.owner_name(0),
        None,
        "its last heartbeat may have been sent just before the join"
    );
    shards.pass(2_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
}

/// A takeover fences all memberships of the closed session, for as long as any former process may
/// rely on its lease. Until then, their records cannot be removed.
#[test]
fn r34_a_takeover_fences_all_memberships_of_the_session() {
    let mut shards = Shards::new(
        MapConfig {
            offline_delay_ms: 0,
            ..config()
        },
        2,
        2,
    );
    // One session is both members.
    let both = shards.cluster.open_for(server(2), 10_000);
    for name in ["a", "b"] {
        shards.close(name);
    }
    shards.workers.insert("a".to_owned(), both);
    for name in ["a", "b"] {
        let join = join_at(name, None);
        if name == "b" {
            let one = shards.workers.remove("a").expect("a worker");
            shards.workers.insert("b".to_owned(), one);
        }
        assert_eq!(shards.group(name, join), Ok(Outcome::GroupChanged));
    }
    shards.pass(500);
    assert_eq!(shards.owned(), 2);
    let paused = shards.workers.remove("b").expect("a worker");
    // The member is taken over with a short timeout, and then again: the first lease is the
    // longest.
    let mut secret = paused.secret;
    for _ in 0..2 {
        let successor = shards.cluster.open_for(server(3), 2_000);
        let known = core::mem::replace(&mut secret, successor.secret);
        shards.workers.insert("a".to_owned(), successor);
        let join = join_at("a", Some(known));
        assert_eq!(shards.group("a", join), Ok(Outcome::GroupChanged));
    }
    shards.pass(9_000);
    assert_eq!(
        shards.owned(),
        0,
        "the paused process may rely on both leases"
    );
    let forgotten = shards.ask_group("b", GroupOperation::Forget);
    assert!(refused_as(&forgotten, "bad-member"), "{forgotten:?}");
    shards.pass(2_000);
    assert_eq!(shards.counts(), [("a".to_owned(), 2)].into());
}

#[test]
pub(in crate::execution::tests) fn r35_an_owner_loses_a_partition_by_force_only_after_its_lease() {
    // The owner's session timeout is 10 s. The log clock stands still while nothing is written.
    let mut shards = revoking_with(MapConfig {
        revoke_timeout_ms: 3_000,
        ..config()
    });
    shards.pass(6_000);
    shards.cluster.change_leader(server(2));
    shards.pass(7_000);
    assert_eq!(
        shards.owner_name(0).as_deref(),
        Some("a"),
        "late, but its lease continues"
    );
    let movement = shards.movement(0);
    assert_eq!(movement.phase, MovePhase::Revoking);
    shards.pass(4_000);
    let (name, owner) = shards.owner(0).expect("an owner");
    assert_eq!(
        name, "b",
        "one timeout after the current leader applied the revoke"
    );
    assert!(owner.token > movement.id);
}

#[test]
fn r35_an_owner_whose_session_ends_is_replaced_immediately() {
    let mut shards = revoking();
    shards.close("a");
    shards.cluster.run();
    assert_eq!(
        shards.owner_name(0).as_deref(),
        Some("b"),
        "nothing delays the successor (rule R36)"
    );
}

#[test]
pub(in crate::execution::tests) fn r36_reports_about_an_older_move_are_ignored() {
    let mut shards = revoking();
    let first = shards.movement(0).id;
    let token = shards.token(0);
    // The target has failed. When the owner releases the partition, it gets it back with a new
    // token.
    shards.close("b");
    shards.obedient = true;
    shards.pass(500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
    assert!(shards.token(0) > token, "the old token is not used again");
    shards.obedient = false;
    shards.join("c");
    assert_eq!(shards.ask(move_to(0, &["c"])), Ok(Outcome::MapChanged));
    let token = shards.token(0);
    let late = PartitionReport::Released {
        partition: PartitionId(0),
        movement: first,
        token,
    };
    assert_eq!(shards.report("a", vec![late]), 0);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
}

#[test]
pub(in crate::execution::tests) fn r36_a_move_that_revokes_cannot_be_cancelled() {
    let mut shards = revoking();
    let cancel = MapOperation::CancelMove {
        partition: PartitionId(0),
    };
    shards.assert_refused(cancel, "partition-busy");
    assert_eq!(shards.movement(0).phase, MovePhase::Revoking);
}

#[test]
fn r36_a_cancel_does_not_drop_a_ready_target_for_a_lost_owner() {
    a_ready_target_follows_a_fenced_owner(MapConfig::default());
}

#[test]
fn r38_a_timeout_does_not_drop_a_ready_target_for_a_lost_owner() {
    a_ready_target_follows_a_fenced_owner(MapConfig {
        revoke_timeout_ms: 5_000,
        ..MapConfig::default()
    });
}

fn a_ready_target_follows_a_fenced_owner(config: MapConfig) {
    let mut shards = Shards::running(config, 1, 2);
    let (name, _) = shards.owner(0).expect("an owner");
    let other = other_than(&name);
    shards.obedient = false;
    assert_eq!(shards.ask(move_to(0, &[other])), Ok(Outcome::MapChanged));
    assert_eq!(shards.report(other, shards.due_reports(other)), 1);
    // After a takeover, the target waits for the end of the former owner's lease.
    let successor = shards.cluster.open(server(3));
    let paused = shards.workers.insert(name.clone(), successor);
    let join = join_at(&name, paused.map(|it| it.secret));
    assert_eq!(shards.group(&name, join), Ok(Outcome::GroupChanged));
    let partition = PartitionId(0);
    shards.assert_refused(MapOperation::CancelMove { partition }, "partition-busy");
    assert_eq!(shards.movement(0).phase, MovePhase::Revoking);
    shards.pass(11_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some(other));
}

#[test]
fn a_move_that_prepares_is_cancelled() {
    let mut shards = Shards::running(MapConfig::default(), 1, 2);
    let (name, owner) = shards.owner(0).expect("an owner");
    let other = other_than(&name);
    shards.obedient = false;
    assert_eq!(shards.ask(move_to(0, &[other])), Ok(Outcome::MapChanged));
    let cancel = MapOperation::CancelMove {
        partition: PartitionId(0),
    };
    assert_eq!(shards.ask(cancel), Ok(Outcome::MapChanged));
    let after = shards.assignment(PartitionId(0));
    assert_eq!((after.movement, after.owner), (None, Some(owner)));
    assert_eq!(after.replicas.len(), 1);
}

#[test]
pub(in crate::execution::tests) fn r38_a_member_that_returns_in_time_gets_the_same_partitions() {
    let mut shards = Shards::running(config(), 6, 3);
    let before: Vec<_> = (0..6).map(|it| shards.owner_name(it)).collect();
    shards.close("b");
    // A new leader also finds it offline, and moves nothing.
    shards.cluster.change_leader(server(2));
    shards.pass(20_000);
    assert_eq!(shards.owned(), 4, "no other member has its partitions");
    shards.join("b");
    shards.pass(1_000);
    let after: Vec<_> = (0..6).map(|it| shards.owner_name(it)).collect();
    assert_eq!(after, before);
}

#[test]
fn r38_a_member_that_stays_away_is_replaced() {
    let mut shards = Shards::running(config(), 6, 3);
    shards.close("b");
    shards.pass(31_000);
    assert_eq!(shards.owned(), 6);
    assert_eq!(shards.counts().into_values().collect::<Vec<_>>(), [3, 3]);
}

/// Steps in an overlay that is discarded are taken again (rule R3).
#[test]
fn r03_a_refused_step_is_taken_again() {
    let mut shards = Shards::running(config(), 6, 3);
    shards.close("b");
    shards.pass(29_000);
    assert_eq!(shards.owned(), 4);
    shards.cluster.proposals = Proposals::Hold;
    shards.cluster.pass_ms(2_000);
    assert!(!shards.cluster.proposed.is_empty(), "they are recovered");
    // The batches behind it are refused as well, and new proposals are not.
    shards.cluster.proposals = Proposals::Commit;
    shards.cluster.proposed.truncate(1);
    shards.cluster.refuse_one();
    shards.pass(1_000);
    assert_eq!(shards.owned(), 6);
}

#[test]
fn r38_a_ready_replica_is_promoted_immediately() {
    let replicas = MapConfig {
        replicas: 2,
        ..config()
    };
    let mut shards = Shards::new(replicas, 3, 3);
    shards.pass(1_000);
    let (name, _) = shards.owner(0).expect("an owner");
    shards.close(&name);
    shards.cluster.run();
    let after = shards.owner_name(0).expect("a ready replica does not wait");
    assert_ne!(after, name);
    shards.pass(31_000);
    assert_eq!(shards.assignment(PartitionId(0)).replicas.len(), 2);
}

#[test]
fn a_draining_member_loses_its_partitions() {
    let mut shards = Shards::running(config(), 6, 3);
    let drain = GroupOperation::Drain { drain: true };
    assert_eq!(shards.group("a", drain), Ok(Outcome::GroupChanged));
    shards.pass(1_000);
    assert_eq!(shards.counts().get("a"), None);
    assert_eq!(shards.owned(), 6);
    assert_eq!(shards.assignment(PartitionId(0)).movement, None);
}

#[test]
pub(in crate::execution::tests) fn r39_the_parts_of_a_split_have_new_tokens() {
    let mut shards = Shards::running(config(), 2, 2);
    let (name, former) = shards.owner(0).expect("an owner");
    let layout = shards.map().1.layout;
    let split = MapOperation::Split {
        partition: PartitionId(0),
    };
    assert_eq!(shards.ask(split), Ok(Outcome::MapChanged));
    let (map, record) = shards.map();
    assert!(record.layout > layout);
    assert_eq!(shards.view().partitions(map), [1, 2, 3].map(PartitionId));
    let guard = Guard {
        path: owner_path(GROUP, PartitionId(0)),
        token: former.token,
    };
    let refused = shards
        .cluster
        .call_guarded(&mut shards.admin, vec![guard], create("/x"));
    assert!(
        refused_as(&refused, "guard-failed"),
        "the parent's token is invalid"
    );
    for part in [2, 3] {
        let (owner, promoted) = shards.owner(part).expect("the same owner");
        assert_eq!(owner, name);
        assert!(promoted.token > former.token);
    }
    let keys = [2, 3].map(|part| shards.partition(PartitionId(part)).key);
    let middle = 1 << 62;
    let expected = [(0, middle - 1), (middle, (1 << 63) - 1)];
    assert_eq!(
        keys,
        expected.map(|(first, last)| PartitionKey::Range { first, last })
    );
    // A partition that is moving is not split.
    shards.obedient = false;
    let other = other_than(&name);
    assert!(shards.ask(move_to(2, &[other])).is_ok());
    let refused = shards.ask(MapOperation::Split {
        partition: PartitionId(2),
    });
    assert!(refused_as(&refused, "partition-busy"), "{refused:?}");
}

#[test]
pub(in crate::execution::tests) fn r40_only_a_replica_that_has_caught_up_is_promoted() {
    let mut shards = Shards::new(MapConfig::default(), 1, 2);
    shards.obedient = false;
    shards.pass(2_000);
    assert_eq!(shards.owner_name(0), None, "no replica is ready");
    shards.obedient = true;
    shards.pass(500);
    let (name, _) = shards.owner(0).expect("an owner");
    // It returns in another incarnation, which has to catch up again.
    shards.obedient = false;
    shards.close(&name);
    shards.join(&name);
    shards.pass(2_000);
    assert_eq!(shards.owner_name(0), None);
    shards.obedient = true;
    shards.pass(500);
    let (again, _) = shards.owner(0).expect("an owner");
    assert_eq!(again, name);
    assert_eq!(shards.assignment(PartitionId(0)).why, MoveReason::Rejoin);
}

#[test]
fn a_move_whose_replica_does_not_catch_up_is_cancelled() {
    let mut shards = Shards::running(MapConfig::default(), 1, 2);
    let (name, owner) = shards.owner(0).expect("an owner");
    let other = other_than(&name);
    shards.obedient = false;
    assert!(shards.ask(move_to(0, &[other])).is_ok());
    shards.pass(61_000);
    let after = shards.assignment(PartitionId(0));
    assert_eq!((after.movement, after.owner), (None, Some(owner)));
}

/// A returning member that never reports that it is ready does not keep a partition from the
/// others.
#[test]
fn r40_a_returning_member_that_does_not_catch_up_is_replaced() {
    let mut shards = Shards::running(MapConfig::default(), 1, 2);
    shards.cluster.raise_feature_level();
    let (name, _) = shards.owner(0).expect("an owner");
    shards.close(&name);
    shards.obedient = false;
    shards.join(&name);
    shards.pass(1_000);
    let movement = shards.movement(0);
    assert_eq!(movement.reason, MoveReason::Rejoin);
    shards.pass(60_500);
    let movement = shards.movement(0);
    assert_eq!(movement.reason, MoveReason::Recovery);
    shards.obedient = true;
    shards.pass(500);
    assert_eq!(shards.owned(), 1);
}

/// A replica on an offline member keeps its place, even when another move ends.
#[test]
fn r38_a_replica_on_an_offline_member_keeps_its_place() {
    let replicas = MapConfig {
        replicas: 2,
        ..config()
    };
    let mut shards = Shards::new(replicas, 1, 3);
    shards.pass(1_000);
    let before = shards.replicas();
    let (owner, _) = shards.owner(0).expect("an owner");
    let (_, record) = shards.map();
    let name = |member: &u32| &record.members[*member as usize];
    let follower = before.iter().map(name).find(|name| **name != owner);
    let follower = follower.expect("a follower").clone();
    shards.close(&follower);
    shards.pass(5_000);
    assert_eq!(shards.replicas(), before);
    shards.join(&follower);
    shards.pass(1_000);
    assert_eq!(shards.replicas(), before);
}

/// A partition that is pinned to a draining member waits, and causes no further questions
/// meanwhile.
#[test]
fn a_pin_to_a_draining_member_causes_no_endless_planning() {
    let mut shards = Shards::running(config(), 1, 2);
    let (owner, _) = shards.owner(0).expect("an owner");
    let other = other_than(&owner);
    let drain = GroupOperation::Drain { drain: true };
    assert!(shards.group(other, drain).is_ok());
    let pin = MapOperation::Change {
        partitions: vec![PartitionId(0)],
        change: folkmoot_proto::partition::PartitionChange {
            pin: Some(Some(other.to_owned())),
            ..Default::default()
        },
    };
    assert_eq!(shards.ask(pin), Ok(Outcome::MapChanged));
    shards.pass(2_000);
    let leader = shards.cluster.leader.expect("a leader");
    let now = shards.cluster.now();
    let execution = &shards.cluster.server(leader).execution;
    let due = execution
        .leader
        .as_ref()
        .expect("it leads")
        .maps_due(now.tick);
    assert!(
        due.is_none_or(|due| due > now.tick.plus_millis(200)),
        "{due:?}"
    );
    assert_eq!(shards.owner_name(0), Some(owner));
}

#[test]
pub(in crate::execution::tests) fn r42_two_permits_are_counted_together() {
    let replicas = MapConfig {
        replicas: 2,
        ..config()
    };
    let mut shards = Shards::new(replicas, 1, 2);
    shards.pass(1_000);
    let permit = |name: &str| MapOperation::Permit {
        members: vec![name.to_owned()],
        ttl_ms: 5_000,
    };
    let first = shards.ask(permit("a"));
    assert_matches!(first, Ok(Outcome::Permitted { .. }));
    let second = shards.ask(permit("b"));
    assert_matches!(&second, Err(Refusal::NotSafe { reasons }) if reasons.len() == 1);
    shards.pass(6_000);
    let later = shards.ask(permit("b"));
    assert!(
        matches!(later, Ok(Outcome::Permitted { .. })),
        "the first permit has expired: {later:?}"
    );
}

#[test]
fn moves_survive_a_change_of_leader() {
    let mut shards = revoking();
    let before = shards.movement(0).id;
    shards.cluster.change_leader(server(3));
    shards.pass(500);
    let movement = shards.movement(0);
    assert_eq!(movement.id, before, "the same move continues");
    shards.obedient = true;
    shards.pass(500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
    assert_same_state(&shards.cluster);
}

#[test]
fn requests_about_a_map_are_checked() {
    let mut shards = Shards::running(config(), 2, 2);
    shards.assert_refused(move_to(0, &["nobody"]), "unknown-member");
    shards.assert_refused(move_to(0, &["a", "b"]), "bad-map");
    shards.assert_refused(move_to(9, &["a"]), "unknown-partition");
    let again = shards.ask(MapOperation::Create {
        config: config(),
        layout: folkmoot_proto::partition::Layout::Ranges(1),
    });
    assert!(refused_as(&again, "map-exists"), "{again:?}");
    let lives = shards.ask(MapOperation::Remove);
    assert!(
        refused_as(&lives, "bad-map"),
        "its members are alive: {lives:?}"
    );
    for name in ["a", "b"] {
        shards.close(name);
    }
    assert_eq!(shards.ask(MapOperation::Remove), Ok(Outcome::MapChanged));
    shards.assert_refused(MapOperation::Approve, "unknown-map");
}
