//! The conclusions from a status, and what to do if something is wrong.

use folkmoot_client::{LogIndex, PeerStatus, Problem, ServerHealth, ServerId};
use folkmoot_proto::health::{CLIENT_EXPIRY, UNANSWERED};
use serde::{Deserialize, Serialize};

use super::classes::MOMENTARY;
use super::{Answer, ClusterStatus, Endpoint, Listed, Reported, Server, ServerRole};

/// Milliseconds without an answer after which a server counts as failed.
pub(super) const SILENT_MS: u64 = 2000;
/// The same before the advice mentions its replacement. A restart of its host takes less.
const GONE_MS: u64 = 5 * 60_000;
/// Milliseconds for which a failure is mentioned after its cause has ended.
const RECENT_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Advice {
    pub topic: Topic,
    pub message: String,
}

/// The subject of an advice, in the order of [`ClusterStatus::advice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Topic {
    FormerEndpoint,
    Unreachable,
    DiskFull,
    /// A present or recent failure that a server has survived.
    Problem,
    StateSize,
    /// A server that does not vote, or the failures that the cluster survives.
    Redundancy,
    Backup,
}

impl ClusterStatus {
    /// Returns the advice of [`assess`](Self::assess), as if no server were behind.
    pub fn advice(&self) -> Vec<Advice> {
        self.advice_at(LogIndex(0), &[])
    }

    pub(super) fn advice_at(&self, expected: LogIndex, refusing: &[String]) -> Vec<Advice> {
        let mut all = Vec::new();
        let mut add = |topic, message| all.push(Advice { topic, message });
        for endpoint in &self.former {
            let text = match self.missing().is_empty() {
                true => "no server has this address; remove it from the context file",
                false => {
                    "the cluster does not know this address: if a missing server has moved there, \
                     run `folkmoot cluster move`"
                }
            };
            add(Topic::FormerEndpoint, format!("{endpoint}: {text}"));
        }
        for Endpoint { endpoint, answer } in &self.endpoints {
            match answer {
                // Without a leader, a server can lack the access document. Its error then advises applying one.
                Answer::Unreachable { .. }
                    if refusing.contains(endpoint) && self.leader().is_none() =>
                {
                    let text = "the server runs, but is busy or does not admit this identity. To see \
                                its status without a leader, add `--authority DIRECTORY`";
                    add(Topic::Unreachable, format!("{endpoint}: {text}"));
                }
                Answer::Unreachable { error } => {
                    add(Topic::Unreachable, format!("{endpoint}: {error}"))
                }
                Answer::Server(server) if server.disk_full => {
                    let text = format!("{endpoint}: the disk is full: free some space");
                    add(Topic::DiskFull, text);
                }
                Answer::Server(_) => {}
            }
        }
        for (server, health) in self.healths() {
            for text in health.problems.iter().filter_map(describe) {
                add(Topic::Problem, format!("server {}: {text}", server.server));
            }
            for Problem { code, message, .. } in &server.pending {
                let text = format!("server {}: {message} [{code}, pending]", server.server);
                add(Topic::Problem, text);
            }
        }
        if let Some(leader) = self.leader() {
            for (topic, lines) in [
                (Topic::StateSize, Vec::from_iter(self.state_size())),
                (
                    Topic::Redundancy,
                    self.advice_on_voters(leader, expected, refusing),
                ),
                (Topic::Backup, Vec::from_iter(self.last_backup())),
            ] {
                lines.into_iter().for_each(|line| add(topic, line));
            }
        }
        all.sort_by_key(|advice| advice.topic);
        all
    }

    fn advice_on_voters(
        &self,
        leader: &Server,
        expected: LogIndex,
        refusing: &[String],
    ) -> Vec<String> {
        let handicap = |listed: &Listed| {
            let runs = self.answer_of(listed.server).is_some()
                || refusing.contains(&listed.client_address);
            leader.handicap(listed, Some(runs))
        };
        let lines = leader.servers.iter().filter_map(handicap);
        let survival = leader.survival(self.spare_failures(leader, expected));
        lines.chain(survival).collect()
    }

