//! Rule R68: large maps change in steps. Work is counted in touched keys, never in time.

use folkmoot_proto::RequestId;
use folkmoot_proto::client::{KernelOperation, NotAdmitted, Operation, ServerFrame};
use folkmoot_proto::group::{GroupOperation, MemberSpec, group_path};
use folkmoot_proto::group_call::{AddPartitions, NewPartition};
use folkmoot_proto::limits::{MAP_PARTITIONS_MAX, PARTITIONS_MAX};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PartitionId};
use folkmoot_proto::reply::{Outcome, Refusal};

use super::costs::create_map;
use super::plans::{assign, everything_to_the_first, keeps_all, plans_for, with_policy};
use super::{GROUP, Shards, config, map_operation};
use crate::execution::tests::clients::{Client, create, join_at, member_write, replies};
use crate::execution::tests::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::execution::tests::policies::{self, policy_config};
use crate::policy::Cells;
use crate::state::View;

const LARGE: u32 = 32_000;

fn touched(cluster: &Cluster) -> u64 {
    cluster
        .server_ref(server(1))
        .execution
        .cx
        .overlay()
        .touched()
}

fn upgraded(servers: u64) -> (Cluster, Client) {
    let mut cluster = Cluster::new(servers);
    cluster.raise_feature_level();
    let client = cluster.open_for(server(servers), 300_000);
    (cluster, client)
}

/// Runs a request and its consequences, none of whose turns may touch as many keys as a large map
/// has partitions. Returns the keys of all turns.
#[track_caller]
fn in_short_turns(cluster: &mut Cluster, client: &mut Client, operation: Operation) -> u64 {
    cluster.send(client, operation);
    let began = touched(cluster);
    let (mut before, mut most) = (began, 0);
    for _ in 0..5 {
        cluster.run_with(|cluster| {
            let now = touched(cluster);
            most = most.max(now - core::mem::replace(&mut before, now));
            let questions = cluster.questions();
            for (at, id, call) in &questions {
                cluster.answer(*at, *id, everything_to_the_first(call));
            }
            !questions.is_empty()
        });
        cluster.advance_clock(110);
    }
    let replied = replies(&cluster.frames(client));
    assert!(matches!(replied[..], [(_, Ok(_))]), "{replied:?}");
    assert!(most < u64::from(LARGE), "{most} keys in one turn");
    before - began
}

fn owned_by(cluster: &Cluster, member: u32) -> u32 {
    let view = cluster.state(server(1));
    let all = view.partition_records(view.map_of(GROUP).expect("a map").0);
    let owners = all.iter().filter_map(|(_, it)| it.assignment.owner);
    owners.filter(|it| it.member.0 == member).count() as u32
}

fn join_with_capacity(capacity: u32) -> GroupOperation {
    let spec = MemberSpec {
        capacity: vec![capacity.into()],
        ..MemberSpec::at("a")
    };
    GroupOperation::Join {
        spec,
        predecessor: None,
    }
}

#[test]
fn r68_no_turn_in_the_life_of_a_map_visits_all_partitions() {
    for has_policy in [false, true] {
        let (mut cluster, mut client) = upgraded(1);
        let digest = cluster.install(&mut client, "rebalancer-by-load");
        for name in ["a", "b"] {
            cluster.call_ok(
                &mut client,
                member_write(GROUP, name, join_with_capacity(2 * LARGE)),
            );
        }
        let mut run = |cluster: &mut Cluster, it| in_short_turns(cluster, &mut client, it);
        let config = MapConfig {
            policy: has_policy.then(|| policy_config(digest, "")),
            offline_delay_ms: 0,
            ..config()
        };
        let layout = Layout::Ranges(LARGE);
        run(
            &mut cluster,
            map_operation(MapOperation::Create { config, layout }),
        );
        assert_eq!(
            owned_by(&cluster, 0),
            if has_policy { LARGE } else { LARGE / 2 }
        );
        let partition = PartitionId(7);
        run(
            &mut cluster,
            map_operation(MapOperation::Split { partition }),
        );
        run(
            &mut cluster,
            member_write(GROUP, "a", GroupOperation::Leave),
        );
        assert_eq!(owned_by(&cluster, 1), LARGE + 1);
        run(&mut cluster, member_write(GROUP, "c", join_at("c", None)));
    }
}

