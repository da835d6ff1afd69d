//! `folkmoot plugin shadow`: compares a candidate with the recipe of a mount or the policy of a
//! group, on live calls.

mod policies;
pub(super) mod recipes;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use folkmoot_client::{Digest, Refusal, Session, WriteError};
use folkmoot_core::policy::PolicyWorld;
use folkmoot_proto::limits::SHADOW_MS_MAX;
use serde_json::Value;

use crate::args::cluster_duration;
use crate::components;
use crate::connect::interrupt;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note, progress};

/// The number of differences of policies in the output for people.
const SHOWN: usize = 3;
const MORE: &str = "`--output json` shows more differences";
/// The two sides of a comparison, as the report names them.
const SIDES: [&str; 2] = ["active", "candidate"];

#[derive(Debug, Args)]
pub(crate) struct Shadow {
    /// Path of a mount, or name of a group. `@default` stands for the default failure detector.
    #[arg(value_name = "PATH|GROUP")]
    path: String,
    /// The candidate: a file, which is installed for the comparison, or a standard or installed
    /// plugin: NAME, NAME@VERSION, or the first digits of its digest.
    plugin: String,
    /// Duration in seconds, at most 600.
    #[arg(long, default_value = "10", value_parser = cluster_duration::<0, SHADOW_MS_MAX>)]
    seconds: Duration,
}

/// Compares the candidate until the time is over or the command is interrupted. Removes a file's
/// component afterwards, if it was not installed before.
pub(crate) async fn run(session: &Session, options: &Shadow, out: Output) -> Result<(), Failure> {
    let file = Path::new(&options.plugin);
    let component = match file.is_file() {
        true => Some(components::read_for(session, file).await?),
        false => None,
    };
    let candidate = match &component {
        Some(component) => Digest::sha256(component),
        None => tokio::select! {
            found = components::find_or_install(session, &options.plugin) => found?,
            () = interrupt() => return Err(Failure::interrupted()),
        },
    };
    let installed = session.plugins().await?;
    let compared = async {
        // A second installation would leave the file's name behind.
        if let Some(component) = &component
            && components::with_digest(&installed, candidate).is_none()
        {
            progress::install(session, component, &components::stem(file)).await?;
        }
        compare(session, options, candidate).await
    };
    let compared = tokio::select! {
        compared = compared => compared,
        () = interrupt() => Err(Failure::interrupted()),
    };
    components::remove_unless_in(&installed, session, candidate).await;
    let report = compared?;
    if policy_call(&report).is_none() && report.get("migration").is_none() {
        note(
            "the leader's release does not migrate the nodes for a candidate: if this one has \
             another state version, upgrade the servers and compare again",
        );
    }
    out.print_lines(text(&report, options), &report)?;
    recipes::check_migration(&report)
}

/// Returns the report of the leader.
async fn compare(session: &Session, options: &Shadow, candidate: Digest) -> Result<Value, Failure> {
    let report = match session
        .shadow(&options.path, candidate, options.seconds)
        .await
    {
        Err(WriteError::Refused(Refusal::DeadlineExceeded)) => {
            let text = "the leader has changed, and the comparison ended with its term: try again";
            return Err(Code::LeaderChanged.because(text));
        }
        report => report?,
    };
    serde_json::from_slice(&report).map_err(Failure::configuration)
}

fn text(report: &Value, options: &Shadow) -> Vec<String> {
    let count = |name: &str| report.get(name).and_then(Value::as_u64).unwrap_or(0);
    let (compared, different) = (count("compared"), count("different"));
    let policy = policy_call(report);
    let call = policy.unwrap_or("call");
    let mut lines = vec![format!(
        "{} beside {}, without effect: {compared} of {} {call}s compared, {different} different",
        options.plugin,
        options.path,
        count("calls"),
    )];
    for side in SIDES.into_iter().filter(|_| compared > 0) {
        let each = |what: &str| {
            let cost = report.get(side).and_then(|cost| cost.get(what));
            cost.and_then(Value::as_u64).unwrap_or(0) as f64 / compared as f64
        };
        let micros = each("nanos") / 1000.0;
        let cost = match policy {
            None => format!("{micros:.1} µs and {:.0} fuel per call", each("fuel")),
            Some(_) if micros == 0.0 => "the kernel itself".to_owned(),
            Some(call) => format!("{micros:.0} µs per {call}"),
        };
        lines.push(format!("  {side:<9}  {cost}"));
    }
    lines.extend(match policy {
        Some(_) => policy_differences(report),
        None => recipes::differences(report),
    });
    lines
}

/// Returns the name of a policy's calls, or none if the report is about recipes.
fn policy_call(report: &Value) -> Option<&'static str> {
    Some(
        match PolicyWorld::from_name(report.get("kind")?.as_str()?)? {
            PolicyWorld::Rebalancer => "plan",
            PolicyWorld::FailureDetector => "assessment",
        },
    )
}

/// Describes the first differences of two policies.
fn policy_differences(report: &Value) -> Vec<String> {
    let differences = report.get("differences").and_then(Value::as_array);
    let differences = differences.map(Vec::as_slice).unwrap_or_default();
    let shown = differences.iter().take(SHOWN);
    let mut lines: Vec<_> = shown.flat_map(policies::difference).collect();
    if differences.len() > SHOWN {
        lines.push(MORE.to_owned());
    }
    lines
}
