//! Starts a cluster of each system, and measures them in turn.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::ValueEnum as _;
use folkmoot_bench::{Folkmoot, machine};
use folkmoot_e2e::use_folkmoot;

use crate::arguments::{Arguments, COUNTS, name};
use crate::clients::Dial;
use crate::counts::{CASES, Case};
use crate::generators::MANY_CLIENTS;
use crate::load::{LOADS, Load};
use crate::other::{Other, Program};
use crate::report::{FAILED, Figure, SYNCS};
use crate::servers::{Own, SERVERS, Servers, System};
use crate::situation::{self, Situation};
use crate::variants::Variants;
use crate::zookeeper::ZooKeeper;
use crate::{access, monitor, released, tables};

/// The number of panics and timeouts in a row after which a system is left out. Each can take a minute.
const STUCK_MAX: u32 = 2;
/// The most rounds of counts, which vary little.
const COUNT_ROUNDS_MAX: u32 = 3;

/// Measures the selected tasks, and prints their tables.
pub(crate) async fn compare(arguments: &Arguments, disk: &Path) -> Result<()> {
    let (mut clusters, tasks) = (start(arguments, disk)?, tasks(arguments));
    let plain = clusters
        .iter()
        .filter(|cluster| cluster.system() != System::ZooKeeperTls);
    let versions: Vec<_> = plain.map(|cluster| cluster.version()).collect();
    let mut variants = Variants::default();
    let is_unused = tasks.iter().all(|(_, task)| task.has_own_cluster());
    if is_unused {
        (0..SERVERS).for_each(|server| clusters[0].kill(server));
    }
    let (mut stuck, mut was_stuck) = (vec![0; clusters.len()], false);
    let mut used = vec![false; clusters.len()];
    for (round, task, threads) in with_variants(tasks, arguments) {
        let id = task.id();
        let title =
            threads.map_or_else(|| id.clone(), |count| format!("{id}, --generators {count}"));
        if round > 0 && matches!(task, Task::Load(_)) {
            let syncs = machine::disk(disk, Duration::from_millis(100))?.per_second();
            variants.add(&id, System::Folkmoot.name(), None, vec![(SYNCS, syncs)]);
        }
        for at in order(round, clusters.len()) {
            let cluster = &mut clusters[at];
            let system = cluster.system();
            if round == 0 && matches!(system, System::Folkmoot | System::Baseline | System::Etcd) {
                continue;
            }
            cluster.select();
            let ended = match stuck[at] {
                0..STUCK_MAX => {
                    let is_used = std::mem::replace(&mut used[at], true);
                    let work = async {
                        if is_used && task.needs_new_cluster(system) {
                            renew(cluster, arguments, disk)?;
                        }
                        task.run_on(cluster.as_mut(), arguments, disk, threads.unwrap_or(1))
                            .await
                    };
                    guarded(task.limit(arguments), work).await
                }
                _ => None,
            };
            stuck[at] = if ended.is_some() { 0 } else { stuck[at] + 1 };
            was_stuck |= ended.is_none();
            let figures = ended.unwrap_or_else(|| Err(anyhow!("a panic or a timeout")));
            let result = match figures.as_deref() {
                Ok([(name, value), ..]) => format!("{value:.1} {name}"),
                Ok([]) => continue,
                Err(error) => format!("failed: {error:#}"),
            };
            eprintln!("round {round}, {title}, {}: {result}", system.name());
            if round > 0 {
                let figures = figures.unwrap_or_else(|_| vec![(FAILED, 1.0)]);
                variants.add(&id, system.name(), threads, figures);
                variants
                    .report(&versions)
                    .save(arguments.samples.as_deref())?;
            }
        }
    }
    let report = variants.report(&versions);
    print!("{}", tables::everything(&report));
    ensure!(!was_stuck, "a measurement has panicked or timed out");
    if arguments.strict {
        report.require_no_failures()?;
    }
    // This comes last, so that a server that cannot be stopped does not cost the results.
    if !is_unused {
        clusters[0].stop();
    }
    Ok(())
}

/// Returns the order of the systems in a round. It rotates, so that no system always comes first.
fn order(round: u32, systems: usize) -> impl Iterator<Item = usize> {
    (0..systems)
        .cycle()
        .skip(round.saturating_sub(1) as usize)
        .take(systems)
}

/// Returns none if the work panics, or waits beyond the limit.
pub(crate) async fn guarded<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = Box::pin(work);
    let caught = poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)));
        polled.map_or(Poll::Ready(None), |poll| poll.map(Some))
    });
    tokio::time::timeout(limit, caught).await.ok().flatten()
}

