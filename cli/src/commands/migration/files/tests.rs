//! Tests on files that ZooKeeper has written.
//!
//! In each directory of `fixtures`, three clients sent random writes to the release in its name, also
//! between the nodes of each snapshot. The zeros at the end of the logs are shortened. `served.txt`
//! has the answers of the same release after a restart, and the lives in its memory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use folkmoot_proto::zookeeper::Life;
use folkmoot_zookeeper::saved::Kind;
use tempfile::TempDir;

use super::reader::{OTHER_SERVER, Report, VERSION, read};

pub(super) fn fixture(name: &str) -> PathBuf {
    let fixtures = "src/commands/migration/files/fixtures";
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(fixtures)
        .join(name)
}

fn served(name: &str) -> String {
    fs::read_to_string(fixture(name).join("served.txt")).unwrap()
}

pub(super) fn copy(name: &str, files: &[&str]) -> TempDir {
    let (from, to) = (fixture(name).join(VERSION), tempfile::tempdir().unwrap());
    for file in files {
        fs::copy(from.join(file), to.path().join(file)).unwrap();
    }
    to
}

pub(super) fn edit(directory: &TempDir, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let path = directory.path().join(file);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Returns the tree in the format of `served.txt`, and the warnings.
fn listed(directory: &Path, logs: Option<&Path>) -> (String, String) {
    let mut last = (0, 1);
    let (tree, report) = read(directory, logs, false, &mut |done, total| {
        last = (done, total)
    })
    .unwrap();
    assert_eq!(last.0, last.1, "the progress reaches its total");
    let mut text = format!("zxid {:x}\n", tree.zxid);
    for (path, node) in tree.nodes {
        let hex = |data: Vec<u8>| {
            data.iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let data = node
            .data
            .map_or("null".to_owned(), |data| format!("[{}]", hex(data)));
        let acl = node.acl.iter().map(|entry| {
            let identity = &entry.identity;
            format!("{}:{}:{}", identity.scheme, identity.id, entry.permissions)
        });
        let acl = acl.reduce(|all, entry| format!("{all},{entry}"));
        let acl = acl.as_deref().unwrap_or("world:anyone:31");
        let life = match node.life {
            Life::Unlimited => "-".to_owned(),
            Life::Container => "container".to_owned(),
            Life::TimeToLive { millis } => format!("ttl={millis}"),
        };
        text += &format!(
            "{path} {data} {acl} {life} {:x} {:x} {:x} {:x} {} {} {} {} {}\n",
            node.ephemeral_owner,
            node.czxid,
            node.mzxid,
            node.pzxid,
            node.ctime,
            node.mtime,
            node.version,
            node.cversion,
            node.aversion
        );
    }
    (text, lines(&report))
}

fn lines(report: &Report) -> String {
    let line = |(kind, text): &(Kind, String)| format!("{kind:?} {text}");
    Vec::from_iter(report.findings.iter().map(line)).join("\n")
}

#[track_caller]
fn assert_fails(directory: &Path, part: &str) {
    let message = read(directory, None, false, &mut |_, _| ())
        .unwrap_err()
        .message;
    assert!(message.contains(part), "{message}");
}

#[test]
fn the_tree_is_the_one_that_zookeeper_serves() {
    for name in ["3.9.5", "3.9.5-snappy", "3.8.0-gz"] {
        for directory in [fixture(name), fixture(name).join(VERSION)] {
            assert_eq!(listed(&directory, None), (served(name), String::new()));
        }
    }
}

#[test]
fn the_logs_can_be_elsewhere_and_are_missed_if_they_are_nowhere() {
    let data = copy("3.9.5", &["snapshot.68"]);
    for source in [data.path(), &data.path().join("snapshot.68")] {
        let whole = listed(source, Some(&fixture("3.9.5")));
        assert_eq!(whole, (served("3.9.5"), String::new()));
    }
    let data = copy("3.9.5", &["snapshot.32", "log.1"]);
    let said = match read(data.path(), None, false, &mut |_, _| ()) {
        Ok((_, report)) => lines(&report),
        Err(failure) => failure.message,
    };
    assert!(said.contains(OTHER_SERVER), "{said}");
}

#[test]
fn older_files_replace_a_bad_snapshot() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes[200] ^= 1,
        |bytes| bytes.truncate(200),
        |bytes| bytes[0] = b'#',
        Vec::clear,
    ];
    for damage in damages {
        for older in ["snapshot.32", "log.1"] {
            let data = copy("3.9.5", &[older, "snapshot.68", "log.33", "log.69"]);
            edit(&data, "snapshot.68", damage);
            let (tree, warnings) = listed(data.path(), None);
            assert_eq!(tree, served("3.9.5"));
            assert!(warnings.contains("snapshot.68: "), "{warnings}");
        }
    }
}

