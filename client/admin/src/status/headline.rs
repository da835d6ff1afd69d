//! The verdict on a status, which the command line and the dashboard share.

use folkmoot_client::{LogIndex, ServerId};
use serde::Serialize;

use super::state::{Outage, State};
use super::{Advice, ClusterStatus, Server};
use crate::{Code, Failure};

/// The verdict on a status, with all that follows from it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Assessment {
    pub headline: Headline,
    pub advice: Vec<Advice>,
    /// The reason why the cluster cannot serve, in the words of the headline.
    pub failure: Option<Failure>,
}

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
    /// The problems that concern only a team. They do not change the verdict.
    pub teams: Vec<String>,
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
    /// The endpoints belong to different clusters.
    SeveralClusters,
}

impl ClusterStatus {
    /// Judges the answers. `expected` is an entry that was committed before.
    pub fn assess(&self, expected: LogIndex) -> Assessment {
        self.assess_as(self.state(), expected, &[])
    }

    /// Returns the headline of [`assess`](Self::assess).
    pub fn headline(&self, expected: LogIndex) -> Headline {
        self.assess(expected).headline
    }

    /// Returns the leader, or the reason for which the cluster cannot serve.
    pub fn serving(&self) -> Result<&Server, Failure> {
        match self.state() {
            State::Led(leader) => Ok(leader),
            State::Down(outage) => Err(self.explain(outage, &[]).1),
        }
    }

    /// `refusing` has the endpoints whose servers run, but have turned the request away.
    pub(super) fn assess_as(
        &self,
        state: State<'_>,
        expected: LogIndex,
        refusing: &[String],
    ) -> Assessment {
        let checks = self.checks_with_refusals(expected, refusing);
        let failed = checks.into_iter().filter(|check| !check.ok);
        let failed = failed.filter(|check| !["leader", "problems"].contains(&check.name));
        let failed = failed.map(|check| check.detail);
        let attention = Vec::from_iter(failed.chain(self.operator_problems()));
        let (headline, failure) = match state {
            State::Led(leader) => (self.sum_up(leader, expected, attention, refusing), None),
            State::Down(outage) => {
                let (mut headline, failure) = self.explain(outage, refusing);
                headline.attention.extend(attention);
                (headline, Some(failure))
            }
        };
        Assessment {
            headline,
            advice: self.advice_at(expected, refusing),
            failure,
        }
    }

    fn sum_up(
        &self,
        leader: &Server,
        expected: LogIndex,
        mut attention: Vec<String>,
        refusing: &[String],
    ) -> Headline {
        // Among five voters, one of these fails no check.
        let recovering = self.without_vote(leader).into_iter();
        attention.extend(recovering.map(|id| format!("server {id} does not vote yet")));
        let apart = self.out_of_touch(leader).into_iter();
        attention.extend(apart.map(|id| format!("server {id} does not answer the leader")));
        let (refusing, absent) = self.refusing_and_absent(refusing);
        let (verdict, title) = match absent.as_slice() {
            [] if !refusing.is_empty() => (Verdict::Degraded, refusal(&refusing)),
            [] if attention.is_empty() => (Verdict::Healthy, "The cluster is healthy".to_owned()),
            [] => (Verdict::Degraded, "The cluster needs attention".to_owned()),
            missing => (
                Verdict::Degraded,
                format!("{} cannot be reached", named(missing)),
            ),
        };
        let lead = reserve(leader, self.spare_failures(leader, expected));
        Headline {
            verdict,
            title,
            lead,
            attention,
            teams: self.team_problems().collect(),
        }
    }

    /// Returns the headline of an outage, and the same as an error.
    fn explain(&self, outage: Outage<'_>, refusing: &[String]) -> (Headline, Failure) {
        let (verdict, title, lead) = self.words(outage, refusing);
        let (code, attention) = match outage {
            Outage::Unreachable | Outage::Declined => (Code::NoServerReachable, None),
            Outage::SeveralClusters(_) | Outage::Cloned(_) => (Code::OtherCluster, None),
            Outage::Empty | Outage::Unlinked | Outage::Electing => (Code::NoLeader, None),
            Outage::CutOff | Outage::Refused | Outage::TooFew | Outage::LostMajority(_) => {
                (Code::NoLeader, self.best_survivor())
            }
        };
        let mut attention = Vec::from_iter(attention);
        if let Outage::LostMajority(best) = outage {
            attention.push(format!(
                "unless the cluster is just starting, a majority has lost its data, and waiting does \
                 not help: use `folkmoot backup rescue`. If the servers have [auto], as in the Helm \
                 chart, set `replace` to {} instead, and restart them all",
                best.cluster
            ));
        }
        let failure = code.because(title.to_lowercase()).and(lead.as_str());
        let failure = failure.and_all(attention.clone());
        (
            Headline {
                verdict,
                title,
                lead,
                attention,
                teams: self.team_problems().collect(),
            },
            failure,
        )
    }

