//! Local reads at a server without a leader, over HTTP and from the command line.

use folkmoot_e2e::{Cli, Cluster, Ran, wait_until};
use serde_json::json;

use super::support::{Answer, Http, cluster, token};
use crate::rights::{apply, user};
use crate::support::{idle_member, words};

fn is_stale(answer: &Answer) -> bool {
    answer.headers.contains_key("folkmoot-stale")
}

/// Leaves only server 1, and waits until it has no leader.
fn lose_majority(cluster: &mut Cluster) {
    cluster.wait_for_agreement();
    for id in [2, 3] {
        let _ = cluster.kill(id);
    }
    let http = Http::of(cluster, 1);
    let noticed = || is_stale(&http.get("/v1/whoami")).then_some(());
    wait_until("the loss of the leader", noticed, String::new);
}

/// Runs commands at the same time, because each first waits for an election.
fn run_all<const N: usize>(cli: &Cli, lines: [&str; N]) -> [Ran; N] {
    lines
        .map(|line| cli.start(&words(line)))
        .map(folkmoot_e2e::Process::end)
}

#[test]
fn local_reads_are_marked_without_a_leader_and_others_fail() {
    let mut cluster = cluster(3);
    let (cli, http) = (cluster.cli(), Http::of(&cluster, 1));
    cli.run_ok(&words("put /a one"));
    let large = "x".repeat(100_000);
    cli.run_ok(&["put", "/large", &large]);
    cli.run_ok(&words("partition create g --ranges 2"));
    let _member = idle_member(&cli, "g --id w1");
    assert!(cli.ask(&words("get /a"))["stale"].is_null());
    assert!(!is_stale(&http.get("/v1/groups")));
    lose_majority(&mut cluster);

    let lines = [
        "get /a",
        "ls /",
        "stat /a",
        "get -r /a",
        "ls -r /a",
        "group list",
        "member list g",
        "partition list",
        "partition map g",
        "partition explain g 0",
        "session list",
    ];
    let further = run_all(&cli, ["get /a --stale", "get / /a"]);
    for ran in run_all(&cli, lines).into_iter().chain(further) {
        let ran = ran.succeeded();
        assert!(ran.stdout.contains(r#""stale":true"#), "{ran}");
        assert!(ran.stderr.contains("can be stale"), "{ran}");
    }
    cli.run(&words("get /missing"))
        .failed(1, "no-node", "can be stale");
    assert!(
        cli.text(&words("partition map g"))
            .contains("possibly stale")
    );
    for ran in run_all(
        &cli,
        [
            "get /a --linearizable --timeout 5",
            "export /a --timeout 5",
            "put /a two --timeout 5",
        ],
    ) {
        assert_eq!(ran.code, Some(3), "{ran}");
    }
    for route in [
        "nodes/a?stale=true",
        "raw/a?stale=true",
        "children?stale=true&data=true",
        "tree/a?stale=true",
        "groups/g",
        "groups/g/map",
        "groups/g/map/ranges",
        "sessions",
        "mounts",
        "plugins",
    ] {
        let answer = http.get(&format!("/v1/{route}"));
        assert!(
            answer.status == 200 && is_stale(&answer),
            "{route}: {answer:?}"
        );
    }
    let paths = json!({"paths": ["/a", "/large"], "stale": true});
    let answer = http.send("POST", "/v1/read", paths);
    assert!(is_stale(&answer), "{answer:?}");
    assert_eq!(answer.ok()["nodes"][1]["data"], large);
    assert!(http.get("/v1/nodes/a").status >= 500);

    // The checkpoint lacks the node, which must not look deleted if the commit mark is lost.
    let _ = cluster.kill(1);
    std::fs::remove_file(cluster.data(1).join("commit-mark")).unwrap();
    cluster.start_server(1);
    cluster.wait_for("the restart", |statuses| statuses.first().map(drop));
    cluster
        .cli_of(1)
        .run(&words("get /a --timeout 5"))
        .failed(3, "no-leader", "restarted");
    http.get("/v1/nodes/a?stale=true").refused(503, "no-leader");

    cluster.start_server(2);
    cluster
        .cli_of(1)
        .run_ok(&words("get /a --linearizable --timeout 50"));
    cluster.wait_for_agreement();
    let answer = http.get("/v1/nodes/a?stale=true");
    assert!(answer.status == 200 && !is_stale(&answer), "{answer:?}");
}

#[test]
fn r54_reads_without_a_leader_need_the_same_permissions() {
    let mut cluster = cluster(3);
    apply(&cluster, "[role.app]\nmembers = ['app']\nread = ['/a']");
    let [app, leaked] = ["app", "leaked"]
        .map(|out| user(&cluster, "app", out).with("FOLKMOOT_ENDPOINTS", cluster.endpoint(1)));
    for line in [
        "put /a one",
        "put /b two",
        "partition create g --ranges 2",
        "auth revoke leaked/client.pem",
    ] {
        cluster.cli().run_ok(&words(line));
    }
    let http = Http::of(&cluster, 1).with_token(&token(&cluster, "app"));
    lose_majority(&mut cluster);

    let [value, names] = run_all(&app, ["get /a", "ls /"]).map(|ran| ran.succeeded().json());
    assert_eq!(value["data"], "one");
    assert_eq!(names["children"], serde_json::json!(["a", "folkmoot"]));
    for ran in run_all(&app, ["get /b", "stat /b", "get -r /", "partition map g"]) {
        ran.failed(1, "access-denied", "read");
    }
    leaked
        .run(&words("get /a"))
        .failed(1, "access-denied", "revoked key");
    assert_eq!(http.get("/v1/nodes/a?stale=true").ok()["data"], "one");
    for route in ["/v1/nodes/b?stale=true", "/v1/groups/g/map"] {
        http.get(route).refused(403, "access-denied");
    }
}

/// Starts server 1 alone, and returns its first answer for a node.
fn restart_and_read(cluster: &mut Cluster, http: &Http, path: &str) -> Answer {
    cluster.start_server(1);
    cluster.wait_for("the restart", |statuses| statuses.first().map(drop));
    let route = format!("/v1/nodes/{path}?stale=true");
    let answered = || Some(http.get(&route)).filter(|answer| answer.status != 503);
    wait_until("an answer without a leader", answered, String::new)
}

#[test]
fn r77_a_restarted_server_reads_all_that_it_had_applied() {
    let mut cluster = cluster(3);
    apply(&cluster, "[role.app]\nmembers = ['app']\nread = ['/a']");
    let [app, leaked] = ["app", "leaked"]
        .map(|out| user(&cluster, "app", out).with("FOLKMOOT_ENDPOINTS", cluster.endpoint(1)));
    let http = Http::of(&cluster, 1).with_token(&token(&cluster, "app"));
    for line in ["put /a one", "auth revoke leaked/client.pem", "put /a two"] {
        cluster.cli_of(1).run_ok(&words(line));
    }
    for id in 1..=3 {
        let _ = cluster.kill(id);
    }

    let answer = restart_and_read(&mut cluster, &http, "a");
    assert!(is_stale(&answer), "{answer:?}");
    assert_eq!(answer.ok()["data"], "two");
    let value = app.ask(&words("get /a"));
    assert!(value["data"] == "two" && value["stale"] == true, "{value}");
    let refused = leaked.run(&words("get /a --timeout 5"));
    assert!(
        refused.code != Some(0) && refused.stderr.contains("revoked key"),
        "{refused}"
    );

    let _ = cluster.stop(1);
    assert_eq!(
        restart_and_read(&mut cluster, &http, "a").ok()["data"],
        "two"
    );

    // A copy can be older than the directory that it replaces.
    let _ = cluster.stop(1);
    let mark = cluster.data(1).join("commit-mark");
    let copy = mark.with_extension("copy");
    std::fs::copy(&mark, &copy).unwrap();
    std::fs::rename(&copy, &mark).unwrap();
    cluster.start_server(1);
    cluster
        .cli_of(1)
        .run(&words("get /a --timeout 5"))
        .failed(3, "no-leader", "restarted");
}
