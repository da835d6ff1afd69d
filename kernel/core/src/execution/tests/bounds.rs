//! No client or plugin can bring the cluster, a mount or a session to a standstill. Proposals and
//! forwarded requests fit into frames (rule R5), due work gets its turn under any load (rules R7,
//! R12, R16), and everything that waits is limited.

use folkmoot_proto::client::{
    ClientFrame, NodeKind, Operation, Query, Read, ReadRefusal, ServerFrame, TreeOperation,
};
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::limits::{
    BATCH_BYTES_TARGET, FRAME_BYTES_MAX, Limits, MOUNT_EVENT_BYTES_MAX, TXN_BYTES_MIN,
};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::reply::{Outcome, Refusal, TreeOutcome};
use folkmoot_proto::{Digest, LogIndex, ReadId, RequestId, Ticket, frame};
use folkmoot_replication::consensus::ConsensusEvent;

use super::clients::{
    Client, completed, create, invoke, invoke_with, map_write, mount, replies, upload_chunk,
};
use super::cluster::{Cluster, Proposals, server};
use crate::execution::ExecutionAction;
use crate::state::View;

fn value(path: &str, bytes: usize) -> Operation {
    TreeOperation::create(path, vec![7; bytes], NodeKind::PERSISTENT_SEQUENTIAL).into()
}

/// While too few disks have room, clients' writes are refused, except for those that end or delete
/// something. Reads and sessions, including new ones, continue.
#[test]
fn full_disks_refuse_writes() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    let allow = |cluster: &mut Cluster, allowed| {
        let now = cluster.now();
        let execution = &mut cluster.server(server(1)).execution;
        let term = execution.leader.as_ref().expect("it leads").term();
        let event = ConsensusEvent::WritesAllowed { term, allowed };
        execution.handle_consensus(now, event);
    };
    allow(&mut cluster, false);
    let refused = cluster.call(&mut client, create("/b"));
    assert_eq!(refused, Err(Refusal::DiskFull));
    let mut other = cluster.open(server(3));
    let delete = TreeOperation::delete("/a", None).into();
    let deleted = cluster.call(&mut other, delete);
    assert_eq!(deleted, Ok(Outcome::Tree(TreeOutcome::Deleted)));
    let check = Operation::Multi(vec![TreeOperation::check("/", None)]);
    assert!(cluster.call(&mut other, check).is_ok());
    let set = Operation::Multi(vec![TreeOperation::set("/", "", None)]);
    assert_eq!(cluster.call(&mut other, set), Err(Refusal::DiskFull));
    let report = MapOperation::Report {
        member: "m".to_owned(),
        reports: Vec::new(),
    };
    let reported = cluster.call(&mut other, map_write("g", report));
    assert_ne!(
        reported,
        Err(Refusal::DiskFull),
        "a move waits for the report"
    );
    allow(&mut cluster, true);
    cluster.call_ok(&mut client, create("/b"));
}

/// Rule R26: the changes since the last checkpoint are limited. At the limit, execution requests no
/// entries until a checkpoint is taken.
#[test]
fn r26_a_checkpoint_that_falls_behind_holds_entries_back() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let config = &mut cluster.server(server(1)).execution.cx.config;
    config.dirty_bytes_max = 50_000;
    for _ in 0..20 {
        let before = cluster.server(server(1)).execution.newly_applied();
        assert_eq!(before, Some(LogIndex(cluster.log.len() as u64)));
        cluster.submit(&mut client, value("/v", 2000));
    }
    for _ in 0..10 {
        cluster.submit(&mut client, value("/v", 2000));
    }
    let execution = &mut cluster.server(server(1)).execution;
    assert_eq!(execution.newly_applied(), None);
    assert!(!execution.state_mut().take_delta().changes.is_empty());
    assert_eq!(
        execution.newly_applied(),
        Some(execution.state().position().index)
    );
}

/// A server that gets entries by a snapshot reports them as applied, even if no entry follows.
#[test]
fn r26_the_entries_of_a_snapshot_are_reported_as_applied() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    let execution = &mut cluster.server(server(2)).execution;
    let before = execution.newly_applied().expect("applied entries");
    cluster.call_ok(&mut client, create("/a"));
    cluster.replace_machine(server(2));
    let execution = &mut cluster.server(server(2)).execution;
    let applied = execution.state().position().index;
    assert!(applied > before);
    assert_eq!(execution.newly_applied(), Some(applied));
}

