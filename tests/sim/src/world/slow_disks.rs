//! Worlds whose only faults are slow disks, pauses, a dead server and transfers. They check the bounds of
//! the guarantees while these faults last.

use folkmoot_proto::client::Operation;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation};
use folkmoot_proto::{SessionId, Term};

use super::*;
use crate::client::worker::{GROUP, PARTITIONS};
use crate::disk::{CrashKind, Delay};
use crate::runtime::{Known, installation};

const TIMEOUT_MS: u64 = 10_000;
/// The delay of a queue's item, for which its plugin sets a timer.
const TIMER_MS: u64 = 18_000;
const STEP_MS: u64 = 50;
/// The least time that the faults last. They continue until all bounds are checked.
const FAULTS_MS: u64 = 60_000;

/// The clients that wait for a timer, die, and open a session during the faults.
const SLEEPER: usize = 0;
const VICTIM: usize = 1;
const NEWCOMER: usize = 2;
const WRITERS: std::ops::Range<usize> = 3..8;
/// These own partitions, as do all HTTP clients.
const OWNERS: std::ops::Range<usize> = 8..10;
/// The others only keep their leases.
const CLIENTS: usize = 12;

/// The faults of a world. The servers count from the first leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) disks: Vec<Option<Delay>>,
    /// Whether the disks count from each new leader.
    pub(crate) follows_lead: bool,
    /// The server that dies after 5 s.
    pub(crate) dead: Option<usize>,
    /// The servers that are paused again and again.
    pub(crate) paused: Vec<usize>,
    /// The length of each pause, and of the time between two.
    pub(crate) pause_ms: (u64, u64),
    /// Whether the faults are too severe for clients to renew their leases. All other bounds still hold.
    pub(crate) leases_may_lapse: bool,
    pub(crate) transfer_every_ms: Option<u64>,
    /// Whether the writers rest.
    pub(crate) is_idle: bool,
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "slow disks");
        let draw = |dice: &mut Dice| {
            let millis = dice.one_of(&[10, 40, 120, 300, 700, 1_000, 2_000, 3_000, 5_000]);
            Delay::spikes(millis, dice.one_of(&[10, 100, 1000, 1000]))
        };
        let (voters, share) = (dice.one_of(&[3, 3, 5]), dice.one_of(&[400, 700, 1000]));
        let common = dice.chance(500).then(|| draw(&mut dice));
        let disk = |_| {
            dice.chance(share)
                .then(|| common.unwrap_or_else(|| draw(&mut dice)))
        };
        Self {
            seed,
            disks: (0..voters).map(disk).collect(),
            dead: dice.chance(400).then(|| dice.below(voters) as usize),
            is_idle: dice.chance(150),
            ..Self::default()
        }
    }

    /// Returns the longest time for a write, on any disk that does not hang.
    fn write_ms(&self) -> u64 {
        let longest = self.disks.iter().flatten().map(|it| it.millis.1);
        longest
            .filter(|millis| *millis < FAULTS_MS)
            .fold(STEP_MS, u64::max)
    }
}

/// The cost of the faults, in their first minute.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The clients that have been without a lease.
    pub lost_leases: usize,
    /// The time by which writes have exceeded 0.1 s.
    pub unserved_ms: u64,
    /// The time of each election after the faults began.
    pub elections_ms: Vec<u64>,
    /// How often a server began to send its clients away.
    pub sent_away: u64,
    /// The first bound that did not hold.
    pub violation: Option<Violation>,
}

/// Runs the world with slow disks of one seed.
#[must_use]
pub fn run_slow_disks(seed: u64, verbose: bool) -> Outcome {
    run(&Plan::draw(seed), verbose)
}

