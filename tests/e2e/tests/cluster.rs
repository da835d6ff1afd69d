//! Servers that are killed and paused, and the effects on clients.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use folkmoot_e2e::{Cli, Cluster, Process, Ran, Signal, wait_until};
use serde_json::Value;

use crate::support::stat;

/// Creates one node after the other until it is stopped.
struct Writer {
    stop: Arc<AtomicBool>,
    done: Arc<std::sync::Mutex<Written>>,
    thread: JoinHandle<()>,
}

#[derive(Clone, Debug, Default)]
struct Written {
    /// The acknowledged nodes, in order.
    acknowledged: Vec<String>,
    /// The nodes whose creation has an unknown outcome.
    unknown: BTreeSet<String>,
    /// The requests that were not sent, because no server was available in time.
    unsent: usize,
}

impl Writer {
    fn start(cli: Cli, name: &str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(std::sync::Mutex::new(Written::default()));
        let name = name.to_owned();
        let thread = std::thread::spawn({
            let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
            move || {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let node = format!("{name}-{number}");
                    let ran = cli.run(&["create", &format!("/writes/{node}"), "x"]);
                    let mut done = done.lock().unwrap();
                    match ran.code {
                        Some(0) => done.acknowledged.push(node),
                        Some(4) => {
                            done.unknown.insert(node);
                        }
                        Some(3) => done.unsent += 1,
                        _ => panic!("{ran}"),
                    }
                }
            }
        });
        Self { stop, done, thread }
    }

    fn acknowledged(&self) -> usize {
        self.done.lock().unwrap().acknowledged.len()
    }

    /// Waits until `more` further writes are acknowledged.
    fn wait_for_more(&self, more: usize) {
        let goal = self.acknowledged() + more;
        wait_until(
            "acknowledged writes",
            || (self.acknowledged() >= goal).then_some(()),
            || format!("{:?}", self.done.lock().unwrap()),
        );
    }

    fn stop(self) -> Written {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.done.lock().unwrap().clone()
    }
}

#[test]
fn no_acknowledged_write_is_lost_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/writes"]);
    let leader = cluster.leader();
    // Watch through the leader, so that the watch must resume on another server.
    let watcher = watch_writes(&cluster.cli_of(leader));
    let writers: Vec<_> = ["a", "b"]
        .map(|name| Writer::start(cli.clone(), name))
        .into();
    writers.iter().for_each(|writer| writer.wait_for_more(5));

    cluster.kill(leader);
    writers.iter().for_each(|writer| writer.wait_for_more(5));
    assert_ne!(cluster.leader_of(2), leader);
    cluster.start_server(leader);
    cluster.leader_of(3);
    writers.iter().for_each(|writer| writer.wait_for_more(2));

    let written: Vec<_> = writers.into_iter().map(Writer::stop).collect();
    cli.run_ok(&["delete", "/writes/a-0"]);
    cluster.wait_for_agreement();
    let seen = watched(watcher, "/writes/a-0");
    for server in 1..=3 {
        let existing: BTreeSet<_> = cluster
            .cli_of(server)
            .children("/writes")
            .into_iter()
            .collect();
        for written in &written {
            let acknowledged = written.acknowledged.iter().filter(|node| *node != "a-0");
            for node in acknowledged {
                assert!(existing.contains(node), "server {server} has lost {node}");
            }
        }
        assert!(!existing.contains("a-0"));
        // The watch has delivered each existing node exactly once, and no others.
        let created: Vec<_> = seen.iter().filter(|node| *node != "a-0").collect();
        let once: BTreeSet<_> = created.iter().map(|node| node.to_string()).collect();
        assert_eq!(created.len(), once.len(), "{created:?}");
        assert_eq!(once, existing);
    }
    for written in &written {
        // The watch has delivered the writes of each writer in order.
        let mut seen = seen.iter();
        let in_order = written
            .acknowledged
            .iter()
            .all(|node| seen.any(|one| one == node));
        assert!(in_order, "{written:?} is not in the order of {seen:?}");
    }

    all_servers_are_killed(&mut cluster);
}

/// During an upgrade, each server restarts once. No client gets an error, and a watch delivers each
/// event once.
#[test]
fn a_rolling_restart_disturbs_no_client() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/writes"]);
    let watcher = watch_writes(&cluster.cli_of(cluster.leader()));
    let writer = Writer::start(cli.clone(), "a");
    writer.wait_for_more(5);
    for server in 1..=3 {
        let may_stop = || (cli.run(&["cluster", "upgrade-check"]).code == Some(0)).then_some(());
        wait_until("a cluster that can lose a server", may_stop, String::new);
        let _ = cluster.stop(server).succeeded();
        writer.wait_for_more(5);
        cluster.start_server(server);
    }
    writer.wait_for_more(5);
    let written = writer.stop();
    assert_eq!((written.unsent, written.unknown.len()), (0, 0));
    cli.run_ok(&["delete", "/writes/a-0"]);
    assert_eq!(watched(watcher, "/writes/a-0"), written.acknowledged);
}

