//! Converts the state of a cluster that the first release has created
//! (`docs/internals/design-interfaces.md`).
//!
//! The conversion happens in memory, after the checkpoint was verified as it is. The next delta
//! writes the result in its one atomic batch, so that a crash leaves either form. The result is the
//! same wherever in the log the checkpoint was taken, because servers compare their hashes.

use folkmoot_proto::MountId;
use folkmoot_proto::codec::Compact;

use super::committed::{Dirty, State};
use super::kernel_nodes::{self, MEMBERS, ROOT, SERVERS};
use super::key::Key;
use super::record::hash_buffer;
use super::store::Store;
use super::value::{Directory, EventQueue, Value, event_bytes};
use super::view::View;

/// The record of a mount's event queue, without the bytes of its events.
pub(super) struct FormerQueue {
    mount: MountId,
    first: u64,
    next: u64,
    hash: u64,
}

impl State {
    /// Adds a record to the hash, if it is an event queue of the first release.
    pub(super) fn restore_former_queue(&mut self, key: &[u8], value: &[u8]) -> Option<FormerQueue> {
        let Ok(Key::EventQueue(mount)) = Key::decode(key) else {
            return None;
        };
        let (first, next) = Compact::from_compact(value).ok()?;
        let hash = hash_buffer(key.len(), &mut [key, value].concat());
        self.records_hash = self.records_hash.wrapping_add(hash);
        Some(FormerQueue {
            mount,
            first,
            next,
            hash,
        })
    }

    /// Replaces the former records of queues. Their events must have been restored.
    pub(super) fn convert_queues(&mut self, queues: Vec<FormerQueue>) {
        for former in queues {
            let (mount, first, next) = (former.mount, former.first, former.next);
            let sizes =
                (first..next).map_while(|number| match self.value(&Key::Event(mount, number))? {
                    Value::Event(event) => Some(event_bytes(event)),
                    _ => None,
                });
            let bytes = sizes.sum();
            self.records_hash = self.records_hash.wrapping_sub(former.hash);
            let queue = Value::EventQueue(EventQueue { first, next, bytes });
            self.put(Key::EventQueue(mount), Some(queue));
            // The next delta must remove the former record even if the queue is gone by then.
            self.dirty.insert(Key::EventQueue(mount), Dirty::Stored);
        }
    }

    /// Adds `/folkmoot/servers` to a tree that has only `/folkmoot/members`.
    pub(super) fn add_missing_servers(&mut self) {
        let is_missing = self.node(MEMBERS).is_some() && self.node(SERVERS).is_none();
        let root = self.node(ROOT).filter(|_| is_missing);
        let Some(before) = root.map(|root| root.directory()) else {
            return;
        };
        let bootstrap = self.bootstrap.clone();
        kernel_nodes::put_servers(self, &bootstrap, SERVERS);
        // Effects in the log of the first release count on the parent's former `cversion`.
        let children = before.children + 1;
        self.set_directory(ROOT, Directory { children, ..before });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use folkmoot_proto::effect::MountEvent;
    use folkmoot_proto::record::StateMeta;
    use folkmoot_proto::{ClusterId, LogTime};

    use super::super::record::hash_record;
    use super::*;

    const MOUNT: MountId = MountId(7);

    type Records = BTreeMap<Bytes, Bytes>;

    fn write_delta(state: &mut State, records: &mut Records) -> StateMeta {
        let delta = state.take_delta();
        for change in delta.changes {
            match change.value {
                Some(value) => records.insert(change.key, value),
                None => records.remove(&change.key),
            };
        }
        delta.meta
    }

    /// Returns the present hash of a state with one queued event, and its former checkpoint.
    fn former_checkpoint() -> (u64, StateMeta, Records) {
        let server = serde_json::json!({"id": 1, "peer_address": "", "client_address": ""});
        let cluster = ClusterId([1; 16]);
        let bootstrap = serde_json::json!({"cluster": cluster, "created": 0, "members": [server]});
        let mut state = State::new(bootstrap.to_string().into()).expect("a bootstrap entry");
        let event = MountEvent::Timer {
            name: "due".to_owned(),
            due: LogTime::ZERO,
            payload: vec![0; 4],
        };
        state.put(Key::Event(MOUNT, 3), Some(Value::Event(Box::new(event))));
        let (first, next, bytes) = (3, 4, 7);
        let queue = Value::EventQueue(EventQueue { first, next, bytes });
        state.put(Key::EventQueue(MOUNT), Some(queue.clone()));
        let (hash, mut records) = (state.state_hash(), Records::new());
        write_delta(&mut state, &mut records);

        let (mut key, value) = (Vec::new(), (first, next).to_compact());
        Key::EventQueue(MOUNT).encode(&mut key);
        let present = hash_record(&Key::EventQueue(MOUNT), &queue, &mut Vec::new());
        let former = hash_buffer(key.len(), &mut [&key[..], &value].concat());
        state.records_hash = state.records_hash.wrapping_sub(present);
        state.records_hash = state.records_hash.wrapping_add(former);
        records.insert(key.into(), value.into());
        (hash, state.meta(), records)
    }

    #[test]
    fn a_former_queue_is_converted_and_written_with_the_next_delta() {
        let (hash, meta, mut records) = former_checkpoint();
        let mut state = State::from_records(&meta, records.clone()).expect("restored");
        assert_eq!(state.state_hash(), hash);
        let meta = write_delta(&mut state, &mut records);
        let again = State::from_records(&meta, records).expect("restored");
        assert_eq!(again.state_hash(), hash);
    }

    #[test]
    fn a_former_queue_that_is_emptied_leaves_the_checkpoint() {
        let (_, meta, mut records) = former_checkpoint();
        let mut state = State::from_records(&meta, records.clone()).expect("restored");
        state.put(Key::Event(MOUNT, 3), None);
        state.put(Key::EventQueue(MOUNT), None);
        let meta = write_delta(&mut state, &mut records);
        let again = State::from_records(&meta, records).expect("restored");
        assert_eq!(again.event_queue(MOUNT), EventQueue::default());
    }

    #[test]
    fn a_damaged_former_queue_is_refused() {
        let (_, meta, mut records) = former_checkpoint();
        let mut key = Vec::new();
        Key::EventQueue(MOUNT).encode(&mut key);
        records.insert(key.into(), (3_u64, 5_u64).to_compact().into());
        assert!(State::from_records(&meta, records).is_err());
    }
}
