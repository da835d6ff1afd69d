//! Changes of the servers while the cluster runs.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use folkmoot_client::{
    ChangeError, ClusterId, Context, ServerChange, ServerId, change_servers, transfer_leadership,
};
use folkmoot_io::text;
use folkmoot_proto::cluster::{CLUSTER, ClusterRecord};
use folkmoot_proto::expected::Service;
use folkmoot_proto::redundancy::Redundancy;
use folkmoot_proto::servers::ChangeRefused;
use serde::{Deserialize, Serialize};

use crate::addresses::{Addresses, ServerSpec};
use crate::invitation::{self, Invitation};
use crate::join::{self, Token};
use crate::pki::Authority;
use crate::status::{ClusterStatus, ConsensusRole, Listed, Reported, Server, ServerRole};
use crate::{Admin, Code, Failure, files, init};

/// The pause between two looks at the progress of a change.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The time for which a warning about backups can delay a change.
const WARN_WITHIN: Duration = Duration::from_secs(5);

/// A server to add.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct NewServer {
    pub addresses: Addresses,
    pub observer: bool,
    pub replaces: Option<ServerId>,
    pub segment_bytes: u64,
    /// The time after which its join token expires.
    pub valid_for: Duration,
    /// The directory with `ca.pem` and `ca.key`.
    pub authority: PathBuf,
    /// Further files beside which `bootstrap.json` can be, in case no server reports it.
    pub beside_bootstrap: Vec<PathBuf>,
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Changed {
    Removed(ServerId),
    Moved(ServerId),
    /// The leader after a transfer.
    Leader(ServerId),
    /// The servers that have new certificates.
    Renewed(Vec<ServerId>),
    /// A new server, and the file with its join token.
    #[serde(untagged)]
    Added {
        server: ServerId,
        file: PathBuf,
    },
}

