//! Three servers with a planted bug (rules R63, R76).

use folkmoot_client::{Client, NodeKind};
use folkmoot_e2e::{Cluster, monitor, wait_until};

use crate::support::{client_config, runtime, words};

/// Starts a server that panics at a place, whenever the subject contains a text.
fn start_with(cluster: &mut Cluster, id: u64, bug: &str) {
    let cli = cluster.cli().with("FOLKMOOT_PLANTED_BUG", bug);
    // A backtrace stalls the leader for so long that it hands over, and the next one panics too.
    let (cli, config) = (cli.with("RUST_LIB_BACKTRACE", "0"), cluster.config(id));
    cluster.adopt(
        id,
        cli.start(&["server", "--config", &config.to_string_lossy()]),
    );
}

fn start_all_with(bug: &str) -> Cluster {
    let mut cluster = Cluster::init(3);
    cluster.serve_monitor();
    for id in 1..=3 {
        start_with(&mut cluster, id, bug);
    }
    cluster.leader_of(3);
    cluster
}

/// Returns the panics of all servers that run.
fn panics(cluster: &mut Cluster) -> usize {
    let running = cluster.running().into_iter();
    let logs = running.map(|id| cluster.process(id).stderr());
    logs.map(|log| log.matches("panicked at").count()).sum()
}

#[test]
fn r63_a_request_that_panics_stops_no_server() {
    let mut cluster = start_all_with("Execute /doomed");
    let cli = cluster.cli();
    cli.run_ok(&["create", "/before"]);
    let refused = cli.run(&["create", "/doomed"]);
    refused.failed(1, "internal-error", "no effect");
    cli.run_ok(&["create", "/after"]);
    assert_eq!(cli.children("/"), ["after", "before", "folkmoot"]);
    cluster.wait_for_agreement();
    cluster.leader_of(3);
    assert_eq!(panics(&mut cluster), 1);

    let counted = |id| {
        let (_, metrics) = monitor::get(&cluster.monitor(id), "/metrics").unwrap();
        monitor::value(
            &metrics,
            "folkmoot_problems_total",
            &[("code", "internal-error")],
        )
    };
    let is_counted = || (1..=3).find(|id| counted(*id) == Some(1.0));
    let leader = wait_until("the metric of the alert", is_counted, String::new);
    let problem = cluster.wait_for_problem(leader, "internal-error", false);
    assert!(!problem.contains("/doomed"), "{problem}");
}

#[test]
fn r63_no_later_leader_repeats_a_timer_that_panics() {
    let mut cluster = start_all_with(r#"Execute DeleteNode { path: "/doomed""#);
    let cli = cluster.cli();
    cli.run_ok(&["put", "/doomed", "x", "--ttl", "50ms"]);
    for id in 1..=3 {
        cluster.wait_for_problem(id, "suspended", true);
    }
    assert_eq!(panics(&mut cluster), 2);

    // Each leader goes on deleting other nodes. The restarts bring the fix.
    let expires = |path: &str| {
        cli.run_ok(&["put", path, "x", "--ttl", "50ms"]);
        let is_gone = || (!cli.children("/").contains(&path[1..].to_owned())).then_some(());
        wait_until("an expiry", is_gone, String::new);
    };
    let mut unfixed = vec![1, 2, 3];
    while let Some(&first) = unfixed.first() {
        let leader = cluster.leader();
        let id = if unfixed.contains(&leader) {
            leader
        } else {
            first
        };
        unfixed.retain(|other| *other != id);
        let before = panics(&mut cluster);
        let before = before - cluster.kill(id).stderr.matches("panicked at").count();
        cluster.leader_of(2);
        expires("/healthy");
        assert_eq!(panics(&mut cluster), before);
        cluster.start_server(id);
        cluster.wait_for_agreement();
    }
    assert_eq!(cli.value("/doomed"), "x");

    let listed = cli.text(&["get", "--recursive", "/folkmoot/suspended"]);
    assert!(listed.contains("/doomed"), "{listed}");
    for name in cli.children("/folkmoot/suspended") {
        cli.run_ok(&["delete", &format!("/folkmoot/suspended/{name}")]);
    }
    let is_gone = || (cli.children("/") == ["folkmoot"]).then_some(());
    wait_until("the suspended expiry", is_gone, String::new);
    cluster.wait_for_problem(1, "suspended", false);
}

#[test]
fn r63_a_restart_reports_no_suspension_that_has_ended() {
    let mut cluster = Cluster::init(1);
    start_with(&mut cluster, 1, r#"Execute DeleteNode { path: "/doomed""#);
    cluster.leader();
    let cli = cluster.cli();
    cli.run_ok(&["put", "/doomed", "x", "--ttl", "50ms"]);
    let is_logged = || (cli.children("/folkmoot").into_iter()).find(|name| name == "suspended");
    wait_until("the suspension", is_logged, String::new);
    let _ = cluster.kill(1);
    cluster.start_server(1);
    cluster.wait_for_problem(1, "suspended", true);
    // A server applies at most 16 MiB at once, so the suspension ends in a later turn than it begins.
    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        for number in 0..40 {
            let (path, value) = (format!("/filler-{number}"), "x".repeat(512 * 1024));
            let created = session.create(&path, value, NodeKind::PERSISTENT).await;
            created.unwrap();
        }
        session.close().await.unwrap();
        client.close().await;
    });
    for name in cli.children("/folkmoot/suspended") {
        cli.run_ok(&["delete", &format!("/folkmoot/suspended/{name}")]);
    }

    let _ = cluster.kill(1);
    cluster.start_server(1);
    cli.run_ok(&["create", "/after"]);
    let log = cluster.stop(1).stderr;
    assert!(!log.contains("undone because of a bug"), "{log}");
}

