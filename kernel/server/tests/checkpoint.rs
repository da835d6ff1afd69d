//! Restarts from a checkpoint, and catching up with a snapshot (rules R25, R26).

use std::time::Duration;

use crate::support::client::{assert_same_state, eventually, within};
use crate::support::cluster::Cluster;
use folkmoot_server::CheckpointPolicy;

/// Takes a checkpoint whenever the conditions are checked.
const OFTEN: CheckpointPolicy = CheckpointPolicy {
    log_bytes: 1,
    dirty_bytes: 1,
    interval: Duration::ZERO,
};
/// The size of a value. A log segment holds ten of them.
const LARGE: usize = 768 * 1024;

fn log_files(cluster: &Cluster, index: usize) -> Vec<std::ffi::OsString> {
    let directory = cluster.configs[index].data.join("log");
    let entries = std::fs::read_dir(directory).expect("a log");
    let mut names: Vec<_> = entries
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    names.sort();
    names
}

/// Rule R26: the checkpoint and the end of the log contain the whole state after old segments were
/// removed.
#[tokio::test]
async fn r26_a_restart_uses_the_checkpoint_and_the_end_of_the_log() {
    let mut cluster = Cluster::new(1);
    cluster.checkpoint = OFTEN;
    cluster.start_all();
    let mut client = cluster.connect(0).await;
    let mut session = client.session().await;
    let first = log_files(&cluster, 0);
    let mut count = 0;
    within(async {
        while log_files(&cluster, 0).contains(&first[0]) {
            session.create(&format!("/n{count}"), &vec![1; LARGE]).await;
            count += 1;
        }
    })
    .await;
    let before = client.status().await;
    cluster.stop(0);
    cluster.checkpoint = CheckpointPolicy::default();
    cluster.start(0).expect("it starts from its checkpoint");

    let client = cluster.connect(0).await;
    let mut session = client.resume(&session).await;
    for node in 0..count {
        let value = session.get(&format!("/n{node}")).await;
        assert_eq!(value.map(|value| value.len()), Some(LARGE), "/n{node}");
    }
    assert!(cluster.connect(0).await.status().await.applied_zxid >= before.applied_zxid);
}

/// The size of the log since the last checkpoint is counted on disk and across restarts. Otherwise,
/// a server that never runs for long would fill its disk with log.
#[tokio::test]
async fn r26_a_server_that_restarts_often_writes_a_checkpoint() {
    const BLOCK_BYTES: u64 = 4096;
    const WRITES: u64 = 12;
    const STARTS: u64 = 4;
    let mut cluster = Cluster::new(1);
    // Each small write uses a block of the log. No single run of the server reaches the limit.
    cluster.checkpoint = CheckpointPolicy {
        log_bytes: (STARTS - 1) * WRITES * BLOCK_BYTES,
        dirty_bytes: u64::MAX,
        interval: Duration::MAX,
    };
    for start in 0..STARTS {
        cluster.start(0).expect("it starts");
        let client = cluster.connect(0).await;
        let mut session = client.session().await;
        for write in 0..WRITES {
            session.create(&format!("/n{start}-{write}"), b"1").await;
        }
        if start + 1 < STARTS {
            cluster.stop(0);
        }
    }
    let checkpoint = cluster.configs[0].data.join("checkpoint/current");
    eventually(async || checkpoint.exists()).await;
}

/// Rule R7: applied entries make room for further ones. In total, the entries exceed the limit of
/// unapplied ones.
#[tokio::test]
async fn r07_applied_entries_make_room_for_more() {
    let cluster = Cluster::started(1);
    let client = cluster.connect(0).await;
    let mut session = client.session().await;
    for node in 0..32 {
        within(session.create(&format!("/n{node}"), &vec![1; LARGE])).await;
    }
}

/// Rule R25: a server that was down until the others had removed the log entries that it lacks
/// receives a snapshot, and can restart from it.
#[tokio::test]
async fn r25_a_server_that_was_down_too_long_receives_a_snapshot() {
    let mut cluster = Cluster::new(3);
    cluster.checkpoint = OFTEN;
    cluster.start_all();
    let leader = cluster.leader().await;
    let down = (leader + 1) % 3;
    cluster.stop(down);

    let mut on_leader = cluster.connect(leader).await;
    let mut session = on_leader.session().await;
    let first = [leader, (leader + 2) % 3].map(|index| (index, log_files(&cluster, index)));
    let old_files_exist = |cluster: &Cluster| {
        first
            .iter()
            .any(|(index, files)| log_files(cluster, *index).contains(&files[0]))
    };
    let mut count = 0;
    within(async {
        // The entries must exceed the leader's memory too.
        while old_files_exist(&cluster) || count < 32 {
            session.create(&format!("/n{count}"), &vec![1; LARGE]).await;
            count += 1;
        }
    })
    .await;

    cluster.restart(down);
    let mut back = cluster.connect(down).await;
    assert_same_state(&mut back, &mut on_leader).await;
    let mut session = back.resume(&session).await;
    assert!(session.get_resuming(&back, "/n0").await.is_some());
    session.create("/through-it", b"1").await;

    cluster.stop(down);
    cluster.start(down).expect("it starts from the snapshot");
    let mut back = cluster.connect(down).await;
    assert_same_state(&mut back, &mut on_leader).await;
}
