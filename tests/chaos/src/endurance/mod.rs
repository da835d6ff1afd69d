//! `--endurance`: a long run with a large state, which fails if a server's needs keep growing.
//!
//! Restarts hide leaks. So the kills, the rebuild and the restore come first, and the processes of the
//! restored cluster live for the rest of the run.

mod ballast;
mod growth;
mod sampler;
mod samples;
mod visitors;

use std::fs::{self, File};
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_client::{Counter, Session};
use folkmoot_e2e::{Cluster, Status, bug_in, use_patience, wait_until};
use folkmoot_sim::Dice;
use serde_json::Value;
use tempfile::TempDir;

use crate::clients::{COUNTER, Clients, Load, ROOT, nodes, padding};
use crate::faults::{Fault, Servers, address, log_in};
use crate::{CLIENTS, SERVERS, create_hosts, create_nodes, judge, runtime};
use ballast::{Ballast, in_session, patient};
use sampler::Sampler;
use samples::Mark;
use visitors::{OVER_QUIC, OVER_TCP};

const IDS: [u64; 3] = [1, 2, 3];
/// The server that writes backups.
const ARCHIVIST: u64 = 1;
const REBUILT: u64 = 3;
const ROUND_TRIP: Duration = Duration::from_millis(2);
/// Any wait can include a start or a snapshot.
const PATIENCE: Duration = Duration::from_secs(600);
/// In a shorter run, the log, the caches and the archive are still filling.
const JUDGED_FROM: Duration = Duration::from_secs(1800);
/// The number of backup intervals in a run. Each floor of [`growth`] then covers two.
const BACKUPS: u64 = 15;
/// The time between two faults.
const CALM: Duration = Duration::from_secs(15);
const LOAD: Load = Load {
    pause: Duration::from_millis(250),
    with_recipes: true,
};

const KILLS: [Fault; 3] = [
    Fault::KilledCluster,
    Fault::KilledLeader,
    Fault::KilledFollower,
];
/// The faults that end no process, and need no small disk or memory.
const SURVIVED: [Fault; 11] = [
    Fault::PausedLeader,
    Fault::PausedClient,
    Fault::IsolatedClients,
    Fault::OneWayLeader,
    Fault::LostLink,
    Fault::Partition,
    Fault::PacketLoss,
    Fault::SlowDisks,
    Fault::DiskSpikes,
    Fault::ThinLinks,
    Fault::DistantLinks,
];

/// Whether a thread of [`beside`] has failed. A process makes only one run.
static HAS_FAILED: AtomicBool = AtomicBool::new(false);

pub(crate) fn run(directory: &Path, seed: u64, time: Duration, mib: u16) -> Result<()> {
    let title = format!("seed {seed}, {mib} MiB of state");
    println!(
        "{title}: {} s, with the plot in {}",
        time.as_secs(),
        directory.join("endurance.svg").display()
    );
    let directory = &std::path::absolute(directory)?;
    let work = clear(directory)
        .with_context(|| format!("cannot use {} for --endurance", directory.display()))?;
    use_patience(PATIENCE);
    let network = create_hosts(&[&SERVERS[..], &[OVER_QUIC, OVER_TCP]].concat())?;
    let cluster = create_cluster(work.path(), &["init"])?;
    let mut servers = Servers::new(cluster, network, &SERVERS, &CLIENTS)?;
    servers.spread_hosts(ROUND_TRIP)?;
    servers.network.block_udp(OVER_TCP);
    servers.logs = Some(directory.clone());
    servers.start_all();
    let backups = work.path().join("backups");
    let sampler = &Sampler::new(&mut servers.cluster, backups.clone());
    let mut ballast = Ballast::new(mib, seed);
    let mut run = Run {
        servers,
        sampler,
        logs: directory,
        work: work.path(),
        backups,
        time,
        dice: Dice::new(seed, "faults"),
        faults: 0,
        replies: 0,
        visitors: 0,
    };
    beside(
        |ends| sampler.run(directory, &title, ends),
        || run.endure(&mut ballast),
    )?;
    let backups = run.finish()?;
    let verdict = if time < JUDGED_FROM {
        "too short to judge growth"
    } else {
        ensure!(
            backups >= BACKUPS / 3,
            "the restored cluster wrote only {backups} backups"
        );
        "nothing keeps growing"
    };
    println!(
        "{title}: {} s, {} faults, a rebuild, a restore, {backups} backups, {} MiB rewritten, {} short \
         sessions, {} checked replies: no violation, {verdict}",
        sampler.began.elapsed().as_secs(),
        run.faults,
        ballast.rewritten_mib(),
        run.visitors,
        run.replies
    );
    Ok(())
}

