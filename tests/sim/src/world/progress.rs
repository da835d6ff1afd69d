//! The progress that a cluster must make once all faults have ended.

use folkmoot_proto::access::Credential;

use super::*;
use crate::invariants::replicas::LEVEL_OF_CATCH_UPS;

/// The longest time that a reply takes in a world without faults, in milliseconds.
const ANSWER_MS: u64 = 1_000;
/// How often a partition may get another owner for balance after nothing changes any more: once by
/// the plan for the last change, and once by the plan for the last reported loads.
const QUIET_MOVES: usize = 2;

impl World {
    /// Checks that the cluster has made progress since the faults ended: every server has applied
    /// new entries, requests are answered, and partitions have owners that serve them and no longer
    /// move.
    pub(super) fn progress(&self) -> Checked {
        let committed = self.ctx.checks.last_committed();
        let healed_at = self.healed_at.unwrap_or_default();
        let stuck = |facts: String| Err(Violation::new("progress", facts));
        if committed.0 < healed_at.0 + 10 {
            return stuck(format!(
                "entries up to {healed_at} were committed when the faults ended, {committed} now"
            ));
        }
        let administrator = self.administrator.as_ref();
        let is_served =
            |client: &Client| !administrator.is_some_and(|of| of.has_cast_out(client.credential()));
        let settled = self.clients.iter().zip(&self.settled_at);
        let settled = settled.filter(|(client, _)| is_served(client));
        let mut late = settled.filter(|(_, at)| at.plus_millis(ANSWER_MS) < self.end);
        if let Some(unsettled) = late.find_map(|(client, _)| client.unsettled()) {
            return stuck(unsettled);
        }
        let is_cast_out = administrator.is_some_and(|of| of.has_cast_out(&Credential::client()));
        let mut served = self.http_clients.iter().filter(|_| !is_cast_out);
        if let Some(late) = served.find(|of| of.settled_at.plus_millis(ANSWER_MS) < self.end) {
            return stuck(late.describe());
        }
        let oracle = &self.ctx.checks.oracle;
        self.ctx.departures.check(oracle, self.heal_at, self.end)?;
        // Half of the time without faults is longer than any delay of the map. But each process that
        // replaces a member makes its partitions wait for another lease.
        let lease_ms = u64::from(oracle.member_timeout_ms);
        let latest = oracle.log_time.plus_millis(lease_ms + ANSWER_MS);
        let is_due = |orphan: &&PartitionId| {
            let until = self.ctx.checks.fenced_until(**orphan);
            // The kernel has written the fence, so one that outlasts every lease is no excuse.
            let until = until.filter(|until| *until <= latest);
            until.is_none_or(|until| until.plus_millis(ANSWER_MS) < oracle.log_time)
        };
        if let Some(orphan) = self.orphans.iter().find(is_due) {
            let facts = self.ctx.checks.of_partition(*orphan);
            return stuck(format!("partition {orphan} still has no owner: {facts}"));
        }
        if let Some(merge) = self.ctx.checks.ranges.waiting_since(self.quiet_since) {
            let facts = self.ctx.checks.of_partition(merge.partition);
            return stuck(format!("{merge:?} has not ended: {facts}"));
        }
        let listed = self.ctx.checks.servers.committed();
        if listed.feature_level() >= LEVEL_OF_CATCH_UPS
            && let Some(partition) = self.ctx.checks.replicas.forgotten(oracle)
        {
            let facts = self.ctx.checks.of_partition(partition);
            return stuck(format!("partition {partition} never catches up: {facts}"));
        }
        let overdue = self.ctx.checks.overdue_items();
        if let Some(path) = self.overdue.iter().find(|path| overdue.contains(path)) {
            return stuck(format!("{path} was not returned to its queue"));
        }
        let owners = self.ctx.checks.owners();
        let unserved =
            |(partition, token): &(&PartitionId, &Zxid)| owners.get(*partition) == Some(*token);
        if let Some((partition, token)) = self.unserved.iter().find(unserved) {
            let facts = self.ctx.checks.of_partition(*partition);
            return stuck(format!(
                "the owner of partition {partition}, with token {token}, does not serve it: {facts}"
            ));
        }
        // Nothing changes any more, so that moves must end: the breaker stops a policy that keeps
        // planning them (rule R37).
        if let Some(partition) = self.ctx.checks.restless(self.quiet_since, QUIET_MOVES) {
            let facts = self.ctx.checks.of_partition(partition);
            return stuck(format!("partition {partition} keeps moving: {facts}"));
        }
        if !self.visitors.is_empty() && self.ctx.visitor_locked_at < self.heal_at {
            let facts = format!("no ZooKeeper client gets the lock: {:#?}", self.visitors);
            return stuck(facts);
        }
        if listed.is_joint() {
            return stuck(format!("a change of the servers has not ended: {listed:?}"));
        }
        let supported = |server: &&Server| listed.get(server.id).is_some();
        let supported = self.servers.iter().filter(supported);
        let supported = supported.map(Server::feature_level).min();
        if supported != Some(listed.feature_level()) {
            return stuck(format!(
                "all servers support feature level {supported:?}, but {listed:?}"
            ));
        }
        for server in &self.servers {
            let Some(record) = listed.get(server.id) else {
                continue;
            };
            let may_vote = server
                .consensus()
                .is_some_and(|machine| machine.status().may_vote);
            if !may_vote {
                return stuck(format!("server {} has no vote: {record:?}", server.id));
            }
            let Some(engine) = server.engine() else {
                return stuck(format!("server {} is down", server.id));
            };
            let applied = engine.applied().index;
            if applied.0 < healed_at.0 + 5 {
                return stuck(format!(
                    "server {} has applied entries only up to {applied}, but {committed} are committed",
                    server.id
                ));
            }
        }
        Ok(())
    }
}
