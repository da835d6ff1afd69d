//! The check of the whole state, which follows each input before any of its actions leaves.
//!
//! A failure is a bug of this server: `validation` keeps all input away that could cause one. The
//! check takes time in proportion to the number of servers.

use folkmoot_proto::{LogIndex, Term};

use super::replication::Leadership;
use super::{Consensus, RoleState};

/// The positions that must not go back, as of the last check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checked {
    commit: LogIndex,
    commit_term: Option<Term>,
    delivered: LogIndex,
    /// The term that this server led, and the end of its log.
    led: Option<(Term, LogIndex)>,
}

impl Checked {
    /// Asserts the invariants of a state that follows this one, and returns its positions.
    pub(super) fn followed_by(self, state: &Consensus) -> Self {
        check_positions(state);
        check_role(state);
        let (log, commit, delivered) = (&state.log, state.commit, state.delivered);
        assert!(
            commit >= self.commit && delivered >= self.delivered,
            "a position went back to commit {commit}, delivered {delivered}, from {self:?}"
        );
        let term = log.term_at(self.commit);
        assert!(
            term.zip(self.commit_term).is_none_or(|(is, was)| is == was),
            "a committed entry was replaced by one of term {term:?}: {self:?}"
        );
        let (term, last) = (state.term, log.last_index());
        assert!(
            !state.leads() || self.led.is_none_or(|led| led <= (term, last)),
            "the leader of term {term} has truncated its log to entry {last}: {self:?}"
        );
        Self {
            commit,
            commit_term: log.term_at(commit),
            delivered,
            led: state.leads().then_some((term, last)),
        }
    }
}

fn check_positions(state: &Consensus) {
    let (base, last) = (state.log.base_index(), state.log.last_index());
    let (applied, delivered, commit) = (state.applied, state.delivered, state.commit);
    assert!(
        applied <= delivered && delivered <= commit && base <= commit && commit <= last,
        "positions out of order: base {base}, applied {applied}, delivered {delivered}, commit \
         {commit}, last {last}"
    );
    // The positions refer to different logs while the record of a snapshot is being written.
    let (durable, awaits_snapshot) = (state.out.durable(), delivered < base);
    assert!(
        durable <= last && (delivered <= durable || awaits_snapshot),
        "the log is durable up to entry {durable}: base {base}, delivered {delivered}, last {last}"
    );
    let (acknowledged, verified) = (state.following.acknowledged, state.following.verified);
    assert!(
        acknowledged <= verified && verified <= last,
        "positions out of order: acknowledged {acknowledged}, verified {verified}, last {last}"
    );
    state.log.check();
}

fn check_role(state: &Consensus) {
    let (me, term, vote) = (state.config.server, state.term, state.vote);
    let (written, last_term) = (state.out.written_vote(), state.log.last_term());
    assert!(
        written == (term, vote) && last_term <= term,
        "term {term} and vote {vote:?} do not fit the log: it has {written:?}, and entries of term \
         {last_term}"
    );
    let leader = state.leader_in_term;
    let (role, fits) = match &state.role {
        RoleState::Follower => {
            let is_other = leader.is_none_or(|(of, leader)| of == term && leader != me);
            ("follower", is_other)
        }
        RoleState::PreCandidate(_) => ("pre-candidate", leader.is_none()),
        RoleState::Candidate { .. } => ("candidate", leader.is_none() && vote == Some(me)),
        RoleState::Leader(own) => {
            check_leader(state, own);
            ("leader", leader == Some((term, me)) && vote == Some(me))
        }
    };
    assert!(
        fits,
        "server {me} is a {role} in term {term}, with vote {vote:?} and leader {leader:?}"
    );
}

fn check_leader(state: &Consensus, leader: &Leadership) {
    let (term, first, last) = (state.term, leader.first_index, state.log.last_index());
    let (announced, durable) = (leader.announced, state.out.durable());
    assert!(
        first <= last && state.log.last_term() == term && announced <= durable,
        "the leader of term {term} began at entry {first}, and has announced entry {announced}: \
         durable {durable}, last {last} of term {}",
        state.log.last_term(),
    );
    let listed = state.membership.servers().servers.iter().map(|of| of.id);
    let others = listed.filter(|id| *id != state.config.server);
    assert!(
        others.eq(leader.peers.keys().copied()),
        "the leader sends to {:?}, but its peers are {:?}",
        leader.peers.keys(),
        state.membership.peers(),
    );
    // `match_index < next_index` does not hold: an acknowledgement can arrive during a snapshot.
    for (peer, progress) in &leader.peers {
        assert!(
            progress.counted_index <= progress.match_index
                && progress.match_index <= last
                && (LogIndex(1)..=last.next()).contains(&progress.next_index)
                && progress.acked_round <= leader.round,
            "the record of server {peer} does not fit entry {last} and round {}: {progress:?}",
            leader.round,
        );
    }
}
