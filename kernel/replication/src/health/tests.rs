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

fn health_of(id: ServerId) -> Health {
    Health::new(id, &ActiveClock::for_network(at(0)))
}

fn receive(health: &mut Health, from: ServerId, message: &PeerMessage) {
    health.peers.received(from, message, health.clock.now());
}

struct Server {
    vitals: Vitals,
    own: Symptoms,
    version: Version,
    round_trip_ms: Option<u64>,
    is_cut_off: bool,
    is_paused: bool,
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
            round_trip_ms: None,
            is_cut_off: false,
            is_paused: false,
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
        self.judge(health, millis).0
    }

    /// Reviews this server at a real time. The time since its last review counts as a pause if it is long.
    fn judge(&self, health: &mut Health, millis: u64) -> (Verdict, Succession) {
        let mut clock = health.clock;
        clock.advance(at(millis));
        // Consensus would have recorded these times on the active clock.
        let active = |real: Tick| Tick(real.0.saturating_sub(clock.real().0 - clock.now().0));
        let mut vitals = self.vitals.clone();
        for (began, ended) in &mut vitals.written {
            (*began, *ended) = (active(*began), active(*ended));
        }
        health.judge(&clock, &vitals, self.own)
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
    run_for(9_000, change)
}

fn run_for(end_ms: u64, change: impl Fn(u64, u64, &mut Server)) -> Run {
    let (mut all, mut run) = (IDS.map(health_of), Run::default());
    // A server that was paused reads these only after its next review.
    let mut unread: [Vec<(ServerId, PeerMessage)>; 3] = Default::default();
    for millis in (0..end_ms).step_by(50) {
        let mut servers = IDS.map(|_| Server::well(millis));
        for (id, server) in (1..).zip(&mut servers).filter(|_| millis >= START_MS) {
            change(id, millis - START_MS, server);
        }
        for (from, server) in servers.iter().enumerate().filter(|(_, it)| !it.is_paused) {
            let before = all[from].service;
            let (verdict, succession) = server.judge(&mut all[from], millis);
            for (peer, message) in unread[from].drain(..) {
                receive(&mut all[from], peer, &message);
            }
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
                .map(|it| Report {
                    round_trip_ms: server.round_trip_ms,
                    ..it
                })
                .and_then(|it| it.to_message(server.version, &[]));
            for to in
                (0..3).filter(|to| *to != from && !server.is_cut_off && !servers[*to].is_cut_off)
            {
                let message = message.clone().unwrap_or(OTHER);
                match servers[to].is_paused {
                    true => unread[to].push((IDS[from], message)),
                    false => receive(&mut all[to], IDS[from], &message),
                }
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

    let (mut health, mut server) = (health_of(IDS[0]), Server::well(0));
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
    let (mut health, mut server) = (health_of(IDS[0]), Server::well(0));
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
            receive(&mut health, IDS[1], &PeerMessage::Fitness(like_own.fitness));
        }
    }
    assert_eq!(server.verdict(&mut health, 8_000).service, Service::Waits);
}

/// Returns whether a server is paused. It repeats these lengths of a pause and a run for 30 s.
fn is_paused(pattern: &[(u64, u64)], millis: u64) -> bool {
    let mut at = millis % pattern.iter().map(|it| it.0 + it.1).sum::<u64>();
    for (paused_ms, running_ms) in pattern {
        match at.checked_sub(paused_ms + running_ms) {
            Some(later) => at = later,
            None => return at < *paused_ms && millis < 30_000,
        }
    }
    unreachable!()
}

const STALLS: [&[(u64, u64)]; 8] = [
    &[(500, 100)],
    &[(700, 50)],
    &[(750, 600)],
    &[(1_000, 50)],
    &[(1_500, 200)],
    &[(3_000, 100)],
    &[(8_000, 2_000)],
    &[(5_000, 1_000), (500, 1_000)],
];

#[test]
fn a_server_that_is_mostly_paused_sends_its_clients_away_until_that_ends() {
    let services = |pattern, read_every_ms| {
        let run = run_for(40_000, |id, millis, server| {
            server.is_paused = id == 3 && is_paused(pattern, millis);
            server.is_cut_off = id == 3 && millis % read_every_ms > 1_000;
            // The others still serve with this delay, but are not well.
            if id != 3 && (29_000..31_000).contains(&millis) {
                server.own.executing_since = Some(at(START_MS + millis - WELL_MS - 1));
            }
        });
        run.services()
    };
    for pattern in STALLS {
        // Connections end in long pauses, so some runs get no report.
        for read_every_ms in [1, 5_000] {
            let [first, second, mut third] = services(pattern, read_every_ms);
            assert_eq!([first, second], [[], []], "{pattern:?}");
            third.dedup_by_key(|it| it.sends_away());
            third.retain(|it| *it != Service::Waits);
            let expected = [Service::SendsAway(Fault::Stalls), Service::Serves];
            assert_eq!(third, expected, "{pattern:?} {read_every_ms}");
        }
    }
    // They are short, rare, or too few.
    for pattern in [
        &[(300, 100)],
        &[(500, 700)],
        &[(3_000, 3_500)],
        &[(20_000, 100)],
    ] {
        assert_eq!(services(pattern, 1), [[]; 3], "{pattern:?}");
    }
}

#[test]
fn nobody_sends_its_clients_to_a_server_that_shares_its_pauses_or_needs_it() {
    for pattern in STALLS {
        // The last server resumes later than the others, and the second has no leader.
        let shared = run_for(40_000, |id, millis, server| {
            let is_late = id == 3 && is_paused(pattern, millis.saturating_sub(50));
            server.is_paused = is_paused(pattern, millis) || (is_late && pattern[0].1 > 50);
            let has_none = id == 2 && millis < 30_000 && pattern[0].1 < 500;
            server.vitals.leader.take_if(|_| has_none);
        });
        let needed = run_for(30_000, |id, millis, server| {
            (server.is_paused, server.is_cut_off) =
                (id == 3 && is_paused(pattern, millis), id == 2);
            (server.vitals.commit, server.vitals.awaits_commit) = (LogIndex(START_MS), true);
        });
        let services = [shared.services().concat(), needed.services()[2].clone()];
        let is_gone = |it: &Service| *it == Service::SendsAway(Fault::Stalls);
        assert!(
            !services.concat().iter().any(is_gone),
            "{pattern:?}: {services:?}"
        );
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

#[test]
fn r69_a_leader_keeps_its_clients_while_only_it_knows_of_a_slow_commit() {
    let run = run(|id, _, server| {
        server.vitals.commit = LogIndex(START_MS);
        server.vitals.awaits_commit = id == 1;
    });
    assert_eq!(run.services(), [[]; 3]);
}

#[test]
fn r69_a_late_leader_gives_way_only_to_a_server_with_a_much_shorter_round_trip() {
    for (round_trip_ms, version, expected) in [
        (1_200, Version::V6, None),
        (20, Version::V6, Some((3, Handicap::Network))),
        (1_200, Version::V5, Some((3, Handicap::Network))),
    ] {
        let run = run(|id, _, server| match id {
            1 => server.vitals.lateness_ms = 1_200,
            2 => server.round_trip_ms = Some(1_200),
            _ => {
                server.round_trip_ms = Some(round_trip_ms);
                server.version = version;
            }
        });
        assert_eq!(run.transfers.first().map(|it| (it.1, it.2)), expected);
    }
}
