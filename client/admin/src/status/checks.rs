//! A status as named checks, which pass or fail.

use std::collections::BTreeSet;

use folkmoot_client::LogIndex;
use serde::Serialize;

use super::{ClusterStatus, Server};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Check {
    pub name: &'static str,
    pub ok: bool,
    pub detail: String,
}

impl Check {
    fn new(name: &'static str, ok: bool, detail: String) -> Self {
        Self { name, ok, detail }
    }

    /// Creates a check that passes if it has no findings.
    fn from_findings(
        name: &'static str,
        passed: &str,
        findings: impl Iterator<Item = String>,
    ) -> Self {
        match findings.collect::<Vec<_>>().as_slice() {
            [] => Self::new(name, true, passed.to_owned()),
            findings => Self::new(name, false, findings.join("; ")),
        }
    }
}

impl ClusterStatus {
    /// Returns the checks for which the facts are available. `expected` is an entry that was
    /// committed before.
    pub fn checks(&self, expected: LogIndex) -> Vec<Check> {
        self.checks_with_refusals(expected, &[])
    }

    /// Does the same as [`checks`](Self::checks), if the servers at some endpoints have refused the request.
    pub(super) fn checks_with_refusals(
        &self,
        expected: LogIndex,
        refusing: &[String],
    ) -> Vec<Check> {
        let mut checks = vec![self.has_leader(), self.all_reachable(refusing)];
        if let Some(leader) = self.leader() {
            let spare = self.spare_failures(leader, expected);
            let (survives, survival) = (spare > Some(0), leader.survival(spare));
            checks.extend(survival.map(|text| Check::new("redundancy", survives, text)));
            let behind = self.behind(expected).map(|own| {
                let entries = expected.0 - own.applied_index.0;
                format!("server {} is {entries} entries behind", own.server)
            });
            let passed = "the reachable servers have applied the log";
            checks.push(Check::from_findings("caught-up", passed, behind));
        }
        let full = self.servers().filter(|own| own.disk_full);
        let full = full.map(|own| format!("the disk of server {} is full", own.server));
        checks.push(Check::from_findings("disks", "no disk is full", full));
        checks.extend(self.has_room());
        checks.extend([self.no_problems(), self.same_state(), self.same_version()]);
        checks
    }

    fn has_leader(&self) -> Check {
        let detail = match self.serving() {
            Ok(leader) => format!("server {} leads in term {}", leader.server, leader.term),
            Err(failure) => failure.to_string(),
        };
        Check::new("leader", self.serving().is_ok(), detail)
    }

    fn all_reachable(&self, refusing: &[String]) -> Check {
        let fault = |endpoint: &String| match refusing.contains(endpoint) {
            true => "runs, but refuses the request",
            false => "cannot be reached",
        };
        let listed = self.listed().iter();
        let missing = listed.filter(|it| self.answer_of(it.server).is_none());
        let missing =
            missing.map(|it| format!("server {} {}", it.server, fault(&it.client_address)));
        // Servers without data list no others.
        let silent = self.endpoints.iter().filter(|at| at.server().is_none());
        let unlisted = silent.filter(|_| self.listed().is_empty());
        let unlisted = unlisted.map(|at| format!("{} {}", at.endpoint, fault(&at.endpoint)));
        Check::from_findings("reachable", "all servers answer", missing.chain(unlisted))
    }

    /// Fails once the state takes nine tenths of its room.
    fn has_room(&self) -> Option<Check> {
        let (size, room) = self.room()?;
        let detail = format!("the state takes {} MiB of {} MiB", size >> 20, room >> 20);
        Some(Check::new("room", size < room / 10 * 9, detail))
    }

    fn no_problems(&self) -> Check {
        let passed = "no server reports a problem for the operator";
        Check::from_findings("problems", passed, self.operator_problems())
    }

    /// Compares the servers that happen to be at the same entry (rule R27).
    fn same_state(&self) -> Check {
        let differs = |own: &Server| {
            let other = self.servers().find(|other| {
                other.server > own.server
                    && other.applied_index == own.applied_index
                    && other.state_hash != own.state_hash
            })?;
            let (one, other, zxid) = (own.server, other.server, own.applied_zxid);
            Some(format!("servers {one} and {other} differ at zxid {zxid}"))
        };
        let passed = "servers at the same zxid have the same state";
        Check::from_findings("same-state", passed, self.servers().filter_map(differs))
    }

    fn same_version(&self) -> Check {
        let versions: BTreeSet<_> = self.servers().map(|own| own.version.as_str()).collect();
        let versions = Vec::from_iter(versions);
        let detail = format!("the reachable servers run {}", versions.join(" and "));
        Check::new("same-version", versions.len() < 2, detail)
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{Problem, ServerHealth};

    use super::*;
    use crate::status::stop::tests::cluster;

    fn health(state_bytes: u64, has_problem: bool) -> Option<ServerHealth> {
        let (mut health, mut problem) = (ServerHealth::default(), Problem::default());
        (health.state_bytes, health.state_bytes_max) = (state_bytes, 100);
        problem.is_present = has_problem;
        health.problems.push(problem);
        Some(health)
    }

    #[test]
    fn a_majority_of_the_voters_decides_on_the_room() {
        let room = |feature_level, absent| {
            let status = cluster(&["voter", "voter", "voter", "observer"], |id, server| {
                let mut own = ServerHealth::default();
                (own.state_bytes_max, own.feature_level) =
                    (100 - 10 * id, if id < 4 { feature_level } else { 1 });
                server.health = Some(own);
                id != absent
            });
            status.room().unwrap().1
        };
        assert_eq!([room(3, 0), room(3, 2), room(2, 0)], [80, 70, 60]);
    }

    #[test]
    fn each_fault_fails_its_own_check() {
        type Fault = fn(&mut Server);
        let faults: [(Fault, &[&str]); 9] = [
            (|own| own.health = health(89, false), &[]),
            (|own| own.role = "candidate".into(), &["leader"]),
            (|own| own.failures_survived = Some(0), &["redundancy"]),
            (|own| own.applied_index.0 = 9, &["redundancy", "caught-up"]),
            (|own| own.disk_full = true, &["redundancy", "disks"]),
            (|own| own.health = health(90, false), &["room"]),
            (|own| own.health = health(0, true), &["problems"]),
            (|own| own.state_hash.push('1'), &["same-state"]),
            (|own| own.version.push('1'), &["same-version"]),
        ];
        let failed = |status: ClusterStatus| {
            let checks = status.checks(LogIndex(10)).into_iter();
            Vec::from_iter(checks.filter(|check| !check.ok).map(|check| check.name))
        };
        for (fault, expected) in faults {
            let status = cluster(&["voter"; 3], |id, server| {
                if id == 1 {
                    fault(server);
                }
                true
            });
            assert_eq!(failed(status), expected);
        }
        assert_eq!(
            failed(cluster(&["voter"; 3], |id, _| id < 3)),
            ["reachable", "redundancy"]
        );
    }
}
