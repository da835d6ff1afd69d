//! Passes requests and frames that are right, nearly right or extreme. No assertion may fail, and
//! each call that is not abandoned gets exactly one response.

mod wishes;

use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

use super::*;

const SEEDS: u64 = 600;
const STEPS: u64 = 300;

/// The last things that were sent on a stream.
#[derive(Clone, Copy, Default)]
struct Stream {
    session: u64,
    is_attached: bool,
    request: u64,
    read: u64,
    watch: u64,
}

struct World {
    dice: Pcg64Mcg,
    /// Whether most requests have wishes.
    has_wishes: bool,
    relay: Relay,
    now: Tick,
    calls: u64,
    waiting: BTreeSet<CallId>,
    streams: BTreeMap<StreamKey, Stream>,
    /// The last heartbeat, and its session.
    heartbeat: (u64, SessionId),
    seen: BTreeMap<&'static str, u64>,
}

impl World {
    fn roll(&mut self, sides: u64) -> u64 {
        self.dice.next_u64() % sides
    }

    /// Returns a number that is usually the right one, and sometimes extreme.
    fn near(&mut self, right: u64) -> u64 {
        match self.roll(24) {
            0 => 0,
            1 => u64::MAX - self.roll(2),
            2 => u64::MAX / 2,
            3..=5 => right.saturating_sub(self.roll(3)),
            6..=8 => right.saturating_add(self.roll(3)),
            _ => right,
        }
    }

    /// Returns an open stream, or sometimes one that does not exist.
    fn stream(&mut self) -> (StreamKey, Stream) {
        let place = self.roll(self.streams.len() as u64 * 8 + 1) as usize / 8;
        let open = self.streams.iter().nth(place).map(|(key, of)| (*key, *of));
        open.unwrap_or((STREAM, Stream::default()))
    }

    fn call(&mut self) -> Call {
        let (_, stream) = self.stream();
        let session = match self.roll(8) {
            0 => key(self.roll(5) as u8),
            _ => key(stream.session as u8),
        };
        if self.has_wishes && self.roll(4) > 0 {
            return Call::Session(session, Ask::Sync(Box::new(self.wishes(stream))));
        }
        let number = stream.request.saturating_add(self.roll(2));
        let number = RequestId(self.near(number));
        let ask = match self.roll(16) {
            0 => {
                return Call::Open {
                    secret: session.secret,
                    timeout_ms: self.near(TIMEOUT_MS.into()) as u32,
                    process: Default::default(),
                };
            }
            1 => Ask::Close,
            2 => Ask::Loads {
                group: "g".repeat(self.roll(2) as usize),
                loads: Vec::new(),
            },
            3 | 4 => Ask::Wait {
                number,
                block_ms: self.near(1000),
            },
            5 | 6 => Ask::Write {
                number,
                write: Write::Acknowledge(vec![RequestId(self.near(stream.request))]),
            },
            what @ 7..=10 => {
                let (path, token) = (String::new(), Zxid(self.near(TOKEN.0)));
                let mut other = member();
                other.group = format!("g{}", self.roll(200));
                Ask::Heartbeat(Interests {
                    seen: (what > 8).then_some(token),
                    members: [member(), other][..self.roll(3) as usize].to_vec(),
                    grants: vec![Guard { path, token }; self.roll(2) as usize],
                })
            }
            what => create(number.0, if what == 11 { "/b" } else { "/a" }),
        };
        Call::Session(session, ask)
    }

