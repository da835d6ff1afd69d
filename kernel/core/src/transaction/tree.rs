//! Operations on the tree by clients and guests: each is checked against what the transaction sees,
//! and becomes effects.

use folkmoot_proto::client::{Guard, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{GUARDS_MAX, MULTI_OPERATIONS_MAX};
use folkmoot_proto::reply::{Outcome, Refusal, TreeOutcome};
use folkmoot_proto::{NodePath, PathError, SessionId, split_last};

use super::TransactionBuilder;
use super::below_mounts::check_not_waiting;
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::is_reserved;
use crate::state::{View, ephemeral_bytes};

/// Characters of an invalid path that its refusal repeats.
const ECHO_CHARS: usize = 128;

/// Bytes that the end of a session writes for an ephemeral node, besides its path. The path is
/// written twice: in the deletion, and in the event for the mount. These can fill half a
/// transaction. The other half is for the session's waits and the events of the mounts (rule R32,
/// `Limits::check`).
const DELETION_BYTES: u64 = 64;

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
    draft: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
    owner: Option<SessionId>,
    sequential: bool,
) -> Result<Created, Refusal> {
    check_value(draft, &data)?;
    let (path, sequence) = if sequential {
        sequential_path(draft, path)?
    } else {
        (writable(path)?, None)
    };
    let Some((parent_path, _)) = path.split_last() else {
        return Err(Refusal::NodeExists {
            path: path.to_string(),
        });
    };
    let Some(parent) = draft.view().node(parent_path) else {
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
    if draft.view().node(path.as_str()).is_some() {
        return Err(Refusal::NodeExists {
            path: path.to_string(),
        });
    }
    if let Some(owner) = owner {
        check_owner(draft, owner, path.as_str())?;
    }
    draft.effect(Effect::CreateNode {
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
    draft: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
    expected: Option<u64>,
) -> Result<u64, Refusal> {
    check_value(draft, &data)?;
    let path = writable(path)?;
    let version = version_of(draft, path.as_str(), expected)? + 1;
    draft.effect(Effect::SetNode {
        path: path.as_str().to_owned(),
        data,
        version,
    })?;
    Ok(version)
}

/// Deletes a node without children.
pub(crate) fn delete(
    draft: &mut TransactionBuilder,
    path: &str,
    expected: Option<u64>,
) -> Result<(), Refusal> {
    let path = writable(path)?;
    if path.is_root() || draft.view().mount_at(path.as_str()).is_some() {
        return Err(Refusal::Undeletable {
            path: path.to_string(),
        });
    }
    version_of(draft, path.as_str(), expected)?;
    let has_children = |node: crate::state::Node<'_>| node.stat.num_children > 0;
    if draft.view().node(path.as_str()).is_some_and(has_children) {
        return Err(Refusal::NotEmpty {
            path: path.to_string(),
        });
    }
    delete_unchecked(draft, path.as_str())
}

/// Deletes a node that must exist and have no children.
pub(crate) fn delete_unchecked(draft: &mut TransactionBuilder, path: &str) -> Result<(), Refusal> {
    let parent = split_last(path).and_then(|(parent, _)| draft.view().node(parent));
    let cversion = parent.map(|parent| parent.stat.cversion);
    let Some(cversion) = cversion else {
        panic!("{path} exists without a parent");
    };
    draft.effect(Effect::DeleteNode {
        path: path.to_owned(),
        parent_cversion: cversion + 1,
    })
}

/// Executes an operation of a client.
pub(crate) fn execute(
    draft: &mut TransactionBuilder,
    session: SessionId,
    operation: TreeOperation,
) -> Result<TreeOutcome, Refusal> {
    match operation {
        TreeOperation::Check { path, expected } => {
            let path = parse(&path)?;
            version_of(draft, path.as_str(), expected)?;
            Ok(TreeOutcome::Checked)
        }
        TreeOperation::Create { path, data, kind } => {
            let owner = kind.ephemeral.then_some(session);
            let created = create(draft, &path, data, owner, kind.sequential)?;
            Ok(TreeOutcome::Created {
                sequence: created.sequence,
            })
        }
        TreeOperation::Set {
            path,
            data,
            expected,
        } => {
            check_not_waiting(draft.view(), &path)?;
            let version = set(draft, &path, data, expected)?;
            Ok(TreeOutcome::Set { version })
        }
        TreeOperation::Delete { path, expected } => {
            check_not_waiting(draft.view(), &path)?;
            delete(draft, &path, expected)?;
            Ok(TreeOutcome::Deleted)
        }
    }
}

/// Executes all operations or none. Each sees the results of those before it.
pub(crate) fn multi(
    draft: &mut TransactionBuilder,
    session: SessionId,
    operations: Vec<TreeOperation>,
) -> Result<Outcome, Refusal> {
    check_count(
        "operations of a multi",
        operations.len(),
        MULTI_OPERATIONS_MAX,
    )?;
    let mut outcomes = Vec::with_capacity(operations.len());
    for (index, operation) in operations.into_iter().enumerate() {
        let outcome = execute(draft, session, operation);
        outcomes.push(outcome.map_err(|refusal| refused_at(index, &refusal))?);
    }
    Ok(Outcome::Multi(outcomes))
}

/// Returns the refusal of a transaction because of one of its operations.
pub(crate) fn refused_at(index: usize, refusal: &Refusal) -> Refusal {
    Refusal::MultiRefused {
        index: u32::try_from(index).unwrap_or(u32::MAX),
        reason: refusal.to_string(),
        code: refusal.code().to_owned(),
    }
}

/// Checks that all guards hold in the state before the transaction's first write (rule R13).
pub(crate) fn check_guards(draft: &TransactionBuilder, guards: &[Guard]) -> Result<(), Refusal> {
    check_count("guards of a request", guards.len(), GUARDS_MAX)?;
    for guard in guards {
        let path = parse(&guard.path)?;
        let current = draft.view().grant(path.as_str());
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
    draft: &TransactionBuilder,
    prefix: &str,
) -> Result<(NodePath, Option<u64>), Refusal> {
    let with_number = |number: u64| format!("{prefix}{number:020}");
    let sample = writable(&with_number(0))?;
    let Some((parent, _)) = sample.split_last() else {
        return Err(bad_path(prefix, PathError::NotAbsolute));
    };
    let Some(node) = draft.view().node(parent) else {
        return Err(Refusal::NoParent {
            path: parent.to_owned(),
        });
    };
    Ok((writable(&with_number(node.sequence))?, Some(node.sequence)))
}

pub(crate) fn check_value(draft: &TransactionBuilder, data: &[u8]) -> Result<(), Refusal> {
    let limit = usize::try_from(draft.view().limits().value_bytes_max).unwrap_or(usize::MAX);
    check_count("bytes of a value", data.len(), limit)
}

/// Checks that `owner` is open and can own another ephemeral node at `path` (rule R32).
pub(crate) fn check_owner(
    draft: &TransactionBuilder,
    owner: SessionId,
    path: &str,
) -> Result<(), Refusal> {
    let Some(session) = draft.view().session(owner) else {
        return Err(Refusal::OwnerSessionClosed);
    };
    if mutation::is_on(Mutation::EphemeralsUncapped) {
        return Ok(());
    }
    let limits = draft.view().limits();
    let count = u64::from(session.ephemerals) + 1;
    let count_max = u64::from(limits.session_ephemerals_max);
    check_limit("ephemeral nodes of a session", count, count_max)?;
    let paths = session.ephemeral_bytes + ephemeral_bytes(path);
    let bytes = paths * 2 + count * DELETION_BYTES;
    let what = "bytes to delete the ephemeral nodes of a session";
    check_limit(what, bytes, u64::from(limits.txn_bytes_max / 2))
}

/// Returns the node's version, if it is the expected one.
fn version_of(
    draft: &TransactionBuilder,
    path: &str,
    expected: Option<u64>,
) -> Result<u64, Refusal> {
    let Some(node) = draft.view().node(path) else {
        return Err(Refusal::NoNode {
            path: path.to_owned(),
        });
    };
    match expected {
        Some(expected) if expected != node.stat.version => Err(Refusal::BadVersion {
            path: path.to_owned(),
            expected,
            actual: node.stat.version,
        }),
        _ => Ok(node.stat.version),
    }
}
