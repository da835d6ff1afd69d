//! Calls the public functions in any order, and passes frames that are right, nearly right or
//! extreme. No assertion may fail, and no sum may overflow.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::LogTime;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{
    Assignment, FullBody, MapDetail, MapUpdate, MemberIndex, Move, MovePhase, MoveReason, Owner,
    PartitionId, PartitionKey, PartitionRecord, PartitionSpec, Replica, ReplicaState, RoutedMember,
    RoutedPartition, RoutingBody,
};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

use super::*;

const SEEDS: u64 = 1500;
const STEPS: u64 = 400;
const INCARNATION: Zxid = Zxid(3);

/// A session, its other parts, and the last things that it has sent.
struct World {
    dice: Pcg64Mcg,
    core: SessionCore,
    grants: Grants,
    heartbeats: Heartbeats,
    table: SharedTable,
    now: Tick,
    zxid: u64,
    answered: u64,
    read: u64,
    watch: u64,
    through: BTreeMap<MapKey, u64>,
    /// The requests that have their outcome.
    ended: BTreeSet<RequestId>,
    seen: BTreeMap<&'static str, u64>,
}

impl World {
    fn roll(&mut self, sides: u64) -> u64 {
        self.dice.next_u64() % sides
    }

    fn flip(&mut self) -> bool {
        self.roll(2) == 0
    }

    /// Returns a number that is usually the right one, and sometimes extreme.
    fn near(&mut self, right: u64) -> u64 {
        match self.roll(40) {
            0 => 0,
            1 => u64::MAX - self.roll(2),
            2..=5 => right.saturating_sub(self.roll(3)),
            6..=9 => right.saturating_add(self.roll(3)),
            _ => right,
        }
    }

    fn map(&mut self) -> MapKey {
        let detail = [MapDetail::Routing, MapDetail::Full][self.roll(4).min(1) as usize];
        let group = "g".to_owned();
        MapKey { group, detail }
    }

    fn record(&mut self) -> PartitionRecord {
        let (member, incarnation) = (MemberIndex(0), Zxid(self.near(INCARNATION.0)));
        let (token, ready) = (Zxid(self.near(4)), self.flip());
        let movement = Move {
            id: Zxid(self.near(5)),
            phase: [MovePhase::Preparing, MovePhase::Revoking][self.roll(2) as usize],
            target: Vec::new(),
            reason: MoveReason::Balance,
            deadline: LogTime(0),
        };
        PartitionRecord {
            key: self.key(),
            spec: PartitionSpec::default(),
            assignment: Assignment {
                owner: (self.roll(4) > 0).then_some(Owner {
                    member,
                    incarnation,
                    token,
                }),
                replicas: vec![Replica {
                    behind_since: folkmoot_proto::LogTime(0),
                    member,
                    incarnation,
                    state: if ready {
                        ReplicaState::Ready
                    } else {
                        ReplicaState::Behind
                    },
                }],
                movement: self.flip().then_some(movement),
                ..Assignment::default()
            },
            created: token,
            changed: token,
        }
    }

    fn key(&mut self) -> PartitionKey {
        let (first, last) = (self.near(0), self.near(9));
        match self.flip() {
            true => PartitionKey::Range { first, last },
            false => PartitionKey::Name("p".to_owned()),
        }
    }

    fn update(&mut self, through: Zxid) -> MapUpdate {
        let (map, layout) = (self.map(), Zxid(self.near(1)));
        let partition = PartitionId(self.near(1) as u32);
        let members = vec![RoutedMember {
            member: MemberIndex(self.near(0) as u32),
            id: "me".to_owned(),
            incarnation: Some(INCARNATION),
            address: String::new(),
            zone: String::new(),
        }];
        let mut body = match map.detail {
            MapDetail::Full => FullBody {
                layout,
                map: None,
                members,
                partitions: vec![(partition, self.record())],
            }
            .to_compact(),
            MapDetail::Routing => RoutingBody {
                layout,
                members,
                partitions: vec![RoutedPartition {
                    partition,
                    key: self.flip().then(|| self.key()),
                    owner: None,
                    followers: Vec::new(),
                }],
            }
            .to_compact(),
        };
        body.truncate(self.near(body.len() as u64) as usize);
        let base = self.through.get(&map).copied().filter(|_| self.flip());
        MapUpdate {
            group: map.group,
            detail: map.detail,
            base: base.map(|base| Zxid(self.near(base))),
            through,
            body,
        }
    }

