//! Log matching: if two logs have an entry with the same index and term, they are identical up to
//! that entry (Raft §5.3, Figure 3). It is enough to check that the entry always has the same
//! payload and the same term before it; the rest follows by induction.

use std::collections::BTreeMap;

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, ServerId, Term};

use super::logs::{Print, ServerLog};
use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct LogMatching {
    seen: BTreeMap<(LogIndex, Term), Seen>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    payload: u64,
    term_before: Option<Term>,
    server: ServerId,
}

impl LogMatching {
    /// Checks `entry`, which `server` appends to `log`.
    pub(crate) fn appended(&mut self, server: ServerId, log: &ServerLog, entry: &Entry) -> Checked {
        let now = Seen {
            payload: Print::of(entry).payload,
            term_before: log.term_at(LogIndex(entry.index.0 - 1)),
            server,
        };
        let first = self.seen.entry((entry.index, entry.term)).or_insert(now);
        let same_before = match (first.term_before, now.term_before) {
            (Some(one), Some(other)) => one == other,
            _ => true,
        };
        if first.payload == now.payload && same_before {
            return Ok(());
        }
        Err(violation!(
            "log_matching",
            "entry {} of term {} differs between servers {} and {server}: {first:?}, {now:?}",
            entry.index,
            entry.term,
            first.server
        ))
    }
}
