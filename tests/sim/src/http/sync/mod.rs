//! A session that one repeated request carries (rule R87). Each response is compared with the committed log.
//!
//! `wish_list` is the protocol. This file has the writes and the lease, and the others the locks, the member
//! and the watch.

pub(crate) mod cache;
mod holds;
mod member;
pub(crate) mod wish_list;

use std::collections::BTreeMap;

use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{RequestId, SessionId, Tick, Zxid};
use folkmoot_relay::{
    Ask, Call, Failure, Holding, Leases, News, Renewal, Response, SessionKey, Subject, Synced,
    Terms, WishState, Write,
};

use self::cache::Cache;
use self::holds::Holds;
use self::member::Joiner;
use self::wish_list::WishList;
use super::program::{Program, Purpose, revocation};
use super::session::{check_lease, has_ended, meant, unexpected};
use super::{Answer, Attempt};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::grants::Claim;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The writes that a program has in flight.
const WRITES_MAX: usize = 8;
/// The subtrees that a program can follow.
const WATCHED: [&str; 4] = ["/reg", "/tree", "/eph", "/guarded"];

/// A write without news.
#[derive(Debug)]
struct InFlight {
    purpose: Purpose,
    /// The newest zxid that any client had seen before the first attempt.
    floor: Zxid,
    /// Its first version.
    number: Option<RequestId>,
    is_wanted: bool,
}

#[derive(Debug)]
pub(super) struct SyncSession {
    key: SessionKey,
    /// The latest end of the lease in any response.
    expires_at: Tick,
    /// The leases of the partitions.
    leases: Leases,
    /// The time at which the next lease is due.
    due_at: Tick,
    /// The time for which a response can be overdue.
    patience_ms: u64,
    list: WishList,
    writes: BTreeMap<u64, InFlight>,
    holds: Holds,
    joiner: Joiner,
    cache: Option<Cache>,
    /// Whether the latest request has no successful response yet.
    is_waiting: bool,
    is_closing: bool,
}

impl SyncSession {
    /// Begins with the response to an opening that was sent at `sent`.
    pub(super) fn new(key: SessionKey, sent: Tick, terms: Terms) -> Self {
        Self {
            key,
            leases: Leases::new(sent, terms),
            expires_at: sent.plus_millis(terms.lease_ms),
            due_at: sent.plus_millis(terms.next_ms),
            patience_ms: terms.next_ms,
            list: WishList::default(),
            writes: BTreeMap::new(),
            holds: Holds::default(),
            joiner: Joiner::default(),
            cache: None,
            is_waiting: false,
            is_closing: false,
        }
    }

    fn has_lease(&self, tick: Tick) -> bool {
        !self.is_closing && tick < self.expires_at
    }

    pub(super) fn leased(&self, tick: Tick) -> Option<SessionId> {
        self.has_lease(tick).then_some(self.key.id)
    }

    pub(super) fn claims<'a>(&'a self, program: &'a Program, tick: Tick) -> Vec<Claim<'a>> {
        let mut claims = program.claims(self.key.id, &self.leases, tick);
        if self.has_lease(tick) {
            claims.extend(self.holds.claims(self.key.id));
        }
        claims
    }

    /// Returns whether the session and its partitions have leases, its watch has caught up, and nothing is left of
    /// its writes and its holds.
    pub(super) fn is_settled(&self, program: &Program, tick: Tick) -> bool {
        let leased = self.leases.owned(program.member(), tick).count();
        let has_leases = self.has_lease(tick) && leased >= self.joiner.owned();
        let is_idle = !self.list.has_unanswered() && self.holds.is_empty();
        has_leases && is_idle && !self.list.is_behind()
    }

