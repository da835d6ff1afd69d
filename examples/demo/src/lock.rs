//! The lock of the demo: workers compete for it, and write a value that its fencing tokens guard.

use folkmoot_e2e::{Cluster, Signal, wait_until};

use crate::observations::{Grant, Observations};
use crate::workers::Workers;
use crate::{Row, log, now};

struct Demo<'a> {
    cluster: &'a mut Cluster,
    workers: Workers,
    seen: Observations,
}

pub(crate) fn run(cluster: &mut Cluster, workers: u8) -> Vec<Row> {
    for (plugin, mount) in [("lock", "/locks"), ("counter", "/counter")] {
        cluster.cli().run_ok(&["mount", "add", mount, plugin]);
    }
    log("installed the plugins lock and counter");
    cluster.cli().run_ok(&["create", "/demo", ""]);
    cluster.cli().run_ok(&["create", "/demo/value", "nobody"]);
    let mut demo = Demo {
        cluster,
        workers: Workers::default(),
        seen: Observations::default(),
    };
    demo.start_workers(workers);
    demo.kill_leader_while_lock_is_held();
    demo.kill_holder();
    demo.pause_holder();
    demo.finish()
}

impl Demo<'_> {
    fn start_workers(&mut self, count: u8) {
        for number in 1..=count {
            let server = u64::from(number - 1) % 3 + 1;
            let name = format!("w{number}");
            self.workers
                .start(self.cluster, &name, server, &["lock-worker"]);
        }
        log(&format!(
            "{count} workers compete for one lock and write a guarded value"
        ));
        self.more_acquisitions(10);
    }

    fn kill_leader_while_lock_is_held(&mut self) {
        let leader = self.cluster.leader_of(3);
        let Grant { worker, token, .. } = self.new_grant();
        let killed_at = now();
        self.cluster.kill(leader);
        log(&format!(
            "killed server {leader}, the leader, while {worker} holds the lock (token {token})"
        ));
        self.more_acquisitions(10);
        let pause = self.seen.longest_pause_since(killed_at);
        self.seen.failover = Some(pause);
        let new = self.cluster.leader_of(2);
        log(&format!(
            "server {new} is the leader; the longest pause in acknowledged writes was {} ms",
            pause.as_millis()
        ));
        let restarted_at = now();
        self.cluster.start_server(leader);
        let applied = |server| {
            move |statuses: &[folkmoot_e2e::Status]| {
                let status = statuses.iter().find(|status| status.server == server)?;
                Some(status.applied_zxid)
            }
        };
        let target = self.cluster.wait_for("the leader's status", applied(new));
        self.cluster.wait_for("the restarted server", |statuses| {
            applied(leader)(statuses).filter(|zxid| *zxid >= target)
        });
        self.seen.caught_up = Some(now() - restarted_at);
        log(&format!(
            "restarted server {leader}, which has caught up with zxid {target}"
        ));
    }

    fn kill_holder(&mut self) {
        let (holder, token) = self.stop_holder();
        self.workers.signal(&holder, Signal::KILL);
        let killed_at = now();
        log(&format!(
            "killed {holder} while it holds the lock (token {token})"
        ));
        let next = self.wait_for("the lock's next holder", |seen| seen.grant_after(token));
        let moved = next.at.saturating_sub(killed_at);
        self.seen.moved_on = Some(moved);
        log(&format!(
            "its session expired, and {} acquired the lock after {} ms",
            next.worker,
            moved.as_millis()
        ));
    }

    fn pause_holder(&mut self) {
        let (holder, token) = self.stop_holder();
        log(&format!(
            "paused {holder} with SIGSTOP while it holds the lock (token {token})"
        ));
        self.wait_for("the lock's next holder", |seen| seen.grant_after(token));
        self.more_acquisitions(5);
        self.workers.signal(&holder, Signal::CONT);
        log(&format!(
            "{holder} continues, and writes through a new session with its old token {token}"
        ));
        let refused = self.wait_for("the reply to the stale write", |seen| {
            seen.stale_write_was_refused(token)
        });
        let refused = if refused { "refused" } else { "did NOT refuse" };
        log(&format!("the guard {refused} the write with token {token}"));
    }

    fn finish(mut self) -> Vec<Row> {
        self.more_acquisitions(10);
        self.seen.add(self.workers.finish());
        let counter = self.cluster.cli().ask(&["call", "/counter", "read"]);
        self.seen.counter = counter["total"].as_u64();
        let (zxid, hash) = self.cluster.wait_for_agreement();
        log("the workers have finished, and the servers agree");
        let agreement = format!("zxid {zxid}, hash {hash}");
        self.seen.rows(&agreement)
    }

    /// Pauses a worker that holds the lock. Returns its name and its fencing token.
    fn stop_holder(&mut self) -> (String, u64) {
        loop {
            let Grant { worker, token, .. } = self.new_grant();
            self.workers.signal(&worker, Signal::STOP);
            self.seen.add(self.workers.reports());
            if !self.seen.was_released(token) {
                return (worker, token);
            }
            self.workers.signal(&worker, Signal::CONT);
        }
    }

    /// Waits until a worker acquires the lock.
    fn new_grant(&mut self) -> Grant {
        self.seen.add(self.workers.reports());
        let last = self.seen.newest_grant().map(|grant| grant.token);
        self.wait_for("a new holder of the lock", |seen| {
            let newest = seen.newest_grant().cloned();
            newest.filter(|grant| Some(grant.token) > last)
        })
    }

    fn more_acquisitions(&mut self, count: usize) {
        let target = self.seen.acquisitions() + count;
        self.wait_for("more acquisitions of the lock", |seen| {
            (seen.acquisitions() >= target).then_some(())
        });
    }

    /// Collects reports until `find` returns a result.
    fn wait_for<T>(&mut self, what: &str, find: impl Fn(&Observations) -> Option<T>) -> T {
        let Self { workers, seen, .. } = self;
        let look = || {
            seen.add(workers.reports());
            find(seen)
        };
        wait_until(what, look, || "see the output of the servers".to_owned())
    }
}
