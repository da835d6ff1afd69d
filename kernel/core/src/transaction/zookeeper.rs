//! Writes of ZooKeeper's clients. They check the access control lists, and the order of the checks
//! is that of ZooKeeper, so that a request with several errors is refused for the same reason.

use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{ACL_ENTRIES_MAX, MULTI_OPERATIONS_MAX};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::zookeeper::{
    AclEntry, AclStat, Attributes, Identity, NewNode, ROOT, Write, WriteOperation, Written,
    permission, permits,
};
use folkmoot_proto::{NodePath, SessionId};

use super::TransactionBuilder;
use super::below_mounts::check_not_waiting;
use super::tree::{self, check_count, refused_at};
use crate::state::View;

/// Executes all operations or none. Each sees the results of those before it.
pub(crate) fn execute(
    draft: &mut TransactionBuilder,
    session: SessionId,
    write: Write,
) -> Result<Outcome, Refusal> {
    let Write {
        identities,
        operations,
    } = write;
    check_count(
        "operations of a multi",
        operations.len(),
        MULTI_OPERATIONS_MAX,
    )?;
    let mut results = Vec::with_capacity(operations.len());
    for (index, operation) in operations.into_iter().enumerate() {
        let written = execute_one(draft, session, &identities, operation);
        results.push(written.map_err(|refusal| refused_at(index, &refusal))?);
    }
    Ok(Outcome::Written(results))
}

fn execute_one(
    draft: &mut TransactionBuilder,
    session: SessionId,
    identities: &[Identity],
    operation: WriteOperation,
) -> Result<Written, Refusal> {
    match operation {
        WriteOperation::Create(new) => create(draft, session, identities, new),
        WriteOperation::Delete { path, version } => {
            let parent = parent_of(&path);
            stat_of(draft, parent)?;
            check_permission(draft, parent, identities, permission::DELETE)?;
            let before = stat_of(draft, &path)?;
            check_version(&path, version, before.stat.version)?;
            check_not_waiting(draft.view(), &path)?;
            tree::delete(draft, &path, None)?;
            Ok(Written::Deleted)
        }
        WriteOperation::Set {
            path,
            data,
            version,
        } => {
            tree::parse(&path)?;
            let before = stat_of(draft, &path)?;
            check_permission(draft, &path, identities, permission::WRITE)?;
            check_version(&path, version, before.stat.version)?;
            check_not_waiting(draft.view(), &path)?;
            let is_null = data.is_none();
            let data = data.unwrap_or_default();
            let is_empty = data.is_empty();
            tree::set(draft, &path, data, None)?;
            let attributes = || draft.view().attributes(&path).cloned().unwrap_or_default();
            if let Some(before) = is_empty.then(attributes)
                && before.is_null != is_null
            {
                set_attributes(draft, &path, Attributes { is_null, ..before })?;
            }
            stat_of(draft, &path).map(Written::Set)
        }
        WriteOperation::SetAcl { path, acl, version } => {
            tree::writable(&path)?;
            check_entries(&acl)?;
            let before = stat_of(draft, &path)?;
            check_permission(draft, &path, identities, permission::ADMIN)?;
            check_version(&path, version, u64::from(before.acl_version))?;
            let attributes = draft.view().attributes(&path).cloned().unwrap_or_default();
            set_attributes(
                draft,
                &path,
                Attributes {
                    acl,
                    acl_version: before.acl_version.wrapping_add(1),
                    ..attributes
                },
            )?;
            stat_of(draft, &path).map(Written::Set)
        }
        WriteOperation::Check { path, version } => {
            tree::parse(&path)?;
            let before = stat_of(draft, &path)?;
            check_permission(draft, &path, identities, permission::READ)?;
            check_version(&path, version, before.stat.version)?;
            Ok(Written::Checked)
        }
        WriteOperation::Refused(refusal) => Err(refusal),
        WriteOperation::Copy(new) => copy(draft, new),
        WriteOperation::CountChildren { path, children } => {
            tree::writable(&path)?;
            let counted = children_ever(&path, &stat_of(draft, &path)?);
            let attributes = draft.view().attributes(&path).cloned().unwrap_or_default();
            let earlier_children = children.wrapping_sub(counted);
            if earlier_children != attributes.earlier_children {
                set_attributes(
                    draft,
                    &path,
                    Attributes {
                        earlier_children,
                        ..attributes
                    },
                )?;
            }
            stat_of(draft, &path).map(Written::Set)
        }
    }
}

