//! HTTP clients, which keep their sessions through the relays of the servers (rule R58). They follow
//! the documented protocol, and compete with the other clients for registers, locks and partitions.
//!
//! This file is the process: it repeats requests, changes its server, pauses and crashes. `session`
//! chooses the requests and checks the responses, `sync` does so for a session with wishes, and
//! `program` is the work.

pub(crate) mod exchanges;
pub(crate) mod program;
mod session;
pub(crate) mod sync;

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, Tick};
use folkmoot_relay::{Call, CallId, Failure, Response};

use self::session::{RequestKind, Session};
use crate::clock::Clock;
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::invariants::grants::Claim;
use crate::server::relay_thread::ToRelay;
use crate::time::Moment;
use crate::violation::Checked;

pub(crate) type Answer = Result<Response, Failure>;

/// The largest number of HTTP clients in a world.
pub(crate) const CLIENTS_MAX: usize = 3;
const AVOIDED_MS: u64 = 3_000;

/// Returns whether the world of a seed has HTTP clients. This is not drawn, so that the first few
/// seeds have both kinds.
#[must_use]
pub fn has_http_clients(seed: u64) -> bool {
    seed % 3 == 2
}

/// Returns whether all HTTP clients of a world but one send wishes (rule R87). Half of their worlds are such.
#[must_use]
pub fn has_sync_clients(seed: u64) -> bool {
    has_http_clients(seed) && seed % 12 >= 6
}

/// A request whose response the client still accepts.
#[derive(Debug)]
struct Attempt {
    id: CallId,
    kind: RequestKind,
    call: Call,
    server: ServerId,
    /// The client's clock before it sent the request.
    sent: Tick,
}

/// The latest request of a lane.
#[derive(Clone, Copy, Debug, Default)]
struct Latest {
    /// None once it has a response.
    id: Option<CallId>,
    /// The next request is not sent before then.
    until: Tick,
}

#[derive(Debug)]
pub(crate) struct HttpClient {
    id: usize,
    dice: Dice,
    clock: Clock,
    /// The number of servers that the client knows. Some never run.
    servers: u64,
    server: ServerId,
    /// With a load balancer, the servers that have failed, and the time until which it avoids each.
    balancer: Option<BTreeMap<ServerId, Tick>>,
    session: Session,
    attempts: BTreeMap<CallId, Attempt>,
    latest: [Latest; RequestKind::ALL.len()],
    paused_until: Moment,
    /// When the client last had a lease, and the outcomes of all its requests.
    pub(crate) settled_at: Moment,
}

impl HttpClient {
    pub(crate) fn new(seed: u64, id: usize, servers: u64) -> Self {
        let mut dice = Dice::new(seed, &format!("http client {id}"));
        let mut client = Self {
            id,
            clock: Clock::new(&mut dice, Moment::START),
            servers,
            server: ServerId(dice.between(1, servers)),
            balancer: dice.chance(800).then(BTreeMap::new),
            session: Session::new(id, &mut dice),
            dice,
            attempts: BTreeMap::new(),
            latest: Default::default(),
            paused_until: Moment::START,
            settled_at: Moment::START,
        };
        client.session.prefers_sync = has_sync_clients(seed) && id + 1 < CLIENTS_MAX;
        client
    }

    /// Creates a client that only owns partitions. The first one has a load balancer.
    pub(crate) fn owner(seed: u64, id: usize, servers: u64, timeout_ms: u32) -> Self {
        let mut client = Self::new(seed, id, servers);
        client.balancer = (id == 0).then(BTreeMap::new);
        client.session.prefers_sync = false;
        client.session.only_own(timeout_ms);
        client
    }

    /// Meets a fault now and then, does some work, and schedules the next turn.
    pub(crate) fn turn(&mut self, ctx: &mut Ctx) {
        if self.paused_until <= ctx.now {
            let tick = self.clock.tick(ctx.now);
            if self.session.is_settled(tick) {
                self.settled_at = ctx.now;
            }
            if self.session.work(ctx, &mut self.dice, tick) {
                self.latest[RequestKind::Lease as usize] = Latest::default();
            }
            self.send_due(ctx);
            if ctx.now < ctx.exchanges.calm_at {
                self.draw_fault(ctx);
            }
        }
        let next = ctx.now.plus_micros(self.dice.between(10_000, 90_000));
        ctx.queue.push(next, Happening::HttpTurn(self.id));
    }

