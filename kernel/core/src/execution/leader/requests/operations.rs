//! Operations that the kernel executes itself.

use folkmoot_proto::client::{Guard, KernelOperation, Operation, Request};
use folkmoot_proto::effect::{Effect, MountEvent, SessionEnd, WaitEndCause};
use folkmoot_proto::group::check_name;
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::released::malformed_call;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::session::SkipEvent;
use folkmoot_proto::{MountId, RequestId, SessionId, Ticket};

use crate::access::Permitted;
use crate::mutation::{self, Mutation};
use crate::partitions;
use crate::state::{
    LEVEL_OF_FAILURES, LEVEL_OF_GROUP_CHANGES, LEVEL_OF_RANGES, LEVEL_OF_REMOVALS,
    LEVEL_OF_REPLICA_STATES, View,
};
use crate::transaction::sessions::advance_end;
use crate::transaction::tree::{self, check_count, parse};
use crate::transaction::{
    TransactionBuilder, access, below_mounts, cluster, components, detectors, groups, import,
    policies, previous, revocations, succession, zookeeper,
};

/// Executes an operation that needs no guest, and whose guards hold. After a refusal, the caller
/// rolls the draft back.
pub(in crate::execution::leader) fn execute(
    draft: &mut TransactionBuilder,
    session: SessionId,
    request: Permitted<Request>,
) -> Result<Outcome, Refusal> {
    let Request {
        id: request,
        ref guards,
        operation,
        ..
    } = request.into_inner();
    match operation {
        Operation::Tree(operation) => write(draft, guards, |draft| {
            tree::execute(draft, session, operation).map(Outcome::Tree)
        }),
        Operation::Multi(operations) => write(draft, guards, |draft| {
            tree::multi(operations, |one| tree::execute(draft, session, one)).map(Outcome::Multi)
        }),
        Operation::Kernel(operation) => kernel_operation(draft, (session, request), *operation),
        Operation::Sync => Ok(Outcome::Synced),
        Operation::CancelWait { request } => cancel_wait(draft, session, request),
        Operation::AcknowledgeCompletions { tickets } => acknowledge(draft, session, tickets),
        Operation::CloseSession => {
            let (expired, request) = (false, Some(request));
            advance_end(draft, session, SessionEnd { expired, request })?;
            Ok(Outcome::SessionClosed)
        }
        Operation::UploadChunk {
            digest,
            size,
            offset,
            data,
        } => components::take_chunk(draft, session, digest, (size, offset), data),
        Operation::Install { digest, name } => {
            components::begin_install(draft, session, request, digest, name)
        }
        Operation::Unmount { path } => unmount(draft, &path),
        Operation::RemoveComponent { digest } => components::remove(draft, session, digest),
        Operation::Group {
            group,
            member,
            operation,
        } => groups::execute(draft, session, (&group, &member), operation),
        Operation::Map { group, operation } => {
            partitions::execute(draft, (session, request), &group, operation)
        }
        Operation::SetDetector { group, choice } => {
            detectors::choose(draft, &group, choice.as_ref())
        }
        Operation::ZooKeeper(login) if login.login_user().is_some() => {
            access::log_in(draft, session, login.login_user().unwrap_or_default())
        }
        Operation::ZooKeeper(operations) => {
            let guards: Vec<_> = zookeeper::guards(&operations)
                .chain(guards.iter().cloned())
                .collect();
            write(draft, &guards, |draft| {
                zookeeper::execute(draft, session, *operations)
            })
        }
        Operation::CheckPolicy { choice } => policies::begin_try(draft, (session, request), choice),
        call @ (Operation::Invoke { .. }
        | Operation::ZooKeeperCall(_)
        | Operation::Mount { .. }
        | Operation::CheckMount { .. }
        | Operation::Shadow { .. }) => panic!("{call:?} is not a native operation"),
    }
}