#[test]
fn an_emptied_last_log_is_a_loss() {
    let data = copy("3.9.5", &["log.1", "log.33", "log.69"]);
    edit(&data, "log.69", Vec::clear);
    let said = lines(&read(data.path(), None, false, &mut |_, _| ()).unwrap().1);
    assert!(said.contains("MissingLogs "), "{said}");
}

#[test]
fn a_new_leader_does_not_hide_an_emptied_log() {
    let data = copy("3.9.5", &["log.1", "log.33", "log.69"]);
    fs::write(data.path().join("log.100000001"), []).unwrap();
    let said = || lines(&read(data.path(), None, false, &mut |_, _| ()).unwrap().1);
    assert!(!said().contains("lack the transaction"), "{}", said());
    edit(&data, "log.69", |bytes| bytes.truncate(16));
    assert!(said().contains("lack the transaction 0x69"), "{}", said());
}

#[test]
fn a_torn_tail_is_a_loss() {
    let data = copy("3.9.5", &["snapshot.68", "log.69"]);
    edit(&data, "log.69", |bytes| bytes.truncate(bytes.len() - 40));
    for padding in [0, 100] {
        edit(&data, "log.69", |bytes| bytes.extend(vec![0; padding]));
        let (tree, warnings) = listed(data.path(), None);
        assert!(tree.starts_with("zxid 90\n"), "{tree}");
        assert!(warnings.contains("not a whole transaction"), "{warnings}");
        assert!(warnings.starts_with("CutLog "), "{warnings}");
    }
}

#[test]
fn missing_and_damaged_files_are_named() {
    assert_fails(copy("3.9.5", &[]).path(), "no file snapshot.*");
    assert_fails(copy("3.9.5", &["log.33"]).path(), "no file snapshot.*");
    let data = copy("3.9.5", &["snapshot.32", "log.69"]);
    assert_fails(
        data.path(),
        "log.69: the transactions between 0x32 and 0x69",
    );
    assert_fails(
        &data.path().join("log.69"),
        "log.69: the file is not a snapshot",
    );
    // The checksum, the length twice, and the transaction.
    for (at, bit) in [(23, 1), (24, 0x80), (24, 0x40), (40, 1)] {
        let data = copy("3.9.5", &["snapshot.68", "log.69"]);
        edit(&data, "log.69", |bytes| bytes[at] ^= bit);
        assert_fails(data.path(), "log.69: the transaction at byte 16 is damaged");
    }
    for (name, file) in [
        ("3.8.0-gz", "snapshot.6b.gz"),
        ("3.9.5-snappy", "snapshot.76.snappy"),
    ] {
        let data = copy(name, &[file]);
        for length in [300, 18, 9, 1] {
            edit(&data, file, |bytes| bytes.truncate(length));
            assert_fails(data.path(), file);
        }
    }
}

#[test]
fn a_new_leader_does_not_hide_the_logs_around_an_idle_snapshot() {
    for (logs, is_missing) in [(&[][..], true), (&["log.33"], true), (&["log.69"], false)] {
        let data = copy("3.9.5", &[logs, &["snapshot.68"]].concat());
        let at = |name| data.path().join(name);
        fs::rename(at("snapshot.68"), at("snapshot.91")).unwrap();
        fs::write(at("log.100000001"), []).unwrap();
        let said = lines(&read(data.path(), None, false, &mut |_, _| ()).unwrap().1);
        assert_eq!(
            said.contains("lack the transaction 0x91"),
            is_missing,
            "{said}"
        );
    }
}

#[test]
fn an_export_needs_logs_only_after_a_start_of_zookeeper() {
    let (data, logs) = (copy("3.9.5", &["snapshot.68"]), copy("3.9.5", &[]));
    fs::create_dir(logs.path().join(VERSION)).unwrap();
    let at = |name| data.path().join(name);
    fs::rename(at("snapshot.68"), at("snapshot.500000000")).unwrap();
    fs::write(at("currentEpoch"), "5").unwrap();
    let is_whole = |logs| listed(data.path(), logs).1.is_empty();
    assert!(!is_whole(Some(logs.path())), "not an export");
    fs::write(at("exported.500000000"), []).unwrap();
    assert!(is_whole(Some(logs.path())) && !is_whole(None));
    edit(&data, "snapshot.500000000", |bytes| {
        bytes[8..16].copy_from_slice(b"Folkmoot");
        let seal = bytes.len() - 13;
        let add = |(a, b), byte: &u8| {
            (
                (a + i64::from(*byte)) % 65521,
                (b + a + i64::from(*byte)) % 65521,
            )
        };
        let (low, high): (i64, i64) = bytes[..seal].iter().fold((1, 0), add);
        bytes[seal..seal + 8].copy_from_slice(&((high << 16) | low).to_be_bytes());
    });
    assert!(is_whole(None));
    fs::write(at("currentEpoch"), "6").unwrap();
    assert!(!is_whole(None));
    fs::write(at("log.600000001"), []).unwrap();
    assert!(!listed(data.path(), None).1.contains("lack the transaction"));
}

