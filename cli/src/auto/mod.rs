//! Servers without an `id`, which find their cluster through the table `[auto]`. All can share one
//! configuration and one certificate, as the pods of a stateful set do.
//!
//! This happens before the kernel starts, and leaves the files that `init`, `restore` or `join` would
//! have written. The reasons are in `docs/internals/design-consensus.md`.

mod files;
mod founding;
mod port;
mod settings;
mod step;

use std::sync::Arc;
use std::time::{Duration, Instant};

use folkmoot_admin::addresses::Addresses;
use folkmoot_proto::ServerId;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_server::ServerConfig;
use futures_util::future::join_all;

use self::files::{Empty, Files, Record};
pub(crate) use self::port::Port;
use self::port::Question;
pub(crate) use self::settings::Settings;
use self::step::Step;
use crate::failure::Failure;

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// The time between two lines on the reason for waiting.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// Returns the id of a server that has found its cluster before.
pub(crate) fn stored_id(config: &ServerConfig) -> Result<ServerId, Failure> {
    match Files::new(config).record()? {
        Some(Record::Settled { id, .. }) => Ok(id),
        _ => Err(Failure::configuration(
            "this server belongs to no cluster yet, so it has no data",
        )),
    }
}

/// Waits until this server belongs to a cluster, and sets its id.
pub(crate) async fn find_cluster(
    config: &mut ServerConfig,
    settings: &Settings,
) -> Result<Arc<Port>, Failure> {
    let files = Files::new(config);
    // Only one process has the port, so it also guards the files.
    let listener = Port::bind(config)?;
    let mut record = files.open()?;
    if let Record::Settled { id, .. } = record {
        config.id = id;
        let bytes = config.read_bootstrap();
        let bytes = bytes.map_err(|error| Failure::file(&config.bootstrap, &error))?;
        let bootstrap = Bootstrap::from_bytes(&bytes).map_err(Failure::configuration)?;
        if settings.replace == Some(bootstrap.cluster) {
            record = founding::give_up(config, &files)?;
        }
    }
    let port = Port::open(config, listener);
    let search = Search {
        config,
        settings,
        files: &files,
        port: &port,
    };
    let mut reported: Option<Instant> = None;
    config.id = loop {
        let empty = match record {
            Record::Settled { id, .. } => break id,
            Record::Empty(empty) => empty,
        };
        match search.round(empty).await? {
            Ok(settled) => record = settled,
            Err(reason) => {
                if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                    tracing::info!("this server has no cluster yet: {reason}");
                    reported = Some(Instant::now());
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    files.clean_up()?;
    Ok(port)
}

struct Search<'a> {
    config: &'a ServerConfig,
    settings: &'a Settings,
    files: &'a Files,
    port: &'a Port,
}

impl Search<'_> {
    /// Asks all servers, and takes one step. Returns the new record, or the reason to try again.
    async fn round(&self, empty: Empty) -> Result<Result<Record, String>, Failure> {
        let Self { files, port, .. } = self;
        let servers = &self.settings.servers;
        let Some(own) = servers.iter().find(|one| one.peer() == port.own) else {
            panic!("the settings contain this server");
        };
        let ask = async |server: &Addresses| match server == own {
            true => Ok(port::Answer::Empty(empty)),
            false => (port.ask(&server.peer(), Question::Cluster).await)
                .map_err(|error| error.to_string()),
        };
        let answers = join_all(servers.iter().map(ask)).await;
        let mut failures = Vec::new();
        match step::next(self.settings, (own, empty.volume), &answers) {
            Step::Wait(reason) => return Ok(Err(reason)),
            Step::Found(volumes) => {
                let found = founding::found(self.config, self.settings, (own, empty), volumes);
                return found.await.map(Ok);
            }
            Step::Recover(id, cluster) => return files.settle(id, cluster).map(Ok),
            Step::Begin(id, cluster, others) => {
                for other in others {
                    match port.fetch_state(&other, &files.restored()).await {
                        Ok(()) => return files.settle(id, cluster).map(Ok),
                        Err(error) => failures.push(format!("{other}: {error}")),
                    }
                }
            }
            Step::Join(others) => {
                for other in others {
                    match port.ask(&other, Question::Add(own.clone())).await {
                        // A later round takes the id, because this change is not committed yet.
                        Ok(_) => return Ok(Err(format!("{other} adds it"))),
                        Err(error) => failures.push(format!("{other}: {error}")),
                    }
                }
            }
        }
        Ok(Err(format!("it cannot enter ({})", failures.join("; "))))
    }
}
