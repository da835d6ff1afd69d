//! The protocol of an HTTP client: it opens a session, sends heartbeats, numbers its writes, and
//! reads the results of its waits. Each response is compared with the committed log. A session with
//! wishes continues in `sync` after its opening.

use folkmoot_proto::client::{AttachRefused, Operation, Request};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::servers::FEATURE_LEVEL;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{RequestId, ServerId, SessionId, SessionSecret, Tick, Zxid};
use folkmoot_relay::{Ask, Call, Failure, Leases, Renewal, Response, SessionKey, Write};

use super::program::{Program, Purpose};
use super::sync::SyncSession;
use super::{Answer, Attempt};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::grants::Claim;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// A kind of request, of which a client repeats one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Opening, heartbeats and closing.
    Lease,
    Write,
    Wait,
}

impl RequestKind {
    pub(super) const ALL: [Self; 3] = [Self::Lease, Self::Write, Self::Wait];
}

/// The write that the client repeats until it has a reply.
#[derive(Debug)]
struct Unanswered {
    write: Write,
    purpose: Purpose,
    /// The newest zxid that any client had seen before the first attempt.
    floor: Zxid,
    /// The write was committed, and then the client sent it again.
    is_repeated: bool,
}

#[derive(Debug)]
struct Open {
    id: SessionId,
    leases: Leases,
    /// The arrival of the latest response that has extended the lease.
    renewed: Tick,
    /// The number of the unanswered write, or of the next one.
    number: RequestId,
    unanswered: Option<Unanswered>,
    /// The server that sent the last reply.
    replied_by: Option<ServerId>,
    /// The last transaction when the client looked for events of the map.
    map_seen: Zxid,
    has_map_event: bool,
    /// The last transaction in any response, if the client tracks that.
    seen: Option<Zxid>,
    is_closing: bool,
}

#[derive(Debug)]
pub(super) struct Session {
    secret: SessionSecret,
    timeout_ms: u32,
    open: Option<Open>,
    /// Whether the client sends wishes if the cluster has their route.
    pub(super) prefers_sync: bool,
    /// Takes the place of `open` in a session with wishes.
    sync: Option<SyncSession>,
    pub(super) program: Program,
}

fn random_secret(dice: &mut Dice) -> SessionSecret {
    SessionSecret(std::array::from_fn(|_| dice.bits() as u8))
}

impl Session {
    pub(super) fn new(client: usize, dice: &mut Dice) -> Self {
        Self {
            secret: random_secret(dice),
            timeout_ms: dice.between(1, 3) as u32 * 1_000,
            open: None,
            prefers_sync: false,
            sync: None,
            program: Program::new(client),
        }
    }

    pub(super) fn only_own(&mut self, timeout_ms: u32) {
        (
            self.timeout_ms,
            self.program.only_owns,
            self.program.is_quiet,
        ) = (timeout_ms, true, true);
    }

    /// Forgets the session, and begins to open another one.
    pub(super) fn replace(&mut self, dice: &mut Dice) {
        self.secret = random_secret(dice);
        self.open = None;
        self.sync = None;
        self.program.start_over(dice);
    }

    pub(super) fn secret(&self) -> SessionSecret {
        self.secret
    }

    pub(super) fn leased(&self, tick: Tick) -> Option<SessionId> {
        if let Some(sync) = &self.sync {
            return sync.leased(tick);
        }
        let open = self.open.as_ref()?;
        open.leases.is_valid(tick).then_some(open.id)
    }