fn kernel_operation(
    draft: &mut TransactionBuilder,
    (session, request): (SessionId, RequestId),
    operation: KernelOperation,
) -> Result<Outcome, Refusal> {
    operation.check_items()?;
    match operation {
        KernelOperation::Revoke(revoke) => revocations::revoke(draft, revoke),
        KernelOperation::Expire(expire) => revocations::expire(draft, session, expire),
        KernelOperation::RemoveName(name) => components::remove_name(draft, session, &name),
        KernelOperation::SkipEvent(skip) => skip_event(draft, &skip),
        KernelOperation::AmendCluster(amendment) => cluster::amend(draft, *amendment),
        KernelOperation::ReplacePlugin(call) => panic!("{call:?} is not a native operation"),
        KernelOperation::SetAccess { json } => access::set(draft, session, &json),
        KernelOperation::AddPartitions(add) => change_group(draft, &add.group.clone(), |draft| {
            partitions::requests::names::add(draft, add)
        }),
        KernelOperation::DropPartitions(drop) => change_group(draft, &drop.group, |draft| {
            partitions::requests::names::drop(draft, &drop)
        }),
        KernelOperation::ConfigureGroup(new) => change_group(draft, &new.group, |draft| {
            groups::configure(draft, &new.group, new.config).map(|()| new.config)
        }),
        KernelOperation::DeclinePartitions(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_FAILURES)?;
            partitions::requests::declines::execute(draft, session, &call)
        }),
        KernelOperation::CordonMember(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_FAILURES)?;
            groups::cordon(draft, &call).map(|()| call.cordoned)
        }),
        KernelOperation::RemoveGroup(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_REMOVALS)?;
            partitions::remove_group(draft, &call.group)
        }),
        KernelOperation::ImportAdvance(floor) => import::advance(draft, floor),
        KernelOperation::ImportApply(call) => import::apply(draft, *call),
        KernelOperation::TransferSubtree(call) => import::sides::transfer(draft, *call),
        KernelOperation::ImportCopy(nodes) => import::copy_nodes(draft, nodes),
        KernelOperation::ImportRemove(paths) => import::remove_nodes(draft, &paths),
        KernelOperation::ImportCompare(nodes) => import::compare(draft, &nodes),
        KernelOperation::LimitRanges(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_RANGES)?;
            partitions::ranges::limit(draft, &call)
        }),
        KernelOperation::SplitRange(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_RANGES)?;
            partitions::ranges::request_split(draft, &call)
        }),
        KernelOperation::MergeRanges(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_RANGES)?;
            partitions::ranges::merges::request(draft, &call)
        }),
        KernelOperation::SetOnLoss(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_REPLICA_STATES)?;
            partitions::requests::loss::set(draft, &call)
        }),
        KernelOperation::AcceptLoss(call) => change_group(draft, &call.group, |draft| {
            revocations::check_level(draft.view(), LEVEL_OF_REPLICA_STATES)?;
            partitions::requests::loss::accept(draft, &call)
        }),
        KernelOperation::EnsureMap(call) => {
            let ensured = partitions::requests::ensure::execute(draft, (session, request), *call)?;
            let reply = Ok(Outcome::Invoked(groups::json(&ensured)));
            draft.check_reply(&reply).and(reply)
        }
        KernelOperation::Unknown { .. } => Err(KernelRefusal::UnknownOperation.into()),
        KernelOperation::Malformed { operation, payload } => {
            Err(malformed_call(&operation, &payload).into())
        }
    }
}

/// Changes a group or its map, and replies with the result as JSON.
fn change_group<T: serde::Serialize>(
    draft: &mut TransactionBuilder,
    group: &str,
    change: impl FnOnce(&mut TransactionBuilder) -> Result<T, Refusal>,
) -> Result<Outcome, Refusal> {
    revocations::check_level(draft.view(), LEVEL_OF_GROUP_CHANGES)?;
    check_name("group", group).map_err(groups::bad_member)?;
    let reply = Ok(Outcome::Invoked(groups::json(&change(draft)?)));
    draft.check_reply(&reply).and(reply)
}

