//! A work queue loses no item, and none is acknowledged twice: only `put` adds items, and only `ack`
//! removes one, with the token of its current delivery. Whatever else happens, such as the end of a
//! session or a fault of the plugin, moves items or leaves them where they are (rules R10, R12).

use std::collections::BTreeMap;

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::Request;
use folkmoot_proto::effect::Effect;
use serde_json::Value;

use super::calls::call_of;
use crate::oracle::Oracle;
use crate::runtime::Known;
use crate::violation::{Checked, violation};

/// Checks `txn`, which is about to be applied. `request` is the one that it answers, if any.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn, request: Option<&Request>) -> Checked {
    let mut created = BTreeMap::new();
    let mut changes: BTreeMap<u64, i64> = BTreeMap::new();
    for effect in &txn.effects {
        match effect {
            Effect::CreateNode { path, data, .. } => {
                if let Some(item) = item_at(path, data) {
                    created.insert(path.as_str(), item);
                    *changes.entry(item).or_default() += 1;
                }
            }
            Effect::DeleteNode { path, .. } => {
                let before = || item_at(path, &oracle.tree.now(path)?.data);
                if let Some(item) = created.remove(path.as_str()).or_else(before) {
                    *changes.entry(item).or_default() -= 1;
                }
            }
            _ => {}
        }
    }
    changes.retain(|_, change| *change != 0);
    let accepted = txn
        .origin
        .as_ref()
        .is_some_and(|origin| origin.reply.is_ok());
    let call = request.filter(|_| accepted);
    let call = call.and_then(|request| call_of(Known::Queue, request));
    let removes_only = |receipt: &Value| {
        let guard = receipt["guard"].as_str().unwrap_or_default();
        let path = format!("{}/{guard}", Known::Queue.mount());
        let delivery = oracle.tree.now(&path);
        let is_current = delivery.is_some_and(|node| receipt["token"] == node.czxid.0);
        let item = delivery.and_then(|node| item_at(&path, &node.data));
        is_current && item.is_some_and(|item| changes == BTreeMap::from([(item, -1)]))
    };
    let holds = match &call {
        Some(("put", arguments)) => {
            let items = arguments["items"].as_array().into_iter().flatten();
            let items: BTreeMap<_, _> = items
                .filter_map(Value::as_u64)
                .map(|item| (item, 1))
                .collect();
            changes == items
        }
        Some(("ack", receipt)) => removes_only(receipt),
        Some(("take", arguments)) if arguments["ack"].is_object() => {
            removes_only(&arguments["ack"])
        }
        _ => changes.is_empty(),
    };
    if holds {
        return Ok(());
    }
    Err(violation!(
        "queues",
        "zxid {zxid}: {call:?} changes the number of these items: {changes:?}"
    ))
}

/// Returns the hidden items whose time has come.
pub(crate) fn overdue(oracle: &Oracle) -> Vec<String> {
    let hidden = format!("{}/hidden", Known::Queue.mount());
    let names = oracle.tree.children_at(&hidden, oracle.zxid);
    let is_overdue = |path: &String| {
        let name = path.rsplit('/').next().unwrap_or_default();
        let due = name.split('#').next().and_then(|due| due.parse().ok());
        let node = oracle.tree.now(path);
        let node = node.and_then(|node| serde_json::from_slice::<Value>(&node.data).ok());
        let until = node.and_then(|node| node["until"].as_u64());
        due.max(until) <= Some(oracle.log_time.0)
    };
    let paths = names.iter().map(|name| format!("{hidden}/{name}"));
    paths.filter(is_overdue).collect()
}

/// Returns the item of a node: a number that only one `put` has added.
fn item_at(path: &str, data: &[u8]) -> Option<u64> {
    let (parent, _) = path.strip_prefix(Known::Queue.mount())?.rsplit_once('/')?;
    let node: Value = match parent == "/hidden" || parent.starts_with("/items/") {
        true => serde_json::from_slice(data).ok()?,
        false => return None,
    };
    let item = node.get("item").unwrap_or(&node);
    item["value"].as_u64()
}
