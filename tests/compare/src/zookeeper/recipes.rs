//! Recipes of ordinary operations, with the requests that Curator sends for them, or fewer.
//!
//! Curator's nodes also have a random prefix, for finding a node whose creation was interrupted.
//! That costs nothing while connections last.

use anyhow::{Context as _, Result};
use folkmoot_bench::connection::PERMITS;
use folkmoot_e2e::zookeeper::NO_NODE;

use super::{Code, Mode, ZooKeeper};

/// The node that opens a barrier. It is sorted after the participants.
const READY: &str = "ready";

impl ZooKeeper {
    /// Creates a node in a line, and waits until it is the first. Each session watches only the node
    /// before its own. This is the algorithm of `InterProcessMutex` and `LeaderLatch`.
    pub(super) async fn stand_in_line(&self, line: &str) -> Result<String> {
        let path = format!("{line}/wait-");
        let own = self.make(&path, b"", Mode::EphemeralSequential).await?;
        loop {
            let names = self.children(line, false).await?;
            let before = names.iter().take_while(|name| !own.ends_with(*name)).last();
            let Some(before) = before else {
                return Ok(own);
            };
            let before = format!("{line}/{before}");
            let changed = self.0.next_event(&before);
            match self.read(&before, true).await {
                Ok(_) => changed.await?,
                Err(Code(NO_NODE)) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Takes a permit like `InterProcessSemaphoreV2`: the holder of a lock creates a node, and waits
    /// until there are no more nodes than permits.
    pub(super) async fn acquire_permit(&self, semaphore: &str) -> Result<String> {
        let (locks, leases) = (format!("{semaphore}/locks"), format!("{semaphore}/leases"));
        let lock = self.stand_in_line(&locks).await?;
        let path = format!("{leases}/lease-");
        let own = self.make(&path, b"", Mode::EphemeralSequential).await?;
        loop {
            let changed = self.0.next_event(&leases);
            if self.children(&leases, true).await?.len() <= PERMITS {
                break;
            }
            changed.await?;
        }
        self.delete(&lock).await?;
        Ok(own)
    }

    /// Removes the first item that no other worker removes before, like `take` of ZooKeeper's own
    /// `DistributedQueue` and Curator's `SimpleDistributedQueue`.
    pub(super) async fn take_first(&self, queue: &str) -> Result<()> {
        loop {
            let changed = self.0.next_event(queue);
            let names = self.children(queue, true).await?;
            for name in &names {
                let item = format!("{queue}/{name}");
                let taken = match self.read(&item, false).await {
                    Ok(_) => self.delete(&item).await,
                    Err(error) => Err(error),
                };
                match taken {
                    Ok(()) => return Ok(()),
                    Err(Code(NO_NODE)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            if names.is_empty() {
                changed.await?;
            }
        }
    }

    /// Enters a barrier like `DistributedDoubleBarrier`: the last participant creates a node for
    /// which the others wait. Returns the node of this participant.
    pub(super) async fn enter_barrier(&self, path: &str, participants: usize) -> Result<String> {
        let ready = format!("{path}/{READY}");
        let opened = self.0.next_event(&ready);
        let is_open = self.exists(&ready, true).await?;
        let own = format!("{path}/{:016x}", self.0.session);
        self.make(&own, b"", Mode::Ephemeral).await?;
        if is_open {
            return Ok(own);
        }
        if self.children(path, false).await?.len() >= participants {
            self.ensure(&ready).await?;
        } else {
            opened.await?;
        }
        Ok(own)
    }

    /// Leaves a barrier: all wait for the participant with the lowest name, which waits for the one
    /// with the highest.
    pub(super) async fn leave_barrier(&self, path: &str, own: String) -> Result<()> {
        let mut is_inside = true;
        loop {
            let mut names = self.children(path, false).await?;
            names.retain(|name| name != READY);
            let (Some(lowest), Some(highest)) = (names.first(), names.last()) else {
                break;
            };
            if names.len() == 1 && is_inside {
                self.delete(&own).await?;
                break;
            }
            let other = match own.ends_with(lowest) {
                true => highest,
                false => lowest,
            };
            let other = format!("{path}/{other}");
            let left = self.0.next_event(&other);
            let exists = self.exists(&other, true).await?;
            if is_inside && !own.ends_with(lowest) {
                self.delete(&own).await?;
                is_inside = false;
            }
            if exists {
                left.await.context("the participant's node is watched")?;
            }
        }
        match self.delete(&format!("{path}/{READY}")).await {
            Ok(()) | Err(Code(NO_NODE)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
