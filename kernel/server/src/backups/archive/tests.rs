//! Archives in a temporary directory, written by the real writer or file by file.

mod histories;

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use folkmoot_core::state::State;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{ClusterId, LogIndex, LogTime, Term, WallTime, Zxid};
use folkmoot_replication::consensus::ConsensusEvent;
use tokio::sync::watch;

use super::files::{BackupName, LogName, decode_log, encode_entries, log_file};
use super::keeper::{Shared, reporter};
use super::log::{Ended, Log, PART_FILES};
use super::{Archives, Target};
use crate::backups::file::{BackupFile, load_backup_from};
use crate::problems::Problems;
use crate::store::{LogFeed, Queue, Store, supervise};

fn bootstrap() -> Bytes {
    let server = serde_json::json!({"id": 1, "peer_address": "h:1", "client_address": "h:2"});
    let cluster = ClusterId([1; 16]);
    let file = serde_json::json!({"cluster": cluster, "created": 0, "servers": [server]});
    file.to_string().into()
}

/// Entry N has zxid N - 1, and is of minute N.
fn entry(index: u64) -> Entry {
    let batch = || Batch {
        term: Term(1),
        base_zxid: Zxid(index - 2),
        first_zxid: Zxid(index - 1),
        log_time: LogTime(index),
        wall_time: WallTime(60_000 * index),
        txns: vec![Txn::default()],
    };
    let (kind, payload) = match index {
        1 => (EntryKind::Bootstrap, bootstrap()),
        _ => (EntryKind::Batch, batch().encode().into()),
    };
    Entry {
        index: LogIndex(index),
        term: Term(1),
        last_zxid: Zxid(index - 1),
        kind,
        payload,
    }
}

fn minute(number: u64) -> DateTime<Utc> {
    DateTime::from_timestamp_secs(60 * number.cast_signed()).unwrap()
}

fn flip(file: &Path, from_end: usize) {
    let mut content = fs::read(file).unwrap();
    let offset = content.len() - from_end;
    content[offset] ^= 1;
    fs::write(file, content).unwrap();
}

/// The directory of a cluster.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn server(&self, server: u64) -> PathBuf {
        let path = self.0.path().join(format!("server-{server}"));
        fs::create_dir_all(&path).unwrap();
        path
    }

    fn backup(&self, server: u64, index: u64) -> PathBuf {
        let mut state = State::new(bootstrap()).unwrap();
        for index in 1..=index {
            state.apply_entry(&entry(index)).unwrap();
        }
        let name = BackupName {
            index: LogIndex(index),
            zxid: Zxid(index - 1),
            at: minute(index),
        };
        let path = self.server(server).join(name.to_string());
        let mut file = BackupFile::create(&path).unwrap();
        file.write_state(&mut state, &|_| {}).unwrap();
        file.publish().unwrap();
        path
    }

    /// Writes a file of the log with one write for each entry.
    fn log(&self, server: u64, indexes: RangeInclusive<u64>) -> PathBuf {
        let name = LogName {
            first: LogIndex(*indexes.start()),
            after_gap: false,
        };
        let writes: Vec<_> = indexes
            .map(|index| encode_entries(&vec![entry(index)]))
            .collect();
        let path = self.server(server).join(name.to_string());
        fs::write(&path, log_file(&writes)).unwrap();
        path
    }

    async fn open(&self) -> Archives<'static> {
        let store = Store::open(self.0.path()).unwrap();
        Archives::open(&store, &|_| {}).await.unwrap()
    }

    /// Returns the last entry, whether later ones can be lost, and the number of flaws.
    async fn restore(&self, target: Target) -> (u64, bool, usize) {
        let mut archives = self.open().await;
        let restored = archives.restore(target).await.unwrap();
        let index = restored.state.position().index.0;
        (index, restored.loss.is_some(), archives.flaws().len())
    }

    /// Returns the error; empty if there is none.
    async fn verify(&self) -> String {
        let verified = self.open().await.verify().await;
        verified
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    fn shared(&self, problems: &Problems) -> Shared {
        let mut reporter = reporter(problems.clone());
        reporter.retry = Duration::from_millis(1);
        Shared::new(Store::open(&self.server(1)).unwrap(), reporter)
    }

    /// Returns the entries in each file of the log of server 1.
    fn archived(&self) -> Vec<Vec<u64>> {
        let files = fs::read_dir(self.server(1)).unwrap();
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.sort();
        let indexes = |file: &PathBuf| {
            let name = LogName::parse(file.file_name()?.to_str()?)?;
            let log = decode_log(name.first, &fs::read(file).unwrap());
            Some(log.entries.iter().map(|entry| entry.index.0).collect())
        };
        files.iter().filter_map(indexes).collect()
    }
}

