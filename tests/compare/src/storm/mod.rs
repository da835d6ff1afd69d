//! `--only storm`: thousands of idle clients, one that writes, and servers that fail.

pub(crate) mod generators;
mod writer;

use std::collections::BTreeMap;
use std::mem::replace;
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::ValueEnum;
use folkmoot_bench::Folkmoot;
use folkmoot_bench::machine::Usage;
use folkmoot_e2e::Signal;
use rustix::process::{Pid, kill_process};
use tokio::time::sleep;

use self::generators::{Counts, Generators};
use self::writer::Writer;
use crate::arguments::STORM;
use crate::clients::context;
use crate::other::{Other, Program};
use crate::report::{FAILED, Report, Values, distinct, number, table};
use crate::rounds::guarded;
use crate::servers::{Own, SERVERS, Servers};
use crate::zones::Layout;
use crate::zookeeper::ZooKeeper;
use crate::{Arguments, name};

/// The time after which a client that has not noticed an event is no longer active: two thirds of the
/// default timeout.
const NOTICED_MS: u64 = 7_000;
/// The time without a new connection that ends a storm.
const CALM_MS: u64 = 2_000;
/// The time after which a storm counts as endless, or clients as not spread.
const ENDLESS_MS: u64 = 60_000;
const SPREAD_MS: u64 = 120_000;
/// The time after the last reconnection in which the writes must be back.
const RECOVERY_MS: u64 = 10_000;
/// The part of the former rate that counts as back. The rate of a calm cluster varies by a quarter.
const BACK: f64 = 0.7;
const BASELINE: Duration = Duration::from_secs(3);
const IDLE: Duration = Duration::from_secs(6);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The library of the idle clients, and so the system that they use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Library {
    Current,
    Released,
    /// ZooKeeper's Java client, with Folkmoot's gateway.
    Gateway,
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl Library {
    fn title(self) -> &'static str {
        match self {
            Self::Current => "Folkmoot clients",
            Self::Released => "clients of the last release",
            Self::Gateway => "Java clients, gateway",
            Self::ZooKeeper => "Java clients, ZooKeeper",
        }
    }
}

/// The idle clients of a run, as `LIBRARY:CLIENTS`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fleet {
    library: Library,
    clients: u64,
}

impl FromStr for Fleet {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let form = "write LIBRARY:CLIENTS, with current, released, gateway or zookeeper";
        let (library, clients) = text.split_once(':').context(form)?;
        Ok(Self {
            library: Library::from_str(library, false).ok().context(form)?,
            clients: clients.parse().context(form)?,
        })
    }
}

/// The events, in their order. Those of a follower come first, while all clients are at their first
/// servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Event {
    /// All clients start at once. Each run begins with this.
    Start,
    PauseFollower,
    KillFollower,
    KillLeader,
    RestartAll,
    RollingRestart,
    /// The current clients spread over the servers again.
    Spread,
}

pub(crate) const FIGURES: [&str; 8] = [
    "elections",
    "sessions lost",
    "clients of other servers that reconnect",
    "time until the last client connects, s",
    "writes per second until then",
    "s more until the writes are back",
    "ms of the generators' longest delay",
    "% of a processor in the generators",
];
const COSTS: [&str; 3] = [
    "server CPU once the clients are idle, % of a core",
    "% of a processor in the generators, when idle",
    "server memory per client, KiB",
];

/// The [`FIGURES`] of an event, of which some can be NaN, and whether they are as required.
struct Outcome {
    figures: [f64; FIGURES.len()],
    holds: bool,
    has_ended: bool,
}

fn now_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis() as u64
}

fn seconds(from_ms: u64, to_ms: u64) -> f64 {
    to_ms.saturating_sub(from_ms) as f64 / 1000.0
}

