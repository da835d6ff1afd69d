//! Applying effects. Servers and the leader's overlay share this code (rule R5). Effects are
//! absolute and strict (rule R6).

mod components;
mod error;
mod hidden_maps;
mod maps;
mod mounts;
mod nodes;
mod sessions;

use std::sync::Arc;

use folkmoot_proto::access::Access;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::{LogTime, Ticket, WallTime, Zxid};

pub use error::{ApplyError, NodeProblem};
pub use nodes::ephemeral_bytes;

use super::applied::NodeChange;
use super::key::Key;
use super::store::Store;
use super::value::{Mount, Timer, Value, Wait};
use crate::mutation::{self, Mutation};

/// The identity and the time of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub zxid: Zxid,
    /// The log time (rule R9).
    pub log_time: LogTime,
    /// The wall time, for `ctime` and `mtime`.
    pub wall_time: WallTime,
}

/// Applies one effect, and appends its changes of the kernel's own nodes to `changes`. An error can
/// leave the effect partly applied: the leader then rolls back its overlay, and a server that
/// applies a committed entry stops.
pub(crate) fn apply_effect<S: Store>(
    store: &mut S,
    stamp: Stamp,
    effect: &Effect,
    changes: &mut Vec<NodeChange>,
) -> Result<(), ApplyError> {
    match apply_strictly(store, stamp, effect, changes) {
        Err(ApplyError::Node { .. }) if mutation::is_on(Mutation::ApplyTolerantly) => Ok(()),
        applied => applied,
    }
}