    /// Returns the verdict, the title and the lead of an outage.
    fn words(&self, outage: Outage<'_>, refusing: &[String]) -> (Verdict, String, String) {
        let absent = format!("{} cannot be reached", named(&self.missing()));
        let no_leader = |reason: &str| {
            let lead = format!("Writes are not possible. {reason}");
            (
                Verdict::NoLeader,
                "The cluster has no leader".to_owned(),
                lead,
            )
        };
        let cut_off =
            |title: &str, lead: &str| (Verdict::CutOff, title.to_owned(), lead.to_owned());
        match outage {
            Outage::Unreachable => cut_off(
                "No server can be reached",
                "If the servers run, ask from another host.",
            ),
            Outage::Declined => cut_off(
                "No server reports its status yet",
                "Servers run, but are busy, need a leader before they admit this identity, or do not \
                 trust the CA of your certificate.",
            ),
            Outage::Refused => {
                let (refusing, absent) = self.refusing_and_absent(refusing);
                let mut lead =
                    "The servers that answer have no leader. A server that has lost its \
                                data admits nobody by the access document: ask again with \
                                `--authority DIRECTORY`, and delete no data."
                        .to_owned();
                if !absent.is_empty() {
                    lead += &format!(" {} cannot be reached: start what is down.", named(&absent));
                }
                cut_off(&refusal(&refusing), &lead)
            }
            Outage::SeveralClusters([(first, one), (second, other)]) => (
                Verdict::SeveralClusters,
                "The servers belong to different clusters".to_owned(),
                format!(
                    "{first} belongs to cluster {}, but {second} to cluster {}: stop the servers of \
                     the wrong one.",
                    one.cluster, other.cluster
                ),
            ),
            Outage::Cloned([first, second]) => (
                Verdict::SeveralClusters,
                "The cluster exists twice".to_owned(),
                format!(
                    "{first} and {second} are copies of one server, so a lock can have two holders: \
                     stop the servers of the clone."
                ),
            ),
            Outage::Empty if self.all_answer() => no_leader(
                "The servers that were asked all answer, but have no data. If that lasts, read \
                 their logs.",
            ),
            Outage::Empty => cut_off(
                "The servers that answer have no data",
                "They wait for the others. Start those that are down, and delete no data.",
            ),
            Outage::CutOff => {
                let leaderless = self.servers().filter(|own| own.leader.is_none());
                let title = match Vec::from_iter(leaderless.map(|own| own.server)).as_slice() {
                    [] => "The leader cannot be reached from here".to_owned(),
                    servers => format!("{} cannot reach a leader", named(servers)),
                };
                let lead = format!(
                    "{absent} from here, and may work. Ask from another host first. Start those that \
                     are down, and delete no data."
                );
                (Verdict::CutOff, title, lead)
            }
            Outage::LostMajority(best) => no_leader(&format!(
                "{} cannot vote, and the others are too few.",
                named(&self.without_vote(best))
            )),
            Outage::TooFew => no_leader(&format!(
                "{absent}. Start what is down, and delete no data."
            )),
            Outage::Unlinked => no_leader(
                "The servers answer, but do not reach each other. Check their network and their \
                 certificates. If their addresses have changed, list the new ones under [moved] in \
                 each server.toml, restart them, and run `folkmoot cluster move`.",
            ),
            Outage::Electing => no_leader(
                "An election is in progress. If it does not end, check the servers' logs, and the \
                 connections between them.",
            ),
        }
    }
}

fn reserve(leader: &Server, spare: Option<u32>) -> String {
    let reserve = match spare {
        _ if leader.voters.len() == 1 => "It is the only voter.".to_owned(),
        None => "A working majority cannot be confirmed.".to_owned(),
        Some(0) => "The next failure of a server stops the cluster.".to_owned(),
        Some(1) => "The cluster survives the failure of one server.".to_owned(),
        Some(more) => format!("The cluster survives the failure of {more} servers."),
    };
    format!("Server {} leads. {reserve}", leader.server)
}

