//! The operations that travel as calls to the mount [`KERNEL`](folkmoot_proto::session::KERNEL).

use folkmoot_proto::access::SET_ACCESS;
use folkmoot_proto::group_call::{ADD_PARTITIONS, CONFIGURE_GROUP, DROP_PARTITIONS};
use folkmoot_proto::import::{ADVANCE, COMPARE, COPY, REMOVE};
use folkmoot_proto::session::{EXPIRE, REMOVE_NAME, REVOKE};

/// An operation of the kernel's own mount. The leader executes only these, so a new one does not
/// compile without a right, or without a place in the simulator's worlds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KernelOperation {
    Revoke,
    Expire,
    RemoveName,
    SetAccess,
    AddPartitions,
    DropPartitions,
    ConfigureGroup,
    ImportAdvance,
    ImportCopy,
    ImportRemove,
    ImportCompare,
}

impl KernelOperation {
    /// Returns the operation with the name of a call, if there is one.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            REVOKE => Self::Revoke,
            EXPIRE => Self::Expire,
            REMOVE_NAME => Self::RemoveName,
            SET_ACCESS => Self::SetAccess,
            ADD_PARTITIONS => Self::AddPartitions,
            DROP_PARTITIONS => Self::DropPartitions,
            CONFIGURE_GROUP => Self::ConfigureGroup,
            ADVANCE => Self::ImportAdvance,
            COPY => Self::ImportCopy,
            REMOVE => Self::ImportRemove,
            COMPARE => Self::ImportCompare,
            _ => return None,
        })
    }
}
