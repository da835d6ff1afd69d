//! The promises for each key of a map of ranges, whichever partitions it passes through (rules R33, R39,
//! R40, R66). A key is in one range and has one acting owner at most. Its tokens rise, and each ready
//! replica has prepared it.

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::live_path;
use folkmoot_proto::partition::{
    Assignment, MapOperation, Owner, PartitionId, PartitionReport, partition_of_owner_path,
};
use folkmoot_proto::{SessionId, Zxid};

use super::grants::{Claim, Resource};
use crate::client::worker::GROUP;
use crate::hashes::{ByHash, Hashes};
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The state of a key in the committed log.
#[derive(Clone, Debug, Default)]
struct Key {
    partition: Option<PartitionId>,
    owner: Option<Owner>,
    highest_token: Zxid,
    /// The incarnations that have prepared the key, and have stayed ready since.
    prepared: Vec<Zxid>,
}

impl Key {
    /// Checks the key's state after a transaction. `handed_to` is the last owner of its former range.
    fn change(
        &mut self,
        (partition, after): (PartitionId, &Assignment),
        handed_to: Option<Owner>,
        needs_reports: bool,
    ) -> Result<(), &'static str> {
        let is_reshaped = self.partition.is_some_and(|former| former != partition);
        let process = |owner: Option<Owner>| owner.map(|it| (it.member, it.incarnation));
        if is_reshaped && (after.owner.is_none() || process(after.owner) != process(handed_to)) {
            return Err("a split or merge does not leave it with an owner that it had");
        }
        if let Some(owner) = after
            .owner
            .filter(|_| is_reshaped || after.owner != self.owner)
        {
            if owner.token <= self.highest_token {
                return Err("its token does not rise");
            }
            self.highest_token = owner.token;
        }
        let ready = after.replicas.iter().filter(|it| it.is_ready());
        let ready = ready.map(|it| it.incarnation);
        if needs_reports && !ready.clone().all(|it| self.prepared.contains(&it)) {
            return Err("a ready replica has not prepared it");
        }
        self.prepared.clear();
        self.prepared.extend(ready);
        (self.partition, self.owner) = (Some(partition), after.owner);
        Ok(())
    }
}

/// The keys in the committed log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(ByHash<Key>);

impl Keys {
    /// Checks the guards of the request that `txn` answers, and records its reports. The transaction
    /// is about to be applied.
    pub(super) fn answered(
        &mut self,
        oracle: &Oracle,
        txn: &Txn,
        request: &Request,
    ) -> Result<Option<Event>, Violation> {
        let is_accepted = txn.origin.as_ref().is_some_and(|it| it.reply.is_ok());
        let mut event = None;
        for guard in &request.guards {
            if let Some((GROUP, partition)) = partition_of_owner_path(&guard.path)
                && let Some(hashes) = oracle.maps.hashes(partition)
                && let Some((hash, key)) = self
                    .0
                    .spans(hashes)
                    .find(|(_, key)| key.highest_token > guard.token)
            {
                if is_accepted {
                    return Err(violation!(
                        "keys",
                        "{guard:?} holds, but hash {hash:x} has {key:?}"
                    ));
                }
                event = (key.partition != Some(partition)).then_some(Event::FormerRangeRefused);
            }
        }
        if let Operation::Map { group, operation } = &request.operation
            && let MapOperation::Report { member, reports } = operation
            && is_accepted
            && group == GROUP
            && let Some(live) = oracle.tree.now(&format!("{}/{member}", live_path(GROUP)))
        {
            for report in reports {
                self.reported(oracle, live.czxid, *report);
            }
        }
        Ok(event)
    }

    fn reported(&mut self, oracle: &Oracle, incarnation: Zxid, report: PartitionReport) {
        if let PartitionReport::Ready {
            partition,
            movement,
        } = report
            && let Some(before) = oracle.maps.now.get(&partition)
            && before.movement.as_ref().is_some_and(|it| it.id == movement)
            && let Some(hashes) = oracle.maps.hashes(partition)
        {
            for (_, key) in self.0.spans(hashes) {
                key.prepared.push(incarnation);
            }
        }
    }