fn create(
    draft: &mut TransactionBuilder,
    session: SessionId,
    identities: &[Identity],
    new: NewNode,
) -> Result<Written, Refusal> {
    check_entries(&new.acl)?;
    let NewNode {
        mut path,
        data,
        acl,
        ephemeral,
        sequential,
        life,
    } = new;
    let parent = parent_of(&path).to_owned();
    let Ok(directory) = stat_of(draft, &parent) else {
        return Err(Refusal::NoParent { path: parent });
    };
    check_permission(draft, &parent, identities, permission::CREATE)?;
    let sequence = sequential.then(|| {
        let earlier = draft.view().attributes(&parent);
        let earlier = earlier.map_or(0, |attributes| attributes.earlier_children);
        children_ever(&parent, &directory).wrapping_add(earlier)
    });
    if let Some(number) = sequence {
        path = format!("{path}{:010}", number.cast_signed());
    }
    let attributes = Attributes {
        acl,
        acl_version: 0,
        is_null: data.is_none(),
        life,
        earlier_children: 0,
    };
    let owner = ephemeral.then_some(session);
    tree::create(draft, &path, data.unwrap_or_default(), owner, false)?;
    if attributes != Attributes::default() {
        set_attributes(draft, &path, attributes)?;
    }
    let stat = stat_of(draft, &path)?;
    Ok(Written::Created { sequence, stat })
}

/// Makes a node the same as `new`, which comes from another cluster.
fn copy(draft: &mut TransactionBuilder, new: NewNode) -> Result<Written, Refusal> {
    check_entries(&new.acl)?;
    let NewNode {
        path,
        data,
        acl,
        life,
        ..
    } = new;
    tree::writable(&path)?;
    let is_null = data.is_none();
    let data = data.unwrap_or_default();
    let value = draft.view().node(&path).map(|node| node.data == data);
    match value {
        None => tree::create(draft, &path, data, None, false).map(drop)?,
        Some(false) => tree::set(draft, &path, data, None).map(drop)?,
        Some(true) => {}
    }
    let before = draft.view().attributes(&path).cloned().unwrap_or_default();
    let acl_version = before.acl_version + u32::from(value.is_some() && before.acl != acl);
    let attributes = Attributes {
        acl,
        acl_version,
        is_null,
        life,
        ..before.clone()
    };
    if attributes != before {
        set_attributes(draft, &path, attributes)?;
    }
    stat_of(draft, &path).map(Written::Set)
}

/// Returns the number of children that a node has ever had in this cluster.
fn children_ever(path: &str, node: &AclStat) -> u32 {
    // `cversion` counts creations and deletions, and the children are those that were not deleted.
    let created = (node.stat.cversion + node.stat.num_children) / 2;
    match path {
        // ZooKeeper does not count its own node `/zookeeper`.
        ROOT => created.saturating_sub(1) as u32,
        _ => created as u32,
    }
}

/// Returns the path up to the last slash. The last component may be empty: a sequential node can
/// have a name that consists of its number.
fn parent_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) | None => "/",
        Some((parent, _)) => parent,
    }
}

fn check_entries(acl: &[AclEntry]) -> Result<(), Refusal> {
    let what = "entries of an access control list";
    check_count(what, acl.len(), ACL_ENTRIES_MAX)
}

fn set_attributes(
    draft: &mut TransactionBuilder,
    path: &str,
    attributes: Attributes,
) -> Result<(), Refusal> {
    draft.effect(Effect::SetAttributes {
        path: path.to_owned(),
        attributes: Box::new(attributes),
    })
}

/// Returns the stat of a node. There is none at an invalid path.
fn stat_of(draft: &TransactionBuilder, path: &str) -> Result<AclStat, Refusal> {
    let stat = NodePath::check(path)
        .ok()
        .and_then(|()| acl_stat(draft.view(), path));
    stat.ok_or_else(|| Refusal::NoNode {
        path: path.to_owned(),
    })
}

/// Returns the stat of a node as ZooKeeper's clients see it.
pub(crate) fn acl_stat(view: &impl View, path: &str) -> Option<AclStat> {
    let attributes = view.attributes(path);
    Some(AclStat {
        stat: view.node(path)?.stat,
        acl_version: attributes.map_or(0, |attributes| attributes.acl_version),
    })
}

pub(crate) fn check_permission(
    draft: &TransactionBuilder,
    path: &str,
    identities: &[Identity],
    permission: u32,
) -> Result<(), Refusal> {
    let acl: &[AclEntry] = draft.view().acl(path);
    match permits(acl, identities, permission) {
        true => Ok(()),
        false => Err(Refusal::Forbidden {
            path: path.to_owned(),
        }),
    }
}

/// Compares a version as ZooKeeper does, with 32 bits.
fn check_version(path: &str, expected: Option<u32>, actual: u64) -> Result<(), Refusal> {
    match expected {
        Some(expected) if expected != actual as u32 => Err(Refusal::BadVersion {
            path: path.to_owned(),
            expected: u64::from(expected),
            actual,
        }),
        _ => Ok(()),
    }
}
