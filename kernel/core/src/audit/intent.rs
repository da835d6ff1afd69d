//! The description of a request, for a transaction whose effects do not show it.

use folkmoot_proto::access::{ClusterPart, Target};
use folkmoot_proto::client::{KernelOperation, Operation, Step, TreeOperation, WriteMode};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::intent::Intent;
use folkmoot_proto::partition::{EnsureMap, MapOperation, on_loss_path, range_limits_path};
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::reply::{Outcome, Reply, TreeOutcome};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::WriteOperation;

use crate::mutation::{self, Mutation};

/// Returns whether a transaction with this reply needs its intent.
pub(crate) fn is_needed(reply: &Reply) -> bool {
    !mutation::is_on(Mutation::NoIntent)
        && !matches!(
            reply,
            Ok(
                Outcome::Tree(TreeOutcome::Created { .. } | TreeOutcome::Set { .. })
                    | Outcome::Tree(TreeOutcome::Deleted)
                    | Outcome::Multi(_)
                    | Outcome::Written(_)
                    | Outcome::Synced
                    | Outcome::Acknowledged
                    | Outcome::SessionClosed
            )
        )
}

pub(super) fn group_target(group: &str) -> String {
    Target::Group(group).text().into_owned()
}

/// Describes a request in `intent`, before its execution consumes it. For writes to nodes, this
/// allocates nothing.
pub(crate) fn describe(request: &Operation, intent: &mut Intent) {
    let mut set = |operation, name: &str, target: Option<&str>| intent.set(operation, name, target);
    match request {
        Operation::Tree(one) => set(tree_operation_name(one), "", Some(one.path())),
        Operation::Multi(all) => intent.set("multi", "", all.iter().map(TreeOperation::path)),
        Operation::ZooKeeper(login) if login.login_user().is_some() => {
            set("login", login.login_user().unwrap_or_default(), None);
        }
        Operation::ZooKeeper(probe) if probe.probe_text().is_some() => {
            set("resume-session", "", None);
        }
        Operation::ZooKeeper(write) => {
            let described = write.operations.iter().map(zookeeper_name_and_path);
            let operation = match write.operations.as_slice() {
                [one] => zookeeper_name_and_path(one).0,
                _ => "multi",
            };
            intent.set(operation, "", described.filter_map(|(_, path)| path));
        }
        Operation::Sync => set("sync", "", None),
        Operation::Kernel(operation) => describe_kernel_operation(operation, intent),
        Operation::Invoke {
            mount, operation, ..
        } => set("call", operation, Some(mount)),
        Operation::ZooKeeperCall(call) => set("call", &call.operation, Some(&call.mount)),
        Operation::CancelWait { .. } => set("cancel-wait", "", None),
        Operation::AcknowledgeCompletions { .. } => set("acknowledge", "", None),
        Operation::CloseSession => set("close-session", "", None),
        Operation::UploadChunk { digest, .. } => set("upload", &digest.to_string(), None),
        Operation::Install { digest, name } => {
            let target = Target::Plugin(name).text();
            set("install", &digest.to_string(), Some(&target));
        }
        Operation::Mount { path, digest, .. } => set("mount", &digest.to_string(), Some(path)),
        Operation::CheckMount { path, digest, .. } => {
            set("check-mount", &digest.to_string(), Some(path));
        }
        Operation::Unmount { path } => set("unmount", "", Some(path)),
        Operation::RemoveComponent { digest } => set("uninstall", &digest.to_string(), None),
        Operation::Group {
            group,
            member,
            operation,
        } => set(
            group_operation_name(operation),
            member,
            Some(&group_target(group)),
        ),
        Operation::Map { group, operation } => {
            set(
                "partitions",
                map_operation_name(operation),
                Some(&group_target(group)),
            );
        }
        Operation::SetDetector { group, choice } => {
            let digest = choice.as_ref().map(|choice| choice.digest.to_string());
            let target = detector_target(group);
            set("set-detector", &digest.unwrap_or_default(), Some(&target));
        }
        Operation::CheckPolicy { choice } => set("check-policy", &choice.digest.to_string(), None),
        Operation::Shadow { mount, digest, .. } => {
            let target = match mount.starts_with('/') {
                true => mount.clone(),
                false => detector_target(mount),
            };
            set("shadow", &digest.to_string(), Some(&target));
        }
    }
}

