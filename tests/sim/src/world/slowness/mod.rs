//! Worlds whose only faults are slow disks, slow links, pauses, a dead server and transfers. They check the
//! bounds of the guarantees while these faults last.

mod plan;

use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation};
use folkmoot_proto::{SessionId, Term};

use self::plan::{LARGE_BYTES, LARGE_WRITERS, MISSED_VALUES};
pub(crate) use self::plan::{LargeValues, Plan};
use super::*;
use crate::client::worker::{GROUP, PARTITIONS};
use crate::disk::CrashKind;
use crate::links::Link;
use crate::runtime::{Known, installation};

const TIMEOUT_MS: u64 = 10_000;
/// The delay of a queue's item, for which its plugin sets a timer.
const TIMER_MS: u64 = 18_000;
const STEP_MS: u64 = 50;
/// The least time that the faults last. They continue until all bounds are checked.
const FAULTS_MS: u64 = 60_000;
/// The least time between two large values of one client.
const LARGE_EVERY_MS: u64 = 8_000;

/// The clients that wait for a timer, die, and open a session during the faults.
const SLEEPER: usize = 0;
const VICTIM: usize = 1;
const NEWCOMER: usize = 2;
const WRITERS: std::ops::Range<usize> = 3..8;
/// These own partitions, as do all HTTP clients.
const OWNERS: std::ops::Range<usize> = 8..10;
/// The others only keep their leases.
const CLIENTS: usize = 12;

/// The cost of the faults, in their first minute.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The clients that have been without a lease.
    pub lost_leases: usize,
    /// The time by which writes have exceeded 0.1 s.
    pub unserved_ms: u64,
    /// The longest time that a write has taken.
    pub longest_write_ms: u64,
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
    run(&Plan::draw_disks(seed), verbose)
}

/// Runs the world with slow links of one seed. Only the death of its leader may cause elections.
#[must_use]
pub fn run_slow_links(seed: u64, verbose: bool) -> Outcome {
    let plan = Plan::draw_links(seed);
    let mut outcome = run(&plan, verbose);
    let elections = &outcome.elections_ms;
    if plan.dead != Some(0) && !elections.is_empty() && outcome.violation.is_none() {
        let violation = violation!("leader_kept", "elections after {elections:?}, in {plan:?}");
        outcome.violation = Some(violation);
    }
    outcome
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
    let quick = vec![Link::QUICK; plan.links.len()];
    world.ctx.links = (!quick.is_empty()).then(|| Links::new(seed, quick));
    if !plan.links.is_empty() {
        world.ctx.checks.oracle.slow_commit_ms = 2 * plan.write_ms();
    }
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
        excused_until_ms: 0,
        large_values: 0,
        large_due_ms: [plan.large_from_ms; LARGE_WRITERS],
        missed: None,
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
    /// The number of large values so far, and when each of their writers sends its next one.
    large_values: usize,
    large_due_ms: [u64; LARGE_WRITERS],
    /// The returning server, and the last entry that it has missed.
    missed: Option<(usize, LogIndex)>,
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
        self.leave_server_behind()?;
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
            self.call(operation)?;
        }
        self.world.clients[SLEEPER]
            .ask(call("take", r#"{"name":"0","wait_ms":1000000}"#.to_owned()));
        Ok(())
    }

    /// Sends a request of the set-up, and waits for its reply. The time counts from the last one.
    fn call(&mut self, operation: Operation) -> Checked {
        self.world.clients[SLEEPER].ask(operation);
        self.elapsed_ms = 0;
        while !self.is_settled(SLEEPER) {
            self.step()?;
            self.elapsed_ms += STEP_MS;
            if self.elapsed_ms > FAULTS_MS {
                return Err(violation!(
                    "progress",
                    "a request of the set-up gets no reply"
                ));
            }
        }
        Ok(())
    }

    /// Stops the returning server, and writes the values that it misses.
    fn leave_server_behind(&mut self) -> Checked {
        let Some(number) = self.plan.returning else {
            return Ok(());
        };
        let returning = (self.first_leader()?.0 + number) % self.plan.disks.len();
        self.world
            .crash(ServerId(returning as u64 + 1), CrashKind::Process);
        for _ in 0..MISSED_VALUES {
            let operation = self.next_large_value();
            self.call(operation)?;
        }
        self.missed = Some((returning, self.world.ctx.checks.last_committed()));
        // The pace forgets the speed of these values, so that the faults do not change a link under a burst.
        (0..2_500 / STEP_MS).try_for_each(|_| self.step())
    }

    fn next_large_value(&mut self) -> Operation {
        self.large_values += 1;
        let path = format!("/large-{}", self.large_values);
        Operation::Tree(TreeOperation::create(
            path,
            vec![7; LARGE_BYTES],
            NodeKind::PERSISTENT,
        ))
    }

    fn first_leader(&mut self) -> Result<(usize, Term), Violation> {
        self.leader()
            .ok_or_else(|| violation!("progress", "there is no leader"))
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
        let (first, term) = self.first_leader()?;
        let (plan, began_ms) = (self.plan, self.elapsed_ms);
        let place = |number: usize| (first + number) % plan.disks.len();
        self.delay_disks(first);
        self.term = term;
        let World { ctx, servers, .. } = &mut self.world;
        for (number, link) in plan.links.iter().enumerate() {
            let links = ctx.links.as_mut().expect("the plan has links");
            links.set(ctx.now, servers[place(number)].id, *link);
        }
        if let Some((returning, _)) = self.missed {
            servers[returning].start(ctx)?;
            servers[returning].widen_relay();
            servers[returning].give_execution(ctx, ToExecution::Heal);
        }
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
                let operation = self.next_write(id - WRITERS.start, millis);
                self.world.clients[id].ask(operation);
                self.asked_ms[id] = millis;
            } else if waited_ms > 100 {
                self.outcome.unserved_ms += STEP_MS;
                self.outcome.longest_write_ms = self.outcome.longest_write_ms.max(waited_ms);
            }
        }
    }

    fn next_write(&mut self, writer: usize, millis: u64) -> Operation {
        let (writers, pause_ms) = match self.plan.large_values {
            LargeValues::Never => (0, 0),
            LargeValues::Once => (1, FAULTS_MS),
            LargeValues::Repeated => (LARGE_WRITERS, LARGE_EVERY_MS),
        };
        if writer >= writers || millis < self.large_due_ms[writer] {
            return Operation::Sync;
        }
        self.large_due_ms[writer] = millis + pause_ms;
        self.next_large_value()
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
        let has_caught_up = self.missed.is_none_or(|(returning, last)| {
            let engine = self.world.servers[returning].engine();
            engine.is_some_and(|it| it.applied().index >= last)
        });
        // A snapshot also has the values that were written since.
        let state_ms = self.plan.transfer_ms(self.large_values * LARGE_BYTES);
        let catch_up_ms = (1 + elections) * (TIMEOUT_MS + 2 * state_ms) + lost_ms;
        self.require(has_caught_up || now_ms <= catch_up_ms, "servers_catch_up");
        !(is_dead && has_fired && has_opened && has_caught_up)
    }
}
