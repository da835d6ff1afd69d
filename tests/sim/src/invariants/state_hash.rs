//! Servers that have applied the same entries have the same state hash (rule R27).

use std::collections::BTreeMap;

use folkmoot_proto::{LogIndex, ServerId, Zxid};

use crate::server::engine::Applied;
use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct StateHash {
    seen: BTreeMap<LogIndex, (Zxid, u64, ServerId)>,
}

impl StateHash {
    pub(crate) fn applied(&mut self, server: ServerId, applied: Applied) -> Checked {
        let now = (applied.zxid, applied.hash, server);
        let first = self.seen.entry(applied.index).or_insert(now);
        if (first.0, first.1) == (now.0, now.1) {
            return Ok(());
        }
        Err(violation!(
            "state_hash",
            "at entry {}, server {server} has zxid {} and hash {:x}, but server {} had zxid {} and hash {:x}",
            applied.index,
            now.0,
            now.1,
            first.2,
            first.0,
            first.1
        ))
    }
}
