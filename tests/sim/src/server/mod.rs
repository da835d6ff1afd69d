//! A server: a machine whose disk outlives its processes, and a process with three threads that are
//! connected as in the real one: network (consensus), execution and log. In a turn, a thread
//! handles its waiting input. The seed decides when a turn comes.

mod controls;
pub(crate) mod engine;
mod execution_thread;
pub(crate) mod gateway_thread;
mod health;
mod log_thread;
pub(crate) mod mark;
mod model_log;
mod network_thread;
mod plain;
pub(crate) mod relay_thread;
mod start;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::ExecutionConfig;
use folkmoot_core::state::Delta;
use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_proto::servers::FIRST_FEATURE_LEVEL;
use folkmoot_proto::{ClusterId, Digest, Incarnation, LogIndex, ServerId, Term, Tick};
use folkmoot_replication::checkpoint::CheckpointStore as _;
use folkmoot_replication::clock::ActiveClock;
use folkmoot_replication::consensus::{Consensus, LogReadRequest, PersistId};
use folkmoot_replication::driver::ConsensusInput;
use folkmoot_replication::health::Health;
use folkmoot_replication::log::{DiskError, Log, LogOrigin, LogRecord, OpId};

use crate::clock::Clock;
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::disk::{CrashKind, SimDisk};
use crate::seen::Event;
use crate::store::SimStore;
use crate::time::Moment;
use crate::violation::Checked;
use crate::yard::Yard;
use crate::{Layers, MakeGuests, Options};
use engine::{Engine, RealEngine};
use folkmoot_zookeeper::Gateway;
use gateway_thread::ToGateway;
use mark::SimMark;
use model_log::ModelLog;
use relay_thread::RelayThread;

pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Thread {
    Network,
    Execution,
    Log,
    Gateway,
    Relay,
}

impl Thread {
    const COUNT: usize = 5;
}

/// Input of the execution stage.
#[derive(Debug)]
pub(crate) enum ToExecution {
    Input(ExecutionInput),
    MakeSnapshot {
        to: ServerId,
        term: Term,
    },
    /// A prepared snapshot can be installed.
    Install(StateMeta),
    CheckpointDone,
    Compiled {
        digest: Digest,
    },
    Heal,
}

/// Input of the log stage.
#[derive(Debug)]
pub(crate) enum ToLog {
    Append(PersistId, Vec<LogRecord>),
    Read(LogReadRequest),
    Compact(StateMeta),
    KeepAfter(Option<LogIndex>),
    Synced,
    Done(OpId, Result<(), DiskError>),
}

/// A snapshot on its way to a peer.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotParcel {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) from_life: u64,
    pub(crate) link_epoch: u64,
    /// The term in which the sender led when the snapshot was requested.
    pub(crate) term: Term,
    pub(crate) meta: StateMeta,
    pub(crate) records: Vec<RecordChange>,
}

impl SnapshotParcel {
    /// Returns about the size of its frames.
    pub(crate) fn bytes(&self) -> usize {
        let of_record = |it: &RecordChange| it.key.len() + it.value.as_ref().map_or(0, Bytes::len);
        size_of::<StateMeta>() + self.records.iter().map(of_record).sum::<usize>()
    }
}

/// A checkpoint that has begun.
#[derive(Debug)]
enum PendingCheckpoint {
    Copying,
    Writing(Delta),
}

impl PendingCheckpoint {
    /// Copies the rest, and returns all changes.
    fn finish(self, engine: &mut Engine) -> Delta {
        match self {
            Self::Copying => engine.copy_checkpoint(usize::MAX).finish(engine),
            Self::Writing(delta) => delta,
        }
    }
}

