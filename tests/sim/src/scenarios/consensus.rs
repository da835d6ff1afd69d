//! Scenarios of a single consensus state machine, server 1 of three unless stated otherwise.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick, Zxid};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusConfig, ConsensusEvent, Handicap, PersistId, ProposeRefused,
    ProposedBatch, READS_PENDING_MAX, RecoverError, RecoveredLog, bootstrap_entry,
};

use super::followers::{entry, heartbeat};
use crate::world::bootstrap;

pub(super) const START: Tick = Tick(1_000_000);

/// A state machine with its time, and the actions that it has taken.
pub(super) struct Machine {
    pub(super) consensus: Consensus,
    pub(super) now: Tick,
    pub(super) done: Vec<Action>,
    /// The newest round that it has begun.
    round: u64,
    /// With a slow disk, the writes that are not durable yet. With `None`, each write is durable
    /// immediately.
    pub(super) unwritten: Option<Vec<PersistId>>,
}

impl Machine {
    /// Starts a server of a new cluster with this number of voters.
    pub(super) fn start(voters: u64, log: RecoveredLog) -> Result<Self, String> {
        let config = ConsensusConfig::new(ServerId(1), Incarnation(1), 1);
        Self::new(Consensus::start(config, log, bootstrap(voters), 7, START))
    }

    /// Starts a server again, with this log.
    pub(super) fn recover(log: RecoveredLog) -> Result<Self, String> {
        let config = ConsensusConfig::new(ServerId(1), Incarnation(1), 2);
        Self::new(Consensus::recover(config, log, 7, START))
    }

    pub(super) fn new(started: Result<Consensus, RecoverError>) -> Result<Self, String> {
        let mut machine = Self {
            consensus: started.map_err(|error| error.to_string())?,
            now: START,
            done: Vec::new(),
            round: 0,
            unwritten: None,
        };
        machine.settle();
        Ok(machine)
    }

    /// Handles all actions. Writes are durable immediately, or with a slow disk after `write`.
    pub(super) fn settle(&mut self) {
        while let Some(action) = self.consensus.poll_action() {
            if let Action::Persist { id, .. } = &action {
                match &mut self.unwritten {
                    None => self.consensus.handle_durable(self.now, *id),
                    Some(unwritten) => unwritten.push(*id),
                }
            }
            if let Action::Send {
                message:
                    ConsensusMessage::Heartbeat { round, .. } | ConsensusMessage::Append { round, .. },
                ..
            } = &action
            {
                self.round = self.round.max(*round);
            }
            self.done.push(action);
        }
    }

    /// Completes all writes of a slow disk, which is no longer slow afterwards.
    pub(super) fn write(&mut self) {
        if let Some(last) = self.unwritten.take().and_then(|all| all.last().copied()) {
            self.consensus.handle_durable(self.now, last);
        }
        self.settle();
    }

    pub(super) fn receive(&mut self, from: u64, message: ConsensusMessage) {
        self.consensus
            .handle_message(self.now, ServerId(from), message);
        self.settle();
    }

    pub(super) fn pass(&mut self, millis: u64) {
        self.now = self.now.plus_millis(millis);
        self.consensus.handle_timeout(self.now);
        self.settle();
    }

    pub(super) fn grant(&mut self, pre: bool) {
        self.grant_from(2, pre);
    }

    pub(super) fn grant_from(&mut self, from: u64, pre: bool) {
        let term = self.consensus.status().term;
        let term = if pre { term.next() } else { term };
        self.receive(
            from,
            ConsensusMessage::VoteReply {
                term,
                pre,
                granted: true,
            },
        );
    }

    /// Returns whether it has sent a message of this kind.
    pub(super) fn has_sent(&self, is_it: impl Fn(&ConsensusMessage) -> bool) -> bool {
        let sends =
            |action: &Action| matches!(action, Action::Send { message, .. } if is_it(message));
        self.done.iter().any(sends)
    }

    fn term(&self) -> Term {
        self.consensus.status().term
    }

    pub(super) fn commit(&self) -> LogIndex {
        self.consensus.status().commit_index
    }

    /// Stands for election, and wins with the vote of server 2.
    pub(super) fn win(mut self) -> Result<Self, String> {
        self.pass(2_000);
        self.grant(true);
        self.grant(false);
        let elected =
            |action: &Action| matches!(action, Action::ToExecution(ConsensusEvent::Elected { .. }));
        match self.done.iter().any(elected) {
            true => Ok(self),
            false => Err("a candidate with a majority is not elected".to_owned()),
        }
    }