    /// Lets the program change its wishes. Returns whether a new request must replace the one that waits.
    pub(super) fn work(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        program: &mut Program,
        tick: Tick,
    ) -> bool {
        if self.is_closing {
            return false;
        }
        if !program.is_quiet && dice.chance(1) {
            self.close(ctx);
            return true;
        }
        let has_new_watch = !program.is_quiet && self.watch(ctx, dice);
        self.joiner
            .work(ctx, dice, program, &mut self.leases, &mut self.list);
        if let Some(guard) = self.holds.work(dice, program, &mut self.list) {
            let write = Write::Operation(revocation(&guard), Vec::new());
            self.write(ctx, write, Purpose::Plain);
        }
        let burst = if dice.chance(50) { 2 * WRITES_MAX } else { 1 };
        for _ in 0..burst {
            if self.writes.len() < WRITES_MAX
                && let Some((write, purpose)) =
                    program.next_write(ctx, dice, &mut self.leases, tick)
            {
                self.write(ctx, write, purpose);
            }
        }
        self.give_up_writes(ctx, dice);
        let replaces = (has_new_watch || self.list.has_changed()) && !self.list.has_unanswered();
        self.is_waiting &= !replaces;
        replaces
    }

    fn close(&mut self, ctx: &mut Ctx) {
        self.leases.close();
        self.is_closing = true;
        // The close can take the number of any of them.
        let numbers = self.writes.values().filter_map(|it| it.number);
        for number in numbers {
            ctx.checks.withdrawn(self.key.id, number);
        }
    }

    /// Begins another watch, now and then. Returns whether it has.
    fn watch(&mut self, ctx: &Ctx, dice: &mut Dice) -> bool {
        let has_watch = self.list.watch_id().is_some();
        let begins = dice.chance(if has_watch { 10 } else { 50 });
        if begins {
            let path = dice.one_of(&WATCHED);
            self.list.watch(path);
            self.cache = Some(Cache::new(path, ctx.checks.real_time.floor()));
        }
        begins
    }

    fn write(&mut self, ctx: &Ctx, write: Write, purpose: Purpose) {
        let Write::Operation(operation, guards) = write else {
            unreachable!("the relay acknowledges the results of wishes");
        };
        let id = self.list.add(Subject::Write(Some((operation, guards))));
        let in_flight = InFlight {
            purpose,
            floor: ctx.checks.real_time.floor(),
            number: None,
            is_wanted: true,
        };
        self.writes.insert(id, in_flight);
    }

    /// Gives up some writes that were sent, and so can still take effect.
    fn give_up_writes(&mut self, ctx: &mut Ctx, dice: &mut Dice) {
        for (id, write) in &mut self.writes {
            if let Some(number) = write.number.filter(|_| dice.chance(20)) {
                write.is_wanted = false;
                self.list.give_up(*id);
                ctx.checks.withdrawn(self.key.id, number);
            }
        }
    }

    /// Returns the next request, and how long to wait for its response, in milliseconds.
    pub(super) fn request(&mut self, ctx: &mut Ctx, tick: Tick) -> (Call, u64) {
        if self.is_closing {
            return (Call::Session(self.key, Ask::Close), 2 * self.patience_ms);
        }
        for (id, version) in self.list.number() {
            self.holds.numbered(id, version);
            self.joiner.numbered(id, version);
            let write = self.writes.get_mut(&id).filter(|it| it.number.is_none());
            let subject = self.list.get(id).map(|it| it.subject.clone());
            if let Some(write) = write
                && let Some(Subject::Write(Some((operation, guards)))) = subject
            {
                write.number = Some(version);
                let write = Write::Operation(operation, guards);
                ctx.checks.asked(self.key.id, &meant(version, &write));
            }
        }
        let has_failed = std::mem::replace(&mut self.is_waiting, true);
        let wait_ms = if has_failed {
            0
        } else {
            self.due_at.millis_since(tick)
        };
        let ask = Ask::Sync(Box::new(self.list.request(Some(wait_ms))));
        (Call::Session(self.key, ask), wait_ms + self.patience_ms)
    }

    /// Checks and handles the response to the latest request. Returns whether the session has ended.
    pub(super) fn answered(
        &mut self,
        ctx: &mut Ctx,
        program: &mut Program,
        (attempt, tick): (&Attempt, Tick),
        answer: Answer,
    ) -> Result<bool, Violation> {
        match answer {
            Err(Failure::Unavailable(_)) => {}
            // `check_refusal` has compared its frame with the documents of its server.
            Err(Failure::Denied(reason)) if reason.starts_with("access denied: ") => {}
            Err(Failure::Ended) | Ok(Response::Done) if has_ended(ctx, self.key.id) => {
                return Ok(true);
            }
            Ok(Response::Replied {
                reply: Err(refusal),
                ..
            }) if self.is_closing && refusal.is_internal_error() => {}
            Ok(Response::Synced(synced)) => self.apply(ctx, program, (attempt, tick), &synced)?,
            answer => return Err(unexpected(&attempt.call, &answer)),
        }
        Ok(false)
    }

