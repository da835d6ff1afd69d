//! `sharded-kv worker --data`: the members have the only copies of the data.

mod hangs;
mod starts;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::ops::RangeInclusive;

use folkmoot_client::{Client, MapChanges, PartitionMap, key_hash};
use folkmoot_e2e::{Cli, Cluster, PATIENCE, Process, Ran, Signal, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::count_more;
use crate::support::{client_config, words};

type Order = [&'static str; 3];

const ORDERS: [Order; 6] = [
    ["a", "b", "c"],
    ["a", "c", "b"],
    ["b", "a", "c"],
    ["b", "c", "a"],
    ["c", "a", "b"],
    ["c", "b", "a"],
];

/// The workers of one group.
struct Store {
    cli: Cli,
    group: String,
    session_seconds: u32,
    workers: BTreeMap<&'static str, Process>,
    directories: TempDir,
    /// The last acknowledged value of each key of [`Store::write`].
    written: BTreeMap<String, u64>,
    /// A process for each look and each write would be more connections than a busy server accepts.
    map: MapChanges,
    _connection: (Client, Runtime),
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().expect("a list").iter()
}

/// Sends one request to a member of a map.
fn exchange(member: &Value, request: &Value) -> Option<Value> {
    let mut stream = TcpStream::connect(member["address"].as_str()?).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.write_all(format!("{request}\n").as_bytes()).ok()?;
    serde_json::from_str(&BufReader::new(stream).lines().next()?.ok()?).ok()
}

fn watch(cluster: &Cluster, group: &str) -> (MapChanges, (Client, Runtime)) {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    let (map, client) = runtime.block_on(async {
        let config = client_config(cluster).session_timeout(PATIENCE);
        let client = Client::connect(config).await.expect("a connection");
        let session = client.open_session().await.expect("a session");
        let map = PartitionMap::new(&session, group).watch().await;
        (map.expect("a watch"), client)
    });
    (map, (client, runtime))
}

impl Store {
    fn create(cluster: &Cluster, ids: &[&'static str], options: &str) -> Self {
        Self::create_in(cluster, "g", 10, ids, options)
    }

    fn create_in(
        cluster: &Cluster,
        group: &str,
        session_seconds: u32,
        ids: &[&'static str],
        options: &str,
    ) -> Self {
        let (map, connection) = watch(cluster, group);
        let mut store = Self {
            cli: cluster.cli(),
            group: group.to_owned(),
            session_seconds,
            workers: BTreeMap::new(),
            directories: TempDir::new().expect("a directory"),
            written: BTreeMap::new(),
            map,
            _connection: connection,
        };
        ids.iter().for_each(|id| store.start(id));
        // Most tests write while only one replica runs.
        let minimum = match options.contains("--min-replicas") {
            true => "",
            false => "--min-replicas 1 ",
        };
        store.operate(
            "create",
            &format!("--offline-delay 3600 {minimum}{options}"),
        );
        store.settled();
        store
    }

    fn operate(&self, command: &str, arguments: &str) {
        let line = format!("partition {command} {} {arguments}", self.group);
        self.cli.run_ok(&words(&line));
    }

    fn spawn(&self, arguments: &str) -> Process {
        let mut command = self.cli.command_of("sharded-kv", &words(arguments));
        command.args(["--group", &self.group]);
        Process::start_waiting(command.current_dir(&self.directories))
    }

    fn run(&self, arguments: &str) -> String {
        let ran = self.spawn(arguments).end().succeeded();
        ran.stdout.trim().to_owned()
    }

    fn start(&mut self, id: &'static str) {
        self.start_with(id, &format!("--data {id}"));
    }

    fn start_with(&mut self, id: &'static str, options: &str) {
        let timeout = format!("--session-timeout {}", self.session_seconds);
        let worker = self.spawn(&format!("worker --id {id} {options} {timeout}"));
        worker.line("a worker that serves", |line| line.ends_with("serves"));
        self.workers.insert(id, worker);
    }

    fn stop(&mut self, id: &str, signal: Signal) -> Ran {
        let mut worker = self.workers.remove(id).expect("a running worker");
        worker.signal(signal);
        worker.end()
    }

    fn map_with(&self, what: &str, is: impl Fn(&Value) -> bool) -> Value {
        let map = || self.cli.ask(&["partition", "map", &self.group]);
        wait_until(what, || Some(map()).filter(&is), || map().to_string())
    }

    /// Waits until each partition either awaits a stopped member, or is ready on all running ones.
    fn settled(&self) -> Value {
        let runs = |it: &Value| self.workers.keys().any(|id| it["member"] == *id);
        let is_ready = |it: &Value| it["ready"] == true && it["lives"] == true;
        let is_settled = |map: &Value| {
            list(&map["partitions"]).all(|row| {
                let (owner, mut replicas) = (&row["owner"], list(&row["replicas"]));
                match owner["lives"].as_bool() {
                    Some(true) => replicas.all(|it| is_ready(it) == runs(it)),
                    Some(false) => !runs(owner) && !replicas.any(is_ready),
                    None => false,
                }
            })
        };
        let look = || Some(json!(self.map.view().ok()?)).filter(is_settled);
        wait_until("a settled map", look, || format!("{:?}", self.map.view()))
    }

    /// Repeats a request until the owner of a partition answers it, as the store's client does. Also returns
    /// whether an earlier attempt can have taken effect.
    fn ask(&self, partition: &Value, request: &Value) -> (Value, bool) {
        let is_repeated = Cell::new(false);
        let attempt = || {
            let map = json!(self.map.view().ok()?);
            let row = list(&map["partitions"]).find(|row| row["partition"] == *partition)?;
            let owner = list(&map["members"]).find(|it| it["id"] == row["owner"]["member"])?;
            let answer = exchange(owner, request);
            is_repeated.set(is_repeated.get() || answer.is_none());
            answer.filter(|answer| *answer != "Moved")
        };
        let answer = wait_until("an answer", attempt, || format!("{:?}", self.map.view()));
        (answer, is_repeated.get())
    }

    /// Checks and increments a key in each partition that has an owner.
    fn write(&mut self) {
        let map = self.settled();
        for row in list(&map["partitions"]).filter(|row| row["owner"]["lives"] == true) {
            let bound = |name| row["key"]["range"][name].as_u64().expect("a hash");
            let hashes = bound("first")..=bound("last");
            let mut keys = (0..1000).map(|number| format!("key-{number}"));
            let key = keys.find(|key| hashes.contains(&key_hash(key.as_bytes())));
            let key = key.expect("a key in the range");
            let (last, group) = (self.written.get(&key), &self.group);
            let get = json!({ "Get": { "key": key } });
            let read = || self.ask(&row["partition"], &get).0["Value"]["value"].clone();
            let value = json!(last.map(u64::to_string));
            assert_eq!(read(), value, "{group} has lost a write");
            let next = last.map_or(0, |last| last + 1);
            let put = json!({ "key": key, "value": next.to_string(), "expected": last });
            let (answer, is_repeated) = self.ask(&row["partition"], &json!({ "Put": put }));
            match is_repeated && answer == "Conflict" {
                true => assert_eq!(read(), json!(next.to_string()), "{group}"),
                false => assert_eq!(answer, json!({ "Written": { "version": next } }), "{group}"),
            }
            self.written.insert(key, next);
        }
    }

    /// Moves a partition to these members, of which the first becomes the owner.
    fn place(&self, partition: u64, members: &str) -> Value {
        let rests = |row: &Value| row["partition"] == partition && row["movement"].is_null();
        self.map_with("no move", |map| list(&map["partitions"]).any(rests));
        self.operate("move", &format!("{partition} {members}"));
        self.map_with("the end of the move", |map| {
            let owner = words(members)[0];
            list(&map["partitions"]).any(|row| rests(row) && row["owner"]["member"] == owner)
        })
    }
}

/// Stops all members in one order, and starts them again in each order, with writes after every step.
fn restart_in_every_order(stops: Order, signals: [Signal; 3], replicas: u32) {
    let cluster = Cluster::start(1);
    std::thread::scope(|scope| {
        for starts in ORDERS {
            let group = format!("stop-{}-start-{}", stops.concat(), starts.concat());
            let options = format!("--ranges 3 --replicas {replicas}");
            // A session that expires on a busy machine is only one more restart.
            let mut store = Store::create_in(&cluster, &group, 5, &stops, &options);
            scope.spawn(move || {
                store.write();
                assert_eq!(store.written.len(), 3);
                for (id, signal) in stops.into_iter().zip(signals) {
                    store.stop(id, signal);
                    store.write();
                }
                for id in starts {
                    store.start(id);
                    store.write();
                }
            });
        }
    });
}

#[test]
fn stopped_members_return_in_every_order_with_all_writes() {
    restart_in_every_order(["a", "b", "c"], [Signal::TERM; 3], 2);
}

#[test]
fn killed_members_return_in_every_order_with_all_writes() {
    restart_in_every_order(["c", "a", "b"], [Signal::KILL; 3], 3);
}

#[test]
fn writes_during_copies_splits_merges_and_faults_are_kept() {
    // A copy has several pages. Each write names the version before it, so a round checks all keys.
    const KEYS: u64 = 150;
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["a", "b"], "--ranges 1 --replicas 2");
    let mut counter = store.spawn(&format!("count --keys {KEYS}"));
    count_more(&counter, KEYS);
    store.start("c");
    store.place(0, "c a");
    let freed = format!("freed keys: {KEYS}");
    store.workers["b"].line("the deletion", |line| line == freed);
    store.operate("split", "0");
    store.place(1, "b c");
    count_more(&counter, KEYS);
    store.operate("merge", "1 2");
    store.map_with("one range", |map| list(&map["partitions"]).count() == 1);
    store.place(3, "a b");

    // The follower is paused until its session has expired, and then the owner.
    for id in ["b", "a"] {
        let mut paused = store.workers.remove(id).expect("a running worker");
        paused.signal(Signal::STOP);
        store.settled();
        count_more(&counter, KEYS);
        paused.signal(Signal::CONT);
        store.workers.insert(id, paused);
        store.settled();
    }
    store.stop("b", Signal::KILL);
    store.settled();
    count_more(&counter, KEYS);
    counter.type_in("");
    let _ = counter.end().succeeded();
}

/// Sends a value of the key `k` to a follower, as the owner in `map` does. Returns whether it is stored.
fn replicate(map: &Value, id: &str, sequence: u64) -> bool {
    let hash = key_hash(b"k");
    replicate_to_hashes(map, id, sequence, hash..=hash)
}

fn replicate_to_hashes(map: &Value, id: &str, sequence: u64, hashes: RangeInclusive<u64>) -> bool {
    let member = list(&map["members"]).find(|it| it["id"] == id);
    let member = member.expect("a member");
    let bucket = json!({ "k": { "value": "unacknowledged", "version": 1 } });
    let buckets = BTreeMap::from_iter(hashes.clone().map(|hash| (hash, &bucket)));
    let update = json!({
        "range": 0..=u64::MAX,
        "stamp": [map["partitions"][0]["owner"]["token"], sequence],
        "hashes": hashes,
        "buckets": buckets,
    });
    let request = json!({ "Replicate": { "follower": member["incarnation"], "update": update } });
    exchange(member, &request).expect("an answer") != "Moved"
}

#[test]
fn a_write_that_reached_one_follower_does_not_contradict_a_later_read() {
    let cluster = Cluster::start(1);
    let store = Store::create(&cluster, &ORDERS[0], "--ranges 1 --replicas 3");
    let map = store.place(0, "a b c");
    store.run("put k old");
    assert!(replicate(&map, "c", 1000));
    assert!(!replicate(&map, "c", 999), "a late update is stored");
    store.place(0, "b a c");
    assert_eq!(store.run("get k"), "old");
    for id in ["b", "c"] {
        assert!(!replicate(&map, id, 1001), "{id} accepts a former owner");
    }
    store.place(0, "c a b");
    assert_eq!(store.run("get k"), "old");
}

#[test]
fn a_late_update_of_a_former_range_is_rejected_after_a_split() {
    let cluster = Cluster::start(1);
    let store = Store::create(&cluster, &["a", "b"], "--ranges 1 --replicas 2");
    let whole = store.place(0, "a b");
    store.operate("split", "0");
    store.map_with("two ranges", |map| list(&map["partitions"]).count() == 2);
    // The cluster can answer before the owner has learnt of the split. It has, once it has handed over.
    store.place(1, "b a");
    store.place(2, "b a");
    store.run("put k new");
    for id in ["a", "b"] {
        assert!(!replicate(&whole, id, 1000), "{id} accepts a former range");
    }
    assert_eq!(store.run("get k"), "new");
}

/// Returns a store in which `a` runs with an outdated replica, while `b` is away with the newest data.
fn without_its_newest_data(cluster: &Cluster) -> Store {
    let options = "--ranges 1 --replicas 2 --on-loss wait";
    let mut store = Store::create(cluster, &["a", "b"], options);
    for (id, value) in [("a", "old"), ("b", "new")] {
        store.run(&format!("put k {value}"));
        let _ = store.stop(id, Signal::TERM).succeeded();
    }
    store.start("a");
    store.operate("configure", "--offline-delay 0");
    store
}

#[test]
fn a_map_that_waits_loses_writes_only_when_an_operator_accepts_it() {
    let cluster = Cluster::start(1);
    let mut store = without_its_newest_data(&cluster);
    let read = store.spawn("get k");
    store.start("b");
    assert_eq!(read.end().succeeded().stdout, "new\n");

    store.operate("configure", "--offline-delay 3600");
    store.settled();
    store.stop("a", Signal::TERM);
    store.run("put k lost");
    store.run("put other lost");
    store.stop("b", Signal::TERM);
    store.start("a");
    store.operate("accept-loss", "0");
    assert_eq!(store.run("get k"), "new");

    // The writes that were given up do not return with their member.
    store.start("b");
    store.settled();
    store.place(0, "b a");
    assert_eq!(store.run("get k"), "new");
    assert_eq!(store.run("put other first"), "version 0");
}

#[test]
fn a_start_with_the_wrong_directory_loses_nothing() {
    let cluster = Cluster::start(1);
    let mut store = without_its_newest_data(&cluster);
    let [right, aside] = ["b", "aside"].map(|name| store.directories.path().join(name));
    std::fs::rename(&right, &aside).expect("a directory");
    store.start("b");
    store.workers["b"].note("the refusal", |line| line.contains("lacks partition 0"));
    store.stop("b", Signal::TERM);
    std::fs::remove_dir_all(&right).expect("a directory");
    std::fs::rename(&aside, &right).expect("a directory");
    store.start("b");
    assert_eq!(store.run("get k"), "new");
}

#[test]
fn a_starting_member_deletes_only_the_replicas_that_it_has_lost() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["a", "b"], "--ranges 3 --replicas 2");
    store.write();
    store.stop("a", Signal::TERM);
    store.start("c");
    store.settled();
    store.place(1, "b c");
    let refused = store.spawn("worker --id d --data a").end();
    assert!(refused.stderr.contains("belongs to a of g"), "{refused}");
    store.start("a");
    let freed = store.workers["a"].line("the deletion", |line| line.starts_with("freed"));
    assert_eq!(freed, "freed keys: 1");
    store.write();

    store.operate("configure", "--readiness false");
    let ended = store.workers.remove("a").expect("a running worker").end();
    assert!(ended.stderr.contains("set --readiness true"), "{ended}");
}

mod long {
    use super::{ORDERS, Signal, restart_in_every_order};

    #[test]
    fn members_stop_and_return_in_every_pair_of_orders() {
        for stops in ORDERS {
            restart_in_every_order(stops, [Signal::KILL, Signal::TERM, Signal::KILL], 2);
            restart_in_every_order(stops, [Signal::TERM, Signal::KILL, Signal::TERM], 3);
        }
    }
}