    fn frame(&mut self) -> ServerFrame {
        self.zxid += 1;
        let (zxid, id) = (self.near(self.zxid), self.near(self.answered + 1));
        let (zxid, id, ticket) = (Zxid(zxid), RequestId(id), Ticket(self.near(id)));
        let (watch, last) = (WatchId(self.near(self.watch)), self.roll(4) > 0);
        let reply = match self.roll(3) {
            0 => Ok(Outcome::Waiting(ticket)),
            1 => Err(Refusal::WaitCancelled),
            _ => Ok(Outcome::Synced),
        };
        let data = br#"{"expiring":true}"#.to_vec();
        let stat = Stat::default();
        match self.roll(400) {
            what if what == 0 || (what < 300 && !self.core.is_attached()) => {
                ServerFrame::Attached {
                    session: SessionId(self.near(SESSION.0)),
                    epoch: ConnEpoch(self.near(1)),
                    timeout_ms: self.near(TIMEOUT_MS.into()) as u32,
                    last_id: RequestId(self.near(self.answered)),
                    zxid,
                }
            }
            1 => ServerFrame::SessionEnded { expired: last },
            2 => ServerFrame::AttachRefused(match self.roll(3) {
                0 => AttachRefused::UnknownSession,
                1 => AttachRefused::WrongSecret,
                _ => AttachRefused::NoLeader,
            }),
            3 => ServerFrame::Closing {
                reason: String::new().into(),
            },
            4..8 => {
                let MapKey { group, detail } = self.map();
                let reason = String::new();
                ServerFrame::MapRefused {
                    group,
                    detail,
                    reason: reason.into(),
                }
            }
            8..70 => ServerFrame::Reply { id, zxid, reply },
            70..90 => ServerFrame::Completion {
                ticket,
                id,
                zxid,
                reply,
            },
            90..160 => ServerFrame::ReadReply {
                id: ReadId(self.near(self.read)),
                zxid,
                result: match self.roll(4) {
                    0 => Err(ReadRefusal::NoLeader),
                    1 => Ok(ReadOutcome::Node { data, stat }),
                    2 => Ok(ReadOutcome::Exists(last.then_some(stat))),
                    _ => Ok(ReadOutcome::Children {
                        names: Vec::new(),
                        stat,
                        more: last,
                    }),
                },
            },
            160..175 => ServerFrame::NotAdmitted {
                id,
                reason: NotAdmitted::Overloaded,
            },
            175..190 => ServerFrame::Rewind { next: id },
            190..230 => ServerFrame::Events {
                watch,
                zxid,
                changes: vec![Change {
                    path: String::new(),
                    kind: [ChangeKind::Set, ChangeKind::Deleted][self.roll(2) as usize],
                    data,
                    version: 0,
                }],
                last,
            },
            230..260 => ServerFrame::WatchSnapshot {
                watch,
                zxid,
                nodes: Vec::new(),
                last,
            },
            260..290 => ServerFrame::Progress { watch, zxid },
            290..300 => ServerFrame::WatchEnded {
                watch,
                reason: match last {
                    true => WatchEnd::Compacted { floor: zxid },
                    false => WatchEnd::TooMany,
                },
            },
            _ => ServerFrame::Map(self.update(zxid)),
        }
    }

    fn call(&mut self) {
        let (now, path, key) = (self.now, "/a".to_owned(), self.roll(3));
        let request = RequestId(self.near(self.answered));
        let (zxid, flag, map) = (Zxid(self.near(self.zxid)), self.flip(), self.map());
        let (group, member) = (map.group.clone(), "me".to_owned());
        match self.roll(300) {
            0 if flag => self.core.give_up(),
            0 => drop(self.core.submit(Operation::CloseSession, Vec::new())),
            1 => {
                let leave = Operation::Group {
                    group,
                    member,
                    operation: GroupOperation::Leave,
                };
                self.core.submit(leave, Vec::new());
            }
            2..5 => self.core.handle_disconnected(),
            5..20 if flag || !self.core.is_attached() => {
                self.core
                    .handle_connected(now, vec![server(1); key as usize]);
            }
            5..60 => drop(self.core.submit(Operation::Sync, Vec::new())),
            60..80 => drop(self.core.submit_read(flag, Query::Get { path })),
            80..90 => drop(self.core.submit_read_at_once(flag, Query::Get { path })),
            90..105 => drop(self.core.submit_watch(Watch {
                id: WatchId(key),
                path,
                scope: WatchScope::Node,
                from: (key > 0).then_some(zxid),
                with_snapshot: flag,
                with_data: flag,
            })),
            105..110 => self.core.end_watch(WatchId(self.watch)),
            110..115 => drop(self.core.cancel(request)),
            115..120 => self.core.abandon(request),
            120..140 => drop(self.core.submit_map(map)),
            140..143 => self.core.end_map(&map),
            143..155 => {
                let tracker = OwnershipTracker::new(group, member, INCARNATION, self.table.clone());
                self.core.hold(now, key, tracker);
            }
            155..158 => self.core.end_hold(key),
            158..175 => {
                let (mut table, partition) = (self.table.write(), PartitionId(1));
                table.measured(partition, zxid.0, now);
                table.take_reports(now, key as usize);
                match flag {
                    true => table.release(partition, Zxid(4), key),
                    false => table.prepared(partition, Zxid(5)),
                }
            }
            175..190 => {
                let duration = flag.then(|| (Tick(self.near(now.0)), self.near(1000)));
                let lease = grant_lease(now, self.near(TIMEOUT_MS.into()), duration);
                let token = Zxid::ZERO;
                self.grants.follow(now, key, Guard { path, token }, lease);
            }
            190..193 => self.grants.forget(&mut self.core, key),
            193..196 => drop(self.heartbeats.detach(SESSION, ConnEpoch(key))),
            196..240 => {
                let sent = Tick(self.near(now.0));
                let position = flag.then_some(Zxid(zxid.0 / 2));
                self.core.handle_heartbeat_ack(now, sent, position);
            }
            what => {
                self.now = match what {
                    240 if flag && key == 0 => Tick(self.near(u64::MAX)),
                    _ => now.plus_millis(self.roll(3000)),
                };
                self.core.handle_timeout(self.now);
                self.grants.handle_timeout(self.now, &mut self.core);
                self.core.poll_timeout(self.now);
                if let Some(heartbeat) = self.heartbeats.poll(self.now) {
                    self.heartbeats
                        .acknowledged(heartbeat.sequence - key.min(1));
                }
            }
        }
    }

