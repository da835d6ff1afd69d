//! The keeper on a log in memory, and the reader on the files that it writes.

use std::cell::Cell;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use folkmoot_core::audit::Auditor;
use folkmoot_proto::access::Access;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{ClusterId, LogIndex, LogTime, SecretHash, ServerId, Term, WallTime, Zxid};
use folkmoot_replication::consensus::ConsensusEvent;
use tempfile::TempDir;

use super::files::{self, CURSOR};
use super::keeper::{AuditKeeper, Interrupted, Source, reporter};
use super::{AuditPoint, AuditReader, AuditVerdict, FlawKind, UnknownDocument};
use crate::config::Audit;
use crate::problems::Problems;
use crate::store::{LogFeed, Store};

const CLUSTER: ClusterId = ClusterId([1; 16]);
/// The entry before which an import makes the zxid jump by 1000.
const JUMP: u64 = 8;

/// From this entry on, each one ends with a new access document.
const FIRST_DOCUMENT: u64 = 21;
/// The checkpoint from which the state has feature level 3.
const UPGRADED: u64 = 22;

fn access(index: u64) -> Access {
    let json = format!(r#"{{"role":{{"a":{{"read":["/z","/{index}","/a"]}}}}}}"#);
    Access::from_stored(index + 1 - FIRST_DOCUMENT, json).unwrap()
}

fn last_zxid(index: u64) -> Zxid {
    Zxid(2 * index + if index < JUMP { 0 } else { 1000 })
}

/// Returns an entry with two transactions. The first entry opens a session, and the others attach it.
fn entry(index: u64) -> Entry {
    let server = ServerId(1);
    let effect = match index {
        1 => Effect::OpenSession {
            secret: SecretHash([0; 32]),
            timeout_ms: 1,
            server,
        },
        _ => Effect::AttachSession {
            session: folkmoot_proto::SessionId(1),
            epoch: folkmoot_proto::ConnEpoch(index),
            server,
        },
    };
    let txn = Txn {
        effects: vec![effect],
        ..Txn::default()
    };
    let mut second = Txn::default();
    if index >= FIRST_DOCUMENT {
        let access = access(index).into();
        second.effects.push(Effect::SetAccess { access });
    }
    let batch = Batch {
        term: Term(1),
        base_zxid: last_zxid(index - 1),
        first_zxid: Zxid(last_zxid(index).0 - 1),
        log_time: LogTime(index),
        wall_time: WallTime(index),
        txns: vec![txn, second],
    };
    Entry {
        index: LogIndex(index),
        term: Term(1),
        last_zxid: batch.last_zxid(),
        kind: EntryKind::Batch,
        payload: batch.encode().into(),
    }
}

/// Returns the auditor after an entry, and the lines up to it.
fn seen(index: u64) -> (Auditor, Vec<u8>) {
    let (mut auditor, mut lines) = (Auditor::default(), Vec::new());
    for entry in (1..=index).map(entry) {
        auditor.write(&entry, Zxid::ZERO, &mut lines).unwrap();
        if entry.index.0 == UPGRADED {
            let mut state = serde_json::to_value(&auditor).unwrap();
            state["edits"] = true.into();
            auditor = serde_json::from_value(state).unwrap();
        }
    }
    (auditor, lines)
}

/// A log with these entries, which are all applied.
struct Log {
    entries: RangeInclusive<u64>,
    kept_after: Cell<LogIndex>,
}

impl Source for Log {
    fn applied(&self) -> LogIndex {
        LogIndex(*self.entries.end())
    }

    async fn read(&self, from: LogIndex, to: LogIndex) -> Result<Vec<Entry>, Interrupted> {
        let some = (from.0..=to.0)
            .take(3)
            .take_while(|at| self.entries.contains(at));
        Ok(some.map(entry).collect())
    }

    async fn auditor(&self) -> Result<Auditor, Interrupted> {
        Ok(seen(*self.entries.end()).0)
    }

    fn keep_after(&self, index: LogIndex) {
        self.kept_after.set(index);
    }
}

struct Setting {
    directory: TempDir,
    config: Audit,
    problems: Problems,
}

impl Setting {
    /// Creates a store whose files are complete after three entries.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = Audit {
            file_bytes: 500,
            ..Audit::at(directory.path().display().to_string())
        };
        Self {
            directory,
            config,
            problems: Problems::default(),
        }
    }

    /// Runs a server that starts from a checkpoint, until it has applied its log. Only the last entry
    /// fits into the queue. Returns the entry after which it keeps the log.
    async fn run(&self, server: u64, checkpoint: u64, entries: RangeInclusive<u64>) -> u64 {
        let (feed, queue) = LogFeed::new();
        feed.observe(&ConsensusEvent::Committed {
            entries: vec![entry(*entries.end())],
        });
        drop(feed);
        let kept_after = Cell::default();
        let mut keeper = AuditKeeper {
            config: self.config.clone(),
            owner: (CLUSTER, ServerId(server)),
            source: Log {
                entries,
                kept_after,
            },
            queue,
            problems: self.problems.clone(),
            reporter: reporter(self.problems.clone()),
            auditor: seen(checkpoint).0,
            later: None,
            cursor: None,
        };
        keeper.keep().await;
        keeper.source.kept_after.get().0
    }

    fn server_directory(&self, server: u64) -> PathBuf {
        let own = format!("{CLUSTER}/server-{server}");
        self.directory.path().join(own)
    }

    /// Returns the files with the lines of a server, in order.
    fn files(&self, server: u64) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.server_directory(server)).unwrap();
        let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        files.retain(|file| !file.ends_with(CURSOR));
        files.sort();
        files
    }

    /// Returns the content of these files without their headers.
    fn lines(&self, server: u64) -> String {
        let lines = |file| {
            fs::read_to_string(file)
                .unwrap()
                .split_once('\n')
                .unwrap()
                .1
                .to_owned()
        };
        self.files(server).into_iter().map(lines).collect()
    }

    async fn document(&self, at: AuditPoint) -> Result<Option<Access>, UnknownDocument> {
        let stores = [Store::open(self.directory.path()).unwrap()];
        let reader = AuditReader::open(&stores, None, &|_| {}).await.unwrap();
        Ok(reader.document(Some(at)).await?.document.decode().unwrap())
    }

    async fn document_after(&self, index: u64) -> Result<Option<Access>, UnknownDocument> {
        self.document(AuditPoint::Zxid(last_zxid(index))).await
    }

    async fn verify(&self) -> Checked {
        verify(self.directory.path(), None).await
    }
}

