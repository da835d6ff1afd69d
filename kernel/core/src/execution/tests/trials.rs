//! Trials of the way back that are interrupted, compete, or keep too much.

use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{Digest, ErrorKind, RequestId};

use super::clients::{Client, create, create_sized, invoke, replies};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View;

/// A client whose next request is an upgrade of the mount at `/t`.
struct Operator {
    client: Client,
    id: RequestId,
}

impl Operator {
    fn new(cluster: &mut Cluster) -> Self {
        let client = cluster.open_for(server(3), 300_000);
        let id = client.next;
        Self { client, id }
    }

    /// Sends the request once, and returns its reply.
    fn send(&self, cluster: &mut Cluster) -> Option<Reply> {
        let upgrade = ChangePlugin::new("/t", Replacement::new(next_version()));
        cluster.send_as(&self.client, self.id, upgrade.into());
        cluster.run();
        let (_, reply) = replies(&cluster.frames(&self.client)).pop()?;
        Some(reply)
    }
}

fn next_version() -> Digest {
    Digest::sha256(b"tally-back-2")
}

fn start() -> (Cluster, Client) {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.open_for(server(1), 300_000);
    cluster.install_and_mount(&mut client, "tally-1", "/t");
    cluster.install(&mut client, "tally-back-2");
    cluster.call_ok(&mut client, invoke("/t", "add"));
    (cluster, client)
}

/// Returns the state versions from which a server has migrated.
fn migrations(cluster: &mut Cluster, id: u64) -> Vec<u64> {
    let migrations = &cluster.server(server(id)).plugins.migrations;
    migrations.iter().map(|(_, from)| *from).collect()
}

#[test]
fn r83_a_new_leader_begins_a_trial_again() {
    let (mut cluster, _) = start();
    let operator = Operator::new(&mut cluster);
    for _ in 0..2 {
        assert_eq!(operator.send(&mut cluster), None);
    }
    cluster.change_leader(server(2));
    cluster.run();
    for _ in 0..2 {
        assert_eq!(operator.send(&mut cluster), None);
    }
    assert_matches!(operator.send(&mut cluster), Some(Ok(_)));
    assert_eq!(migrations(&mut cluster, 2), [1, 2, 1]);
    assert_eq!(cluster.state(server(3)).children("/t", None, 9), ["v2"]);
    assert_same_state(&cluster);
}

#[test]
fn r83_a_trial_begins_again_if_its_mount_has_changed() {
    let (mut cluster, mut client) = start();
    let operator = Operator::new(&mut cluster);
    assert_eq!(operator.send(&mut cluster), None);
    cluster.mount(&mut client, "/t", Digest::sha256(b"tally-1"));
    assert_eq!(operator.send(&mut cluster), None);
    assert_eq!(migrations(&mut cluster, 1), [1, 1]);
}

#[test]
fn r83_a_second_trial_waits_until_the_first_is_abandoned() {
    let (mut cluster, _) = start();
    let [first, second] = [(); 2].map(|()| Operator::new(&mut cluster));
    first.send(&mut cluster);
    cluster.pass_ms(9_900);
    second.send(&mut cluster);
    assert_eq!(migrations(&mut cluster, 1), [1]);
    cluster.pass_ms(200);
    second.send(&mut cluster);
    assert_eq!(migrations(&mut cluster, 1), [1, 1]);
}

#[test]
fn r83_a_trial_keeps_32_mib_of_former_values() {
    for (changed, fits) in [(33, true), (34, false)] {
        let (mut cluster, mut client) = start();
        let paths = Vec::from_iter((0..changed).map(|number| format!("/t/large-{number}")));
        for path in &paths {
            cluster.call_ok(&mut client, create_sized(path, 1_000_000));
        }
        let operator = Operator::new(&mut cluster);
        operator.send(&mut cluster);
        let delete = |path: &str| -> Operation {
            let (path, expected) = (path.to_owned(), None);
            TreeOperation::Delete { path, expected }.into()
        };
        for path in &paths {
            cluster.call_ok(&mut client, delete(path));
        }
        cluster.call_ok(&mut client, create("/t/new"));
        let refused = operator.send(&mut cluster).and_then(Result::err);
        assert_eq!(
            refused.map(|it| it.kind()),
            (!fits).then_some(ErrorKind::NoWayBack)
        );
    }
}
