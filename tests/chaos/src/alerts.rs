//! `cargo xtask chaos --alerts`: each fault raises the alerts that the manual names, and a cluster
//! without faults raises none. The rules keep their thresholds and durations.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::ValueEnum as _;
use folkmoot_client::Zxid;
use folkmoot_sim::Dice;

use crate::CLIENTS;
use crate::clients::{Clients, Load};
use crate::faults::{ALERTED, Fault, Servers};
use crate::prometheus::{Prometheus, shipped};

const MANUAL: &str = "docs/operate/alerts.md";
const QUIET: Duration = Duration::from_secs(600);
/// The limit for each wait. It exceeds the windows and durations of the rules that faults raise.
const PATIENCE: Duration = Duration::from_secs(720);
const START_EVERY: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The three servers are ready, Prometheus has two samples from which counters can rise, and no alert
/// fires or is pending.
const HEALTHY: &str = "count(folkmoot_ready == 1 and count_over_time(folkmoot_ready[1m]) > 1) == 3 \
                       unless on () ALERTS";

/// The events in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    Quiet,
    Fault(Fault),
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quiet => f.write_str("quiet"),
            Self::Fault(fault) => {
                f.write_str(fault.to_possible_value().expect("a name").get_name())
            }
        }
    }
}

impl Case {
    /// Returns all cases, the longest first, so that the last ones end together.
    fn all() -> Vec<Self> {
        use Fault::{IsolatedClients, KilledFollower, PacketLoss, Partition, PausedClient};
        let long = [
            PacketLoss,
            KilledFollower,
            Partition,
            IsolatedClients,
            PausedClient,
        ];
        let mut faults = ALERTED;
        faults.sort_by_key(|fault| !long.contains(fault));
        [Self::Quiet]
            .into_iter()
            .chain(faults.map(Self::Fault))
            .collect()
    }

    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let names: Vec<_> = Self::all().iter().map(Self::to_string).collect();
        let found = Self::all()
            .into_iter()
            .find(|case| case.to_string() == name);
        found.ok_or_else(|| format!("the cases are {}", names.join(", ")))
    }

    /// Many clusters run side by side, so only the quiet one has much load.
    pub(crate) fn load(self) -> Load {
        let with_recipes = self == Self::Quiet;
        let pause = Duration::from_millis(if with_recipes { 100 } else { 500 });
        Load {
            pause,
            with_recipes,
        }
    }
}

/// Runs these cases, or all, each in a process that `isolated` starts with this `option`.
pub(crate) fn run_all(
    option: &str,
    cases: &[Case],
    parallel: usize,
    isolated: impl Fn() -> Result<Command> + Sync,
) -> Result<()> {
    let cases = if cases.is_empty() {
        Case::all()
    } else {
        cases.to_vec()
    };
    println!("{} cases, {parallel} at a time", cases.len());
    let waiting = Mutex::new(cases.iter());
    let next = || {
        let mut waiting = waiting.lock().expect("no panic");
        // Clusters that start together can starve each other into elections.
        if (1..cases.len()).contains(&waiting.len()) {
            std::thread::sleep(START_EVERY);
        }
        waiting.next()
    };
    let work = || -> Result<Vec<String>> {
        let mut failed = Vec::new();
        while let Some(case) = next().map(Case::to_string) {
            let status = isolated()?.args([option, &case]).status()?;
            failed.extend((!status.success()).then_some(case));
        }
        Ok(failed)
    };
    let failed = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..parallel).map(|_| scope.spawn(work)).collect();
        let ended = workers.into_iter().map(|one| one.join().expect("no panic"));
        ended.collect::<Result<Vec<_>>>()
    });
    let failed = failed?.concat().join(" ");
    ensure!(
        failed.is_empty(),
        "some cases failed: repeat them with `{option} {failed}`"
    );
    println!("all {} cases have passed", cases.len());
    Ok(())
}