    pub(super) fn claims(&self, tick: Tick) -> Vec<Claim<'_>> {
        if let Some(sync) = &self.sync {
            return sync.claims(&self.program, tick);
        }
        let open = self.open.as_ref();
        open.map_or_else(Vec::new, |of| self.program.claims(of.id, &of.leases, tick))
    }

    pub(super) fn is_settled(&self, tick: Tick) -> bool {
        if let Some(sync) = &self.sync {
            return sync.is_settled(&self.program, tick);
        }
        let is_settled = |open: &Open| open.leases.is_valid(tick) && open.unanswered.is_none();
        self.open.as_ref().is_some_and(is_settled) && self.program.awaited().is_none()
    }

    /// Lets the program work. Returns whether a new request must replace the one for the lease.
    pub(super) fn work(&mut self, ctx: &mut Ctx, dice: &mut Dice, tick: Tick) -> bool {
        if let Some(sync) = &mut self.sync {
            return sync.work(ctx, dice, &mut self.program, tick);
        }
        self.write_or_close(ctx, dice, tick);
        false
    }

    /// Lets the program begin a write, or close the session.
    fn write_or_close(&mut self, ctx: &mut Ctx, dice: &mut Dice, tick: Tick) {
        let Some(open) = self.open.as_mut().filter(|open| !open.is_closing) else {
            return;
        };
        let oracle = &ctx.checks.oracle;
        if dice.chance(300) {
            open.has_map_event |= oracle.maps.change(open.map_seen, oracle.zxid).is_some();
            open.map_seen = oracle.zxid;
        }
        let per_mille = match &open.unanswered {
            None => 1,
            // Only the check of a register copes with a write whose number the close can take.
            Some(write) if matches!(write.purpose, Purpose::Register(..)) => 20,
            Some(_) => 0,
        };
        if !self.program.is_quiet && dice.chance(per_mille) {
            open.leases.close();
            open.is_closing = true;
            open.unanswered = None;
            return ctx.checks.withdrawn(open.id, open.number);
        }
        if let Some(write) = &mut open.unanswered {
            let life = oracle.sessions.get(&open.id);
            write.is_repeated = life.is_some_and(|life| life.last_id == open.number);
        } else if let Some((write, purpose)) = self.program.next(ctx, dice, &mut open.leases, tick)
        {
            ctx.checks.asked(open.id, &meant(open.number, &write));
            open.unanswered = Some(Unanswered {
                write,
                purpose,
                floor: ctx.checks.real_time.floor(),
                is_repeated: false,
            });
        }
    }

    /// Returns the request that is due in a lane, and how long to wait for its response, in
    /// milliseconds.
    pub(super) fn request(
        &mut self,
        ctx: &mut Ctx,
        kind: RequestKind,
        dice: &mut Dice,
        tick: Tick,
    ) -> Option<(Call, u64)> {
        if let Some(sync) = &mut self.sync {
            return (kind == RequestKind::Lease).then(|| sync.request(ctx, tick));
        }
        let (secret, timeout_ms) = (self.secret, self.timeout_ms);
        let patience_ms = u64::from(timeout_ms) / if self.program.only_owns { 5 } else { 3 };
        let Some(open) = &mut self.open else {
            let call = Call::Open {
                secret,
                timeout_ms,
                process: ClientProcess::default(),
            };
            return (kind == RequestKind::Lease).then_some((call, patience_ms));
        };
        let (ask, block_ms) = match kind {
            RequestKind::Lease if open.is_closing => (Ask::Close, 0),
            _ if open.is_closing => return None,
            RequestKind::Lease => {
                let mut interests = self.program.interests();
                interests.seen = open.seen;
                let is_extra = std::mem::take(&mut open.has_map_event);
                if tick < open.leases.next_at() && (!is_extra || interests.members.is_empty()) {
                    return None;
                }
                (Ask::Heartbeat(interests), 0)
            }
            RequestKind::Write => {
                let (number, write) = (open.number, open.unanswered.as_ref()?.write.clone());
                (Ask::Write { number, write }, 0)
            }
            RequestKind::Wait => {
                let (number, block_ms) = (self.program.awaited()?, dice.between(100, 700));
                (Ask::Wait { number, block_ms }, block_ms)
            }
        };
        let id = open.id;
        let call = Call::Session(SessionKey { id, secret }, ask);
        Some((call, patience_ms + block_ms))
    }

    /// Checks and handles a response that arrives at `tick`. Returns whether the session has ended.
    pub(super) fn answered(
        &mut self,
        ctx: &mut Ctx,
        attempt: &Attempt,
        (tick, is_latest): (Tick, bool),
        answer: Answer,
    ) -> Result<bool, Violation> {
        if let Some(sync) = &mut self.sync {
            let is_opening = matches!(attempt.call, Call::Open { .. });
            return match is_latest && !is_opening {
                true => sync.answered(ctx, &mut self.program, (attempt, tick), answer),
                false => Ok(false),
            };
        }
        let sent = attempt.sent;
        let Some(open) = &mut self.open else {
            self.opened(ctx, sent, answer)?;
            return Ok(false);
        };
        let is_current = |ask: &Ask| match ask {
            Ask::Close => true,
            _ if open.is_closing => false,
            Ask::Write { number, .. } => *number == open.number,
            Ask::Wait { number, .. } => Some(*number) == self.program.awaited(),
            Ask::Sync(_)
            | Ask::Heartbeat(_)
            | Ask::Loads { .. }
            | Ask::Samples { .. }
            | Ask::Watch(_)
            | Ask::PagedRead(_) => true,
        };
        let ask = match &attempt.call {
            Call::Session(_, ask) if is_current(ask) => ask,
            _ => return Ok(false),
        };
        if let Ok(Response::Replied { zxid, .. } | Response::Renewed(Renewal { seen: zxid, .. })) =
            answer
        {
            open.seen = open.seen.map(|seen| seen.max(zxid));
        }
        match (ask, answer) {
            (_, Err(Failure::Unavailable(_))) | (Ask::Wait { .. }, Ok(Response::Waiting)) => {}
            // `check_refusal` has compared its frame with the documents of its server.
            (_, Err(Failure::Denied(reason))) if reason.starts_with("access denied: ") => {}
            (_, Err(Failure::Ended)) | (Ask::Close, Ok(Response::Done))
                if has_ended(ctx, open.id) =>
            {
                return Ok(true);
            }
            // The client sends no more heartbeats, and tries again until the session has expired.
            (
                Ask::Close,
                Ok(Response::Replied {
                    reply: Err(refusal),
                    ..
                }),
            ) if refusal.is_internal_error() => {}
            (Ask::Heartbeat(_), Ok(Response::Renewed(renewal))) => {
                if open.renewed(ctx, (sent, tick), &renewal)? {
                    self.program.renewed(ctx, &renewal)?;
                }
            }
            (Ask::Write { number, .. }, Ok(Response::Replied { zxid, reply })) => {
                let purpose = open.replied(ctx, attempt.server, zxid, &reply)?;
                let logged = (*number, zxid, reply);
                self.program.replied(ctx, self.secret, purpose, logged);
            }
            (Ask::Wait { number, .. }, Ok(Response::Replied { zxid, reply })) => {
                ctx.checks.outcome((open.id, *number), zxid, &reply)?;
                ctx.checks.real_time.seen(zxid);
                self.program.wait_ended(ctx, &reply);
            }
            (_, answer) => return Err(unexpected(&attempt.call, &answer)),
        }
        Ok(false)
    }

    fn opened(&mut self, ctx: &mut Ctx, sent: Tick, answer: Answer) -> Checked {
        match answer {
            Ok(Response::Opened {
                session,
                next: number @ RequestId(1),
                terms,
                ..
            }) => {
                ctx.seen.count(Event::HttpSessionOpened);
                let has_route = ctx.checks.servers.committed().feature_level() >= FEATURE_LEVEL;
                if self.prefers_sync && has_route {
                    let key = SessionKey {
                        id: session,
                        secret: self.secret,
                    };
                    ctx.checks.steps.follow(session);
                    self.sync = Some(SyncSession::new(key, sent, terms));
                    return Ok(());
                }
                self.open = Some(Open {
                    id: session,
                    leases: Leases::new(sent, terms),
                    renewed: sent,
                    number,
                    unanswered: None,
                    replied_by: None,
                    map_seen: Zxid::ZERO,
                    has_map_event: false,
                    seen: (self.program.only_owns || session.0 % 2 == 0).then_some(Zxid::ZERO),
                    is_closing: false,
                });
            }
            Err(Failure::Unavailable(_)) => {}
            // The leader applies a limit of sessions before its document is committed.
            Err(Failure::NotOpened(AttachRefused::TooManySessions)) if ctx.has_limited_sessions => {
            }
            // `check_refusal` has compared its frame with the documents of its server.
            Err(Failure::Denied(reason)) if reason.starts_with("access denied: ") => {}
            answer => return Err(unexpected(&"opening a session", &answer)),
        }
        Ok(())
    }
}

