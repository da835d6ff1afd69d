//! The servers of a cluster, from the point of view of their clients.

use crate::support::client::{assert_same_state, eventually};
use crate::support::cluster::Cluster;

#[tokio::test]
async fn one_server_puts_and_gets() {
    let cluster = Cluster::started(1);
    let client = cluster.connect(0).await;
    let mut session = client.session().await;
    session.create("/a", b"1").await;
    assert_eq!(session.get("/a").await.as_deref(), Some(&b"1"[..]));
    assert_eq!(session.get("/b").await, None);
}

#[tokio::test]
async fn three_servers_serve_clients_and_keep_acknowledged_writes() {
    let cluster = Cluster::started(3);
    for index in 0..3 {
        let client = cluster.connect(index).await;
        let mut session = client.session().await;
        session.create(&format!("/m{index}"), b"x").await;
        for seen in 0..=index {
            let path = format!("/m{seen}");
            assert_eq!(session.get(&path).await.as_deref(), Some(&b"x"[..]));
        }
    }
}

#[tokio::test]
async fn a_session_survives_a_failover_and_the_leader_returns() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();

    let on_leader = cluster.connect(leader).await;
    let mut session = on_leader.session().await;
    session.create("/before", b"1").await;
    cluster.stop(leader);

    let elsewhere = cluster.connect(others[0]).await;
    let mut session = elsewhere.resume(&session).await;
    let before = session.get_resuming(&elsewhere, "/before").await;
    assert_eq!(before.as_deref(), Some(&b"1"[..]));
    session.create_resuming(&elsewhere, "/after", b"2").await;

    cluster.restart(leader);
    cluster.stop(others[1]);
    let mut back = cluster.connect(leader).await;
    let mut session = back.resume(&session).await;
    let after = session.get_resuming(&back, "/after").await;
    assert_eq!(after.as_deref(), Some(&b"2"[..]));
    assert_same_state(&mut back, &mut cluster.connect(others[0]).await).await;
}

/// Rule R21: a server that was reinstalled has lost the entries that it had acknowledged. It does
/// not elect a server that lacks them, although its data directory does not show that it has run
/// before.
#[tokio::test]
async fn r21_a_rebuilt_server_elects_nobody() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().await;
    let (rebuilt, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let on_leader = cluster.connect(leader).await;
    let mut session = on_leader.session().await;
    session.create("/before", b"1").await;
    cluster.stop(behind);
    session.create("/acknowledged", b"1").await;
    cluster.stop(rebuilt);
    cluster.rebuild(rebuilt);
    cluster.stop(leader);

    cluster.restart(rebuilt);
    cluster.restart(behind);
    // A candidate has waited for a leader in vain, and has requested the other server's vote.
    for (index, role) in [(rebuilt, "recovering"), (behind, "candidate")] {
        eventually(async || status_of(&cluster, index).await.role == role).await;
    }
    assert_eq!(status_of(&cluster, behind).await.leader, None);

    cluster.restart(leader);
    let client = cluster.connect(behind).await;
    let mut session = client.resume(&session).await;
    let value = session.get_resuming(&client, "/acknowledged").await;
    assert_eq!(value.as_deref(), Some(&b"1"[..]));
    assert_eq!(status_of(&cluster, rebuilt).await.role, "recovering");
}

async fn status_of(cluster: &Cluster, index: usize) -> folkmoot_proto::client::ServerStatus {
    cluster.connect(index).await.status().await
}
