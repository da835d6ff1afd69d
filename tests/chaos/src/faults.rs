//! The faults, one at a time, each for a few seconds or until a condition holds.
//!
//! Among five servers, a kill, a pause or a partition hits a second server too. The others are then the
//! smallest majority, as they are among three.

use std::collections::BTreeMap;
use std::fs::{File, create_dir_all, remove_file};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use folkmoot_client::{Client, ClientConfig, ContextChoice, NodeKind, Refusal};
use folkmoot_e2e::disks::{Delay, Disks};
use folkmoot_e2e::links::{Links, Uplink, random_value};
use folkmoot_e2e::network::{Host, Network, run};
use folkmoot_e2e::{Address, Cluster, PATIENCE, Signal, wait_until};
use folkmoot_sim::Dice;

use crate::clients::{Clients, SESSION_TIMEOUT};
use crate::names::{NameServer, name_of};
use crate::processes::{PROCESS_TIMEOUT, Processes};

/// The size of a server's disk.
const DISK: &str = "256m";
/// The size of the values that fill the log, in bytes.
const LARGE_VALUE: usize = 500_000;
/// The disk on which all servers keep their backups.
const BACKUPS: &str = "/run/backups";
const STATE_BYTES_MAX: usize = 8 << 20;
/// The times that a slow disk adds to a write, in milliseconds.
const DELAYS: [u64; 9] = [10, 30, 120, 300, 700, 1000, 2000, 3000, 5000];
/// The rates of a thin link, in Mbit/s.
const RATES: [u32; 6] = [1, 2, 5, 10, 20, 100];
/// The time for which a killed follower misses large values, before it catches up over slow links.
const ABSENCE: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(200);
const PEER_PORT: u16 = 7100;
const CLIENT_PORT: u16 = 7200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    KilledLeader,
    KilledFollower,
    KilledCluster,
    PausedLeader,
    PausedClient,
    /// The processes of the other languages are stopped, until they have lost a lock and a partition.
    PausedProcesses,
    /// Half of the clients cannot reach any server, until their sessions have expired.
    IsolatedClients,
    /// The leader sends but does not receive, or receives but does not send.
    OneWayLeader,
    /// The leader and one follower cannot reach each other.
    LostLink,
    /// The leader and half of the clients are cut off from everyone else.
    Partition,
    PacketLoss,
    FullDisk,
    Replaced,
    BlockedLogs,
    FullBackupStore,
    SilentNameServer,
    FullMemory,
    SlowDisks,
    DiskSpikes,
    SlowDisksBesideKilled,
    /// Each server sends 1 to 100 Mbit/s, behind a queue of up to 2 s.
    ThinLinks,
    /// Round trips between servers take up to 300 ms, and up to 5 % of their packets are lost.
    DistantLinks,
}

/// The faults that always raise the same alerts. Those of slow disks and links depend on the delays.
pub(crate) const ALERTED: [Fault; 16] = [
    Fault::KilledLeader,
    Fault::KilledFollower,
    Fault::KilledCluster,
    Fault::PausedLeader,
    Fault::PausedClient,
    Fault::IsolatedClients,
    Fault::OneWayLeader,
    Fault::LostLink,
    Fault::Partition,
    Fault::PacketLoss,
    Fault::FullDisk,
    Fault::Replaced,
    Fault::BlockedLogs,
    Fault::FullBackupStore,
    Fault::SilentNameServer,
    Fault::FullMemory,
];

