//! Partition maps through the command line: assignment, failures, and operator commands.

mod loss;
mod replicas;
mod succession;

use std::collections::BTreeMap;

use folkmoot_client::{Client, Group, MemberSpec, Refusal, WriteError};
use folkmoot_e2e::{Cli, Cluster, Process, Signal, guest, wait_until};
use serde_json::Value;

use crate::support::{cli_without, client_config, idle_member, runtime, start_script, words};

/// Joins a member that does not use the partition API. Its partitions are taken by force.
fn member(cli: &Cli, id: &str, zone: &str, timeout: &str) -> Process {
    let options = format!("--zone {zone} --address 10.0.0.1:80 --session-timeout {timeout}");
    idle_member(cli, &format!("workers --id {id} {options}"))
}

fn map(cli: &Cli) -> Value {
    cli.ask(&["partition", "map", "workers"])
}

/// Returns the partitions and tokens of each owner.
fn owners(map: &Value) -> BTreeMap<String, Vec<(u64, u64)>> {
    let mut owners: BTreeMap<String, Vec<(u64, u64)>> = BTreeMap::new();
    for partition in map["partitions"].as_array().expect("a list") {
        let owner = &partition["owner"];
        let member = match owner["lives"].as_bool() {
            Some(true) => owner["member"].as_str().expect("a name"),
            _ => "nobody",
        };
        let id = partition["partition"].as_u64().expect("a number");
        let token = owner["token"].as_u64().unwrap_or(0);
        owners
            .entry(member.to_owned())
            .or_default()
            .push((id, token));
    }
    owners
}

fn counts(cli: &Cli) -> Vec<(String, usize)> {
    let owners = owners(&map(cli)).into_iter();
    owners.map(|(id, owned)| (id, owned.len())).collect()
}

fn wait_for_counts(cli: &Cli, expected: &[(&str, usize)]) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(member, count)| ((*member).to_owned(), *count))
        .collect();
    wait_until(
        "the expected number of partitions of each member",
        || (counts(cli) == expected).then_some(()),
        || format!("{expected:?}; last seen: {}", map(cli)),
    );
}

fn owner_of(cli: &Cli, partition: u64) -> String {
    let owners = owners(&map(cli));
    let owns = |owned: &Vec<(u64, u64)>| owned.iter().any(|(id, _)| *id == partition);
    let owner = owners.iter().find(|(_, owned)| owns(owned));
    owner.map_or_else(String::new, |(member, _)| member.clone())
}

fn wait_for_owner(cli: &Cli, partition: u64, member: &str) {
    wait_until(
        "the expected owner of a partition",
        || (owner_of(cli, partition) == member).then_some(()),
        || format!("{member} of {partition}; last seen: {}", map(cli)),
    );
}

/// Asserts that `partition ARGUMENTS` fails with this exit code, error code and message.
fn assert_refused(cli: &Cli, arguments: &str, (exit, code): (i32, &str), says: &str) {
    let ran = cli.run(&words(&format!("partition {arguments}")));
    ran.failed(exit, code, says);
}

const CREATE: &str =
    "partition create workers --ranges 12 --readiness false --offline-delay 0.5 --revoke-timeout 0";

