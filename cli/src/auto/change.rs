//! Whether servers with `[auto]` can take a new configuration, with a restart of one after the other.

use std::path::Path;
use std::time::{Duration, Instant};

use folkmoot_admin::Admin;
use folkmoot_admin::addresses::Addresses;
use folkmoot_admin::status::{ClusterStatus, ConsensusRole, Server, ServerRole};
use folkmoot_auto::{Hazard, Rollout, Sighting, Traces, check_rollout};

use super::Settings;
use super::history::History;
use crate::failure::{Code, Failure};

/// The time for which a cluster can be without a leader, because it elects one.
const ELECTION: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Returns the reason for which the cluster needs no server to spare, if there is one.
pub(crate) async fn check_change(
    admin: &Admin<'_>,
    (present, next): (Option<&Path>, &Settings),
) -> Result<Option<&'static str>, Failure> {
    let mut traces = Traces::default();
    if let Some(history) = History::from_variables() {
        history.search(&mut traces)?;
    }
    let next = next.instructions();
    let listed = present.map(listed).transpose()?.unwrap_or_default();
    let until = Instant::now() + ELECTION;
    let mut status = admin.status().await?;
    loop {
        let verdict = check_rollout((&listed, &next), &traces.lineage, &sightings(&status));
        // A new pod can lack its network for a moment. Servers that answer without a leader can be electing
        // one, also beside a stray cluster that has one.
        let is_final = match verdict {
            Ok(Rollout::Begins | Rollout::Replaces) => false,
            _ => status.leader().is_some(),
        };
        if is_final || Instant::now() > until {
            return describe(verdict, &status);
        }
        tokio::time::sleep(LOOK_EVERY).await;
        let earlier = std::mem::replace(&mut status, admin.status().await?);
        // Silence does not undo an answer, so the latest one of each server counts.
        for answered in earlier
            .endpoints
            .into_iter()
            .filter(|it| it.server().is_some())
        {
            let mut later = status.endpoints.iter_mut();
            match later.find(|it| it.endpoint == answered.endpoint) {
                Some(later) if later.server().is_some() => {}
                Some(silent) => *silent = answered,
                None => status.endpoints.push(answered),
            }
        }
    }
}

/// Returns the addresses in the `auto.servers` of a file, whose other keys can be those of any release.
fn listed(path: &Path) -> Result<Vec<String>, Failure> {
    let text = folkmoot_io::text::read(path).map_err(|error| Failure::file(path, &error))?;
    let file: toml::Table = text.parse().map_err(Failure::configuration)?;
    let servers = file
        .get("auto")
        .and_then(|auto| auto.get("servers"))
        .cloned();
    let servers = servers
        .map(toml::Value::try_into::<Vec<Addresses>>)
        .transpose();
    let servers = servers.map_err(Failure::configuration)?.unwrap_or_default();
    Ok(servers.iter().map(Addresses::peer).collect())
}

fn sightings(status: &ClusterStatus) -> Vec<Sighting> {
    let mut servers = Vec::from_iter(status.endpoints.iter().filter_map(|asked| asked.server()));
    servers.sort_by_key(|server| std::cmp::Reverse(server.term));
    let sighting = |server: &Server| {
        let listed = server.servers.iter();
        let counted = listed.filter(|it| it.role != ServerRole::Observer);
        Sighting {
            cluster: server.cluster,
            leads: server.role == ConsensusRole::Leader,
            follows: server.leader.is_some() && server.voters.contains(&server.server),
            counted: Vec::from_iter(counted.map(|it| (it.server, it.peer_address.clone()))),
        }
    };
    servers.into_iter().map(sighting).collect()
}

fn describe(
    verdict: Result<Rollout, Hazard>,
    status: &ClusterStatus,
) -> Result<Option<&'static str>, Failure> {
    match verdict {
        Ok(Rollout::Begins) => Ok(Some("no server answers, and a new cluster is to begin")),
        Ok(Rollout::Replaces) => Ok(Some("auto.replace gives the cluster up")),
        Ok(Rollout::Keeps) => {
            let is_alone = status.serving()?.voters.len() == 1;
            Ok(is_alone.then_some("the only voter has no other one to wait for"))
        }
        Err(Hazard::Silence) => Err(Code::NoServerReachable.because(
            "no server answers, so nothing shows that the change is safe: let this check reach them, or \
             skip it if none runs",
        )),
        Err(Hazard::ReplacesServing) => Err(Code::NotReady.because(
            "auto.replace names the cluster that serves: remove it. To give that cluster up, stop \
             all its servers first",
        )),
        Err(Hazard::NotServing) => {
            status.serving()?;
            Err(Code::NoLeader.because("the servers do not agree on a leader"))
        }
        Err(Hazard::Unlisted(servers)) => {
            let steps = servers.iter().rev().map(|(id, address)| {
                format!("{address}: folkmoot cluster remove {id} --accept-fewer-failures")
            });
            let text =
                "the new auto.servers lacks servers that count for the majority. Remove them first:";
            Err(Code::NotReady.because(text).and_all(Vec::from_iter(steps)))
        }
    }
}
