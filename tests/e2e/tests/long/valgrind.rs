//! The program under valgrind, which counts its instructions.

use std::process::Command;

use folkmoot_e2e::valgrind::under_valgrind;
use folkmoot_e2e::{Cluster, Process};
use folkmoot_test_needs::{Need, available};

use crate::support::words;

fn start_under_valgrind(plain: &Command) -> Process {
    Process::start(&mut under_valgrind(&["--tool=none"], plain))
}

#[test]
fn a_server_runs_under_valgrind() {
    if !available(Need::Valgrind) {
        return;
    }
    let mut cluster = Cluster::init(1);
    let (cli, config) = (cluster.cli(), cluster.config(1));
    let server = cli.command(&["server", "--config", &config.to_string_lossy()]);
    cluster.adopt(1, start_under_valgrind(&server));
    cluster.leader();
    cli.run_ok(&words("put /greeting hello"));
    assert_eq!(cli.value("/greeting"), "hello");
    // The server starts its own program to compile the plugin.
    cli.install("counter");
}

#[test]
fn a_job_runs_under_a_lock_under_valgrind() {
    if !available(Need::Valgrind) {
        return;
    }
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words("lock /locks/a -- true"));
    let job = cli.command(&words("lock /locks/a -- echo inside"));
    let ran = start_under_valgrind(&job).end().succeeded();
    assert_eq!(ran.stdout, "inside\n");
}
