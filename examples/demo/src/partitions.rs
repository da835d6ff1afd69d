//! The partitions of the demo: workers own them, and faults and changes move them.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use folkmoot_e2e::{Cluster, Signal, wait_until};

use crate::map::Map;
use crate::ownership::Ownership;
use crate::workers::Workers;
use crate::{Row, log, now, row};

/// The group of the workers.
pub(crate) const GROUP: &str = "shards";
/// The node below which the owner of each partition writes.
pub(crate) const VALUES: &str = "/shards";
const ZONES: [&str; 3] = ["a", "b", "c"];
/// The map counts as settled after this many consecutive requests that find it so.
const SETTLED_POLLS: u32 = 16;

/// Demonstrates partitions in detail, and writes pictures of the map.
pub(crate) fn run(cluster: &mut Cluster) -> Vec<Row> {
    let target = std::env::current_exe().expect("the path of this program");
    let pictures = target.with_file_name("demo-pictures");
    fs::create_dir_all(&pictures).expect("a directory for pictures");
    let mut demo = Demo::begin(cluster, Some(pictures), (12, 96), "rendezvous");
    demo.step("worker killed", |demo| {
        demo.workers.signal("w05", Signal::KILL);
        log("killed w05: its partitions wait for its return, and then move");
        "w05"
    });
    demo.step("worker drained", |demo| {
        demo.run(&["member", "drain", GROUP, "w08"]);
        log("draining w08: it hands over its partitions");
        "w08"
    });
    demo.add_worker();
    demo.change_policy();
    demo.kill_leader_during_handovers();
    demo.pause_worker();
    demo.finish()
}

/// Demonstrates a small map.
pub(crate) fn run_short(cluster: &mut Cluster) -> Vec<Row> {
    let mut demo = Demo::begin(cluster, None, (4, 24), "sticky-balanced");
    demo.step("owner of partitions killed", |demo| {
        demo.workers.signal("w02", Signal::KILL);
        log("killed w02: its partitions wait for its return, and then move");
        "w02"
    });
    demo.finish()
}

struct Demo<'a> {
    cluster: &'a mut Cluster,
    pictures: Option<PathBuf>,
    drawn: u32,
    workers: Workers,
    seen: Ownership,
    partitions: usize,
    rows: Vec<Row>,
}

impl<'a> Demo<'a> {
    fn begin(
        cluster: &'a mut Cluster,
        pictures: Option<PathBuf>,
        (workers, partitions): (usize, usize),
        policy: &str,
    ) -> Self {
        let mut demo = Self {
            cluster,
            pictures,
            drawn: 0,
            workers: Workers::default(),
            seen: Ownership::default(),
            partitions,
            rows: Vec::new(),
        };
        demo.run(&["create", VALUES, ""]);
        for number in 1..=workers {
            demo.start_worker(number);
        }
        log(&format!(
            "{workers} workers joined {GROUP}, in {} zones",
            ZONES.len()
        ));
        let create = format!(
            "partition create {GROUP} --ranges {partitions} --policy {policy} --offline-delay 1 \
             --revoke-timeout 5"
        );
        demo.run(&create.split(' ').collect::<Vec<_>>());
        demo.settle("an owner of every partition", |map| {
            map.owned() == partitions
        });
        log(&format!("{partitions} partitions, assigned by {policy}"));
        demo.draw("start");
        demo
    }

    fn run(&self, arguments: &[&str]) {
        self.cluster.cli().run_ok(arguments);
    }

    fn start_worker(&mut self, number: usize) -> String {
        let name = format!("w{number:02}");
        let zone = ZONES[number % ZONES.len()];
        let arguments = ["partition-worker", "--zone", zone];
        let server = number as u64 % 3 + 1;
        self.workers.start(self.cluster, &name, server, &arguments);
        self.wait_for("a worker to join", |seen| seen.is_ready(&name));
        name
    }

    /// Runs `action`, which makes a worker lose its partitions and returns its name, and waits until
    /// other workers own these.
    fn step(&mut self, what: &'static str, action: impl FnOnce(&mut Self) -> &'static str) {
        let (before, began) = (self.map(), now());
        let member = action(self);
        let all = self.partitions;
        let after = self.settle("new owners of its partitions", |map| {
            map.owned_by(member).is_empty() && map.owned() == all
        });
        self.moved(what, &before, &after, began);
    }

    fn moved(&mut self, what: &'static str, before: &Map, after: &Map, began: Duration) {
        let (moved, lines) = after.moved_since(before);
        let seconds = (now() - began).as_secs_f64();
        let result = format!("{moved} moved in {seconds:.1} s");
        self.rows.push(row(what, result, true));
        log(&format!("{moved} partitions have a new owner"));
        for line in lines {
            println!("             {line}");
        }
        self.draw(what);
    }

    fn add_worker(&mut self) {
        let (before, began) = (self.map(), now());
        let name = self.start_worker(13);
        log(&format!("added {name}"));
        let after = self.settle("partitions of the new worker", |map| {
            !map.owned_by(&name).is_empty()
        });
        self.moved("worker added", &before, &after, began);
    }

