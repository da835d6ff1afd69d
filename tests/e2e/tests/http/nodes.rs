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
        let page = http.get("/v1/children?stat=true&after=t").ok();
        for node in [&http.get("/v1/nodes/ttl").ok(), &page["nodes"][0]] {
            let changed = node["stat"]["mtime_ms"].as_u64().unwrap();
            let end = json!(ttl_ms.as_u64().map(|ms| changed + ms));
            assert_eq!((&node["ttl_ms"], &node["expires_ms"]), (&ttl_ms, &end));
        }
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
    let parents = ["/many", "/large", "/binary"];
    let mut operations = Vec::from(parents.map(|path| create(path.into(), "")));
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

    let zeros = "00".repeat(1024);
    let binary = json!({"data_hex": format!("{zeros}ff")});
    http.send("POST", "/v1/nodes/binary/a", binary).ok();
    assert_eq!(page("binary?data=true")["nodes"][0]["data_hex"], zeros);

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

    // This takes two transactions. Both need the guard, whose node leaves a gap in the first page.
    let guard = format!("/many/0007={}", node["stat"]["czxid"]);
    let path = format!("/v1/nodes/many?recursive=true&guard={guard}");
    let deleted = http.send("DELETE", &path, Value::Null);
    assert_eq!(deleted.ok()["deleted"], 1002);
    http.get("/v1/nodes/many").refused(404, "no-node");
}

#[test]
fn a_put_creates_nodes_with_their_parents_and_a_delete_removes_their_subtree() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let send = |method: &str, rest: &str, body: Value| {
        http.send(method, &format!("/v1/nodes/{rest}"), body)
    };
    let put = |rest: &str| send("PUT", rest, json!({"data": "x"}));
    let hints = |error: Value, option: &str| {
        assert!(error["hint"].to_string().contains(option), "{error}");
    };
    hints(put("a").refused(404, "no-node"), "create=true");
    hints(put("a").refused(404, "no-node"), "use POST");
    let expiring = send("PUT", "a", json!({"data": "", "ttl_ms": 60_000}));
    hints(expiring.refused(404, "no-node"), "create=true");
    for orphan in [put("a/b?create=true"), send("POST", "a/b", json!({}))] {
        hints(orphan.refused(409, "no-parent"), "parents=true");
    }
    let versioned = send("PUT", "a", json!({"data": "", "version": 0}));
    for missing in [versioned, send("DELETE", "a", Value::Null)] {
        assert_eq!(missing.refused(404, "no-node").get("hint"), None);
    }
    let guarded =
        |token: &Value| json!({"data": "", "guards": [{"path": "/a", "token": token.to_string()}]});
    send("PUT", "a/b?parents=true", guarded(&json!(1))).refused(409, "guard-failed");
    send("PUT", "a?create=true", json!({"data": "", "version": 0})).refused(400, "bad-arguments");
    put(&format!("{}z?parents=true", "a/".repeat(3000))).refused(413, "too-large");
    http.get("/v1/nodes/a").refused(404, "no-node");
    let created = put(&format!("{}z?parents=true", "a/".repeat(128))).ok();
    send("PUT", "a/b?create=true", guarded(&created["zxid"])).ok();
    let job = send("POST", "a/jobs/?parents=true", json!({"sequential": true}));
    assert_eq!(job.ok()["path"], "/a/jobs/00000000000000000000");

    let mut statuses = std::thread::scope(|scope| {
        let puts = [(); 4].map(|()| scope.spawn(|| put("a/c/d?parents=true").status));
        puts.map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 200, 201]);

    let opened = http
        .send("POST", "/v1/sessions", json!({"timeout_ms": 300_000}))
        .ok();
    let numbered = http.with("folkmoot-session", opened["session"].as_str().unwrap());
    let numbered = numbered.with("folkmoot-request", 1);
    numbered
        .send("DELETE", "/v1/nodes/a?recursive=true", Value::Null)
        .refused(400, "bad-arguments");
    for _ in 0..2 {
        let set = numbered.send("PUT", "/v1/raw/a/c/d?create=false", Value::Null);
        assert_eq!(set.ok()["version"], 4);
    }

    let delete = |rest: &str| send("DELETE", rest, Value::Null);
    hints(delete("a").refused(409, "not-empty"), "recursive=true");
    delete("?recursive=true").refused(409, "undeletable");
    delete("a?recursive=true&version=1").refused(409, "bad-version");
    delete("a?recursive=true&guard=/a=1").refused(409, "guard-failed");
    assert_eq!(delete("a?recursive=true&version=0").ok()["deleted"], 134);
    delete("a?recursive=true").refused(404, "no-node");
}

