//! Checks random histories: the leader's overlay, the servers that apply its entries, a simple
//! model, a restored checkpoint and consistent views all have the same state.

mod leader;
mod model;
mod strict;
mod views;
mod watches;

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_core::state::{Delta, Due, Key, PathKey, Span, State, View};
use folkmoot_proto::record::RecordChange;
use leader::{Leader, Step, new_state};
use model::Model;
use proptest::collection::vec;
use proptest::prelude::*;

fn steps() -> impl Strategy<Value = Vec<Step>> {
    vec(any::<Step>(), 1..120)
}

fn records(state: &mut State) -> BTreeMap<Bytes, Bytes> {
    let Ok(view) = state.open_view(Span::Everything) else {
        panic!("cannot open a view");
    };
    let mut records = BTreeMap::new();
    loop {
        let chunk = state.read_view(view, 500);
        records.extend(chunk.records);
        if chunk.last {
            break;
        }
    }
    state.close_view(view);
    records
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Executing on the overlay and applying the entries elsewhere result in the same state, no
    /// matter when entries are created and applied (rule R5).
    #[test]
    fn overlay_and_replica_agree(steps in steps()) {
        let mut leader = Leader::new();
        let mut replica = new_state();
        for step in steps {
            leader.execute(step);
            match step.0 % 16 {
                15 => leader.cut(),
                14 => drop(leader.apply_one()),
                13 if step.1 % 8 == 0 => leader.depose(),
                _ => {}
            }
        }
        let seen = Seen::capture(&leader.state);
        leader.cut();
        leader.apply_all();
        for entry in &leader.entries {
            replica.apply_entry(entry).expect("the entry must apply");
        }
        prop_assert_eq!(leader.state.overlay_txns(), 0);
        prop_assert_eq!(leader.state.base().state_hash(), replica.state_hash());
        prop_assert_eq!(seen, Seen::capture(&replica));
        prop_assert_eq!(Seen::capture(&leader.state), Seen::capture(&replica));
    }

    /// The tree equals a simple model of it, including listings and stats.
    #[test]
    fn the_tree_equals_a_simple_model(steps in steps()) {
        let mut leader = Leader::new();
        let mut model = Model::new(leader.state.base());
        for step in steps {
            if let Some(txn) = leader.transaction(step) {
                model.apply(leader.stamp(), &txn);
            }
            leader.execute(step);
            if step.0 % 16 == 15 {
                leader.cut();
                leader.apply_all();
            }
            model.compare(&leader.state)?;
        }
    }

    /// After a rollback, reads return the same as before, and later transactions have the same
    /// results.
    #[test]
    fn a_rollback_leaves_nothing(before in steps(), inside in steps(), after in steps()) {
        let mut leader = Leader::new();
        let mut plain = Leader::new();
        for (at, &step) in before.iter().enumerate() {
            leader.execute(step);
            plain.execute(step);
            if at % 20 == 19 {
                leader.cut();
                leader.apply_all();
                plain.cut();
                plain.apply_all();
            }
        }
        let seen = Seen::capture(&leader.state);
        let savepoint = leader.state.savepoint();
        for &step in &inside {
            if let Some(txn) = leader.transaction(step) {
                let stamp = leader.stamp();
                prop_assert_eq!(leader.state.apply_txn(stamp, &txn), Ok(()));
            }
        }
        leader.state.rollback(savepoint);
        prop_assert_eq!(seen, Seen::capture(&leader.state));
        for &step in &after {
            leader.execute(step);
            plain.execute(step);
        }
        for leader in [&mut leader, &mut plain] {
            leader.cut();
            leader.apply_all();
        }
        prop_assert_eq!(leader.state.base().state_hash(), plain.state.base().state_hash());
    }

    /// All deltas together are the whole state: the state restored from them has the same contents
    /// and hash, and applies further entries with the same results (rule R26).
    #[test]
    fn deltas_restore_the_state(before in steps(), after in steps()) {
        let mut leader = Leader::new();
        let mut stored = BTreeMap::new();
        for (at, &step) in before.iter().enumerate() {
            leader.execute(step);
            if at % 7 == 6 {
                leader.cut();
                leader.apply_all();
            }
            if at % 21 == 20 {
                store(&mut stored, leader.state.base_mut());
            }
        }
        leader.cut();
        leader.apply_all();
        let meta = store(&mut stored, leader.state.base_mut());
        prop_assert_eq!(&stored, &records(leader.state.base_mut()));
        let mut restored = State::from_records(&meta, stored.clone()).expect("it is valid");
        prop_assert_eq!(restored.state_hash(), leader.state.base().state_hash());
        prop_assert_eq!(restored.position(), leader.state.base().position());
        prop_assert_eq!(Seen::capture(&restored), Seen::capture(leader.state.base()));
        let base = leader.entries.len();
        for &step in &after {
            leader.execute(step);
        }
        leader.cut();
        leader.apply_all();
        for entry in &leader.entries[base..] {
            restored.apply_entry(entry).expect("the entry must apply");
        }
        prop_assert_eq!(restored.state_hash(), leader.state.base().state_hash());
        store(&mut stored, &mut restored);
        prop_assert_eq!(&stored, &records(&mut restored));
        prop_assert_eq!(stored, records(leader.state.base_mut()));
    }

    /// A delta in steps is that of its beginning, whatever changes meanwhile, and the next one has
    /// the rest (rule R26).
    #[test]
    fn a_delta_in_steps_is_that_of_its_beginning(rounds in vec((steps(), steps()), 1..4)) {
        let mut leader = Leader::new();
        let mut stored = BTreeMap::new();
        let apply = |leader: &mut Leader, steps: &[Step]| {
            for &step in steps {
                leader.execute(step);
            }
            leader.cut();
            leader.apply_all();
        };
        for (before, during) in rounds {
            apply(&mut leader, &before);
            let state = leader.state.base_mut();
            let expected = (state.meta(), records(state));
            let mut during = during.chunks(9);
            let mut copied = state.copy_delta(0);
            prop_assert!(copied.is_none());
            while copied.is_none() {
                apply(&mut leader, during.next().unwrap_or_default());
                copied = leader.state.base_mut().copy_delta(1);
            }
            let meta = store_delta(&mut stored, copied.expect("a delta").sort());
            prop_assert_eq!((meta, stored.clone()), expected);
        }
    }

    /// A checkpoint with a missing or changed record is rejected when it is loaded.
    #[test]
    fn a_damaged_checkpoint_is_refused(
        before in steps(),
        place in any::<proptest::sample::Index>(),
        flip in 1..=255_u8,
    ) {
        let mut leader = Leader::new();
        for &step in &before {
            leader.execute(step);
        }
        leader.cut();
        leader.apply_all();
        let mut stored = BTreeMap::new();
        let meta = store(&mut stored, leader.state.base_mut());
        let (key, value) = stored.iter().nth(place.index(stored.len())).expect("a record");
        let (key, value) = (key.clone(), value.clone());
        let mut missing = stored.clone();
        missing.remove(&key);
        prop_assert!(State::from_records(&meta, missing).is_err());
        let mut changed = value.to_vec();
        if changed.is_empty() {
            changed.push(flip);
        } else {
            let at = place.index(changed.len());
            changed[at] ^= flip;
        }
        stored.insert(key, changed.into());
        prop_assert!(State::from_records(&meta, stored).is_err());
    }

    /// Encoded keys sort in the same order as keys, and decode to the same key.
    #[test]
    fn encoded_keys_sort_like_keys(
        a in "(/[a-c! -]{1,3}){1,3}",
        b in "(/[a-c! -]{1,3}){1,3}",
    ) {
        let bytes = |path: &str| {
            let mut bytes = Vec::new();
            Key::Node(PathKey::new(path)).encode(&mut bytes);
            bytes
        };
        prop_assert_eq!(PathKey::new(&a).cmp(&PathKey::new(&b)), bytes(&a).cmp(&bytes(&b)));
        prop_assert_eq!(Key::decode(&bytes(&a)), Ok(Key::Node(PathKey::new(&a))));
    }
}

