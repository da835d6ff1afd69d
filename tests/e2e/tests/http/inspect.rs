//! The routes that only look at the cluster.

use folkmoot_e2e::{Cli, PATIENCE, Process, wait_until};
use serde_json::{Value, json};

use super::support::{Http, RUNTIME, cluster, token};
use crate::rights::apply;
use crate::support::{idle_member, start_script, words};

/// Waits until the document of a route meets a condition.
fn wait_for(http: &Http, path: &str, is: impl Fn(&Value) -> bool) -> Value {
    let found = || Some(http.get(path)).filter(|it| it.status == 200 && is(&it.body));
    wait_until(path, found, || format!("{:?}", http.get(path))).body
}

/// Returns one field of each element.
fn column(list: &Value, pointer: &str) -> Value {
    let elements = list.as_array().unwrap().iter();
    let field = |element: &Value| element.pointer(pointer).cloned().unwrap_or_default();
    elements.map(field).collect()
}

/// Reads a list one element at a time.
fn one_by_one(http: &Http, path: &str, key: &str) -> Value {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let page = http.get(&format!("{path}limit=1{after}")).ok();
        all.extend(page[key].as_array().unwrap().iter().cloned());
        match &page["next"] {
            Value::Null => return all.into(),
            next => after = format!("&after={}", next.to_string().trim_matches('"')),
        }
    }
}

fn run(cli: &Cli, lines: &[&str]) {
    lines.iter().for_each(|line| cli.run_ok(&words(line)));
}

fn hold(cli: &Cli, lock: &str) -> Process {
    let holder = start_script(cli, &format!("lock {lock}"), "echo runs; exec sleep 1000");
    holder.line("the job", |line| line == "runs");
    holder
}

#[test]
fn a_lock_shows_its_holder_its_waiters_and_the_end_of_their_sessions() {
    let cluster = cluster(1);
    let (cli, http) = (cluster.cli(), Http::of(&cluster, 1));
    run(&cli, &["mount add /locks lock", "mount add /more lock"]);
    let (holder, other) = (hold(&cli, "/locks/db/x"), hold(&cli, "/locks/zz"));
    let waiters = [(); 2].map(|()| {
        let waiter = start_script(&cli, "lock /locks/db/x", "exec sleep 1000");
        waiter.note("the wait", |line| line.contains("waits"));
        waiter
    });

    let mounts = one_by_one(&http, "/v1/mounts?", "mounts");
    assert_eq!(column(&mounts, "/holders"), json!([2, 0]));
    assert_eq!(column(&mounts, "/waiting"), json!([2, 0]));
    let tables = &http.get("/v1/mounts/locks/db/x").ok()["tables"];
    let of_cli = cli.ask(&["mount", "show", "/locks/db/x"]);
    assert_eq!(column(tables, "/rows"), column(&of_cli["tables"], "/rows"));
    let (held, waiting) = (&tables[0]["rows"][0], &tables[1]["rows"]);
    assert_eq!(held["process"]["pid"], holder.id());
    let pids = waiters.each_ref().map(Process::id);
    assert_eq!(column(waiting, "/process/pid"), json!(pids));
    for path in ["/v1/mounts/locks", "/v1/mounts/locks/db/x"] {
        let first = http.get(&format!("{path}?limit=1")).ok();
        let after = first["tables"][1]["next"].as_str().unwrap();
        let query = format!(
            "limit=1&directory=queue&after={}",
            after.replace('#', "%23")
        );
        let second = &http.get(&format!("{path}?{query}")).ok()["tables"];
        assert_eq!(column(second, "/rows"), json!([[waiting[1]]]));
        assert_eq!(second[0]["next"], Value::Null);
    }

    let sessions = one_by_one(&http, "/v1/sessions?q=FOLKMOOT&", "sessions");
    let expected = [holder.id(), other.id(), pids[0], pids[1]];
    assert_eq!(column(&sessions, "/pid"), json!(expected));
    let none = http.get("/v1/sessions?identity=other").ok();
    assert_eq!(none, json!({"sessions": [], "next": null}));
    let waiter = format!("/v1/sessions/{}", waiting[0]["session"]);
    let waiter = http.get(&waiter).ok();
    assert_eq!(column(&waiter["waiting"], "/name"), json!(["db/x"]));
    assert_eq!(waiter["grants"], json!([]));
    let path = format!("/v1/sessions/{}", held["session"]);
    let open = http.get(&path).ok();
    assert_eq!(column(&open["grants"], "/token"), json!([held["token"]]));
    run(
        &cli,
        &[&format!("session expire {} --now", held["session"])],
    );
    let ended = http.get(&path).ok();
    assert_eq!([&open["open"], &ended["open"]], [true, false]);
    assert_eq!(ended["cause"], "operator");
    let expired = one_by_one(&http, "/v1/sessions/ended?expired=true&", "sessions");
    assert_eq!(column(&expired, "/id"), json!([held["session"]]));
    let all = one_by_one(&http, "/v1/sessions/ended?", "sessions");
    assert_eq!(all, http.get("/v1/sessions/ended").ok()["sessions"]);
    assert!(all.as_array().unwrap().len() > 3, "{all}");

    let plugins = http.get("/v1/plugins").ok();
    let mounted = column(&plugins["installed"], "/mounts");
    assert_eq!(mounted, json!([["/locks", "/more"]]));
    let usage = &plugins["usage"]["plugins"][0];
    assert_eq!(usage["mount"], "/locks");
    assert!(usage["calls"].as_u64() >= Some(4), "{usage}");

    let (large, text) = (u64::MAX, u64::MAX.to_string());
    let mut own = json!({"name": "a", "id": large, "id_text": "own", "item": {"at": large}});
    http.send("PUT", "/v1/raw/more/notes/a", own.clone()).ok();
    for path in ["more", "more/notes", "more/notes/a"] {
        let path = format!("/v1/nodes/{path}?recursive=true");
        http.send("DELETE", &path, Value::Null)
            .refused(409, "undeletable");
    }
    let row = &http.get("/v1/mounts/more?directory=notes").ok()["tables"][0]["rows"][0];
    assert_eq!(row["fields"], own);
    own["id"] = json!(text);
    own["item"]["at"] = json!(text);
    assert_eq!(row["fields_text"], own);

    http.get("/v1/sessions?limit=1000").ok();
    for (path, status, code) in [
        ("/v1/sessions?limit=1001", 400, "bad-request"),
        ("/v1/sessions?limit=0", 400, "bad-request"),
        ("/v1/sessions?idenity=a", 400, "bad-request"),
        ("/v1/sessions/999999", 404, "unknown-session"),
        ("/v1/mounts/other", 404, "unknown-mount"),
        ("/v1/mounts/locks/a%23b", 400, "bad-name"),
        ("/v1/groups/a%2Fb", 400, "bad-member"),
        ("/v1/groups/none", 404, "no-node"),
        ("/v1/groups/none/map", 404, "unknown-map"),
    ] {
        http.get(path).refused(status, code);
    }
}

