//! Whether the cluster continues if one server stops now.

use folkmoot_client::{LogIndex, ServerHealth, ServerId};
use folkmoot_proto::redundancy::Redundancy;
use folkmoot_proto::released::prevents_restart;
use serde::Serialize;

use super::advice::SILENT_MS;
use super::classes::CANNOT_RESTART;
use super::{ClusterStatus, ConsensusRole, Listed, Reported, Server, ServerRole};

/// A server of the cluster, whether it answers or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "ServerSummary"))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Standing {
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub server: ServerId,
    /// Its client address.
    pub endpoint: String,
    /// Its place in the cluster: `voter`, `learner`, `observer`, `joining`, `leaving` or `demoted`.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub role: Reported<ServerRole>,
    pub reachable: bool,
    /// Whether the cluster continues if this one server stops now.
    pub stop: Stop,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Stop {
    pub safe: bool,
    /// The reasons against stopping the server. Empty if it is safe.
    pub reasons: Vec<String>,
    /// The consequences of stopping it.
    pub notes: Vec<String>,
}

impl ClusterStatus {
    /// Judges each server. The voters that remain must have applied the `expected` entry, which was
    /// committed before: only then are they known to store new entries.
    pub fn standings(&self, expected: LogIndex) -> Vec<Standing> {
        let standing = |listed: &Listed| Standing {
            server: listed.server,
            endpoint: listed.client_address.clone(),
            role: listed.role.clone(),
            reachable: self.answer_of(listed.server).is_some(),
            stop: self.stop(listed, expected),
        };
        self.listed().iter().map(standing).collect()
    }

    /// Returns how many further servers can fail, whichever they are, before writes stop. Counts the
    /// voters that have applied the `expected` entry. Returns `None` without a leader, or if those
    /// voters contain no majority that has all its links.
    pub fn failures_survived(&self, expected: LogIndex) -> Option<u32> {
        let leader = self.leader()?;
        let works = |voter| self.obstacle(leader, voter, expected).is_none();
        let survived = self.majorities(leader, works).failures_survived()?;
        // The leader notices a silent voter sooner.
        Some(leader.failures_survived?.min(survived))
    }

    /// Returns the reachable servers that have not applied an entry.
    pub fn behind(&self, expected: LogIndex) -> impl Iterator<Item = &Server> {
        let servers = self.servers();
        servers.filter(move |server| server.applied_index < expected)
    }

    fn stop(&self, subject: &Listed, expected: LogIndex) -> Stop {
        let (mut reasons, mut notes) = (Vec::new(), Vec::new());
        if let Some(own) = self.answer_of(subject.server) {
            reasons.extend(own.reasons_to_keep_running().map(str::to_owned));
            if cannot_restart(own) && !reasons.iter().any(|it| it == CANNOT_RESTART) {
                reasons.push(CANNOT_RESTART.to_owned());
            }
        }
        match self.leader() {
            _ if !votes(subject) => notes.push("it does not vote".to_owned()),
            None => reasons.push("the cluster has no leader, and may need it to elect one".into()),
            Some(leader) => {
                let others = leader.servers.iter();
                let others = others.filter(|other| other.server != subject.server && votes(other));
                // A voter that cannot serve all calls keeps the cluster alive, but not its clients.
                let obstacle = |voter| {
                    let problem = || Some(self.answer_of(voter)?.cannot_take_over()?.to_owned());
                    self.obstacle(leader, voter, expected).or_else(problem)
                };
                let serving = self.majorities(leader, |voter| obstacle(voter).is_none());
                let rest = serving.without(subject.server);
                let mut obstacles = Vec::from_iter(others.filter_map(|other| {
                    let text = obstacle(other.server)?;
                    Some(format!("server {} {text}", other.server))
                }));
                for (one, other) in rest.cuts() {
                    obstacles.push(format!("servers {one} and {other} cannot reach each other"));
                }
                match rest.failures_survived() {
                    None => {
                        let text = match obstacles.is_empty() {
                            true => "the cluster has too few voters, and needs each of them",
                            false => "the voters that remain and work would be no majority",
                        };
                        reasons.push(text.to_owned());
                        reasons.extend(obstacles);
                    }
                    Some(0) => notes.push("without it, the cluster survives no failure".into()),
                    Some(_) => {}
                }
                if reasons.is_empty() && leader.server == subject.server {
                    notes.push("it leads, and hands over first if it gets SIGTERM".to_owned());
                }
            }
        }
        Stop {
            safe: reasons.is_empty(),
            reasons,
            notes,
        }
    }