/// A process, with everything that ends in a crash.
#[derive(Debug)]
struct Process {
    /// None until the log has started, like the engine.
    consensus: Option<Consensus>,
    engine: Option<Engine>,
    /// The clock of the network stage (rule R78).
    clock: ActiveClock,
    health: Health,
    log: start::LogPort,
    starting: Option<start::Starting>,
    to_network: VecDeque<ConsensusInput>,
    to_execution: VecDeque<ToExecution>,
    /// Inputs that execution has not taken yet.
    inbox: VecDeque<ExecutionInput>,
    to_log: VecDeque<ToLog>,
    /// For ZooKeeper's clients.
    gateway: Gateway,
    to_gateway: VecDeque<ToGateway>,
    /// For HTTP clients.
    relay: RelayThread,
    syncing: bool,
    /// When to ask a full disk for space again.
    space_due: Option<Moment>,
    /// Whether the log had room, as last reported to consensus.
    has_room: bool,
    /// A received snapshot waits for consensus, or for its record in the log.
    installing: bool,
    checkpoint: Option<PendingCheckpoint>,
    checkpointed: LogIndex,
    /// The term of the last hard state that consensus has written.
    term: Term,
}

/// A server, with everything that outlives its processes.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    dice: Dice,
    clock: Clock,
    pub(crate) disk: SimDisk,
    model: ModelLog,
    mark: SimMark,
    store: SimStore,
    bootstrap: Bytes,
    layers: Layers,
    guests: Option<MakeGuests>,
    /// A process has started on this data directory, so that it has a log.
    began: bool,
    /// The disk has damaged acknowledged data.
    pub(crate) rotted: bool,
    /// The number of processes that have ended. Events for an earlier process are not delivered to
    /// a later one.
    pub(crate) life: u64,
    incarnation: u64,
    /// A marker beside the data directory shows that it was wiped (rule R21). A machine that was
    /// set up again has none.
    marked: bool,
    /// It was not a voter of the bootstrap entry.
    is_added: bool,
    /// The highest feature level that its release supports (rule R5).
    feature_level: u32,
    process: Option<Process>,
    /// The number of read barriers that it has requested for the checks alone.
    probes: u64,
    paused: bool,
    /// In this time, only the execution stage stands still, as during a slow plugin call.
    stalled: Range<Moment>,
    wakes: [Option<Moment>; Thread::COUNT],
    /// The size of the state for which its machine has memory.
    state_limit: u64,
    personality: Personality,
}

/// The timing and limits of a server; drawn once.
#[derive(Clone, Copy, Debug)]
struct Personality {
    /// Typical time between a wake-up and the turn, in microseconds.
    lag: u64,
    /// Turns per thousand that come much later.
    hiccups: u64,
    /// Entries between two checkpoints.
    checkpoint_every: u64,
    segment_bytes: u64,
    /// Entries that consensus keeps in memory, in bytes.
    cache_bytes: usize,
    /// The bytes of one append. Four of them may be unacknowledged.
    append_bytes: usize,
    /// Entries that execution may have received without having applied them, in bytes.
    unapplied_bytes: usize,
    /// State that may have changed since the last checkpoint, in bytes.
    dirty_bytes: usize,
    /// Typical duration of a sync of the model log, in microseconds.
    sync: u64,
    /// Typical duration of a snapshot's transfer, in microseconds. Many checkpoints can be written
    /// meanwhile.
    snapshot: u64,
    /// Inputs that consensus handles in one turn.
    network_inputs: usize,
    /// Inputs that execution handles in one turn.
    execution_inputs: usize,
    /// Requests that may be queued at the leader's execution.
    queue_requests: usize,
    /// Batches that execution may have proposed and not applied.
    batches_in_flight: usize,
    /// The time between two searches for empty containers.
    container_check_ms: u64,
    /// Whether its world limits the size of the state at times.
    limits_memory: bool,
}

