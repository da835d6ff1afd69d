//! The kinds of state that feature level 2 has added.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use folkmoot_client::{
    ClientConfig, Digest, Group, Layout, Lock, MapConfig, MapView, MemberSpec, NewPartition,
    NodeKind, PartitionMap, Session, SessionId, WatchOptions,
};
use folkmoot_e2e::{Cli, Cluster};
use folkmoot_proto::client::Operation;
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_released::{open_session, script};
use zookeeper_client::{Acls, CreateMode};

use crate::await_level;
use crate::state::{Clients, DAY, LONGEST};

/// The longest time to live. The wall clock decides on it.
const YEARS: Duration = Duration::from_secs(34 * 365 * 86_400);
/// The recipes of `examples` that the team `pay` installs in each part.
pub(crate) const EXAMPLES: [(&str, &str); 2] = [("early", "reboot-permits"), ("late", "four-eyes")];

/// The roles, the quota and the token that the part `PART` adds to the access document.
const TEAMS: &str = r#"
[role.pay-PART]
members = ["pay/PART*"]
manage = ["/pay-PART", "group:pay.PART*", "plugin:pay.PART"]
call = ["/locks"]
sessions = 9
watches = 99
writes_per_second = 999

[role.shop-PART]
members = ["shop/PART"]
read = ["/PART"]
write = ["/shop-PART"]
manage = ["plugin:shop.PART"]

[quota.pay-PART]
on = ["/pay-PART", "group:pay.PART*", "plugin:pay.PART"]
nodes = 99
bytes = "1 MiB"
mounts = 1

[token.HASH]
identity = "shop/PART"
expires_ms = 4_860_000_000_000
"#;

/// The commands that write each part. `secrets` keeps the credentials for the tests.
const COMMANDS: &str = r#"
folkmoot auth apply access
folkmoot certificate client --name pay/$PART --authority cluster --out secrets/pay-$PART
folkmoot certificate client --name pay/$PART-revoked --authority cluster --out secrets/revoked-$PART
FOLKMOOT_TOKEN=$(cat secrets/shop-$PART) folkmoot plugin install components/counter.wasm --name shop.$PART
FOLKMOOT_TOKEN=$(cat secrets/shop-$PART) folkmoot create /shop-$PART
! FOLKMOOT_TOKEN=$(cat secrets/shop-$PART) folkmoot delete /$PART/bytes
folkmoot member retention $PART-gone forever
folkmoot member retention $PART 168h
folkmoot member retention $PART-removed 0
folkmoot member join $PART-gone --id gone -- true
folkmoot member join $PART-removed --id removed -- true
until folkmoot member list $PART-removed | grep -qx '\[\]'; do sleep 0.05; done
request POST /sessions '{"timeout_ms":86400000,"program":"script"}' > secrets/session-$PART
SESSION=secrets/session-$PART NUMBER=1 request POST /call/locks '{"operation":"acquire","argument":{"name":"'$PART'"}}' | grep -q 202
SESSION=secrets/session-$PART NUMBER=2 request POST /nodes/$PART/http '{"ephemeral":true}' | grep -q zxid
request POST /sessions '{"timeout_ms":1000,"program":"silent"}' > secrets/silent-$PART
echo '{"path":"/'$PART'/jump","nodes":[{"path":"/'$PART'/jump","data":""},{"path":"/'$PART'/jump/job-00000000000000000007","data":"job"}]}' | folkmoot import -
until folkmoot session show $(value id secrets/silent-$PART) | grep -q '"cause":"silent"'; do sleep 0.05; done
"#;

