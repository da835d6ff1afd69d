//! An operator changes their mind about an upgrade, the limits or the addresses of a cluster.

use folkmoot_e2e::{Address, Cluster, Process, wait_until};
use folkmoot_proto::servers::FEATURE_LEVEL;
use serde_json::Value;

use crate::support::words;

const HOLD: &str = "FOLKMOOT_FEATURE_LEVEL_MAX";

fn wait_for_level(cluster: &Cluster, level: u32) {
    let status = || cluster.cli().run(&words("cluster status --timeout 1"));
    let reached = || {
        let servers: [Value; 3] = serde_json::from_str(&status().stdout).ok()?;
        let has_level = |server: &Value| server["feature_level"] == level;
        servers.iter().all(has_level).then_some(())
    };
    wait_until("the feature level", reached, || status().to_string());
}

fn advice(cluster: &Cluster) -> String {
    let mut command = cluster.cli().command(&["cluster", "status"]);
    Process::start(&mut command).end().stderr
}

#[test]
fn one_server_holds_the_feature_level_until_it_restarts_without_the_hold() {
    let held = FEATURE_LEVEL - 1;
    let mut cluster = Cluster::init(3).created_by_earlier_release();
    cluster.set_environment(1, vec![(HOLD, held.to_string().into())]);
    let mut cluster = cluster.start_all();
    let cli = cluster.cli();
    wait_for_level(&cluster, held);
    // It holds the level as the leader, and as a follower.
    for leader in ["1", "2"] {
        cli.run_ok(&["cluster", "transfer", "--to", leader]);
        cli.run_ok(&["create", &format!("/under-{leader}"), "written"]);
        wait_for_level(&cluster, held);
    }
    // The others do not raise the level while it is down.
    let _ = cluster.stop(1).succeeded();
    cli.run_ok(&["create", "/meanwhile", "written"]);
    cluster.start_server(1);
    cluster.wait_for_agreement();
    wait_for_level(&cluster, held);
    let text = advice(&cluster);
    assert!(
        text.contains("server 1: the feature level is held"),
        "{text}"
    );
    cli.run_ok(&["cluster", "upgrade-check"]);

    let _ = cluster.stop(1).succeeded();
    cluster.set_environment(1, Vec::new());
    cluster.start_server(1);
    wait_for_level(&cluster, FEATURE_LEVEL);
    let text = advice(&cluster);
    assert!(!text.contains(HOLD), "{text}");
}

#[test]
fn a_hold_that_cannot_work_is_reported() {
    let mut cluster = Cluster::init(1);
    let start = words("server --config cluster/server-1/server.toml");
    for value in ["0", "true", "0.1.1"] {
        let ran = cluster.cli().with(HOLD, value).run(&start);
        ran.failed(2, "configuration", HOLD);
    }
    cluster.set_environment(1, vec![(HOLD, "1".into())]);
    let text = advice(&cluster.start_all());
    assert!(text.contains("cannot go back"), "{text}");
}

/// Returns the first block of this kind in a part of the manual.
fn block<'a>(text: &'a str, kind: &str) -> &'a str {
    let (_, rest) = text.split_once(&format!("```{kind}\n")).unwrap();
    rest.split_once("```").unwrap().0.trim()
}

#[test]
fn the_manual_starts_a_cluster_whose_addresses_have_all_changed() {
    let page = include_str!("../../../docs/operate/servers.md");
    let (_, steps) = page.split_once("## If all addresses have changed").unwrap();
    let mut steps = steps.to_owned();
    let mut cluster = Cluster::start(3);
    cluster.cli().run_ok(&["create", "/kept", "before"]);
    cluster.wait_for_agreement();
    for id in 1..=3 {
        cluster.kill(id);
        let to = Address::free();
        cluster.set_address(id, to);
        steps = steps
            .replace(&format!("10.1.0.{id}:7101/7201"), &to.to_string())
            .replace(
                &format!("10.1.0.{id}:7101"),
                &format!("127.0.0.1:{}", to.peer),
            )
            .replace(&format!("10.1.0.{id}:7201"), &cluster.endpoint(id));
    }
    let (table, script) = (block(&steps, "toml"), block(&steps, "sh"));
    let mut lines = table.lines().skip(1).chain(script.lines());
    assert!(lines.all(|line| line.matches(':').count() == line.matches("127.0.0.1:").count()));

    for id in 1..=3 {
        cluster.configure(id, |config| {
            config.extend(table.parse::<toml::Table>().unwrap())
        });
        cluster.start_server(id);
    }
    cluster
        .process(1)
        .note("the advice", |line| line.contains("under [moved]"));
    let mut lines = script.lines().map(str::trim);
    let endpoints = lines
        .next()
        .unwrap()
        .strip_prefix("export FOLKMOOT_ENDPOINTS=");
    let cli = cluster.cli().with("FOLKMOOT_ENDPOINTS", endpoints.unwrap());
    assert_eq!(cli.value("/kept"), "before");
    let wait_for = |command: &str, text: &str| {
        let run = || cli.run(&words(command)).to_string();
        wait_until(text, || run().contains(text).then_some(()), run);
    };
    wait_for("cluster status", "cluster move 1 HOST");
    cluster.configure(1, |config| drop(config.remove("moved")));
    wait_for("cluster upgrade-check", "could not start again");
    for line in lines {
        cli.run_ok(&words(line)[1..]);
    }
    let check = || cli.run(&["cluster", "upgrade-check"]);
    let passes = || (check().code == Some(0)).then_some(());
    wait_until("the recorded move", passes, || check().to_string());

    for id in 1..=3 {
        cluster.kill(id);
        cluster.configure(id, |config| drop(config.remove("moved")));
    }
    for id in 1..=3 {
        cluster.start_server(id);
    }
    cli.run_ok(&["set", "/kept", "after"]);
}

