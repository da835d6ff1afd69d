//! Rule R51: the state and the replies to reads have limits in bytes.

use folkmoot_proto::RequestId;
use folkmoot_proto::client::{NodeKind, Operation, ReadRefusal, ServerFrame, TreeOperation};
use folkmoot_proto::reply::Reply;

use super::clients::{Client, create, create_sized, get, invoke};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View;

fn size(cluster: &Cluster) -> u64 {
    cluster.state(server(1)).counters().bytes
}

fn limit(cluster: &mut Cluster, bytes: u64) {
    cluster.server(server(1)).execution.set_state_limit(bytes);
}

/// Calls as a client does that acknowledges its replies.
fn call(cluster: &mut Cluster, client: &mut Client, operation: Operation) -> Reply {
    client.acked = RequestId(client.next.0 - 1);
    cluster.call(client, operation)
}

fn is_full(reply: Reply) -> bool {
    reply.is_err_and(|refusal| refusal.code() == "memory-full")
}

#[test]
fn r51_growth_is_refused_until_nodes_are_deleted() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let room = size(&cluster) + 25_000;
    limit(&mut cluster, room);
    let mut call = |operation| call(&mut cluster, &mut client, operation);
    let set = |bytes| TreeOperation::set("/a", vec![1; bytes], None);
    call(create_sized("/a", 10_000)).expect("created");
    call(create_sized("/b", 10_000)).expect("created");
    assert!(is_full(call(create_sized("/c", 10_000))));
    assert!(is_full(call(set(20_000).into())));
    assert!(is_full(call(Operation::Multi(vec![set(20_000)]))));
    let larger = TreeOperation::create("/c", vec![1; 20_000], NodeKind::PERSISTENT);
    let replace = Operation::Multi(vec![TreeOperation::delete("/b", None), larger]);
    assert!(is_full(call(replace)));
    call(set(10_000).into()).expect("no growth");
    call(TreeOperation::delete("/b", None).into()).expect("deleted");
    call(create_sized("/c", 10_000)).expect("created");
    assert_same_state(&cluster);
}

/// A release moves the lock to the next waiter, which creates a node.
#[test]
fn r51_a_state_beyond_its_limit_still_releases_locks_and_keeps_sessions() {
    let mut cluster = Cluster::new(3);
    let (mut holder, mut waiter) = (cluster.open(server(2)), cluster.open(server(3)));
    cluster.install_and_mount(&mut holder, "lock", "/locks");
    let acquire = || invoke("/locks", "acquire");
    call(&mut cluster, &mut holder, acquire()).expect("granted");
    call(&mut cluster, &mut waiter, acquire()).expect("queued");
    limit(&mut cluster, 0);
    assert!(is_full(call(&mut cluster, &mut holder, create("/a"))));
    call(&mut cluster, &mut holder, create("/folkmoot-join-4")).expect("a server can join");
    let mut third = cluster.open(server(1));
    assert!(is_full(call(&mut cluster, &mut third, acquire())));

    call(&mut cluster, &mut holder, invoke("/locks", "release")).expect("released");
    let granted = cluster.next_frame(&waiter);
    assert_matches!(granted, Some(ServerFrame::Completion { .. }));
    cluster.heartbeat(&waiter, 1);
    cluster.pass_ms(100);
    assert_eq!(cluster.acknowledged(&waiter), [1]);
    let path = "/locks".to_owned();
    call(&mut cluster, &mut holder, Operation::Unmount { path }).expect("removed");
}

#[test]
fn r51_the_size_follows_the_content_and_is_the_same_everywhere() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let delete = || TreeOperation::delete("/a", None).into();
    call(&mut cluster, &mut client, create("/a")).expect("created");
    call(&mut cluster, &mut client, delete()).expect("deleted");
    let empty = size(&cluster);
    call(&mut cluster, &mut client, create_sized("/a", 50_000)).expect("created");
    assert!((50_000..51_000).contains(&(size(&cluster) - empty)));
    cluster.replace_machine(server(3));
    cluster.run();
    assert_eq!(cluster.state(server(3)).counters().bytes, size(&cluster));
    call(&mut cluster, &mut client, delete()).expect("deleted");
    assert_eq!(size(&cluster), empty);
}

#[test]
fn r51_sessions_keep_few_replies_once_the_excess_is_used() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    limit(&mut cluster, 0);
    let mut others: Vec<_> = (0..10).map(|_| cluster.open(server(1))).collect();
    for other in &mut others {
        for _ in 0..2000 {
            cluster.send(other, Operation::Sync);
        }
        cluster.run();
    }
    assert!(size(&cluster) < 1_100_000, "{}", size(&cluster));
    call(&mut cluster, &mut client, Operation::Sync).expect("an answer");
}

/// Reads that wait for one write become ready together, and each would copy the value.
#[test]
fn r51_a_burst_of_large_reads_is_refused_in_part() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.server(server(1)).execution.cx.config.read_bytes_max = 25_000;
    let after = cluster.send(&mut client, create_sized("/a", 10_000));
    for id in 1..=5 {
        cluster.frame(server(1), client.stream, get(id, "/a", after, false));
    }
    cluster.run();
    let refusals = cluster
        .frames(&client)
        .into_iter()
        .filter_map(|frame| match frame {
            ServerFrame::ReadReply { result, .. } => Some(result.err()),
            _ => None,
        });
    let refused = || Some(ReadRefusal::TooManyReads);
    let expected = [None, None, None, refused(), refused()];
    assert_eq!(refusals.collect::<Vec<_>>(), expected);
}

#[test]
fn r51_a_changed_node_counts_against_the_allowance_with_its_latest_size() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.server(server(1)).execution.set_allowance(50_000);
    cluster.call_ok(&mut client, create("/a"));
    for (bytes, has_room) in [(40_000, true), (40_000, true), (50_000, false), (0, true)] {
        let set = TreeOperation::set("/a", vec![1; bytes], None);
        cluster.call_ok(&mut client, set.into());
        let applied = cluster.server(server(1)).execution.newly_applied();
        assert_eq!(applied.is_some(), has_room, "{bytes}");
    }
}
