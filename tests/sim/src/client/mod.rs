//! A client process. Its sessions are those of the client library. The simulator adds a program
//! that uses them, connections and clocks. It checks everything that the sessions receive, and
//! everything that they report to the program.

mod grants;
pub(crate) mod identity;
mod links;
mod receive;
mod session;
mod tenant;
pub(crate) mod watcher;
pub(crate) mod worker;
mod workload;

use std::collections::VecDeque;

use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::{SessionId, SessionSecret};

use self::identity::Identity;
use self::links::Links;
pub(crate) use self::receive::guard_of;
use self::session::Session;
use self::tenant::{Tenant, Upheaval};
use self::worker::Worker;
pub(crate) use self::workload::REGISTERS;
use self::workload::Workload;
pub use self::workload::has_followers;
use crate::clock::Clock;
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::invariants::grants::{Claim, Resource};
use crate::seen::Event;
use crate::time::Moment;
use crate::violation::Checked;
use crate::wires::{Blocked, ClientId, Down, Up};
use crate::yard::Yard;

/// For each server, the number of the process that clients can connect to, if there is one.
pub(crate) type Reach = [Option<u64>];

#[derive(Debug)]
pub(crate) struct Client {
    id: ClientId,
    dice: Dice,
    clock: Clock,
    identity: Identity,
    links: Links,
    sessions: Vec<Session>,
    paused: bool,
    held: VecDeque<(ConnectionId, Down)>,
    turn: u64,
    gap: u64,
    workload: Workload,
    /// The program of a tenant, which runs in place of the workload.
    tenant: Option<Tenant>,
    /// The client starts no new work.
    quiet: bool,
}

impl Client {
    pub(crate) fn new(seed: u64, id: ClientId) -> Self {
        let mut dice = Dice::new(seed, &format!("client {}", id.0));
        let sessions = dice.between(1, 2);
        let mut client = Self {
            id,
            clock: Clock::new(&mut dice, Moment::START),
            identity: Identity::default(),
            links: Links::default(),
            sessions: Vec::new(),
            paused: false,
            held: VecDeque::new(),
            turn: 0,
            gap: dice
                .pick(&[15_000, 40_000, 100_000])
                .copied()
                .unwrap_or(40_000),
            workload: Workload::new(id, Dice::new(seed, &format!("workload {}", id.0)), seed),
            tenant: None,
            dice,
            quiet: false,
        };
        for _ in 0..sessions {
            client.add_session();
        }
        client
    }

    /// Creates the client of the tenant with this number. It has one session at a time.
    pub(crate) fn tenant(seed: u64, id: ClientId, number: usize, yard: Yard) -> Self {
        let mut client = Self {
            sessions: Vec::new(),
            gap: tenant::GAP,
            tenant: Some(Tenant::new(seed, number, yard)),
            ..Self::new(seed, id)
        };
        client.add_session();
        client
    }

    /// Creates a client with one session, which requests only what [`Client::ask`] submits.
    pub(crate) fn plain(seed: u64, id: ClientId, timeout_ms: u32) -> Self {
        let mut client = Self {
            gap: 20_000,
            quiet: true,
            ..Self::new(seed, id)
        };
        client.sessions = vec![Session::new(client.sessions[0].secret, timeout_ms, None)];
        client.links.quiet_micros = 200 * u64::from(timeout_ms);
        client
    }

    /// Lets a plain client own partitions.
    pub(crate) fn become_owner(&mut self, timeout_ms: u32) {
        let worker = Worker::new(format!("owner-{}", self.id.0), &mut self.dice);
        self.sessions = vec![Session::new(
            self.sessions[0].secret,
            timeout_ms,
            Some(worker),
        )];
    }

    pub(crate) fn ask(&mut self, operation: folkmoot_proto::client::Operation) {
        self.sessions[0].ask(operation, Vec::new(), session::Purpose::Plain);
    }

    pub(crate) fn session(&self) -> &Session {
        &self.sessions[0]
    }

    /// Schedules the first turn.
    pub(crate) fn begin(&mut self, ctx: &mut Ctx) {
        self.turn_in(ctx, 5_000);
    }

    fn add_session(&mut self) {
        let mut secret = [0; 32];
        for bytes in secret.as_chunks_mut().0 {
            *bytes = self.dice.bits().to_le_bytes();
        }
        if let Some(tenant) = &mut self.tenant {
            let mut session = Session::new(SessionSecret(secret), tenant.timeout_ms(), None);
            session.names_process = tenant.names_process;
            return self.sessions.push(session);
        }
        let timeout_ms = self
            .dice
            .pick(&[1_000, 2_000, 4_000])
            .copied()
            .unwrap_or(2_000);
        let worker = self.dice.chance(700).then(|| self.random_worker());
        let session = Session::new(SessionSecret(secret), timeout_ms, worker);
        self.sessions.push(session);
    }

