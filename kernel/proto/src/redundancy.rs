//! The failures that a cluster survives, and the servers that may stop (rule R72).
//!
//! A majority counts only if each of its servers receives the messages of each other one. Links to a
//! single server are not enough: its log can be too short to win an election.

use std::collections::BTreeMap;

use folkmoot_mutation::{Mutation, is_on};

use crate::ServerId;
use crate::servers::{ChangeRefused, Servers};

/// The voters of a cluster, and the links of those that work.
#[derive(Clone, Debug)]
pub struct Redundancy {
    /// The new and the former voters. They differ only during a change (rule R45).
    voters: [Vec<ServerId>; 2],
    working: BTreeMap<ServerId, Option<Vec<ServerId>>>,
}

impl Redundancy {
    /// Collects the facts. `links` returns the servers whose messages arrive at a voter. If it returns
    /// none, the reports of the other voters decide.
    pub fn new(
        voters: Vec<ServerId>,
        former_voters: Vec<ServerId>,
        works: impl Fn(ServerId) -> bool,
        links: impl Fn(ServerId) -> Option<Vec<ServerId>>,
    ) -> Self {
        let all = voters.iter().chain(&former_voters).copied();
        let working = all.filter(|voter| works(*voter));
        let working = working.map(|voter| (voter, links(voter))).collect();
        let voters = [voters, former_voters];
        Self { voters, working }
    }

    /// Returns the cluster after a server has stopped.
    #[must_use]
    pub fn without(&self, server: ServerId) -> Self {
        let mut rest = self.clone();
        rest.working.remove(&server);
        rest
    }

    /// Returns how many further servers can fail, whichever they are, before writes stop. Returns none
    /// if no majority works and has all its links.
    #[must_use]
    pub fn failures_survived(&self) -> Option<u32> {
        self.survived(&Vec::from_iter(self.working.keys().copied()))
    }

    /// Checks that the cluster can do without a voter for good.
    ///
    /// # Errors
    ///
    /// The remaining voters would have no majority, or survive fewer failures.
    pub fn check_removal(
        &self,
        server: ServerId,
        accept_fewer_failures: bool,
    ) -> Result<(), ChangeRefused> {
        let mut rest = self.without(server);
        rest.voters = self.voters.each_ref().map(|voters| except(voters, server));
        let before = self.failures_survived().unwrap_or_default();
        match rest.failures_survived() {
            None => Err(ChangeRefused::NoMajority { server }),
            Some(after) if after < before && !accept_fewer_failures => {
                Err(ChangeRefused::FewerFailures { before, after })
            }
            Some(_) => Ok(()),
        }
    }

    /// Returns the pairs of working voters that lack a link, in one direction or in both.
    #[must_use]
    pub fn cuts(&self) -> Vec<(ServerId, ServerId)> {
        let up = Vec::from_iter(self.working.keys().copied());
        self.cuts_among(&up).collect()
    }

    /// Tries each further failure. There are few voters, and usually no cuts.
    fn survived(&self, up: &[ServerId]) -> Option<u32> {
        if self.cuts_among(up).next().is_none() {
            return self.spare(up);
        }
        if !self.has_majority(up) {
            return None;
        }
        let after = up.iter().map(|failed| self.survived(&except(up, *failed)));
        after.map(|rest| rest.map_or(0, |more| more + 1)).min()
    }

    fn has_majority(&self, up: &[ServerId]) -> bool {
        let needs_only_one = |(one, other)| {
            self.has_majority(&except(up, one)) || self.has_majority(&except(up, other))
        };
        self.spare(up).is_some() && self.cuts_among(up).next().is_none_or(needs_only_one)
    }

    /// Returns by how many servers `up` exceeds both majorities.
    fn spare(&self, up: &[ServerId]) -> Option<u32> {
        let [new, former] = self.voters.each_ref().map(|voters| {
            let count = voters.iter().filter(|voter| up.contains(voter)).count();
            u32::try_from(count.checked_sub(voters.len() / 2 + 1)?).ok()
        });
        match is_on(Mutation::SpareFormerVoters) {
            true => new,
            false => Some(new?.min(former?)),
        }
    }

    fn cuts_among(&self, up: &[ServerId]) -> impl Iterator<Item = (ServerId, ServerId)> {
        let pairs = up
            .iter()
            .flat_map(move |one| up.iter().map(move |other| (*one, *other)));
        pairs.filter(move |(one, other)| one < other && !self.are_linked(*one, *other))
    }

    fn are_linked(&self, one: ServerId, other: ServerId) -> bool {
        let arrives = |from: ServerId, at: ServerId| {
            let links = self.working.get(&at).and_then(Option::as_ref);
            links.is_none_or(|links| links.contains(&from))
        };
        match (arrives(one, other), arrives(other, one)) {
            (true, true) => true,
            (false, false) => is_on(Mutation::CutIsLink),
            _ => is_on(Mutation::OneWayIsLink),
        }
    }
}

/// The votes that learners get now.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Promotion {
    /// The servers with these votes, if there are any.
    pub servers: Option<Servers>,
    /// The missing links for which further votes wait.
    pub awaited: Vec<(ServerId, ServerId)>,
}

impl Promotion {
    /// Promotes learners that have caught up, unless the cluster would survive fewer failures. Taking the
    /// place of a dead voter never has that effect. Nothing waits while a working voter reports no `links`.
    pub fn new(
        servers: &Servers,
        caught_up: &[ServerId],
        works: impl Fn(ServerId) -> bool,
        links: impl Fn(ServerId) -> Option<Vec<ServerId>>,
    ) -> Self {
        let count = |it: &Servers| Redundancy::new(it.voters(), it.voters(), &works, &links);
        let harmful_cuts = |next: &Servers| {
            let (before, after) = (count(servers), count(next));
            let is_worse = before.working.values().all(Option::is_some)
                && after.failures_survived() < before.failures_survived();
            match is_worse && !is_on(Mutation::VoteWithoutLinks) {
                true => after.cuts(),
                false => Vec::new(),
            }
        };
        let all = servers.promoted(caught_up);
        let awaited = all.as_ref().map(harmful_cuts).unwrap_or_default();
        if awaited.is_empty() {
            return Self {
                servers: all,
                awaited,
            };
        }
        // One learner must not hold up the others, which get their votes alone or in pairs.
        let alone = caught_up.iter().map(|one| vec![*one]);
        let pairs = caught_up.iter().flat_map(|one| {
            let later = caught_up.iter().filter(move |other| one < *other);
            later.map(move |other| vec![*one, *other])
        });
        let mut fewer = alone
            .chain(pairs)
            .filter_map(|some| servers.promoted(&some));
        let servers = fewer.find(|next| harmful_cuts(next).is_empty());
        Self { servers, awaited }
    }
}

fn except(servers: &[ServerId], server: ServerId) -> Vec<ServerId> {
    servers.iter().copied().filter(|it| *it != server).collect()
}
