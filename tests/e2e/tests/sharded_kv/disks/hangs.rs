//! A follower hangs, while its session lives.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use folkmoot_e2e::{Cluster, PATIENCE, Signal};
use serde_json::{Value, json};

use super::{Store, count_more, exchange, list};

/// The longest that a cluster grants. No session expires during a test.
const SESSION_SECONDS: u32 = 300;
/// A copy has several pages. Each write names the version before it, so a round checks all keys.
const KEYS: u64 = 100;

fn member<'a>(map: &'a Value, id: &str) -> &'a Value {
    let member = list(&map["members"]).find(|it| it["id"] == id);
    member.expect("a member")
}

fn signal(store: &mut Store, id: &str, signal: Signal) {
    let worker = store.workers.get_mut(id).expect("a running worker");
    worker.signal(signal);
}

fn is_ready(map: &Value, id: &str) -> bool {
    list(&map["partitions"][0]["replicas"]).any(|it| it["member"] == id && it["ready"] == true)
}

#[test]
fn writes_continue_without_a_hanging_follower_which_catches_up_later() {
    let cluster = Cluster::start(1);
    let options = "--ranges 1 --replicas 3 --holds-data true --min-replicas 2";
    let mut store = Store::create_in(&cluster, "g", SESSION_SECONDS, &["a", "b", "c"], options);
    let before = store.place(0, "a b c");
    let mut counter = store.spawn(&format!("count --keys {KEYS}"));
    count_more(&counter, KEYS);

    signal(&mut store, "c", Signal::STOP);
    count_more(&counter, KEYS);
    store.run("put k during");
    store.map_with("the withdrawal", |map| !is_ready(map, "c"));

    signal(&mut store, "c", Signal::CONT);
    store.map_with("the catch-up", |map| is_ready(map, "c"));
    let after = store.place(0, "c a b");
    let run = |map: &Value| {
        member(map, "c")["incarnation"]
            .as_u64()
            .expect("a live member")
    };
    assert_eq!(run(&after), run(&before));
    assert_eq!(store.run("get k"), "during");
    count_more(&counter, KEYS);
    counter.type_in("");
    let _ = counter.end().succeeded();
}

/// The copy to the new replica must pass the writes that wait for the hanging one.
#[test]
fn a_hanging_follower_that_is_needed_is_replaced() {
    let cluster = Cluster::start(1);
    let options = "--ranges 1 --replicas 2 --holds-data true --min-replicas 2";
    let mut store = Store::create_in(&cluster, "g", SESSION_SECONDS, &["a", "b"], options);
    store.place(0, "a b");
    store.run("put before kept");
    store.start("c");
    signal(&mut store, "b", Signal::STOP);
    store.run("put k during");
    store.map_with("the replacement", |map| is_ready(map, "c"));
    store.place(0, "c a");
    assert_eq!(store.run("get before"), "kept");
    assert_eq!(store.run("get k"), "during");
}

#[test]
fn an_owner_without_enough_replicas_refuses_writes() {
    let cluster = Cluster::start(1);
    let options = "--ranges 1 --replicas 2 --holds-data true --min-replicas 2";
    let mut store = Store::create(&cluster, &["a", "b"], options);
    let map = store.place(0, "a b");
    store.run("put k kept");
    store.stop("b", Signal::TERM);
    store.settled();
    let put = json!({ "Put": { "key": "k", "value": "alone", "expected": 0 } });
    // There is no answer if the owner's map has lagged at the beginning of the write.
    let answer = exchange(member(&map, "a"), &put);
    assert!(answer.as_ref().is_none_or(|it| it == "Moved"), "{answer:?}");
    store.start("b");
    store.run("put k together");
}

/// Such a page would delete keys, because the former owner has freed them.
#[test]
fn a_page_that_waits_beyond_a_handover_is_not_sent() {
    let cluster = Cluster::start(1);
    let ids = ["a", "b", "c"];
    let mut store = Store::create_in(&cluster, "g", SESSION_SECONDS, &ids, "--ranges 1");
    store.place(0, "a");
    store.run("put k kept");
    signal(&mut store, "c", Signal::STOP);
    store.operate("move", "0 c");
    let map = store.map_with("the copy", |map| {
        !map["partitions"][0]["movement"].is_null()
    });
    let (row, owner) = (&map["partitions"][0], member(&map, "a"));
    let (token, movement) = (&row["owner"]["token"], &row["movement"]["id"]);
    let ticket = format!("{token}.{movement}.{}", member(&map, "c")["incarnation"]);
    let page = json!({ "Copy": { "partition": 0, "ticket": ticket, "hashes": 0..=u64::MAX } });
    // The first page waits for `c`, and the others wait behind it.
    let pages = [(); 20].map(|()| {
        let address = owner["address"].as_str().expect("an address");
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let line = format!("{page}\n");
        stream.write_all(line.as_bytes()).expect("a request");
        BufReader::new(stream)
    });
    assert_eq!(store.run("get k"), "kept");
    store.operate("cancel", "0");
    store.place(0, "b");
    store.workers["a"].line("the deletion", |line| line == "freed keys: 1");

    signal(&mut store, "c", Signal::CONT);
    let answers = pages.into_iter().filter_map(|it| it.lines().next());
    let answers = Vec::from_iter(answers.map(|it| it.expect("an answer or a close")));
    assert!(answers.len() <= 1, "{answers:?}");
}
