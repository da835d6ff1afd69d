//! Opens the fixtures of a release, for the tests and for the program that writes the fixtures.

pub mod auto;
pub mod chart;
pub mod compiled;
pub mod script;

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use folkmoot_client::{
    Call, Client, ClientConfig, ContextChoice, Session, SnapshotNode, WatchOptions,
};
use folkmoot_e2e::{Address, Cli, Cluster, PATIENCE, Process, free_ports, server, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The names of the two parts of the state. The first is in the checkpoint, and the second only in
/// the log.
pub const PARTS: [&str; 2] = ["early", "late"];
/// The user of ZooKeeper's scheme `digest` who owns the private nodes.
pub const ZOOKEEPER_USER: &[u8] = b"alice:secret";

/// The addresses that the servers in the fixtures advertise. No test gets these ports.
pub const UNUSED: Address = Address {
    host: IpAddr::V4(Ipv4Addr::LOCALHOST),
    name: None,
    peer: 1,
    client: 2,
};
/// The JSON pointer to the last zxid that `audit verify` has proved.
pub const AUDITED: &str = "/clusters/0/proved/0/last";
/// The keys of `[http]` with which scripts send requests without a credential.
pub const HTTP: &str = "anonymous = 'client'";
/// The data directory in the files of a release.
const DATA: &str = "old/server-1/data";

/// The directory with the fixtures of a release.
#[derive(Debug)]
pub struct Release(PathBuf);

impl Release {
    #[must_use]
    pub fn named(commit: &str) -> Self {
        Self(Path::new(env!("CARGO_MANIFEST_DIR")).join(commit))
    }

    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Unpacks the files of the release into a new directory.
    pub fn unpack(&self) -> Result<TempDir> {
        let folder = tempfile::tempdir()?;
        let mut tar = Command::new("tar");
        tar.arg("-xJf").arg(self.file("files.tar.xz"));
        let _ = Process::start(tar.current_dir(&folder)).end().succeeded();
        Ok(folder)
    }

    /// Gives a client the release's helper programs, and the address of HTTP in `$API`.
    #[must_use]
    pub fn scripted(&self, cli: Cli, endpoint: &str) -> Cli {
        let path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{path}", self.file("bin").display());
        cli.with("PATH", path)
            .with("API", format!("http://{endpoint}"))
    }

    /// Returns the client of a new cluster's scripts, which finds unused addresses in `$FREE` and
    /// `$MOVED`.
    #[must_use]
    pub fn operator(&self, cluster: &Cluster) -> Cli {
        let address = || Address::free().to_string();
        let cli = self.scripted(cluster.cli(), &cluster.endpoint(1));
        cli.with("FREE", address()).with("MOVED", address())
    }

    /// Starts a new cluster for a script, beside the files of the release.
    pub fn new_cluster(&self, servers: usize) -> Result<Cluster> {
        let options = ["--segment-bytes", "8388608"];
        let cluster = Cluster::init_in(self.unpack()?, servers, &options);
        cluster.serve_http(HTTP);
        Ok(cluster.start_all())
    }
}

/// The server of a release's cluster, which runs on the files that the release wrote.
#[derive(Debug)]
pub struct Opened {
    server: Process,
    folder: TempDir,
    cli: Cli,
    endpoint: String,
    /// The address for ZooKeeper's clients.
    pub gateway: String,
}

impl Opened {
    /// Starts the server on free ports. The addresses that it advertises are part of its data, and
    /// stay as they are: a client uses them only if it loses its connection.
    pub fn start(release: &Release) -> Result<Self> {
        let folder = release.unpack()?;
        compiled::provide(release, &folder.path().join(DATA))?;
        Self::start_in(release, folder)
    }

    /// Like [`Opened::start`], on unpacked files. The server compiles the plugins that it lacks.
    pub fn start_in(release: &Release, folder: TempDir) -> Result<Self> {
        let file = folder.path().join("old/server-1/server.toml");
        let mut config: toml::Table = toml::from_str(&fs::read_to_string(&file)?)?;
        let ports = free_ports(3).into_iter();
        let addresses: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        for (name, address) in ["peer", "client", "zookeeper"].into_iter().zip(&addresses) {
            let listen = config.get_mut(name).and_then(|of| of.get_mut("listen"));
            *listen.context(name)? = address.as_str().into();
        }
        let [_, endpoint, gateway] = addresses.try_into().ok().context("three addresses")?;
        if let Some(listen) = config.get_mut("http").and_then(|of| of.get_mut("listen")) {
            *listen = endpoint.as_str().into();
        }
        fs::write(&file, config.to_string())?;
        let process = server(&file);
        process.note("a server that serves clients", |line| {
            line.contains("serves clients")
        });
        let cli = Cli::at_home(folder.path())
            .with("FOLKMOOT_CONTEXT", "old/context.toml")
            .with("FOLKMOOT_ENDPOINTS", &endpoint);
        Ok(Self {
            cli: release.scripted(cli, &endpoint),
            server: process,
            folder,
            endpoint,
            gateway,
        })
    }

    /// A client with the release's context file and certificate.
    #[must_use]
    pub fn cli(&self) -> Cli {
        self.cli.clone()
    }

    /// The configuration of the same client for the library.
    pub fn config(&self) -> Result<ClientConfig> {
        config(&self.folder.path().join("old"), &self.endpoint)
    }
}

/// Returns the configuration of a client of the cluster whose files are in `folder`.
pub fn config(folder: &Path, endpoint: &str) -> Result<ClientConfig> {
    let choice = ContextChoice {
        context: Some(folder.join("context.toml")),
        endpoints: vec![endpoint.to_owned()],
        ..ContextChoice::default()
    };
    let mut config = choice.resolve()?.session_timeout(PATIENCE);
    config.connect_timeout = PATIENCE;
    Ok(config)
}

/// Opens a session on a connection of its own.
pub async fn open_session(config: &ClientConfig) -> Result<Session> {
    let client = Client::connect(config.clone()).await?;
    Ok(client.open_session().await?)
}

/// Makes a call that must wait, and returns once the cluster has recorded its wait.
pub async fn begin_wait(
    session: &Session,
    mount: &str,
    operation: &str,
    arguments: Value,
) -> Result<Call> {
    let call = session.begin_call(mount, operation, arguments.to_string());
    let mut call = call.await?;
    while !call.is_waiting() {
        if let Ok(reply) = tokio::time::timeout(Duration::from_millis(10), call.reply()).await {
            bail!("{operation} at {mount} does not wait: {reply:?}");
        }
    }
    Ok(call)
}

/// Repeats a command until it succeeds, and its output has at least `zxid` at this JSON pointer.
pub fn await_verified(cli: &Cli, command: &[&str], pointer: &str, zxid: u64) {
    let reached = || {
        let ran = Some(cli.run(command)).filter(|ran| ran.code == Some(0))?;
        (ran.json().pointer(pointer)?.as_u64()? >= zxid).then_some(())
    };
    wait_until(&command.join(" "), reached, || cli.run(command).to_string());
}

/// Reads the nodes that must not change when their files are opened.
///
/// The scripts check the records below `/folkmoot` through commands, because their encoding can
/// change. The locks below `/expiring` change hands soon after the start. The scripts count the many
/// nodes of unfinished imports.
pub async fn lasting_nodes(session: &Session) -> Result<Vec<Value>> {
    let options = WatchOptions::recursive("/").with_data();
    let (snapshot, _) = session.watch_and_read(options).await?;
    let lasts = |node: &&SnapshotNode| {
        let top = node.path.split('/').nth(1);
        !matches!(top, Some("" | "folkmoot" | "expiring"))
            && !node.path.starts_with("/zk/unfinished-")
    };
    Ok(snapshot.nodes.iter().filter(lasts).map(document).collect())
}

fn document(SnapshotNode { path, data, stat }: &SnapshotNode) -> Value {
    json!({
        "path": path,
        "data": data.escape_ascii().to_string(),
        "zxids": [stat.czxid, stat.mzxid, stat.pzxid],
        "times": [stat.ctime, stat.mtime],
        "versions": [stat.version, stat.cversion],
        "owner": stat.ephemeral_owner,
        "children": stat.num_children,
    })
}
