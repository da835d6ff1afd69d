//! Lets the program of a release write its fixtures. `tests/released/README.md` describes them.

mod level_2;
mod level_3;
mod state;
mod volumes;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use folkmoot_client::{Multi, NodeKind, cluster_status};
use folkmoot_e2e::{Cli, Cluster, Process, Signal, use_folkmoot, wait_until};
use folkmoot_released::{
    AUDITED, HTTP, Opened, PARTS, Release, UNUSED, await_verified, chart, config, lasting_nodes,
    script,
};

use crate::level_2::Large;
use crate::state::{Clients, LONGEST};

/// The feature level of the release.
const LEVEL: u64 = 4;
/// Nodes of 900 kB each. More than 4 MiB of changed state cause a checkpoint.
const BALLAST: [&str; 5] = ["/a", "/b", "/c", "/d", "/e"];

/// Write the fixtures of a release, and record the output of its scripts.
#[derive(Debug, Parser)]
struct Arguments {
    /// The commit of the release, which names its directory.
    release: String,
    /// The program of the release.
    #[arg(long, value_name = "FILE")]
    folkmoot: PathBuf,
    /// The components of the release. With them, the files are written.
    #[arg(long, value_name = "DIR")]
    guests: Option<PathBuf>,
    /// The chart of the release. With it, its objects are recorded.
    #[arg(long, value_name = "DIR")]
    chart: Option<PathBuf>,
    /// The scripts whose output is recorded, such as contents.txt.
    scripts: Vec<String>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    use_folkmoot(&arguments.folkmoot);
    let release = Release::named(&arguments.release);
    if let Some(guests) = &arguments.guests {
        write_files(&release, guests)?;
    }
    if let Some(directory) = &arguments.chart {
        chart::record(&release.file("chart"), directory)?;
    }
    for name in &arguments.scripts {
        println!("Recording {name}");
        if name == "contents.txt" || name == "resumed.txt" {
            let opened = Opened::start(&release)?;
            script::record(&release.file(name), &opened.cli())?;
        } else {
            let cluster = release.new_cluster(1)?;
            await_level(&cluster.cli());
            script::record(&release.file(name), &release.operator(&cluster))?;
        }
    }
    Ok(())
}

/// Waits until a new cluster has the level of the release.
fn await_level(cli: &Cli) {
    await_verified(cli, &["cluster", "status"], "/0/feature_level", LEVEL);
}

/// Runs a function of a feature level's script, for the part with this name.
fn run_script(cli: &Cli, level: u32, function: &str, name: &str) -> Result<()> {
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bin/write-fixtures");
    let file = format!("{sources}/level_{level}.sh");
    let cli = cli.clone().with("PART", name).with("SCRIPT", file);
    script::run_ok(&format!("bash \"$SCRIPT\" {function} 2>&1"), &cli)
}

fn write_files(release: &Release, guests: &Path) -> Result<()> {
    let mut cluster = Cluster::init(1);
    let home = cluster.folder().parent().context("no parent")?.to_owned();
    volumes::write(&home)?;
    let gateway = cluster.serve_zookeeper().concat();
    cluster.serve_http(HTTP);
    cluster.configure(1, |config| {
        config.extend(toml::toml! {
            backups = { directory = "../../archive" }
            audit = { directory = "../../audit", file_bytes = "1MiB" }
        });
    });
    allow_longest_sessions(&cluster)?;
    let secure = level_3::secure_gateway(&cluster)?;
    let cli = release.operator(&cluster);
    let logs = cli.clone().with("FOLKMOOT_LOG", "folkmoot_server=debug");
    let logs = logs.with("FOLKMOOT_PLANTED_BUG", level_3::PLANTED_BUG);
    let server = logs.start(&["server", "--config", "cluster/server-1/server.toml"]);
    await_level(&cli);
    let archived = |zxid| await_verified(&cli, &["backup", "verify", "archive"], "/zxid", zxid);
    // The archive then has all further transactions in its log.
    archived(0);

    // Without plugins, the backup for these clusters is small.
    run_script(&cli, 4, "restored", "")?;
    println!("Installing the plugins");
    state::install(&cli, guests, &home.join("components"))?;
    fs::create_dir(home.join("access"))?;
    fs::write(home.join("access/all.toml"), cli.text(&["auth", "export"]))?;
    // The sessions need their heartbeats while this thread waits for commands.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let tasks = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    let config = config(&cluster.folder(), &cluster.endpoint(1))?;
    let mut clients = tasks.block_on(Clients::connect(config, &gateway))?;
    let session = clients.holder.clone();
    let write = |clients: &mut Clients, name, (_source, from): (Cluster, String)| {
        println!("Writing the state {name}");
        tasks.block_on(clients.write(name))?;
        tasks.block_on(level_2::write(clients, &cli, &home, name))?;
        let subtree = format!("--subtree=/{name}-imported");
        cli.run_ok(&["import", "--from-zookeeper", &from, &subtree, "--once"]);
        level_3::sasl_session(&gateway, name)?;
        level_3::certified_session(&secure, &cluster.folder(), name)?;
        // One after the other, the levels would not fit between two checkpoints.
        std::thread::scope(|scope| {
            let level_4 = scope.spawn(|| run_script(&cli, 4, "write", name));
            run_script(&cli, 3, "write", name)?;
            level_4
                .join()
                .ok()
                .context("the writer of level 4 failed")?
        })?;
        run_script(&cli, 4, "finish", name)?;
        tasks.block_on(Large::open(&gateway, &session, name))
    };

    let [early, late] = PARTS;
    let large = write(&mut clients, early, level_2::source_of_import(early)?)?;
    // The next checkpoint follows after a minute, so the late part has no time for this.
    let source = level_2::source_of_import(late)?;
    run_script(&cli, 3, "suspend_steps", early)?;
    let checkpoint = tasks.block_on(checkpoint_within_end(&clients, large, &server))?;
    run_script(&cli, 3, "resume_steps", early)?;
    run_script(&cli, 3, "remove_observer", early)?;
    let mut recording = cli.start(&["plugin", "record", "/locks", "--seconds", "600"]);
    recording.note("the start", |line| line.contains("locks.recording"));
    let large = write(&mut clients, late, source)?;
    tasks.block_on(session.expire_session_now(large.id))?;
    tasks.block_on(large.until_ended(&session))?;
    recording.signal(Signal::INT);
    let _ = recording.end().succeeded();
    run_script(&cli, 3, "remove_observer", late)?;
    run_script(&cli, 3, "suspend_steps", late)?;

    let nodes = tasks.block_on(lasting_nodes(&session))?;
    let lines: Vec<_> = nodes.iter().map(|node| format!("{node}\n")).collect();
    fs::write(release.file("nodes.jsonl"), lines.concat())?;
    cli.run_ok(&["backup", "create", "today.backup"]);
    let last = tasks.block_on(session.sync())?.0;
    archived(last);
    await_verified(&cli, &["audit", "verify", "audit"], AUDITED, last);
    cli.run_ok(&["cluster", "move", "1", &UNUSED.to_string()]);
    let log = server.kill().stderr;
    let lines = log.lines().filter(|line| line.contains("a checkpoint"));
    let lines = Vec::from_iter(lines).join("\n");
    ensure!(
        last_checkpoint(&log) == Some(checkpoint),
        "a checkpoint follows that of entry {checkpoint}: try again\n{lines}"
    );
    cluster.configure(1, |config| {
        for (listener, port) in [("peer", UNUSED.peer), ("client", UNUSED.client)] {
            set(config, listener, "advertise", format!("127.0.0.1:{port}"));
        }
        // The tests have no port for it.
        if let Some(toml::Value::Table(gateway)) = config.get_mut("zookeeper") {
            gateway.remove("tls");
        }
    });

    println!("Packing the files");
    fs::rename(cluster.folder(), home.join("old"))?;
    pack(&home, &release.file("files.tar.xz"));
    // Dropped grants would try to reach the server.
    std::mem::forget(clients);
    Ok(())
}

