//! A recipe never grants more than there is, and a partition never has two owners. At no instant do
//! clients consider more of a resource theirs, whatever their clocks show: a claim ends with the
//! client's own lease (rules R16, R35, R49). In the committed log, a grant is a node, which exists only
//! once (rule R13).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{SessionId, Zxid};

use crate::runtime::Known;
use crate::violation::{Checked, violation};

/// Something of which clients can have a limited number of shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource<'a> {
    /// The grants of a recipe under one name.
    Granted(Known, &'a str),
    Partition(PartitionId),
}

impl Resource<'_> {
    fn shares(self) -> u64 {
        match self {
            Self::Granted(recipe, _) => recipe.shares(),
            Self::Partition(_) => 1,
        }
    }
}

/// A client's claim that a part of a resource is its own. If two processes use the same session,
/// their claims are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim<'a> {
    pub(crate) resource: Resource<'a>,
    pub(crate) shares: u64,
    pub(crate) session: SessionId,
    pub(crate) token: Zxid,
    /// The path of the grant's node. One transaction can make several grants with the same token.
    pub(crate) guard: &'a str,
}

/// Checks what all clients claim to have at one instant.
pub(crate) fn check<'a>(claims: impl Iterator<Item = Claim<'a>>) -> Checked {
    let claims: BTreeSet<Claim<'a>> = claims.collect();
    let mut used: BTreeMap<Resource<'a>, u64> = BTreeMap::new();
    for claim in &claims {
        let used = used.entry(claim.resource).or_default();
        *used += claim.shares;
        if *used > claim.resource.shares() {
            let competes = |other: &&Claim<'a>| other.resource == claim.resource;
            let all: Vec<_> = claims.iter().filter(competes).collect();
            return Err(violation!(
                "one_holder",
                "{all:?} are more than there is of {:?}",
                claim.resource
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(resource: Resource<'_>, shares: u64, session: u64) -> Claim<'_> {
        Claim {
            resource,
            shares,
            session: SessionId(session),
            token: Zxid(session),
            guard: "",
        }
    }

    #[test]
    fn finds_two_holders() {
        let leader = Resource::Granted(Known::Election, "a");
        let partition = Resource::Partition(PartitionId(0));
        for (one, other) in [(leader, partition), (partition, leader)] {
            let different = [claim(one, 1, 1), claim(other, 1, 2)];
            assert!(check(different.into_iter()).is_ok());
            let same_session = [claim(one, 1, 1), claim(one, 1, 1)];
            assert!(check(same_session.into_iter()).is_ok());
            let same = [claim(one, 1, 1), claim(one, 1, 2)];
            assert!(check(same.into_iter()).is_err());
        }
    }

    #[test]
    fn readers_share_a_lock_with_each_other_only() {
        let lock = Resource::Granted(Known::Lock, "a");
        let readers = [claim(lock, 1, 1), claim(lock, 1, 2)];
        assert!(check(readers.into_iter()).is_ok());
        let writer = claim(lock, Known::Lock.shares(), 3);
        assert!(check(readers.into_iter().chain([writer])).is_err());
    }

    #[test]
    fn finds_too_many_permits() {
        let semaphore = Resource::Granted(Known::Semaphore, "a");
        let all = Known::Semaphore.shares();
        let fits = [claim(semaphore, all - 1, 1), claim(semaphore, 1, 2)];
        assert!(check(fits.into_iter()).is_ok());
        let too_many = [claim(semaphore, all, 1), claim(semaphore, 1, 2)];
        assert!(check(too_many.into_iter()).is_err());
    }
}
