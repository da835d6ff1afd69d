//! The relay against scripted frames. The simulator runs it against the kernel.

mod arbitrary;
mod bench;
mod replicas;
mod sync;

use folkmoot_proto::client::{
    AttachRefused, Guard, NodeKind, NotAdmitted, Operation, ReadOutcome, ReadRefusal, Request,
    Stat, TreeOperation, Watch, WatchScope,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::limits::{MAP_NAMED_MAX, SESSION_MEMBERSHIPS_MAX};
use folkmoot_proto::partition::{
    Assignment, FullBody, MapDetail, MapUpdate, MemberIndex, Move, MovePhase, MoveReason, Owner,
    PartitionId, PartitionKey, PartitionLoad, PartitionRecord, PartitionSpec, RangeSamples,
    RoutedMember, SAMPLED_RANGES_MAX,
};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::session::SessionInfo;
use folkmoot_proto::{ConnEpoch, LogTime, ReadId, RequestId, SessionSecret, Ticket, WatchId, Zxid};

use self::bench::Bench;
use super::*;

const KEY: SessionKey = key(7);
const STREAM: StreamKey = StreamKey(1);
const TIMEOUT_MS: u32 = 10_000;
const INCARNATION: Zxid = Zxid(8);
const TOKEN: Zxid = Zxid(9);

const fn key(id: u8) -> SessionKey {
    SessionKey {
        id: SessionId(id as u64),
        secret: SessionSecret([id; 32]),
    }
}

/// Returns what a heartbeat with this position lists for the member `a`.
fn holding_at(copy: &maps::MapCopy, position: Zxid) -> Option<Holding> {
    Some(match copy.standing("a", INCARNATION, position)? {
        beat::Standing::Current(incarnation) => copy.holding("a", incarnation),
        beat::Standing::Gone => Holding::Gone,
        other => panic!("a copy has the standing {other:?}"),
    })
}

fn attached(key: SessionKey, last_id: u64) -> ServerFrame {
    ServerFrame::Attached {
        session: key.id,
        epoch: ConnEpoch(2),
        timeout_ms: TIMEOUT_MS,
        last_id: RequestId(last_id),
        zxid: Zxid(50),
    }
}

fn create(number: u64, path: &str) -> Ask {
    let operation = TreeOperation::create(path, "", NodeKind::PERSISTENT);
    Ask::Write {
        number: RequestId(number),
        write: Write::Operation(operation.into(), Vec::new()),
    }
}

fn wait(number: u64) -> Ask {
    Ask::Wait {
        number: RequestId(number),
        block_ms: 30_000,
    }
}

fn replied(id: u64, outcome: Outcome) -> Result<Response, Failure> {
    let (zxid, reply) = (Zxid(100 + id), Ok(outcome));
    Ok(Response::Replied { zxid, reply })
}

fn member() -> Member {
    let (group, id) = ("g".to_owned(), "a".to_owned());
    Member { group, id }
}

/// Returns an update in which the member owns partition 0.
fn map(base: Option<u64>, through: u64, is_revoked: bool) -> ServerFrame {
    let movement = is_revoked.then_some(Move {
        id: Zxid(through),
        phase: MovePhase::Revoking,
        target: Vec::new(),
        reason: MoveReason::Drain,
        deadline: LogTime(0),
    });
    let owner = Some(Owner {
        member: MemberIndex(0),
        incarnation: INCARNATION,
        token: TOKEN,
    });
    let record = PartitionRecord {
        key: PartitionKey::Name("p".to_owned()),
        spec: PartitionSpec::default(),
        assignment: Assignment {
            owner,
            movement,
            ..Assignment::default()
        },
        created: Zxid(1),
        changed: Zxid(through),
    };
    let body = FullBody {
        members: vec![RoutedMember {
            member: MemberIndex(0),
            id: member().id,
            incarnation: Some(INCARNATION),
            address: String::new(),
            zone: String::new(),
        }],
        partitions: vec![(PartitionId(0), record)],
        ..FullBody::default()
    };
    ServerFrame::Map(MapUpdate {
        group: member().group,
        detail: MapDetail::Full,
        base: base.map(Zxid),
        through: Zxid(through),
        body: body.to_compact(),
    })
}

#[test]
fn r58_repetitions_share_one_request_and_its_reply() {
    let mut bench = Bench::default();
    let sent = bench.ask(create(4, "/a")).attach(3).requests();
    assert_eq!((sent[0].id.0, sent[0].acked_up_to.0), (4, 3));
    assert_eq!(bench.ask(create(4, "/a")).outputs, []);
    let reused = [Err(Failure::NumberReused)];
    assert_eq!(bench.ask(create(4, "/b")).responses(), reused);
    let reply = || replied(4, Outcome::Synced);
    let responses = bench.reply(4, Outcome::Synced).responses();
    assert_eq!(responses, [reply(), reply()]);
    assert_eq!(bench.ask(create(4, "/a")).responses(), [reply()]);
    assert_eq!(bench.ask(create(4, "/b")).responses(), reused);
}

#[test]
fn the_next_write_follows_a_late_repetition_on_a_new_stream() {
    let mut bench = Bench::default();
    assert_eq!(bench.ask(create(3, "/a")).attach(3).numbers(), [3]);
    assert_eq!(bench.ask(create(4, "/b")).outputs, []);
    assert_eq!(bench.reply(3, Outcome::Synced).numbers(), [4]);
}

#[test]
fn r58_a_number_is_wrong_only_after_a_quorum_has_confirmed_the_cache() {
    let mut bench = Bench::default();
    assert_eq!(bench.ask(create(6, "/a")).attach(3).responses(), []);
    let expected = RequestId(4);
    let wrong = [Err(Failure::WrongNumber { expected })];
    assert_eq!(bench.confirm(1, 0).responses(), wrong);
    assert_eq!(bench.ask(create(0, "/a")).confirm(2, 0).responses(), wrong);
    bench.ask(create(6, "/a"));
    let no_leader = Unavailable::NotAdmitted(NotAdmitted::NoLeader);
    let responses = bench.read(3, Err(ReadRefusal::NoLeader)).responses();
    assert_eq!(responses, [Err(no_leader.into())]);
}

#[test]
fn a_dropped_write_is_sent_again_only_for_a_request_that_waits() {
    let mut bench = Bench::default();
    let rewind = || ServerFrame::Rewind { next: RequestId(1) };
    bench.ask(create(1, "/a")).attach(0);
    assert_eq!(bench.frame(rewind()).numbers(), [1]);
    let (id, reason) = (RequestId(1), NotAdmitted::Overloaded);
    let responses = bench
        .frame(ServerFrame::NotAdmitted { id, reason })
        .responses();
    assert_eq!(responses, [Err(Unavailable::NotAdmitted(reason).into())]);
    assert_eq!(bench.frame(rewind()).outputs, []);
    assert_eq!(bench.ask(create(1, "/a")).numbers(), [1]);
}

#[test]
fn r58_a_lost_session_is_not_taken_back() {
    let mut bench = Bench::default();
    bench.ask(wait(1)).attach(1).confirm(1, 1);
    let reason = "the session was attached to another server".to_owned();
    let detached = Err(Unavailable::Detached(reason.clone()).into());
    assert_eq!(
        bench
            .frame(ServerFrame::Closing {
                reason: reason.into()
            })
            .outputs,
        [Output::Respond(CallId(1), detached), Output::Close(STREAM)]
    );
    bench.ask(wait(1));
    bench.step(|relay, now| relay.abandon(now, CallId(2)));
    assert_eq!(bench.outputs, [Output::Close(StreamKey(2))]);
}

#[test]
fn r58_an_idle_session_gets_no_heartbeat_and_leaves_the_cache() {
    let mut bench = Bench::default();
    bench.ask(create(1, "/a")).attach(0);
    bench.reply(1, Outcome::Synced);
    assert_eq!(bench.pass(2 * u64::from(TIMEOUT_MS) - 1).outputs, []);
    assert_eq!(bench.pass(1).outputs, [Output::Close(STREAM)]);
    assert!(bench.relay.is_empty() && bench.relay.poll_timeout().is_none());
}

#[test]
fn a_wrong_secret_neither_reads_nor_disturbs_the_cache() {
    let mut bench = Bench::default();
    bench.ask(create(1, "/a")).attach(0);
    bench.reply(1, Outcome::Synced);
    let secret = key(1).secret;
    bench.ask_as(SessionKey { secret, ..KEY }, create(1, "/a"));
    assert!(matches!(bench.outputs[..], [Output::Open(StreamKey(2), _)]));
    let refused = ServerFrame::AttachRefused(AttachRefused::WrongSecret);
    bench.step(|relay, now| relay.handle_frame(now, StreamKey(2), refused));
    assert_eq!(bench.responses(), [Err(Failure::WrongSecret)]);
    let responses = bench.ask(create(1, "/a")).responses();
    assert_eq!(responses, [replied(1, Outcome::Synced)]);
}

/// The opening is a late repetition, and the server applies the original one after a restart.
#[test]
fn r58_a_write_does_not_trust_the_stream_of_an_opening() {
    let mut bench = Bench::default();
    let open = Call::Open {
        secret: KEY.secret,
        timeout_ms: TIMEOUT_MS,
        process: Default::default(),
    };
    bench.step(|relay, now| relay.submit(now, CallId(100), open));
    let resume = ClientFrame::Resume {
        session: KEY.id,
        secret: KEY.secret,
        last_seen: SHARED,
    };
    let resumes = [Output::Open(StreamKey(2), resume)];
    assert_eq!(bench.attach(0).ask(create(5, "/a")).outputs, resumes);
}

#[test]
fn a_result_stays_until_it_is_acknowledged() {
    let mut bench = Bench::default();
    let acknowledge = || Ask::Write {
        number: RequestId(2),
        write: Write::Acknowledge(vec![RequestId(1)]),
    };
    assert_eq!(bench.ask(acknowledge()).attach(1).requests(), []);
    bench.frame(ServerFrame::Completion {
        ticket: Ticket(60),
        id: RequestId(1),
        zxid: Zxid(101),
        reply: Ok(Outcome::Synced),
    });
    let tickets = vec![Ticket(60)];
    let operation = Operation::AcknowledgeCompletions { tickets };
    assert_eq!(bench.requests()[0].operation, operation);
    let result = [replied(1, Outcome::Synced)];
    assert_eq!(bench.ask(wait(1)).responses(), result);
    let done = [replied(2, Outcome::Acknowledged)];
    assert_eq!(bench.reply(2, Outcome::Acknowledged).responses(), done);
    assert_eq!(bench.ask(acknowledge()).responses(), done);
    let responses = bench.ask(wait(1)).confirm(2, 0).responses();
    assert_eq!(responses, [Err(Failure::UnknownWait)]);
}

#[test]
fn r64_the_cache_follows_the_writes_through_other_servers() {
    let mut bench = Bench::default();
    assert_eq!(bench.ask(create(5, "/a")).attach(3).requests(), []);
    assert_eq!(bench.reply(3, Outcome::Synced).requests(), []);
    assert_eq!(bench.reply(4, Outcome::Synced).numbers(), [5]);
    bench.reply(5, Outcome::Synced).reply(6, Outcome::Synced);
    let responses = bench.ask(create(6, "/b")).responses();
    assert_eq!(responses, [replied(6, Outcome::Synced)]);

    assert_eq!(bench.ask(Ask::Close).numbers(), [7]);
    let (id, zxid, reply) = (RequestId(7), Zxid(107), Err(Refusal::DiskFull));
    let refused = ServerFrame::Reply { id, zxid, reply };
    assert_eq!(bench.frame(refused).numbers(), [8]);
}

#[test]
fn r58_a_server_that_lags_renews_the_session_and_lists_nothing() {
    let mut bench = Bench::default();
    bench.beat_of_member(1).frame(map(None, 20, false));
    bench.ack(1, vec![(KEY.id, Some(Zxid(20)))]).renewal();
    let (members, grants) = (vec![member()], Vec::new());
    bench.ask(Ask::Heartbeat(Interests {
        members,
        grants,
        seen: None,
    }));
    assert!(
        matches!(&bench.outputs[..], [Output::Send(_, ClientFrame::Read(read))] if read.linearizable)
    );
    assert!(matches!(bench.pass(1000).outputs[..], [Output::Control(_)]));
    // The position is older than the reads.
    bench.ack(2, vec![(KEY.id, Some(Zxid(20)))]);
    let renewal = bench.reads_of_member(3).renewal();
    assert_eq!(renewal.members, [(member(), Holding::Unknown)]);
}

#[test]
fn r58_a_server_behind_its_client_reads_again() {
    let mut bench = Bench::default();
    bench.beat_of_member(1).frame(map(None, 20, false));
    let seen = Some(bench.ack(1, vec![(KEY.id, Some(Zxid(20)))]).renewal().seen);
    let (members, grants) = (vec![member()], Vec::new());
    bench.ask(Ask::Heartbeat(Interests {
        members,
        grants,
        seen,
    }));
    for (read, zxid, is_sent) in [(3, 19, false), (4, 20, true)] {
        assert!(
            matches!(&bench.outputs[..], [Output::Send(_, ClientFrame::Read(read))] if !read.linearizable)
        );
        let (id, zxid, path) = (ReadId(read), Zxid(zxid), String::new());
        let result = Err(ReadRefusal::NoNode { path });
        bench.frame(ServerFrame::ReadReply { id, zxid, result });
        assert_eq!(
            matches!(bench.outputs.last(), Some(Output::Control(_))),
            is_sent
        );
        bench.pass(25);
    }
}

#[test]
fn a_heartbeat_that_outlasts_an_election_lists_the_partitions() {
    let mut bench = Bench::default();
    let (members, grants) = (vec![member()], Vec::new());
    bench
        .ask(Ask::Heartbeat(Interests {
            members,
            grants,
            seen: None,
        }))
        .attach(0);
    bench
        .frame(map(None, 20, false))
        .read(1, Err(ReadRefusal::NoLeader));
    let leader = Some(folkmoot_proto::ServerId(2));
    bench.step(|relay, now| relay.handle_control(now, ControlReply::Leader { leader }));
    let renewal = bench
        .reads_of_member(2)
        .ack(2, vec![(KEY.id, Some(Zxid(20)))])
        .renewal();
    assert!(matches!(renewal.members[0].1, Holding::Listed { .. }));
}

#[test]
fn the_lists_in_a_request_are_limited() {
    fn repeat<T: Clone>(item: &T, count: usize) -> Vec<T> {
        vec![item.clone(); count]
    }
    let (path, token) = ("/a".to_owned(), TOKEN);
    let grant = Guard { path, token };
    let (partition, load) = (PartitionId(0), 1);
    let load = PartitionLoad {
        partition,
        token,
        load,
    };
    for excess in [0, 1] {
        let waits = repeat(&RequestId(1), writes::WAITS_MAX + excess);
        let asks = [
            Ask::Write {
                number: RequestId(1),
                write: Write::Acknowledge(waits),
            },
            Ask::Heartbeat(Interests {
                seen: None,
                members: repeat(&member(), SESSION_MEMBERSHIPS_MAX + excess),
                grants: Vec::new(),
            }),
            Ask::Heartbeat(Interests {
                seen: None,
                members: Vec::new(),
                grants: repeat(&grant, GRANTS_MAX + excess),
            }),
            Ask::Loads {
                group: member().group,
                loads: repeat(&load, MAP_NAMED_MAX + excess),
            },
            Ask::Samples {
                group: member().group,
                ranges: repeat(
                    &RangeSamples {
                        partition,
                        token,
                        samples: Vec::new(),
                    },
                    SAMPLED_RANGES_MAX + excess,
                ),
            },
        ];
        for ask in asks {
            let responses = Bench::default().ask(ask).responses();
            let is_invalid = matches!(responses[..], [Err(Failure::Invalid(_))]);
            assert_eq!(is_invalid, excess == 1, "{responses:?}");
        }
    }
}

#[test]
fn a_close_follows_the_write_in_flight_and_can_be_repeated() {
    let mut bench = Bench::default();
    bench.ask(create(1, "/a")).attach(0);
    assert_eq!(bench.ask(Ask::Close).outputs, []);
    assert_eq!(bench.reply(1, Outcome::Synced).numbers(), [2]);
    bench.ask(create(2, "/b"));
    let responses = bench.reply(2, Outcome::SessionClosed).responses();
    assert_eq!(responses, [Ok(Response::Done), Err(Failure::Ended)]);
    bench.ask(Ask::Close);
    let refused = ServerFrame::AttachRefused(AttachRefused::UnknownSession);
    bench.step(|relay, now| relay.handle_frame(now, StreamKey(2), refused));
    assert_eq!(bench.responses(), [Ok(Response::Done)]);
}

#[test]
fn r58_a_heartbeat_needs_its_own_acknowledgement_that_names_the_session() {
    let mut bench = Bench::default();
    bench.beat_of_member(1).beat_of_member(3);
    assert_eq!(bench.ack(1, vec![(KEY.id, None)]).responses().len(), 1);
    assert_eq!(bench.renewal().members, [(member(), Holding::Unknown)]);
    let refused = Unavailable::NotRenewed(Default::default());
    assert_eq!(bench.ack(2, Vec::new()).responses(), [Err(refused.into())]);
}

#[test]
fn r58_a_list_waits_for_the_revoke_and_does_not_extend_it() {
    let mut bench = Bench::default();
    let mut leases = Leases::new(Tick::ZERO, Terms::for_timeout(TIMEOUT_MS));
    let at = |millis| Tick::ZERO.plus_millis(millis);
    bench.beat_of_member(1).frame(map(None, 20, false));
    let owning = bench.ack(1, vec![(KEY.id, Some(Zxid(20)))]).renewal();
    leases.renew(at(100), at(900), &owning);

    bench.beat_of_member(3);
    assert_eq!(bench.ack(2, vec![(KEY.id, Some(Zxid(30)))]).outputs, []);
    let releasing = bench.frame(map(Some(20), 30, true)).renewal();
    leases.renew(at(2100), at(2200), &releasing);
    leases.renew(at(2150), at(2300), &owning);
    let owned = Vec::from_iter(leases.owned(&member(), at(3000)));
    assert_eq!(owned, [(PartitionId(0), TOKEN, at(10_000))]);
    assert_eq!(leases.expires_at(), at(12_000));

    bench.beat_of_member(5);
    bench.ack(3, vec![(KEY.id, Some(Zxid(40)))]);
    let late = bench.pass(1000).renewal();
    assert_eq!(late.members, [(member(), Holding::Unknown)]);

    leases.leave(&member(), INCARNATION);
    leases.renew(at(4000), at(4100), &owning);
    assert_eq!(leases.owned(&member(), at(4100)).count(), 0);
}

#[test]
fn the_limits_displace_idle_sessions_and_spare_heartbeats() {
    let limits = Limits {
        sessions_max: 2,
        calls_max: 2,
        cached_bytes_max: 1000,
        ..Limits::default()
    };
    let mut bench = Bench {
        relay: Relay::new(limits),
        ..Bench::default()
    };
    let busy = [Err(Unavailable::Busy.into())];
    let heartbeat = || Ask::Heartbeat(Interests::default());
    bench.ask(create(1, "/a")).attach(0);
    bench.ask_as(key(1), create(1, "/a"));
    assert_eq!(bench.ask(wait(1)).responses(), busy);
    assert_eq!(bench.ask_as(key(1), heartbeat()).responses(), []);
    assert_eq!(bench.ask_as(key(2), heartbeat()).responses(), busy);

    let large = || Outcome::Invoked(vec![0; 600]);
    bench.reply(1, large());
    let reply = ServerFrame::Reply {
        id: RequestId(1),
        zxid: Zxid(1),
        reply: Ok(large()),
    };
    bench.step(|relay, now| relay.handle_frame(now, StreamKey(2), attached(key(1), 0)));
    bench.step(|relay, now| relay.handle_frame(now, StreamKey(2), reply));
    assert_eq!(bench.outputs.last(), Some(&Output::Close(STREAM)));

    bench.ask_as(key(2), heartbeat()).pass(limits.call_ms);
    let timeout = Err(Unavailable::Timeout.into());
    assert_eq!(bench.responses(), [timeout.clone(), timeout]);
    bench.ask_as(key(3), heartbeat());
    bench.ask_as(key(4), heartbeat());
    assert_eq!(bench.outputs[0], Output::Close(StreamKey(2)));
}

/// Opens a session, and begins a watch as the second call.
fn watching() -> Bench {
    let mut bench = Bench::default();
    let open = Call::OpenLocal {
        secret: KEY.secret,
        timeout_ms: TIMEOUT_MS,
        process: Default::default(),
    };
    let opened = bench.submit(open).attach(0).responses();
    assert!(matches!(
        opened[..],
        [Ok(Response::Opened { zxid: Zxid(50), .. })]
    ));
    let watch = Watch {
        id: WatchId(1),
        path: "/a".to_owned(),
        scope: WatchScope::Node,
        from: None,
        with_snapshot: false,
        with_data: false,
    };
    bench.ask_locally(Ask::Watch(watch.clone()));
    assert_eq!(
        bench.outputs,
        [Output::Send(STREAM, ClientFrame::Watch(watch))]
    );
    bench
}

#[test]
fn a_watch_waits_until_its_stream_ends_and_gets_no_other_one() {
    let mut bench = watching();
    for _ in 0..3 {
        assert_eq!(bench.pass(TIMEOUT_MS.into()).outputs, []);
    }
    bench.step(|relay, now| relay.handle_stream_lost(now, STREAM, &"lost".to_owned().into()));
    let lost = Unavailable::Detached("lost".to_owned());
    assert_eq!(bench.responses(), [Err(lost.into())]);
    bench.ask_locally(Ask::Close);
    assert!(matches!(bench.outputs[..], [Output::Respond(_, Err(_))]));
    assert!(bench.relay.is_empty());
}

#[test]
fn the_heartbeats_of_a_watch_do_not_use_its_stream_and_the_close_does() {
    let mut bench = watching();
    bench.ask_locally(Ask::Heartbeat(Interests::default()));
    assert!(matches!(bench.outputs[..], [Output::Control(_)]));
    bench.ack(1, vec![(KEY.id, None)]).renewal();

    bench.step(|relay, now| relay.abandon(now, CallId(2)));
    assert_eq!(bench.ask_locally(Ask::Close).numbers(), [1]);
    bench.reply(1, Outcome::SessionClosed);
    assert_eq!(bench.responses(), [Ok(Response::Done)]);
}

#[test]
fn r67_partitions_are_listed_only_after_the_last_part_of_a_difference() {
    let mut copy = crate::maps::MapCopy::default();
    copy.follow([member().id].into());
    let mut apply = |base, through, partition, removed: &[PartitionId]| {
        let ServerFrame::Map(mut update) = map(base, through, false) else {
            panic!("a map");
        };
        let mut body = FullBody::from_compact(&update.body).unwrap();
        body.partitions[0].0 = PartitionId(partition);
        update.body = body.to_compact();
        if !removed.is_empty() {
            removed.to_vec().encode(&mut update.body);
        }
        copy.apply(&mut Default::default(), &update).unwrap();
        let Holding::Listed { partitions, .. } = holding_at(&copy, Zxid(20))? else {
            panic!("a list");
        };
        Some(Vec::from_iter(partitions.iter().map(|it| it.id.0)))
    };
    assert_eq!(apply(None, 20, 0, &[]), Some(vec![0]));
    assert_eq!(apply(Some(20), 20, 1, &[PartitionId(0)]), None);
    assert_eq!(apply(Some(20), 21, 2, &[]), Some(vec![1, 2]));
}
