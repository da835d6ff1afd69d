//! Sessions behind nginx, which sends each request to the next server (rule R64).

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use folkmoot_e2e::{Cluster, Process, Signal, free_ports, network, wait_until};
use folkmoot_test_needs::Need;
use serde_json::{Value, json};

use super::sessions::{LONG_MS, Session, with_lock};
use super::support::{Http, RUNTIME, block};
use crate::support::in_namespaces;

const MANUAL: &str = include_str!("../../../../docs/operate/http.md");

/// Starts nginx with the configuration of the manual, but with files of its own. The second address stands
/// for another balancer: its requests reach the servers from another IP address.
fn nginx(cluster: &Cluster, folder: &Path) -> (Process, [Http; 2]) {
    let ports = free_ports(2);
    let [one, other] = [0, 1].map(|place| format!("127.0.0.1:{}", ports[place]));
    let addresses = [
        ("listen 8080", format!("listen {one}")),
        ("10.0.0.1:7201", cluster.endpoint(1)),
        ("10.0.0.2:7201", cluster.endpoint(2)),
        ("10.0.0.3:7201", cluster.endpoint(3)),
    ];
    let manual = block(MANUAL, "nginx", &addresses);
    let server = &manual[manual.find("server {").unwrap()..];
    let second = server.replace(&one, &format!("{other}; proxy_bind 127.0.0.2"));
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = kinds
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; user root; pid nginx.pid; events {{}}
        http {{
            access_log off; {paths}
            {manual}
            {second}
        }}"
    );
    fs::write(folder.join("nginx.conf"), config).unwrap();
    let mut command = Command::new("nginx");
    command
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(folder);
    let process = Process::start(&mut command);
    wait_until(
        "nginx",
        || TcpStream::connect(&other).ok(),
        || process.stderr(),
    );
    (
        process,
        [one, other].map(|address| Http::at(format!("http://{address}"))),
    )
}

/// Drops the packets between a server and its peers. Its clients still reach it.
fn cut_off(cluster: &Cluster, id: u64) {
    let config: toml::Table = fs::read_to_string(cluster.config(id))
        .unwrap()
        .parse()
        .unwrap();
    let (_, port) = config["peer"]["listen"]
        .as_str()
        .unwrap()
        .rsplit_once(':')
        .unwrap();
    let rules = format!(
        "table inet cut {{ chain input {{ type filter hook input priority 0; udp dport {port} drop; udp sport {port} drop; }}; }}"
    );
    network::run("nft -f -", &rules).unwrap();
}

#[test]
fn r64_a_session_needs_no_affinity() {
    // The firewall's rules must affect only this test.
    let name = "http::balancer::r64_a_session_needs_no_affinity";
    in_namespaces(name, &[Need::Nginx, Need::Firewall], behind_nginx);
}

fn behind_nginx() {
    let cluster = Cluster::init(3);
    cluster.serve_http("anonymous = 'client'\nhosts = ['folkmoot']");
    let mut cluster = with_lock(cluster.start_all());
    cluster.cli().run_ok(&["create", "/jobs"]);
    let (_nginx, balancers) = nginx(&cluster, &cluster.folder());
    let [mut holder, mut waiter] = balancers.each_ref().map(|it| Session::open(it, LONG_MS));
    let [first, second, third] = ["a", "b", "c"].map(|name| {
        let grant = holder.lock("acquire", json!({"name": name})).ok()["reply"].take();
        let wait = waiter.lock("acquire", json!({"name": name})).ok()["wait"].take();
        (grant, format!("/v1/session/waits/{wait}"))
    });
    let (job, body) = ("/v1/nodes/jobs/job-", json!({"sequential": true}));

    // While all servers are healthy, no request is repeated, and only writes are logged.
    let (before, _) = cluster.wait_for_agreement();
    let waiting = waiter.http();
    thread::scope(|scope| {
        let waits = [(); 3].map(|()| scope.spawn(|| waiting.get(&first.1)));
        for balancer in balancers.iter().cycle().take(12) {
            waiter.server = balancer.clone();
            let numbered = waiter.http().with("folkmoot-request", waiter.next);
            let [created, again, last] =
                [(); 3].map(|()| numbered.send("POST", job, body.clone()).ok());
            assert_eq!([&again, &last], [&created; 2]);
            waiter.next += 1;
            waiter
                .http()
                .send("POST", "/v1/session/heartbeat", Value::Null)
                .ok();
        }
        assert_eq!(cluster.wait_for_agreement().0, before + 12);
        holder.lock("release", first.0.clone()).ok();
        assert_eq!(waits.map(|wait| wait.join().unwrap().status), [200; 3]);
    });

    let mut survive = |(grant, wait): (Value, String)| {
        for _ in 0..3 {
            waiter.write("POST", job, body.clone()).ok();
        }
        let path = format!("/locks/{}", grant["guard"].as_str().unwrap());
        holder.lock("release", grant).ok();
        let token = waiter.send("GET", &wait).ok()["reply"]["token"].take();
        for _ in 0..3 {
            let lease = waiter.heartbeat(json!({"grants": [{"path": path, "token": token}]}));
            assert_eq!(lease["lost"], json!([]));
        }
    };
    cut_off(&cluster, cluster.leader());
    survive(second);
    network::run("nft delete table inet cut", "").unwrap();
    cluster.wait_for_agreement();
    let killed = cluster.leader();
    let _ = cluster.kill(killed);
    survive(third);
    assert_eq!(cluster.cli().children("/jobs").len(), 12 + 3 + 3);

    // A rolling restart. If nginx still avoids the servers that have returned, it answers with 502.
    let token = holder.lock("acquire", json!({"name": "d"})).ok()["reply"]["token"].take();
    let held = json!({"grants": [{"path": "/locks/holders/d", "token": token}]});
    cluster.start_server(killed);
    for id in [1, 2, 3] {
        cluster.wait_for_agreement();
        let _ = cluster.stop(id);
        for _ in 0..3 {
            assert_eq!(holder.heartbeat(held.clone())["lost"], json!([]));
        }
        cluster.start_server(id);
    }

    // A paused server still accepts connections, so only the client's next attempt avoids it.
    cluster.wait_for_agreement();
    let paused = cluster.leader() % 3 + 1;
    cluster.process(paused).signal(Signal::STOP);
    let renew = || {
        let request = holder
            .http()
            .request("POST", "/v1/session/heartbeat", &held);
        let request = request.timeout(Duration::from_secs(1));
        let response = RUNTIME.block_on(async { request.send().await }).ok()?;
        response.status().is_success().then_some(())
    };
    for _ in 0..3 {
        wait_until("a heartbeat", renew, String::new);
    }
    cluster.process(paused).signal(Signal::CONT);
    assert_eq!(holder.heartbeat(held)["lost"], json!([]));
}
