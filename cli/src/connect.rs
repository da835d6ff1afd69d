//! Opens a session for the duration of a command.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use folkmoot_admin::retry::retry_transient;
use folkmoot_client::{
    Client, ClientConfig, ConnectError, ContextChoice, Session, SessionId, cluster_report,
    default_context,
};
use folkmoot_core::execution::RESERVE_PROGRAM;
use folkmoot_proto::access::ROOT;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::AttachRefused;
use folkmoot_server::{Entrance, Presented};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout_at};

use crate::args::Global;
use crate::failure::{Code, Failure, INTERRUPTED};
use crate::ui::{Output, log};

/// The time limit for closing a session at the end. After that, the session is left to expire.
pub(crate) const CLOSE_WITHIN: Duration = Duration::from_secs(2);
/// The time for which a local read waits for a session. An election takes less.
const ELECTION: Duration = Duration::from_secs(3);
/// The time limit for a server's requests to its own cluster.
const OWN_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two searches for a server without a leader.
const SEARCH_EVERY: Duration = Duration::from_millis(500);

/// Returns the client configuration given by options, environment and context file.
pub(crate) fn config(global: &Global) -> Result<ClientConfig, Failure> {
    if let Some(root) = &global.root {
        return Ok(with_timeouts(global, root.clone()));
    }
    let endpoints_alone = !global.endpoints.is_empty()
        && global.context.is_none()
        && [&global.ca, &global.certificate, &global.key] == [&None, &None, &None];
    if endpoints_alone && !default_context().is_some_and(|file| file.exists()) {
        return Err(Failure::configuration(
            "no client certificate is configured: pass --ca, --certificate and --key, or --context \
             with the context.toml that `folkmoot init` created",
        ));
    }
    let mut choice = ContextChoice {
        endpoints: global.endpoints.clone(),
        context: global.context.clone(),
        ca: global.ca.clone(),
        certificate: global.certificate.clone(),
        key: global.key.clone(),
    };
    if let Some(directory) = operator(global) {
        // A Secret of `kubectl create secret tls` has no authority.
        let authority = Some(directory.join("ca.crt")).filter(|file| file.exists());
        choice.ca = authority.or(choice.ca);
        choice.certificate = Some(directory.join("tls.crt"));
        choice.key = Some(directory.join("tls.key"));
    }
    Ok(with_timeouts(global, choice.resolve()?))
}

/// Returns the directory with the operator's certificate in a pod of the chart, unless the command names
/// another one. It is empty with Secrets of an earlier release, which the shared certificate then serves.
fn operator(global: &Global) -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os("FOLKMOOT_OPERATOR")?);
    let shared = ["ca.crt", "tls.crt", "tls.key"]
        .map(|file| Some(directory.with_file_name("client").join(file)));
    let is_default = global.context.is_none()
        && [&global.ca, &global.certificate, &global.key] == shared.each_ref();
    (is_default && directory.join("tls.key").exists()).then_some(directory)
}

/// Fails if the chart names a Secret for the operator that has no key. A server's pod would not start.
pub(crate) fn require_operator_secret() -> Result<(), Failure> {
    let directory = PathBuf::from(std::env::var_os("FOLKMOOT_OPERATOR").unwrap_or_default());
    match std::env::var("FOLKMOOT_OPERATOR_SECRET") {
        Ok(secret) if !directory.join("tls.key").exists() => Err(Code::NotReady.because(format!(
            "the Secret {secret} of tls.operatorSecret does not exist, or has no tls.key: create it \
             before this change"
        ))),
        _ => Ok(()),
    }
}

/// Returns the path of the context file, which need not exist.
pub(crate) fn context_file(global: &Global) -> Option<PathBuf> {
    global.context.clone().or_else(default_context)
}

/// Returns the variables with which a child process gets the configuration of [`config`], in any
/// directory and with any home.
///
/// They do not repeat the contents of the context file. Those would override the file of a child
/// that chooses another cluster with `--context`.
pub(crate) fn variables(global: &Global) -> Result<Vec<(&'static str, OsString)>, Failure> {
    let default = || default_context().filter(|file| file.exists());
    let files = [
        ("FOLKMOOT_CONTEXT", global.context.clone().or_else(default)),
        ("FOLKMOOT_CA", global.ca.clone()),
        ("FOLKMOOT_CERTIFICATE", global.certificate.clone()),
        ("FOLKMOOT_KEY", global.key.clone()),
    ];
    let mut variables = Vec::new();
    for (name, file) in files {
        if let Some(file) = file {
            let file = std::path::absolute(&file).map_err(|error| Failure::file(&file, &error))?;
            variables.push((name, file.into()));
        }
    }
    if !global.endpoints.is_empty() {
        variables.push(("FOLKMOOT_ENDPOINTS", global.endpoints.join(",").into()));
    }
    Ok(variables)
}