impl Fault {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::KilledLeader => "the leader is killed",
            Self::KilledFollower => "a follower is killed",
            Self::KilledCluster => "all servers are killed",
            Self::PausedLeader => "the leader is paused",
            Self::PausedClient => "a client is paused",
            Self::PausedProcesses => "the processes of the other languages are paused",
            Self::IsolatedClients => "half of the clients are cut off from all servers",
            Self::OneWayLeader => "packets from or to the leader are lost in one direction",
            Self::LostLink => "the leader and a follower cannot reach each other",
            Self::Partition => "the leader and half of the clients are cut off",
            Self::PacketLoss => "a part of all packets is lost",
            Self::FullDisk => "a server's disk is full",
            Self::Replaced => "a killed server is replaced by a new one",
            Self::BlockedLogs => "nobody reads the followers' logs, and the leader is killed",
            Self::FullBackupStore => "the backup disk of all servers is full",
            Self::SilentNameServer => "the name server is silent, and the leader is killed",
            Self::FullMemory => "a client fills the memory",
            Self::SlowDisks => "some disks are slow",
            Self::DiskSpikes => "some disks delay a part of their writes",
            Self::SlowDisksBesideKilled => "some disks are slow, and a server is killed",
            Self::ThinLinks => "the links between the servers are thin",
            Self::DistantLinks => "the servers are far apart",
        }
    }
}

/// The servers and their network.
pub(crate) struct Servers {
    pub(crate) cluster: Cluster,
    pub(crate) network: Network,
    /// The directory that gets a copy of each server's log.
    pub(crate) logs: Option<PathBuf>,
    /// The processes of all languages, in the runs that have them.
    pub(crate) processes: Option<Processes>,
    /// The links between all hosts, and their shape between faults.
    distance: Option<(Links, Uplink)>,
    serves_https: bool,
    names: NameServer,
    disks: Disks,
    /// The host of each server.
    hosts: BTreeMap<u64, Host>,
    clients: Vec<Host>,
}

/// Returns the addresses of the `generation`th server on a host.
pub(crate) fn address(host: Host, generation: u16) -> Address {
    Address {
        host: host.address(),
        name: Some(name_of(host)),
        peer: PEER_PORT + generation,
        client: CLIENT_PORT + generation,
    }
}

/// Returns the copy of a server's log in a directory.
pub(crate) fn log_in(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("server-{id}.log"))
}

impl Servers {
    /// Places the servers 1, 2 and so on, each on its host. Starts none.
    pub(crate) fn new(
        cluster: Cluster,
        (network, names): (Network, NameServer),
        hosts: &[Host],
        clients: &[Host],
    ) -> Result<Self> {
        Ok(Self {
            cluster,
            network,
            logs: None,
            processes: None,
            distance: None,
            serves_https: false,
            names,
            disks: Disks::create_in(Path::new("/run"))?,
            hosts: (1..).zip(hosts.iter().copied()).collect(),
            clients: clients.to_vec(),
        })
    }

    /// Puts all hosts a round trip apart, for the rest of the run.
    pub(crate) fn spread_hosts(&mut self, round_trip: Duration) -> Result<()> {
        let links = Links::between(&self.network.hosts())?;
        let usual = Uplink::with_round_trip(round_trip);
        links.shape_all(usual);
        self.distance = Some((links, usual));
        Ok(())
    }

    /// Gives all servers disks and a memory limit that are small enough for a fault to fill them.
    pub(crate) fn confine(&self) -> Result<()> {
        mount_disk(Path::new(BACKUPS))?;
        self.hosts
            .keys()
            .try_for_each(|id| prepare(&self.cluster, *id))
    }

    /// Makes all servers, also those that join later, serve HTTPS at their client ports.
    pub(crate) fn serve_https(&mut self) -> Result<()> {
        self.serves_https = true;
        self.hosts
            .keys()
            .try_for_each(|id| add_https(&self.cluster, *id))
    }

    /// Starts all servers, and waits for a leader.
    pub(crate) fn start_all(&mut self) {
        for id in self.hosts.clone().into_keys() {
            self.start_server(id);
        }
        self.cluster.leader_of(self.hosts.len());
    }

    /// Returns the configuration of a client with the present servers.
    pub(crate) fn config(&self) -> Result<ClientConfig> {
        let context = ContextChoice {
            context: Some(self.cluster.folder().join("context.toml")),
            ..ContextChoice::default()
        };
        Ok(context.resolve()?)
    }

