//! The index of a read barrier covers everything that any server had committed before the barrier
//! was requested (Raft §8, thesis §6.4; rule R20).

use std::collections::BTreeMap;

use folkmoot_proto::LogIndex;
use folkmoot_proto::peer::ReadContext;

use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct ReadBarrier {
    asked: BTreeMap<(u64, u64, u64), Asked>,
}

/// The moment at which a barrier was requested.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    /// The last committed entry.
    pub(crate) committed: LogIndex,
    /// The number of messages that all servers had received.
    pub(crate) messages: u64,
}

fn key(context: ReadContext) -> (u64, u64, u64) {
    (context.server.0, context.run, context.sequence)
}

impl ReadBarrier {
    pub(crate) fn asked(&mut self, context: ReadContext, asked: Asked) {
        self.asked.insert(key(context), asked);
    }

    /// Returns when a barrier was requested, unless it has been answered.
    pub(crate) fn pending(&self, context: ReadContext) -> Option<Asked> {
        self.asked.get(&key(context)).copied()
    }

    /// Checks a barrier that is confirmed at `index`.
    pub(crate) fn ready(&mut self, context: ReadContext, index: LogIndex) -> Checked {
        let asked = self.asked.remove(&key(context));
        match asked.map(|asked| asked.committed) {
            Some(committed) if index >= committed => Ok(()),
            Some(committed) => Err(violation!(
                "read_barrier",
                "{context:?} is confirmed at entry {index}, but entry {committed} was committed before"
            )),
            None => Err(violation!(
                "read_barrier",
                "{context:?} is confirmed twice, or was never requested"
            )),
        }
    }

    /// Records a lost barrier, which must not be confirmed afterwards.
    pub(crate) fn lost(&mut self, context: ReadContext) {
        self.asked.remove(&key(context));
    }
}