#[test]
fn binary_values_pass_raw_and_in_a_transaction_but_not_from_other_sites() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let send = |http: &Http, method: &str, path: &str, body: &[u8]| {
        let request = http.request(method, path, &Value::Null).body(body.to_vec());
        RUNTIME.block_on(async { request.timeout(PATIENCE).send().await.unwrap() })
    };
    let (path, value) = ("/v1/raw/a/b", b"<script>\xff\0".as_slice());
    let form = http.with("content-type", "application/x-www-form-urlencoded");
    let foreign = form.with("sec-fetch-site", "cross-site");
    assert_eq!(send(&foreign, "PUT", path, value).status(), 403);
    assert_eq!(send(&form, "POST", "/v1/nodes/a", b"{}").status(), 415);
    for method in ["POST", "DELETE", "TRACE"] {
        assert_eq!(send(&form, method, path, value).status(), 405, "{method}");
    }
    assert_eq!(
        send(&form, "PUT", "/v1/raw/a/b?ttl_ms=600000", value).status(),
        201
    );
    assert_eq!(
        send(&form, "PUT", "/v1/raw/a/b?version=1", b"").status(),
        409
    );
    let read = send(&http, "GET", path, b"");
    for (name, expected) in [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment"),
        ("x-content-type-options", "nosniff"),
        ("folkmoot-version", "0"),
        ("folkmoot-ttl-ms", "600000"),
    ] {
        assert_eq!(read.headers()[name], expected);
    }
    assert_eq!(RUNTIME.block_on(read.bytes()).unwrap(), value);

    let set = |path: &str| json!({"op": "set", "path": path, "data_hex": "ff".repeat(1 << 20)});
    http.send(
        "POST",
        "/v1/multi",
        json!({"operations": [set("/a"), set("/a/b")]}),
    )
    .ok();
    let read = RUNTIME.block_on(send(&http, "GET", path, b"").bytes());
    assert!(read.unwrap() == vec![0xff_u8; 1 << 20]);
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
        ("DELETE", "nodes/teams?recursive=true", Value::Null),
        ("GET", "raw/teams/shop", Value::Null),
        ("GET", "tree/teams", Value::Null),
        ("GET", "children/teams/shop?data=true", Value::Null),
        (
            "POST",
            "read",
            json!({"paths": ["/teams/pay", "/teams/shop"]}),
        ),
        ("POST", "nodes/teams/shop/a/b?parents=true", json!({})),
        ("PUT", "raw/teams/shop/a/b", Value::Null),
        ("POST", "call/teams/shop", json!({"operation": "read"})),
    ] {
        pay.send(method, &format!("/v1/{path}"), body)
            .refused(403, "access-denied");
        // A refusal leaves the shared session usable.
        pay.send("PUT", "/v1/nodes/teams/pay", json!({"data": "own"}))
            .ok();
    }
    pay.send("PUT", "/v1/raw/teams/pay/a/b", Value::Null).ok();
    let job = json!({"sequential": true});
    pay.send("POST", "/v1/nodes/teams/pay/?parents=true", job)
        .ok();
    pay.send(
        "DELETE",
        "/v1/nodes/teams/pay/a?recursive=true",
        Value::Null,
    )
    .ok();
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