fn watch_writes(cli: &Cli) -> Process {
    let watcher = cli.start(&["watch", "/writes", "--children"]);
    watcher.note("the start of the watch", |line| line.contains("watching"));
    watcher
}

/// Returns the names of the nodes whose creation a watch has delivered, up to the deletion of
/// `last`.
fn watched(mut watcher: Process, last: &str) -> Vec<String> {
    watcher.document("the deletion", |transaction| {
        let mut changes = transaction["changes"].as_array()?.iter();
        changes.find(|change| change["path"] == last && change["change"] == "deleted")?;
        Some(())
    });
    watcher.signal(Signal::INT);
    let ran = watcher.end();
    assert_eq!(ran.code, Some(130), "{ran}");
    let transactions: Vec<Value> = ran
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let zxids: Vec<_> = transactions
        .iter()
        .map(|transaction| transaction["zxid"].as_u64().unwrap())
        .collect();
    assert!(zxids.is_sorted_by(|one, next| one < next), "{zxids:?}");
    let changes = transactions
        .iter()
        .flat_map(|transaction| transaction["changes"].as_array().unwrap());
    let created = changes.filter(|change| change["change"] == "created");
    created
        .map(|change| {
            let path = change["path"].as_str().unwrap();
            path.trim_start_matches("/writes/").to_owned()
        })
        .collect()
}

/// The others do not wait until their connections to a killed server time out.
#[test]
fn a_server_that_restarts_immediately_is_reachable_immediately() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let leader = cluster.leader();
    let (down, other) = match leader {
        1 => (2, 3),
        2 => (1, 3),
        _ => (1, 2),
    };
    cluster.kill(down);
    cluster.kill(leader);
    cluster.start_server(leader);
    let lost = format!("lost the connection to a peer peer={leader}");
    let server = cluster.process(other);
    let line = server.note("a lost connection", |line| line.contains(&lost));
    assert!(!line.contains("timed out"), "{line}");
    cluster.leader_of(2);
    cli.run_ok(&["create", "/afterwards"]);
}

/// Simulates a power failure.
fn all_servers_are_killed(cluster: &mut Cluster) {
    let cli = cluster.cli();
    let before = cli.children("/writes");
    for server in 1..=3 {
        cluster.kill(server);
    }
    for server in 1..=3 {
        cluster.start_server(server);
    }
    cluster.leader_of(3);
    assert_eq!(cli.children("/writes"), before);
    cli.run_ok(&["create", "/afterwards", "x"]);
    cluster.wait_for_agreement();
}

fn lock(cli: &Cli, arguments: &[&str], script: &str) -> Process {
    let command = ["--", "sh", "-c", script];
    cli.start(&[&["lock", "/locks/l"], arguments, &command].concat())
}

fn token(line: &str) -> u64 {
    line.trim_start_matches("token ").trim().parse().unwrap()
}

const PRINT_TOKEN: &str = "echo token $FOLKMOOT_FENCING_TOKEN";

#[test]
fn a_lock_is_held_for_a_command_and_no_longer() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install_standard_plugins();

    let ended = |ran: Ran, code| {
        assert_eq!(ran.code, Some(code), "{ran}");
        token(&ran.stdout)
    };
    let first = ended(lock(&cli, &[], PRINT_TOKEN).end(), 0);
    let second = ended(
        lock(&cli, &["--wait", "0"], &format!("{PRINT_TOKEN}; exit 7")).end(),
        7,
    );
    assert!(second > first);

    // While the lock is held, its guard holds, and no other session can acquire it.
    cli.run_ok(&["create", "/guarded", "0"]);
    let script = "echo $FOLKMOOT_GUARD; sleep 60";
    let mut holder = lock(&cli, &[], script);
    let guard = holder.line("the guard", |line| line.starts_with("/locks/holders/l="));
    cli.run_ok(&["set", "/guarded", "1", "--guard", &guard]);
    lock(&cli, &["--wait", "0"], "true").end().failed(
        75,
        "held",
        "/locks/l is held by another session",
    );
    let next = lock(&cli, &[], PRINT_TOKEN);

    // SIGTERM ends the command, and the next waiter acquires the lock.
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().code, Some(143));
    assert!(ended(next.end(), 0) > second);
    cli.run(&["set", "/guarded", "2", "--guard", &guard])
        .failed(1, "guard-failed", "does not hold");
    assert_eq!(cli.value("/guarded"), "1");

    a_command_is_paused_and_killed_with_its_lock(&cluster);
    a_command_is_stopped_in_jeopardy(&mut cluster);
    an_expired_session_loses_its_nodes_and_locks(&cluster);
}

/// Waits for one of these states of a process, such as `T` for stopped, or none if it has exited.
fn wait_for_state(process: u32, wanted: &[Option<&str>]) {
    let state = || stat(process, 0);
    let is_wanted = || wanted.contains(&state().as_deref()).then_some(());
    let describe = || format!("process {process} is in {:?}, not {wanted:?}", state());
    wait_until("the state of a process", is_wanted, describe);
}

