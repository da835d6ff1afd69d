//! Operations that the kernel executes itself.

use folkmoot_proto::client::{Guard, KernelOperation, Operation, Request};
use folkmoot_proto::effect::{Effect, MountEvent, SessionEnd, WaitEndCause};
use folkmoot_proto::group::check_name;
use folkmoot_proto::partition::{EnsureMap, MapData};
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::released::malformed_call;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::session::SkipEvent;
use folkmoot_proto::{MountId, RequestId, SessionId, Ticket};

use crate::access::Permitted;
use crate::mutation::{self, Mutation};
use crate::partitions;
use crate::state::View;
use crate::transaction::sessions::advance_end;
use crate::transaction::tree::{self, check_count, parse};
use crate::transaction::{
    TransactionBuilder, access, below_mounts, capabilities, cluster, components, conditional,
    detectors, groups, import, policies, previous, revocations, succession, zookeeper,
};

/// Executes an operation that needs no guest, and whose guards hold, and whose feature level the cluster has.
/// After a refusal, the caller rolls the transaction back.
pub(in crate::execution::leader) fn execute(
    builder: &mut TransactionBuilder,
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
        Operation::Tree(operation) => write(builder, guards, |builder| {
            tree::execute(builder, session, operation).map(Outcome::Tree)
        }),
        Operation::Multi(operations) => write(builder, guards, |builder| {
            tree::multi(operations, |one| tree::execute(builder, session, one)).map(Outcome::Multi)
        }),
        Operation::Kernel(operation) => {
            kernel_operation(builder, (session, request), guards, *operation)
        }
        Operation::Sync => Ok(Outcome::Synced),
        Operation::CancelWait { request } => cancel_wait(builder, session, request),
        Operation::AcknowledgeCompletions { tickets } => acknowledge(builder, session, tickets),
        Operation::CloseSession => {
            let (expired, request) = (false, Some(request));
            advance_end(builder, session, SessionEnd { expired, request })?;
            Ok(Outcome::SessionClosed)
        }
        Operation::UploadChunk {
            digest,
            size,
            offset,
            data,
        } => components::take_chunk(builder, session, digest, (size, offset), data),
        Operation::Install { digest, name } => {
            components::begin_install(builder, session, request, digest, name)
        }
        Operation::Unmount { path } => unmount(builder, &path),
        Operation::RemoveComponent { digest } => components::remove(builder, session, digest),
        Operation::Group {
            group,
            member,
            operation,
        } => groups::execute(builder, session, (&group, &member), operation),
        Operation::Map { group, operation } => {
            partitions::execute(builder, (session, request), &group, operation)
        }
        Operation::SetDetector { group, choice } => {
            detectors::choose(builder, &group, choice.as_ref())
        }
        Operation::ZooKeeper(login) if login.login_user().is_some() => {
            access::log_in(builder, session, login.login_user().unwrap_or_default())
        }
        Operation::ZooKeeper(probe) if probe.probe_text().is_some() => {
            let text = probe.probe_text().unwrap_or_default();
            Ok(Outcome::Invoked(text.as_bytes().to_vec()))
        }
        Operation::ZooKeeper(operations) => {
            let guards: Vec<_> = zookeeper::guards(&operations)
                .chain(guards.iter().cloned())
                .collect();
            write(builder, &guards, |builder| {
                zookeeper::execute(builder, session, *operations)
            })
        }
        Operation::CheckPolicy { choice } => {
            policies::begin_try(builder, (session, request), choice)
        }
        call @ (Operation::Invoke { .. }
        | Operation::ZooKeeperCall(_)
        | Operation::Mount { .. }
        | Operation::CheckMount { .. }
        | Operation::Shadow { .. }) => panic!("{call:?} is not a native operation"),
    }
}

