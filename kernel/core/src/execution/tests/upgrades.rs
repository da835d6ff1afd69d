//! Mounts that get another component, and the removal of components.

use folkmoot_proto::client::Operation;
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::reply::{NodeChanges, Outcome, Refusal};
use folkmoot_proto::{Digest, MountId};

use super::clients::{self, Client, invoke, upload_chunk};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::state::{Key, View};

fn mount(digest: Digest, config: &[u8]) -> Operation {
    clients::mount("/h", digest, config)
}

/// Returns a cluster with these components, whose names end with their state versions. The first
/// one is mounted at `/h`.
fn with_versions(names: &[&str]) -> (Cluster, Client, Vec<Digest>) {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let digests = names
        .iter()
        .map(|name| cluster.install(&mut client, name))
        .collect::<Vec<_>>();
    cluster.mount(&mut client, "/h", digests[0]);
    (cluster, client, digests)
}

/// Returns the state version that the last migration started from.
fn migrated_from(cluster: &Cluster) -> Option<u8> {
    let node = cluster.state(server(3)).node("/h/migrated")?;
    node.data.first().copied()
}

fn mounted(cluster: &Cluster) -> Digest {
    cluster
        .state(server(3))
        .mount_at("/h")
        .expect("a mount")
        .digest
}

/// Returns the state version that the last migration started from, and the mounted component.
fn migration(cluster: &Cluster) -> (Option<u8>, Digest) {
    (migrated_from(cluster), mounted(cluster))
}

#[test]
fn upgrades_and_downgrades_migrate_in_their_transaction() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-2"]);
    assert_eq!(migrated_from(&cluster), None);
    let entries = cluster.log.len();
    cluster.mount(&mut client, "/h", digests[1]);
    // One for the upgrade, and one for the event about it.
    assert_eq!(cluster.log.len(), entries + 2);
    assert_eq!(migration(&cluster), (Some(1), digests[1]));
    cluster.mount(&mut client, "/h", digests[0]);
    assert_eq!(migration(&cluster), (Some(2), digests[0]));
    assert_same_state(&cluster);
}

#[test]
fn a_migration_that_is_refused_or_faults_leaves_the_mount_as_it_was() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-2"]);
    let rejected = cluster.call(&mut client, mount(digests[1], b"reject"));
    assert_matches!(rejected, Err(Refusal::Rejected { .. }));
    let faulted = cluster.call(&mut client, mount(digests[1], b"trap"));
    assert_matches!(faulted, Err(Refusal::PluginFault { .. }));
    assert_eq!(migration(&cluster), (None, digests[0]));
    let called = cluster.call(&mut client, invoke("/h", "write"));
    assert_matches!(called, Ok(Outcome::Invoked(_)));
}

/// The newer component knows both layouts, and the older one only its own.
#[test]
fn a_newer_component_converts_its_nodes_back() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-back-2"]);
    cluster.mount(&mut client, "/h", digests[1]);
    // The older component rejects its configuration after the nodes were converted back.
    let refused = cluster.call(&mut client, mount(digests[0], b"reject"));
    assert_matches!(refused, Err(Refusal::Rejected { .. }));
    assert_eq!(migration(&cluster), (Some(1), digests[1]));
    cluster.mount(&mut client, "/h", digests[0]);
    assert_eq!(migration(&cluster), (Some(2), digests[0]));
    let by_newer = [1, 2, 2].map(|from| (digests[1], from));
    assert_eq!(cluster.server(server(1)).plugins.migrations, by_newer);
    assert_same_state(&cluster);
}

/// The instance that has converted the nodes back would otherwise remember it.
#[test]
fn r14_a_checked_mount_leaves_no_trace() {
    let (mut cluster, mut client, digests) = with_versions(&["memory-back-2", "memory-1"]);
    for total in 1..=4_u64 {
        let added = cluster.call(&mut client, invoke("/h", "add"));
        assert_eq!(added, Ok(Outcome::Invoked(total.to_be_bytes().to_vec())));
        let check = Operation::CheckMount {
            path: "/h".to_owned(),
            digest: digests[1],
            config: Vec::new(),
        };
        let changes = NodeChanges {
            created: 0,
            changed: 1,
            deleted: 0,
        };
        let checked = cluster.call(&mut client, check);
        assert_eq!(checked, Ok(Outcome::MountAccepted(changes)));
    }
    assert_eq!(mounted(&cluster), digests[0]);
    assert_same_state(&cluster);
}

#[test]
fn a_component_of_the_same_state_version_migrates_nothing() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-b-1"]);
    cluster.mount(&mut client, "/h", digests[1]);
    assert_eq!(migration(&cluster), (None, digests[1]));
}

#[test]
fn a_policy_cannot_be_mounted_or_replace_a_recipe() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "rebalancer-1"]);
    let elsewhere = clients::mount("/p", digests[1], b"");
    for operation in [mount(digests[1], b""), elsewhere] {
        let refused = cluster.call(&mut client, operation);
        assert_matches!(&refused, Err(Refusal::ComponentRefused { reason }) if reason.contains("rebalancer"));
    }
    assert_eq!(mounted(&cluster), digests[0]);
    assert!(cluster.state(server(1)).mount_at("/p").is_none());
}

