//! Measures each part in a process group of its own, so that no failure affects the next part.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::CommandFactory as _;
use procfs_core::{CpuInfo, FromRead as _, Meminfo};
use rustix::process::{Pid, Signal, kill_process_group};

use super::builds;
use super::noise::{DISTURBING, Others};
use super::plan::options;
use super::record::{Outcome, Part, Record};
use crate::arguments::Arguments;
use crate::load::processors;
use crate::servers::directory;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A part can take its share of the time limit and this much more: a factor, and a fixed time.
const SLACK: (f64, Duration) = (1.2, Duration::from_secs(120));

/// Measures parts like those of the plan. Saves the samples in `progress` after each.
pub(super) async fn measure(
    arguments: &Arguments,
    parts: &[(&str, u64, &str)],
    disk: &Path,
    progress: &Path,
) -> Result<Record> {
    let given = Arguments::command().get_matches();
    eprintln!("saving the samples in {}", progress.display());
    let mut record = Record {
        build: builds::describe(arguments)?.to_owned(),
        machine: machine(),
        ..Record::default()
    };
    let (began, budget) = (Instant::now(), Duration::from_secs(60) * arguments.minutes);
    let total = Duration::from_secs(parts.iter().map(|part| part.1).sum());
    for (number, &(name, seconds, planned)) in (1..).zip(parts) {
        let mut part = Part {
            name: name.to_owned(),
            options: options(planned, &given),
            ..Part::default()
        };
        let (expected, left) = (
            Duration::from_secs(seconds),
            budget.saturating_sub(began.elapsed()),
        );
        eprintln!(
            "== part {number} of {}, {name}: about {seconds} s, {} s left",
            parts.len(),
            left.as_secs()
        );
        let is_selected = arguments.parts.is_empty() || arguments.parts.contains(&part.name);
        if is_selected && (arguments.trial || expected <= left) {
            let share = budget.mul_f64(expected.div_duration_f64(total));
            let deadline = Instant::now() + left.min(share.mul_f64(SLACK.0) + SLACK.1);
            // A cluster can fail to start by chance, for example if a port is in use.
            for _ in 0..2 {
                if let Err(error) = attempt(&mut part, arguments, disk, deadline).await {
                    eprintln!("{name}: {error:#}");
                    part.outcome = Outcome::Failed;
                }
                if part.outcome != Outcome::Failed || !part.report.series.is_empty() {
                    break;
                }
            }
        }
        eprintln!("== {name}: {:?} after {} s", part.outcome, part.seconds);
        if part.others.max(part.stolen) >= DISTURBING {
            eprintln!(
                "warning: other programs used {} % of a core, and other machines {} %",
                part.others, part.stolen
            );
        }
        record.parts.push(part);
        std::fs::write(progress, record.to_json()?)?;
    }
    Ok(record)
}

/// A process with its servers and clients, which are all killed when this is dropped.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // An error means that all have ended already.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

async fn attempt(
    part: &mut Part,
    arguments: &Arguments,
    disk: &Path,
    deadline: Instant,
) -> Result<()> {
    let data = directory(disk)?;
    let samples = data.path().join("samples.json");
    let baseline = match part.name.as_str() {
        builds::INSTALL => Some(builds::plain()?),
        _ => arguments.baseline.clone(),
    };
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(part.options.split(' '))
        .arg(format!("--minutes={}", arguments.minutes));
    for (option, path) in [
        ("--samples", Some(samples.as_path())),
        ("--directory", Some(data.path())),
        ("--folkmoot", arguments.folkmoot.as_deref()),
        ("--baseline", baseline.as_deref()),
        ("--zookeeper", arguments.zookeeper.as_deref()),
        ("--etcd", arguments.etcd.as_deref()),
    ] {
        if let Some(path) = path {
            command.arg(option).arg(path);
        }
    }
    let (began, stolen) = (Instant::now(), processors()?.stolen);
    let (mut others, mut used) = (Others::now(), 0.0);
    let mut group = Group(command.stdin(Stdio::null()).process_group(0).spawn()?);
    part.outcome = loop {
        tokio::time::sleep(LOOK_EVERY).await;
        used += others.look();
        match group.0.try_wait()? {
            Some(status) if status.success() => break Outcome::Complete,
            Some(_) => break Outcome::Failed,
            None if Instant::now() >= deadline => break Outcome::TimedOut,
            None => {}
        }
    };
    drop(group);
    if samples.exists() {
        part.report = serde_json::from_slice(&std::fs::read(samples)?)?;
    }
    let percent = |seconds: f64| (100.0 * seconds / began.elapsed().as_secs_f64()).round();
    (part.others, part.stolen) = (percent(used), percent(processors()?.stolen - stolen));
    part.seconds += u32::try_from(began.elapsed().as_secs())?;
    Ok(())
}

fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let info = CpuInfo::from_file("/proc/cpuinfo").ok();
    let model = info
        .as_ref()
        .and_then(|info| info.model_name(0))
        .unwrap_or("unknown");
    let memory = Meminfo::from_file("/proc/meminfo").map_or(0, |info| info.mem_total >> 30);
    format!("{cores} cores, {model}, {memory} GiB of memory")
}
