//! The names that the first release used. `CHANGELOG.md` lists those that Rust cannot alias.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use crate::host::TreeError;
use crate::rebalancer::{Draft, MemberRow, Partition, PartitionRow};

#[doc(hidden)]
impl TreeError {
    #[deprecated(note = "use `TreeError::OwnerSessionClosed`")]
    pub const OwnerNotOpen: Self = Self::OwnerSessionClosed;
}

#[doc(hidden)]
impl Partition<'_> {
    #[deprecated(note = "use `Partition::owner`")]
    pub fn leader(&self) -> Option<MemberRow> {
        self.owner()
    }
}

#[doc(hidden)]
impl Draft<'_> {
    #[deprecated(note = "use `Draft::owner_of`")]
    pub fn leader_of(&self, partition: PartitionRow) -> Option<MemberRow> {
        self.owner_of(partition)
    }

    #[deprecated(note = "use `Draft::can_own`")]
    pub fn can_lead(&self, partition: PartitionRow, member: MemberRow) -> bool {
        self.can_own(partition, member)
    }

    #[deprecated(note = "use `Draft::make_owner`")]
    pub fn lead(&mut self, partition: PartitionRow, member: MemberRow) {
        self.make_owner(partition, member);
    }

    #[deprecated(note = "use `Draft::settle_owner`")]
    pub fn settle_leader(&mut self, partition: PartitionRow) {
        self.settle_owner(partition);
    }
}