    /// Checks all keys after the oracle has applied `txn`.
    pub(super) fn applied(&mut self, oracle: &Oracle, txn: &Txn) -> Checked {
        let (maps, zxid) = (&oracle.maps, oracle.zxid);
        if !maps.has_ranges() || maps.change(Zxid(zxid.0 - 1), zxid).is_none() {
            return Ok(());
        }
        let ranges = maps.ranges();
        if !covers_once(ranges.iter().map(|(_, hashes)| hashes.clone())) {
            return Err(violation!(
                "keys",
                "zxid {zxid} leaves a gap or an overlap: {ranges:x?}"
            ));
        }
        let needs_reports = maps.needs_reports_since(zxid);
        for (partition, hashes) in ranges {
            let after = &maps.now[&partition];
            for (hash, key) in self.0.spans(hashes) {
                // `maps` checks such a change of the owner.
                let assigned = txn.effects.iter().rev().find_map(|effect| match effect {
                    Effect::Assign {
                        map,
                        partition,
                        assignment,
                    } if maps.is_checked(*map) && Some(*partition) == key.partition => {
                        Some(assignment.owner)
                    }
                    _ => None,
                });
                let handed_to = assigned.unwrap_or(key.owner);
                if let Err(what) = key.change((partition, after), handed_to, needs_reports) {
                    return Err(violation!(
                        "keys",
                        "zxid {zxid}, hash {hash:x}: {what}; from {key:?} to partition {partition} with {after:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn covers_once(mut ascending: impl Iterator<Item = Hashes>) -> bool {
    let end = ascending.try_fold(0, |next, it| {
        (u128::from(*it.start()) == next && !it.is_empty()).then(|| u128::from(*it.end()) + 1)
    });
    end == Some(1 << 64)
}

/// For each key, the highest token under which a client has acted, and that client's session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actors(ByHash<Option<(Zxid, SessionId)>>);

impl Actors {
    /// Checks the ranges that all clients claim at one instant.
    pub(crate) fn check(&mut self, oracle: &Oracle, claims: &[Claim<'_>]) -> Checked {
        let ranges = claims.iter().filter_map(|claim| match claim.resource {
            Resource::Partition(id) => Some((oracle.maps.hashes(id)?, claim.token, claim.session)),
            Resource::Granted(..) => None,
        });
        self.act(ranges.collect())
    }

    fn act(&mut self, mut claims: Vec<(Hashes, Zxid, SessionId)>) -> Checked {
        // Of two owners at one instant, the older one then acts after its successor.
        claims.sort_by_key(|(_, token, _)| std::cmp::Reverse(*token));
        for (hashes, token, session) in claims {
            for (hash, last) in self.0.spans(hashes) {
                if last.is_some_and(|(highest, actor)| actor != session && highest >= token) {
                    return Err(violation!(
                        "one_holder",
                        "session {session} acts on hash {hash:x} with token {token}, beside or after {last:?}"
                    ));
                }
                *last = (*last).max(Some((token, session)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::partition::{MemberIndex, Replica, ReplicaState};

    use super::*;

    #[test]
    fn finds_gaps_and_overlaps_between_partitions() {
        let covers = |second| covers_once([0..=9, second].into_iter());
        assert!(covers(10..=u64::MAX));
        assert!(!covers(9..=u64::MAX) && !covers(11..=u64::MAX) && !covers(10..=20));
    }

    #[test]
    fn finds_two_owners_of_a_key_in_different_partitions() {
        let claim = |hashes, number| (hashes, Zxid(number), SessionId(number));
        let mut actors = Actors::default();
        assert!(actors.act(vec![claim(0..=9, 1), claim(10..=19, 2)]).is_ok());
        assert!(actors.act(vec![claim(0..=9, 1), claim(9..=19, 3)]).is_err());
        assert!(actors.act(vec![claim(0..=8, 1)]).is_ok());
        assert!(actors.act(vec![claim(10..=19, 2)]).is_err());
    }

    #[test]
    fn finds_a_merged_partition_with_an_old_token_or_other_processes() {
        let member = MemberIndex(0);
        let assignment = |owner, token, follower| Assignment {
            owner: Some(Owner {
                member,
                incarnation: Zxid(owner),
                token: Zxid(token),
            }),
            replicas: Vec::from(
                [owner, follower].map(|it| Replica::new(member, Zxid(it), ReplicaState::Ready)),
            ),
            ..Assignment::default()
        };
        let merges = |whole: Assignment| {
            let (mut key, part) = (Key::default(), assignment(1, 10, 2));
            key.change((PartitionId(0), &part), None, false).unwrap();
            key.change((PartitionId(2), &whole), part.owner, true)
                .is_ok()
        };
        assert!(merges(assignment(1, 11, 2)));
        assert!(!merges(assignment(1, 10, 2)));
        assert!(!merges(assignment(2, 11, 1)));
        assert!(!merges(assignment(1, 11, 3)));
    }
}
