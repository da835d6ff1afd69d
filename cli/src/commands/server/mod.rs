//! `folkmoot server`: runs a server.

pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod join;

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::pin::pin;

use folkmoot_commit::COMMIT;
use folkmoot_http::{Http, Listeners, Monitor};
use folkmoot_proto::ServerId;
use folkmoot_proto::expected::Service;
use folkmoot_server::{
    Compiler, ConfigSource, Metrics, RunError, Server, ServerConfig, ServerOptions,
};
use tokio::signal::unix::{SignalKind, signal};

use self::config::ConfigFile;
use crate::auto;
use crate::connect::interrupt;
use crate::failure::{CONFIGURATION, Code, Failure, not_started};
use crate::former_leases;
use crate::hold::feature_level_max;
use crate::ui::{log, note};

/// The signals that would end a server by default. Tools for logs and reloads send the first three,
/// and a file that reaches its limit causes the last.
const IGNORED_SIGNALS: [i32; 4] = [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2, libc::SIGXFSZ];

pub(crate) async fn run(file: &ConfigFile, never_started: Vec<u64>) -> Result<(), Failure> {
    IGNORED_SIGNALS.into_iter().for_each(ignore);
    let mut interrupted = pin!(interrupt());
    let starting = async {
        let (mut config, settings) = file.read()?;
        let read = || file.read().ok()?.1;
        let port = match settings {
            Some(settings) => Some(auto::find_cluster(&mut config, settings, read).await?),
            None => None,
        };
        let services = services(&config, port.is_some() && auto::has_history());
        let never_started = never_started.into_iter().map(ServerId).collect();
        let started = start(config, never_started, Some(services), file.source()).await;
        // The data directory is damaged, or an earlier run has marked it as a copy or as lost.
        let needs_other_data = |it: &Failure| matches!(it.code, Code::Damaged | Code::Refused);
        match started {
            Ok(started) => Ok((started, port)),
            Err(failure) if port.is_some() && needs_other_data(&failure) => {
                Err(auto::advise_discarding(failure))
            }
            Err(failure) => Err(failure),
        }
    };
    // The handlers come first: process 1 of a container receives no signal without one. The data
    // directory survives an end at any moment of the start.
    let ((server, http, _monitor), port) = tokio::select! {
        biased;
        () = &mut interrupted => return Ok(()),
        server = starting => server?,
    };
    for url in http.iter().flat_map(Http::urls) {
        note(format!("the dashboard and the HTTP API are at {url}"));
    }
    note(format!(
        "server {} serves clients on {} and other servers on {}",
        server.server(),
        server.client_address(),
        server.peer_address()
    ));
    notify("READY=1");
    let (is_auto, entrance) = (port.is_some(), server.entrance());
    let displaced = async {
        match port {
            Some(port) => {
                auto::run(port, entrance, || {
                    file.read()
                        .ok()
                        .and_then(|(config, settings)| Some((config, settings?)))
                })
                .await
            }
            None => std::future::pending().await,
        }
    };
    let mut failure = None;
    let stopped = async {
        tokio::select! {
            () = interrupted => tracing::info!("a signal stops the server"),
            reason = displaced => failure = Some(reason),
        }
        notify("STOPPING=1");
        stop_http(http).await;
    };
    match server.run(stopped).await {
        Ok(()) => failure.map_or(Ok(()), Err),
        Err(error) if is_auto && error.advises_rebuild() => {
            Err(auto::advise_discarding(ended(error)))
        }
        Err(error) => Err(ended(error)),
    }
}

fn services(config: &ServerConfig, has_history: bool) -> Vec<Service> {
    let (zookeeper, http) = (config.zookeeper.as_ref(), config.http.as_ref());
    let is_on = |service: &Service| match service {
        Service::Backups => config.backups.is_some(),
        Service::Audit => config.audit.is_some(),
        Service::History => has_history,
        Service::Zookeeper => zookeeper.is_some_and(|table| table.listen.is_some()),
        Service::ZookeeperTls => zookeeper.is_some_and(|table| table.tls.is_some()),
        Service::Http => http.is_some_and(|table| table.listen.is_some()),
        Service::HttpTls => http.is_some_and(|table| table.tls.is_some()),
        Service::Monitor => config.monitor.is_some(),
    };
    Service::ALL.into_iter().filter(is_on).collect()
}

