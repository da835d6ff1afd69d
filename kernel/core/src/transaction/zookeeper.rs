//! What ZooKeeper adds to the operations of [`tree`]: access control lists and other attributes, its
//! numbers of sequential nodes, and its results. The order of the checks is that of ZooKeeper, so
//! that a request with several errors is refused for the same reason.

use std::collections::BTreeSet;

use folkmoot_proto::client::{Guard, NodeKind, Stat, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{ACL_ENTRIES_MAX, GUARDS_MAX};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::zookeeper::{
    AclEntry, AclStat, Attributes, CALL_PREFIX, Identity, NewNode, ROOT, Write, WriteOperation,
    Written, parse_guard, permission, permits,
};
use folkmoot_proto::{NodePath, SessionId};

use super::TransactionBuilder;
use super::bounds::Bounds;
use super::tree::{self, check_count};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_LARGE_WRITES, View};

/// The number of comparisons from which the result of a check is kept for the rest of a request.
const COMPARISONS_REPEATED_MAX: usize = 64;

/// The client of a request.
struct Writer<'a> {
    identities: &'a [Identity],
    /// The permissions that it has on nodes with long access control lists. A `multi` would
    /// otherwise search such a list for each of its operations.
    permitted: BTreeSet<(String, u32)>,
}

impl Writer<'_> {
    /// Returns the stat of a node on which the client has a permission.
    fn permitted(
        &mut self,
        builder: &TransactionBuilder,
        path: &str,
        permission: u32,
    ) -> Result<AclStat, Refusal> {
        let stat = stat_of(builder, path)?;
        let comparisons = builder.view().acl(path).len() * self.identities.len().max(1);
        if comparisons <= COMPARISONS_REPEATED_MAX
            || self.permitted.insert((path.to_owned(), permission))
        {
            // A refusal ends the request.
            check_permission(builder, path, self.identities, permission)?;
        }
        Ok(stat)
    }

    /// Checks a guard at its place among the operations (rule R13).
    fn check_guard(&mut self, builder: &TransactionBuilder, guard: Guard) -> Result<(), Refusal> {
        if builder.view().node(&guard.path).is_some() {
            self.permitted(builder, &guard.path, permission::READ)?;
        }
        match tree::check_guards(builder, &[guard]) {
            _ if mutation::is_on(Mutation::CheckedGuardIgnored) => Ok(()),
            // The refusal becomes a text, and the client may lack the right to read the token.
            Err(Refusal::GuardFailed { path, token, .. }) => Err(Refusal::GuardFailed {
                path,
                token,
                current: None,
            }),
            checked => checked,
        }
    }

    /// Forgets the permissions on a node whose list may change.
    fn forget(&mut self, path: &str) {
        for bit in 0..permission::ALL.count_ones() {
            if !self.permitted.is_empty() {
                self.permitted.remove(&(path.to_owned(), 1 << bit));
            }
        }
    }
}

/// Returns the first guards among the operations. These can be receipts, like those of a request.
pub(crate) fn guards(write: &Write) -> impl Iterator<Item = Guard> {
    let guards = write.operations.iter().filter_map(|one| match one {
        WriteOperation::Check { path, .. } => parse_guard(path).ok().flatten(),
        _ => None,
    });
    guards.take(GUARDS_MAX)
}

/// Executes all operations or none.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    write: Write,
) -> Result<Outcome, Refusal> {
    if builder.view().feature_level() >= LEVEL_OF_LARGE_WRITES {
        builder.bounds = Bounds::zookeeper(builder.view().limits());
    }
    let mut writer = Writer {
        identities: &write.identities,
        permitted: BTreeSet::new(),
    };
    let execute = |operation| execute_one(builder, session, &mut writer, operation);
    tree::multi(write.operations, execute).map(Outcome::Written)
}

