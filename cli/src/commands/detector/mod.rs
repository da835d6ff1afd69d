//! `folkmoot detector`: chooses failure detectors, and compares them offline.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Subcommand, ValueEnum};
use folkmoot_client::{DetectorInfo, DetectorStatus, PluginUser, PolicyConfig, Session};
use folkmoot_core::policy::PolicyWorld;
use folkmoot_io::text;
use folkmoot_sdk::detector::{Assessment, Verdict};
use folkmoot_test_kernel::tables::{from_sdk, to_sdk};
use folkmoot_trials::detection::report::Detectors;
use folkmoot_trials::detection::trace::Trace;
use folkmoot_trials::detection::worlds::{Set, worlds};
use folkmoot_trials::detection::{Quality, judge_calls, plot, recorded, report};
use serde::Serialize;

use crate::args::{Global, json_error, plugin_text, whole_hours};
use crate::commands::cluster;
use crate::components;
use crate::components::policy::Policy;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::input::Bound;
use crate::ui::{Changed, Output, note};

#[derive(Debug, Subcommand)]
pub(crate) enum Detector {
    /// Compare the standard failure detectors, and your own, on generated and recorded traces, without a cluster.
    Simulate(Simulate),
    /// Set the failure detector of a group, or the default one.
    #[command(allow_missing_positional = true, alias = "use")]
    Set {
        /// Name of the group, which does not need to exist yet.
        #[arg(required_unless_present = "default", conflicts_with = "default")]
        group: Option<String>,
        /// Standard or installed failure detector: NAME, NAME@VERSION, or the first digits of its
        /// digest.
        component: String,
        /// Set the default, for groups without their own detector and for sessions without a group.
        #[arg(long)]
        default: bool,
        /// Configuration of the failure detector.
        #[arg(long, value_name = "JSON", value_parser = plugin_text)]
        config: Option<String>,
        /// File with the configuration, instead of --config.
        #[arg(long, value_name = "FILE", hide = true, conflicts_with = "config")]
        configure: Option<PathBuf>,
    },
    /// Unset the failure detector of a group, or the default one.
    ///
    /// The group then uses the default. Without a default, sessions expire after their timeout.
    #[command(alias = "drop")]
    Unset {
        /// Name of the group.
        #[arg(required_unless_present = "default", conflicts_with = "default")]
        group: Option<String>,
        /// Unset the default.
        #[arg(long)]
        default: bool,
    },
    /// Return a group, or the default, to its previous failure detector and configuration.
    Rollback {
        /// Name of the group.
        #[arg(required_unless_present = "default", conflicts_with = "default")]
        group: Option<String>,
        /// Roll the default back.
        #[arg(long)]
        default: bool,
    },
    /// Show the failure detectors that are set, and when each last answered the leader.
    Show,
}

#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Set of generated traces.
    #[arg(long, value_enum, default_value_t = Traces::Judged)]
    traces: Traces,
    /// Seed of the generated traces.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulated hours of each generated trace, which has 96 clients.
    #[arg(long, default_value_t = 3, value_parser = whole_hours::<100>)]
    hours: u64,
    /// File with a recorded trace to compare on as well. Can be repeated.
    #[arg(long, value_name = "FILE")]
    recording: Vec<PathBuf>,
    /// File with the component of your own detector. It appears as `yours`.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Configuration of your own detector.
    #[arg(long, value_name = "JSON", value_parser = plugin_text, requires = "policy")]
    config: Option<String>,
    /// Configuration of phi-accrual.
    #[arg(long, value_name = "JSON", value_parser = plugin_text, default_value = "")]
    phi: String,
    /// Configuration of fixed-timeout.
    #[arg(long, value_name = "JSON", value_parser = plugin_text, default_value = "")]
    fixed: String,
    /// Directory for the plots `detection.svg` and `expiries.svg`.
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Traces {
    /// Traces for comparing detectors.
    Judged,
    /// Traces for choosing a configuration.
    Tuning,
    /// Only recordings.
    None,
}