/// Executes a client's writes to nodes, and notifies the plugins that these belong to.
fn write(
    draft: &mut TransactionBuilder,
    guards: &[Guard],
    body: impl FnOnce(&mut TransactionBuilder) -> Result<Outcome, Refusal>,
) -> Result<Outcome, Refusal> {
    let receipts = below_mounts::receipts(draft.view(), guards);
    let reply = Ok(body(draft)?);
    import::sides::check_open(draft)?;
    below_mounts::notify(draft, &receipts)?;
    draft.check_results(&reply).and(reply)
}

fn cancel_wait(
    draft: &mut TransactionBuilder,
    session: SessionId,
    request: RequestId,
) -> Result<Outcome, Refusal> {
    let Some(wait) = draft.view().wait_of_request(session, request).cloned() else {
        return Ok(Outcome::AlreadyCompleted);
    };
    draft.end_wait(&wait, WaitEndCause::Cancelled, Refusal::WaitCancelled)?;
    Ok(Outcome::Cancelled)
}

/// Drops acknowledged completions. One that does not exist was acknowledged before.
fn acknowledge(
    draft: &mut TransactionBuilder,
    session: SessionId,
    mut tickets: Vec<Ticket>,
) -> Result<Outcome, Refusal> {
    let waits_max = usize::try_from(draft.view().limits().session_waits_max).unwrap_or(usize::MAX);
    check_count("tickets of an acknowledgement", tickets.len(), waits_max)?;
    tickets.sort_unstable();
    tickets.dedup();
    tickets.retain(|ticket| draft.view().completion(session, *ticket).is_some());
    if !tickets.is_empty() {
        draft.effect(Effect::DropCompletions { session, tickets })?;
    }
    Ok(Outcome::Acknowledged)
}

fn find_mount(draft: &TransactionBuilder, path: &str) -> Result<MountId, Refusal> {
    let path = parse(path)?;
    let mount = draft.view().mount_at(path.as_str()).map(|mount| mount.id);
    mount.ok_or_else(|| Refusal::UnknownMount {
        mount: path.to_string(),
    })
}

/// Drops a mount's next event. The plugin then learns from its nodes what has happened, for example
/// that a lock is free (rule R12).
fn skip_event(draft: &mut TransactionBuilder, skip: &SkipEvent) -> Result<Outcome, Refusal> {
    let mount = find_mount(draft, &skip.mount)?;
    let next = draft.view().first_event(mount);
    let is_named =
        |next: &&MountEvent| next.id() == skip.event || mutation::is_on(Mutation::SkipAnyEvent);
    let Some(event) = next.filter(is_named) else {
        let next = next.map_or_else(|| "none".to_owned(), MountEvent::describe);
        return Err(KernelRefusal::UnknownEvent { next }.into());
    };
    // A plugin that fails for `resync` would otherwise never get a later event.
    let needs_resync =
        *event != MountEvent::Resync && !mutation::is_on(Mutation::SkipWithoutResync);
    draft.effect(Effect::DequeueEvents { mount, count: 1 })?;
    if needs_resync {
        draft.queue_event(mount, MountEvent::Resync)?;
    }
    Ok(Outcome::Invoked(b"{}".to_vec()))
}

/// Removes a mount and ends its waits. Its nodes stay.
fn unmount(draft: &mut TransactionBuilder, path: &str) -> Result<Outcome, Refusal> {
    let mount = find_mount(draft, path)?;
    for ticket in draft.view().waits_of_mount(mount) {
        if let Some(wait) = draft.view().wait(ticket).cloned() {
            draft.end_wait(&wait, WaitEndCause::MountRemoved, Refusal::MountRemoved)?;
        }
    }
    previous::forget(draft, PluginUser::Mount(mount))?;
    succession::record_removal(draft, path)?;
    draft.effect(Effect::RemoveMount { mount })?;
    Ok(Outcome::Unmounted)
}