/// Runs all storms, and prints their tables. Fails if Folkmoot has missed a requirement.
pub(crate) async fn compare(arguments: &Arguments, disk: &Path) -> Result<()> {
    let (mut rows, mut cost_rows, mut holds) = (Vec::new(), Vec::new(), true);
    let (mut report, mut versions) = (Report::default(), Vec::new());
    for &fleet in &arguments.fleets {
        let title = format!("{} {}", number(fleet.clients as f64), fleet.library.title());
        generators::command(fleet.library, arguments.zookeeper.as_deref())?;
        let (mut outcomes, mut costs) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for round in 1..=arguments.repeats {
            let mut record = |event, outcome: Outcome| {
                let figures = outcome.figures.map(number).join(" | ");
                let verdict = if outcome.holds { "holds" } else { "FAILS" };
                let event_name = name(&event);
                eprintln!("round {round}, {title}, {event_name}: {figures} | {verdict}");
                report.add(
                    &event_name,
                    &title,
                    FIGURES.into_iter().zip(outcome.figures),
                );
                report.add(
                    &event_name,
                    &title,
                    (!outcome.has_ended).then_some((FAILED, 1.0)),
                );
                holds &= outcome.holds || fleet.library == Library::ZooKeeper;
                outcomes.entry(event).or_default().push(outcome);
            };
            // A cluster that does not recover causes a panic, which must not cost the other samples.
            let storm = Storm::run(fleet, arguments, disk, &mut versions, &mut record);
            let ended = guarded(Duration::MAX, storm).await;
            match ended.unwrap_or_else(|| Err(anyhow!("a panic"))) {
                Ok(cost) => {
                    report.add(STORM, &title, COSTS.into_iter().zip(cost));
                    costs.push(cost);
                }
                Err(error) => {
                    eprintln!("round {round}, {title}: failed: {error:#}");
                    report.add(STORM, &title, [(FAILED, 1.0)]);
                    holds = false;
                }
            }
            report.versions = distinct(versions.iter().cloned());
            report.save(arguments.samples.as_deref())?;
        }
        let cell = |values: Vec<f64>| Values::of(values).to_string();
        for (event, outcomes) in outcomes {
            let held = outcomes.iter().filter(|outcome| outcome.holds).count();
            let held = format!("{held} of {}", outcomes.len());
            let mut row = vec![title.clone(), name(&event), held];
            let column = |at: usize| cell(outcomes.iter().map(|one| one.figures[at]).collect());
            row.extend((0..FIGURES.len()).map(column));
            rows.push(row);
        }
        let column = |at: usize| cell(costs.iter().map(|cost| cost[at]).collect());
        let columns = (0..COSTS.len()).map(column);
        cost_rows.push([title].into_iter().chain(columns).collect());
    }
    let headings = [&["clients", "event", "holds in"], &FIGURES[..]].concat();
    print!("{}", table(&headings, rows));
    print!("{}", table(&[&["clients"], &COSTS[..]].concat(), cost_rows));
    // The page shows the elections and the lost sessions instead.
    ensure!(
        holds || arguments.samples.is_some(),
        "an event has not ended as required"
    );
    Ok(())
}

/// One cluster with its clients.
struct Storm {
    fleet: Fleet,
    generators: Generators,
    cluster: Box<dyn Servers>,
    /// The server that the events of a follower concern.
    follower: usize,
    /// The term and the lost sessions at the last verdict. The next one covers all that follows.
    term: u64,
    lost: u64,
    /// These are zero during the start, because the idle clients take a part of the processors for good.
    calm: Rates,
}

/// The state before an event.
struct Before {
    at_ms: u64,
    counts: Vec<Counts>,
    generators: Usage,
}

/// The writes per second of a calm cluster. Each write through a follower takes a further round trip, and
/// an event can move the writer or the lead.
#[derive(Clone, Copy, Debug, Default)]
struct Rates {
    at_leader: f64,
    at_follower: f64,
}

