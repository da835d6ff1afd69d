//! Usages equal a recount, and no quota refuses a delete or a standard release (rule R55).
//!
//! The recount covers the applied state of each server. The sums in the leader's overlay show only in
//! its decisions, so these are compared with the nodes and sessions of the committed log.

use std::collections::BTreeMap;

use folkmoot_core::state::{State, usage};
use folkmoot_proto::access::Credential;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{LogIndex, ServerId, Zxid};

use super::calls::call_of;
use crate::oracle::Oracle;
use crate::oracle::access::matches;
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The entries between two recounts of a server. A wrong sum stays wrong until its quota changes.
const RECOUNT_ENTRIES: u64 = 16;
/// The subtrees that only native clients write.
pub(crate) const PLAIN: [&str; 3] = ["/tree", "/eph", "/seq"];

/// The entry of each server's last recount.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recounts(BTreeMap<ServerId, LogIndex>);

impl Recounts {
    pub(crate) fn applied(&mut self, server: ServerId, state: &State) -> Checked {
        let (index, last) = (state.position().index, self.0.entry(server).or_default());
        if index.0.abs_diff(last.0) < RECOUNT_ENTRIES {
            return Ok(());
        }
        *last = index;
        let (kept, recounted) = (usage::kept(state), usage::recounted(state));
        if kept == recounted {
            return Ok(());
        }
        Err(violation!(
            "usages",
            "server {server} has {kept:?} at entry {index}, but a recount gives {recounted:?}"
        ))
    }
}

/// Checks `txn`, which is about to be applied. `request` is the one that it answers, if it is known.
pub(crate) fn check(
    oracle: &Oracle,
    zxid: Zxid,
    txn: &Txn,
    request: Option<&Request>,
) -> Result<Option<Event>, Violation> {
    let rules = oracle.documents.now();
    let Some(document) = rules.0 else {
        return Ok(None);
    };
    let wrong = |what: String| {
        Err(violation!(
            "quotas",
            "zxid {zxid}: {request:?} has {txn:?}, but {what}"
        ))
    };
    if let Some(role) = opener(txn).and_then(|opener| full_role(oracle, opener)) {
        return wrong(format!("the role {role} has all its sessions"));
    }
    let Some((origin, request)) = txn.origin.as_ref().zip(request) else {
        return Ok(None);
    };
    let is_refused = matches!(origin.reply, Err(Refusal::QuotaExceeded { .. }));
    if is_refused && frees(request) {
        return wrong("it frees space".to_owned());
    }
    if let Some((path, _)) = new_node(oracle, request) {
        let is_limited = !rules.is_unlimited(&oracle.credential(origin.session).identity);
        for (name, quota) in &document.quota {
            let is_plain = quota.on.iter().all(|on| PLAIN.contains(&on.as_str()));
            let covers = |path: &str| quota.on.iter().any(|on| matches(on, path));
            let Some(limit) = quota.nodes.filter(|_| is_plain && covers(path)) else {
                continue;
            };
            let nodes = oracle.tree.paths().filter(|path| covers(path)).count() as u64;
            let is_true = match &origin.reply {
                Ok(_) => nodes < limit || !is_limited,
                Err(refusal @ Refusal::QuotaExceeded { actual, .. })
                    if *refusal == Refusal::quota_exceeded(name, "nodes", limit, *actual) =>
                {
                    is_limited && nodes >= limit && *actual == nodes + 1
                }
                Err(_) => true,
            };
            if !is_true {
                return wrong(format!("{quota:?} has {nodes} nodes"));
            }
        }
    }
    Ok(is_refused.then_some(Event::QuotaExceeded))
}

/// Returns the path and the value of the node that a request creates, if it creates only one.
pub(super) fn new_node<'a>(oracle: &Oracle, request: &'a Request) -> Option<(&'a str, &'a [u8])> {
    match &request.operation {
        Operation::Tree(TreeOperation::Create { path, data, .. }) => Some((path, data)),
        Operation::Kernel(operation) => match &**operation {
            KernelOperation::Put(put) if !put.parents && !oracle.tree.exists(&put.path) => {
                Some((&put.path, &put.data))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Returns whether a request deletes a node, or gives back what a standard recipe has granted.
pub(crate) fn frees(request: &Request) -> bool {
    let releases = [
        (Known::Lock, "release"),
        (Known::Semaphore, "release"),
        (Known::Election, "release"),
        (Known::Queue, "ack"),
    ];
    let is_call = |(recipe, release)| call_of(recipe, request).is_some_and(|(of, _)| of == release);
    matches!(
        request.operation,
        Operation::Tree(TreeOperation::Delete { .. })
    ) || releases.into_iter().any(is_call)
}

/// Returns the credential with which a transaction opens a session.
fn opener(txn: &Txn) -> Option<&Credential> {
    match txn.effects.as_slice() {
        [
            Effect::OpenSession { .. },
            ..,
            Effect::IdentifySession { credential, .. },
        ] => Some(credential),
        _ => None,
    }
}

/// Returns a role of a credential that has no room for another session.
fn full_role<'a>(oracle: &'a Oracle, opener: &Credential) -> Option<&'a String> {
    let mut roles = oracle.documents.now().0?.role.iter();
    let full = roles.find(|(_, role)| {
        let is_member = |of: &Credential| role.members.iter().any(|is| matches(is, &of.identity));
        let open = oracle.sessions.values().filter(|life| life.ended.is_none());
        let own = open.filter(|life| life.credential().is_some_and(is_member));
        is_member(opener) && role.sessions.is_some_and(|most| own.count() as u64 >= most)
    });
    full.map(|(name, _)| name)
}
