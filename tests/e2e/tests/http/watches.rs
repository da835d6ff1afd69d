//! Watches as server-sent events.

use folkmoot_e2e::{Cluster, PATIENCE, Signal, wait_until};
use serde_json::{Value, json};

use super::support::{Http, RUNTIME, cluster, token};
use crate::rights::apply;

struct Stream {
    response: reqwest::Response,
    unread: Vec<u8>,
}

#[derive(Debug, Default)]
struct Event {
    name: String,
    id: Option<u64>,
    data: Value,
}

impl Stream {
    /// Begins a watch, and repeats that while the server has no leader.
    fn open(http: &Http, watch: &str) -> Self {
        Self::at(http, &format!("/v1/watch/{watch}"))
    }

    fn at(http: &Http, path: &str) -> Self {
        let attempt = || {
            let request = http.request("GET", path, &Value::Null);
            let response = RUNTIME.block_on(async { request.timeout(PATIENCE).send().await });
            let response = response.unwrap();
            if response.status() != 503 {
                return Some(response);
            }
            let text = RUNTIME.block_on(response.text()).unwrap();
            let lacks_leader = text.contains(r#""no-leader""#) || text.contains("reach a leader");
            assert!(lacks_leader, "{text}");
            None
        };
        let response = wait_until("a watch", attempt, String::new);
        assert_eq!(
            response.headers()["content-type"],
            "text/event-stream",
            "{response:?}"
        );
        Self {
            response,
            unread: Vec::new(),
        }
    }

    fn line(&mut self) -> Option<String> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..]
                .iter()
                .position(|byte| *byte == b'\n')
            {
                let line = self.unread.drain(..=searched + end).collect();
                return Some(String::from_utf8(line).unwrap());
            }
            searched = self.unread.len();
            let chunk = RUNTIME.block_on(self.response.chunk()).ok()??;
            self.unread.extend_from_slice(&chunk);
        }
    }

    /// Returns the events until the end, without progress.
    fn rest(self) -> Vec<Event> {
        self.filter(|event| event.name != "progress").collect()
    }
}

impl Iterator for Stream {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        let mut event = Event::default();
        loop {
            match self.line()?.trim_end().split_once(": ") {
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("id", id)) => event.id = Some(id.parse().unwrap()),
                Some(("data", data)) => event.data = serde_json::from_str(data).unwrap(),
                None if event.name.is_empty() => {}
                None => return Some(event),
                Some(other) => panic!("unknown field {other:?}"),
            }
        }
    }
}

fn write(http: &Http, method: &str, path: &str, data: &str) -> u64 {
    let written = http.send(method, &format!("/v1/nodes/{path}"), json!({"data": data}));
    written.ok()["zxid"].as_u64().unwrap()
}

fn ids(events: &[Event]) -> Vec<u64> {
    let transactions = events.iter().filter(|event| event.name == "transaction");
    transactions.map(|event| event.id.unwrap()).collect()
}

fn wait_for_watches(cluster: &Cluster, count: usize) {
    let list = || cluster.cli().ask(&["session", "list"]).to_string();
    let is_right = || (list().matches("HTTP watch").count() == count).then_some(());
    wait_until("the sessions of watches", is_right, list);
}

#[test]
fn a_watch_resumes_on_a_server_that_is_behind_and_ends_on_one_that_is_cut_off() {
    let mut cluster = cluster(3);
    let leader = cluster.leader();
    let (first, behind) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let writer = Http::of(&cluster, leader);
    let mut stream = Stream::open(&Http::of(&cluster, first), "a");
    let mut written = vec![write(&writer, "POST", "a", "")];
    cluster.process(behind).signal(Signal::STOP);
    written.extend((0..20).map(|_| write(&writer, "PUT", "a", "")));
    let mut seen = Vec::new();
    while ids(&seen).len() < 10 {
        seen.push(stream.next().unwrap());
    }
    cluster.kill(first);
    cluster.process(behind).signal(Signal::CONT);
    let other = Http::of(&cluster, behind);
    let resuming = other.with("last-event-id", seen.last().unwrap().id.unwrap());
    let resumed = Stream::open(&resuming, "a?from=1&snapshot=true&count=31");
    written.extend((0..20).map(|_| write(&other, "PUT", "a", "")));
    seen.extend(resumed.rest());
    assert_eq!(ids(&seen), written);
    assert_eq!(seen.last().unwrap().data, json!({}));

    let stream = Stream::open(&other, "a");
    let of_map = "/v1/groups/g/map/events";
    let map = Stream::at(&other, of_map);
    cluster.kill(leader);
    // The server has a copy of the map, which may be outdated by now.
    let late = other.request("GET", of_map, &Value::Null);
    let late = RUNTIME.spawn(async { late.send().await });
    let request = other.request("PUT", "/v1/nodes/a", &json!({"data": "lost"}));
    let lost = RUNTIME.spawn(async { request.send().await?.text().await });
    // The write stays without a reply, and must not delay the reads that share its session.
    for _ in 0..20 {
        assert_eq!(other.get("/v1/nodes/a?stale=true").ok()["data"], "");
    }
    assert!(!lost.is_finished());
    other.get("/v1/nodes/a").refused(503, "no-answer");
    let lost: Value = serde_json::from_str(&RUNTIME.block_on(lost).unwrap().unwrap()).unwrap();
    let flags = (
        &lost["error"]["outcome_unknown"],
        &lost["error"]["retryable"],
    );
    assert_eq!(flags, (&json!(true), &json!(false)), "{lost}");
    let end = stream.rest().pop().unwrap();
    assert_eq!(end.data["error"]["retryable"], true, "{end:?}");
    let end = map.rest().pop().unwrap();
    assert_eq!(end.data["error"]["code"], "no-leader", "{end:?}");
    assert_eq!(RUNTIME.block_on(late).unwrap().unwrap().status(), 503);
}

