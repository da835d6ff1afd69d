//! The description of a request, for a transaction whose effects do not show it.

use folkmoot_proto::access::{ClusterPart, SET_ACCESS, Target};
use folkmoot_proto::client::{Operation, TreeOperation, WriteMode};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::group_call::{CONFIGURE_GROUP, GroupCall};
use folkmoot_proto::intent::Intent;
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::{Outcome, Reply, TreeOutcome};
use folkmoot_proto::session::{EXPIRE, Expire, KERNEL, REMOVE_NAME, REVOKE, RemoveName, Revoke};
use folkmoot_proto::zookeeper::WriteOperation;
use serde::de::DeserializeOwned;

use crate::mutation::{self, Mutation};
use crate::transaction::import;

/// The size up to which the arguments of a call to the kernel are decoded. The caller may have no
/// rights.
const ARGUMENTS_BYTES_MAX: usize = 64 * 1024;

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
        Operation::Tree(one) => set(of_tree(one), "", Some(one.path())),
        Operation::Multi(all) => intent.set("multi", "", all.iter().map(TreeOperation::path)),
        Operation::ZooKeeper(write) => {
            let described = write.operations.iter().map(of_zookeeper);
            let operation = match write.operations.as_slice() {
                [one] => of_zookeeper(one).0,
                _ => "multi",
            };
            intent.set(operation, "", described.filter_map(|(_, path)| path));
        }
        Operation::Sync => set("sync", "", None),
        Operation::Invoke {
            mount,
            operation,
            payload,
        } if mount == KERNEL => describe_kernel_call(operation, payload, intent),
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
        } => set(of_group(operation), member, Some(&group_target(group))),
        Operation::Map { group, operation } => {
            set("partitions", of_map(operation), Some(&group_target(group)));
        }
        Operation::SetDetector { group, choice } => {
            let digest = choice.as_ref().map(|choice| choice.digest.to_string());
            let target = of_detector(group);
            set("set-detector", &digest.unwrap_or_default(), Some(&target));
        }
        Operation::CheckPolicy { choice } => set("check-policy", &choice.digest.to_string(), None),
        Operation::Shadow { mount, digest, .. } => {
            let target = match mount.starts_with('/') {
                true => mount.clone(),
                false => of_detector(mount),
            };
            set("shadow", &digest.to_string(), Some(&target));
        }
    }
}

fn describe_kernel_call(operation: &str, payload: &[u8], intent: &mut Intent) {
    // The check of rights decodes these arguments too, whatever their size.
    if let Some(Ok(call)) = GroupCall::parse(operation, payload) {
        let (operation, name) = match call {
            GroupCall::Add(_) => ("partitions", "add"),
            GroupCall::Drop(_) => ("partitions", "drop"),
            GroupCall::Configure(_) => (CONFIGURE_GROUP, ""),
        };
        return intent.set(operation, name, [&*group_target(call.group())]);
    }
    match operation {
        SET_ACCESS => {
            let document = Target::Cluster(ClusterPart::Access).text();
            intent.set(operation, "", [&*document]);
        }
        REVOKE => {
            let path = arguments::<Revoke>(payload).map(|revoke| revoke.path);
            intent.set(operation, "", path.as_deref());
        }
        EXPIRE => {
            let session = arguments::<Expire>(payload).map(|expire| expire.session.to_string());
            intent.set(operation, &session.unwrap_or_default(), None);
        }
        REMOVE_NAME => {
            let removed = arguments::<RemoveName>(payload);
            let digest = removed.as_ref().map(|removed| removed.digest.to_string());
            let target = removed
                .as_ref()
                .map(|removed| Target::Plugin(&removed.name).text());
            intent.set("uninstall", &digest.unwrap_or_default(), target.as_deref());
        }
        _ if import::is_operation(operation) => intent.set(operation, "", None),
        _ => intent.set("call", operation, [KERNEL]),
    }
}

fn arguments<T: DeserializeOwned>(payload: &[u8]) -> Option<T> {
    let payload = Some(payload).filter(|payload| payload.len() <= ARGUMENTS_BYTES_MAX)?;
    serde_json::from_slice(payload).ok()
}

/// Returns the target of a group, where an empty name stands for the default detector.
fn of_detector(group: &str) -> String {
    match group {
        "" => Target::Cluster(ClusterPart::Detector).text().into_owned(),
        group => group_target(group),
    }
}

fn of_tree(operation: &TreeOperation) -> &'static str {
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

fn of_zookeeper(operation: &WriteOperation) -> (&'static str, Option<&str>) {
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

const fn of_group(operation: &GroupOperation) -> &'static str {
    match operation {
        GroupOperation::Join { .. } => "join",
        GroupOperation::Leave => "leave",
        GroupOperation::Drain { drain: true } => "drain",
        GroupOperation::Drain { drain: false } => "undrain",
        GroupOperation::Report { .. } => "report",
        GroupOperation::Forget => "forget",
    }
}

const fn of_map(operation: &MapOperation) -> &'static str {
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
