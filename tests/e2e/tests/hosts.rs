//! Nothing around the kernel stops a server: its log, signals, files, and the rights to them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::Duration;

use folkmoot_client::{Client, ContextChoice};
use folkmoot_e2e::{Cluster, Process, Signal, monitor, program, wait_until};
use folkmoot_test_needs::{Need, available};
use rustix::process::geteuid;

use crate::support::rebuild_files;

/// Runs a command without the capabilities with which root ignores the modes of files.
fn unprivileged() -> &'static [&'static str] {
    match geteuid().is_root() {
        true => &["setpriv", "--bounding-set", "-all", "--inh-caps", "-all"],
        false => &["env"],
    }
}

fn status_notes(cluster: &Cluster) -> String {
    let status = Process::start(&mut cluster.cli().command(&["cluster", "status"]));
    status.end().stderr
}

#[test]
fn a_server_continues_without_its_log() {
    for (script, cause) in [
        ("exec 2>/dev/full", "No space left"),
        ("mkfifo log; : <log & exec 2>log; wait", "Broken pipe"),
    ] {
        let mut cluster = Cluster::init(1);
        cluster.start_server_after(1, &[], script);
        assert!(
            cluster
                .wait_for_problem(1, "log-output", true)
                .contains(cause)
        );
        cluster.cli().run_ok(&["create", "/a"]);
        let notes = status_notes(&cluster);
        assert!(
            notes.contains("server 1: the log cannot be written"),
            "{notes}"
        );
        assert_eq!(cluster.stop(1).code, Some(0));
    }
}

#[test]
fn servers_elect_a_leader_and_stop_while_nobody_reads_their_logs() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let (one, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let [first, _second] = [one, other].map(|id| cluster.process(id).block_stderr());
    cluster.kill(leader);
    cluster.leader_of(2);
    cluster.cli().run_ok(&["create", "/a"]);
    cluster.wait_for_problem(one, "log-output", true);

    drop(first);
    cluster.wait_for_problem(one, "log-output", false);
    assert_eq!(cluster.stop(other).code, Some(0));
}

#[test]
fn the_log_has_the_version_the_elections_and_the_ignored_signals() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let next = leader % 3 + 1;
    let transfer = ["cluster", "transfer", "--to", &next.to_string()];
    cluster.cli().run_ok(&transfer);
    let server = cluster.process(next);
    server.note("the version", |line| {
        line.contains(env!("CARGO_PKG_VERSION"))
    });
    server.note("its election", |line| {
        line.contains("is elected as the leader")
    });
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        server.signal(signal);
        let ignored = format!("ignored signal {}", signal.as_raw());
        server.note("the signal", |line| line.contains(&ignored));
    }
    assert_eq!(cluster.stop(next).code, Some(0));
}

#[test]
fn a_leader_that_cannot_run_a_plugin_hands_over() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    // A server checks its files before it answers, so they fail afterwards.
    let faulty = cluster.leader_of(3) % 3 + 1;
    let compiled = cluster.data(faulty).join("compiled");
    fs::remove_dir(&compiled).unwrap();
    fs::write(&compiled, "").unwrap();
    cli.install("counter");
    cluster.wait_for_problem(faulty, "plugin", true);
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);

    // The command fails if the leadership has moved on before it looks.
    let _ = cli.run(&["cluster", "transfer", "--to", &faulty.to_string()]);
    let server = cluster.process(faulty);
    server.note("a handover", |line| line.contains("cannot run a plugin"));
    cli.run_ok(&["lock", "/locks/a", "--", "true"]);
    let problem = cluster.wait_for_problem(faulty, "plugin", true);
    assert!(problem.contains("the mount at /locks"), "{problem}");
    assert_eq!(problem.matches("cannot run").count(), 2, "{problem}");
}