pub(crate) fn run(plan: &Plan, verbose: bool) -> Outcome {
    let options = Options {
        seconds: 0,
        layers: Layers::Whole,
        verbose,
        guests: None,
    };
    // These seeds have the newest feature level, and no tenants, HTTP clients or planted bugs.
    let seed = plan.seed.wrapping_mul(420);
    let mut world = World::with_voters(
        seed,
        &options,
        plan.disks.len() as u64,
        Dice::new(seed, "world"),
    );
    world.servers.truncate(plan.disks.len());
    world.clients =
        Vec::from_iter((0..CLIENTS).map(|id| Client::plain(seed, ClientId(id), TIMEOUT_MS as u32)));
    OWNERS.for_each(|id| world.clients[id].become_owner(TIMEOUT_MS as u32));
    let owner = |id| HttpClient::owner(seed, id, plan.disks.len() as u64, TIMEOUT_MS as u32);
    world.http_clients = (0..http::CLIENTS_MAX).map(owner).collect();
    world.settled_at = vec![Moment::START; CLIENTS];
    // This keeps all other faults away.
    world.schedule.healed = true;
    world.ctx.network.calm();
    world.ctx.wires.calm();
    let mut trial = Trial {
        plan,
        world,
        outcome: Outcome::default(),
        elapsed_ms: 0,
        term: Term::ZERO,
        leaderless_ms: 0,
        gap_ms: 0,
        restarted_ms: 0,
        asked_ms: [0; CLIENTS],
        lapsed: BTreeSet::new(),
        has_crashed: false,
        excused_until_ms: if plan.leases_may_lapse { u64::MAX } else { 0 },
    };
    let failure = trial.set_up().and_then(|()| trial.suffer()).err();
    let violation = failure.or(trial.outcome.violation.take());
    Outcome {
        lost_leases: trial.lapsed.len(),
        sent_away: trial.world.ctx.seen.of(Event::ClientsSentAway),
        violation: violation.map(|it| violation!(it.invariant, "{}, in {plan:?}", it.facts)),
        ..trial.outcome
    }
}

struct Trial<'a> {
    plan: &'a Plan,
    world: World,
    outcome: Outcome,
    /// The time since the faults began.
    elapsed_ms: u64,
    term: Term,
    /// The time without a working leader: in all, and at present.
    leaderless_ms: u64,
    gap_ms: u64,
    /// When timeouts last began again, because a leader had nothing from its predecessor.
    restarted_ms: u64,
    /// When each client began its write.
    asked_ms: [u64; CLIENTS],
    lapsed: BTreeSet<usize>,
    /// Whether the leader has died, and has no successor yet.
    has_crashed: bool,
    /// One timeout after that election, if it has taken more than a third of one.
    excused_until_ms: u64,
}

