//! The request that carries a session's life, on real servers (rule R87). Each request goes to the next server.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use folkmoot_e2e::{Cluster, Process, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};

use super::sessions::{LONG_MS, Session, repeat, with_lock};
use super::support::{Http, cluster};

const SYNC: &str = "/v1/session/sync";

/// A client that follows the manual, one request at a time.
struct Client {
    servers: Vec<Http>,
    version: u64,
    /// The last response.
    response: Value,
    wishes: BTreeMap<u64, Value>,
    /// The keys of all news for each wish.
    news: BTreeMap<u64, Value>,
    watches: Vec<Value>,
}

impl Client {
    fn open(cluster: &Cluster) -> Self {
        Self::in_session(cluster, Session::open(&Http::of(cluster, 1), LONG_MS))
    }

    fn in_session(cluster: &Cluster, mut session: Session) -> Self {
        let at = |id| {
            session.server = Http::of(cluster, id);
            session.http()
        };
        Self {
            servers: cluster.running().into_iter().map(at).collect(),
            version: 0,
            response: json!({"answered": 0, "seen": 0}),
            wishes: BTreeMap::new(),
            news: BTreeMap::new(),
            watches: Vec::new(),
        }
    }

    fn number(&mut self, id: u64) {
        self.version += 1;
        self.wishes.get_mut(&id).unwrap()["version"] = self.version.into();
    }

    fn add(&mut self, kind: &str, subject: Value) -> u64 {
        let id = self.version + 1;
        self.wishes.insert(id, json!({"id": id, kind: subject}));
        self.number(id);
        id
    }

    fn lock(&mut self, argument: Value) -> u64 {
        self.add("hold", json!({"mount": "/locks", "argument": argument}))
    }

    fn write(&mut self, method: &str, path: &str, body: Value) -> u64 {
        self.add(
            "write",
            json!({"method": method, "path": path, "body": body}),
        )
    }

    fn give_up(&mut self, id: u64) {
        self.wishes.get_mut(&id).unwrap()["wanted"] = false.into();
    }

    fn request(&self, wait_ms: u64) -> Value {
        json!({
            "answered": self.response["answered"], "seen": self.response["seen"], "wait_ms": wait_ms,
            "wishes": Vec::from_iter(self.wishes.values()), "watches": self.watches,
        })
    }

    /// Sends a request, and returns its response without applying it.
    fn send(&mut self, request: &Value) -> Value {
        self.servers.rotate_left(1);
        repeat(&self.servers[0], "POST", SYNC, request).ok()
    }

    fn apply(&mut self, response: Value) {
        for news in response["wishes"].as_array().unwrap() {
            let id = news["id"].as_u64().unwrap();
            self.wishes.get_mut(&id).unwrap()["mark"] = news["mark"].clone();
            for (key, value) in news.as_object().unwrap() {
                self.news.entry(id).or_default()[key] = value.clone();
            }
            if news["again"] == true {
                self.number(id);
            } else if news["forget"] == true {
                self.wishes.remove(&id);
            }
        }
        for (watch, news) in self
            .watches
            .iter_mut()
            .zip(response["watches"].as_array().unwrap())
        {
            watch["mark"] = news["mark"].clone();
        }
        self.response = response;
    }

    fn sync(&mut self) -> Value {
        let response = self.send(&self.request(200));
        self.apply(response.clone());
        response
    }

    /// Continues until the news of a wish has this value in a key, and returns that news.
    fn until(&mut self, id: u64, key: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        let look = || {
            let has_value = |it: &Self| it.news.get(&id).filter(|it| it[key] == value).cloned();
            has_value(self).or_else(|| {
                self.sync();
                None
            })
        };
        wait_until(&format!("wish {id} with {key} {value}"), look, String::new)
    }
}

