//! A write is denied exactly if the document just before its zxid does not permit it. Once the cluster
//! has a document, a session keeps its identity.

use folkmoot_proto::access::{Credential, Right};
use folkmoot_proto::batch::{Origin, Txn};
use folkmoot_proto::client::{KernelOperation, Operation, Put, Request, Step, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{GroupOperation, live_path};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::zookeeper::{GATEWAY_NODES, WriteOperation, parse_guard};
use folkmoot_proto::{NodePath, SessionId, Zxid};

use super::{is_cut, may_read};
use crate::invariants::components;
use crate::invariants::conditional::path_of_step;
use crate::oracle::access::Rules;
use crate::oracle::tree::{ancestors, is_kernels};
use crate::oracle::{Oracle, SessionLife};
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// Checks `txn`, which is about to be applied. `request` is the one that it answers, if it is known.
pub(crate) fn check(
    oracle: &Oracle,
    zxid: Zxid,
    txn: &Txn,
    request: Option<&Request>,
) -> Result<Vec<Event>, Violation> {
    let mut events = Vec::new();
    for effect in &txn.effects {
        match effect {
            Effect::SetAccess { .. } => events.push(Event::DocumentChanged),
            Effect::IdentifySession {
                session,
                credential,
            } => events.extend(identified(oracle, zxid, *session, credential)?),
            Effect::CloseSession { session, expired } if *expired && is_cut(oracle, *session) => {
                events.push(Event::CutSessionExpired);
            }
            _ => {}
        }
    }
    if let Some(origin) = &txn.origin {
        if is_denied(origin) {
            events.push(Event::WriteDenied);
        }
        answered(oracle, zxid, (origin, &txn.effects), request)?;
    }
    Ok(events)
}

fn is_denied(origin: &Origin) -> bool {
    origin.reply.as_ref().is_err_and(|refusal| match refusal {
        Refusal::MultiRefused { code, .. } => code == "access-denied",
        other => other.is_access_denied(),
    })
}

fn identified(
    oracle: &Oracle,
    zxid: Zxid,
    session: SessionId,
    credential: &Credential,
) -> Result<Option<Event>, Violation> {
    let rules = oracle.documents.now();
    let life = oracle.sessions.get(&session);
    let keeps_identity = match life.map(SessionLife::credential) {
        None => true,
        Some(Some(former)) if rules.0.is_some() => former.identity == credential.identity,
        // Without a document, the built-in identities are equal, and the others have no sessions.
        Some(_) => Rules(None, None).admits(credential),
    };
    let former = life.and_then(SessionLife::credential);
    if !keeps_identity {
        let facts = format!("zxid {zxid} gives session {session} of {former:?} to {credential:?}");
        return Err(Violation::new("same_identity", facts));
    }
    // A session from level 1 gets its name in any case, and is cut if that has no role.
    if !rules.admits(credential) && (life.is_none() || former.is_some()) {
        let facts = format!(
            "zxid {zxid} admits {credential:?} in spite of {}",
            rules.describe(credential)
        );
        return Err(Violation::new("permitted_writes", facts));
    }
    let is_renewed = former.is_some_and(|former| rules.revokes(former));
    Ok(is_renewed.then_some(Event::ResumedWithNewKey))
}

fn answered(
    oracle: &Oracle,
    zxid: Zxid,
    (origin, effects): (&Origin, &[Effect]),
    request: Option<&Request>,
) -> Checked {
    let (rules, credential) = (oracle.documents.now(), oracle.credential(origin.session));
    let identity = &credential.identity;
    let wrong = |what: &str| {
        Err(violation!(
            "permitted_writes",
            "zxid {zxid}: {request:?} of {identity} has {origin:?} and {effects:?}, but {what}: \
             it has {}",
            rules.describe(&credential)
        ))
    };
    if origin.reply == Ok(Outcome::SessionClosed) {
        return Ok(());
    }
    let is_join = |request: &&Request| matches!(request.operation, Operation::Group { .. });
    let ends_other = |effect: &Effect| match effect {
        Effect::CloseSession { session, .. } | Effect::BeginSessionEnd { session, .. } => {
            oracle.credential(*session).identity != *identity
        }
        _ => false,
    };
    if request.filter(is_join).is_some()
        && !rules.is_unlimited(identity)
        && effects.iter().any(ends_other)
    {
        return wrong("the predecessor has another identity");
    }
    let may_write =
        |path: &str| rules.admits(&credential) && rules.permits(identity, Right::Write, path);
    // This also covers the gateway, whose requests are not recorded.
    let is_foreign = |effect: &Effect| match effect {
        Effect::CreateNode { path, .. }
        | Effect::SetNode { path, .. }
        | Effect::DeleteNode { path, .. } => {
            !is_kernels(path) && !GATEWAY_NODES.contains(&path.as_str()) && !may_write(path)
        }
        _ => false,
    };
    let Some(request) = request else {
        return match effects.iter().any(is_foreign) {
            true => wrong("it may not write these nodes"),
            false => Ok(()),
        };
    };
    let is_permitted_by = |rules: Rules<'_>| {
        let may_guard = |path: &str| {
            rules.admits(&credential)
                && (may_read(rules, identity, path) || rules.permits(identity, Right::Call, path))
        };
        request.guards.iter().all(|guard| may_guard(&guard.path))
            && permits(oracle, rules, origin.session, &request.operation)
    };
    let is_permitted = is_permitted_by(rules);
    // A missing right can also look like an existing ancestor.
    let is_masked = match (&origin.reply, &request.operation) {
        (Err(Refusal::NodeExists { path }), _) => rules.leads_to_grant(identity, path),
        (Err(Refusal::MultiRefused { index, code, .. }), operation) if code == "node-exists" => {
            path_of_step(operation, *index).is_some_and(|path| rules.leads_to_grant(identity, path))
        }
        // The request has panicked under an earlier document. The leader then discarded its overlay,
        // and does not execute the repeated request (rule R63).
        (Err(refusal), _) if refusal.is_internal_error() => {
            let mut earlier = oracle.documents.between(Zxid(origin.session.0), zxid);
            effects.is_empty() && earlier.any(is_permitted_by)
        }
        // A server that is still at level 1 forwards only its refusal, which needs no right.
        (Err(refusal @ Refusal::MultiRefused { .. }), operation) => {
            let mut forwarded = operation.clone();
            forwarded.refuse_node_writes();
            forwarded != *operation
                && *refusal == Refusal::Kernel(KernelRefusal::UpgradeNeeded).in_multi(0)
                && effects.is_empty()
        }
        _ => false,
    };
    match (is_permitted, is_denied(origin)) {
        (true, true) => wrong("it is permitted"),
        (false, false) if !is_masked => wrong("it is not permitted"),
        _ => Ok(()),
    }
}

