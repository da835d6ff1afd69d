//! Servers that half work: they give up their clients, or stop, unless no other server would do better.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, Session, SessionState};
use folkmoot_e2e::{Cluster, PATIENCE, Signal, monitor, wait_until};
use tokio::runtime::{Builder, Runtime};

use crate::support::client_config;

/// Opens a session at one server. It runs on a thread of its own.
fn session_at(cluster: &Cluster, server: u64, config: ClientConfig) -> (Session, Runtime) {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let mut config = config;
    config.endpoints = vec![cluster.endpoint(server)];
    let client = runtime.block_on(Client::connect(config)).unwrap();
    (runtime.block_on(client.open_session()).unwrap(), runtime)
}

/// Opens a session of ZooKeeper's protocol with a timeout of 40 s.
fn zookeeper_session(gateway: &str) -> TcpStream {
    let mut socket = TcpStream::connect(gateway).unwrap();
    let [length, timeout_ms, password] = [44, 40_000, 16].map(i32::to_be_bytes);
    let hello = [
        &length[..],
        &[0; 12],
        &timeout_ms,
        &[0; 8],
        &password,
        &[0; 16],
    ];
    socket.write_all(&hello.concat()).unwrap();
    socket.read_exact(&mut [0; 40]).unwrap();
    socket
}

/// Checks that the server has closed a connection, long before its client would give it up.
fn assert_closed(mut socket: TcpStream) {
    let limit = Duration::from_secs(10);
    socket.set_read_timeout(Some(limit)).unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
}

fn wait_for_readiness(cluster: &Cluster, server: u64, line: &str) {
    let text = || monitor::get(&cluster.monitor(server), "/readyz").unwrap().1;
    wait_until(line, || text().contains(line).then_some(()), text);
}

#[test]
fn a_server_that_is_cut_off_sends_its_clients_away_and_is_not_ready() {
    let mut cluster = Cluster::init(3);
    let (gateways, _) = (cluster.serve_zookeeper(), cluster.serve_monitor());
    let mut cluster = cluster.start_all();
    cluster.wait_for_agreement();
    let socket = zookeeper_session(&gateways[0]);
    for server in [2, 3] {
        cluster.process(server).signal(Signal::STOP);
    }
    wait_for_readiness(&cluster, 1, "FAILED  serving");
    assert_closed(socket);
    for server in [2, 3] {
        cluster.process(server).signal(Signal::CONT);
    }
    wait_for_readiness(&cluster, 1, "ok      serving");
    let problem = cluster.wait_for_problem(1, "unfit", false);
    assert!(problem.contains("cannot reach a leader"), "{problem}");
}

#[test]
fn a_follower_whose_log_waits_sends_its_clients_to_the_others() {
    let mut cluster = Cluster::init(3);
    let gateways = cluster.serve_zookeeper();
    let mut cluster = cluster.start_all();
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let (session, runtime) = session_at(&cluster, follower, client_config(&cluster));
    let socket = zookeeper_session(&gateways[follower as usize - 1]);
    cluster.process(follower).limit_files(3);

    // The log needs a new file after some of these. Heartbeats pass all the while.
    cluster.cli_of(leader).run_ok(&["create", "/a"]);
    for _ in 0..40 {
        let set = session.set("/a", vec![1; 1_000_000], None);
        runtime.block_on(set).unwrap();
    }
    let problem = cluster.wait_for_problem(follower, "unfit", true);
    assert!(problem.contains("check its disk"), "{problem}");
    assert_closed(socket);
}

#[test]
fn r69_a_client_without_a_better_server_keeps_its_own() {
    let cluster = &mut Cluster::start(3);
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let mut config = client_config(cluster);
    config.learn_servers = false;
    cluster.cli_of(leader).run_ok(&["create", "/a"]);
    let (bound, _runtime) = session_at(cluster, follower, config);
    let (writer, runtime) = session_at(cluster, leader, client_config(cluster));
    cluster.process(follower).limit_files(3);
    for _ in 0..40 {
        runtime
            .block_on(writer.set("/a", vec![1; 1_000_000], None))
            .unwrap();
    }
    cluster.wait_for_problem(follower, "unfit", true);
    runtime.block_on(bound.get("/a")).unwrap();
    assert_eq!(bound.state(), SessionState::Active);
}

#[test]
fn clients_stay_while_no_server_can_serve() {
    let mut cluster = Cluster::init(3);
    cluster.serve_monitor();
    let mut cluster = cluster.start_all();
    let timeout = Duration::from_secs(20);
    let config = client_config(&cluster).session_timeout(timeout);
    let (session, _runtime) = session_at(&cluster, 1, config);
    let wait_for = |state| {
        let has_it = || (session.state() == state).then_some(());
        wait_until("a state", has_it, || format!("{state:?}"));
    };
    cluster.kill(2);
    cluster.kill(3);
    wait_for(SessionState::LeaseExpired);
    let (_, metrics) = monitor::get(&cluster.monitor(1), "/metrics").unwrap();
    let mut lines = metrics.lines().filter(|line| line.contains("resuming"));
    let handshakes = lines.find(|line| line.starts_with("folkmoot_handshakes"));
    let count: f64 = handshakes
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    // One look is within the lease, in case that the server is wrong.
    assert!(count <= 2.0, "{count}");
    cluster.start_server(2);
    wait_for(SessionState::Active);
}

