//! Servers with different protocol versions, as during an upgrade.

use std::fs;

use folkmoot_e2e::{Cluster, wait_until};

/// Waits until the leader reports these protocol versions on its connections to the other servers,
/// in the order of these servers.
fn wait_for_protocols(cluster: &Cluster, expected: [Option<u64>; 2]) {
    let are_used = || {
        let ran = cluster.cli().run(&["cluster", "status", "--timeout", "1"]);
        let statuses: serde_json::Value = serde_json::from_str(&ran.stdout).ok()?;
        let peers = statuses.as_array()?.iter().find_map(|status| {
            let peers = status["peers"].as_array()?;
            (!peers.is_empty()).then_some(peers)
        })?;
        let versions = peers.iter().map(|peer| peer["protocol"].as_u64());
        versions.eq(expected).then_some(())
    };
    wait_until("connections to all servers", are_used, || {
        format!("{:?}", cluster.statuses())
    });
}

#[test]
fn servers_with_different_protocol_versions_work_together() {
    let mut cluster = Cluster::init(3);
    let config = cluster.server_folder(3).join("server.toml");
    let newer = fs::read_to_string(&config).expect("the configuration");
    let older = format!("protocol = 1\n{newer}");
    fs::write(&config, &older).expect("a writable file");
    for id in 1..=3 {
        cluster.start_server(id);
    }
    let expected = match cluster.leader_of(3) {
        // Version 1 of the protocol does not contain these versions.
        3 => [None, None],
        _ => [Some(6), Some(1)],
    };
    wait_for_protocols(&cluster, expected);

    // An older server could not read the new list of servers.
    let add = ["cluster", "add", "127.0.0.1:1/2"];
    let refused = cluster.cli().run(&add);
    refused.failed(1, "servers-not-changed", "runs an older version");

    cluster.cli().install_standard_plugins();
    for id in 1..=3 {
        // The client adapts to the version of its server.
        let cli = cluster.cli_of(id);
        cli.run_ok(&["create", &format!("/by-{id}"), "written"]);
        cli.run_ok(&["call", "/counter", "add", r#"{"amount": 1}"#]);
        cli.run_ok(&["lock", "/locks/one", "--", "true"]);
    }
    // Each server becomes unavailable once, so that both versions lead, replicate and forward.
    for id in 1..=3 {
        let _ = cluster.stop(id);
        cluster
            .cli()
            .run_ok(&["set", &format!("/by-{id}"), "while away"]);
        cluster.start_server(id);
        cluster.leader_of(3);
    }
    cluster.wait_for_agreement();

    // An upgrade, the way back, and the upgrade again.
    for version in [&newer, &older, &newer] {
        let _ = cluster.stop(3);
        fs::write(&config, version).expect("a writable file");
        cluster.start_server(3);
        cluster.leader_of(3);
        cluster.cli_of(3).run_ok(&["set", "/by-3", "while away"]);
    }
    wait_for_protocols(&cluster, [Some(6), Some(6)]);
    let total = cluster.cli().ask(&["call", "/counter", "read"]);
    assert_eq!(total["total"], 3);
    for id in 1..=3 {
        assert_eq!(cluster.cli().value(&format!("/by-{id}")), "while away");
    }
    cluster.wait_for_agreement();
}
