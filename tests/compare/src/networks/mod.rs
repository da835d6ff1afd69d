//! `--only networks`: idle holders of locks, a dead holder and writers, while the links between the
//! servers are thin, distant or lossy. Folkmoot must not hold more elections than ZooKeeper, stop more
//! holders, or keep the dead holder's lock much longer.

mod load;
mod outcome;
mod rows;

use std::future::pending;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use folkmoot_bench::Folkmoot;
use folkmoot_e2e::Signal;
use folkmoot_e2e::links::{Links, Uplink};
use rustix::process::{Pid, kill_process};
use tokio::time::sleep;

use self::load::Load;
use self::outcome::{HEADINGS, Outcome, cells};
pub(crate) use self::rows::Row;
use crate::clients::Dial;
use crate::holders::{Contender, Holders, Jobs, Sessions};
use crate::report::table;
use crate::servers::{SERVERS, Servers};
use crate::writers::PAUSE;
use crate::zones::{HOSTS, Layout};
use crate::zookeeper::ZooKeeper;
use crate::{Arguments, name};

/// The default of Linux, and the algorithm that fills a queue. Some machines have another default.
const CONGESTION_CONTROL: &str = "cubic";
/// The time between the change of the links and the load, in which the servers measure their round trips.
const LEAD_IN: Duration = Duration::from_secs(3);
/// The time of a row. It continues up to [`TIME_MAX`] while the dead holder has its lock.
const TIME: Duration = Duration::from_secs(25);
const TIME_MAX: Duration = Duration::from_secs(45);
const FROZEN: Duration = Duration::from_millis(700);
const THAWED: Duration = Duration::from_secs(4);

/// Runs each round of each row with a new cluster of each system, and prints a table of the medians.
pub(crate) async fn compare(arguments: &Arguments, disk: &Path, links: &Links) -> Result<()> {
    let rows = arguments.rows::<Row>()?;
    let selected = links.select_for_tcp(CONGESTION_CONTROL);
    selected.context("cannot select Cubic for TCP: run `modprobe tcp_cubic`")?;
    println!("TCP between the servers uses {CONGESTION_CONTROL}.\n");
    let (place, systems) = ((disk, Layout::Zones), arguments.systems());
    let mut lines = Vec::new();
    let mut failures = Vec::new();
    for (number, &row) in (1..).zip(&rows) {
        let mut outcomes = vec![Vec::new(); systems.len()];
        for round in 1..=arguments.repeats {
            let mut own = None;
            let mut yardstick = Outcome::UNDISTURBED;
            for (&system, outcomes) in systems.iter().zip(&mut outcomes) {
                eprint!(
                    "{number} of {}: {}, round {round}, ",
                    rows.len(),
                    name(&row)
                );
                let outcome = match system {
                    Contender::Folkmoot => {
                        let started = Jobs::start(place, None)?;
                        *own.insert(run::<Folkmoot>(row, started, links).await?)
                    }
                    Contender::ZooKeeper => {
                        let started = Sessions::start(place, None, arguments.zookeeper.as_deref())?;
                        yardstick = run::<ZooKeeper>(row, started, links).await?;
                        yardstick
                    }
                };
                eprintln!("  {}", cells(&[outcome], row, system).join(" | "));
                outcomes.push(outcome);
            }
            // Each round is judged, because a median would hide a rare election.
            let faults = own.iter().flat_map(|own| own.faults_beside(&yardstick));
            let described =
                |fault| format!("--rows {}, round {round}: Folkmoot {fault}", name(&row));
            failures.extend(faults.map(described));
        }
        for (&system, outcomes) in systems.iter().zip(&outcomes) {
            lines.push(cells(outcomes, row, system));
        }
    }
    print!("{}", table(&HEADINGS, lines));
    ensure!(
        failures.is_empty(),
        "a slow network costs more than speed\n{}",
        failures.join("\n")
    );
    Ok(())
}

async fn run<C: Dial>(
    row: Row,
    (mut servers, mut holders): (impl Servers, impl Holders),
    links: &Links,
) -> Result<Outcome> {
    eprintln!("{}", servers.version());
    let leader = servers.leader();
    let places: [_; SERVERS] = std::array::from_fn(|step| (leader + step) % SERVERS);
    let [_, follower, absent] = places;
    let load = Load::<C>::connect(row, &servers.endpoints(), leader, follower).await?;
    if matches!(row, Row::CatchUp | Row::OneDown) {
        servers.kill(absent);
    }
    if row == Row::CatchUp {
        load.fill().await?;
    }
    let frozen = (row == Row::Freezes).then(|| servers.processes());

    let term = servers.term();
    for (server, uplink) in places.into_iter().zip(row.uplinks()) {
        links.shape(HOSTS[server], uplink);
    }
    sleep(LEAD_IN).await;
    let delivered = links.delivered_bytes();
    let is_free = holders.kill_another(leader);
    let killed = Instant::now();
    if row == Row::CatchUp {
        servers.launch(absent);
    }
    let began = Instant::now();
    let freed = tokio::select! {
        () = load.write() => unreachable!("the small writes never end"),
        failure = freeze(frozen.as_deref()) => return Err(failure),
        freed = wait_for_end(began, is_free) => freed,
    };
    let ended = Instant::now();
    let delivered = links.delivered_bytes() - delivered;
    ensure!(delivered > 0, "the servers' packets bypass the links");
    eprintln!("  {:.1} MB between the servers", delivered as f64 / 1e6);

    signal(frozen.as_deref().unwrap_or_default(), Signal::CONT)?;
    links.shape_all(Uplink::default());
    if row == Row::OneDown {
        servers.launch(absent);
    }
    servers.wait_for_all();
    Ok(Outcome {
        elections: servers.term() - term,
        stopped: holders.count_stopped()?,
        freed: freed.map(|time| time - killed),
        pause: load.longest_pause(began, ended),
        large_writes: load.large_writes_until(began + TIME),
    })
}

/// Waits for the end of a row. Returns the time at which the dead holder's lock was free.
async fn wait_for_end(began: Instant, mut is_free: impl FnMut() -> bool) -> Option<Instant> {
    while !is_free() {
        if began.elapsed() > TIME_MAX {
            return None;
        }
        sleep(PAUSE).await;
    }
    let freed = Instant::now();
    sleep(TIME.saturating_sub(began.elapsed())).await;
    Some(freed)
}

/// Freezes the processes again and again, if there are any. Returns only after a failure.
async fn freeze(processes: Option<&[u32]>) -> anyhow::Error {
    let Some(processes) = processes else {
        return pending().await;
    };
    loop {
        for (sent, time) in [(Signal::STOP, FROZEN), (Signal::CONT, THAWED)] {
            if let Err(error) = signal(processes, sent) {
                return error;
            }
            sleep(time).await;
        }
    }
}

fn signal(processes: &[u32], signal: Signal) -> Result<()> {
    for &process in processes {
        let process = Pid::from_raw(process.try_into()?).context("a process id")?;
        kill_process(process, signal)?;
    }
    Ok(())
}
