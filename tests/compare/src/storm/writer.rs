//! The client that writes during a storm, one request at a time.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use anyhow::Result;
use tokio::time::{sleep, timeout};

use super::now_ms;
use crate::clients::{Dial, new_node, use_context};

/// The time after which the writer turns to the next server.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);

/// The Unix time of each successful write in milliseconds, and its server.
type Times = Mutex<Vec<(u64, usize)>>;

/// Writes on a thread of its own, until it is dropped.
pub(super) struct Writer(Arc<Times>);

impl Writer {
    pub(super) fn start<C: Dial>(endpoints: Vec<String>, first: usize, context: PathBuf) -> Self {
        let times = Arc::<Times>::default();
        let recorded = Arc::downgrade(&times);
        let writing = async move || {
            use_context(context);
            let endpoints = endpoints.iter().enumerate().cycle().skip(first);
            for (server, endpoint) in endpoints.take_while(|_| recorded.strong_count() > 0) {
                // Servers fail on purpose, and the rate shows a writer that never succeeds.
                let _ = write::<C>(server, endpoint, &recorded).await;
                sleep(PAUSE).await;
            }
        };
        std::thread::spawn(move || folkmoot_bench::block_on(writing()));
        Self(times)
    }

    /// Returns the server of the last write.
    pub(super) fn server(&self) -> Option<usize> {
        let times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        times.last().map(|(_, server)| *server)
    }

    /// Returns the writes per second between two Unix times.
    pub(super) fn rate(&self, from_ms: u64, to_ms: u64) -> f64 {
        let times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let [from, to] = [from_ms, to_ms].map(|at| times.partition_point(|(time, _)| *time < at));
        1000.0 * to.saturating_sub(from) as f64 / to_ms.saturating_sub(from_ms).max(1) as f64
    }
}

async fn write<C: Dial>(server: usize, endpoint: &str, times: &Weak<Times>) -> Result<()> {
    let client = [timeout(PATIENCE, C::connect(endpoint)).await??];
    let path = timeout(PATIENCE, new_node(&client)).await??;
    while let Some(times) = times.upgrade() {
        timeout(PATIENCE, client[0].set(&path, b"changed")).await??;
        let mut times = times.lock().unwrap_or_else(PoisonError::into_inner);
        times.push((now_ms(), server));
    }
    Ok(())
}
