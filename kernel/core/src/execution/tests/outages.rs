//! Rule R53 with the reports of real frontends. The simulator's scenarios cover each kind of
//! evidence.

use super::clients::Client;
use super::cluster::{Cluster, server};
use crate::execution::{ClientEvent, ConnectionId};
use crate::state::View;

/// Lets time pass, in which a client sends a heartbeat in each second.
fn pass_beside(cluster: &mut Cluster, live: &Client, mut millis: u64) {
    while millis > 0 {
        cluster.heartbeat(live, millis);
        cluster.pass_ms(millis.min(1000));
        millis = millis.saturating_sub(1000);
    }
}

/// Returns a cluster with a watcher at the leader, and 40 clients that have just lost their
/// connections to server 2.
fn disconnected() -> (Cluster, Client, Vec<Client>) {
    let mut cluster = Cluster::new(3);
    cluster.raise_feature_level();
    let live = cluster.open_for(server(1), 300_000);
    cluster.pass_ms(100);
    let clients: Vec<_> = (0..40).map(|_| cluster.open(server(2))).collect();
    for client in &clients {
        let (now, connection) = (cluster.now(), ConnectionId(client.stream.0));
        let execution = &mut cluster.server(server(2)).execution;
        execution.handle_client(now, ClientEvent::ConnectionClosed { connection });
    }
    cluster.run();
    (cluster, live, clients)
}

fn left(cluster: &Cluster) -> usize {
    cluster.state(server(1)).sessions().len() - 1
}

#[test]
pub(super) fn r53_sessions_expire_on_time_if_their_server_reports() {
    let (mut cluster, live, _) = disconnected();
    pass_beside(&mut cluster, &live, 9_980);
    assert_eq!(left(&cluster), 40);
    cluster.pass_ms(120);
    assert_eq!(left(&cluster), 0);
}

#[test]
pub(super) fn r53_sessions_wait_for_a_server_that_is_cut_off() {
    let (mut cluster, live, clients) = disconnected();
    cluster.server(server(2)).cut_off = true;
    pass_beside(&mut cluster, &live, 15_000);
    cluster.server(server(2)).cut_off = false;
    pass_beside(&mut cluster, &live, 4_000);
    assert_eq!(left(&cluster), 40);
    cluster.resume(&clients[0], server(2));
    pass_beside(&mut cluster, &live, 3_000);
    assert_eq!(left(&cluster), 1);
    let reader = cluster.open(server(1));
    let explanation = cluster.cause(&reader, clients[1].session).explain();
    let end = "did not connect again. An outage of the cluster delayed the expiry.";
    assert!(explanation.ends_with(end), "{explanation}");
}

#[test]
fn r53_sixteen_sessions_do_not_wait_for_their_server() {
    for (sessions, held) in [(16, 0), (17, 17)] {
        let mut cluster = Cluster::new(3);
        let live = cluster.open_for(server(1), 300_000);
        for _ in 0..sessions {
            cluster.open(server(2));
        }
        cluster.server(server(2)).cut_off = true;
        pass_beside(&mut cluster, &live, 10_100);
        assert_eq!(left(&cluster), held);
    }
}

/// The leader would otherwise wake a quorum several times per second.
#[test]
fn r53_a_report_begins_no_quorum_round() {
    let (mut cluster, _) = Cluster::with_client(3, server(2));
    cluster.hold_barriers = true;
    cluster.pass_ms(1_000);
    assert!(cluster.barriers.is_empty());
}
