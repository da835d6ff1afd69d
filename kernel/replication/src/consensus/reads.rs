//! Read barriers: points in the log that reflect every write acknowledged before the read arrived
//! (rule R20; Raft §8, thesis §6.4).

use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::{Consensus, ConsensusEvent, RoleState};
use crate::mutation::{self, Mutation};

/// Maximum number of pending barriers for reads, on a leader and on a follower. Further ones fail
/// immediately. Execution needs few, because each barrier serves many reads.
pub const READS_PENDING_MAX: usize = 4096;

/// Heartbeat intervals after which a follower repeats an unanswered request: a closed stream loses
/// its requests.
const RETRY_AFTER_HEARTBEATS: u64 = 4;

/// A barrier that waits on the leader.
#[derive(Debug)]
pub(super) struct PendingRead {
    context: ReadContext,
    /// The server that requested the barrier.
    from: ServerId,
    index: LogIndex,
    /// The round that a quorum must answer.
    round: u64,
}

impl Consensus {
    /// Requests a read barrier (rule R20), on the leader or a follower. `ReadReady` or `ReadLost`
    /// answers it exactly once. A context must not be used twice.
    pub fn read_barrier(&mut self, now: Tick, context: ReadContext) {
        self.begin(now);
        let me = self.config.server;
        match self.leader() {
            Some(leader) if leader == me => self.admit_read(me, context, false),
            Some(leader) if self.forwarded_reads.len() < READS_PENDING_MAX => {
                self.forwarded_reads.insert(context, self.now);
                self.ask_leader(leader, context);
            }
            _ => self.out.push(ConsensusEvent::ReadLost { context }),
        }
    }

    /// Requests a barrier that only confirms that this server still leads (rule R16). Unlike a
    /// read, it does not wait for the disks of the followers, and the limit does not apply: reads that wait for a
    /// slow commit must not stop the renewal of leases.
    pub fn confirm_leadership(&mut self, now: Tick, context: ReadContext) {
        self.begin(now);
        let RoleState::Leader(leader) = &self.role else {
            return self.out.push(ConsensusEvent::ReadLost { context });
        };
        if leader.reads.len() >= READS_PENDING_MAX && mutation::is_on(Mutation::ReadsDisplaceRounds)
        {
            return self.out.push(ConsensusEvent::ReadLost { context });
        }
        let index = self.commit.max(leader.first_index);
        self.queue_read(self.config.server, context, index, false);
    }

    fn ask_leader(&mut self, leader: ServerId, context: ReadContext) {
        let is_voting = self.may_vote() || mutation::is_on(Mutation::ReadRequestAlwaysVotes);
        self.out.send(
            leader,
            ConsensusMessage::ReadRequest {
                term: self.term,
                context,
                is_voting: Some(is_voting),
            },
        );
    }

    /// Returns when to repeat the oldest forwarded request.
    pub(super) fn next_read_retry(&self) -> Option<Tick> {
        let oldest = self.forwarded_reads.values().min()?;
        Some(oldest.plus_millis(self.read_retry_ms()))
    }

    fn read_retry_ms(&self) -> u64 {
        self.config.heartbeat_ms * RETRY_AFTER_HEARTBEATS
    }

    /// Repeats the requests that the leader has not answered.
    pub(super) fn retry_reads(&mut self) {
        let Some(leader) = self.leader() else {
            return;
        };
        let retry_ms = self.read_retry_ms();
        let mut overdue = Vec::new();
        for (context, asked_at) in &mut self.forwarded_reads {
            if self.now.millis_since(*asked_at) >= retry_ms {
                *asked_at = self.now;
                overdue.push(*context);
            }
        }
        for context in overdue {
            self.ask_leader(leader, context);
        }
    }

    /// Handles a follower's request. The barrier is valid even if the follower's term is older than
    /// this leader's, but then needs a round.
    pub(super) fn handle_read_request(
        &mut self,
        from: ServerId,
        term: Term,
        context: ReadContext,
        is_voting: bool,
    ) {
        if term > self.term {
            self.adopt_term(term, Some(from));
        }
        let RoleState::Leader(leader) = &self.role else {
            return self.answer_read(from, context, None);
        };
        // Both servers were in this term after the read had arrived. If they are a quorum, as in a
        // cluster of three, a round would prove nothing more.
        let confirms = |server| {
            server == self.config.server || (server == from && is_voting && term == self.term)
        };
        let latest = self.membership.latest();
        let is_confirmed = latest.has_quorum_unless(Mutation::ReadByOneMajority, confirms)
            || (mutation::is_on(Mutation::ReadWithoutQuorum) && confirms(from));
        let is_confirmed = is_confirmed && self.commit >= leader.first_index;
        match is_confirmed && self.commit >= self.read_index() {
            true => self.answer_read(from, context, Some(self.commit)),
            false => self.admit_read(from, context, is_confirmed),
        }
    }

