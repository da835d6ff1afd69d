//! Requests whose clients go away before a slow server has opened their session.

use std::fs::File;
use std::time::Duration;

use folkmoot_e2e::{Cluster, wait_until};
use serde_json::{Value, json};

use super::support::{Http, RUNTIME};

#[test]
fn abandoned_requests_leave_no_empty_sessions() {
    let mut cluster = Cluster::init(1);
    cluster.serve_http("anonymous = 'client'");
    let hold = cluster.server_folder(1).join("hold");
    cluster.set_environment(1, vec![("TEST_FOLKMOOT_HOLD_EXECUTION", hold.clone())]);
    let cluster = cluster.start_all();
    let http = Http::of(&cluster, 1);
    let abandon = |method, path, body: Value| {
        let request = http.request(method, path, &body);
        let request = request.timeout(Duration::from_millis(150));
        assert!(RUNTIME.block_on(async { request.send().await }).is_err());
    };

    let held = File::create(hold).unwrap();
    held.lock().unwrap();
    for _ in 0..3 {
        abandon("GET", "/v1/nodes/folkmoot", Value::Null);
    }
    abandon("POST", "/v1/sessions", json!({"timeout_ms": 300_000}));
    drop(held);

    // The list omits the shared session, which reads it.
    let list = |path| http.get(path).ok()["sessions"].as_array().unwrap().clone();
    let is_empty = || list("/v1/sessions").is_empty().then_some(());
    wait_until("the close", is_empty, || {
        json!(list("/v1/sessions")).to_string()
    });
    let ended = list("/v1/sessions/ended");
    assert!(ended.len() <= 1, "only the POST has its own: {ended:?}");
}