    fn frame(&mut self, stream: Stream) -> ServerFrame {
        if self.has_wishes && stream.is_attached && self.roll(2) == 0 {
            return self.frame_for_wishes(stream);
        }
        let (id, zxid) = (RequestId(self.near(stream.request)), Zxid(self.near(20)));
        let (ticket, flag) = (Ticket(self.near(id.0)), self.roll(2) == 0);
        let reply = match self.roll(30) {
            0 => Ok(Outcome::SessionClosed),
            1..10 => Err(folkmoot_proto::reply::Refusal::WaitCancelled),
            _ => Ok(Outcome::Waiting(ticket)),
        };
        let (group, reason) = (member().group, String::new());
        match self.roll(100) {
            what if what == 0 || (what < 80 && !stream.is_attached) => ServerFrame::Attached {
                session: SessionId(self.near(stream.session)),
                epoch: ConnEpoch(self.near(1)),
                timeout_ms: self.near(TIMEOUT_MS.into()) as u32,
                last_id: id,
                zxid,
            },
            1 if flag => ServerFrame::AttachRefused(AttachRefused::UnknownSession),
            1 => ServerFrame::SessionEnded { expired: true },
            2 if flag => ServerFrame::Closing {
                reason: reason.into(),
            },
            2 => ServerFrame::MapRefused {
                group,
                detail: MapDetail::Full,
                reason: reason.into(),
            },
            3..30 => ServerFrame::Reply { id, zxid, reply },
            30..40 => ServerFrame::Completion {
                ticket,
                id,
                zxid,
                reply,
            },
            40..45 => ServerFrame::Rewind { next: id },
            45..50 => ServerFrame::NotAdmitted {
                id,
                reason: NotAdmitted::Overloaded,
            },
            50..85 => {
                let mut info = SessionInfo::default();
                info.waits = flag.into();
                let stat = Stat {
                    czxid: INCARNATION,
                    ephemeral_owner: Some(SessionId(stream.session)),
                    ..Stat::default()
                };
                ServerFrame::ReadReply {
                    id: ReadId(self.near(stream.read)),
                    zxid,
                    result: match self.roll(5) {
                        0 => Err(ReadRefusal::NoLeader),
                        1 | 2 => Ok(ReadOutcome::Sessions(vec![info])),
                        _ => Ok(ReadOutcome::Exists(Some(stat))),
                    },
                }
            }
            _ => {
                let base = (self.roll(3) == 0).then(|| self.near(20));
                let mut frame = map(base, zxid.0, flag);
                if let ServerFrame::Map(MapUpdate { body, .. }) = &mut frame {
                    body.truncate(self.near(body.len() as u64) as usize);
                }
                frame
            }
        }
    }

    fn step(&mut self) {
        let (now, (key, stream)) = (self.now, self.stream());
        match self.roll(200) {
            0 => self
                .relay
                .handle_connection_lost(now, &"lost".to_owned().into()),
            1 => self
                .relay
                .handle_stream_lost(now, key, &"lost".to_owned().into()),
            2..6 => {
                let leader = Some(folkmoot_proto::ServerId(1));
                self.relay
                    .handle_control(now, ControlReply::Leader { leader });
            }
            6..12 => {
                let id = CallId(self.near(self.calls));
                self.waiting.remove(&id);
                self.relay.abandon(now, id);
            }
            12..30 => {
                self.now = now.plus_millis(self.roll(1500));
                self.relay.handle_timeout(self.now);
            }
            30..50 => {
                let (sequence, position) = (self.near(self.heartbeat.0), Zxid(self.near(20)));
                let sessions = vec![(self.heartbeat.1, Some(position)); self.roll(3) as usize];
                let ack = ControlReply::HeartbeatAck { sequence, sessions };
                self.relay.handle_control(now, ack);
            }
            50..100 => {
                self.calls += 1;
                let (id, call) = (CallId(self.calls), self.call());
                self.waiting.insert(id);
                self.relay.submit(now, id, call);
            }
            _ => {
                let frame = self.frame(stream);
                if let (ServerFrame::Attached { last_id, .. }, Some(of)) =
                    (&frame, self.streams.get_mut(&key))
                {
                    (of.is_attached, of.request) = (true, last_id.0);
                }
                self.relay.handle_frame(now, key, frame);
            }
        }
        self.take_outputs();
    }

