//! Passes this server's symptoms to the judgement of its health, and publishes the verdict. Stops a server
//! that lacks memory.

use std::sync::atomic::Ordering;

use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::{Fitness, PeerMessage};
use folkmoot_proto::servers::{ServerRole, Servers};
use folkmoot_proto::{ServerId, Tick};
use folkmoot_replication::clock::ActiveClock;
use folkmoot_replication::consensus::Consensus;
use folkmoot_replication::health::{Health, Symptoms, Verdict};

use super::leader_commit::{LeaderCommit, Sample};
use crate::error::RunError;
use crate::peers::dial::Peers;
use crate::peers::memory_reports::{MemoryReports, REPORT_EVERY_MS};
use crate::problems::ProblemKind;
use crate::services::Services;
use crate::views::{Fault, Service, StateLimit};

/// Operators filter their logs by this.
const LOG_TARGET: &str = "folkmoot_server::network::standing";
/// The snapshots in a row that lack memory before the server stops.
const SNAPSHOTS_MAX: u32 = 2;

pub(super) struct HealthMonitor {
    pub(super) health: Health,
    pub(super) memory: MemoryReports,
    own: ServerId,
    /// The voters at the start. Consensus knows none while a server has no data.
    first_voters: Vec<ServerId>,
    own_limit: StateLimit,
    /// The last verdict. The watchdog can have given listeners another one since.
    published: Verdict,
    room_due: Tick,
    /// Set once this process has applied all that it knows to be committed.
    has_state: bool,
    leader_commit: LeaderCommit,
    /// The same for all that the leader has reported.
    is_level: bool,
    /// The same once it has also had all plugins that are in use.
    has_loaded: bool,
    services: Services,
}

impl HealthMonitor {
    pub(super) fn new(
        own: ServerId,
        clock: &ActiveClock,
        first_voters: Vec<ServerId>,
        own_limit: StateLimit,
        services: Services,
    ) -> Self {
        Self {
            health: Health::new(own, clock),
            memory: MemoryReports::new(own),
            own,
            first_voters,
            own_limit,
            published: Verdict::default(),
            room_due: clock.now(),
            has_state: false,
            leader_commit: LeaderCommit::default(),
            is_level: false,
            has_loaded: false,
            services,
        }
    }

    /// Returns whether the server compiles a plugin that has come into use after its start.
    pub(super) fn compiles_later_plugin(&self) -> bool {
        self.has_loaded && self.services.view.is_loading()
    }