fn describe_kernel_operation(operation: &KernelOperation, intent: &mut Intent) {
    let call = operation.name();
    let mut set = |operation, name: &str, target: Option<&str>| intent.set(operation, name, target);
    match operation {
        KernelOperation::Put(put) => set(call, "", Some(&put.path)),
        KernelOperation::Txn(txn) => {
            let compared = txn.comparisons.iter().map(|it| it.path.as_str());
            intent.set(call, "", compared.chain(txn.steps().map(Step::path)));
        }
        KernelOperation::Revoke(revoke) => set(call, "", Some(&revoke.path)),
        KernelOperation::Expire(expire) => set(call, &expire.session.to_string(), None),
        KernelOperation::RemoveName(removed) => {
            let target = Target::Plugin(&removed.name).text();
            set("uninstall", &removed.digest.to_string(), Some(&target));
        }
        KernelOperation::SkipEvent(skip) => set(call, &skip.event, Some(&skip.mount)),
        KernelOperation::ReplacePlugin(it) => {
            let digest = it.replacement.digest.to_string();
            set(name_replacement(&it.replacement), &digest, Some(&it.mount));
        }
        KernelOperation::ChangePlugin(it) => describe_change(it, intent),
        KernelOperation::SetAccess { .. } => {
            set(call, "", Some(&Target::Cluster(ClusterPart::Access).text()));
        }
        KernelOperation::AmendCluster(amendment) => {
            let target = Target::Cluster(ClusterPart::Servers).text();
            set(call, &amendment.describe(), Some(&target));
        }
        KernelOperation::AddPartitions(add) => {
            set("partitions", "add", Some(&group_target(&add.group)))
        }
        KernelOperation::DropPartitions(drop) => {
            set("partitions", "drop", Some(&group_target(&drop.group)))
        }
        KernelOperation::DeclinePartitions(call) => {
            set("partitions", "decline", Some(&group_target(&call.group)))
        }
        KernelOperation::CordonMember(it) => {
            let operation = if it.cordoned { "cordon" } else { "uncordon" };
            set(operation, &it.member, Some(&group_target(&it.group)))
        }
        KernelOperation::LimitRanges(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::SplitRange(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::MergeRanges(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::EnsureMap(it) => describe_ensure(it, intent),
        KernelOperation::DeclareMap(it) => describe_ensure(&it.map, intent),
        KernelOperation::ChooseReplica(it) => {
            set(call, &it.member, Some(&group_target(&it.loss.group)))
        }
        KernelOperation::WithdrawFollowers(it) => {
            set("partitions", "withdraw", Some(&group_target(&it.group)))
        }
        KernelOperation::SetOnLoss(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::AcceptLoss(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::RemoveGroup(it) => set(call, "", Some(&group_target(&it.group))),
        KernelOperation::ConfigureGroup(configure) => {
            set(call, "", Some(&group_target(&configure.group)))
        }
        KernelOperation::TransferSubtree(it) => {
            let side = it.to.map(|side| format!("{side:?}").to_lowercase());
            set(call, &side.unwrap_or_default(), Some(&it.root));
        }
        KernelOperation::ImportAdvance(_)
        | KernelOperation::ImportCopy(_)
        | KernelOperation::ImportApply(_)
        | KernelOperation::ImportRemove(_)
        | KernelOperation::ImportCompare(_) => set(call, "", None),
        KernelOperation::Unknown { .. } | KernelOperation::Malformed { .. } => {
            set("call", call, Some(KERNEL))
        }
    }
}

const fn name_replacement(replacement: &Replacement) -> &'static str {
    match replacement.dry_run {
        true => "check-mount",
        false => "mount",
    }
}

/// The capabilities are targets, so that a refused attempt to change them shows too.
fn describe_change(call: &ChangePlugin, intent: &mut Intent) {
    let allowed = call.allow.iter().map(|text| format!("allow:{text}"));
    let withdrawn = call.withdraw.iter().map(|text| format!("withdraw:{text}"));
    let capabilities = Vec::from_iter(allowed.chain(withdrawn));
    let targets = [&call.mount].into_iter().chain(&capabilities);
    intent.set(
        name_replacement(&call.replacement),
        &call.replacement.digest.to_string(),
        targets.map(String::as_str),
    );
}

/// The limits and the action on loss are targets, so that a refused attempt to change them shows too.
fn describe_ensure(call: &EnsureMap, intent: &mut Intent) {
    let name = match &call.layout {
        Some(_) if call.only_new => "create",
        None if call.if_policy.is_none() => "configure",
        _ => "ensure",
    };
    let (group, new) = (call.group.as_str(), &call.settings);
    let names_limits = new.fixed_ranges || new.min_partitions.or(new.max_partitions).is_some();
    let targets = [
        Some(group_target(group)),
        new.on_loss.map(|_| on_loss_path(group)),
        names_limits.then(|| range_limits_path(group)),
    ];
    intent.set(
        "partitions",
        name,
        targets.iter().flatten().map(String::as_str),
    );
}

/// Returns the target of a group, where an empty name stands for the default detector.
fn detector_target(group: &str) -> String {
    match group {
        "" => Target::Cluster(ClusterPart::Detector).text().into_owned(),
        group => group_target(group),
    }
}

fn tree_operation_name(operation: &TreeOperation) -> &'static str {
    match operation {
        TreeOperation::Check { .. } => "check",
        TreeOperation::Create { .. } => "create",
        TreeOperation::Set { .. } => "set",
        TreeOperation::Delete { .. } => "delete",
        TreeOperation::Write(write) => match write.mode {
            WriteMode::Create(_) | WriteMode::Restore => "create",
            WriteMode::Set { .. } => "set",
        },
    }
}

fn zookeeper_name_and_path(operation: &WriteOperation) -> (&'static str, Option<&str>) {
    match operation {
        WriteOperation::Create(new) => ("create", Some(&new.path)),
        WriteOperation::Delete { path, .. } => ("delete", Some(path)),
        WriteOperation::Set { path, .. } => ("set", Some(path)),
        WriteOperation::SetAcl { path, .. } => ("set-acl", Some(path)),
        WriteOperation::Check { path, .. } => ("check", Some(path)),
        WriteOperation::Copy(new) => ("import-copy", Some(&new.path)),
        WriteOperation::CountChildren { path, .. } => ("import-copy", Some(path)),
        WriteOperation::Refused(_) => ("unknown", None),
    }
}

const fn group_operation_name(operation: &GroupOperation) -> &'static str {
    match operation {
        GroupOperation::Join { .. } => "join",
        GroupOperation::Leave => "leave",
        GroupOperation::Drain { drain: true } => "drain",
        GroupOperation::Drain { drain: false } => "undrain",
        GroupOperation::Report { .. } => "report",
        GroupOperation::Forget => "forget",
    }
}

const fn map_operation_name(operation: &MapOperation) -> &'static str {
    match operation {
        MapOperation::Create { .. } => "create",
        MapOperation::Configure { .. } => "configure",
        MapOperation::Remove => "remove",
        MapOperation::Change { .. } => "change",
        MapOperation::Move { .. } => "move",
        MapOperation::CancelMove { .. } => "cancel-move",
        MapOperation::Freeze { frozen: true } => "freeze",
        MapOperation::Freeze { frozen: false } => "unfreeze",
        MapOperation::Approve => "approve",
        MapOperation::Split { .. } => "split",
        MapOperation::Plan { .. } => "plan",
        MapOperation::Permit { .. } => "permit",
        MapOperation::Report { .. } => "report",
        MapOperation::Label { .. } => "label",
    }
}