#[test]
fn all_servers_can_move_to_the_other_family_of_addresses() {
    let addresses = [(); 3].map(|()| Address::free());
    let name = Some("[::1]");
    let former = addresses.map(|address| Address { name, ..address });
    let (folder, options) = (tempfile::tempdir().unwrap(), words("--segment-bytes 8MiB"));
    let mut cluster = Cluster::init_at(folder, &former, &options);
    let mut moved = toml::Table::new();
    for (id, to) in (1..=3_u64).zip(addresses) {
        cluster.set_address(id, to);
        moved.insert(id.to_string(), format!("127.0.0.1:{}", to.peer).into());
    }
    for id in 1..=3 {
        // The directory stands for a former start, for which this host would need IPv6.
        std::fs::create_dir_all(cluster.data(id)).unwrap();
        cluster.configure(id, |config| {
            drop(config.insert("moved".to_owned(), moved.clone().into()))
        });
        cluster.start_server(id);
    }
    let endpoints = [1, 2, 3].map(|id| cluster.endpoint(id)).join(",");
    let cli = cluster.cli().with("FOLKMOOT_ENDPOINTS", endpoints);
    let check = || cli.run(&["cluster", "upgrade-check"]);
    let is_whole = || (check().code == Some(0)).then_some(());
    wait_until("three voters", is_whole, || check().to_string());
    // The context gets the new addresses first. No move may bring back the former ones of the others.
    let context = cluster.folder().join("context.toml");
    let read = || std::fs::read_to_string(&context).unwrap();
    std::fs::write(&context, read().replace("[::1]", "127.0.0.1")).unwrap();
    let cli = cluster.cli();
    for (id, to) in ["1", "2", "3"].into_iter().zip(addresses) {
        cli.run_ok(&["cluster", "move", id, &to.to_string()]);
        assert_eq!(read().matches("127.0.0.1").count(), 3, "{}", read());
    }
}

#[test]
fn a_raised_limit_outlasts_a_restart_a_join_and_a_restore() {
    let mut cluster = Cluster::init(1);
    for folder in [cluster.folder(), cluster.server_folder(1)] {
        let file = folder.join("bootstrap.json");
        let text = std::fs::read_to_string(&file).unwrap();
        let text = text.replace(
            r#""value_bytes_max": 1048576"#,
            r#""value_bytes_max": 4096"#,
        );
        std::fs::write(&file, text).unwrap();
    }
    cluster = cluster.start_all();
    let (cli, value) = (cluster.cli(), "x".repeat(8192));
    let refused = cli.run(&["create", "/large", &value]);
    refused.failed(1, "too-large", "4096");
    for (name, to, reason) in [
        ("value_bytes_max", "4095", "cannot be lowered"),
        ("value_bytes_max", "5MiB", "must be between"),
        ("value_max", "1", "there is no limit"),
    ] {
        let refused = cli.run(&["cluster", "raise-limit", name, to]);
        assert_eq!(refused.error()["error"], "bad-arguments", "{refused}");
        assert!(refused.stderr.contains(reason), "{refused}");
    }
    cli.run_ok(&words("cluster raise-limit value_bytes_max 8KiB"));
    cli.run_ok(&["create", "/large", &value]);

    let _ = cluster.stop(1).succeeded();
    cluster.start_server(1);
    cli.run_ok(&["set", "/large", &value]);
    let backup = cluster.folder().join("raised.backup").display().to_string();
    cli.run_ok(&["backup", "create", &backup]);

    let id = cluster.add_server(&words("cluster replace 1"));
    cluster.wait_for_voters(&[id]);
    cluster.cli_of(id).run_ok(&["set", "/large", &value]);

    let (folder, options) = (tempfile::tempdir().unwrap(), words("--segment-bytes 8MiB"));
    let restored = Cluster::restore_with(folder, 1, &backup, &options).start_all();
    restored.cli().run_ok(&["set", "/large", &value]);
    let refused = restored.cli().run(&["set", "/large", &format!("{value}x")]);
    refused.failed(1, "too-large", "8192");
}
