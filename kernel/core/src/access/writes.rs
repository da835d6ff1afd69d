//! The rights that writes need.

use folkmoot_proto::access::{
    ClusterPart, Right, Rights, SASL_PREFIX, Target, ZOOKEEPER, is_join_identity, shown_identity,
};
use folkmoot_proto::client::{
    Comparison, Guard, KernelOperation, NodeKind, NodeWrite, Operation, Put, Request, Step,
    TreeOperation, Txn, WriteMode,
};
use folkmoot_proto::detector::group_of_node;
use folkmoot_proto::group::{GroupOperation, check_name, live_path};
use folkmoot_proto::group_call::{AddPartitions, ConfigureGroup, DropPartitions, RemoveGroup};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::{Expire, RemoveName, Revoke, SkipEvent};
use folkmoot_proto::zookeeper::{self, CALL_RESULTS, Identity, NewNode, SUPER, WriteOperation};
use folkmoot_proto::{NodePath, SessionId, split_last};

use super::{Permitted, identity_of, rights_of};
use crate::mutation::{self, Mutation};
use crate::state::View;

/// Checks a request on the state before its transaction. The refusal depends on no node that the
/// session may not know of.
pub(crate) fn write(
    view: &impl View,
    session: SessionId,
    mut request: Request,
) -> Result<Permitted<Request>, Refusal> {
    // Without a document, only identities with all rights have sessions.
    let Some(access) = view.access() else {
        return Ok(Permitted(request));
    };
    let Request {
        id: _,
        acked_up_to: _,
        guards,
        operation,
    } = &mut request;
    let rights = match view.credential(session) {
        Some(credential) => Rights::admit(Some(access), credential),
        None => Ok(rights_of(view, session)),
    };
    let rights = match rights {
        Ok(rights) if precedes_login(&rights, operation) => Rights::new(Some(access), ZOOKEEPER),
        Ok(rights) => rights,
        // A request that was under way when its key was revoked.
        Err(_) if guards.is_empty() && is_own_affair(operation) => return Ok(Permitted(request)),
        Err(denial) => return Err(denial.into()),
    };
    if is_join_identity(rights.identity()) {
        super::joins::write(view, rights.identity(), &request)?;
    } else if !rights.is_unlimited() {
        let writer = Writer {
            view,
            session,
            rights,
        };
        guards.iter().try_for_each(|guard| writer.guard(guard))?;
        writer.operation(operation)?;
    }
    Ok(Permitted(request))
}

/// Returns whether a request comes from a connection that has resumed the session of a SASL user, and
/// has not proved that user's password.
fn precedes_login(rights: &Rights<'_>, operation: &Operation) -> bool {
    let Some(user) = rights.identity().strip_prefix(SASL_PREFIX) else {
        return false;
    };
    let is_user = |proven: &Identity| proven.scheme == zookeeper::SASL && proven.id == user;
    let is_proven = matches!(operation, Operation::ZooKeeper(write) if write.identities.iter().any(is_user))
        || matches!(operation, Operation::ZooKeeperCall(call) if call.identities.iter().any(is_user));
    !is_proven && !mutation::is_on(Mutation::WriteBeforeLogin)
}

/// Removes from the refusal of a permitted request what the session may not read.
pub(crate) fn conceal(view: &impl View, session: SessionId, refusal: &mut Refusal) {
    let reads = |target| rights_of(view, session).has(Right::Read, target);
    if let Refusal::GuardFailed { path, current, .. } = refusal {
        *current = current.filter(|_| reads(Target::Path(path)));
    } else if let Refusal::ComponentInUse { by } = refusal
        && !reads(Target::Path("/"))
    {
        "a mount, a partition map or a failure detector".clone_into(by);
    }
}

/// Returns whether an operation concerns only its own session.
fn is_own_affair(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Sync
            | Operation::CancelWait { .. }
            | Operation::AcknowledgeCompletions { .. }
            | Operation::CloseSession
    )
}

struct Writer<'a, V> {
    view: &'a V,
    session: SessionId,
    rights: Rights<'a>,
}