/// A transaction of 4 MB follows others that have begun to fill a batch.
#[test]
fn r5_every_batch_fits_into_a_frame() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    cluster.proposals = Proposals::Hold;
    for _ in 0..2 {
        cluster.submit(&mut client, create("/a"));
    }
    for _ in 0..200 {
        cluster.send(&mut client, value("/v", 1000));
    }
    cluster.send(&mut client, invoke_with("/h", "write", vec![4]));
    cluster.submit(&mut client, create("/b"));
    while let Some(batch) = cluster.proposed.front() {
        let bytes = batch.payload.len();
        let txns = batch.last_zxid.0 - batch.base_zxid.0;
        assert!(bytes < FRAME_BYTES_MAX * 9 / 10, "{bytes} bytes");
        assert!(
            txns == 1 || bytes <= BATCH_BYTES_TARGET + 4096,
            "{bytes} bytes of {txns}"
        );
        cluster.commit_one();
    }
    assert_eq!(replies(&cluster.frames(&client)).len(), 204);
}

/// The leader's data on a session is removed when the session ends, even if it had sent a request
/// too early.
#[test]
fn a_leader_forgets_sessions_that_have_ended() {
    let mut cluster = Cluster::new(3);
    for _ in 0..10 {
        let client = cluster.open_for(server(2), 1_000);
        cluster.forward(&client, 7, Operation::Sync);
        cluster.run();
    }
    let kept = |cluster: &mut Cluster| {
        let leader = cluster.server(server(1)).execution.leader.as_ref();
        leader.map(crate::execution::leader::Leader::sessions_kept)
    };
    assert_eq!(kept(&mut cluster), Some(10));
    cluster.pass_ms(3_000);
    assert_eq!(cluster.state(server(1)).counters().sessions, 0);
    assert_eq!(kept(&mut cluster), Some(0));
}

#[test]
fn r5_a_plugins_writes_and_reply_fit_into_one_transaction() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    let reply = cluster.call(&mut client, invoke_with("/h", "write-and-reply", vec![4]));
    assert_matches!(reply, Err(Refusal::PluginFault { .. }));
    assert!(cluster.state(server(1)).node("/h/w0").is_none());
    let reply = cluster.call(&mut client, invoke_with("/h", "write-and-reply", vec![2]));
    assert_matches!(reply, Ok(Outcome::Invoked(_)));
}

/// Each timer fits into a transaction, but all that are due together do not.
#[test]
fn r12_timers_that_exceed_one_transaction_still_fire() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    for name in 0..5 {
        let payload = vec![name; 1_000_000];
        cluster.call_ok(&mut client, invoke_with("/h", "timer", payload));
    }
    cluster.pass_ms(1000);
    assert_eq!(cluster.server(server(1)).plugins.received.len(), 5);
}

#[test]
fn r2_forwarded_requests_fit_into_a_frame() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let mut sent = Vec::new();
    for _ in 0..8 {
        cluster.send(&mut client, value("/v", 1_000_000));
    }
    let execution = &mut cluster.server(server(2)).execution;
    while let Some(action) = execution.poll_action() {
        sent.push(action);
    }
    let requests = sent.iter().filter_map(|action| match action {
        ExecutionAction::ToPeer { message, .. } => Some(message),
        _ => None,
    });
    let mut count = 0;
    for message in requests {
        let bytes = frame::to_bytes(message).expect("bytes").len();
        assert!(bytes < FRAME_BYTES_MAX * 9 / 10, "{bytes} bytes");
        if let ExecutionMessage::ToLeader(LeaderMessage::Requests { requests, .. }) = message {
            count += requests.len();
        }
    }
    assert_eq!(count, 8);
    cluster.submit(&mut client, value("/v", FRAME_BYTES_MAX - 1000));
    let closing = cluster.frames(&client).pop();
    assert_matches!(closing, Some(ServerFrame::Closing { .. }));
}