fn execute_one(
    builder: &mut TransactionBuilder,
    session: SessionId,
    writer: &mut Writer<'_>,
    operation: WriteOperation,
) -> Result<Written, Refusal> {
    // ZooKeeper compares versions before all checks of the tree, which thus has none to compare.
    let expected = None;
    let changed = match operation {
        WriteOperation::Refused(refusal) => return Err(refusal.into()),
        WriteOperation::Create(new) => return create(builder, session, writer, new),
        WriteOperation::Delete { path, version } => {
            writer.permitted(builder, parent_of(&path), permission::DELETE)?;
            writer.forget(&path);
            check_version(&path, version, stat_of(builder, &path)?.stat.version)?;
            tree::execute(builder, session, TreeOperation::Delete { path, expected })?;
            return Ok(Written::Deleted);
        }
        WriteOperation::Check { path, version } => {
            if let Some(guard) = parse_guard(&path)? {
                return writer
                    .check_guard(builder, guard)
                    .map(|()| Written::Checked);
            }
            tree::parse(&path)?;
            let node = writer.permitted(builder, &path, permission::READ)?;
            return check_version(&path, version, node.stat.version).map(|()| Written::Checked);
        }
        WriteOperation::Set {
            path,
            data,
            version,
        } => {
            tree::parse(&path)?;
            let before = writer.permitted(builder, &path, permission::WRITE)?;
            check_version(&path, version, before.stat.version)?;
            let (is_null, data) = (data.is_none(), data.unwrap_or_default());
            let is_empty = data.is_empty();
            let set = TreeOperation::Set {
                path: path.clone(),
                data,
                expected,
            };
            tree::execute(builder, session, set)?;
            let was_null = builder.view().attributes(&path).map(|node| node.is_null);
            if is_empty && is_null != was_null.unwrap_or(false) {
                change_attributes(builder, &path, |node| node.is_null = is_null)?;
            }
            path
        }
        WriteOperation::SetAcl { path, acl, version } => {
            tree::writable(&path)?;
            check_entries(&acl)?;
            let before = writer.permitted(builder, &path, permission::ADMIN)?;
            writer.forget(&path);
            check_version(&path, version, u64::from(before.acl_version))?;
            change_attributes(builder, &path, |node| {
                (node.acl, node.acl_version) = (acl, before.acl_version.wrapping_add(1));
            })?;
            path
        }
        WriteOperation::Copy(new) => copy(builder, new)?,
        WriteOperation::CountChildren { path, children } => {
            tree::writable(&path)?;
            let stat = stat_of(builder, &path)?.stat;
            let earlier = children.wrapping_sub(children_ever(&path, &stat));
            change_attributes(builder, &path, |node| node.earlier_children = earlier)?;
            path
        }
    };
    stat_of(builder, &changed).map(Written::Set)
}

fn create(
    builder: &mut TransactionBuilder,
    session: SessionId,
    writer: &mut Writer<'_>,
    new: NewNode,
) -> Result<Written, Refusal> {
    check_entries(&new.acl)?;
    let parent = parent_of(&new.path).to_owned();
    let directory = match writer.permitted(builder, &parent, permission::CREATE) {
        Err(Refusal::NoNode { path }) => Err(Refusal::NoParent { path }),
        found => found,
    }?;
    folkmoot_proto::zookeeper::check_characters(&new.path)?;
    check_no_call(builder.view(), &new.path)?;
    let sequence = new.sequential.then(|| {
        let earlier = builder.view().attributes(&parent);
        let earlier = earlier.map_or(0, |attributes| attributes.earlier_children);
        children_ever(&parent, &directory.stat).wrapping_add(earlier)
    });
    let path = match sequence {
        Some(number) => format!("{}{:010}", new.path, number.cast_signed()),
        None => new.path,
    };
    let attributes = Attributes {
        acl: new.acl,
        is_null: new.data.is_none(),
        life: new.life,
        ..Attributes::default()
    };
    let create = TreeOperation::Create {
        path: path.clone(),
        data: new.data.unwrap_or_default(),
        kind: NodeKind {
            ephemeral: new.ephemeral,
            sequential: false,
        },
    };
    tree::execute(builder, session, create)?;
    if attributes != Attributes::default() {
        change_attributes(builder, &path, |node| *node = attributes)?;
    }
    let stat = stat_of(builder, &path)?;
    Ok(Written::Created { sequence, stat })
}