    /// Returns the addresses of the present servers' monitors.
    pub(crate) fn monitors(&self) -> Vec<String> {
        self.hosts
            .keys()
            .map(|id| self.cluster.monitor(*id))
            .collect()
    }

    /// Causes a fault, and ends it. With `until`, the fault has its full strength, and lasts until
    /// that returns true.
    pub(crate) fn cause(
        &mut self,
        fault: Fault,
        clients: &Clients,
        dice: &mut Dice,
        until: Option<&dyn Fn() -> bool>,
    ) -> Result<()> {
        let strength = |dice: &mut Dice, least, most| match until {
            Some(_) => most,
            None => dice.between(least, most),
        };
        let time = Duration::from_millis(strength(dice, 1500, 5000));
        let goes_on = || until.is_some_and(|is_over| !is_over());
        let prolong = || {
            while goes_on() {
                std::thread::sleep(LOOK_EVERY);
            }
        };
        // Servers free some space by themselves.
        let keep_full = |file: &Path| {
            while goes_on() {
                fill(file)?;
                std::thread::sleep(LOOK_EVERY);
            }
            anyhow::Ok(remove_file(file)?)
        };
        let wait = || {
            std::thread::sleep(time);
            prolong();
        };
        let leader = self.cluster.leader();
        let mut followers: Vec<_> = self.hosts.keys().copied().collect();
        followers.retain(|id| *id != leader);
        dice.shuffle(&mut followers);
        let follower = followers[0];
        let (majority, further) = followers.split_at(self.hosts.len() / 2 + 1);
        let minority = |id: u64| [&[id], further].concat();
        if until.is_none() && dice.chance(250) {
            self.network.lose(u8::try_from(dice.between(1, 5))?);
        }
        match fault {
            Fault::KilledLeader => self.kill_for(&minority(leader), |_| wait()),
            Fault::KilledFollower => self.kill_for(&minority(follower), |_| wait()),
            Fault::KilledCluster => self.kill_for(&self.cluster.running(), |_| prolong()),
            Fault::PausedLeader => {
                self.signal(&minority(leader), Signal::STOP);
                wait();
                self.signal(&minority(leader), Signal::CONT);
            }
            Fault::PausedClient => {
                let client = usize::try_from(dice.below(self.clients.len() as u64))?;
                clients.pause(client, time);
                std::thread::sleep(time);
                while goes_on() {
                    clients.wait_for_progress();
                    clients.pause(client, time);
                    std::thread::sleep(time);
                }
            }
            Fault::PausedProcesses => {
                if let Some(processes) = &self.processes {
                    processes.pause();
                }
                // A process that waits for a lock pauses later, beside the next fault.
                std::thread::sleep(PROCESS_TIMEOUT);
                wait();
            }
            Fault::IsolatedClients => {
                let servers: Vec<_> = self.hosts.values().copied().collect();
                let (some, _) = self.halve_clients(dice);
                self.network.split(&some, &servers);
                // The fault must outlast all sessions, or a client that trusts its lease would pass.
                std::thread::sleep(match self.processes {
                    Some(_) => PROCESS_TIMEOUT,
                    None => SESSION_TIMEOUT,
                });
                wait();
            }
            Fault::OneWayLeader => {
                let sends = dice.chance(500);
                for other in followers {
                    let (leader, other) = (self.hosts[&leader], self.hosts[&other]);
                    match sends {
                        true => self.network.block(other, leader),
                        false => self.network.block(leader, other),
                    }
                }
                wait();
            }
            Fault::LostLink => {
                let [leader, follower] = [leader, follower].map(|id| self.hosts[&id]);
                self.network.split(&[leader], &[follower]);
                wait();
            }
            Fault::Partition => {
                let (some, rest) = self.halve_clients(dice);
                let hosts = |ids: &[u64]| Vec::from_iter(ids.iter().map(|id| self.hosts[id]));
                let one = [hosts(&minority(leader)), some].concat();
                let other = [hosts(majority), rest].concat();
                self.network.split(&one, &other);
                wait();
            }
            Fault::PacketLoss => {
                self.network.lose(u8::try_from(strength(dice, 5, 30))?);
                wait();
            }
            Fault::FullDisk => {
                let id = if dice.chance(500) { leader } else { follower };
                let file = self.cluster.data(id).join("filler");
                // Small writes would fit into the space that the log has reserved.
                write_much(self.config()?, time, || fill(&file), || Ok(()))?;
                keep_full(&file)?;
            }
            Fault::Replaced => self.replace(follower, prolong)?,
            Fault::BlockedLogs => {
                let block = |id: &u64| self.cluster.process(*id).block_stderr();
                let _blocked: Vec<_> = followers.iter().map(block).collect();
                self.kill_for(&[leader], |_| clients.wait_for_progress());
                self.cluster.wait_for_problem(follower, "log-output", true);
                prolong();
            }
            Fault::FullBackupStore => keep_full(&self.fill_backup_store(clients)?)?,
            Fault::SilentNameServer => {
                self.names.set_silent(true);
                self.kill_for(&[leader], |_| clients.wait_for_progress());
                // The command line cannot ask for the status without the names.
                let server = self.cluster.process(follower);
                server.note("a failed look-up", |line| line.contains("cannot resolve"));
                prolong();
                self.names.set_silent(false);
                self.cluster
                    .wait_for_problem(follower, "name-server", false);
            }
            Fault::FullMemory => fill_memory(self.config()?, time, goes_on)?,
            Fault::SlowDisks => self.slow_down(1, dice, wait)?,
            Fault::DiskSpikes => self.slow_down(dice.between(10, 100), dice, wait)?,
            Fault::SlowDisksBesideKilled => {
                let id = if dice.chance(500) { leader } else { follower };
                self.kill_for(&minority(id), |rest| rest.slow_down(1, dice, wait))?;
            }
            Fault::ThinLinks => self.slow_links(thin_uplink, follower, time, dice)?,
            Fault::DistantLinks => self.slow_links(distant_uplink, follower, time, dice)?,
        }
        self.network.heal();
        Ok(())
    }