    fn apply(
        &mut self,
        ctx: &mut Ctx,
        program: &mut Program,
        (attempt, tick): (&Attempt, Tick),
        synced: &Synced,
    ) -> Checked {
        self.is_waiting = false;
        let due_at = attempt.sent.plus_millis(synced.terms.next_ms);
        self.due_at = self.due_at.max(due_at);
        if synced.answered.0 > self.list.answered().0 + 1 {
            ctx.seen.count(Event::SyncSeveralAnswered);
        }
        let position = ctx.exchanges.take_position(attempt.id);
        let floor = self.list.seen().max(position);
        let member = program.member().clone();
        let mut holding = None;
        self.list.apply(synced);
        for news in &synced.wishes {
            if self.holds.has(news.id) {
                self.holds
                    .apply(ctx, self.key.id, news, program, &mut self.list)?;
            } else if self.joiner.has(news.id) {
                let own = (&member, self.key);
                holding = self.joiner.apply(ctx, own, news, (floor, synced.seen))?;
                if matches!(news.state, WishState::Lost | WishState::Ended) {
                    self.joiner.leave(program, &mut self.leases, &mut self.list);
                }
            } else {
                self.written(ctx, program, news)?;
            }
        }
        self.holds.forget(ctx, self.key.id, &self.list)?;
        let is_current = |id| self.list.watch_id().is_none_or(|current| current == id);
        let current = synced.watches.iter().find(|it| is_current(it.id));
        if let Some((cache, news)) = self.cache.as_mut().zip(current) {
            cache.apply(ctx, news)?;
        }
        ctx.claims_changed = true;
        if synced.terms.lease_ms == 0 {
            ctx.seen.count(match synced.terms.next_ms {
                0 => Event::SyncBeforeLease,
                _ => Event::SyncWithoutLease,
            });
            return Ok(());
        }
        if let Some(Holding::Listed { partitions, .. }) = &holding {
            program.replace_duties(partitions.clone());
        }
        let renewal = Renewal {
            terms: synced.terms,
            seen: synced.seen,
            revoked: Vec::new(),
            lost: Vec::new(),
            members: Vec::from_iter(holding.map(|it| (member, it))),
        };
        self.leases.renew(attempt.sent, tick, &renewal);
        let expires_at = attempt.sent.plus_millis(synced.terms.lease_ms);
        self.expires_at = self.expires_at.max(expires_at);
        check_lease(ctx, self.key.id, self.has_lease(tick))
    }

    /// Checks and handles the news of a write.
    fn written(&mut self, ctx: &mut Ctx, program: &mut Program, news: &News) -> Checked {
        let Some(write) = self.writes.remove(&news.id) else {
            return Ok(());
        };
        let result = news.result.clone().filter(|_| news.is_forgotten);
        let Some((number, (zxid, reply))) = write.number.zip(result) else {
            return Err(violation!("http_protocol", "{write:?} gets {news:?}"));
        };
        let request = (self.key.id, number);
        if !write.is_wanted && reply == Err(Refusal::WaitCancelled) {
            ctx.seen.count(Event::SyncWriteCancelled);
            let life = ctx.checks.oracle.sessions.get(&self.key.id);
            let logged = life.and_then(|life| life.replies.get(&number));
            let logged_at = logged.map_or(zxid, |(at, _)| *at);
            return ctx.checks.replied(request, logged_at, &Ok(Outcome::Synced));
        }
        ctx.checks.replied(request, zxid, &reply)?;
        ctx.checks.real_time.written(write.floor, zxid)?;
        program.replied(ctx, self.key.secret, write.purpose, (number, zxid, reply));
        Ok(())
    }
}
