//! `folkmoot server`: runs a server.

use std::future::ready;
use std::path::Path;
use std::pin::pin;

use folkmoot_proto::ServerId;
use folkmoot_server::{Compiler, RunError, Server, ServerConfig, ServerOptions, StartError};
use sd_notify::NotifyState;

use crate::connect::interrupt;
use crate::failure::{CONFIGURATION, Failure, REFUSED};
use crate::output::note;

pub(crate) async fn run(config: &Path, never_started: Vec<u64>) -> Result<(), Failure> {
    let config = ServerConfig::from_file(config).map_err(Failure::configuration)?;
    let never_started = never_started.into_iter().map(ServerId).collect();
    let server = start(config, never_started).await?;
    note(format!(
        "server {} serves clients on {} and other servers on {}",
        server.server(),
        server.client_address(),
        server.peer_address()
    ));
    let stopped = async {
        let mut interrupted = pin!(interrupt());
        // The first poll begins to handle signals, which systemd may send once the server is ready.
        tokio::select! {
            biased;
            () = &mut interrupted => return,
            () = ready(()) => {}
        }
        // This has no effect unless systemd started the server, and fails only if systemd has gone.
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        interrupted.await;
        let _ = sd_notify::notify(&[NotifyState::Stopping]);
    };
    server.run(stopped).await.map_err(ended)
}

/// Starts a server, and returns once it has loaded its data.
pub(crate) async fn start(
    config: ServerConfig,
    never_started: Vec<ServerId>,
) -> Result<Server, Failure> {
    // Components are compiled in a child process of low priority, which runs this same program.
    let program = std::env::current_exe().map_err(|error| {
        Failure::configuration(format!(
            "cannot determine the path of this program: {error}"
        ))
    })?;
    let arguments = vec!["compile-component".into()];
    let options = ServerOptions {
        compiler: Some(Compiler::Child { program, arguments }),
        never_started,
        ..ServerOptions::default()
    };
    let started = tokio::task::spawn_blocking(move || Server::start(config, options)).await;
    started
        .map_err(|error| Failure::new(REFUSED, "panicked", error))?
        .map_err(not_started)
}

pub(crate) fn not_started(error: StartError) -> Failure {
    let (exit, code) = match &error {
        StartError::PortTaken { .. } => (CONFIGURATION, "port-taken"),
        StartError::DataDirInUse { .. } => (CONFIGURATION, "data-dir-in-use"),
        StartError::OtherCluster { .. } => (CONFIGURATION, "other-cluster"),
        StartError::OtherServer { .. } => (CONFIGURATION, "other-server"),
        StartError::LaterFormat { .. } => (CONFIGURATION, "later-format"),
        StartError::Damaged { .. } => (REFUSED, "damaged"),
        StartError::DiskFull { .. } => (REFUSED, "disk-full"),
        StartError::Thread { .. } | StartError::PluginHost { .. } => (REFUSED, "not-started"),
        _ => (CONFIGURATION, "configuration"),
    };
    Failure::new(exit, code, error)
}

/// Converts the error with which a server stopped.
pub(crate) fn ended(error: RunError) -> Failure {
    let (exit, code) = match &error {
        // Another start would end in the same way.
        RunError::Removed => (CONFIGURATION, "removed"),
        RunError::Replaced => (CONFIGURATION, "replaced"),
        RunError::DataLost { .. } => (CONFIGURATION, "data-lost"),
        _ => (REFUSED, "server-ended"),
    };
    Failure::new(exit, code, error)
}
