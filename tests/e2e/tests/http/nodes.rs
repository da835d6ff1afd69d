//! Reads and writes of nodes, and the routes of the document.

use folkmoot_e2e::PATIENCE;
use serde_json::{Value, json};

use super::support::{Http, RUNTIME, cluster, token};
use crate::rights::apply;

#[test]
fn writes_obey_versions_and_guards_and_read_like_the_command_line() {
    let cluster = cluster(1);
    let (http, cli) = (Http::of(&cluster, 1), cluster.cli());
    let created = http.send("POST", "/v1/nodes/a%20b", json!({"data": "blü"}));
    assert_eq!(created.status, 201, "{created:?}");
    let czxid = created.body["zxid"].as_u64().unwrap();
    assert_eq!(created.body, json!({"zxid": czxid, "path": "/a b"}));
    let mut printed = cli.ask(&["get", "/a b"]);
    for path in ["a%20b", "/a%20b", "%2Fa%20b?stale=true"] {
        let node = http.get(&format!("/v1/nodes/{path}")).ok();
        printed["zxid"] = node["zxid"].clone();
        assert_eq!(node, printed);
    }
    for root in ["/v1/nodes", "/v1/nodes/"] {
        assert_eq!(http.get(root).ok()["path"], "/");
    }

    for (method, body, ttl_ms) in [
        ("POST", json!({"ttl_ms": 600_000}), json!(600_000)),
        (
            "PUT",
            json!({"data": "", "ttl_ms": 900_000}),
            json!(900_000),
        ),
        ("PUT", json!({"data": "", "remove_ttl": true}), Value::Null),
    ] {
        let written = http.send(method, "/v1/nodes/ttl", body);
        assert_eq!(cli.ask(&["stat", "/ttl"])["ttl_ms"], ttl_ms, "{written:?}");
    }
    cli.run_ok(&["delete", "/ttl"]);

    let set = |body| http.send("PUT", "/v1/nodes/a%20b", body);
    let guards = |token| json!([{"path": "/a b", "token": token}]);
    let written = set(json!({"data_hex": "00fF", "version": 0.0, "guards": guards(czxid)}));
    assert_eq!(written.ok()["version"], 1);
    let old = set(json!({"data": "", "version": 0})).refused(409, "bad-version");
    assert_eq!(old["version"], 1);
    set(json!({"data": "", "guards": guards(czxid + 1)})).refused(409, "guard-failed");
    // A condition that is misspelt, misplaced or lost must not become a write without one.
    for (method, query, body) in [
        ("PUT", "", json!({"data": "", "expect": 0})),
        ("PUT", "", json!({"data": "", "version": null})),
        ("PUT", "?version=0", json!({"data": ""})),
        ("PUT", "", json!({})),
        ("PUT", "", json!(["an array"])),
        ("PUT", "", json!({"data": "", "version": 1.05})),
        ("PUT", "", json!({"data": "", "data_hex": ""})),
        ("PUT", "", json!({"data_hex": "+1"})),
        ("PUT", "", json!({"data_hex": "123"})),
        ("DELETE", "", json!({"version": 0})),
        ("DELETE", "?version=", Value::Null),
        ("DELETE", "?version=0&version=1", Value::Null),
        ("DELETE", "?guard=/a", Value::Null),
        ("DELETE", "?guards=/a=1", Value::Null),
    ] {
        let answer = http.send(method, &format!("/v1/nodes/a%20b{query}"), body);
        answer.refused(400, "bad-request");
    }
    assert_eq!(http.get("/v1/nodes/a%20b").ok()["data_hex"], "00ff");
    http.get("/v1/nodes/a//b").refused(400, "bad-path");

    let multi = |last| {
        let operations = json!([
            {"op": "create", "path": "/jobs"},
            {"op": "create", "path": "/jobs/j", "sequential": true},
            {"op": "set", "path": "/jobs", "data": "\"1.0 ", "version": 0.0},
            last,
        ]);
        http.send("POST", "/v1/multi", json!({"operations": operations}))
    };
    let check = |version| json!({"op": "check", "path": "/a b", "version": version});
    let refused = multi(check(0)).refused(409, "multi-refused");
    assert_eq!(
        (&refused["index"], &refused["cause"]),
        (&json!(3), &json!("bad-version"))
    );
    multi(json!({"op": "create", "path": "/e", "ephemeral": true})).refused(409, "session-needed");
    http.send("POST", "/v1/nodes/e", json!({"ephemeral": true}))
        .refused(409, "session-needed");
    let results = json!([
        {"path": "/jobs"},
        {"path": "/jobs/j00000000000000000000"},
        {"path": "/jobs", "version": 1},
        {"path": "/a b"},
    ]);
    assert_eq!(multi(check(1)).ok()["results"], results);
    assert_eq!(http.get("/v1/nodes/jobs").ok()["data"], "\"1.0 ");

    let delete =
        |query: &str| http.send("DELETE", &format!("/v1/nodes/a%20b?{query}"), Value::Null);
    let guard = format!("guard=/a%20b={czxid}");
    delete("version=0").refused(409, "bad-version");
    delete(&format!("{guard}&guard=/jobs=1")).refused(409, "guard-failed");
    delete(&format!("{guard}&version=1")).ok();
    http.get("/v1/nodes/a%20b").refused(404, "no-node");
}

