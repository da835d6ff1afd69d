//! The operation, the paths and the result of a transaction.

use std::collections::BTreeSet;

use folkmoot_proto::ErrorKind;
use folkmoot_proto::access::Credential;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{GROUPS, member_of_record_path};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::zookeeper::Written;
use folkmoot_proto::{MapId, SessionId, Zxid, split_last};

use super::{Auditor, Change, Loss, RevokedGrant};

/// The facts of a transaction that do not depend on earlier ones.
#[derive(Default)]
pub(super) struct Summary<'a> {
    pub(super) operation: &'a str,
    /// The session that has sent the request, or that the kernel opens, attaches or ends.
    pub(super) session: Option<SessionId>,
    /// The credential that the transaction contains.
    pub(super) credential: Option<&'a Credential>,
    pub(super) intent: Option<&'a Intent>,
    /// The refusal of a control request.
    pub(super) refused: Option<&'a Refused>,
    /// The version of a new access document.
    pub(super) version: Option<u64>,
    /// Whether it is one write to one node, which `operation` and its path describe.
    pub(super) is_plain: bool,
}

impl<'a> Summary<'a> {
    pub(super) fn new(zxid: Zxid, txn: &'a Txn) -> Self {
        let mut summary = Self::default();
        for effect in &txn.effects {
            match effect {
                Effect::Intent { intent } => summary.intent = Some(intent),
                Effect::Announce { announcement } => {
                    summary.intent = Some(&announcement.intent);
                    summary.credential = Some(&announcement.credential);
                    summary.session = announcement.session;
                }
                Effect::IdentifySession { credential, .. } => summary.credential = Some(credential),
                Effect::ExplainRefusal { refused } => summary.refused = Some(refused),
                Effect::SetAccess { access } => summary.version = Some(access.version()),
                _ => {}
            }
        }
        match (&txn.origin, summary.intent) {
            (_, Some(intent)) => summary.operation = &intent.operation,
            (Some(origin), None) => {
                (summary.operation, summary.is_plain) =
                    operation_from_reply(&origin.reply, &txn.effects);
            }
            (None, None) => {
                (summary.operation, summary.session) = kernel_operation(zxid, &txn.effects)
            }
        }
        if let Some(origin) = &txn.origin {
            summary.session = Some(origin.session);
        }
        summary
    }
}

/// Returns the operation of a request without an intent, and whether it is a plain write. Below
/// feature level 2, no request has an intent.
fn operation_from_reply(reply: &Reply, effects: &[Effect]) -> (&'static str, bool) {
    let operation = match reply {
        Ok(Outcome::Tree(TreeOutcome::Created { .. })) => return ("create", true),
        Ok(Outcome::Tree(TreeOutcome::Set { .. })) => return ("set", true),
        Ok(Outcome::Tree(TreeOutcome::Deleted)) => return ("delete", true),
        Ok(Outcome::Written(results)) => match (results.as_slice(), effects.first()) {
            ([Written::Created { .. }], _) => return ("create", true),
            ([Written::Set(_)], Some(Effect::SetAttributes { .. })) => return ("set-acl", true),
            ([Written::Set(_)], _) => return ("set", true),
            ([Written::Deleted], _) => return ("delete", true),
            _ => "multi",
        },
        Ok(Outcome::Multi(_)) => "multi",
        Ok(Outcome::Synced) => "sync",
        Ok(Outcome::Acknowledged) => "acknowledge",
        Ok(Outcome::SessionClosed) => "close-session",
        _ => "unknown",
    };
    (operation, false)
}

/// Returns the operation of a transaction without a request, and the session that it is about.
fn kernel_operation(zxid: Zxid, effects: &[Effect]) -> (&'static str, Option<SessionId>) {
    let ending = |expired| match expired {
        true => "expire-session",
        false => "close-session",
    };
    let operation = |effect: &Effect| {
        Some(match *effect {
            Effect::OpenSession { .. } => ("open-session", Some(SessionId(zxid.0))),
            Effect::AttachSession { session, .. } => ("attach-session", Some(session)),
            Effect::IdentifySession { session, .. } => ("identify-session", Some(session)),
            Effect::BeginSessionEnd { session, end } => (ending(end.expired), Some(session)),
            Effect::CloseSession { session, expired } => (ending(expired), Some(session)),
            Effect::CancelTimer { .. } => ("timer", None),
            Effect::DeleteNode { ref path, .. } if member_of_record_path(path).is_some() => {
                ("remove-members", None)
            }
            Effect::DeleteNode { ref path, .. }
                if split_last(path).is_some_and(|(parent, _)| parent == GROUPS) =>
            {
                ("remove-group", None)
            }
            _ => return None,
        })
    };
    // The handler of an event can have most other effects.
    if let Some(Effect::DequeueEvents { .. }) = effects.first() {
        return ("event", None);
    }
    effects.iter().find_map(operation).unwrap_or_else(|| {
        let has = |wanted: fn(&Effect) -> bool| effects.iter().any(wanted);
        let operation = if has(|effect| map_of(effect).is_some()) {
            "rebalance"
        } else if has(|effect| matches!(effect, Effect::EndWait { .. })) {
            "end-wait"
        } else {
            "maintain"
        };
        (operation, None)
    })
}