    /// Returns a member of the group, usually under a name of this client, and now and then under
    /// that of another one.
    fn random_worker(&mut self) -> Worker {
        let own = match self.dice.chance(850) {
            true => self.id.0 as u64,
            false => self.dice.below(4),
        };
        let place = self.sessions.len();
        Worker::new(format!("w{own}-{place}"), &mut self.dice)
    }

    fn turn_in(&mut self, ctx: &mut Ctx, micros: u64) {
        self.turn += 1;
        // A process that stalls for seconds is a fault, and there are no faults once clients are
        // quiet.
        let micros = match self.quiet {
            true => self.dice.between(micros / 2, micros * 2),
            false => self.dice.delay(micros),
        };
        let at = ctx.now.plus_micros(micros);
        ctx.queue.push(
            at,
            Happening::ClientTurn {
                client: self.id,
                turn: self.turn,
            },
        );
    }

    /// Runs the client's turn: connections, timers and new work.
    pub(crate) fn turn(&mut self, ctx: &mut Ctx, turn: u64, reach: &Reach) -> Checked {
        if turn != self.turn || self.paused {
            return Ok(());
        }
        self.tend_identity(ctx);
        self.tend_links(ctx, reach);
        for place in 0..self.sessions.len() {
            let tick = self.clock.tick(ctx.now);
            let session = &mut self.sessions[place];
            session.core.handle_timeout(tick);
            session.grants.handle_timeout(tick, &mut session.core);
            self.carry_out(ctx, place)?;
        }
        self.tend_workers(ctx)?;
        if !self.quiet {
            self.replace_sessions();
            match self
                .tenant
                .as_mut()
                .map(|of| of.work(ctx, &mut self.sessions[0]))
            {
                None => self.work(ctx),
                Some(Some(Upheaval::Restart)) => self.crash(ctx),
                Some(Some(Upheaval::Move)) => self.move_away(ctx),
                Some(None) => {}
            }
        } else {
            // The administrator can still owe the last document, which permits everything.
            if self.credential().identity == folkmoot_proto::access::ROOT {
                self.replace_sessions();
            }
            self.release_all();
        }
        for place in 0..self.sessions.len() {
            self.carry_out(ctx, place)?;
        }
        self.send_all(ctx);
        let gap = self.gap;
        self.turn_in(ctx, gap);
        Ok(())
    }

    /// Closes connections that are of no use, and gives each session one.
    fn tend_links(&mut self, ctx: &mut Ctx, reach: &Reach) {
        let is_used = |connection| {
            let mut attachments = self
                .sessions
                .iter()
                .filter_map(|session| session.attachment);
            attachments.any(|attachment| attachment.connection == connection)
        };
        for connection in self.links.useless(ctx, is_used) {
            self.cut_link(ctx, connection);
        }
        for session in &mut self.sessions {
            if session.attachment.is_some() || session.core.is_over() || !self.dice.chance(700) {
                continue;
            }
            let who = (self.id, self.identity.credential.clone());
            if let Some(connection) =
                self.links
                    .connect(ctx, &mut self.dice, who, session.avoid, reach)
            {
                let stream = ctx.wires.open_stream(connection);
                let tick = self.clock.tick(ctx.now);
                session.connected(tick, (connection, stream), reach.len());
            }
        }
    }

    fn cut_link(&mut self, ctx: &mut Ctx, connection: ConnectionId) {
        ctx.cut_wire(connection);
        self.lose_link(ctx, connection);
    }

    fn lose_link(&mut self, ctx: &mut Ctx, connection: ConnectionId) {
        let retry_at = ctx.now.plus_micros(self.dice.delay(20_000));
        self.links.lose(connection, retry_at);
        for session in &mut self.sessions {
            if session
                .attachment
                .is_some_and(|attachment| attachment.connection == connection)
            {
                session.detach();
            }
        }
    }

    /// Detaches a session from its server, so that it moves to another one.
    fn leave(&mut self, ctx: &mut Ctx, place: usize) {
        let session = &mut self.sessions[place];
        let Some(left) = session.detach() else {
            return;
        };
        session.avoid = Some(left.connection);
        ctx.send_up(left.connection, Up::StreamClosed(left.stream));
        if let (Some(id), Some(epoch)) = (session.id, left.epoch)
            && let Some(heartbeats) = self.links.heartbeats(left.connection)
        {
            heartbeats.detach(id, epoch);
        }
    }

    /// Breaks all connections of the client.
    pub(crate) fn move_away(&mut self, ctx: &mut Ctx) {
        if !self.paused {
            for connection in self.links.all() {
                self.cut_link(ctx, connection);
            }
        }
    }