/// Refuses a node in a mount that has the name of a call. Its client would take the creation for the
/// call (rule R50).
fn check_no_call(view: &impl View, path: &str) -> Result<(), Refusal> {
    let is_call = path.rsplit_once('/').is_some_and(|(parent, name)| {
        name.starts_with(CALL_PREFIX) && view.mount_covering(parent).is_some()
    });
    if !is_call || mutation::is_on(Mutation::CallLeavesNode) {
        return Ok(());
    }
    Err(Refusal::BadArguments {
        reason: format!("{path} is a call: create it directly below its mount, outside a multi"),
    })
}

/// Makes a node the same as `new`, which comes from another cluster. Returns its path.
fn copy(builder: &mut TransactionBuilder, new: NewNode) -> Result<String, Refusal> {
    check_entries(&new.acl)?;
    let path = new.path;
    tree::writable(&path)?;
    let (is_null, data) = (new.data.is_none(), new.data.unwrap_or_default());
    let is_same = builder.view().node(&path).map(|node| node.data == data);
    match is_same {
        None => tree::create(builder, &path, data, None, false).map(drop)?,
        Some(false) => tree::set(builder, &path, data, None).map(drop)?,
        Some(true) => {}
    }
    change_attributes(builder, &path, |node| {
        let is_changed = is_same.is_some() && node.acl != new.acl;
        node.acl_version = node.acl_version.wrapping_add(is_changed.into());
        (node.acl, node.is_null, node.life) = (new.acl, is_null, new.life);
    })?;
    Ok(path)
}

/// Returns the number of children that a node has ever had in this cluster.
#[must_use]
pub fn children_ever(path: &str, stat: &Stat) -> u32 {
    // `cversion` counts creations and deletions, and the children are those that were not deleted.
    let created = (stat.cversion + stat.num_children) / 2;
    match path {
        // ZooKeeper does not count its own node `/zookeeper`.
        ROOT => (created as u32).wrapping_sub(1),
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

pub(super) fn check_entries(acl: &[AclEntry]) -> Result<(), Refusal> {
    let what = "entries of an access control list";
    check_count(what, acl.len(), ACL_ENTRIES_MAX)
}

/// Changes the attributes of a node. There is no effect if they stay the same.
pub(super) fn change_attributes(
    builder: &mut TransactionBuilder,
    path: &str,
    change: impl FnOnce(&mut Attributes),
) -> Result<(), Refusal> {
    let before = builder.view().attributes(path).cloned().unwrap_or_default();
    let mut attributes = Box::new(before.clone());
    change(&mut attributes);
    if *attributes == before {
        return Ok(());
    }
    let path = path.to_owned();
    builder.effect(Effect::SetAttributes { path, attributes })
}

/// Returns the stat of a node. There is none at an invalid path.
fn stat_of(builder: &TransactionBuilder, path: &str) -> Result<AclStat, Refusal> {
    let stat = NodePath::check(path)
        .ok()
        .and_then(|()| acl_stat(builder.view(), path));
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
    builder: &TransactionBuilder,
    path: &str,
    identities: &[Identity],
    permission: u32,
) -> Result<(), Refusal> {
    let acl: &[AclEntry] = builder.view().acl(path);
    match permits(acl, identities, permission) {
        true => Ok(()),
        false => Err(Refusal::Forbidden {
            path: path.to_owned(),
        }),
    }
}

/// Compares a version as ZooKeeper does, with 32 bits.
fn check_version(path: &str, expected: Option<u32>, actual: u64) -> Result<(), Refusal> {
    let other = expected.filter(|expected| *expected != actual as u32);
    tree::check_version(path, other.map(u64::from), actual)
}
