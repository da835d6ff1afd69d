//! Reads of several nodes as of one zxid.

use std::collections::BTreeSet;

use folkmoot_e2e::{PATIENCE, wait_until};
use serde_json::{Value, json};

use super::support::{Http, RUNTIME, cluster, token};
use crate::rights::apply;

fn put_all(http: &Http, paths: &[impl AsRef<str>], data: &str) -> Value {
    let put = |path: &str| json!({"op": "put", "path": path, "data": data, "parents": true});
    let operations = Vec::from_iter(paths.iter().map(|path| put(path.as_ref())));
    let body = json!({"operations": operations});
    http.send("POST", "/v1/multi", body).ok()
}

fn texts<'a>(read: &'a Value, key: &str) -> Vec<&'a str> {
    let nodes = read["nodes"].as_array().unwrap().iter();
    nodes.filter_map(|node| node[key].as_str()).collect()
}

/// Returns the number of sessions, apart from the shared one.
fn sessions(http: &Http) -> usize {
    let listed = http.get("/v1/sessions").ok();
    listed["sessions"].as_array().unwrap().len()
}

#[test]
fn a_small_read_selects_its_nodes_and_opens_no_session() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let value = "v".repeat(2000);
    let zxid = put_all(&http, &["/t/a/x", "/t/a-b", "/t/b"], &value)["zxid"].clone();
    for (query, paths, is_truncated) in [
        ("t", "/t /t/a /t/a/x /t/a-b /t/b", false),
        ("t?recursive=false", "/t /t/a /t/a-b /t/b", false),
        ("t?prefix=a&stale=true", "/t/a /t/a/x /t/a-b", false),
        ("t?after=/t/a&limit=2", "/t/a/x /t/a-b", true),
        ("t?limit=0", "", true),
        ("missing", "", false),
    ] {
        let read = http.get(&format!("/v1/tree/{query}")).ok();
        assert_eq!(texts(&read, "path").join(" "), paths, "{query}");
        assert_eq!(read["truncated"], is_truncated, "{query}");
        // The opening of a session would have a zxid.
        assert_eq!(read["zxid"], zxid, "{query}");
    }
    assert!(texts(&http.get("/v1/tree/t?data=false").ok(), "data").is_empty());

    let read = |paths: Value| http.send("POST", "/v1/read", json!({"paths": paths}));
    let mut node = http.get("/v1/nodes/t/b").ok();
    node.as_object_mut().unwrap().remove("zxid");
    assert_eq!(node["data"], value);
    let expected = json!({"zxid": zxid, "nodes": [node], "truncated": false});
    assert_eq!(read(json!(["/t/b", "/t/c", "/t/b"])).ok(), expected);
    read(json!(["t"])).refused(400, "bad-path");
    read(json!(vec!["/t"; 16_385])).refused(413, "too-large");
    http.get("/v1/tree/t?after=b").refused(400, "bad-path");
    http.get("/v1/tree/t?limit=-1").refused(400, "bad-request");

    for (after, children) in [("", 3), (".", 3), ("a/", 1), ("b", 0)] {
        let page = http.get(&format!("/v1/children/t?stat=true&after={after}"));
        assert_eq!(texts(&page.ok(), "name").len(), children, "{after}");
    }
    http.get("/v1/children/missing?data=true&after=a")
        .refused(404, "no-node");
}

#[test]
fn no_read_mixes_two_transactions() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let paths = Vec::from_iter((0..400).map(|number| format!("/app/k{number:03}")));
    let write = |round: usize| put_all(&http, &paths, &format!("{round:0400}"));
    write(0);
    let rights =
        "[role.pay]\nmembers = ['pay']\nread = ['/app/k000', '/app/k001/below', '/app/k399']";
    apply(&cluster, rights);
    let pay = http.with_token(&token(&cluster, "pay"));
    let reads = [
        (&http, "GET", "tree/app?prefix=k", Value::Null, 400),
        (&http, "GET", "tree/app?prefix=k0", Value::Null, 100),
        (
            &http,
            "GET",
            "tree/app?prefix=k&limit=300",
            Value::Null,
            300,
        ),
        (&http, "GET", "children/app?data=true", Value::Null, 400),
        (&http, "POST", "read", json!({"paths": paths}), 400),
        (&pay, "GET", "children/app?data=true", Value::Null, 2),
    ];
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=30 {
                write(round);
            }
        });
        for (client, method, route, body, count) in reads.iter().cycle() {
            let read = client.send(method, &format!("/v1/{route}"), body.clone());
            let read = read.ok();
            let values = texts(&read, "data");
            assert_eq!((values.len(), values[0].len()), (*count, 400), "{route}");
            assert_eq!(BTreeSet::from_iter(values).len(), 1, "{route}");
            assert_eq!(read["truncated"] == true, route.contains("limit"));
            if writer.is_finished() && *count == 2 {
                assert_eq!(read["children"], json!(["k000", "k001", "k399"]));
                assert_eq!(read["nodes"][1]["stat"]["czxid"], 0);
                break;
            }
        }
    });
}

