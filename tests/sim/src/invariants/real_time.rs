//! Writes are ordered in real time: a write that is sent after another one was answered has a
//! higher zxid.

use folkmoot_proto::Zxid;

use crate::violation::{Checked, violation};

/// The newest transaction that any client has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct RealTime {
    newest: Zxid,
}

impl RealTime {
    /// Returns the transaction that a request sent now must follow.
    pub(crate) fn floor(&self) -> Zxid {
        self.newest
    }

    /// Checks a write at `zxid` that was sent when clients had seen `floor`.
    pub(crate) fn written(&mut self, floor: Zxid, zxid: Zxid) -> Checked {
        self.seen(zxid);
        if zxid > floor {
            return Ok(());
        }
        Err(violation!(
            "real_time",
            "a write got zxid {zxid}, but clients had seen zxid {floor} before it was sent"
        ))
    }

    /// Records that a client has seen the state at `zxid`.
    pub(crate) fn seen(&mut self, zxid: Zxid) {
        self.newest = self.newest.max(zxid);
    }
}
