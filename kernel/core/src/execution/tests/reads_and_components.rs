//! Rules R20, R27, R31 and R32: reads, state hashes, components, and the limits on what a session
//! can own.

use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Operation, ReadOutcome, ReadRefusal, ServerFrame,
};
use folkmoot_proto::limits::{Limits, SESSION_END_MOUNT_BYTES, TXN_BYTES_MIN};
use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::servers::ServerRole;
use folkmoot_proto::{Digest, LogIndex, RequestId, Zxid};

use super::clients::{
    completed, create, create_ephemeral, get, invoke, invoke_with, mount, upload_chunk,
};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::execution::ExecutionAction;
use crate::state::View;

fn reads(frames: &[ServerFrame]) -> Vec<(u64, bool)> {
    let read = |frame: &ServerFrame| match frame {
        ServerFrame::ReadReply { id, result, .. } => {
            Some((id.0, matches!(result, Ok(ReadOutcome::Node { .. }))))
        }
        _ => None,
    };
    frames.iter().filter_map(read).collect()
}

/// A client can name a request that it never sends. Reads behind such a request are not checked
/// with each entry, and are served if the request arrives after all.
#[test]
fn r20_reads_behind_a_missing_request_cost_nothing() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for id in 0..100 {
        let after = RequestId(2 + id % 2);
        cluster.frame(server(1), client.stream, get(id, "/", after, false));
    }
    let looked_at = |cluster: &mut Cluster| {
        let execution = &cluster.server(server(1)).execution;
        execution.frontend.reads_looked_at()
    };
    assert_eq!(looked_at(&mut cluster), 0);
    cluster.call_ok(&mut client, create("/a"));
    assert_eq!(looked_at(&mut cluster), 0);
    assert_eq!(reads(&cluster.frames(&client)), []);
    cluster.submit(&mut client, create("/b"));
    assert_eq!(reads(&cluster.frames(&client)).len(), 50);
    assert_eq!(looked_at(&mut cluster), 0);
}

#[test]
pub(super) fn r20_a_read_is_served_behind_the_request_that_it_names() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    let id = cluster.send(&mut client, create("/a"));
    cluster.frame(server(2), client.stream, get(1, "/a", id, false));
    cluster.tell(&client, get(2, "/a", RequestId::ZERO, false));
    assert_eq!(reads(&cluster.frames(&client)), [(2, false)]);
    cluster.commit_one();
    assert_eq!(reads(&cluster.frames(&client)), [(1, true)]);
}

/// The client moves, repeats two requests, and reads behind the second.
#[test]
pub(super) fn r20_a_read_after_a_move_waits_for_the_answer_too() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    for path in ["/a", "/b"] {
        cluster.call_ok(&mut client, create(path));
    }
    let moved = cluster.resume(&client, server(3));
    cluster.send_as(&moved, RequestId(1), create("/a"));
    cluster.tell(&moved, get(1, "/b", RequestId(2), false));
    assert_eq!(reads(&cluster.frames(&moved)), []);
    cluster.submit_as(&moved, RequestId(2), create("/b"));
    let frames = cluster.frames(&moved);
    assert_matches!(
        frames.as_slice(),
        [ServerFrame::Reply { .. }, ServerFrame::ReadReply { .. }]
    );
}

#[test]
pub(super) fn r20_a_linearizable_read_waits_for_its_index_and_asks_again_when_it_is_lost() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    let reader = cluster.open(server(3));
    cluster.server(server(3)).lags = true;
    cluster.call_ok(&mut client, create("/a"));
    cluster.hold_barriers = true;
    cluster.tell(&reader, get(1, "/a", RequestId::ZERO, true));
    cluster.elect(server(2));
    cluster.hold_barriers = false;
    cluster.run();
    assert_eq!(reads(&cluster.frames(&reader)), []);
    cluster.tell(&reader, get(2, "/a", RequestId::ZERO, true));
    cluster.answer_barriers();
    cluster.run();
    assert_eq!(reads(&cluster.frames(&reader)), []);
    cluster.catch_up(server(3));
    assert_eq!(reads(&cluster.frames(&reader)).last(), Some(&(2, true)));
}

#[test]
pub(super) fn r20_a_linearizable_read_without_a_leader_is_refused() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.depose();
    cluster.tell(&client, get(1, "/a", RequestId::ZERO, true));
    let frames = cluster.frames(&client);
    assert_matches!(
        frames.as_slice(),
        [ServerFrame::ReadReply {
            result: Err(ReadRefusal::NoLeader),
            ..
        }]
    );
}