    /// Returns the failures that the cluster survives. Version 1 of the protocol lists no servers.
    pub(super) fn spare_failures(&self, leader: &Server, expected: LogIndex) -> Option<u32> {
        match leader.servers.is_empty() {
            true => leader.failures_survived,
            false => self.failures_survived(expected),
        }
    }

    /// Names the server whose log reaches furthest. Applied entries say nothing: a server that has
    /// restarted applies its log only when a leader tells it to.
    pub fn best_survivor(&self) -> Option<String> {
        let end = |(server, health): &(&Server, &ServerHealth)| {
            // Among equal logs, that of a server which has never lost its data is the safe choice.
            (health.last_term, server.last_index, !server.is_recovering())
        };
        let (server, health) = self.healths().max_by_key(end)?;
        // A server of an earlier release does not report the end of its log.
        (self.healths().count() == self.servers().count()).then(|| {
            format!(
                "of the reachable servers, server {} has the most: its log ends at zxid {} (term {}, \
                 index {})",
                server.server, health.last_zxid, health.last_term, server.last_index
            )
        })
    }

    pub(super) fn healths(&self) -> impl Iterator<Item = (&Server, &ServerHealth)> {
        let servers = self.servers();
        servers.filter_map(|server| Some((server, server.health.as_ref()?)))
    }

    /// Describes the size of the state once it takes half of its room.
    fn state_size(&self) -> Option<String> {
        let (size, room) = self.room()?;
        (size > room / 2).then(|| {
            let (size, room) = (size >> 20, room >> 20);
            format!("the state takes {size} MiB, and the cluster has room for {room} MiB")
        })
    }

    /// Describes the most recent of the regular backups. A single server, such as that of `folkmoot
    /// dev`, needs none.
    fn last_backup(&self) -> Option<String> {
        let backups = self
            .servers()
            .filter_map(|own| Some((own.last_backup_ms?, own.server)));
        let Some((ms, server)) = backups.min() else {
            let text = "no reachable server has a backup yet: only those that have started \
                        with [backups] in server.toml write one";
            return (self.endpoints.len() > 1).then(|| text.to_owned());
        };
        let age = age(ms);
        Some(format!("the last backup is {age} old, on server {server}"))
    }
}

impl Server {
    /// Describes the servers that do not vote or are behind, and the failures that the cluster
    /// survives. Only a leader has these facts.
    pub(crate) fn redundancy(&self) -> Vec<String> {
        let lines = self
            .servers
            .iter()
            .filter_map(|listed| self.handicap(listed, None));
        lines.chain(self.survival(self.failures_survived)).collect()
    }

    /// Describes the failures that the cluster survives.
    pub(super) fn survival(&self, spare: Option<u32>) -> Option<String> {
        Some(match spare {
            // Nobody expects more of a single server, such as that of `folkmoot dev`.
            _ if self.voters.len() == 1 => return None,
            None => "a working majority cannot be confirmed".to_owned(),
            Some(0) => "the next failure of a server stops the cluster".to_owned(),
            Some(1) => "the cluster survives the failure of one more server".to_owned(),
            Some(more) => format!("the cluster survives the failure of {more} more servers"),
        })
    }

    fn progress(&self, server: ServerId) -> Option<&PeerStatus> {
        let mut peers = self.peers.iter().map(|peer| &peer.status);
        peers.find(|peer| peer.server == server)
    }

    /// Returns the time for which this leader has certainly had no answer from a server.
    pub(super) fn silent_ms(&self, server: ServerId) -> u64 {
        let peer = self.progress(server);
        let notice = self.pending.iter().find(|it| it.code == UNANSWERED);
        let awaited_ms = notice.map_or(0, |it| it.age_ms);
        peer.map_or(0, |peer| peer.last_contact_ms.unwrap_or(awaited_ms))
    }

    /// Returns whether this leader has had no recent answer from a server.
    pub(super) fn misses(&self, server: ServerId) -> bool {
        let peer = self.progress(server);
        peer.is_some_and(|peer| peer.last_contact_ms.is_none_or(|ms| ms > SILENT_MS))
    }

