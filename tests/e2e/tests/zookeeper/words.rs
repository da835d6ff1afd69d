//! The commands with four letters.

use std::collections::BTreeMap;
use std::io::Write as _;

use folkmoot_e2e::{Cluster, wait_until};

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

/// Returns the numbers of `mntr`, which are none while the server has no leader.
fn metrics(gateway: &str) -> BTreeMap<String, f64> {
    let answer = command(gateway, "mntr");
    let pairs = answer.lines().filter_map(|line| line.split_once('\t'));
    let number = |(key, value): (&str, &str)| Some((key[3..].to_owned(), value.parse().ok()?));
    pairs.filter_map(number).collect()
}

fn counts<const N: usize>(gateway: &str, keys: [&str; N]) -> [i64; N] {
    let metrics = metrics(gateway);
    keys.map(|key| metrics.get(key).map_or(-1, |value| *value as i64))
}

#[test]
fn the_size_of_the_tree_follows_changes_and_survives_a_restart() {
    let (mut cluster, gateways) = start(1, "");
    let gateway = &gateways[0];
    let mut client = session(gateway);
    let tree = || {
        counts(
            gateway,
            ["znode_count", "ephemerals_count", "approximate_data_size"],
        )
    };
    let [nodes, _, bytes] = tree();
    assert_eq!(nodes, 5);
    cluster.cli().run_ok(&["create", "/zkother"]);
    client.ask(CREATE, body().node("/kept", 0)).unwrap();
    let value = body().text("/kept").text("1234567").int(-1);
    client.ask(SET_DATA, value).unwrap();
    let owned = body().node_with("/mine", b"123", 1);
    client.ask(CREATE, owned).unwrap();
    assert_eq!(tree(), [nodes + 2, 1, bytes + 12 + 8]);

    let _ = cluster.stop(1);
    cluster.start_server(1);
    cluster.leader();
    let mut client = Connection::open(dial(gateway), client.hello).unwrap();
    assert_eq!(tree(), [nodes + 2, 1, bytes + 12 + 8]);
    client.ask(CLOSE, body()).unwrap();
    assert_eq!(tree(), [nodes + 1, 0, bytes + 12]);
}

#[test]
fn requests_are_measured_until_a_reset() {
    let (_cluster, gateways) = start(1, "");
    let gateway = &gateways[0];
    let mut client = session(gateway);
    client.ask(CREATE, body().node("/app", 0)).unwrap();
    for operation in [EXISTS, GET_CHILDREN] {
        client
            .ask(operation, body().text("/app").flag(true))
            .unwrap();
    }
    let keys = [
        "packets_received",
        "packets_sent",
        "cnt_updatelatency",
        "cnt_readlatency",
    ];
    assert_eq!(counts(gateway, keys), [4, 4, 1, 2]);
    let present = [
        "num_alive_connections",
        "watch_count",
        "outstanding_requests",
    ];
    assert_eq!(counts(gateway, present), [1, 2, 0]);
    let found = metrics(gateway);
    let [min, average, max] = ["min", "avg", "max"].map(|of| found[&format!("{of}_latency")]);
    assert!(
        average > 0.0 && min <= average && average <= max,
        "{found:?}"
    );
    let [files, limit] = ["open", "max"].map(|of| found[&format!("{of}_file_descriptor_count")]);
    assert!(files > 3.0 && files < limit, "{found:?}");
    assert!(found["max_proposal_size"] > 0.0, "{found:?}");

    // Datadog reads these lines by their positions.
    let stat = command(gateway, "stat");
    let keys: Vec<_> = stat
        .lines()
        .map(|line| line.split(':').next().unwrap())
        .collect();
    let expected = "Zookeeper version|Clients| /127.0.0.1||Latency min/avg/max|Received|Sent|\
        Connections|Outstanding|Zxid|Mode|Node count|Proposal sizes last/min/max";
    assert_eq!(keys.join("|"), expected);
    assert!(stat.contains("[1](queued=0,recved=4,sent=4)\n"), "{stat}");
    let id = client.hello.session;
    let connections = command(gateway, "cons");
    let expected = format!(",sent=4,sid={id:#x},lop=GETC,est=");
    assert!(connections.contains(&expected), "{connections}");

    assert_eq!(command(gateway, "srst"), "Server stats reset.\n");
    let summary = command(gateway, "srvr");
    assert!(summary.contains(": 0/0.000/0\nReceived: 0\n"), "{summary}");
    assert_eq!(command(gateway, "crst"), "Connection stats reset.\n");
    assert!(command(gateway, "cons").contains("recved=0,sent=0,"));
}