impl Trial<'_> {
    fn step(&mut self) -> Checked {
        let world = &mut self.world;
        world.ctx.queue.push(
            world.ctx.now.plus_millis(STEP_MS),
            Happening::Fault(Fault::Next),
        );
        while let Some((at, happening)) = world.ctx.queue.pop() {
            world.ctx.now = at;
            if matches!(happening, Happening::Fault(Fault::Next)) {
                break;
            }
            world.happen(happening)?;
            world.check_clients()?;
        }
        Ok(())
    }

    fn set_up(&mut self) -> Checked {
        let World {
            ctx,
            servers,
            clients,
            http_clients,
            ..
        } = &mut self.world;
        for server in servers {
            server.make_roomy();
            ctx.checks.servers.supports(server.id, FEATURE_LEVEL);
            server.start(ctx)?;
            server.widen_relay();
            server.give_execution(ctx, ToExecution::Heal);
        }
        (0..CLIENTS)
            .filter(|id| *id != NEWCOMER)
            .for_each(|id| clients[id].begin(ctx));
        http_clients.iter_mut().for_each(|it| it.turn(ctx));
        let (path, digest) = (Known::Queue.mount().to_owned(), Known::Queue.digest());
        let config = Known::Queue.configuration().to_vec();
        let call = |operation: &str, payload: String| Operation::Invoke {
            mount: Known::Queue.mount().to_owned(),
            operation: operation.to_owned(),
            payload: payload.into_bytes(),
        };
        let put = call(
            "put",
            format!(r#"{{"name":"0","items":[1],"delay_ms":{TIMER_MS}}}"#),
        );
        let steps = installation(Known::Queue.bytes(), "Queue").into_iter();
        // The leader must have led for a while, and the owners must have joined.
        (0..4_000 / STEP_MS).try_for_each(|_| self.step())?;
        self.world.clients[SLEEPER].ask(Operation::Map {
            group: GROUP.to_owned(),
            operation: MapOperation::Create {
                config: MapConfig::default(),
                layout: Layout::Ranges(PARTITIONS),
            },
        });
        for step in 0.. {
            match self.owned().sum::<usize>() == PARTITIONS as usize {
                true => break,
                false if step * STEP_MS > FAULTS_MS => {
                    return Err(violation!("progress", "the partitions get no owners"));
                }
                false => self.step()?,
            }
        }
        for operation in steps.chain([
            Operation::Mount {
                path,
                digest,
                config,
            },
            put,
        ]) {
            self.world.clients[SLEEPER].ask(operation);
            self.elapsed_ms = 0;
            while !self.is_settled(SLEEPER) {
                self.step()?;
                self.elapsed_ms += STEP_MS;
                if self.elapsed_ms > FAULTS_MS {
                    return Err(violation!("progress", "the queue cannot be set up"));
                }
            }
        }
        self.world.clients[SLEEPER]
            .ask(call("take", r#"{"name":"0","wait_ms":1000000}"#.to_owned()));
        Ok(())
    }

    /// Returns the number of partitions that each owner can serve.
    fn owned(&self) -> impl Iterator<Item = usize> {
        let now = self.world.ctx.now;
        let native = OWNERS.map(move |id| self.world.clients[id].claims(now).count());
        native.chain(
            self.world
                .http_clients
                .iter()
                .map(move |it| it.claims(now).len()),
        )
    }

    fn is_settled(&self, client: usize) -> bool {
        self.world.clients[client].session().is_settled()
    }

    fn session(&self, client: usize) -> Option<SessionId> {
        self.world.clients[client].session().id
    }

    /// Returns the place and the term of the leader, once it has applied its first entry.
    fn leader(&mut self) -> Option<(usize, Term)> {
        let works = |(place, server): (usize, &mut Server)| {
            let term = server.consensus().filter(|_| server.leads())?.status().term;
            let applied = server.real_engine()?.execution.state().position().term;
            (applied == term).then_some((place, term))
        };
        self.world.servers.iter_mut().enumerate().find_map(works)
    }

    fn delay_disks(&mut self, leader: usize) {
        for (number, delay) in self.plan.disks.iter().enumerate() {
            self.world.servers[(leader + number) % self.plan.disks.len()]
                .disk
                .set_delay(*delay);
        }
    }

    fn suffer(&mut self) -> Checked {
        let (first, term) = self
            .leader()
            .ok_or_else(|| violation!("progress", "there is no leader"))?;
        let (plan, began_ms) = (self.plan, self.elapsed_ms);
        let place = |number: usize| (first + number) % plan.disks.len();
        self.delay_disks(first);
        self.term = term;
        self.world.clients[VICTIM].pause(&mut self.world.ctx);
        self.world.clients[NEWCOMER].begin(&mut self.world.ctx);
        loop {
            self.step()?;
            self.elapsed_ms += STEP_MS;
            let (leader, millis) = (self.follow_leader(began_ms), self.elapsed_ms - began_ms);
            if let Some(dead) = plan.dead.map(place).filter(|_| millis == 5_000) {
                self.has_crashed = leader.is_none_or(|leader| leader == dead);
                self.world
                    .crash(ServerId(dead as u64 + 1), CrashKind::Process);
            }
            if let Some(leader) = leader.filter(|_| {
                plan.transfer_every_ms
                    .is_some_and(|every| millis % every == 0)
            }) {
                self.world.servers[leader].transfer_leadership(&mut self.world.ctx, None);
            }
            for paused in &plan.paused {
                // Pauses of the leader extend the other deadlines as fast as time passes.
                self.require(millis < 30 * FAULTS_MS, "progress");
                let (server, ctx) = (&mut self.world.servers[place(*paused)], &mut self.world.ctx);
                match millis % (plan.pause_ms.0 + plan.pause_ms.1) {
                    0 => server.resume(ctx),
                    at if at == plan.pause_ms.1 => server.pause(ctx),
                    // Timeouts leave out the pauses of the leader.
                    at if at > plan.pause_ms.1 && leader == Some(place(*paused)) => {
                        self.leaderless_ms += STEP_MS;
                    }
                    _ => {}
                }
            }
            self.write(millis);
            self.check_leases();
            let is_pending = self.check_deadlines();
            if millis >= FAULTS_MS && (!is_pending || self.outcome.violation.is_some()) {
                return Ok(());
            }
        }
    }

    fn follow_leader(&mut self, began_ms: u64) -> Option<usize> {
        let Some((leader, term)) = self.leader() else {
            self.leaderless_ms += STEP_MS;
            self.gap_ms += STEP_MS;
            if self.has_crashed && self.gap_ms > TIMEOUT_MS / 3 {
                self.excused_until_ms = self.elapsed_ms + TIMEOUT_MS;
            }
            self.require(
                self.gap_ms < 5_000 + 20 * self.plan.write_ms(),
                "leader_elected",
            );
            return None;
        };
        if term != self.term {
            self.outcome.elections_ms.push(self.elapsed_ms - began_ms);
            if self.plan.follows_lead {
                self.delay_disks(leader);
            }
            if std::mem::take(&mut self.has_crashed) || term != self.term.next() {
                self.restarted_ms = self.elapsed_ms;
            }
        }
        (self.term, self.gap_ms) = (term, 0);
        Some(leader)
    }

    fn write(&mut self, millis: u64) {
        for id in WRITERS.filter(|_| !self.plan.is_idle && millis < FAULTS_MS) {
            let (session, waited_ms) =
                (self.world.clients[id].session(), millis - self.asked_ms[id]);
            if waited_ms > 100 && session.is_open() && session.is_settled() {
                self.world.clients[id].ask(Operation::Sync);
                self.asked_ms[id] = millis;
            } else if waited_ms > 100 {
                self.outcome.unserved_ms += STEP_MS;
            }
        }
    }

    fn require(&mut self, holds: bool, bound: &'static str) {
        if !holds && self.outcome.violation.is_none() {
            let (now, millis, elections) = (
                self.world.ctx.now,
                self.elapsed_ms,
                &self.outcome.elections_ms,
            );
            self.outcome.violation = Some(violation!(
                bound,
                "at {now}, after {millis} ms, with elections after {elections:?}"
            ));
        }
    }

    fn check_leases(&mut self) {
        let without = self.owned().position(|count| count == 0);
        if let Some(owner) = without {
            self.lapsed.insert(CLIENTS + owner);
            self.require(self.elapsed_ms < self.excused_until_ms, "partitions_kept");
        }
        for id in (0..CLIENTS).filter(|id| ![VICTIM, NEWCOMER].contains(id)) {
            let (client, now) = (&self.world.clients[id], self.world.ctx.now);
            if !self
                .session(id)
                .is_some_and(|session| client.has_lease(now, session))
            {
                self.lapsed.insert(id);
                self.require(self.elapsed_ms < self.excused_until_ms, "leases_kept");
            }
        }
    }

    /// Returns whether the dead client's session, the timer or the new session is still to be checked.
    fn check_deadlines(&mut self) -> bool {
        let (now_ms, elections) = (self.elapsed_ms, self.outcome.elections_ms.len() as u64);
        // A transaction waits for two batches before its own, and for the write that is in progress.
        let commit_ms = 4 * self.plan.write_ms();
        let lost_ms = self.leaderless_ms + elections * commit_ms;
        let sessions = &self.world.ctx.checks.oracle.sessions;
        let has_ended = |client| {
            self.session(client)
                .is_some_and(|id| sessions[&id].ended.is_some())
        };
        let (is_dead, is_lost) = (
            has_ended(VICTIM),
            (0..CLIENTS).any(|id| id != VICTIM && id != NEWCOMER && has_ended(id)),
        );
        self.require(!is_lost, "sessions_kept");
        let silence_ms = if elections == 0 {
            TIMEOUT_MS * 12 / 10
        } else {
            3 * TIMEOUT_MS + 1_000
        };
        let expiry_ms = self.restarted_ms + silence_ms + lost_ms + commit_ms;
        self.require(is_dead || now_ms <= expiry_ms, "dead_sessions_end");
        // The timer and its event can be in two batches, and the client may have to move.
        let has_fired = self.is_settled(SLEEPER);
        let timer_ms = TIMER_MS + 1_000 + 3 * commit_ms + lost_ms + 2_000 * elections;
        self.require(has_fired || now_ms <= timer_ms, "timers_fire");
        // Clocks drift by 1 %.
        self.require(
            !has_fired || now_ms >= TIMER_MS * 99 / 100,
            "nothing_fires_early",
        );
        let has_opened = self.session(NEWCOMER).is_some();
        self.require(
            has_opened || now_ms <= TIMEOUT_MS + 3 * commit_ms + lost_ms,
            "sessions_open",
        );
        !(is_dead && has_fired && has_opened)
    }
}
