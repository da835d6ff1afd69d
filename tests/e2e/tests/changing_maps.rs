//! Maps and groups that change while their members run: names, settings, and members that are gone.

use std::sync::Arc;

use folkmoot_client::{
    Client, Grant, Group, MemberSpec, PartitionHandler, PartitionId, PartitionKey, PrepareError,
};
use folkmoot_e2e::{Cli, Cluster, Process, Signal, wait_until};
use serde_json::{Value, json};

use crate::support::{client_config, runtime, words};

/// An owner whose replicas never become ready.
struct NeverReady;

impl PartitionHandler for NeverReady {
    async fn prepare(&self, _: PartitionId, _: &PartitionKey) -> Result<(), PrepareError> {
        std::future::pending().await
    }

    async fn assigned(&self, _: &Grant) {}

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}

fn wait_for_text(cli: &Cli, command: &str, part: &str) {
    let text = || cli.text(&words(command));
    wait_until(part, || text().contains(part).then_some(()), text);
}

#[test]
fn partitions_split_and_merge_by_command() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let text = |command: &str| cli.text(&words(command));
    let map = || cli.ask(&words("partition map g"));
    let refused = |command: &str, part: &str| {
        let ran = cli.run(&words(command));
        assert!(
            ran.code != Some(0) && ran.error().to_string().contains(part),
            "{ran}"
        );
    };
    for (options, part) in [
        ("--ranges 2 --policy auto-shard", "add --min-partitions and"),
        ("--ranges 2 --min-partitions 1", "add --max-partitions"),
        (
            "--ranges 2 --min-partitions 0 --max-partitions 2",
            "are invalid",
        ),
        (
            "--ranges 2 --min-partitions 3 --max-partitions 2",
            "are invalid",
        ),
        (
            "--name a --min-partitions 1 --max-partitions 2",
            "use --ranges",
        ),
    ] {
        refused(&format!("partition create g {options}"), part);
    }
    let [_a, mut b] = ["a", "b"].map(|id| {
        let arguments = [
            "worker",
            "--group",
            "g",
            "--id",
            id,
            "--session-timeout",
            "60",
        ];
        let worker = Process::start(&mut cli.command_of("sharded-kv", &arguments));
        worker.line("a worker that serves", |line| line.ends_with(" serves"));
        worker
    });
    // This also shows that no refused command has created the map.
    text("partition create g --ranges 2 --min-partitions 2 --max-partitions 2");
    text("partition configure g --max-partitions 9");
    refused(
        "partition configure g --max-partitions 5 --replicas 0",
        "bad-map",
    );
    assert_eq!(map()["range_limits"], json!({"min": 2, "max": 9}));
    for command in ["partition map g", "partition explain g 0"] {
        assert!(text(command).contains("no effect without a policy"));
    }
    text("partition configure g --fixed-ranges");
    assert_eq!(map()["range_limits"], Value::Null);

    let mut counter =
        Process::start_waiting(&mut cli.command_of("sharded-kv", &["count", "--group", "g"]));
    let count_all_keys = || {
        let wanted = format!("counted {}", counter.stdout().lines().count() + 25);
        counter.line(&wanted, |line| line == wanted);
    };
    count_all_keys();
    let split = text("partition split g 0 --at 4000000000000001,4000000000000000");
    assert!(split.contains("into 2, 3, 4"), "{split}");
    let ranges = map()["ranges"].take();
    let ids = [0, 1, 2, 3].map(|place: usize| ranges[place]["partition"].clone());
    assert_eq!(json!(ids), json!([2, 3, 4, 1]));
    assert_eq!(ranges[1]["last"], "4000000000000000");
    let drawn = text("partition map g");
    for part in ["BY HASH", "1 hash", "split from 0 by an operator"] {
        assert!(drawn.contains(part), "{drawn}");
    }
    count_all_keys();

    // The paused worker cannot prepare a replica, so the merge waits.
    let (from, into) = if ranges[3]["owner"] == "b" {
        (4, 1)
    } else {
        (1, 4)
    };
    let merge = format!("partition merge g {from} {into}");
    b.signal(Signal::STOP);
    text("member cordon g b");
    let waiting = cli.start(&words(&merge));
    waiting.note("the cordon", |line| line.contains("b, which is cordoned"));
    text("member uncordon g b");
    waiting.note("progress", |line| line.contains("waiting for b"));
    assert!(text("partition explain g 1").contains("is being merged"));
    text(&format!("partition cancel g {from}"));
    let abandoned = waiting.end();
    assert!(
        abandoned.error().to_string().contains("abandoned"),
        "{abandoned}"
    );
    b.signal(Signal::CONT);
    assert_eq!(cli.ask(&words(&merge))["partitions"], json!([5]));
    assert!(text("partition explain g 5").contains("merged from 4 and 1"));
    assert!(text("partition split g 5").contains("into 6, 7"));
    count_all_keys();
    counter.type_in("");
    let _ = counter.end().succeeded();
}