#[test]
fn a_log_that_changes_while_it_is_read_is_noticed() {
    let data = copy("3.9.5", &["snapshot.68", "log.69"]);
    assert!(
        !read(data.path(), None, false, &mut |_, _| ())
            .unwrap()
            .1
            .has_changed
    );
    let log = File::open(data.path().join("log.69")).unwrap();
    let mut touch = |_, _| log.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert!(
        read(data.path(), None, false, &mut touch)
            .unwrap()
            .1
            .has_changed
    );
}

#[test]
fn a_tail_that_zookeeper_is_writing_is_no_loss() {
    let data = copy("3.9.5", &["log.1"]);
    let whole = fs::read(data.path().join("log.1")).unwrap();
    let mut written = 0;
    let mut write = |_, _| {
        written = (written + 220).min(whole.len() - 40);
        edit(&data, "log.1", |bytes| {
            bytes.clone_from(&whole);
            bytes[written..].fill(0);
        });
    };
    write(0, 0);
    let (tree, report) = read(data.path(), None, false, &mut write).unwrap();
    assert!(report.is_whole() && report.has_changed, "{report:?}");
    assert!(tree.zxid > 0);
}

#[test]
fn files_that_zookeeper_replaces_during_the_read_are_listed_again() {
    let data = copy("3.9.5", &["snapshot.32", "log.33"]);
    let mut later = Some(copy("3.9.5", &["snapshot.68", "log.69"]));
    let mut purge = |_, _| {
        if let Some(later) = later.take() {
            fs::remove_dir_all(data.path()).unwrap();
            fs::rename(later.path(), data.path()).unwrap();
        }
    };
    let (tree, report) = read(data.path(), None, false, &mut purge).unwrap();
    assert!(report.is_whole() && report.has_changed, "{report:?}");
    assert_eq!(tree.zxid, 0x91);
}

#[test]
fn a_log_that_is_still_being_copied_is_a_loss() {
    let data = copy("3.9.5", &["log.1"]);
    let (log, next) = (data.path().join("log.1"), data.path().join("next"));
    let (whole, mut copied) = (fs::read(&log).unwrap(), 0);
    let mut grow = |_, _| {
        copied += 60;
        // Each copy ends within a record, before its last byte.
        let rest = whole[copied..]
            .windows(5)
            .position(|end| end == b"B\0\0\0\0");
        fs::write(&next, &whole[..copied + rest.unwrap()]).unwrap();
        fs::rename(&next, &log).unwrap();
    };
    grow(0, 0);
    assert!(
        !read(data.path(), None, false, &mut grow)
            .unwrap()
            .1
            .is_whole()
    );
}

#[test]
fn other_logs_than_those_beside_the_snapshots_are_a_loss() {
    let data = copy("3.9.5", &["snapshot.68", "log.1", "log.69"]);
    let logs = copy("3.9.5", &["log.33", "log.69"]);
    let said = || listed(data.path(), Some(logs.path())).1;
    assert_eq!(said(), "");
    edit(&data, "log.69", |bytes| bytes[30] ^= 1);
    assert!(said().starts_with("MissingLogs "), "{}", said());
}

#[test]
fn a_snapshot_hides_no_write_of_an_open_session() {
    let written = |files: &[&str]| {
        let (_, report) = read(copy("3.9.5", files).path(), None, true, &mut |_, _| {}).unwrap();
        report.written
    };
    let all = written(&["log.1", "log.33", "log.69"]);
    assert_eq!(written(&["log.1", "log.33", "snapshot.68", "log.69"]), all);
    assert_ne!(written(&["snapshot.68", "log.69"]), all);
    let data = copy("3.9.5", &["log.1", "log.33", "snapshot.68", "log.69"]);
    let (_, untraced) = read(data.path(), None, false, &mut |_, _| {}).unwrap();
    assert_eq!(untraced.written, written(&["snapshot.68", "log.69"]));
}
