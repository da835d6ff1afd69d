//! Metrics, probes and the log as JSON.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use folkmoot_e2e::monitor::{get, value};
use folkmoot_e2e::{Cli, Cluster, Process, Signal, free_ports, wait_until};
use folkmoot_test_needs::{Need, available};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::Value;

use crate::support::{idle_member, start_dev, wait_until_ready, words};

const STALENESS: &str = "folkmoot_staleness_seconds";

/// The monitor of one server.
struct Monitor(String);

impl Monitor {
    fn metrics(&self) -> String {
        let (status, text) = get(&self.0, "/metrics").unwrap();
        assert_eq!(status, 200, "{text}");
        text
    }

    fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        value(&self.metrics(), name, labels)
    }

    fn wait_for(&self, name: &str, labels: &[(&str, &str)], is: impl Fn(f64) -> bool) {
        let found = || self.value(name, labels).filter(|value| is(*value));
        wait_until(name, found, || self.metrics());
    }

    /// Waits until exactly these checks of readiness fail, and asserts that the server is live.
    fn wait_for_failures(&self, expected: &[&str]) -> String {
        let look = || {
            let (status, text) = get(&self.0, "/readyz").ok()?;
            let failed = text
                .lines()
                .filter_map(|line| line.strip_prefix("FAILED  "));
            let failed: Vec<_> = failed.filter_map(|line| line.split(':').next()).collect();
            assert_eq!(status, if failed.is_empty() { 200 } else { 503 }, "{text}");
            (failed == expected).then_some(text)
        };
        let describe = || format!("{expected:?} in {:?}", get(&self.0, "/readyz"));
        let text = wait_until("the checks", look, describe);
        let live = "ok      network\nok      execution\nok      clients\n".to_owned();
        assert_eq!(get(&self.0, "/livez").unwrap(), (200, live));
        text
    }
}

fn monitored(servers: usize) -> (Cluster, Vec<Monitor>) {
    let mut cluster = Cluster::init(servers);
    let monitors = cluster.serve_monitor().into_iter().map(Monitor).collect();
    (cluster, monitors)
}

/// Checks the names and the format with `promtool`.
fn lint(metrics: &str) {
    if !available(Need::Promtool) {
        return;
    }
    let mut promtool = Process::start_waiting(Command::new("promtool").args(["check", "metrics"]));
    promtool.type_in(metrics);
    let ran = promtool.end();
    assert_eq!(ran.code, Some(0), "{ran}\n{metrics}");
}

#[test]
fn a_server_answers_while_it_loads_and_without_a_leader() {
    let (mut cluster, monitors) = monitored(3);
    let first = &monitors[0];
    cluster.start_server(1);
    let _ = cluster.stop(1).succeeded();
    // The server waits for this file of its data, as for a slow disk.
    let (file, aside) = (
        cluster.data(1).join("identity.json"),
        cluster.folder().join("aside"),
    );
    std::fs::rename(&file, &aside).unwrap();
    mkfifoat(CWD, &file, Mode::RUSR | Mode::WUSR).unwrap();
    let process = cluster.run_server(1);
    let checks = first.wait_for_failures(&["loaded", "current", "role"]);
    assert!(checks.contains("loads its data: wait"), "{checks}");
    let metrics = first.metrics();
    assert_eq!(
        value(&metrics, STALENESS, &[("server_id", "1")]),
        Some(f64::INFINITY)
    );
    assert_eq!(value(&metrics, "folkmoot_applied_zxid", &[]), None);
    lint(&metrics);

    let mut pipe = std::fs::File::options().write(true).open(&file).unwrap();
    std::fs::rename(&aside, &file).unwrap();
    pipe.write_all(&std::fs::read(&file).unwrap()).unwrap();
    drop(pipe);
    cluster.adopt(1, process);
    first.wait_for("folkmoot_has_leader", &[], |has| has == 0.0);
    let checks = first.wait_for_failures(&["current", "role"]);
    assert!(checks.contains("has no leader"), "{checks}");
    assert_eq!(first.value("folkmoot_ready", &[]), Some(0.0));

    cluster.start_server(2);
    cluster.start_server(3);
    for monitor in &monitors {
        monitor.wait_for_failures(&[]);
    }
}

