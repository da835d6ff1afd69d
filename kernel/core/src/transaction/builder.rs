//! A transaction during its execution by the leader.

use std::collections::BTreeMap;

use folkmoot_proto::batch::{Completion, Origin, Txn};
use folkmoot_proto::codec::{Compact, number_bytes};
use folkmoot_proto::effect::{Effect, MountEvent, WaitEndCause};
use folkmoot_proto::intent::Intent;
use folkmoot_proto::limits::{
    FRAME_BYTES_MAX, FRAME_ENVELOPE_BYTES, MOUNT_EVENT_BYTES_MAX, POLICY_CONFIG_BYTES_MAX,
    TXN_EFFECTS_MAX,
};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{LogTime, MountId, RequestId, SessionId};

use super::bounds::Bounds;
use super::shares::Demand;
use super::tree::{check_count, check_limit};
use crate::fairness::share;
use crate::mutation::planted::{self, Site};
use crate::mutation::{self, Mutation};
use crate::state::{
    Loan, Node, Records, Savepoint, Space, Speculative, Stamp, View, Wait, event_bytes, reply_bytes,
};

/// Upper bound of the tag, lengths and numbers of an encoded effect or completion.
const ENVELOPE_BYTES: usize = 48;
/// Maximum size of a wait's memo, so that all waits of a session can end in one transaction (rule
/// R32).
pub const MEMO_BYTES_MAX: usize = 1024;
/// Maximum size of the memo of a kernel wait: a policy's configuration and a group. It can be
/// larger, because no plugin event repeats it.
const KERNEL_MEMO_BYTES_MAX: usize = POLICY_CONFIG_BYTES_MAX + 1024;
/// Bytes written for a wait when its session ends: its end, and the event with the memo.
const WAIT_END_BYTES: u64 = 1024 + 2 * 48;

/// A transaction during its execution. It owns the state and its overlay, so that a guest can own
/// them in turn. Each effect is applied immediately, by the code that all servers use (rule R5), so
/// that the transaction sees its own writes.
#[derive(Debug)]
pub(crate) struct TransactionBuilder {
    speculative: Loan,
    pub(super) bounds: Bounds,
    stamp: Stamp,
    clock: LogTime,
    effects: Vec<Effect>,
    completions: Vec<Completion>,
    bytes: usize,
    overflowed: bool,
    /// The size of the state before the transaction.
    state_bytes: u64,
    /// Whether its request returns to a previous plugin (rule R71).
    pub(crate) restores_plugin: bool,
}

/// A point to which a transaction can be rolled back.
#[derive(Debug)]
pub(crate) struct Mark {
    savepoint: Savepoint,
    effects: usize,
    completions: usize,
    bytes: usize,
}

impl TransactionBuilder {
    /// Creates a transaction without effects at `stamp`. `clock` is the current log time.
    pub(crate) fn new(speculative: Loan, stamp: Stamp, clock: LogTime) -> Self {
        Self {
            state_bytes: speculative.counters().bytes,
            bounds: Bounds::native(speculative.limits()),
            speculative,
            stamp,
            clock,
            effects: Vec::new(),
            completions: Vec::new(),
            bytes: 0,
            overflowed: false,
            restores_plugin: false,
        }
    }

    /// Returns the state that the transaction sees: everything before it, and its own effects.
    pub(crate) fn view(&self) -> &impl View {
        &*self.speculative
    }

    /// Returns the zxid and the times of the transaction.
    pub(crate) fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Returns the current log time, or the transaction's own if that is later. The transaction has
    /// the time of its batch, which can be old while batches wait for the disk.
    pub(crate) fn clock(&self) -> LogTime {
        self.clock.max(self.stamp.log_time)
    }

    /// Adds this many keys to the cost of the request, for work that the state does not count.
    pub(crate) fn charge(&self, keys: usize) {
        self.speculative.touch(keys);
    }

    /// Returns the size of the state before the transaction, and with its effects.
    pub(crate) fn state_bytes(&self) -> (u64, u64) {
        (self.state_bytes, self.speculative.counters().bytes)
    }

    /// Returns the quotas whose usage the transaction changes, with their usage before it.
    pub(crate) fn spaces_before(&self) -> BTreeMap<&str, Space> {
        self.speculative.spaces_before(self.stamp.zxid)
    }

    pub(crate) fn written(&self) -> (&[Effect], &[Completion]) {
        (&self.effects, &self.completions)
    }

    pub(crate) fn deletes_node(&self) -> bool {
        let deletes = |effect: &Effect| matches!(effect, Effect::DeleteNode { .. });
        self.effects.iter().any(deletes)
    }