fn upload(cluster: &mut Cluster, client: &mut Client, bytes: &[u8]) -> Operation {
    let digest = Digest::sha256(bytes);
    let chunk = upload_chunk(
        digest,
        u32::try_from(bytes.len()).expect("small"),
        0,
        bytes.to_vec(),
    );
    assert_eq!(cluster.call(client, chunk), Ok(Outcome::ChunkStored));
    Operation::Install {
        digest,
        name: "a component".to_owned(),
    }
}

/// A component is refused, and uploaded again under the same leader.
#[test]
fn r31_a_component_that_was_refused_is_examined_again() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for _ in 0..2 {
        let install = upload(&mut cluster, &mut client, b"bad");
        cluster.call_waiting(&mut client, install);
        let reply = completed(cluster.next_frame(&client));
        assert!(reply.is_err(), "{reply:?}");
    }
}

/// A component's description is larger than its node can be. The client is notified, and the upload
/// is dropped.
#[test]
fn r31_a_component_that_cannot_be_installed_is_refused() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.hold_examinations = true;
    let install = upload(&mut cluster, &mut client, b"lock");
    cluster.call_waiting(&mut client, install);
    let (now, digest) = (cluster.now(), Digest::sha256(b"lock"));
    let ticket = folkmoot_proto::Ticket(cluster.last_zxid().0);
    let execution = &mut cluster.server(server(1)).execution;
    execution.handle_examined(now, (digest, ticket), Ok("x".repeat(1024 * 1024)));
    cluster.run();
    let reply = completed(cluster.frames(&client).pop());
    assert_matches!(reply, Err(Refusal::ComponentRefused { .. }));
    assert!(cluster.state(server(1)).upload(digest).is_none());
    let execution = &cluster.server(server(1)).execution;
    let leader = execution.leader.as_ref().expect("it leads");
    assert_eq!(leader.examining(), 0);
}

/// Each control character in a configuration takes six bytes in JSON.
#[test]
fn a_configuration_fits_into_the_node_of_its_mount() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let digest = cluster.install(&mut client, "lock");
    let mut mount = |config: Vec<u8>| cluster.call(&mut client, mount("/lock", digest, &config));
    let refused = mount(vec![1; 200_000]);
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    assert_eq!(mount(vec![1; 100_000]), Ok(Outcome::Mounted));
    assert_eq!(mount(vec![b'x'; 1_000_000]), Ok(Outcome::Mounted));
}

/// Many sessions wait at a mount that is removed.
#[test]
fn r32_the_waits_of_a_mount_end_in_one_transaction() {
    let limits = Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut admin = cluster.open(server(1));
    cluster.install_and_mount(&mut admin, "hostile", "/h");
    let mut waiting = 0;
    for _ in 0..20 {
        let mut client = cluster.open(server(1));
        for _ in 0..300 {
            let reply = cluster.call(&mut client, invoke("/h", "wait"));
            waiting += u32::from(matches!(reply, Ok(Outcome::Waiting(_))));
        }
    }
    assert!((4_000..6_000).contains(&waiting), "{waiting} wait");
    let path = "/h".to_owned();
    let unmounted = cluster.call(&mut admin, Operation::Unmount { path });
    assert_eq!(unmounted, Ok(Outcome::Unmounted));
    assert_eq!(cluster.state(server(1)).counters().waits, 0);
}

/// Timers of a megabyte each fire while their plugin faults. They become one `resync` event before
/// they fill the memory.
#[test]
fn r12_the_events_of_a_mount_are_limited_in_bytes() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    cluster.server(server(1)).plugins.faults_left = 1_000;
    for name in 0..40 {
        let payload = vec![name; 1_000_000];
        let set = cluster.call(&mut client, invoke_with("/h", "timer", payload));
        assert_matches!(set, Ok(Outcome::Invoked(_)));
        cluster.pass_ms(100);
        let state = cluster.state(server(1));
        let mount = state.mount_at("/h").expect("it is mounted").id;
        let bytes = state.event_queue(mount).bytes;
        assert!(bytes <= MOUNT_EVENT_BYTES_MAX, "{bytes} bytes");
    }
    cluster.server(server(1)).plugins.faults_left = 0;
    cluster.pass_ms(15_000);
    let received = &cluster.server(server(1)).plugins.received;
    assert_eq!(received.first(), Some(&MountEvent::Resync));
    let mount = cluster
        .state(server(1))
        .mount_at("/h")
        .expect("it is mounted");
    assert_eq!(cluster.state(server(1)).event_queue(mount.id).bytes, 0);
}

