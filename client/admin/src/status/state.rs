//! The state of a cluster, from which its headline, its error and the wait for it follow.

use std::collections::BTreeMap;

use folkmoot_client::{LogIndex, ServerId, Term};

use super::{ClusterStatus, ConsensusRole, Server};

#[derive(Clone, Copy, Debug)]
pub(super) enum State<'a> {
    Led(&'a Server),
    Down(Outage<'a>),
}

/// The reason why the answers show no cluster that serves.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outage<'a> {
    Unreachable,
    /// Servers run, but each has turned the request away for now.
    Declined,
    /// The servers that have answered have no leader, and others have turned the request away.
    Refused,
    /// Two endpoints whose servers belong to different clusters.
    SeveralClusters([(&'a str, &'a Server); 2]),
    /// Two endpoints at which a server and its clone answer.
    Cloned([&'a str; 2]),
    /// No server that has answered has any data.
    Empty,
    /// The servers that have not answered may have a leader.
    CutOff,
    /// Too few servers can vote, even if all others return. This one has the longest log.
    LostMajority(&'a Server),
    /// An election needs servers that have not answered.
    TooFew,
    /// Enough servers answer, but none receives the messages of another.
    Unlinked,
    Electing,
}

impl ClusterStatus {
    pub(super) fn state(&self) -> State<'_> {
        let endpoints = self.endpoints.iter();
        let mut answers = endpoints.filter_map(|at| Some((at.endpoint.as_str(), at.server()?)));
        let (Some(first), Some(best)) = (answers.next(), self.longest()) else {
            return State::Down(Outage::Unreachable);
        };
        if let Some(other) = answers.find(|(_, own)| own.cluster != first.1.cluster) {
            return State::Down(Outage::SeveralClusters([first, other]));
        }
        if let Some(endpoints) = self.clones() {
            return State::Down(Outage::Cloned(endpoints));
        }
        if let Some(leader) = self.leader() {
            return State::Led(leader);
        }
        let is_empty = |own: &Server| own.is_recovering() && own.last_index == LogIndex(0);
        let is_alone = |own: &Server| self.links_at(own.server).is_some_and(|it| it.is_empty());
        // Before the first election, there is no data to lose.
        // A server that recovers can have copied the whole log before its leader stepped down.
        let has_begun = self
            .servers()
            .any(|own| !own.is_recovering() && own.term > Term(0));
        let lost = self.without_vote(best).len();
        State::Down(if self.servers().all(is_empty) {
            Outage::Empty
        } else if self.may_be_cut_off() {
            Outage::CutOff
        } else if has_begun && lost > 0 && 2 * lost >= best.voters.len() {
            Outage::LostMajority(best)
        } else if self.can_elect() && best.voters.len() > 1 && self.servers().all(is_alone) {
            Outage::Unlinked
        } else if self.can_elect() || self.missing().is_empty() {
            Outage::Electing
        } else {
            Outage::TooFew
        })
    }

    /// Finds two answers with one server id, each of which lists the endpoint at which it was given as its
    /// own address. A server that answers at several endpoints lists only one of them.
    fn clones(&self) -> Option<[&str; 2]> {
        let mut found = BTreeMap::new();
        for at in &self.endpoints {
            let endpoint = at.endpoint.as_str();
            if let Some(own) = at.server().and_then(|own| own.listed(own.server))
                && own.client_address == endpoint
                && let Some(other) = found.insert(own.server, endpoint)
                && other != endpoint
            {
                return Some([other, endpoint]);
            }
        }
        None
    }

    /// Returns whether the servers that have answered may soon have a leader without any help.
    pub(super) fn awaits_leader(&self) -> bool {
        let State::Down(outage) = self.state() else {
            return false;
        };
        match outage {
            // The first start of a cluster can look like a loss.
            Outage::Electing | Outage::Unlinked | Outage::Declined | Outage::LostMajority(_) => {
                true
            }
            Outage::Empty => self.all_answer(),
            // The followers of a leader that has failed name it until their timeout.
            Outage::CutOff => self.can_elect(),
            Outage::Unreachable
            | Outage::Refused
            | Outage::SeveralClusters(_)
            | Outage::Cloned(_)
            | Outage::TooFew => false,
        }
    }

    pub(super) fn all_answer(&self) -> bool {
        self.servers().count() == self.endpoints.len()
    }

    /// Returns the listed servers that have not answered.
    pub(super) fn missing(&self) -> Vec<ServerId> {
        let listed = self.listed().iter().map(|listed| listed.server);
        listed.filter(|id| self.answer_of(*id).is_none()).collect()
    }

    /// Divides the missing servers into those at the `refusing` endpoints, and those that are absent.
    pub(super) fn refusing_and_absent(
        &self,
        refusing: &[String],
    ) -> (Vec<ServerId>, Vec<ServerId>) {
        let refuses = |id: &ServerId| {
            let mut listed = self.listed().iter();
            listed.any(|it| it.server == *id && refusing.contains(&it.client_address))
        };
        self.missing().into_iter().partition(refuses)
    }

    /// Returns the voters of `lister` that answer, but may not vote before they have recovered.
    pub(super) fn without_vote(&self, lister: &Server) -> Vec<ServerId> {
        let recovers = |id: &ServerId| self.answer_of(*id).is_some_and(Server::is_recovering);
        lister.voters.iter().copied().filter(recovers).collect()
    }

    /// Returns the voters that answer the status, but not their leader.
    pub(super) fn out_of_touch(&self, leader: &Server) -> Vec<ServerId> {
        let is_apart = |id: &ServerId| self.answer_of(*id).is_some() && leader.misses(*id);
        leader.voters.iter().copied().filter(is_apart).collect()
    }

    pub(super) fn longest(&self) -> Option<&Server> {
        self.servers().max_by_key(|server| server.last_index)
    }

    fn can_elect(&self) -> bool {
        self.longest().is_some_and(|best| {
            let voters = best.voters.iter().filter_map(|id| self.answer_of(*id));
            2 * voters.filter(|own| !own.is_recovering()).count() > best.voters.len()
        })
    }

    /// A server that is cut off must not declare an outage of the others.
    fn may_be_cut_off(&self) -> bool {
        let is_missing = |voter: &&_| self.answer_of(**voter).is_none();
        self.servers().any(|own| {
            2 * own.voters.iter().filter(is_missing).count() > own.voters.len()
                || own.leader.iter().any(|leader| is_missing(&leader))
        })
    }
}

impl Server {
    pub(super) fn is_recovering(&self) -> bool {
        self.role == ConsensusRole::Recovering
    }
}
