//! The wait and the exit code of `folkmoot cluster status`.

use folkmoot_e2e::{Cluster, Signal};

use crate::support::words;

#[test]
fn the_status_waits_for_a_busy_server_and_an_election_but_not_for_a_closed_port() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_agreement();
    let (cli, busy) = (cluster.cli(), cluster.leader_of(3) % 3 + 1);
    cluster.process(busy).signal(Signal::STOP);
    let status = cli.start(&words("cluster status --timeout 3600"));
    status.note("the wait", |line| line.contains("waiting for the status"));
    cluster.process(busy).signal(Signal::CONT);
    let servers = status.end().succeeded().json();
    assert!(
        (0..3_usize).all(|at| servers[at]["server"].is_u64()),
        "{servers}"
    );

    let leader = cluster.leader_of(3);
    let _ = cluster.kill(leader);
    let strict = cli.start(&words("cluster status --timeout 3600 --require-healthy"));
    cli.run_ok(&words("cluster status --timeout 3600"));
    let reason = format!("server {leader} cannot be reached");
    let strict = strict.end();
    assert_eq!(strict.code, Some(1), "{strict}");
    assert!(strict.error().to_string().contains(&reason), "{strict}");
}