fn allow_longest_sessions(cluster: &Cluster) -> Result<()> {
    let millis = u32::try_from(LONGEST.as_millis())?;
    // The cluster records the gateway's limit only if it exceeds the cluster's own.
    cluster.configure(1, |config| {
        set(config, "zookeeper", "timeout_max_ms", 2 * millis)
    });
    for folder in [cluster.folder(), cluster.server_folder(1)] {
        let file = folder.join("bootstrap.json");
        let mut bootstrap: serde_json::Value = fs::read_to_string(&file)?.parse()?;
        let limit = bootstrap.pointer_mut("/limits/session_timeout_max_ms");
        *limit.context("the bootstrap file has no limits")? = millis.into();
        fs::write(file, format!("{bootstrap:#}\n"))?;
    }
    Ok(())
}

/// Returns the entry of the last checkpoint in the log of a server.
fn last_checkpoint(log: &str) -> Option<u64> {
    let (_, rest) = log.rsplit_once("wrote a checkpoint index=")?;
    rest.split(' ').next()?.parse().ok()
}

/// Ends a large session, and causes a checkpoint between its steps. Returns that checkpoint's entry.
async fn checkpoint_within_end(clients: &Clients, large: Large, server: &Process) -> Result<u64> {
    let session = &clients.holder;
    // The observer never starts.
    let mut config = clients.config.clone();
    config.learn_servers = false;
    let applied = async || -> Result<u64> {
        let server = cluster_status(config.clone()).await?.pop();
        Ok(server.context("no server")?.status?.applied_index.0)
    };
    let after = |entry: u64| {
        let written = || last_checkpoint(&server.stderr()).filter(|index| *index > entry);
        wait_until("a checkpoint", written, || server.stderr())
    };
    // A small write of children later changes all of the ballast.
    let (mut touch, mut remove) = (Multi::new(), Multi::new());
    for path in BALLAST {
        let (child, kind) = (format!("{path}/child"), NodeKind::PERSISTENT);
        session.create(path, vec![0; 900_000], kind).await?;
        touch = touch.create(&child, "", kind).delete(&child, None);
        remove = remove.delete(path, None);
    }
    let before = applied().await?;
    session.multi(touch.clone()).await?;
    after(before);

    let before = applied().await?;
    let (ending, touched) =
        tokio::join!(session.expire_session_now(large.id), session.multi(touch));
    let (_, _) = (ending?, touched?);
    large.until_ended(session).await?;
    let (ended, checkpoint) = (applied().await?, after(before));
    ensure!(
        checkpoint < ended,
        "the session has ended before the checkpoint: try again"
    );
    session.multi(remove).await?;
    Ok(checkpoint)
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
    tar.args(["access", "secrets", "sources", "audit", "auto", "restored"]);
    tar.args(["archive", "old"]).env("XZ_OPT", "-9 -T1");
    let _ = Process::start(&mut tar).end().succeeded();
}
