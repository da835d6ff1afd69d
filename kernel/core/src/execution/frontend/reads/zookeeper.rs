//! Reads of ZooKeeper's clients, which check the roles and then the access control lists.

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ReadOutcome, ReadRefusal};
use folkmoot_proto::zookeeper::{
    AclEntry, AclStat, CALL_RESULTS, Found, Read, ReadKind, WAITING_REQUESTS, permission, permits,
};
use folkmoot_proto::{NodePath, ReadId, SessionId};

use crate::access::{self, Reader, Sight};
use crate::execution::ReadsAtOnce;
use crate::execution::context::{Context, read_bytes};
use crate::state::{Key, PathKey, View};
use crate::transaction::zookeeper::acl_stat;

/// Finding a node, or checking an entry of its access control list, counts like copying this many
/// bytes. Reads without values thus end a turn, too.
const LOOKUP_BYTES: usize = 128;

/// Answers reads in their order, as far as their limits permit.
pub(in crate::execution::frontend) fn answer(cx: &mut Context, reads: ReadsAtOnce) {
    let (mut bytes, is_several) = (0, reads.reads.len() > 1);
    // A `setWatches` can repeat a path thousands of times, and the list of its node can be long.
    let mut stats = BTreeMap::new();
    for (id, read) in (reads.first.0..).zip(reads.reads) {
        let path = (is_several && read.kind == ReadKind::Exists).then(|| read.path.clone());
        let (reader, bytes_max) = ((reads.session, &*reads.credential), reads.bytes_max - bytes);
        let find = || cx.contain_read(|cx| find(cx, reader, read, bytes_max));
        let result = match path {
            _ if bytes >= reads.bytes_target => Err(ReadRefusal::TooManyReads),
            Some(path) => stats.entry(path).or_insert_with(find).clone(),
            None => find(),
        };
        let is_last = matches!(result, Err(ReadRefusal::TooManyReads));
        bytes += result.as_ref().map_or(0, read_bytes);
        cx.send_read(reads.stream, ReadId(id), result);
        if is_last {
            return;
        }
    }
}

/// Answers a read from the applied state. Refuses it if the reply would have more than `bytes_max`
/// bytes of values and names, and copies no more than that.
pub(super) fn find(
    cx: &mut Context,
    (session, credential): (SessionId, &Credential),
    read: Read,
    bytes_max: usize,
) -> Result<ReadOutcome, ReadRefusal> {
    cx.read_bytes += LOOKUP_BYTES;
    let (read, sight) =
        access::zookeeper_read(cx.state(), (session, credential), read)?.into_inner();
    let Read {
        identities,
        path,
        kind,
    } = read;
    let mut budget = ReplyBudget(bytes_max);
    if kind == ReadKind::Ephemerals && path == WAITING_REQUESTS {
        let tickets = cx.state().waits_of_session(session).into_iter();
        let waits = tickets.filter_map(|ticket| cx.state().wait(ticket));
        let ids = waits.map(|wait| wait.request.0.to_string());
        return Ok(found(Found::Paths(ids.collect())));
    }
    if kind == ReadKind::Ephemerals {
        let paths = ephemerals(cx.state(), session, &path, budget);
        if paths.is_err() {
            cx.search_bytes += bytes_max;
        }
        return paths.map(found);
    }
    // ZooKeeper looks up any text, and finds nothing at an invalid path.
    if NodePath::check(&path).is_err() {
        return Err(ReadRefusal::NoNode { path });
    }
    let entries = cx.state().acl(&path).len();
    cx.read_bytes += entries * LOOKUP_BYTES;
    if kind == ReadKind::Children {
        // Names also take time if they are hidden, or if the reply turns out to be too large.
        let names = cx
            .state()
            .node(&path)
            .map_or(0, |node| node.stat.num_children);
        cx.search_bytes += names as usize * size_of::<String>();
    }
    let state = cx.state();
    let (Some(node), Some(stat)) = (state.node(&path), acl_stat(state, &path)) else {
        return Err(ReadRefusal::NoNode { path });
    };
    if sight != Sight::All {
        let stat = AclStat::default();
        if kind != ReadKind::Children {
            return Ok(found(Found::Stat(stat)));
        }
        let names = Reader::admitted(state, session, credential)?.children_on_way(&path);
        let names = names.iter().map(|name| budget.copy(name));
        return Ok(found(Found::Children(
            names.collect::<Result<_, _>>()?,
            stat,
        )));
    }
    let acl = state.acl(&path);
    let is_admin = kind == ReadKind::Acl && permits(acl, &identities, permission::ADMIN);
    let is_open = kind == ReadKind::Stat || path == CALL_RESULTS;
    if !is_open && !is_admin && !permits(acl, &identities, permission::READ) {
        return Err(ReadRefusal::Forbidden { path });
    }
    Ok(found(match kind {
        ReadKind::Stat | ReadKind::Exists | ReadKind::Ephemerals => Found::Stat(stat),
        ReadKind::Data => {
            budget.take(node.data.len())?;
            let is_null = node.data.is_empty()
                && state.attributes(&path).is_some_and(|stored| stored.is_null);
            Found::Data((!is_null).then(|| node.data.to_vec()), stat)
        }
        ReadKind::Acl => {
            budget.take(acl.iter().map(AclEntry::bytes).sum())?;
            Found::Acl {
                acl: acl.to_vec(),
                stat,
                is_admin,
            }
        }
        ReadKind::CountBelow => Found::Count(state.count_below(&path)),
        ReadKind::Children => {
            let is_listed = |name: &&str| {
                let acl = || state.acl(&format!("{path}/{name}"));
                path != CALL_RESULTS || permits(acl(), &identities, permission::READ)
            };
            let names = state.child_names(&path, None).filter(is_listed);
            let names = names.map(|name| budget.copy(name));
            Found::Children(names.collect::<Result<_, _>>()?, stat)
        }
    }))
}

/// Finds the ephemeral nodes of a session whose paths begin with `prefix`. Their keys are adjacent.
fn ephemerals(
    state: &impl View,
    session: SessionId,
    prefix: &str,
    mut budget: ReplyBudget,
) -> Result<Found, ReadRefusal> {
    let mut paths = Vec::new();
    let mut copied = Ok(());
    let from = Key::EphemeralOf(session, PathKey::new(prefix));
    state.scan(&from, &mut |key, _| {
        match key {
            Key::EphemeralOf(owner, path)
                if *owner == session && path.as_str().starts_with(prefix) =>
            {
                copied = budget.copy(path.as_str()).map(|path| paths.push(path));
            }
            _ => return ControlFlow::Break(()),
        }
        match copied {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    });
    copied.map(|()| Found::Paths(paths))
}

/// The bytes that a reply can still get, as [`read_bytes`] counts them.
struct ReplyBudget(usize);

impl ReplyBudget {
    fn take(&mut self, bytes: usize) -> Result<(), ReadRefusal> {
        self.0 = self.0.checked_sub(bytes).ok_or(ReadRefusal::TooManyReads)?;
        Ok(())
    }

    fn copy(&mut self, name: &str) -> Result<String, ReadRefusal> {
        self.take(size_of::<String>() + name.len())?;
        Ok(name.to_owned())
    }
}

fn found(found: Found) -> ReadOutcome {
    ReadOutcome::ZooKeeper(Box::new(found))
}
