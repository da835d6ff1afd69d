//! Short-lived clients, each with a connection, a session, a node and a watch. They measure the latency.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use folkmoot_client::{Client, ClientConfig, NodeKind, WatchOptions};
use folkmoot_e2e::network::{Host, enter};
use folkmoot_sim::Dice;

use super::PATIENCE;
use super::sampler::Sampler;
use crate::clients::SESSION_TIMEOUT;

pub(super) const OVER_QUIC: Host = Host(21);
/// A host whose UDP is blocked. Only connections over TCP use a server's descriptors.
pub(super) const OVER_TCP: Host = Host(22);
const PAUSE: Duration = Duration::from_millis(50);
const VISIT_MAX: Duration = Duration::from_secs(10);

/// Runs one client after another, at least until both transports have served one. Returns the number of
/// those that met no error.
pub(super) fn come_and_go(
    config: &ClientConfig,
    sampler: &Sampler,
    mut dice: Dice,
    ends: &AtomicBool,
) -> Result<usize> {
    let mut served = [0_usize; 2];
    let mut ended: Option<Instant> = None;
    while ended.is_none() || served.contains(&0) {
        let config = config.clone().session_timeout(SESSION_TIMEOUT);
        let transport = usize::from(dice.chance(250));
        enter([OVER_QUIC, OVER_TCP][transport])?;
        let visit =
            async { tokio::time::timeout(VISIT_MAX, visit(config, sampler, &mut dice)).await? };
        // The client's tasks end with its runtime, as in a crash. Faults make some visits fail.
        served[transport] += usize::from(crate::runtime()?.block_on(visit).is_ok());
        std::thread::sleep(PAUSE);
        if ends.load(Ordering::Relaxed) {
            let since = *ended.get_or_insert_with(Instant::now);
            ensure!(
                since.elapsed() < PATIENCE,
                "QUIC and TCP have served only {served:?} short sessions"
            );
        }
    }
    Ok(served.iter().sum())
}

async fn visit(config: ClientConfig, sampler: &Sampler, dice: &mut Dice) -> Result<()> {
    let client = Client::connect(config).await?;
    let session = client.open_session().await?.linearizable();
    let path = format!("/visitor-{:x}", dice.bits());
    session.create(&path, "", NodeKind::EPHEMERAL).await?;
    let mut watch = session.watch(WatchOptions::recursive(&path)).await?;
    for _ in 0..4 {
        tokio::time::sleep(PAUSE).await;
        let began = Instant::now();
        session.set(&path, "value", None).await?;
        let written = Instant::now();
        session.get(&path).await?;
        sampler.timed(began, [written - began, written.elapsed()]);
        watch.next().await.context("the watch has ended")??;
    }
    if dice.chance(750) {
        session.close().await?;
        client.close().await;
    }
    Ok(())
}
