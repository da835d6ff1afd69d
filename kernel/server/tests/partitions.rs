//! Partition maps with policies that are components, on real servers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use crate::support::client::within;
use crate::support::cluster::Cluster;
use folkmoot_client::{
    Client, ClientConfig, Digest, Grant, Group, Layout, MapChanges, MapConfig, MapSpec, MapView,
    Member, MemberSpec, NodeKind, PartitionHandler, PartitionId, PartitionMap, PartitionOwner,
    PolicyConfig, Session,
};

const GROUP: &str = "shards";
const PARTITIONS: u32 = 24;

/// Returns the component of a guest, which is built on demand.
fn component(name: &str) -> Vec<u8> {
    static DIRECTORY: OnceLock<std::path::PathBuf> = OnceLock::new();
    let directory: &Path =
        DIRECTORY.get_or_init(|| xtask::build_guests(|_| true).expect("the guests"));
    std::fs::read(directory.join(format!("{name}.wasm"))).expect("a component")
}

async fn connect(cluster: &Cluster, index: usize) -> Session {
    let identity = cluster.authority.client();
    let config = ClientConfig::new(
        [cluster.client_address(index).to_string()],
        cluster.authority.pem(),
        identity.certificate,
        identity.key,
    );
    let client = within(Client::connect(config)).await.expect("a connection");
    within(client.open_session()).await.expect("a session")
}

/// The partitions that the workers serve, as recorded by the workers, and how often two workers
/// served the same one.
#[derive(Clone, Default)]
struct Served(Arc<Mutex<(BTreeMap<PartitionId, String>, u32)>>);

impl Served {
    fn twice(&self) -> u32 {
        self.0.lock().unwrap().1
    }
}

struct Worker {
    name: String,
    served: Served,
}

impl Worker {
    fn ends(&self, partition: PartitionId) {
        let (served, _) = &mut *self.served.0.lock().unwrap();
        if served.get(&partition) == Some(&self.name) {
            served.remove(&partition);
        }
    }
}

impl PartitionHandler for Worker {
    async fn assigned(&self, grant: &Grant) {
        let (served, twice) = &mut *self.served.0.lock().unwrap();
        let other = served.insert(grant.partition, self.name.clone());
        *twice += u32::from(other.is_some());
    }

    async fn revoked(&self, partition: PartitionId) {
        self.ends(partition);
    }

    async fn lost(&self, partition: PartitionId) {
        self.ends(partition);
    }
}

/// A member of the group that serves its partitions.
struct Working {
    member: Member,
    _owner: PartitionOwner,
}

async fn work(session: &Session, name: &str, served: &Served) -> Working {
    let group = Group::new(session, GROUP);
    let joined = group.join(name, MemberSpec::at(format!("{name}:1")));
    let member = within(joined).await.expect("joined");
    let worker = Worker {
        name: name.to_owned(),
        served: served.clone(),
    };
    let owner = within(member.partitions(worker)).await.expect("a map");
    Working {
        member,
        _owner: owner,
    }
}

async fn config(session: &Session, policy: &str, configuration: &str) -> MapConfig {
    let bytes = component(policy);
    let digest = within(session.install(&bytes, policy)).await;
    assert_eq!(digest, Ok(Digest::sha256(&bytes)));
    MapConfig {
        policy: Some(PolicyConfig {
            digest: Digest::sha256(&bytes),
            configuration: configuration.to_owned(),
        }),
        offline_delay_ms: 0,
        ..MapConfig::default()
    }
}

/// Creates the map with this policy, and watches it.
async fn create_map(admin: &Session, policy: &str, settings: &str) -> (PartitionMap, MapChanges) {
    let map = PartitionMap::new(admin, GROUP);
    let config = config(admin, policy, settings).await;
    let created = map.create(config, Layout::Ranges(PARTITIONS));
    within(created).await.expect("created");
    let changes = within(map.watch()).await.expect("a watch");
    (map, changes)
}

/// Follows the map until `done` returns true.
async fn until(changes: &mut MapChanges, done: impl Fn(&MapView) -> bool) -> MapView {
    loop {
        let view = changes.view().expect("a map");
        if done(&view) {
            return view;
        }
        within(changes.changed()).await.expect("an update");
    }
}

/// Returns the owners, if every partition has one and none is moving.
fn owners(view: &MapView) -> Option<BTreeMap<PartitionId, String>> {
    let owner = |partition: &folkmoot_client::PartitionView| {
        let owner = partition.owner.as_ref().filter(|owner| owner.lives)?;
        let is_settled = partition.movement.is_none();
        is_settled.then(|| (partition.partition, owner.member.clone()))
    };
    view.partitions.iter().map(owner).collect()
}

fn counts(owners: &BTreeMap<PartitionId, String>) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for name in owners.values() {
        *counts.entry(name.as_str()).or_default() += 1;
    }
    counts
}

/// Returns the number of moves that the map's policy would make now.
async fn would_move(map: &PartitionMap) -> usize {
    let plan = within(map.plan(None)).await.expect("a preview");
    let plan: serde_json::Value = serde_json::from_str(&plan).expect("JSON");
    plan["moves"].as_array().map_or(usize::MAX, Vec::len)
}