    /// Acknowledges, from server 2, that everything up to `index` is on its disk.
    pub(super) fn acknowledge(&mut self, index: LogIndex) {
        self.acknowledge_from(2, index);
    }

    pub(super) fn acknowledge_from(&mut self, from: u64, index: LogIndex) {
        let (term, round) = (self.term(), self.round);
        let reply = ConsensusMessage::AppendReply {
            term,
            round,
            result: Ok(index),
            is_voting: true,
            is_committed: Some(false),
        };
        self.receive(from, reply);
    }

    /// Requests a vote for server 2 in `term`, with a log that is up to date (Raft §5.4.1).
    fn ask_for_vote(&mut self, term: Term) {
        let request = ConsensusMessage::VoteRequest {
            term,
            pre: false,
            last_index: LogIndex(100),
            last_term: term,
            transfer: false,
        };
        self.receive(2, request);
    }

    /// Requests a read barrier. Returns the action that would confirm it at `index`.
    fn read(&mut self, index: LogIndex) -> Action {
        let context = first_read(1);
        self.consensus.read_barrier(self.now, context);
        self.settle();
        Action::ToExecution(ConsensusEvent::ReadReady { context, index })
    }

    /// Does the same for a voter that forwards its read barrier.
    pub(super) fn read_from(&mut self, from: u64, index: LogIndex) -> Action {
        let (term, context) = (self.term(), first_read(from));
        let request = ConsensusMessage::ReadRequest {
            term,
            context,
            is_voting: Some(true),
        };
        self.receive(from, request);
        Action::Send {
            to: ServerId(from),
            message: ConsensusMessage::ReadReply {
                term,
                context,
                index: Some(index),
            },
        }
    }

    fn has_voted(&self) -> bool {
        self.has_sent(|message| {
            matches!(
                message,
                ConsensusMessage::VoteReply {
                    pre: false,
                    granted: true,
                    ..
                }
            )
        })
    }

    fn was_deposed(&self) -> bool {
        self.done
            .iter()
            .any(|action| matches!(action, Action::ToExecution(ConsensusEvent::Deposed { .. })))
    }
}

const fn first_read(server: u64) -> ReadContext {
    ReadContext {
        server: ServerId(server),
        run: 1,
        sequence: 1,
    }
}

/// Returns a newly elected leader.
pub(super) fn leader() -> Result<Machine, String> {
    new_server(3)?.win()
}

fn leader_of_five() -> Result<Machine, String> {
    let mut leader = new_server(5)?;
    leader.pass(2_000);
    for pre in [true, false] {
        leader.grant_from(2, pre);
        leader.grant_from(3, pre);
    }
    Ok(leader)
}

/// Returns a server of a new cluster with this number of voters.
fn new_server(voters: u64) -> Result<Machine, String> {
    let log = RecoveredLog {
        admitted: true,
        ..RecoveredLog::empty()
    };
    Machine::start(voters, log)
}

/// Returns a server that starts in term 2 with entry 1 and an entry of term 2. If it is `damaged`,
/// its log may lack acknowledged entries.
pub(super) fn restarted(damaged: bool) -> Result<Machine, String> {
    Machine::recover(recovered(damaged))
}

/// Returns the log of such a server.
pub(super) fn recovered(damaged: bool) -> RecoveredLog {
    let second = entry(2, 2);
    let first = bootstrap_entry(bootstrap(3));
    RecoveredLog {
        is_new: false,
        term: second.term,
        vote: None,
        base: None,
        bootstrap: bootstrap(3),
        applied: LogIndex::ZERO,
        term_runs: vec![(first.index, first.term), (second.index, second.term)],
        covered_runs: Vec::new(),
        last_index: second.index,
        last_zxid: second.last_zxid,
        servers: Vec::new(),
        recent: vec![first, second],
        damaged_up_to: damaged.then_some(LogIndex(2)),
        wiped: false,
        admitted: true,
        known_incarnations: BTreeMap::new(),
    }
}

