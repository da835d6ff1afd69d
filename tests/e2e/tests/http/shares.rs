//! A team that fills the ports of a server, while another one continues.

use folkmoot_e2e::proxy::Proxy;
use folkmoot_e2e::zookeeper::{
    CREATE, Connection, EXISTS, NEW, NO_NODE, body, command, dial, session,
};
use folkmoot_e2e::{Cluster, wait_until};
use serde_json::Value;

use super::support::{Http, RUNTIME, token};
use crate::rights::{apply, user};

const TEAMS: &str = "
[role.pay]
members = ['pay/*']
manage = ['/pay']

[role.shop]
members = ['shop/*', 'zookeeper']
write = ['/zk']
";

/// Returns a cluster without an access document, and the address of its gateway.
fn start() -> (Cluster, String) {
    let mut cluster = Cluster::init(1);
    cluster.serve_http("");
    cluster.configure(1, |config| {
        let memory = toml::toml! { buffer_bytes_max = "1GiB" };
        config.insert("memory".to_owned(), memory.into());
    });
    let gateway = cluster.serve_zookeeper().remove(0);
    (cluster.start_all(), gateway)
}

#[test]
fn r55_a_team_has_one_share_of_the_connections_at_all_ports() {
    let (mut cluster, gateway) = start();
    apply(&cluster, TEAMS);
    let over_http = |identity| Http::of(&cluster, 1).with_token(&token(&cluster, identity));
    let [shop, pay] = ["shop/web", "pay/api"].map(over_http);
    cluster.process(1).limit_files(256);

    let (open, mut crowd) = (|hello| Connection::open(dial(&gateway), hello), Vec::new());
    let fill = || {
        crowd.extend(std::iter::from_fn(|| open(NEW)));
        (crowd.len() >= 126).then_some(())
    };
    wait_until("the share", fill, String::new);
    // Clients get 192 files, new ones 168, and a team three quarters of these.
    assert_eq!(crowd.len(), 126);
    let refused = shop.get("/v1/whoami").refused(503, "too-many-connections");
    assert_eq!(refused["retryable"], true);
    assert!(refused.to_string().contains("the team shop has its share"));
    pay.get("/v1/whoami").ok();

    let proxy = Proxy::refusing_udp(&cluster.endpoint(1));
    let over_tcp =
        |identity, out| user(&cluster, identity, out).with("FOLKMOOT_ENDPOINTS", proxy.endpoints());
    over_tcp("pay/api", "api").run_ok(&["create", "/pay"]);
    let refused = over_tcp("shop/web", "web").run(&["get", "/zk"]).stderr;
    assert!(refused.contains("the team shop has its share"), "{refused}");

    let heartbeat = shop.send("POST", "/v1/session/heartbeat", Value::Null);
    assert_eq!(heartbeat.status, 400, "it names no session: {heartbeat:?}");
    let mut resumed = open(crowd[0].hello).unwrap();
    resumed.ask(CREATE, body().node("/resumed", 0)).unwrap();
    drop(crowd);
    wait_until("a free place", || open(NEW), String::new);
}

#[test]
fn r55_open_connections_count_for_their_new_team_and_are_listed() {
    let (cluster, gateway) = start();
    apply(&cluster, TEAMS);
    let cli = cluster.cli();
    let mut zookeeper = session(&gateway);
    let _native = user(&cluster, "shop/web", "web").start(&["watch", "/zk"]);
    let http = Http::of(&cluster, 1).with_token(&token(&cluster, "shop/web"));
    let watch = http.request("GET", "/v1/watch/zk", &Value::Null);
    let watch = RUNTIME.block_on(async { watch.send().await }).unwrap();
    assert_eq!(watch.status(), 200);

    let shares = || cli.ask(&["quota", "list"])["shares"].clone();
    // Each of the three has a connection, but the one over QUIC has no socket.
    let has_all = |team: &str| {
        let own = &shares()[team];
        (own["connections"]["used"] == 3 && own["sockets"]["used"] == 2).then_some(())
    };
    wait_until("the rows", || has_all("shop"), || shares().to_string());
    let table = cli.text(&["quota", "list"]);
    assert!(table.contains("connections on server 1"), "{table}");
    assert!(table.contains("reads on server 1"), "{table}");

    apply(&cluster, &TEAMS.replace("role.shop", "role.store"));
    // The gateway checks the team when its client sends anything, such as a ping.
    zookeeper.ask(CREATE, body().node("/later", 0)).unwrap();
    wait_until("the new team", || has_all("store"), || shares().to_string());
    assert_eq!(shares()["shop"], Value::Null);
}

#[test]
fn r55_sessions_of_the_gateway_open_and_resume_at_any_rate() {
    let (cluster, gateway) = start();
    apply(&cluster, &format!("{TEAMS}writes_per_second = 1"));
    // The first one creates the gateway's nodes, and each one that resumes makes a write.
    let hellos = [(); 10].map(|()| session(&gateway).hello);
    let resume = |hello| Connection::open(dial(&gateway), hello).map(|open| open.hello.session);
    std::thread::scope(|scope| {
        for hello in hellos {
            scope.spawn(move || assert_eq!(resume(hello), Some(hello.session)));
        }
    });
}

#[test]
fn r55_writes_that_wait_for_their_rate_at_the_gateway_stall_nobody() {
    let (cluster, gateway) = start();
    // These connections are older than their team.
    let mut writers = Vec::from_iter((0..90).map(|_| session(&gateway)));
    apply(&cluster, &format!("{TEAMS}writes_per_second = 1"));
    let large = body().node_with("/large", &vec![0; 1_000_000], 0);
    for writer in &mut writers {
        // The server stops reading at the large one. Together, these exceed the queue of execution.
        (0..256).for_each(|_| writer.send(CREATE, body().node("/small", 0)));
        writer.send(CREATE, large.clone());
        (0..64).for_each(|_| writer.send(CREATE, body().node("/small", 0)));
    }
    let list = || command(&gateway, "cons");
    let all_wait = || (list().matches("queued=257").count() == writers.len()).then_some(());
    wait_until("waiting writers", all_wait, list);
    user(&cluster, "pay/api", "api").run_ok(&["create", "/pay"]);
    let read = session(&gateway).ask(EXISTS, body().text("/none").flag(false));
    assert_eq!(read, Err(NO_NODE));
}