    fn take_outputs(&mut self) {
        while let Some(output) = self.relay.poll_output() {
            match output {
                Output::Open(key, frame) => {
                    let stream = self.streams.entry(key).or_default();
                    if let ClientFrame::Resume { session, .. } = frame {
                        stream.session = session.0;
                    }
                }
                Output::Send(key, frame) => {
                    let stream = self.streams.get_mut(&key).expect("the stream is open");
                    match frame {
                        ClientFrame::Request(request) => stream.request = request.id.0,
                        ClientFrame::Read(read) => stream.read = read.id.0,
                        ClientFrame::Watch(watch) => stream.watch = watch.id.0,
                        _ => {}
                    }
                }
                Output::Close(key) => assert!(self.streams.remove(&key).is_some()),
                Output::Control(ControlRequest::Heartbeat { sequence, sessions }) => {
                    self.heartbeat = (sequence, sessions[0].0);
                }
                Output::Control(other) => panic!("{other:?}"),
                Output::Respond(id, response) => {
                    assert!(self.waiting.remove(&id), "{id:?} does not wait");
                    let event = match response {
                        Ok(Response::Replied { .. }) => "reply",
                        Ok(Response::Renewed(_)) => "renewal",
                        Ok(Response::Synced(it))
                            if it.wishes.iter().any(|it| it.result.is_some()) =>
                        {
                            "result of a wish"
                        }
                        Ok(Response::Synced(it))
                            if it.watches.iter().any(|it| !it.transactions.is_empty()) =>
                        {
                            "events"
                        }
                        Ok(_) => "other response",
                        Err(Failure::WrongNumber { .. }) => "wrong number",
                        Err(Failure::Unavailable(Unavailable::Busy)) => "busy",
                        Err(_) => "other failure",
                    };
                    *self.seen.entry(event).or_default() += 1;
                }
            }
        }
    }

    fn run(&mut self) {
        (0..STEPS).for_each(|_| self.step());
        self.relay.handle_timeout(Tick(u64::MAX));
        self.take_outputs();
        assert!(self.waiting.is_empty(), "{:?} still wait", self.waiting);
        assert!(self.relay.is_empty() && self.streams.is_empty());
    }
}

/// Runs all seeds, and counts the kinds of responses.
fn run_worlds(has_wishes: bool) -> BTreeMap<&'static str, u64> {
    let mut seen = BTreeMap::new();
    for seed in 0..SEEDS {
        let tight = Limits {
            sessions_max: (seed / 2 % 4) as usize,
            calls_max: 6,
            cached_bytes_max: 300,
            ..Limits::default()
        };
        let mut world = World {
            dice: Pcg64Mcg::seed_from_u64(seed),
            has_wishes,
            relay: Relay::new([tight, Limits::default()][seed as usize % 2]),
            now: Tick::ZERO,
            calls: 0,
            waiting: BTreeSet::new(),
            streams: BTreeMap::new(),
            heartbeat: Default::default(),
            seen,
        };
        let run = std::panic::AssertUnwindSafe(|| world.run());
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}");
        seen = world.seen;
    }
    seen
}

#[test]
fn no_request_and_no_frame_reaches_an_assertion() {
    let seen = run_worlds(false);
    assert!(
        seen.len() == 6 && seen.values().all(|count| *count >= 100),
        "the runs covered too little: {seen:?}"
    );
}

#[test]
fn no_wish_and_no_mark_reaches_an_assertion() {
    let seen = run_worlds(true);
    assert!(
        seen.len() == 8 && seen.values().all(|count| *count >= 10),
        "the runs covered too little: {seen:?}"
    );
}

/// Returns whether the last input has ended the stream, and with it one call.
fn is_detached(bench: &Bench) -> bool {
    let responses = bench.responses();
    matches!(
        responses[..],
        [Err(Failure::Unavailable(Unavailable::Detached(_)))]
    )
}

#[test]
fn a_wrong_attachment_ends_the_stream() {
    for wrong in [attached(KEY, u64::MAX), attached(key(8), 3)] {
        assert!(is_detached(
            Bench::default().ask(create(4, "/a")).frame(wrong)
        ));
    }
    let mut bench = Bench::default();
    assert!(is_detached(bench.ask(create(4, "/a")).attach(3).attach(3)));
}

#[test]
fn a_map_that_goes_back_ends_the_stream() {
    let mut bench = Bench::default();
    bench.beat_of_member(1).frame(map(None, 20, true));
    assert!(is_detached(bench.frame(map(Some(20), 19, false))));
}
