//! The answers to operators: reports, and changes of the servers.

use folkmoot_core::access::Permitted;
use folkmoot_core::access::control::OperatorRequest;
use folkmoot_proto::client::{
    ControlReply, DetectorStatus, ListedServer, PeerStatus, ServerStatus,
};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::{COMPILING, Problem, ServerHealth, UNANSWERED};
use folkmoot_proto::servers::{ChangeRefused, ConsensusRole, FEATURE_LEVEL, ServerRecord};
use folkmoot_replication::consensus::{ConsensusStatus, Role};

use super::{Loop, NetworkStage};
use crate::clock;

impl NetworkStage {
    pub(super) fn answer(
        &mut self,
        identity: &str,
        request: &Permitted<OperatorRequest>,
        state: &Loop,
    ) -> ControlReply {
        let now = state.clock.now();
        let view = &self.services.view;
        let result = match &**request {
            OperatorRequest::Status => {
                let mut status = self.server_status(state);
                let (gate, mounts) = (view.gate(), view.mounts());
                gate.filter_status(identity, &mut status, |id| {
                    mounts.get(&id).map(String::as_str)
                });
                return ControlReply::Status(Box::new(status));
            }
            OperatorRequest::Health => {
                let mut health = self.server_health(state);
                view.gate().filter_health(identity, &mut health);
                return ControlReply::Health(Box::new(health));
            }
            OperatorRequest::Change(change) => {
                let health = &state.health_monitor.health;
                let checked = health.check_change(now, &self.consensus, change);
                let changed = checked.and_then(|()| self.consensus.change_servers(now, change));
                let changed = changed.map(|servers| servers.last_id);
                changed.inspect(|_| {
                    tracing::info!(identity, ?change, "an operator changes the servers")
                })
            }
            OperatorRequest::Transfer(to) => match self.consensus.status() {
                status if status.role == Role::Leader => {
                    tracing::info!(identity, "an operator transfers the leadership");
                    self.consensus.transfer_leadership(now, *to);
                    Ok(self.consensus.servers().last_id)
                }
                ConsensusStatus { leader, .. } => Err(ChangeRefused::NotLeading { leader }),
            },
        };
        let result = Box::new(result);
        ControlReply::ServersChanged { result }
    }

    /// Returns all that this server reports, for a server that filters it by a client's rights.
    pub(super) fn report(&self, state: &Loop) -> (ServerStatus, ServerHealth) {
        let mut health = self.server_health(state);
        health.bootstrap.clear();
        (self.server_status(state), health)
    }

    fn server_health(&self, state: &Loop) -> ServerHealth {
        let mut health = ServerHealth::default();
        (health.last_term, health.last_zxid) = self.consensus.log_end();
        health.feature_level = self.consensus.servers().feature_level();
        health.state_bytes = self.services.view.status().state_bytes;
        health.state_bytes_max = self.links.state_limit.bytes();
        self.services.review_expiries();
        health.problems = self.services.problems.list();
        let hold = hold_notice(self.own.offered_level, health.feature_level);
        health.problems.extend(hold);
        let peers = self.consensus.status().peers;
        let waits_ms = peers.iter().filter_map(|peer| peer.awaited_ms);
        health.problems.extend(silence_notice(waits_ms));
        if state.health_monitor.compiles_later_plugin() {
            health.problems.push(compiling_notice());
        }
        for mut pending in self.services.pending.list() {
            pending.count = 0;
            health
                .problems
                .extend(pending.is_present.then_some(pending));
        }
        let links = &state.health_monitor.health.peers.links;
        health.set_links(links.own(state.clock.now()));
        health.keys = self.services.keys.list(self.own.server);
        health.trust = self.services.trust.report();
        health.bootstrap = self.bootstrap.to_vec();
        health
    }