    /// Returns the size of the effects and completions in the log.
    pub(crate) fn written_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the limits of [`Self::len`] and [`Self::written_bytes`].
    pub(crate) fn capacity(&self) -> (usize, usize) {
        (self.bounds.effects, self.bounds.txn_bytes)
    }

    /// Returns the number of effects and completions.
    pub(crate) fn len(&self) -> usize {
        self.effects.len() + self.completions.len()
    }

    pub(crate) fn mark(&mut self) -> Mark {
        Mark {
            savepoint: self.speculative.savepoint(),
            effects: self.effects.len(),
            completions: self.completions.len(),
            bytes: self.bytes,
        }
    }

    pub(crate) fn roll_back(&mut self, mark: Mark) {
        self.speculative.rollback(mark.savepoint);
        self.effects.truncate(mark.effects);
        self.completions.truncate(mark.completions);
        self.bytes = mark.bytes;
        self.overflowed = false;
    }

    /// Runs `other` on the transaction as it was at `mark`, and then restores all later effects.
    /// `other` must leave none of its own.
    pub(crate) fn run_at_mark<R>(
        mut self,
        mark: Mark,
        other: impl FnOnce(Self) -> (Self, R),
    ) -> (Self, R) {
        let length = mark.effects + mark.completions;
        let effects = self.effects.split_off(mark.effects);
        let completions = self.completions.split_off(mark.completions);
        let (bytes, overflowed) = (self.bytes, self.overflowed);
        self.roll_back(mark);
        let (mut builder, result) = other(self);
        assert_eq!(builder.len(), length, "the other work has left effects");
        for effect in &effects {
            let applied = builder.speculative.apply_effect(builder.stamp, effect);
            assert!(applied.is_ok(), "cannot restore {effect:?}: {applied:?}");
        }
        builder.effects.extend(effects);
        builder.completions.extend(completions);
        builder.bytes = bytes;
        builder.overflowed = overflowed;
        (builder, result)
    }