/// Makes a stopped server wait while it loads its only plugin, until the result is called.
fn hold_up_loading(cluster: &Cluster, server: u64) -> impl FnOnce() + use<> {
    // The server reads this file first, so a pipe holds it up.
    let files = fs::read_dir(cluster.data(server).join("compiled")).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let sum = files
        .find(|path| path.extension().unwrap() == "sum")
        .unwrap();
    let content = fs::read(&sum).unwrap();
    fs::remove_file(&sum).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &sum, 0o600.into()).unwrap();
    move || fs::write(&sum, content).unwrap()
}

#[test]
fn r31_a_leader_that_still_loads_gives_way_to_one_that_is_ready() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let slow = cluster.leader();
    let _ = cluster.stop(slow);
    let _release = hold_up_loading(&cluster, slow);
    cli.run_ok(&["lock", "/locks/a", "--", "true"]);
    cluster.start_server(slow);
    cluster.wait_for_agreement();
    // The command fails if the leadership has moved on before it looks.
    let _ = cli.run(&["cluster", "transfer", "--to", &slow.to_string()]);
    let server = cluster.process(slow);
    server.note("a handover", |line| line.contains("cannot run a plugin"));
    cli.run_ok(&["lock", "/locks/a", "--", "true"]);
    assert_ne!(cluster.leader(), slow);
}

#[test]
fn r72_no_stop_is_approved_while_another_server_still_loads_a_plugin() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let slow = cluster.leader();
    let _ = cluster.stop(slow);
    let release = hold_up_loading(&cluster, slow);
    cluster.start_server(slow);
    cluster.wait_for_agreement();
    let check = || cli.run(&["cluster", "upgrade-check"]);
    let reason = format!("server {slow} cannot run all plugins");
    check().failed(1, "not-ready", &reason);
    release();
    let passes = || (check().code == Some(0)).then_some(());
    wait_until("the approval", passes, || check().to_string());
}

#[test]
fn r31_commands_wait_for_a_leader_that_still_compiles() {
    let mut cluster = Cluster::init(1);
    let address = cluster.serve_monitor().remove(0);
    let mut cluster = cluster.start_all();
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let _ = cluster.stop(1);
    let release = hold_up_loading(&cluster, 1);
    cluster.start_server(1);
    cluster.leader();

    let job = cli.start(&["lock", "/locks/a", "--timeout", "5", "--", "true"]);
    let is_repeated = || {
        let (_, metrics) = monitor::get(&address, "/metrics").ok()?;
        let reason = [("reason", "overloaded")];
        monitor::value(&metrics, "folkmoot_not_admitted_total", &reason).filter(|sum| *sum > 0.0)
    };
    wait_until("a repeated call", is_repeated, || job.stderr());
    // This call begins later, so the job has outlasted the same `--timeout` when it ends.
    let call = cli.run(&[
        "call",
        "/locks",
        "acquire",
        r#"{"name": "b"}"#,
        "--timeout",
        "5",
    ]);
    assert_eq!(call.error()["error"], "outcome-unknown", "{call}");
    release();
    let _ = job.end().succeeded();
}

#[test]
fn r31_calls_do_not_wait_for_a_plugin_that_cannot_be_compiled() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install("counter");
    cli.run_ok(&["mount", "add", "/counter", "counter"]);
    let _ = cluster.stop(1);
    // The code is missing, and a directory has the name of the compiler's input.
    let files = fs::read_dir(cluster.data(1).join("compiled")).unwrap();
    for path in Vec::from_iter(files.map(|file| file.unwrap().path())) {
        fs::remove_file(&path).unwrap();
        fs::create_dir_all(path.with_extension("wasm")).unwrap();
    }
    cluster.start_server(1);
    let call = cli.run(&["mount", "add", "/second", "counter"]);
    call.failed(1, "plugin-loading", "/second");
}