    fn server_status(&self, state: &Loop) -> ServerStatus {
        let (peers, health) = (&state.peers, &state.health_monitor.health);
        let consensus = self.consensus.status();
        let execution = self.services.view.status();
        let now = clock::tick();
        ServerStatus {
            cluster: self.own.cluster,
            server: self.own.server,
            role: role(&consensus).name().to_owned(),
            term: consensus.term,
            leader: consensus.leader,
            last_index: consensus.last_index,
            commit_index: consensus.commit_index,
            applied_index: execution.applied_index,
            applied_zxid: execution.applied_zxid,
            state_hash: execution.state_hash,
            sessions: execution.sessions,
            nodes: execution.nodes,
            watches: execution.watches,
            disk_full: !self.space.has_room(),
            voters: consensus.voters,
            peers: consensus
                .peers
                .into_iter()
                .map(|peer| PeerStatus {
                    server: peer.server,
                    match_index: peer.match_index,
                    last_contact_ms: peer.last_contact_ms,
                    applied_index: peer.applied_index,
                    protocol: peers.version(peer.server).map(Version::number),
                })
                .collect(),
            detectors: execution
                .detectors
                .iter()
                .map(|detector| DetectorStatus {
                    group: detector.group.clone(),
                    answered_ms: detector.answered_at.map(|at| now.millis_since(at)),
                    faults: detector.faults,
                    problem: detector.problem.as_deref().unwrap_or_default().to_owned(),
                })
                .collect(),
            plugins: execution.plugins.map(|plugins| plugins.to_vec()),
            version: version(self.services.commit),
            members: Some(
                self.consensus
                    .servers()
                    .servers
                    .iter()
                    .map(listed)
                    .collect(),
            ),
            failures_survived: health.failures_survived(state.clock.now(), &self.consensus),
            last_backup_ms: self.services.last_backup.age_ms(),
        }
    }
}

/// Gives a length to the silence of peers whose `last_contact_ms` is `None`.
fn silence_notice(waits_ms: impl Iterator<Item = u64>) -> Option<Problem> {
    let age_ms = waits_ms.min().filter(|ms| *ms >= 60_000)?;
    let mut notice = Problem::default();
    (notice.code, notice.age_ms) = (UNANSWERED.to_owned(), age_ms);
    notice.message = "this leader has waited over a minute for a server's first answer".into();
    Some(notice)
}

/// Describes the compilation of a new plugin. It is not a present problem, because any team can cause it.
fn compiling_notice() -> Problem {
    let mut notice = Problem::default();
    notice.code = COMPILING.to_owned();
    notice.message = "this server compiles a new plugin".to_owned();
    notice
}

/// Describes a hold of the feature level. It is not a present problem, because a cluster with a hold is
/// healthy.
fn hold_notice(offered: u32, in_use: u32) -> Option<Problem> {
    (offered < FEATURE_LEVEL).then(|| {
        let mut notice = Problem::default();
        notice.code = "feature-level".to_owned();
        notice.message = match in_use <= offered {
            true => format!(
                "the feature level is held at {offered}, so you can roll back: to finalise the \
                 upgrade, restart each server without FOLKMOOT_FEATURE_LEVEL_MAX"
            ),
            false => format!(
                "FOLKMOOT_FEATURE_LEVEL_MAX is {offered}, but the cluster has reached level \
                 {in_use}, and cannot go back: remove the variable"
            ),
        };
        notice
    })
}

/// Returns the version with the commit as its build metadata. The frame has no other place for the
/// commit that clients of all releases can decode.
fn version(commit: Option<&str>) -> String {
    let version = env!("CARGO_PKG_VERSION");
    commit.map_or_else(
        || version.to_owned(),
        |commit| format!("{version}+{commit}"),
    )
}

fn listed(record: &ServerRecord) -> ListedServer {
    ListedServer {
        server: record.id,
        role: record.role.name().to_owned(),
        peer_address: record.peer_address.clone(),
        client_address: record.client_address.clone(),
        replaces: record.replaces,
    }
}

pub(super) fn role(status: &ConsensusStatus) -> ConsensusRole {
    match status.role {
        _ if !status.may_vote => ConsensusRole::Recovering,
        Role::Leader => ConsensusRole::Leader,
        Role::Follower => ConsensusRole::Follower,
        Role::PreCandidate | Role::Candidate => ConsensusRole::Candidate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_overstates_no_silence() {
        let age = |waits: &[u64]| silence_notice(waits.iter().copied()).map(|it| it.age_ms);
        assert_eq!(age(&[]), None);
        assert_eq!(age(&[900_000, 59_999]), None);
        assert_eq!(age(&[900_000, 60_000]), Some(60_000));
    }
}