    /// Returns the voters that count, with the links that they report (rule R72).
    fn majorities(&self, leader: &Server, counts: impl Fn(ServerId) -> bool) -> Redundancy {
        let with_role = |is: fn(ServerRole) -> bool| {
            let voters = leader.servers.iter().filter(|listed| counts_as(listed, is));
            Vec::from_iter(voters.map(|listed| listed.server))
        };
        Redundancy::new(
            with_role(ServerRole::is_voter),
            with_role(ServerRole::was_voter),
            counts,
            |voter| self.links_at(voter),
        )
    }

    /// Returns the servers whose messages arrive at one, if it has reported them.
    pub(crate) fn links_at(&self, server: ServerId) -> Option<Vec<ServerId>> {
        self.answer_of(server)?.health.as_ref()?.links.clone()
    }

    /// Returns the reason why the cluster cannot rely on a voter, as the end of a sentence.
    fn obstacle(&self, leader: &Server, voter: ServerId, expected: LogIndex) -> Option<String> {
        let mut peers = leader.peers.iter().map(|peer| &peer.status);
        let peer = peers.find(|peer| peer.server == voter);
        let is_silent =
            peer.is_some_and(|peer| peer.last_contact_ms.is_none_or(|ms| ms > SILENT_MS));
        Some(match self.answer_of(voter) {
            None => "cannot be reached".to_owned(),
            Some(_) if is_silent => "does not answer the leader".to_owned(),
            Some(own) if own.disk_full => "has a full disk".to_owned(),
            Some(own) if own.role == ConsensusRole::Recovering => "does not vote yet".to_owned(),
            Some(own) if own.applied_index < expected => {
                format!("is {} entries behind", expected.0 - own.applied_index.0)
            }
            Some(_) => return None,
        })
    }
}

/// A role of a later release counts as that of a voter.
fn counts_as(listed: &Listed, is: fn(ServerRole) -> bool) -> bool {
    match listed.role {
        Reported::Known(role) => is(role),
        Reported::Other(_) => true,
    }
}

fn votes(listed: &Listed) -> bool {
    counts_as(listed, |role| role.is_voter() || role.was_voter())
}

