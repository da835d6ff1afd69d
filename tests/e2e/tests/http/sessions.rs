//! The sessions of HTTP clients, on real servers.

use std::collections::BTreeMap;

use folkmoot_e2e::{Cluster, wait_until};
use serde_json::{Value, json};

use super::support::{Answer, Http, cluster, token};
use crate::rights::apply;

/// A timeout after which no session of a test expires.
pub(super) const LONG_MS: u32 = 120_000;

/// A session at one server.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) server: Http,
    pub(super) header: String,
    id: u64,
    pub(super) next: u64,
}

impl Session {
    pub(super) fn open(server: &Http, timeout_ms: u32) -> Self {
        let body = json!({"timeout_ms": timeout_ms});
        let opened = repeat(server, "POST", "/v1/sessions", &body).ok();
        Self {
            server: server.clone(),
            header: opened["session"].as_str().unwrap().to_owned(),
            id: opened["id"].as_u64().unwrap(),
            next: opened["next_request"].as_u64().unwrap(),
        }
    }

    pub(super) fn http(&self) -> Http {
        self.server.with("folkmoot-session", &self.header)
    }

    pub(super) fn send(&self, method: &str, path: &str) -> Answer {
        repeat(&self.http(), method, path, &Value::Null)
    }

    fn write_as(&self, number: u64, method: &str, path: &str, body: Value) -> Answer {
        let http = self.http().with("folkmoot-request", number);
        repeat(&http, method, path, &body)
    }

    /// Writes with the next number.
    pub(super) fn write(&mut self, method: &str, path: &str, body: Value) -> Answer {
        let answer = self.write_as(self.next, method, path, body);
        self.next += 1;
        let next = answer.headers.get("folkmoot-next-request");
        assert_eq!(next, Some(&self.next.into()), "{answer:?}");
        answer
    }

    pub(super) fn lock(&mut self, operation: &str, argument: Value) -> Answer {
        let call = json!({"operation": operation, "argument": argument});
        self.write("POST", "/v1/call/locks", call)
    }

    /// Begins to wait for the lock, and returns the path of the wait.
    fn queue(&mut self) -> String {
        let waiting = self.lock("acquire", json!({"name": "a"}));
        assert_eq!(waiting.status, 202, "{waiting:?}");
        format!("/v1/session/waits/{}", waiting.body["wait"])
    }

    pub(super) fn heartbeat(&self, body: Value) -> Value {
        repeat(&self.http(), "POST", "/v1/session/heartbeat", &body).ok()
    }
}

/// Repeats a request while the server cannot serve it.
pub(super) fn repeat(http: &Http, method: &str, path: &str, body: &Value) -> Answer {
    let is_final = |answer: &Answer| {
        answer.status != 503 || answer.headers.contains_key("folkmoot-next-request")
    };
    let look = || Some(http.send(method, path, body.clone())).filter(is_final);
    wait_until("an answer", look, || format!("{method} {path}"))
}

pub(super) fn with_lock(cluster: Cluster) -> Cluster {
    cluster.cli().install("lock");
    cluster.cli().run_ok(&["mount", "add", "/locks", "lock"]);
    cluster
}

#[test]
fn r58_a_write_takes_effect_once_and_a_wait_survives_the_death_of_its_server() {
    let mut cluster = with_lock(cluster(3));
    let first = cluster.leader();
    let [second, third] = [1, 2].map(|step| Http::of(&cluster, (first + step - 1) % 3 + 1));
    let mut holder = Session::open(&third, LONG_MS);
    let grant = holder.lock("acquire", json!({"name": "a"})).ok();
    let mut waiter = Session::open(&Http::of(&cluster, first), LONG_MS);
    let wait = waiter.queue();
    waiter.write("POST", "/v1/nodes/jobs", json!({})).ok();
    let (job, body) = ("/v1/nodes/jobs/job-", json!({"sequential": true}));
    let number = waiter.next;
    let created = waiter.write("POST", job, body.clone()).ok();
    let again = |at: &Session, number| at.write_as(number, "POST", job, body.clone());
    assert_eq!(again(&waiter, number).ok(), created);
    let other = waiter.write_as(number, "POST", "/v1/nodes/other", json!({}));
    other.refused(409, "number-reused");

    cluster.kill(first);
    for server in [&second, &third, &second] {
        waiter.server = server.clone();
        assert_eq!(again(&waiter, number).ok(), created);
    }
    for wrong in [number - 1, number + 2] {
        let error = again(&waiter, wrong).refused(409, "wrong-number");
        assert_eq!(error["next_request"], number + 1);
    }
    assert_eq!(cluster.cli().children("/jobs").len(), 1);

    assert_eq!(waiter.send("GET", &format!("{wait}?wait_ms=0")).status, 202);
    holder.lock("release", grant["reply"].clone()).ok();
    let granted = waiter.send("GET", &wait).ok();
    assert!(granted["reply"]["token"].as_u64() > grant["reply"]["token"].as_u64());
    waiter.server = third;
    assert_eq!(waiter.send("GET", &wait).ok(), granted);
    let late = waiter.write("POST", &format!("{wait}/cancel"), Value::Null);
    assert_eq!(late.ok()["cancelled"], false);

    waiter.server = second.clone();
    let waits = json!({"waits": [wait.rsplit('/').next().unwrap().parse::<u64>().unwrap()]});
    waiter.write("POST", "/v1/session/acknowledge", waits).ok();
    waiter.send("GET", &wait).refused(404, "unknown-wait");
    waiter.server = holder.server.clone();
    waiter.send("GET", &wait).refused(404, "unknown-wait");

    let wait = holder.queue();
    let cancelled = holder.write("POST", &format!("{wait}/cancel"), Value::Null);
    assert_eq!(cancelled.ok()["cancelled"], true);
    let result = holder.send("GET", &wait);
    assert!(result.headers.contains_key("folkmoot-wait-ended"));
    result.refused(409, "wait-cancelled");

    waiter.send("DELETE", "/v1/session").ok();
    waiter.server = second;
    waiter.send("DELETE", "/v1/session").ok();
    let ended = again(&waiter, waiter.next).refused(410, "session-ended");
    assert_eq!(ended["outcome_unknown"], true);
    assert_eq!(cluster.cli().children("/locks/holders").len(), 0);
}