#[test]
fn r68_a_map_of_names_comes_grows_and_goes_in_short_turns() {
    let (mut cluster, mut client) = upgraded(1);
    let layout = Layout::Names((0..LARGE).map(|it| format!("p{it}")).collect());
    let (config, keys) = (config(), layout.keys());
    in_short_turns(
        &mut cluster,
        &mut client,
        map_operation(MapOperation::Create { config, layout }),
    );
    let view = cluster.state(server(1));
    let all = view.partition_records(view.map_of(GROUP).expect("a map").0);
    assert!(all.iter().map(|(_, it)| &it.key).eq(&keys));
    let add = |name: &str| {
        let (group, partitions) = (GROUP.to_owned(), vec![NewPartition::named(name)]);
        Operation::from(KernelOperation::AddPartitions(AddPartitions {
            group,
            partitions,
        }))
    };
    assert_matches!(
        cluster.call(&mut client, add("p31999")),
        Err(Refusal::BadMap { .. })
    );
    let keys = in_short_turns(&mut cluster, &mut client, add("p"));
    assert!(
        keys < 3 * u64::from(LARGE),
        "{keys} keys are more than one plan"
    );
    in_short_turns(
        &mut cluster,
        &mut client,
        map_operation(MapOperation::Remove),
    );
    assert_eq!(cluster.state(server(1)).counters().partitions, 0);
    assert_eq!(cluster.state(server(1)).hidden_maps(), []);
}

/// Returns three servers with the first 2,048 partitions of a map. Proposals are held back.
fn half_created() -> (Cluster, Client) {
    let (mut cluster, mut client) = upgraded(3);
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, create_map(GROUP, 5000));
    for _ in 0..3 {
        cluster.commit_one();
        cluster.run();
    }
    let view = cluster.state(server(3));
    assert_eq!(view.counters().partitions, 2048);
    assert!(view.maps().is_empty() && view.node(&group_path(GROUP)).is_none());
    assert_eq!(view.miscounts(), []);
    assert_eq!(replies(&cluster.frames(&client)), []);
    (cluster, client)
}

fn release(cluster: &mut Cluster) {
    cluster.proposals = Proposals::Commit;
    cluster.take_all();
    cluster.run();
}

#[track_caller]
fn assert_created_once(cluster: &mut Cluster, client: &Client, partitions: u32) {
    assert_eq!(
        replies(&cluster.frames(client)),
        [(1, Ok(Outcome::MapChanged))]
    );
    let view = cluster.state(server(3));
    let all = view.partition_records(view.map_of(GROUP).expect("a map").0);
    assert!(
        all.iter()
            .map(|(_, it)| &it.key)
            .eq(&Layout::Ranges(partitions).keys())
    );
    assert_eq!(view.counters().partitions, u64::from(partitions));
    assert_eq!(view.hidden_maps(), []);
    assert_eq!(view.miscounts(), []);
    assert_same_state(cluster);
}

#[test]
fn r68_a_creation_survives_a_failover_to_a_server_with_a_snapshot() {
    let (mut cluster, client) = half_created();
    cluster.replace_machine(server(2));
    cluster.proposed.clear();
    cluster.proposals = Proposals::Commit;
    cluster.change_leader(server(2));
    assert_eq!(cluster.state(server(2)).counters().partitions, 0);
    cluster.submit_as(&client, RequestId(1), create_map(GROUP, 5000));
    assert_created_once(&mut cluster, &client, 5000);
}

#[test]
fn r68_a_creation_that_is_sent_again_continues_unless_it_differs() {
    for partitions in [5000, 4000] {
        let (mut cluster, client) = half_created();
        let first = cluster.state(server(1)).hidden_maps()[0].0;
        cluster.lose_stream(server(1), server(3));
        cluster.submit_as(&client, RequestId(1), create_map(GROUP, partitions));
        release(&mut cluster);
        assert_created_once(&mut cluster, &client, partitions);
        assert_eq!(
            cluster.state(server(1)).maps() == [first],
            partitions == 5000
        );
    }
}

#[test]
fn r68_a_creation_ends_with_its_session() {
    let (mut cluster, _) = upgraded(1);
    let mut client = cluster.open_for(server(1), 10_000);
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, create_map(GROUP, 5000));
    cluster.commit_one();
    cluster.pass_ms(30_000);
    release(&mut cluster);
    let view = cluster.state(server(1));
    assert!(view.session(client.session).is_none());
    assert_eq!(view.counters().partitions, 0);
    assert_eq!(view.hidden_maps(), []);
}

