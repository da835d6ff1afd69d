//! New layouts as differences, and large updates in steps (rule R67).

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ClientFrame, KernelOperation, Operation, ServerFrame};
use folkmoot_proto::group_call::MergeRanges;
use folkmoot_proto::partition::{
    FullBody, MapDetail, MapOperation, MapUpdate, PartitionId, RoutingBody,
};

use super::super::clients::Client;
use super::super::cluster::server;
use super::updates::{routing, updates, watch};
use super::{GROUP, Shards, config, names};

fn follow(detail: MapDetail, since: Option<Zxid>) -> ClientFrame {
    let group = GROUP.to_owned();
    ClientFrame::FollowMap {
        group,
        detail,
        since,
    }
}

/// Returns a new watcher, and its first update.
fn follower(shards: &mut Shards, detail: MapDetail, since: Option<Zxid>) -> (Client, MapUpdate) {
    let client = shards.cluster.open(server(3));
    shards.cluster.tell(&client, follow(detail, since));
    let first = updates(&shards.cluster.frames(&client)).remove(0);
    (client, first)
}

fn split(partition: u32) -> Operation {
    let partition = PartitionId(partition);
    super::map_operation(MapOperation::Split { partition })
}

#[test]
fn r67_a_new_layout_costs_few_bytes_unless_the_client_is_a_released_one() {
    let merge = KernelOperation::MergeRanges(MergeRanges {
        group: GROUP.to_owned(),
        partition: PartitionId(1),
        into: PartitionId(2),
    });
    let all = Vec::from_iter((0..300).map(|number| format!("name-{number}")));
    let all = Vec::from_iter(all.iter().map(String::as_str));
    let mut ranges = Shards::running(config(), 300, 1);
    ranges.cluster.raise_feature_level();
    let changes_of_names = [names::add(GROUP, &["new"]), names::drop(GROUP, &["name-7"])];
    for (mut shards, operations) in [
        (ranges, [split(0), merge.into()]),
        (Shards::named(config(), &all, 1), changes_of_names),
    ] {
        shards.pass(3000);
        let (router, _) = follower(&mut shards, MapDetail::Routing, None);
        let (owner, _) = follower(&mut shards, MapDetail::Full, None);
        let released = shards.cluster.open(server(3));
        watch(&mut shards, &released, MapDetail::Routing, None);
        shards.cluster.frames(&released);
        for operation in operations {
            shards.call(operation).unwrap();
            shards.pass(500);
            for (client, expected) in [
                (&router, 1..100),
                (&owner, 1..400),
                (&released, 3000..20_000),
            ] {
                let received = updates(&shards.cluster.frames(client));
                let bytes: usize = received.iter().map(|update| update.body.len()).sum();
                assert!(expected.contains(&bytes), "{bytes} is outside {expected:?}");
            }
        }
    }
}

#[test]
fn r67_a_resumption_is_a_difference_if_the_server_has_applied_the_removals() {
    let mut shards = Shards::running(config(), 4, 1);
    let has = Some(shards.cluster.last_zxid());
    for partition in [0, 4] {
        shards.call(split(partition)).unwrap();
    }
    let (_, update) = follower(&mut shards, MapDetail::Routing, has);
    let (body, removed) = update.decode::<RoutingBody>().unwrap();
    assert_eq!((update.base, body.partitions.len()), (has, 3));
    assert_eq!(removed.unwrap(), [0, 4].map(PartitionId));
    shards.cluster.replace_machine(server(3));
    let (_, whole) = follower(&mut shards, MapDetail::Routing, has);
    assert_eq!((whole.base, routing(&whole).partitions.len()), (None, 6));
    let (_, empty) = follower(&mut shards, MapDetail::Routing, Some(update.through));
    assert_eq!(empty.base, Some(update.through));
}

#[test]
fn r67_a_large_map_arrives_before_later_replies_although_each_step_changes_its_layout() {
    let all = Vec::from_iter((0..30_000).map(|number: u32| number.to_string()));
    let all = Vec::from_iter(all.iter().map(String::as_str));
    let mut shards = Shards::named(config(), &all[..1], 0);
    for chunk in all[1..].chunks(1000) {
        shards.call(names::add(GROUP, chunk)).unwrap();
    }
    let layout = shards.map().1.layout;
    let mut client = shards.cluster.open(server(1));
    shards
        .cluster
        .frame(client.server, client.stream, follow(MapDetail::Full, None));
    let (mut frames, mut steps) = (Vec::new(), 0);
    shards.cluster.run_with(|cluster| {
        frames.extend(cluster.frames(&client));
        if frames.is_empty() {
            cluster.send(&mut client, names::drop(GROUP, &[all[steps]]));
            steps += 1;
        }
        frames.is_empty()
    });
    assert_eq!(steps, 7, "the eighth step encodes the rest");
    assert!(
        frames
            .iter()
            .any(|it| matches!(it, ServerFrame::Reply { .. }))
    );
    let parts = updates(&frames[..8]);
    let bodies = Vec::from_iter(parts.iter().map(|it| it.decode::<FullBody>().unwrap().0));
    let map = bodies[0].map.as_ref().unwrap();
    assert!(map.layout > layout && bodies.iter().all(|it| it.layout == map.layout));
    let ids = bodies
        .iter()
        .flat_map(|it| &it.partitions)
        .map(|(id, _)| id.0);
    assert!(ids.eq(30_000 - map.partitions..30_000));
}

#[test]
fn r67_many_watchers_get_a_new_map_over_several_steps() {
    let mut shards = Shards::without_map(0);
    let clients = [(); 80].map(|()| follower(&mut shards, MapDetail::Full, None).0);
    let (config, layout) = (config(), super::Layout::Ranges(4000));
    let create = super::map_operation(MapOperation::Create { config, layout });
    shards.cluster.send(&mut shards.admin, create);
    let mut served = Vec::new();
    shards.cluster.run_with(|cluster| {
        let has_map = |client: &&Client| {
            updates(&cluster.frames(client))
                .iter()
                .any(|it| it.body.len() > 4000)
        };
        served.push(clients.iter().filter(has_map).count());
        false
    });
    assert!(
        served.iter().sum::<usize>() == 80 && !served.contains(&80),
        "{served:?}"
    );
}
