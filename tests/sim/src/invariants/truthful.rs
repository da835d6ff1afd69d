//! A reply is true in the state in which its request was executed (rules R1, R6, R13). A success
//! matches the effects, a refusal names the real obstacle and has no effects, and a request with
//! guards takes effect only while they hold.

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{
    Guard, KernelOperation, NodeKind, Operation, Request, TreeOperation, WriteMode,
};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{GroupOperation, live_path, members_path};
use folkmoot_proto::partition::{
    MapOperation, abandoned_merges_path, declined_path, hot_keys_path, merging_path, on_loss_path,
    origins_path, partition_of_owner_path, range_limits_path, waiting_path,
};
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::{NodePath, SessionId, Zxid};

use super::{access, chain, maps};
use crate::client::worker::GROUP;
use crate::oracle::Oracle;
use crate::oracle::access::matches;
use crate::oracle::tree::is_kernels;
use crate::violation::{Checked, violation};

/// Checks `txn`, which answers `request` and is about to be applied.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn, request: &Request) -> Checked {
    let Some(origin) = &txn.origin else {
        return Ok(());
    };
    let reply = &origin.reply;
    if reply.is_err() && !txn.effects.is_empty() {
        return wrong(zxid, request, reply, "the refusal has effects");
    }
    if reply.is_ok()
        && let Some(guard) = request.guards.iter().find(|guard| !holds(oracle, guard))
    {
        return wrong(zxid, request, reply, &format!("{guard:?} does not hold"));
    }
    let true_refusal = match reply {
        Err(refusal) => refused(oracle, (origin.session, &request.operation), refusal),
        Ok(_) => chain::floor_of(request).is_none_or(|floor| floor < zxid),
    };
    if !true_refusal {
        return wrong(zxid, request, reply, "the reason for the refusal is false");
    }
    if let Ok(outcome) = reply
        && !done(oracle, &request.operation, outcome, &txn.effects)
    {
        return wrong(
            zxid,
            request,
            reply,
            &format!("the effects are {:?}", txn.effects),
        );
    }
    Ok(())
}

/// Returns whether a guard holds: there is a node with that `czxid` (rule R13), or an owner with
/// that token (rule R33).
pub(crate) fn holds(oracle: &Oracle, guard: &Guard) -> bool {
    current(oracle, &guard.path) == Some(guard.token)
}

/// Returns the token that is valid at a path.
fn current(oracle: &Oracle, path: &str) -> Option<Zxid> {
    match partition_of_owner_path(path) {
        Some((group, partition)) if group == GROUP => maps::owns(oracle, partition),
        _ => oracle.tree.now(path).map(|node| node.czxid),
    }
}

fn wrong(zxid: Zxid, request: &Request, reply: &Reply, what: &str) -> Checked {
    Err(violation!(
        "truthful",
        "zxid {zxid}: {request:?} is answered {reply:?}, but {what}"
    ))
}

/// Returns the session in which a member lives.
fn live(oracle: &Oracle, group: &str, member: &str) -> Option<SessionId> {
    oracle
        .tree
        .now(&format!("{}/{member}", live_path(group)))?
        .owner
}