#[test]
fn a_server_without_a_free_file_waits_and_says_so() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    let value = cluster.folder().join("value");
    fs::write(&value, vec![1; 1_000_000]).unwrap();
    cli.run_ok(&["create", "/a"]);
    cluster.process(1).limit_files(3);
    assert!(
        cluster
            .wait_for_problem(1, "open-files", true)
            .contains("LimitNOFILE")
    );
    // The log needs a new segment after some of these.
    let set = [
        "set",
        "/a",
        "--file",
        value.to_str().unwrap(),
        "--timeout",
        "2",
    ];
    let waited = (0..40).any(|_| cli.run(&set).code != Some(0));
    assert!(waited && !cluster.process(1).has_ended());

    cluster.process(1).limit_files(500);
    cluster.wait_for_problem(1, "open-files", false);
    cli.run_ok(&["set", "/a", "small"]);
}

#[test]
fn a_server_runs_with_a_read_only_configuration() {
    if geteuid().is_root() && !available(Need::UtilLinux) {
        return;
    }
    let mut cluster = Cluster::init(1);
    let data = cluster.folder().join("elsewhere");
    cluster.configure(1, |config| config["data"] = data.to_str().unwrap().into());
    let folder = cluster.server_folder(1);
    fs::set_permissions(&folder, Permissions::from_mode(0o555)).unwrap();
    for path in ["/first", "/second"] {
        cluster.start_server_after(1, unprivileged(), ":");
        cluster.cli().run_ok(&["create", path]);
        assert_eq!(cluster.stop(1).code, Some(0));
    }
    fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn a_file_without_rights_is_no_damage() {
    if geteuid().is_root() && !available(Need::UtilLinux) {
        return;
    }
    let mut cluster = Cluster::start(1);
    cluster.cli().run_ok(&["create", "/kept", "1"]);
    let _ = cluster.stop(1);
    let segments = fs::read_dir(cluster.data(1).join("log")).unwrap();
    let segment = segments.map(|entry| entry.unwrap().path()).min().unwrap();
    fs::set_permissions(&segment, Permissions::from_mode(0o400)).unwrap();
    let mut server = std::process::Command::new(unprivileged()[0]);
    server.args(&unprivileged()[1..]).arg(program("folkmoot"));
    server.args(["--output", "json", "server", "--config"]);
    let ran = Process::start(server.arg(cluster.config(1))).end();
    ran.failed(1, "permission", "The data is intact: run `chown -R");

    fs::set_permissions(&segment, Permissions::from_mode(0o600)).unwrap();
    cluster.start_server(1);
    assert_eq!(cluster.cli().value("/kept"), "1");
}

#[test]
fn a_server_is_rebuilt_behind_a_link() {
    let mut cluster = Cluster::init(3);
    let disk = cluster.folder().join("disk");
    fs::create_dir(&disk).unwrap();
    symlink(&disk, cluster.data(3)).unwrap();
    cluster = cluster.start_all();
    let cli = cluster.cli();
    cli.run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(3);
    cluster.leader_of(2);
    rebuild_files(&cluster, 3);
    assert!(!disk.join("identity.json").exists());
    cluster.start_server(3);
    assert!(cluster.data(3).is_symlink() && disk.join("identity.json").exists());
}

/// With this session timeout, the connection to a silent server lasts for ten seconds.
#[tokio::test]
async fn a_client_leaves_a_silent_server_whatever_its_session_timeout() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    for (silent, signal) in [(leader, Signal::STOP), (leader % 3 + 1, Signal::KILL)] {
        let context = ContextChoice {
            context: Some(cluster.folder().join("context.toml")),
            endpoints: vec![cluster.endpoint(silent)],
            ..ContextChoice::default()
        };
        let config = context.resolve().unwrap();
        let config = config.session_timeout(Duration::from_mins(5));
        let client = Client::connect(config.request_timeout(Duration::from_secs(8)));
        let client = client.await.unwrap();
        let session = client.open_session().await.unwrap();
        session.sync().await.unwrap();
        cluster.process(silent).signal(signal);
        session.sync().await.unwrap();
        if signal == Signal::STOP {
            cluster.process(silent).signal(Signal::CONT);
            cluster.cli().run_ok(&["cluster", "upgrade-check"]);
        }
    }
}