/// Writes state of every kind of level 2 under this name, except that of [`Large`].
pub(crate) async fn write(clients: &mut Clients, cli: &Cli, home: &Path, name: &str) -> Result<()> {
    // The tokens of `auth token` last for ten years at most.
    let token = format!("folkmoot_{}", Digest::sha256(name.as_bytes()));
    let hash = Digest::sha256(token.as_bytes()).to_string();
    fs::create_dir_all(home.join("secrets"))?;
    fs::write(home.join(format!("secrets/shop-{name}")), &token)?;
    let teams = home.join(format!("access/{name}.toml"));
    fs::write(teams, TEAMS.replace("PART", name).replace("HASH", &hash))?;
    let cli = cli.clone().with("PART", name);
    for command in COMMANDS.trim().lines() {
        script::run_ok(command, &cli)?;
    }
    let with_key = |owner: &str| -> Result<ClientConfig> {
        let read = |file| fs::read(home.join(format!("secrets/{owner}-{name}/client.{file}")));
        let mut config = clients.config.clone();
        (config.certificate, config.key) = (read("pem")?, read("key")?);
        Ok(config)
    };
    let (pay, revoked) = (with_key("pay")?, with_key("revoked")?);
    let (endpoints, ca) = (pay.endpoints.clone(), pay.ca.clone());
    let shop = ClientConfig::with_token(endpoints, ca, &token).session_timeout(LONGEST);
    clients.keep(open_session(&shop).await?);

    let (pay, cut_off) = (open_session(&pay).await?, open_session(&revoked).await?);
    team(clients, &pay, home, name).await?;
    let lock = Lock::new(&cut_off, "/locks", &format!("{name}/cut-off"));
    clients.keep(lock.acquire().await?);
    script::run_ok(
        "folkmoot auth revoke secrets/revoked-$PART/client.pem",
        &cli,
    )?;
    nodes(&clients.holder, name).await?;
    sessions(clients, name).await?;
    partitions(clients, &pay, name).await
}

