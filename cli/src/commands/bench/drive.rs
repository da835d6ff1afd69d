//! The closed loop: each client keeps a fixed number of requests outstanding.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::Barrier;

use crate::connect::interrupt;

/// The exit code of a process that Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

/// The result of one measurement.
pub(super) struct Measured {
    /// Successful operations.
    pub(super) operations: u64,
    /// Failed operations.
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
    /// From the start of the first operation to the end of the last one.
    pub(super) elapsed: Duration,
    /// Latency of the successful operations, in microseconds.
    pub(super) latency: Histogram<u64>,
}

/// Creates a histogram of microseconds up to a minute, with three significant digits.
pub(super) fn new_histogram() -> Histogram<u64> {
    // The library accepts these constant bounds.
    Histogram::new_with_bounds(1, 60_000_000, 3).unwrap_or_else(|error| panic!("{error}"))
}

/// Records a latency. A latency above a minute counts as a minute.
pub(super) fn record(histogram: &mut Histogram<u64>, latency: Duration) {
    histogram.saturating_record(
        u64::try_from(latency.as_micros())
            .unwrap_or(u64::MAX)
            .max(1),
    );
}

/// Returns a flag that Ctrl-C sets. Another Ctrl-C ends the process, whose requests may be stuck.
fn interruption() -> Arc<AtomicBool> {
    let interrupted = Arc::new(AtomicBool::new(false));
    let flag = interrupted.clone();
    tokio::spawn(async move {
        interrupt().await;
        flag.store(true, Ordering::Relaxed);
        interrupt().await;
        std::process::exit(INTERRUPTED);
    });
    interrupted
}

/// Runs `pipeline` loops of `operation` for each of `clients`. All loops start together, and end
/// early after Ctrl-C.
pub(super) async fn closed_loop<C, F, E>(
    clients: Vec<C>,
    pipeline: usize,
    for_how_long: Duration,
    operation: impl Fn(C, u64) -> F + Clone + Send + Sync + 'static,
) -> Measured
where
    C: Clone + Send + Sync + 'static,
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: std::fmt::Display + Send + 'static,
{
    let barrier = Arc::new(Barrier::new(clients.len() * pipeline + 1));
    let interrupted = interruption();
    let mut loops = Vec::new();
    for client in clients {
        for lane in 0..pipeline as u64 {
            let (client, barrier, operation) = (client.clone(), barrier.clone(), operation.clone());
            let interrupted = interrupted.clone();
            let is_over =
                move |elapsed| elapsed >= for_how_long || interrupted.load(Ordering::Relaxed);
            loops.push(tokio::spawn(async move {
                barrier.wait().await;
                one_loop(client, lane, is_over, operation).await
            }));
        }
    }
    barrier.wait().await;
    let began = Instant::now();
    let mut whole = Measured {
        operations: 0,
        errors: 0,
        first_error: None,
        elapsed: Duration::ZERO,
        latency: new_histogram(),
    };
    for task in loops {
        let Ok(part) = task.await else { continue };
        whole.operations += part.operations;
        whole.errors += part.errors;
        whole.first_error = whole.first_error.or(part.first_error);
        // This cannot fail, since both have the same bounds.
        let _ = whole.latency.add(&part.latency);
    }
    whole.elapsed = began.elapsed();
    whole
}

async fn one_loop<C, F, E>(
    client: C,
    lane: u64,
    is_over: impl Fn(Duration) -> bool,
    operation: impl Fn(C, u64) -> F,
) -> Measured
where
    C: Clone,
    F: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let mut latency = new_histogram();
    let (mut operations, mut errors, mut first_error) = (0, 0, None);
    let began = Instant::now();
    while !is_over(began.elapsed()) {
        let at = Instant::now();
        match operation(client.clone(), lane).await {
            Ok(()) => {
                operations += 1;
                record(&mut latency, at.elapsed());
            }
            Err(error) => {
                errors += 1;
                first_error.get_or_insert_with(|| error.to_string());
            }
        }
    }
    Measured {
        operations,
        errors,
        first_error,
        elapsed: began.elapsed(),
        latency,
    }
}