/// The kinds of the flaws, and the proved ranges.
type Checked = (Vec<FlawKind>, Vec<(u64, u64)>);

async fn verify(directory: &Path, from: Option<u64>) -> Checked {
    let stores = [Store::open(directory).unwrap()];
    let reader = AuditReader::open(&stores, from.map(Zxid), &|_| {}).await;
    let AuditVerdict {
        clusters, flaws, ..
    } = reader.unwrap().verdict().await;
    let proved = clusters.iter().flat_map(|log| &log.proved);
    let proved = proved.map(|range| (range.first.0, range.last.0));
    (
        flaws.iter().map(|flaw| flaw.kind).collect(),
        proved.collect(),
    )
}

fn expected(index: u64) -> String {
    String::from_utf8(seen(index).1).unwrap()
}

/// The crash leaves a part of the lines of entry 5, which the cursor does not name yet.
#[tokio::test]
async fn r57_a_crash_neither_loses_nor_doubles_a_line() {
    let unsealed = &expected(5)[expected(4).len()..];
    let one_line = unsealed.find('\n').unwrap() + 1;
    for bytes in [0, 7, one_line - 1, one_line, one_line + 7, unsealed.len()] {
        for checkpoint in [0, 4, 9] {
            let setting = Setting::new();
            let kept_after = setting.run(1, 0, 1..=4).await;
            assert_eq!(kept_after, 3);
            let file = setting.files(1).pop().unwrap();
            let content = fs::read_to_string(&file).unwrap();
            fs::write(&file, content + &unsealed[..bytes]).unwrap();
            assert_eq!(setting.verify().await, (vec![], vec![(1, 8)]));

            let log = kept_after.min(checkpoint) + 1..=10;
            setting.run(1, checkpoint, log).await;
            assert_eq!(setting.lines(1), expected(10), "{bytes}, {checkpoint}");
            assert_eq!(setting.verify().await, (vec![], vec![(1, 1020)]));
            assert_eq!(setting.problems.list(), []);
        }
    }
}

