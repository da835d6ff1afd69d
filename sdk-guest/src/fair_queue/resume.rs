//! The place at which a queue continues, after one call has passed over as many requests as it can.
//!
//! The place is a node and not the payload of the timer: a release makes it obsolete, and cannot
//! withdraw the event of a timer that has fired. The node sorts before the entries of its queue, so
//! that other queues need no host call to look for it.

use super::{QUEUE, QueueName};
use crate::context::Context;
use crate::host::TreeError;

/// The beginning of the name of the timer that continues.
pub(super) const TIMER: &str = "resume#";
/// The end of the node's name. `+` sorts before the positions and the numbers of entries.
pub(super) const NODE: &str = "+resume";

fn path(name: &QueueName) -> String {
    format!("{QUEUE}/{}{NODE}", name.entries())
}

/// Continues after this entry in the next transaction.
pub(super) fn save(cx: &mut Context, name: &QueueName, passed: &str) -> Result<(), TreeError> {
    cx.tree_mut().create(&path(name), passed)?;
    let now = cx.now();
    cx.timers().set(&format!("{TIMER}{name}"), now, "")
}

/// Removes the node, and returns the last entry that was passed over.
pub(super) fn take(cx: &mut Context, name: &QueueName) -> Result<Option<String>, TreeError> {
    let path = path(name);
    let saved = cx.tree().node(&path)?;
    cx.tree_mut().delete(&path)?;
    let passed = saved.and_then(|node| String::from_utf8(node.data).ok());
    Ok(passed.filter(|entry| entry.starts_with(&name.entries())))
}