fn cannot_restart(server: &Server) -> bool {
    // A server of an earlier release has no code for this problem, and does not report `can_restart`.
    let by_report = |health: &ServerHealth| match health.can_restart {
        Some(can_restart) => !can_restart,
        None => health.problems.iter().any(prevents_restart),
    };
    server.health.as_ref().is_some_and(by_report)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::status::tests::leader_of;
    use crate::status::{Answer, Endpoint};

    /// Returns the status of servers with these roles, of which the first one leads. `change` can
    /// alter an answer, and returns whether there is one.
    pub(in crate::status) fn cluster(
        roles: &[&str],
        change: impl Fn(u64, &mut Server) -> bool,
    ) -> ClusterStatus {
        let mut status = ClusterStatus::default();
        for id in 1..=roles.len() as u64 {
            let mut server = leader_of(roles);
            if id > 1 {
                (server.server, server.role) = (ServerId(id), "follower".into());
            }
            if change(id, &mut server) {
                let (endpoint, answer) = (String::new(), Answer::Server(server.into()));
                status.endpoints.push(Endpoint { endpoint, answer });
            }
        }
        status
    }

    fn safe(status: &ClusterStatus) -> Vec<u64> {
        let standings = status.standings(LogIndex(10)).into_iter();
        let safe = standings.filter(|standing| standing.stop.safe);
        safe.map(|standing| standing.server.0).collect()
    }

    #[test]
    fn a_server_can_stop_if_both_majorities_remain() {
        for (roles, down, expected) in [
            (&["voter", "observer"][..], 0, &[2][..]),
            (&["voter"; 3], 0, &[1, 2, 3]),
            (&["voter"; 3], 3, &[3]),
            (&["voter"; 5], 5, &[1, 2, 3, 4, 5]),
            (&["voter", "voter", "voter", "learner"], 1, &[4]),
            (&["voter", "voter", "leaving", "joining"], 3, &[3, 4]),
            (&["voter", "voter", "leaving", "joining"], 4, &[3, 4]),
        ] {
            let status = cluster(roles, |id, _| id != down);
            assert_eq!(safe(&status), expected, "{roles:?} without {down}");
        }
    }

    fn check_upgrade(status: &ClusterStatus) -> Result<(), String> {
        let checked = status.check_spare_server(status.leader().unwrap(), LogIndex(10));
        checked.map(drop).map_err(|failure| failure.to_string())
    }

    #[test]
    fn r72_the_leader_stays_if_its_followers_lack_a_link() {
        // A server without links runs an earlier release.
        for (second, third, is_linked) in [
            (Some(vec![1, 3]), Some(vec![1, 2]), true),
            (Some(vec![1]), Some(vec![1]), false),
            (Some(vec![1, 3]), Some(vec![1]), false),
            (None, Some(vec![1, 2]), true),
            (None, Some(vec![1]), false),
            (None, None, true),
        ] {
            let links: [Option<Vec<u64>>; 3] = [None, second, third];
            let status = cluster(&["voter"; 3], |id, server| {
                let own = links[id as usize - 1].clone();
                server.health.get_or_insert_default().links =
                    own.map(|own| own.into_iter().map(ServerId).collect());
                true
            });
            let expected = if is_linked { vec![1, 2, 3] } else { vec![2, 3] };
            assert_eq!(safe(&status), expected, "{links:?}");
            assert_eq!(
                status.failures_survived(LogIndex(10)),
                Some(u32::from(is_linked))
            );
            assert_eq!(check_upgrade(&status).is_ok(), is_linked, "{links:?}");
            let (leader, followers) = (status.leader().unwrap(), [2, 3].map(ServerId));
            let suffice = crate::servers::is_quorum(&status, leader, &followers);
            assert_eq!(suffice, is_linked, "{links:?}");
        }
    }

    #[test]
    fn r72_a_server_that_could_not_start_again_stays() {
        let mut problem = folkmoot_client::Problem::default();
        (problem.code, problem.is_present) = ("certificate".to_owned(), true);
        problem.message = "the former certificates remain in use: no key".to_owned();
        for (can_restart, problems) in [(Some(false), vec![]), (None, vec![problem])] {
            let status = cluster(&["voter"; 3], |id, server| {
                if id == 2 {
                    let health = server.health.get_or_insert_default();
                    (health.can_restart, health.problems) = (can_restart, problems.clone());
                }
                true
            });
            assert_eq!(safe(&status), [1, 3]);
            assert!(check_upgrade(&status).unwrap_err().contains(CANNOT_RESTART));
        }
    }

    #[test]
    fn r72_the_only_server_that_has_compiled_a_new_plugin_stays() {
        let mut notice = folkmoot_client::Problem::default();
        notice.code = folkmoot_proto::health::COMPILING.to_owned();
        let status = cluster(&["voter"; 3], |id, server| {
            server.pending.extend((id == 2).then(|| notice.clone()));
            true
        });
        assert_eq!(safe(&status), [2]);
        let verdict = status.headline(LogIndex(10)).verdict;
        assert_eq!(verdict, crate::status::Verdict::Healthy);
    }

    #[test]
    fn a_voter_that_answers_but_does_not_work_is_no_spare() {
        type Fault = fn(&mut Server);
        let faults: [(u64, Fault, &str); 4] = [
            (2, |own| own.disk_full = true, "has a full disk"),
            (2, |own| own.role = "recovering".into(), "does not vote yet"),
            (2, |own| own.applied_index.0 = 7, "is 3 entries behind"),
            (
                1,
                |leader| leader.peers[0].status.last_contact_ms = Some(SILENT_MS + 1),
                "does not answer the leader",
            ),
        ];
        for (at, fault, reason) in faults {
            let status = cluster(&["voter"; 3], |id, server| {
                if id == at {
                    fault(server);
                }
                true
            });
            assert_eq!(safe(&status), [2], "{reason}");
            let reasons = &status.standings(LogIndex(10))[2].stop.reasons;
            assert_eq!(reasons[1], format!("server 2 {reason}"));
        }
    }
}
