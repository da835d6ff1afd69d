//! `folkmoot cluster status` and `upgrade-check`: the servers, and what to do if something is
//! wrong.

pub(crate) mod addresses;
pub(crate) mod certificate;
pub(crate) mod directory;
mod health;
pub(crate) mod init;
pub(crate) mod invitation;
pub(crate) mod pki;
pub(crate) mod servers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use folkmoot_client::{
    DetectorStatus, EndpointStatus, LogIndex, ServerStatus, cluster_report, cluster_status,
};
use serde_json::{Value, json};

use self::health::Health;
use crate::args::{Format, Global};
use crate::connect;
use crate::failure::{Failure, NO_CLUSTER, NO_SERVER_REACHABLE, REFUSED};
use crate::ui::{Output, note};

/// Milliseconds without an answer after which a server counts as failed.
const SILENT_MS: u64 = 2000;
/// The time in which the servers have to catch up before an upgrade continues.
const CATCH_UP: Duration = Duration::from_secs(5);
/// The pause between two looks at their progress.
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) async fn status(global: &Global, out: Output) -> Result<(), Failure> {
    let (mut endpoints, health) = Health::split(cluster_report(connect::config(global)?).await?);
    without_former(&mut endpoints).into_iter().for_each(note);
    let rows = endpoints
        .iter()
        .map(|endpoint| row(endpoint, leader(&endpoints)));
    let rows: Vec<_> = rows.collect();
    let documents = endpoints.iter().map(|endpoint| {
        let mut document = document(endpoint);
        health.add_keys(&endpoint.endpoint, &mut document);
        document
    });
    let documents: Vec<_> = documents.collect();
    let headings = [
        "ENDPOINT", "SERVER", "ROLE", "TERM", "LEADER", "COMMIT", "BEHIND", "ZXID", "HASH",
        "SESSIONS", "NODES", "WATCHES", "VERSION",
    ];
    out.table(&headings, &rows, &documents)?;
    let silent = endpoints.iter().filter_map(|endpoint| {
        let error = endpoint.status.as_ref().err()?;
        Some(format!("{}: {error}", endpoint.endpoint))
    });
    silent.for_each(note);
    let full = endpoints.iter().filter(|endpoint| {
        let status = endpoint.status.as_ref();
        status.is_ok_and(|status| status.disk_full)
    });
    full.for_each(|endpoint| {
        note(format!(
            "{}: the disk is full: free some space",
            endpoint.endpoint
        ));
    });
    if out.format == Format::Text {
        health.problems(&endpoints).into_iter().for_each(note);
        if let Some(leader) = leader(&endpoints) {
            health.state_size(&endpoints).into_iter().for_each(note);
            advice(leader).into_iter().for_each(note);
            last_backup(&endpoints).into_iter().for_each(note);
        }
    }
    match verdict(&endpoints) {
        Ok(_) => Ok(()),
        Err(failure) => {
            let failure = failure.and_all(health.best_survivor(&endpoints));
            Err(connect::add_endpoint_hint(global, failure))
        }
    }
}

