//! The class of each problem. The headline, the dashboard, `--require-healthy`, the approval of a
//! stop and the alerts all follow this one table.

use folkmoot_client::Problem;
use folkmoot_proto::health::COMPILING;
use serde::{Deserialize, Serialize};

use super::{ClusterStatus, Server};

/// The problems that end at once, and the milliseconds for which they count.
pub(super) const MOMENTARY: [&str; 2] = ["internal-error", "buffers"];
const MOMENTARY_COUNT_MS: u64 = 10 * 60_000;

pub(super) const CANNOT_RESTART: &str =
    "it could not start again: repair the files that `folkmoot cluster status` names";
const LOCKS_OUT: &str = "its restart would lock out connected clients: give them new certificates, \
                         or accept that with `upgrade-check --lock-out-clients`";

/// The consequence of a problem, and who must act on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProblemClass {
    /// The cluster needs attention, and the problem forbids stopping a server.
    Stop,
    /// The cluster needs attention.
    Operator,
    /// A team can cause the problem within its own rights, so the cluster stays healthy.
    Team,
}

/// A class, with the servers that it forbids to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    /// The server that has the problem must keep running, for this reason.
    KeepsItself(&'static str),
    /// The server that has the problem cannot take over, for this reason. The others must keep running.
    KeepsOthers(&'static str),
    Operator,
    Team,
}

const TABLE: &[(&str, Row)] = &[
    ("lock-out", Row::KeepsItself(LOCKS_OUT)),
    ("restart", Row::KeepsItself(CANNOT_RESTART)),
    ("plugin", Row::KeepsOthers("cannot run all plugins")),
    ("unfit", Row::KeepsOthers("sends its clients away")),
    ("audit", Row::Operator),
    ("backup-old", Row::Operator),
    ("backup-store", Row::Operator),
    ("certificate", Row::Operator),
    ("connections", Row::Operator),
    ("copied-data", Row::Operator),
    ("damaged-node", Row::Operator),
    ("disk-space", Row::Operator),
    ("elections", Row::Operator),
    ("former-leases", Row::Operator),
    ("history", Row::Operator),
    ("internal-error", Row::Operator),
    ("link", Row::Operator),
    ("log-output", Row::Operator),
    ("lost-service", Row::Operator),
    ("memory", Row::Operator),
    ("name-server", Row::Operator),
    ("open-files", Row::Operator),
    ("other-cluster", Row::Operator),
    ("other-history", Row::Operator),
    ("packet-loss", Row::Operator),
    ("setting", Row::Operator),
    ("slow-commits", Row::Operator),
    ("slow-disk", Row::Operator),
    ("state-differs", Row::Operator),
    ("suspended", Row::Operator),
    ("trust", Row::Operator),
    ("voters", Row::Operator),
    ("buffers", Row::Team),
    ("client-expiry", Row::Team),
    ("connection-share", Row::Team),
    ("expiries", Row::Team),
    ("ownerless", Row::Team),
    ("policy-stopped", Row::Team),
    ("quota", Row::Team),
    ("replicas", Row::Team),
    ("stuck-events", Row::Team),
    ("throttled", Row::Team),
];

fn row(code: &str) -> Option<Row> {
    let found = TABLE.iter().find(|(listed, _)| *listed == code);
    found.map(|(_, row)| *row)
}

impl ProblemClass {
    /// Returns the class of a problem's code, or `None` if this release does not have that code.
    #[must_use]
    pub fn find(code: &str) -> Option<Self> {
        Some(match row(code)? {
            Row::KeepsItself(_) | Row::KeepsOthers(_) => Self::Stop,
            Row::Operator => Self::Operator,
            Row::Team => Self::Team,
        })
    }

    /// A problem of a later release concerns the operator, so that it cannot pass for healthy.
    pub(super) fn from_problem(problem: &Problem) -> Self {
        Self::find(&problem.code).unwrap_or(Self::Operator)
    }
}

impl Server {
    /// Returns the problems that the server has had since its start, and the pending ones.
    pub(super) fn all_problems(&self) -> impl Iterator<Item = &Problem> {
        let reported = self.health.iter().flat_map(|health| &health.problems);
        reported.chain(&self.pending)
    }

    fn present_rows(&self) -> impl Iterator<Item = Row> {
        let present = self.all_problems().filter(|problem| problem.is_present);
        present.filter_map(|problem| row(&problem.code))
    }

    /// Returns the reasons for which the problems of this server forbid stopping it.
    pub(super) fn reasons_to_keep_running(&self) -> impl Iterator<Item = &'static str> {
        self.present_rows().filter_map(|row| match row {
            Row::KeepsItself(reason) => Some(reason),
            Row::KeepsOthers(_) | Row::Operator | Row::Team => None,
        })
    }

    /// Returns why this server cannot take over from one that stops, as the end of a sentence.
    pub(super) fn cannot_take_over(&self) -> Option<&'static str> {
        let problem = self.present_rows().find_map(|row| match row {
            Row::KeepsOthers(reason) => Some(reason),
            Row::KeepsItself(_) | Row::Operator | Row::Team => None,
        });
        problem.or_else(|| self.is_compiling().then_some("compiles a new plugin"))
    }

    /// Returns whether the server compiles a new plugin. Like a lag, this is no problem, and passes.
    pub(super) fn is_compiling(&self) -> bool {
        self.pending.iter().any(|notice| notice.code == COMPILING)
    }
}

