//! Tests of several servers, and of their configuration.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use folkmoot_zookeeper::saved::Kind;

use super::servers::Ensemble;
use super::tests::{copy, edit, fixture};
use crate::failure::Failure;

const ALL: &[&str] = &["log.1", "log.33", "log.69", "snapshot.68"];

/// Returns the last zxid, and the findings that concern more than one file.
fn chosen(paths: &[&Path]) -> Result<(i64, Vec<(Kind, String)>), Failure> {
    let paths = Vec::from_iter(paths.iter().map(PathBuf::from));
    let (tree, mut report, _) = Ensemble::find(&paths, &[], &[])?.read(false)?;
    report
        .findings
        .retain(|(kind, _)| *kind != Kind::ReplacedFile);
    Ok((tree.zxid, report.findings))
}

#[track_caller]
fn assert_chosen(one: &Path, other: &Path, zxid: i64, kinds: &[Kind]) {
    for order in [[one, other], [other, one]] {
        let (last, findings) = chosen(&order).unwrap();
        let found = Vec::from_iter(findings.iter().map(|(kind, _)| *kind));
        assert_eq!((last, &found[..]), (zxid, kinds), "{findings:?}");
    }
}

#[test]
fn the_epoch_decides_before_the_zxid() {
    let (stale, newest) = (copy("3.9.5", &ALL[..2]), copy("3.9.5", ALL));
    assert_chosen(stale.path(), newest.path(), 0x91, &[]);
    fs::write(stale.path().join("currentEpoch"), "10\n").unwrap();
    fs::write(newest.path().join("currentEpoch"), "9").unwrap();
    assert_chosen(stale.path(), newest.path(), 0x68, &[Kind::OtherServers]);
}

#[test]
fn incomplete_files_can_be_the_newest_unless_their_epoch_is_over() {
    let damaged = copy("3.9.5", ALL);
    edit(&damaged, "log.69", |bytes| bytes[40] ^= 1);
    let cut = copy("3.9.5", ALL);
    edit(&cut, "log.69", |bytes| bytes.truncate(bytes.len() - 40));
    for other in [damaged, cut, copy("3.9.5", &["snapshot.68"])] {
        let whole = copy("3.9.5", ALL);
        fs::write(whole.path().join("currentEpoch"), "2").unwrap();
        assert_chosen(other.path(), whole.path(), 0x91, &[Kind::DoubtfulServer]);
        fs::write(other.path().join("currentEpoch"), "1").unwrap();
        assert_chosen(other.path(), whole.path(), 0x91, &[Kind::OtherServers]);
    }
}

#[test]
fn two_ensembles_are_refused() {
    let failure = chosen(&[&fixture("3.9.5"), &fixture("3.8.0-gz")]).unwrap_err();
    assert!(failure.message.contains("another ensemble"), "{failure}");
}

#[test]
fn a_configuration_finds_the_files_and_names_its_settings() {
    let home = tempfile::tempdir().unwrap();
    let at = |name| home.path().join(name);
    fs::create_dir(at("conf")).unwrap();
    fs::rename(copy("3.9.5", &ALL[3..]).path(), at("data")).unwrap();
    fs::rename(copy("3.9.5", &ALL[..3]).path(), at("l\u{f6}gs")).unwrap();
    let text = b"dataDir = data\r\ndataLogDir:l\xf6gs \r\nskipACL=yes\r\nenforceQuota=false\r\n\
                 server.1=a:1:2\r\nserver.2=b:1:2\r\nserver.3=c:1:2:observer\r\nserver.4=d:1:2";
    fs::write(at("conf/zoo.txt"), text).unwrap();
    let script = "A=\"-Dzookeeper.DigestAuthenticationProvider.digestAlg=MD5 \\\n \
                  -Dzookeeper.SASLAuthenticationProvider.superPassword=secret\" # -Djute.maxbuffer=1";
    fs::write(at("conf/java.env"), script).unwrap();
    let (zxid, findings) = chosen(&[&at("conf/zoo.txt")]).unwrap();
    let expected = [
        (Kind::LostSetting, "digestAlg=MD5: "),
        (Kind::Setting, "superPassword: "),
        (Kind::LostSetting, "skipACL=yes: "),
        (Kind::StaleFiles, "1 of 3 servers"),
    ];
    assert_eq!((zxid, findings.len()), (0x91, 4), "{findings:?}");
    for ((kind, text), (wanted, part)) in findings.into_iter().zip(expected) {
        assert!(
            kind == wanted && text.contains(part) && !text.contains("secret"),
            "{text}"
        );
    }
    fs::rename(copy("3.9.5", ALL).path(), at("conf/data")).unwrap();
    let failure = chosen(&[&at("conf/zoo.txt")]).unwrap_err();
    assert!(failure.message.contains("make it absolute"), "{failure}");
}

