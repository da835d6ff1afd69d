//! Servers with full disks. Each server has a small file system in memory; mounting it requires
//! a user namespace.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use crate::support::client::{Session, eventually, within};
use crate::support::cluster::Cluster;
use folkmoot_e2e::{PATIENCE, Process};
use folkmoot_proto::client::{NodeKind, TreeOperation};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_test_needs::{Need, available};
use tempfile::TempDir;

/// Space for a few log segments, and for the values that a test writes.
const DISK_BYTES: usize = 96 * 1024 * 1024;
/// The size of a value. A segment holds ten of them.
const LARGE: usize = 768 * 1024;
/// More values than fit into a log that gets no further space.
const WRITES_MAX: usize = 40;

/// Returns whether this process can mount. If not, runs the test again in a user namespace, or skips it.
fn is_in_namespace(test: &str) -> bool {
    const ISOLATED: &str = "FOLKMOOT_TEST_IS_ISOLATED";
    if std::env::var_os(ISOLATED).is_some() {
        return true;
    }
    if available(Need::Mounts) {
        let mut again = Command::new("unshare");
        again.args(["--user", "--map-root-user", "--mount"]);
        again.arg(std::env::current_exe().expect("a test program"));
        again.args(["--exact", test]).env(ISOLATED, "1");
        let ran = Process::start(&mut again).end_within(10 * PATIENCE);
        assert!(
            ran.succeeded().stdout.contains("1 passed"),
            "no test {test}"
        );
    }
    false
}

/// A file system with little space.
struct SmallDisk(TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={DISK_BYTES}"), "tmpfs"])
            .arg(directory.path())
            .status();
        assert!(
            mounted.as_ref().is_ok_and(|status| status.success()),
            "cannot mount a small file system: {mounted:?}"
        );
        Self(directory)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Uses all remaining space.
    fn fill(&self) {
        let ballast = self.path().join("ballast");
        let mut options = File::options();
        let file = options.create(true).append(true).open(ballast);
        let mut file = file.expect("a file");
        let mut bytes = 1 << 20;
        while bytes > 0 {
            if file.write_all(&vec![1; bytes]).is_err() {
                bytes /= 2;
            }
        }
    }

    fn free(&self) {
        fs::remove_file(self.path().join("ballast")).expect("the disk was filled before");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

/// Starts a cluster whose servers have small disks.
fn cluster(size: u64) -> (Cluster, Vec<SmallDisk>) {
    let mut cluster = Cluster::new(size);
    let mut disks = Vec::new();
    for config in &mut cluster.configs {
        let disk = SmallDisk::mount();
        config.data = disk.path().join("data");
        disks.push(disk);
    }
    cluster.start_all();
    (cluster, disks)
}

async fn create(session: &mut Session, path: &str) -> Reply {
    let create = TreeOperation::create(path, vec![1; LARGE], NodeKind::PERSISTENT);
    session.request(create.into()).await
}

/// Writes values until one is refused. Returns the number of accepted ones.
async fn write_until_refused(session: &mut Session, prefix: &str) -> usize {
    for written in 0..WRITES_MAX {
        match create(session, &format!("/{prefix}{written}")).await {
            Ok(Outcome::Tree(_)) => {}
            Err(Refusal::DiskFull) => return written,
            other => panic!("neither written nor refused for space: {other:?}"),
        }
    }
    panic!("{WRITES_MAX} values were written to full disks");
}

/// Repeats a write until it is accepted.
async fn write_again(session: &mut Session, path: &str) {
    eventually(async || create(session, path).await != Err(Refusal::DiskFull)).await;
}

/// While writes are refused, reads and sessions continue. A server can start on a full disk, and
/// accepts writes by itself as soon as there is space.
#[tokio::test]
async fn a_full_disk_refuses_writes_until_there_is_space() {
    if !is_in_namespace("full_disk::a_full_disk_refuses_writes_until_there_is_space") {
        return;
    }
    let (mut cluster, disks) = cluster(1);
    let mut client = cluster.connect(0).await;
    let mut session = client.session().await;
    session.create("/before", b"1").await;
    disks[0].fill();
    let written = write_until_refused(&mut session, "full").await;
    // The log frees the segments that it had kept for recycling, so fill that space too.
    within(async {
        while !client.status().await.disk_full {
            disks[0].fill();
            let _ = create(&mut session, "/more").await;
        }
    })
    .await;
    assert_eq!(session.get("/before").await, Some(b"1".to_vec()));
    // The first checkpoint can be written, because space was reserved for it.
    let checkpoint = cluster.configs[0].data.join("checkpoint/current");
    eventually(async || checkpoint.exists()).await;
    let mut other = client.session().await;
    assert_eq!(other.get("/before").await, Some(b"1".to_vec()));

    cluster.stop(0);
    cluster.start(0).expect("it starts on a full disk");
    let client = cluster.connect(0).await;
    client.resume(&session).await;
    let mut session = client.session().await;
    for node in 0..written {
        let value = session.get(&format!("/full{node}")).await;
        assert_eq!(value.map(|value| value.len()), Some(LARGE), "/full{node}");
    }
    disks[0].free();
    write_again(&mut session, "/after").await;
}

/// A cluster accepts writes as long as a majority of its servers has space, even if the leader has
/// none.
#[tokio::test]
async fn writes_continue_while_a_majority_has_room() {
    if !is_in_namespace("full_disk::writes_continue_while_a_majority_has_room") {
        return;
    }
    let (cluster, disks) = cluster(3);
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    disks[leader].fill();
    let mut with_room = cluster.connect(others[0]).await;
    let mut session = with_room.session().await;
    for node in 0..WRITES_MAX / 2 {
        let reply = create(&mut session, &format!("/one{node}")).await;
        assert!(matches!(reply, Ok(Outcome::Tree(_))), "{reply:?}");
    }
    eventually(async || with_room.leader().await.0 != leader as u64 + 1).await;

    disks[others[1]].fill();
    write_until_refused(&mut session, "two").await;
    assert!(session.get("/one0").await.is_some());
    disks[others[1]].free();
    write_again(&mut session, "/after").await;
}