/// The leader fails during the examination, and nothing else happens in the cluster.
#[test]
fn r31_a_new_leader_repeats_an_unfinished_examination() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(3));
    cluster.hold_examinations = true;
    let install = upload(&mut cluster, &mut client, b"lock");
    cluster.call_waiting(&mut client, install);
    cluster.hold_examinations = false;
    cluster.change_leader(server(2));
    let reply = completed(cluster.frames(&client).pop());
    assert_matches!(reply, Ok(Outcome::Installed));
}

fn keep_alive(cluster: &mut Cluster, client: &Client, seconds: u64) {
    for _ in 0..seconds / 5 {
        cluster.heartbeat(client, 1);
        cluster.pass_ms(5000);
    }
}

#[test]
pub(super) fn r31_an_upload_without_progress_is_dropped() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    let digest = Digest([3; 32]);
    let chunk = |offset| upload_chunk(digest, 20_000, offset, vec![1; 5000]);
    for _ in 0..2 {
        let taken = cluster.call(&mut client, chunk(0));
        assert_eq!(taken, Ok(Outcome::ChunkStored), "an upload can be repeated");
    }
    keep_alive(&mut cluster, &client, 50);
    cluster.elect(server(2));
    keep_alive(&mut cluster, &client, 5);
    let again = cluster.resume(&client, server(2));
    let mut client = Client {
        next: client.next,
        ..again
    };
    assert_eq!(
        cluster.call_again(&mut client, chunk(5000)),
        Ok(Outcome::ChunkStored)
    );
    keep_alive(&mut cluster, &client, 50);
    assert!(cluster.state(server(1)).upload(digest).is_some());
    keep_alive(&mut cluster, &client, 15);
    assert!(cluster.state(server(1)).upload(digest).is_none());
    assert_eq!(cluster.state(server(3)).counters().component_bytes, 0);
}

#[test]
fn r32_a_session_has_few_uploads_and_their_chunks_are_large() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let mut taken = 0;
    for number in 0..20 {
        let chunk = upload_chunk(Digest([number; 32]), 10_000, 0, vec![0; 5000]);
        taken += u32::from(cluster.call(&mut client, chunk).is_ok());
    }
    assert_eq!(taken, 8);
    let tiny = upload_chunk(Digest([1; 32]), 10_000, 5000, vec![0]);
    let refused = cluster.call(&mut client, tiny);
    assert_matches!(refused, Err(Refusal::ComponentRefused { .. }));
}

/// One session's reads wait for a request that is never sent. Another session's reads are served.
#[test]
fn r2_reads_of_one_session_leave_room_for_those_of_others() {
    let (mut cluster, client) = Cluster::with_client(1, server(1));
    let other = cluster.open(server(1));
    let read = |id: u64, after: u64| {
        ClientFrame::Read(Read {
            id: ReadId(id),
            after: RequestId(after),
            linearizable: false,
            query: Query::Exists {
                path: "/".to_owned(),
            },
        })
    };
    for id in 0..20_000 {
        cluster.frame(server(1), client.stream, read(id, u64::MAX));
    }
    cluster.tell(&other, read(1, 0));
    let served = cluster.frames(&other);
    assert_matches!(
        served.as_slice(),
        [ServerFrame::ReadReply { result: Ok(_), .. }]
    );
    let refused = cluster.frames(&client);
    assert_matches!(
        refused.first(),
        Some(ServerFrame::ReadReply {
            result: Err(ReadRefusal::TooManyReads),
            ..
        })
    );
}

#[test]
fn r7_the_tickets_of_an_acknowledgement_are_limited() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let acknowledge = |count: u64| Operation::AcknowledgeCompletions {
        tickets: (0..count).map(Ticket).collect(),
    };
    assert_eq!(
        cluster.call(&mut client, acknowledge(1000)),
        Ok(Outcome::Acknowledged)
    );
    let refused = cluster.call(&mut client, acknowledge(100_000));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
}