impl Server {
    pub(crate) fn new(seed: u64, id: ServerId, bootstrap: Bytes, options: &Options) -> Self {
        let mut dice = Dice::new(seed, &format!("server {id}"));
        let yard = Yard::of(seed).filter(|_| options.layers == Layers::Whole);
        let mut personality = Personality {
            container_check_ms: yard.map_or(ExecutionConfig::CONTAINER_CHECK_MS, |_| 4_000),
            limits_memory: yard.is_some_and(|yard| yard.limits_memory),
            lag: dice.pick(&[5, 20, 60]).copied().unwrap_or(20),
            hiccups: dice.pick(&[0, 1, 5]).copied().unwrap_or(0),
            checkpoint_every: dice.pick(&[100, 300, 1_000]).copied().unwrap_or(300),
            segment_bytes: dice.pick(&[64, 128, 512]).copied().unwrap_or(128) * 1024,
            cache_bytes: dice.pick(&[8, 16, 64]).copied().unwrap_or(16) * 1024,
            append_bytes: 8 * 1024,
            sync: dice
                .pick(&[100, 400, 3_000, 15_000])
                .copied()
                .unwrap_or(400),
            snapshot: dice
                .pick(&[30_000, 30_000, 500_000, 2_000_000])
                .copied()
                .unwrap_or(30_000),
            network_inputs: dice.pick(&[1_000, 1_000, 1, 4]).copied().unwrap_or(1_000),
            execution_inputs: dice.pick(&[4_096, 4_096, 1, 4]).copied().unwrap_or(4_096),
            queue_requests: dice.pick(&[65_536, 65_536, 4]).copied().unwrap_or(65_536),
            batches_in_flight: dice.pick(&[2, 2, 1, 5]).copied().unwrap_or(2),
            dirty_bytes: dice.pick(&[16, 64, 1024]).copied().unwrap_or(1024) * 1024,
            unapplied_bytes: dice.pick(&[2, 8, 256]).copied().unwrap_or(256) * 1024,
        };
        if yard.is_some_and(|yard| yard.has_long_names) {
            personality.segment_bytes = 1024 * 1024;
        }
        Self {
            id,
            clock: Clock::new(&mut dice, Moment::START),
            dice,
            disk: SimDisk::new(seed, id.0),
            model: ModelLog::default(),
            mark: SimMark::new(Dice::new(seed, &format!("mark {id}"))),
            store: SimStore::default(),
            bootstrap,
            layers: options.layers,
            guests: options.guests,
            began: false,
            rotted: false,
            life: 0,
            incarnation: 1,
            marked: false,
            is_added: false,
            // The other worlds begin with a former release, and may upgrade it.
            feature_level: match options.layers == Layers::Whole && seed % 4 != 3 {
                true => FEATURE_LEVEL,
                false => FIRST_FEATURE_LEVEL,
            },
            process: None,
            probes: 0,
            paused: false,
            stalled: Moment::START..Moment::START,
            wakes: [None; Thread::COUNT],
            state_limit: u64::MAX,
            personality,
        }
    }

    /// Gives it the queues and segments of a real server, which a light load does not fill.
    pub(crate) fn make_roomy(&mut self) {
        self.personality = Personality {
            segment_bytes: 4 << 20,
            cache_bytes: 4 << 20,
            append_bytes: 1 << 20,
            queue_requests: 65_536,
            batches_in_flight: 2,
            ..self.personality
        };
    }

    /// Marks a server that is added to the cluster later. It does not create the cluster.
    pub(crate) fn set_added(&mut self, is_added: bool) {
        self.marked = is_added;
        self.is_added = is_added;
    }

    /// Installs another release on some servers that are down: the next one, or the one before it,
    /// as long as that supports all features in use.
    pub(crate) fn draw_feature_level(&mut self, in_use: u32) {
        let level = match self.dice.below(4) {
            0 => self.feature_level + 1,
            1 => self.feature_level - 1,
            _ => self.feature_level,
        };
        // The real state accepts only the levels that exist.
        let last = match self.layers {
            Layers::Whole => FEATURE_LEVEL,
            Layers::Consensus | Layers::Log => in_use + 1,
        };
        self.feature_level = level.clamp(in_use, last);
    }

