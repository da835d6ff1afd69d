//! The scheduling policy of a server's threads follows its load.

use std::collections::BTreeSet;
use std::fs;

use folkmoot_client::Client;
use folkmoot_e2e::{Cluster, wait_until};
use futures_util::future::try_join_all;

use crate::support::{client_config, runtime};

const SCHED_OTHER: u32 = 0;
const SCHED_BATCH: u32 = 3;

/// Returns the policies of the threads that run stages.
fn policies(process: u32) -> BTreeSet<u32> {
    let all = fs::read_dir(format!("/proc/{process}/task")).unwrap();
    let stats = all.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
    let of_stages = stats.filter_map(|stat| {
        let (_, fields) = stat.split_once(" (stages) ")?;
        // The policy is field 41 in proc_pid_stat(5), and the name is field 2.
        fields.split(' ').nth(41 - 3)?.parse::<u32>().ok()
    });
    of_stages.collect()
}

#[test]
fn only_a_busy_server_lets_its_threads_wait_for_a_core() {
    let mut cluster = Cluster::start(1);
    let (process, runtime) = (cluster.process(1).id(), runtime());
    let client = runtime
        .block_on(Client::connect(client_config(&cluster)))
        .unwrap();
    let session = runtime.block_on(client.open_session()).unwrap();
    let read_until = |reads: usize, wanted: u32| {
        let look = || {
            let together = try_join_all((0..reads).map(|_| session.get("/")));
            runtime.block_on(together).unwrap();
            policies(process).into_iter().eq([wanted]).then_some(())
        };
        wait_until("the policies", look, || format!("{:?}", policies(process)));
    };
    read_until(200, SCHED_BATCH);
    read_until(1, SCHED_OTHER);
    read_until(200, SCHED_BATCH);
    read_until(0, SCHED_OTHER);
}