#[test]
fn r58_a_server_behind_its_client_reports_no_grant_as_lost() {
    let cluster = with_lock(cluster(1));
    let mut holder = Session::open(&Http::of(&cluster, 1), 30_000);
    let granted = holder.lock("acquire", json!({"name": "a"}));
    let zxid = granted.body["zxid"].as_u64().unwrap();
    assert_eq!(granted.headers.get("folkmoot-seen"), Some(&zxid.into()));
    let grants = json!([{"path": "/locks/holders/b", "token": zxid}]);
    for (seen, lost) in [(zxid, &grants), (zxid + 1_000, &json!([]))] {
        let http = holder.http().with("folkmoot-seen", seen);
        let renewed = repeat(
            &http,
            "POST",
            "/v1/session/heartbeat",
            &json!({"grants": grants}),
        );
        assert!(renewed.headers.contains_key("folkmoot-seen"));
        assert_eq!(&renewed.ok()["lost"], lost);
    }
}

#[test]
fn r58_a_session_lives_only_by_the_heartbeats_of_its_client() {
    let cluster = with_lock(cluster(1));
    let http = Http::of(&cluster, 1);
    let mut holder = Session::open(&http, LONG_MS);
    let token = holder.lock("acquire", json!({"name": "a"})).ok()["reply"]["token"].clone();
    let grants = json!([{"path": "/locks/holders/a", "token": token}]);
    let asked = json!({"grants": grants});
    let lease = json!({
        "lease_ms": 118_800, "jeopardy_ms": 80_000, "next_ms": 24_000,
        "revoked": [], "lost": [], "members": [],
    });
    assert_eq!(holder.heartbeat(asked.clone()), lease);
    let revoke = json!({"operation": "revoke", "argument": grants[0]});
    let mut operator = Session::open(&http, LONG_MS);
    operator.write("POST", "/v1/call/folkmoot", revoke).ok();
    assert_eq!(holder.heartbeat(asked.clone())["revoked"], grants);

    // The session that beats is older, and so would expire first.
    let beating = Session::open(&http, 10_000);
    let mut silent = Session::open(&http, 10_000);
    let wait = format!("{}?wait_ms=100", silent.queue());
    let look = || {
        beating.heartbeat(json!({}));
        Some(silent.send("GET", &wait)).filter(|answer| answer.status != 202)
    };
    wait_until("the expiry", look, String::new);
    let late = silent.send("POST", "/v1/session/heartbeat");
    late.refused(410, "session-ended");
    beating.heartbeat(json!({}));

    cluster.cli().run_ok(&["delete", "/locks/holders/a"]);
    assert_eq!(holder.heartbeat(asked)["lost"], grants);
}

#[test]
fn a_session_needs_its_secret_and_its_identity() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let open = |body| http.send("POST", "/v1/sessions", body);
    let chosen = json!({"secret": "7a".repeat(32), "timeout_ms": LONG_MS, "program": "job"});
    let opened = open(chosen.clone()).ok();
    assert_eq!(open(chosen).ok(), opened);
    let shown = cluster
        .cli()
        .text(&["session", "show", &opened["id"].to_string()]);
    assert!(
        shown.contains("job") && shown.contains("127.0.0.1"),
        "{shown}"
    );
    open(json!({"secret": "7a"})).refused(400, "bad-request");
    open(json!({"timeout_ms": 1})).refused(400, "bad-timeout");

    apply(
        &cluster,
        "[role.app]
members = ['app/*']
write = ['/app']
",
    );
    let [one, other] = ["app/one", "app/other"].map(|name| http.with_token(&token(&cluster, name)));
    let mut own = Session::open(&one, LONG_MS);
    let create = |session: &Session| session.write_as(1, "POST", "/v1/nodes/app", json!({}));
    let created = own.write("POST", "/v1/nodes/app", json!({})).ok();
    let mut guessed = own.clone();
    guessed.header = format!("{}.{}", own.id, "00".repeat(32));
    let mut foreign = own.clone();
    foreign.server = other;
    for stranger in [guessed, foreign] {
        create(&stranger).refused(403, "wrong-secret");
        let close = stranger.send("DELETE", "/v1/session");
        close.refused(403, "wrong-secret");
    }
    assert_eq!(create(&own).ok(), created);
    let denied = own.write("POST", "/v1/nodes/private", json!({}));
    denied.refused(403, "access-denied");
    let named = json!({"members": [{"group": "private", "member": "a"}]});
    assert_eq!(own.heartbeat(named)["members"][0]["state"], "refused");
    for half in [own.http(), one.with("folkmoot-request", 3)] {
        let write = half.send("PUT", "/v1/nodes/app", json!({"data": "x"}));
        write.refused(400, "bad-request");
    }
}