#[test]
fn partitions_move_when_members_join_drain_and_fail() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let (killed, drained, stays) = (
        // The first session expires soon. The others survive an election on a busy machine.
        member(&cli, "w1", "a", "10"),
        member(&cli, "w2", "b", "20"),
        member(&cli, "w3", "c", "20"),
    );
    let created = cli.ask(&words(CREATE));
    assert_eq!(created["partitions"], 12);
    wait_for_counts(&cli, &[("w1", 4), ("w2", 4), ("w3", 4)]);

    // The owner of a key is the owner of its partition.
    let routes = cli.ask(&["partition", "route", "workers", "user:17"]);
    let (partition, owner) = (&routes[0]["partition"], &routes[0]["owner"]);
    let owned_by = owner_of(&cli, partition.as_u64().unwrap());
    assert_eq!(owner["id"], owned_by.as_str());
    assert_eq!(owner["address"], "10.0.0.1:80");
    let explained = cli.ask(&["partition", "explain", "workers", &partition.to_string()]);
    let members = explained["members"].as_array().unwrap();
    let has = |id: &str| {
        let row = members.iter().find(|member| member["member"] == id);
        row.map(|row| (row["has"].clone(), row["reasons_against"].clone()))
    };
    let may = Value::Array(Vec::new());
    assert_eq!(has(&owned_by), Some(("owner".into(), may)));

    // Without a second replica, no member can be stopped.
    cli.run(&["member", "safe-to-stop", "workers", "w1"])
        .failed(1, "not-safe", "without w1, partition");

    killed.kill();
    wait_for_counts(&cli, &[("w2", 6), ("w3", 6)]);
    // A change of the leader moves no partition.
    let before = owners(&map(&cli));
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.leader_of(2);
    let other = cli_without(&cluster, leader);
    assert_eq!(owners(&map(&other)), before);
    cluster.start_server(leader);
    cluster.leader_of(3);

    cli.run_ok(&["member", "drain", "workers", "w2"]);
    wait_for_counts(&cli, &[("w3", 12)]);
    cli.run_ok(&["member", "undrain", "workers", "w2"]);
    let summary = cli.ask(&["partition", "list"]);
    assert_eq!(summary[0]["group"], "workers");
    assert_eq!(summary[0]["live_members"], 2);
    assert_eq!(summary[0]["unowned"], 0);

    let watcher = cli.start(&["partition", "map", "workers", "--watch"]);
    cli.run_ok(&["partition", "move", "workers", "5", "w2"]);
    let too_late = "can no longer be cancelled";
    assert_refused(&cli, "cancel workers 5", (1, "partition-busy"), too_late);
    wait_for_owner(&cli, 5, "w2");
    watcher.document("the move", |map| {
        let row = map["partitions"].as_array()?.get(5)?;
        (row["owner"]["member"] == "w2" && row["why"] == "request").then_some(())
    });

    // The map can be removed only after its members are gone.
    assert_refused(&cli, "remove workers", (1, "bad-map"), "is alive");
    for mut process in [drained, stays] {
        process.signal(Signal::TERM);
        let _ = process.end();
    }
    cli.run_ok(&["partition", "remove", "workers"]);
    assert_eq!(cli.ask(&["partition", "list"]), Value::Array(Vec::new()));
    cluster.wait_for_agreement();
}

