//! Measures the servers from outside, and keeps the table and the plot up to date.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use folkmoot_e2e::Cluster;

use super::IDS;
use super::growth::percentile;
use super::samples::{Mark, Sample, Samples};
use crate::clients::lock;

const SAMPLE_EVERY: Duration = Duration::from_secs(2);
const SAMPLES_PER_SAVE: usize = 10;

pub(super) struct Sampler {
    pub(super) began: Instant,
    backups: PathBuf,
    /// The directory in `/proc`, and the data directory, of each server.
    servers: Mutex<[(PathBuf, PathBuf); 3]>,
    /// The end of the last fault, unless another has begun.
    calm_since: Mutex<Option<Instant>>,
    /// The milliseconds of the writes and of the reads since the last sample.
    latencies: Mutex<[Vec<f64>; 2]>,
    samples: Mutex<Samples>,
}

impl Sampler {
    pub(super) fn new(cluster: &mut Cluster, backups: PathBuf) -> Self {
        Self {
            began: Instant::now(),
            backups,
            servers: Mutex::new(directories(cluster)),
            calm_since: Mutex::default(),
            latencies: Mutex::default(),
            samples: Mutex::default(),
        }
    }

    /// Measures the present processes of this cluster from now on.
    pub(super) fn follow(&self, cluster: &mut Cluster) {
        *lock(&self.servers) = directories(cluster);
    }

    pub(super) fn mark(&self, mark: Mark) {
        let at = self.began.elapsed().as_secs_f64();
        lock(&self.samples).marks.push((at, mark));
    }

    /// Waits for a time, in which latencies count.
    pub(super) fn measure_latency(&self, time: Duration) {
        *lock(&self.calm_since) = Some(Instant::now());
        std::thread::sleep(time);
        *lock(&self.calm_since) = None;
    }

    /// Records the times of a write and a read, unless they overlap a fault.
    pub(super) fn timed(&self, began: Instant, times: [Duration; 2]) {
        if lock(&self.calm_since).is_some_and(|since| since <= began) {
            for (all, time) in lock(&self.latencies).iter_mut().zip(times) {
                all.push(time.as_secs_f64() * 1e3);
            }
        }
    }

    pub(super) fn run(&self, directory: &Path, title: &str, ends: &AtomicBool) -> Result<()> {
        loop {
            let is_last = ends.load(Ordering::Relaxed);
            let sample = self.sample();
            let mut samples = lock(&self.samples);
            samples.rows.push(sample);
            if is_last || samples.rows.len() % SAMPLES_PER_SAVE == 1 {
                fs::write(directory.join("samples.csv"), samples.csv())
                    .and_then(|()| fs::write(directory.join("endurance.svg"), samples.plot(title)))
                    .with_context(|| format!("cannot write to {}", directory.display()))?;
            }
            if is_last {
                return Ok(());
            }
            drop(samples);
            std::thread::sleep(SAMPLE_EVERY);
        }
    }

    pub(super) fn judge(&self) -> Result<()> {
        lock(&self.samples).judge()
    }

    fn sample(&self) -> Sample {
        let servers = lock(&self.servers).clone();
        let processes = servers.iter().map(|(process, _)| process.as_path());
        let disks = servers.iter().map(|(_, data)| data).chain([&self.backups]);
        let latencies = std::mem::take(&mut *lock(&self.latencies));
        Sample {
            at: self.began.elapsed().as_secs_f64(),
            values: [
                processes.clone().map(resident_mib).collect(),
                processes.map(descriptors).collect(),
                disks.map(|disk| disk_mib(disk)).collect(),
                latencies.iter().map(|all| percentile(all, 50)).collect(),
            ],
        }
    }
}

fn directories(cluster: &mut Cluster) -> [(PathBuf, PathBuf); 3] {
    IDS.map(|id| {
        (
            format!("/proc/{}", cluster.process(id).id()).into(),
            cluster.data(id),
        )
    })
}

/// Includes the swap, where leaked memory goes first.
fn resident_mib(process: &Path) -> Option<f64> {
    let status = fs::read_to_string(process.join("status")).ok()?;
    let kib = |key: &str| {
        let mut words = status.split_whitespace().skip_while(|word| *word != key);
        words.nth(1)?.parse::<f64>().ok()
    };
    Some((kib("VmRSS:")? + kib("VmSwap:")?) / 1024.0)
}

fn descriptors(process: &Path) -> Option<f64> {
    Some(fs::read_dir(process.join("fd")).ok()?.count() as f64)
}

/// Skips the files that a server deletes meanwhile.
fn disk_mib(path: &Path) -> Option<f64> {
    let own = path.symlink_metadata().ok()?.blocks() as f64 / 2048.0;
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    Some(
        own + entries
            .filter_map(|entry| disk_mib(&entry.path()))
            .sum::<f64>(),
    )
}
