//! `folkmoot bench … --beside`: the latency of a workload while other sessions keep another mount
//! busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use folkmoot_client::{Client, ClientConfig};
use serde::Serialize;
use tokio::task::JoinSet;

use super::{Bench, Latency, Run, latency};
use crate::failure::Failure;

/// The number of sessions that call the other mount.
const SESSIONS: usize = 8;

/// The result. Latencies are in microseconds.
#[derive(Debug, Serialize)]
pub(super) struct Beside {
    /// Calls of the other mount that succeeded.
    calls: u64,
    /// Calls of the other mount that failed, for example because it was throttled.
    refused: u64,
    latency: Option<Latency>,
    /// The p99 latency of the workload, divided by that of the workload alone.
    p99_ratio: f64,
}

/// Repeats the measurement while other sessions call `--beside`, each without a pause.
pub(super) async fn measure(
    run: &Run,
    options: &Bench,
    config: &ClientConfig,
    alone: Option<&Latency>,
) -> Result<Option<Beside>, Failure> {
    let [mount, operation, payload] = options.beside.as_slice() else {
        return Ok(None);
    };
    let client = Client::connect(config.clone()).await?;
    let counts = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let mut sessions = Vec::new();
    let mut calling = JoinSet::new();
    for _ in 0..SESSIONS {
        let session = client.open_session().await?;
        sessions.push(session.clone());
        let (mount, operation, payload) = (mount.clone(), operation.clone(), payload.clone());
        let counts = Arc::clone(&counts);
        calling.spawn(async move {
            loop {
                let called = session.call(&mount, &operation, payload.clone()).await;
                let [succeeded, refused] = &*counts;
                let count = if called.is_ok() { succeeded } else { refused };
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let measured = run.measure(options).await;
    let [calls, refused] = [0, 1].map(|count| counts.get(count).map_or(0, load));
    calling.shutdown().await;
    for session in sessions {
        session.close().await?;
    }
    client.close().await;
    if let Some(error) = measured.first_error {
        return Err(Failure::configuration(error));
    }
    let latency = latency(&measured);
    let p99 = |latency: Option<&Latency>| latency.map_or(f64::NAN, |latency| latency.p99 as f64);
    Ok(Some(Beside {
        calls,
        refused,
        p99_ratio: p99(latency.as_ref()) / p99(alone),
        latency,
    }))
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

impl Beside {
    pub(super) fn to_text(&self) -> String {
        let latency = self.latency.as_ref().map(ToString::to_string);
        format!(
            "beside {} calls of another mount, and {} that were refused:\n{}p99 is {:.2} times the \
             p99 alone\n",
            self.calls,
            self.refused,
            latency.unwrap_or_default(),
            self.p99_ratio,
        )
    }
}