    /// Describes a server that is neither a working voter nor an observer. `answers` is `None` unless
    /// it was asked for its status.
    fn handicap(
        &self,
        Listed { server, role, .. }: &Listed,
        answers: Option<bool>,
    ) -> Option<String> {
        use ServerRole::{Learner, Observer, Voter};
        let (peer, is_silent) = (self.progress(*server), self.misses(*server));
        let is_missing = answers == Some(false);
        let silent_ms = self.silent_ms(*server);
        let connected = peer.filter(|peer| peer.protocol.is_some());
        let behind = connected.map(|peer| self.last_index.0.saturating_sub(peer.match_index.0));
        Some(match (role, behind) {
            (Reported::Known(Voter), _) if is_missing && silent_ms > GONE_MS => format!(
                "server {server} has not answered for {}: start it. If its machine is lost, replace it \
                 with `folkmoot cluster replace {server} HOST:PEER/CLIENT`",
                age(silent_ms)
            ),
            (Reported::Known(Voter), _) if is_missing && is_silent => format!(
                "server {server} does not vote at present: start it, or check its network if it runs"
            ),
            (Reported::Known(Voter), _) if is_silent => format!(
                "server {server} does not answer the leader: if that lasts, check its process, its \
                 network and its disk"
            ),
            (Reported::Known(Voter | Observer), _) => return None,
            (Reported::Known(Learner), None) if answers == Some(true) => format!(
                "server {server} runs, but has no connection to the leader: if that lasts, check \
                 its network"
            ),
            (Reported::Known(Learner), None) => format!(
                "server {server} was added, and has no connection to the leader: unless it is \
                 starting, run `folkmoot join` on its machine, or start it if you have done that. \
                 If you have no join token for it, remove it, and add it again"
            ),
            (Reported::Known(Learner), Some(0)) => format!(
                "server {server} has received all data, and votes as soon as the number of voters \
                 remains odd and it reaches them"
            ),
            (Reported::Known(Learner), Some(behind)) => {
                format!("server {server} does not vote yet: it lacks {behind} entries")
            }
            _ => format!("server {server} is {role}"),
        })
    }
}

