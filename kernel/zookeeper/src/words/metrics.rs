//! The numbers in the answers to `srvr`, `stat` and `mntr`.

use core::fmt::{self, Display, Write as _};

use folkmoot_proto::servers::ServerRole;

use super::{Facts, Mode, Report, Summary, VERSION};

/// Latencies in milliseconds. The whole numbers are rounded outwards, so they enclose the average.
pub(super) struct Latency {
    pub(super) min: u64,
    pub(super) average: String,
    pub(super) max: u64,
}

impl Latency {
    pub(super) fn new(micros: &Summary) -> Self {
        let average = micros.sum.checked_div(micros.count).unwrap_or(0);
        Self {
            min: micros.min / 1000,
            average: format!("{}.{:03}", average / 1000, average % 1000),
            max: micros.max.div_ceil(1000),
        }
    }
}

/// Returns the last, the least and the greatest size. ZooKeeper reports -1 before the first one.
fn sizes(bytes: &Summary) -> [i64; 3] {
    let sizes = [bytes.last, bytes.min, bytes.max];
    sizes.map(|size| {
        if bytes.count == 0 {
            -1
        } else {
            size.cast_signed()
        }
    })
}

fn put(text: &mut String, key: &str, value: impl Display) -> fmt::Result {
    writeln!(text, "zk_{key}\t{value}")
}

fn put_sizes(text: &mut String, key: &str, bytes: &Summary) -> fmt::Result {
    let mut sizes = ["last", "min", "max"].into_iter().zip(sizes(bytes));
    sizes.try_for_each(|(which, size)| put(text, &format!("{which}_{key}"), size))
}

fn put_latency(text: &mut String, key: &str, micros: &Summary) -> fmt::Result {
    let Latency { min, average, max } = Latency::new(micros);
    put(text, &format!("avg_{key}"), average)?;
    put(text, &format!("max_{key}"), max)?;
    put(text, &format!("min_{key}"), min)
}

impl Report<'_> {
    fn outstanding(&self) -> usize {
        self.connections().map(|client| client.outstanding).sum()
    }

    pub(super) fn write_summary(&self, mode: Mode, text: &mut String) -> fmt::Result {
        let (totals, execution) = (&self.gateway.shared.totals, &self.facts.execution);
        let Latency { min, average, max } = Latency::new(&totals.latency);
        writeln!(text, "Latency min/avg/max: {min}/{average}/{max}")?;
        writeln!(text, "Received: {}", totals.received.count)?;
        writeln!(text, "Sent: {}", totals.sent.count)?;
        writeln!(text, "Connections: {}", self.gateway.clients.len())?;
        writeln!(text, "Outstanding: {}", self.outstanding())?;
        writeln!(text, "Zxid: {:#x}", execution.applied_zxid.0)?;
        writeln!(text, "Mode: {}", mode.name())?;
        writeln!(text, "Node count: {}", execution.zookeeper.nodes)?;
        if mode == Mode::Leader {
            let [last, min, max] = sizes(&self.facts.ensemble.proposals);
            writeln!(text, "Proposal sizes last/min/max: {last}/{min}/{max}")?;
        }
        Ok(())
    }

    pub(super) fn write_metrics(&self, mode: Mode, text: &mut String) -> fmt::Result {
        let (clients, shared) = (&self.gateway.clients, &self.gateway.shared);
        let totals = &shared.totals;
        let Facts {
            now,
            execution,
            ensemble,
            details,
            ..
        } = self.facts;
        put(text, "version", VERSION)?;
        put(text, "server_state", mode.name())?;
        let peer_state = match mode {
            Mode::Leader => "leading - broadcast",
            Mode::Follower => "following - broadcast",
            Mode::Observer => "observing - broadcast",
            Mode::ReadOnly => "looking",
        };
        put(text, "peer_state", peer_state)?;
        put(text, "uptime", now.tick.millis_since(shared.started))?;
        put_latency(text, "latency", &totals.latency)?;
        put(text, "packets_received", totals.received.count)?;
        put(text, "packets_sent", totals.sent.count)?;
        put(text, "num_alive_connections", clients.len())?;
        put(text, "outstanding_requests", self.outstanding())?;
        put(text, "znode_count", execution.zookeeper.nodes)?;
        put(text, "watch_count", shared.watches.counts().by_kind)?;
        put(text, "ephemerals_count", execution.zookeeper.ephemerals)?;
        put(text, "approximate_data_size", execution.zookeeper.bytes)?;
        put(text, "global_sessions", execution.sessions)?;
        let read_only = clients.values().filter(|client| client.is_read_only);
        put(text, "local_sessions", read_only.count())?;
        if let Some(files) = details.open_files {
            put(text, "open_file_descriptor_count", files)?;
        }
        if let Some(files) = details.open_files_max {
            put(text, "max_file_descriptor_count", files)?;
        }
        put(text, "auth_failed_count", totals.failed_authentications)?;
        put(text, "bytes_received_count", totals.received.sum)?;
        put(text, "response_bytes", totals.sent.sum)?;
        put_sizes(text, "client_response_size", &totals.sent)?;
        for (key, micros) in [
            ("readlatency", &totals.read_latency),
            ("updatelatency", &totals.update_latency),
        ] {
            put_latency(text, key, micros)?;
            put(text, &format!("cnt_{key}"), micros.count)?;
            put(text, &format!("sum_{key}"), micros.sum / 1000)?;
        }
        let voters = ensemble.servers.iter().filter(|of| of.role.is_voter());
        put(text, "quorum_size", voters.count())?;
        match mode {
            Mode::Leader => self.write_leader_metrics(text),
            _ => Ok(()),
        }
    }

    fn write_leader_metrics(&self, text: &mut String) -> fmt::Result {
        let Facts { now, ensemble, .. } = self.facts;
        let (mut voters, mut observers, mut others) = (0, 0, 0);
        for role in ensemble.synced.iter().filter_map(|id| ensemble.role(*id)) {
            match role {
                ServerRole::Observer => observers += 1,
                role if role.is_voter() || role.was_voter() => voters += 1,
                _ => others += 1,
            }
        }
        put(text, "learners", ensemble.connected.len())?;
        // The name before ZooKeeper 3.6, which exporters and Solr still read.
        put(text, "followers", ensemble.connected.len())?;
        put(text, "synced_followers", voters)?;
        put(text, "synced_non_voting_followers", others)?;
        put(text, "synced_observers", observers)?;
        let syncs = self.connections().map(|client| client.traffic.syncs());
        put(text, "pending_syncs", syncs.sum::<usize>())?;
        let uptime = now.tick.millis_since(ensemble.leader_changed);
        put(text, "leader_uptime", uptime)?;
        put_sizes(text, "proposal_size", &ensemble.proposals)
    }
}