impl Storm {
    /// Runs the selected events on a new cluster. Adds its version to `versions`, and returns the [`COSTS`] of
    /// its clients.
    async fn run(
        fleet: Fleet,
        arguments: &Arguments,
        disk: &Path,
        versions: &mut Vec<String>,
        record: &mut impl FnMut(Event, Outcome),
    ) -> Result<[f64; COSTS.len()]> {
        let zookeeper = arguments.zookeeper.as_deref();
        let cluster: Box<dyn Servers> = match fleet.library {
            Library::ZooKeeper => {
                let program = Program::zookeeper(zookeeper, false)?;
                Box::new(Other::start_all(program, (disk, Layout::Loopback))?)
            }
            library => Box::new(Own::with_monitors(disk, library == Library::Gateway)?),
        };
        let (mut cluster, context) = (cluster, context());
        let endpoints = cluster.endpoints();
        let start_writer = |first| match fleet.library {
            Library::Current | Library::Released => {
                Writer::start::<Folkmoot>(endpoints.clone(), first, context.clone())
            }
            _ => Writer::start::<ZooKeeper>(endpoints.clone(), first, context.clone()),
        };
        let writer = start_writer(0);
        baseline(&writer).await?;
        versions.push(cluster.version());
        let (empty, term) = (Usage::of(&cluster.processes()), cluster.term());
        let folder = context.parent().unwrap_or(disk);
        let mut storm = Self {
            fleet,
            follower: 0,
            term,
            lost: 0,
            calm: Rates::default(),
            generators: Generators::start(fleet, &endpoints, folder, zookeeper)?,
            cluster,
        };
        let before = storm.before()?;
        let started = storm
            .settle(Event::Start, (0, None), &before, &writer)
            .await?;
        let has_ended = started.has_ended;
        record(Event::Start, started);
        drop(writer);
        let costs = storm.costs(empty).await;
        if !has_ended {
            eprintln!("the clients have not calmed down: skipping the other events");
            return Ok(costs);
        }
        let leader = storm.cluster.leader();
        let in_other_role = baseline(&start_writer(leader.max(1))).await?;
        let writer = start_writer(0);
        let (at_leader, at_follower) = match (leader, baseline(&writer).await?) {
            (0, rate) => (rate, in_other_role),
            (_, rate) => (in_other_role, rate),
        };
        eprintln!(
            "writes per second: {at_leader:.0} at the leader, {at_follower:.0} at a follower"
        );
        storm.calm = Rates {
            at_leader,
            at_follower,
        };
        for &event in Event::value_variants() {
            let is_selected = arguments.events.is_empty() || arguments.events.contains(&event);
            match event {
                _ if !is_selected => {}
                Event::Start => {}
                Event::Spread if fleet.library != Library::Current => {}
                Event::Spread => record(event, storm.spread().await?),
                _ => record(event, storm.undergo(event, &writer).await?),
            }
        }
        Ok(costs)
    }

    async fn costs(&mut self, empty: Usage) -> [f64; COSTS.len()] {
        let processes = [self.cluster.processes(), self.generators.processes()];
        let before = processes.each_ref().map(|ids| Usage::of(ids));
        sleep(IDLE).await;
        let [servers, generators] = [0, 1].map(|at| Usage::of(&processes[at]).since(before[at]));
        let percent = |usage: Usage| 100.0 * usage.cpu / IDLE.as_secs_f64();
        let bytes = servers.resident.saturating_sub(empty.resident) / self.fleet.clients.max(1);
        [percent(servers), percent(generators), bytes as f64 / 1024.0]
    }

    fn before(&mut self) -> Result<Before> {
        let counts = self.generators.counts()?;
        self.generators.reset_lags();
        Ok(Before {
            at_ms: now_ms(),
            counts,
            generators: Usage::of(&self.generators.processes()),
        })
    }

    async fn undergo(&mut self, event: Event, writer: &Writer) -> Result<Outcome> {
        self.follower = (self.cluster.leader() + 1) % SERVERS;
        let before = self.before()?;
        let (cluster, mut leaders_gone) = (&mut self.cluster, 0);
        let killed = match event {
            Event::KillFollower => Some(self.follower),
            Event::KillLeader => Some(cluster.leader()),
            _ => None,
        };
        killed.inspect(|server| cluster.kill(*server));
        match event {
            Event::PauseFollower => {
                let id = cluster.processes()[self.follower].try_into()?;
                let id = Pid::from_raw(id).context("a process")?;
                kill_process(id, Signal::STOP)?;
                sleep(Duration::from_secs(1)).await;
                kill_process(id, Signal::CONT)?;
            }
            Event::KillLeader => leaders_gone = 1,
            Event::RestartAll => {
                (0..SERVERS).for_each(|server| cluster.kill(server));
                (0..SERVERS).for_each(|server| cluster.launch(server));
                cluster.wait_for_all();
                leaders_gone = 1;
            }
            Event::RollingRestart => {
                for server in 0..SERVERS {
                    leaders_gone += u64::from(cluster.leader() == server);
                    cluster.terminate(server);
                    cluster.start(server);
                }
            }
            Event::Start | Event::KillFollower | Event::Spread => {}
        }
        self.settle(event, (leaders_gone, killed), &before, writer)
            .await
    }

    /// Returns the new terms and the lost sessions since the last call.
    fn harm(&mut self) -> Result<(u64, u64)> {
        let term = self.cluster.term();
        let lost = sum(&self.generators.counts()?, |one| one.lost);
        Ok((
            term - replace(&mut self.term, term),
            lost - replace(&mut self.lost, lost),
        ))
    }

