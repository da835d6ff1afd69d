//! Work that requests share: batches, read barriers and checkpoints.

use folkmoot_proto::client::{ClientFrame, Operation, Query, Read, TreeOperation};
use folkmoot_proto::{ReadId, RequestId};

use super::clients::{Client, create, invoke, replies};
use super::cluster::{Cluster, Proposals, server};

const LINGER_MS: u64 = 5;

/// Returns a cluster whose batches linger, the holder of a lock, and another client.
fn lingering() -> (Cluster, Client, Client) {
    let mut cluster = Cluster::new(1);
    let (mut holder, other) = (cluster.open(server(1)), cluster.open(server(1)));
    cluster.install_and_mount(&mut holder, "lock", "/lock");
    let config = &mut cluster.server(server(1)).execution.cx.config;
    config.batch_linger_ms = LINGER_MS;
    // On an idle cluster, no time has to pass for this.
    cluster.call_ok(&mut holder, invoke("/lock", "acquire"));
    (cluster, holder, other)
}

#[test]
fn a_request_that_queues_shares_its_batch_with_the_release() {
    let (mut cluster, mut holder, mut other) = lingering();
    let entries = cluster.log.len();
    cluster.submit(&mut other, invoke("/lock", "acquire"));
    cluster.call_ok(&mut holder, invoke("/lock", "release"));
    assert_eq!(cluster.log.len(), entries + 1);
}

#[test]
fn a_batch_is_proposed_when_it_has_lingered() {
    let (mut cluster, _, mut other) = lingering();
    cluster.submit(&mut other, invoke("/lock", "acquire"));
    let due = cluster.now().tick.plus_millis(LINGER_MS);
    assert_eq!(
        cluster.server(server(1)).execution.poll_timeout(),
        Some(due)
    );
    cluster.pass_ms(LINGER_MS);
    assert_eq!(replies(&cluster.frames(&other)).len(), 1);
}

#[test]
fn calls_that_arrive_together_share_a_batch() {
    let (mut cluster, mut holder, _) = lingering();
    let entries = cluster.log.len();
    for operation in ["release", "acquire", "release"] {
        cluster.send(&mut holder, invoke("/lock", operation));
    }
    cluster.run();
    assert_eq!(replies(&cluster.frames(&holder)).len(), 3);
    assert_eq!(cluster.log.len(), entries + 1);
}

/// With ZooKeeper's recipe for locks, each release arrives while another client's creation is in
/// flight.
#[test]
fn a_write_does_not_wait_for_the_batch_before_it() {
    let (mut cluster, mut client, _) = lingering();
    cluster.proposals = Proposals::Hold;
    for path in ["/a", "/b"] {
        cluster.submit(&mut client, create(path));
    }
    assert_eq!(cluster.proposed.len(), 2);
}

#[test]
fn a_small_batch_lingers_behind_a_large_one() {
    let (mut cluster, mut client, _) = lingering();
    cluster.proposals = Proposals::Hold;
    let mut batches_after = |writes| {
        for _ in 0..writes {
            cluster.send(&mut client, create("/a"));
        }
        cluster.run();
        cluster.proposed.len()
    };
    assert_eq!(batches_after(9), 1);
    assert_eq!(batches_after(8), 1);
    assert_eq!(batches_after(1), 2);
}

#[test]
fn a_small_batch_is_proposed_when_the_large_one_is_applied() {
    let (mut cluster, mut client, _) = lingering();
    cluster.proposals = Proposals::Hold;
    for writes in [9, 1] {
        for _ in 0..writes {
            cluster.send(&mut client, create("/a"));
        }
        cluster.run();
    }
    cluster.commit_one();
    assert_eq!(cluster.proposed.len(), 1);
}

#[test]
fn reads_that_arrive_together_share_a_barrier() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.hold_barriers = true;
    for id in 1..=3 {
        let read = Read {
            id: ReadId(id),
            after: RequestId::ZERO,
            linearizable: true,
            query: Query::Exists { path: "/".into() },
        };
        cluster.frame(server(2), client.stream, ClientFrame::Read(read));
    }
    cluster.run();
    cluster.answer_barriers();
    cluster.run();
    assert_eq!(cluster.frames(&client).len(), 3);
}

/// Rule R26.
#[test]
fn a_checkpoint_removes_only_records_that_an_earlier_one_has_written() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let delete = || Operation::Tree(TreeOperation::delete("/a", None));
    let mut removals_after = |operations: &[Operation]| {
        for operation in operations {
            client.acked = RequestId(client.next.0 - 1);
            cluster.call_ok(&mut client, operation.clone());
        }
        let delta = cluster.server(server(1)).execution.state_mut().take_delta();
        delta
            .changes
            .iter()
            .filter(|change| change.value.is_none())
            .count()
    };
    assert_eq!(removals_after(&[create("/a"), delete()]), 0);
    // The last reply before the checkpoint, and then also the node.
    assert_eq!(removals_after(&[create("/a")]), 1);
    assert_eq!(removals_after(&[delete(), create("/a"), delete()]), 2);
}
