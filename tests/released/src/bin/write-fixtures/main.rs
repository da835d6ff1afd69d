//! Lets the program of a release write its fixtures. `tests/released/README.md` describes them.

mod state;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use folkmoot_client::NodeKind;
use folkmoot_e2e::{Cluster, Process, Signal, use_folkmoot, wait_until};
use folkmoot_released::{Opened, PARTS, Release, config, lasting_nodes, operator, script};

use crate::state::Clients;

/// The addresses that the server advertises in the end. No test gets these ports.
const PEER: &str = "127.0.0.1:1";
const CLIENT_PORT: &str = "2";

/// Write the fixtures of a release, and record the output of its scripts.
#[derive(Debug, Parser)]
struct Arguments {
    /// The commit of the release, which names its directory.
    release: String,
    /// The program of the release.
    #[arg(long, value_name = "FILE")]
    folkmoot: PathBuf,
    /// The standard components of the release. Without them, only the scripts are recorded.
    #[arg(long, value_name = "DIR")]
    guests: Option<PathBuf>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    use_folkmoot(&arguments.folkmoot);
    let release = Release::named(&arguments.release);
    if let Some(guests) = &arguments.guests {
        write_files(&release, guests)?;
    }
    println!("Recording the scripts");
    let opened = Opened::start(&release)?;
    script::record(&release.file("contents.txt"), &opened.cli())?;
    let cluster = release.new_cluster(3)?;
    script::record(&release.file("commands.txt"), &operator(&cluster))
}

fn write_files(release: &Release, guests: &Path) -> Result<()> {
    let mut cluster = Cluster::init(1);
    let home = cluster.folder().parent().context("no parent")?.to_owned();
    let gateway = cluster.serve_zookeeper().concat();
    cluster.configure(1, |config| {
        let backups = toml::toml! { directory = "../../archive" };
        config.insert("backups".to_owned(), backups.into());
        set(config, "zookeeper", "timeout_max_ms", 300_000);
    });
    let cli = cluster.cli();
    let logs = cli.clone().with("FOLKMOOT_LOG", "folkmoot_server=debug");
    let server = logs.start(&["server", "--config", "cluster/server-1/server.toml"]);
    cluster.leader();
    let archived = || {
        let verified = cli.run(&["backup", "verify", "archive"]).stdout;
        let verified: serde_json::Value = serde_json::from_str(&verified).ok()?;
        verified.get("zxid")?.as_u64()
    };
    // The archive then has all further transactions in its log.
    wait_until("the first backup", archived, String::new);

    println!("Installing the plugins");
    state::install(&cli, guests, &home.join("components"))?;
    // The sessions need their heartbeats while this thread waits for commands.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let tasks = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    let config = config(&cluster.folder(), &cluster.endpoint(1))?;
    let mut clients = tasks.block_on(Clients::connect(config, &gateway))?;

    println!("Writing the state");
    let [early, late] = PARTS;
    tasks.block_on(clients.write(early))?;
    let checkpoints = || server.stderr().matches("wrote a checkpoint").count();
    let before = checkpoints();
    // More than 4 MiB of changed state cause a checkpoint.
    let ballast = ["/a", "/b", "/c", "/d", "/e"];
    for path in ballast {
        let zeros = vec![0; 900_000];
        tasks.block_on(clients.holder.create(path, zeros, NodeKind::PERSISTENT))?;
    }
    let written = || Some(checkpoints()).filter(|count| *count > before);
    let written = wait_until("a checkpoint", written, || server.stderr());
    for path in ballast {
        tasks.block_on(clients.holder.delete(path, None))?;
    }
    let mut recording = cli.start(&["plugin", "record", "/locks", "--seconds", "600"]);
    recording.note("the start", |line| line.contains("locks.recording"));
    tasks.block_on(clients.write(late))?;
    recording.signal(Signal::INT);
    let _ = recording.end().succeeded();

    let nodes = tasks.block_on(lasting_nodes(&clients.holder))?;
    let lines: Vec<_> = nodes.iter().map(|node| format!("{node}\n")).collect();
    fs::write(release.file("nodes.jsonl"), lines.concat())?;
    let last = tasks.block_on(clients.holder.sync())?.0;
    cli.run_ok(&["backup", "create", "today.backup"]);
    let complete = || archived().filter(|zxid| *zxid >= last);
    wait_until("the whole archive", complete, String::new);
    cli.run_ok(&["cluster", "move", "1", &format!("{PEER}/{CLIENT_PORT}")]);
    let log = server.kill().stderr;
    ensure!(
        log.matches("wrote a checkpoint").count() == written,
        "a checkpoint covers the end of the log: try again"
    );
    cluster.configure(1, |config| {
        let client = format!("127.0.0.1:{CLIENT_PORT}");
        set(config, "peer", "advertise", PEER);
        set(config, "client", "advertise", client);
    });

    println!("Packing the files");
    fs::rename(cluster.folder(), home.join("old"))?;
    pack(&home, &release.file("files.tar.xz"));
    // Dropped grants would try to reach the server.
    std::mem::forget(clients);
    Ok(())
}

fn set(config: &mut toml::Table, section: &str, key: &str, value: impl Into<toml::Value>) {
    if let Some(toml::Value::Table(section)) = config.get_mut(section) {
        section.insert(key.to_owned(), value.into());
    }
}

/// Leaves out the reserved space and the machine code, which a server creates again.
fn pack(home: &Path, archive: &Path) {
    let mut tar = Command::new("tar");
    tar.arg("-cJf").arg(archive).current_dir(home);
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args([
        "--sparse",
        "--exclude=data/reserve",
        "--exclude=data/compiled",
    ]);
    tar.args(["components", "today.backup", "locks.recording"]);
    // A large dictionary stores the copies of each component only once.
    tar.args(["archive", "old"]).env("XZ_OPT", "-9 -T1");
    let _ = Process::start(&mut tar).end().succeeded();
}
