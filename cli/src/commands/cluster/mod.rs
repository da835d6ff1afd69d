//! `folkmoot cluster`, with `status` and `upgrade-check`: the servers, and what to do if something
//! is wrong.

pub(crate) mod args;
pub(crate) mod certificate;
pub(crate) mod init;
mod limits;
pub(crate) mod servers;

use std::collections::BTreeMap;
use std::path::Path;

use folkmoot_admin::Admin;
use folkmoot_admin::access::SHORT_KEY_DIGITS;
use folkmoot_admin::servers::Changed;
use folkmoot_admin::status::{
    Assessment, ConsensusRole, Endpoint, Observation, PlannedRestart, SETTLE, Server, ServerRole,
    Topic, Verdict, Versions,
};
use folkmoot_proto::ServerId;
use folkmoot_proto::cluster::Amendment;

use crate::args::{Format, Global};
use crate::commands::server::config::ConfigFile;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};
use crate::{auto, connect};
use args::{Cluster, ClusterOptions};

const HEADINGS: [&str; 15] = [
    "ENDPOINT", "SERVER", "ROLE", "TERM", "LEADER", "COMMIT", "BEHIND", "ZXID", "HASH", "SESSIONS",
    "NODES", "WATCHES", "VERSION", "BUILD", "KEY",
];

pub(crate) async fn run(
    global: &Global,
    options: ClusterOptions,
    out: Output,
) -> Result<(), Failure> {
    // Their authority can be a new one, whose `root` would not trust the servers yet.
    let signs = matches!(
        options.command,
        Cluster::Add(_) | Cluster::Replace { .. } | Cluster::RotateCertificates { .. }
    );
    let global = certificate::as_root(global, options.authority.as_deref().filter(|_| !signs))?;
    let result = run_command(&global, options.command, out).await;
    result.map_err(|failure| certificate::explain_denial(failure, !signs))
}

async fn run_command(global: &Global, command: Cluster, out: Output) -> Result<(), Failure> {
    match command {
        Cluster::Status { require_healthy } => status(global, require_healthy, out).await,
        Cluster::UpgradeCheck {
            config,
            set,
            lock_out_clients,
            present,
        } => {
            let next = config.map(|path| ConfigFile::with(&path, set));
            check_upgrade(global, next, present.as_deref(), lock_out_clients, out).await
        }
        Cluster::Add(options) => servers::add(global, options, None, out).await,
        Cluster::Replace { server, by } => {
            servers::add(global, by, Some(ServerId(server)), out).await
        }
        Cluster::Remove {
            server,
            accept_fewer_failures,
        } => {
            let (admin, server) = (admin(global)?, ServerId(server));
            admin.remove_server(server, accept_fewer_failures).await?;
            let text = format!("Removed server {server}. Its process ends by itself.");
            out.print(&text, &Changed::Removed(server))
        }
        Cluster::Retire { service } => servers::retire(global, service, out).await,
        Cluster::Move { server, to } => {
            admin(global)?.move_server(ServerId(server), &to).await?;
            let text = format!(
                "The others use the new addresses of server {server} from now on. Unless it runs there \
                 already, change `advertise` and `listen` in its server.toml, and restart it."
            );
            out.print(&text, &Changed::Moved(ServerId(server)))
        }
        Cluster::EndWait => {
            admin(global)?.amend(Amendment::EndWait).await?;
            let text = "The cluster no longer waits for former leases.";
            out.print(text, &BTreeMap::from([("waits_for_leases", false)]))
        }
        Cluster::RaiseLimit { name, value } => limits::raise(global, &name, &value, out).await,
        Cluster::RotateCertificates { authority } => {
            certificate::rotate(global, authority, out).await
        }
        Cluster::Transfer { to } => {
            let (before, leader) = admin(global)?.transfer(to.map(ServerId)).await?;
            let when = if leader == before { "already" } else { "now" };
            let text = format!("Server {leader} leads {when}.");
            out.print(&text, &Changed::Leader(leader))
        }
    }
}

/// Returns the access to the cluster that the options name.
pub(crate) fn admin(global: &Global) -> Result<Admin<'static>, Failure> {
    Ok(Admin {
        config: connect::config(global)?,
        context: connect::context_file(global).filter(|_| global.endpoints.is_empty()),
        note: &note,
    })
}

/// An element of the status in JSON. That document is a list, so each element has the cluster's verdict.
#[derive(serde::Serialize)]
struct Judged<'a> {
    #[serde(flatten)]
    endpoint: &'a Endpoint,
    verdict: Verdict,
}