#[test]
fn r68_later_and_competing_requests_wait_for_a_creation() {
    let (mut cluster, mut client) = upgraded(1);
    let mut rival = cluster.open(server(1));
    cluster.send(&mut client, create_map(GROUP, 5000));
    let later = cluster.send(&mut client, create("/a"));
    let competing = cluster.submit(&mut rival, create_map(GROUP, 1));
    for (sender, id) in [(&client, later), (&rival, competing)] {
        let reason = NotAdmitted::Overloaded;
        assert_eq!(
            cluster.frames(sender)[0],
            ServerFrame::NotAdmitted { id, reason }
        );
    }
    (client.next, rival.next) = (later, competing);
    cluster.call_ok(&mut client, create("/a"));
    assert_matches!(
        cluster.call(&mut rival, create_map(GROUP, 1)),
        Err(Refusal::MapExists { .. })
    );
}

#[test]
fn r68_reserved_partitions_count_against_the_limit_of_all_maps() {
    let (mut cluster, mut last) = upgraded(1);
    let maps = 0..PARTITIONS_MAX / MAP_PARTITIONS_MAX;
    for (number, mut client) in Vec::from_iter(maps.map(|it| (it, cluster.open(server(1))))) {
        cluster.send(
            &mut client,
            create_map(&format!("g{number}"), MAP_PARTITIONS_MAX as u32),
        );
    }
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut last, create_map("h", 1));
    cluster.take_all();
    cluster.run();
    let replied = replies(&cluster.frames(&last));
    assert!(
        matches!(replied[..], [(_, Err(Refusal::TooManyPartitions { .. }))]),
        "{replied:?}"
    );
}

#[test]
fn r68_a_cluster_with_earlier_servers_has_no_hidden_maps() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for operation in [create_map(GROUP, 3000), map_operation(MapOperation::Remove)] {
        cluster.send(&mut client, operation);
        cluster.run_with(|cluster| {
            assert_eq!(cluster.state(server(1)).hidden_maps(), []);
            false
        });
        assert_eq!(
            replies(&cluster.frames(&client))[0].1,
            Ok(Outcome::MapChanged)
        );
    }
}

#[test]
fn r68_a_large_transaction_of_steps_is_applied_before_the_next_one() {
    let mut shards = with_policy(config(), 5000, 1);
    shards.cluster.proposals = Proposals::Hold;
    assert_eq!(shards.answer_waiting(everything_to_the_first), 1);
    shards.cluster.run();
    assert_eq!(
        shards
            .cluster
            .server(server(1))
            .execution
            .status()
            .overlay_txns,
        1
    );
    release(&mut shards.cluster);
    assert_eq!(shards.owned(), 5000);
}

#[test]
fn r68_a_question_is_asked_although_the_layout_changes_in_each_turn() {
    let mut shards = with_policy(config(), 10_000, 1);
    shards.answer_all(everything_to_the_first);
    let Shards { cluster, admin, .. } = &mut shards;
    let (mut ids, mut asked) = ((0..40).map(PartitionId), Vec::new());
    let (mut before, mut most) = (touched(cluster), 0);
    cluster.run_with(|cluster| {
        let now = touched(cluster);
        most = most.max(now - core::mem::replace(&mut before, now));
        let Some(partition) = ids.next() else {
            return false;
        };
        asked.extend(cluster.questions());
        cluster.send(admin, map_operation(MapOperation::Split { partition }));
        true
    });
    assert!(most < 10_000, "{most} keys in one turn");
    let (.., call) = asked.pop().expect("a question");
    let Some(Cells::U64s(ids)) = policies::table(&call, "partitions").column("id") else {
        panic!("no ids");
    };
    for part in ids.iter().filter(|id| **id >= 10_000) {
        assert!(
            !ids.contains(&((part - 10_000) / 2)),
            "{part} overlaps its origin"
        );
    }
}

#[test]
fn r68_a_capacity_counts_partitions_of_other_turns() {
    for (capacity, moves) in [(4999, 0), (5000, 1)] {
        let mut shards = Shards::without_map(0);
        shards
            .ask_group("a", join_with_capacity(capacity))
            .expect("joined");
        let mut shards = plans_for(
            shards,
            MapConfig {
                min_residence_ms: 0,
                ..config()
            },
            5000,
        );
        shards.join("b");
        let rows =
            Vec::from_iter((0..5000).map(|row| (row, if row == 0 { &[1][..] } else { &[0] })));
        shards.answer_waiting(keeps_all);
        shards.pass(200);
        assert_eq!(shards.answer_waiting(|_| Ok(assign(&rows))), 1);
        shards.answer_all(keeps_all);
        shards.obedient = false;
        shards.join("c");
        shards.pass(200);
        assert_eq!(shards.answer_waiting(|_| Ok(assign(&[(0, &[0])]))), 1);
        shards.pass(200);
        assert_eq!(shards.view().moving(shards.map().0).len(), moves);
    }
}
