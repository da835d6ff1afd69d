//! Rules R12 and R16 under load: sessions expire and mounts get their events, however much others
//! write.

use folkmoot_proto::RequestId;
use folkmoot_proto::client::{ServerFrame, TreeOperation};

use super::clients::{Client, create, invoke};
use super::cluster::{Cluster, Proposals, server};
use crate::state::View;

/// Number of unanswered requests of each writer: three writers fill the leader's queue many times
/// over.
const WINDOW: u64 = 100;

/// Keeps the writer's window full, and its session alive.
fn write_on(cluster: &mut Cluster, writer: &mut Client) {
    for frame in cluster.frames(writer) {
        if let ServerFrame::Reply { id, reply, .. } = frame {
            assert!(reply.is_ok(), "{reply:?}");
            writer.acked = id;
        }
    }
    while writer.next.0 <= writer.acked.0 + WINDOW {
        let set = TreeOperation::set("/w", vec![7; 4096], None).into();
        cluster.send(writer, set);
    }
    cluster.heartbeat(writer, writer.next.0);
}

#[test]
pub(super) fn r16_a_session_expires_and_its_mount_is_notified_under_saturating_writes() {
    let (mut cluster, mut admin) = Cluster::with_mount("lock", "/l");
    cluster.call_ok(&mut admin, create("/w"));
    let mut holder = cluster.open_for(server(1), 1_000);
    let mut waiter = cluster.open(server(1));
    cluster.call_ok(&mut holder, invoke("/l", "acquire"));
    cluster.call_waiting(&mut waiter, invoke("/l", "acquire"));
    let mut writers: Vec<_> = (0..3).map(|_| cluster.open(server(1))).collect();
    cluster.proposals = Proposals::Hold;
    let mut completed = false;
    for _ in 0..300 {
        cluster.now = cluster.now.plus_millis(5);
        for writer in &mut writers {
            write_on(&mut cluster, writer);
        }
        cluster.run();
        cluster.commit_one();
        let frames = cluster.frames(&waiter);
        completed |= frames
            .iter()
            .any(|frame| matches!(frame, ServerFrame::Completion { .. }));
    }
    assert!(cluster.state(server(1)).session(holder.session).is_none());
    assert!(completed, "the waiter was not granted the lock");
    assert!(writers.iter().all(|writer| writer.acked > RequestId(1000)));
}

/// Heartbeats may be waiting in the socket of a stalled network stage.
#[test]
pub(super) fn r16_no_session_expires_before_a_round_that_began_after_its_deadline() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    cluster.hold_barriers = true;
    cluster.pass_ms(10_500);
    assert!(cluster.state(server(1)).session(client.session).is_some());
    cluster.heartbeat(&client, 1);
    cluster.hold_barriers = false;
    cluster.answer_barriers();
    cluster.pass_ms(9_000);
    assert_eq!(cluster.acknowledged(&client), [1]);
    assert!(cluster.state(server(1)).session(client.session).is_some());
    cluster.pass_ms(2_000);
    assert!(cluster.state(server(1)).session(client.session).is_none());
}

/// Consensus refuses a large batch while another one is in flight. After a new timeout, a busy
/// leader would have one in flight again.
#[test]
fn r53_a_refused_expiry_is_repeated_at_once() {
    let mut cluster = Cluster::new(3);
    let dead = cluster.open_for(server(2), 2_000);
    let is_open = |cluster: &Cluster| cluster.state(server(1)).session(dead.session).is_some();
    cluster.proposals = Proposals::Hold;
    cluster.pass_ms(3 * 2_000 + 100);
    cluster.proposals = Proposals::Commit;
    assert!(is_open(&cluster));
    cluster.refuse_one();
    cluster.pass_ms(100);
    assert!(!is_open(&cluster));
}