/// Returns the title for servers that run, but have turned the request away.
fn refusal(servers: &[ServerId]) -> String {
    match servers {
        [] => "A server refuses the request".to_owned(),
        [_] => format!("{} refuses the request", named(servers)),
        _ => format!("{} refuse the request", named(servers)),
    }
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

    /// Returns the status of voters, of which each is the `L`eader, a `F`ollower of server 1, a
    /// `C`andidate, `N`ew, `E`mpty, `R`ecovering with the whole log, of an`O`ther cluster, or absent.
    fn voters(servers: &str) -> ClusterStatus {
        cluster(&vec!["voter"; servers.len()], |id, own| {
            own.role = "follower".into();
            match servers.as_bytes()[id as usize - 1] {
                b'L' => own.role = "leader".into(),
                b'F' => own.leader = Some(ServerId(1)),
                b'C' => own.role = "candidate".into(),
                b'R' => own.role = "recovering".into(),
                b'N' => own.term.0 = 0,
                b'O' => own.cluster.0 = [2; 16],
                b'E' => {
                    (own.role, own.last_index) = ("recovering".into(), LogIndex(0));
                    (own.voters, own.servers) = (Vec::new(), Vec::new());
                }
                _ => return false,
            }
            true
        })
    }

    #[test]
    fn each_state_has_its_verdict_and_its_wait() {
        for (servers, verdict, lead, waits) in [
            ("LFF", Verdict::Healthy, "failure of one server", false),
            ("LF-", Verdict::Degraded, "The next failure", false),
            ("LFFFE", Verdict::Degraded, "Server 1 leads", false),
            ("LFO", Verdict::SeveralClusters, "the wrong one", false),
            ("CCC", Verdict::NoLeader, "An election", true),
            ("-CC", Verdict::NoLeader, "An election", true),
            ("NEE", Verdict::NoLeader, "An election", true),
            ("EEE", Verdict::NoLeader, "have no data", true),
            ("CEE", Verdict::NoLeader, "2 and 3 cannot vote", true),
            ("CRR", Verdict::NoLeader, "2 and 3 cannot vote", true),
            ("CE-", Verdict::NoLeader, "Start what is down", false),
            ("-FF", Verdict::CutOff, "may work", true),
            ("--C", Verdict::CutOff, "may work", false),
            ("---", Verdict::CutOff, "another host", false),
        ] {
            let status = voters(servers);
            let headline = status.headline(LogIndex(10));
            assert_eq!(headline.verdict, verdict, "{servers}");
            assert!(headline.lead.contains(lead), "{servers}: {headline:?}");
            assert_eq!(status.awaits_leader(), waits, "{servers}");
        }
    }

    #[test]
    fn a_server_and_its_clone_are_several_clusters() {
        for (listed, verdict) in [("b:1", Verdict::SeveralClusters), ("a:1", Verdict::Healthy)] {
            let mut status = voters("LFF");
            let second = status.endpoints[0].clone();
            status.endpoints.push(second);
            for (number, endpoint, address) in [(0, "a:1", "a:1"), (3, "b:1", listed)] {
                let at = &mut status.endpoints[number];
                at.endpoint = endpoint.to_owned();
                if let crate::status::Answer::Server(own) = &mut at.answer {
                    own.servers[0].client_address = address.to_owned();
                }
            }
            assert_eq!(status.headline(LogIndex(10)).verdict, verdict);
        }
    }

    #[test]
    fn the_headline_the_advice_and_the_error_agree_in_all_states() {
        let kinds = ['L', 'F', 'C', 'N', 'E', 'O', '-'];
        for number in 0..7_usize.pow(3) {
            let servers = String::from_iter([1, 7, 49].map(|unit: usize| kinds[number / unit % 7]));
            let found = voters(&servers).assess(LogIndex(10));
            let (headline, all) = (&found.headline, format!("{servers}: {found:?}"));
            let serves = servers.contains('L') && !servers.contains('O');
            let is_up = matches!(headline.verdict, Verdict::Healthy | Verdict::Degraded);
            assert_eq!((is_up, found.failure.is_none()), (serves, serves), "{all}");
            if let Some(failure) = &found.failure {
                assert!(failure.details.contains(&headline.lead), "{all}");
            }
            assert_eq!(all.contains("No server can"), servers == "---", "{all}");
            let is_lost = servers.matches('E').count() == 2 && servers.contains(['F', 'C']);
            let steps = ["rescue", "replace", "rebuild"];
            assert_eq!(steps.iter().any(|it| all.contains(*it)), is_lost, "{all}");
        }
    }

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

    #[test]
    fn servers_without_links_hold_no_election() {
        for (is_linked, lead) in [(false, "[moved]"), (true, "An election")] {
            let status = cluster(&["voter"; 3], |id, own| {
                let mut health = ServerHealth::default();
                health.set_links(
                    (1..=3)
                        .filter(|it| is_linked && *it != id)
                        .map(ServerId)
                        .collect(),
                );
                health.state_bytes_max = 100;
                (own.role, own.health) = ("candidate".into(), Some(health));
                true
            });
            let headline = status.headline(LogIndex(10));
            assert!(headline.lead.contains(lead), "{headline:?}");
            assert!(status.awaits_leader());
        }
    }
}