const fn map_of(effect: &Effect) -> Option<MapId> {
    match *effect {
        Effect::PutMap { map, .. }
        | Effect::PutWholeMap { map, .. }
        | Effect::RemoveMap { map }
        | Effect::PublishMap { map, .. }
        | Effect::HideMap { map }
        | Effect::PutLedger { map, .. }
        | Effect::PutPartition { map, .. }
        | Effect::Assign { map, .. }
        | Effect::AddPartitions { map, .. }
        | Effect::RemovePartitions { map, .. }
        | Effect::MergePartitions { map, .. }
        | Effect::SplitPartition { map, .. } => Some(map),
        _ => None,
    }
}

/// Returns the mounts and groups that effects are about, for a transaction without an intent.
pub(super) fn targets<'a>(auditor: &'a Auditor, effects: &[Effect]) -> BTreeSet<&'a str> {
    let target = |effect: &Effect| match effect {
        Effect::DequeueEvents { mount, .. }
        | Effect::CancelTimer { mount, .. }
        | Effect::BeginWait { mount, .. }
        | Effect::PutMount { mount, .. }
        | Effect::RemoveMount { mount } => auditor.mounts.get(mount),
        other => auditor.maps.get(&map_of(other)?),
    };
    let targets = effects.iter().filter_map(target);
    targets.map(String::as_str).collect()
}

/// Returns the data that effects give up, whichever request has caused that.
pub(super) fn losses(auditor: &Auditor, effects: &[Effect]) -> Vec<Loss> {
    let loss = |effect: &Effect| match effect {
        Effect::LoseData {
            map,
            partitions,
            holder,
            accepted,
        } => Some(Loss {
            target: auditor.maps.get(map).cloned().unwrap_or_default(),
            partitions: partitions.clone(),
            holder: holder.clone(),
            accepted: *accepted,
        }),
        _ => None,
    };
    effects.iter().filter_map(loss).collect()
}

/// Returns the grants that a recipe revokes with these effects.
pub(super) fn revoked(effects: &[Effect]) -> Vec<RevokedGrant> {
    let grant = |effect: &Effect| match effect {
        Effect::ExplainRevocation {
            path,
            token,
            session,
        } => Some(RevokedGrant {
            path: path.clone(),
            token: *token,
            session: *session,
        }),
        _ => None,
    };
    effects.iter().filter_map(grant).collect()
}

/// Returns the changes of nodes, in order.
pub(super) fn changes(effects: &[Effect]) -> impl Iterator<Item = (&str, Change)> {
    let mut last = "";
    effects.iter().filter_map(move |effect| {
        let (path, change) = match effect {
            Effect::CreateNode { path, .. } => (path, Change::Create),
            Effect::SetNode { path, .. } => (path, Change::Set),
            Effect::DeleteNode { path, .. } => (path, Change::Delete),
            Effect::SetAttributes { path, .. } | Effect::SetHistory { path, .. }
                if path != last =>
            {
                (path, Change::Attributes)
            }
            _ => return None,
        };
        last = path;
        Some((last, change))
    })
}

/// Returns `ok`, `waiting`, or the code of the refusal.
pub(super) fn result(reply: &Reply) -> &str {
    match reply {
        Ok(Outcome::Waiting(_)) => "waiting",
        Ok(_) => "ok",
        Err(Refusal::MultiRefused { code, .. }) => code,
        Err(refusal) => refusal.code(),
    }
}

/// Returns the code of a rejection, or the explanation of a denial. Other messages can quote values.
pub(super) fn reason(reply: &Reply) -> Option<&str> {
    match reply.as_ref().err()? {
        Refusal::MultiRefused { code, reason, .. } if code == ErrorKind::AccessDenied.code() => {
            Some(reason)
        }
        Refusal::AccessDenied(denial) => Some(denial.as_str()),
        other => other.rejection_code(),
    }
}