/// Runs one case on servers that have monitors. The clients' nodes exist as of `created`.
pub(crate) fn run(case: Case, servers: &mut Servers, created: Zxid, seed: u64) -> Result<()> {
    let mut prometheus = Prometheus::start(&servers.monitors())?;
    let clients = Clients::start(&servers.config()?, &CLIENTS, created, seed, case.load());
    wait_for(&prometheus, HEALTHY)?;
    let Case::Fault(fault) = case else {
        return stay_quiet(&prometheus, &clients);
    };
    let expected = alerts_of(&shipped(MANUAL)?, fault)?;
    println!("{case}: {}, until {expected:?}", fault.describe());
    let (began, looked) = (Instant::now(), Cell::new(Instant::now()));
    let is_over = || {
        if looked.get().elapsed() < LOOK_EVERY {
            return false;
        }
        looked.set(Instant::now());
        let raised = prometheus.raised("");
        began.elapsed() > PATIENCE || raised.is_ok_and(|raised| raised.is_superset(&expected))
    };
    servers.cause(
        fault,
        &clients,
        &mut Dice::new(seed, "faults"),
        Some(&is_over),
    )?;
    let (raised, ended) = (prometheus.raised("")?, Instant::now());
    ensure!(raised.is_superset(&expected), "raised only {raised:?}");
    println!(
        "{case}: raised {raised:?} after {} s",
        began.elapsed().as_secs()
    );

    prometheus.set_targets(&servers.monitors())?;
    wait_for(&prometheus, HEALTHY)?;
    servers.check_processes();
    let critical = prometheus.raised("severity=\"critical\"")?;
    let mut critical = critical.iter().filter(|name| name.starts_with("Folkmoot"));
    if let Some(alert) = critical.find(|alert| !expected.contains(*alert)) {
        bail!("raised the critical alert {alert}, which {MANUAL} does not name");
    }
    let all = prometheus.raised("")?;
    println!(
        "{case}: cleared {all:?} after {} s",
        ended.elapsed().as_secs()
    );
    Ok(())
}

fn stay_quiet(prometheus: &Prometheus, clients: &Clients) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < QUIET {
        std::thread::sleep(QUIET / 10);
        clients.wait_for_progress();
        let raised = prometheus.raised("")?;
        ensure!(raised.is_empty(), "raised {raised:?}");
        let (seconds, replies) = (began.elapsed().as_secs(), clients.record().replies());
        println!("quiet: no alert after {seconds} s and {replies} replies");
    }
    // A rule with a long duration can be wrong without having fired yet.
    let pending = prometheus.query("count_over_time(ALERTS[10m]) >= 32")?;
    ensure!(pending.is_empty(), "about to raise {pending:?}");
    let queries = prometheus.check_board()?;
    println!("quiet: all {queries} queries of the board have data");
    Ok(())
}

/// Waits until an expression has a result.
fn wait_for(prometheus: &Prometheus, expression: &str) -> Result<()> {
    let began = Instant::now();
    while prometheus.query(expression)?.is_empty() {
        if began.elapsed() > PATIENCE {
            let alerts = prometheus.query("ALERTS")?;
            bail!("`{expression}` has no result; the alerts are {alerts:?}");
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

/// Returns the alerts and codes in a fault's row of the manual.
fn alerts_of(manual: &str, fault: Fault) -> Result<BTreeSet<String>> {
    let start = format!("| {} |", fault.describe());
    let mut lines = manual.lines();
    let row = lines.find(|line| line.to_lowercase().starts_with(&start));
    let code = row
        .into_iter()
        .flat_map(|row| row.split('`').skip(1).step_by(2));
    let names: BTreeSet<_> = code.map(str::to_owned).collect();
    ensure!(
        !names.is_empty(),
        "{MANUAL} has no alert in a row `{start}`"
    );
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_names_shipped_alerts_for_each_fault() {
        let manual = shipped(MANUAL).unwrap();
        let rules = shipped("deploy/monitoring/rules.yml").unwrap();
        for fault in ALERTED {
            for name in alerts_of(&manual, fault).unwrap() {
                let is_code = !name.starts_with("Folkmoot");
                assert!(
                    is_code || rules.contains(&format!("alert: {name}\n")),
                    "{name}"
                );
            }
        }
    }
}
