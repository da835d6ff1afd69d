//! Servers without an `id`, which find their cluster through the table `[auto]`. All can share one
//! configuration and one certificate, as the pods of a stateful set do.
//!
//! This happens before the kernel starts, and leaves the files that `init`, `restore` or `join` would
//! have written. The crate `folkmoot-auto` takes the decisions, and this module carries them out.

mod change;
mod files;
mod founding;
mod history;
mod port;
mod running;
mod settings;
mod traces;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use folkmoot_auto::{Instructions, Own, Record, Step, Traces, Write};
use folkmoot_core::state::State;
use folkmoot_proto::{ClusterId, ServerId};
use folkmoot_server::{ProblemKind, ServerConfig};

pub(crate) use self::change::check_change;
use self::files::Files;
pub(crate) use self::port::Port;
use self::port::Question;
pub(crate) use self::running::{advise_discarding, run};
pub(crate) use self::settings::Settings;
use crate::failure::Failure;
use crate::ui::log::PROBLEMS;

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// The time between two lines on the reason for waiting, and between two attempts to read a source.
const REPORT_EVERY: Duration = Duration::from_secs(10);
/// The time for which the note of a cluster can delay a start.
const NOTE_WITHIN: Duration = Duration::from_secs(5);

pub(crate) fn has_history() -> bool {
    history::History::from_variables().is_some()
}

/// Returns the id of a server that has found its cluster before.
pub(crate) fn stored_id(config: &ServerConfig) -> Result<ServerId, Failure> {
    match Files::new(config).record()? {
        Some(Record::Settled { id, .. }) => Ok(id),
        _ => Err(Failure::configuration(
            "this server belongs to no cluster yet, so it has no data",
        )),
    }
}

/// Waits until this server may serve in a cluster, and sets its id. `read` returns the present settings: an
/// operator answers the reason for waiting with new ones.
pub(crate) async fn find_cluster(
    config: &mut ServerConfig,
    settings: Settings,
    read: impl Fn() -> Option<Settings>,
) -> Result<Arc<Port>, Failure> {
    // Only one process has the port, so it also guards the files.
    let listener = Port::bind(config)?;
    Files::new(config).open()?;
    let port = Port::open(config, listener, settings.instructions());
    let mut search = Search {
        config,
        instructions: settings.instructions(),
        settings,
        port: &port,
        replaced: traces::replaced(),
        state: None,
        searched: Instant::now(),
    };
    let mut reported: Option<Instant> = None;
    config.id = loop {
        let reason = match search.round().await? {
            Round::Serves(id) => break id,
            Round::Continues => continue,
            Round::Waits(reason) => reason,
        };
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            tracing::info!("this server has no cluster yet: {reason}");
            reported = Some(Instant::now());
        }
        search.forget_failed_search();
        if let Some(settings) = read() {
            search.follow(settings);
        }
        tokio::time::sleep(PAUSE).await;
    };
    port.files.clean_up()?;
    Ok(port)
}

enum Round {
    Serves(ServerId),
    Continues,
    Waits(String),
}

struct Search<'a> {
    config: &'a ServerConfig,
    settings: Settings,
    instructions: Instructions,
    port: &'a Port,
    replaced: BTreeSet<ClusterId>,
    /// The state that this server offers, and then the first one of the cluster that it creates.
    state: Option<State>,
    searched: Instant,
}