#[test]
fn a_follower_becomes_stale_while_it_hangs_or_is_cut_off() {
    let (mut cluster, monitors) = monitored(3);
    for server in 1..=3 {
        let hold = cluster.server_folder(server).join("hold");
        cluster.set_environment(server, vec![("TEST_FOLKMOOT_HOLD_EXECUTION", hold)]);
    }
    let mut cluster = cluster.start_all();
    let of = |server: u64| &monitors[server as usize - 1];
    for monitor in &monitors {
        monitor.wait_for_failures(&[]);
    }
    let leader = cluster.leader();
    let (hanging, cut_off) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let last_index = of(leader).value("folkmoot_last_index", &[]).unwrap();
    let term = of(leader).value("folkmoot_term", &[]).unwrap();

    let stopped = std::fs::File::create(cluster.server_folder(hanging).join("hold")).unwrap();
    stopped.lock().unwrap();
    let checks = of(hanging).wait_for_failures(&["current", "serving"]);
    // Nothing is written, so only the turn that is overdue shows the stall.
    assert!(checks.contains("its execution has stalled"), "{checks}");
    assert!(checks.contains("was last current"), "{checks}");
    assert!(of(hanging).value(STALENESS, &[]).unwrap() >= 5.0);
    of(cut_off).wait_for_failures(&[]);
    drop(stopped);
    of(hanging).wait_for_failures(&[]);
    // A dozen barriers have passed. Each election can add an entry.
    let metrics = of(leader).metrics();
    let grown = |name, before| value(&metrics, name, &[]).unwrap() - before;
    assert!(grown("folkmoot_last_index", last_index) <= grown("folkmoot_term", term));

    for other in [leader, hanging] {
        cluster.process(other).signal(Signal::STOP);
    }
    of(cut_off).wait_for(STALENESS, &[], |staleness| staleness > 3.0);
    // By its indices, the server looks current.
    let index = |name| of(cut_off).value(name, &[]).unwrap();
    assert_eq!(
        index("folkmoot_applied_index"),
        index("folkmoot_commit_index")
    );
    cluster.process(hanging).signal(Signal::CONT);
    of(cut_off).wait_for(STALENESS, &[], |staleness| staleness < 3.0);
    of(cut_off).wait_for("folkmoot_leader_changes_total", &[], |count| count >= 1.0);
    let silent = || {
        let peer = leader.to_string();
        let metrics = [cut_off, hanging]
            .map(|server| of(server).metrics())
            .concat();
        let silence = value(
            &metrics,
            "folkmoot_peer_silence_seconds",
            &[("peer", &peer)],
        )?;
        let survived = value(&metrics, "folkmoot_failures_survived", &[])?;
        (silence > 0.0 && survived == 0.0).then_some(())
    };
    wait_until("a silent peer", silent, || of(cut_off).metrics());
}