fn describe(problem: &Problem) -> Option<String> {
    let Problem { code, message, .. } = problem;
    let count = match problem.count {
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    if problem.is_present {
        return Some(format!("{message} [{code}, {count}]"));
    }
    let ago = age(problem.age_ms);
    // These end at once, but their cause or their damage remains.
    if (code == "audit" || MOMENTARY.contains(&code.as_str())) && problem.age_ms < RECENT_MS {
        return Some(format!("{ago} ago: {message} [{code}, {count}]"));
    }
    // Any part of the message can advise a step, which is now needless or harmful.
    (problem.age_ms < RECENT_MS && code != CLIENT_EXPIRY)
        .then(|| format!("a problem ended {ago} ago [{code}, {count}]"))
}

fn age(ms: u64) -> String {
    match ms / 60_000 {
        0 => format!("{} s", ms / 1000),
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::stop::tests::cluster;
    use crate::status::tests::leader_of;

    #[test]
    fn advice_counts_the_failures_that_the_cluster_survives() {
        assert!(leader_of(&["voter", "observer"]).redundancy().is_empty());
        let mut leader = leader_of(&["voter"; 5]);
        for (survived, line) in [
            (None, "a working majority cannot be confirmed"),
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
            assert_eq!(leader.redundancy(), [line]);
        }
    }

    #[test]
    fn advice_describes_a_server_that_does_not_vote() {
        for (role, entries, contact_ms, expected) in [
            (
                "voter",
                10,
                Some(SILENT_MS + 1),
                "does not answer the leader",
            ),
            ("voter", 0, None, "does not answer the leader"),
            ("learner", 0, None, "run `folkmoot join`"),
            ("learner", 10, None, "was added, and has no connection"),
            ("learner", 0, Some(0), "lacks 10 entries"),
            ("learner", 4, Some(0), "lacks 6 entries"),
            ("learner", 10, Some(0), "has received all data"),
            ("leaving", 10, Some(0), "server 2 is leaving"),
        ] {
            let mut leader = leader_of(&["voter", role, "voter"]);
            leader.peers[0].status.match_index = LogIndex(entries);
            leader.peers[0].status.last_contact_ms = contact_ms;
            leader.peers[0].status.protocol = contact_ms.map(|_| 2);
            let lines = leader.redundancy();
            assert_eq!(lines.len(), 2, "{lines:?}");
            assert!(lines[0].contains(expected), "{lines:?}");
        }
    }

    #[test]
    fn only_a_server_that_has_long_been_gone_is_to_be_replaced() {
        for (answers, contact_ms, expected) in [
            (false, Some(GONE_MS + 1), true),
            (false, Some(GONE_MS), false),
            (false, None, false),
            (true, Some(GONE_MS + 1), false),
        ] {
            let status = cluster(&["voter"; 3], |id, own| {
                own.peers[0].status.last_contact_ms = contact_ms;
                id != 2 || answers
            });
            let advice = format!("{:?}", status.advice());
            assert_eq!(advice.contains("cluster replace 2"), expected, "{advice}");
        }
    }

    #[test]
    fn a_learner_that_answers_need_not_join() {
        for answers in [false, true] {
            let status = cluster(&["voter", "learner", "voter"], |id, own| {
                own.peers[0].status.protocol = None;
                id != 2 || answers
            });
            let advice = format!("{:?}", status.advice());
            assert_eq!(advice.contains("folkmoot join"), !answers, "{advice}");
        }
    }

    #[test]
    fn an_ended_problem_advises_no_step() {
        let mut problem = Problem::default();
        (problem.code, problem.count) = ("restart".to_owned(), 1);
        problem.message = "repair its files: run `folkmoot rebuild`".to_owned();
        let ended = describe(&problem).unwrap();
        assert_eq!(ended, "a problem ended 0 s ago [restart, once]");
        for (code, is_present) in [
            ("restart", true),
            ("audit", false),
            ("buffers", false),
            ("internal-error", false),
        ] {
            (problem.code, problem.is_present) = (code.to_owned(), is_present);
            assert!(describe(&problem).unwrap().contains(&problem.message));
        }
    }

    #[test]
    fn a_server_that_has_never_answered_has_the_silence_of_the_notice() {
        let (mut leader, mut notice) = (leader_of(&["voter"; 3]), Problem::default());
        (notice.code, notice.age_ms) = (UNANSWERED.to_owned(), GONE_MS);
        leader.pending.push(notice);
        leader.peers[0].status.last_contact_ms = None;
        assert_eq!(
            [2, 3].map(|id| leader.silent_ms(ServerId(id))),
            [GONE_MS, 0]
        );
    }

    #[test]
    fn the_most_recent_backup_is_reported() {
        let line = |minutes: &[Option<u64>]| {
            let mut status = ClusterStatus::default();
            for (id, minutes) in (1..).zip(minutes) {
                let mut server = leader_of(&["voter"]);
                server.server = ServerId(id);
                server.last_backup_ms = minutes.map(|minutes| minutes * 60_000);
                let (endpoint, answer) = (String::new(), Answer::Server(server.into()));
                status.endpoints.push(Endpoint { endpoint, answer });
            }
            status.last_backup()
        };
        assert_eq!(line(&[None]), None);
        let none = line(&[None, None]).unwrap();
        assert!(none.contains("has a backup yet") && none.contains("[backups]"));
        assert_eq!(
            line(&[Some(300), None, Some(119)]).unwrap(),
            "the last backup is 119 min old, on server 3"
        );
        assert_eq!(
            line(&[Some(120)]).unwrap(),
            "the last backup is 2 h old, on server 1"
        );
    }

    #[test]
    fn an_unknown_address_is_kept_while_a_server_is_missing() {
        for (answering, expected) in [(3, "remove it"), (2, "cluster move")] {
            let mut status = cluster(&["voter"; 3], |id, _| id <= answering);
            status.former.push("127.0.0.1:1".to_owned());
            assert!(status.advice()[0].message.contains(expected));
        }
    }
}
