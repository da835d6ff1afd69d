//! The members of a group as targets of Prometheus.

use std::fs;
use std::process::Command;

use folkmoot_e2e::{Cluster, Process, free_ports, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};

use super::sessions::{LONG_MS, Session};
use super::support::{Http, block, cluster, token};
use crate::rights::apply;

const MANUAL: &str = include_str!("../../../../docs/use/http-inspection.md");
const TARGETS: &str = "/v1/groups/workers/targets";

fn join(http: &Http, id: &str, spec: Value) -> Session {
    let mut session = Session::open(http, LONG_MS);
    let path = format!("/v1/groups/workers/members/{id}");
    session.write("PUT", &path, spec).ok();
    session
}

#[test]
fn the_targets_are_the_live_members_with_an_address() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    assert_eq!(http.get(TARGETS).ok(), json!([]));
    let spec = json!({"address": "w1:80", "zone": "a", "meta": {"app.io/role": "db"}});
    let first = join(&http, "w1", spec);
    join(&http, "w2", json!({"meta": {"metrics": "w2:90"}}));
    cluster.cli().run_ok(&["member", "drain", "workers", "w1"]);
    let labels = json!({
        "__meta_folkmoot_group": "workers",
        "__meta_folkmoot_member": "w1",
        "__meta_folkmoot_zone": "a",
        "__meta_folkmoot_state": "draining",
        "__meta_folkmoot_healthy": "true",
        "__meta_folkmoot_meta_app_io_role": "db",
    });
    let expected = json!([{"targets": ["w1:80"], "labels": labels}]);
    assert_eq!(http.get(TARGETS).ok(), expected);
    let by_key = http.get(&format!("{TARGETS}?address_key=metrics")).ok();
    assert_eq!(by_key[0]["targets"], json!(["w2:90"]));
    first.send("DELETE", "/v1/session").ok();
    assert_eq!(http.get(TARGETS).ok(), json!([]));
}

#[test]
fn prometheus_scrapes_a_member_with_the_configuration_of_the_manual() {
    if !available(Need::Prometheus) {
        return;
    }
    let mut cluster = Cluster::init(1);
    cluster.serve_http("anonymous = 'client'");
    // The server's metrics stand for those of a member.
    let metrics = cluster.serve_monitor().remove(0);
    let cluster = cluster.start_all();
    let role = "[role.monitor]\nmembers = ['monitor/*']\nread = ['group:workers']";
    apply(&cluster, role);
    let spec = json!({"address": metrics, "meta": {"app.io/role": "db"}});
    join(&Http::of(&cluster, 1), "w1", spec);

    let (folder, token) = (cluster.folder(), token(&cluster, "monitor/prometheus"));
    let jobs = block(MANUAL, "yaml", &[("https://HOST:7201", cluster.url(1))]);
    let config = format!("global: {{scrape_interval: 1s}}\n{jobs}");
    fs::write(folder.join("prometheus.yml"), config).unwrap();
    fs::write(folder.join("token"), token).unwrap();
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut command = Command::new("prometheus");
    command
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"])
        .arg(format!("--web.listen-address={address}"));
    let process = Process::start(command.current_dir(folder));
    let prometheus = Http::at(format!("http://{address}"));
    let scraped = || {
        let answer = prometheus.try_send("GET", "/api/v1/targets", &Value::Null);
        let target = answer.ok()?.body["data"]["activeTargets"][0].clone();
        (target["health"] == "up").then_some(target)
    };
    let target = wait_until("a scrape", scraped, || process.stderr());
    let expected = json!({"job": "workers", "instance": "w1"});
    assert_eq!(target["labels"], expected);
}