    fn take_outputs(&mut self) {
        while let Some(output) = self.core.poll_output() {
            if let Output::Answer(Answer { id, .. }) | Output::NoResponse { id, .. } = &output {
                assert!(self.ended.insert(*id), "request {id} has two outcomes");
            }
            match self.grants.filter(self.now, &mut self.core, output) {
                Some(Output::Attached {
                    session,
                    epoch,
                    timeout_ms,
                }) => self.heartbeats.attach(self.now, session, epoch, timeout_ms),
                Some(Output::Map(map, MapEvent::Through(zxid))) => {
                    self.through.insert(map, zxid.0);
                }
                Some(Output::Answer(_)) => self.see("answer"),
                Some(Output::ReadAnswer(_)) => self.see("read"),
                Some(Output::Watch(_, WatchEvent::Events { .. })) => self.see("events"),
                Some(Output::Owner(_, OwnerEvent::Assign(_))) => self.see("partition"),
                Some(Output::Ended { .. }) => self.see("end"),
                _ => {}
            }
        }
        while let Some((_, event)) = self.grants.poll_event() {
            if event == GrantEvent::Release {
                self.see("release");
            }
        }
    }

    fn see(&mut self, event: &'static str) {
        *self.seen.entry(event).or_default() += 1;
    }

    fn step(&mut self) {
        if self.flip() {
            self.call();
        } else {
            let frame = self.frame();
            // The stream usually stays open, although a driver would close it.
            if self.core.handle_frame(self.now, server(1), frame).is_err() {
                self.see("violation");
            }
        }
        self.core.check();
        self.answered = self.core.requests.check().0;
        self.take_outputs();
        for _ in 0..self.roll(3) {
            match self.core.poll_frame(self.now) {
                Some(ClientFrame::Read(read)) => self.read = read.id.0,
                Some(ClientFrame::Watch(watch)) => self.watch = watch.id.0,
                _ => {}
            }
        }
    }
}

#[test]
fn no_frame_and_no_call_reaches_an_assertion() {
    let mut seen = BTreeMap::new();
    for seed in 0..SEEDS {
        let mut world = World {
            dice: Pcg64Mcg::seed_from_u64(seed),
            core: SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS),
            grants: Grants::default(),
            heartbeats: Heartbeats::default(),
            table: SharedTable::default(),
            now: at(0),
            zxid: 10,
            answered: 0,
            read: 0,
            watch: 0,
            through: BTreeMap::new(),
            ended: BTreeSet::new(),
            seen,
        };
        let run = std::panic::AssertUnwindSafe(|| (0..STEPS).for_each(|_| world.step()));
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}");
        seen = world.seen;
    }
    assert!(
        seen.len() == 7 && seen.values().all(|count| *count >= 100),
        "the runs covered too little: {seen:?}"
    );
}

#[test]
fn a_reply_to_an_unsent_read_is_a_violation() {
    let mut script = Script::open();
    let path = "/a".to_owned();
    let id = script.core.submit_read(false, Query::Exists { path });
    let (zxid, result) = (Zxid(9), Ok(ReadOutcome::Exists(None)));
    let early = script.try_receive(ServerFrame::ReadReply { id, zxid, result });
    assert_eq!(early, Err(Violation::UnknownRead { id }));
    assert!(matches!(script.sent()[..], [ClientFrame::Read(_)]));
}

#[test]
fn a_completion_does_not_answer_an_unsent_request() {
    let mut script = Script::open();
    let id = script.submit();
    script.receive(completion(id, 9, Ok(Outcome::Synced)));
    assert_eq!(script.answers(), []);
}

#[test]
fn a_late_acknowledgement_does_not_revive_an_ended_session() {
    let mut script = Script::open();
    script.receive(ServerFrame::SessionEnded { expired: true });
    script.core.handle_heartbeat_ack(at(5), at(1), None);
    assert_eq!(script.states(), [SessionState::Ended { expired: true }]);
}