#[test]
fn operators_freeze_pin_and_configure_partitions() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _members = [member(&cli, "w1", "a", "10"), member(&cli, "w2", "b", "10")];
    cli.run_ok(&words(CREATE));
    wait_for_counts(&cli, &[("w1", 6), ("w2", 6)]);
    let row = |id: u64| map(&cli)["partitions"][id as usize].clone();
    let other = |id: u64| {
        if owner_of(&cli, id) == "w1" {
            "w2"
        } else {
            "w1"
        }
    };

    cli.run_ok(&["partition", "freeze", "workers", "0-1"]);
    assert_eq!(row(1)["frozen"], true);
    cli.run(&["partition", "move", "workers", "1", other(1)])
        .failed(1, "partition-busy", "frozen");
    cli.run_ok(&["partition", "unfreeze", "workers", "0-1"]);
    cli.run_ok(&["partition", "freeze", "workers"]);
    assert_eq!(map(&cli)["frozen"], true);
    cli.run_ok(&["partition", "unfreeze", "workers"]);

    for (command, is_cordoned) in [("cordon", true), ("uncordon", false)] {
        cli.run_ok(&["member", command, "workers", "w1"]);
        let text = cli.text(&words("partition map workers"));
        assert_eq!(text.contains("w1 is cordoned"), is_cordoned, "{text}");
        assert_eq!(owners(&map(&cli))["w1"].len(), 6);
    }

    let pinned = owner_of(&cli, 2);
    cli.run_ok(&["partition", "pin", "workers", "2", "--to", &pinned]);
    assert_eq!(row(2)["pin"], pinned.as_str());
    cli.run(&["partition", "move", "workers", "2", other(2)])
        .failed(1, "partition-busy", "pinned");
    // A pin must not contradict the allowed members.
    let contradiction = "pinned to a member that is not allowed to have it";
    let allow = format!("set workers 2 --allow {}", other(2));
    assert_refused(&cli, &allow, (1, "bad-map"), contradiction);
    cli.run_ok(&["partition", "pin", "workers", "2"]);
    cli.run_ok(&["partition", "set", "workers", "2", "--allow", "w1,w2"]);
    assert_refused(&cli, "pin workers 2 --to w9", (1, "bad-map"), contradiction);
    cli.run_ok(&["partition", "set", "workers", "2", "--allow-all"]);

    // Weights of 0, at the limit, and above the limit.
    for weight in ["0", "4398046511104", "0,0,0,4398046511104"] {
        cli.run_ok(&["partition", "set", "workers", "3", "--weight", weight]);
    }
    assert_eq!(
        row(3)["weights"],
        serde_json::json!([0, 0, 0, 4_398_046_511_104_u64])
    );
    let both = words("partition set workers 3 --weight 2 --label acme/eu");
    cli.run_ok(&both);
    assert_eq!(row(3)["weights"], serde_json::json!([2]));
    assert_eq!(
        (&row(3)["label"], &row(2)["label"]),
        (&"acme/eu".into(), &"".into())
    );
    for (weight, says) in [("4398046511105", "at most"), ("1,1,1,1,1", "1 to 4")] {
        cli.run(&["partition", "set", "workers", "3", "--weight", weight])
            .failed(1, "bad-map", says);
    }

    let token = row(4)["owner"]["token"].clone();
    cli.run_ok(&words("partition set workers 4 --weight 100"));
    cli.run_ok(&["partition", "split", "workers", "4"]);
    let partitions = map(&cli)["partitions"].as_array().unwrap().len();
    assert_eq!(partitions, 13);
    let explained = cli.ask(&["partition", "explain", "workers", "12"]);
    assert_ne!(explained["partition"]["owner"]["token"], token);
    assert_eq!(explained["partition"]["why"], "split");
    let unknown = (1, "unknown-partition");
    assert_refused(&cli, "explain workers 4", unknown, "no partition 4");
    cli.run_ok(&words("partition merge workers 12 13"));
    assert_eq!(row(11)["weights"], serde_json::json!([100]));
    cli.run_ok(&words("partition split workers 14"));

    // Options that are not given keep their values.
    cli.run_ok(&words("partition configure workers --min-residence 1.5"));
    let config = map(&cli)["config"].clone();
    assert_eq!(config["min_residence_ms"], 1500);
    assert_eq!(config["revoke_timeout_ms"], 0);

    let file = cluster.folder().join("map.svg");
    let draw = |file: &str| {
        let mut command = cli.command(&words("partition map workers --output text --svg"));
        Process::start(command.arg(file)).end()
    };
    let drawn = draw(&file.to_string_lossy()).succeeded();
    assert!(
        drawn.stdout.contains("workers: 13 partitions, no policy"),
        "{drawn}"
    );
    assert!(drawn.stdout.contains("w1      alive"), "{drawn}");
    let picture = std::fs::read_to_string(&file).unwrap();
    assert!(picture.starts_with("<svg ") && picture.ends_with("</svg>\n"));
    let refused = draw("/nowhere/map.svg");
    assert_eq!(refused.code, Some(2), "{refused}");
}

#[test]
fn a_dropped_proposal_shows_its_reason() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    // The map has too many ranges, and no budget to merge them.
    cli.run_ok(&words(
        "partition create workers --ranges 16 --readiness false --policy auto-shard \
         --policy-config {\"merge_after_ms\":1,\"reports\":1} --min-partitions 1 --max-partitions 8 \
         --balance-per-minute 0",
    ));
    let unplaced = cli.text(&words("partition explain workers 0"));
    assert!(unplaced.contains("\npolicy    no reason in"), "{unplaced}");
    let reports = r#"while read -r event id rest <&3; do
        [ "$event" != assigned ] || echo "load $id 1" >&4
    done"#;
    let _owner = start_script(&cli, "member join workers --id a --partitions", reports);
    let reason = "cannot merge a range, because its move would have to wait (--balance-per-minute";
    let text = || cli.text(&words("partition map workers"));
    wait_until(reason, || text().contains(reason).then_some(()), text);
}