    /// Queues the barrier of a read, if there is room.
    fn admit_read(&mut self, from: ServerId, context: ReadContext, is_confirmed: bool) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        // A follower repeats its request during a slow commit. The copies would fill the queue.
        if leader.reads.iter().any(|read| read.context == context) {
            return;
        }
        match leader.reads.len() < READS_PENDING_MAX {
            true => self.queue_read(from, context, self.read_index(), is_confirmed),
            false => self.answer_read(from, context, None),
        }
    }

    /// Returns the last entry that any server may have committed, if this one still leads.
    fn read_index(&self) -> LogIndex {
        let RoleState::Leader(leader) = &self.role else {
            return self.commit;
        };
        let mut index = self.commit;
        if !mutation::is_on(Mutation::ReadBeforeOwnEntry) {
            index = index.max(leader.first_index);
        }
        if !mutation::is_on(Mutation::ReadBeforeAnnounced) {
            index = index.max(leader.announced);
        }
        index
    }

    pub(super) fn handle_read_reply(
        &mut self,
        from: ServerId,
        term: Term,
        context: ReadContext,
        index: Option<LogIndex>,
    ) {
        if term > self.term {
            self.adopt_term(term, Some(from));
        }
        if self.forwarded_reads.remove(&context).is_some() {
            self.out.push(match index {
                Some(index) => ConsensusEvent::ReadReady { context, index },
                None => ConsensusEvent::ReadLost { context },
            });
        }
    }

    /// Queues a barrier for the next round. A round in progress began before the request, so it
    /// does not serve this barrier. If no round is in progress, the next one begins immediately;
    /// otherwise all barriers that arrive meanwhile share it. A barrier that `is_confirmed` only
    /// waits for its index.
    fn queue_read(
        &mut self,
        from: ServerId,
        context: ReadContext,
        index: LogIndex,
        is_confirmed: bool,
    ) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let mut round = leader.round + 1;
        let in_progress = leader.quorum_round(self.membership.latest()) < leader.round;
        if in_progress && mutation::is_on(Mutation::ReadJoinsRound) {
            round = leader.round;
        }
        if is_confirmed || mutation::is_on(Mutation::ReadWithoutRound) {
            round = 0;
        }
        leader.reads.push(PendingRead {
            context,
            from,
            index,
            round,
        });
        self.begin_read_round();
        self.complete_reads();
    }

    /// Begins a round if barriers wait for it and a quorum has answered the last one.
    fn begin_read_round(&mut self) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        let is_wanted = leader.reads.iter().any(|read| read.round > leader.round);
        if is_wanted && leader.quorum_round(self.membership.latest()) >= leader.round {
            self.broadcast_heartbeat();
        }
    }

    /// Answers the barriers whose round a quorum has answered and whose index is committed. That
    /// index is never below the first entry of this leader's term.
    pub(super) fn complete_reads(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let answered = leader.quorum_round(self.membership.latest());
        let commit = self.commit;
        let ready = |read: &mut PendingRead| read.round <= answered && read.index <= commit;
        let reads: Vec<PendingRead> = leader.reads.extract_if(.., ready).collect();
        for read in reads {
            self.answer_read(read.from, read.context, Some(read.index));
        }
        self.begin_read_round();
    }

    /// Fails the pending barriers of a leader that has stepped down.
    pub(super) fn lose_reads(&mut self, reads: Vec<PendingRead>) {
        for read in reads {
            self.answer_read(read.from, read.context, None);
        }
    }

    fn answer_read(&mut self, from: ServerId, context: ReadContext, index: Option<LogIndex>) {
        assert!(
            index.is_none_or(|index| self.leads() && index <= self.commit),
            "a read would be confirmed at {index:?}: commit {}, leader {:?}",
            self.commit,
            self.leader(),
        );
        if from != self.config.server {
            let term = self.term;
            return self.out.send(
                from,
                ConsensusMessage::ReadReply {
                    term,
                    context,
                    index,
                },
            );
        }
        self.out.push(match index {
            Some(index) => ConsensusEvent::ReadReady { context, index },
            None => ConsensusEvent::ReadLost { context },
        });
    }
}