#[test]
fn r51_a_voter_without_memory_stops_and_the_others_continue() {
    let mut cluster = Cluster::start(3);
    let _ = cluster.stop(3);
    let (session, runtime) = session_at(&cluster, 1, client_config(&cluster));
    let add_megabytes = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            let (path, kind) = (format!("/n{number}"), folkmoot_client::NodeKind::PERSISTENT);
            let create = session.create(&path, vec![1; 1_000_000], kind);
            runtime.block_on(create).unwrap();
        }
    };
    // The state has outgrown it during its absence. It stops once the others report that they serve,
    // which they do not in a cluster's first moments.
    add_megabytes(0..4);
    cluster.start_server_with(3, &["--set", "memory.state_bytes_max=2MiB"]);
    cluster.ended(3).failed(1, "server-ended", "lacks memory");

    // The state outgrows it while it runs.
    cluster.start_server_with(3, &["--set", "memory.state_bytes_max=6MiB"]);
    cluster.wait_for_agreement();
    add_megabytes(4..10);
    cluster.ended(3).failed(1, "server-ended", "lacks memory");

    // Now the majority needs it, so it stays, and limits the state.
    cluster.kill(2);
    cluster.start_server_with(3, &["--set", "memory.state_bytes_max=6MiB"]);
    let cli = cluster.cli_of(1);
    let is_refused = || {
        let ran = cli.run(&["put", "/more", "x", "--timeout", "2"]);
        let _ = cli.run(&["delete", "/more", "--timeout", "2"]);
        ran.stderr.contains("memory-full").then_some(())
    };
    wait_until("its limit", is_refused, String::new);
    assert!(!cluster.process(3).has_ended());
}

#[test]
fn a_command_waits_for_a_server_within_its_timeout() {
    let mut cluster = Cluster::init(1);
    // This stands in for the server, until the command has begun a second round of attempts.
    let silent = std::net::UdpSocket::bind(cluster.endpoint(1)).unwrap();
    silent.set_read_timeout(Some(PATIENCE)).unwrap();
    let command = cluster.cli().start(&["create", "/a", "--timeout", "60"]);
    let (mut packet, mut ids) = ([0; 2048], std::collections::BTreeSet::new());
    while ids.len() < 2 {
        if silent.recv(&mut packet).unwrap() > 1000 {
            ids.insert(packet[6..6 + usize::from(packet[5])].to_vec());
        }
    }
    drop(silent);
    cluster.start_server(1);
    let _ = command.end().succeeded();
}

#[test]
fn the_status_names_partitions_without_an_owner_until_they_have_one() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&["partition", "create", "shards", "--ranges", "3"]);
    let problem = cluster.wait_for_problem(1, "ownerless", true);
    assert!(
        problem.contains("shards has partitions without an owner (3)"),
        "{problem}"
    );
    cli.run_ok(&["partition", "remove", "shards"]);
    cluster.wait_for_problem(1, "ownerless", false);
}

#[test]
fn r12_the_status_names_a_failing_event_and_the_command_that_skips_it() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install("for-tests/hostile");
    cli.run_ok(&["mount", "add", "/hostile", "hostile"]);
    let (session, runtime) = session_at(&cluster, 1, client_config(&cluster));
    let create = session.create("/hostile/own", "", folkmoot_client::NodeKind::EPHEMERAL);
    runtime.block_on(create).unwrap();
    let event = format!("the end of session {} (trap: ", session.id());
    runtime.block_on(session.close()).unwrap();

    let problem = cluster.wait_for_problem(1, "stuck-events", true);
    assert!(problem.contains(&event), "{problem}");
    assert!(problem.contains("unwanted: SessionClosed"), "{problem}");
    let status = cli.run(&["cluster", "status", "--output", "text"]);
    let shown = "[stuck-events, once] (concerns a team)";
    assert!(status.stderr.contains(shown), "{status}");
    let command = problem.rsplit('`').nth(1).unwrap();
    let skip = Vec::from_iter(command.split(' ').skip(1));
    let other = cli.run(&["mount", "skip", "/hostile", "00000000"]);
    other.failed(1, "unknown-event", skip[3]);
    cli.run_ok(&skip);
    cluster.wait_for_problem(1, "stuck-events", false);
    cli.run(&skip)
        .failed(1, "unknown-event", "nothing was skipped");
}