#[test]
fn a_large_read_waits_for_its_reader_alone_and_never_ends_early_as_a_success() {
    // Far more than the buffers of the sockets take.
    const MEBIBYTES: usize = 24;
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let value = "x".repeat(1 << 20);
    for number in 0..MEBIBYTES {
        put_all(&http, &[format!("/big/{number:02}")], &value);
    }
    let grant = |path: &str| format!("[role.pay]\nmembers = ['pay']\nread = ['{path}']");
    apply(&cluster, &grant("/big"));
    let pay = http.with_token(&token(&cluster, "pay"));
    let begin = || {
        let request = pay.request("GET", "/v1/tree/big", &Value::Null);
        let response = RUNTIME.block_on(async { request.timeout(PATIENCE).send().await });
        response.unwrap().error_for_status().unwrap()
    };
    pay.get("/v1/nodes/big").ok();
    let idle = sessions(&http);
    let [slow, abandoned] = [(); 2].map(|()| begin());
    assert!(sessions(&http) >= idle + 2);

    put_all(&http, &["/big/23"], "later");
    assert_eq!(pay.get("/v1/nodes/big/23").ok()["data"], "later");
    let small = pay.get("/v1/tree/big?prefix=23").ok();
    assert_eq!(texts(&small, "data"), ["later"]);
    let whole = RUNTIME.block_on(slow.bytes()).unwrap();
    let whole: Value = serde_json::from_slice(&whole).unwrap();
    assert!(texts(&whole, "data")[1..] == vec![value.as_str(); MEBIBYTES]);

    drop(abandoned);
    // The client's runtime runs only during requests, so these also let it close that connection.
    let is_closed = || (sessions(&http) <= idle).then_some(());
    wait_until("the close of the sessions", is_closed, String::new);
    let denied = begin();
    apply(&cluster, &grant("/other"));
    assert!(RUNTIME.block_on(denied.bytes()).is_err());
}

#[test]
fn a_page_of_children_shows_a_state_that_has_existed() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let multi = |op: &str, paths: [&str; 3]| {
        let operations = paths.map(|path| json!({"op": op, "path": path}));
        let body = json!({"operations": operations});
        http.send("POST", "/v1/multi", body).ok();
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..150 {
                multi("create", ["/p", "/p/a", "/p/b"]);
                multi("delete", ["/p/b", "/p/a", "/p"]);
            }
        });
        // With a slash in `after`, the children are read by their names.
        for query in ["data=true", "stat=true&after=0/0"].iter().cycle() {
            let page = http.get(&format!("/v1/children/p?{query}"));
            match page.status {
                200 => assert_eq!(page.body["children"], json!(["a", "b"]), "{query}"),
                404 => _ = page.refused(404, "no-node"),
                _ => assert!(page.body.to_string().contains("keep changing"), "{page:?}"),
            }
            if writer.is_finished() {
                break;
            }
        }
    });
}

#[test]
fn a_long_binary_value_stays_binary_while_it_is_set_again() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let value = format!("{}ff", "00".repeat(1024));
    let put = json!({"op": "put", "path": "/p/a", "data_hex": value, "parents": true});
    let body = json!({"operations": [put]});
    let write = || http.send("POST", "/v1/multi", body.clone()).ok();
    write();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..200).for_each(|_| _ = write()));
        loop {
            let page = http.get("/v1/children/p?data=true").ok();
            assert_eq!(page["nodes"][0]["data_hex"], "00".repeat(1024));
            if writer.is_finished() {
                break;
            }
        }
    });
}
