//! The replicas of a member: what it must be told about them, and what it has declined.

use std::collections::BTreeMap;

use folkmoot_proto::Tick;
use folkmoot_proto::group_call::DeclineKind;
use folkmoot_proto::partition::{PartitionId, PartitionKey};

/// The times after which a decline is repeated while the map does not reflect it, in milliseconds. A
/// partition that is given back can wait long for another member.
const AGAIN_MS: u64 = 1_000;
const GIVE_BACK_AGAIN_MS: u64 = 10_000;

/// The role of a replica in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has never been assigned to this incarnation of the member.
    Inherited,
    /// This incarnation has had it, and waits for its turn to copy again (rule R88).
    Queued,
    Preparing,
    Follower,
    Owner,
}

#[derive(Clone, Copy, Debug)]
struct Wish {
    kind: DeclineKind,
    sent: Option<Tick>,
}

/// The subject of a wish. A replica has one wish for each, because one that is given back can still lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Replica,
    Readiness,
    Ownership,
}

fn subject(kind: DeclineKind) -> Subject {
    match kind {
        DeclineKind::Failed | DeclineKind::GiveBack => Subject::Replica,
        DeclineKind::Unready => Subject::Readiness,
        DeclineKind::Unserved => Subject::Ownership,
    }
}

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    known: BTreeMap<PartitionId, (PartitionKey, Role)>,
    wishes: BTreeMap<(PartitionId, Subject), Wish>,
}

impl Replicas {
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.known.keys().copied()
    }

    pub(crate) fn role(&self, partition: PartitionId) -> Option<Role> {
        self.known.get(&partition).map(|(_, role)| *role)
    }

    /// Records the role of a replica. Returns whether it has changed.
    pub(crate) fn set(&mut self, partition: PartitionId, key: &PartitionKey, role: Role) -> bool {
        if self.role(partition) == Some(role) {
            return false;
        }
        self.known.insert(partition, (key.clone(), role));
        if role != Role::Follower {
            self.end_wish(partition, Subject::Readiness);
        }
        if role != Role::Owner {
            self.end_wish(partition, Subject::Ownership);
        }
        true
    }

    /// Forgets a replica, and returns its key and the declines that its heirs would inherit.
    pub(crate) fn remove(
        &mut self,
        partition: PartitionId,
    ) -> Option<(PartitionKey, Vec<DeclineKind>)> {
        let (key, _) = self.known.remove(&partition)?;
        self.end_wish(partition, Subject::Ownership);
        let wishes = [Subject::Replica, Subject::Readiness]
            .map(|subject| self.wishes.remove(&(partition, subject)));
        Some((
            key,
            wishes.into_iter().flatten().map(|it| it.kind).collect(),
        ))
    }

    pub(crate) fn has_failed(&self, partition: PartitionId) -> bool {
        let wish = self.wishes.get(&(partition, Subject::Replica));
        wish.is_some_and(|wish| wish.kind == DeclineKind::Failed)
    }

    /// Records a decline. Nothing replaces a failure.
    pub(crate) fn decline(&mut self, partition: PartitionId, kind: DeclineKind) {
        let key = (partition, subject(kind));
        let is_known = self.wishes.get(&key).is_some_and(|wish| wish.kind == kind);
        if !is_known && !self.has_failed(partition) {
            self.wishes.insert(key, Wish { kind, sent: None });
        }
    }

    pub(crate) fn end_wish(&mut self, partition: PartitionId, subject: Subject) {
        self.wishes.remove(&(partition, subject));
    }

    pub(crate) fn withdraw_declines(&mut self) {
        self.wishes.retain(|_, wish| wish.sent.is_none());
    }

    /// Returns each decline that can be sent, and the time from which it is due.
    pub(crate) fn due(&self) -> impl Iterator<Item = (PartitionId, DeclineKind, Tick)> {
        self.wishes.iter().filter_map(|((partition, _), wish)| {
            let again_ms = match wish.kind {
                DeclineKind::GiveBack => GIVE_BACK_AGAIN_MS,
                // Both reports could otherwise come between two updates, and no new preparation would begin.
                DeclineKind::Unready if self.role(*partition) != Some(Role::Follower) => {
                    return None;
                }
                _ => AGAIN_MS,
            };
            let at = wish
                .sent
                .map_or(Tick::ZERO, |sent| sent.plus_millis(again_ms));
            Some((*partition, wish.kind, at))
        })
    }

    pub(crate) fn sent(&mut self, partition: PartitionId, kind: DeclineKind, now: Tick) {
        if let Some(wish) = self.wishes.get_mut(&(partition, subject(kind))) {
            wish.sent = Some(now);
        }
    }
}
