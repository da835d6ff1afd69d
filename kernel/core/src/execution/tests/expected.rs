//! The cluster's record of its services.

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::cluster::{Amendment, CLUSTER};
use folkmoot_proto::expected::Service::{self, Backups, Http};
use folkmoot_proto::servers::{ServerRole, Servers};

use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View as _;

fn configure(cluster: &mut Cluster, id: u64, services: &[Service]) {
    cluster.server(server(id)).execution.cx.config.services = Some(services.to_vec());
    cluster.pass_ms(1100);
}

fn missing(cluster: &Cluster) -> Vec<(Service, usize)> {
    cluster
        .state(server(1))
        .cluster_record()
        .unwrap()
        .expected
        .missing()
}

fn change(cluster: &mut Cluster, edit: impl FnOnce(&mut Servers)) {
    let mut servers = cluster.state(server(1)).servers().clone();
    edit(&mut servers);
    cluster.change_servers(&servers);
}

#[test]
fn a_lost_service_is_missing_until_it_returns_or_is_retired() {
    let mut cluster = Cluster::new(3);
    configure(&mut cluster, 2, &[Backups, Http]);
    assert!(cluster.state(server(1)).node(CLUSTER).is_none());
    cluster.raise_feature_level();
    configure(&mut cluster, 3, &[Backups, Http]);
    assert!(missing(&cluster).is_empty());

    configure(&mut cluster, 3, &[]);
    assert_eq!(missing(&cluster), [(Http, 2)]);
    cluster.change_leader(server(3));
    configure(&mut cluster, 2, &[Http]);
    assert_eq!(missing(&cluster), [(Backups, 1), (Http, 2)]);
    configure(&mut cluster, 1, &[Backups]);
    assert_eq!(missing(&cluster), [(Http, 2)]);

    let mut client = cluster.open(server(1));
    let retire = KernelOperation::AmendCluster(Box::new(Amendment::Retire(Http)));
    assert!(cluster.call(&mut client, retire.into()).is_ok());
    assert!(missing(&cluster).is_empty());
    configure(&mut cluster, 2, &[]);
    assert_eq!(missing(&cluster), [(Http, 1)]);
    assert_same_state(&cluster);
}

#[test]
fn a_successor_must_have_the_services_of_the_replaced_server() {
    let mut cluster = Cluster::new(5);
    cluster.raise_feature_level();
    change(&mut cluster, |all| {
        let new = all.servers.last_mut().expect("a server");
        (new.role, new.replaces) = (ServerRole::Learner, Some(server(3)));
    });
    configure(&mut cluster, 3, &[Backups, Http]);
    configure(&mut cluster, 5, &[Http]);
    // No time passes from here on, so this leader must get the successor's report at once.
    cluster.change_leader(server(2));
    change(&mut cluster, |all| {
        *all = all.promoted(&[server(5)]).expect("a change")
    });
    change(&mut cluster, |all| *all = all.settled().expect("a change"));
    assert_eq!(missing(&cluster), [(Backups, 1)]);
}

#[test]
fn a_smaller_cluster_needs_fewer_ports() {
    let mut cluster = Cluster::new(3);
    cluster.raise_feature_level();
    (1..=3).for_each(|id| configure(&mut cluster, id, &[Http]));
    change(&mut cluster, |all| all.servers.truncate(2));
    assert!(missing(&cluster).is_empty());
    configure(&mut cluster, 2, &[]);
    assert_eq!(missing(&cluster), [(Http, 2)]);
}
