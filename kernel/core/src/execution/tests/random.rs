//! Random schedules: clients that retry and move, a log that refuses batches, changes of leader,
//! and servers that lag and lose messages. In each schedule, every request has one effect and one
//! outcome, in its session's order, and all servers agree. Once the faults end, all requests are
//! answered.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{
    ClientFrame, NodeKind, Operation, Request, ServerFrame, TreeOperation,
};
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{ConnEpoch, RequestId, ServerId, SessionId, SessionSecret, Ticket, Zxid};
use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg64;

use super::clients::invoke;
use super::cluster::{Cluster, Proposals, server};
use crate::execution::{ExecutionAction, StreamId};
use crate::state::View;

const SEEDS: u64 = 60;
const STEPS: usize = 400;
const CLIENTS: usize = 4;

#[derive(Debug)]
struct Walker {
    secret: SessionSecret,
    at: ServerId,
    stream: Option<StreamId>,
    session: Option<SessionId>,
    epoch: ConnEpoch,
    attached: bool,
    answered: RequestId,
    to_send: RequestId,
    pending: VecDeque<Operation>,
    last_seen: Zxid,
    unacknowledged: Vec<Ticket>,
    waiting: Vec<RequestId>,
    over: bool,
}

struct Schedule {
    cluster: Cluster,
    dice: Pcg64,
    walkers: Vec<Walker>,
    outcomes: BTreeMap<(SessionId, RequestId), (Zxid, Reply)>,
    totals: BTreeMap<Zxid, u64>,
}

#[test]
fn random_schedules_keep_every_promise() {
    let seeds = std::env::var("FOLKMOOT_RANDOM_SEEDS").ok();
    let seeds = seeds.and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS);
    let first = std::env::var("FOLKMOOT_RANDOM_FIRST").ok();
    let first = first.and_then(|seed| seed.parse().ok()).unwrap_or(0);
    for seed in first..first + seeds {
        let mut schedule = Schedule::new(seed);
        for _ in 0..STEPS {
            schedule.step();
        }
        schedule.calm_down(seed);
    }
}

impl Schedule {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(3);
        let mut admin = cluster.open(server(1));
        cluster.install_and_mount(&mut admin, "lock", "/lock");
        cluster.install_and_mount(&mut admin, "memory", "/m");
        let walkers = (0..CLIENTS)
            .map(|_| Walker::new(cluster.new_secret()))
            .collect();
        Self {
            cluster,
            dice: Pcg64::seed_from_u64(seed),
            walkers,
            outcomes: BTreeMap::new(),
            totals: BTreeMap::new(),
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.dice.next_u64() % bound
    }

    fn any_server(&mut self) -> ServerId {
        server(1 + self.below(3))
    }

    fn step(&mut self) {
        match self.below(40) {
            0 => {
                let leader = self.any_server();
                self.cluster.elect(leader);
            }
            1 => self.cluster.depose(),
            2 | 3 => self.cluster.proposals = Proposals::Hold,
            4..=7 => {
                self.cluster.proposals = Proposals::Commit;
                self.cluster.take_all();
            }
            8 | 9 if !self.cluster.proposed.is_empty() => self.cluster.refuse_one(),
            10 | 11 if !self.cluster.proposed.is_empty() => self.cluster.commit_one(),
            12 | 13 => {
                let (id, on) = (self.any_server(), self.below(2) == 0);
                self.cluster.server(id).lags = on;
            }
            14 | 15 => {
                let (id, on) = (self.any_server(), self.below(3) == 0);
                let was = core::mem::replace(&mut self.cluster.server(id).cut_off, on);
                if was && !on {
                    for other in 1..=3 {
                        self.cluster.lose_stream(id, server(other));
                    }
                }
            }
            16 => self.cluster.hold_barriers = !self.cluster.hold_barriers,
            17 => self.cluster.answer_barriers(),
            18 | 19 => {
                let millis = self.below(1500);
                self.cluster.pass_ms(millis);
            }
            20 => {
                let index = self.any_walker();
                self.move_on(index);
            }
            _ => {
                let index = self.any_walker();
                self.ask_something(index);
            }
        }
        if self.below(3) > 0 {
            self.cluster.run();
        }
        self.look_around();
    }

    fn any_walker(&mut self) -> usize {
        usize::try_from(self.below(CLIENTS as u64)).expect("a small number")
    }