#[test]
fn the_metrics_count_what_clients_do_and_show_names_only_on_request() {
    // More than the server counts in one turn.
    const PARTITIONS: f64 = 1100.0;
    let (cluster, monitors) = monitored(1);
    cluster.configure(1, |config| {
        let backups = toml::toml! { directory = "backups" };
        config.insert("backups".to_owned(), backups.into());
    });
    let (mut cluster, monitor) = (cluster.start_all(), &monitors[0]);
    let cli = cluster.cli();
    cli.install("counter");
    let (mount, group) = ([("mount", "/secret-mount")], [("group", "secret-group")]);
    cli.run_ok(&words("mount add /secret-mount counter"));
    let call = ["call", "/secret-mount", "add", r#"{"amount": 1}"#];
    cli.run_ok(&call);
    cli.run_ok(&words("create /secret-node secret-value"));
    assert_eq!(
        cli.run(&words("create /secret-node again")).error()["error"],
        "node-exists"
    );
    let exists = [("code", "node-exists")];
    assert_eq!(monitor.value("folkmoot_refusals_total", &exists), Some(1.0));
    monitor.wait_for("folkmoot_plugin_calls_total", &mount, |calls| calls >= 1.0);

    let ownerless = "folkmoot_ownerless_partitions";
    let create = format!(
        "partition create secret-group --ranges {PARTITIONS} --policy none --readiness false"
    );
    cli.run_ok(&words(&create));
    monitor.wait_for(ownerless, &group, |count| count == PARTITIONS);
    let member = idle_member(&cli, "secret-group --id a");
    monitor.wait_for(ownerless, &group, |count| count == 0.0);
    let expiries = "folkmoot_session_expiries_total";
    assert_eq!(monitor.value(expiries, &[]), Some(0.0));
    let live = cli.ask(&words("stat /folkmoot/groups/secret-group/live/a"));
    let session = live["ephemeral_owner"].to_string();
    cli.run_ok(&["session", "expire", "--now", &session]);
    drop(member);
    monitor.wait_for(expiries, &[], |count| count == 1.0);
    monitor.wait_for(ownerless, &group, |count| count == PARTITIONS);

    let document = "role.secret = { members = ['client'], manage = ['*'], sessions = 50 }\n\
                    quota.secret-a = { on = ['/secret-node'], nodes = 9 }\n\
                    quota.secret-b = { on = ['/secret-node'], nodes = 4 }";
    let file = cluster.folder().join("access.toml");
    std::fs::write(&file, document).unwrap();
    cli.run_ok(&["auth", "apply", &file.to_string_lossy()]);
    let quota = [("quota", "secret-a"), ("measure", "nodes")];
    monitor.wait_for("folkmoot_quota_used", &quota, |used| used == 1.0);
    assert_eq!(monitor.value("folkmoot_quota_limit", &quota), Some(9.0));
    let role = [("role", "secret"), ("measure", "sessions")];
    assert_eq!(monitor.value("folkmoot_role_limit", &role), Some(50.0));

    monitor.wait_for("folkmoot_backup_age_seconds", &[], f64::is_finite);
    let metrics = monitor.metrics();
    lint(&metrics);
    for name in ["commit", "log_sync", "turn"] {
        let count = value(&metrics, &format!("folkmoot_{name}_seconds_count"), &[]);
        assert!(count.unwrap() > 0.0, "{name}");
    }
    let page = include_str!("../../../docs/reference/metrics.md");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next());
    let missing = names.filter(|name| !metrics.contains(&format!("# TYPE {name} ")));
    // These need a peer, or a loss of data.
    let absent = [
        "folkmoot_peer_silence_seconds",
        "folkmoot_peer_lag_entries",
        "folkmoot_partition_loss_timestamp_seconds",
    ];
    assert_eq!(missing.collect::<Vec<_>>(), absent);
    assert!(!metrics.contains("secret-node") && !metrics.contains("secret-value"));

    cluster.kill(1);
    cluster.configure(1, |config| {
        config["monitor"].as_table_mut().unwrap().remove("names");
    });
    cluster.start_server(1);
    cli.run_ok(&call);
    monitor.wait_for("folkmoot_plugin_calls_total", &[], |calls| calls >= 1.0);
    monitor.wait_for(ownerless, &[], |count| count == PARTITIONS);
    monitor.wait_for("folkmoot_quota_limit", &quota[1..], |limit| limit == 4.0);
    assert!(!monitor.metrics().contains("secret"));
    assert_eq!(
        monitor.value(expiries, &[]),
        Some(0.0),
        "the log was applied again"
    );
}

