//! Calls of recipes without a session of the client.

use folkmoot_e2e::wait_until;
use serde_json::{Value, json};

use super::support::{Answer, Http, RUNTIME, cluster};
use crate::support::start_script;

fn call(http: &Http, mount: &str, body: &Value) -> Answer {
    http.send("POST", &format!("/v1/call/{mount}"), body.clone())
}

#[test]
fn a_call_without_a_session_keeps_no_lock_and_no_place_in_the_queue() {
    let cluster = cluster(1);
    let (http, cli) = (Http::of(&cluster, 1), cluster.cli());
    cli.install_standard_plugins();
    let add = json!({"operation": "add", "argument": {"amount": i64::MAX}});
    assert_eq!(
        call(&http, "counter", &add).ok()["reply"],
        json!({"total": i64::MAX})
    );
    let guarded = json!({"operation": "reset", "guards": [{"path": "/counter", "token": 1}]});
    call(&http, "counter", &guarded).refused(409, "guard-failed");
    call(&http, "nothing", &add).refused(404, "unknown-mount");
    let read = json!({"operation": "read", "data": "{}"});
    assert_eq!(
        call(&http, "counter", &read).ok()["reply"]["total"],
        i64::MAX
    );

    let acquire = |ms| json!({"operation": "acquire", "argument": {"name": "a"}, "wait_ms": ms});
    let refused = call(&http, "locks", &acquire(30_000)).refused(409, "session-needed");
    assert!(!refused.to_string().contains("token"), "{refused}");
    let children = |of| http.get(&format!("/v1/children/locks/{of}")).ok()["children"].clone();
    assert_eq!(children("holders"), json!([]));
    call(&http, "locks", &acquire(30_001)).refused(400, "bad-request");

    let item = r#"{"name": "mail", "items": ["a"]}"#;
    cli.run_ok(&["call", "/queues", "put", item]);
    let take = json!({"operation": "take", "argument": {"name": "mail"}});
    call(&http, "queues", &take).refused(409, "session-needed");
    let taken = cli.ask(&["call", "/queues", "take", r#"{"name": "mail"}"#]);
    assert_eq!(taken["deliveries"][0]["item"], "a");

    let holder = start_script(&cli, "lock /locks/a", "echo runs; exec sleep 600");
    holder.line("the job", |line| line == "runs");
    let at_once = json!({"operation": "acquire", "argument": {"name": "a", "wait_ms": 0}});
    call(&http, "locks", &at_once).refused(409, "held");
    let ended = call(&http, "locks", &acquire(1)).refused(409, "wait-ended");
    assert_eq!(
        (&ended["retryable"], children("queue")),
        (&json!(true), json!([]))
    );

    // These reads are also requests of the caller that a waiting call must not delay.
    let waiting = RUNTIME.spawn(
        http.request("POST", "/v1/call/locks", &acquire(30_000))
            .send(),
    );
    let wait_for_queue = |length| {
        let is_right = || (children("queue").as_array()?.len() == length).then_some(());
        wait_until("the queue", is_right, || children("queue").to_string());
    };
    wait_for_queue(1);
    waiting.abort();
    wait_for_queue(0);
}
