//! What `cluster status` says about the health of the servers.

use std::collections::BTreeMap;

use folkmoot_client::{EndpointReport, EndpointStatus, ServerHealth, ServerStatus};
use folkmoot_proto::health::Problem;
use serde_json::{Value, json};

/// Milliseconds for which a failure is mentioned after its cause has ended.
const RECENT_MS: u64 = 24 * 3_600_000;

/// The health of the servers that report one, by endpoint.
#[derive(Debug, Default)]
pub(super) struct Health(BTreeMap<String, ServerHealth>);

impl Health {
    pub(super) fn split(reports: Vec<EndpointReport>) -> (Vec<EndpointStatus>, Self) {
        let mut all = Self::default();
        let mut endpoints = Vec::new();
        for report in reports {
            if let Some(health) = report.health {
                all.0.insert(report.endpoint.endpoint.clone(), health);
            }
            endpoints.push(report.endpoint);
        }
        (endpoints, all)
    }

    fn servers<'a>(
        &'a self,
        endpoints: &'a [EndpointStatus],
    ) -> impl Iterator<Item = (&'a ServerStatus, &'a ServerHealth)> {
        let both =
            |of: &'a EndpointStatus| Some((of.status.as_ref().ok()?, self.0.get(&of.endpoint)?));
        endpoints.iter().filter_map(both)
    }

    /// Adds the keys of an endpoint's health to its document.
    pub(super) fn add_keys(&self, endpoint: &str, document: &mut Value) {
        let Some(health) = self.0.get(endpoint) else {
            return;
        };
        let problems = health.problems.iter().map(|problem| {
            json!({
                "code": problem.code,
                "message": problem.message,
                "count": problem.count,
                "age_ms": problem.age_ms,
                "present": problem.is_present,
            })
        });
        document["last_term"] = json!(health.last_term);
        document["last_zxid"] = json!(health.last_zxid);
        document["feature_level"] = json!(health.feature_level);
        document["state_bytes"] = json!(health.state_bytes);
        document["state_bytes_max"] = json!(health.state_bytes_max);
        document["problems"] = problems.collect();
    }

    /// Describes the present and the recent failures of each server.
    pub(super) fn problems(&self, endpoints: &[EndpointStatus]) -> Vec<String> {
        let of_server = |(status, health): (&ServerStatus, &ServerHealth)| {
            let lines = health.problems.iter().filter_map(describe);
            let lines = lines.map(|line| format!("server {}: {line}", status.server));
            lines.collect::<Vec<_>>()
        };
        self.servers(endpoints).flat_map(of_server).collect()
    }

    /// Describes the size of the state once it takes half of its room.
    pub(super) fn state_size(&self, endpoints: &[EndpointStatus]) -> Option<String> {
        let (status, health) = self
            .servers(endpoints)
            .min_by_key(|(_, of)| of.state_bytes_max)?;
        let (size, room) = (health.state_bytes, health.state_bytes_max);
        (size > room / 2).then(|| {
            format!(
                "the state takes {} MiB, and server {} has room for {} MiB",
                size >> 20,
                status.server,
                room >> 20
            )
        })
    }

    /// Names the server whose log reaches furthest. Applied entries say nothing: a server that has
    /// restarted applies its log only when a leader tells it to.
    pub(super) fn best_survivor(&self, endpoints: &[EndpointStatus]) -> Option<String> {
        let answered = endpoints.iter().filter(|of| of.status.is_ok()).count();
        let end = |(status, health): &(&ServerStatus, &ServerHealth)| {
            (health.last_term, status.last_index)
        };
        let (status, health) = self.servers(endpoints).max_by_key(end)?;
        // A server of an earlier release does not report the end of its log.
        (self.servers(endpoints).count() == answered).then(|| {
            format!(
                "of the reachable servers, server {} has the most: its log ends at zxid {} (term {}, \
                 index {})",
                status.server, health.last_zxid, health.last_term, status.last_index
            )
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
    let ago = super::age(problem.age_ms);
    (problem.age_ms < RECENT_MS).then(|| format!("until {ago} ago, {message} [{code}, {count}]"))
}