/// A member of the group `shards`.
struct Worker {
    session: Session,
    id: &'static str,
    /// The tokens of the partitions that it serves.
    owned: BTreeMap<u64, u64>,
}

impl Worker {
    fn join(server: &Http, id: &'static str) -> Self {
        let mut worker = Self {
            session: Session::open(server, LONG_MS),
            id,
            owned: BTreeMap::new(),
        };
        worker.write("PUT", "", json!({"address": id}));
        worker
    }

    fn path(&self, end: &str) -> String {
        format!("/v1/groups/shards/members/{}{end}", self.id)
    }

    fn write(&mut self, method: &str, end: &str, body: Value) -> Value {
        self.session.write(method, &self.path(end), body).ok()
    }

    fn membership(&self) -> Value {
        let named = json!({"members": [{"group": "shards", "member": self.id}]});
        self.session.heartbeat(named)["members"][0].take()
    }

    /// Sends a heartbeat, and does what its response asks for.
    fn step(&mut self) {
        let membership = self.membership();
        let Some(partitions) = membership["partitions"].as_array() else {
            return assert_eq!(membership["state"], "unknown");
        };
        assert_eq!(membership["idle"], json!([]));
        self.owned.clear();
        for listed in partitions {
            let mut report = json!({"partition": listed["partition"], "move": listed["move"]});
            let number = |key: &str| listed[key].as_u64().unwrap();
            match listed["state"].as_str().unwrap() {
                "own" => _ = self.owned.insert(number("partition"), number("token")),
                "prepare" => _ = self.write("POST", "/report", json!({"ready": [report]})),
                "release" => {
                    report["token"] = listed["token"].clone();
                    self.write("POST", "/report", json!({"released": [report]}));
                }
                state => assert_eq!(state, "follow"),
            }
        }
    }

    fn guarded_write(&mut self, token: u64) -> Answer {
        let guard = json!({"path": "/folkmoot/groups/shards/owners/0", "token": token});
        let body = json!({"sequential": true, "guards": [guard]});
        self.session.write("POST", "/v1/nodes/row-", body)
    }
}

#[test]
fn two_members_hand_over_their_partitions() {
    let cluster = cluster(3);
    let [one, two, three] = [1, 2, 3].map(|id| Http::of(&cluster, id));
    let create = ["partition", "create", "shards", "--ranges", "4"];
    let mut a = Worker::join(&one, "a");
    let look = || Some(a.membership()).filter(|it| it["state"] == "listed");
    let without_map = wait_until("the first list", look, String::new);
    assert_eq!(without_map.get("idle"), None);
    cluster.cli().run_ok(&create);
    let look = || {
        a.step();
        (a.owned.len() == 4).then(|| a.owned.clone())
    };
    let before = wait_until("the first owner", look, String::new);
    a.guarded_write(before[&0]).ok();
    let loads = json!({"loads": [{"partition": 0, "token": before[&0], "load": 5}]});
    repeat(&a.session.http(), "POST", &a.path("/loads"), &loads).ok();
    let sample = json!({"hash": "0000000000000007", "weight": 1, "before": 0});
    let samples = json!({"ranges": [{"partition": 0, "token": before[&0], "samples": [sample]}]});
    repeat(&a.session.http(), "POST", &a.path("/samples"), &samples).ok();

    let mut b = Worker::join(&two, "b");
    b.write("POST", "/health", json!({"healthy": true}));
    let named = json!({"members": [{"group": "shards", "member": "a"}]});
    assert_eq!(b.session.heartbeat(named)["members"][0]["state"], "gone");
    repeat(&three, "POST", &a.path("/drain"), &Value::Null).ok();
    a.session.server = three;
    // Force would take a whole timeout, so only the reports of `a` can complete the moves in time.
    let look = || {
        b.step();
        let is_shared = |partition| a.owned.contains_key(partition);
        assert!(!b.owned.keys().any(is_shared), "{:?}", (&a.owned, &b.owned));
        a.step();
        (b.owned.len() == 4).then_some(())
    };
    wait_until("the second owner", look, String::new);
    a.guarded_write(before[&0]).refused(409, "guard-failed");
    b.guarded_write(b.owned[&0]).ok();

    a.write("DELETE", "", Value::Null);
    assert_eq!(a.membership()["state"], "gone");
}