#[test]
fn snapshots_and_large_transactions_are_whole_and_a_slow_reader_skips_nothing() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let created = write(&http, "POST", "a", "");
    let stream = Stream::open(&http, "a?scope=children&data=true&count=1");
    let value = "x".repeat(50_000);
    let create = |name| json!({"op": "create", "path": format!("/a/{name}"), "data": value});
    let operations: Vec<_> = (0..5).map(create).collect();
    let zxid = http
        .send("POST", "/v1/multi", json!({"operations": operations}))
        .ok()["zxid"]
        .take();
    let change = |name, kind| json!({"path": format!("/a/{name}"), "change": kind, "version": 0, "data": value});
    let changes: Vec<_> = (0..5).map(|name| change(name, "created")).collect();
    assert!(stream.rest()[0].data == json!({"zxid": zxid, "changes": changes}));

    let mut chunks =
        Stream::open(&http, "a?scope=recursive&data=true&snapshot=true&count=0").rest();
    assert_eq!(chunks.pop().unwrap().name, "end");
    assert!(chunks.len() > 1);
    for (place, chunk) in chunks.iter().enumerate() {
        let is_last = place + 1 == chunks.len();
        assert_eq!(chunk.data["first"], place == 0);
        assert_eq!(
            (chunk.data["last"] == true, chunk.id.is_some()),
            (is_last, is_last)
        );
    }
    let nodes = chunks
        .iter()
        .flat_map(|chunk| chunk.data["changes"].as_array().unwrap());
    assert!(
        nodes
            .skip(1)
            .cloned()
            .eq((0..5).map(|name| change(name, "is")))
    );
    assert_eq!(Stream::open(&http, "a?duration_ms=1").rest().len(), 1);

    // These exceed the buffers of the sockets and of the kernel, and the kernel's history.
    let slow = Stream::open(&http, "a?data=true");
    let value = "x".repeat(1 << 20);
    let written: Vec<_> = (0..20).map(|_| write(&http, "PUT", "a", &value)).collect();
    let events = slow.rest();
    let seen = ids(&events);
    assert!(
        seen.len() < written.len() && written.starts_with(&seen),
        "{seen:?}"
    );
    assert_eq!(events.last().unwrap().data["error"]["retryable"], true);
    for from in [created, u64::MAX] {
        http.get(&format!("/v1/watch/a?from={from}"))
            .refused(410, "compacted");
    }
    http.with("last-event-id", "x")
        .get("/v1/watch/a")
        .refused(400, "bad-request");
}

#[test]
fn a_watch_ends_with_its_reader_its_right_or_its_token() {
    const ROLE: &str = "[role.app]\nmembers = ['app']\nread = ['/a', '/b']";
    let cluster = cluster(1);
    apply(&cluster, ROLE);
    let token = token(&cluster, "app");
    let app = Http::of(&cluster, 1).with_token(&token);
    let [gone, a, mut b] = ["a", "a", "b"].map(|path| Stream::open(&app, path));
    wait_for_watches(&cluster, 3);
    drop(gone);
    // The client closes its connection only while its runtime runs.
    app.get("/v1/whoami").ok();
    wait_for_watches(&cluster, 2);

    apply(&cluster, &ROLE.replace("'/a', ", ""));
    let admin = Http::of(&cluster, 1);
    write(&admin, "POST", "a", "");
    let visible = write(&admin, "POST", "b", "");
    assert_eq!(
        b.find(|event| event.name != "progress").unwrap().id,
        Some(visible)
    );
    cluster.cli().run_ok(&["auth", "revoke", &token]);
    write(&admin, "PUT", "b", "");
    for stream in [a, b] {
        let events = stream.rest();
        assert_eq!(events.len(), 1, "{events:?}");
        assert_eq!(
            events[0].data["error"]["code"], "access-denied",
            "{events:?}"
        );
    }
}

#[test]
fn a_snapshot_has_the_stats_on_request() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let created = write(&http, "POST", "a", "one");
    let changed = write(&http, "PUT", "a", "three");
    let node = |query: &str| {
        let events = Stream::open(&http, &format!("a?snapshot=true&count=0{query}")).rest();
        events[0].data["changes"][0].clone()
    };
    assert_eq!(node("").get("stat"), None);
    let stat = &node("&stat=true")["stat"];
    let found = json!([stat["czxid"], stat["mzxid"], stat["data_length"]]);
    assert_eq!(found, json!([created, changed, 5]));
}

#[test]
fn a_server_that_stops_ends_its_watches_and_closes_their_sessions() {
    let mut cluster = cluster(3);
    let stream = Stream::open(&Http::of(&cluster, 1), "a");
    wait_for_watches(&cluster, 1);
    let _ = cluster.stop(1);
    let end = stream.rest().pop().unwrap();
    assert_eq!(end.data["error"]["retryable"], true, "{end:?}");
    assert_eq!(end.name, "end");
    let message = end.data["error"]["message"].to_string();
    assert!(message.contains("the server is stopping"), "{message}");
    let list = cluster.cli_of(2).ask(&["session", "list"]).to_string();
    assert!(!list.contains("HTTP watch"), "{list}");
}
