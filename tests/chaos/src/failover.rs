//! `cargo xtask chaos --failover`: the time for which the slowest client waits when a server fails.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use folkmoot_client::{Client, ClientConfig};
use folkmoot_e2e::network::{Host, enter};
use folkmoot_e2e::wait_until;

use crate::clients::register;
use crate::faults::Servers;

/// The replies that each client receives before a fault, and after it.
const REPLIES: u64 = 200;

#[derive(Clone, Copy)]
enum Failure {
    KilledLeader,
    KilledFollower,
    IsolatedLeader,
}

/// Causes each failure `times` times, and returns a table of the longest waits.
pub(crate) fn measure(servers: &mut Servers, clients: &[Host], times: usize) -> Result<Table> {
    let mut table = Table::new();
    let header = ["fault", "least", "median", "most"];
    table.load_style(UTF8_FULL_CONDENSED).set_header(header);
    for (failure, name) in [
        (Failure::KilledLeader, "the leader is killed"),
        (Failure::KilledFollower, "a follower is killed"),
        (Failure::IsolatedLeader, "the leader's host is cut off"),
    ] {
        let mut waits = Vec::new();
        for time in 1..=times {
            let wait = longest_wait(servers, clients, failure)?;
            println!("{name}, {time} of {times}: {} ms", wait.as_millis());
            waits.push(wait);
        }
        waits.sort();
        let at = |place: usize| format!("{} ms", waits[place].as_millis());
        table.add_row([name.to_owned(), at(0), at(times / 2), at(times - 1)]);
    }
    Ok(table)
}

/// Lets a server fail while every server has clients that write without a pause.
fn longest_wait(servers: &mut Servers, clients: &[Host], failure: Failure) -> Result<Duration> {
    servers.cluster.cli().run_ok(&["cluster", "upgrade-check"]);
    let leader = servers.cluster.leader();
    let failed = match failure {
        Failure::KilledFollower => leader % 3 + 1,
        Failure::KilledLeader | Failure::IsolatedLeader => leader,
    };
    let config = servers.config()?;
    let replies: Vec<_> = clients.iter().map(|_| AtomicU64::new(0)).collect();
    let stop = AtomicBool::new(false);
    let wait_for_replies = || {
        let counts = || replies.iter().map(|count| count.load(Ordering::Relaxed));
        let before: Vec<_> = counts().collect();
        let all = || {
            counts()
                .zip(&before)
                .all(|(now, before)| now > before + REPLIES)
        };
        wait_until(
            "replies to every client",
            || all().then_some(()),
            String::new,
        );
    };
    let longest = std::thread::scope(|scope| {
        let threads = (0..)
            .zip(clients)
            .zip(&replies)
            .map(|((number, host), replies)| {
                let (mut config, stop) = (config.clone(), &stop);
                config.endpoints = vec![servers.cluster.endpoint(number % 3 + 1)];
                scope.spawn(move || {
                    // The wait for this client's replies would time out without a reason.
                    let report = |error: &_| eprintln!("client {number} has failed: {error:#}");
                    write(*host, config, replies, stop).inspect_err(report)
                })
            });
        let threads: Vec<_> = threads.collect();
        wait_for_replies();
        match failure {
            Failure::IsolatedLeader => servers.isolate(failed),
            Failure::KilledLeader | Failure::KilledFollower => drop(servers.cluster.kill(failed)),
        }
        wait_for_replies();
        stop.store(true, Ordering::Relaxed);
        let waits = threads
            .into_iter()
            .map(|thread| thread.join().expect("a client"));
        waits.collect::<Result<Vec<_>>>()
    });
    match failure {
        Failure::IsolatedLeader => servers.network.heal(),
        Failure::KilledLeader | Failure::KilledFollower => servers.start_server(failed),
    }
    Ok(longest?.into_iter().max().expect("clients"))
}

/// Writes until `stop` is set, and returns the longest time that a write took.
fn write(
    host: Host,
    config: ClientConfig,
    replies: &AtomicU64,
    stop: &AtomicBool,
) -> Result<Duration> {
    enter(host)?;
    crate::runtime()?.block_on(async {
        let client = Client::connect(config).await?;
        let session = client.open_session().await?;
        let (path, mut longest) = (register(0), Duration::ZERO);
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            session.set(&path, "0", None).await?;
            longest = longest.max(sent.elapsed());
            replies.fetch_add(1, Ordering::Relaxed);
        }
        session.close().await?;
        Ok(longest)
    })
}