fn apply_strictly<S: Store>(
    store: &mut S,
    stamp: Stamp,
    effect: &Effect,
    changes: &mut Vec<NodeChange>,
) -> Result<(), ApplyError> {
    match effect {
        Effect::CreateNode {
            path,
            data,
            owner,
            parent_cversion,
            parent_sequence,
        } => {
            let counters = (*parent_cversion, *parent_sequence);
            nodes::create(store, stamp, path, data, *owner, counters)
        }
        Effect::SetNode {
            path,
            data,
            version,
        } => nodes::set(store, stamp, path, data, *version),
        Effect::DeleteNode {
            path,
            parent_cversion,
        } => nodes::delete(store, stamp, path, *parent_cversion),
        Effect::OpenSession {
            secret,
            timeout_ms,
            server,
        } => sessions::open(store, stamp, *secret, *timeout_ms, *server),
        Effect::AttachSession {
            session,
            epoch,
            server,
        } => sessions::attach(store, *session, *epoch, *server),
        Effect::CloseSession { session, .. } => sessions::close(store, *session),
        Effect::DropCompletions { session, tickets } => {
            sessions::drop_completions(store, *session, tickets)
        }
        Effect::BeginWait {
            session,
            request,
            mount,
            deadline,
            memo,
        } => sessions::begin_wait(
            store,
            Wait {
                ticket: Ticket(stamp.zxid.0),
                session: *session,
                request: *request,
                mount: *mount,
                deadline: *deadline,
                memo: memo.clone(),
            },
        ),
        Effect::EndWait { ticket } => sessions::end_wait(store, *ticket),
        Effect::FollowSession { mount, session } => mounts::follow(store, *mount, *session),
        Effect::SetTimer {
            mount,
            name,
            due,
            payload,
        } => {
            let timer = Timer {
                due: *due,
                payload: payload.clone(),
            };
            mounts::set_timer(store, *mount, name, timer)
        }
        Effect::CancelTimer { mount, name } => mounts::cancel_timer(store, *mount, name),
        Effect::QueueEvent { mount, event } => mounts::queue_event(store, *mount, event),
        Effect::DequeueEvents { mount, count } => mounts::dequeue_events(store, *mount, *count),
        Effect::PutMount {
            mount,
            path,
            digest,
            config,
            version,
        } => mounts::put(
            store,
            stamp,
            Mount {
                id: *mount,
                path: path.clone(),
                digest: *digest,
                config: config.clone(),
                version: *version,
            },
            changes,
        ),
        Effect::RemoveMount { mount } => mounts::remove(store, stamp, *mount, changes),
        Effect::PutChunk {
            digest,
            session,
            size,
            offset,
            data,
        } => components::put_chunk(store, stamp, *digest, *session, (*size, *offset), data),
        Effect::SealUpload {
            digest,
            name,
            ticket,
        } => components::seal_upload(store, *digest, name, *ticket),
        Effect::DropUpload { digest } => components::drop_upload(store, *digest),
        Effect::PutComponent {
            digest,
            description,
        } => components::install(store, stamp, *digest, description, changes),
        Effect::RemoveComponent { digest } => components::remove(store, stamp, *digest, changes),
        Effect::NameComponent { digest, names } => {
            components::rename(store, stamp, *digest, names, changes)
        }
        Effect::MoveUpload { from, to } => components::move_upload(store, *from, *to),
        Effect::CreateMap { record, layout } => maps::create(store, stamp, record, layout),
        Effect::PutMap { map, record, names } => maps::put(store, stamp, *map, record, names),
        Effect::PutWholeMap { map, record } => maps::put_whole(store, stamp, *map, record),
        Effect::RemoveMap { map } => maps::remove(store, *map),
        Effect::ReserveMap { hidden } => hidden_maps::reserve(store, stamp, hidden),
        Effect::FillMap { map, keys } => hidden_maps::fill(store, stamp, *map, keys),
        Effect::PublishMap { map, record } => hidden_maps::publish(store, stamp, *map, record),
        Effect::HideMap { map } => hidden_maps::hide(store, *map),
        Effect::SweepMap { map, count } => hidden_maps::sweep(store, *map, *count),
        Effect::PutLedger { map, ledger } => maps::put_ledger(store, *map, ledger),
        Effect::PutPartition {
            map,
            partition,
            record,
        } => maps::put_described(store, stamp, (*map, *partition), record),
        Effect::Assign {
            map,
            partition,
            assignment,
        } => maps::assign(store, stamp, (*map, *partition), assignment),
        Effect::SplitPartition {
            map,
            partition,
            parts,
        } => maps::split(store, stamp, (*map, *partition), parts),
        Effect::MergePartitions {
            map,
            partitions,
            whole,
        } => maps::merge(store, stamp, (*map, partitions), whole),
        Effect::AddPartitions { map, partitions } => maps::add(store, stamp, *map, partitions),
        Effect::RemovePartitions { map, partitions } => {
            maps::remove_named(store, stamp, *map, partitions)
        }
        Effect::SetAttributes { path, attributes } => {
            nodes::set_attributes(store, path, attributes)
        }
        Effect::SetHistory { path, history } => nodes::set_history(store, stamp, path, history),
        Effect::NameOpener { process } => sessions::name_opener(store, stamp, process),
        Effect::IdentifySession {
            session,
            credential,
        } => sessions::identify(store, *session, credential),
        Effect::SetAccess { access } => set_access(store, access),
        Effect::Intent { .. }
        | Effect::Announce { .. }
        | Effect::ExplainExpiry { .. }
        | Effect::ExplainRefusal { .. }
        | Effect::ExplainMoves { .. }
        | Effect::ExplainRevocation { .. }
        | Effect::LoseData { .. } => Ok(()),
        Effect::BeginSessionEnd { session, end } => sessions::begin_end(store, *session, *end),
    }
}

fn set_access<S: Store>(store: &mut S, access: &Arc<Access>) -> Result<(), ApplyError> {
    let expected = store.access().map_or(0, |former| former.version()) + 1;
    if access.version() != expected {
        let got = access.version();
        return Err(ApplyError::AccessVersion { expected, got });
    }
    let former = store.access().cloned();
    store.put(Key::Access, Some(Value::Access(access.clone())));
    super::usage::count_anew(store, former.as_deref());
    Ok(())
}

/// Applies the rest of a transaction after its effects: the completions, the request id, the reply
/// and the client's acknowledgement.
pub(crate) fn finish_txn<S: Store>(
    store: &mut S,
    stamp: Stamp,
    txn: &Txn,
) -> Result<(), ApplyError> {
    for completion in &txn.completions {
        sessions::complete(store, stamp, txn, completion)?;
    }
    if let Some(origin) = &txn.origin {
        sessions::answer(store, stamp, txn, origin)?;
    }
    Ok(())
}
