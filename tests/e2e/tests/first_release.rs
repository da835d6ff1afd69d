//! The data, the files, the components and the command lines of the first release, a0d3d01.
//! `tests/released/a0d3d01/write.sh` shows what the cluster in the archive contains.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use folkmoot_e2e::{Address, Cli, Process, Signal, guest, server, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{runtime, words};

const ARCHIVE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../released/a0d3d01/cluster.tar.gz"
);
const CONFIG: &str = "cluster/member-1/server.toml";

/// A copy of the released cluster, with free ports.
struct Released {
    home: TempDir,
    address: Address,
}

impl Released {
    fn unpack() -> Self {
        let released = Self {
            home: tempfile::tempdir().unwrap(),
            address: Address::free(),
        };
        let mut tar = Command::new("tar");
        tar.args(["-xzf", ARCHIVE]).current_dir(released.path(""));
        let _ = Process::start(&mut tar).end().succeeded();
        let Address { peer, client, .. } = released.address;
        released.set_ports(CONFIG, &[peer, peer, client, client]);
        released.set_ports("cluster/context.toml", &[client]);
        released
    }

    /// Replaces the ports of a file, which are all 0, in their order.
    fn set_ports(&self, file: &str, ports: &[u16]) {
        let mut text = fs::read_to_string(self.path(file)).unwrap();
        for port in ports {
            text = text.replacen(":0\"", &format!(":{port}\""), 1);
        }
        fs::write(self.path(file), text).unwrap();
    }

    fn path(&self, file: &str) -> PathBuf {
        self.home.path().join(file)
    }

    fn cli(&self) -> Cli {
        Cli::at_home(self.home.path()).with("FOLKMOOT_CONTEXT", self.path("cluster/context.toml"))
    }