fn kernel_operation(
    builder: &mut TransactionBuilder,
    (session, request): (SessionId, RequestId),
    guards: &[Guard],
    operation: KernelOperation,
) -> Result<Outcome, Refusal> {
    operation.check_items()?;
    match operation {
        KernelOperation::Put(put) => write(builder, guards, |builder| {
            conditional::put_alone(builder, session, *put)
        }),
        KernelOperation::Txn(txn) => write(builder, guards, |builder| {
            conditional::execute(builder, session, *txn)
        }),
        KernelOperation::Revoke(revoke) => revocations::revoke(builder, revoke),
        KernelOperation::Expire(expire) => revocations::expire(builder, session, expire),
        KernelOperation::RemoveName(name) => components::remove_name(builder, session, &name),
        KernelOperation::SkipEvent(skip) => skip_event(builder, &skip),
        KernelOperation::AmendCluster(amendment) => cluster::amend(builder, *amendment),
        KernelOperation::ReplacePlugin(_) | KernelOperation::ChangePlugin(_) => {
            panic!("{operation:?} is not a native operation")
        }
        KernelOperation::SetAccess { json } => access::set(builder, session, &json),
        KernelOperation::AddPartitions(add) => {
            change_group(builder, &add.group.clone(), |builder| {
                partitions::requests::names::add(builder, add)
            })
        }
        KernelOperation::DropPartitions(drop) => change_group(builder, &drop.group, |builder| {
            partitions::requests::names::drop(builder, &drop)
        }),
        KernelOperation::ConfigureGroup(new) => change_group(builder, &new.group, |builder| {
            groups::configure(builder, &new.group, new.config).map(|()| new.config)
        }),
        KernelOperation::DeclinePartitions(call) => change_group(builder, &call.group, |builder| {
            partitions::requests::declines::execute(builder, session, &call)
        }),
        KernelOperation::CordonMember(call) => change_group(builder, &call.group, |builder| {
            groups::cordon(builder, &call).map(|()| call.cordoned)
        }),
        KernelOperation::RemoveGroup(call) => change_group(builder, &call.group, |builder| {
            partitions::remove_group(builder, &call.group)
        }),
        KernelOperation::ImportAdvance(floor) => import::advance(builder, floor),
        KernelOperation::ImportApply(call) => import::apply(builder, *call),
        KernelOperation::TransferSubtree(call) => import::sides::transfer(builder, *call),
        KernelOperation::ImportCopy(nodes) => import::copy_nodes(builder, nodes),
        KernelOperation::ImportRemove(paths) => import::remove_nodes(builder, &paths),
        KernelOperation::ImportCompare(nodes) => import::compare(builder, &nodes),
        KernelOperation::LimitRanges(call) => change_group(builder, &call.group, |builder| {
            partitions::ranges::limit(builder, &call)
        }),
        KernelOperation::SplitRange(call) => change_group(builder, &call.group, |builder| {
            partitions::ranges::request_split(builder, &call)
        }),
        KernelOperation::MergeRanges(call) => change_group(builder, &call.group, |builder| {
            partitions::ranges::merges::request(builder, &call)
        }),
        KernelOperation::SetOnLoss(call) => change_group(builder, &call.group, |builder| {
            partitions::requests::loss::set(builder, &call)
        }),
        KernelOperation::AcceptLoss(call) => change_group(builder, &call.group, |builder| {
            partitions::requests::loss::accept(builder, &call, None)
        }),
        KernelOperation::ChooseReplica(call) => {
            change_group(builder, &call.loss.group, |builder| {
                partitions::requests::loss::accept(builder, &call.loss, Some(&call.member))
            })
        }
        KernelOperation::WithdrawFollowers(call) => change_group(builder, &call.group, |builder| {
            partitions::requests::withdrawals::execute(builder, session, &call)
        }),
        KernelOperation::EnsureMap(call) => {
            ensure_map(builder, (session, request), *call, MapData::default())
        }
        KernelOperation::DeclareMap(call) => {
            ensure_map(builder, (session, request), call.map, call.data)
        }
        KernelOperation::Unknown { .. } => Err(KernelRefusal::UnknownOperation.into()),
        KernelOperation::Malformed { operation, payload } => {
            Err(malformed_call(&operation, &payload).into())
        }
    }
}

fn ensure_map(
    builder: &mut TransactionBuilder,
    creator: (SessionId, RequestId),
    call: EnsureMap,
    data: MapData,
) -> Result<Outcome, Refusal> {
    let ensured = partitions::requests::ensure::execute(builder, creator, call, data)?;
    let reply = Ok(Outcome::Invoked(groups::json(&ensured)));
    builder.check_reply(&reply).and(reply)
}