/// Starts a cluster of each system that is installed.
fn start(arguments: &Arguments, disk: &Path) -> Result<Vec<Box<dyn Servers>>> {
    let baseline = arguments.baseline.as_deref();
    let baseline = baseline.map(released::baseline_program).transpose()?;
    let own = |system| start_own(system, arguments, disk);
    let mut clusters = vec![own(System::Folkmoot)?];
    if let Some(program) = baseline {
        use_folkmoot(&program);
        clusters.push(own(System::Baseline)?);
    }
    for system in [System::ZooKeeper, System::ZooKeeperTls, System::Etcd] {
        match other_program(system, arguments) {
            _ if arguments.alone || (arguments.gateway && system != System::ZooKeeper) => {}
            _ if system == System::ZooKeeperTls && arguments.only == [name(&Situation::Nodes)] => {}
            Ok(program) => {
                eprintln!("starting {}", system.name());
                let place = (disk, arguments.layout());
                clusters.push(Box::new(Other::start_all(program, place)?));
            }
            Err(error) if std::env::var_os("CI").is_some() => return Err(error),
            Err(error) => eprintln!("skipping {}: {error:#}", system.name()),
        }
    }
    Ok(clusters)
}

/// Starts a cluster of the selected program `folkmoot`.
fn start_own(system: System, arguments: &Arguments, disk: &Path) -> Result<Box<dyn Servers>> {
    eprintln!("starting {}", system.name());
    let place = (disk, arguments.layout());
    let own = Own::start_all(
        system,
        place,
        |plugin| arguments.needs(plugin),
        arguments.gateway,
    )?;
    Ok(Box::new(own))
}

fn other_program(system: System, arguments: &Arguments) -> Result<Program> {
    match system {
        System::Etcd => Program::etcd(arguments.etcd.as_deref()),
        _ => Program::zookeeper(
            arguments.zookeeper.as_deref(),
            system == System::ZooKeeperTls,
        ),
    }
}

/// Replaces the selected cluster with a new one of the same system.
fn renew(cluster: &mut Box<dyn Servers>, arguments: &Arguments, disk: &Path) -> Result<()> {
    let new: Box<dyn Servers> = match cluster.system() {
        system @ (System::Folkmoot | System::Baseline) => start_own(system, arguments, disk)?,
        system => {
            let program = other_program(system, arguments)?;
            Box::new(Other::start_all(program, (disk, arguments.layout()))?)
        }
    };
    std::mem::replace(cluster, new).stop();
    Ok(())
}

/// Returns what is measured, in its order and with its round. Round 0 warms up the JVM, and is
/// not counted.
fn tasks(arguments: &Arguments) -> Vec<(u32, Task)> {
    let mut tasks = Vec::new();
    for round in std::iter::repeat_n(0, arguments.warm_ups).chain(1..=arguments.repeats) {
        let loads = LOADS.into_iter().filter(|load| arguments.measures(*load));
        tasks.extend(loads.map(|load| (round, Task::Load(load))));
    }
    // Counts need a warm JVM, and a failover restarts it.
    if arguments.only.iter().any(|name| name == COUNTS) {
        let warm_ups = if tasks.is_empty() {
            arguments.warm_ups
        } else {
            0
        };
        for round in
            std::iter::repeat_n(0, warm_ups).chain(1..=arguments.repeats.min(COUNT_ROUNDS_MAX))
        {
            tasks.extend(CASES.map(|case| (round, Task::Count(case))));
        }
    }
    for &situation in Situation::value_variants() {
        let repeats = arguments.repeats_of(situation);
        // No load has warmed up the JVM for this many events.
        let is_cold = situation == Situation::Watch && repeats > 0;
        let warm_ups = if is_cold { arguments.warm_ups } else { 0 };
        let rounds = std::iter::repeat_n(0, warm_ups).chain(1..=repeats);
        tasks.extend(rounds.map(|round| (round, Task::Situation(situation))));
    }
    tasks
}

/// Repeats each task that has variants within its round, once for each number of generator threads.
fn with_variants(
    tasks: Vec<(u32, Task)>,
    arguments: &Arguments,
) -> Vec<(u32, Task, Option<usize>)> {
    let mut all = Vec::new();
    for (round, task) in tasks {
        if task.has_variants(arguments) {
            let variants = arguments.generators_in(round).into_iter();
            all.extend(variants.map(|threads| (round, task, Some(threads))));
        } else {
            all.push((round, task, None));
        }
    }
    all
}

#[derive(Clone, Copy)]
enum Task {
    Load(Load),
    Count(Case),
    Situation(Situation),
}

impl Task {
    fn id(self) -> String {
        match self {
            Self::Load(load) => load.id(),
            Self::Count(case) => case.0.to_owned(),
            Self::Situation(situation) => name(&situation),
        }
    }

    fn has_variants(self, arguments: &Arguments) -> bool {
        match self {
            Self::Load(load) => load.has_variants(),
            Self::Situation(Situation::Watch) => arguments.watchers as usize >= MANY_CLIENTS,
            Self::Count(_) | Self::Situation(_) => false,
        }
    }

    fn needs_new_cluster(self, system: System) -> bool {
        matches!(self, Self::Situation(situation) if situation.needs_new_cluster(system))
    }

    fn has_own_cluster(self) -> bool {
        use Situation::{Access, Backup, Monitor, Neighbours, Replacement};
        matches!(
            self,
            Self::Situation(Access | Backup | Monitor | Neighbours | Replacement)
        )
    }