    /// Returns the nodes that were written since the mark, as they were at that point.
    pub(crate) fn nodes_at(&self, mark: &Mark) -> BTreeMap<&str, Option<Node<'_>>> {
        self.speculative.nodes_at(&mark.savepoint)
    }

    /// Returns the records that were written since the mark.
    pub(crate) fn records_since(&self, mark: &Mark) -> Records {
        self.speculative.records_since(&mark.savepoint)
    }

    /// Gives records these values, without effects. The caller must roll back to an earlier mark.
    pub(crate) fn assume(&mut self, records: Records) {
        let assumed = self.speculative.assume(self.stamp, records);
        assert!(assumed.is_ok(), "cannot assume records: {assumed:?}");
    }

    /// Returns whether an effect did not fit, so that the transaction is incomplete.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.overflowed
    }

    /// Finishes the transaction: records the reply of its request and the results of waits. Returns
    /// the state, the transaction, and an upper bound of its bytes.
    pub(crate) fn finish(mut self, origin: Option<Origin>) -> (Box<Speculative>, Txn, usize) {
        let reply = origin
            .as_ref()
            .map_or(0, |origin| ENVELOPE_BYTES + reply_size(&origin.reply));
        let txn = Txn {
            origin,
            effects: self.effects,
            completions: self.completions,
        };
        let finished = self.speculative.finish_txn(self.stamp, &txn);
        assert!(finished.is_ok(), "cannot finish {txn:?}: {finished:?}");
        (self.speculative.end(), txn, self.bytes + reply)
    }

    /// Returns the state of an abandoned transaction, which must have no effects.
    pub(crate) fn into_speculative(self) -> Box<Speculative> {
        assert!(
            self.effects.is_empty(),
            "an abandoned transaction has effects: {:?}",
            self.effects
        );
        self.speculative.end()
    }

    /// Applies `body` to the items until the transaction is full. Fails only if the first item
    /// does.
    pub(crate) fn as_far_as_fits<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut body: impl FnMut(&mut Self, T) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        for (done, item) in items.into_iter().enumerate() {
            let mark = self.mark();
            if let Err(refusal) = body(self, item) {
                self.roll_back(mark);
                return if done > 0 { Ok(()) } else { Err(refusal) };
            }
        }
        Ok(())
    }

    /// Adds an effect and applies it. The caller has checked its preconditions: an effect that
    /// cannot be applied is a bug.
    pub(crate) fn effect(&mut self, effect: Effect) -> Result<(), Refusal> {
        self.grow(effect_bytes(&effect))?;
        let applied = self.speculative.apply_effect(self.stamp, &effect);
        assert!(applied.is_ok(), "cannot apply {effect:?}: {applied:?}");
        planted::trip(Site::Execute, &effect);
        self.effects.push(effect);
        Ok(())
    }

    /// Adds the description of the request.
    pub(crate) fn describe(&mut self, intent: &Intent) {
        let intent = Box::new(intent.clone());
        self.annotate(Effect::Intent { intent });
    }

    /// Adds a last effect that changes nothing. It does not count against the limits, so that it
    /// never changes a result: the envelope of a frame has room for it.
    pub(crate) fn annotate(&mut self, effect: Effect) {
        self.bytes += effect_bytes(&effect);
        self.effects.push(effect);
    }

    /// Checks that the transaction has room for this reply to its request.
    pub(crate) fn check_reply(&self, reply: &Reply) -> Result<(), Refusal> {
        self.check_with_reply(reply, self.bounds.txn_bytes)
    }

    /// Checks that a log entry has room for the transaction and the results of its operations.
    /// These can use half of a frame's envelope, so that a value can fill the transaction.
    pub(crate) fn check_results(&self, reply: &Reply) -> Result<(), Refusal> {
        self.check_with_reply(reply, FRAME_BYTES_MAX - FRAME_ENVELOPE_BYTES / 2)
    }

    fn check_with_reply(&self, reply: &Reply, limit: usize) -> Result<(), Refusal> {
        let bytes = self.bytes + ENVELOPE_BYTES + reply_size(reply);
        check_count("bytes of a transaction with its reply", bytes, limit)
    }

    /// Ends a wait with its result.
    pub(crate) fn complete(&mut self, wait: &Wait, reply: Reply) -> Result<(), Refusal> {
        let reply = super::access::result_for(self, wait, reply)?;
        self.grow(ENVELOPE_BYTES + reply_size(&reply))?;
        self.effect(Effect::EndWait {
            ticket: wait.ticket,
        })?;
        self.completions.push(Completion {
            ticket: wait.ticket,
            session: wait.session,
            request: wait.request,
            reply,
        });
        Ok(())
    }

    /// Replies to a request as if it had waited, so that the result is kept until the client has
    /// acknowledged it.
    pub(crate) fn complete_now(
        &mut self,
        session: SessionId,
        request: RequestId,
        mount: MountId,
        result: Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.begin_wait(session, request, mount, None, Vec::new())?;
        let Some(wait) = self.view().wait_of_request(session, request).cloned() else {
            panic!("the wait of {session} for {request} has just begun");
        };
        self.complete(&wait, Ok(Outcome::Invoked(result)))?;
        Ok(Outcome::Waiting(wait.ticket))
    }

    /// Makes a request wait, under the ticket of this transaction. A session's waits and its
    /// unacknowledged completions share one limit, so that every wait has room for its result
    /// (rules R10, R32).
    pub(crate) fn begin_wait(
        &mut self,
        session: SessionId,
        request: RequestId,
        mount: MountId,
        deadline: Option<LogTime>,
        memo: Vec<u8>,
    ) -> Result<(), Refusal> {
        let memo_bytes_max = match mount {
            KERNEL_MOUNT => KERNEL_MEMO_BYTES_MAX,
            _ => MEMO_BYTES_MAX,
        };
        check_count("bytes of a wait's memo", memo.len(), memo_bytes_max)?;
        let limits = self.view().limits();
        let bytes_max = limits.session_reply_bytes_max;
        let ending_together = u64::from(limits.txn_bytes_max / 8 * 3) / WAIT_END_BYTES;
        let waits_max = u64::from(limits.session_waits_max).min(ending_together);
        if let Some(session) = self.view().session(session) {
            let waits = u64::from(session.waits) + u64::from(session.completions) + 1;
            check_limit("waits of a session", waits, waits_max)?;
            let what = "bytes of a session's unacknowledged completions";
            check_limit(what, session.completion_bytes, u64::from(bytes_max))?;
        }
        self.check_waits_of_mount(mount)?;
        self.effect(Effect::BeginWait {
            session,
            request,
            mount,
            deadline,
            memo,
        })
    }
}

impl TransactionBuilder {
    /// Returns the limit of a mount's waits: all of them end in the transaction that removes it.
    pub(crate) fn mount_waits_max(view: &impl View) -> usize {
        let ends_bytes = u64::from(view.limits().txn_bytes_max / 2);
        let end_bytes = 2 * ENVELOPE_BYTES + reply_size(&Err(Refusal::MountRemoved));
        let in_bytes = usize::try_from(ends_bytes).unwrap_or(usize::MAX) / end_bytes;
        in_bytes.min(TXN_EFFECTS_MAX / 2 - 1)
    }

