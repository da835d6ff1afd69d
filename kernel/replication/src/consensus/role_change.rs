//! Changes of this server's role, with their reasons, for the operator's log.

use std::collections::VecDeque;
use std::fmt;

use folkmoot_proto::{ServerId, Term};

/// Maximum number of changes that wait to be taken. A further one displaces the oldest.
const CHANGES_MAX: usize = 64;

/// A change of this server's role. It displays as a sentence for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The term of this server before the change, or that of the new leader.
    term: Term,
    change: Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    SeeksElection(Cause),
    Elected,
    Follows(ServerId),
    LostLeader(ServerId, Cause),
    StepsDown(Cause),
    Transfers(ServerId, Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Timeout,
    LeaderEnded,
    Transfer,
    OnlyVoter,
    NoQuorum,
    /// The term, and the server that has it. The sender of a snapshot is not known here.
    HigherTerm(Term, Option<ServerId>),
    Requested,
    Handicap(Handicap),
    FullDisk,
    Leaves,
}

/// The part of a leader that holds the cluster back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handicap {
    Disk,
    Execution,
    Plugin,
    Network,
    Pauses,
}

impl fmt::Display for RoleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.term;
        f.write_str("this server ")?;
        match self.change {
            Change::SeeksElection(cause) => {
                write!(f, "seeks election for term {}: {cause}", term.next())
            }
            Change::Elected => write!(f, "is elected as the leader of term {term}"),
            Change::Follows(leader) => write!(f, "follows leader {leader} in term {term}"),
            Change::LostLeader(leader, cause) => {
                write!(f, "has lost leader {leader} of term {term}: {cause}")
            }
            Change::StepsDown(cause) => {
                write!(f, "steps down as the leader of term {term}: {cause}")
            }
            Change::Transfers(to, cause) => write!(
                f,
                "begins to transfer the leadership of term {term} to server {to}: {cause}"
            ),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Timeout => "no message of a leader has arrived within the election timeout",
            Self::LeaderEnded => "the leader's process has ended",
            Self::Transfer => "the leader transfers its leadership",
            Self::OnlyVoter => "it is the only voter",
            Self::NoQuorum => "no quorum has answered within the election timeout",
            Self::HigherTerm(term, Some(server)) => {
                return write!(f, "server {server} has the higher term {term}");
            }
            Self::HigherTerm(term, None) => {
                return write!(f, "a snapshot has the higher term {term}");
            }
            Self::Requested => "an operator has requested it, or this server stops",
            Self::Handicap(Handicap::Plugin) => "it cannot run a plugin",
            Self::Handicap(Handicap::Execution) => {
                "execution has stalled for longer than the election timeout"
            }
            Self::Handicap(Handicap::Disk) => "its disk is much slower than those of the others",
            Self::Handicap(Handicap::Network) => {
                "a majority answers it late, and answers another server much sooner"
            }
            Self::Handicap(Handicap::Pauses) => "it stalls again and again",
            Self::FullDisk => "its disk is full",
            Self::Leaves => "it leaves the cluster",
        })
    }
}

/// The changes that were not taken yet.
#[derive(Debug, Default)]
pub(super) struct RoleChanges {
    waiting: VecDeque<RoleChange>,
    last: Option<RoleChange>,
}

impl RoleChanges {
    pub(super) fn take(&mut self) -> Vec<RoleChange> {
        self.waiting.drain(..).collect()
    }

    /// Records a change, unless it only repeats the last one: an election or a transfer that has no
    /// result begins again after each timeout.
    pub(super) fn note(&mut self, term: Term, change: Change) {
        let new = RoleChange { term, change };
        let is_repeated = self.last.is_some_and(|last| match (last.change, change) {
            (Change::SeeksElection(_), Change::SeeksElection(_)) => true,
            _ => last == new,
        });
        if is_repeated {
            return;
        }
        if self.waiting.len() == CHANGES_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back(new);
        self.last = Some(new);
    }

    /// Records an election that the timer begins. The end of the leader may have hastened it.
    pub(super) fn note_election(&mut self, term: Term) {
        let cause = match self.last.map(|last| last.change) {
            Some(Change::LostLeader(_, Cause::LeaderEnded)) => Cause::LeaderEnded,
            _ => Cause::Timeout,
        };
        self.note(term, Change::SeeksElection(cause));
    }
}
