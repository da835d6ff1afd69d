//! Archives of a cluster that has gone back in time, or exists twice (rule R80).
#![cfg(test)]

use folkmoot_core::archive::Proof;
use folkmoot_proto::frame;

use super::super::files::encode_write;
use super::*;

/// Returns the entry of another history. It fits the same state, and differs only in its time.
fn other(index: u64) -> Entry {
    let mut batch = Batch::decode(&entry(index).payload).unwrap();
    batch.wall_time.0 += 1;
    let payload = batch.encode().into();
    Entry {
        payload,
        ..entry(index)
    }
}

/// Writes one file, with a chain that begins at `previous`. Returns the last hash.
fn write(directory: &Path, mut previous: Option<u64>, entries: &[Entry]) -> Option<u64> {
    let mut writes = Vec::new();
    for entry in entries {
        let (hash, write) = encode_write(previous, &vec![entry.clone()]);
        previous = Some(hash);
        writes.push(write);
    }
    let name = format!("{:020}.log", entries[0].index.0);
    fs::write(directory.join(name), log_file(&writes)).unwrap();
    previous
}

#[test]
fn earlier_releases_read_a_write_with_a_link() {
    let entries = vec![entry(1), entry(2)];
    let (_, write) = encode_write(Some(7), &entries);
    // They decode everything after the hash and the length.
    assert_eq!(
        frame::from_bytes::<Vec<Entry>>(&write[16..]).unwrap(),
        entries
    );
    let link = |write| decode_log(LogIndex(1), &log_file([write])).writes[0].previous;
    assert_eq!(
        (link(&write), link(&encode_entries(&entries))),
        (Some(7), None)
    );
}

#[tokio::test]
async fn r80_a_restarted_server_continues_the_chain() {
    let folder = Folder::new();
    folder.backup(1, 1);
    archive(&folder, [1, 2]).await;
    archive(&folder, [2, 3]).await;
    assert_eq!(folder.verify().await, "");
    write(&folder.server(1), None, &[other(2)]);
    let error = folder.verify().await;
    assert!(error.contains("another history at entry 3"), "{error}");
    assert_eq!(folder.restore(Target::Latest).await, (2, true, 1));
}

#[tokio::test]
async fn r80_a_clone_replaces_no_file() {
    let folder = Folder::new();
    let shared = folder.shared(&Problems::default());
    let (feed, mut queue) = LogFeed::new();
    let mut progress = shared.log.subscribe();
    let original = async {
        commit(&feed, 2);
        progress.wait_for(|log| log.next.0 == 3).await.unwrap();
        write(&folder.server(1), None, &[other(3)]);
        commit(&feed, 3);
    };
    let log = || Log::new(&shared, Duration::ZERO, || LogIndex::ZERO);
    let (ended, ()) = tokio::join!(keep(log(), &mut queue), original);
    assert_eq!(ended, Ended::OtherWriter);
    let proof = Proof::Entry(LogIndex(3));
    assert_eq!(keep(log(), &mut queue).await, Ended::OtherHistory(proof));
    assert_eq!(queue.take().0, [entry(3)], "the next archive needs it");
}

#[tokio::test]
async fn r80_a_restore_never_mixes_histories() {
    let folder = Folder::new();
    // Server 3 has stopped before the histories part.
    for (server, last) in [(1, 9), (2, 4), (3, 3)] {
        folder.backup(server, 2);
        folder.log(server, 1..=last);
    }
    write(&folder.server(2), None, &[other(5), other(6)]);
    let error = folder.open().await.restore(Target::Latest).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("server-2 (ends with zxid 5"), "{error}");
    assert!(folder.verify().await.contains("several histories"));
    for (name, last) in [("server-1", 9), ("server-2", 6)] {
        let mut archives = folder.open().await;
        archives.choose(Some(name)).await.unwrap();
        assert_eq!(archives.stores().len(), 2);
        let restored = archives.verify().await.unwrap();
        let reached = restored.state.position().index.0;
        assert_eq!((reached, restored.known_zxid), (last, Zxid(8)));
    }
    for name in ["server-3", "server-4"] {
        assert!(folder.open().await.choose(Some(name)).await.is_err());
    }
}

#[tokio::test]
async fn r80_a_backup_that_the_log_does_not_lead_to_is_found_without_a_chain() {
    let folder = Folder::new();
    folder.backup(1, 2);
    folder.backup(1, 4);
    let file = folder.log(1, 3..=4);
    assert_eq!(folder.verify().await, "");
    let empty = Entry {
        kind: EntryKind::NoOp,
        payload: Bytes::new(),
        last_zxid: Zxid(2),
        ..entry(4)
    };
    fs::write(file, log_file([&encode_entries(&vec![entry(3), empty])])).unwrap();
    let error = folder.verify().await;
    assert!(error.contains("has another history"), "{error}");
}

/// Server 1 has received a snapshot of the later history, so it had nothing to compare.
#[tokio::test]
async fn r80_an_archive_that_changes_its_history_at_a_gap_is_not_mixed_with_others() {
    let folder = Folder::new();
    folder.backup(1, 2);
    folder.log(1, 3..=5);
    write(&folder.server(2), None, &[other(4), other(5), other(6)]);
    for server in [1, 2] {
        write(&folder.server(server), None, &[other(7), other(8)]);
    }
    assert!(folder.verify().await.contains("several histories"));
}

/// The operator has moved the former history away, and then release 0.1.2 has run.
#[tokio::test]
async fn r80_a_directory_that_a_rollback_has_created_again_is_judged_by_its_content() {
    let with_fork = |backup, later: &[Entry]| {
        let folder = Folder::new();
        folder.backup(1, 3);
        folder.log(1, 3..=5);
        let fork = folder.0.path().join("history-2-server-1");
        fs::rename(folder.server(1), fork).unwrap();
        folder.backup(1, backup);
        write(&folder.server(1), None, later);
        folder
    };
    for (backup, later, histories) in [
        (6, vec![entry(5), entry(6), entry(7)], 1),
        (6, vec![entry(6), entry(7)], 1),
        (6, vec![other(5), other(6), other(7)], 2),
        // A clone's original has deleted its older files.
        (8, vec![entry(8), entry(9)], 2),
        // The directory is older than the fork, which has no transaction of its own yet.
        (2, Vec::from_iter((3..=7).map(entry)), 2),
    ] {
        let folder = with_fork(backup, &later);
        let names = folder.open().await.history_names().await;
        assert_eq!(names.len(), histories, "{backup}, {later:?}");
    }
}