    pub(super) fn review(
        &mut self,
        clock: &ActiveClock,
        consensus: &mut Consensus,
        peers: &Peers,
        role: Option<ServerRole>,
    ) {
        let now = clock.now();
        for (peer, round_trip) in peers.round_trips() {
            let millis = u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX);
            consensus.set_round_trip(peer, millis);
        }
        (self.services.watchdog).review(self.health.peers.any_serves(now));
        let (status, view) = (consensus.status(), &self.services.view);
        let executed = view.status();
        let is_following = status.leader.is_some() && status.commit_index.0 > 0;
        self.has_state |= is_following && executed.applied_index >= status.commit_index;
        let has_reached = |leader| match self.health.peers.fitness(leader, now) {
            Some(report) => executed.applied_index >= report.commit,
            None => {
                leader == self.own || peers.version(leader).is_some_and(|its| its < Version::V4)
            }
        };
        self.is_level |= self.has_state && status.leader.is_some_and(has_reached);
        let of_leader = status
            .leader
            .and_then(|leader| self.health.peers.fitness(leader, now));
        let reported = match status.leader == Some(self.own) {
            true => Some(status.commit_index),
            false => of_leader.map(|report| report.commit),
        };
        if let Some(commit) = self.leader_commit.observe(Sample {
            term: status.term,
            log_end: (consensus.log_end().0, status.last_index),
            commit: status.commit_index,
            reported,
        }) {
            self.services.leader_commit.get_or_init(|| commit);
        }
        let is_current = |report: Fitness| report.serves && executed.applied_index >= report.commit;
        if status.leader == Some(self.own) || of_leader.is_some_and(is_current) {
            // It may have caught up from the log of another leader.
            self.services.refused_snapshots.store(0, Ordering::Relaxed);
        }
        let is_loading = view.is_loading();
        let symptoms = Symptoms {
            is_listed: self.is_level
                && role.is_some_and(|role| role.is_voter() || role == ServerRole::Observer),
            applied: executed.applied_index,
            executing_since: view.stalled_since(clock.real()),
            is_loading,
            lacks_plugin: view.lacks_plugin(),
        };
        // Later installations must not take all servers out of a load balancer.
        self.has_loaded |= self.is_level && !is_loading;
        let verdict = self.health.review(clock, consensus, symptoms);
        let (is_starting, pending) = (is_loading && !self.has_loaded, &self.services.pending);
        let text = "this server still compiles the plugins that are in use: wait";
        match is_starting {
            true => pending.begin(ProblemKind::Plugin, "", text),
            false => pending.end(ProblemKind::Plugin, ""),
        };
        if let Some(metrics) = &self.services.metrics {
            let mut figures = metrics.figures();
            figures.is_loading_plugins = is_starting;
            figures.tolerance_ms = verdict.tolerance_ms;
        }
        if let Some(report) = verdict.report {
            self.review_links(now, consensus.servers(), peers);
            self.review_promotion(now, consensus);
            peers.report(report, &self.health.peers.links.own(now));
        }
        self.publish(verdict);
        self.review_room(
            now,
            &consensus.servers().voters(),
            peers,
            executed.state_bytes,
        );
    }

    fn review_links(&mut self, now: Tick, servers: &Servers, peers: &Peers) {
        let links = &mut self.health.peers.links;
        for peer in &servers.servers {
            // Such a follower sends nothing regularly, so its connection has to suffice.
            if peers.version(peer.id).is_some_and(|its| its < Version::V4) {
                links.received(peer.id, now);
            }
        }
        let missing = links.review(self.own, servers, now);
        let missing = missing.iter().filter_map(|peer| servers.get(*peer));
        let named = missing.map(|peer| format!("server {} at {}", peer.id, peer.peer_address));
        let named = Vec::from_iter(named).join(" and ");
        let message = (!named.is_empty()).then(|| {
            format!(
                "the messages of {named} arrive at other servers, but not at this one: allow UDP \
                 in both directions, and check that each side's tls.ca accepts the other's certificate"
            )
        });
        self.services.problems.update(ProblemKind::Link, message);
    }

    fn review_promotion(&self, now: Tick, consensus: &mut Consensus) {
        let awaited = self.health.review_promotion(now, consensus).into_iter();
        let named = awaited.map(|(one, other)| format!("between servers {one} and {other}"));
        let named = Vec::from_iter(named).join(", and ");
        if named.is_empty() {
            self.services.pending.end(ProblemKind::Link, "");
            return;
        }
        let message = format!(
            "a new server waits for its vote, because there is no link {named}: if that lasts, \
             allow UDP in both directions"
        );
        if self.services.pending.begin(ProblemKind::Link, "", &message) {
            tracing::info!(target: LOG_TARGET, "{message}");
        }
    }

    fn publish(&mut self, verdict: Verdict) {
        let (before, service) = (
            std::mem::replace(&mut self.published, verdict),
            verdict.service,
        );
        if verdict.slow_disk != before.slow_disk {
            let message = verdict.slow_disk.map(|it| it.to_string());
            self.services
                .problems
                .update(ProblemKind::SlowDisk, message);
        }
        // The status and the log show the lack of a leader anyway.
        let [former, fault] =
            [before, verdict].map(|it| it.fault.filter(|it| *it != Fault::NoLeader));
        if let (None, Some(fault), true) = (former, fault, self.has_state) {
            tracing::warn!(target: LOG_TARGET, "this server is slow, because {fault}");
        }
        let pending = &self.services.pending;
        match fault.filter(|_| service.reason().is_none()) {
            Some(fault) => {
                let message = format!(
                    "this server keeps its clients for lack of a better one, although {fault}"
                );
                pending.begin(ProblemKind::Unfit, "", message)
            }
            None => pending.end(ProblemKind::Unfit, ""),
        };
        let is_new = |last: &mut Service| std::mem::replace(last, service) != service;
        let has_changed = self.services.service.send_if_modified(is_new);
        if service == before.service && !has_changed {
            return;
        }
        let problems = &self.services.problems;
        // A server that starts has no clients to send away.
        match service.reason().filter(|_| self.has_state) {
            Some(reason) => {
                tracing::warn!(target: LOG_TARGET, "{reason}");
                problems.begin(ProblemKind::Unfit, "", reason);
            }
            None if problems.end(ProblemKind::Unfit, "") => {
                tracing::info!(target: LOG_TARGET, "this server keeps its clients again");
            }
            None => {}
        }
    }

    /// Sets the limit of a state of this `size`, and stops this server if it lacks the memory for it.
    fn review_room(&mut self, now: Tick, voters: &[ServerId], peers: &Peers, size: u64) {
        let state_bytes_max = self.own_limit.bytes();
        self.memory.reported(self.own, state_bytes_max, now);
        // A server that still receives the state knows only a part of its room. All peers get the
        // report, so that the next leader has it.
        if self.has_state && now >= self.room_due {
            self.room_due = now.plus_millis(REPORT_EVERY_MS);
            peers.broadcast(Version::V3, &PeerMessage::Room { state_bytes_max });
        }
        let stops_by_itself = |peer| peers.version(peer) != Some(Version::V3);
        let serves = |server| match self.health.peers.fitness(server, now) {
            Some(report) => report.serves,
            None => server == self.own || !stops_by_itself(server),
        };
        let limit = self.memory.limit(voters, serves, stops_by_itself, now);
        self.services.view.set_state_limit(limit);
        let known = if voters.is_empty() {
            &self.first_voters
        } else {
            voters
        };
        let others = known
            .iter()
            .filter(|voter| **voter != self.own && serves(**voter));
        let refused = self.services.refused_snapshots.load(Ordering::Relaxed);
        if refused >= SNAPSHOTS_MAX && 2 * others.count() > known.len() {
            let has_former_state = self.has_state || size > 1 << 20;
            let reason = match has_former_state {
                true => {
                    "a snapshot does not fit beside its former state, which `folkmoot rebuild` drops"
                }
                false => "a snapshot of the state does not fit",
            };
            let reason = reason.to_owned();
            self.services.fatal.ended(RunError::Memory {
                reason,
                has_former_state,
            });
        }
        // Below the reserve, the limit holds back growth, but the server still has room to work.
        let size_that_counts = if self.own_limit.is_hard() { size } else { 0 };
        if (self.memory).must_stop(voters, serves, size_that_counts, self.is_level, now) {
            let (size, limit) = (size >> 20, state_bytes_max >> 20);
            let reason = format!(
                "the state takes {size} MiB, and it has room for {limit} MiB, whereas a majority has enough"
            );
            self.services.fatal.ended(RunError::Memory {
                reason,
                has_former_state: false,
            });
        }
    }
}
