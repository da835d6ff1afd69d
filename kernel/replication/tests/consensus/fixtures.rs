//! Short constructors for the values that tests use.

use bytes::Bytes;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{
    ClusterId, Incarnation, LogIndex, LogTime, ServerId, Term, Tick, WallTime, Zxid,
};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusConfig, ConsensusEvent, PersistId, ProposedBatch, RecoveredLog,
    bootstrap_entry,
};
use folkmoot_replication::log::LogRecord;

pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);

pub(crate) fn server(id: u64) -> ServerId {
    ServerId(id)
}

pub(crate) fn term(term: u64) -> Term {
    Term(term)
}

pub(crate) fn index(index: u64) -> LogIndex {
    LogIndex(index)
}

/// Returns a time in milliseconds since the start.
pub(crate) fn at(ms: u64) -> Tick {
    Tick(0).plus_millis(ms)
}

pub(crate) fn config(id: u64) -> ConsensusConfig {
    ConsensusConfig::new(server(id), Incarnation(1), 1)
}

/// Returns the payload of entry 1 for a cluster with the servers 1 to `voters`.
pub(crate) fn bootstrap(voters: u64) -> Bytes {
    let servers = (1..=voters).map(|id| BootstrapServer {
        id: server(id),
        peer_address: format!("m{id}:1"),
        client_address: format!("m{id}:2"),
    });
    let bootstrap = Bootstrap {
        cluster: CLUSTER,
        created: WallTime(0),
        servers: servers.collect(),
        limits: Limits::default(),
        restored: None,
        feature_level: None,
        grants_from: None,
    };
    bootstrap.to_bytes().into()
}

/// Creates an entry whose payload and zxid depend on its index and term.
pub(crate) fn entry(at: u64, in_term: u64) -> Entry {
    Entry {
        index: index(at),
        term: term(in_term),
        last_zxid: Zxid(at),
        kind: EntryKind::Batch,
        payload: Bytes::from(format!("{at}/{in_term}")),
    }
}

pub(crate) fn no_op(at: u64, in_term: u64, last_zxid: u64) -> Entry {
    Entry {
        last_zxid: Zxid(last_zxid),
        kind: EntryKind::NoOp,
        payload: Bytes::new(),
        ..entry(at, in_term)
    }
}

/// Returns the bootstrap entry, followed by one entry for each of these terms.
pub(crate) fn entries(voters: u64, terms: &[u64]) -> Vec<Entry> {
    let mut entries = vec![bootstrap_entry(bootstrap(voters))];
    entries.extend(terms.iter().zip(2..).map(|(term, at)| entry(at, *term)));
    entries
}

/// Creates a recovered log with the current term `in_term` and nothing applied: the bootstrap
/// entry, followed by one entry for each of these terms.
pub(crate) fn log(voters: u64, in_term: u64, terms: &[u64]) -> RecoveredLog {
    let recent = entries(voters, terms);
    let mut term_runs: Vec<(LogIndex, Term)> = Vec::new();
    for entry in &recent {
        if term_runs.last().is_none_or(|(_, term)| *term != entry.term) {
            term_runs.push((entry.index, entry.term));
        }
    }
    let last = recent.last().unwrap().clone();
    RecoveredLog {
        is_new: false,
        term: term(in_term),
        vote: None,
        base: None,
        bootstrap: bootstrap(voters),
        applied: LogIndex::ZERO,
        recent,
        term_runs,
        covered_runs: Vec::new(),
        last_index: last.index,
        last_zxid: last.last_zxid,
        servers: Vec::new(),
        damaged_up_to: None,
        wiped: false,
        admitted: true,
        known_incarnations: Default::default(),
    }
}

/// Starts a server. If it is admitted, all others have answered its request for that already.
pub(crate) fn recover(id: u64, log: RecoveredLog) -> Consensus {
    let is_admitted = log.admitted;
    let mut machine = Consensus::recover(config(id), log, 1, at(0)).unwrap();
    for peer in machine.status().voters.into_iter().filter(|_| is_admitted) {
        let known = Incarnation(1);
        machine.handle_message(at(0), peer, ConsensusMessage::IdentityReply { known });
    }
    machine
}