    fn ask_something(&mut self, index: usize) {
        let choice = self.below(12);
        let walker = &mut self.walkers[index];
        let operation = match choice {
            0..=2 => TreeOperation::create(
                "/n",
                "",
                NodeKind {
                    ephemeral: choice == 0,
                    sequential: true,
                },
            )
            .into(),
            3 | 4 => invoke("/lock", "acquire"),
            5 | 6 => invoke("/lock", "release"),
            7 | 8 => invoke("/m", "add"),
            9 => invoke("/m", "reject"),
            10 => Operation::AcknowledgeCompletions {
                tickets: core::mem::take(&mut walker.unacknowledged),
            },
            _ => match walker.waiting.pop() {
                Some(request) => Operation::CancelWait { request },
                None => Operation::Sync,
            },
        };
        if walker.pending.len() < 12 && !walker.over {
            walker.pending.push_back(operation);
        }
        self.send_pending(index);
    }

    fn send_pending(&mut self, index: usize) {
        let walker = &mut self.walkers[index];
        let (Some(stream), true) = (walker.stream, walker.attached) else {
            return;
        };
        while let Some(operation) = usize::try_from(walker.to_send.0 - walker.answered.0 - 1)
            .ok()
            .and_then(|place| walker.pending.get(place))
        {
            let request = Request {
                id: walker.to_send,
                acked_up_to: walker.answered,
                guards: Vec::new(),
                operation: operation.clone(),
            };
            walker.to_send = walker.to_send.next();
            self.cluster
                .frame(walker.at, stream, ClientFrame::Request(request));
        }
    }

    /// Moves a client to any server, on a new stream.
    fn move_on(&mut self, index: usize) {
        let (at, stream) = (self.any_server(), self.cluster.new_stream());
        let walker = &mut self.walkers[index];
        if walker.over {
            return;
        }
        if let Some(old) = walker.stream {
            self.cluster.close_by_client(walker.at, old);
        }
        let walker = &mut self.walkers[index];
        (walker.at, walker.stream, walker.attached) = (at, Some(stream), false);
        let frame = match walker.session {
            None => ClientFrame::Open {
                secret: walker.secret,
                timeout_ms: 250_000,
            },
            Some(session) => ClientFrame::Resume {
                session,
                secret: walker.secret,
                last_seen: walker.last_seen,
            },
        };
        self.cluster.frame(at, stream, frame);
    }

    /// Handles all frames that clients have received.
    fn look_around(&mut self) {
        for index in 0..CLIENTS {
            let Some(stream) = self.walkers[index].stream else {
                continue;
            };
            for frame in self.cluster.frames_of(stream) {
                self.handle_frame(index, frame);
            }
            if self.cluster.closed.contains(&stream) {
                self.walkers[index].stream = None;
                self.walkers[index].attached = false;
            }
        }
    }

    fn handle_frame(&mut self, index: usize, frame: ServerFrame) {
        let walker = &mut self.walkers[index];
        match frame {
            ServerFrame::Attached {
                session,
                epoch,
                last_id,
                zxid,
                ..
            } => {
                assert!(walker.session.is_none_or(|known| known == session));
                assert!(zxid >= walker.last_seen, "the server is behind its client");
                assert!(last_id >= walker.answered);
                walker.session = Some(session);
                walker.epoch = epoch;
                walker.attached = true;
                walker.to_send = walker.answered.next();
                walker.last_seen = zxid;
                let (at, stream) = (walker.at, walker.stream.expect("an attached stream"));
                self.cluster.frame(at, stream, ClientFrame::WatchesResumed);
                self.send_pending(index);
            }
            ServerFrame::Reply { id, zxid, reply } => self.replied(index, id, zxid, reply),
            ServerFrame::Completion {
                ticket, zxid, id, ..
            } => {
                walker.last_seen = walker.last_seen.max(zxid);
                walker.waiting.retain(|waiting| *waiting != id);
                walker.unacknowledged.push(ticket);
            }
            ServerFrame::Rewind { next } => {
                walker.to_send = walker.to_send.min(next).max(walker.answered.next());
                self.send_pending(index);
            }
            ServerFrame::NotAdmitted { id, .. } => {
                walker.to_send = walker.to_send.min(id).max(walker.answered.next());
            }
            ServerFrame::SessionEnded { .. } => walker.over = true,
            ServerFrame::AttachRefused(reason) => {
                let is_over = reason == folkmoot_proto::client::AttachRefused::UnknownSession;
                assert!(!is_over, "session {:?} was not ended", walker.session);
            }
            ServerFrame::Closing { .. } => {}
            other => panic!("{other:?}"),
        }
    }