impl Admin<'_> {
    /// Adds a server to the cluster, and returns its join token.
    pub async fn add_server(&self, new: &NewServer) -> Result<Token, Failure> {
        // Everything that can be missing is read first, so that no server is added without a token.
        let authority = Authority::load(&new.authority)?;
        init::check_segment(new.segment_bytes)?;
        if new.replaces.is_some() && new.observer {
            let text = "an observer cannot replace a voter: add it, and remove the other server";
            return Err(Failure::configuration(text));
        }
        let invitation = Invitation::prepare(self, &authority, new).await?;
        let warning = match new.replaces {
            Some(server) => self.backup_warning(server).await,
            None => None,
        };
        let change = ServerChange::Add {
            peer_address: new.addresses.peer(),
            client_address: new.addresses.client(),
            votes: !new.observer,
            replaces: new.replaces,
        };
        let id = match change_servers(self.config.clone(), change).await {
            Ok(id) => id,
            Err(error) => return Err(self.explain_refused_addition(error).await),
        };
        warning.into_iter().for_each(self.note);
        let invited = async {
            let leader = self.committed(|leader| leader.listed(id).is_some()).await?;
            if let Err(failure) = invitation::record_growth(&new.authority, &leader) {
                (self.note)(format!(
                    "warning: the files of the first server still describe a cluster of one \
                     ({failure}): never set it up from them again"
                ));
            }
            let addresses = new.addresses.clone();
            let keepers = invitation.keepers.clone();
            let files =
                invitation.files(&ServerSpec { id, addresses }, new.segment_bytes, &leader)?;
            let token = Token::issue(
                self,
                &authority,
                &leader,
                id,
                files,
                new.valid_for,
                keepers.as_deref(),
            )
            .await?;
            authority.register.warn(self.note);
            self.update_contexts(|listed| *listed = endpoints(&leader));
            Ok(token)
        };
        invited.await.map_err(|failure| half_added(failure, id))
    }

    /// An interrupted addition leaves a server without a token, whose addresses block the next attempt.
    async fn explain_refused_addition(&self, error: ChangeError) -> Failure {
        let ChangeError::Refused {
            refused: ChangeRefused::AddressTaken { by, .. },
        } = error
        else {
            return error.into();
        };
        let status = self.status().await.unwrap_or_default();
        let listed = status.leader().and_then(|leader| leader.listed(by));
        let has_no_vote =
            |it: &Listed| it.role == ServerRole::Learner || it.role == ServerRole::Observer;
        let runs = status.servers().any(|own| own.server == by);
        match listed.is_some_and(has_no_vote) && !runs {
            true => Failure::from(error).and(format!(
                "Server {by} does not run. If an interrupted command has added it without a join \
                 token, run `folkmoot cluster remove {by}`, and try again"
            )),
            false => error.into(),
        }
    }

    /// Removes a server, and waits until it has left.
    pub async fn remove_server(
        &self,
        server: ServerId,
        accept_fewer_failures: bool,
    ) -> Result<(), Failure> {
        let change = ServerChange::Remove {
            server,
            accept_fewer_failures,
        };
        let warning = self.backup_warning(server).await;
        let substitutes = self.substitutes_for(server).await;
        change_servers(self.config.clone(), change).await?;
        warning.into_iter().for_each(self.note);
        let mut config = self.config.clone();
        config.endpoints.extend_from_slice(&substitutes);
        let remaining = Admin {
            config: config.clone(),
            context: None,
            note: self.note,
        };
        let committed = remaining.committed(|leader| leader.listed(server).is_none());
        let hint = (!substitutes.is_empty()).then(|| {
            format!("If a forwarded port leads to server {server}, forward that of another server")
        });
        let leader = committed.await.map_err(|failure| failure.and_all(hint))?;
        self.update_contexts(|listed| *listed = endpoints(&leader));
        if self.context.is_some() {
            config.endpoints = endpoints(&leader);
        }
        if let Err(failure) = join::clean_up(config, &leader).await {
            let text = format!("cannot delete the nodes of unused join tokens: {failure}");
            (self.note)(text);
        }
        Ok(())
    }

    /// Returns the addresses of the other servers, if the endpoints lead only to this one. It stops
    /// when it is removed, and can then no longer report the others.
    async fn substitutes_for(&self, server: ServerId) -> Vec<String> {
        let status = self.status().await.unwrap_or_default();
        let others = status.endpoints.iter();
        let others = others.filter(|it| it.server().is_some_and(|own| own.server != server));
        let others = Vec::from_iter(others.map(|it| it.endpoint.clone()));
        // The status begins with the configured endpoints.
        let is_first = status.servers().next().map(|own| own.server) == Some(server);
        match is_first && !others.iter().any(|it| self.config.endpoints.contains(it)) {
            true => others,
            false => Vec::new(),
        }
    }

    /// Returns a warning if only this server makes backups.
    async fn backup_warning(&self, server: ServerId) -> Option<String> {
        let read = join::in_session(self.config.clone(), async |session| {
            let node = session.get(CLUSTER).await?;
            serde_json::from_slice::<ClusterRecord>(&node.data).map_err(Failure::configuration)
        });
        let makers = match tokio::time::timeout(WARN_WITHIN, read).await {
            Ok(Ok(record)) => record.expected.providers(Service::Backups),
            // The record needs feature level 4 and a permission. The status lacks servers that are down.
            _ => {
                let status = self.status().await.ok()?;
                let makers = status.servers().filter(|own| own.last_backup_ms.is_some());
                Vec::from_iter(makers.map(|own| own.server))
            }
        };
        let is_last = !makers.is_empty() && makers.iter().all(|maker| *maker == server);
        is_last.then(|| {
            format!(
                "warning: only server {server} makes backups, so they end when it leaves: add \
                 [backups] to the server.toml of another server"
            )
        })
    }

    /// Changes the addresses of a server.
    pub async fn move_server(&self, server: ServerId, to: &Addresses) -> Result<(), Failure> {
        let (leader, reports) = invitation::survey(&self.config).await?;
        let mut asked = reports.iter().map(|report| &report.endpoint);
        let there = asked.find(|asked| asked.endpoint == to.client());
        let there = there.and_then(|asked| asked.status.as_ref().ok());
        // If all servers have moved, the recorded addresses of the others are outdated too.
        if !there.is_some_and(|own| own.server == server && own.leader.is_some()) {
            invitation::check_family(&leader, to, Some(server))?;
        }
        let change = ServerChange::Move {
            server,
            peer_address: to.peer(),
            client_address: to.client(),
        };
        change_servers(self.config.clone(), change).await?;
        let moved = self.committed(|_| true).await?;
        let former = leader.listed(server).map(|it| &it.client_address);
        self.update_contexts(|listed| {
            // Nothing answers at the new address before the restart, so the context needs others.
            if listed.iter().all(|it| Some(it) == former) {
                *listed = endpoints(&moved);
                return;
            }
            // The recorded addresses of the others can be outdated, and by now those of another cluster.
            let place = listed.iter().position(|it| Some(it) == former);
            listed.retain(|it| Some(it) != former);
            if !listed.contains(&to.client()) {
                listed.insert(place.unwrap_or(listed.len()), to.client());
            }
        });
        Ok(())
    }

    /// Transfers the leadership, and waits for it. Returns the former and the present leader.
    pub async fn transfer(&self, to: Option<ServerId>) -> Result<(ServerId, ServerId), Failure> {
        let (leader, _) = invitation::survey(&self.config).await?;
        let before = leader.server;
        if let Some(to) = to.filter(|to| !leader.voters.contains(to)) {
            let text = format!("server {to} is not a voter, and cannot lead: choose another one");
            return Err(Code::NotTransferred.because(text));
        }
        if to == Some(before) {
            return Ok((before, before));
        }
        transfer_leadership(self.config.clone(), to).await?;
        let leader = self.await_leader(|leader| leader.server != before).await;
        let text = format!("server {before} still leads: see `folkmoot cluster status`");
        let leader = leader.ok_or_else(|| Code::NotTransferred.because(text))?;
        Ok((before, leader.server))
    }

    /// Checks that the cluster works without the data of a server.
    pub async fn check_rebuild(&self, cluster: ClusterId, server: ServerId) -> Result<(), Failure> {
        let status = self.status().await?;
        let working = status
            .servers()
            .filter(|other| other.role != ConsensusRole::Recovering);
        let others = working.map(|other| other.server);
        let others: Vec<_> = others.filter(|other| *other != server).collect();
        match status.leader() {
            Some(leader) if leader.cluster == cluster && is_quorum(&status, leader, &others) => Ok(()),
            _ => Err(Code::DataNeeded.because(format!(
                "the data of server {server} is needed until the other servers of cluster {cluster} \
                 are a majority with a leader, and reach each other: see `folkmoot cluster status`"
            ))),
        }
    }

    async fn leader(&self) -> Result<Server, Failure> {
        let leader = self.status().await?.leader().cloned();
        leader.ok_or_else(|| ChangeError::NoLeader.into())
    }

    /// Returns the first status of any leader of which `is_done` holds; `None` after the timeout.
    async fn await_leader(&self, mut is_done: impl FnMut(&Server) -> bool) -> Option<Server> {
        let until = Instant::now() + self.config.connect_timeout;
        loop {
            let leader = self.leader().await.ok().filter(&mut is_done);
            if leader.is_some() || Instant::now() >= until {
                return leader;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until a leader has committed servers of which `is_done` holds, and returns its status.
    async fn committed(&self, is_done: impl Fn(&Server) -> bool) -> Result<Server, Failure> {
        // The term and the last entry when the servers were first as expected.
        let mut seen = None;
        let mut reported = Vec::new();
        let leader = self.await_leader(|leader| {
            let first = seen.filter(|(term, _)| *term == leader.term);
            seen = is_done(leader).then(|| first.unwrap_or((leader.term, leader.last_index)));
            if seen.is_some_and(|(_, last)| leader.commit_index >= last) {
                return true;
            }
            let progress = leader.redundancy();
            let news = progress.iter().filter(|line| !reported.contains(*line));
            news.cloned().for_each(self.note);
            reported = progress;
            false
        });
        let text = "the change has not ended in time: see `folkmoot cluster status`";
        leader.await.ok_or_else(|| Code::InProgress.because(text))
    }

    /// Changes the addresses in the context file, and in the one beside the cluster's
    /// authority. Other clients learn them from any server that they can still reach.
    fn update_contexts(&self, change: impl Fn(&mut Vec<String>)) {
        if let Some(used) = &self.context
            && let Err(failure) = write_contexts(used, change)
        {
            let text = format!("the addresses in the context file are out of date: {failure}");
            (self.note)(text);
        }
    }
}

/// Adds the remedy to a failure between the addition of a server and the delivery of its token.
pub(crate) fn half_added(failure: Failure, server: ServerId) -> Failure {
    failure.and(format!(
        "Server {server} may have been added. Before you try again, run `folkmoot cluster remove \
         {server}`"
    ))
}

fn write_contexts(used: &Path, change: impl Fn(&mut Vec<String>)) -> Result<(), Failure> {
    let beside = Context::load(Some(used))?.ca.with_file_name("context.toml");
    for file in [used, &beside] {
        let Ok(text) = text::read(file) else {
            continue;
        };
        let lines = text.split_inclusive('\n');
        let comments: String = lines.take_while(|line| line.starts_with('#')).collect();
        let mut table: toml::Table = toml::from_str(&text).map_err(Failure::configuration)?;
        let listed = table.remove("endpoints").map(toml::Value::try_into);
        let mut endpoints = listed.and_then(Result::ok).unwrap_or_default();
        change(&mut endpoints);
        table.insert("endpoints".to_owned(), endpoints.into());
        let text = toml::to_string(&table).map_err(Failure::configuration)?;
        files::replace(file, &format!("{comments}{text}"))?;
    }
    Ok(())
}

/// Returns the addresses for clients. A server that is being replaced is left out, unless no other
/// voter remains through which clients could find the cluster meanwhile.
fn endpoints(leader: &Server) -> Vec<String> {
    let servers = || leader.servers.iter();
    let stays = |server: &ServerId| servers().all(|other| other.replaces != Some(*server));
    let has_others = leader.voters.iter().any(stays);
    let listed = servers().filter(|listed| stays(&listed.server) || !has_others);
    listed.map(|listed| listed.client_address.clone()).collect()
}

/// Returns whether the `working` servers contain a majority of the voters that has all its links.
/// While the voters change, it must also be a majority of the former ones (rules R45, R72).
pub(crate) fn is_quorum(status: &ClusterStatus, leader: &Server, working: &[ServerId]) -> bool {
    // A demoted server can be running, but has lost the data with which it voted.
    let is_demoted = |listed: &Listed| listed.role == ServerRole::Demoted;
    let counts = |id: ServerId| working.contains(&id) && !leader.listed(id).is_some_and(is_demoted);
    let was_voter =
        |listed: &&Listed| matches!(listed.role, Reported::Known(role) if role.was_voter());
    let former = leader.servers.iter().filter(was_voter);
    let former = match leader.servers.is_empty() {
        true => leader.voters.clone(),
        false => former.map(|listed| listed.server).collect(),
    };
    let rest = Redundancy::new(leader.voters.clone(), former, counts, |id| {
        status.links_at(id)
    });
    rest.failures_survived().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tests::leader_of;

    #[test]
    fn r45_a_rebuild_needs_both_majorities() {
        let suffice = |roles: &[&str], working: &[u64]| {
            let working: Vec<_> = working.iter().copied().map(ServerId).collect();
            is_quorum(&ClusterStatus::default(), &leader_of(roles), &working)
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