#[test]
fn pages_of_children_have_each_name_once_and_the_beginnings_of_values() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let create = |path: String, data: &str| json!({"op": "create", "path": path, "data": data});
    let names: Vec<_> = (0..1001).map(|number| format!("{number:04}")).collect();
    let mut operations = vec![create("/many".into(), ""), create("/large".into(), "")];
    operations.extend(
        names
            .iter()
            .map(|name| create(format!("/many/{name}"), name)),
    );
    http.send("POST", "/v1/multi", json!({"operations": operations}))
        .ok();
    let page = |rest: &str| http.get(&format!("/v1/children/{rest}")).ok();
    let first = page("many");
    assert_eq!(first["children"], json!(names[..1000]));
    assert_eq!((&first["next"], first.get("nodes")), (&json!("0999"), None));
    let last = page("many?after=0000&stat=true");
    assert_eq!(
        (&last["children"], &last["next"]),
        (&json!(names[1..]), &Value::Null)
    );
    let node = &last["nodes"][999];
    assert_eq!(
        (&node["path"], node.get("data")),
        (&json!("/many/1000"), None)
    );
    assert_eq!(node["stat"]["data_length"], 4);
    let node = &page("many?after=0006&limit=1&data=true")["nodes"][0];
    assert_eq!(
        (&node["data"], &node["truncated"]),
        (&json!("0007"), &json!(false))
    );
    for limit in [0, 1001] {
        http.get(&format!("/v1/children?limit={limit}"))
            .refused(400, "bad-request");
    }

    let value = format!("{}€{}", "x".repeat(1023), "x".repeat((1 << 20) - 1026));
    for name in 1..=5 {
        http.send(
            "POST",
            &format!("/v1/nodes/large/{name}"),
            json!({"data": value}),
        )
        .ok();
    }
    let large = page("large?data=true");
    assert_eq!(
        (&large["children"], &large["next"]),
        (&json!(["1", "2", "3", "4"]), &json!("4"))
    );
    assert_eq!(large["nodes"][3]["data"], value[..1023]);
    assert_eq!(large["nodes"][3]["truncated"], true);
}

#[test]
fn a_token_reaches_only_its_subtree() {
    let cluster = cluster(1);
    let admin = Http::of(&cluster, 1);
    for path in ["teams", "teams/pay", "teams/shop"] {
        admin
            .send(
                "POST",
                &format!("/v1/nodes/{path}"),
                json!({"data": "secret"}),
            )
            .ok();
    }
    apply(
        &cluster,
        "[role.pay]\nmembers = ['pay']\nmanage = ['/teams/pay']",
    );
    let pay = admin.with_token(&token(&cluster, "pay"));
    let delete = json!({"operations": [{"op": "delete", "path": "/teams/shop"}]});
    for (method, path, body) in [
        ("GET", "nodes/teams", Value::Null),
        ("GET", "nodes/teams/shop", Value::Null),
        ("GET", "children/teams/shop", Value::Null),
        (
            "GET",
            "watch/teams?scope=recursive&snapshot=true",
            Value::Null,
        ),
        ("PUT", "nodes/teams/shop", json!({"data": ""})),
        ("POST", "nodes/teams/shop/a", json!({})),
        ("DELETE", "nodes/teams/shop", Value::Null),
        ("POST", "call/teams/shop", json!({"operation": "read"})),
    ] {
        pay.send(method, &format!("/v1/{path}"), body)
            .refused(403, "access-denied");
        // A refusal leaves the shared session usable.
        pay.send("PUT", "/v1/nodes/teams/pay", json!({"data": "own"}))
            .ok();
    }
    let refused = pay
        .send("POST", "/v1/multi", delete)
        .refused(409, "multi-refused");
    assert_eq!(refused["cause"], "access-denied");
    let teams = pay.get("/v1/children/teams?data=true").ok();
    assert_eq!(
        (&teams["children"], &teams["nodes"][0]["data"]),
        (&json!(["pay"]), &json!("own"))
    );
    let root = pay.get("/v1/children?data=true&after=folkmoot").ok();
    assert_eq!(root["nodes"][0]["name"], "teams");
    assert!(!root.to_string().contains("secret"), "{root}");
}

#[test]
fn each_path_and_method_of_the_document_has_a_route() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let is_routed = |method: &str, path: &str| {
        let request = http.request(method, path, &Value::Null).timeout(PATIENCE);
        RUNTIME.block_on(async {
            let response = request.send().await.unwrap();
            // The body of a success can be an endless stream.
            response.status().is_success() || !response.text().await.unwrap().contains("no-route")
        })
    };
    assert!(!is_routed("GET", "/v1/nothing"));
    let document = http.get("/v1/openapi.json").ok();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.contains_key("/v1/nodes/{path}"));
    for (template, item) in paths {
        let parts = template.split('/');
        let parts = parts.map(|part| if part.starts_with('{') { "1" } else { part });
        let path = parts.collect::<Vec<_>>().join("/");
        for method in ["GET", "POST", "PUT", "DELETE", "PATCH"] {
            let is_documented = item.get(method.to_lowercase()).is_some();
            assert_eq!(
                is_routed(method, &path),
                is_documented,
                "{method} {template}"
            );
        }
    }
}