    fn replied(&mut self, index: usize, id: RequestId, zxid: Zxid, reply: Reply) {
        let walker = &mut self.walkers[index];
        let session = walker.session.expect("a session");
        let known = self
            .outcomes
            .entry((session, id))
            .or_insert((zxid, reply.clone()));
        assert_eq!(*known, (zxid, reply.clone()), "request {id} of {session}");
        walker.last_seen = walker.last_seen.max(zxid);
        if id <= walker.answered {
            return;
        }
        assert_eq!(
            id,
            walker.answered.next(),
            "the replies of session {session} are out of order"
        );
        let operation = walker.pending.pop_front().expect("a request that was sent");
        walker.answered = id;
        walker.to_send = walker.to_send.max(id.next());
        match (&operation, &reply) {
            (_, Ok(Outcome::Waiting(_))) => walker.waiting.push(id),
            (Operation::Invoke { operation, .. }, Ok(Outcome::Invoked(total)))
                if operation == "add" =>
            {
                let total = total.as_slice().try_into().expect("a total");
                self.totals.insert(zxid, u64::from_be_bytes(total));
            }
            (_, Err(Refusal::PluginFault { .. })) => panic!("{operation:?}: {reply:?}"),
            _ => {}
        }
    }

    /// Ends the faults. Checks that all requests are answered, and that the log has the outcomes
    /// that clients received.
    fn calm_down(mut self, seed: u64) {
        self.cluster.hold_barriers = false;
        self.cluster.proposals = Proposals::Commit;
        self.cluster.take_all();
        for id in 1..=3 {
            let server = self.cluster.server(server(id));
            (server.lags, server.cut_off) = (false, false);
        }
        self.cluster.elect(server(1 + seed % 3));
        self.cluster.answer_barriers();
        for _ in 0..60 {
            for index in 0..CLIENTS {
                if self.walkers[index].stream.is_none() {
                    self.move_on(index);
                }
                self.send_pending(index);
            }
            self.cluster.pass_ms(500);
            self.look_around();
        }
        let stops = |action: &(ServerId, ExecutionAction)| {
            matches!(
                action.1,
                ExecutionAction::Stop { .. } | ExecutionAction::HashAlarm { .. }
            )
        };
        assert!(
            !self.cluster.others.iter().any(stops),
            "seed {seed}: {:?}",
            self.cluster.others
        );
        let leader = self.cluster.leader.expect("a leader");
        let led = format!("{leader} {:?}", self.cluster.frontends());
        for walker in &self.walkers {
            assert!(
                walker.pending.is_empty(),
                "seed {seed}: {walker:?} is not answered\n{:?}\n{:?}",
                self.cluster
                    .state(walker.at)
                    .session(walker.session.unwrap_or_default()),
                led,
            );
        }
        let hash = self.cluster.state(server(1)).state_hash();
        for id in 2..=3 {
            assert_eq!(
                self.cluster.state(server(id)).state_hash(),
                hash,
                "seed {seed}"
            );
        }
        self.check_log(seed);
        let known: Vec<_> = self.totals.values().copied().collect();
        assert!(known.is_sorted_by(|a, b| a < b), "seed {seed}: {known:?}");
    }

    /// Checks that each session's requests are in the log once, in order, with the outcomes that
    /// clients received.
    fn check_log(&self, seed: u64) {
        let mut last: BTreeMap<SessionId, RequestId> = BTreeMap::new();
        let mut adds = 0;
        for entry in self
            .cluster
            .log
            .iter()
            .filter(|entry| entry.kind == EntryKind::Batch)
        {
            let batch = Batch::decode(&entry.payload).expect("a batch");
            let mut zxid = batch.first_zxid;
            for txn in batch.txns {
                if let Some(origin) = txn.origin {
                    let before = last.entry(origin.session).or_default();
                    assert_eq!(origin.request, before.next(), "seed {seed}");
                    *before = origin.request;
                    let known = self.outcomes.get(&(origin.session, origin.request));
                    if let Some((at, reply)) = known {
                        assert_eq!((at, reply), (&zxid, &origin.reply), "seed {seed}");
                    }
                    adds += u64::from(self.totals.contains_key(&zxid));
                }
                zxid = zxid.next();
            }
        }
        let total = self.cluster.state(server(1)).node("/m/total");
        let total = total.map_or(0, |node| {
            u64::from_be_bytes(node.data.try_into().expect("a total"))
        });
        assert_eq!(total, adds, "seed {seed}");
    }
}

impl Walker {
    fn new(secret: SessionSecret) -> Self {
        Self {
            secret,
            at: server(1),
            stream: None,
            session: None,
            epoch: ConnEpoch(0),
            attached: false,
            answered: RequestId::ZERO,
            to_send: RequestId(1),
            pending: VecDeque::new(),
            last_seen: Zxid::ZERO,
            unacknowledged: Vec::new(),
            waiting: Vec::new(),
            over: false,
        }
    }
}
