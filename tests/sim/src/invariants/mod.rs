//! The invariants that must hold at every step, one file for each. They observe the servers and
//! clients of a world from outside.

pub(crate) mod access;
pub(crate) mod at_end;
pub(crate) mod audit;
pub(crate) mod barriers;
mod calls;
mod chain;
pub(crate) mod changes;
mod committed_log;
mod components;
mod conditional;
pub(crate) mod data;
pub(crate) mod departures;
mod endings;
mod ephemerals;
mod exactly_once;
pub(crate) mod grants;
mod inquiries;
mod keys;
mod latches;
mod leases;
pub(crate) mod linearizable;
mod lives;
mod log_matching;
pub(crate) mod logs;
mod maps;
mod memory;
mod one_leader;
pub(crate) mod plugins;
mod queues;
mod quorums;
pub(crate) mod quotas;
pub(crate) mod ranges;
pub(crate) mod rate_limits;
mod read_barrier;
mod reads;
mod real_time;
mod reentry;
pub(crate) mod renewals;
pub(crate) mod replays;
pub(crate) mod replicas;
mod retention;
mod selections;
pub(crate) mod servers;
mod shadows;
mod state_hash;
mod transactions;
pub(crate) mod truthful;
mod waits;
pub(crate) mod watch_order;
mod watches;
pub(crate) mod wishes;
mod written;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client_core::FullMap;
use folkmoot_core::execution::StreamId;
use folkmoot_proto::client::{
    Change, Query, ReadOutcome, ReadRefusal, Request, ServerFrame, SnapshotNode,
};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{
    LogIndex, LogTime, RequestId, ServerId, SessionId, Term, Ticket, WatchId, Zxid,
};
use folkmoot_replication::consensus::PersistId;
use folkmoot_replication::log::LogRecord;

use crate::client::watcher::Watcher;
use crate::client::worker::Worker;
use crate::oracle::Oracle;
use crate::reach::Reached;
use crate::seen::Event;
use crate::server::engine::Applied;
use crate::violation::{Checked, Violation, violation};
use committed_log::CommittedLog;
pub(crate) use committed_log::First;
use logs::Print;
use read_barrier::Asked;
pub(crate) use transactions::Proposal;

type Requests = BTreeMap<(SessionId, RequestId), Request>;

/// The invariants of one world.
#[derive(Clone, Debug)]
pub(crate) struct Checks {
    pub(crate) servers: servers::ServerHistory,
    pub(crate) logs: logs::Logs,
    one_leader: one_leader::OneLeader,
    log_matching: log_matching::LogMatching,
    committed: CommittedLog,
    /// The highest commit index of any server. It can be ahead of the applied entries.
    decided: LogIndex,
    pub(crate) quorums: quorums::Quorums,
    read_barrier: read_barrier::ReadBarrier,
    state_hash: state_hash::StateHash,
    pub(crate) real_time: real_time::RealTime,
    pub(crate) oracle: Oracle,
    pub(crate) streams: access::frames::Streams,
    /// Only in worlds with access documents, because it takes time.
    pub(crate) audit: Option<audit::Audit>,
    pub(crate) recounts: quotas::Recounts,
    barriers: barriers::Barriers,
    latches: latches::Latches,
    rate_limits: rate_limits::RateLimits,
    lives: lives::Lives,
    reentry: reentry::Reentry,
    keys: keys::Keys,
    data: data::Data,
    pub(crate) replicas: replicas::Replicas,
    /// The records that were sent in a protocol version without the states of replicas, by their last changes.
    pub(crate) without_states: BTreeSet<(PartitionId, Zxid)>,
    pub(crate) actors: keys::Actors,
    pub(crate) ranges: ranges::Ranges,
    /// The batches that may still be committed, by the hashes of their payloads.
    proposals: BTreeMap<u64, Proposal>,
    /// The zxid and the size of the newest state that a server has applied.
    size: (Zxid, u64),
    pub(crate) reached: Reached,
    pub(crate) replays: replays::Replays,
    /// Batches are real ones, which the oracle can decode.
    decodes_batches: bool,
    /// The requests that clients have sent.
    requests: Requests,
    pub(crate) steps: wishes::Steps,
    /// Committed expiries, to be compared with the clients' leases.
    expiries: Vec<(Zxid, SessionId)>,
    /// Notable events in the committed log, to be counted.
    events: Vec<Event>,
}

