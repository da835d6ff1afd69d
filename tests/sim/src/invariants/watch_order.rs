//! A ZooKeeper client receives the event of a watch before any reply that reflects the change, and
//! receives no other events ("ZooKeeper Watches", in the Programmer's Guide).
//!
//! This also holds for a watch that the client resumes on another connection. A lost watch is
//! therefore found with the first reply after the next change. A client without the right to read gets
//! no event, as with an access control list (rule R54).

use folkmoot_proto::Zxid;
use folkmoot_proto::access::Right;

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

    /// Returns whether the client may read the node, for each document since zxid `from`.
    fn rights(self, oracle: &Oracle, identity: &str, from: Zxid) -> impl Iterator<Item = bool> {
        let rules = oracle.documents.between(from, oracle.zxid);
        rules.map(move |rules| rules.permits(identity, Right::Read, self.path))
    }

    fn is_visible(self, oracle: &Oracle, identity: &str) -> bool {
        let mut changes = oracle.changes(self.mzxid, oracle.zxid);
        let first = changes.find(|(_, all)| all.iter().any(|change| change.path == self.path));
        first.is_some_and(|(zxid, _)| self.rights(oracle, identity, zxid).any(|has| has))
    }
}

/// Checks a reply that reflects `zxid`.
pub(crate) fn replied(
    oracle: &Oracle,
    identity: &str,
    watch: Option<Armed>,
    zxid: Zxid,
) -> Checked {
    let is_kept = |watch: Armed| watch.rights(oracle, identity, watch.mzxid).all(|has| has);
    match watch {
        Some(watch) if watch.is_changed_at(oracle, zxid) && is_kept(watch) => Err(violation!(
            "watch_order",
            "a reply with zxid {zxid} arrives before the event of {watch:?}"
        )),
        _ => Ok(()),
    }
}

/// Checks an event.
pub(crate) fn notified(oracle: &Oracle, identity: &str, watch: Option<Armed>) -> Checked {
    let facts = match watch {
        Some(watch) if watch.is_visible(oracle, identity) => return Ok(()),
        Some(watch) if watch.is_changed_at(oracle, oracle.zxid) => {
            return Err(violation!(
                "no_leak",
                "{identity} gets the event of {watch:?} without the right"
            ));
        }
        Some(watch) => format!("an event arrives although the node of {watch:?} is unchanged"),
        None => "an event arrives although no reply has armed a watch".to_owned(),
    };
    Err(Violation::new("watch_order", facts))
}