impl ClusterStatus {
    /// Describes the problems for which the cluster needs attention.
    pub(super) fn operator_problems(&self) -> impl Iterator<Item = String> {
        self.problems(|class| class != ProblemClass::Team)
    }

    pub(super) fn team_problems(&self) -> impl Iterator<Item = String> {
        self.problems(|class| class == ProblemClass::Team)
    }

    /// Describes the problems that are present or pending, and those for which an alert still fires.
    fn problems(&self, is_wanted: fn(ProblemClass) -> bool) -> impl Iterator<Item = String> {
        let counts = move |problem: &&Problem| {
            let is_recent =
                MOMENTARY.contains(&problem.code.as_str()) && problem.age_ms < MOMENTARY_COUNT_MS;
            (problem.is_present || is_recent) && is_wanted(ProblemClass::from_problem(problem))
        };
        self.servers().flat_map(move |own| {
            let problems = own.all_problems().filter(counts);
            problems.map(|problem| format!("server {}: {}", own.server, problem.message))
        })
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{LogIndex, ServerHealth};

    use super::*;
    use crate::status::Verdict;
    use crate::status::stop::tests::cluster;

    /// Returns the status of three voters, of which the second one has a problem.
    fn with_problem(code: &str, is_pending: bool) -> ClusterStatus {
        cluster(&["voter"; 3], |id, server| {
            let (mut health, mut problem) = (ServerHealth::default(), Problem::default());
            (problem.code, problem.is_present) = (code.to_owned(), id == 2);
            (problem.age_ms, health.state_bytes_max) = (MOMENTARY_COUNT_MS, 100);
            match is_pending {
                true => server.pending.push(problem),
                false => health.problems.push(problem),
            }
            server.health = Some(health);
            true
        })
    }

    #[test]
    fn r72_the_verdict_and_each_stop_follow_the_class() {
        let later = [("of-a-later-release", Row::Operator)];
        for (code, row) in TABLE.iter().chain(&later) {
            let expected: (Verdict, usize, &[u64]) = match row {
                Row::KeepsItself(_) => (Verdict::Degraded, 0, &[1, 3]),
                Row::KeepsOthers(_) => (Verdict::Degraded, 0, &[2]),
                Row::Operator => (Verdict::Degraded, 0, &[1, 2, 3]),
                Row::Team => (Verdict::Healthy, 1, &[1, 2, 3]),
            };
            for is_pending in [false, true] {
                let status = with_problem(code, is_pending);
                let headline = status.headline(LogIndex(10));
                let standings = status.standings(LogIndex(10)).into_iter();
                let safe = standings.filter(|it| it.stop.safe).map(|it| it.server.0);
                let safe = Vec::from_iter(safe);
                let found = (headline.verdict, headline.teams.len(), safe.as_slice());
                assert_eq!(found, expected, "{code}");
                // A server that cannot run a plugin still votes.
                assert_eq!(status.failures_survived(LogIndex(10)), Some(1), "{code}");
            }
        }
    }
}