impl Checks {
    pub(crate) fn new(listed: Servers, decodes_batches: bool) -> Self {
        let oracle = Oracle::new(&listed);
        Self {
            servers: servers::ServerHistory::new(listed),
            logs: logs::Logs::default(),
            one_leader: one_leader::OneLeader::default(),
            log_matching: log_matching::LogMatching::default(),
            committed: CommittedLog::default(),
            decided: LogIndex::ZERO,
            quorums: quorums::Quorums::default(),
            read_barrier: read_barrier::ReadBarrier::default(),
            state_hash: state_hash::StateHash::default(),
            real_time: real_time::RealTime::default(),
            oracle,
            streams: access::frames::Streams::default(),
            audit: None,
            recounts: quotas::Recounts::default(),
            barriers: barriers::Barriers::default(),
            latches: latches::Latches::default(),
            rate_limits: rate_limits::RateLimits::default(),
            lives: lives::Lives::default(),
            reentry: reentry::Reentry::default(),
            keys: keys::Keys::default(),
            data: data::Data::default(),
            replicas: replicas::Replicas::default(),
            without_states: BTreeSet::new(),
            actors: keys::Actors::default(),
            ranges: ranges::Ranges::default(),
            proposals: BTreeMap::new(),
            size: (Zxid::ZERO, 0),
            reached: Reached::default(),
            replays: replays::Replays::default(),
            decodes_batches,
            requests: BTreeMap::new(),
            steps: wishes::Steps::default(),
            expiries: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Returns the checks of a new cluster of `listed` that continues after `zxid` on the state
    /// that these checks have observed. The clients are those of the former cluster, which `former`
    /// has observed.
    pub(crate) fn restored(self, listed: Servers, zxid: Zxid, former: Self) -> Self {
        let fresh = Self::new(listed, self.decodes_batches);
        let mut oracle = self.oracle;
        (oracle.zxid, oracle.restored_at) = (zxid, zxid);
        Self {
            committed: self.committed.restored(),
            oracle,
            audit: self.audit.map(|_| audit::Audit::default()),
            barriers: self.barriers,
            latches: self.latches,
            rate_limits: self.rate_limits,
            lives: self.lives,
            reentry: self.reentry,
            keys: self.keys,
            data: self.data,
            replicas: self.replicas,
            without_states: former.without_states,
            ranges: self.ranges,
            reached: former.reached,
            real_time: former.real_time,
            requests: former.requests,
            ..fresh
        }
    }

    /// Records the log with which a server starts, when it has applied everything up to `applied`.
    pub(crate) fn recovered(
        &mut self,
        server: ServerId,
        base: (LogIndex, Term),
        entries: &[Print],
        applied: LogIndex,
    ) -> Checked {
        self.logs.recovered(server, base, entries);
        self.committed.starts_at(server, applied)
    }

    /// Checks the records that a server writes to its log. Returns the servers of a new entry.
    pub(crate) fn persisted(
        &mut self,
        server: ServerId,
        id: PersistId,
        records: &[LogRecord],
    ) -> Result<Option<Servers>, Violation> {
        let mut changed = None;
        for record in records {
            self.logs.write(server, record);
            let (LogRecord::Entry(entry), Some(log)) = (record, self.logs.of(server)) else {
                continue;
            };
            self.log_matching.appended(server, log, entry)?;
            changed = self.servers.appended(server, entry)?.or(changed);
        }
        self.logs.written(server, id);
        Ok(changed)
    }

    /// Returns the servers as of the end of a server's log, or none if it is empty.
    pub(crate) fn servers_of(&self, server: ServerId) -> Option<&Servers> {
        let log = self.logs.of(server)?;
        (log.last() > LogIndex::ZERO).then(|| self.servers.of_log(log))
    }

    /// Checks that a server counts by the last servers in its log (rule R45).
    pub(crate) fn counts_by(&self, server: ServerId, listed: &Servers) -> Checked {
        match self.servers_of(server) {
            Some(logged) if logged != listed => Err(violation!(
                "servers_of_log",
                "server {server} counts by {listed:?}, but its log has {logged:?}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a message that a server sends.
    pub(crate) fn sent(&self, server: ServerId, message: &ConsensusMessage) -> Checked {
        match message {
            ConsensusMessage::ReadReply {
                context,
                index: Some(_),
                ..
            } => self.confirmed(server, *context),
            _ if self.logs.is_wiped(server) => quorums::sent_without_vote(server, message),
            _ => Ok(()),
        }
    }

    /// Checks that a leader confirms a follower's read barrier with a quorum (rule R20).
    fn confirmed(&self, leader: ServerId, context: ReadContext) -> Checked {
        let Some(asked) = self.read_barrier.pending(context) else {
            return Ok(());
        };
        let servers = self.quorums.in_contact(leader, asked.messages);
        if self.servers.was_quorum_since(asked.committed, &servers) {
            return Ok(());
        }
        let listed = self.servers_of(leader);
        let facts = format!("{context:?} is confirmed by {servers:?} of {listed:?}");
        Err(Violation::new("read_quorum", facts))
    }

    /// Checks a newly elected leader.
    pub(crate) fn elected(&mut self, server: ServerId, term: Term) -> Checked {
        self.one_leader.elected(server, term)?;
        let Some(log) = self.logs.of(server) else {
            return Ok(());
        };
        self.committed.elected(server, term, log)?;
        self.quorums.elected(server, term, self.servers.of_log(log))
    }

    /// Checks the commit index of a server, which can be ahead of its disk. Returns whether it is
    /// higher than that of any server before.
    pub(crate) fn commits(&mut self, server: ServerId, index: LogIndex) -> Result<bool, Violation> {
        let print = self.logs.of(server).and_then(|log| log.at(index));
        let Some(print) = print.filter(|_| index > self.decided) else {
            return Ok(false);
        };
        self.decided = index;
        if index > self.committed.last() {
            CommittedLog::on_majority(&self.logs, (index, print), &self.servers)?;
        }
        Ok(true)
    }

    /// Checks an entry that a server reports as committed.
    pub(crate) fn committed(
        &mut self,
        server: ServerId,
        term: Term,
        entry: &Entry,
    ) -> Result<First, Violation> {
        let first = self.committed.committed(server, term, entry)?;
        if first == First::Yes {
            CommittedLog::on_majority(&self.logs, (entry.index, Print::of(entry)), &self.servers)?;
            let level = self.servers.committed().feature_level();
            self.servers.committed_entry(entry)?;
            if self.servers.committed().feature_level() > level {
                self.events.push(Event::LevelRaised);
            }
            if let Some(audit) = &mut self.audit {
                audit.committed(entry);
            }
            if self.decodes_batches && entry.kind == EntryKind::Batch {
                self.learn(entry)?;
            }
        }
        Ok(first)
    }

    /// Checks the sessions that have expired since the last call, none of which may have a client
    /// with a lease. Returns their number.
    pub(crate) fn expiries(
        &mut self,
        has_lease: impl Fn(SessionId) -> bool,
    ) -> Result<u64, Violation> {
        let expiries = std::mem::take(&mut self.expiries);
        for (zxid, session) in &expiries {
            leases::check(*zxid, *session, &has_lease)?;
        }
        Ok(expiries.len() as u64)
    }

    /// Returns the notable events since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Checks a client's copy of the map.
    pub(crate) fn map_received(&self, copy: &FullMap) -> Checked {
        maps::received(&self.oracle, copy, &self.without_states)
    }

    /// Checks that a client has received the map's changes before a reply that reflects `zxid`.
    pub(crate) fn map_complete(&self, worker: Option<&Worker>, zxid: Zxid) -> Checked {
        maps::complete(&self.oracle, worker.and_then(Worker::map_position), zxid)
    }

    /// Returns the partitions without an owner, if there is a live member that could own them.
    pub(crate) fn orphans(&self) -> BTreeSet<PartitionId> {
        match maps::has_eligible_member(&self.oracle) {
            true => maps::orphans(&self.oracle),
            false => BTreeSet::new(),
        }
    }

    /// Returns until when a partition waits for the lease of its former owner.
    pub(crate) fn fenced_until(&self, partition: PartitionId) -> Option<LogTime> {
        maps::fenced_until(&self.oracle, partition)
    }

    /// Returns the nodes of queue items that should have been returned to their queues by now.
    pub(crate) fn overdue_items(&self) -> Vec<String> {
        queues::overdue(&self.oracle)
    }

    /// Returns whether a session was closed with its secret, instead of expiring.
    pub(crate) fn was_closed(&self, session: SessionId) -> bool {
        let life = self.oracle.sessions.get(&session);
        life.is_some_and(|life| matches!(life.ended, Some((_, false))))
    }

    /// Returns the tokens of all owners whose partitions are not moving.
    pub(crate) fn owners(&self) -> BTreeMap<PartitionId, Zxid> {
        maps::owners(&self.oracle)
    }

    /// Returns the oldest partition with the same keys, so that claims on one name compete.
    pub(crate) fn first_of(&self, partition: PartitionId) -> PartitionId {
        self.oracle.maps.first_of(partition)
    }

    /// Returns the last committed zxid.
    pub(crate) fn zxid(&self) -> Zxid {
        self.oracle.zxid
    }

    /// Returns a partition that got another owner for balance more than `most` times after `since`,
    /// without a new reason.
    pub(crate) fn restless(&self, since: Zxid, most: usize) -> Option<PartitionId> {
        let maps = &self.oracle.maps;
        let mut partitions = maps.now.keys().copied();
        partitions.find(|partition| maps.balanced(*partition, since) > most)
    }

    /// Describes a partition, for reports.
    pub(crate) fn of_partition(&self, partition: PartitionId) -> String {
        let maps = &self.oracle.maps;
        let (log_time, now) = (self.oracle.log_time, maps.now.get(&partition));
        format!("{log_time:?}: {now:?} of {:?}, {:?}", maps.map, maps.ledger)
    }

    /// Records a request when a client first sends it.
    pub(crate) fn asked(&mut self, session: SessionId, request: &Request) {
        self.requests.insert((session, request.id), request.clone());
    }

    /// Forgets a request whose id another one can get.
    pub(crate) fn withdrawn(&mut self, session: SessionId, request: RequestId) {
        self.requests.remove(&(session, request));
    }

    /// Checks a frame that a server sends after it has applied everything up to `applied`.
    pub(crate) fn frame_sent(
        &mut self,
        stream: (ServerId, StreamId),
        applied: Zxid,
        frame: &ServerFrame,
    ) -> Checked {
        self.reached.sent(frame);
        let known = (&self.oracle, &self.requests);
        let event = self.streams.sent(known, stream, applied, frame)?;
        self.events.extend(event);
        Ok(())
    }

    /// Checks a reply that a client has received.
    pub(crate) fn replied(
        &self,
        request: (SessionId, RequestId),
        zxid: Zxid,
        reply: &Reply,
    ) -> Checked {
        exactly_once::replied(&self.oracle, request, zxid, reply)
    }

    /// Checks the completion of a wait that a client has received.
    pub(crate) fn completed(
        &self,
        wait: (SessionId, RequestId, Ticket),
        zxid: Zxid,
        reply: &Reply,
    ) -> Checked {
        exactly_once::completed(&self.oracle, wait, zxid, reply)
    }

    /// Checks the outcome that a program gets for its request.
    pub(crate) fn outcome(
        &self,
        request: (SessionId, RequestId),
        zxid: Zxid,
        reply: &Reply,
    ) -> Checked {
        exactly_once::outcome(&self.oracle, request, zxid, reply)
    }

    /// Returns whether a wait ended in another term than it began.
    pub(crate) fn survived(&self, ticket: Ticket) -> bool {
        let wait = self.oracle.waits.get(&ticket);
        wait.is_some_and(|wait| {
            wait.ended
                .as_ref()
                .is_some_and(|(_, term, _)| *term != wait.begun_in)
        })
    }

    /// Checks the result of a client's read.
    pub(crate) fn read(
        &mut self,
        (session, query): (SessionId, &Query),
        (floor, zxid): (Zxid, Zxid),
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> Checked {
        if result.is_ok() {
            self.reached.read(query);
        }
        reads::check(&self.oracle, (session, query), (floor, zxid), result)
    }

    /// Checks a transaction that a watch has delivered.
    pub(crate) fn watch_received(
        &self,
        id: WatchId,
        watcher: &Watcher,
        zxid: Zxid,
        changes: &[Change],
    ) -> Checked {
        watches::received(&self.oracle, id, watcher, zxid, changes)
    }

    /// Checks that a watch has delivered everything up to `zxid`.
    pub(crate) fn watch_complete(&self, id: WatchId, watcher: &Watcher, zxid: Zxid) -> Checked {
        watches::complete(&self.oracle, id, watcher, zxid)
    }

    /// Checks a watch's snapshot.
    pub(crate) fn watch_snapshot(
        &self,
        id: WatchId,
        watcher: &Watcher,
        zxid: Zxid,
        nodes: &[SnapshotNode],
    ) -> Checked {
        watches::snapshot(&self.oracle, id, watcher, zxid, nodes)
    }

    /// Records that a server continues from a snapshot.
    pub(crate) fn installed(&mut self, server: ServerId, index: LogIndex) -> Checked {
        self.committed.starts_at(server, index)
    }

    pub(crate) fn last_committed(&self) -> LogIndex {
        self.committed.last()
    }

    /// Checks the state of a server.
    pub(crate) fn applied(&mut self, server: ServerId, applied: Applied) -> Checked {
        self.state_hash.applied(server, applied)
    }

    pub(crate) fn read_asked(&mut self, context: ReadContext) {
        self.barrier_asked(context, self.committed.last());
    }

    /// A confirmation of the leader promises no entries.
    pub(crate) fn confirmation_asked(&mut self, context: ReadContext) {
        self.barrier_asked(context, LogIndex::ZERO);
    }

    fn barrier_asked(&mut self, context: ReadContext, committed: LogIndex) {
        let messages = self.quorums.now();
        self.read_barrier.asked(
            context,
            Asked {
                committed,
                messages,
            },
        );
    }

    pub(crate) fn read_ready(&mut self, context: ReadContext, index: LogIndex) -> Checked {
        self.read_barrier.ready(context, index)
    }

    pub(crate) fn read_lost(&mut self, context: ReadContext) {
        self.read_barrier.lost(context);
    }
}