    /// Divides the hosts of the clients. Each half gets a random half of the processes.
    fn halve_clients(&self, dice: &mut Dice) -> (Vec<Host>, Vec<Host>) {
        let mut processes = Vec::from_iter(self.processes.iter().flat_map(Processes::hosts));
        dice.shuffle(&mut processes);
        let (some, rest) = self.clients.split_at(self.clients.len() / 2);
        let (with_some, with_rest) = processes.split_at(processes.len().div_ceil(2));
        ([some, with_some].concat(), [rest, with_rest].concat())
    }

    fn kill_for<T>(&mut self, ids: &[u64], wait: impl FnOnce(&mut Self) -> T) -> T {
        for id in ids {
            let _ = self.cluster.kill(*id);
        }
        let result = wait(self);
        for id in ids {
            self.start_server(*id);
        }
        result
    }

    fn signal(&mut self, ids: &[u64], signal: Signal) {
        for id in ids {
            self.cluster.process(*id).signal(signal);
        }
    }

    /// Delays one write in `one_in` on a random set of the running servers, each by a time of its own.
    fn slow_down(&mut self, one_in: u64, dice: &mut Dice, wait: impl Fn()) -> Result<()> {
        let mut slow = self.cluster.running();
        dice.shuffle(&mut slow);
        slow.truncate(usize::try_from(dice.below(slow.len() as u64))? + 1);
        let mut longest = 0;
        for id in slow {
            let millis = DELAYS[usize::try_from(dice.below(DELAYS.len() as u64))?];
            println!("  server {id}: {millis} ms for one write in {one_in}");
            self.disks.slow_down(id, Delay::spikes(millis, one_in))?;
            longest = longest.max(millis);
        }
        let is_used = || self.disks.are_used().then_some(());
        wait_until("a write to a slow disk", is_used, || {
            "the servers must link the C library dynamically".to_owned()
        });
        // A fault that ends during the first slow write would only be a hanging disk.
        std::thread::sleep(Duration::from_millis(2 * longest));
        wait();
        self.disks.heal()
    }