#[test]
fn each_server_reaches_the_zxid_that_another_has_for_an_unchanged_map() {
    let cluster = cluster(3);
    let cli = cluster.cli();
    let [early, late] = [1, 2].map(|id| Http::of(&cluster, id));
    run(&cli, &["partition create g --ranges 5"]);
    let first = wait_for(&early, "/v1/groups/g/map", |_| true);
    run(&cli, &["create /unrelated value"]);
    let is_later = |it: &Value| it["zxid"].as_u64() > first["zxid"].as_u64();
    let later = wait_for(&late, "/v1/groups/g/map", is_later);
    let path = format!("/v1/groups/g/map?since={}", later["zxid"]);
    let changes = wait_for(&early, &path, |it| {
        it["zxid"].as_u64() >= later["zxid"].as_u64()
    });
    assert_eq!(changes["removed"], json!([]), "the page is no difference");
}

#[test]
fn a_page_of_partitions_can_be_a_difference() {
    let cluster = cluster(1);
    let (cli, http) = (cluster.cli(), Http::of(&cluster, 1));
    let _member = idle_member(&cli, "g --id w1");
    run(&cli, &["partition create g --ranges 5 --readiness false"]);
    wait_for(&http, "/v1/groups/g", |it| it["map"]["unowned"] == 0);
    let before = http.get("/v1/groups/g/map").ok();
    let path = format!("/v1/groups/g/map?since={}", before["zxid"]);
    run(&cli, &["partition split g 3"]);
    wait_for(&http, &path, |it| it["removed"] == json!([3]));
    let changes = http.get(&path).ok();
    assert_eq!(column(&changes["partitions"], "/partition"), json!([5, 6]));
    let whole = http.get("/v1/groups/g/map?since=1").ok();
    assert_eq!((whole.get("removed"), &whole["total"]), (None, &json!(6)));

    // The records stay during the offline delay, but their owner is gone.
    let group = http.get("/v1/groups/g").ok();
    run(
        &cli,
        &[&format!(
            "session expire --now {}",
            group["members"][0]["session"]
        )],
    );
    wait_for(&http, &path, |it| it["total"] == 6);
}

