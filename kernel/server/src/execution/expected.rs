//! The differences between the cluster and the voters and services that it should have.

use folkmoot_core::state::{State, View as _};
use folkmoot_proto::expected::{Service, wanted_voters};
use folkmoot_proto::servers::{ServerRole, Servers};

use crate::problems::ProblemKind;

/// Returns the kind, the subject and the message of each difference. `is_overdue` is whether a missing
/// voter has had its time to catch up.
pub(super) fn review(state: &State, is_overdue: bool) -> Vec<((ProblemKind, String), String)> {
    let voters = review_voters(state.servers(), is_overdue);
    let mut found = Vec::from_iter(voters.map(|text| ((ProblemKind::Voters, String::new()), text)));
    // `conditions` reports a bad record.
    let Ok(expected) = state.cluster_record().map(|record| record.expected) else {
        return found;
    };
    for (service, wanted) in expected.missing() {
        let (name, (what, setting)) = (service.name(), describe(service));
        let lacking = expected.lacking(state.servers(), service);
        let lacking = Vec::from_iter(lacking.iter().map(|id| format!("server {id}")));
        let loss = match expected.providers(service).len() {
            0 => format!("the cluster had {what}, which no server has now"),
            left => format!(
                "{what} is on {left} of formerly {wanted} servers, and not on {}",
                lacking.join(" or ")
            ),
        };
        let message = format!(
            "{loss}: set {setting} again, or accept the loss with `folkmoot cluster retire {name}`"
        );
        found.push(((ProblemKind::LostService, name.to_owned()), message));
    }
    found
}

/// Returns a service in words, and its setting.
pub(super) const fn describe(service: Service) -> (&'static str, &'static str) {
    match service {
        Service::Backups => ("regular backups", "[backups]"),
        Service::Audit => ("an audit log", "[audit]"),
        Service::History => ("the history of [auto]", "the chart's value history"),
        Service::Zookeeper => ("the ZooKeeper port", "zookeeper.listen"),
        Service::ZookeeperTls => ("the ZooKeeper port with TLS", "[zookeeper.tls]"),
        Service::Http => ("the HTTP port", "http.listen"),
        Service::HttpTls => ("the HTTPS port", "[http.tls]"),
        Service::Monitor => ("the metrics endpoint", "[monitor]"),
    }
}

fn review_voters(servers: &Servers, is_overdue: bool) -> Option<String> {
    let (present, wanted) = (servers.voters().len(), wanted_voters(servers));
    let all = servers.servers.iter();
    let waiting =
        all.filter(|server| matches!(server.role, ServerRole::Learner | ServerRole::Demoted));
    let lines = Vec::from_iter(waiting.filter_map(|server| {
        let id = server.id;
        let difference = match server.replaces.and_then(|former| servers.get(former)) {
            Some(former) => format!("server {id} has not replaced server {} yet", former.id),
            None if present < wanted => {
                format!("the cluster has {present} of {wanted} voters, without server {id}")
            }
            None => return None,
        };
        let text = format!("{difference}: let server {id} run and catch up");
        Some(match is_overdue {
            true => {
                format!("{text}, or, if you no longer want it, run `folkmoot cluster remove {id}`")
            }
            false => text,
        })
    }));
    (!lines.is_empty()).then(|| lines.join("; "))
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::ServerId;
    use folkmoot_proto::servers::ServerRecord;
    use folkmoot_proto::servers::ServerRole::{Demoted, Learner, Observer, Voter};

    use super::*;

    #[test]
    fn a_lost_or_half_replaced_voter_is_a_problem_and_a_removed_one_is_none() {
        let problem = |roles: &[ServerRole], replaces: Option<u64>| {
            let record = |(id, role): (u64, &ServerRole)| ServerRecord {
                id: ServerId(id),
                peer_address: String::new(),
                client_address: String::new(),
                role: *role,
                incarnation: None,
                replaces: replaces.filter(|_| *role == Learner).map(ServerId),
            };
            let servers = Servers {
                servers: (1..).zip(roles).map(record).collect(),
                ..Servers::default()
            };
            let [early, late] =
                [false, true].map(|it| review_voters(&servers, it).unwrap_or_default());
            assert!(!early.contains("cluster remove"));
            assert_eq!(late.contains("cluster remove"), !early.is_empty());
            late
        };
        for lost in [Learner, Demoted] {
            assert!(problem(&[Voter, Voter, lost], None).contains("2 of 3 voters"));
        }
        let four = [Voter, Voter, Voter, Learner];
        assert!(problem(&four, Some(3)).contains("server 4 has not replaced server 3"));
        assert_eq!(problem(&four, None), "");
        assert_eq!(problem(&[Voter, Learner, Observer], None), "");
        assert_eq!(problem(&[Voter, Voter], None), "");
    }
}