impl Search<'_> {
    /// Asks all servers, and takes one step.
    async fn round(&mut self) -> Result<Round, Failure> {
        let (mut own, answers) = self.port.ask_all(&self.instructions.servers).await?;
        own.replaced.clone_from(&self.replaced);
        let step = folkmoot_auto::next(&self.instructions, &own, &answers);
        self.port.memory().claims = matches!(step, Step::Claim | Step::Found(_));
        match step {
            Step::Serve(id) => {
                leave_trace(self.config, &self.instructions, &own).await;
                return Ok(Round::Serves(id));
            }
            Step::Wait(reason) => return Ok(Round::Waits(reason)),
            Step::Write(writes) => return self.write(writes).await,
            Step::Search => {
                let traces;
                (traces, self.state) = traces::search(self.config, &self.instructions, &own).await;
                self.port.memory().traces = Some(traces);
                self.searched = Instant::now();
            }
            Step::Claim => {}
            Step::Found(plan) => {
                let found = founding::found(
                    (self.config, &self.settings),
                    &own,
                    *plan,
                    self.state.take(),
                );
                let (state, writes) = found.await?;
                self.state = Some(state);
                return self.write(writes).await;
            }
            Step::Join(others) => return Ok(Round::Waits(self.join(others).await)),
        }
        Ok(Round::Continues)
    }

    /// Takes new settings, as a restart would.
    fn follow(&mut self, settings: Settings) {
        let instructions = settings.instructions();
        self.settings = settings;
        if instructions != self.instructions {
            tracing::info!("the settings of [auto] have changed");
            (self.instructions, self.state) = (instructions.clone(), None);
            let mut memory = self.port.memory();
            (memory.instructions, memory.traces, memory.claims) = (instructions, None, false);
        }
    }

    /// Prepares another search, because an operator may have repaired what could not be read.
    fn forget_failed_search(&mut self) {
        let instructions = &self.instructions;
        let blocks =
            |(name, _): &(String, String)| !instructions.accepts(instructions.replace, name);
        let is_due = self.searched.elapsed() >= REPORT_EVERY;
        let failed = |traces: &mut Traces| is_due && traces.unread.iter().any(blocks);
        if self.port.memory().traces.take_if(failed).is_some() {
            self.state = None;
        }
    }

    async fn write(&mut self, writes: Vec<Write>) -> Result<Round, Failure> {
        let path = self.port.files.restored();
        for write in writes {
            match (write, &mut self.state) {
                (Write::StageFirstState, Some(own)) => {
                    traces::write_state(own, &self.port.files.staged())?;
                }
                (Write::FetchFirstState(cluster, others), offered) => {
                    // The memory may not suffice for two states.
                    (*offered, self.port.memory().traces) = (None, None);
                    let mut failures = Vec::new();
                    for other in &others {
                        match self.port.fetch_state(other, cluster, &path).await {
                            Ok(()) => break,
                            Err(error) => failures.push(format!("{other}: {error}")),
                        }
                    }
                    if failures.len() == others.len() {
                        return Ok(Round::Waits(format!(
                            "it cannot enter ({})",
                            failures.join("; ")
                        )));
                    }
                }
                (write, _) => self.port.files.change(write)?,
            }
        }
        Ok(Round::Continues)
    }

    /// Asks to be added. Returns the reason to wait: a later round takes the id, once it is committed.
    async fn join(&self, others: Vec<String>) -> String {
        let mut listed = self.settings.servers.iter();
        let Some(own) = listed.find(|one| one.peer() == self.port.own) else {
            panic!("the settings contain this server");
        };
        let mut failures = Vec::new();
        for other in others {
            match self.port.ask(&other, Question::Add(own.clone())).await {
                Ok(_) => return format!("{other} adds it"),
                Err(error) => failures.push(format!("{other}: {error}")),
            }
        }
        format!("it cannot enter ({})", failures.join("; "))
    }
}

/// A broken directory for backups, or Kubernetes' API, must not keep a server from serving. Returns whether
/// both have the note.
async fn leave_trace(config: &ServerConfig, instructions: &Instructions, own: &Own) -> bool {
    let left = traces::leave(config, instructions, own);
    let failure = match tokio::time::timeout(NOTE_WITHIN, left).await {
        Ok(Ok(())) => {
            PROBLEMS.update(ProblemKind::History, None);
            return true;
        }
        Ok(Err(failure)) => failure.message,
        Err(_) => "no answer".to_owned(),
    };
    let message = format!(
        "cannot note this cluster in the history or beside the backups ({failure}), so an empty one \
         could begin after the loss of all volumes: let this server reach them"
    );
    PROBLEMS.update(ProblemKind::History, Some(message));
    false
}
