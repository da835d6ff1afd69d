//! A slow network, or a pause of all servers, costs speed: it causes no election, and stops no job.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_e2e::links::{Links, Uplink, random_value};
use folkmoot_e2e::network::{Host, Network};
use folkmoot_e2e::{Address, Cli, Cluster, PATIENCE, Process, Signal};
use folkmoot_test_needs::Need;

use crate::support::{in_namespaces, linked, words};

const HOSTS: [Host; 3] = [Host(1), Host(2), Host(3)];

/// Starts three servers, each on its host, and loads the lock plugin.
fn start_linked() -> (Cluster, Links) {
    let links = linked(&HOSTS);
    let addresses = HOSTS.map(|host| Address {
        host: host.address(),
        ..Address::free()
    });
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::init_at(folder, &addresses, &["--segment-bytes", "8388608"]);
    for id in 1..=3 {
        start_on_host(&mut cluster, id);
    }
    cluster.leader_of(3);
    cluster.cli().run_ok(&words("lock /locks/first -- true"));
    (cluster, links)
}

fn start_on_host(cluster: &mut Cluster, id: u64) {
    Network::on(HOSTS[id as usize - 1], || cluster.start_server(id));
}

/// Starts a job under a lock. It prints a line, and runs until its input ends.
fn job(cli: &Cli, arguments: &str) -> Process {
    let script = ["--", "sh", "-c", "echo held; exec cat"];
    let all = [&["lock"], &words(arguments)[..], &script].concat();
    Process::start_waiting(&mut cli.command(&all))
}

fn holder(cli: &Cli, lock: &str) -> Process {
    let job = job(cli, lock);
    job.line("a job with its lock", |line| line == "held");
    job
}

/// Starts three jobs at each running server.
fn holders(cluster: &Cluster) -> Vec<Process> {
    let servers = cluster.running().repeat(3).into_iter().enumerate();
    let start = |(number, id)| holder(&cluster.cli_of(id), &format!("/locks/{number}"));
    servers.map(start).collect()
}

/// Ends the jobs, and returns the number that had been stopped.
fn count_stopped(jobs: Vec<Process>) -> usize {
    const STOPPED: i32 = 75;
    let ends = jobs.into_iter().map(|mut job| {
        job.type_in("");
        job.end()
    });
    ends.filter(|ran| {
        assert!(matches!(ran.code, Some(0 | STOPPED)), "{ran}");
        ran.code == Some(STOPPED)
    })
    .count()
}

fn term(cluster: &Cluster) -> u64 {
    cluster.wait_for("a term", |all| all.iter().map(|one| one.term).max())
}

/// Writes a value that cannot be compressed, through one server.
fn put(cluster: &Cluster, server: u64, path: &str, bytes: usize) {
    let file = cluster.folder().join("value");
    std::fs::write(&file, random_value(bytes)).unwrap();
    let options = ["--timeout", "50", "--session-timeout", "60"];
    let put = ["put", path, "--file", file.to_str().unwrap()];
    cluster.cli_of(server).run_ok(&[put, options].concat());
}

#[test]
fn a_catch_up_over_a_thin_link_deposes_no_leader() {
    let name = "slow_networks::a_catch_up_over_a_thin_link_deposes_no_leader";
    in_namespaces(name, &[Need::Links], || {
        let (mut cluster, links) = start_linked();
        let leader = cluster.leader();
        let absent = leader % 3 + 1;
        let _ = cluster.kill(absent);
        for number in 0..40 {
            put(&cluster, leader, &format!("/missed-{number}"), 900_000);
        }
        let jobs = holders(&cluster);
        let before = term(&cluster);

        let near = Uplink::with_round_trip(Duration::from_millis(40));
        links.shape_all(near.limited_to(20, Duration::from_millis(600)));
        start_on_host(&mut cluster, absent);
        cluster.wait_for("a follower that has caught up", |all| {
            assert!(all.iter().all(|one| one.term <= before), "{all:#?}");
            let is_level = all
                .iter()
                .all(|one| one.applied_zxid == all[0].applied_zxid);
            (all.len() == 3 && is_level).then_some(())
        });

        assert_eq!(count_stopped(jobs), 0);
        assert_eq!(term(&cluster), before);
    });
}

#[test]
fn a_large_write_between_regions_stops_no_job() {
    let name = "slow_networks::a_large_write_between_regions_stops_no_job";
    in_namespaces(name, &[Need::Links], || {
        let (cluster, links) = start_linked();
        let jobs = holders(&cluster);
        let leader = cluster.leader();
        let before = term(&cluster);

        links.shape_all(Uplink::with_round_trip(Duration::from_millis(80)).losing(2));
        // Loss is random, so one write can pass before any lease is in danger.
        for _ in 0..3 {
            put(&cluster, leader, "/large", 1_000_000);
        }

        assert_eq!(count_stopped(jobs), 0);
        assert_eq!(term(&cluster), before);
    });
}

#[test]
fn short_freezes_of_all_servers_depose_no_leader() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&words("lock /locks/first -- true"));
    let jobs = holders(&cluster);
    let dead = holder(&cli, "/locks/dead");
    let next = job(&cli, "/locks/dead --session-timeout 60");
    let before = term(&cluster);

    let _ = dead.kill();
    let began = Instant::now();
    // The two times are the fault. A freeze is longer than the election timeout.
    while !next.stdout().contains("held") {
        assert!(began.elapsed() < PATIENCE, "the dead holder keeps its lock");
        for (signal, millis) in [(Signal::STOP, 700), (Signal::CONT, 4000)] {
            (1..=3).for_each(|id| cluster.process(id).signal(signal));
            sleep(Duration::from_millis(millis));
        }
    }

    assert_eq!(term(&cluster), before);
    assert_eq!(count_stopped(jobs), 0);
}

#[test]
fn a_server_names_the_error_of_sending_to_a_peer() {
    let mut cluster = Cluster::init(3);
    cluster.start_server(1);
    cluster.process(1).note("the cause", |line| {
        line.contains("cannot reach a peer") && line.contains("Connection refused")
    });
}