#[test]
fn a_map_shows_where_each_partition_is_and_why_it_moves() {
    let cluster = cluster(1);
    let (cli, http) = (cluster.cli(), Http::of(&cluster, 1));
    let _first = idle_member(&cli, "g --id w1");
    run(&cli, &["partition create g --ranges 5 --readiness false"]);
    wait_for(&http, "/v1/groups/g", |it| it["map"]["unowned"] == 0);
    let _second = idle_member(&cli, "g --id w2");
    // These members report no readiness, so the move lasts.
    run(&cli, &["partition configure g --readiness true"]);

    let events = http.request("GET", "/v1/groups/g/map/events", &Value::Null);
    let events = RUNTIME.block_on(async { events.timeout(PATIENCE).send().await });
    let moved = cli.ask(&words("partition move g 3 w2"))["zxid"].as_u64();
    let (mut events, mut text) = (events.unwrap(), String::new());
    let ids = |text: &str| {
        let ids = text.lines().filter_map(|line| line.strip_prefix("id: "));
        Vec::from_iter(ids.map(|id| id.parse::<u64>().ok()))
    };
    while ids(&text).last() < Some(&moved) {
        let chunk = RUNTIME.block_on(events.chunk()).unwrap().unwrap();
        text.push_str(str::from_utf8(&chunk).unwrap());
    }
    assert!(ids(&text)[0] < moved, "{text}");

    let groups = http.get("/v1/groups").ok();
    let of_cli = cli.ask(&words("partition list"));
    assert_eq!(column(&groups["groups"], "/map"), of_cli);
    let members = one_by_one(&http, "/v1/groups/g?", "members");
    let shares = json!([
        {"owned": 5, "ready": 0, "arriving": 0, "leaving": 1},
        {"owned": 0, "ready": 0, "arriving": 1, "leaving": 0},
    ]);
    assert_eq!(column(&members, "/partitions"), shares);
    let session = format!("/v1/sessions/{}", members[1]["session"]);
    let memberships = &http.get(&session).ok()["memberships"];
    assert_eq!(*memberships, json!([{"group": "g", "member": "w2"}]));

    let partitions = one_by_one(&http, "/v1/groups/g/map?", "partitions");
    let with_texts = |printed: &Value| {
        let mut printed = printed.clone();
        let range = &mut printed["key"]["range"];
        for bound in ["first", "last"] {
            if range[bound] != 0 {
                range[format!("{bound}_text")] = json!(range[bound].to_string());
            }
        }
        printed
    };
    let printed = cli.ask(&words("partition map g"));
    let printed = printed["partitions"].as_array().unwrap().iter();
    assert_eq!(partitions, Value::from_iter(printed.map(with_texts)));
    let moving = http.get("/v1/groups/g/map?moving=true&member=w2").ok();
    assert_eq!(moving["partitions"], json!([partitions[3]]));
    let all = &http.get("/v1/groups/g/map/ranges?spans=1").ok()["ranges"][0];
    assert_eq!(all["last"], "ffffffffffffffff");
    let cells = &http.get("/v1/groups/g/map/overview?cells=2").ok()["cells"];
    assert_eq!(column(cells, "/owned"), json!([3, 2]));
    assert_eq!(column(cells, "/target"), json!([null, "w2"]));
    let route = http.get("/v1/groups/g/route?key=user:17").ok();
    assert_eq!(
        route,
        with_texts(&cli.ask(&words("partition route g user:17"))[0])
    );
    let explained = http.get("/v1/groups/g/explain?partition=3").ok();
    for (pointer, part) in [
        ("/why_here/0", "w1 got it with token"),
        ("/why_moving/0", "to w2, because an operator requested it"),
        ("/why_moving/1", "for a ready replica on w2"),
    ] {
        let line = explained.pointer(pointer).unwrap().to_string();
        assert!(line.contains(part), "{explained}");
    }
    let missing = http.get("/v1/groups/g/explain?partition=5");
    missing.refused(404, "unknown-partition");

    // A session can watch only 16 maps at a time.
    for group in 0..17 {
        let path = format!("/v1/groups/other{group}/map");
        http.get(&path).refused(404, "unknown-map");
    }
    // A copy that lingers follows the creation and the removal of its map.
    run(&cli, &["partition create other0 --ranges 2"]);
    wait_for(&http, "/v1/groups/other0/map", |it| it["total"] == 2);
    // The setting keeps the group.
    run(
        &cli,
        &["member retention other0 2h", "partition remove other0"],
    );
    wait_for(&http, "/v1/groups/other0", |it| it["map"].is_null());
}

