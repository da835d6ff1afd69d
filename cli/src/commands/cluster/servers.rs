//! `folkmoot cluster add | replace | remove | move | transfer` and `folkmoot rebuild`: changes of
//! the servers while the cluster runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use folkmoot_client::{
    ChangeError, ClientConfig, Context, ServerChange, ServerStatus, change_servers, cluster_status,
    transfer_leadership,
};
use folkmoot_io::text;
use folkmoot_proto::ServerId;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::{ChangeRefused, ServerRole};
use folkmoot_server::{ServerConfig, set_data_aside};
use serde_json::json;

use crate::args::{self, Global};
use crate::commands::cluster;
use crate::commands::cluster::addresses::{Addresses, ServerSpec};
use crate::commands::cluster::init::{self, PRIVATE};
use crate::commands::cluster::invitation::{self, Invitation};
use crate::commands::cluster::pki::Authority;
use crate::commands::server;
use crate::commands::server::join::{self, Token};
use crate::connect;
use crate::failure::{CONFIGURATION, Failure, REFUSED};
use crate::ui::{Output, note};

/// The pause between two looks at the progress of a change.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Adds a server to the cluster, and writes its join token.
pub(crate) async fn add(
    global: &Global,
    options: args::AddServer,
    replaces: Option<ServerId>,
    out: Output,
) -> Result<(), Failure> {
    let directory = authority_directory(global, options.authority)?;
    // Everything that can be missing is read first, so that no server is added without a file.
    let authority = Authority::load(&directory)?;
    init::check_segment(options.segment_bytes)?;
    if replaces.is_some() && options.observer {
        let text = "an observer cannot replace a voter: add it, and remove the other server";
        return Err(Failure::configuration(text));
    }
    let named = options.out.as_ref().filter(|file| file.exists());
    if let Some(file) = named {
        let text = format!("{} exists already: choose another file", file.display());
        return Err(Failure::configuration(text));
    }
    let invitation =
        Invitation::prepare(global, (&authority, &directory), &options.address).await?;
    let change = ServerChange::Add {
        peer_address: options.address.peer(),
        client_address: options.address.client(),
        votes: !options.observer,
        replaces,
    };
    let server = change_servers(connect::config(global)?, change).await?;
    let file = options
        .out
        .unwrap_or_else(|| PathBuf::from(format!("server-{server}.join")));
    let spec = ServerSpec {
        id: server,
        addresses: options.address,
    };
    let seconds = options.valid_for;
    let invited = async {
        let status = committed(global, |members| members.contains(&server)).await?;
        let files = invitation.files(&spec, options.segment_bytes, &status)?;
        let valid_for = Duration::from_secs(seconds);
        let token = Token::issue(global, &authority, &status, server, files, valid_for).await?;
        let text = serde_json::to_string_pretty(&token).map_err(Failure::configuration)?;
        init::write(&file, text.as_bytes(), PRIVATE)?;
        Ok::<_, Failure>(status)
    };
    let status = invited.await.map_err(|failure| {
        failure.and(format!(
            "Server {server} may have been added. Before you try again, run `folkmoot cluster \
             remove {server}`"
        ))
    })?;
    update_contexts(global, &status);
    let shown = file.display();
    let time = match seconds {
        ..120 => format!("{seconds} s"),
        _ => format!("{} minutes", seconds / 60),
    };
    let lines = [
        &format!(
            "Added server {server}. Copy {shown} to its machine, and run there within {time}:"
        ),
        &format!("  folkmoot join {shown}"),
        "The token works once, but gives access to the cluster until it expires: keep it secret.",
    ];
    out.print_lines(lines, &json!({ "server": server, "file": file }))
}

/// Returns the directory that `folkmoot init` created, in which the authority of the cluster is:
/// the one that the operator has `named`, or that of the context.
pub(crate) fn authority_directory(
    global: &Global,
    named: Option<PathBuf>,
) -> Result<PathBuf, Failure> {
    if let Some(directory) = named {
        return Ok(directory);
    }
    let file = connect::context_file(global);
    let context = Context::load(file.as_deref())?;
    let directory = context.ca.parent().unwrap_or(Path::new("."));
    match directory.join("ca.key").exists() {
        true => Ok(directory.to_owned()),
        false => Err(Failure::configuration(format!(
            "{} does not contain ca.key, which is needed for new certificates: pass the directory \
             that `folkmoot init` created with --authority",
            directory.display()
        ))),
    }
}

/// Writes the present addresses to the context file that the command has used, and to the one
/// beside the cluster's authority. Other clients learn them from any server that they can still
/// reach.
fn update_contexts(global: &Global, leader: &ServerStatus) {
    if let Err(failure) = write_contexts(global, leader) {
        note(format!(
            "the addresses in the context file are out of date: {failure}"
        ));
    }
}

