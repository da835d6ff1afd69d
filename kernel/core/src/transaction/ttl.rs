//! Writes of native clients with a time to live. It is the attribute that ZooKeeper's clients set.

use folkmoot_proto::SessionId;
use folkmoot_proto::client::{NodeWrite, TreeOperation, WriteMode, sequence_of};
use folkmoot_proto::limits::TTL_MS_MAX;
use folkmoot_proto::reply::{Refusal, TreeOutcome};
use folkmoot_proto::zookeeper::Life;

use super::revocations::check_level;
use super::zookeeper::change_attributes;
use super::{TransactionBuilder, tree};
use crate::state::{LEVEL_OF_NODE_WRITES, View};

pub(super) fn write(
    builder: &mut TransactionBuilder,
    session: SessionId,
    write: NodeWrite,
) -> Result<TreeOutcome, Refusal> {
    check_level(builder.view(), LEVEL_OF_NODE_WRITES)?;
    let NodeWrite {
        mut path,
        data,
        mode,
        ttl_ms,
    } = write;
    if ttl_ms.is_some_and(|millis| !(1..=TTL_MS_MAX).contains(&millis)) {
        let reason = format!("a time to live must be between 1 and {TTL_MS_MAX} ms");
        return Err(Refusal::BadArguments { reason });
    }
    let outcome = match mode {
        WriteMode::Create(kind) => {
            let owner = kind.ephemeral.then_some(session);
            let created = tree::create(builder, &path, data, owner, kind.sequential)?;
            let sequence = created.sequence;
            path = created.path;
            TreeOutcome::Created { sequence }
        }
        WriteMode::Restore => restore(builder, &path, data)?,
        WriteMode::Set { expected } => {
            tree::execute(builder, session, TreeOperation::set(&path, data, expected))?
        }
    };
    if ttl_ms.is_some() {
        check_can_expire(builder.view(), &path)?;
    }
    change_attributes(builder, &path, |node| {
        node.life = match (ttl_ms, node.life) {
            (Some(millis), _) => Life::TimeToLive { millis },
            (None, Life::Container) => Life::Container,
            (None, _) => Life::Unlimited,
        };
    })?;
    Ok(outcome)
}

/// Creates a node whose number no later sequential node gets. With a counter below that number, a
/// sequential creation would one day find its path taken, and never succeed again.
fn restore(
    builder: &mut TransactionBuilder,
    path: &str,
    data: Vec<u8>,
) -> Result<TreeOutcome, Refusal> {
    tree::check_value(builder, &data)?;
    let path = tree::writable(path)?;
    let parent = path.split_last();
    let parent = parent.and_then(|(parent, _)| builder.view().node(parent));
    let next = parent.map_or(0, |parent| parent.sequence);
    let sequence = sequence_of(path.as_str()).filter(|number| *number >= next);
    tree::create_numbered(builder, path, data, None, sequence)?;
    Ok(TreeOutcome::Created { sequence: None })
}

fn check_can_expire(view: &impl View, path: &str) -> Result<(), Refusal> {
    let what = match view.node(path) {
        Some(node) if node.is_ephemeral() => "is ephemeral",
        _ if path == "/" || view.mount_at(path).is_some() => "cannot be deleted",
        _ => return Ok(()),
    };
    let reason = format!("{path} {what}, so it cannot have a time to live");
    Err(Refusal::BadArguments { reason })
}