    /// Starts the server, and waits until it has applied its log and compiled all plugins.
    fn start(&self) -> Process {
        let server = server(&self.path(CONFIG));
        for call in [
            ["call", "/counter", "read", "{}"],
            ["call", "/locks", "acquire", r#"{"name": "ready"}"#],
        ] {
            let answers = || (self.cli().run(&call).code == Some(0)).then_some(());
            wait_until("a recipe that answers", answers, || server.stderr());
        }
        self.cli()
            .await_compiled(&self.path("cluster/member-1/data"), &server);
        server
    }
}

fn stop(mut server: Process) {
    server.signal(Signal::TERM);
    let _ = server.end().succeeded();
}

fn assert_whole(cli: &Cli) {
    assert_eq!(cli.value("/app"), "config");
    assert_eq!(cli.value("/app/one"), "second");
    assert_eq!(cli.value("/app/two"), "tail");
    assert_eq!(cli.children("/app").len(), 3);
    assert_eq!(cli.ask(&["call", "/counter", "read"])["total"], 42);
    assert!(cli.ask(&["stat", "/locks/holders/held"])["ephemeral_owner"].is_u64());
    assert_eq!(cli.children("/locks/queue").len(), 1);
    assert_eq!(cli.children("/folkmoot/members"), ["1"]);
    assert_eq!(cli.children("/folkmoot/servers"), ["1"]);
    let map = cli.ask(&["partition", "map", "shards"]);
    assert_eq!(map["policy_name"], "sticky-balanced", "{map}");
    assert_eq!(map["config"]["min_residence_ms"], 7000, "{map}");
    assert_eq!(map["config"]["moves_in_flight_max"], 9, "{map}");
    assert_eq!(map["partitions"][0]["pin"], "w1", "{map}");
    let members = map["members"].as_array().unwrap().iter();
    let members: Vec<_> = members.take(2).map(|member| &member["id"]).collect();
    assert_eq!(members, ["w1", "w2"]);
}

#[test]
fn the_data_opens_whole_and_its_components_run() {
    let released = Released::unpack();
    let (server, cli) = (released.start(), released.cli());
    assert_whole(&cli);

    // The lock is still that of the former holder.
    let held = r#"{"name": "held", "wait_ms": 0}"#;
    let tried = cli.run(&["call", "/locks", "acquire", held]);
    tried.failed(1, "held", "holds the lock");
    let has_planned = || {
        let plan = cli.run(&["partition", "plan", "shards"]);
        (plan.code == Some(0)).then_some(())
    };
    wait_until("a plan of the rebalancer", has_planned, || server.stderr());
    // The leader asks the detector only about silent sessions.
    let job = "echo joined; while kill -0 $PPID; do sleep 1; done";
    let mut silent = cli.start(&[
        "member", "join", "shards", "--id", "w3", "--", "sh", "-c", job,
    ]);
    silent.line("a member that has joined", |line| line == "joined");
    silent.signal(Signal::STOP);
    let has_answered = || {
        let detector = cli.ask(&["detector", "show"])[0].clone();
        detector["answered_ms"].is_u64().then_some(detector)
    };
    let detector = wait_until("an answer of the detector", has_answered, || {
        server.stderr()
    });
    assert_eq!(detector["faults"], 0, "{detector}");

    // Only a named version upgrades the policy, which keeps its configuration.
    for (options, version) in [
        (r#"sticky-balanced --policy-config {"slack":0.3}"#, "0.1.0"),
        ("sticky-balanced@0.2.0", "0.2.0"),
        ("sticky-balanced", "0.2.0"),
    ] {
        cli.run_ok(&words(&format!(
            "partition configure shards --policy {options}"
        )));
        let map = cli.ask(&words("partition map shards"));
        assert_eq!(map["policy_version"], version, "{map}");
        assert_eq!(map["config"]["policy"]["configuration"], r#"{"slack":0.3}"#);
    }
    let text = cli.text(&words("partition map shards"));
    assert!(text.contains("sticky-balanced@0.2.0"), "{text}");
    // Unlike this policy, the kernel gives its own plan no scores.
    for (policy, has_scores) in [("sticky-balanced", true), ("none", false)] {
        let plan = cli.ask(&["partition", "plan", "shards", "--policy", policy]);
        assert_eq!(plan["scores"][0].is_object(), has_scores, "{plan}");
    }

    let _ = server.kill();
    let _server = released.start();
    assert_whole(&cli);
}

#[test]
fn the_checkpoint_and_the_log_lead_to_the_same_state() {
    let rescued = |released: &Released| {
        let rescue = ["backup", "rescue", "--config", CONFIG, "rescued"];
        let report = released.cli().ask(&rescue);
        (report["zxid"].clone(), report["state_hash"].clone())
    };
    let without_checkpoint = Released::unpack();
    fs::remove_dir_all(without_checkpoint.path("cluster/member-1/data/checkpoint")).unwrap();
    let state = rescued(&Released::unpack());
    assert!(state.1.is_string());
    assert_eq!(state, rescued(&without_checkpoint));
}

#[test]
fn a_server_with_a_present_certificate_joins() {
    let released = Released::unpack();
    let (server, cli) = (released.start(), released.cli());
    cli.run_ok(&["cluster", "move", "1", &released.address.to_string()]);
    let address = Address::free().to_string();
    cli.run_ok(&["cluster", "add", &address, "--observer", "--out", "token"]);
    let joined = cli.start(&["join", "token"]);

    let agree = || {
        let status = cli.run(&["cluster", "status"]);
        let status: Value = serde_json::from_str(&status.stdout).ok()?;
        let hash = |server: usize| status[server]["state_hash"].as_str();
        (hash(0)? == hash(1)?).then_some(())
    };
    let describe = || format!("{}\n{}", server.stderr(), joined.stderr());
    wait_until("two servers with the same state", agree, describe);
    let both = || (cli.children("/folkmoot/members") == ["1", "2"]).then_some(());
    wait_until("the new server at the former path", both, describe);
    assert_eq!(cli.children("/folkmoot/servers"), ["1", "2"]);
}

#[test]
fn the_former_lock_is_released_and_upgraded_with_its_waiters() {
    let released = Released::unpack();
    let (server, cli) = (released.start(), released.cli());
    runtime().block_on(async {
        let context = folkmoot_client::ContextChoice {
            context: Some(released.path("cluster/context.toml")),
            ..Default::default()
        };
        let config = context.resolve().unwrap();
        // The commands below block this thread, and with it the heartbeats.
        let config = config.session_timeout(std::time::Duration::from_secs(300));
        let client = folkmoot_client::Client::connect(config).await.unwrap();
        let session = client.open_session().await.unwrap();
        let lock = folkmoot_client::Lock::new(&session, "/locks", "job");
        lock.acquire().await.unwrap().release().await.unwrap();
        assert!(!cli.children("/locks/holders").contains(&"job".to_owned()));

        // The former lock must not grant a shared request exclusively.
        let shared = cli.run(&["lock", "--shared", "/locks/job", "--", "true"]);
        shared.failed(1, "bad-arguments", "shared");

        let token = lock.acquire().await.unwrap();
        let waiter = cli.start(&["lock", "/locks/job", "--", "echo", "ran"]);
        let waits = || (cli.children("/locks/queue").len() == 2).then_some(());
        wait_until("a waiting request", waits, || server.stderr());
        let present = guest("lock").to_string_lossy().into_owned();
        cli.run_ok(&["mount", "upgrade", "/locks", &present]);
        // The present lock takes the former arguments.
        let former = json!({"name": "job", "token": token.token()}).to_string();
        session.call("/locks", "release", former).await.unwrap();
        assert!(waiter.end().succeeded().stdout.contains("ran"));
    });
}

#[test]
fn former_commands_and_keys_work() {
    let released = Released::unpack();
    let (_server, cli) = (released.start(), released.cli());
    let flags = ["--residence", "3", "--moves", "4", "--member-moves", "5"];
    cli.run_ok(&[&["partition", "configure", "shards"], &flags[..]].concat());
    let config = &cli.ask(&["partition", "map", "shards"])["config"];
    assert_eq!(config["residence_ms"], 3000);
    assert_eq!(config["moves_in_flight_max"], 4);
    assert_eq!(config["member_moves_in_flight_max"], 5);
    let explained = cli.ask(&["partition", "explain", "shards", "0"]);
    let other = &explained["members"][1];
    assert!(other["not"][0].is_string(), "{explained}");
    assert_eq!(other["not"], other["reasons_against"]);
    let status: Value = cli.run(&["cluster", "status"]).json();
    assert_eq!(status[0]["member"], 1);

    cli.run_ok(&["detector", "drop", "shards"]);
    assert_eq!(cli.ask(&["detector", "show"]), json!([]));
    cli.run_ok(&["detector", "use", "--default", "phi-accrual"]);
    let unknown = cli.run(&["member", "forget", "shards", "w9"]);
    unknown.failed(1, "unknown-member", "w9");
    let missing = cli.run(&["bench", "disk", "--folder", "missing"]);
    missing.failed(2, "configuration", "missing");
}

#[test]
fn dev_continues_in_its_former_directory() {
    let released = Released::unpack();
    let cli = Cli::at_home(released.home.path());
    let dev = cli.start(&["dev", "--data", "cluster"]);
    dev.note("a ready server", |line| line.contains("is ready on"));
    assert_eq!(cli.value("/app/two"), "tail");
    stop(dev);
}

#[test]
fn init_with_members_creates_the_former_files() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let members = format!("1={}", Address::free());
    let created = cli.ask(&["init", "--members", &members, "--out", "cluster"]);
    assert_eq!(created["folder"], "cluster");
    assert!(home.path().join("cluster/member-1/member.key").is_file());
    let _server = server(&home.path().join(CONFIG));
    let context = ["--context", "cluster/context.toml", "--timeout", "60"];
    cli.run_ok(&[&context[..], &["create", "/greeting"]].concat());
}
