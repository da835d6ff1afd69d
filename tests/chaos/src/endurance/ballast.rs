//! The large state: folders of 1 MiB, whose values follow from their nodes' numbers and versions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use folkmoot_client::{Client, ClientConfig, Multi, NodeKind, Session, WatchOptions};
use folkmoot_sim::Dice;
use tokio::time::MissedTickBehavior;

const ROOT: &str = "/ballast";
const VALUE_BYTES: usize = 2048;
const FOLDER_NODES: usize = (1 << 20) / VALUE_BYTES;
/// Together, these rewrite 1 MiB per second.
const BATCH_NODES: usize = FOLDER_NODES / 8;
const BATCH_EVERY: Duration = Duration::from_millis(125);
/// Far more than a compressor sees at a time.
const NOISE_BYTES: usize = 16 << 20;
/// Longer than every outage, so that each write has a known outcome.
const SESSION_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Ballast {
    /// Values are slices of this, because a debug build is slow to generate them.
    noise: Vec<u8>,
    /// The acknowledged version of each node.
    versions: Vec<u64>,
    dice: Dice,
}

impl Ballast {
    pub(super) fn new(mib: u16, seed: u64) -> Self {
        let mut dice = Dice::new(seed, "ballast");
        let words = Vec::from_iter((0..NOISE_BYTES / 8).map(|_| dice.bits().to_le_bytes()));
        Self {
            noise: words.into_flattened(),
            versions: vec![0; usize::from(mib) * FOLDER_NODES],
            dice,
        }
    }

    pub(super) fn nodes(&self) -> usize {
        self.versions.len()
    }

    pub(super) fn rewritten_mib(&self) -> u64 {
        self.versions.iter().sum::<u64>() / FOLDER_NODES as u64
    }

    pub(super) async fn create(&self, session: &Session) -> Result<()> {
        session.create(ROOT, "", NodeKind::PERSISTENT).await?;
        for first in (0..self.nodes()).step_by(FOLDER_NODES) {
            let mut multi = Multi::new().create(&folder(first), "", NodeKind::PERSISTENT);
            for node in first..first + FOLDER_NODES {
                multi = multi.create(&path(node), self.value(node), NodeKind::PERSISTENT);
            }
            session.multi(multi).await?;
        }
        Ok(())
    }

    /// Rewrites random nodes at a steady pace.
    pub(super) async fn rewrite(&mut self, session: &Session, ends: &AtomicBool) -> Result<()> {
        let mut pace = tokio::time::interval(BATCH_EVERY);
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !ends.load(Ordering::Relaxed) {
            pace.tick().await;
            let batches = (self.nodes() / BATCH_NODES) as u64;
            let first = usize::try_from(self.dice.below(batches))? * BATCH_NODES;
            let mut multi = Multi::new();
            for node in first..first + BATCH_NODES {
                let expected = self.versions[node];
                self.versions[node] += 1;
                multi = multi.set(&path(node), self.value(node), Some(expected));
            }
            session.multi(multi).await?;
        }
        Ok(())
    }

    /// Checks the version and the value of every node. The session's server must be up to date.
    pub(super) async fn verify(&self, session: &Session) -> Result<()> {
        for first in (0..self.nodes()).step_by(FOLDER_NODES) {
            let folder = folder(first);
            let options = WatchOptions::recursive(&folder).with_data();
            let mut found = session.watch_and_read(options).await?.0.nodes;
            found.retain(|node| node.path != folder);
            found.sort_by(|one, other| one.path.cmp(&other.path));
            let count = found.len();
            ensure!(
                count == FOLDER_NODES,
                "{folder} has {count} nodes instead of {FOLDER_NODES}"
            );
            for (node, found) in (first..).zip(found) {
                let (path, expected, version) =
                    (path(node), self.versions[node], found.stat.version);
                ensure!(found.path == path, "{path} is missing");
                ensure!(
                    version == expected,
                    "{path} has version {version} instead of {expected}"
                );
                ensure!(found.data == self.value(node), "{path} has a wrong value");
            }
        }
        Ok(())
    }

    fn value(&self, node: usize) -> &[u8] {
        let mut dice = Dice::new((self.versions[node] << 32) + node as u64, "value");
        let start = dice.below((NOISE_BYTES - VALUE_BYTES) as u64) as usize;
        &self.noise[start..start + VALUE_BYTES]
    }
}

fn folder(node: usize) -> String {
    format!("{ROOT}/{:05}", node / FOLDER_NODES)
}

fn path(node: usize) -> String {
    format!("{}/{:03}", folder(node), node % FOLDER_NODES)
}

/// Returns the configuration of a client that outlasts all faults.
pub(super) fn patient(config: &ClientConfig) -> ClientConfig {
    let mut config = config.clone().session_timeout(SESSION_TIMEOUT);
    config.connect_timeout = super::PATIENCE;
    config.request_timeout(super::PATIENCE)
}

/// Runs `work` in a session that outlasts all faults.
pub(super) fn in_session<T>(
    config: &ClientConfig,
    work: impl AsyncFnOnce(&Session) -> Result<T>,
) -> Result<T> {
    crate::runtime()?.block_on(async {
        let client = Client::connect(patient(config)).await?;
        let session = client.open_session().await?;
        let result = work(&session).await?;
        session.close().await?;
        client.close().await;
        Ok(result)
    })
}