/// Removes the logs of an earlier run, and its data if it was interrupted. Returns the place for data.
fn clear(directory: &Path) -> std::io::Result<TempDir> {
    const DATA: &str = "endurance-data";
    fs::create_dir_all(directory.join(DATA))?;
    fs::remove_dir_all(directory.join(DATA))?;
    for id in IDS {
        File::create(log_in(directory, id))?;
    }
    tempfile::Builder::new()
        .prefix(DATA)
        .rand_bytes(0)
        .tempdir_in(directory)
}

fn create_cluster(work: &Path, command: &[&str]) -> Result<Cluster> {
    let addresses = SERVERS.map(|host| address(host, 0));
    Ok(Cluster::create_at(
        tempfile::tempdir_in(work)?,
        &addresses,
        command,
    ))
}

struct Run<'a> {
    servers: Servers,
    sampler: &'a Sampler,
    logs: &'a Path,
    work: &'a Path,
    backups: PathBuf,
    time: Duration,
    dice: Dice,
    faults: usize,
    replies: usize,
    visitors: usize,
}

impl Run<'_> {
    fn endure(&mut self, ballast: &mut Ballast) -> Result<()> {
        self.servers.cluster.cli().install_standard_plugins();
        self.report(&format!("creating {} nodes", ballast.nodes()));
        in_session(&self.servers.config()?, async |session| {
            ballast.create(session).await
        })?;
        self.settle();
        // Backups begin with the first kill, so that the restore needs both a large one and the log.
        self.configure_backups()?;
        self.round(ballast, |run, clients| {
            for fault in KILLS {
                run.sampler.mark(Mark::Restart);
                run.cause(fault, clients)?;
            }
            Ok(())
        })?;
        self.round(ballast, |run, _| run.rebuild())?;
        self.verify(ballast)?;
        self.restore()?;
        self.verify(ballast)?;

        self.sampler.mark(Mark::Steady);
        // A slow machine prolongs the run, and does not shorten the part that is judged.
        let began = self.sampler.began;
        let end = self.time.max(began.elapsed() + self.time * 2 / 3);
        while began.elapsed() < end {
            let mut faults = SURVIVED;
            self.dice.shuffle(&mut faults);
            self.round(ballast, |run, clients| {
                for fault in faults.into_iter().take_while(|_| began.elapsed() < end) {
                    run.cause(fault, clients)?;
                    run.sampler.measure_latency(CALM);
                }
                Ok(())
            })?;
        }
        // Idle samples would lower the last floor, and hide growth.
        let growth = (self.time >= JUDGED_FROM).then(|| self.sampler.judge());
        self.verify(ballast)?;
        growth.unwrap_or(Ok(()))
    }

    /// Runs `events` under load, and checks the histories. Each round has its own, which bounds their size.
    fn round(
        &mut self,
        ballast: &mut Ballast,
        events: impl FnOnce(&mut Self, &Clients) -> Result<()>,
    ) -> Result<()> {
        let (config, sampler, seed) = (self.servers.config()?, self.sampler, self.dice.bits());
        let created = runtime()?.block_on(create_nodes(&patient(&config)))?;
        let clients = Clients::start(&config, &CLIENTS, created, seed, LOAD);
        clients.wait_for_progress();
        let rewrite = |ends: &AtomicBool| {
            in_session(&config, async |session| {
                ballast.rewrite(session, ends).await
            })
            .context("cannot rewrite the state")
        };
        let dice = Dice::new(seed, "visitors");
        let visit = |ends: &AtomicBool| visitors::come_and_go(&config, sampler, dice, ends);
        self.visitors += beside(visit, || beside(rewrite, || events(self, &clients)))?;
        let (record, violations) = judge(clients, patient(&config))?;
        ensure!(
            violations.is_empty(),
            "the run violates guarantees:\n{}",
            violations.join("\n")
        );
        self.replies += record.replies();
        self.report(&record.summary());
        self.report(&format!("{} MiB rewritten so far", ballast.rewritten_mib()));
        self.check_logs()?;
        in_session(&config, delete_nodes)
    }

    fn cause(&mut self, fault: Fault, clients: &Clients) -> Result<()> {
        ensure!(
            !HAS_FAILED.load(Ordering::Relaxed),
            "a background task has failed: see its error above"
        );
        self.check_logs()?;
        self.report(fault.describe());
        self.servers.cause(fault, clients, &mut self.dice, None)?;
        self.faults += 1;
        self.settle();
        clients.wait_for_progress();
        Ok(())
    }

    /// Waits until all servers vote and have caught up.
    fn settle(&mut self) {
        self.servers.check_processes();
        let cluster = &mut self.servers.cluster;
        self.sampler.follow(cluster);
        let zxid = cluster.wait_for("a leader", |all| {
            Some(all.iter().find(|one| one.role == "leader")?.applied_zxid)
        });
        let is_ready =
            |one: &Status| matches!(&*one.role, "leader" | "follower") && one.applied_zxid >= zxid;
        cluster.wait_for("all servers to catch up", |all| {
            (all.len() == IDS.len() && all.iter().all(is_ready)).then_some(())
        });
        cluster.wait_for_voters(&IDS);
    }

    /// Follows "Rebuild a server" in docs/operate/recovery.md.
    fn rebuild(&mut self) -> Result<()> {
        self.report(&format!("rebuilding server {REBUILT}"));
        self.sampler.mark(Mark::Rebuild);
        let cluster = &mut self.servers.cluster;
        let _ = cluster.stop(REBUILT).succeeded();
        cluster.leader();
        let config = cluster.config(REBUILT);
        cluster.cli().run_ok(&[
            "rebuild",
            "--config",
            &config.to_string_lossy(),
            "--only-files",
        ]);
        self.servers.start_server(REBUILT);
        self.settle();
        Ok(())
    }

    /// Loses all servers with their data, and follows "Restore" in docs/operate/backups.md.
    fn restore(&mut self) -> Result<()> {
        self.wait_for_archive();
        self.report("restoring the cluster");
        self.sampler.mark(Mark::Restore);
        let former = &mut self.servers.cluster;
        for id in IDS {
            let _ = former.kill(id);
        }
        for id in IDS {
            fs::remove_dir_all(former.data(id))?;
        }
        let authority = former.folder();
        let [backups, authority] = [&self.backups, &authority].map(|path| path.to_string_lossy());
        self.servers.cluster =
            create_cluster(self.work, &["restore", &backups, "--authority", &authority])?;
        fs::remove_dir_all(&self.backups)?;
        self.configure_backups()?;
        self.servers.start_all();
        self.settle();
        let cluster = &self.servers.cluster;
        for id in IDS {
            fs::remove_file(cluster.server_folder(id).join("restored.backup"))?;
        }
        cluster.cli().run_ok(&["cluster", "end-wait"]);
        Ok(())
    }

    fn configure_backups(&self) -> Result<()> {
        fs::create_dir(&self.backups)?;
        let file = self.servers.cluster.config(ARCHIVIST);
        let mut config = File::options().append(true).open(file)?;
        let minutes = (self.time.as_secs() / 60 / BACKUPS).max(1);
        writeln!(config, "[backups]\ndirectory = {:?}", self.backups)?;
        Ok(writeln!(config, "every_minutes = {minutes}\nkeep = 1")?)
    }

    /// Waits until the regular backups are sound, and contain all writes.
    fn wait_for_archive(&self) {
        self.report("verifying the backups");
        let (zxid, _) = self.servers.cluster.wait_for_agreement();
        let cli = self.servers.cluster.cli();
        let verify = || cli.run(&["backup", "verify", &self.backups.to_string_lossy()]);
        let mut told = String::new();
        let is_complete = || {
            let ran = verify();
            // The first backup, or the one after a gap, takes a while. Waiting would also hide damage,
            // because the server deletes old files.
            for damage in ["damaged", "is not valid", "is not a backup"] {
                assert!(!ran.stderr.contains(damage), "{ran}");
            }
            if told != ran.stderr {
                eprint!("{}", ran.stderr);
                told.clone_from(&ran.stderr);
            }
            let verified: Value = serde_json::from_str(&ran.stdout).ok()?;
            let _ = ran.succeeded();
            (verified["zxid"].as_u64()? >= zxid).then_some(())
        };
        wait_until("complete backups", is_complete, || verify().to_string());
    }

    /// Reads the whole state from one server, after all have reported the same hash.
    fn verify(&self, ballast: &Ballast) -> Result<()> {
        self.report("verifying the state");
        self.servers.cluster.wait_for_agreement();
        let mut config = self.servers.config()?;
        config.endpoints = vec![self.servers.cluster.endpoint(REBUILT)];
        config.learn_servers = false;
        in_session(&config, async |session| ballast.verify(session).await)
    }

    /// Stops the servers. Returns the number of backups since the restore.
    fn finish(&mut self) -> Result<u64> {
        self.wait_for_archive();
        let logs = IDS.map(|id| self.servers.cluster.stop(id).succeeded().stderr);
        self.check_logs()?;
        Ok(logs.concat().matches("wrote a backup").count() as u64)
    }

    /// A server survives most panics.
    fn check_logs(&self) -> Result<()> {
        for id in IDS {
            if let Some(bug) = bug_in(&fs::read_to_string(log_in(self.logs, id))?) {
                bail!("server {id} has met a bug: {bug}");
            }
        }
        Ok(())
    }

    fn report(&self, step: &str) {
        println!("{} s: {step}", self.sampler.began.elapsed().as_secs());
    }
}

/// Undoes the writes of a round, because the checkers expect new nodes and a counter at 0.
async fn delete_nodes(session: &Session) -> Result<()> {
    for path in nodes().into_iter().chain([padding()]) {
        session.delete(&path, None).await?;
    }
    session.delete(ROOT, None).await?;
    Counter::new(session, COUNTER).reset().await?;
    Ok(())
}

/// Runs `background` on a thread, and sets its flag when `work` has returned or panicked.
fn beside<T: Send>(
    background: impl FnOnce(&AtomicBool) -> Result<T> + Send,
    work: impl FnOnce() -> Result<()>,
) -> Result<T> {
    let ends = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let result = catch_unwind(AssertUnwindSafe(|| background(&ends)));
            HAS_FAILED.fetch_or(!matches!(result, Ok(Ok(_))), Ordering::Relaxed);
            let result = result.unwrap_or_else(|panic| resume_unwind(panic));
            result.inspect_err(|error| eprintln!("{error:#}"))
        });
        let worked = catch_unwind(AssertUnwindSafe(work));
        ends.store(true, Ordering::Relaxed);
        worked.unwrap_or_else(|panic| resume_unwind(panic))?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