#[test]
fn an_authors_component_is_judged_without_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let simulate = "partition simulate --members 6 --partitions 24 --churn zone-loss --policy";
    let simulate = words(simulate);
    let with = |more: &[&str]| cli.run(&[simulate.as_slice(), more].concat());

    let sticky = guest("policies/sticky-balanced").display().to_string();
    let mut rows = with(&[&sticky, "--policy", "sticky-balanced"])
        .succeeded()
        .json();
    assert_eq!(rows[1]["policy"], "sticky-balanced.wasm");
    for row in rows.as_array_mut().expect("a list") {
        assert!(row["ms_per_plan"].take().as_f64() > Some(0.0));
        row["policy"].take();
    }
    assert_eq!(rows[0], rows[1], "a component decides as native code does");
    with(&[&sticky, "--config", "{\"slack\": \"much\"}"]).failed(
        1,
        "component-refused",
        "bad-configuration",
    );

    let newest = guest("examples/newest-first").display().to_string();
    let deploy = "partition simulate --members 4 --partitions 24 --churn surge-deploy";
    let policies = vec!["--policy", "sticky-balanced", "--policy", newest.as_str()];
    let rows = cli.ask(&[words(deploy), policies].concat());
    assert_eq!(rows[1]["refused_plans"], 0, "{rows}");
    assert_eq!(rows[1]["moves"], 24, "each partition moves once: {rows}");
    assert!(rows[0]["moves"].as_u64() > Some(24), "{rows}");

    let hostile = guest("for-tests/hostile-policy").display().to_string();
    let hostile = [&hostile, "--policy", "rendezvous", "--config", "reject"];
    let text = cli.text(&[simulate.as_slice(), &hostile].concat());
    let refusal = "plans, the first one after 0 s: unfit: no suitable members";
    assert!(text.contains(refusal), "{text}");
}

#[test]
fn invalid_partition_commands_are_refused_with_a_code() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let refused = |arguments: &str, error, says: &str| assert_refused(&cli, arguments, error, says);
    let bad_map = (1, "bad-map");
    for of_none in [
        "map g",
        "explain g 0",
        "route g key",
        "configure g --replicas 2",
        "move g 0 w1",
        "cancel g 0",
        "accept-loss g",
        "freeze g",
        "approve g",
        "split g 0",
        "remove g",
    ] {
        refused(of_none, (1, "unknown-map"), "g has no partition map");
    }
    refused("map a/b", (1, "map-refused"), "invalid group name");
    refused("create a/b --ranges 1", bad_map, "invalid group name");
    refused("create g --ranges 0", bad_map, "1 to 131072 partitions");
    refused(
        "create g --ranges 131073",
        bad_map,
        "1 to 131072 partitions",
    );
    refused("create g --name a --name a", bad_map, "named twice");
    refused("create g --name a/b", bad_map, "invalid partition name");
    for (option, says) in [
        ("--replicas 0", "replicas must be between 1 and 7"),
        ("--replicas 8", "replicas must be between 1 and 7"),
        (
            "--prepare-timeout 0",
            "prepare_timeout_ms must be between 100",
        ),
        (
            "--offline-delay 90000",
            "offline_delay_ms must be between 0",
        ),
        ("--max-moves 0", "moves_in_flight_max must be between 1"),
        (
            "--recovery-per-minute 0",
            "recovery_per_minute must be between 1",
        ),
        (
            "--approval-percent 101",
            "approval_percent must be between 0 and 100",
        ),
    ] {
        refused(&format!("create g --ranges 1 {option}"), bad_map, says);
    }
    let unknown = (1, "unknown-component");
    refused("create g --ranges 1 --policy nobody", unknown, "no plugin");
    let without = (2, "configuration");
    refused("create g --ranges 1 --config {}", without, "name one");
    refused(
        "create g --ranges 1 --policy-config {}",
        without,
        "name one",
    );
    refused(
        "create g --ranges 1 --readiness false --on-loss wait",
        without,
        "needs reports",
    );
    // Invalid usage is refused before the cluster is contacted.
    for usage in [
        "create g",
        "set g 0",
        "pin g a/b",
        "explain g a/b",
        "map g --count 1",
    ] {
        let ran = cli.run(&words(&format!("partition {usage}")));
        assert_eq!(ran.code, Some(2), "{ran}");
    }

    // The partitions of an empty group have no owners.
    cli.run_ok(&words(
        "partition create g --ranges 4 --replicas 3 --readiness false",
    ));
    refused(
        "create g --ranges 4",
        (1, "map-exists"),
        "g already has a partition map",
    );
    assert_eq!(cli.ask(&["partition", "list"])[0]["unowned"], 4);
    let routes = cli.ask(&["partition", "route", "g", "key"]);
    assert_eq!(routes[0]["owner"], Value::Null);
    // Without a policy, this is the plan of the kernel, which has no members to assign.
    let plan = cli.ask(&["partition", "plan", "g"]);
    assert_eq!(plan["moves"], serde_json::json!([]), "{plan}");
    refused("plan g --policy nobody", unknown, "no plugin");
    refused("split g 0", (1, "partition-busy"), "no owner");
    cli.run(&["member", "safe-to-stop", "g", "w1"])
        .failed(1, "unknown-member", "no member w1");

    // With fewer members than replicas, each partition has one replica on each member.
    let _worker = idle_member(&cli, "g --id w1");
    let replicas = || {
        let map = cli.ask(&["partition", "map", "g"]);
        let partitions = map["partitions"].as_array()?.iter();
        let each = partitions.map(|row| {
            (
                row["owner"]["member"] == "w1",
                row["replicas"].as_array().map(Vec::len),
            )
        });
        Some(each.collect::<Vec<_>>())
    };
    wait_until(
        "an owner of every partition",
        || (replicas()? == vec![(true, Some(1)); 4]).then_some(()),
        || format!("last seen: {:?}", replicas()),
    );
    let missing = (1, "unknown-partition");
    refused("move g 9 w1", missing, "no partition 9");
    refused("pin g 2-9 --to w1", missing, "no partition 4");
    refused("cancel g 0", (1, "partition-busy"), "not moving");
    refused("move g 0 w2", (1, "unknown-member"), "no member w2");
    refused("move g 0 w1 w1", bad_map, "w1 is named twice");
    refused("move g 0 w1 w1 w1 w1", bad_map, "1 to 3 replicas");
    refused("set g 0 --allow a/b", bad_map, "invalid member name");
    refused("set g 0 --move-cost 4398046511105", bad_map, "at most");
    cli.run(&["member", "safe-to-stop", "g", "w1", "--for", "3601"])
        .failed(1, "too-large", "at most 3600000");
}