/// Applies a delta to the stored records.
fn store(
    stored: &mut BTreeMap<Bytes, Bytes>,
    state: &mut State,
) -> folkmoot_proto::record::StateMeta {
    store_delta(stored, state.take_delta())
}

fn store_delta(
    stored: &mut BTreeMap<Bytes, Bytes>,
    delta: Delta,
) -> folkmoot_proto::record::StateMeta {
    assert!(delta.changes.is_sorted_by(|a, b| a.key < b.key));
    for RecordChange { key, value } in delta.changes {
        match value {
            Some(value) => stored.insert(key, value),
            None => stored.remove(&key),
        };
    }
    delta.meta
}

/// The result of every read method of a state.
#[derive(Debug, PartialEq)]
struct Seen(Vec<String>);

impl Seen {
    fn capture(state: &impl View) -> Self {
        let mut seen = vec![
            format!("{:?} {:?}", state.zxid(), state.log_time()),
            format!("{:?}", state.counters()),
            format!("{:?}", state.next_due()),
        ];
        let mut paths = vec!["/".to_owned()];
        while let Some(path) = paths.pop() {
            seen.push(format!("{path} {:?}", state.node(&path)));
            for name in state.children(&path, None, usize::MAX) {
                paths.push(format!("{}/{name}", path.trim_end_matches('/')));
            }
            seen.push(format!("{:?}", state.mount_covering(&path)));
            seen.push(format!("{:?}", state.mount_within(&path)));
        }
        for session in state.sessions() {
            seen.push(format!("{:?}", state.session(session)));
            seen.push(format!("{:?}", state.ephemerals(session)));
            seen.push(format!("{:?}", state.waits_of_session(session)));
            seen.push(format!("{:?}", state.completions(session)));
            seen.push(format!("{:?}", state.followers(session)));
            seen.push(format!("{:?}", state.uploads_of_session(session)));
            if let Some(open) = state.session(session) {
                seen.push(format!("{:?}", state.session_by_secret(open.secret)));
                for request in 0..=open.last_id.0 + 1 {
                    let request = folkmoot_proto::RequestId(request);
                    seen.push(format!("{:?}", state.reply(session, request)));
                }
            }
        }
        let far = folkmoot_proto::LogTime(u64::MAX);
        for due in state.due(far, usize::MAX) {
            if let Due::Wait(ticket) = due {
                seen.push(format!("{:?}", state.wait(ticket)));
            }
            seen.push(format!("{due:?}"));
        }
        for mount in state.mounts() {
            seen.push(format!("{mount:?} {:?}", state.event_queue(mount.id)));
            seen.push(format!("{:?}", state.first_event(mount.id)));
            seen.push(format!("{:?}", state.waits_of_mount(mount.id)));
            seen.push(format!("{:?}", state.followed_by(mount.id)));
            for name in state.timers_of_mount(mount.id, usize::MAX) {
                seen.push(format!("{:?}", state.timer(mount.id, &name)));
            }
        }
        seen.push(format!("{:?}", state.uploads()));
        seen.push(format!("{:?}", state.components()));
        for (digest, _) in state.components() {
            seen.push(format!("{:?}", state.component_bytes(digest)));
        }
        Self(seen)
    }
}
