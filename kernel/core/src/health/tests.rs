use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::PeerMessage;

use super::*;

const IDS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];
/// The time at which the faults of these tests begin.
const START_MS: u64 = 2_000;
const SINCE: Option<Tick> = Some(Tick(START_MS * 1000));

fn at(millis: u64) -> Tick {
    Tick::ZERO.plus_millis(millis)
}

struct Server {
    vitals: Vitals,
    own: Symptoms,
    version: Version,
    is_cut_off: bool,
}

impl Server {
    /// Returns a healthy server of a cluster that server 1 leads.
    fn well(millis: u64) -> Self {
        Self {
            vitals: Vitals {
                leader: Some(IDS[0]),
                voters: IDS.to_vec(),
                followers: vec![(IDS[1], true), (IDS[2], true)],
                election_timeout_ms: 500,
                commit: LogIndex(millis),
                written: vec![(at(millis), at(millis))],
                ..Vitals::default()
            },
            own: Symptoms {
                is_listed: true,
                applied: LogIndex(millis),
                ..Symptoms::default()
            },
            version: Version::NEWEST,
            is_cut_off: false,
        }
    }

    fn hang(&mut self) {
        let vitals = &mut self.vitals;
        (
            vitals.unwritten_since,
            vitals.writing_since,
            vitals.is_overtaken,
        ) = (SINCE, SINCE, true);
        vitals.written.clear();
    }

    fn verdict(&self, health: &mut Health, millis: u64) -> Verdict {
        health.judge(at(millis), &self.vitals, self.own).0
    }
}

/// The changes of each server's service and the leader's transfers, with the time since [`START_MS`].
#[derive(Debug, Default)]
struct Run {
    changes: [Vec<(u64, Service)>; 3],
    transfers: Vec<(u64, u64, Handicap)>,
    last_tolerance_ms: [u64; 3],
}

impl Run {
    fn services(&self) -> [Vec<Service>; 3] {
        self.changes
            .each_ref()
            .map(|it| it.iter().map(|(_, service)| *service).collect())
    }
}

/// Runs three servers. `change` gets the id, the time since [`START_MS`], and a healthy server.
fn run(change: impl Fn(u64, u64, &mut Server)) -> Run {
    let (mut all, mut run) = (IDS.map(|id| Health::new(id, at(0))), Run::default());
    for millis in (0..9_000).step_by(50) {
        let mut servers = IDS.map(|_| Server::well(millis));
        for (id, server) in (1..).zip(&mut servers).filter(|_| millis >= START_MS) {
            change(id, millis - START_MS, server);
        }
        for (from, server) in servers.iter().enumerate() {
            let before = all[from].service;
            let (verdict, succession) = all[from].judge(at(millis), &server.vitals, server.own);
            run.last_tolerance_ms[from] = verdict.tolerance_ms;
            if verdict.service != before {
                run.changes[from].push((millis - START_MS, verdict.service));
            }
            run.transfers.extend(
                succession
                    .transfer
                    .map(|(to, why)| (millis - START_MS, to.0, why)),
            );
            let message = verdict
                .report
                .and_then(|it| it.to_message(server.version, &[]));
            for to in
                (0..3).filter(|to| *to != from && !server.is_cut_off && !servers[*to].is_cut_off)
            {
                all[to]
                    .peers
                    .received(IDS[from], message.as_ref().unwrap_or(&OTHER), at(millis));
            }
        }
    }
    run
}

const OTHER: PeerMessage = PeerMessage::AskReport { round: 0 };

type Change = fn(&mut Server);
const FAULTS: [(Fault, Change); 5] = [
    (Fault::NoLeader, |it| it.vitals.leader = None),
    (Fault::Disk, Server::hang),
    (Fault::DiskFull, |it| {
        it.hang();
        it.vitals.is_disk_full = true;
    }),
    (Fault::Execution, |it| it.own.executing_since = SINCE),
    (Fault::Behind, |it| it.own.applied = LogIndex(START_MS)),
];

#[test]
fn one_server_with_a_fault_sends_its_clients_away_until_it_ends() {
    for ((fault, change), version) in FAULTS
        .into_iter()
        .flat_map(|it| [(it, Version::V4), (it, Version::V5)])
    {
        let [first, second, third] = run(|id, millis, server| {
            server.version = version;
            if id == 1 && millis < 3_000 {
                change(server);
            }
        })
        .changes;
        let [(900..2_000, service), (3_000, Service::Serves)] = first[..] else {
            panic!("{fault:?}: {first:?}");
        };
        assert_eq!(service, Service::SendsAway(fault));
        assert_eq!([second, third], [[], []]);
    }
}