/// A snapshot replaces the state of a server, and thereby its machine, within the same run of the
/// process.
#[test]
pub(super) fn r20_a_replaced_machine_reuses_no_barrier_id() {
    let (mut cluster, reader) = Cluster::with_client(3, server(2));
    cluster.hold_barriers = true;
    cluster.tell(&reader, get(1, "/a", RequestId::ZERO, true));
    let (_, before) = cluster.barriers.pop_front().expect("a barrier");
    cluster.replace_machine(server(2));
    let reader = cluster.resume(&reader, server(2));
    cluster.barriers.clear();
    cluster.tell(&reader, get(2, "/a", RequestId::ZERO, true));
    let (_, after) = cluster.barriers.pop_front().expect("a barrier");
    assert!(after.sequence > before.sequence, "{before:?} {after:?}");
}

#[test]
pub(super) fn r27_one_different_hash_raises_an_alarm_and_a_majority_stops_the_server() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    while cluster.log.len() < 1023 {
        cluster.call_ok(&mut client, Operation::Sync);
        client.acked = RequestId(client.next.0 - 1);
    }
    cluster.call_ok(&mut client, Operation::Sync);
    assert_eq!(cluster.others, []);
    let index = LogIndex(1024);
    let report_hash = |cluster: &mut Cluster, from| {
        let now = cluster.now();
        let report = ExecutionMessage::StateHash {
            index,
            zxid: Zxid(1),
            hash: 1,
        };
        let execution = &mut cluster.server(server(1)).execution;
        execution.handle_peer(now, from, report);
        cluster.run();
    };
    report_hash(&mut cluster, server(2));
    let alarm = ExecutionAction::HashAlarm {
        peer: server(2),
        index,
    };
    assert_eq!(cluster.others, [(server(1), alarm)]);
    report_hash(&mut cluster, server(3));
    assert!(matches!(
        cluster.others.last(),
        Some((_, ExecutionAction::Stop { .. }))
    ));
}

#[test]
fn r27_an_observer_with_another_state_stops() {
    let mut cluster = Cluster::new(5);
    let mut servers = cluster.state(server(1)).servers().clone();
    for record in &mut servers.servers[3..] {
        record.role = ServerRole::Observer;
    }
    cluster.change_servers(&servers);
    let mut client = cluster.open(server(1));
    let observer = cluster.server(server(4)).execution.state_mut();
    observer.damage();
    while cluster.log.len() < 1024 {
        assert_eq!(cluster.others, []);
        cluster.call_ok(&mut client, Operation::Sync);
        client.acked = RequestId(client.next.0 - 1);
    }
    let stops = |(_, action): &&(_, _)| matches!(action, ExecutionAction::Stop { .. });
    let stopped = cluster.others.iter().filter(stops).map(|(id, _)| *id);
    assert_eq!(stopped.collect::<Vec<_>>(), [server(4)]);
}

#[test]
pub(super) fn r31_a_bad_component_is_refused_and_its_upload_is_dropped() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let bytes = b"bad ".repeat(2000);
    let digest = Digest::sha256(&bytes);
    let chunk = |offset: u32, data: &[u8]| upload_chunk(digest, 8000, offset, data.to_vec());
    let (first, second) = bytes.split_at(5000);
    assert_eq!(
        cluster.call(&mut client, chunk(0, first)),
        Ok(Outcome::ChunkStored)
    );
    let gap = cluster.call(&mut client, chunk(5001, &second[1..]));
    assert_matches!(gap, Err(Refusal::ComponentRefused { .. }));
    let name = "bad".to_owned();
    let install = Operation::Install { digest, name };
    let early = cluster.call(&mut client, install.clone());
    assert_matches!(early, Err(Refusal::ComponentRefused { .. }));
    assert_eq!(
        cluster.call(&mut client, chunk(5000, second)),
        Ok(Outcome::ChunkStored)
    );
    cluster.call_waiting(&mut client, install);
    let reply = completed(cluster.next_frame(&client));
    assert_matches!(reply, Err(Refusal::ComponentRefused { .. }));
    assert!(cluster.state(server(1)).upload(digest).is_none());
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r31_an_unfinished_upload_is_dropped_with_its_session() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let digest = Digest([3; 32]);
    let chunk = upload_chunk(digest, 9000, 0, vec![1; 4096]);
    cluster.call_ok(&mut client, chunk);
    cluster.submit(&mut client, Operation::CloseSession);
    assert!(cluster.state(server(1)).upload(digest).is_none());
    assert_eq!(cluster.state(server(1)).counters().component_bytes, 0);
}