pub(crate) async fn run(global: &Global, command: Detector, out: Output) -> Result<(), Failure> {
    if let Detector::Simulate(arguments) = &command {
        return simulate(arguments, out);
    }
    let body = async |session: &Session| match command {
        Detector::Set {
            group,
            component,
            default: _,
            config,
            configure,
        } => {
            let from_file = configure.as_deref().map(read_configuration).transpose()?;
            let given = config.or(from_file);
            let group = &group.unwrap_or_default();
            let configured = match given {
                Some(_) => present(session, group).await?.map(|it| it.digest),
                None => None,
            };
            let digest = match components::kept_plugin(session, configured, &component).await? {
                Some(kept) => kept,
                None => components::find_or_install(session, &component).await?,
            };
            let configuration = match given {
                Some(given) => given,
                None => {
                    // Scripts set the same detector again to return to its defaults.
                    let before = present(session, group).await?;
                    let other = before.clone().filter(|it| it.digest != digest);
                    let kept = components::kept_configuration(session, other, digest).await?;
                    if let Some(before) = before.filter(|it| it.configuration != kept) {
                        note(format!(
                            "the defaults replace the configuration {}",
                            before.configuration.escape_debug()
                        ));
                    }
                    kept
                }
            };
            let choice = PolicyConfig {
                digest,
                configuration,
            };
            let zxid = session.set_detector(group, Some(choice)).await?;
            let text = format!("{}: failure detector set to {component}", name(group));
            out.print_at(&text, zxid, Changed::Detector { group, digest })
        }
        Detector::Unset { group, default: _ } => {
            let group = &group.unwrap_or_default();
            let zxid = session.set_detector(group, None).await?;
            let text = format!("{}: failure detector unset", name(group));
            out.print_at(&text, zxid, Changed::Group { group })
        }
        Detector::Rollback { group, default: _ } => {
            roll_back(session, &group.unwrap_or_default(), out).await
        }
        Detector::Show => show(session, global, out).await,
        Detector::Simulate(_) => unreachable!("it needs no session"),
    };
    with_session(global, Interrupts::End, body).await
}

async fn roll_back(session: &Session, group: &str, out: Output) -> Result<(), Failure> {
    let subject = format!("the failure detector of {}", name(group));
    let (choice, label) =
        components::previous::find(session, PluginUser::Detector(group), &subject).await?;
    let changed = match choice.as_ref().map(|it| it.digest) {
        Some(digest) => Changed::Detector { group, digest },
        None => Changed::Group { group },
    };
    let zxid = session.set_detector(group, choice).await?;
    let text = format!("{}: failure detector rolled back to {label}", name(group));
    out.print_at(&text, zxid, changed)
}

/// Returns the detector that is set for the group itself.
async fn present(session: &Session, group: &str) -> Result<Option<PolicyConfig>, Failure> {
    let detectors = session.linearizable().detectors().await?;
    let found = detectors.into_iter().find(|it| it.group == group);
    Ok(found.map(|it| PolicyConfig {
        digest: it.digest,
        configuration: it.configuration,
    }))
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    detector: &'a DetectorInfo,
    #[serde(flatten)]
    status: Option<&'a DetectorStatus>,
}

async fn show(session: &Session, global: &Global, out: Output) -> Result<(), Failure> {
    let (detectors, plugins) = (session.detectors().await?, session.plugins().await?);
    let status = cluster::admin(global)?.status().await?;
    let reported = status.leader().map_or(&[][..], |leader| &leader.detectors);
    let shown = detectors.iter().map(|detector| {
        let mut reported = reported.iter();
        let status = reported.find(|status| status.group == detector.group);
        Shown { detector, status }
    });
    let shown: Vec<_> = shown.collect();
    let headings = ["GROUP", "COMPONENT", "ANSWERED", "DIGEST", "CONFIGURATION"];
    out.list(headings, &shown, |Shown { detector, status }| {
        let plugin = components::with_digest(&plugins, detector.digest);
        [
            name(&detector.group).to_owned(),
            plugin.map_or_else(String::new, |plugin| plugin.name.clone()),
            status.map_or_else(|| "unknown".to_owned(), answered),
            detector.digest.to_string(),
            detector.configuration.clone(),
        ]
    })
}

fn read_configuration(file: &Path) -> Result<String, Failure> {
    let text = text::read(file).map_err(|error| Failure::file(file, &error))?;
    let file = file.display();
    // An editor ends even an empty file with a line break.
    if text.trim().is_empty() {
        note(format!("{file} is empty: the detector uses its defaults"));
        return Ok(String::new());
    }
    // Your own detector can have another format.
    if let Some(reason) = json_error(text.as_bytes()) {
        note(format!("{file} is not JSON: {reason}"));
    }
    Ok(text)
}