#[tokio::test]
async fn a_policy_plans_a_map_and_can_be_replaced() {
    let cluster = Cluster::started(3);
    let admin = connect(&cluster, 0).await;
    let served = Served::default();
    let mut workers = BTreeMap::new();
    for (place, name) in ["a", "b", "c", "d"].into_iter().enumerate() {
        let session = connect(&cluster, place % 3).await;
        workers.insert(name, work(&session, name, &served).await);
    }
    let (map, mut changes) = create_map(&admin, "policies/sticky-balanced", "").await;
    let view = until(&mut changes, |view| owners(view).is_some()).await;
    let balanced = owners(&view).expect("all are owned");
    let even: BTreeSet<usize> = counts(&balanced).into_values().collect();
    assert_eq!(even, [6].into());
    assert_eq!((view.breaker, would_move(&map).await), (None, 0));
    let mut spec = MapSpec::ranges(PARTITIONS);
    spec.policy = Some("policies/sticky-balanced".to_owned());
    assert_eq!(within(map.ensure(&spec)).await, Ok(false));

    // Another policy would move many partitions, and waits for an approval.
    let rendezvous = config(&admin, "policies/rendezvous", "").await;
    within(map.configure(rendezvous)).await.expect("configured");
    let view = until(&mut changes, |view| view.breaker.is_some()).await;
    let breaker = view.breaker.as_deref().unwrap_or_default();
    assert!(breaker.contains("approve it"), "{breaker}");
    assert_eq!(owners(&view).as_ref(), Some(&balanced), "nothing has moved");
    let wanted = would_move(&map).await;
    assert!(wanted > 0);
    within(map.approve()).await.expect("approved");
    let view = until(&mut changes, |view| {
        owners(view).is_some_and(|owners| owners != balanced)
    })
    .await;
    let hashed = owners(&view).expect("all are owned");
    let moved = hashed
        .iter()
        .filter(|(partition, name)| balanced.get(*partition) != Some(*name));
    assert_eq!(moved.count(), wanted, "the same number as in the preview");
    assert_eq!((view.breaker, would_move(&map).await), (None, 0));
    assert_eq!(served.twice(), 0, "a partition had two owners");

    // When a worker leaves, its partitions move to the others, and no other partition moves.
    let leaver = workers.remove("b").expect("it works");
    within(leaver.member.leave()).await.expect("left");
    let view = until(&mut changes, |view| {
        owners(view).is_some_and(|owners| !counts(&owners).contains_key("b"))
    })
    .await;
    let after = owners(&view).expect("all are owned");
    for (partition, name) in hashed.iter().filter(|(_, name)| *name != "b") {
        assert_eq!(after.get(partition), Some(name));
    }
}

/// Rule R37: the kernel never waits for a policy.
#[tokio::test]
async fn r37_a_looping_policy_does_not_block_writes() {
    let mut cluster = Cluster::started(1);
    let admin = connect(&cluster, 0).await;
    let served = Served::default();
    let session = connect(&cluster, 0).await;
    let _worker = work(&session, "a", &served).await;
    let (map, mut changes) = create_map(&admin, "for-tests/hostile-policy", "spin").await;

    // Until the policy times out, no partition has an owner, but writes continue.
    within(admin.create("/written", "", NodeKind::PERSISTENT))
        .await
        .expect("created");
    let mut writes = 0;
    let is_waited_for = |changes: &MapChanges| {
        let view = changes.view().expect("a map");
        view.partitions
            .iter()
            .all(|partition| partition.owner.is_none())
    };
    while is_waited_for(&changes) {
        within(admin.set("/written", "", None))
            .await
            .expect("written");
        writes += 1;
    }
    assert!(writes > 10, "only {writes} writes while the policy looped");
    let view = until(&mut changes, |view| view.breaker.is_some()).await;
    let breaker = view.breaker.as_deref().unwrap_or_default();
    assert!(breaker.contains("policy fault (timeout)"), "{breaker}");
    until(&mut changes, |view| owners(view).is_some()).await;

    // The next call of the policy loops again, but the server still stops.
    within(map.approve()).await.expect("approved");
    cluster.stop(0);
}

/// A server can lose its compiled components. It continues to plan once it has compiled them again.
#[tokio::test]
async fn a_policy_is_compiled_again_after_its_code_is_lost() {
    let mut cluster = Cluster::started(1);
    let admin = connect(&cluster, 0).await;
    let served = Served::default();
    let session = connect(&cluster, 0).await;
    let _first = work(&session, "a", &served).await;
    let (_map, mut changes) = create_map(&admin, "policies/sticky-balanced", "").await;
    until(&mut changes, |view| owners(view).is_some()).await;

    cluster.stop(0);
    let compiled = cluster.configs[0].data.join("compiled");
    std::fs::remove_dir_all(compiled).expect("it was there");
    cluster.start(0).expect("it starts without");
    let session = connect(&cluster, 0).await;
    let _second = work(&session, "b", &served).await;
    // The kernel's own plan would leave everything where it is.
    let view = until(&mut changes, |view| {
        owners(view).is_some_and(|owners| counts(&owners).get("b") == Some(&12))
    })
    .await;
    assert_eq!((view.breaker, served.twice()), (None, 0));
}
