//! The replies that clients have not acknowledged (rule R10).
//!
//! Each request adds a reply to its session and removes an older one, long before a checkpoint. A
//! queue for each session does this without a search, unlike the map of all other records.

use core::ops::Bound;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::{RequestId, SessionId};

use super::key::Key;
use super::value::Value;

/// The capacity up to which a queue keeps its memory after a burst of requests.
const CAPACITY_KEPT: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// In ascending order of their requests. No queue is empty.
    queues: BTreeMap<SessionId, VecDeque<KeptReply>>,
}

#[derive(Debug)]
pub(super) struct KeptReply {
    pub(super) request: RequestId,
    pub(super) value: Value,
    /// The hash of its record, so that its removal need not encode it again.
    pub(super) hash: u64,
    /// The size of its record, until a checkpoint has it.
    pub(super) unwritten: Option<usize>,
}

impl Replies {
    pub(super) fn get(&self, session: SessionId, request: RequestId) -> Option<&Value> {
        let queue = self.queues.get(&session)?;
        Some(&queue.get(place(queue, request).ok()?)?.value)
    }

    /// Adds a reply.
    ///
    /// # Panics
    ///
    /// If the request already has one.
    pub(super) fn insert(&mut self, session: SessionId, reply: KeptReply) {
        let queue = self.queues.entry(session).or_default();
        let Err(at) = place(queue, reply.request) else {
            panic!("request {} of {session} has two replies", reply.request);
        };
        queue.insert(at, reply);
    }

    pub(super) fn remove(&mut self, session: SessionId, request: RequestId) -> Option<KeptReply> {
        let Entry::Occupied(mut entry) = self.queues.entry(session) else {
            return None;
        };
        let queue = entry.get_mut();
        let removed = queue.remove(place(queue, request).ok()?);
        if queue.is_empty() {
            entry.remove();
        } else if queue.capacity() > CAPACITY_KEPT.max(8 * queue.len()) {
            queue.shrink_to(2 * queue.len());
        }
        removed
    }

    /// Returns the key of the first reply after `key`, or of the first of all.
    pub(super) fn key_after(&self, key: Option<&Key>) -> Option<Key> {
        let first_of = |(session, queue): (&SessionId, &VecDeque<KeptReply>)| {
            Some(Key::Reply(*session, queue.front()?.request))
        };
        let Some(&Key::Reply(session, request)) = key else {
            let first = self.queues.first_key_value().and_then(first_of)?;
            return key.is_none_or(|key| *key < first).then_some(first);
        };
        let next = self.queues.get(&session).and_then(|queue| {
            let at = queue.partition_point(|kept| kept.request <= request);
            Some(Key::Reply(session, queue.get(at)?.request))
        });
        let later = (Bound::Excluded(session), Bound::Unbounded);
        next.or_else(|| self.queues.range(later).next().and_then(first_of))
    }

    /// Returns the keys of the replies that no checkpoint has, and marks them as written.
    pub(super) fn take_unwritten(&mut self) -> Vec<Key> {
        let mut keys = Vec::new();
        for (session, queue) in &mut self.queues {
            for kept in queue {
                if kept.unwritten.take().is_some() {
                    keys.push(Key::Reply(*session, kept.request));
                }
            }
        }
        keys
    }
}

/// Returns the place of a request's reply, or the place at which it would be inserted. This is
/// nearly always one of the ends.
fn place(queue: &VecDeque<KeptReply>, request: RequestId) -> Result<usize, usize> {
    match (queue.front(), queue.back()) {
        (Some(first), _) if first.request == request => Ok(0),
        (_, Some(last)) if last.request < request => Err(queue.len()),
        _ => queue.binary_search_by_key(&request, |kept| kept.request),
    }
}