impl<V: View> Writer<'_, V> {
    fn needs(&self, right: Right, target: Target<'_>) -> Result<(), Refusal> {
        Ok(self.rights.check(right, target)?)
    }

    fn guard(&self, Guard { path, token: _ }: &Guard) -> Result<(), Refusal> {
        match self.rights.has(Right::Call, Target::Path(path)) {
            true => Ok(()),
            false => self.needs(Right::Read, Target::Path(path)),
        }
    }

    fn operation(&self, operation: &mut Operation) -> Result<(), Refusal> {
        match operation {
            Operation::Sync
            | Operation::CancelWait { request: _ }
            | Operation::AcknowledgeCompletions { tickets: _ }
            | Operation::CloseSession => Ok(()),
            Operation::Tree(operation) => self.tree(operation),
            Operation::Multi(operations) => each(&*operations, |one| self.tree(one)),
            Operation::ZooKeeper(write) => {
                let zookeeper::Write {
                    identities,
                    operations,
                } = &**write;
                each(operations, |one| self.zookeeper(identities, one))
            }
            Operation::Invoke {
                mount,
                operation: _,
                payload: _,
            } => self.needs(Right::Call, Target::Path(mount)),
            Operation::Kernel(operation) => self.kernel(operation),
            Operation::ZooKeeperCall(call) => {
                let zookeeper::Call {
                    identities: _,
                    mount,
                    operation: _,
                    argument: _,
                } = &**call;
                self.needs(Right::Call, Target::Path(mount))
            }
            Operation::Mount {
                path,
                digest: _,
                config: _,
            }
            | Operation::CheckMount {
                path,
                digest: _,
                config: _,
            }
            | Operation::Unmount { path } => self.needs(Right::Manage, Target::Path(path)),
            Operation::Shadow {
                mount,
                digest: _,
                millis: _,
            } => match mount.starts_with('/') {
                true => self.needs(Right::Manage, Target::Path(mount)),
                false => self.needs(Right::Manage, detected(group_of_node(mount))),
            },
            Operation::UploadChunk {
                digest: _,
                size: _,
                offset: _,
                data: _,
            } => Ok(self.rights.check_some_plugin()?),
            Operation::Install { digest: _, name } => {
                self.needs(Right::Manage, Target::Plugin(name))
            }
            Operation::RemoveComponent { digest } => match self.view.component(*digest) {
                // It loses only the names that the sender manages.
                Some(component) => {
                    let is_own = |name: &&str| self.rights.has(Right::Manage, Target::Plugin(name));
                    let name = component.names().find(is_own).unwrap_or(&component.name);
                    self.needs(Right::Manage, Target::Plugin(name))
                }
                None => Ok(self.rights.check_some_plugin()?),
            },
            Operation::CheckPolicy { choice: _ } => Ok(self.rights.check_some_policy()?),
            Operation::SetDetector { group, choice: _ } => {
                self.needs(Right::Manage, detected(group))
            }
            Operation::Group {
                group,
                member,
                operation,
            } => self.group(group, member, operation),
            Operation::Map { group, operation } => {
                self.needs(right_on_map(operation), Target::Group(group))
            }
        }
    }

    fn tree(&self, operation: &TreeOperation) -> Result<(), Refusal> {
        match operation {
            TreeOperation::Check { path, expected: _ } => {
                self.needs(Right::Read, Target::Path(path))
            }
            TreeOperation::Create {
                path,
                data: _,
                kind:
                    NodeKind {
                        ephemeral: _,
                        sequential,
                    },
            } => self.create(path, *sequential),
            TreeOperation::Write(write) => {
                let NodeWrite {
                    path,
                    data: _,
                    mode,
                    ttl_ms: _,
                } = &**write;
                match mode {
                    WriteMode::Create(kind) => self.create(path, kind.sequential),
                    // It can raise the numbers of the sequential siblings.
                    WriteMode::Restore => self.create(path, true),
                    WriteMode::Set { expected: _ } => self.needs(Right::Write, Target::Path(path)),
                }
            }
            TreeOperation::Set {
                path,
                data: _,
                expected: _,
            }
            | TreeOperation::Delete { path, expected: _ } => {
                self.needs(Right::Write, Target::Path(path))
            }
        }
    }

    fn create(&self, path: &str, sequential: bool) -> Result<(), Refusal> {
        if sequential {
            // A sequential `/pay` is a sibling of `/pay`, and a sequential `/pay/` is its child.
            return self.needs(Right::Write, Target::Path(&format!("{path}*")));
        }
        self.needs(Right::Write, Target::Path(path))
            .map_err(|denial| {
                // Clients create all ancestors of their nodes, and go on after this refusal.
                let is_on_way = self.rights.is_on_way(path) && NodePath::check(path).is_ok();
                match is_on_way && self.view.node(path).is_some() {
                    true => Refusal::NodeExists {
                        path: path.to_owned(),
                    },
                    false => denial,
                }
            })
    }

    fn put(&self, put: &Put) -> Result<(), Refusal> {
        let Put {
            path,
            data: _,
            parents,
            ttl: _,
        } = put;
        self.needs(Right::Write, Target::Path(path))?;
        let creates_parents = *parents && NodePath::check(path).is_ok();
        if !creates_parents || mutation::is_on(Mutation::ParentsWithoutRight) {
            return Ok(());
        }
        // A right covers a whole subtree. Each ancestor above the first writable one must thus exist, and no
        // earlier step of the same transaction can delete it.
        let ends = path.match_indices('/').skip(1);
        for ancestor in ends.filter_map(|(end, _)| path.get(..end)) {
            if self.rights.has(Right::Write, Target::Path(ancestor)) {
                break;
            }
            if self.view.node(ancestor).is_none() {
                return self.needs(Right::Write, Target::Path(ancestor));
            }
        }
        Ok(())
    }

    /// Checks both lists of steps, because only the execution selects one of them.
    fn txn(&self, txn: &Txn) -> Result<(), Refusal> {
        let Txn {
            comparisons,
            then,
            otherwise,
        } = txn;
        for Comparison { path, test: _ } in comparisons {
            if !mutation::is_on(Mutation::ComparisonWithoutRight) {
                self.needs(Right::Read, Target::Path(path))?;
            }
        }
        let otherwise = otherwise
            .iter()
            .filter(|_| !mutation::is_on(Mutation::OtherwiseWithoutRight));
        each(then.iter().chain(otherwise), |step| match step {
            Step::Tree(operation) => self.tree(operation),
            Step::Put(put) => self.put(put),
            Step::Get { path } => self.needs(Right::Read, Target::Path(path)),
        })
    }

    fn zookeeper(
        &self,
        identities: &[Identity],
        operation: &WriteOperation,
    ) -> Result<(), Refusal> {
        match operation {
            WriteOperation::Refused(_) => Ok(()),
            WriteOperation::Create(new) if self.is_for_gateway(identities, new) => Ok(()),
            WriteOperation::Create(NewNode {
                path,
                data: _,
                acl: _,
                ephemeral: _,
                sequential,
                life: _,
            }) => self.create(path, *sequential),
            WriteOperation::Check { path, version: _ } => match zookeeper::parse_guard(path) {
                Ok(None) => self.needs(Right::Read, Target::Path(path)),
                Ok(Some(_)) if mutation::is_on(Mutation::CheckedGuardWithoutRight) => Ok(()),
                Ok(Some(guard)) => self.guard(&guard),
                // Its refusal depends on nothing but the request.
                Err(_) => Ok(()),
            },
            WriteOperation::Delete { path, version: _ } if self.is_own_result(path) => Ok(()),
            WriteOperation::Delete { path, version: _ }
            | WriteOperation::Set {
                path,
                data: _,
                version: _,
            }
            | WriteOperation::SetAcl {
                path,
                acl: _,
                version: _,
            }
            | WriteOperation::CountChildren { path, children: _ }
            | WriteOperation::Copy(NewNode {
                path,
                data: _,
                acl: _,
                ephemeral: _,
                sequential: _,
                life: _,
            }) => self.needs(Right::Write, Target::Path(path)),
        }
    }

    /// Returns whether the gateway creates one of its own nodes, in the session of a client. Only it
    /// has such sessions, so their `identities` are true.
    fn is_for_gateway(&self, identities: &[Identity], new: &NewNode) -> bool {
        let is_own = match new.ephemeral {
            true => is_result(&new.path),
            false => zookeeper::GATEWAY_NODES.contains(&new.path.as_str()),
        };
        is_own
            && !new.sequential
            && self.rights.is_at_gateway()
            && identities.iter().any(|identity| identity.scheme == SUPER)
    }

    /// Returns whether a ZooKeeper client deletes the result of its call, possibly once more. Nobody
    /// can guess the names of these nodes.
    fn is_own_result(&self, path: &str) -> bool {
        let is_own = |node: crate::state::Node<'_>| node.stat.ephemeral_owner == Some(self.session);
        is_result(path) && self.rights.is_at_gateway() && self.view.node(path).is_none_or(is_own)
    }

    fn kernel(&self, operation: &KernelOperation) -> Result<(), Refusal> {
        let on = |right, path: &str| self.needs(right, Target::Path(path));
        let manage = |target| self.needs(Right::Manage, target);
        let sessions_and_document = Target::Cluster(ClusterPart::Access);
        operation.check_items()?;
        match operation {
            KernelOperation::Put(put) => self.put(put),
            KernelOperation::Txn(txn) => self.txn(txn),
            KernelOperation::Revoke(Revoke { path, token: _ }) => on(Right::Write, path),
            KernelOperation::Expire(Expire { session, now: _ })
                if self.is_own_identity(*session) =>
            {
                Ok(())
            }
            KernelOperation::Expire(_)
            | KernelOperation::SetAccess { json: _ }
            | KernelOperation::Unknown { .. } => manage(sessions_and_document),
            KernelOperation::RemoveName(RemoveName { digest: _, name }) => {
                manage(Target::Plugin(name))
            }
            KernelOperation::AddPartitions(AddPartitions {
                group,
                partitions: _,
            })
            | KernelOperation::DropPartitions(DropPartitions { group, names: _ })
            | KernelOperation::ConfigureGroup(ConfigureGroup { group, config: _ }) => {
                manage(Target::Group(group))
            }
            KernelOperation::RemoveGroup(RemoveGroup { group }) => manage(Target::Group(group)),
            KernelOperation::LimitRanges(call) => manage(Target::Group(&call.group)),
            KernelOperation::SplitRange(call) => manage(Target::Group(&call.group)),
            KernelOperation::MergeRanges(call) => manage(Target::Group(&call.group)),
            KernelOperation::AmendCluster(_) => manage(Target::Cluster(ClusterPart::Servers)),
            KernelOperation::EnsureMap(call) => manage(Target::Group(&call.group)),
            KernelOperation::SetOnLoss(call) => manage(Target::Group(&call.group)),
            KernelOperation::AcceptLoss(call) => manage(Target::Group(&call.group)),
            KernelOperation::DeclareMap(call) => manage(Target::Group(&call.map.group)),
            KernelOperation::ChooseReplica(call) => manage(Target::Group(&call.loss.group)),
            KernelOperation::WithdrawFollowers(call) => {
                self.needs(Right::Write, Target::Group(&call.group))
            }
            KernelOperation::CordonMember(cordon) => manage(Target::Group(&cordon.group)),
            KernelOperation::DeclinePartitions(call) => {
                self.needs(Right::Write, Target::Group(&call.group))
            }
            KernelOperation::SkipEvent(SkipEvent { mount, event: _ }) => on(Right::Manage, mount),
            KernelOperation::ReplacePlugin(call) => on(Right::Manage, &call.mount),
            KernelOperation::ChangePlugin(call) => on(Right::Manage, &call.mount),
            KernelOperation::ImportAdvance(_) => manage(Target::Cluster(ClusterPart::Servers)),
            KernelOperation::ImportApply(call) => {
                manage(Target::Cluster(ClusterPart::Servers))?;
                call.steps
                    .iter()
                    .try_for_each(|step| on(Right::Write, call.guarded_path(step)))
            }
            KernelOperation::TransferSubtree(call) => {
                manage(Target::Cluster(ClusterPart::Servers))?;
                on(Right::Write, &call.root)
            }
            KernelOperation::ImportCopy(nodes) => nodes
                .iter()
                .try_for_each(|node| on(Right::Write, &node.path)),
            KernelOperation::ImportCompare(nodes) => nodes
                .iter()
                .try_for_each(|node| on(Right::Read, &node.path)),
            KernelOperation::ImportRemove(paths) => {
                paths.iter().try_for_each(|path| on(Right::Write, path))
            }
            // Its refusal depends on nothing but the request.
            KernelOperation::Malformed { .. } => Ok(()),
        }
    }

    fn group(
        &self,
        group: &str,
        member: &str,
        operation: &mut GroupOperation,
    ) -> Result<(), Refusal> {
        let is_valid = check_name("group", group)
            .and(check_name("member", member))
            .is_ok();
        let live = is_valid.then(|| self.view.node(&format!("{}/{member}", live_path(group))));
        let owner = live.flatten().and_then(|node| node.stat.ephemeral_owner);
        let is_own = owner == Some(self.session);
        let right = match operation {
            GroupOperation::Leave if is_own => return Ok(()),
            GroupOperation::Join {
                spec: _,
                predecessor,
            } => {
                // Another identity must wait for the end of the member's session, even with its secret.
                predecessor.take_if(|_| !owner.is_some_and(|owner| self.is_own_identity(owner)));
                Right::Write
            }
            GroupOperation::Drain { drain: _ } if is_own => Right::Write,
            GroupOperation::Leave
            | GroupOperation::Report {
                healthy: _,
                restart_delay_ms: _,
            } => Right::Write,
            GroupOperation::Drain { drain: _ } | GroupOperation::Forget => Right::Manage,
        };
        self.needs(right, Target::Group(group))
    }

    fn is_own_identity(&self, session: SessionId) -> bool {
        self.view.session(session).is_some()
            && shown_identity(identity_of(self.view, session)) == self.rights.identity()
    }
}

