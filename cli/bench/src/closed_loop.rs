//! The closed loop, in which each lane waits for the result of an operation before it begins the
//! next one. With enough lanes, it can keep a fixed rate instead.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::task::JoinSet;

/// Lanes that run until this is finished or dropped.
#[derive(Default)]
pub struct ClosedLoop {
    shared: Rc<Shared>,
    lanes: JoinSet<()>,
    supporting: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    measured: RefCell<Measured>,
    is_ending: Cell<bool>,
    /// At a fixed rate: the time of the next operation, and the time between two.
    schedule: Cell<Option<(Instant, Duration)>>,
}

impl ClosedLoop {
    /// Repeats an operation, which gets the number of its repetition, and measures it.
    pub fn add(&mut self, mut operation: impl AsyncFnMut(usize) -> Result<()> + 'static) {
        let shared = Rc::clone(&self.shared);
        self.lanes.spawn_local(async move {
            for number in (0..).take_while(|_| !shared.is_ending.get()) {
                let began = shared.begin().await;
                match operation(number).await {
                    Ok(()) => shared.measured.borrow_mut().succeeded(began.elapsed()),
                    Err(error) => shared.failed(error).await,
                }
            }
        });
    }

    /// Makes all lanes together begin this many operations per second. The time for which one waits
    /// for a free lane counts as its latency, so that a pause shows in all that it delays.
    pub fn fix_rate(&self, per_second: u32) {
        let interval = Duration::from_secs(1) / per_second.max(1);
        self.shared.schedule.set(Some((Instant::now(), interval)));
    }

    /// Repeats an operation for which the measured ones wait, until they have ended. Only its errors
    /// count.
    pub fn support(&mut self, mut operation: impl AsyncFnMut() -> Result<()> + 'static) {
        let shared = Rc::clone(&self.shared);
        self.supporting.spawn_local(async move {
            loop {
                if let Err(error) = operation().await {
                    shared.failed(error).await;
                }
            }
        });
    }

    /// Returns the operations that have ended since the start, or since the last call.
    pub fn take(&self) -> Measured {
        self.shared.measured.take().end()
    }

    /// Like [`ClosedLoop::take`], after the operations in flight have ended.
    pub async fn finish(mut self) -> Measured {
        self.shared.is_ending.set(true);
        while self.lanes.join_next().await.is_some() {}
        self.take()
    }
}

impl Shared {
    /// Waits until the next operation is due. Returns the time from which its latency counts.
    async fn begin(&self) -> Instant {
        if let Some((due, interval)) = self.schedule.get() {
            self.schedule.set(Some((due + interval, interval)));
            if due <= Instant::now() {
                return due;
            }
            // The timer is up to 2 ms late, which is no latency of the servers.
            tokio::time::sleep_until(due.into()).await;
        }
        Instant::now()
    }

    async fn failed(&self, error: anyhow::Error) {
        self.measured.borrow_mut().failed(error);
        // An operation that fails without waiting would keep all other tasks from running.
        tokio::task::yield_now().await;
    }
}

/// The result of a measurement, which begins when this is created.
#[derive(Debug)]
pub struct Measured {
    /// Successful operations.
    pub operations: u64,
    /// Failed operations.
    pub errors: u64,
    pub first_error: Option<String>,
    pub elapsed: Duration,
    began: Instant,
    latencies: Histogram<u64>,
}

impl Default for Measured {
    fn default() -> Self {
        // Microseconds up to a minute, with three significant digits.
        let latencies = Histogram::new_with_bounds(1, 60_000_000, 3);
        Self {
            operations: 0,
            errors: 0,
            first_error: None,
            elapsed: Duration::ZERO,
            began: Instant::now(),
            latencies: latencies.unwrap_or_else(|error| panic!("constant bounds: {error}")),
        }
    }
}

impl Measured {
    /// Counts an operation. A latency above a minute counts as a minute.
    pub fn succeeded(&mut self, latency: Duration) {
        self.operations += 1;
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latencies.saturating_record(micros.max(1));
    }

    pub fn failed(&mut self, error: impl fmt::Display) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| error.to_string());
    }

    #[must_use]
    pub fn end(mut self) -> Self {
        self.elapsed = self.began.elapsed();
        self
    }

    /// Adds the operations that other clients have had during the same time.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.operations += other.operations;
        self.errors += other.errors;
        self.first_error = self.first_error.or(other.first_error);
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies += &other.latencies;
        self
    }

    pub fn per_second(&self) -> f64 {
        self.operations as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// Returns the latency of the successful operations, if there are any.
    pub fn latency(&self) -> Option<Latency> {
        let at = |quantile| self.latencies.value_at_quantile(quantile);
        (!self.latencies.is_empty()).then(|| Latency {
            min: self.latencies.min(),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: self.latencies.max(),
        })
    }
}

/// Latencies in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Latency {
    pub min: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "latency in µs: min {} · p50 {} · p90 {} · p99 {} · p99.9 {} · max {}",
            self.min, self.p50, self.p90, self.p99, self.p999, self.max
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_a_fixed_rate_a_delayed_operation_counts_from_its_planned_time() {
        let (shared, interval) = (Shared::default(), Duration::from_millis(1));
        let first = Instant::now() - 1000 * interval;
        shared.schedule.set(Some((first, interval)));
        let begun = crate::block_on(async { [shared.begin().await, shared.begin().await] });
        assert_eq!(begun.unwrap(), [first, first + interval]);

        let later = Instant::now() + 5 * interval;
        shared.schedule.set(Some((later, interval)));
        assert!(crate::block_on(shared.begin()).unwrap() >= later);
    }

    #[test]
    fn merged_measurements_have_the_percentiles_of_all_operations() {
        let [many, mut few] = [(98, 100), (2, 900)].map(|(operations, micros)| {
            let mut measured = Measured::default();
            (0..operations).for_each(|_| measured.succeeded(Duration::from_micros(micros)));
            measured.elapsed = Duration::from_secs(2);
            measured
        });
        few.failed("a defect");
        let all = many.merge(few);
        let latency = all.latency().unwrap();
        assert_eq!((latency.p50, latency.p90, latency.p99), (100, 100, 900));
        assert_eq!(all.per_second(), 50.0);
        assert_eq!(
            (all.errors, all.first_error.as_deref()),
            (1, Some("a defect"))
        );
    }

    #[test]
    fn a_loop_continues_after_errors_and_finishes_its_last_operation() {
        let (third, reached) = tokio::sync::oneshot::channel();
        let mut third = Some(third);
        let measuring = crate::block_on(async {
            let mut running = ClosedLoop::default();
            running.add(async move |number| {
                anyhow::ensure!(number == 2, "error {number}");
                third.take().unwrap().send(()).unwrap();
                tokio::task::yield_now().await;
                Ok(())
            });
            reached.await.unwrap();
            running.finish().await
        });
        let measured = measuring.unwrap();
        assert_eq!(measured.operations, 1);
        assert!(measured.errors >= 2);
        assert_eq!(measured.first_error.unwrap(), "error 0");
    }
}