    /// Waits until the clients are calm and the writes are back. Then starts the `killed` server.
    async fn settle(
        &mut self,
        event: Event,
        (leaders_gone, killed): (u64, Option<usize>),
        before: &Before,
        writer: &Writer,
    ) -> Result<Outcome> {
        let caused_at = now_ms();
        let (counts, last, has_ended) = loop {
            sleep(LOOK_EVERY).await;
            let counts = self.generators.counts()?;
            let now = counts.iter().map(|one| one.at_ms).min().unwrap_or(0);
            let last = counts.iter().map(|one| one.connected_at_ms);
            let last = last.fold(before.at_ms, u64::max);
            let has_ended = sum(&counts, |one| one.opened) == self.fleet.clients
                && sum(&counts, |one| one.active + one.lost) == self.fleet.clients
                && now >= (last + CALM_MS).max(caused_at + NOTICED_MS);
            if has_ended || now_ms() >= caused_at + ENDLESS_MS {
                break (counts, last, has_ended);
            }
        };
        let generators = Usage::of(&self.generators.processes()).since(before.generators);
        let generators_percent = 100.0 * generators.cpu / seconds(before.at_ms, now_ms());
        let rate = match writer.server() == Some(self.cluster.leader()) {
            true => self.calm.at_leader,
            false => self.calm.at_follower,
        };
        let back = writes_are_back(writer, rate, last).await;
        let is_follower = matches!(event, Event::PauseFollower | Event::KillFollower);
        // A client that returns to its first server leaves another one, and does not count.
        let left = |at: usize| counts[at].left[at] - before.counts[at].left[at];
        let others = (0..SERVERS).filter(|server| *server != self.follower);
        let others = is_follower.then(|| others.map(left).sum::<u64>());
        killed.inspect(|server| self.cluster.start(*server));
        let (terms, lost) = self.harm()?;
        let lag_ms = counts.iter().map(|one| one.lag_ms).max();
        Ok(Outcome {
            figures: [
                terms as f64,
                lost as f64,
                others.map_or(f64::NAN, |count| count as f64),
                seconds(before.at_ms, last),
                writer.rate(before.at_ms, last.max(before.at_ms + 1000)),
                back.map_or(f64::NAN, |at| seconds(last, at)),
                lag_ms.unwrap_or(0) as f64,
                generators_percent,
            ],
            has_ended,
            holds: has_ended
                && terms <= leaders_gone
                && lost == 0
                && others.unwrap_or(0) == 0
                && back.is_some(),
        })
    }

    /// Waits until each server has nine tenths of its share of the clients.
    async fn spread(&mut self) -> Result<Outcome> {
        let before = self.before()?;
        let share = self.fleet.clients * 9 / 10 / SERVERS as u64;
        let is_spread = |cluster: &dyn Servers| {
            (0..SERVERS).all(|server| cluster.connections(server) >= Some(share))
        };
        while !is_spread(&*self.cluster) && now_ms() < before.at_ms + SPREAD_MS {
            sleep(5 * LOOK_EVERY).await;
        }
        let (terms, lost) = self.harm()?;
        let mut figures = [f64::NAN; FIGURES.len()];
        figures[..2].copy_from_slice(&[terms as f64, lost as f64]);
        figures[3] = seconds(before.at_ms, now_ms());
        let holds = is_spread(&*self.cluster) && terms == 0 && lost == 0;
        Ok(Outcome {
            figures,
            holds,
            has_ended: true,
        })
    }
}

fn sum(counts: &[Counts], count: impl Fn(&Counts) -> u64) -> u64 {
    counts.iter().map(count).sum()
}

/// Measures the rate of writes.
async fn baseline(writer: &Writer) -> Result<f64> {
    let began = now_ms();
    sleep(BASELINE).await;
    let rate = writer.rate(began, now_ms());
    ensure!(rate > 0.0, "the cluster takes no writes");
    Ok(rate)
}

/// Returns the beginning of the first two seconds after `from_ms` in which the writes have their former
/// rate, or none if it comes too late.
async fn writes_are_back(writer: &Writer, rate: f64, from_ms: u64) -> Option<u64> {
    for at in (from_ms..=from_ms + RECOVERY_MS).step_by(500) {
        sleep(Duration::from_millis((at + 2000).saturating_sub(now_ms()))).await;
        if writer.rate(at, at + 2000) > BACK * rate {
            return Some(at);
        }
    }
    None
}
