//! A server whose memory is changed from outside, as by a faulty module (rule R27).

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use folkmoot_e2e::{Cluster, wait_until};
use folkmoot_test_needs::{Need, available};

/// The tree stores a node's name and its value next to each other.
const NAME: &str = "balance";
const VALUE: &str = "1000-coins";

/// Returns the ranges of a process's memory that it has allocated and used.
fn used_memory(process: u32) -> Vec<(u64, u64)> {
    let maps = fs::read_to_string(format!("/proc/{process}/smaps")).expect("a process");
    let (mut ranges, mut last) = (Vec::new(), None);
    for line in maps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [range, "rw-p", _, _, "0"] => last = range.split_once('-'),
            ["Rss:", kibibytes, _] => ranges.extend(last.take().filter(|_| kibibytes != "0")),
            _ => {}
        }
    }
    let address = |text| u64::from_str_radix(text, 16).expect("an address");
    let addresses = ranges.into_iter();
    addresses
        .map(|(from, to)| (address(from), address(to)))
        .collect()
}

/// Changes the first digit of the value in the tree of a server.
fn flip_a_bit(process: u32) {
    let file = format!("/proc/{process}/mem");
    let memory = File::options().read(true).write(true).open(file);
    let memory = memory.expect("the memory of a child process");
    let stored = format!("{NAME}{VALUE}");
    for (from, to) in used_memory(process) {
        let mut bytes = vec![0; (to - from) as usize];
        // The server may have freed it since.
        let _ = memory.read_exact_at(&mut bytes, from);
        // Allocations of this size are aligned.
        for (at, chunk) in (from..).step_by(16).zip(bytes.chunks(16)) {
            if chunk == &stored.as_bytes()[..16] {
                let digit = at + NAME.len() as u64;
                memory.write_all_at(b"9", digit).expect("writable memory");
            }
        }
    }
}

#[test]
fn r27_a_server_with_another_state_stops_and_is_rebuilt() {
    if !available(Need::Ptrace) {
        return;
    }
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let path = format!("/{NAME}");
    cli.run_ok(&["create", &path, VALUE]);
    cli.run_ok(&["cluster", "upgrade-check"]);
    let leader = cluster.leader();
    let faulty = leader % 3 + 1;
    flip_a_bit(cluster.process(faulty).id());
    assert_eq!(cluster.cli_of(faulty).value(&path), "9000-coins");

    // A record is hashed again when it changes, and hashes are compared at every 1,024th entry.
    cli.run_ok(&["set", &path, "0-coins"]);
    let _writing = (cluster.cli_of(leader)).start(&["bench", "write", "--seconds", "600"]);
    let has_stopped = || cluster.process(faulty).has_ended().then_some(());
    wait_until("the server to stop", has_stopped, String::new);
    let ended = cluster.ended(faulty);
    ended.failed(1, "server-ended", "differs from that of a majority");

    let config = cluster.server_folder(faulty).join("server.toml");
    let rebuilt = cli.start(&["rebuild", "--config", &config.to_string_lossy()]);
    rebuilt.note("its vote", |line| line.contains("is now: voter"));
    assert_eq!(cluster.cli_of(faulty).value(&path), "0-coins");
}