#[test]
fn the_leader_counts_the_servers_that_follow_it() {
    let mut cluster = Cluster::start(3);
    let observer = cluster.add_server(&["cluster", "add", "--observer"]);
    let gateways = cluster.serve_zookeeper();
    for id in 1..=observer {
        cluster.kill(id);
        cluster.start_server(id);
    }
    let gateway = |id: u64| &gateways[id as usize - 1];
    let wait_for = |cluster: &Cluster, expected: [i64; 4]| {
        let keys = [
            "learners",
            "followers",
            "synced_followers",
            "synced_observers",
        ];
        let has_them = || (counts(gateway(cluster.leader()), keys) == expected).then_some(());
        wait_until("the followers", has_them, || {
            command(gateway(cluster.leader()), "mntr")
        });
    };
    cluster.wait_for_agreement();
    wait_for(&cluster, [3, 3, 2, 1]);
    assert!(command(gateway(observer), "srvr").contains("Mode: observer\n"));
    let follower = cluster.leader() % 3 + 1;
    let keys = ["quorum_size", "synced_followers"];
    assert_eq!(counts(gateway(follower), keys), [3, -1]);
    cluster.kill(follower);
    wait_for(&cluster, [2, 2, 1, 1]);

    cluster.kill(cluster.leader());
    let is_alone = || command(gateway(observer), "mntr").contains("not currently serving");
    wait_until(
        "the loss of the leader",
        || is_alone().then_some(()),
        String::new,
    );
    assert_eq!(command(gateway(observer), "ruok"), "imok");
}

#[test]
fn nodes_are_listed_only_with_the_setting() {
    for is_permitted in [false, true] {
        let (cluster, gateways) = start(1, &format!("dump = {is_permitted}"));
        let mut client = session(&gateways[0]);
        cluster.cli().install("lock");
        cluster.cli().run_ok(&["mount", "add", "/zk/locks", "lock"]);
        let result = client.ask(CREATE, body().node("/locks/call:unknown", 0));
        client.ask(EXISTS, result.unwrap().flag(true)).unwrap();
        client.ask(CREATE, body().node("/mine", 1)).unwrap();
        client.ask(EXISTS, body().text("/mine").flag(true)).unwrap();
        let id = client.hello.session;
        for (word, expected) in [
            ("dump", format!("(1):\n{id:#x}:\n\t/mine\nConnections")),
            ("wchc", format!("{id:#x}\n\t/mine\n\n")),
            ("wchp", format!("/mine\n\t{id:#x}\n\n")),
            ("hash", format!("{:x}: ", client.zxid)),
        ] {
            let answer = command(&gateways[0], word);
            assert_eq!(answer.contains(&expected), is_permitted, "{answer}");
            assert_eq!(answer.contains("not in the whitelist"), !is_permitted);
            assert!(!answer.contains("calls"), "{answer}");
        }
        let summary = "1 connections watching 2 paths\nTotal watches:2\n";
        assert_eq!(command(&gateways[0], "wchs"), summary);
    }
}

#[test]
fn commands_describe_the_server() {
    let (mut cluster, gateways) = start(1, "timeout_min_ms = 5000");
    let gateway = &gateways[0];
    // `conf` needs a server that serves requests.
    session(gateway);
    let conf = command(gateway, "conf");
    let (_, port) = gateway.rsplit_once(':').unwrap();
    assert!(conf.starts_with(&format!("clientPort={port}\n")), "{conf}");
    assert!(conf.contains("minSessionTimeout=5000\nmaxSessionTimeout=40000\nserverId=1\n"));
    // Solr reports any other line as an error.
    let has_value = |line: &str| line.split_once('=').is_some_and(|(_, of)| !of.is_empty());
    let others: Vec<_> = conf.lines().filter(|line| !has_value(line)).collect();
    assert_eq!(others, ["membership: "]);
    let sizes = command(gateway, "dirs");
    let (_, log_bytes) = sizes.trim_end().split_once("\nlogdir_size: ").unwrap();
    assert!(log_bytes.parse::<u64>().unwrap() > 0, "{sizes}");
    // kazoo parses the version in this line.
    assert!(command(gateway, "envi").starts_with("Environment:\nzookeeper.version=3."));

    let mut socket = dial(gateway);
    socket.write_all(&body().bytes(b"stmk").long(18).0).unwrap();
    assert_eq!(std::io::read_to_string(socket).unwrap(), "18");
    assert_eq!(command(gateway, "gtmk"), "18");
    assert!(command(gateway, "help\n").starts_with("unknown command: use conf, "));
    let log = cluster.stop(1).stderr;
    assert!(!log.contains("too large"), "{log}");
}
