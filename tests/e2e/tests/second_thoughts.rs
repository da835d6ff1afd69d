//! An operator changes their mind about an upgrade, the limits or the addresses of a cluster.

use folkmoot_e2e::{Cluster, Process, wait_until};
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