/// Applies the options `--timeout` and `--session-timeout`.
pub(crate) fn with_timeouts(global: &Global, mut config: ClientConfig) -> ClientConfig {
    config.connect_timeout = timeout(global);
    config
        .session_timeout(Duration::from_secs_f64(global.session_timeout))
        .request_timeout(timeout(global))
}

pub(crate) fn timeout(global: &Global) -> Duration {
    Duration::from_secs_f64(global.timeout)
}

/// The handling of SIGINT and SIGTERM while a command has a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interrupts {
    /// They close the session and end the command.
    End,
    /// The command has its own handlers.
    HandledByCommand,
}

/// Runs `body` with a new session, and closes the session afterwards, even after an error.
pub(crate) async fn with_session<T>(
    global: &Global,
    interrupts: Interrupts,
    body: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    with_session_of(global, config(global)?, interrupts, body).await
}

/// Does the same as [`with_session`], with another configuration than that of the options.
pub(crate) async fn with_session_of<T>(
    global: &Global,
    config: ClientConfig,
    interrupts: Interrupts,
    body: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let body = async |_: &Client, session: &Session| body(session).await;
    run_and_close(open(global, config), interrupts, body).await
}

/// Does the same as [`with_session`], for a command that can need further sessions.
pub(crate) async fn with_client<T>(
    global: &Global,
    body: impl AsyncFnOnce(&Client, &Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    run_and_close(open(global, config(global)?), Interrupts::End, body).await
}

/// Does the same as [`with_session`]. But if the command `is_local_read` and gets no session, it reads at a
/// server without a leader, and its output is marked as stale.
pub(crate) async fn with_session_or_stale<T>(
    global: &Global,
    interrupts: Interrupts,
    is_local_read: bool,
    body: impl AsyncFnOnce(&Session, Output) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let config = config(global)?;
    let explain = |failure: Failure| {
        match is_local_read && failure.code == Code::NoLeader {
        true => {
            failure.and("Raise --timeout for slow disks. If the server has restarted and cannot restore its last state, it needs a leader once before it answers local reads")
        }
        false => failure,
    }
    };
    let opening = async {
        tokio::select! {
            biased;
            opened = open(global, config.clone()) => opened.map_err(explain),
            reader = Box::pin(find_leaderless(global, &config)), if is_local_read => Ok(reader),
        }
    };
    let marked = async |_: &Client, session: &Session| {
        let (format, is_stale) = (global.output, session.id() == SessionId::ZERO);
        match body(session, Output { format, is_stale }).await {
            result if !is_stale => result,
            Ok(value) => {
                let text = "warning: the server has no leader, so this answer can be stale: see `folkmoot cluster status`";
                log::line(tracing::Level::WARN, text);
                Ok(value)
            }
            Err(_) if session.state() > folkmoot_client::SessionState::LeaseExpired => {
                Err(Code::NoLeader
                    .because("the server without a leader has stopped answering: try again"))
            }
            Err(failure) => {
                Err(failure.and("The server has no leader, so this answer can be stale"))
            }
        }
    };
    run_and_close(opening, interrupts, marked).await
}

/// Waits until a server accepts reads without a session. [`open`] has the time limit and the errors.
async fn find_leaderless(global: &Global, config: &ClientConfig) -> (Client, Session) {
    let patience = match global.prefers_stale {
        true => SEARCH_EVERY,
        false => ELECTION,
    };
    tokio::time::sleep(patience.min(config.connect_timeout / 2)).await;
    loop {
        // With the client of the session, each would move the other to another server.
        if let Ok(client) = Client::connect(config.clone()).await {
            match client.read_without_leader().await {
                Ok(reader) => return (client, reader),
                Err(_) => client.close().await,
            }
        }
        tokio::time::sleep(SEARCH_EVERY).await;
    }
}

async fn run_and_close<T>(
    opening: impl Future<Output = Result<(Client, Session), Failure>>,
    interrupts: Interrupts,
    body: impl AsyncFnOnce(&Client, &Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    if interrupts == Interrupts::End {
        tokio::spawn(force_exit_after_interrupt());
    }
    let (client, session) = tokio::select! {
        opened = opening => opened?,
        () = interrupt() => return Err(Failure::interrupted()),
    };
    let result = tokio::select! {
        result = body(&client, &session) => result,
        () = interrupt(), if interrupts == Interrupts::End => Err(Failure::interrupted()),
    };
    let result = result.map_err(|failure| failure.in_session(&session));
    close(&session).await;
    client.close().await;
    result
}

/// Connects to the cluster, and opens a session.
pub(crate) async fn open(
    global: &Global,
    config: ClientConfig,
) -> Result<(Client, Session), Failure> {
    let hint = |error| add_endpoint_hint(global, Failure::from(error));
    let (began, after) = (Instant::now(), config.connect_timeout);
    let client = connect(&config).await.map_err(hint)?;
    let opening = async {
        match client.open_session().await {
            Err(ConnectError::Refused(AttachRefused::TooManySessions))
                if global.may_use_reserve =>
            {
                // In a box, because it would enlarge the future of every command.
                Box::pin(client.open_session_as(RESERVE_PROGRAM)).await
            }
            opened => opened,
        }
    };
    // The library counts its own limit from now, and has the better errors, so it gets a little more.
    let opened = timeout_at(began + after + Duration::from_secs(1), opening).await;
    match opened.unwrap_or(Err(ConnectError::NoLeader { after })) {
        Ok(session) => Ok((client, session)),
        Err(error @ ConnectError::Refused(AttachRefused::TooManySessions)) => {
            let explained = limit_of_sessions(config).await;
            Err(explained.map_or_else(|| hint(error), |text| Code::SessionRefused.because(text)))
        }
        Err(error) => Err(hint(error)),
    }
}

/// Returns a client with all permissions, for the server in this process.
pub(crate) fn within_server(entrance: &Entrance) -> Result<Client, Failure> {
    let admitted = entrance.admit(Presented::Nothing(ROOT), ([127, 0, 0, 1], 0).into());
    let admitted = admitted.map_err(|refusal| Failure::configuration(refusal.message))?;
    let config = ClientConfig::for_pipes(OWN_TIMEOUT, OWN_TIMEOUT);
    let entrance = entrance.clone();
    Ok(Client::over_pipes(config, move || {
        entrance.connect(&admitted)
    }))
}

/// Connects, and tries again within `--timeout`: the servers may be starting.
async fn connect(config: &ClientConfig) -> Result<Client, ConnectError> {
    let until = Instant::now() + config.connect_timeout;
    let mut connected = Client::connect(config.clone()).await;
    while connected.as_ref().is_err_and(ConnectError::is_retryable) {
        let again = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            Client::connect(config.clone()).await
        };
        match timeout_at(until, again).await {
            Ok(result) => connected = result,
            Err(_) => break,
        }
    }
    connected
}

/// Returns which limit has refused a session, because the refusal itself has no room for that.
async fn limit_of_sessions(config: ClientConfig) -> Option<String> {
    let mut reports = cluster_report(config).await.ok()?.into_iter();
    let (status, health) = reports.find_map(|one| one.endpoint.status.ok().zip(one.health))?;
    let limit = Bootstrap::from_bytes(&health.bootstrap)
        .ok()?
        .limits
        .sessions_max;
    Some(match status.sessions < u64::from(limit) {
        true => {
            "a role of this identity has as many sessions as its `sessions` permits: find them \
                 with `folkmoot session list` and end some, or have the limit in `folkmoot quota \
                 list` raised"
                .to_owned()
        }
        // The limit was raised, and only a session could read its value.
        false if status.sessions > u64::from(limit) => format!(
            "the cluster has {} sessions, and has reached its `sessions_max` or the `sessions` of \
             a role of this identity: close one, or have the limit raised",
            status.sessions
        ),
        false => format!(
            "the cluster has the {limit} sessions that its `sessions_max` permits: close one, or \
             try again later"
        ),
    })
}

/// Closes a session, or leaves it to expire: the result of a command does not depend on it.
pub(crate) async fn close(session: &Session) {
    if session.denial().is_none() {
        let _ = tokio::time::timeout(CLOSE_WITHIN, session.close()).await;
    }
}

/// Exits some seconds after an interrupt, in case the command is still blocked on its output.
async fn force_exit_after_interrupt() {
    interrupt().await;
    tokio::time::sleep(2 * CLOSE_WITHIN).await;
    std::process::exit(INTERRUPTED.into());
}

/// If no server can be reached, adds the file that the addresses come from, unless they were given
/// as endpoints.
pub(crate) fn add_endpoint_hint(global: &Global, failure: Failure) -> Failure {
    if failure.code == Code::NoServerReachable && global.endpoints.is_empty() {
        let (file, advice) = match (&global.context, default_context()) {
            (Some(file), _) => (file.clone(), ""),
            (None, Some(file)) => (
                file,
                ": start `folkmoot dev` again, or choose another cluster with --context",
            ),
            (None, None) => return failure,
        };
        return failure.and(format!(
            "The addresses come from {}{advice}",
            file.display()
        ));
    }
    failure
}

/// Returns when the process receives SIGINT or SIGTERM.
pub(crate) async fn interrupt() {
    let signals = (
        signal(SignalKind::interrupt()),
        signal(SignalKind::terminate()),
    );
    let (Ok(mut interrupted), Ok(mut terminated)) = signals else {
        // Without a handler, the signals end the process.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupted.recv() => {}
        _ = terminated.recv() => {}
    }
}