    /// Gives each server an uplink of its own, while a client writes large values. In half of the cases,
    /// the follower also catches up.
    fn slow_links(
        &mut self,
        choose: fn(&mut Dice) -> Uplink,
        follower: u64,
        time: Duration,
        dice: &mut Dice,
    ) -> Result<()> {
        // The writer's own values can delay its heartbeats, and its session must close without an error.
        let config = self.config()?.session_timeout(PATIENCE);
        let are_lasting = self.distance.is_some();
        // Only the endurance run has lasting links, and a restart would hide a leak from it.
        let catches_up = dice.chance(500) && !are_lasting;
        if catches_up {
            println!("  server {follower} catches up");
            let _ = self.cluster.kill(follower);
            write_much(config.clone(), ABSENCE, || Ok(()), || Ok(()))?;
        }
        let (links, usual) = match self.distance.take() {
            Some(lasting) => lasting,
            None => {
                let hosts = Vec::from_iter(self.hosts.values().copied());
                (Links::between(&hosts)?, Uplink::default())
            }
        };
        let delivered_before = links.delivered_bytes();
        let begin = || {
            for (id, host) in &self.hosts {
                let uplink = choose(dice);
                println!("  server {id}: {uplink}");
                links.shape(*host, uplink);
            }
            if catches_up {
                self.start_server(follower);
            }
            Ok(())
        };
        let end = || {
            let are_used = links.delivered_bytes() > delivered_before;
            ensure!(are_used, "the servers bypass the links");
            links.shape_all(usual);
            Ok(())
        };
        // A few round trips of such links already take seconds.
        write_much(config, 2 * time, begin, end)?;
        if are_lasting {
            self.distance = Some((links, usual));
            return Ok(());
        }
        links.remove()
    }

    /// Returns the file that fills it.
    fn fill_backup_store(&self, clients: &Clients) -> Result<PathBuf> {
        let file = Path::new(BACKUPS).join("filler");
        // Merges of the archive free some space.
        for id in self.hosts.keys() {
            fill(&file)?;
            self.cluster.wait_for_problem(*id, "backup-store", true);
        }
        clients.wait_for_progress();
        Ok(file)
    }

    /// Cuts the host of a server off from all others.
    pub(crate) fn isolate(&mut self, id: u64) {
        self.network.unplug(self.hosts[&id]);
    }

    pub(crate) fn start_server(&mut self, id: u64) {
        self.cluster.set_environment(id, self.disks.environment(id));
        Network::on(self.hosts[&id], || self.cluster.start_server(id));
        if let Some(logs) = &self.logs {
            self.cluster.process(id).copy_stderr_to(&log_in(logs, id));
        }
    }

    /// Kills a server, and lets a new one on the same host take its place.
    fn replace(&mut self, id: u64, wait: impl Fn()) -> Result<()> {
        let _ = self.cluster.kill(id);
        wait();
        run(&format!("umount {}", self.cluster.data(id).display()), "")?;
        let host = self.hosts[&id];
        let generation = u16::try_from(*self.hosts.keys().max().expect("servers"))?;
        let command = ["cluster", "replace", &id.to_string()];
        let new = self
            .cluster
            .join_server(&command, address(host, generation));
        self.hosts.remove(&id);
        self.hosts.insert(new, host);
        prepare(&self.cluster, new)?;
        if self.serves_https {
            add_https(&self.cluster, new)?;
        }
        self.start_server(new);
        if let Some(processes) = &self.processes {
            processes.follow_servers(&self.cluster);
        }
        let voters: Vec<_> = self.hosts.keys().copied().collect();
        self.cluster.wait_for_voters(&voters);
        Ok(())
    }

    /// Asserts that no server has ended by itself.
    pub(crate) fn check_processes(&mut self) {
        for id in self.hosts.keys() {
            let process = self.cluster.process(*id);
            assert!(
                !process.has_ended(),
                "server {id} has ended:\n{}",
                process.stderr()
            );
        }
    }
}

