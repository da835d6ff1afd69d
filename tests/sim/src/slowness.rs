//! `folkmoot-sim slow-disks` and `slow-links`: the cost of slow disks or links, with all remedies and without each.

use std::ops::Range;
use std::process::ExitCode;

use folkmoot_core::mutation::{Mutation, switch_on};
use folkmoot_sim::{Outcome, run_slow_disks, run_slow_links};

/// A kind of slow worlds.
pub(crate) struct Slowness {
    world: fn(u64, bool) -> Outcome,
    remedies: &'static [(&'static str, Mutation)],
}

pub(crate) const DISKS: Slowness = Slowness {
    world: run_slow_disks,
    remedies: &[
        ("without transfers", Mutation::KeepLead),
        ("without sending away", Mutation::KeepClients),
        ("without renewal in a move", Mutation::NoRenewalWhileMoving),
    ],
};

pub(crate) const LINKS: Slowness = Slowness {
    world: run_slow_links,
    remedies: &[
        ("without late answers", Mutation::ContactFromSending),
        ("without longer timeouts", Mutation::FixedTimeouts),
        ("without the active clock", Mutation::PauseAgesPeers),
        ("without the pace", Mutation::BulkUnpaced),
        ("without overtaking", Mutation::TouchesBehindBulk),
    ],
};

/// Prints a row of the table, and returns its lost leases and its time without service.
fn row(name: &str, outcomes: &[Outcome]) -> (usize, u64) {
    let lost: usize = outcomes.iter().map(|it| it.lost_leases).sum();
    let unserved_ms: u64 = outcomes.iter().map(|it| it.unserved_ms).sum();
    let elections: usize = outcomes.iter().map(|it| it.elections_ms.len()).sum();
    println!(
        "{name:<26} {lost:>4} lost leases {:>7} s without service {elections:>5} elections",
        unserved_ms / 1000
    );
    (lost, unserved_ms)
}

pub(crate) fn run(kind: &Slowness, seeds: &Range<u64>, remedies: bool, verbose: bool) -> ExitCode {
    let worlds = || {
        let world = |seed| {
            eprint!("seed {seed}\r");
            (kind.world)(seed, verbose)
        };
        Vec::from_iter(seeds.clone().map(world))
    };
    let (outcomes, mut code) = (worlds(), ExitCode::SUCCESS);
    for violation in outcomes.iter().filter_map(|it| it.violation.as_ref()) {
        eprintln!("{violation}");
        code = ExitCode::FAILURE;
    }
    let with_all = row("with all remedies", &outcomes);
    for &(name, mutation) in kind.remedies.iter().filter(|_| remedies) {
        switch_on(mutation);
        // A lost lease counts for more than any delay.
        if row(name, &worlds()) <= with_all {
            eprintln!("the cluster is no worse {name}");
            code = ExitCode::FAILURE;
        }
    }
    code
}