#[tokio::test]
async fn r57_a_crash_between_a_new_file_and_its_cursor_loses_nothing() {
    let setting = Setting::new();
    setting.run(1, 0, 1..=2).await;
    let cursor = setting.server_directory(1).join(CURSOR);
    let before = fs::read(&cursor).unwrap();
    setting.run(1, 2, 1..=3).await;
    fs::write(&cursor, before).unwrap();
    setting.run(1, 5, 1..=6).await;
    assert_eq!(setting.lines(1), expected(6));
    assert_eq!(setting.verify().await, (vec![], vec![(1, 12)]));
}

#[tokio::test]
async fn r57_a_gap_is_recorded_and_another_server_fills_it() {
    // The second gap contains the jump.
    for (snapshot, after_gap) in [(6, 13), (9, 1019)] {
        let setting = Setting::new();
        setting.run(1, 0, 1..=2).await;
        setting.run(1, 2, snapshot + 1..=snapshot).await;
        let problem = setting.problems.list().remove(0).message;
        assert!(problem.contains("gap from zxid 5 to"), "{problem}");
        assert_eq!(setting.verify().await.0, [FlawKind::Missing]);
        setting.run(1, snapshot, snapshot + 1..=12).await;
        let proved = vec![(1, 4), (after_gap, 1024)];
        assert_eq!(setting.verify().await, (vec![FlawKind::Missing], proved));
        setting.run(2, 1, 2..=10).await;
        assert_eq!(setting.verify().await, (vec![], vec![(1, 1024)]));
    }
}

#[tokio::test]
async fn r57_every_changed_byte_and_every_removed_file_is_found() {
    let setting = Setting::new();
    setting.run(1, 0, 1..=7).await;
    let files = setting.files(1);
    assert_eq!(files.len(), 3);
    for file in &files {
        let content = fs::read(file).unwrap();
        let first = files::after(file.file_name().unwrap().to_str().unwrap())
            .unwrap()
            .0
            + 1;
        let check = async |kind| {
            let (flaws, proved) = setting.verify().await;
            assert!(flaws.contains(&kind), "{kind:?} in {flaws:?}");
            let covers = |(from, to): &(u64, u64)| (*from..=*to).contains(&first);
            assert!(!proved.iter().any(covers), "{first} in {proved:?}");
        };
        for offset in (0..content.len()).step_by(7) {
            let mut changed = content.clone();
            changed[offset] ^= 1;
            fs::write(file, changed).unwrap();
            check(FlawKind::Edited).await;
        }
        let last_line = files::lines(&content).last().unwrap().len();
        for cut in [1, last_line] {
            fs::write(file, &content[..content.len() - cut]).unwrap();
            check(FlawKind::Truncated).await;
        }
        fs::remove_file(file).unwrap();
        check(FlawKind::Removed).await;
        fs::write(file, content).unwrap();
    }
    assert_eq!(setting.verify().await, (vec![], vec![(1, 14)]));
    fs::remove_file(setting.server_directory(1).join(CURSOR)).unwrap();
    let proved = vec![(1, 12)];
    assert_eq!(setting.verify().await, (vec![FlawKind::Removed], proved));
}

#[tokio::test]
async fn r57_a_restart_does_not_approve_a_changed_file() {
    let setting = Setting::new();
    setting.run(1, 0, 1..=2).await;
    let file = setting.files(1).remove(0);
    let content = fs::read_to_string(&file).unwrap();
    fs::write(&file, content.replace("client", "nobody")).unwrap();
    setting.run(1, 0, 1..=4).await;
    let problem = setting.problems.list().remove(0).message;
    assert!(problem.contains("was changed or removed"), "{problem}");
    let checked = (vec![FlawKind::Edited], vec![(5, 8)]);
    assert_eq!(setting.verify().await, checked);
    setting.run(2, 0, 1..=4).await;
    assert!(setting.verify().await.0.contains(&FlawKind::Differing));
}

#[tokio::test]
async fn r57_only_the_server_may_remove_old_files() {
    let mut setting = Setting::new();
    setting.config.keep_bytes = 2500;
    setting.run(1, 0, 1..=20).await;
    let files = setting.files(1);
    let bytes = files.iter().map(|file| fs::metadata(file).unwrap().len());
    assert!((1500..=2500).contains(&bytes.sum::<u64>()));
    let (flaws, proved) = setting.verify().await;
    assert!(flaws.is_empty() && proved[0].0 > 1000, "{proved:?}");
    let store = setting.directory.path();
    assert_eq!(verify(store, Some(1)).await.0, [FlawKind::Missing]);

    fs::remove_file(&files[0]).unwrap();
    let (flaws, proved) = setting.verify().await;
    assert_eq!(flaws, [FlawKind::Removed]);
    assert_eq!(verify(store, Some(proved[0].0)).await, (vec![], proved));
}

