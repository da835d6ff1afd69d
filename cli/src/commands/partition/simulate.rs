//! `folkmoot partition simulate`: compares rebalancers offline.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use folkmoot_core::policy::PolicyWorld;
use folkmoot_proto::limits::MAP_PARTITIONS_MAX;
use folkmoot_trials::rebalancing::{
    HEADINGS, Measures, Options, POLICIES, Planner, TRACES, Trace, component, draw, run,
};
use folkmoot_trials::sharding;
use serde::Serialize;

use super::args::Simulate;
use crate::components::policy;
use crate::failure::Failure;
use crate::ui::{Output, note};

pub(crate) fn simulate(arguments: &Simulate, out: Output) -> Result<(), Failure> {
    if arguments.partitions > MAP_PARTITIONS_MAX {
        note(format!(
            "a map has at most {MAP_PARTITIONS_MAX} partitions: simulating that many"
        ));
    }
    let options = Options {
        members: arguments.members,
        partitions: arguments.partitions.min(MAP_PARTITIONS_MAX),
        seed: arguments.seed,
    };
    if let Some(trace) = &arguments.load {
        return simulate_load(trace, arguments, &options, out);
    }
    let traces = chosen(&arguments.churn, &TRACES, "trace")?;
    let (policies, files) = named(&arguments.policy, &POLICIES)?;
    let mut components = load(&files, arguments)?;
    let mut all = Vec::new();
    for churn in traces {
        let trace = Trace::new(churn, &options);
        let mut results = Vec::new();
        for &(name, policy) in &policies {
            let mut time = Duration::ZERO;
            let measures = run(&trace, name, &mut |input| {
                timed(&mut time, || policy(input))
            });
            results.push((measures, time));
        }
        for (name, own) in &mut components {
            let mut time = Duration::ZERO;
            let ask = |tables| timed(&mut time, || own.ask(Some(tables)));
            let measures = run(&trace, name, &mut component(ask));
            results.push((measures, time));
        }
        if let Some(directory) = &arguments.svg {
            let measures: Vec<Measures> = results.iter().map(|run| run.0.clone()).collect();
            write_picture(directory, trace.name, &draw(&measures))?;
        }
        all.extend(results);
    }
    let headings = [HEADINGS.as_slice(), &["ms per plan"]].concat();
    let all: Vec<_> = all.into_iter().map(Run::new).collect();
    out.table(
        &headings,
        &all.iter().map(Run::row).collect::<Vec<_>>(),
        &all,
    )?;
    let mut refusals: Vec<_> = all
        .iter()
        .filter_map(|run| refusal(&run.measures))
        .collect();
    if !refusals.is_empty() {
        refusals.insert(0, String::new());
    }
    out.text(refusals)
}

fn simulate_load(
    trace: &str,
    arguments: &Simulate,
    options: &Options,
    out: Output,
) -> Result<(), Failure> {
    let traces = chosen(trace, &sharding::TRACES, "trace")?;
    let (policies, files) = named(&arguments.policy, &sharding::POLICIES)?;
    let mut components = load(&files, arguments)?;
    let mut all = Vec::new();
    for trace in traces {
        let (trace, mut results) = (sharding::Trace::new(trace, options), Vec::new());
        let mut run = |name: &str, policy: &mut Planner<'_>| {
            note(format!("simulating {name} on {}", trace.name));
            results.push(sharding::run(&trace, name, policy));
        };
        for (name, policy) in &policies {
            run(name, &mut policy());
        }
        for (name, own) in &mut components {
            run(name, &mut component(|tables| own.ask(Some(tables))));
        }
        if let Some(directory) = &arguments.svg {
            write_picture(directory, trace.name, &sharding::draw(&results))?;
        }
        all.extend(results);
    }
    let rows = Vec::from_iter(all.iter().map(sharding::Measures::cells));
    out.table(&sharding::HEADINGS, &rows, &all)?;
    let refusals = all.iter().filter_map(|run| {
        let reason = run.first_refusal.as_ref()?;
        Some(format!(
            "{} on {}: the kernel would refuse a plan: {reason}",
            run.policy, run.trace
        ))
    });
    out.text(Vec::from_iter(refusals))
}

