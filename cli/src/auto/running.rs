//! The work of `[auto]` beside a running kernel.

use std::sync::Arc;
use std::time::{Duration, Instant};

use folkmoot_auto::{Instructions, Write};
use folkmoot_server::{Entrance, ProblemKind, ServerConfig};

use super::history::History;
use super::{Port, Settings, files, leave_trace};
use crate::components::standard::install_all;
use crate::failure::{Code, Failure};
use crate::ui::log::PROBLEMS;

/// The time between two rounds of questions, and between two attempts to install the plugins.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The time between two attempts to leave the note of the cluster.
const NOTE_EVERY: Duration = Duration::from_secs(10);
/// The time that listed servers get to become voters, before their absence is a problem.
const VOTE_WITHIN: Duration = Duration::from_secs(20);

/// Lets others join, and keeps asking them. Returns once this server must stop, because a listed one belongs
/// to a cluster that prevails. `read` returns the present settings: the list can change while a server runs.
pub(crate) async fn run(
    port: Arc<Port>,
    entrance: Entrance,
    read: impl Fn() -> Option<(ServerConfig, Settings)>,
) -> Failure {
    port.serve(entrance.clone());
    let mut servers = port.memory().instructions.servers.clone();
    let watch = async {
        let mut note_due = Some(Instant::now());
        let mut complete_at = Instant::now();
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            if let Some((config, settings)) = read() {
                let instructions = settings.instructions();
                match note_instructions(&port, &instructions) {
                    Ok(true) => note_due = Some(Instant::now()),
                    Ok(false) => {}
                    Err(failure) => {
                        tracing::warn!("cannot note the settings of [auto]: {}", failure.message);
                    }
                }
                if History::from_variables().is_some_and(|all| all.lacks(entrance.cluster())) {
                    note_due.get_or_insert_with(|| Instant::now() + NOTE_EVERY);
                }
                if note_due.is_some_and(|due| due <= Instant::now())
                    && let Ok(own) = port.files.own()
                {
                    let is_left = leave_trace(&config, &instructions, &own).await;
                    note_due = (!is_left).then(|| Instant::now() + NOTE_EVERY);
                }
                servers = instructions.servers;
                if let Some(limits) = entrance.limits().await {
                    report_limit(settings.ignored_limit(&limits));
                }
            }
            if let Ok(own) = port.files.own() {
                report_voters(&own.missing_voters(&servers), &mut complete_at);
            }
            if let Ok((own, answers)) = port.ask_all(&servers).await
                && let Some(reason) = folkmoot_auto::reason_to_stop(&own, &servers, &answers)
            {
                return Code::OtherCluster.because(format!("this server stops: {reason}"));
            }
        }
    };
    let provide = async {
        while let Err(failure) = provide_plugins(&port, &entrance).await {
            tracing::info!(
                "the standard plugins are not installed yet: {}",
                failure.message
            );
            tokio::time::sleep(ASK_EVERY).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        failure = watch => failure,
        never = provide => never,
    }
}

fn report_limit(message: Option<String>) {
    const SUBJECT: &str = "auto.limits";
    let Some(message) = message else {
        PROBLEMS.end(ProblemKind::Setting, SUBJECT);
        return;
    };
    if PROBLEMS.begin(ProblemKind::Setting, SUBJECT, &message) {
        tracing::warn!("{message}");
    }
}

/// Reports the listed servers that have not voted since `complete_at`.
fn report_voters(missing: &[String], complete_at: &mut Instant) {
    const SUBJECT: &str = "auto.servers";
    if missing.is_empty() {
        *complete_at = Instant::now();
        PROBLEMS.end(ProblemKind::Voters, SUBJECT);
    } else if complete_at.elapsed() >= VOTE_WITHIN {
        let message = format!(
            "{SUBJECT} lists servers that do not vote ({}): start them, or shorten the list",
            missing.join(", ")
        );
        if PROBLEMS.begin(ProblemKind::Voters, SUBJECT, &message) {
            tracing::warn!("{message}");
        }
    }
}

/// Marks a `restore` or `begin_empty` as used that was set while this server runs. Returns whether one is new.
fn note_instructions(port: &Port, instructions: &Instructions) -> Result<bool, Failure> {
    let Some(record) = port.files.own()?.with_instructions_used(instructions) else {
        return Ok(false);
    };
    port.files.change(Write::Record(record))?;
    Ok(true)
}

/// Installs the standard plugins, if this server has created its cluster without them.
async fn provide_plugins(port: &Port, entrance: &Entrance) -> Result<(), Failure> {
    let mark = port.files.lacks_plugins();
    if std::fs::read_to_string(&mark).is_ok_and(|id| id == entrance.cluster().to_string()) {
        let client = crate::connect::within_server(entrance)?;
        let session = client.open_session().await?;
        let installed = install_all(&session).await;
        crate::connect::close(&session).await;
        installed?;
        tracing::info!("installed the standard plugins");
    }
    files::remove(&mark)
}

/// Adds the step that works in a pod, to a failure whose remedy is `folkmoot rebuild`. That command needs a
/// shell on the server.
pub(crate) fn advise_discarding(failure: Failure) -> Failure {
    failure.and(
        "With [auto], you can discard a damaged or outdated volume instead, if the others have a leader: see \
         docs/operate/kubernetes.md",
    )
}
