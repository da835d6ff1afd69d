//! The operations on the tree: each is checked against what the transaction sees, and becomes
//! effects. Native and ZooKeeper's clients share [`execute`] and [`multi`]. Recipes and the kernel
//! call the single operations.

use folkmoot_proto::client::{Guard, Stat, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{
    GUARDS_MAX, MULTI_OPERATIONS_MAX, SHORT_NAME_BYTES_MAX, SHORT_PATH_BYTES_MAX,
    SHORT_PATH_DEPTH_MAX,
};
use folkmoot_proto::reply::{Refusal, TreeOutcome};
use folkmoot_proto::{NodePath, PathError, SessionId, split_last};

use super::below_mounts::check_not_waiting;
use super::bounds::deletion_bytes;
use super::{TransactionBuilder, access, kernel_nodes, suspensions};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::is_reserved;
use crate::state::{LEVEL_OF_LARGE_WRITES, View, ephemeral_bytes, progress};

/// Characters of an invalid path that its refusal repeats.
const ECHO_CHARS: usize = 128;

/// A created node.
#[derive(Debug)]
pub(crate) struct Created {
    /// The path, including the number of a sequential node.
    pub(crate) path: String,
    /// The number that was appended to a sequential node's path.
    pub(crate) sequence: Option<u64>,
}

/// Creates a node at `path`. A sequential node gets a number appended, and an ephemeral one has its
/// session as `owner`.
pub(crate) fn create(
    builder: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
    owner: Option<SessionId>,
    sequential: bool,
) -> Result<Created, Refusal> {
    check_value(builder, &data)?;
    let (path, sequence) = if sequential {
        sequential_path(builder, path)?
    } else {
        (writable(path)?, None)
    };
    create_numbered(builder, path, data, owner, sequence)
}

/// Creates a node. The next sequential node of the parent gets the number after `sequence`.
pub(super) fn create_numbered(
    builder: &mut TransactionBuilder,
    path: NodePath,
    data: Vec<u8>,
    owner: Option<SessionId>,
    sequence: Option<u64>,
) -> Result<Created, Refusal> {
    if builder.view().feature_level() < LEVEL_OF_LARGE_WRITES {
        check_short(&path, "a path, until all servers run this release")?;
    }
    let Some((parent_path, _)) = path.split_last() else {
        return Err(Refusal::NodeExists {
            path: path.to_string(),
        });
    };
    let Some(parent) = builder.view().node(parent_path) else {
        return Err(Refusal::NoParent {
            path: parent_path.to_owned(),
        });
    };
    if parent.is_ephemeral() {
        return Err(Refusal::EphemeralParent {
            path: parent_path.to_owned(),
        });
    }
    let parent_cversion = parent.stat.cversion + 1;
    if builder.view().node(path.as_str()).is_some() {
        return Err(Refusal::NodeExists {
            path: path.to_string(),
        });
    }
    if let Some(owner) = owner {
        check_owner(builder, owner, path.as_str())?;
    }
    builder.effect(Effect::CreateNode {
        path: path.to_string(),
        data,
        owner,
        parent_cversion,
        parent_sequence: sequence.map(|number| number + 1),
    })?;
    Ok(Created {
        path: path.to_string(),
        sequence,
    })
}

/// Sets a node's value, and returns its new version.
pub(crate) fn set(
    builder: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
    expected: Option<u64>,
) -> Result<u64, Refusal> {
    check_value(builder, &data)?;
    let path = writable(path)?;
    let version = check(builder, path.as_str(), expected)?.version + 1;
    let path = path.to_string();
    builder.effect(Effect::SetNode {
        path,
        data,
        version,
    })?;
    Ok(version)
}

/// Sets the value of one of the kernel's own nodes, or creates it with this owner. The parent must
/// exist.
pub(super) fn put(
    builder: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
    owner: Option<SessionId>,
) -> Result<(), Refusal> {
    builder.effect(match builder.view().node(path) {
        Some(node) => Effect::SetNode {
            path: path.to_owned(),
            data,
            version: node.stat.version + 1,
        },
        None => Effect::CreateNode {
            path: path.to_owned(),
            data,
            owner,
            parent_cversion: next_cversion(builder, path),
            parent_sequence: None,
        },
    })
}

/// Deletes a node without children.
pub(crate) fn delete(
    builder: &mut TransactionBuilder,
    path: &str,
    expected: Option<u64>,
) -> Result<(), Refusal> {
    let path = writable(path)?;
    if path.is_root() || builder.view().mount_at(path.as_str()).is_some() {
        return Err(Refusal::Undeletable {
            path: path.to_string(),
        });
    }
    if check(builder, path.as_str(), expected)?.num_children > 0 {
        return Err(Refusal::NotEmpty {
            path: path.to_string(),
        });
    }
    delete_unchecked(builder, path.as_str())
}

/// Deletes a node that must exist and have no children.
pub(super) fn delete_unchecked(
    builder: &mut TransactionBuilder,
    path: &str,
) -> Result<(), Refusal> {
    builder.effect(Effect::DeleteNode {
        path: path.to_owned(),
        parent_cversion: next_cversion(builder, path),
    })
}

/// Returns the `cversion` of a node's parent after the creation or deletion of the node.
fn next_cversion(builder: &TransactionBuilder, path: &str) -> u64 {
    let Some(parent) = split_last(path).and_then(|(parent, _)| builder.view().node(parent)) else {
        panic!("{path} has no parent");
    };
    parent.stat.cversion + 1
}

/// Returns the stat of the node at a valid path, if it has the expected version.
pub(super) fn check(
    builder: &TransactionBuilder,
    path: &str,
    expected: Option<u64>,
) -> Result<Stat, Refusal> {
    let Some(node) = builder.view().node(path) else {
        return Err(Refusal::NoNode {
            path: path.to_owned(),
        });
    };
    check_version(path, expected, node.stat.version)?;
    Ok(node.stat)
}

pub(super) fn check_version(path: &str, expected: Option<u64>, actual: u64) -> Result<(), Refusal> {
    match expected {
        Some(expected) if expected != actual => Err(Refusal::BadVersion {
            path: path.to_owned(),
            expected,
            actual,
        }),
        _ => Ok(()),
    }
}

/// Executes an operation of a client.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    operation: TreeOperation,
) -> Result<TreeOutcome, Refusal> {
    match operation {
        TreeOperation::Check { path, expected } => {
            check(builder, parse(&path)?.as_str(), expected)?;
            Ok(TreeOutcome::Checked)
        }
        TreeOperation::Create { path, data, kind } => {
            let owner = kind.ephemeral.then_some(session);
            let created = create(builder, &path, data, owner, kind.sequential)?;
            Ok(TreeOutcome::Created {
                sequence: created.sequence,
            })
        }
        TreeOperation::Set {
            path,
            data,
            expected,
        } => {
            check_not_waiting(builder.view(), &path)?;
            let version = set(builder, &path, data, expected)?;
            Ok(TreeOutcome::Set { version })
        }
        TreeOperation::Delete { path, expected } if suspensions::is_suspension(&path) => {
            suspensions::lift(builder, parse(&path)?.as_str(), expected)?;
            Ok(TreeOutcome::Deleted)
        }
        TreeOperation::Delete { path, expected }
            if kernel_nodes::is_discardable(builder.view(), &path) =>
        {
            kernel_nodes::discard(builder, session, parse(&path)?.as_str(), expected)?;
            Ok(TreeOutcome::Deleted)
        }
        TreeOperation::Delete { path, expected } => {
            check_not_waiting(builder.view(), &path)?;
            delete(builder, &path, expected)?;
            Ok(TreeOutcome::Deleted)
        }
        TreeOperation::Write(write) => super::ttl::write(builder, session, *write),
    }
}