#[test]
fn only_a_leader_confirms_the_files_of_a_minority() {
    let files = copy("3.9.5", ALL);
    let (runs, stale) = (Kind::ZookeeperRuns, Kind::StaleFiles);
    for (answer, kinds) in [
        ("Zxid: 0x91\nMode: leader\n", vec![runs]),
        ("Zxid: 0x92\nMode: leader\n", vec![stale, runs]),
        ("Zxid: 0x91\nMode: follower\n", vec![stale, runs]),
        ("not currently serving requests\n", vec![stale, runs]),
        ("Zookeeper version: folkmoot\nMode: leader\n", vec![stale]),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; 4]).unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
        });
        let servers = [1, 2, 3]
            .map(|id| format!("server.{id}=127.0.0.1:1:2;{port}\n"))
            .concat();
        let config = files.path().join("zoo.cfg");
        fs::write(
            &config,
            format!("{servers}dataDir={}", files.path().display()),
        )
        .unwrap();
        let (_, mut findings) = chosen(&[&config]).unwrap();
        assert!(findings.remove(0).1.contains("tickTime=3000"));
        assert_eq!(
            Vec::from_iter(findings.iter().map(|it| it.0)),
            kinds,
            "{answer}"
        );
        server.join().unwrap();
    }
}

#[test]
fn an_idle_server_on_this_machine_is_found_without_its_configuration() {
    let (files, other) = (copy("3.9.5", ALL), copy("3.9.5", ALL));
    let kinds = |files: &Path| {
        let (_, findings) = chosen(&[files]).unwrap();
        Vec::from_iter(findings.into_iter().map(|(kind, _)| kind))
    };
    let config = files.path().join("zoo.cfg");
    fs::write(&config, format!("dataDir={}", files.path().display())).unwrap();
    // Nothing answers at this port, as if the server ran in a container.
    let unanswered = other.path().join("container.cfg");
    let settings = format!("clientPort=1\ndataDir={}", files.path().display());
    fs::write(&unanswered, settings).unwrap();
    let class = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    for (script, name, expected) in [
        ("exec 3<log.69", "reader", vec![]),
        ("exec 3>>log.69", "embedded", vec![Kind::ZookeeperRuns]),
        (":", class, vec![Kind::ZookeeperRuns]),
    ] {
        let mut process = Command::new("sh")
            .args(["-c", &format!("{script}; echo; read line"), name, "zoo.cfg"])
            .current_dir(files.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = process.stdout.as_mut().unwrap();
        output.read_exact(&mut [0]).unwrap();
        assert_eq!(kinds(files.path()), expected, "{name}");
        assert_eq!(kinds(other.path()), [], "{name}");
        let is_found = kinds(&unanswered).contains(&Kind::ZookeeperRuns);
        assert_eq!(is_found, !expected.is_empty(), "{name}");
        // This closes its input.
        process.wait().unwrap();
        assert_eq!(kinds(files.path()), [], "{name}");
    }
}