/// Installs and mounts a team's own recipe. Another session has begun to upload the same component,
/// so that the cluster moves both uploads, and keeps the unfinished one.
async fn team(clients: &mut Clients, pay: &Session, home: &Path, name: &str) -> Result<()> {
    let example = EXAMPLES.iter().find(|(part, _)| *part == name);
    let (_, example) = example.context("no example")?;
    let component = fs::read(home.join(format!("components/{example}.wasm")))?;
    let first_chunk = Operation::UploadChunk {
        digest: Digest::sha256(&component),
        size: component.len().try_into()?,
        offset: 0,
        data: component.iter().copied().take(CHUNK_BYTES_MAX).collect(),
    };
    let slow = open_session(&clients.config).await?;
    slow.request_with(first_chunk, Vec::new()).await?;
    clients.keep(slow);
    let digest = pay.install(&component, &format!("pay.{name}")).await?;
    let path = format!("/pay-{name}");
    pay.create(&path, "", NodeKind::PERSISTENT).await?;
    let mount = format!("{path}/recipe");
    if *example == "four-eyes" {
        pay.mount(&mount, digest, "").await?;
        pay.call(&mount, "propose", "{}").await?;
    } else {
        let config = format!(r#"{{"duration_ms":{}}}"#, DAY.as_millis());
        pay.mount(&mount, digest, config).await?;
        let host = r#"{"host":"a","zone":"east"}"#;
        pay.call(&mount, "acquire", host).await?;
    }
    clients.keep(pay.clone());
    Ok(())
}

async fn nodes(session: &Session, name: &str) -> Result<()> {
    let kind = NodeKind::PERSISTENT;
    let ttl = format!("/{name}/ttl");
    session.create_with_ttl(&ttl, "", kind, YEARS).await?;
    let long = format!("/{name}/text/{}", "long".repeat(275));
    session.create(&long, "long", kind).await?;
    // The recipe gets an event for this write below its mount.
    let below = format!("/locks/{name}-note");
    session.create(&below, "of a client", kind).await?;
    let short = format!("/{name}/expired");
    let moment = Duration::from_millis(1);
    session.create_with_ttl(&short, "", kind, moment).await?;
    until_deleted(session, &short).await
}

async fn until_deleted(session: &Session, path: &str) -> Result<()> {
    let mut watch = session.watch(WatchOptions::node(path)).await?;
    while session.exists(path).await?.is_some() {
        watch.next().await.context("the watch has ended")??;
    }
    Ok(())
}

/// Revokes a grant, lets one session expire, and ends another one.
async fn sessions(clients: &mut Clients, name: &str) -> Result<()> {
    let operator = clients.holder.clone();
    for fate in ["revoked", "expiring", "ended"] {
        let session = open_session(&clients.config).await?;
        let lock = Lock::new(&session, "/locks", &format!("{name}/{fate}"));
        let held = lock.acquire().await?;
        match fate {
            "revoked" => operator.revoke(&held.guard()).await?,
            "expiring" => operator.expire_session(session.id()).await?,
            _ => operator.expire_session_now(session.id()).await?,
        }
        clients.keep(held);
    }
    Ok(())
}

/// Adds and drops names. The owner has no handler, so it never releases the partition `dropping`. A
/// second member has drained itself.
async fn partitions(clients: &mut Clients, pay: &Session, name: &str) -> Result<()> {
    let name = format!("pay.{name}");
    let (map, group) = (PartitionMap::new(pay, &name), Group::new(pay, &name));
    let config = MapConfig {
        readiness: false,
        revoke_timeout_ms: DAY.as_millis().try_into()?,
        ..MapConfig::default()
    };
    let names = |name: &str| vec![name.to_owned()];
    map.create(config, Layout::Names(names("dropped"))).await?;
    let added = ["dropping", "added"].map(|name| NewPartition::named(name).with_label("eu"));
    map.add_partitions(added.into()).await?;
    let dropped = map.drop_partitions(names("dropped")).await?;
    map.until_dropped(&dropped).await?;

    let spec = MemberSpec {
        address: "east:80".to_owned(),
        zone: "east".to_owned(),
        capacity: Vec::new(),
        meta: [].into(),
    };
    clients.keep(group.join("owner", spec.clone()).await?);
    let mut changes = map.watch().await?;
    let is_owned = |view: MapView| view.partitions.iter().all(|of| of.owner.is_some());
    while !is_owned(changes.view()?) {
        changes.changed().await?;
    }
    map.drop_partitions(names("dropping")).await?;
    clients.keep(group.join("drained", spec).await?);
    group.drain("drained").await?;
    Ok(())
}

/// Starts a cluster with a node to import, and returns it with the address of its gateway. It is a
/// restored one, whose zxids follow the clock, so that the zxid of the importing cluster jumps.
pub(crate) fn source_of_import(name: &str) -> Result<(Cluster, String)> {
    let (folder, empty) = (tempfile::tempdir()?, Cluster::start(1));
    let (cli, backup) = (empty.cli(), folder.path().join("empty.backup"));
    await_level(&cli);
    cli.run_ok(&["backup", "create", &backup.to_string_lossy()]);
    let mut source = Cluster::restore_in(folder, 1, "empty.backup");
    let gateway = source.serve_zookeeper().concat();
    let (source, path) = (source.start_all(), format!("/zk/{name}-imported"));
    source.cli().run_ok(&["create", "--parents", &path, "one"]);
    source.cli().run_ok(&["set", &path, "two"]);
    Ok((source, gateway))
}

/// A session of a ZooKeeper client whose nodes do not fit into one transaction, so that it ends in
/// steps.
pub(crate) struct Large {
    _client: zookeeper_client::Client,
    pub(crate) id: SessionId,
    /// The node that the last step deletes.
    last: String,
}

impl Large {
    pub(crate) async fn open(gateway: &str, reader: &Session, name: &str) -> Result<Self> {
        let connector = zookeeper_client::Client::connector().with_session_timeout(LONGEST);
        let client = connector.connect(gateway).await?;
        let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
        let mut path = String::new();
        // More than half of the largest transaction.
        for number in 10..85 {
            path = format!("/{name}/{number}{}", "x".repeat(30_000));
            client.create(&path, b"", &ephemeral).await?;
        }
        let last = format!("/zk{path}");
        let stat = reader.linearizable().get(&last).await?.stat;
        Ok(Self {
            _client: client,
            id: stat.ephemeral_owner.context("no owner")?,
            last,
        })
    }

    /// Waits until the session has ended.
    pub(crate) async fn until_ended(self, reader: &Session) -> Result<()> {
        until_deleted(reader, &self.last).await
    }
}