    /// Returns the time limit for one system. Only the page has one, because other runs can have any size.
    fn limit(self, arguments: &Arguments) -> Duration {
        match self {
            _ if arguments.samples.is_none() => Duration::MAX,
            Self::Load(_) | Self::Count(_) | Self::Situation(Situation::Failover) => {
                Duration::from_secs(45 + arguments.seconds)
            }
            Self::Situation(_) => Duration::from_secs(5 * u64::from(arguments.minutes)),
        }
    }

    async fn run_on(
        self,
        cluster: &mut dyn Servers,
        arguments: &Arguments,
        disk: &Path,
        threads: usize,
    ) -> Result<Vec<Figure>> {
        match (cluster.system(), self) {
            (System::Folkmoot | System::Baseline, _) if !arguments.gateway => {
                self.run::<Folkmoot>(cluster, arguments, disk, threads)
                    .await
            }
            (System::Etcd, Self::Load(load)) if !load.is_in_etcd() => Ok(Vec::new()),
            #[cfg(feature = "etcd")]
            (System::Etcd, _) => {
                self.run::<crate::etcd::Etcd>(cluster, arguments, disk, threads)
                    .await
            }
            _ => {
                self.run::<ZooKeeper>(cluster, arguments, disk, threads)
                    .await
            }
        }
    }

    async fn run<C: Dial>(
        self,
        cluster: &mut dyn Servers,
        arguments: &Arguments,
        disk: &Path,
        threads: usize,
    ) -> Result<Vec<Figure>> {
        let duration = Duration::from_secs(arguments.seconds);
        match self {
            Self::Load(load) => {
                load.measure::<C>(cluster, duration, arguments.leader, threads)
                    .await
            }
            Self::Count(case) => case.measure::<C>(cluster).await,
            Self::Situation(Situation::Access) if cluster.system() == System::Folkmoot => {
                access::cost(disk, arguments.repeats, duration).await
            }
            Self::Situation(Situation::Monitor) if cluster.system() == System::Folkmoot => {
                monitor::cost(disk, arguments.repeats, duration).await
            }
            Self::Situation(situation) => {
                situation::observe::<C>(situation, cluster, disk, arguments, threads).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// Returns the round, the task and the threads of each measurement of a command line.
    fn planned(options: &str) -> Vec<String> {
        let arguments = Arguments::parse_from(format!("compare {options}").split(' '));
        let all = with_variants(tasks(&arguments), &arguments).into_iter();
        all.map(|(round, task, threads)| format!("{round} {} {}", task.id(), threads.unwrap_or(0)))
            .collect()
    }

    #[test]
    fn many_clients_run_both_variants_in_each_counted_round() {
        assert_eq!(
            planned("--only read-8x1 --repeats 2"),
            [
                "0 read-8x1 1",
                "1 read-8x1 1",
                "1 read-8x1 2",
                "2 read-8x1 2",
                "2 read-8x1 1"
            ]
        );
        assert_eq!(
            planned("--only write-1x1,write-fixed,watch --repeats 1 --warm-ups 0 --generators 2"),
            ["1 write-1x1 0", "1 write-fixed 0", "1 watch 2"]
        );
    }

    #[test]
    fn situations_and_counts_are_repeated() {
        let repeated = "clients sessions routers maps nodes checkpoints replacement";
        for situation in repeated.split(' ') {
            let options = format!("--only {situation} --repeats 5");
            assert_eq!(planned(&options).len(), 5, "{situation}");
        }
        let counts = planned("--only counts --repeats 5 --warm-ups 0");
        assert_eq!(counts.len(), 3 * CASES.len());
    }

    #[test]
    fn the_order_rotates() {
        let orders = [1, 2, 3].map(|round| order(round, 3).collect::<Vec<_>>());
        assert_eq!(orders, [[0, 1, 2], [1, 2, 0], [2, 0, 1]]);
    }

    #[tokio::test]
    async fn a_panic_or_a_hang_ends_only_its_measurement() {
        let limit = Duration::from_millis(10);
        assert_eq!(guarded(limit, async { 7 }).await, Some(7));
        assert_eq!(
            guarded(limit, async { panic!("a defect") }).await,
            None::<()>
        );
        assert_eq!(guarded(limit, std::future::pending::<()>()).await, None);
    }

    #[test]
    fn pairs_with_a_baseline_have_one_variant() {
        let options = "--only read-8x1 --repeats 1 --warm-ups 0 --baseline";
        assert_eq!(planned(options), ["1 read-8x1 1"]);
        assert_eq!(
            planned(&format!("{options} --generators 2")),
            ["1 read-8x1 2"]
        );
    }

    #[test]
    fn watchers_have_the_rounds_of_a_load() {
        assert_eq!(
            planned("--only watch --repeats 2"),
            [
                "0 watch 1",
                "1 watch 1",
                "1 watch 2",
                "2 watch 2",
                "2 watch 1"
            ]
        );
    }
}