#[test]
fn a_team_sees_its_own_part() {
    let cluster = cluster(1);
    let cli = cluster.cli();
    let role = "[role.pay]\nmembers = ['pay/*']\nread = ['/pay'";
    apply(&cluster, &format!("{role}, 'group:pay.*']"));
    let setup = [
        "mount add /pay lock",
        "mount add /shop lock",
        "partition create pay.a --ranges 2",
        "partition create shop.a --ranges 2",
    ];
    run(&cli, &setup);
    let _holders = [hold(&cli, "/pay/a"), hold(&cli, "/shop/a")];
    let all = Http::of(&cluster, 1);
    let team = all.with_token(&token(&cluster, "pay/ann"));
    // The copy of another caller must not serve the team.
    all.get("/v1/groups/shop.a/map").ok();

    let list = |path: &str, key: &str, field: &str| column(&team.get(path).ok()[key], field);
    assert_eq!(list("/v1/mounts", "mounts", "/path"), json!(["/pay"]));
    assert_eq!(list("/v1/groups", "groups", "/group"), json!(["pay.a"]));
    assert_eq!(list("/v1/sessions", "sessions", "/id"), json!([]));
    assert_eq!(list("/v1/sessions/ended", "sessions", "/id"), json!([]));
    assert_eq!(list("/v1/status", "servers", "/server"), json!([1]));
    let plugins = team.get("/v1/plugins").ok();
    assert_eq!(column(&plugins["installed"], "/mounts"), json!([["/pay"]]));
    let used = column(&plugins["usage"]["plugins"], "/mount");
    assert_eq!(used, json!(["/pay"]));
    let holder = |http: &Http, mount: &str| {
        let shown = http.get(&format!("/v1/mounts/{mount}")).ok();
        format!("/v1/sessions/{}", shown["tables"][0]["rows"][0]["session"])
    };
    let grants = list(&holder(&team, "pay"), "grants", "/path");
    assert_eq!(grants, json!(["/pay/holders/a"]));
    let foreign = team.get(&holder(&all, "shop"));
    foreign.refused(404, "unknown-session");
    team.get("/v1/mounts/shop").refused(403, "access-denied");

    let is_denied = |group: &str| {
        let routes = "/map /map/overview /map/ranges /map/events /route?key=a /explain?partition=0 /targets ";
        for route in routes.split(' ') {
            let path = format!("/v1/groups/{group}{route}");
            team.get(&path).refused(403, "access-denied");
        }
    };
    is_denied("shop.a");
    // Its own copies end with its right.
    team.get("/v1/groups/pay.a/map").ok();
    team.get("/v1/groups/pay.a/route?key=a").ok();
    apply(&cluster, &format!("{role}]"));
    team.get("/v1/groups/pay.a").refused(403, "access-denied");
    is_denied("pay.a");
}

#[test]
fn the_status_tells_which_server_can_stop_also_without_a_leader() {
    let mut cluster = cluster(3);
    let leader = cluster.leader();
    let [follower, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let http = Http::of(&cluster, other);
    let failed = |status: &Value| {
        let checks = status["checks"].as_array().unwrap().iter();
        let failed = checks.filter(|check| check["ok"] == false);
        Value::from_iter(failed.map(|check| check["name"].clone()))
    };
    let safe = |status: &Value| column(&status["servers"], "/stop/safe");
    let only = |server| json!([1, 2, 3].map(|id| id == server));

    let status = wait_for(&http, "/v1/status", |it| failed(it) == json!([]));
    assert_eq!(safe(&status), json!([true, true, true]));
    cluster.kill(follower);
    let weak = json!(["reachable", "redundancy"]);
    let status = wait_for(&http, "/v1/status", |it| failed(it) == weak);
    assert_eq!(safe(&status), only(follower));
    let reason = &status["servers"][other as usize - 1]["stop"]["reasons"][1];
    assert_eq!(*reason, format!("server {follower} cannot be reached"));

    cluster.kill(leader);
    let down = json!(["leader", "reachable"]);
    let status = wait_for(&http, "/v1/status", |it| {
        failed(it) == down && column(&it["servers"], "/reachable") == only(other)
    });
    assert_eq!((&status["leader"], safe(&status)), (&Value::Null, only(0)));
    http.get("/v1/nodes").refused(503, "no-leader");
}