/// Executes all operations or none. Each sees the results of those before it.
pub(crate) fn multi<T, R>(
    operations: Vec<T>,
    mut execute: impl FnMut(T) -> Result<R, Refusal>,
) -> Result<Vec<R>, Refusal> {
    let what = "operations of a multi";
    check_count(what, operations.len(), MULTI_OPERATIONS_MAX)?;
    let mut results = Vec::with_capacity(operations.len());
    for (index, operation) in (0..).zip(operations) {
        progress::report(results.len());
        results.push(execute(operation).map_err(|refusal| refusal.in_multi(index))?);
    }
    Ok(results)
}

/// Checks that all guards hold in the state before the transaction's first write (rule R13).
pub(crate) fn check_guards(builder: &TransactionBuilder, guards: &[Guard]) -> Result<(), Refusal> {
    check_count("guards of a request", guards.len(), GUARDS_MAX)?;
    for guard in guards {
        let path = parse(&guard.path)?;
        let current = builder.view().grant(path.as_str());
        let holds = if mutation::is_on(Mutation::GuardByPresence) {
            current.is_some()
        } else {
            current == Some(guard.token)
        };
        if !holds {
            return Err(Refusal::GuardFailed {
                path: guard.path.clone(),
                token: guard.token,
                current,
            });
        }
    }
    Ok(())
}