/// Stops the HTTP API while the server still runs, so that it can close its sessions.
pub(crate) async fn stop_http(http: Option<Http>) {
    if let Some(http) = http {
        http.stop().await;
    }
}

fn ignore(number: i32) {
    let Ok(mut signals) = signal(SignalKind::from_raw(number)) else {
        return;
    };
    tokio::spawn(async move {
        // A line about SIGXFSZ could cause the next one.
        while signals.recv().await.is_some() && number != libc::SIGXFSZ {
            tracing::info!("ignored signal {number}: a change of server.toml needs a restart");
        }
    });
}

/// Tells systemd the state of the server, if systemd has started it.
fn notify(state: &str) {
    let send = |name: &OsStr| -> io::Result<usize> {
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(name),
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(format!("{state}\n").as_bytes(), &address?)
    };
    if let Some(Err(error)) = std::env::var_os("NOTIFY_SOCKET").as_deref().map(send) {
        tracing::warn!("cannot send {state} to NOTIFY_SOCKET: {error}");
    }
}

/// Starts a server, and returns once it has loaded its data.
pub(crate) async fn start(
    config: ServerConfig,
    never_started: Vec<ServerId>,
    services: Option<Vec<Service>>,
    config_source: Option<Box<dyn ConfigSource>>,
) -> Result<(Server, Option<Http>, Option<Monitor>), Failure> {
    tokio::spawn(log::watch_writes());
    let monitor = config.monitor.as_ref().map(|monitor| monitor.listen);
    let metrics = monitor.map(|_| Metrics::new(&config, log::PROBLEMS.clone(), COMMIT));
    let monitor = monitor.zip(metrics.clone());
    let monitor = monitor.map(|(address, metrics)| Monitor::start(address, metrics));
    let monitor = monitor.transpose().map_err(not_started)?;
    if let Some(address) = monitor.as_ref().map(Monitor::address) {
        note(format!(
            "the monitor serves http://{address}/metrics, /livez and /readyz"
        ));
    }
    // Components are compiled in a child process of low priority, which runs this same program.
    let program = crate::own_program::path();
    let arguments = vec!["compile-component".into()];
    let options = ServerOptions {
        compiler: Some(Compiler::Child { program, arguments }),
        never_started,
        services,
        problems: log::PROBLEMS.clone(),
        metrics: metrics.clone(),
        commit: COMMIT,
        config_source,
        feature_level_max: feature_level_max()?,
        ..ServerOptions::default()
    };
    let start = move || {
        let listeners = Listeners::bind(&config)?;
        let excess_ms = former_leases::excess_timeout_ms(&config);
        let server = Server::start(config, options)?;
        if let Some(millis) = excess_ms {
            tokio::spawn(former_leases::record_timeout(server.entrance(), millis));
        }
        let http = listeners.map(|listeners| listeners.serve(server.entrance(), metrics));
        Ok((server, http.transpose()?, monitor))
    };
    let started = tokio::task::spawn_blocking(start).await;
    started
        .map_err(|error| Code::Panicked.because(error))?
        .map_err(not_started)
}

/// Converts the error with which a server stopped.
pub(crate) fn ended(error: RunError) -> Failure {
    let code = match &error {
        // Another start would end in the same way.
        RunError::Removed => Code::Removed,
        RunError::Replaced => Code::Replaced,
        RunError::DataLost { .. } => Code::DataLost,
        RunError::Outdated { .. } | RunError::KeyRevoked { .. } => {
            return Code::ServerEnded.because(error).with_exit(CONFIGURATION);
        }
        RunError::Copied { .. } => Code::CopiedData,
        _ => Code::ServerEnded,
    };
    code.because(error)
}