/// Heartbeats that overtake an append do not make the leader repeat its entries (rule R18).
pub(super) fn delayed_entries_are_sent_once() -> Result<(), String> {
    let mut leader = leader()?;
    leader.done.clear();
    for _ in 0..20 {
        leader.pass(50);
        let reply = ConsensusMessage::HeartbeatReply {
            term: leader.term(),
            round: leader.round,
            verified: LogIndex::ZERO,
            is_voting: true,
            applied: None,
        };
        leader.receive(2, reply);
    }
    let has_appended = |is_empty| {
        leader.has_sent(|message| match message {
            ConsensusMessage::Append { entries, .. } => entries.is_empty() == is_empty,
            _ => false,
        })
    };
    match has_appended(true) && !has_appended(false) {
        true => Ok(()),
        false => Err(format!("expected only empty appends: {:?}", leader.done)),
    }
}

/// When the commit index advances and no append carries it, the leader sends it to the followers
/// immediately (rule R19).
pub(super) fn a_new_commit_index_is_sent_immediately() -> Result<(), String> {
    let mut leader = leader()?;
    leader.done.clear();
    let last = leader.consensus.status().last_index;
    leader.acknowledge(last);
    let names_commit = |action: &Action| {
        let Action::Send { to, message } = action else {
            return false;
        };
        let sent = match message {
            ConsensusMessage::Heartbeat { commit, .. }
            | ConsensusMessage::Append { commit, .. } => *commit,
            _ => LogIndex::ZERO,
        };
        *to == ServerId(2) && sent == last
    };
    match leader.done.iter().any(names_commit) {
        true => Ok(()),
        false => Err(format!(
            "entry {last} is committed, but no follower receives the commit index: {:?}",
            leader.done
        )),
    }
}

/// Of two servers that ask each other for pre-votes, the one with the lower id does not stand, unless
/// the other one has failed before (rule R19).
pub(super) fn a_server_gives_way_to_a_rival_once() -> Result<(), String> {
    let mut server = restarted(false)?;
    let term = server.term();
    let stands = [(); 2].map(|()| {
        server.pass(2_000);
        let request = ConsensusMessage::VoteRequest {
            term: term.next(),
            pre: true,
            last_index: LogIndex(2),
            last_term: term,
            transfer: false,
        };
        server.receive(2, request);
        server.grant(true);
        server.term() > term
    });
    match stands {
        [false, true] => Ok(()),
        [true, _] => Err("both rivals become candidates".to_owned()),
        [false, false] => Err("a rival that cannot win prevents the election".to_owned()),
    }
}

/// A leader that receives no answers steps down (rule R19).
pub(super) fn a_leader_without_a_quorum_steps_down() -> Result<(), String> {
    let mut leader = leader()?;
    for _ in 0..20 {
        leader.pass(100);
    }
    match leader.was_deposed() {
        true => Ok(()),
        false => Err("it still leads after two seconds without an answer".to_owned()),
    }
}

/// A majority answers each heartbeat, but two seconds late. An election would not make it quicker (rule R8).
pub(super) fn a_late_answer_counts_as_contact() -> Result<(), String> {
    let mut leader = leader()?;
    let first_round = leader.round;
    for interval in 0..100_u64 {
        leader.pass(50);
        let reply = ConsensusMessage::HeartbeatReply {
            term: leader.term(),
            round: first_round.max(1) + interval.saturating_sub(40),
            verified: LogIndex(1),
            is_voting: true,
            applied: None,
        };
        leader.receive(2, reply);
    }
    match leader.was_deposed() {
        true => Err("it has stepped down, although answers keep arriving".to_owned()),
        false => Ok(()),
    }
}

/// Followers ask for barriers during a slow commit: one again and again, and then very many (rule R79).
pub(super) fn waiting_reads_leave_room_for_leases() -> Result<(), String> {
    let mut leader = leader()?;
    let ask = |leader: &mut Machine, sequence| {
        let request = ConsensusMessage::ReadRequest {
            term: leader.term(),
            context: ReadContext {
                sequence,
                ..first_read(2)
            },
            is_voting: Some(true),
        };
        leader.receive(2, request);
    };
    (0..=READS_PENDING_MAX).for_each(|_| ask(&mut leader, 1));
    if leader.has_sent(|it| matches!(it, ConsensusMessage::ReadReply { .. })) {
        return Err("the copies of one request have filled the queue".to_owned());
    }
    (1..=READS_PENDING_MAX as u64).for_each(|sequence| ask(&mut leader, sequence));
    let context = first_read(1);
    leader.consensus.confirm_leadership(leader.now, context);
    leader.settle();
    match leader
        .done
        .contains(&Action::ToExecution(ConsensusEvent::ReadLost { context }))
    {
        true => Err("the round for the leases is refused".to_owned()),
        false => Ok(()),
    }
}