fn refused(
    oracle: &Oracle,
    (session, operation): (SessionId, &Operation),
    refusal: &Refusal,
) -> bool {
    let tree = &oracle.tree;
    match refusal {
        Refusal::BadPath { path, .. } => NodePath::check(path).is_err(),
        Refusal::Reserved { path } => is_kernels(path),
        Refusal::Undeletable { path } => oracle.mounted.contains_key(path),
        Refusal::UnknownMount { mount } => !oracle.mounted.contains_key(mount),
        Refusal::MountExists { mount } => match operation {
            Operation::Mount { path, .. } | Operation::CheckMount { path, .. } => {
                let is_nested = path != mount && (matches(mount, path) || matches(path, mount));
                is_nested && oracle.mounted.contains_key(mount)
            }
            _ => false,
        },
        Refusal::UnknownComponent { digest } => digest
            .parse()
            .is_ok_and(|digest| oracle.components.names(digest).is_none()),
        Refusal::UnknownMap { group } => !oracle.maps.exists_for(group),
        Refusal::MapExists { group } => oracle.maps.exists_for(group),
        Refusal::MemberInUse { group, member } => live(oracle, group, member).is_some(),
        Refusal::UnknownMember { group, member } => match operation {
            Operation::Map {
                operation: MapOperation::Report { .. },
                ..
            } => live(oracle, group, member) != Some(session),
            Operation::Kernel(call)
                if let KernelOperation::DeclinePartitions(_)
                | KernelOperation::WithdrawFollowers(_) = **call =>
            {
                live(oracle, group, member) != Some(session)
            }
            _ => live(oracle, group, member).is_none(),
        },
        Refusal::NoNode { path } => tree.now(path).is_none(),
        Refusal::NodeExists { path } => tree.exists(path),
        Refusal::NoParent { path } => !tree.exists(path),
        Refusal::NotEmpty { path } => tree.has_children(path),
        Refusal::BadVersion {
            path,
            expected,
            actual,
        } => expected != actual && tree.now(path).is_some_and(|node| node.version == *actual),
        Refusal::GuardFailed {
            path,
            token,
            current,
        } => {
            let czxid = self::current(oracle, path);
            let identity = &oracle.credential(session).identity;
            let is_shown = access::may_read(oracle.documents.now(), identity, path);
            czxid.filter(|_| is_shown) == *current && czxid != Some(*token)
        }
        Refusal::EphemeralParent { path } => {
            tree.now(path).is_some_and(|node| node.owner.is_some())
        }
        _ => true,
    }
}

/// Returns whether the effects match the outcome of an operation.
fn done(oracle: &Oracle, operation: &Operation, outcome: &Outcome, effects: &[Effect]) -> bool {
    match (operation, outcome) {
        (Operation::Tree(operation), Outcome::Tree(outcome)) => {
            changed(oracle, operation, outcome, effects)
        }
        (Operation::Multi(operations), Outcome::Multi(outcomes)) => {
            operations.len() == outcomes.len()
        }
        (Operation::Sync, Outcome::Synced) => effects.is_empty(),
        (Operation::CloseSession, Outcome::SessionClosed) => true,
        (Operation::Invoke { .. }, Outcome::Invoked(_) | Outcome::Waiting(_)) => true,
        (Operation::Kernel(_), Outcome::Invoked(_)) => true,
        // `conditional` checks a put.
        (Operation::Kernel(call), Outcome::Tree(_) | Outcome::Multi(_)) => {
            matches!(**call, KernelOperation::Put(_))
        }
        (Operation::CancelWait { .. }, Outcome::Cancelled | Outcome::AlreadyCompleted) => true,
        (Operation::AcknowledgeCompletions { .. }, Outcome::Acknowledged) => true,
        (Operation::UploadChunk { .. }, Outcome::ChunkStored) => true,
        (Operation::Install { .. }, Outcome::Installed | Outcome::Waiting(_)) => true,
        (Operation::Mount { .. }, Outcome::Mounted) => true,
        (Operation::CheckMount { .. }, Outcome::MountAccepted(_)) => effects.is_empty(),
        (Operation::Shadow { .. }, Outcome::Waiting(_)) => {
            matches!(effects, [Effect::BeginWait { .. }])
        }
        (
            Operation::Group {
                group,
                member,
                operation: GroupOperation::Forget,
            },
            Outcome::GroupChanged,
        ) => {
            let record = format!("{}/{member}", members_path(group));
            let deletes = |effect: &Effect| matches!(effect, Effect::DeleteNode { path, .. } if *path == record);
            live(oracle, group, member).is_none() && effects.iter().any(deletes)
        }
        (Operation::Group { .. }, Outcome::GroupChanged) => true,
        (
            Operation::Map {
                group,
                operation: MapOperation::Remove,
            },
            Outcome::MapChanged,
        ) => {
            let notes = [
                waiting_path(group),
                on_loss_path(group),
                declined_path(group),
                range_limits_path(group),
                merging_path(group),
                abandoned_merges_path(group),
                hot_keys_path(group),
                PluginUser::Map(group).previous_path(),
            ];
            let is_note = |effect: &Effect| {
                matches!(effect, Effect::DeleteNode { path, .. }
                    if notes.contains(path) || path.starts_with(&origins_path(group)))
            };
            let removes = matches!(effects, [before @ .., Effect::RemoveMap { map }]
                if before.iter().all(is_note) && oracle.maps.groups.get(map) == Some(group));
            removes && !oracle.tree.has_children(&live_path(group))
        }
        (Operation::ZooKeeper(write), Outcome::Written(results)) => {
            write.operations.len() == results.len()
        }
        (Operation::ZooKeeper(write), Outcome::Invoked(echo)) => {
            effects.is_empty() && write.probe_text().map(str::as_bytes) == Some(echo.as_slice())
        }
        (Operation::ZooKeeperCall(_), Outcome::Waiting(_)) => true,
        (Operation::SetDetector { .. }, Outcome::DetectorSet)
        | (Operation::CheckPolicy { .. }, Outcome::Waiting(_)) => true,
        (
            Operation::Map { .. },
            Outcome::MapChanged
            | Outcome::Reported { .. }
            | Outcome::Permitted { .. }
            | Outcome::Planned(_)
            | Outcome::Waiting(_),
        ) => true,
        (Operation::Unmount { path }, Outcome::Unmounted) => {
            matches!(effects.last(), Some(Effect::RemoveMount { mount }) if oracle.mounts.get(mount) == Some(path))
        }
        (Operation::RemoveComponent { .. }, Outcome::ComponentRemoved) => true,
        _ => false,
    }
}

