//! The check of a transaction against the quotas of space (rule R55).
//!
//! As for the limit of the whole state, only growth that ends above a limit is refused.

pub(super) mod users;

use std::collections::BTreeMap;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{ROOT, Target, shown_identity};
use folkmoot_proto::reply::Refusal;

use super::request::Growth;
use crate::access::identity_of;
use crate::mutation::{self, Mutation};
use crate::state::{View, usage};
use crate::transaction::TransactionBuilder;

/// The least by which a transaction that drains a quota can exceed it, in nodes and in bytes.
const EXCESS_NODES_MIN: u64 = 16;
const EXCESS_BYTES_MIN: u64 = 64 * 1024;

/// The quotas that are exceeded. This is not replicated: another leader begins from the usage that
/// it finds.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    /// The version of the document.
    version: u64,
    /// By quota and measure: the limit, or the smallest usage since the limit fell below it.
    reached: BTreeMap<(String, &'static str), u64>,
}

impl Quotas {
    /// Checks the transaction of a session, or of an event's handler. One that `drains` can exceed
    /// a limit by a tenth, because a full queue must drain, although taking an item moves it.
    /// A rollback counts as one, because the faulty plugin may have filled the quota.
    pub(super) fn check(
        &mut self,
        builder: &TransactionBuilder,
        session: Option<SessionId>,
        drains: bool,
    ) -> Result<(), Refusal> {
        let view = builder.view();
        let has_quotas = view.counters().quotas > 0 && !mutation::is_on(Mutation::SpaceUnlimited);
        let Some(access) = has_quotas.then(|| view.access()).flatten() else {
            return Ok(());
        };
        if core::mem::replace(&mut self.version, access.version()) != access.version() {
            self.reached.clear();
        }
        for (name, was) in builder.spaces_before() {
            let Some(quota) = access.document().quota.get(name) else {
                continue;
            };
            let is = usage::space_of(view, name);
            let measures = [
                ("nodes", quota.nodes, was.nodes, is.nodes, EXCESS_NODES_MIN),
                ("bytes", quota.bytes, was.bytes, is.bytes, EXCESS_BYTES_MIN),
                ("mounts", quota.mounts, was.mounts, is.mounts, 0),
            ];
            for (measure, limit, before, after, excess_min) in measures {
                let Some(limit) = limit.filter(|limit| after > before.max(*limit)) else {
                    continue;
                };
                let key = (name.to_owned(), measure);
                if session.is_some_and(|session| is_exempt(view, session)) {
                    // This is like lowering the limit.
                    self.reached.remove(&key);
                    continue;
                }
                let reached = self.reached.entry(key).or_insert(before);
                *reached = before.min(*reached).max(limit);
                if !drains || after > reached.saturating_add((*reached / 10).max(excess_min)) {
                    return Err(Refusal::quota_exceeded(name, measure, limit, after));
                }
            }
        }
        Ok(())
    }
}

/// Checks the least growth of a request, before it is executed.
pub(super) fn check_growth(
    view: &impl View,
    session: SessionId,
    growth: Growth<'_>,
) -> Result<(), Refusal> {
    let applies = growth.quota_bytes > 0
        && !is_exempt(view, session)
        && !mutation::is_on(Mutation::SpaceUnlimited);
    let Some(access) = view.access().filter(|_| applies) else {
        return Ok(());
    };
    for name in access.quotas_on(Target::Group(growth.group)) {
        let limit = access
            .document()
            .quota
            .get(&*name)
            .and_then(|quota| quota.bytes);
        let after = usage::space_of(view, &name).bytes + growth.quota_bytes;
        if let Some(limit) = limit.filter(|limit| after > *limit) {
            return Err(Refusal::quota_exceeded(&name, "bytes", limit, after));
        }
    }
    Ok(())
}

fn is_exempt(view: &impl View, session: SessionId) -> bool {
    shown_identity(identity_of(view, session)) == ROOT
}