    /// Checks that a session's team leaves waits of a mount for its other callers (rule R55).
    pub(crate) fn check_wait_share(
        &self,
        session: SessionId,
        mount: MountId,
    ) -> Result<(), Refusal> {
        let (view, limit) = (self.view(), Self::mount_waits_max(self.view()) as u64);
        if view.counters().waits < share(limit, 0) || view.access().is_none() {
            return Ok(());
        }
        let tickets = view.waits_of_mount(mount);
        let demand = Demand::one("waits at this mount", tickets.len() as u64, limit);
        demand.check_session(view, session, |is_own| {
            let waits = tickets.iter().filter_map(|ticket| view.wait(*ticket));
            waits.filter(|wait| is_own(wait.session)).count()
        })
    }

    /// Checks that the mount can have another wait. They are counted only if the cluster has that many.
    fn check_waits_of_mount(&self, mount: MountId) -> Result<(), Refusal> {
        let waits_max = Self::mount_waits_max(self.view());
        if mount == KERNEL_MOUNT || self.view().counters().waits < waits_max as u64 {
            return Ok(());
        }
        let waits = self.view().waits_of_mount(mount).len() + 1;
        check_count("waits of a mount", waits, waits_max)
    }

    /// Appends an event to a mount's queue. If the queue is full, one `resync` event replaces all
    /// of them (rule R12).
    pub(crate) fn queue_event(&mut self, mount: MountId, event: MountEvent) -> Result<(), Refusal> {
        let queue = self.view().event_queue(mount);
        let queued = queue.count();
        let has_room = queued < u64::from(self.view().limits().mount_events_max)
            && queue.bytes + event_bytes(&event) <= MOUNT_EVENT_BYTES_MAX;
        if has_room {
            return self.effect(Effect::QueueEvent { mount, event });
        }
        self.replace_events_by_resync(mount)
    }

    /// Replaces the events of a mount by one `resync` event.
    pub(crate) fn replace_events_by_resync(&mut self, mount: MountId) -> Result<(), Refusal> {
        let queued = self.view().event_queue(mount).count();
        self.effect(Effect::DequeueEvents {
            mount,
            count: u32::try_from(queued).unwrap_or(u32::MAX),
        })?;
        if mutation::is_on(Mutation::ResyncNotQueued) {
            return Ok(());
        }
        self.effect(Effect::QueueEvent {
            mount,
            event: MountEvent::Resync,
        })
    }

    /// Ends a wait without its plugin (rule R11): the client gets `refusal`, and the plugin an
    /// event.
    pub(crate) fn end_wait(
        &mut self,
        wait: &Wait,
        cause: WaitEndCause,
        refusal: Refusal,
    ) -> Result<(), Refusal> {
        self.complete(wait, Err(refusal))?;
        self.queue_wait_ended(wait, cause)
    }

    /// Queues an event about the end of a wait. The kernel's own waits have no plugin, and a
    /// removed mount gets no events.
    pub(crate) fn queue_wait_ended(
        &mut self,
        wait: &Wait,
        cause: WaitEndCause,
    ) -> Result<(), Refusal> {
        if wait.mount == KERNEL_MOUNT || cause == WaitEndCause::MountRemoved {
            return Ok(());
        }
        self.queue_event(
            wait.mount,
            MountEvent::WaitEnded {
                ticket: wait.ticket,
                session: wait.session,
                cause,
                memo: wait.memo.clone(),
            },
        )
    }

    fn grow(&mut self, bytes: usize) -> Result<(), Refusal> {
        let (effects_max, limit) = (self.bounds.effects, self.bounds.txn_bytes);
        let fits = check_count("changes of a transaction", self.len() + 1, effects_max)
            .and_then(|()| check_count("bytes of a transaction", self.bytes + bytes, limit));
        self.overflowed |= fits.is_err();
        self.bytes += bytes;
        fits
    }
}

/// The mount id of waits that the kernel itself completes.
pub(crate) const KERNEL_MOUNT: MountId = MountId::ZERO;