/// Checks whether the cluster continues if one more server stops, as for an upgrade.
pub(crate) async fn check_upgrade(global: &Global, out: Output) -> Result<(), Failure> {
    let until = Instant::now() + CATCH_UP;
    let mut expected = None;
    let endpoints = loop {
        let mut endpoints = cluster_status(connect::config(global)?).await?;
        let _ = without_former(&mut endpoints);
        // While the leader changes, there is none for a moment.
        let failure = match verdict(&endpoints) {
            Ok(leader) => {
                let obstacles = obstacles(&endpoints, *expected.get_or_insert(leader.commit_index));
                if obstacles.is_empty() {
                    break endpoints;
                }
                Failure::new(REFUSED, "not-ready", "do not stop a server now:").and_all(obstacles)
            }
            Err(failure) => connect::add_endpoint_hint(global, failure),
        };
        if Instant::now() > until {
            return Err(failure);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    };
    let answered = endpoints.iter().filter_map(|of| of.status.as_ref().ok());
    let versions: BTreeMap<_, _> = answered.map(|of| (of.server, &of.version)).collect();
    let listed = versions
        .iter()
        .map(|(server, version)| format!("server {server} runs {version}"));
    let text = format!(
        "One server can be stopped: {}.",
        listed.collect::<Vec<_>>().join(", ")
    );
    out.print(&text, &json!({ "versions": versions }))
}

/// Returns the reasons for which no further server should stop. Each has to apply the `expected`
/// entry, which was committed before: only then is it known to store new entries.
fn obstacles(endpoints: &[EndpointStatus], expected: LogIndex) -> Vec<String> {
    let mut obstacles = Vec::new();
    for EndpointStatus { endpoint, status } in endpoints {
        match status {
            Err(error) => obstacles.push(format!("{endpoint}: {error}")),
            Ok(status) if status.disk_full => {
                obstacles.push(format!("{endpoint}: the disk is full"));
            }
            Ok(status) if status.role == "recovering" => {
                obstacles.push(format!("{endpoint}: it does not vote yet"));
            }
            Ok(status) if status.applied_index < expected => {
                let behind = expected.0 - status.applied_index.0;
                obstacles.push(format!("{endpoint}: it is {behind} entries behind"));
            }
            Ok(_) => {}
        }
    }
    if leader(endpoints).is_none_or(|leader| leader.voters.len() < 3) {
        obstacles
            .push("the cluster has fewer than three voters, and needs each of them".to_owned());
    }
    obstacles
}

pub(crate) fn leader(endpoints: &[EndpointStatus]) -> Option<&ServerStatus> {
    let mut answered = endpoints.iter().filter_map(|of| of.status.as_ref().ok());
    answered.find(|status| status.role == "leader")
}

/// Removes the endpoints of servers that have left the cluster, and describes them.
pub(crate) fn without_former(endpoints: &mut Vec<EndpointStatus>) -> Vec<String> {
    let Some(members) = leader(endpoints).and_then(|leader| leader.members.clone()) else {
        return Vec::new();
    };
    let is_former = |endpoint: &mut EndpointStatus| {
        let is_listed = members
            .iter()
            .any(|of| of.client_address == endpoint.endpoint);
        endpoint.status.is_err() && !is_listed
    };
    let former = endpoints.extract_if(.., is_former);
    let describe = |of: EndpointStatus| {
        format!(
            "{}: no server has this address; remove it from the context file",
            of.endpoint
        )
    };
    former.map(describe).collect()
}

/// Describes the servers that do not vote or are behind, and the failures that the cluster
/// survives.
pub(crate) fn advice(leader: &ServerStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for member in leader.members.iter().flatten() {
        let peer = leader.peers.iter().find(|of| of.server == member.server);
        let (server, role) = (member.server, &member.role);
        let silent_ms = peer.map(|peer| peer.last_contact_ms.unwrap_or(u64::MAX));
        let behind = peer.map(|peer| leader.last_index.0.saturating_sub(peer.match_index.0));
        let is_silent = silent_ms.is_some_and(|silent| silent > SILENT_MS);
        let is_connected = peer.is_some_and(|peer| peer.protocol.is_some());
        match (role.as_str(), behind) {
            ("voter", _) if is_silent => lines.push(format!(
                "server {server} does not vote at present: start it, or replace it with `folkmoot \
                 cluster replace {server} HOST:PEER/CLIENT`"
            )),
            ("voter" | "observer", _) => {}
            ("learner", _) if !is_connected => lines.push(format!(
                "server {server} was added, and does not run: run `folkmoot join` on its machine, \
                 or start it if you have done that"
            )),
            ("learner", Some(0)) => lines.push(format!(
                "server {server} has received all data, and votes as soon as the number of voters \
                 remains odd"
            )),
            ("learner", Some(behind)) => lines.push(format!(
                "server {server} does not vote yet: it lacks {behind} entries"
            )),
            _ => lines.push(format!("server {server} is {role}")),
        }
    }
    let survives = match leader.failures_survived {
        // Nobody expects more of a single server, such as that of `folkmoot dev`.
        _ if leader.voters.len() == 1 => return lines,
        None => "the cluster is about to lose its majority".to_owned(),
        Some(0) => "the next failure of a server stops the cluster".to_owned(),
        Some(1) => "the cluster survives the failure of one more server".to_owned(),
        Some(more) => format!("the cluster survives the failure of {more} more servers"),
    };
    lines.push(survives);
    lines
}

/// Describes the most recent of the regular backups. A single server, such as that of `folkmoot
/// dev`, needs none.
fn last_backup(endpoints: &[EndpointStatus]) -> Option<String> {
    let answered = endpoints.iter().filter_map(|of| of.status.as_ref().ok());
    let backups = answered.filter_map(|status| Some((status.last_backup_ms?, status.server)));
    match backups.min() {
        Some((ms, server)) => Some(format!(
            "the last backup is {} old, on server {server}",
            age(ms)
        )),
        None if endpoints.len() > 1 => {
            Some("no server makes backups: see [backups] in server.toml".to_owned())
        }
        None => None,
    }
}

fn age(ms: u64) -> String {
    match ms / 60_000 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}

/// Returns the leader, or an error if the cluster cannot serve, so that the exit code shows it.
fn verdict(endpoints: &[EndpointStatus]) -> Result<&ServerStatus, Failure> {
    if endpoints.iter().all(|of| of.status.is_err()) {
        return Err(Failure::new(
            NO_CLUSTER,
            NO_SERVER_REACHABLE,
            "no server can be reached",
        ));
    }
    leader(endpoints).ok_or_else(|| {
        let text = "none of the reachable servers is the leader, so writes are not possible: start \
                    the missing servers, and delete no data. If a majority has lost its data, use \
                    `folkmoot backup rescue`";
        Failure::new(NO_CLUSTER, "no-leader", text)
    })
}

/// Returns the role of a server. Only voters are shown as followers.
fn role(status: &ServerStatus) -> &str {
    let mut members = status.members.iter().flatten();
    match members.find(|member| member.server == status.server) {
        Some(own) if status.role == "follower" && own.role != "voter" => &own.role,
        _ => &status.role,
    }
}

fn row(endpoint: &EndpointStatus, leader: Option<&ServerStatus>) -> Vec<String> {
    let name = endpoint.endpoint.clone();
    match &endpoint.status {
        Ok(status) => vec![
            name,
            status.server.to_string(),
            role(status).to_owned(),
            status.term.to_string(),
            status
                .leader
                .map_or("-".to_owned(), |leader| leader.to_string()),
            status.commit_index.to_string(),
            leader.map_or("-".to_owned(), |leader| {
                let behind = leader.commit_index.0.saturating_sub(status.applied_index.0);
                behind.to_string()
            }),
            status.applied_zxid.to_string(),
            format!("{:016x}", status.state_hash),
            status.sessions.to_string(),
            status.nodes.to_string(),
            status.watches.to_string(),
            status.version.clone(),
        ],
        Err(_) => {
            let mut row = vec![name, "-".to_owned(), "unreachable".to_owned()];
            row.resize(13, "-".to_owned());
            row
        }
    }
}

fn document(endpoint: &EndpointStatus) -> Value {
    match &endpoint.status {
        Ok(status) => server_document(&endpoint.endpoint, status),
        Err(error) => json!({ "endpoint": endpoint.endpoint, "error": error.to_string() }),
    }
}

pub(crate) fn detector_document(status: &DetectorStatus) -> Value {
    json!({
        "group": status.group,
        "answered_ms": status.answered_ms,
        "faults": status.faults,
        "problem": status.problem,
    })
}

fn server_document(endpoint: &str, status: &ServerStatus) -> Value {
    let peers: Vec<_> = status
        .peers
        .iter()
        .map(|peer| {
            json!({
                "server": peer.server,
                "member": peer.server,
                "match_index": peer.match_index,
                "last_contact_ms": peer.last_contact_ms,
                "applied_index": peer.applied_index,
                "protocol": peer.protocol,
            })
        })
        .collect();
    let members = status.members.iter().flatten().map(|member| {
        json!({
            "server": member.server,
            "role": member.role,
            "peer_address": member.peer_address,
            "client_address": member.client_address,
            "replaces": member.replaces,
        })
    });
    let members: Vec<_> = members.collect();
    let detectors = status.detectors.iter().map(detector_document);
    let detectors: Vec<_> = detectors.collect();
    json!({
        "endpoint": endpoint,
        "cluster": status.cluster,
        "server": status.server,
        // The first release's key, as in `peers`.
        "member": status.server,
        "role": status.role,
        "term": status.term,
        "leader": status.leader,
        "last_index": status.last_index,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "applied_zxid": status.applied_zxid,
        "state_hash": format!("{:016x}", status.state_hash),
        "sessions": status.sessions,
        "nodes": status.nodes,
        "watches": status.watches,
        "disk_full": status.disk_full,
        "voters": status.voters,
        "members": members,
        "failures_survived": status.failures_survived,
        "last_backup_ms": status.last_backup_ms,
        "peers": peers,
        "detectors": detectors,
        "version": status.version,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use folkmoot_client::{ClusterId, ListedServer, PeerStatus, ServerId, Term, Zxid};

    use super::*;

    /// Returns the status of server 1, which leads servers with these roles. All are up to date.
    pub(crate) fn leader_of(roles: &[&str]) -> ServerStatus {
        let members = (1..).zip(roles).map(|(id, role)| ListedServer {
            server: ServerId(id),
            role: (*role).to_owned(),
            peer_address: String::new(),
            client_address: String::new(),
            replaces: None,
        });
        let members: Vec<_> = members.collect();
        let voters = members
            .iter()
            .filter(|member| matches!(member.role.as_str(), "voter" | "joining"));
        let peers = members.iter().skip(1).map(|member| PeerStatus {
            server: member.server,
            match_index: LogIndex(10),
            last_contact_ms: Some(0),
            applied_index: None,
            protocol: None,
        });
        ServerStatus {
            cluster: ClusterId([1; 16]),
            server: ServerId(1),
            role: "leader".to_owned(),
            term: Term(1),
            leader: Some(ServerId(1)),
            last_index: LogIndex(10),
            commit_index: LogIndex(10),
            applied_index: LogIndex(10),
            applied_zxid: Zxid(10),
            state_hash: 0,
            sessions: 0,
            nodes: 0,
            watches: 0,
            disk_full: false,
            voters: voters.map(|member| member.server).collect(),
            peers: peers.collect(),
            detectors: Vec::new(),
            plugins: None,
            version: String::new(),
            members: Some(members),
            failures_survived: Some(1),
            last_backup_ms: None,
        }
    }

    #[test]
    fn advice_counts_the_failures_that_the_cluster_survives() {
        assert!(advice(&leader_of(&["voter", "observer"])).is_empty());
        let mut leader = leader_of(&["voter"; 5]);
        for (survived, line) in [
            (None, "the cluster is about to lose its majority"),
            (Some(0), "the next failure of a server stops the cluster"),
            (
                Some(1),
                "the cluster survives the failure of one more server",
            ),
            (
                Some(2),
                "the cluster survives the failure of 2 more servers",
            ),
        ] {
            leader.failures_survived = survived;
            assert_eq!(advice(&leader), [line]);
        }
    }

    #[test]
    fn advice_describes_a_server_that_does_not_vote() {
        for (role, entries, contact_ms, expected) in [
            ("voter", 10, Some(SILENT_MS + 1), "cluster replace 2"),
            ("voter", 0, None, "cluster replace 2"),
            ("learner", 0, None, "run `folkmoot join`"),
            ("learner", 10, None, "does not run"),
            ("learner", 0, Some(0), "lacks 10 entries"),
            ("learner", 4, Some(0), "lacks 6 entries"),
            ("learner", 10, Some(0), "has received all data"),
            ("leaving", 10, Some(0), "server 2 is leaving"),
        ] {
            let mut leader = leader_of(&["voter", role, "voter"]);
            leader.peers[0].match_index = LogIndex(entries);
            leader.peers[0].last_contact_ms = contact_ms;
            leader.peers[0].protocol = contact_ms.map(|_| 2);
            let lines = advice(&leader);
            assert_eq!(lines.len(), 2, "{lines:?}");
            assert!(lines[0].contains(expected), "{lines:?}");
        }
    }

    #[test]
    fn the_most_recent_backup_is_reported() {
        let line = |minutes: &[Option<u64>]| {
            let endpoints = (1..).zip(minutes).map(|(id, minutes)| EndpointStatus {
                endpoint: String::new(),
                status: Ok(ServerStatus {
                    server: ServerId(id),
                    last_backup_ms: minutes.map(|minutes| minutes * 60_000),
                    ..leader_of(&["voter"])
                }),
            });
            last_backup(&endpoints.collect::<Vec<_>>())
        };
        assert_eq!(line(&[None]), None);
        assert!(line(&[None, None]).unwrap().contains("[backups]"));
        assert_eq!(
            line(&[Some(300), None, Some(119)]).unwrap(),
            "the last backup is 119 min old, on server 3"
        );
        assert_eq!(
            line(&[Some(120)]).unwrap(),
            "the last backup is 2 h old, on server 1"
        );
    }
}
