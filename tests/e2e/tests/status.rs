//! The wait and the exit code of `folkmoot cluster status`.

use folkmoot_e2e::{Cluster, Signal, wait_until};

use crate::rights::{apply, user};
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
    let servers = cli.ask(&words("cluster status"));
    assert!(
        (0..3_usize).all(|at| servers[at]["verdict"] == "degraded"),
        "{servers}"
    );
    assert!(strict.error().to_string().contains(&reason), "{strict}");
}

#[test]
fn the_problems_of_a_team_are_shown_but_leave_the_cluster_healthy() {
    let cluster = Cluster::start(1);
    apply(
        &cluster,
        "[role.shop]\nmembers = ['shop/*']\nmanage = ['/shop', 'group:shop.*']
         [quota.shop]\non = ['/shop']\nnodes = 2",
    );
    let (cli, shop) = (cluster.cli(), user(&cluster, "shop/web", "web"));
    shop.run_ok(&words("partition create shop.workers --ranges 4"));
    shop.run_ok(&words("create /shop/a --parents"));
    let status = || cli.ask(&words("cluster status"));
    let shown = || {
        let own = status()[0].take();
        (own["classes"]["quota"] == "team" && own["classes"]["ownerless"] == "team").then_some(own)
    };
    let own = wait_until("the problems of the team", shown, || status().to_string());
    assert_eq!(own["verdict"], "healthy");
    let strict = cli.run(&words("cluster status --require-healthy --output text"));
    let notes = strict.succeeded().stderr;
    assert_eq!(notes.matches("(concerns a team)").count(), 2, "{notes}");
}