impl Open {
    /// Extends the leases. Returns false if the response to an overlapping heartbeat came first.
    fn renewed(
        &mut self,
        ctx: &mut Ctx,
        (sent, tick): (Tick, Tick),
        renewal: &Renewal,
    ) -> Result<bool, Violation> {
        self.leases.renew(sent, tick, renewal);
        ctx.claims_changed = true;
        check_lease(ctx, self.id, self.leases.is_valid(tick))?;
        if sent < self.renewed {
            ctx.seen.count(Event::HttpHeartbeatOvertaken);
            return Ok(false);
        }
        self.renewed = tick;
        Ok(true)
    }

    /// Checks the reply to the unanswered write, and frees the next number.
    fn replied(
        &mut self,
        ctx: &mut Ctx,
        server: ServerId,
        zxid: Zxid,
        reply: &Reply,
    ) -> Result<Purpose, Violation> {
        let write = self.unanswered.take().expect("a write for each number");
        ctx.checks.replied((self.id, self.number), zxid, reply)?;
        ctx.checks.real_time.written(write.floor, zxid)?;
        let has_moved = self.replied_by.replace(server) != Some(server);
        ctx.seen.count(match write.is_repeated && has_moved {
            true => Event::HttpRepeatedElsewhere,
            false => Event::HttpReplied,
        });
        self.number = self.number.next();
        Ok(write.purpose)
    }
}

