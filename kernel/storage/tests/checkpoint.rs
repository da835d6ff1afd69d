//! The checkpoint store on real files.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_proto::{ClusterId, LogIndex, LogTime, Term, Zxid};
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore};
use folkmoot_storage::{FjallStore, Missing};

fn meta(index: u64) -> StateMeta {
    StateMeta {
        cluster: ClusterId([3; 16]),
        index: LogIndex(index),
        term: Term(2),
        zxid: Zxid(index * 5),
        log_time: LogTime(index * 7),
        state_hash: index * 11,
        feature_level: 1,
        bootstrap: Bytes::from_static(b"the servers"),
        members: Bytes::new(),
    }
}

fn put(key: &str, value: &str) -> RecordChange {
    RecordChange {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
    }
}

fn remove(key: &str) -> RecordChange {
    RecordChange {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: None,
    }
}

fn open(directory: &Path) -> FjallStore {
    FjallStore::open(directory).unwrap()
}

fn loaded(store: &FjallStore) -> (u64, BTreeMap<Bytes, Bytes>) {
    let (meta, records) = store.load().unwrap().unwrap();
    let records = records.map(|record| {
        let record = record.unwrap();
        (record.key, record.value.unwrap())
    });
    (meta.index.0, records.collect())
}

fn records<const N: usize>(pairs: [(&'static str, &'static str); N]) -> BTreeMap<Bytes, Bytes> {
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    pairs
        .into_iter()
        .map(|(key, value)| (bytes(key), bytes(value)))
        .collect()
}

#[test]
fn empty_store_has_no_state() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    assert_eq!(store.current(), None);
    assert!(store.load().unwrap().is_none());
    assert_eq!(store.prepared().unwrap(), None);
}

/// Rule R26: a delta changes records and log position together, also across a restart.
#[test]
fn delta_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store
        .write_delta(meta(10), &[put("a", "1"), put("b", "2"), put("c", "3")])
        .unwrap();
    store
        .write_delta(meta(20), &[put("b", "4"), remove("a")])
        .unwrap();
    drop(store);

    let store = open(directory.path());
    assert_eq!(store.current(), Some(&meta(20)));
    assert_eq!(loaded(&store), (20, records([("b", "4"), ("c", "3")])));
}

/// Rule R25: a snapshot has no effect, is then prepared, and is then current. Each step survives a
/// restart.
#[test]
fn snapshot_replaces_state_in_steps() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store.write_delta(meta(10), &[put("old", "1")]).unwrap();

    let mut writer = store.begin_full(meta(50)).unwrap();
    writer.write(vec![put("a", "1"), put("b", "2")]).unwrap();
    writer.write(vec![put("c", "3")]).unwrap();
    assert_eq!(store.prepared().unwrap(), None);
    writer.finish().unwrap();
    assert_eq!(store.prepared().unwrap(), Some(meta(50)));
    assert_eq!(loaded(&store), (10, records([("old", "1")])));
    drop(store);

    let mut store = open(directory.path());
    assert_eq!(store.prepared().unwrap(), Some(meta(50)));
    assert_eq!(store.current(), Some(&meta(10)));
    store.install_prepared().unwrap();
    assert_eq!(store.prepared().unwrap(), None);
    assert_eq!(
        loaded(&store),
        (50, records([("a", "1"), ("b", "2"), ("c", "3")]))
    );
    assert_eq!(store.install_prepared(), Err(CheckpointError::NotPrepared));
    store
        .write_delta(meta(60), &[put("d", "4"), remove("a")])
        .unwrap();
    drop(store);

    let store = open(directory.path());
    assert_eq!(
        loaded(&store),
        (60, records([("b", "2"), ("c", "3"), ("d", "4")]))
    );
    let states = std::fs::read_dir(directory.path()).unwrap().count();
    assert_eq!(states, 2, "one state and its pointer");
}

#[test]
fn unfinished_or_discarded_snapshot_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let mut writer = store.begin_full(meta(5)).unwrap();
    writer.write(vec![put("a", "1")]).unwrap();
    drop(writer);
    assert_eq!(store.prepared().unwrap(), None);

    let mut writer = store.begin_full(meta(6)).unwrap();
    writer.write(vec![put("a", "1")]).unwrap();
    writer.finish().unwrap();
    store.discard_prepared().unwrap();
    assert_eq!(store.prepared().unwrap(), None);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