    fn draw_fault(&mut self, ctx: &mut Ctx) {
        let end = ctx.now.plus_millis(self.dice.below(4_000));
        let end = end.min(ctx.exchanges.calm_at);
        // The response to a heartbeat then waits for the end of the pause.
        let is_beating = self.latest[RequestKind::Lease as usize].id.is_some();
        match self.dice.below(1_000) {
            0..2 => self.crash(ctx),
            2..4 => ctx.send_to_relay(self.server, ToRelay::Stall(end)),
            4 => ctx.send_to_relay(self.server, ToRelay::Disconnect),
            5..15 => self.server = self.any_server(),
            15..30 if is_beating => self.paused_until = end,
            _ => {}
        }
    }

    fn any_server(&mut self) -> ServerId {
        ServerId(self.dice.between(1, self.servers))
    }

    /// A load balancer picks a server for each request.
    fn next_server(&mut self, tick: Tick) -> ServerId {
        let Some(failed) = &mut self.balancer else {
            return self.server;
        };
        failed.retain(|_, until| tick < *until);
        let all = (1..=self.servers).map(ServerId);
        let others = Vec::from_iter(all.filter(|server| !failed.contains_key(server)));
        self.dice.pick(&others).copied().unwrap_or(self.server)
    }

    /// Begins again with a new session. Requests of the former one are still on their way.
    pub(crate) fn crash(&mut self, ctx: &mut Ctx) {
        ctx.departures.add(ctx.now, self.session.secret().hash());
        self.session.replace(&mut self.dice);
        self.attempts.clear();
        self.latest = Default::default();
    }

    fn send_due(&mut self, ctx: &mut Ctx) {
        let tick = self.clock.tick(ctx.now);
        for kind in RequestKind::ALL {
            let latest = self.latest[kind as usize];
            if tick < latest.until {
                continue;
            }
            if let Some(id) = self.latest[kind as usize].id.take() {
                self.give_up(ctx, id);
            }
            let Some((call, patience_ms)) = self.session.request(ctx, kind, &mut self.dice, tick)
            else {
                continue;
            };
            let server = self.next_server(tick);
            let id = ctx.send_request(self.id, server, &call);
            self.latest[kind as usize] = Latest {
                id: Some(id),
                until: tick.plus_millis(patience_ms),
            };
            let attempt = Attempt {
                id,
                kind,
                call,
                server,
                sent: tick,
            };
            self.attempts.insert(id, attempt);
        }
    }

    /// Leaves the server of a request without a response. Half of these requests stay open.
    fn give_up(&mut self, ctx: &mut Ctx, id: CallId) {
        let Some(server) = self.attempts.get(&id).map(|attempt| attempt.server) else {
            return;
        };
        self.leave(ctx, server);
        if self.dice.chance(500) {
            self.attempts.remove(&id);
            ctx.send_to_relay(server, ToRelay::Abandon(id));
        }
    }

    fn leave(&mut self, ctx: &Ctx, server: ServerId) {
        if let Some(failed) = &mut self.balancer {
            failed.insert(server, self.clock.tick(ctx.now).plus_millis(AVOIDED_MS));
        }
        if server == self.server {
            self.server = self.any_server();
        }
    }

    /// Handles a response, or keeps it until the end of a pause.
    pub(crate) fn receive(&mut self, ctx: &mut Ctx, id: CallId, answer: Box<Answer>) -> Checked {
        if ctx.now < self.paused_until {
            let again = Happening::ToHttpClient(self.id, id, answer);
            ctx.queue.push(self.paused_until, again);
            return Ok(());
        }
        let Some(attempt) = self.attempts.remove(&id) else {
            return Ok(());
        };
        let tick = self.clock.tick(ctx.now);
        let latest = &mut self.latest[attempt.kind as usize];
        let is_latest = latest.id == Some(id);
        if is_latest {
            // The next turn repeats a request that has failed.
            let until = tick.plus_millis(answer.is_err().into());
            *latest = Latest { id: None, until };
            if answer.is_err() && self.dice.chance(600) {
                self.leave(ctx, attempt.server);
            }
        }
        match self
            .session
            .answered(ctx, &attempt, (tick, is_latest), *answer)?
        {
            true => self.crash(ctx),
            false => self.send_due(ctx),
        }
        Ok(())
    }

    /// Stops starting new work, and releases the lock.
    pub(crate) fn become_quiet(&mut self) {
        self.session.program.is_quiet = true;
    }

    /// Returns the session on which the client relies.
    pub(crate) fn leased(&self, now: Moment) -> Option<folkmoot_proto::SessionId> {
        self.session.leased(self.clock.tick(now))
    }

    /// Returns the lock and the partitions that the client considers its own.
    pub(crate) fn claims(&self, now: Moment) -> Vec<Claim<'_>> {
        self.session.claims(self.clock.tick(now))
    }

    /// Describes the client, for reports.
    pub(crate) fn describe(&self) -> String {
        let (id, server, session) = (self.id, self.server, &self.session);
        format!("HTTP client {id} at server {server}: {session:?}")
    }
}