fn write_picture(directory: &Path, trace: &str, svg: &str) -> Result<(), Failure> {
    let file = directory.join(format!("{trace}.svg"));
    folkmoot_admin::files::create_directory(directory)?;
    fs::write(&file, svg).map_err(|error| Failure::file(&file, &error))
}

fn timed<T>(time: &mut Duration, call: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = call();
    *time += start.elapsed();
    result
}

/// The result of one policy on one trace.
#[derive(Serialize)]
struct Run {
    to_bound: Option<f64>,
    ms_per_plan: f64,
    first_refusal: Option<String>,
    #[serde(flatten)]
    measures: Measures,
}

impl Run {
    fn new((measures, time): (Measures, Duration)) -> Self {
        Self {
            to_bound: measures.to_bound(),
            ms_per_plan: time.as_secs_f64() * 1e3 / measures.plans as f64,
            first_refusal: measures.refusal.clone().map(|(_, reason)| reason),
            measures,
        }
    }

    fn row(&self) -> Vec<String> {
        let mut cells = self.measures.cells();
        cells.push(format!("{:.2}", self.ms_per_plan));
        cells
    }
}

/// Explains the first plan that the kernel would refuse.
fn refusal(run: &Measures) -> Option<String> {
    let (at_s, reason) = run.refusal.as_ref()?;
    Some(format!(
        "{} on {}: the kernel would refuse {} of {} plans, the first one after {at_s} s: {reason}",
        run.policy, run.trace, run.refused, run.plans
    ))
}

type Known<P> = (&'static str, P);

/// Returns the known policies and the files that are named. Files alone are compared with all known
/// policies.
fn named<P: Copy>(
    given: &[String],
    all: &[Known<P>],
) -> Result<(Vec<Known<P>>, Vec<PathBuf>), Failure> {
    let (mut policies, mut files) = (Vec::new(), Vec::new());
    for name in given {
        match chosen(name, all, "policy") {
            Ok(known) => policies.extend(known),
            Err(_) if Path::new(name).is_file() => files.push(PathBuf::from(name)),
            Err(mut unknown) => {
                unknown.message += ", or the file of a component";
                return Err(unknown);
            }
        }
    }
    if policies.is_empty() {
        policies = all.to_vec();
    }
    Ok((policies, files))
}

/// An author's component, and the name of its file, which differs from those of the known policies.
type Own = (String, policy::Policy);

/// Compiles the components, and checks that they accept the configuration.
fn load(files: &[PathBuf], arguments: &Simulate) -> Result<Vec<Own>, Failure> {
    if files.is_empty() && arguments.config.is_some() {
        return Err(Failure::configuration(
            "--config needs the file of a component: name it with --policy",
        ));
    }
    let configuration = arguments.config.as_deref().unwrap_or_default();
    let load = |file: &PathBuf| {
        let own = policy::Policy::load(PolicyWorld::Rebalancer, file, configuration)?;
        let name = file.file_name().unwrap_or_default();
        Ok((name.display().to_string(), own))
    };
    files.iter().map(load).collect()
}

/// Returns the known item with the given name, or all of them for `all`.
fn chosen<T: Copy>(
    given: &str,
    known: &[(&'static str, T)],
    what: &str,
) -> Result<Vec<(&'static str, T)>, Failure> {
    let items = known.iter().copied();
    let chosen: Vec<_> = items
        .filter(|(name, _)| given == "all" || *name == given)
        .collect();
    if chosen.is_empty() {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        let names = names.join(", ");
        let message = format!("unknown {what} {given}: use one of all, {names}");
        return Err(Failure::configuration(message));
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_refused_with_a_list_of_names() {
        let known = [("a", 1), ("b", 2)];
        assert_eq!(chosen("all", &known, "trace"), Ok(known.to_vec()));
        assert_eq!(chosen("b", &known, "trace"), Ok(vec![("b", 2)]));
        let failure = chosen("c", &known, "trace").unwrap_err();
        assert_eq!(failure.message, "unknown trace c: use one of all, a, b");
    }
}