/// Checks all operations of a `multi`, before any is executed.
fn each<'a, T: 'a>(
    operations: impl IntoIterator<Item = &'a T>,
    check: impl Fn(&T) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    (0..).zip(operations).try_for_each(|(index, operation)| {
        check(operation).map_err(|refusal| refusal.in_multi(index))
    })
}

/// Returns the target of a group's failure detector. An empty name stands for the default one.
fn detected(group: &str) -> Target<'_> {
    match group {
        "" => Target::Cluster(ClusterPart::Detector),
        group => Target::Group(group),
    }
}

pub(super) fn is_result(path: &str) -> bool {
    split_last(path).is_some_and(|(parent, _)| parent == CALL_RESULTS)
        && NodePath::check(path).is_ok()
}

const fn right_on_map(operation: &MapOperation) -> Right {
    match operation {
        MapOperation::Report {
            member: _,
            reports: _,
        } => Right::Write,
        MapOperation::Create {
            config: _,
            layout: _,
        }
        | MapOperation::Configure { config: _ }
        | MapOperation::Remove
        | MapOperation::Change {
            partitions: _,
            change: _,
        }
        | MapOperation::Move {
            partition: _,
            members: _,
        }
        | MapOperation::CancelMove { partition: _ }
        | MapOperation::Freeze { frozen: _ }
        | MapOperation::Approve
        | MapOperation::Split { partition: _ }
        | MapOperation::Plan { policy: _ }
        | MapOperation::Permit {
            members: _,
            ttl_ms: _,
        }
        | MapOperation::Label {
            partitions: _,
            label: _,
        } => Right::Manage,
    }
}
