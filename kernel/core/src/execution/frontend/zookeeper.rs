//! Reads of ZooKeeper's clients, which check the access control lists.

use folkmoot_proto::client::{ReadOutcome, ReadRefusal};
use folkmoot_proto::zookeeper::{Found, Read, ReadKind, permission, permits};
use folkmoot_proto::{NodePath, SessionId};

use crate::execution::context::Context;
use crate::state::View;
use crate::transaction::zookeeper::acl_stat;

/// Answers a read from the applied state.
pub(super) fn find(
    cx: &Context,
    session: SessionId,
    read: Read,
) -> Result<ReadOutcome, ReadRefusal> {
    let Read {
        identities,
        path,
        kind,
    } = read;
    let state = cx.state();
    if kind == ReadKind::Ephemerals {
        let mut paths = state.ephemerals(session);
        paths.retain(|owned| owned.starts_with(&path));
        return Ok(found(Found::Paths(paths)));
    }
    // ZooKeeper looks up any text, and finds nothing at an invalid path.
    let node = NodePath::check(&path).ok().and_then(|()| state.node(&path));
    let (Some(node), Some(stat)) = (node, acl_stat(state, &path)) else {
        return Err(ReadRefusal::NoNode { path });
    };
    let acl = state.acl(&path);
    let is_admin = permits(acl, &identities, permission::ADMIN);
    let is_permitted = match kind {
        ReadKind::Stat => true,
        ReadKind::Acl => is_admin || permits(acl, &identities, permission::READ),
        _ => permits(acl, &identities, permission::READ),
    };
    if !is_permitted {
        return Err(ReadRefusal::Forbidden { path });
    }
    Ok(found(match kind {
        ReadKind::Stat | ReadKind::Exists | ReadKind::Ephemerals => Found::Stat(stat),
        ReadKind::Data => {
            let is_null = node.data.is_empty()
                && state.attributes(&path).is_some_and(|stored| stored.is_null);
            Found::Data((!is_null).then(|| node.data.to_vec()), stat)
        }
        ReadKind::Acl => Found::Acl {
            acl: acl.to_vec(),
            stat,
            is_admin,
        },
        ReadKind::CountBelow => Found::Count(state.count_below(&path)),
        ReadKind::Children => Found::Children(state.children(&path, None, usize::MAX), stat),
    }))
}

fn found(found: Found) -> ReadOutcome {
    ReadOutcome::ZooKeeper(Box::new(found))
}
