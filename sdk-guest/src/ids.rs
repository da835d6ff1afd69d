//! Positions and ids, each with its own type.

use core::fmt;

use serde::{Deserialize, Serialize};

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        #[expect(clippy::exhaustive_structs, reason = "released")]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

position!(
    /// The position of a transaction in the cluster's total order of writes. The zxid of the
    /// transaction that created a grant is the fencing token of that grant.
    Zxid
);
position!(
    /// The id of a client's session.
    SessionId
);
position!(
    /// The id of a wait: the zxid of the call that answered with it.
    Ticket
);
position!(
    /// Milliseconds on the cluster's log clock. It advances only while the cluster has a leader.
    LogTime
);

impl LogTime {
    /// Returns the time that is `millis` milliseconds later.
    #[must_use]
    pub const fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis))
    }
}