/// A command must not run on when `folkmoot lock` cannot renew the lock.
fn a_command_is_paused_and_killed_with_its_lock(cluster: &Cluster) {
    let cli = cluster.cli();
    let work = cluster.folder().join("work");
    let script = format!(
        "echo $$; while :; do echo x >> {}; sleep 0.05; done",
        work.display()
    );
    let begin = || {
        let holder = lock(&cli, &[], &script);
        let command: u32 = holder.line("the process id", |_| true).parse().unwrap();
        (holder, command)
    };
    let done = || std::fs::metadata(&work).map_or(0, |file| file.len());
    let wait_for_work = || {
        let before = done();
        let more = || (done() > before).then_some(());
        wait_until("progress of the command", more, || {
            format!("{before} bytes")
        });
    };

    // Ctrl-Z, and continue before the session expires.
    let (mut holder, command) = begin();
    wait_for_work();
    holder.signal(Signal::TSTP);
    wait_for_state(command, &[Some("T")]);
    wait_for_state(holder.id(), &[Some("T")]);
    holder.signal(Signal::CONT);
    wait_for_work();
    // Ctrl-Z again, until another session has acquired the lock.
    holder.signal(Signal::TSTP);
    wait_for_state(command, &[Some("T")]);
    let before = done();
    let _ = lock(&cli, &["--wait", "30"], PRINT_TOKEN).end().succeeded();
    holder.signal(Signal::CONT);
    let ran = holder.end();
    assert_eq!(ran.code, Some(75), "{ran}");
    wait_for_state(command, &[None]);
    assert_eq!(done(), before);

    let (holder, command) = begin();
    wait_for_work();
    holder.kill();
    // It is a zombie until its new parent has waited for it.
    wait_for_state(command, &[None, Some("Z")]);
}

/// An unreachable cluster may have granted the lock to another session.
fn a_command_is_stopped_in_jeopardy(cluster: &mut Cluster) {
    let cli = cluster.cli();
    let script = "trap 'echo stopped; exit 0' TERM; echo held; while :; do sleep 0.1; done";
    let holder = lock(&cli, &[], script);
    holder.line("the lock", |line| line == "held");
    for server in 1..=3 {
        cluster.process(server).signal(Signal::STOP);
    }
    holder.line("the end of the command", |line| line == "stopped");
    for server in 1..=3 {
        cluster.process(server).signal(Signal::CONT);
    }
    let ran = holder.end();
    assert_eq!(ran.code, Some(75), "{ran}");
    assert_eq!(ran.error()["error"], "grant-lost", "{ran}");
    cluster.leader_of(3);
    let _ = lock(&cli, &[], PRINT_TOKEN).end().succeeded();
}

fn an_expired_session_loses_its_nodes_and_locks(cluster: &Cluster) {
    let cli = cluster.cli();
    let owner = cli.start(&["create", "--ephemeral", "/mine"]);
    owner.line("the node", |line| line.contains("/mine"));
    let holder = lock(&cli, &[], "echo held; exec sleep 300 >/dev/null 2>&1");
    holder.line("the lock", |line| line == "held");
    assert_eq!(cli.value("/mine"), "");
    let mut paused = cli.start(&["create", "--ephemeral", "/paused"]);
    paused.line("the node", |line| line.contains("/paused"));
    paused.signal(Signal::STOP);
    owner.kill();
    holder.kill();
    let _ = lock(&cli, &["--wait", "30"], PRINT_TOKEN).end().succeeded();
    for node in ["/mine", "/paused"] {
        wait_until(
            "the deletion of an ephemeral node",
            || (cli.run(&["stat", "--linearizable", node]).code == Some(1)).then_some(()),
            || format!("{node} still exists"),
        );
    }
    paused.signal(Signal::CONT);
    let ran = paused.end();
    assert_eq!(ran.code, Some(3), "{ran}");
    assert_eq!(ran.error()["error"], "session-ended", "{ran}");
}

/// After a pause, QUIC can keep a connection that the peer has dropped, and send nothing for several
/// times the length of the pause. That needs lost packets and a race, so this checks the remedy with a
/// pause that is too short for a timeout.
#[test]
fn a_server_replaces_its_connections_after_a_pause() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader_of(3);
    let server = cluster.process(leader);
    let wait_for_connections = |server: &Process, expected: usize| {
        let count = || server.stderr().matches("connected to a peer").count();
        wait_until(
            "connections to both peers",
            || Some(count()).filter(|count| *count >= expected),
            || server.stderr(),
        )
    };
    let before = wait_for_connections(server, 2);
    server.signal(Signal::STOP);
    std::thread::sleep(std::time::Duration::from_millis(2200));
    server.signal(Signal::CONT);
    wait_for_connections(server, before + 2);
    cluster.cli().run_ok(&["create", "/after", "the pause"]);
}

#[test]
fn a_single_server_restarts_with_its_data() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.run_ok(&["call", "/counter", "add", r#"{"amount": 41}"#]);
    cluster.kill(1);
    cluster.start_server(1);
    assert_eq!(
        cli.ask(&["call", "/counter", "add", r#"{"amount": 1}"#])["total"],
        42
    );
    assert_eq!(cluster.stop(1).code, Some(0));
    cluster.start_server(1);
    assert_eq!(cli.ask(&["call", "/counter", "read"])["total"], 42);
}