/// Creates server 1 of three, with these terms in its log and the current term `in_term`.
pub(crate) fn follower(in_term: u64, terms: &[u64]) -> Consensus {
    recover(1, log(3, in_term, terms))
}

/// Creates server 1 of three, which was elected at 1000 ms in the term after `in_term`. Its no-op
/// was sent, but is not durable yet. Also returns the write of the no-op.
pub(crate) fn leader(in_term: u64, terms: &[u64]) -> (Consensus, PersistId) {
    leader_of(3, in_term, terms)
}

pub(crate) fn leader_of(voters: u64, in_term: u64, terms: &[u64]) -> (Consensus, PersistId) {
    let mut machine = recover(1, log(voters, in_term, terms));
    machine.handle_timeout(at(1000));
    drain(&mut machine);
    for voter in 2..=voters / 2 + 1 {
        machine.handle_message(at(1000), server(voter), vote_reply(in_term + 1, true, true));
    }
    make_durable(&mut machine, at(1000));
    for voter in 2..=voters / 2 + 1 {
        machine.handle_message(
            at(1000),
            server(voter),
            vote_reply(in_term + 1, false, true),
        );
    }
    let actions = drain(&mut machine);
    assert!(
        actions
            .iter()
            .any(|action| matches!(action, Action::ToExecution(ConsensusEvent::Elected { .. }))),
        "not elected: {actions:?}"
    );
    let write = persist_id(&actions);
    (machine, write)
}

/// Creates such a leader after server 2 and its own disk have committed the no-op. The no-op has
/// the index `terms.len() + 2`.
pub(crate) fn settled_leader(in_term: u64, terms: &[u64]) -> Consensus {
    let (mut machine, write) = leader(in_term, terms);
    machine.handle_durable(at(1000), write);
    let no_op = terms.len() as u64 + 2;
    machine.handle_message(at(1000), server(2), append_ok(in_term + 1, 1, no_op));
    drain(&mut machine);
    assert_eq!(machine.status().commit_index, index(no_op));
    machine
}

/// Returns all queued actions.
pub(crate) fn drain(machine: &mut Consensus) -> Vec<Action> {
    std::iter::from_fn(|| machine.poll_action()).collect()
}

/// Returns the id of the last write.
pub(crate) fn persist_id(actions: &[Action]) -> PersistId {
    let writes = actions.iter().filter_map(|action| match action {
        Action::Persist { id, .. } => Some(*id),
        _ => None,
    });
    writes.last().expect("the actions include a write")
}

/// Returns the written records.
pub(crate) fn records(actions: &[Action]) -> Vec<LogRecord> {
    let writes = actions.iter().filter_map(|action| match action {
        Action::Persist { records, .. } => Some(records.clone()),
        _ => None,
    });
    writes.flatten().collect()
}

/// Returns the sent messages with their receivers.
pub(crate) fn sent(actions: &[Action]) -> Vec<(u64, ConsensusMessage)> {
    let sends = actions.iter().filter_map(|action| match action {
        Action::Send { to, message } => Some((to.0, message.clone())),
        _ => None,
    });
    sends.collect()
}

/// Takes all queued actions, and returns the sent messages with their receivers.
pub(crate) fn drain_sent(machine: &mut Consensus) -> Vec<(u64, ConsensusMessage)> {
    sent(&drain(machine))
}

/// Takes all queued actions, which send nothing or one append to server 2. Returns the index that
/// the append follows, and its entries.
#[track_caller]
pub(crate) fn sent_append(machine: &mut Consensus) -> Option<(LogIndex, Vec<Entry>)> {
    let mut sent = drain_sent(machine);
    assert!(sent.len() <= 1, "{sent:?}");
    match sent.pop()? {
        (
            2,
            ConsensusMessage::Append {
                prev_index,
                entries,
                ..
            },
        ) => Some((prev_index, entries)),
        other => panic!("{other:?}"),
    }
}

/// Takes all queued actions, and completes their writes.
pub(crate) fn make_durable(machine: &mut Consensus, now: Tick) {
    let write = persist_id(&drain(machine));
    machine.handle_durable(now, write);
}

pub(crate) fn leader_changed(in_term: u64, leader: Option<ServerId>) -> Action {
    let term = term(in_term);
    Action::ToExecution(ConsensusEvent::LeaderChanged { term, leader })
}