/// This uses the client library, since such metadata does not fit into a command line.
#[test]
fn ten_megabytes_of_metadata_are_refused() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        let mut spec = MemberSpec::at("10.0.0.1:80");
        spec.meta.insert("k".to_owned(), "v".repeat(10_000_000));
        let joined = Group::new(&session, "g").join("w1", spec).await;
        let Err(WriteError::Refused(refusal)) = joined else {
            panic!("{joined:?}");
        };
        let too_large = matches!(
            refusal,
            Refusal::BadMember { .. } | Refusal::TooLarge { .. }
        );
        assert!(too_large, "{refusal}");
        // The session is still usable.
        let small = MemberSpec::at("10.0.0.1:80");
        Group::new(&session, "g").join("w1", small).await.unwrap();
        session.close().await.unwrap();
        client.close().await;
    });
}

#[test]
fn a_candidate_is_compared_with_what_plans_a_map() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _members = [member(&cli, "w1", "a", "10"), member(&cli, "w2", "b", "10")];
    cli.run_ok(&words(CREATE));
    wait_for_counts(&cli, &[("w1", 6), ("w2", 6)]);
    let before = owners(&map(&cli));

    // It places partitions by their hashes, and the kernel does not.
    let shadow = |name: &str, format: &str| {
        let file = guest(name).display().to_string();
        let shadow = ["plugin", "shadow", "workers", &file, "--seconds", "1"];
        let all = [&["--output", format], &shadow[..]].concat();
        Process::start(&mut cli.command(&all)).end()
    };
    let report = shadow("policies/rendezvous", "text").succeeded().stdout;
    for part in [
        "beside workers, without effect: ",
        "plans compared",
        "  active     the kernel itself",
        "µs per plan",
        "difference in a plan after a request, of 12 partitions",
        "  partition ",
        "active stays, candidate to w",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert_eq!(owners(&map(&cli)), before);
    assert_eq!(
        cli.ask(&["plugin", "list"]),
        Value::Array(Vec::new()),
        "the candidate is removed"
    );

    shadow("lock", "json").failed(1, "component-refused", "give the path of a mount");
}

#[test]
fn the_preview_of_a_frozen_map_notes_that_no_move_for_balance_begins() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _members = [member(&cli, "w1", "a", "10"), member(&cli, "w2", "b", "10")];
    cli.run_ok(&words(CREATE));
    wait_for_counts(&cli, &[("w1", 6), ("w2", 6)]);
    // It places partitions by their hashes, and the kernel does not.
    let file = guest("policies/rendezvous").display().to_string();
    cli.run_ok(&["plugin", "install", &file, "--name", "hashes"]);
    for (command, is_frozen) in [("freeze", true), ("unfreeze", false)] {
        cli.run_ok(&["partition", command, "workers"]);
        let plan = words("partition plan workers --policy hashes");
        let ran = cli.run(&plan).succeeded();
        assert!(ran.stdout.contains("balance"), "{ran}");
        assert_eq!(ran.stderr.contains("is frozen"), is_frozen, "{ran}");
    }
}