#[test]
fn nothing_moves_if_all_servers_have_a_fault() {
    for (fault, change) in &FAULTS[..4] {
        let run = run(|_, _, server| change(server));
        assert_eq!(run.services(), [[Service::Waits]; 3], "{fault:?}");
        assert_eq!(run.transfers, [], "{fault:?}");
    }
}

#[test]
fn clients_stay_if_no_follower_can_write() {
    let run = run(|id, _, server| {
        (server.vitals.commit, server.vitals.awaits_commit) = (LogIndex(START_MS), true);
        if id != 1 {
            server.hang();
        }
    });
    assert_eq!(run.services(), [[Service::Waits]; 3]);
}

#[test]
fn slow_disks_keep_only_those_servers_ready_that_have_all_commits() {
    let run = run(|id, _, server| {
        server.vitals.commit = LogIndex(START_MS);
        // The first has the last commit in its log, and waits for a checkpoint.
        server.own.applied = LogIndex(START_MS - u64::from(id != 2));
        if id != 1 {
            server.hang();
        }
    });
    assert_eq!(run.last_tolerance_ms, [30_000, 30_000, 0]);
}

#[test]
fn a_lasting_fault_is_worse_than_the_delays_of_the_others() {
    let run = run(|id, millis, server| match id {
        1 => server.hang(),
        _ => server.own.executing_since = Some(at(START_MS + millis - 1_000)),
    });
    assert_eq!(run.changes[0], [(3_000, Service::SendsAway(Fault::Disk))]);
}

#[test]
fn only_a_silent_majority_can_serve_without_this_server_knowing() {
    let run = run(|id, _, server| (server.vitals.leader, server.is_cut_off) = (None, id == 1));
    assert_eq!(run.changes[0], [(900, Service::SendsAway(Fault::NoLeader))]);
    assert_eq!(run.changes[1], [(900, Service::Waits)]);

    let (mut health, mut server) = (Health::new(IDS[0], at(0)), Server::well(0));
    server.vitals.leader = None;
    let until = |health: &mut Health, from, to| {
        (from..=to).step_by(100).fold(None, |_, millis| {
            Some(server.verdict(health, millis).service)
        })
    };
    health.peers.ended(IDS[1], at(0));
    assert_eq!(until(&mut health, 0, 1_000), Some(Service::Waits));
    health.peers.received(IDS[2], &OTHER, at(1_000));
    assert_eq!(
        until(&mut health, 1_000, 1_000),
        Some(Service::Serves),
        "beside protocol 3"
    );
    assert_eq!(
        until(&mut health, 1_100, peers::ENDED_LASTS_MS),
        Some(Service::SendsAway(Fault::NoLeader))
    );
}

#[test]
fn a_server_that_is_far_behind_takes_no_clients_until_it_is_close() {
    let run = run(|id, millis, server| match (id, millis) {
        (3, ..6_000) => server.own.applied = LogIndex(START_MS),
        (3, ..6_500) => server.own.applied = LogIndex(START_MS + 4_500),
        _ => {}
    });
    assert!(
        matches!(
            run.changes[2][..],
            [
                (_, Service::SendsAway(Fault::Behind)),
                (6_500, Service::Serves)
            ]
        ),
        "{run:?}"
    );
}

#[test]
fn nobody_sends_its_clients_to_a_server_that_is_behind() {
    let run = run(|id, millis, server| match id {
        3 => {
            (server.vitals.commit, server.own.applied) =
                (LogIndex(millis / 10), LogIndex(millis / 10))
        }
        _ => (server.vitals.commit, server.vitals.awaits_commit) = (LogIndex(START_MS), true),
    });
    assert_eq!(run.services(), [[Service::Waits]; 3]);
}

#[test]
fn the_last_one_to_recover_from_a_shared_fault_keeps_its_clients() {
    let run = run(|id, millis, server| {
        if millis < 3_100 + 150 * id {
            server.hang();
        }
    });
    assert_eq!(run.services(), [[Service::Waits, Service::Serves]; 3]);
}

#[test]
fn an_election_does_not_give_clients_to_a_server_with_a_lasting_fault() {
    let run = run(|id, millis, server| {
        server
            .vitals
            .leader
            .take_if(|_| (3_200..3_300).contains(&millis));
        if id == 3 {
            server.hang();
        }
    });
    assert!(!run.services()[2].contains(&Service::Serves), "{run:?}");
}