/// Returns whether the log has ended a session, and counts that end.
pub(super) fn has_ended(ctx: &mut Ctx, id: SessionId) -> bool {
    let life = ctx.checks.oracle.sessions.get(&id);
    let Some((_, is_expired)) = life.and_then(|life| life.ended) else {
        return false;
    };
    ctx.seen.count(match is_expired {
        true => Event::HttpSessionExpired,
        false => Event::HttpSessionClosed,
    });
    true
}

/// Checks that a response has given no lease to a session that has expired.
pub(super) fn check_lease(ctx: &Ctx, id: SessionId, is_valid: bool) -> Checked {
    let life = ctx.checks.oracle.sessions.get(&id);
    if let Some((zxid, true)) = life.and_then(|life| life.ended)
        && is_valid
    {
        let facts = format!("zxid {zxid} has expired session {id}, but its client gets a lease");
        return Err(Violation::new("leases", facts));
    }
    Ok(())
}

/// Returns a write as the program meant it, to compare it with the committed log.
pub(super) fn meant(id: RequestId, write: &Write) -> Request {
    let (operation, guards) = match write.clone() {
        Write::Operation(operation, guards) => (operation, guards),
        Write::Acknowledge(_) => {
            let tickets = Vec::new();
            (Operation::AcknowledgeCompletions { tickets }, Vec::new())
        }
    };
    Request {
        id,
        acked_up_to: RequestId::ZERO,
        guards,
        operation,
    }
}

/// A client that follows the protocol never has a wrong number, an unknown wait or a false end.
pub(super) fn unexpected(request: &dyn std::fmt::Debug, answer: &Answer) -> Violation {
    violation!("http_protocol", "{request:?} is answered {answer:?}")
}