fn write_contexts(global: &Global, leader: &ServerStatus) -> Result<(), Failure> {
    if !global.endpoints.is_empty() {
        return Ok(());
    }
    let Some(used) = connect::context_file(global) else {
        return Ok(());
    };
    let context = Context::load(Some(&used))?;
    let beside = context.ca.with_file_name("context.toml");
    let endpoints = endpoints(leader);
    for file in [&used, &beside] {
        let Ok(text) = text::read(file) else {
            continue;
        };
        let comments: String = text
            .split_inclusive('\n')
            .take_while(|line| line.starts_with('#'))
            .collect();
        let mut table: toml::Table = toml::from_str(&text).map_err(Failure::configuration)?;
        table.insert("endpoints".to_owned(), endpoints.clone().into());
        let text = toml::to_string(&table).map_err(Failure::configuration)?;
        let partial = file.with_extension(format!("partial-{}", std::process::id()));
        fs::write(&partial, format!("{comments}{text}"))
            .and_then(|()| fs::rename(&partial, file))
            .map_err(|error| Failure::file(file, &error))?;
    }
    Ok(())
}

/// Returns the addresses for clients. A server that is being replaced is left out, unless no other
/// voter remains through which clients could find the cluster meanwhile.
fn endpoints(leader: &ServerStatus) -> Vec<String> {
    let members = || leader.members.iter().flatten();
    let stays = |server: &ServerId| members().all(|other| other.replaces != Some(*server));
    let has_others = leader.voters.iter().any(stays);
    let listed = members().filter(|member| stays(&member.server) || !has_others);
    listed.map(|member| member.client_address.clone()).collect()
}

async fn leader(config: &ClientConfig) -> Result<ServerStatus, Failure> {
    let endpoints = cluster_status(config.clone()).await?;
    let leader = cluster::leader(&endpoints).cloned();
    leader.ok_or_else(|| ChangeError::NoLeader.into())
}

/// Starts a server with an empty data directory, if the cluster works without its data.
pub(crate) async fn rebuild(global: &Global, file: &Path, only_files: bool) -> Result<(), Failure> {
    let config = ServerConfig::from_file(file).map_err(Failure::configuration)?;
    let bytes = config
        .read_bootstrap()
        .map_err(|error| Failure::file(&config.bootstrap, &error))?;
    let bootstrap = Bootstrap::from_bytes(&bytes);
    let own = bootstrap.map_err(Failure::configuration)?.cluster;
    let endpoints = cluster_status(connect::config(global)?).await?;
    let answered = endpoints
        .iter()
        .filter_map(|endpoint| endpoint.status.as_ref().ok());
    let others = answered.filter(|other| other.server != config.id && other.role != "recovering");
    let working: Vec<_> = others.map(|other| other.server).collect();
    let is_spare = cluster::leader(&endpoints)
        .is_some_and(|leader| leader.cluster == own && is_quorum(leader, &working));
    if !is_spare {
        let text = format!(
            "the data of server {} is needed until the other servers of cluster {own} are a majority \
             with a leader: see `folkmoot cluster status`",
            config.id
        );
        return Err(Failure::new(REFUSED, "data-needed", text));
    }
    let aside = set_data_aside(&config.data).map_err(|error| {
        let mut failure = server::not_started(error);
        failure.exit = CONFIGURATION;
        failure
    })?;
    note(format!(
        "Moved the former data to {}. Delete it once the server votes again.",
        aside.display()
    ));
    match only_files {
        true => Ok(()),
        false => server::run(file, Vec::new()).await,
    }
}

/// Returns whether the `working` servers are a majority of the voters. While the voters change,
/// they must also be a majority of the former ones (rule R45).
fn is_quorum(leader: &ServerStatus, working: &[ServerId]) -> bool {
    // A demoted server can be running, but has lost the data with which it voted.
    let counts = |id: &&ServerId| {
        let mut members = leader.members.iter().flatten();
        working.contains(id)
            && !members.any(|of| of.server == **id && of.role == ServerRole::Demoted.name())
    };
    let is_majority = |voters: &[ServerId]| 2 * voters.iter().filter(counts).count() > voters.len();
    let roles = [ServerRole::Voter, ServerRole::Leaving, ServerRole::Demoted].map(ServerRole::name);
    // Version 1 of the protocol reports no members, and cannot change them.
    let former = leader.members.as_ref().map(|members| {
        let former = members
            .iter()
            .filter(|member| roles.contains(&member.role.as_str()));
        former.map(|member| member.server).collect::<Vec<_>>()
    });
    is_majority(&leader.voters) && former.is_none_or(|former| is_majority(&former))
}