fn thin_uplink(dice: &mut Dice) -> Uplink {
    let round_trip = Duration::from_millis(dice.between(0, 40));
    let rate = *dice.pick(&RATES).expect("some rates");
    let queue = Duration::from_millis(dice.between(100, 2000));
    Uplink::with_round_trip(round_trip).limited_to(rate, queue)
}

fn distant_uplink(dice: &mut Dice) -> Uplink {
    let round_trip = Duration::from_millis(dice.between(60, 300));
    let lost_percent = u8::try_from(dice.between(0, 5)).expect("a percentage");
    Uplink::with_round_trip(round_trip).losing(lost_percent)
}

/// Gives a server its disk, a place for backups, and a limit for the state.
fn prepare(cluster: &Cluster, id: u64) -> Result<()> {
    let mut config = File::options().append(true).open(cluster.config(id))?;
    writeln!(config, "[backups]\ndirectory = {BACKUPS:?}")?;
    writeln!(config, "[memory]\nstate_bytes_max = {STATE_BYTES_MAX}")?;
    mount_disk(&cluster.data(id))
}

fn add_https(cluster: &Cluster, id: u64) -> Result<()> {
    let endpoint = cluster.endpoint(id);
    let (_, port) = endpoint.rsplit_once(':').expect("a host and a port");
    let mut config = File::options().append(true).open(cluster.config(id))?;
    Ok(writeln!(config, "[http.tls]\nlisten = '[::]:{port}'")?)
}

/// Creates an empty disk in memory. It is `noexec`, as many data disks are.
fn mount_disk(directory: &Path) -> Result<()> {
    create_dir_all(directory)?;
    let directory = directory.display();
    run(
        &format!("mount -t tmpfs -o size={DISK},noexec disk {directory}"),
        "",
    )
}

/// Writes large values for a time, between the calls of `begin` and `end`.
fn write_much(
    config: ClientConfig,
    time: Duration,
    begin: impl FnOnce() -> Result<()>,
    end: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // `begin` can block for seconds, so another thread must send the session's heartbeats.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build()?;
    runtime.block_on(async {
        let client = Client::connect(config).await?;
        let session = client.open_session().await?;
        begin()?;
        let began = Instant::now();
        let writing = async {
            while began.elapsed() < time {
                let value = random_value(LARGE_VALUE);
                let path = "/large";
                // While the disk of the leader is full, writes fail.
                if session.set(path, value.clone(), None).await.is_err() {
                    let _ = session.create(path, value, NodeKind::EPHEMERAL).await;
                }
            }
        };
        // The last write can take far longer than the fault.
        let ending = async {
            tokio::time::sleep(time).await;
            end()
        };
        tokio::join!(writing, ending).1?;
        session.close().await?;
        client.close().await;
        Ok(())
    })
}

/// Creates nodes until the cluster refuses one, and keeps them for a time and while `goes_on`.
fn fill_memory(config: ClientConfig, time: Duration, goes_on: impl Fn() -> bool) -> Result<()> {
    crate::runtime()?.block_on(async {
        let client = Client::connect(config).await?;
        let session = client.open_session().await?;
        for number in 0.. {
            ensure!(number * LARGE_VALUE <= STATE_BYTES_MAX, "no refusal");
            let (path, value) = (format!("/filler-{number}"), vec![0; LARGE_VALUE]);
            match session.create(&path, value, NodeKind::EPHEMERAL).await {
                Err(error) if error.refusal().is_some_and(Refusal::is_memory_full) => break,
                created => drop(created?),
            }
        }
        tokio::time::sleep(time).await;
        while goes_on() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        session.close().await?;
        client.close().await;
        Ok(())
    })
}

/// Writes to a file until the disk is full.
fn fill(file: &Path) -> Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    let block = vec![1; 1 << 16];
    while file.write_all(&block).is_ok() {}
    Ok(())
}