#[test]
fn the_program_the_status_and_the_metrics_name_the_same_commit() {
    let (cluster, monitors) = monitored(1);
    let cluster = cluster.start_all();
    let (cli, version) = (cluster.cli(), env!("CARGO_PKG_VERSION"));
    let status = cli.ask(&["cluster", "status"])[0].clone();
    assert_eq!(status["version"], version);
    let commit = status["commit"].as_str();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let is_checkout = root.join(".git").exists();
    assert!(commit.is_some() || !is_checkout, "{status}");
    // Outside CI, a commit can follow the build.
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if is_checkout && is_set("CI") && !is_set("FOLKMOOT_COMMIT") {
        let mut git = Command::new("git");
        git.args(["rev-parse", "HEAD"]).current_dir(&root);
        let head = Process::start(&mut git).end().succeeded().stdout;
        let is_head = commit.is_some_and(|commit| commit.len() >= 8 && head.starts_with(commit));
        assert!(is_head, "{commit:?} is not the beginning of {head}");
    }

    let named = format!(
        "folkmoot {version} ({})\n",
        commit.unwrap_or("unknown commit")
    );
    assert_eq!(cli.text(&["--version"]), named);
    let table = cli.text(&["cluster", "status"]);
    let cells: Vec<_> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert!(
        cells.ends_with(&[
            version,
            commit.unwrap_or("-"),
            &status["key"].as_str().unwrap()[..12]
        ]),
        "{table}"
    );
    let labels = [
        ("version", version),
        ("commit", commit.unwrap_or("unknown")),
    ];
    assert_eq!(monitors[0].value("folkmoot_build_info", &labels), Some(1.0));
}

#[test]
fn dev_opens_a_monitor_and_can_log_json() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path()).with("FOLKMOOT_LOG_FORMAT", "json");
    let ports = free_ports(3);
    let monitor = Monitor(format!("127.0.0.1:{}", ports[2]));
    let option = format!("--monitor={}", monitor.0);
    let start = |cli: &Cli| start_dev(cli, &ports, &[&option, "--http"]);
    let lines = |stderr: &str| -> Vec<Value> {
        let read = |line: &str| {
            let object: Value = serde_json::from_str(line).expect(line);
            let keys = ["timestamp", "level", "target", "message"];
            assert!(keys.iter().all(|key| object[key].is_string()), "{line}");
            object
        };
        stderr.lines().map(read).collect()
    };

    let mut dev = wait_until_ready(start(&cli));
    monitor.wait_for_failures(&[]);
    let (status, text) = get(&monitor.0, "/healthz").unwrap();
    assert!(status == 404 && text.contains("/readyz"), "{text}");
    let api = format!("127.0.0.1:{}", ports[1]);
    assert_eq!(get(&api, "/v1/nothing").unwrap().0, 404);
    let responses = monitor.value("folkmoot_http_requests_total", &[("class", "4xx")]);
    assert_eq!(responses, Some(1.0));
    dev.signal(Signal::INT);
    let logged = lines(&dev.end().succeeded().stderr);
    let says = |line: &Value, text: &str| line["message"].as_str().unwrap().contains(text);
    assert!(
        logged
            .iter()
            .any(|line| says(line, "starting") && line["server"] == "1")
    );
    assert!(
        logged
            .iter()
            .any(|line| says(line, &format!("http://{}/metrics", monitor.0)))
    );

    let _taken = TcpListener::bind(&monitor.0).unwrap();
    // The final error does not depend on the filter.
    let failed = start(&cli.clone().with("FOLKMOOT_LOG", "off")).end();
    let last = lines(&failed.stderr).pop().unwrap();
    assert_eq!([&last["level"], &last["error"]], ["ERROR", "port-taken"]);
    assert!(
        says(&last, "monitor.listen") && last["exit"] == failed.code.unwrap(),
        "{last}"
    );

    let failed = start(&cli.with("FOLKMOOT_LOG_FORMAT", "xml")).end();
    assert!(
        failed.code != Some(0) && failed.stderr.contains("text or json"),
        "{failed}"
    );
}