/// Formats the time of a detector's last answer, or its failure.
fn answered(status: &DetectorStatus) -> String {
    match (status.faults, status.answered_ms) {
        (0, Some(millis)) => format!("{}.{} s ago", millis / 1000, millis % 1000 / 100),
        (0, None) => "not yet".to_owned(),
        (1, _) => format!("failed: {}", status.problem),
        (faults, _) => format!("failed {faults} times: {}", status.problem),
    }
}

/// Returns the displayed name of a group; the default detector has an empty one.
fn name(group: &str) -> &str {
    if group.is_empty() { "(default)" } else { group }
}

fn simulate(simulate: &Simulate, output: Output) -> Result<(), Failure> {
    let detectors = Detectors::configured(simulate.fixed.as_bytes(), simulate.phi.as_bytes())
        .map_err(Failure::configuration)?;
    let configuration = simulate.config.as_deref().unwrap_or_default();
    let load = |file: &PathBuf| Policy::load(PolicyWorld::FailureDetector, file, configuration);
    let mut own = simulate.policy.as_ref().map(load).transpose()?;
    let mut run = |trace: &Trace| {
        let mut outcome = detectors.run(trace);
        outcome.own = own
            .as_mut()
            .map(|own| judge_component(trace, own))
            .transpose()?;
        Ok::<_, Failure>(outcome)
    };
    let set = match simulate.traces {
        Traces::Judged => Some(Set::Judged),
        Traces::Tuning => Some(Set::Tuning),
        Traces::None => None,
    };
    let mut outcomes = Vec::new();
    for world in set.into_iter().flat_map(worlds) {
        outcomes.push(run(&world.trace(simulate.seed, simulate.hours))?);
    }
    for file in &simulate.recording {
        let text = text::decode(&Bound::RecordedHeartbeats.read(file)?);
        let text = text.map_err(|error| Failure::file(file, &io::Error::from(error)))?;
        let name = components::stem(file);
        let trace = recorded::read(&name, &text)
            .map_err(|error| Failure::configuration(format!("{}: {error}", file.display())))?;
        let outcome = run(&trace)?;
        if outcome.fixed.expiry.crashes == 0 || outcome.phi.expiry.crashes == 0 {
            note(format!(
                "{}: no session expires after a crash, so times of detection can be missing: \
                 record crashes, and continue for some timeouts after the last one",
                file.display()
            ));
        }
        outcomes.push(outcome);
    }
    if let Some(directory) = &simulate.plots {
        fs::create_dir_all(directory).map_err(|error| Failure::file(directory, &error))?;
        write(&directory.join("detection.svg"), &plot::curves(&outcomes))?;
        write(&directory.join("expiries.svg"), &plot::expiries(&outcomes))?;
    }
    output.print_lines(report::markdown(&outcomes).lines(), &outcomes)
}

/// Fails at the component's first fault: the results would otherwise be those of the kernel alone.
fn judge_component(trace: &Trace, policy: &mut Policy) -> Result<Quality, Failure> {
    note(format!("running your detector on {}", trace.name));
    let mut ask = |assessment: &Assessment| {
        let tables = assessment.to_tables().into_iter().map(from_sdk).collect();
        let answer = policy
            .ask(Some(tables))
            .map_err(|failure| failure.to_string())?;
        if answer.iter().all(|table| table.name != "verdicts") {
            return Ok(Vec::new());
        }
        let answer = Vec::from_iter(answer.into_iter().map(to_sdk));
        Verdict::from_tables(&answer).map_err(|error| error.to_string())
    };
    let mut fault = None;
    let quality = judge_calls(trace, |assessment| match fault {
        None => ask(assessment)
            .map_err(|reason| fault = Some(reason))
            .unwrap_or_default(),
        Some(_) => Vec::new(),
    });
    let failed = |reason| {
        Code::ComponentRefused.because(format!("the detector fails on {}: {reason}", trace.name))
    };
    fault.map_or(Ok(quality), |reason| Err(failed(reason)))
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    fs::write(path, text).map_err(|error| Failure::file(path, &error))
}
