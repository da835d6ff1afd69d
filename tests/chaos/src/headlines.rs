//! `cargo xtask chaos --headlines`: during each fault, the status names it, and claims no outage that
//! does not exist. It is asked from a host that reaches all servers, and from that of each server.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use folkmoot_admin::status::{ClusterStatus, Headline, Verdict};
use folkmoot_client::{ClientConfig, Zxid, cluster_report};
use folkmoot_e2e::network::{Host, Network};
use folkmoot_sim::Dice;

use crate::alerts::Case;
use crate::clients::Clients;
use crate::faults::{Fault, Servers};
use crate::{CLIENTS, SERVERS, runtime};

/// The limit for each wait. It exceeds the time for which a loss of packets must last.
const PATIENCE: Duration = Duration::from_secs(240);

/// The time for which the headlines must stay right.
const LASTS: Duration = Duration::from_secs(8);

/// Returns the words of which one must be in the headline, or among its problems.
fn words(fault: Fault) -> &'static [&'static str] {
    match fault {
        Fault::KilledLeader | Fault::KilledFollower | Fault::PausedLeader | Fault::Replaced => {
            &["cannot be reached"]
        }
        Fault::KilledCluster | Fault::SilentNameServer => &["No server can be reached"],
        Fault::PausedClient | Fault::PausedProcesses | Fault::IsolatedClients => {
            &["sessions have expired"]
        }
        Fault::OneWayLeader | Fault::LostLink | Fault::Partition => {
            &["the next failure", "entries behind", "sends its clients"]
        }
        Fault::PacketLoss | Fault::DistantLinks => &["packets are lost"],
        Fault::FullDisk => &["is full"],
        Fault::SlowDisks | Fault::DiskSpikes | Fault::SlowDisksBesideKilled | Fault::ThinLinks => {
            &["slow"]
        }
        Fault::BlockedLogs => &["stderr"],
        Fault::FullBackupStore => &["backups"],
        Fault::FullMemory => &["no room to grow"],
    }
}

fn ask(config: &ClientConfig) -> Headline {
    let ask = || async {
        cluster_report(config.clone())
            .await
            .map(ClusterStatus::from)
    };
    let settled = runtime()
        .expect("a runtime")
        .block_on(ClusterStatus::settled(ask));
    let (status, expected) = settled.expect("a valid configuration");
    status.headline(expected)
}

/// Returns the headline from a host that reaches all servers, and then those from the servers' hosts.
fn ask_everywhere(config: &ClientConfig) -> Vec<Headline> {
    std::thread::scope(|scope| {
        let on = |host: Host| scope.spawn(move || Network::on(host, || ask(config)));
        // The caller can be within a runtime.
        let asked = [scope.spawn(|| ask(config))]
            .into_iter()
            .chain(SERVERS.map(on));
        asked.map(|asked| asked.join().expect("no panic")).collect()
    })
}

/// Checks the headlines of one case. The clients' nodes exist as of `created`.
pub(crate) fn run(case: Case, servers: &mut Servers, created: Zxid, seed: u64) -> Result<()> {
    let mut config = servers.config()?;
    let clients = Clients::start(&config, &CLIENTS, created, seed, case.load());
    config.connect_timeout = Duration::from_secs(2);
    let began = Instant::now();
    let is_healthy = |all: &[Headline]| all.iter().all(|one| one.verdict == Verdict::Healthy);
    loop {
        let all = ask_everywhere(&config);
        if is_healthy(&all) {
            break;
        }
        ensure!(began.elapsed() < PATIENCE, "without a fault: {all:#?}");
    }
    let Case::Fault(fault) = case else {
        return Ok(());
    };
    let agree = |all: &[Headline]| {
        let texts = all
            .iter()
            .take(1)
            .flat_map(|of| of.attention.iter().chain(&of.teams).chain([&of.title]));
        let is_named = |text: &String| words(fault).iter().any(|word| text.contains(word));
        // Each of these faults leaves a majority with a leader, or no server that answers.
        let is_wrong = |one: &Headline| match one.verdict {
            // Expired sessions concern a team, so the cluster can be healthy while it shows them.
            Verdict::Healthy if matches!(fault, Fault::PausedClient | Fault::IsolatedClients) => {
                !one.teams.iter().any(is_named)
            }
            verdict => matches!(verdict, Verdict::Healthy | Verdict::NoLeader),
        };
        texts.into_iter().any(is_named) && !all.iter().any(is_wrong)
    };
    // The time of the first agreement, and the last answers. Those after it must agree as well.
    let (began, seen) = (Instant::now(), RefCell::new((None, Vec::new())));
    let is_over = || {
        let (agreed, last) = &mut *seen.borrow_mut();
        let has_ended = match agreed {
            Some(at) => Instant::elapsed(at) >= LASTS || !agree(last),
            None => began.elapsed() >= PATIENCE,
        };
        if !has_ended {
            *last = ask_everywhere(&config);
            *agreed = agreed.or(agree(last).then(Instant::now));
        }
        has_ended
    };
    let mut dice = Dice::new(seed, "faults");
    servers.cause(fault, &clients, &mut dice, Some(&is_over))?;
    let (_, last) = seen.into_inner();
    ensure!(agree(&last), "{}: {last:#?}", fault.describe());
    let titles = Vec::from_iter(last.iter().map(|one| one.title.as_str()));
    println!(
        "{case}, after {} s: {}",
        began.elapsed().as_secs(),
        titles.join(" | ")
    );
    Ok(())
}