/// Returns whether the effects match the outcome of an operation on the tree.
fn changed(
    oracle: &Oracle,
    operation: &TreeOperation,
    outcome: &TreeOutcome,
    effects: &[Effect],
) -> bool {
    let as_expected = |path: &str, expected: &Option<u64>| {
        let node = oracle.tree.now(path);
        node.is_some_and(|node| expected.is_none_or(|version| version == node.version))
    };
    // The plugin of a mount gets an event, and `written` checks the attributes.
    let is_mounted = oracle
        .mounted
        .keys()
        .any(|of| matches(of, operation.path()));
    let is_aside = |effect: &Effect| match effect {
        Effect::QueueEvent { .. } | Effect::DequeueEvents { .. } => is_mounted,
        Effect::SetAttributes { .. } => matches!(operation, TreeOperation::Write(_)),
        _ => false,
    };
    let own = effects.iter().rposition(|effect| !is_aside(effect));
    let effects = &effects[..own.map_or(0, |last| last + 1)];
    match (operation, outcome) {
        (TreeOperation::Write(write), _) => {
            let (path, data) = (write.path.as_str(), write.data.as_slice());
            let plain = match write.mode {
                WriteMode::Create(kind) => TreeOperation::create(path, data, kind),
                WriteMode::Restore => TreeOperation::create(path, data, NodeKind::PERSISTENT),
                WriteMode::Set { expected } => TreeOperation::set(path, data, expected),
            };
            changed(oracle, &plain, outcome, effects)
        }
        (TreeOperation::Check { path, expected }, TreeOutcome::Checked) => {
            as_expected(path, expected) && effects.is_empty()
        }
        (TreeOperation::Create { path, data, kind }, TreeOutcome::Created { sequence }) => {
            creates(effects, path, data, *kind, *sequence)
        }
        (
            TreeOperation::Set {
                path,
                data,
                expected,
            },
            TreeOutcome::Set { version: after },
        ) => {
            let sets = |effect: &Effect| {
                matches!(effect, Effect::SetNode { path: set, data: to, version }
                    if set == path && to == data && version == after)
            };
            as_expected(path, expected) && effects.len() == 1 && effects.iter().any(sets)
        }
        (TreeOperation::Delete { path, expected }, TreeOutcome::Deleted) => {
            let deletes = |effect: &Effect| matches!(effect, Effect::DeleteNode { path: deleted, .. } if deleted == path);
            as_expected(path, expected) && effects.len() == 1 && effects.iter().any(deletes)
        }
        _ => false,
    }
}

fn creates(
    effects: &[Effect],
    path: &str,
    data: &[u8],
    kind: NodeKind,
    sequence: Option<u64>,
) -> bool {
    let name = match sequence {
        Some(number) => format!("{path}{number:020}"),
        None => path.to_owned(),
    };
    let created = |effect: &Effect| {
        matches!(effect, Effect::CreateNode { path: created, data: with, owner, .. }
            if *created == name && with == data && owner.is_some() == kind.ephemeral)
    };
    sequence.is_some() == kind.sequential && effects.len() == 1 && effects.iter().any(created)
}
