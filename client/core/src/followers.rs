//! The followers of an owned partition: the replicas that each write must reach (rule R40).

#[cfg(test)]
mod tests;
mod ticket;
mod write;

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{Assignment, Replica};

pub use self::ticket::{Admission, BadTicket, CopyTicket};
pub use self::write::{Replication, ReplicationStep};
use crate::copies::FullMap;

/// A replica that each write must reach.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Follower {
    /// The id of its member.
    pub member: String,
    /// The address with which that member has joined. It can be empty.
    pub address: String,
    /// The run of the member to which the replica is assigned. No other one must accept the write.
    pub incarnation: Zxid,
    /// The id of its preparation, while it copies. `None` once it is ready.
    pub preparation: Option<Zxid>,
}

/// The followers of a partition, for one token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Followers {
    /// The owner's token.
    pub token: Zxid,
    /// The replicas that are ready or copying, without the owner's.
    pub list: Vec<Follower>,
    /// The number of ready replicas, including the owner's, that a write needs.
    pub min_replicas: u32,
}

impl Followers {
    /// Returns the followers in an assignment, or `None` if it names no owner.
    #[doc(hidden)]
    #[must_use]
    pub fn find(map: &FullMap, assignment: &Assignment) -> Option<Self> {
        let owner = assignment.owner?;
        let movement = assignment.movement.as_ref().map(|it| it.id);
        let follower = |replica: &Replica| {
            let member = map.members.get(&replica.member)?;
            // A replica that waits for its turn to copy is assigned to no live process.
            let is_assigned = member.incarnation == Some(replica.incarnation);
            let follows = is_assigned && (replica.is_ready() || movement.is_some());
            follows.then(|| Follower {
                member: member.id.clone(),
                address: member.address.clone(),
                incarnation: replica.incarnation,
                preparation: movement.filter(|_| !replica.is_ready()),
            })
        };
        let replicas = assignment.replicas.iter();
        let others = replicas.filter(|it| it.member != owner.member);
        Some(Self {
            token: owner.token,
            list: others.filter_map(follower).collect(),
            min_replicas: map.map.as_ref()?.min_replicas(),
        })
    }

    /// Returns whether the partition has its least number of ready replicas. Without them, the owner must
    /// acknowledge no write.
    #[must_use]
    pub fn are_enough(&self) -> bool {
        let ready = self.list.iter().filter(|it| it.preparation.is_none());
        1 + ready.count() >= self.min_replicas as usize
    }
}