#[test]
fn r87_writes_take_effect_once_and_in_order_whichever_response_is_lost() {
    let cluster = cluster(3);
    let mut client = Client::open(&cluster);
    client.write("POST", "/v1/nodes/jobs", json!({}));
    let job = |client: &mut Client, _| {
        client.write("POST", "/v1/nodes/jobs/job-", json!({"sequential": true}))
    };
    let jobs = Vec::from_iter((0..300).map(|it| job(&mut client, it)));
    let malformed = client.write("POST", "/v1/nodes/jobs", json!({"colour": "red"}));
    let read = client.write("HEAD", "/v1/nodes/jobs", json!({}));
    let refused = client.write("POST", "/v1/nodes/jobs", json!({}));
    let first = client.request(0);
    while !client.wishes.is_empty() {
        client.send(&client.request(200));
        client.sync();
    }
    let paths = Vec::from_iter(
        jobs.iter()
            .map(|id| client.news[id]["body"]["path"].as_str().unwrap()),
    );
    assert!(paths.is_sorted(), "{paths:?}");
    for (id, status, code) in [
        (malformed, 400, "bad-request"),
        (read, 400, "bad-request"),
        (refused, 409, "node-exists"),
    ] {
        let news = &client.news[&id];
        assert_eq!(news["status"], status, "{news}");
        assert_eq!(news["body"]["error"]["code"], code, "{news}");
    }

    let (zxid, _) = cluster.wait_for_agreement();
    for server in &client.servers {
        // A late copy either gets no news, or the error that its replies are gone.
        let late = server.send("POST", SYNC, first.clone());
        assert!(
            late.body["answered"] == 0 || late.body["error"]["code"] == "wrong-number",
            "{late:?}"
        );
    }
    assert!(client.sync()["lease_ms"].as_u64() >= Some(u64::from(LONG_MS) / 100 * 99));
    assert_eq!(
        cluster.wait_for_agreement().0,
        zxid,
        "a plain sync or a late one was logged"
    );
    assert_eq!(cluster.cli().children("/jobs").len(), jobs.len());

    let gap = json!({"answered": 2, "wishes": [{"id": 1, "version": 4, "write": {}}]});
    client.servers[0]
        .send("POST", SYNC, gap)
        .refused(400, "bad-request");
}

#[test]
fn r87_the_server_releases_a_grant_that_overtakes_its_cancellation_but_no_revoked_one() {
    let cluster = with_lock(cluster(3));
    let [mut holder, mut quitter, mut heir] = [(); 3].map(|()| Client::open(&cluster));
    let held = holder.lock(json!({"name": "a"}));
    holder.until(held, "state", "held");
    let quit = quitter.lock(json!({"name": "a"}));
    quitter.until(quit, "status", 202);
    let inherited = heir.lock(json!({"name": "a"}));
    heir.until(inherited, "status", 202);

    holder.give_up(held);
    assert_eq!(holder.until(held, "forget", true)["status"], 200);
    quitter.give_up(quit);
    quitter.number(quit);
    quitter.until(quit, "forget", true);
    let token = heir.until(inherited, "state", "held")["body"]["reply"]["token"].clone();

    let revoke =
        json!({"operation": "revoke", "argument": {"path": "/locks/holders/a", "token": token}});
    let revocation = holder.write("POST", "/v1/call/folkmoot", revoke);
    assert_eq!(holder.until(revocation, "forget", true)["status"], 200);
    heir.until(inherited, "state", "revoked");
    let tried = holder.lock(json!({"name": "a", "wait_ms": 0}));
    assert_eq!(
        holder.until(tried, "state", "ended")["body"]["error"]["code"],
        "held"
    );
    cluster.cli().run_ok(&["delete", "/locks/holders/a"]);
    heir.until(inherited, "state", "lost");
}

#[test]
fn r87_a_snapshot_in_pages_is_exact_although_its_nodes_change() {
    let cluster = cluster(3);
    let mut client = Client::open(&cluster);
    let mut expected = BTreeMap::from([("/big".to_owned(), String::new())]);
    client.write("POST", "/v1/nodes/big", json!({}));
    let mut put = |client: &mut Client, number: usize, data: Option<String>| {
        let path = format!("/big/{number:03}");
        let route = format!("/v1/nodes{path}");
        match data {
            Some(data) => {
                client.write(
                    "PUT",
                    &format!("{route}?create=true"),
                    json!({"data": data}),
                );
                expected.insert(path, data);
            }
            None => {
                client.write("DELETE", &route, Value::Null);
                expected.remove(&path);
            }
        }
    };
    for number in 0..100 {
        put(&mut client, number, Some("v".repeat(20_000)));
    }
    client.until(client.version, "forget", true);

    let watch =
        json!({"id": 1, "path": "/big", "scope": "recursive", "data": true, "snapshot": true});
    client.watches.push(watch);
    let mut writer = Client::open(&cluster);
    let mut copy = BTreeMap::new();
    let mut parts = 0;
    loop {
        let response = client.sync();
        assert!(response.to_string().len() < 400_000);
        let snapshot = &response["watches"][0]["snapshot"];
        for change in snapshot["changes"].as_array().into_iter().flatten() {
            let path = change["path"].as_str().unwrap().to_owned();
            match change["data"]
                .as_str()
                .filter(|_| change["change"] != "deleted")
            {
                Some(data) => copy.insert(path, data.to_owned()),
                None => copy.remove(&path),
            };
        }
        parts += usize::from(snapshot.is_object());
        if snapshot["last"] == true {
            break;
        }
        if snapshot["first"] == true {
            put(&mut writer, 0, None);
            put(&mut writer, 1, Some("early".to_owned()));
            put(&mut writer, 99, Some("late".to_owned()));
            writer.until(writer.version, "forget", true);
            cluster.wait_for_agreement();
        }
    }
    assert!(
        parts > 5 && copy == expected,
        "{parts} parts have {:?}",
        copy.keys()
    );
}