pub(crate) fn parse(text: &str) -> Result<NodePath, Refusal> {
    NodePath::parse(text).map_err(|error| bad_path(text, error))
}

/// Checks that a path [is short](NodePath::is_short). `what` names it in the refusal.
pub(crate) fn check_short(path: &NodePath, what: &str) -> Result<(), Refusal> {
    if path.is_short() {
        return Ok(());
    }
    let (bytes, depth) = (path.as_str().len(), path.components().count());
    let name = path.components().map(str::len).max().unwrap_or(0);
    check_count(&format!("bytes of {what}"), bytes, SHORT_PATH_BYTES_MAX)?;
    check_count(&format!("names in {what}"), depth, SHORT_PATH_DEPTH_MAX)?;
    let what = format!("bytes of a name in {what}");
    check_count(&what, name, SHORT_NAME_BYTES_MAX)
}

pub(crate) fn check_count(what: &str, actual: usize, limit: usize) -> Result<(), Refusal> {
    let as_u64 = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    check_limit(what, as_u64(actual), as_u64(limit))
}

pub(crate) fn check_limit(what: &str, actual: u64, limit: u64) -> Result<(), Refusal> {
    if actual <= limit {
        return Ok(());
    }
    Err(Refusal::TooLarge {
        what: what.to_owned(),
        limit,
        actual,
    })
}

/// Checks that a node can have another child.
pub(super) fn check_children(
    what: &str,
    builder: &TransactionBuilder,
    path: &str,
    max: usize,
) -> Result<(), Refusal> {
    let children = builder
        .view()
        .node(path)
        .map_or(0, |node| node.stat.num_children);
    check_limit(what, children + 1, max as u64)
}

fn bad_path(text: &str, error: PathError) -> Refusal {
    Refusal::BadPath {
        path: text.chars().take(ECHO_CHARS).collect(),
        error,
    }
}

/// Parses a path that clients and guests can write.
pub(crate) fn writable(text: &str) -> Result<NodePath, Refusal> {
    let path = parse(text)?;
    if is_reserved(path.as_str()) {
        return Err(Refusal::Reserved {
            path: path.to_string(),
        });
    }
    Ok(path)
}

/// Appends the parent's next number to `prefix`, in 20 digits.
fn sequential_path(
    builder: &TransactionBuilder,
    prefix: &str,
) -> Result<(NodePath, Option<u64>), Refusal> {
    let with_number = |number: u64| format!("{prefix}{number:020}");
    let sample = writable(&with_number(0))?;
    let Some((parent, _)) = sample.split_last() else {
        return Err(bad_path(prefix, PathError::NotAbsolute));
    };
    let Some(node) = builder.view().node(parent) else {
        return Err(Refusal::NoParent {
            path: parent.to_owned(),
        });
    };
    Ok((writable(&with_number(node.sequence))?, Some(node.sequence)))
}

pub(crate) fn check_value(builder: &TransactionBuilder, data: &[u8]) -> Result<(), Refusal> {
    check_count("bytes of a value", data.len(), builder.bounds.value_bytes)
}

/// Checks that `owner` is open and can own another ephemeral node at `path` (rule R32).
pub(crate) fn check_owner(
    builder: &TransactionBuilder,
    owner: SessionId,
    path: &str,
) -> Result<(), Refusal> {
    let Some(session) = builder.view().session(owner) else {
        return Err(Refusal::OwnerSessionClosed);
    };
    if !access::accepts_node(builder.view(), owner, path) {
        return Err(Refusal::OwnerSessionClosed);
    }
    if mutation::is_on(Mutation::EphemeralsUncapped) {
        return Ok(());
    }
    let (count, count_max) = (session.ephemerals + 1, builder.bounds.ephemerals);
    check_count("ephemeral nodes of a session", count as usize, count_max)?;
    let bytes = deletion_bytes(count, session.ephemeral_bytes + ephemeral_bytes(path));
    let what = "bytes to delete the ephemeral nodes of a session";
    check_limit(what, bytes, builder.bounds.deletion_bytes)
}
