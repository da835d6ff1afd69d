//! Transactions that compare, branch, put and read, and the numbered writes that create what is missing.

use serde_json::{Value, json};

use super::support::{Http, cluster};

#[test]
fn a_multi_compares_branches_puts_and_reads() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let multi = |body: Value| http.send("POST", "/v1/multi", body);
    let get = |path| json!({"op": "get", "path": path});
    let put = |path, data| json!({"op": "put", "path": path, "data": data, "parents": true});

    let first =
        multi(json!({"then": [get("/db/host"), put("/db/host", "1"), put("/db/host", "2")]}));
    let first = first.ok();
    let results = json!([
        {"path": "/db/host", "node": null},
        {"path": "/db/host", "version": 0, "created": true},
        {"path": "/db/host", "version": 1, "created": false},
    ]);
    assert_eq!(first["results"], results);

    let swap = json!({
        "if": [{"path": "/db/host", "mzxid": first["zxid"].to_string()}],
        "then": [{"op": "put", "path": "/db/host", "data": "3", "ttl_ms": 600_000}],
        "else": [get("/db/host")],
    });
    assert_eq!(multi(swap.clone()).ok()["succeeded"], true);
    let mut present = http.get("/v1/nodes/db/host").ok();
    present.as_object_mut().unwrap().remove("zxid");
    assert_eq!(present["ttl_ms"], 600_000);
    let create = json!({"op": "create", "path": "/db/host"});
    let create_or_get = json!({"operations": [create], "else": [get("/db/host")]});
    for failing in [swap, create_or_get] {
        let failed = multi(failing).ok();
        assert_eq!(failed["succeeded"], false);
        assert_eq!(failed["results"][0]["node"], present);
    }

    for (exists, branch) in [(true, Value::Null), (false, json!("else"))] {
        let steps = json!([put("/left", ""), create]);
        let condition = json!([{"path": "/db", "exists": exists}]);
        let refused = multi(json!({"if": condition, "then": steps, "else": steps}));
        let refused = refused.refused(409, "multi-refused");
        assert_eq!(refused["index"], 1);
        assert_eq!(refused["cause"], "node-exists");
        assert_eq!(refused["branch"], branch);
    }
    let ephemeral = json!({"op": "create", "path": "/e", "ephemeral": true});
    multi(json!({"then": [], "else": [ephemeral]})).refused(409, "session-needed");
    multi(json!({"if": [{"path": "/db"}], "then": []})).refused(400, "bad-request");
    let large = json!({"op": "put", "path": "/left", "data": "x".repeat(1 << 20)});
    let mut steps = vec![get("/left"); 5];
    steps[0] = large;
    multi(json!({"then": steps})).refused(413, "too-large");
    http.get("/v1/nodes/left").refused(404, "no-node");
}

#[test]
fn a_repeated_number_gets_the_first_reply_of_a_put_or_a_branch() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let opened = http.send("POST", "/v1/sessions", json!({"timeout_ms": 300_000}));
    let session = http.with("folkmoot-session", opened.ok()["session"].as_str().unwrap());
    let mut numbers = 1..;
    let mut twice = |method: &str, path: &str, body: Value| {
        let numbered = session.with("folkmoot-request", numbers.next().unwrap());
        let first = numbered.send(method, path, body.clone());
        http.send("PUT", "/v1/raw/changing", Value::Null).ok();
        let second = numbered.send(method, path, body);
        assert_eq!((first.status, &first.body), (second.status, &second.body));
        assert!(first.headers.contains_key("folkmoot-next-request"));
        first
    };

    assert_eq!(twice("PUT", "/v1/raw/a/b/c", Value::Null).status, 201);
    assert_eq!(
        twice("PUT", "/v1/raw/a/b/c", Value::Null).ok()["version"],
        1
    );
    let expiring = json!({"data": "own", "ttl_ms": 600_000});
    let created = twice("POST", "/v1/nodes/d/e?parents=true", expiring);
    assert_eq!(
        (created.status, &created.body["path"]),
        (201, &json!("/d/e"))
    );
    twice("POST", "/v1/nodes/d/e?parents=true", json!({})).refused(409, "node-exists");
    for number in 0..2 {
        let sequential = json!({"sequential": true});
        let job = twice("POST", "/v1/nodes/d/e/f/j?parents=true", sequential);
        assert_eq!(job.ok()["path"], format!("/d/e/f/j{number:020}"));
    }
    let node = http.get("/v1/nodes/d/e").ok();
    assert_eq!(node["data"], "own");
    assert_eq!(node["ttl_ms"], 600_000);
    assert_eq!(http.get("/v1/nodes/d/e/f").ok()["stat"]["version"], 0);

    let reading = json!({"then": [{"op": "get", "path": "/changing"}]});
    let read = twice("POST", "/v1/multi", reading).ok();
    assert_eq!(read["results"][0]["node"]["stat"]["version"], 5);
}
