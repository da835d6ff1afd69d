//! The replicas that a member must bring up to date (rule R40).

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{Assignment, MemberIndex, ReplicaState};

use crate::copies::FullMap;
use crate::followers::CopyTicket;

/// The data of a replica that is being prepared, by the cluster's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataState {
    /// The replica was never ready. Any data is left from an unfinished copy or a former replica.
    Empty,
    /// The replica was ready, and can have missed writes since.
    Behind,
    /// The member was the last owner, so it has the newest data.
    Current,
}

impl DataState {
    /// Returns `empty`, `behind` or `current`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Behind => "behind",
            Self::Current => "current",
        }
    }
}

/// The owner from which a replica copies its data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Source {
    /// The id of the owner.
    pub member: String,
    /// The address with which it has joined. It can be empty.
    pub address: String,
    /// The fencing token of its ownership.
    pub token: Zxid,
}

/// A replica that a move waits for, as of one copy of the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preparing {
    pub(super) movement: Zxid,
    pub(super) incarnation: Zxid,
    pub data: DataState,
    pub source: Option<Source>,
}

impl Preparing {
    /// Returns the ticket for requests to the source, if there is one.
    #[must_use]
    pub fn ticket(&self) -> Option<CopyTicket> {
        Some(CopyTicket {
            token: self.source.as_ref()?.token,
            movement: self.movement,
            incarnation: self.incarnation,
        })
    }

    /// Returns the preparation that an assignment requires of a member in this incarnation.
    pub(super) fn find(
        map: &FullMap,
        assignment: &Assignment,
        me: (MemberIndex, Zxid),
    ) -> Option<Self> {
        let movement = assignment.movement.as_ref()?.id;
        let mut replicas = assignment.replicas.iter();
        let data = match replicas.find(|it| (it.member, it.incarnation) == me)?.state {
            ReplicaState::Empty => DataState::Empty,
            ReplicaState::Behind => DataState::Behind,
            ReplicaState::Kept => DataState::Current,
            ReplicaState::Ready => return None,
        };
        let source = assignment.owner.and_then(|owner| {
            let member = map.members.get(&owner.member)?;
            (member.incarnation == Some(owner.incarnation)).then(|| Source {
                member: member.id.clone(),
                address: member.address.clone(),
                token: owner.token,
            })
        });
        Some(Self {
            movement,
            incarnation: me.1,
            data,
            source,
        })
    }
}
