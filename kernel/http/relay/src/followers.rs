//! The followers of an owned partition: the replicas that each write must reach (rule R89).

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{Assignment, MemberIndex};

use crate::roster::Roster;

/// A replica that each write must reach.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    pub member: String,
    pub address: String,
    pub incarnation: Zxid,
    /// The id of its move, while it copies.
    pub preparation: Option<Zxid>,
}

/// A replica beside the owner's. It follows while its incarnation lives, which can end without a change of
/// the partition's record.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    member: MemberIndex,
    incarnation: Zxid,
    preparation: Option<Zxid>,
}

impl Peer {
    /// Returns the replicas that are ready or can prepare, without that of the owner.
    pub(crate) fn find_all(assignment: &Assignment, owner: MemberIndex) -> Box<[Self]> {
        let movement = assignment.movement.as_ref().map(|it| it.id);
        let others = assignment.replicas.iter().filter(|it| it.member != owner);
        others
            .filter(|it| it.is_ready() || movement.is_some())
            .map(|it| Self {
                member: it.member,
                incarnation: it.incarnation,
                preparation: movement.filter(|_| !it.is_ready()),
            })
            .collect()
    }

    /// Returns `None` if the member is gone, or the replica waits for its turn to copy (rule R88).
    pub(crate) fn follower(&self, roster: &Roster) -> Option<Follower> {
        let entry = roster.get(self.member)?;
        (entry.incarnation == Some(self.incarnation)).then(|| Follower {
            member: entry.id.clone(),
            address: entry.address.clone(),
            incarnation: self.incarnation,
            preparation: self.preparation,
        })
    }
}