    fn change_policy(&mut self) {
        let (before, began) = (self.map(), now());
        let cli = self.cluster.cli();
        let plan = cli.text(&["partition", "plan", GROUP, "--policy", "sticky-balanced"]);
        let sum = plan.lines().last().unwrap_or_default();
        log(&format!("preview of sticky-balanced: {sum}"));
        let policy = ["--policy", "sticky-balanced"];
        cli.run_ok(&[&["partition", "configure", GROUP], &policy[..]].concat());
        log("changed the policy from rendezvous to sticky-balanced");
        let is_even = |map: &Map| {
            let (most, fewest) = map.most_and_fewest();
            most - fewest <= 1
        };
        let mut after = self.settle("a balanced map, or a plan that waits for approval", |map| {
            is_even(map) || map.breaker.is_some()
        });
        if let Some(breaker) = &after.breaker {
            log(&format!("the plan waits for approval: {breaker}"));
            self.run(&["partition", "approve", GROUP]);
            log("approved the plan");
            after = self.settle("a balanced map", is_even);
        }
        let ((most, fewest), now) = (before.most_and_fewest(), after.most_and_fewest());
        self.rows.push(row(
            "most and fewest partitions of a worker: rendezvous, then sticky-balanced",
            format!("{most} and {fewest}, then {} and {}", now.0, now.1),
            now.0 - now.1 <= 1,
        ));
        self.moved("policy changed", &before, &after, began);
    }

    fn kill_leader_during_handovers(&mut self) {
        let (before, began) = (self.map(), now());
        let leader = self.cluster.leader_of(3);
        // Move the same number in both directions, so that the map stays balanced.
        let moving: Vec<(u32, &str)> = [("w01", "w13"), ("w13", "w01")]
            .into_iter()
            .flat_map(|(from, to)| {
                let some = before.owned_by(from).into_iter().take(2);
                some.map(move |partition| (partition, to))
            })
            .collect();
        for (partition, to) in &moving {
            self.run(&["partition", "move", GROUP, &partition.to_string(), to]);
        }
        let revoking = self.map().revoking();
        self.cluster.kill(leader);
        self.rows.push(row(
            "handovers in progress when the leader was killed, all completed",
            revoking,
            revoking > 0,
        ));
        log(&format!(
            "killed server {leader}, the leader, during the handover of {revoking} partitions"
        ));
        let new = self.cluster.leader_of(2);
        let after = self.settle("the end of the handovers", |map| {
            let done = |(partition, to): &(u32, &str)| map.owned_by(to).contains(partition);
            moving.iter().all(done)
        });
        log(&format!(
            "server {new} is the new leader, and has completed the handovers"
        ));
        self.cluster.start_server(leader);
        self.cluster.leader_of(3);
        self.moved("leader killed during handovers", &before, &after, began);
    }

    fn pause_worker(&mut self) {
        self.step("worker paused with SIGSTOP", |demo| {
            demo.workers.signal("w03", Signal::STOP);
            log("paused w03 with SIGSTOP");
            "w03"
        });
        self.workers.signal("w03", Signal::CONT);
        self.wait_for("w03 to report that its session has ended", |seen| {
            seen.has_lost_its_session("w03")
        });
        log("w03 continues, and has noticed that it owns nothing");
    }

    fn finish(mut self) -> Vec<Row> {
        let owned = self.map().owned();
        self.seen.add(self.workers.finish());
        let (zxid, hash) = self.cluster.wait_for_agreement();
        log(&format!(
            "the workers have finished, and the servers agree on zxid {zxid}, hash {hash}"
        ));
        let (double, intervals) = (self.seen.double_owners(), self.seen.intervals());
        let (late, writes) = (self.seen.writes_out_of_turn(), self.seen.writes());
        let refused = self.seen.refused;
        self.rows.extend([
            row(
                "partitions with two owners at the same time, as seen by the workers",
                format!("{double} in {intervals} ownerships"),
                double == 0 && intervals >= self.partitions,
            ),
            row(
                "guarded writes with an older token than an earlier write",
                format!("{late} of {writes} ({refused} refused by the guard)"),
                late == 0 && writes > 0,
            ),
            row(
                "partitions with an owner at the end",
                format!("{owned} of {}", self.partitions),
                owned == self.partitions,
            ),
        ]);
        self.rows
    }

    fn map(&self) -> Map {
        let map = self.cluster.cli().ask(&["partition", "map", GROUP]);
        serde_json::from_value(map).expect("a partition map")
    }

    /// Waits until no partition is moving, each has an owner, and `is` returns true.
    fn settle(&mut self, what: &str, is: impl Fn(&Map) -> bool) -> Map {
        let mut polls = 0;
        let look = || {
            let map = self.map();
            polls = if map.is_settled() && is(&map) {
                polls + 1
            } else {
                0
            };
            (polls == SETTLED_POLLS).then_some(map)
        };
        let drawn = || self.cluster.cli().text(&["partition", "map", GROUP]);
        wait_until(what, look, drawn)
    }

    fn wait_for(&mut self, what: &str, is: impl Fn(&Ownership) -> bool) {
        let look = || {
            self.seen.add(self.workers.reports());
            is(&self.seen).then_some(())
        };
        wait_until(what, look, String::new);
    }

    /// Prints the map, and writes it as a picture if there is a directory for these.
    fn draw(&mut self, what: &str) {
        let Some(pictures) = &self.pictures else {
            let map = self.cluster.cli().text(&["partition", "map", GROUP]);
            return println!("\n{map}");
        };
        let what = what.replace(' ', "-");
        let file = pictures.join(format!("partitions-{}-{what}.svg", self.drawn));
        self.drawn += 1;
        let path = file.to_string_lossy();
        let arguments = ["partition", "map", GROUP, "--svg", &path];
        println!("\n{}\n  {path}\n", self.cluster.cli().text(&arguments));
    }
}