#[tokio::test]
async fn r57_one_intact_file_shows_the_document_at_each_of_its_points() {
    let setting = Setting::new();
    setting.run(1, UPGRADED, 1..=30).await;
    setting.run(1, 35, 35..=35).await;
    setting.run(1, 35, 36..=40).await;
    fs::remove_file(&setting.files(1)[0]).unwrap();
    for index in (26..=30).chain(36..=40) {
        let expected = Ok(Some(access(index)));
        assert_eq!(setting.document_after(index).await, expected);
        assert_eq!(
            setting.document(AuditPoint::Time(WallTime(index))).await,
            expected
        );
        let before = AuditPoint::Zxid(Zxid(last_zxid(index).0 - 1));
        assert_eq!(setting.document(before).await, Ok(Some(access(index - 1))));
    }
    for index in [1, 23, 31, 34] {
        assert_eq!(
            setting.document_after(index).await,
            Err(UnknownDocument::NotCovered)
        );
        assert_eq!(
            setting.document(AuditPoint::Time(WallTime(index))).await,
            Err(UnknownDocument::NotCovered)
        );
    }
    assert!(matches!(
        setting.document_after(41).await,
        Err(UnknownDocument::AfterEnd { .. })
    ));

    for file in setting.files(1) {
        fs::write(
            &file,
            fs::read_to_string(&file).unwrap().replace("/z", "/y"),
        )
        .unwrap();
    }
    assert!(matches!(
        setting.document_after(27).await,
        Err(UnknownDocument::Flawed { .. })
    ));
    setting.run(2, UPGRADED, 1..=40).await;
    for index in [27, 31] {
        assert_eq!(setting.document_after(index).await, Ok(Some(access(index))));
    }
}

#[tokio::test]
async fn r57_a_file_of_an_earlier_release_continues_and_the_next_one_has_the_document() {
    let mut setting = Setting::new();
    setting.config.file_bytes = 1 << 20;
    setting.run(1, 0, 1..=FIRST_DOCUMENT).await;
    let file = setting.files(1).remove(0);
    let content = fs::read_to_string(&file).unwrap();
    let (before, after) = content
        .split_once(r#","access":{"version":0},"edits":false"#)
        .unwrap();
    fs::write(&file, [before, after].concat()).unwrap();
    fs::remove_file(setting.server_directory(1).join(CURSOR)).unwrap();

    setting.run(1, UPGRADED, 1..=25).await;
    assert_eq!(setting.lines(1), expected(25));
    assert_eq!(setting.verify().await, (vec![], vec![(1, 1050)]));
    let skipped_by_import = AuditPoint::Zxid(Zxid(500));
    assert_eq!(setting.document(skipped_by_import).await, Ok(None));
    let zxid = last_zxid(FIRST_DOCUMENT);
    assert_eq!(
        setting.document_after(FIRST_DOCUMENT).await,
        Err(UnknownDocument::NotRecorded { zxid })
    );
    for index in UPGRADED..=25 {
        assert_eq!(setting.document_after(index).await, Ok(Some(access(index))));
    }
}

#[tokio::test]
async fn r57_a_flaw_never_makes_an_earlier_document_the_answer() {
    let setting = Setting::new();
    setting.run(1, UPGRADED, 1..=60).await;
    let stores = [Store::open(setting.directory.path()).unwrap()];
    let latest = async || {
        let reader = AuditReader::open(&stores, None, &|_| {}).await.unwrap();
        reader.document(None).await.map(|found| found.zxid)
    };
    assert_eq!(latest().await, Ok(last_zxid(60)));

    // These lines now seem to be after the point.
    let file = setting.files(1).remove(1);
    let content = fs::read_to_string(&file).unwrap();
    fs::write(&file, content.replace("1970-", "2970-")).unwrap();
    let found = setting.document(AuditPoint::Time(WallTime(60))).await;
    assert!(
        matches!(found, Err(UnknownDocument::Flawed { .. })),
        "{found:?}"
    );

    fs::write(&file, content).unwrap();
    fs::remove_file(setting.server_directory(1).join(CURSOR)).unwrap();
    assert_eq!(latest().await.ok(), None);
}