/// Server 3 has stopped early. Returns the last backup and the last log of each server.
fn with_abandoned_archive() -> (Folder, [PathBuf; 4]) {
    let folder = Folder::new();
    folder.backup(1, 2);
    folder.log(1, 1..=20);
    let files = [
        folder.backup(1, 25),
        folder.log(1, 21..=40),
        folder.backup(3, 2),
        folder.log(3, 1..=5),
    ];
    (folder, files)
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

#[tokio::test]
async fn a_restore_ends_at_its_zxid_on_either_side_of_a_jump() {
    let folder = Folder::new();
    folder.backup(1, 2);
    let mut batch = Batch::decode(&entry(3).payload).unwrap();
    (batch.first_zxid, batch.txns) = (Zxid(100), vec![Txn::default(); 3]);
    let jump = Entry {
        last_zxid: batch.last_zxid(),
        payload: batch.encode().into(),
        ..entry(3)
    };
    let writes = [entry(1), entry(2), jump].map(|entry| encode_entries(&vec![entry]));
    fs::write(folder.log(1, 1..=3), log_file(&writes)).unwrap();
    for (target, reached) in [(50, 1), (100, 100), (101, 101), (102, 102)] {
        let mut archives = folder.open().await;
        let restored = archives.restore(Target::Zxid(Zxid(target))).await.unwrap();
        let zxid = restored.state.position().zxid;
        assert_eq!((zxid, restored.loss), (Zxid(reached), None));
    }
    assert_eq!(folder.verify().await, "");
}

#[tokio::test]
async fn damage_is_reported_and_never_makes_a_restore_silently_old() {
    let (folder, _) = with_abandoned_archive();
    assert_eq!(folder.restore(Target::Latest).await, (40, false, 0));
    assert_eq!(folder.verify().await, "");
    let results = [
        (40, false, 1),
        (39, true, 1),
        (40, false, 0),
        (40, false, 1),
    ];
    for (number, expected) in results.into_iter().enumerate() {
        let (folder, files) = with_abandoned_archive();
        flip(&files[number], 3);
        assert_eq!(folder.restore(Target::Latest).await, expected, "{number}");
        let error = folder.verify().await;
        assert!(error.contains(name(&files[number])), "{number}: {error}");
    }
}

#[tokio::test]
async fn a_file_without_a_known_end_can_reach_further() {
    for (number, last) in [(1, 25), (3, 40)] {
        let (folder, files) = with_abandoned_archive();
        fs::write(&files[number], b"").unwrap();
        assert_eq!(folder.restore(Target::Latest).await, (last, true, 1));
        fs::remove_file(&files[number]).unwrap();
        std::os::unix::fs::symlink("nowhere", &files[number]).unwrap();
        assert_eq!(folder.restore(Target::Latest).await, (last, true, 1));
    }
    let (folder, _) = with_abandoned_archive();
    std::os::unix::fs::symlink("nowhere", folder.0.path().join("server-2")).unwrap();
    assert_eq!(folder.restore(Target::Latest).await, (40, true, 1));
    assert!(folder.verify().await.contains("server-2"));
}

#[tokio::test]
async fn the_archives_fill_the_gaps_of_each_other() {
    let folder = Folder::new();
    folder.backup(1, 2);
    folder.log(1, 1..=5);
    folder.log(1, 11..=15);
    assert_eq!(folder.restore(Target::Latest).await, (5, true, 0));
    folder.log(2, 4..=12);
    assert_eq!(folder.restore(Target::Latest).await, (15, false, 0));
    let error = folder.verify().await;
    assert!(
        error.contains("server-1 lacks the entries 6 to 10"),
        "{error}"
    );
    folder.log(1, 6..=10);
    let later = folder.backup(1, 18);
    assert!(folder.verify().await.contains("lacks the entries 16 to 18"));
    flip(&later, 3);
    assert_eq!(folder.restore(Target::Latest).await, (15, true, 1));
}

#[tokio::test]
async fn a_target_is_reached_or_reported() {
    let folder = Folder::new();
    folder.backup(1, 2);
    folder.log(1, 1..=5);
    folder.backup(1, 20);
    folder.log(1, 21..=23);
    for (target, last, is_lost) in [
        (Target::Time(minute(4)), 4, false),
        (Target::Time(minute(10)), 5, true),
        // The preferred backup is the one before the gap.
        (Target::Time(minute(22)), 22, false),
        (Target::Time(minute(23)), 23, false),
        (Target::Time(minute(24)), 23, true),
        (Target::Zxid(Zxid(10)), 5, true),
        (Target::Zxid(Zxid(22)), 23, false),
        (Target::Zxid(Zxid(23)), 23, true),
    ] {
        assert_eq!(
            folder.restore(target).await,
            (last, is_lost, 0),
            "{target:?}"
        );
    }
}

#[tokio::test]
async fn a_clock_that_was_ahead_does_not_end_a_restore_silently() {
    let folder = Folder::new();
    folder.backup(1, 2);
    let mut ahead = entry(4);
    let mut batch = Batch::decode(&ahead.payload).unwrap();
    batch.wall_time = WallTime(60_000 * 1000);
    ahead.payload = batch.encode().into();
    let file = log_file([&encode_entries(&vec![entry(3), ahead])]);
    fs::write(folder.log(1, 3..=4), file).unwrap();
    folder.log(1, 5..=9);
    assert_eq!(folder.restore(Target::Time(minute(3))).await, (3, false, 0));
    assert_eq!(folder.restore(Target::Time(minute(7))).await, (3, true, 0));
}

#[tokio::test]
async fn a_reader_follows_a_merge() {
    let folder = Folder::new();
    folder.backup(1, 1);
    let small: Vec<_> = (1..=6).map(|index| folder.log(1, index..=index)).collect();
    let mut archives = folder.open().await;
    let first = archives.archives[0].entries_from(LogIndex(1)).await;
    assert_eq!(first.len(), 1);
    folder.log(1, 1..=5);
    for file in &small[1..4] {
        fs::remove_file(file).unwrap();
    }
    let restored = archives.verify().await.unwrap();
    assert_eq!(restored.state.position().index, LogIndex(6));
}

#[tokio::test]
async fn several_clusters_are_named_with_their_dates() {
    let root = tempfile::tempdir().unwrap();
    for (cluster, index) in [("a", 9), ("b", 2)] {
        let folder = Folder::new();
        folder.backup(1, index);
        fs::rename(folder.0.path(), root.path().join(cluster)).unwrap();
    }
    let store = Store::open(root.path()).unwrap();
    let error = Archives::open(&store, &|_| {}).await.err().unwrap();
    let expected = "b (backups from 1970-01-01T00:02:00Z to 1970-01-01T00:02:00Z), a (";
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn each_byte_of_a_backup_is_checked() {
    let file = fs::read(Folder::new().backup(1, 3)).unwrap();
    let loads = |file: &[u8]| load_backup_from(file, "file".as_ref(), &|_| {}).is_ok();
    assert!(loads(&file));
    assert!(
        loads(&file[..file.len() - 8]),
        "the format without a checksum"
    );
    assert!(!loads(&[&file[..], b"x"].concat()));
    for offset in 0..file.len() {
        let mut damaged = file.clone();
        damaged[offset] ^= 1;
        assert!(!loads(&damaged), "{offset}");
    }
}

fn commit(feed: &LogFeed, index: u64) {
    let entries = vec![entry(index)];
    feed.observe(&ConsensusEvent::Committed { entries });
}

/// Continues an archive, as a server without a leader does.
async fn keep(mut log: Log<'_, impl Fn() -> LogIndex>, queue: &mut Queue) -> Ended {
    let tail = log.open().await;
    match log.catch_up(&tail, queue, || None).await {
        Ok(()) => log.keep(queue).await,
        Err(ended) => ended,
    }
}

/// Archives the entries that a server receives in one run, each in a write of its own. Returns
/// where the log begins: a backup from before that is worthless.
async fn archive(folder: &Folder, indexes: impl IntoIterator<Item = u64>) -> u64 {
    let shared = folder.shared(&Problems::default());
    let (feed, mut queue) = LogFeed::new();
    let mut progress = shared.log.subscribe();
    let server = async move {
        for index in indexes {
            commit(&feed, index);
            progress.wait_for(|log| log.next.0 > index).await.unwrap();
        }
    };
    let log = Log::new(&shared, Duration::ZERO, || LogIndex::ZERO);
    tokio::join!(keep(log, &mut queue), server);
    shared.log.borrow().begins.0
}

#[tokio::test]
async fn only_a_gap_in_the_log_needs_another_backup() {
    let folder = Folder::new();
    assert_eq!(archive(&folder, [1, 2]).await, 1);
    // After a restart, some entries come again.
    assert_eq!(archive(&folder, [2, 3]).await, 1);
    assert_eq!(archive(&folder, [4, 5, 9]).await, 9);
    // The gap is still there, whether or not a backup has followed.
    assert_eq!(archive(&folder, []).await, 9);
    let expected: [&[u64]; 5] = [&[1], &[2], &[3], &[4, 5], &[9]];
    assert_eq!(folder.archived(), expected);
}

#[tokio::test]
async fn small_files_are_merged() {
    let (folder, files) = (Folder::new(), PART_FILES as u64);
    archive(&folder, 1..=files + 1).await;
    assert_eq!(folder.archived(), [(1..=files).collect(), vec![files + 1]]);
}

#[tokio::test]
async fn a_deleted_backup_or_log_after_it_is_found() {
    let folder = Folder::new();
    let shared = folder.shared(&Problems::default());
    let (feed, mut queue) = LogFeed::new();
    let mut progress = shared.log.subscribe();
    let server = async move {
        // The gap causes a merge, whose deletions are no loss.
        for index in [1, 2, 3, 5] {
            commit(&feed, index);
            progress.wait_for(|log| log.next.0 > index).await.unwrap();
        }
    };
    let log = Log::new(&shared, Duration::ZERO, || LogIndex::ZERO);
    tokio::join!(keep(log, &mut queue), server);
    let log_path = |first: u64| folder.server(1).join(format!("{first:020}-after-gap.log"));
    let last = folder.backup(1, 5);
    for (backup, deleted) in [(1, log_path(1)), (4, log_path(5)), (5, last)] {
        if backup < 5 {
            folder.backup(1, backup);
        }
        assert!(shared.has_all_from(LogIndex(backup)).await.unwrap());
        fs::remove_file(deleted).unwrap();
        assert!(!shared.has_all_from(LogIndex(backup)).await.unwrap());
        // The same backup again would not replace the lost log.
        let again = shared.has_all_from(LogIndex(backup)).await;
        assert_eq!(again, Some(backup < 5));
    }
    assert_eq!(shared.log.borrow().begins, LogIndex(6));
}

#[tokio::test]
async fn the_wait_for_a_merge_is_no_failure_of_the_store() {
    let (folder, problems) = (Folder::new(), Problems::default());
    let mut shared = folder.shared(&problems);
    shared.reporter.patience = Duration::from_millis(1);
    let _merging = shared.deleting.lock().await;
    let check = shared.has_all_from(LogIndex(1));
    let waited = tokio::time::timeout(20 * shared.reporter.patience, check).await;
    assert!(waited.is_err() && problems.list().is_empty());
}

/// Entries can be missing although no later one arrives, for example after a snapshot.
#[tokio::test]
async fn a_gap_at_the_end_of_the_log_is_found() {
    let folder = Folder::new();
    let shared = folder.shared(&Problems::default());
    let mut log = Log::new(&shared, Duration::ZERO, || LogIndex(7));
    log.compare_every = Duration::from_millis(1);
    let (feed, mut queue) = LogFeed::new();
    commit(&feed, 1);
    let mut progress = shared.log.subscribe();
    tokio::select! {
        _ = keep(log, &mut queue) => panic!("the server has not stopped"),
        found = progress.wait_for(|log| log.begins == LogIndex(8)) => assert!(found.is_ok()),
    }
}

async fn until_present(problems: &Problems) -> String {
    let present = async {
        loop {
            if let Some(problem) = problems.list().pop().filter(|problem| problem.is_present) {
                return problem.message;
            }
            tokio::task::yield_now().await;
        }
    };
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, present).await.unwrap()
}

#[tokio::test]
async fn a_failing_store_is_reported_until_it_works() {
    let (folder, problems) = (Folder::new(), Problems::default());
    let (shared, path) = (folder.shared(&problems), folder.server(1));
    let (feed, mut queue) = LogFeed::new();
    let mut progress = shared.log.subscribe();
    let server = async {
        let feed = feed;
        commit(&feed, 1);
        progress.wait_for(|log| log.next.0 == 2).await.unwrap();
        fs::remove_dir_all(&path).unwrap();
        fs::write(&path, b"").unwrap();
        commit(&feed, 2);
        let message = until_present(&problems).await;
        assert!(message.contains("could not write the log"), "{message}");
        fs::remove_file(&path).unwrap();
        shared.recovered.notified().await;
    };
    let log = Log::new(&shared, Duration::ZERO, || LogIndex::ZERO);
    tokio::join!(keep(log, &mut queue), server);
    assert!(!problems.list()[0].is_present);
    assert_eq!(folder.archived(), [[2]]);
}

#[tokio::test]
async fn a_hanging_store_is_reported() {
    let problems = Problems::default();
    let mut reporter = reporter(problems.clone());
    reporter.patience = Duration::from_millis(1);
    let step = async { Ok::<_, String>(until_present(&problems).await) };
    let message = reporter.attempt("write the log", 0, step).await.unwrap();
    assert!(message.contains("no answer"), "{message}");
    assert!(!problems.list()[0].is_present);
}

#[test]
fn the_archive_begins_again_after_a_panic() {
    let problems = Problems::default();
    let mut reporter = reporter(problems.clone());
    reporter.retry = Duration::ZERO;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let (_server, running) = watch::channel(());
    let mut runs = 0;
    supervise(&runtime, &reporter, &running, async || {
        runs += 1;
        assert!(runs > 2, "for the test");
    });
    let problem = problems.list().remove(0);
    assert_eq!((runs, problem.count), (3, 2));
    assert!(problem.message.contains("for the test"));
}
