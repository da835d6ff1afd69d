//! Clients that hold a lock and write nothing. Their sessions have a timeout of 10 s.

use std::path::Path;

use anyhow::{Result, bail};
use clap::ValueEnum;
use folkmoot_e2e::disks::Disks;
use folkmoot_e2e::zookeeper::{CREATE, Connection, Hello, NEW, body, dial};
use folkmoot_e2e::{Cli, Cluster, Process, wait_until};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::clients::{Dial as _, use_context};
use crate::other::{Other, Program};
use crate::servers::{IDS, Own, SERVERS, Servers as _, directory, wait_for_compilers};
use crate::storm::generators::{Counts, Generators};
use crate::writers::PAUSE;
use crate::zones::Layout;
use crate::zookeeper::ZooKeeper;

/// Two holders begin at each server.
pub(crate) const HOLDERS: usize = 2 * SERVERS;
/// The exit code of `folkmoot lock` after it has stopped its job.
const STOPPED: i32 = 75;
/// The node of the killed holder in ZooKeeper.
const DEAD_LOCK: &str = "/lock";

/// The systems that have holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Contender {
    Folkmoot,
    #[value(name = "zookeeper")]
    ZooKeeper,
}

pub(crate) trait Holders {
    /// Kills a further holder at this server. Call the result until it returns that the lock is free.
    fn kill_another(&mut self, server: usize) -> Box<dyn FnMut() -> bool>;
    /// Returns the number of holders that have lost their lock. The cluster must have recovered.
    fn count_stopped(self) -> Result<u64>;
}

/// Jobs under `folkmoot lock`.
pub(crate) struct Jobs {
    /// A client of each server.
    clis: Vec<Cli>,
    running: Vec<Process>,
}

impl Jobs {
    /// Starts a cluster below `disk`, and its holders.
    pub(crate) fn start(
        (disk, layout): (&Path, Layout),
        disks: Option<&Disks>,
    ) -> Result<(Own, Self)> {
        let mut cluster = Cluster::init_at(directory(disk)?, &layout.free_addresses(), &[]);
        for (server, id) in IDS.enumerate() {
            if let Some(disks) = disks {
                cluster.set_environment(id, disks.environment(id));
            }
            layout.on(server, || cluster.start_server(id));
        }
        cluster.leader_of(SERVERS);
        use_context(cluster.folder().join("context.toml"));
        cluster
            .cli()
            .run_ok(&["lock", "/locks/first", "--", "true"]);
        wait_for_compilers(&cluster, 1);
        let clis = Vec::from_iter(IDS.map(|id| cluster.cli_of(id)));
        let places = clis.iter().cycle().take(HOLDERS).enumerate();
        let running = places.map(|(lock, cli)| holder(cli, lock)).collect();
        Ok((Own::in_layout(cluster, layout), Self { clis, running }))
    }
}

/// Starts a job that prints a line, and runs until its input ends.
fn job(cli: &Cli, lock: usize, options: &[&str]) -> Process {
    let lock = format!("/locks/{lock}");
    let script = ["--", "sh", "-c", "echo held; exec cat"];
    let words = [&["lock", &lock], options, &script].concat();
    Process::start_waiting(&mut cli.command(&words))
}

fn holder(cli: &Cli, lock: usize) -> Process {
    let job = job(cli, lock, &[]);
    job.line("a job with its lock", |line| line == "held");
    job
}

impl Holders for Jobs {
    fn kill_another(&mut self, server: usize) -> Box<dyn FnMut() -> bool> {
        let dead = holder(&self.clis[server], HOLDERS);
        // The next holder only observes the lock, so it must outlast the fault.
        let patient = ["--session-timeout", "60", "--timeout", "60"];
        let next = job(&self.clis[server], HOLDERS, &patient);
        drop(dead);
        Box::new(move || next.stdout().contains("held"))
    }

    fn count_stopped(self) -> Result<u64> {
        let mut stopped = 0;
        for mut job in self.running {
            job.type_in("");
            let ran = job.end();
            match ran.code {
                Some(0) => {}
                Some(STOPPED) => stopped += 1,
                _ => bail!("a holder has failed: {ran}"),
            }
        }
        Ok(stopped)
    }
}

/// Sessions of ZooKeeper's Java client. A lock lasts as long as its session, so only an expired
/// session counts as stopped. That favours ZooKeeper: a careful holder also stops while it has no
/// connection.
pub(crate) struct Sessions {
    clients: Generators,
    endpoints: Vec<String>,
}

impl Sessions {
    /// Starts a cluster below `disk`, and its holders.
    pub(crate) fn start(
        (disk, layout): (&Path, Layout),
        disks: Option<&Disks>,
        jars: Option<&Path>,
    ) -> Result<(Other, Self)> {
        let program = Program::zookeeper(jars, false)?;
        let servers = Other::start_on(program, (disk, layout), disks)?;
        let (fleet, endpoints) = (format!("zookeeper:{HOLDERS}").parse()?, servers.endpoints());
        let mut sessions = Self {
            clients: Generators::start(fleet, &endpoints, disk, jars)?,
            endpoints,
        };
        sessions.settle()?;
        Ok((servers, sessions))
    }

    /// Waits until each session is connected or has expired.
    fn settle(&mut self) -> Result<Vec<Counts>> {
        let is_settled = |all: &Vec<Counts>| {
            all.iter().map(|one| one.active + one.lost).sum::<u64>() == HOLDERS as u64
        };
        let look = || {
            let counts = self.clients.counts();
            counts.map(|all| Some(all).filter(is_settled)).transpose()
        };
        wait_until("ZooKeeper's clients", look, String::new)
    }
}

impl Holders for Sessions {
    fn kill_another(&mut self, server: usize) -> Box<dyn FnMut() -> bool> {
        const EPHEMERAL: i32 = 1;
        let hello = Hello {
            timeout_ms: 10_000,
            ..NEW
        };
        let endpoint = self.endpoints[server].clone();
        let mut dead = Connection::open(dial(&endpoint), hello).expect("a session");
        let created = dead.ask(CREATE, body().node(DEAD_LOCK, EPHEMERAL));
        created.expect("a new node");
        // The set ends its task when it is dropped.
        let mut observer = JoinSet::new();
        observer.spawn_local(wait_until_free(endpoint));
        Box::new(move || observer.try_join_next().is_some_and(|ended| ended.is_ok()))
    }

    fn count_stopped(mut self) -> Result<u64> {
        Ok(self.settle()?.iter().map(|one| one.lost).sum())
    }
}

/// Waits until ZooKeeper has deleted the node of the killed holder. A server closes its connections
/// when it loses its leader, so this connects again.
async fn wait_until_free(endpoint: String) {
    loop {
        if let Ok(client) = ZooKeeper::connect(&endpoint).await {
            while let Ok(exists) = client.has_node(DEAD_LOCK).await {
                if !exists {
                    return;
                }
                sleep(PAUSE).await;
            }
        }
        sleep(PAUSE).await;
    }
}