#[test]
fn a_pause_of_the_whole_process_is_no_fault_and_no_partition() {
    let (mut health, mut server) = (Health::new(IDS[0], at(0)), Server::well(0));
    server.hang();
    server.own.executing_since = SINCE;
    let verdict = server.verdict(&mut health, 5_000);
    assert_eq!(
        (verdict.fault, verdict.report.unwrap().fitness.is_well),
        (None, false)
    );
    let mut server = Server::well(0);
    server.vitals.leader = None;
    for millis in (5_100..=7_000).step_by(100) {
        if let Some(like_own) = server.verdict(&mut health, millis).report {
            health
                .peers
                .received(IDS[1], &PeerMessage::Fitness(like_own.fitness), at(millis));
        }
    }
    assert_eq!(server.verdict(&mut health, 8_000).service, Service::Waits);
}

#[test]
fn turns_that_hang_again_and_again_are_no_pauses() {
    let (mut health, mut server) = (Health::new(IDS[0], at(0)), Server::well(0));
    for (millis, has_hung, fault) in [
        (10_000, true, None),
        (11_400, false, None),
        (12_000, true, None),
        (13_000, true, Some(Fault::Network)),
        (13_025, false, Some(Fault::Network)),
        (13_000 + FAULT_MS, false, None),
    ] {
        server.own.has_hung = has_hung;
        assert_eq!(server.verdict(&mut health, millis).fault, fault);
    }
}

#[test]
fn r69_a_leader_that_hangs_gives_way_after_an_election_timeout() {
    for (change, handicap) in [
        (FAULTS[1].1, Handicap::Disk),
        (FAULTS[3].1, Handicap::Execution),
    ] {
        for version in [Version::V4, Version::V5] {
            let run = run(|id, _, server| match id {
                1 => change(server),
                _ => server.version = version,
            });
            assert_eq!(
                run.transfers[..2],
                [(550, 2, handicap), (1_550, 3, handicap)]
            );
        }
    }
}

#[test]
fn r69_a_stall_that_all_have_had_excuses_no_long_hang() {
    for (change, longest_ms) in [(FAULTS[1].1, 3_000), (FAULTS[3].1, 2_100)] {
        let run = run(|id, millis, server| {
            server.vitals.written.clear();
            match (id, millis) {
                (_, 0) => server.vitals.written.push((at(200), at(START_MS))),
                (1, _) => change(server),
                _ => {}
            }
        });
        assert!((2_000..longest_ms).contains(&run.transfers[0].0), "{run:?}");
    }
}

#[test]
fn r69_a_new_leader_does_not_give_way_immediately() {
    let run = run(|id, millis, server| {
        server.own.executing_since = SINCE.filter(|_| id == 1);
        server.vitals.leader = Some(IDS[usize::from(millis == 0)]);
    });
    assert_eq!(run.transfers[0], (2_000, 2, Handicap::Execution));
}

#[test]
fn a_leader_without_a_plugin_tries_the_best_voter_first_and_then_ever_more_rarely() {
    let run =
        run(|id, millis, server| server.own.lacks_plugin = id == 2 || (id == 1 && millis >= 500));
    assert_eq!(
        run.transfers,
        [(500, 3), (1_500, 2), (5_500, 3)].map(|(at, to)| (at, to, Handicap::Plugin))
    );
}

#[test]
fn r69_a_leader_that_loads_plugins_gives_way_to_no_server_that_has_stalled() {
    for (last_stalled, successor) in [(1, Some(2)), (2, Some(3)), (3, None)] {
        let run = run(|id, millis, server| {
            let stalls = id > 1 && id <= last_stalled && millis < 1_200;
            server.own.executing_since = SINCE.filter(|_| stalls);
            server.own.is_loading = id == 1 && millis >= 2_000;
        });
        assert_eq!(run.transfers.first().map(|it| it.1), successor, "{run:?}");
    }
}

#[test]
fn a_disk_is_slow_for_the_operator_if_one_write_in_a_hundred_is() {
    let minutes = |quick, slow| {
        let mut writes = Writes::new(at(0));
        Vec::from_iter((0..70).filter(|minute| {
            writes.advance(at(60_000 * minute));
            (0..quick).for_each(|_| writes.add(100, at(0)));
            (0..slow)
                .filter(|_| *minute == 20)
                .for_each(|_| writes.add(101, at(0)));
            writes.slow_disk().is_some()
        }))
    };
    assert_eq!(minutes(100, 10), [21, 22, 23, 24, 25]);
    assert_eq!((minutes(0, 9), minutes(1000, 10)), (vec![], vec![]));
}