#[test]
fn names_and_settings_change_while_members_run() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let run = |command: &str| cli.run(&words(command));
    let text = |command: &str| cli.text(&words(command));
    text("partition create tenants --name acme --name 1001");
    // The owner runs while this thread waits for commands.
    let runtime = Arc::new(runtime());
    let (_running, ended) = tokio::sync::oneshot::channel::<()>();
    let driver = Arc::clone(&runtime);
    std::thread::spawn(move || driver.block_on(ended));
    let client = runtime
        .block_on(Client::connect(client_config(&cluster)))
        .unwrap();
    let session = runtime.block_on(client.open_session()).unwrap();
    let group = Group::new(&session, "tenants");
    let router = runtime.block_on(group.router()).unwrap();
    let member = runtime
        .block_on(group.join("a", MemberSpec::at("a:1")))
        .unwrap();
    let owner = runtime.block_on(member.partitions(NeverReady)).unwrap();
    let grant = |name: &str| {
        wait_until(
            name,
            || owner.owns_key(name),
            || text("partition map tenants"),
        )
    };

    // Both commands name the option that ends the wait, and it does so long before the timeout.
    text("partition configure tenants --prepare-timeout 10h");
    for command in ["partition map tenants", "partition explain tenants acme"] {
        wait_for_text(&cli, command, "for a to report a ready replica");
        assert!(text(command).contains("--readiness false"), "{command}");
    }
    text("partition configure tenants --readiness false");
    let former = grant("acme");
    let retention = cli.ask(&words("member retention tenants"));
    assert_eq!(retention["retention_ms"], 3_600_000);

    let added = cli.ask(&words("partition add tenants globex initech --label eu"));
    let expected = json!([{"partition": 2, "name": "globex"}, {"partition": 3, "name": "initech"}]);
    assert_eq!(added["partitions"], expected);
    assert_eq!(grant("initech").partition, PartitionId(3));
    run("partition add tenants hooli acme").failed(1, "bad-map", "already has a partition acme");
    run("partition drop tenants globex 0").failed(1, "unknown-partition", "named 0");
    run("partition pin tenants hooli").failed(1, "unknown-partition", "named hooli");
    text("partition pin tenants acme 1001 --to a");
    let explained = cli.ask(&words("partition explain tenants 1001"));
    assert_eq!(explained["partition"]["pin"], "a");

    // The owner releases both, so this does not take the revoke timeout.
    text("partition configure tenants --revoke-timeout 10h");
    assert!(text("partition drop tenants acme 1001").contains("dropped acme, 1001"));
    assert_eq!(owner.owns_key("acme"), None);
    let routes = || (router.route("acme").is_none() && router.partition_count() == 2).then_some(());
    wait_until("routes without acme", routes, || {
        format!("{:?}", router.routes())
    });
    text("partition add tenants acme");
    assert!(grant("acme").token > former.token);
    let guard = former.guard();
    let late = format!("create /late --guard {}={}", guard.path, guard.token);
    run(&late).failed(1, "guard-failed", "");

    // This member does not own partitions, and never releases one.
    let idle = runtime
        .block_on(group.join("b", MemberSpec::at("b:1")))
        .unwrap();
    let configured = text("partition configure tenants --policy sticky-balanced");
    assert!(configured.contains("waits for approval"), "{configured}");
    text("partition add tenants hooli");
    wait_for_text(&cli, "partition explain tenants hooli", "owner     b");
    let mut dropping = cli.start(&words("partition drop tenants hooli"));
    wait_for_text(&cli, "partition map tenants", "is being dropped");
    run("partition add tenants hooli").failed(1, "partition-busy", "being dropped");
    assert!(!dropping.has_ended());
    runtime.block_on(idle.leave()).unwrap();
    assert_eq!(
        dropping.end().succeeded().json()["partitions"][0]["name"],
        "hooli"
    );

    // The policy continues after the map was empty.
    text("partition approve tenants");
    text("partition drop tenants acme globex initech");
    assert!(text("partition map tenants").contains("0 partitions"));
    text("partition add tenants last");
    grant("last");
    assert_eq!(
        cli.ask(&words("partition map tenants"))["breaker"],
        Value::Null
    );
}

#[test]
fn members_that_are_gone_are_removed_after_a_restart_of_the_server() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    let ask = |command: &str| cli.ask(&words(command));
    assert_eq!(
        ask("member retention pods forever")["retention_ms"],
        Value::Null
    );
    assert_eq!(cli.run(&words("member retention pods 169h")).code, Some(2));
    cli.run(&words("member retention typo"))
        .failed(1, "no-node", "does not exist");
    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        for id in ["drained", "pod-1", "pod-2"] {
            let member = Group::new(&session, "pods")
                .join(id, MemberSpec::at(id))
                .await;
            member.unwrap().leave().await.unwrap();
        }
    });
    ask("member drain pods drained");
    ask("member retention pods 2");
    cluster.kill(1);
    cluster.start_server(1);
    cluster.leader();
    let ids = || {
        let members = ask("member list pods");
        Vec::from_iter(
            members
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["id"].clone()),
        )
    };
    let is_alone = || (ids() == ["drained"]).then_some(());
    wait_until("only the drained member", is_alone, || {
        format!("{:?}", ids())
    });
}