/// The plugin can serve requests that wait for what only the new configuration permits.
#[test]
fn r12_a_changed_mount_gets_an_event() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-2"]);
    let received = |cluster: &mut Cluster| cluster.server(server(1)).plugins.received.clone();
    assert_eq!(received(&mut cluster), []);
    let configured = cluster.call(&mut client, mount(digests[0], b"new"));
    assert_eq!(configured, Ok(Outcome::Mounted));
    assert_eq!(received(&mut cluster), [MountEvent::ConfigurationChanged]);
    let upgraded = cluster.call(&mut client, mount(digests[1], b"new"));
    assert_eq!(upgraded, Ok(Outcome::Mounted));
    assert_eq!(received(&mut cluster).len(), 2);
    let refused = cluster.call(&mut client, mount(digests[0], b"reject"));
    assert!(refused.is_err(), "{refused:?}");
    assert_eq!(received(&mut cluster).len(), 2);
}

/// The next version takes over the waits and events of a mount.
#[test]
fn waits_and_timers_survive_an_upgrade() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-2"]);
    cluster.call_waiting(&mut client, invoke("/h", "wait"));
    cluster.call_ok(&mut client, invoke("/h", "timer"));
    cluster.mount(&mut client, "/h", digests[1]);
    let mount = cluster.state(server(1)).mount_at("/h").expect("a mount").id;
    assert_eq!(cluster.state(server(1)).waits_of_mount(mount).len(), 1);
    cluster.pass_ms(1000);
    let received = &cluster.server(server(1)).plugins.received;
    assert_matches!(
        received[..],
        [MountEvent::ConfigurationChanged, MountEvent::Timer { .. }]
    );
}

#[test]
fn r31_a_component_can_be_removed_once_no_mount_needs_it() {
    let (mut cluster, mut client, digests) = with_versions(&["hostile-1", "hostile-2"]);
    let remove = |digest| Operation::RemoveComponent { digest };
    let used = cluster.call(&mut client, remove(digests[0]));
    assert_matches!(used, Err(Refusal::ComponentInUse { .. }));
    cluster.mount(&mut client, "/h", digests[1]);
    let removed = cluster.call(&mut client, remove(digests[0]));
    assert_eq!(removed, Ok(Outcome::ComponentRemoved));
    let again = cluster.call(&mut client, remove(digests[0]));
    assert_matches!(again, Err(Refusal::UnknownComponent { .. }));
    let state = cluster.state(server(3));
    assert!(state.chunk_offsets(digests[0]).is_empty());
    assert_eq!(state.counters().component_bytes, 9);
    assert_same_state(&cluster);
    let digest = cluster.install(&mut client, "hostile-1");
    cluster.mount(&mut client, "/h", digest);
}

/// The leader searches only the mounts that have events, however many there are.
#[test]
fn r12_only_mounts_with_events_are_searched() {
    let (mut cluster, mut client, _) = with_versions(&["hostile-1"]);
    let queues = |cluster: &Cluster| {
        let mut queues = 0;
        cluster
            .state(server(1))
            .scan(&Key::EventQueue(MountId::ZERO), &mut |key, _| {
                queues += u32::from(matches!(key, Key::EventQueue(_)));
                core::ops::ControlFlow::Continue(())
            });
        queues
    };
    cluster.call_ok(&mut client, invoke("/h", "timer"));
    cluster.server(server(1)).plugins.faults_left = 1;
    cluster.pass_ms(520);
    assert_eq!(queues(&cluster), 1);
    cluster.pass_ms(1000);
    assert_eq!(cluster.server(server(1)).plugins.received.len(), 1);
    assert_eq!(queues(&cluster), 0);
}

/// The digest of an upload is not verified where requests are executed, but by its examination.
#[test]
fn r7_the_examination_verifies_the_digest_of_an_upload() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let digest = Digest([9; 32]);
    let chunk = upload_chunk(digest, 5, 0, b"other".to_vec());
    assert_eq!(cluster.call(&mut client, chunk), Ok(Outcome::ChunkStored));
    let name = "other".to_owned();
    cluster.call_waiting(&mut client, Operation::Install { digest, name });
    assert!(cluster.state(server(1)).component(digest).is_none());
    assert!(cluster.state(server(1)).upload(digest).is_none());
}

/// A mount is not throttled because of another one that had its id in a discarded overlay.
#[test]
fn a_mount_does_not_inherit_the_health_of_a_discarded_one() {
    let mut cluster = Cluster::new(1);
    let mut client = cluster.open_for(server(1), 300_000);
    let mut other = cluster.open_for(server(1), 300_000);
    let hostile = cluster.install(&mut client, "hostile");
    let memory = cluster.install(&mut client, "memory");
    let mount = |path: &str, digest| clients::mount(path, digest, b"");
    cluster.proposals = Proposals::Hold;
    cluster.send(&mut client, mount("/h", hostile));
    for _ in 0..6 {
        cluster.send(&mut client, invoke("/h", "trap"));
    }
    cluster.run();
    let first = cluster.proposed.front().expect("a batch").base_zxid.next();
    cluster.refuse_one();
    cluster.proposed.clear();
    // The batches behind it are refused as well.
    for _ in 0..8 {
        cluster.refuse(folkmoot_replication::consensus::ProposeRefused::Full);
    }
    cluster.run();
    cluster.proposals = Proposals::Commit;
    let mounted = cluster.call(&mut other, mount("/m", memory));
    assert_eq!(mounted, Ok(Outcome::Mounted));
    let state = cluster.state(server(1));
    let id = state.mount_at("/m").expect("a mount").id;
    assert_eq!(id.0, first.0, "it has the id of the discarded mount");
    let added = cluster.call(&mut other, invoke("/m", "add"));
    assert_matches!(added, Ok(Outcome::Invoked(_)));
}