/// Returns whether a session has the rights for an operation of the workload.
fn permits(oracle: &Oracle, rules: Rules<'_>, session: SessionId, operation: &Operation) -> bool {
    let credential = oracle.credential(session);
    let has = |right, target: &str| rules.permits(&credential.identity, right, target);
    let on_group = |right, group: &str| match group {
        "" => has(right, "cluster:detector"),
        _ => has(right, &format!("group:{group}")),
    };
    let on_tree = |operation: &TreeOperation| match operation {
        TreeOperation::Check { path, .. } => has(Right::Read, path),
        other => has(Right::Write, other.path()),
    };
    let on_put = |put: &Put| {
        let creates_parents = put.parents && NodePath::check(&put.path).is_ok();
        let is_created = |path: &&str| creates_parents && !oracle.tree.exists(path);
        let mut parents = ancestors(&put.path).filter(is_created);
        has(Right::Write, &put.path) && parents.all(|path| has(Right::Write, path))
    };
    let on_step = |step: &Step| match step {
        Step::Tree(operation) => on_tree(operation),
        Step::Put(put) => on_put(put),
        Step::Get { path } => has(Right::Read, path),
    };
    let on_zookeeper = |operation: &WriteOperation| match operation {
        WriteOperation::Refused(_) => true,
        WriteOperation::Check { path, .. } => match parse_guard(path) {
            Ok(Some(guard)) => has(Right::Read, &guard.path) || has(Right::Call, &guard.path),
            Ok(None) => has(Right::Read, path),
            Err(_) => true,
        },
        WriteOperation::Create(new) | WriteOperation::Copy(new) => has(Right::Write, &new.path),
        WriteOperation::Delete { path, .. }
        | WriteOperation::Set { path, .. }
        | WriteOperation::SetAcl { path, .. }
        | WriteOperation::CountChildren { path, .. } => has(Right::Write, path),
    };
    let manages_some = |prefix| rules.manages_some(&credential.identity, prefix);
    let is_of_same_identity = |other: SessionId| {
        let is_open = oracle
            .sessions
            .get(&other)
            .is_some_and(|of| of.ended.is_none());
        is_open && oracle.credential(other).identity == credential.identity
    };
    match operation {
        Operation::Sync
        | Operation::CancelWait { .. }
        | Operation::AcknowledgeCompletions { .. }
        | Operation::CloseSession => true,
        _ if !rules.admits(&credential) => false,
        Operation::Tree(operation) => on_tree(operation),
        Operation::Multi(operations) => operations.iter().all(on_tree),
        Operation::Kernel(operation) => match &**operation {
            KernelOperation::Revoke(revoke) => has(Right::Write, &revoke.path),
            KernelOperation::AddPartitions(add) => on_group(Right::Manage, &add.group),
            KernelOperation::DropPartitions(drop) => on_group(Right::Manage, &drop.group),
            KernelOperation::DeclinePartitions(call) => on_group(Right::Write, &call.group),
            KernelOperation::LimitRanges(call) => on_group(Right::Manage, &call.group),
            KernelOperation::AmendCluster(_) => has(Right::Manage, "cluster:servers"),
            KernelOperation::EnsureMap(call) => on_group(Right::Manage, &call.group),
            KernelOperation::DeclareMap(call) => on_group(Right::Manage, &call.map.group),
            KernelOperation::ChooseReplica(call) => on_group(Right::Manage, &call.loss.group),
            KernelOperation::WithdrawFollowers(call) => on_group(Right::Write, &call.group),
            KernelOperation::SetOnLoss(call) => on_group(Right::Manage, &call.group),
            KernelOperation::AcceptLoss(call) => on_group(Right::Manage, &call.group),
            KernelOperation::SplitRange(call) => on_group(Right::Manage, &call.group),
            KernelOperation::MergeRanges(call) => on_group(Right::Manage, &call.group),
            KernelOperation::RemoveGroup(call) => on_group(Right::Manage, &call.group),
            KernelOperation::CordonMember(call) => on_group(Right::Manage, &call.group),
            KernelOperation::ConfigureGroup(new) => on_group(Right::Manage, &new.group),
            KernelOperation::Expire(expire) if is_of_same_identity(expire.session) => true,
            KernelOperation::Expire(_)
            | KernelOperation::SetAccess { .. }
            | KernelOperation::Unknown { .. } => has(Right::Manage, "cluster:access"),
            KernelOperation::RemoveName(one) => has(Right::Manage, &format!("plugin:{}", one.name)),
            KernelOperation::ReplacePlugin(call) => has(Right::Manage, &call.mount),
            KernelOperation::ChangePlugin(call) => has(Right::Manage, &call.mount),
            KernelOperation::SkipEvent(skip) => has(Right::Manage, &skip.mount),
            KernelOperation::ImportAdvance(_) => has(Right::Manage, "cluster:servers"),
            KernelOperation::TransferSubtree(call) => {
                has(Right::Manage, "cluster:servers") && has(Right::Write, &call.root)
            }
            KernelOperation::ImportApply(call) => {
                has(Right::Manage, "cluster:servers")
                    && call.steps.iter().all(|step| has(Right::Write, step.path()))
            }
            KernelOperation::ImportCopy(nodes) => {
                nodes.iter().all(|node| has(Right::Write, &node.path))
            }
            KernelOperation::ImportCompare(nodes) => {
                nodes.iter().all(|node| has(Right::Read, &node.path))
            }
            KernelOperation::ImportRemove(paths) => {
                paths.iter().all(|path| has(Right::Write, path))
            }
            KernelOperation::Put(put) => on_put(put),
            KernelOperation::Txn(txn) => {
                let mut compared = txn.comparisons.iter();
                compared.all(|comparison| has(Right::Read, &comparison.path))
                    && txn.then.iter().chain(&txn.otherwise).all(on_step)
            }
            KernelOperation::Malformed { .. } => true,
        },
        Operation::Invoke { mount, .. } => has(Right::Call, mount),
        Operation::ZooKeeperCall(call) => has(Right::Call, &call.mount),
        Operation::ZooKeeper(write) => write.operations.iter().all(on_zookeeper),
        Operation::Shadow { mount, .. } if !mount.starts_with('/') => {
            on_group(Right::Manage, mount)
        }
        Operation::Mount { path, .. }
        | Operation::CheckMount { path, .. }
        | Operation::Unmount { path }
        | Operation::Shadow { mount: path, .. } => has(Right::Manage, path),
        Operation::UploadChunk { .. } => manages_some("plugin:"),
        Operation::Install { name, .. } => has(Right::Manage, &format!("plugin:{name}")),
        Operation::RemoveComponent { digest } => match oracle.components.names(*digest) {
            Some(names) => components::foreign(oracle, session, *digest).as_deref() != Some(names),
            None => manages_some("plugin:"),
        },
        Operation::Group {
            group,
            member,
            operation,
        } => {
            let live = oracle.tree.now(&format!("{}/{member}", live_path(group)));
            let is_own = live.is_some_and(|live| live.owner == Some(session));
            match operation {
                GroupOperation::Leave if is_own => true,
                GroupOperation::Drain { .. } if !is_own => on_group(Right::Manage, group),
                GroupOperation::Forget => on_group(Right::Manage, group),
                _ => on_group(Right::Write, group),
            }
        }
        Operation::Map {
            group,
            operation: MapOperation::Report { .. },
        } => on_group(Right::Write, group),
        Operation::Map { group, .. } | Operation::SetDetector { group, .. } => {
            on_group(Right::Manage, group)
        }
        Operation::CheckPolicy { .. } => manages_some("group:") || on_group(Right::Manage, ""),
    }
}
