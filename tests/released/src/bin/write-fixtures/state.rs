//! The kinds of state that feature level 1 has.

use std::any::Any;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use folkmoot_client::{
    ClientConfig, Counter, Election, Grant, Group, Latch, Layout, Lock, MapConfig, MapView,
    MemberSpec, Multi, NodeKind, PartitionChange, PartitionHandler, PartitionId, PartitionMap,
    PolicyConfig, PutOptions, Queue, RateLimit, Semaphore, Session,
};
use folkmoot_e2e::{Cli, LOADING};
use folkmoot_released::{ZOOKEEPER_USER, begin_wait, open_session};
use serde_json::{Value, json};
use zookeeper_client::{Acls, CreateMode};

use crate::level_2::EXAMPLES;

/// The longest timeout of a session in this cluster. No test lasts until such a session is suspect.
pub(crate) const LONGEST: Duration = DAY;
/// The timeout of the session whose expiry the tests await.
const SHORT: Duration = Duration::from_secs(4);
/// A time that no test reaches on the cluster's clock.
pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// The mounts: plugin, path and configuration.
const MOUNTS: [(&str, &str, &str); 9] = [
    ("lock", "/locks", "{}"),
    ("lock", "/expiring", "{}"),
    ("counter", "/counter", ""),
    ("semaphore", "/semaphores", r#"{"permits":3}"#),
    ("election", "/elections", ""),
    ("queue", "/queues", r#"{"timeout_ms":86400000}"#),
    ("barrier", "/barriers", ""),
    ("latch", "/latches", ""),
    ("rate-limit", "/rate-limits", r#"{"per_ms":86400000}"#),
];
const POLICIES: [&str; 7] = [
    "fixed-timeout",
    "phi-accrual",
    "sticky-balanced",
    "rendezvous",
    "bounded-load",
    "load-aware",
    "auto-shard",
];

/// Copies the standard components to `components`, installs them, and mounts the recipes.
pub(crate) fn install(cli: &Cli, guests: &Path, components: &Path) -> Result<()> {
    fs::create_dir(components)?;
    let recipes = MOUNTS.map(|(name, _, _)| (name, guests.to_owned()));
    let policies = POLICIES.map(|name| (name, guests.join("policies")));
    for (name, directory) in recipes.into_iter().chain(policies) {
        let file = format!("{name}.wasm");
        let component = without_paths(fs::read(directory.join(&file))?)?;
        fs::write(components.join(&file), component)?;
        let file = format!("components/{file}");
        let install = cli.start(&["plugin", "install", &file, "--timeout", "300"]);
        let _ = install.end_within(LOADING).succeeded();
    }
    for (name, path, config) in MOUNTS {
        cli.run_ok(&["mount", "add", path, name, "--config", config]);
    }
    let examples = EXAMPLES.map(|(_, name)| ("examples", name));
    // No standard recipe has a second state version.
    for (directory, name) in examples.into_iter().chain([("for-tests", "next-counter")]) {
        let file = format!("{name}.wasm");
        let component = without_paths(fs::read(guests.join(directory).join(&file))?)?;
        fs::write(components.join(&file), component)?;
    }
    cli.run_ok(&["create", "/zk"]);
    Ok(())
}

/// Overwrites the directories of this machine in the messages of a component's panics. All offsets
/// stay the same.
fn without_paths(mut component: Vec<u8>) -> Result<Vec<u8>> {
    let cargo = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo = cargo.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    for registry in fs::read_dir(cargo.context("no home")?.join("registry/src"))? {
        let path = registry?.path().into_os_string().into_encoded_bytes();
        while let Some(start) = component.windows(path.len()).position(|of| of == path) {
            component.splice(start..start + path.len(), vec![b'_'; path.len()]);
        }
    }
    Ok(component)
}

/// The sessions that are open when the server is killed.
pub(crate) struct Clients {
    /// The configuration of further sessions that last.
    pub(crate) config: ClientConfig,
    pub(crate) holder: Session,
    waiter: Session,
    expiring: Session,
    zookeeper: zookeeper_client::Client,
    /// The grants, waits and memberships, which would end if they were dropped.
    kept: Vec<Box<dyn Any>>,
}

impl Clients {
    pub(crate) async fn connect(config: ClientConfig, gateway: &str) -> Result<Self> {
        let lasting = config.clone().session_timeout(LONGEST);
        let zookeeper = zookeeper_client::Client::connector()
            .with_session_timeout(LONGEST)
            .with_auth("digest", ZOOKEEPER_USER);
        Ok(Self {
            holder: open_session(&lasting).await?,
            waiter: open_session(&lasting).await?,
            expiring: open_session(&config.session_timeout(SHORT)).await?,
            zookeeper: zookeeper.connect(gateway).await?,
            config: lasting,
            kept: Vec::new(),
        })
    }

    /// Writes state of every kind of level 1 under this name.
    pub(crate) async fn write(&mut self, name: &str) -> Result<()> {
        self.nodes(name).await?;
        self.grants(name).await?;
        self.other_recipes(name).await?;
        self.group(name).await?;
        self.zookeeper_nodes(name).await
    }

    pub(crate) fn keep(&mut self, held: impl Any) {
        self.kept.push(Box::new(held));
    }

    async fn wait(&mut self, mount: &str, operation: &str, arguments: Value) -> Result<()> {
        let call = begin_wait(&self.waiter, mount, operation, arguments).await?;
        self.keep(call);
        Ok(())
    }

    async fn nodes(&self, name: &str) -> Result<()> {
        let path = |child: &str| format!("/{name}{child}");
        let bytes: Vec<u8> = (0..=255).step_by(15).collect();
        let create = Multi::new()
            .create(&path(""), "", NodeKind::PERSISTENT)
            .create(&path("/text"), "first", NodeKind::PERSISTENT)
            .create(&path("/text/größe"), "groß", NodeKind::PERSISTENT)
            .create(&path("/bytes"), bytes, NodeKind::PERSISTENT)
            .create(&path("/deleted"), "", NodeKind::PERSISTENT)
            .create(&path("/job-"), "job", NodeKind::PERSISTENT_SEQUENTIAL)
            .create(&path("/own"), "mine", NodeKind::EPHEMERAL)
            .create(&path("/own-"), "", NodeKind::EPHEMERAL_SEQUENTIAL);
        self.holder.multi(create).await?;
        self.holder.set(&path("/text"), "second", None).await?;
        self.waiter.set(&path("/text"), "third", Some(1)).await?;
        self.waiter.delete(&path("/deleted"), None).await?;
        Ok(())
    }

    async fn grants(&mut self, name: &str) -> Result<()> {
        let (holder, shared) = (self.holder.clone(), format!("{name}-shared"));
        let lock = Lock::new(&holder, "/locks", name);
        lock.acquire().await?.release().await?;
        self.keep(lock.acquire().await?);
        self.keep(Lock::shared(&holder, "/locks", &shared).acquire().await?);
        let expiring = Lock::new(&self.expiring, "/expiring", name);
        self.keep(expiring.acquire().await?);
        let semaphore = Semaphore::new(&holder, "/semaphores", name);
        self.keep(semaphore.with_permits(3).acquire().await?);
        for mount in ["/locks", "/expiring", "/semaphores"] {
            self.wait(mount, "acquire", json!({"name": name})).await?;
        }
        let election = Election::new(&holder, "/elections", name);
        self.keep(election.campaign("alice", "east:80").await?);
        let candidate = json!({"name": name, "id": "bob", "data": "west:80", "priority": 1});
        self.wait("/elections", "acquire", candidate).await
    }

    async fn other_recipes(&mut self, name: &str) -> Result<()> {
        let holder = self.holder.clone();
        Counter::new(&holder, "/counter").add(21).await?;

        let queue = Queue::new(&holder, "/queues", name);
        let items = ["delivered", "second", "third"];
        queue.put_all(&items, PutOptions::default()).await?;
        self.keep(queue.take().await?);
        for (item, priority, delay) in [("urgent", 1, Duration::ZERO), ("delayed", 2, DAY)] {
            let options = PutOptions { priority, delay };
            queue.put_all(&[item], options).await?;
        }
        let empty = json!({"name": format!("{name}-empty")});
        self.wait("/queues", "take", empty).await?;

        let barrier = json!({"name": name, "participants": 2});
        self.wait("/barriers", "enter", barrier).await?;
        let latch = Latch::new(&holder, "/latches", name);
        latch.close(3).await?;
        latch.count_down().await?;
        self.wait("/latches", "wait", json!({"name": name})).await?;
        let limit = RateLimit::new(&holder, "/rate-limits", name);
        limit.take(7).await?;
        let permits = json!({"name": name, "permits": 10});
        self.wait("/rate-limits", "take", permits).await
    }

    async fn policy(&self, name: &str) -> Result<Option<PolicyConfig>> {
        let mut plugins = self.holder.plugins().await?.into_iter();
        let plugin = plugins.find(|of| of.name == name).context("no plugin")?;
        Ok(Some(PolicyConfig {
            digest: plugin.digest,
            configuration: String::new(),
        }))
    }

    async fn group(&mut self, name: &str) -> Result<()> {
        let detector = self.policy("fixed-timeout").await?;
        self.holder.set_detector(name, detector).await?;
        let mut members = Vec::new();
        for (session, zone) in [(&self.holder, "east"), (&self.waiter, "west")] {
            let spec = MemberSpec {
                address: format!("{zone}:80"),
                zone: zone.to_owned(),
                capacity: vec![100],
                meta: [("tier".to_owned(), "gold".to_owned())].into(),
            };
            members.push(Group::new(session, name).join(zone, spec).await?);
        }
        let map = PartitionMap::new(&self.holder, name);
        let config = MapConfig {
            replicas: 2,
            policy: self.policy("sticky-balanced").await?,
            ..MapConfig::default()
        };
        map.create(config, Layout::Ranges(2)).await?;
        for member in members {
            self.keep(member.partitions(Idle).await?);
            self.keep(member);
        }
        let mut changes = map.watch().await?;
        let settled = |view: MapView| {
            let mut partitions = view.partitions.iter();
            partitions
                .all(|of| of.owner.is_some() && of.replicas.len() == 2 && of.movement.is_none())
        };
        while !settled(changes.view()?) {
            changes.changed().await?;
        }
        let change = PartitionChange {
            weights: Some(vec![4]),
            move_cost: Some(9),
            pin: None,
            allowed: Some(vec!["east".to_owned(), "west".to_owned()]),
            frozen: Some(true),
        };
        map.change(vec![PartitionId(0)], change).await?;
        map.label(vec![PartitionId(1)], "acme/eu").await?;
        Ok(())
    }

    async fn zookeeper_nodes(&self, name: &str) -> Result<()> {
        let (open, private) = (Acls::anyone_all(), Acls::creator_all());
        for (child, options) in [
            ("", CreateMode::Persistent.with_acls(open)),
            ("/private", CreateMode::Persistent.with_acls(private)),
            ("/own", CreateMode::Ephemeral.with_acls(open)),
            ("/container", CreateMode::Container.with_acls(open)),
            (
                "/container/n-",
                CreateMode::PersistentSequential.with_acls(open),
            ),
        ] {
            let path = format!("/{name}{child}");
            self.zookeeper.create(&path, b"one", &options).await?;
        }
        let path = format!("/{name}/private");
        self.zookeeper.set_data(&path, b"two", Some(0)).await?;
        Ok(())
    }
}

/// A member that accepts every partition.
struct Idle;

impl PartitionHandler for Idle {
    async fn assigned(&self, _: &Grant) {}

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}