/// Returns an upper bound of an effect's encoded bytes. It is exact for nodes, because ZooKeeper's
/// largest `multi` would not fit with an envelope for each.
fn effect_bytes(effect: &Effect) -> usize {
    let string = |bytes: &[u8]| number_bytes(bytes.len() as u64) + bytes.len();
    let of_node = |path: &str, number: u64| 1 + string(path.as_bytes()) + number_bytes(number);
    let optional = |number: Option<u64>| 1 + number.map_or(0, number_bytes);
    let variable = match effect {
        Effect::CreateNode {
            path,
            data,
            owner,
            parent_cversion,
            parent_sequence,
        } => {
            let numbers = optional(owner.map(|owner| owner.0)) + optional(*parent_sequence);
            return of_node(path, *parent_cversion) + string(data) + numbers;
        }
        Effect::SetNode {
            path,
            data,
            version,
        } => return of_node(path, *version) + string(data),
        Effect::DeleteNode {
            path,
            parent_cversion,
        } => return of_node(path, *parent_cversion),
        Effect::SetAttributes { .. } => return compact_bytes(effect),
        Effect::DropCompletions { tickets, .. } => tickets.len() * 9,
        Effect::BeginWait { memo, .. } => memo.len(),
        Effect::SetTimer { name, payload, .. } => name.len() + payload.len(),
        Effect::CancelTimer { name, .. } | Effect::SealUpload { name, .. } => name.len(),
        Effect::QueueEvent { event, .. } => event_bytes(event) as usize,
        Effect::PutMount { path, config, .. } => path.len() + config.len(),
        Effect::PutChunk { data, .. } => data.len(),
        Effect::PutComponent { description, .. } => description.len(),
        Effect::NameComponent { .. }
        | Effect::MoveUpload { .. }
        | Effect::ExplainMoves { .. }
        | Effect::ExplainRevocation { .. }
        | Effect::LoseData { .. } => compact_bytes(effect),
        Effect::CreateMap { record, layout } => compact_bytes(record) + compact_bytes(layout),
        Effect::ReserveMap { hidden } => compact_bytes(hidden),
        Effect::FillMap { keys, .. } => compact_bytes(keys),
        Effect::PublishMap { record, .. } => compact_bytes(record),
        Effect::PutMap { record, names, .. } => compact_bytes(record) + compact_bytes(names),
        Effect::PutLedger { ledger, .. } => compact_bytes(ledger),
        Effect::PutPartition { record, .. } => compact_bytes(record),
        Effect::Assign { assignment, .. } => compact_bytes(assignment),
        Effect::MergePartitions {
            partitions, whole, ..
        } => compact_bytes(partitions) + compact_bytes(whole),
        Effect::SplitPartition { parts, .. } => compact_bytes(parts),
        Effect::AddPartitions { partitions, .. } => compact_bytes(partitions),
        Effect::RemovePartitions { partitions, .. } => compact_bytes(partitions),
        Effect::SetHistory { path, history } => path.len() + size_of_val(&**history),
        Effect::NameOpener { process } => compact_bytes(process),
        Effect::IdentifySession { credential, .. } => compact_bytes(credential),
        Effect::SetAccess { access } => access.bytes(),
        Effect::Intent { intent } => {
            let targets = intent.targets.iter().map(|target| target.len() + 2);
            intent.operation.len() + intent.name.len() + targets.sum::<usize>()
        }
        Effect::Announce { announcement } => compact_bytes(announcement),
        Effect::ExplainExpiry { cause } => compact_bytes(cause),
        Effect::ExplainRefusal { refused } => compact_bytes(refused),
        _ => 0,
    };
    ENVELOPE_BYTES + variable
}

fn compact_bytes(value: &impl Compact) -> usize {
    value.to_compact().len()
}

/// Returns an upper bound of a reply's encoded bytes.
fn reply_size(reply: &Reply) -> usize {
    match reply {
        // The estimate for a stat is several times its usual encoding.
        Ok(Outcome::Written(results)) if results.len() > 1 => compact_bytes(reply),
        _ => usize::try_from(reply_bytes(reply)).unwrap_or(usize::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sizes_of_effects_on_nodes_are_exact() {
        for (length, number) in [(1, 0), (127, 127), (128, 128), (20_000, u64::MAX)] {
            let (path, data) = ("/".repeat(length), vec![0; length - 1]);
            let some = Some(number).filter(|number| *number > 0);
            let effects = [
                Effect::CreateNode {
                    path: path.clone(),
                    data: data.clone(),
                    owner: some.map(SessionId),
                    parent_cversion: number,
                    parent_sequence: some,
                },
                Effect::DeleteNode {
                    path: path.clone(),
                    parent_cversion: number,
                },
                Effect::SetNode {
                    path,
                    data,
                    version: number,
                },
            ];
            for effect in effects {
                assert_eq!(effect_bytes(&effect), compact_bytes(&effect), "{number}");
            }
        }
    }
}