#[test]
pub(super) fn r31_mounts_cannot_nest_and_need_an_installed_component() {
    let (mut cluster, mut client) = Cluster::with_mount("lock", "/a");
    cluster.call_ok(&mut client, create("/b"));
    cluster.install_and_mount(&mut client, "hostile", "/b/c");
    let digest = Digest::sha256(b"lock");
    let mut mount = |path: &str, digest| cluster.call(&mut client, mount(path, digest, b""));
    for path in ["/a/x", "/b"] {
        let refused = mount(path, digest);
        assert_matches!(refused, Err(Refusal::MountExists { .. }));
    }
    let refused = mount("/folkmoot/x", digest);
    assert_matches!(refused, Err(Refusal::Reserved { .. }));
    let refused = mount("/d", Digest([9; 32]));
    assert_matches!(refused, Err(Refusal::UnknownComponent { .. }));
    assert_eq!(
        mount("/a", Digest::sha256(b"hostile")),
        Ok(Outcome::Mounted)
    );
}

#[test]
pub(super) fn r32_the_ephemeral_nodes_of_a_session_are_limited() {
    let limits = Limits {
        session_ephemerals_max: 2,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    for path in ["/a", "/b"] {
        cluster.call_ok(&mut client, create_ephemeral(path));
    }
    let refused = cluster.call(&mut client, create_ephemeral("/c"));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
}

/// A session whose end does not fit into an entry would live forever. This one owns as much as it
/// can, with the smallest limit for transactions, and the largest possible number of mounts gets an
/// event.
#[test]
pub(super) fn r32_the_largest_session_ends_in_one_entry() {
    let limits = Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        mounts_max: TXN_BYTES_MIN / 8 / SESSION_END_MOUNT_BYTES,
        ..Limits::default()
    };
    let mounts = limits.mounts_max - 1;
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    cluster.install_and_mount(&mut client, "hostile", "/h");
    for number in 0..mounts {
        client.acked = RequestId(client.next.0 - 1);
        let (path, digest) = (format!("/m{number}"), Digest::sha256(b"hostile"));
        let mount = mount(&path, digest, b"");
        assert_eq!(cluster.call(&mut client, mount), Ok(Outcome::Mounted));
        let followed = cluster.call(&mut client, invoke(&path, "follow"));
        assert_eq!(followed, Ok(Outcome::Invoked(Vec::new())));
    }
    let name = "n".repeat(200);
    let mut nodes = 0;
    loop {
        client.acked = RequestId(client.next.0 - 1);
        match cluster.call(&mut client, create_ephemeral(&format!("/h/{name}{nodes}"))) {
            Ok(_) => nodes += 1,
            Err(Refusal::TooLarge { .. }) => break,
            Err(other) => panic!("{other:?}"),
        }
    }
    let mut waits = 0;
    let payload = vec![7; 1024];
    loop {
        client.acked = RequestId(client.next.0 - 1);
        let wait = invoke_with("/h", "wait", payload.clone());
        match cluster.call(&mut client, wait) {
            Ok(_) => waits += 1,
            Err(Refusal::TooLarge { .. }) => break,
            Err(other) => panic!("{other:?}"),
        }
    }
    assert!(nodes > 400 && waits > 200, "{nodes} {waits}");
    assert_eq!(
        cluster.call(&mut client, Operation::CloseSession),
        Ok(Outcome::SessionClosed)
    );
    let left = cluster.state(server(1)).children("/h", None, 10_000);
    assert!(!left.iter().any(|path| path.starts_with(&name)));
}

#[test]
fn a_bad_timeout_is_refused_before_anything_is_logged() {
    let mut cluster = Cluster::new(1);
    let before = cluster.log.len();
    let stream = cluster.new_stream();
    let secret = cluster.new_secret();
    let timeout_ms = 10;
    cluster.frame(server(1), stream, ClientFrame::Open { secret, timeout_ms });
    cluster.run();
    let frames = cluster.frames_of(stream);
    assert_matches!(
        frames.as_slice(),
        [ServerFrame::AttachRefused(AttachRefused::BadTimeout { .. })]
    );
    assert_eq!(cluster.log.len(), before);
}
