//! The result of `folkmoot bench`, as JSON and as text.

use folkmoot_bench::machine::Usage;
use folkmoot_bench::{Latency, Measured};
use serde::Serialize;

use super::Bench;
use crate::failure::Failure;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    workload: String,
    clients: usize,
    connections: usize,
    pipeline: usize,
    value_size: usize,
    operations: u64,
    errors: u64,
    first_error: Option<String>,
    pub(super) elapsed_seconds: f64,
    per_second: f64,
    latency: Option<Latency>,
    pub(super) processes: Vec<Used>,
    pub(super) replan: Option<Replanned>,
    pub(super) beside: Option<Beside>,
}

/// The resources that a process used during a measurement.
#[derive(Debug, Serialize)]
pub(super) struct Used {
    process: u32,
    /// CPU time divided by elapsed time.
    cores: f64,
    written_bytes: u64,
    /// Resident memory at the end of the measurement.
    resident_bytes: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Replanned {
    pub(super) members: usize,
    pub(super) partitions: u32,
    /// Members that left during the measurement.
    pub(super) lost: usize,
    #[serde(flatten)]
    pub(super) repeated: Repeated,
}

#[derive(Debug, Serialize)]
pub(super) struct Beside {
    /// Calls of the other mount that succeeded.
    pub(super) calls: u64,
    /// Calls of the other mount that failed, for example because it was throttled.
    pub(super) refused: u64,
    #[serde(flatten)]
    pub(super) repeated: Repeated,
}

/// The same measurement during a disturbance.
#[derive(Debug, Serialize)]
pub(super) struct Repeated {
    latency: Option<Latency>,
    /// The p99 latency, divided by that without the disturbance.
    p99_ratio: f64,
}

impl Report {
    pub(super) fn new(options: &Bench, connections: usize, measured: Measured) -> Self {
        Self {
            workload: format!("{:?}", options.workload).to_lowercase(),
            clients: options.clients,
            connections,
            pipeline: options.pipeline,
            value_size: options.value_size,
            operations: measured.operations,
            errors: measured.errors,
            elapsed_seconds: measured.elapsed.as_secs_f64(),
            per_second: measured.per_second(),
            latency: measured.latency(),
            first_error: measured.first_error,
            processes: Vec::new(),
            replan: None,
            beside: None,
        }
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![
            format!(
                "{}: {} clients × {} outstanding over {} connections, {} bytes",
                self.workload, self.clients, self.pipeline, self.connections, self.value_size
            ),
            format!(
                "{:.0} operations/s ({} in {:.2} s)",
                self.per_second, self.operations, self.elapsed_seconds
            ),
        ];
        lines.extend(self.latency.map(|latency| latency.to_string()));
        for used in &self.processes {
            let (written, resident) = (used.written_bytes >> 10, used.resident_bytes >> 20);
            lines.push(format!(
                "process {}: {:.2} cores, {written} KiB written, {resident} MiB resident",
                used.process, used.cores
            ));
        }
        if let Some(replan) = &self.replan {
            lines.push(format!(
                "while {} of {} members left, which shared {} partitions:",
                replan.lost, replan.members, replan.partitions
            ));
            lines.extend(replan.repeated.lines("before the losses"));
        }
        if let Some(beside) = &self.beside {
            lines.push(format!(
                "beside {} calls of another mount, and {} that were refused:",
                beside.calls, beside.refused
            ));
            lines.extend(beside.repeated.lines("alone"));
        }
        if let Some(error) = &self.first_error {
            let errors = self.errors;
            lines.push(format!("{errors} operations failed; the first: {error}"));
        }
        lines
    }
}

impl Used {
    pub(super) fn new(process: u32, usage: Usage, seconds: f64) -> Self {
        Self {
            process,
            cores: usage.cpu / seconds,
            written_bytes: usage.written,
            resident_bytes: usage.resident,
        }
    }
}

impl Repeated {
    /// Compares a measurement with the first one. Fails if one of its operations has failed.
    pub(super) fn new(measured: Measured, first: &Report) -> Result<Self, Failure> {
        let p99 = |latency: Option<Latency>| latency.map_or(f64::NAN, |latency| latency.p99 as f64);
        let latency = measured.latency();
        let p99_ratio = p99(latency) / p99(first.latency);
        match measured.first_error {
            Some(error) => Err(Failure::configuration(error)),
            None => Ok(Self { latency, p99_ratio }),
        }
    }

    fn lines(&self, first: &str) -> impl Iterator<Item = String> {
        let ratio = format!("p99 is {:.2} times the p99 {first}", self.p99_ratio);
        self.latency.iter().map(Latency::to_string).chain([ratio])
    }
}