    /// Drops these messages on the client's connections from now on.
    pub(crate) fn block_link(&mut self, ctx: &mut Ctx, what: Blocked) {
        self.links.block(ctx, what);
    }

    /// Sends all pending frames, and the heartbeats that are due.
    fn send_all(&mut self, ctx: &mut Ctx) {
        let tick = self.clock.tick(ctx.now);
        for session in &mut self.sessions {
            session.send(ctx, tick);
        }
        self.links.beat(ctx, tick);
    }

    fn replace_sessions(&mut self) {
        let over = self
            .sessions
            .iter()
            .position(|session| session.core.is_over());
        if let Some(place) = over
            && self.dice.chance(200)
        {
            let old = self.sessions.remove(place);
            self.workload.remember_stale(&old);
            self.add_session();
        }
    }

    /// Stops the process, as SIGSTOP does.
    pub(crate) fn pause(&mut self, ctx: &mut Ctx) {
        if !self.paused {
            self.paused = true;
            ctx.seen.count(Event::Pause);
        }
    }

    /// Returns whether this client is paused and has this session.
    pub(crate) fn is_paused_with(&self, id: SessionId) -> bool {
        self.paused && self.sessions.iter().any(|session| session.id == Some(id))
    }

    /// Continues the process, as SIGCONT does. It immediately handles everything that has arrived
    /// meanwhile, after its clock has jumped.
    pub(crate) fn resume(&mut self, ctx: &mut Ctx) -> Checked {
        if !std::mem::take(&mut self.paused) {
            return Ok(());
        }
        while let Some((connection, down)) = self.held.pop_front() {
            self.receive(ctx, connection, down)?;
        }
        self.turn_in(ctx, 1_000);
        Ok(())
    }

    /// Stops sending new work, and releases all locks.
    pub(crate) fn become_quiet(&mut self, ctx: &mut Ctx) {
        self.quiet = true;
        // The next turn could be that of a process that stalls for seconds.
        self.turn_in(ctx, self.gap);
    }

    /// Kills the process and starts it again, without its old sessions.
    pub(crate) fn crash(&mut self, ctx: &mut Ctx) {
        for connection in self.links.all() {
            self.cut_link(ctx, connection);
        }
        self.held.clear();
        self.paused = false;
        let count = self.sessions.len();
        for session in std::mem::take(&mut self.sessions) {
            self.workload.remember_stale(&session);
            if self.tenant.is_some() {
                ctx.departures.add(ctx.now, session.secret.hash());
            }
        }
        for _ in 0..count {
            self.add_session();
        }
        self.turn_in(ctx, 10_000);
    }

    /// Restarts the process for a cluster that was restored from a backup, which may lack anything
    /// that the client has set up.
    pub(crate) fn start_over(&mut self, ctx: &mut Ctx) {
        self.workload.set_up_again();
        self.crash(ctx);
    }

    /// Returns whether this client still relies on a session.
    pub(crate) fn has_lease(&self, now: Moment, id: SessionId) -> bool {
        let tick = self.clock.tick(now);
        let mut sessions = self.sessions.iter();
        sessions.any(|session| session.id == Some(id) && session.has_lease(tick))
    }

    /// Returns what this client considers its own: grants of recipes, and partitions.
    pub(crate) fn claims(&self, now: Moment) -> impl Iterator<Item = Claim<'_>> {
        let tick = self.clock.tick(now);
        let sessions = self.sessions.iter();
        let opened = sessions.filter_map(|session| Some((session.id?, session)));
        opened.flat_map(move |(id, session)| {
            let holds = session
                .holds
                .iter()
                .filter(move |hold| session.has_lease(tick) && !session.has_lost(tick, hold));
            let grants = holds.map(move |hold| Claim {
                resource: Resource::Granted(hold.wanted.recipe, &hold.wanted.name),
                shares: hold.wanted.shares,
                session: id,
                token: hold.guard.token,
                guard: &hold.guard.path,
            });
            let partitions = session.partitions(tick).into_iter();
            let partitions = partitions.map(move |(partition, token)| Claim {
                resource: Resource::Partition(partition),
                shares: 1,
                session: id,
                token,
                guard: "",
            });
            grants.chain(partitions)
        })
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.sessions.iter().all(|session| session.is_settled())
    }

    /// Describes a session that has open requests or reads, if there is one.
    pub(crate) fn unsettled(&self) -> Option<String> {
        let session = self.sessions.iter().find(|session| !session.is_settled())?;
        Some(format!(
            "client {}, session {:?} ({:?}): {} requests and {} reads are open, first {:?}",
            self.id.0,
            session.id,
            session.attachment,
            session.asked.len(),
            session.reads.len(),
            session.asked.first_key_value(),
        ))
    }
}
