//! A server that is ready to read without a leader has applied all that its data directory has ever
//! applied (rule R77). Otherwise a revoked key could read again.

use std::collections::BTreeMap;

use folkmoot_proto::{Incarnation, LogIndex, ServerId};

use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct Replays {
    applied: BTreeMap<(ServerId, Incarnation), LogIndex>,
}

impl Replays {
    /// Checks a server that has applied the entries up to `index`.
    pub(crate) fn applied(
        &mut self,
        directory: (ServerId, Incarnation),
        index: LogIndex,
        has_replayed: bool,
    ) -> Checked {
        let highest = self.applied.entry(directory).or_default();
        *highest = index.max(*highest);
        if has_replayed && index < *highest {
            return Err(violation!(
                "replay",
                "server {} would serve reads at entry {index}, but has applied entry {highest} before",
                directory.0
            ));
        }
        Ok(())
    }
}
