//! A ZooKeeper client receives the event of a watch before any reply that reflects the change, and
//! receives no other events ("ZooKeeper Watches", in the Programmer's Guide).
//!
//! This also holds for a watch that the client resumes on another connection. A lost watch is
//! therefore found with the first reply after the next change.

use folkmoot_proto::Zxid;

use crate::oracle::Oracle;
use crate::violation::{Checked, Violation, violation};

/// A one-shot watch of the value of a node that is never deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Armed {
    /// The path in the kernel's tree.
    pub(crate) path: &'static str,
    /// The last change of the node according to the reply that armed the watch.
    pub(crate) mzxid: Zxid,
}

impl Armed {
    fn is_changed_at(self, oracle: &Oracle, zxid: Zxid) -> bool {
        let node = oracle.tree.at(self.path, zxid);
        node.is_some_and(|node| node.mzxid > self.mzxid)
    }
}

/// Checks a reply that reflects `zxid`.
pub(crate) fn replied(oracle: &Oracle, watch: Option<Armed>, zxid: Zxid) -> Checked {
    match watch {
        Some(watch) if watch.is_changed_at(oracle, zxid) => Err(violation!(
            "watch_order",
            "a reply with zxid {zxid} arrives before the event of {watch:?}"
        )),
        _ => Ok(()),
    }
}

/// Checks an event.
pub(crate) fn notified(oracle: &Oracle, watch: Option<Armed>) -> Checked {
    let facts = match watch {
        Some(watch) if watch.is_changed_at(oracle, oracle.zxid) => return Ok(()),
        Some(watch) => format!("an event arrives although the node of {watch:?} is unchanged"),
        None => "an event arrives although no reply has armed a watch".to_owned(),
    };
    Err(Violation::new("watch_order", facts))
}