/// Returns the indexes of the entries that were passed to execution.
pub(crate) fn committed(actions: &[Action]) -> Vec<u64> {
    let batches = actions.iter().filter_map(|action| match action {
        Action::ToExecution(ConsensusEvent::Committed { entries }) => {
            Some(entries.iter().map(|entry| entry.index.0))
        }
        _ => None,
    });
    batches.flatten().collect()
}

pub(crate) fn batch(in_term: u64, base_zxid: u64, last_zxid: u64) -> ProposedBatch {
    ProposedBatch {
        term: term(in_term),
        base_zxid: Zxid(base_zxid),
        last_zxid: Zxid(last_zxid),
        payload: Bytes::from_static(b"batch"),
    }
}

pub(crate) fn vote_request(in_term: u64, pre: bool, last: (u64, u64)) -> ConsensusMessage {
    ConsensusMessage::VoteRequest {
        term: term(in_term),
        pre,
        last_index: index(last.0),
        last_term: term(last.1),
        transfer: false,
    }
}

pub(crate) fn vote_reply(in_term: u64, pre: bool, granted: bool) -> ConsensusMessage {
    ConsensusMessage::VoteReply {
        term: term(in_term),
        pre,
        granted,
    }
}

/// Creates an append of round 1 that follows the entry `prev`, given as index and term.
pub(crate) fn append(
    in_term: u64,
    prev: (u64, u64),
    commit: u64,
    entries: &[Entry],
) -> ConsensusMessage {
    ConsensusMessage::Append {
        term: term(in_term),
        prev_index: index(prev.0),
        prev_term: term(prev.1),
        commit: index(commit),
        round: 1,
        entries: entries.to_vec(),
    }
}

pub(crate) fn append_ok(in_term: u64, round: u64, matched: u64) -> ConsensusMessage {
    ConsensusMessage::AppendReply {
        term: term(in_term),
        round,
        result: Ok(index(matched)),
        is_voting: true,
        is_committed: Some(false),
    }
}

pub(crate) fn append_conflict(
    in_term: u64,
    prev_index: u64,
    conflicting: Option<u64>,
    first_index: u64,
) -> ConsensusMessage {
    ConsensusMessage::AppendReply {
        term: term(in_term),
        round: 1,
        result: Err(AppendConflict {
            prev_index: index(prev_index),
            term: conflicting.map(Term),
            first_index: index(first_index),
        }),
        is_voting: true,
        is_committed: Some(false),
    }
}

pub(crate) fn heartbeat(in_term: u64, commit: u64, round: u64) -> ConsensusMessage {
    ConsensusMessage::Heartbeat {
        term: term(in_term),
        commit: index(commit),
        round,
        durable: None,
    }
}

pub(crate) fn heartbeat_reply(in_term: u64, round: u64, verified: u64) -> ConsensusMessage {
    ConsensusMessage::HeartbeatReply {
        term: term(in_term),
        round,
        verified: index(verified),
        is_voting: true,
        applied: None,
    }
}

/// Returns the same reply from a server that does not count for a quorum.
pub(crate) fn uncounted(mut reply: ConsensusMessage) -> ConsensusMessage {
    if let ConsensusMessage::AppendReply { is_voting, .. }
    | ConsensusMessage::HeartbeatReply { is_voting, .. } = &mut reply
    {
        *is_voting = false;
    }
    reply
}

pub(crate) fn read_request(
    in_term: u64,
    context: ReadContext,
    is_voting: Option<bool>,
) -> ConsensusMessage {
    ConsensusMessage::ReadRequest {
        term: term(in_term),
        context,
        is_voting,
    }
}

pub(crate) fn context(id: u64, sequence: u64) -> ReadContext {
    ReadContext {
        server: server(id),
        run: 1,
        sequence,
    }
}

/// Creates the position of a state whose last entry is this one.
pub(crate) fn meta(voters: u64, at: u64, in_term: u64, zxid: u64) -> StateMeta {
    StateMeta {
        cluster: CLUSTER,
        index: index(at),
        term: term(in_term),
        zxid: Zxid(zxid),
        log_time: LogTime(0),
        state_hash: 0,
        feature_level: 1,
        bootstrap: bootstrap(voters),
        members: Bytes::new(),
    }
}
