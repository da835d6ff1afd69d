//! Clients that hold a lock and write nothing. Their sessions have a timeout of 10 s.

use std::path::Path;

use anyhow::{Result, bail};
use clap::ValueEnum;
use folkmoot_e2e::disks::Disks;
use folkmoot_e2e::zookeeper::{
    CREATE, Connection, EXISTS, Hello, NEW, NO_NODE, body, dial, session,
};
use folkmoot_e2e::{Cli, Cluster, Process, wait_until};

use crate::clients::use_context;
use crate::other::{Other, Program};
use crate::servers::{IDS, Own, SERVERS, Servers as _, directory};
use crate::storm::generators::{Counts, Generators};
use crate::zones::Layout;

/// Two holders begin at each server.
pub(crate) const HOLDERS: usize = 2 * SERVERS;
/// The exit code of `folkmoot lock` after it has stopped its job.
const STOPPED: i32 = 75;

/// The systems that have holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Contender {
    Folkmoot,
    #[value(name = "zookeeper")]
    ZooKeeper,
}

pub(crate) trait Holders {
    /// Kills a further holder. The result returns whether its lock is free.
    fn kill_another(&mut self) -> Box<dyn FnMut() -> bool>;
    /// Returns the number of holders that have lost their lock. The cluster must have recovered.
    fn count_stopped(self) -> Result<u64>;
}

/// Jobs under `folkmoot lock`.
pub(crate) struct Jobs {
    cli: Cli,
    running: Vec<Process>,
}

impl Jobs {
    /// Starts a cluster below `disk`, and its holders.
    pub(crate) fn start(disk: &Path, disks: &Disks) -> Result<(Own, Self)> {
        let mut cluster = Cluster::init_in(directory(disk)?, SERVERS, &[]);
        for id in IDS {
            cluster.set_environment(id, disks.environment(id));
        }
        let cluster = cluster.start_all();
        use_context(cluster.folder().join("context.toml"));
        let cli = cluster.cli();
        cli.run_ok(&["lock", "/locks/first", "--", "true"]);
        let places = IDS.cycle().take(HOLDERS).enumerate();
        let running = places.map(|(lock, id)| holder(&cluster.cli_of(id), lock));
        let running = running.collect();
        Ok((Own::of(cluster), Self { cli, running }))
    }
}

/// Starts a job that prints a line, and runs until its input ends.
fn job(cli: &Cli, lock: usize) -> Process {
    let lock = format!("/locks/{lock}");
    let words = ["lock", &lock, "--", "sh", "-c", "echo held; exec cat"];
    Process::start_waiting(&mut cli.command(&words))
}

fn holder(cli: &Cli, lock: usize) -> Process {
    let job = job(cli, lock);
    job.line("a job with its lock", |line| line == "held");
    job
}

impl Holders for Jobs {
    fn kill_another(&mut self) -> Box<dyn FnMut() -> bool> {
        let dead = holder(&self.cli, HOLDERS);
        let next = job(&self.cli, HOLDERS);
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
    endpoint: String,
}

impl Sessions {
    /// Starts a cluster below `disk`, and its holders.
    pub(crate) fn start(disk: &Path, disks: &Disks, jars: Option<&Path>) -> Result<(Other, Self)> {
        let program = Program::zookeeper(jars, false)?;
        let servers = Other::start_on(program, (disk, Layout::Loopback), Some(disks))?;
        let (fleet, endpoints) = (format!("zookeeper:{HOLDERS}").parse()?, servers.endpoints());
        let mut sessions = Self {
            clients: Generators::start(fleet, &endpoints, disk, jars)?,
            endpoint: endpoints[0].clone(),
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
    #[expect(
        clippy::expect_used,
        reason = "the other calls of this client panic too"
    )]
    fn kill_another(&mut self) -> Box<dyn FnMut() -> bool> {
        const EPHEMERAL: i32 = 1;
        let hello = Hello {
            timeout_ms: 10_000,
            ..NEW
        };
        let mut next = session(&self.endpoint);
        let mut dead = Connection::open(dial(&self.endpoint), hello).expect("a session");
        let created = dead.ask(CREATE, body().node("/lock", EPHEMERAL));
        created.expect("a new node");
        Box::new(move || next.ask(EXISTS, body().text("/lock").flag(false)) == Err(NO_NODE))
    }

    fn count_stopped(mut self) -> Result<u64> {
        Ok(self.settle()?.iter().map(|one| one.lost).sum())
    }
}