#[test]
fn r87_a_member_gets_only_the_differences_in_its_partitions() {
    let cluster = cluster(3);
    cluster
        .cli()
        .run_ok(&["partition", "create", "shards", "--ranges", "64"]);
    let mut client = Client::open(&cluster);
    let member =
        json!({"group": "shards", "member": "a", "spec": {"address": "a:1"}, "partitions": true});
    let id = client.add("member", member.clone());
    let mut listed = BTreeMap::new();
    let mut ready = std::collections::BTreeSet::new();
    let owns_all = || {
        let response = client.sync();
        let partitions = &response["wishes"][0]["partitions"];
        if partitions["complete"] == true {
            listed.clear();
        }
        for task in partitions["changed"].as_array().into_iter().flatten() {
            listed.insert(task["partition"].to_string(), task["state"].clone());
            if task["state"] == "prepare" && ready.insert(task.to_string()) {
                let report =
                    json!({"ready": [{"partition": task["partition"], "move": task["move"]}]});
                client.write("POST", "/v1/groups/shards/members/a/report", report);
            }
        }
        (listed.values().filter(|it| *it == "own").count() == 64).then_some(())
    };
    wait_until("all partitions", owns_all, String::new);
    // All servers have the present list before it changes.
    for _ in cluster.running() {
        client.sync();
    }
    cluster.cli().run_ok(&["partition", "split", "shards", "0"]);
    let has_changed = |it: &Value| it["changed"] != json!([]);
    let listing = || {
        client.sync()["wishes"][0]
            .get("partitions")
            .cloned()
            .filter(has_changed)
    };
    let partitions = wait_until("a list", listing, String::new);
    assert_eq!(partitions["complete"], false, "{partitions}");
    assert_eq!(partitions["removed"], json!([0]));
    assert_eq!(partitions["changed"].as_array().unwrap().len(), 2);

    let first = client.news[&id]["incarnation"].as_u64();
    let next = client.add("member", member);
    client.sync();
    client.give_up(id);
    assert!(client.until(next, "state", "held")["incarnation"].as_u64() > first);
    assert_eq!(
        cluster.cli().children("/folkmoot/groups/shards/live"),
        ["a"]
    );
}

#[test]
fn a_session_can_take_a_lock_over_http_2() {
    if !available(Need::CurlWithHttp2) {
        return;
    }
    let cluster = with_lock(cluster(1));
    let session = Session::open(&Http::of(&cluster, 1), LONG_MS);
    let mut client = Client::in_session(&cluster, session.clone());
    let id = client.lock(json!({"name": "a"}));
    let mut curl = Command::new("curl");
    curl.args(["-q", "-s", "--noproxy", "*", "--http2-prior-knowledge"]);
    curl.args(["--write-out", "\n%{http_version}"]);
    curl.args(["-H", "content-type: application/json"]);
    curl.args(["-H", &format!("folkmoot-session: {}", session.header)]);
    curl.args(["--data", &client.request(20_000).to_string()]);
    let ran = Process::start(curl.arg(cluster.url(1) + SYNC)).end();
    let ran = ran.succeeded();
    let (body, version) = ran.stdout.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(version, "2");
    client.apply(serde_json::from_str(body).unwrap());
    assert_eq!(client.response["answered"], 1);
    client.until(id, "state", "held");
}

#[test]
fn the_client_of_the_manual_survives_the_death_of_the_leader() {
    if !available(Need::Python) {
        return;
    }
    let mut cluster = with_lock(cluster(3));
    let leader = cluster.leader();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/http-client");
    let urls = [0, 1, 2].map(|step| cluster.url((leader + step - 1) % 3 + 1));
    let mut python = Command::new("python3");
    python.arg("-B").arg(folder.join("check.py")).args(urls);
    let check = Process::start(python.env("no_proxy", "127.0.0.1"));
    check.line("a third turn", |line| line.contains("turn 2"));
    cluster.kill(leader);
    assert_eq!(check.end().succeeded().stdout.lines().count(), 6 * 25);
}