async fn status(global: &Global, require_healthy: bool, out: Output) -> Result<(), Failure> {
    let seen = admin(global)?.observe(SETTLE).await?;
    let Assessment {
        headline,
        advice,
        failure,
        ..
    } = seen.assess();
    let (endpoints, verdict) = (&seen.status.endpoints, headline.verdict);
    let rows: Vec<_> = endpoints.iter().map(|asked| row(asked, &seen)).collect();
    let judged = endpoints
        .iter()
        .map(|endpoint| Judged { endpoint, verdict });
    out.table(&HEADINGS, &rows, &Vec::from_iter(judged))?;
    if out.format == Format::Text {
        note(format!("{}.", headline.title));
        // An error has the details itself.
        let attention = headline.attention.iter().filter(|_| failure.is_none());
        let is_new = |text: &&String| !advice.iter().any(|one| one.message.contains(*text));
        attention.filter(is_new).cloned().for_each(note);
    }
    for advice in advice {
        if out.format == Format::Text || advice.topic <= Topic::DiskFull {
            let mut teams = headline.teams.iter();
            match teams.any(|text| advice.message.starts_with(text)) {
                true => note(format!("{} (concerns a team)", advice.message)),
                false => note(advice.message),
            }
        }
    }
    match failure {
        Some(failure) => Err(connect::add_endpoint_hint(global, failure)),
        None if require_healthy && headline.verdict != Verdict::Healthy => {
            let failure = Code::NotReady.because("the cluster needs attention:");
            Err(failure.and_all(headline.attention))
        }
        None => Ok(()),
    }
}

async fn check_upgrade(
    global: &Global,
    next: Option<ConfigFile>,
    present: Option<&Path>,
    locks_out_clients: bool,
    out: Output,
) -> Result<(), Failure> {
    let next = next.map(|file| file.read()).transpose()?;
    for mistake in next.iter().flat_map(|(config, _)| &config.mistakes) {
        note(format!("warning: {mistake}"));
    }
    let mut restart = PlannedRestart::default();
    restart.may_lock_out = locks_out_clients;
    restart.external_prefixes = next.as_ref().map(|(config, _)| {
        let authorities = config.tls.client_authority.iter();
        authorities.map(|it| it.prefix.clone()).collect()
    });
    let proceed = |reason| {
        let versions = BTreeMap::new();
        out.print(
            &format!("The change can proceed: {reason}."),
            &Versions { versions },
        )
    };
    if present.is_some_and(|file| file.try_exists().is_ok_and(|exists| !exists)) {
        return proceed("no server is installed yet");
    }
    connect::require_operator_secret()?;
    let admin = admin(global)?;
    if let Some((_, Some(settings))) = next
        && let Some(reason) = auto::check_change(&admin, (present, &settings)).await?
    {
        return proceed(reason);
    }
    let ready = admin.check_restart(&restart).await;
    let ready = ready.map_err(|failure| connect::add_endpoint_hint(global, failure))?;
    let runs = |(server, version)| format!("server {server} runs {version}");
    let listed: Vec<_> = ready.versions.iter().map(runs).collect();
    let text = format!("One server can be stopped: {}.", listed.join(", "));
    out.print(&text, &ready)
}

/// Returns the role of a server. Only voters are shown as followers.
fn role(server: &Server) -> String {
    match server.listed(server.server) {
        Some(own) if server.role == ConsensusRole::Follower && own.role != ServerRole::Voter => {
            own.role.to_string()
        }
        _ => server.role.to_string(),
    }
}

fn row(endpoint: &Endpoint, seen: &Observation) -> Vec<String> {
    let status = &seen.status;
    let (name, none) = (endpoint.endpoint.clone(), || "-".to_owned());
    let key = status.key_at(endpoint).map_or_else(none, |key| {
        key.to_string().chars().take(SHORT_KEY_DIGITS).collect()
    });
    let Some(server) = endpoint.server() else {
        let role = match seen.has_declined(&name) {
            true => "not-ready",
            false if seen.has_refused(&name) => "refuses",
            false => "unreachable",
        };
        let mut row = vec![name, none(), role.to_owned()];
        row.resize(HEADINGS.len() - 1, none());
        row.push(key);
        return row;
    };
    let leader = status.leader();
    let behind = leader.map(|leader| leader.commit_index.0.saturating_sub(server.applied_index.0));
    vec![
        name,
        server.server.to_string(),
        role(server),
        server.term.to_string(),
        server.leader.map_or_else(none, |leader| leader.to_string()),
        server.commit_index.to_string(),
        behind.map_or_else(none, |behind| behind.to_string()),
        server.applied_zxid.to_string(),
        server.state_hash.clone(),
        server.sessions.to_string(),
        server.nodes.to_string(),
        server.watches.to_string(),
        server.version.clone(),
        server.commit.clone().unwrap_or_else(none),
        key,
    ]
}