/// A new server can write its first checkpoint while it receives a snapshot, which no pointer names
/// yet.
#[test]
fn first_checkpoint_keeps_an_incoming_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let mut writer = store.begin_full(meta(50)).unwrap();
    writer.write(vec![put("a", "1")]).unwrap();
    store.write_delta(meta(10), &[put("old", "1")]).unwrap();
    writer.write(vec![put("b", "2")]).unwrap();
    writer.finish().unwrap();
    assert_eq!(loaded(&store), (10, records([("old", "1")])));
    store.install_prepared().unwrap();
    assert_eq!(loaded(&store), (50, records([("a", "1"), ("b", "2")])));
}

/// A crash between the change of the current state and the removal of the prepared pointer.
#[test]
fn half_installed_snapshot_is_current() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let mut writer = store.begin_full(meta(5)).unwrap();
    writer.write(vec![put("a", "1")]).unwrap();
    writer.finish().unwrap();
    let prepared = std::fs::read(directory.path().join("prepared")).unwrap();
    store.install_prepared().unwrap();
    drop(store);
    std::fs::write(directory.path().join("prepared"), prepared).unwrap();

    let mut store = open(directory.path());
    assert_eq!(store.current(), Some(&meta(5)));
    assert_eq!(store.prepared().unwrap(), None);
    store.discard_prepared().unwrap();
    assert_eq!(loaded(&store), (5, records([("a", "1")])));
}

#[test]
fn full_state_rejects_unordered_keys_and_removals() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let mut writer = store.begin_full(meta(5)).unwrap();
    writer.write(vec![put("b", "1")]).unwrap();
    assert_eq!(
        writer.write(vec![put("b", "1")]),
        Err(CheckpointError::Disordered)
    );
    drop(writer);
    let mut writer = store.begin_full(meta(5)).unwrap();
    assert_eq!(
        writer.write(vec![remove("c")]),
        Err(CheckpointError::Removal)
    );
}

#[test]
fn damaged_pointer_or_missing_state_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store.write_delta(meta(10), &[put("a", "1")]).unwrap();
    drop(store);
    let pointer = directory.path().join("current");
    let good = std::fs::read(&pointer).unwrap();
    for bad in [
        "",
        "state-1",
        "../../etc\n",
        "state-zz\n",
        "state-00000000000000ff\n",
    ] {
        std::fs::write(&pointer, bad).unwrap();
        let refused = FjallStore::open(directory.path()).map(|_| ());
        assert!(
            matches!(refused, Err(CheckpointError::Damaged { .. })),
            "{bad:?}: {refused:?}"
        );
    }
    std::fs::write(&pointer, good).unwrap();
    assert_eq!(loaded(&open(directory.path())), (10, records([("a", "1")])));
}

/// If the end of fjall's journal is lost, the store has one of the earlier states, complete.
#[test]
fn cut_journal_gives_an_earlier_state() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    for index in 1..=20 {
        let value = index.to_string();
        store
            .write_delta(meta(index), &[put("a", &value), put("b", &value)])
            .unwrap();
    }
    drop(store);
    let state = directory.path().join("state-0000000000000001");
    let journal = std::fs::read_dir(&state)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.extension().is_some_and(|extension| extension == "jnl"))
        .unwrap();
    let whole = std::fs::read(&journal).unwrap();
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap();
    let mut seen = std::collections::BTreeSet::new();
    for cut in (used / 2..=used).step_by(97) {
        let mut bytes = whole.clone();
        bytes.truncate(cut);
        std::fs::write(&journal, &bytes).unwrap();
        let store = open(directory.path());
        let (index, records) = loaded(&store);
        let value = index.to_string();
        assert!(
            records.values().all(|found| *found == value.as_bytes()),
            "{index}: {records:?}"
        );
        seen.insert(index);
    }
    assert!(seen.len() > 3, "{seen:?}");
}

#[test]
fn r72_a_state_is_gone_only_after_a_foreign_deletion() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [directory, aside] = ["checkpoint", "aside"].map(|name| root.path().join(name));
    let mut store = open(&directory);
    let inventory = store.inventory();
    assert_eq!(inventory.missing(), None);
    store
        .write_delta(meta(1), &[put("a", "1")])
        .expect("a state");
    let writer = store.begin_full(meta(2)).expect("a writer");
    writer.finish().expect("a snapshot");
    store.install_prepared().expect("a new state");
    drop(store);
    assert_eq!(inventory.missing(), None);

    std::fs::rename(&directory, &aside).expect("a directory");
    assert!(matches!(inventory.missing(), Some(Missing::Moved(_))));
    std::fs::remove_dir_all(&aside).expect("a directory");
    assert!(matches!(inventory.missing(), Some(Missing::Gone(_))));
}
