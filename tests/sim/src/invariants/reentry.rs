//! A re-entrant lock stays with its holder until that has released it as often as it has acquired
//! it. A lock that was lost with a session is granted to nobody for the delay of its mount.

use std::collections::BTreeMap;

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::{LogTime, Zxid};
use serde_json::Value;

use super::endings;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};
use crate::yard::{LOCK_DELAY_MS, LOCKS};

/// The locks of the yard, by the paths of their holders' nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reentry {
    /// The acquisitions without a release.
    depths: BTreeMap<String, u64>,
    lost_at: BTreeMap<String, LogTime>,
}

impl Reentry {
    /// Checks `txn`, which is about to be applied. `request` is the one that it answers, if any.
    pub(crate) fn check(
        &mut self,
        oracle: &Oracle,
        zxid: Zxid,
        txn: &Txn,
        request: Option<&Request>,
    ) -> Result<Option<Event>, Violation> {
        let wrong = |what: String| Err(violation!("reentry", "zxid {zxid}: {what}: {txn:?}"));
        let (mut event, mut freed) = (None, None);
        let origin = txn.origin.as_ref().filter(|origin| origin.reply.is_ok());
        if let Some((origin, (operation, path))) = origin.zip(request.and_then(call_of)) {
            let is_holder = oracle.tree.now(&path).and_then(|of| of.owner) == Some(origin.session);
            match (operation, self.depths.get_mut(&path).filter(|_| is_holder)) {
                ("acquire", Some(depth)) => {
                    *depth += 1;
                    event = Some(Event::LockReentered);
                }
                ("release", Some(1)) => freed = Some(path),
                ("release", Some(depth)) => *depth -= 1,
                ("release", None) => return wrong(format!("another session holds {path}")),
                _ => {}
            }
        }
        let is_lock = |path: &str| {
            path.strip_prefix(LOCKS)
                .is_some_and(|of| of.starts_with("/holders/"))
        };
        for effect in &txn.effects {
            match effect {
                Effect::CreateNode { path, .. } if is_lock(path) => {
                    self.depths.insert(path.clone(), 1);
                    if let Some(lost_at) = self.lost_at.remove(path) {
                        if oracle.log_time < lost_at.plus_millis(LOCK_DELAY_MS) {
                            return wrong(format!("{path} was lost at {lost_at}"));
                        }
                        event = Some(Event::LockDelayed);
                    }
                }
                Effect::DeleteNode { path, .. } if is_lock(path) => {
                    let depth = self.depths.remove(path);
                    let owner = oracle.tree.now(path).and_then(|node| node.owner);
                    if owner.is_some_and(|owner| endings::ends(oracle, txn, owner)) {
                        self.lost_at.insert(path.clone(), oracle.log_time);
                    } else if freed.take().as_ref() != Some(path) {
                        return wrong(format!("{path} is still held {depth:?} times"));
                    }
                }
                _ => {}
            }
        }
        freed.map_or(Ok(event), |path| {
            wrong(format!("{path} outlasts its last release"))
        })
    }
}

/// Returns the operation of a call to the yard's locks, and the path of the holder's node.
fn call_of(request: &Request) -> Option<(&str, String)> {
    let (operation, argument) = match &request.operation {
        Operation::Invoke {
            mount,
            operation,
            payload,
        } if mount == LOCKS => (operation, payload),
        Operation::ZooKeeperCall(call) if call.mount == LOCKS => (&call.operation, &call.argument),
        _ => return None,
    };
    let argument: Value = serde_json::from_slice(argument).ok()?;
    let path = match argument["guard"].as_str() {
        Some(guard) => format!("{LOCKS}/{guard}"),
        None => format!("{LOCKS}/holders/{}", argument["name"].as_str()?),
    };
    Some((operation, path))
}