    pub(crate) fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Records the feature level of a peer, as its greeting states it.
    pub(crate) fn set_peer_level(&mut self, peer: ServerId, level: u32) {
        let process = self.process.as_mut();
        if let Some(consensus) = process.and_then(|process| process.consensus.as_mut()) {
            consensus.set_feature_level(peer, Some(level));
        }
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation)
    }

    /// Returns whether this server ignores a peer with this data directory (rule R46).
    pub(crate) fn replaced(&self, peer: ServerId, incarnation: Incarnation) -> bool {
        let consensus = self.consensus();
        consensus.is_some_and(|consensus| consensus.is_replaced(peer, incarnation))
    }

    /// Checks that the last checkpoint loads, which compares it with its hash.
    pub(crate) fn load_checkpoint(&self) -> Result<(), String> {
        match self.layers {
            Layers::Whole => engine::load_state(&self.store).map(drop),
            Layers::Consensus | Layers::Log => Ok(()),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the number of the process that clients can connect to, if there is one.
    pub(crate) fn reachable(&self) -> Option<u64> {
        (self.engine().is_some() && !self.paused).then_some(self.life)
    }

    /// Returns the last entry of the newest checkpoint that this process has begun.
    pub(crate) fn checkpointed(&self) -> LogIndex {
        let process = self.process.as_ref();
        process.map_or(LogIndex::ZERO, |process| process.checkpointed)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    pub(crate) fn consensus(&self) -> Option<&Consensus> {
        self.process.as_ref()?.consensus.as_ref()
    }

    pub(crate) fn engine(&self) -> Option<&Engine> {
        self.process.as_ref()?.engine.as_ref()
    }

    /// Returns the kernel's execution, if this server runs it.
    pub(crate) fn real_engine(&mut self) -> Option<&mut RealEngine> {
        self.process.as_mut()?.engine.as_mut()?.real()
    }

    /// Queues an input and wakes the thread. Does nothing if the process is down.
    pub(crate) fn give_network(&mut self, ctx: &mut Ctx, input: ConsensusInput) {
        if let Some(process) = &mut self.process {
            process.to_network.push_back(input);
            self.wake(ctx, Thread::Network);
        }
    }

    pub(crate) fn give_execution(&mut self, ctx: &mut Ctx, input: ToExecution) {
        if let Some(process) = &mut self.process {
            process.to_execution.push_back(input);
            self.wake(ctx, Thread::Execution);
        }
    }

    pub(crate) fn give_log(&mut self, ctx: &mut Ctx, input: ToLog) {
        if let Some(process) = &mut self.process {
            process.to_log.push_back(input);
            self.wake(ctx, Thread::Log);
        }
    }

    /// Schedules a turn of a thread soon.
    fn wake(&mut self, ctx: &mut Ctx, thread: Thread) {
        let mut lag = self.dice.delay(self.personality.lag);
        if self.dice.chance(self.personality.hiccups) {
            lag += self.dice.between(1_000, 60_000);
        }
        self.wake_at(ctx, thread, ctx.now.plus_micros(lag));
    }

    fn wake_at(&mut self, ctx: &mut Ctx, thread: Thread, at: Moment) {
        let at = at.max(ctx.now.plus_micros(1));
        let slot = &mut self.wakes[thread as usize];
        if slot.is_some_and(|due| due <= at) {
            return;
        }
        *slot = Some(at);
        ctx.queue.push(
            at,
            Happening::Turn {
                server: self.id,
                life: self.life,
                thread,
            },
        );
    }

    /// Runs a scheduled turn, unless the process has ended or the turn was moved.
    pub(crate) fn turn(&mut self, ctx: &mut Ctx, life: u64, thread: Thread) -> Checked {
        if life != self.life || self.wakes[thread as usize] != Some(ctx.now) {
            return Ok(());
        }
        self.wakes[thread as usize] = None;
        if self.paused {
            return Ok(());
        }
        match thread {
            Thread::Network => self.network_turn(ctx),
            Thread::Execution if self.stalled.end > ctx.now => {
                self.wake_at(ctx, Thread::Execution, self.stalled.end);
                Ok(())
            }
            Thread::Execution => self.execution_turn(ctx),
            Thread::Log => self.log_turn(ctx),
            Thread::Gateway => self.gateway_turn(ctx),
            Thread::Relay => self.relay_turn(ctx),
        }
    }

    /// Stops the process, as SIGSTOP does. Its input accumulates.
    pub(crate) fn pause(&mut self, ctx: &mut Ctx) {
        if !self.paused && self.is_up() {
            self.paused = true;
            ctx.seen.count(Event::Pause);
        }
    }

    /// Continues the process, as SIGCONT does.
    pub(crate) fn resume(&mut self, ctx: &mut Ctx) {
        self.paused = false;
        for thread in [
            Thread::Network,
            Thread::Execution,
            Thread::Log,
            Thread::Gateway,
        ] {
            self.wake(ctx, thread);
        }
        if self.process.as_ref().is_some_and(|of| !of.relay.is_idle()) {
            self.wake(ctx, Thread::Relay);
        }
    }

    /// Stops the execution stage for a while, like a plugin that uses its whole time budget.
    pub(crate) fn stall_execution(&mut self, time: Range<Moment>) {
        self.stalled = time;
    }

    pub(crate) fn tick(&self, now: Moment) -> Tick {
        self.clock.tick(now)
    }

    /// Returns the time of the network stage at its last turn.
    pub(crate) fn active(&self) -> Tick {
        self.process
            .as_ref()
            .map_or(Tick::ZERO, |it| it.clock.now())
    }

    /// Reads the clock of the network stage.
    fn read_clock(&mut self, now: Moment) -> Tick {
        let real = self.clock.tick(now);
        self.process
            .as_mut()
            .map_or(Tick::ZERO, |it| it.clock.advance(real))
    }

    pub(crate) fn jump_wall_clock(&mut self, millis: i64) {
        self.clock.jump(millis);
    }

    /// Ends the process without warning. Writes that were not reported as durable may be lost.
    pub(crate) fn crash(&mut self, ctx: &mut Ctx, kind: CrashKind) {
        let Some(process) = self.process.take() else {
            return;
        };
        ctx.seen.count(Event::Crash);
        ctx.services.remove(&self.id);
        self.life += 1;
        self.paused = false;
        self.wakes = [None; Thread::COUNT];
        for torn in self.disk.crash(kind) {
            if torn.lost {
                ctx.seen.count(Event::WritesLost);
            }
            if torn.lost && torn.kept {
                ctx.seen.count(Event::WriteTorn);
            }
        }
        self.mark.crash(kind);
        if self.model.crash(&mut self.dice) {
            ctx.seen.count(Event::WritesLost);
        }
        if let Some((pending, mut engine)) = process.checkpoint.zip(process.engine)
            && self.dice.chance(500)
        {
            self.write_checkpoint(ctx, pending.finish(&mut engine));
        }
    }

    /// Empties the data directory of a server that is down.
    pub(crate) fn wipe(&mut self, ctx: &mut Ctx) {
        assert!(!self.is_up(), "only a server that is down can be wiped");
        self.disk.wipe();
        self.model.wipe();
        self.store.wipe();
        self.incarnation += 1;
        // Without the marker, a server that has founded its cluster alone would begin another one,
        // until a peer connects and it ends with `data-lost`. This is not simulated.
        let was_alone = Bootstrap::from_bytes(&self.bootstrap)
            .is_ok_and(|bootstrap| bootstrap.servers.len() == 1);
        self.marked = self.is_added || was_alone || self.dice.chance(500);
        self.began = false;
        self.rotted = false;
        ctx.checks.logs.wipe(self.id);
    }

    /// Creates the data directory of a server in a restored cluster, which continues on this state.
    pub(crate) fn restore(&mut self, meta: &StateMeta, records: &[RecordChange]) {
        self.disk.heal();
        self.marked = false;
        self.began = true;
        let written = self.store.begin_full(meta.clone()).and_then(|mut full| {
            full.write(records.to_vec())?;
            full.finish()
        });
        assert!(written.is_ok(), "the store in memory does not fail");
        let (mut log, _) = Log::create(self.log_config(), LogOrigin::Bootstrap);
        let hard_state = LogRecord::HardState {
            term: meta.term,
            vote: None,
        };
        let meta = meta.clone();
        let installed = LogRecord::SnapshotInstalled { meta };
        log.append(PersistId(1), vec![hard_state, installed]);
        while let Some(op) = log.poll_op() {
            let id = op.id;
            self.disk.begin(op);
            let done = log.handle_done(id, self.disk.finish(id));
            assert!(done.is_ok(), "a disk without faults does not fail");
        }
        assert!(!log.has_unwritten(), "the log is complete");
    }

    fn write_checkpoint(&mut self, ctx: &mut Ctx, delta: Delta) {
        ctx.seen.count(Event::Checkpoint);
        let written = self.store.write_delta(delta.meta, &delta.changes);
        assert!(written.is_ok(), "the store in memory does not fail");
    }
}