/// Changes a group or its map, and replies with the result as JSON.
fn change_group<T: serde::Serialize>(
    builder: &mut TransactionBuilder,
    group: &str,
    change: impl FnOnce(&mut TransactionBuilder) -> Result<T, Refusal>,
) -> Result<Outcome, Refusal> {
    check_name("group", group).map_err(groups::bad_member)?;
    let reply = Ok(Outcome::Invoked(groups::json(&change(builder)?)));
    builder.check_reply(&reply).and(reply)
}

/// Executes a client's writes to nodes, and notifies the plugins that these belong to.
fn write(
    builder: &mut TransactionBuilder,
    guards: &[Guard],
    body: impl FnOnce(&mut TransactionBuilder) -> Result<Outcome, Refusal>,
) -> Result<Outcome, Refusal> {
    let receipts = below_mounts::receipts(builder.view(), guards);
    let reply = Ok(body(builder)?);
    import::sides::check_open(builder)?;
    below_mounts::notify(builder, &receipts)?;
    builder.check_results(&reply).and(reply)
}

fn cancel_wait(
    builder: &mut TransactionBuilder,
    session: SessionId,
    request: RequestId,
) -> Result<Outcome, Refusal> {
    let Some(wait) = builder.view().wait_of_request(session, request).cloned() else {
        return Ok(Outcome::AlreadyCompleted);
    };
    builder.end_wait(&wait, WaitEndCause::Cancelled, Refusal::WaitCancelled)?;
    Ok(Outcome::Cancelled)
}

/// Drops acknowledged completions. One that does not exist was acknowledged before.
fn acknowledge(
    builder: &mut TransactionBuilder,
    session: SessionId,
    mut tickets: Vec<Ticket>,
) -> Result<Outcome, Refusal> {
    let waits_max =
        usize::try_from(builder.view().limits().session_waits_max).unwrap_or(usize::MAX);
    check_count("tickets of an acknowledgement", tickets.len(), waits_max)?;
    tickets.sort_unstable();
    tickets.dedup();
    tickets.retain(|ticket| builder.view().completion(session, *ticket).is_some());
    if !tickets.is_empty() {
        builder.effect(Effect::DropCompletions { session, tickets })?;
    }
    Ok(Outcome::Acknowledged)
}

fn find_mount(builder: &TransactionBuilder, path: &str) -> Result<MountId, Refusal> {
    let path = parse(path)?;
    let mount = builder.view().mount_at(path.as_str()).map(|mount| mount.id);
    mount.ok_or_else(|| Refusal::UnknownMount {
        mount: path.to_string(),
    })
}

/// Drops a mount's next event. The plugin then learns from its nodes what has happened, for example
/// that a lock is free (rule R12).
fn skip_event(builder: &mut TransactionBuilder, skip: &SkipEvent) -> Result<Outcome, Refusal> {
    let mount = find_mount(builder, &skip.mount)?;
    let next = builder.view().first_event(mount);
    let is_named =
        |next: &&MountEvent| next.id() == skip.event || mutation::is_on(Mutation::SkipAnyEvent);
    let Some(event) = next.filter(is_named) else {
        let next = next.map_or_else(|| "none".to_owned(), MountEvent::describe);
        return Err(KernelRefusal::UnknownEvent { next }.into());
    };
    // A plugin that fails for `resync` would otherwise never get a later event.
    let needs_resync =
        *event != MountEvent::Resync && !mutation::is_on(Mutation::SkipWithoutResync);
    builder.effect(Effect::DequeueEvents { mount, count: 1 })?;
    if needs_resync {
        builder.queue_event(mount, MountEvent::Resync)?;
    }
    Ok(Outcome::Invoked(b"{}".to_vec()))
}

/// Removes a mount and ends its waits. Its nodes stay.
fn unmount(builder: &mut TransactionBuilder, path: &str) -> Result<Outcome, Refusal> {
    let mount = find_mount(builder, path)?;
    for ticket in builder.view().waits_of_mount(mount) {
        if let Some(wait) = builder.view().wait(ticket).cloned() {
            builder.end_wait(&wait, WaitEndCause::MountRemoved, Refusal::MountRemoved)?;
        }
    }
    previous::forget(builder, PluginUser::Mount(mount))?;
    capabilities::forget(builder, mount)?;
    succession::record_removal(builder, path)?;
    builder.effect(Effect::RemoveMount { mount })?;
    Ok(Outcome::Unmounted)
}