/// Server 2 would be a quick leader, but lacks an entry of server 3, which would not vote for it (rule R69).
pub(super) fn a_late_leader_asks_only_a_server_that_can_win() -> Result<(), String> {
    for (answering, expected) in [(&[2, 3][..], vec![ServerId(3)]), (&[2], vec![])] {
        let mut leader = leader()?;
        let last = leader.consensus.status().last_index;
        leader
            .consensus
            .give_way(leader.now, ServerId(2), Handicap::Network);
        for _ in 0..12 {
            for from in answering {
                leader.acknowledge_from(*from, LogIndex(last.0 + from - 3));
            }
            leader.pass(50);
        }
        let asked = leader.done.iter().filter_map(|action| match action {
            Action::Send {
                to,
                message: ConsensusMessage::TimeoutNow { .. },
            } => Some(*to),
            _ => None,
        });
        let asked = Vec::from_iter(asked);
        if asked != expected {
            return Err(format!("with answers of {answering:?}, it asks {asked:?}"));
        }
    }
    Ok(())
}

/// A vote is sent only after it is on disk: a server that lost it could vote twice (rule R17).
pub(super) fn a_vote_waits_for_the_disk() -> Result<(), String> {
    let mut voter = restarted(false)?;
    voter.unwritten = Some(Vec::new());
    voter.ask_for_vote(Term(3));
    if voter.has_voted() {
        return Err("the vote was sent before it was durable".to_owned());
    }
    voter.write();
    match voter.has_voted() {
        true => Ok(()),
        false => Err("the vote is durable, but was not sent".to_owned()),
    }
}

/// A majority of disks is not enough to commit an entry of an earlier term. The entry is committed
/// together with one of the leader's own term (rule R18; Raft §5.4.2, Figure 8).
pub(super) fn an_earlier_terms_entry_is_not_counted() -> Result<(), String> {
    let mut leader = restarted(false)?.win()?;
    leader.acknowledge(LogIndex(2));
    if leader.commit() != LogIndex::ZERO {
        return Err(format!("entry {} is committed too early", leader.commit()));
    }
    leader.acknowledge(LogIndex(3));
    match leader.commit() {
        LogIndex(3) => Ok(()),
        commit => Err(format!(
            "with its own entry acknowledged, the leader commits up to {commit}"
        )),
    }
}

/// A read barrier waits for a round that began after it was requested, because the leader may have
/// been deposed (rule R20).
pub(super) fn a_read_waits_for_a_round() -> Result<(), String> {
    let mut leader = leader()?;
    leader.acknowledge(LogIndex(2));
    let ready = leader.read(LogIndex(2));
    if leader.done.contains(&ready) {
        return Err("the barrier is confirmed without a round".to_owned());
    }
    leader.acknowledge(LogIndex(2));
    match leader.done.contains(&ready) {
        true => Ok(()),
        false => Err("the barrier is not confirmed after a round".to_owned()),
    }
}

/// A round that began before a read barrier was requested does not confirm it: its answers may have
/// been sent before another leader was elected (rule R20).
pub(super) fn a_read_waits_for_the_next_round() -> Result<(), String> {
    let mut leader = leader()?;
    leader.acknowledge(LogIndex(2));
    leader.pass(60);
    let ready = leader.read(LogIndex(2));
    leader.acknowledge(LogIndex(2));
    if leader.done.contains(&ready) {
        return Err("the barrier is confirmed by a round that began before it".to_owned());
    }
    leader.acknowledge(LogIndex(2));
    match leader.done.contains(&ready) {
        true => Ok(()),
        false => Err("the barrier is not confirmed after the next round".to_owned()),
    }
}

/// In a cluster of five, a follower's read request does not confirm the leader: the other three
/// servers may have elected another one (rule R20).
pub(super) fn a_forwarded_read_needs_a_quorum() -> Result<(), String> {
    let mut leader = leader_of_five()?;
    let index = LogIndex(2);
    leader.acknowledge_from(2, index);
    leader.acknowledge_from(3, index);
    let ready = leader.read_from(2, index);
    leader.acknowledge_from(2, index);
    if leader.done.contains(&ready) {
        return Err("the barrier is confirmed by two servers of five".to_owned());
    }
    leader.acknowledge_from(3, index);
    match leader.done.contains(&ready) {
        true => Ok(()),
        false => Err("the barrier is not confirmed by three servers of five".to_owned()),
    }
}