/// Removes a server, and waits until it has left.
pub(crate) async fn remove(
    global: &Global,
    server: ServerId,
    accept_fewer_failures: bool,
    out: Output,
) -> Result<(), Failure> {
    let change = ServerChange::Remove {
        server,
        accept_fewer_failures,
    };
    let changed = change_servers(connect::config(global)?, change).await;
    changed.map_err(|error| match error {
        ChangeError::Refused {
            refused: ChangeRefused::FewerFailures { .. },
        } => Failure::from(error).and("Add a server first, or pass --accept-fewer-failures"),
        error => error.into(),
    })?;
    let status = committed(global, |members| !members.contains(&server)).await?;
    update_contexts(global, &status);
    if let Err(failure) = join::clean_up(global, &status).await {
        note(format!(
            "cannot delete the secrets of unused join tokens: {failure}"
        ));
    }
    let text = format!("Removed server {server}. Its process ends by itself.");
    out.print(&text, &json!({ "removed": server }))
}

/// Waits until the leader has committed servers of which `is_done` holds, and returns its status.
/// The leader can change meanwhile.
async fn committed(
    global: &Global,
    is_done: impl Fn(&[ServerId]) -> bool,
) -> Result<ServerStatus, Failure> {
    let config = connect::config(global)?;
    let until = tokio::time::Instant::now() + connect::timeout(global);
    // The last entry when the servers were first as expected, and the term.
    let mut seen = None;
    let mut reported = Vec::new();
    loop {
        if let Ok(leader) = leader(&config).await {
            let members = leader.members.iter().flatten();
            let members: Vec<_> = members.map(|member| member.server).collect();
            let position = (leader.term, leader.last_index);
            seen = seen.filter(|(term, _)| *term == leader.term);
            match is_done(&members) {
                true => _ = seen.get_or_insert(position),
                false => seen = None,
            }
            if seen.is_some_and(|(_, last)| leader.commit_index >= last) {
                return Ok(leader);
            }
            let progress = cluster::advice(&leader);
            progress
                .iter()
                .filter(|line| !reported.contains(*line))
                .for_each(note);
            reported = progress;
        }
        if tokio::time::Instant::now() >= until {
            let text = "the change has not ended in time: see `folkmoot cluster status`";
            return Err(Failure::new(crate::failure::UNKNOWN, "in-progress", text));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Changes the addresses of a server.
pub(crate) async fn move_server(
    global: &Global,
    server: ServerId,
    to: Addresses,
    out: Output,
) -> Result<(), Failure> {
    let (leader, _) = invitation::survey(&connect::config(global)?).await?;
    invitation::check_family(&leader, &to, Some(server))?;
    let change = ServerChange::Move {
        server,
        peer_address: to.peer(),
        client_address: to.client(),
    };
    change_servers(connect::config(global)?, change).await?;
    update_contexts(global, &committed(global, |_| true).await?);
    let text = format!(
        "The others use the new addresses of server {server} from now on. Change `advertise` and \
         `listen` in its server.toml, and restart it."
    );
    out.print(&text, &json!({ "moved": server }))
}

/// Transfers the leadership, and waits until another server leads.
pub(crate) async fn transfer(
    global: &Global,
    to: Option<ServerId>,
    out: Output,
) -> Result<(), Failure> {
    let config = connect::config(global)?;
    let ServerStatus {
        server: before,
        voters,
        ..
    } = leader(&config).await?;
    if let Some(to) = to.filter(|to| !voters.contains(to)) {
        let text = format!("server {to} is not a voter, and cannot lead: choose another one");
        return Err(Failure::new(REFUSED, "not-transferred", text));
    }
    if to == Some(before) {
        let text = format!("Server {before} leads already.");
        return out.print(&text, &json!({ "leader": before }));
    }
    transfer_leadership(config.clone(), to).await?;
    let until = tokio::time::Instant::now() + connect::timeout(global);
    loop {
        if let Ok(leader) = leader(&config).await
            && leader.server != before
        {
            let text = format!("Server {} leads now.", leader.server);
            return out.print(&text, &json!({ "leader": leader.server }));
        }
        if tokio::time::Instant::now() >= until {
            return Err(Failure::new(
                REFUSED,
                "not-transferred",
                format!("server {before} still leads: see `folkmoot cluster status`"),
            ));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cluster::tests::leader_of;

    #[test]
    fn r45_a_rebuild_needs_both_majorities() {
        let suffice = |roles: &[&str], working: &[u64]| {
            let working: Vec<_> = working.iter().copied().map(ServerId).collect();
            is_quorum(&leader_of(roles), &working)
        };
        let stable = ["voter", "voter", "voter", "learner"];
        assert!(suffice(&stable, &[1, 2]));
        assert!(!suffice(&stable, &[1, 4]));
        // A server can be listed under several addresses.
        assert!(!suffice(&stable, &[1, 1]));

        let joint = ["voter", "voter", "leaving", "joining"];
        assert!(suffice(&joint, &[1, 3, 4]));
        assert!(!suffice(&joint, &[1, 4]));
        assert!(!suffice(&joint, &[1, 3]));

        let wiped = ["voter", "voter", "voter", "demoted"];
        assert!(suffice(&wiped, &[1, 2, 3]));
        assert!(!suffice(&wiped, &[1, 2, 4]));
    }
}