#[test]
fn r63_commands_name_the_suspended_work_that_they_depend_on() {
    let mut cluster = Cluster::init(1);
    start_with(&mut cluster, 1, r#"Execute DeleteNode { path: "/doomed""#);
    cluster.leader();
    let cli = cluster.cli();
    cli.run_ok(&words("partition create workers --ranges 2"));
    let config = client_config(&cluster).session_timeout(std::time::Duration::from_secs(2));
    let runtime = runtime();
    let client = runtime.block_on(Client::connect(config)).unwrap();
    let session = runtime.block_on(client.open_session()).unwrap();
    let create = session.create("/doomed", "", NodeKind::EPHEMERAL);
    runtime.block_on(create).unwrap();
    let id = session.id();
    let work = format!(r#"{{"work":"session-end","session":{id}}}"#);
    let expiry = cli.start(&["session", "expire", &id.to_string()]);
    expiry.note("the warning", |line| line.contains(&work));
    let show = format!("session show {id}");
    for command in [
        "session list",
        show.as_str(),
        "partition explain workers 1",
        "partition map workers",
    ] {
        let ran = cli.run(&words(command)).succeeded();
        assert!(ran.stderr.contains(&work), "{ran}");
    }
}

#[test]
fn r63_a_server_that_cannot_apply_a_committed_effect_stops() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.leader() % 3 + 1;
    let _ = cluster.stop(follower);
    start_with(&mut cluster, follower, "Apply /doomed");
    cluster.cli().run_ok(&["create", "/doomed"]);
    let ended = cluster.ended(follower);
    assert_eq!(ended.code, Some(1), "{ended}");
    assert!(ended.stderr.contains("a planted bug"), "{ended}");
}

/// Restarts all servers without their planted bug, so that each one loads the bad values.
fn restart_fixed(cluster: &mut Cluster) {
    for id in 1..=3 {
        assert!(!cluster.kill(id).stderr.contains("panicked at"));
    }
    for id in 1..=3 {
        cluster.start_server(id);
    }
    cluster.leader_of(3);
}

/// Waits until the status asks for the repair of a node, or no longer does. Returns that status.
fn wait_until_status_names(cluster: &Cluster, path: &str, is_named: bool) -> String {
    let status = || {
        let output = cluster.cli().command(&words("cluster status")).output();
        let output = output.unwrap();
        // The table is on stdout, and the problems are on stderr.
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let is_expected = |text: &String| {
        // An error that mentions a leader must not pass for a status without the problem.
        let is_row_of_leader = |line: &str| line.split_whitespace().nth(2) == Some("leader");
        let is_problem = |line: &str| line.contains(path) && line.contains("[damaged-node");
        text.lines().any(is_row_of_leader) && text.lines().any(is_problem) == is_named
    };
    wait_until(path, || Some(status()).filter(is_expected), status)
}

/// A map without the setting gives up data, so a bad value must not count as a missing one.
#[test]
fn r76_a_map_with_a_bad_setting_is_suspended_until_its_repair() {
    for action in ["wait", "continue"] {
        let mut cluster = start_all_with("Store /damaged/on-loss");
        let cli = cluster.cli();
        for group in ["damaged", "sound"] {
            let create = format!("partition create {group} --ranges 2 --on-loss wait");
            cli.run_ok(&words(&create));
        }
        restart_fixed(&mut cluster);
        let problem = cluster.wait_for_problem(1, "suspended", true);
        let suspended = cli.text(&words("get --recursive /folkmoot/suspended"));
        assert_eq!(cli.children("/folkmoot/suspended").len(), 1, "{problem}");
        assert!(suspended.contains("map"), "{suspended}");

        let path = "/folkmoot/groups/damaged/on-loss";
        wait_until_status_names(&cluster, path, true);
        cli.run(&["delete", path]).failed(1, "reserved", path);
        cli.run_ok(&words(&format!(
            "partition configure damaged --on-loss {action}"
        )));
        for name in cli.children("/folkmoot/suspended") {
            cli.run_ok(&["delete", &format!("/folkmoot/suspended/{name}")]);
        }
        cli.run_ok(&words("partition plan damaged"));
        let status = wait_until_status_names(&cluster, path, false);
        assert!(!status.contains("internal-error"), "{status}");
        cluster.wait_for_problem(1, "suspended", false);
        cluster.wait_for_agreement();
        assert_eq!(panics(&mut cluster), 0);
    }
}

#[test]
fn r76_bad_limits_stop_no_server_and_a_raise_repairs_them() {
    let mut cluster = start_all_with("Store /folkmoot/limits");
    let cli = cluster.cli();
    let raise = words("cluster raise-limit sessions_max 500000");
    cli.run_ok(&raise);
    restart_fixed(&mut cluster);
    wait_until_status_names(&cluster, "/folkmoot/limits", true);
    cli.run_ok(&["create", "/unrelated"]);

    cli.run_ok(&raise);
    let limits: serde_json::Value = serde_json::from_str(&cli.value("/folkmoot/limits")).unwrap();
    assert_eq!(limits["sessions_max"], 500_000);
    wait_until_status_names(&cluster, "/folkmoot/limits", false);
    cluster.wait_for_agreement();
    assert_eq!(panics(&mut cluster), 0);
}