/// A server that may have lost acknowledged data does not vote until it is repaired, and its
/// acknowledgements do not count (rule R23).
pub(super) fn a_damaged_server_has_no_vote() -> Result<(), String> {
    let mut damaged = restarted(true)?;
    damaged.ask_for_vote(Term(3));
    if damaged.has_voted() {
        return Err("the damaged server voted".to_owned());
    }
    damaged.receive(2, heartbeat(3, 0, 1));
    let replies: Vec<bool> = damaged
        .done
        .iter()
        .filter_map(|action| match action {
            Action::Send {
                message: ConsensusMessage::HeartbeatReply { is_voting, .. },
                ..
            } => Some(*is_voting),
            _ => None,
        })
        .collect();
    match replies.as_slice() {
        [false] => Ok(()),
        replies => Err(format!(
            "expected one heartbeat reply with is_voting = false, but is_voting was {replies:?}"
        )),
    }
}

/// Appends an entry on a leader whose follower, server 2, has all earlier ones.
fn append_next(leader: &mut Machine) -> Result<LogIndex, String> {
    leader.acknowledge(leader.consensus.status().last_index);
    leader.done.clear();
    let batch = ProposedBatch {
        term: leader.term(),
        base_zxid: Zxid::ZERO,
        last_zxid: Zxid(1),
        payload: Bytes::from_static(b"a batch"),
    };
    let index = leader.consensus.propose(leader.now, batch);
    leader.settle();
    index.map_err(|refused| refused.to_string())
}

fn has_announced(leader: &Machine, index: LogIndex) -> bool {
    leader.has_sent(|message| match message {
        ConsensusMessage::Heartbeat { durable, .. } => *durable == Some(index),
        _ => false,
    })
}

/// A follower commits what the leader announces. So the entry must be on the leader's disk, and the
/// two servers must be a quorum (rule R48).
pub(super) fn only_durable_entries_are_announced_to_a_quorum() -> Result<(), String> {
    let mut of_three = leader()?;
    of_three.unwritten = Some(Vec::new());
    let index = append_next(&mut of_three)?;
    of_three.acknowledge_from(3, LogIndex(index.0 - 1));
    if has_announced(&of_three, index) {
        return Err("an entry is announced before it is written".to_owned());
    }
    of_three.write();
    if !has_announced(&of_three, index) {
        return Err("the entry is written, but not announced".to_owned());
    }
    let mut of_five = leader_of_five()?;
    let index = append_next(&mut of_five)?;
    match has_announced(&of_five, index) {
        true => Err("two servers of five could commit an entry".to_owned()),
        false => Ok(()),
    }
}

/// A follower may have answered a write that the leader has not committed yet (rule R48).
pub(super) fn a_read_includes_announced_entries() -> Result<(), String> {
    let mut leader = leader()?;
    let index = append_next(&mut leader)?;
    let reply = leader.read_from(3, index);
    leader.acknowledge(index);
    match leader.done.contains(&reply) {
        true => Ok(()),
        false => Err(format!("the read lacks entry {index}: {:?}", leader.done)),
    }
}

/// A batch that was executed on top of one that the log lacks is refused (rule R3).
pub(super) fn a_batch_follows_the_last_appended_one() -> Result<(), String> {
    let mut leader = leader()?;
    append_next(&mut leader)?;
    let batch = ProposedBatch {
        term: leader.term(),
        base_zxid: Zxid(2),
        last_zxid: Zxid(3),
        payload: Bytes::from_static(b"a batch"),
    };
    match leader.consensus.propose(leader.now, batch) {
        Err(ProposeRefused::Chain { .. }) => Ok(()),
        other => Err(format!("a batch behind a missing one returns {other:?}")),
    }
}

pub(super) fn a_silence_from_before_the_election_gets_a_length() -> Result<(), String> {
    let mut machine = leader()?;
    for millis in (50..=61_000_u64).step_by(50) {
        machine.acknowledge(machine.consensus.status().last_index);
        machine.pass(50);
        let peers = machine.consensus.status().peers;
        let silence_ms = peers.last().map(|it| (it.last_contact_ms, it.awaited_ms));
        if silence_ms != Some((None, Some(millis))) {
            return Err(format!("after {millis} ms, the leader reports {peers:?}"));
        }
    }
    Ok(())
}
