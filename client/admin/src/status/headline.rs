//! A status in one sentence, which the command line and the dashboard share.

use folkmoot_client::{LogIndex, ServerId};
use serde::Serialize;

use super::{ClusterStatus, Server};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Headline {
    /// `healthy`, `degraded`, `no-leader`, or `cut-off` if the servers that have not answered may
    /// have a leader.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub verdict: Verdict,
    pub title: String,
    /// Sentences on the consequences, and on what to do.
    pub lead: String,
    /// Everything that needs attention, beside the lack of a leader.
    pub attention: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Verdict {
    Healthy,
    /// The cluster has a leader, and something needs attention.
    Degraded,
    /// No leader has answered, but the servers that have not answered may have one.
    CutOff,
    NoLeader,
}

impl ClusterStatus {
    /// Sums up the checks. `expected` is an entry that was committed before.
    pub fn headline(&self, expected: LogIndex) -> Headline {
        let failed = self.checks(expected).into_iter().filter(|check| !check.ok);
        let failed = failed.filter(|check| !["leader", "problems"].contains(&check.name));
        let mut attention = Vec::from_iter(failed.map(|check| check.detail).chain(self.problems()));
        attention.extend(self.several_clusters());
        let listed = self.listed().iter().map(|listed| listed.server);
        let (seen, missing): (Vec<_>, Vec<_>) =
            listed.partition(|id| self.answer_of(*id).is_some());
        let leaderless = self.servers().filter(|own| own.leader.is_none());
        let leaderless = Vec::from_iter(leaderless.map(|own| own.server));
        let absent = format!("{} cannot be reached", named(&missing));
        let (verdict, title, lead) = match self.leader() {
            Some(leader) if attention.is_empty() => (
                Verdict::Healthy,
                "The cluster is healthy".into(),
                reserve(leader),
            ),
            Some(leader) if missing.is_empty() => (
                Verdict::Degraded,
                "The cluster needs attention".into(),
                reserve(leader),
            ),
            Some(leader) => (Verdict::Degraded, absent, reserve(leader)),
            None if seen.is_empty() => (
                Verdict::CutOff,
                "No server can be reached".into(),
                "The servers may work. Ask from another host.".into(),
            ),
            None if self.may_be_cut_off() => (
                Verdict::CutOff,
                match &leaderless[..] {
                    [] => "The leader cannot be reached from here".into(),
                    servers => format!("{} cannot reach a leader", named(servers)),
                },
                format!(
                    "{absent} from here, and may work. Look at another server first. Start those that \
                     are down, and delete no data."
                ),
            ),
            None => {
                let remedy = match (self.lost_majority(), missing.is_empty()) {
                    (Some(lost), _) => {
                        attention.extend([lost].into_iter().chain(self.best_survivor()));
                        "Too few servers can vote.".to_owned()
                    }
                    (None, true) => "An election is in progress.".to_owned(),
                    (None, false) => format!("{absent}. Start what is down, and delete no data."),
                };
                let lead = format!("Writes are not possible. {remedy}");
                (Verdict::NoLeader, "The cluster has no leader".into(), lead)
            }
        };
        Headline {
            verdict,
            title,
            lead,
            attention,
        }
    }
}

fn reserve(leader: &Server) -> String {
    let reserve = match leader.failures_survived {
        _ if leader.voters.len() == 1 => "It is the only voter.".to_owned(),
        None => "It is about to lose its majority.".to_owned(),
        Some(0) => "The next failure of a server stops the cluster.".to_owned(),
        Some(1) => "The cluster survives the failure of one server.".to_owned(),
        Some(more) => format!("The cluster survives the failure of {more} servers."),
    };
    format!("Server {} leads. {reserve}", leader.server)
}

/// Returns `Server 1`, or `Servers 1, 2 and 3`.
fn named(servers: &[ServerId]) -> String {
    let ids = Vec::from_iter(servers.iter().map(ServerId::to_string));
    match ids.split_last() {
        None => "The leader".to_owned(),
        Some((only, [])) => format!("Server {only}"),
        Some((last, others)) => format!("Servers {} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{Problem, ServerHealth};

    use super::*;
    use crate::status::stop::tests::cluster;

    #[test]
    fn a_headline_claims_only_what_the_answers_show() {
        type Answers = fn(u64, &mut Server) -> bool;
        fn follows(own: &mut Server, leader: Option<u64>) -> bool {
            (own.role, own.leader) = ("follower".into(), leader.map(ServerId));
            true
        }
        fn had(own: &mut Server, code: &str, minutes: u64) -> bool {
            let (mut health, mut problem) = (ServerHealth::default(), Problem::default());
            (problem.code, problem.age_ms) = (code.to_owned(), minutes * 60_000);
            (health.problems, health.state_bytes_max) = (vec![problem], 100);
            own.health = Some(health);
            true
        }
        let cases: [(Answers, &str); 9] = [
            (
                |_, own| had(own, "internal-error", 10),
                "The cluster is healthy",
            ),
            (|_, own| had(own, "audit", 0), "The cluster is healthy"),
            (
                |_, own| had(own, "internal-error", 9),
                "The cluster needs attention",
            ),
            (|id, _| id < 3, "Server 3 cannot be reached"),
            (
                |id, own| id == 2 && follows(own, None),
                "Server 2 cannot reach a leader",
            ),
            (
                |id, own| id > 1 && follows(own, Some(1)),
                "The leader cannot be reached from here",
            ),
            (
                |id, own| id > 1 && follows(own, None),
                "The cluster has no leader",
            ),
            (|_, own| follows(own, None), "The cluster has no leader"),
            (|_, _| false, "No server can be reached"),
        ];
        for (answers, title) in cases {
            let headline = cluster(&["voter"; 3], answers).headline(LogIndex(10));
            assert_eq!(headline.title, title);
        }
        let wiped = cluster(&["voter"; 3], |id, own| {
            follows(own, None);
            if id > 1 {
                (own.role, own.last_index) = ("recovering".into(), LogIndex(0));
            }
            true
        });
        let attention = wiped.headline(LogIndex(0)).attention.concat();
        assert!(attention.contains("waiting does not help"), "{attention}");
    }
}
