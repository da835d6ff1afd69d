//! `--only disks`: idle holders of locks, a writer at each server, and disks that become slow.
//! Folkmoot must not stop more holders than ZooKeeper.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use folkmoot_bench::Folkmoot;
use folkmoot_e2e::disks::{Delay, Disks};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::clients::{Dial, connect, new_node};
use crate::holders::{Contender, HOLDERS, Holders, Jobs, Sessions};
use crate::report::{number, table};
use crate::servers::{SERVERS, Servers};
use crate::writers::{PAUSE, Writes, write};
use crate::zones::Layout;
use crate::zookeeper::ZooKeeper;
use crate::{Arguments, name};

/// The time from the slowing of a disk to the kill, so that the slow server has a backlog.
const KILL_AFTER: Duration = Duration::from_secs(3);
/// The time limit for the lock of a killed holder: three session timeouts (rule R53).
const FREED_MAX: Duration = Duration::from_secs(30);

/// The times that the disks take for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// The disks of both followers hang.
    HangingFollowers,
    /// All servers take 2 s.
    AllSlow,
    /// Both followers take 3 s.
    SlowFollowers,
    /// The leader and one follower take 2 s.
    SlowMajority,
    /// All servers take 0.5 to 2.5 s, at random.
    Random,
    /// One follower takes 1 s, and the other is killed.
    BesideKilled,
    /// One write in a hundred takes 0.7 s on all servers, and a further holder is killed.
    Spikes,
    /// The leader takes 120 ms.
    SlowLeader,
}

impl Row {
    /// Returns the delays of the leader and of its followers.
    fn delays(self) -> [Option<Delay>; SERVERS] {
        let lasting = |millis| Some(Delay::lasting(millis));
        match self {
            Self::HangingFollowers => [None, Some(Delay::HANG), Some(Delay::HANG)],
            Self::AllSlow => [lasting(2000); SERVERS],
            Self::SlowFollowers => [None, lasting(3000), lasting(3000)],
            Self::SlowMajority => [lasting(2000), lasting(2000), None],
            Self::Random => [Some(Delay::between(500, 2500)); SERVERS],
            Self::BesideKilled => [None, lasting(1000), None],
            Self::Spikes => [Some(Delay::spikes(700, 100)); SERVERS],
            Self::SlowLeader => [lasting(120), None, None],
        }
    }

    fn duration(self) -> Duration {
        Duration::from_secs(match self {
            Self::Spikes | Self::SlowLeader => 60,
            _ => 25,
        })
    }
}

struct Outcome {
    stopped: u64,
    terms: u64,
    /// The time of each write that succeeded during the fault.
    writes: Vec<Duration>,
    /// The time after which the lock of the killed holder was free.
    freed: Option<Duration>,
}

const HEADINGS: [&str; 7] = [
    "disks",
    "system",
    "stopped holders",
    "new terms",
    "writes",
    "mean write, ms",
    "dead holder's lock is free after",
];

impl Outcome {
    fn cells(&self, row: Row, system: Contender) -> Vec<String> {
        let total_ms = self.writes.iter().sum::<Duration>().as_secs_f64() * 1000.0;
        vec![
            name(&row),
            name(&system),
            format!("{} of {HOLDERS}", self.stopped),
            self.terms.to_string(),
            self.writes.len().to_string(),
            match self.writes.len() {
                0 => String::new(),
                count => number(total_ms / count as f64),
            },
            match self.freed {
                Some(time) => format!("{:.1} s", time.as_secs_f64()),
                None if row == Row::Spikes => format!("over {} s", row.duration().as_secs()),
                None => String::new(),
            },
        ]
    }
}

/// Runs each row with a new cluster of each system, and prints a table. Without ZooKeeper beside it,
/// Folkmoot must stop no holder.
pub(crate) async fn compare(arguments: &Arguments, disk: &Path) -> Result<()> {
    let (mut lines, mut failed) = (Vec::new(), Vec::new());
    let mut disks = Disks::create_in(disk)?;
    let place = (disk, Layout::Loopback);
    for row in arguments.rows::<Row>()? {
        let (mut stopped, mut permitted, mut keeps_lock) = (0, 0, false);
        for &system in arguments.systems() {
            let seconds = row.duration().as_secs();
            eprintln!("{}, {}: {seconds} s", name(&row), name(&system));
            let outcome = match system {
                Contender::Folkmoot => {
                    let started = Jobs::start(place, Some(&disks))?;
                    let outcome = run::<Folkmoot>(row, started, &mut disks).await?;
                    stopped = outcome.stopped;
                    keeps_lock =
                        row == Row::Spikes && outcome.freed.is_none_or(|time| time > FREED_MAX);
                    outcome
                }
                Contender::ZooKeeper => {
                    let started =
                        Sessions::start(place, Some(&disks), arguments.zookeeper.as_deref())?;
                    let outcome = run::<ZooKeeper>(row, started, &mut disks).await?;
                    permitted = outcome.stopped;
                    outcome
                }
            };
            let cells = outcome.cells(row, system);
            eprintln!("{}", cells.join(" | "));
            lines.push(cells);
        }
        failed.extend((stopped > permitted || keeps_lock).then(|| name(&row)));
    }
    print!("{}", table(&HEADINGS, lines));
    ensure!(
        failed.is_empty(),
        "Folkmoot stops too many holders, or keeps a dead one: repeat with `--rows {}`",
        failed.join(",")
    );
    Ok(())
}

async fn run<C: Dial>(
    row: Row,
    (mut servers, mut holders): (impl Servers, impl Holders),
    disks: &mut Disks,
) -> Result<Outcome> {
    let endpoints = servers.endpoints();
    let writers = connect::<C>(&endpoints, SERVERS).await?;
    let path = new_node(&writers).await?;
    let (leader, term) = (servers.leader(), servers.term());
    let mut is_free = (row == Row::Spikes).then(|| holders.kill_another(0));
    for (place, delay) in (leader..).zip(row.delays()) {
        if let Some(delay) = delay {
            disks.slow_down((place % SERVERS) as u64 + 1, delay)?;
        }
    }
    let killed = (row == Row::BesideKilled).then_some((leader + 2) % SERVERS);

    let began = Instant::now();
    let writes = Writes::default();
    let mut freed = None;
    let node = (path.as_str(), b"changed".as_slice());
    let writers = writers.into_iter().zip(&endpoints);
    let writing = join_all(writers.map(|(one, endpoint)| write(one, endpoint, node, &writes)));
    let fault = async {
        if let Some(server) = killed {
            sleep(KILL_AFTER).await;
            servers.kill(server);
        }
        while began.elapsed() < row.duration() {
            if is_free.take_if(|is_free| is_free()).is_some() {
                freed = Some(began.elapsed());
            }
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        _ = writing => {}
        () = fault => {}
    }
    ensure!(
        disks.are_used(),
        "no write has reached a slow disk: use a binary that links the C library dynamically"
    );
    disks.heal()?;
    if let Some(server) = killed {
        servers.launch(server);
    }
    servers.wait_for_all();
    Ok(Outcome {
        stopped: holders.count_stopped()?,
        terms: servers.term() - term,
        writes: Vec::from_iter(writes.take().iter().map(|write| write.end - write.start)),
        freed,
    })
}
