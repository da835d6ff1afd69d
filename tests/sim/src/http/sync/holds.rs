//! The threads of a program that compete for locks within one session.

use std::collections::BTreeMap;

use folkmoot_proto::client::Guard;
use folkmoot_proto::{RequestId, SessionId};
use folkmoot_relay::{News, WishState};

use super::wish_list::{WishList, lock};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::http::program::{LOCKS, Program};
use crate::invariants::grants::{Claim, Resource};
use crate::invariants::truthful::holds;
use crate::invariants::wishes;
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::{Checked, violation};

/// The holds that a program has at once. It is above the number of locks.
const HOLDS_MAX: usize = 3;

#[derive(Debug)]
struct Thread {
    name: &'static str,
    wait_ms: Option<u64>,
    /// The versions of its wish, in ascending order.
    versions: Vec<RequestId>,
    is_wanted: bool,
    /// The grant on which it relies.
    guard: Option<Guard>,
    is_revoked: bool,
    /// Whether another thread was using the lock while this one waited.
    has_queued: bool,
    /// Whether another thread has waited for the lock at the same time.
    has_had_rival: bool,
}

/// The threads, by the ids of their wishes.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<u64, Thread>);

impl Holds {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    /// Records a version, if the wish is a hold.
    pub(super) fn numbered(&mut self, id: u64, version: RequestId) {
        if let Some(thread) = self.0.get_mut(&id) {
            thread.versions.push(version);
        }
    }

    pub(super) fn claims(&self, session: SessionId) -> impl Iterator<Item = Claim<'_>> {
        self.0.values().filter_map(move |thread| {
            let guard = thread.guard.as_ref()?;
            Some(Claim {
                resource: Resource::Granted(Known::Lock, thread.name),
                shares: Known::Lock.shares(),
                session,
                token: guard.token,
                guard: &guard.path,
            })
        })
    }

    /// Gives holds up, and asks for new ones. Returns a grant for an operator to revoke, now and then.
    pub(super) fn work(
        &mut self,
        dice: &mut Dice,
        program: &Program,
        list: &mut WishList,
    ) -> Option<Guard> {
        let mut to_revoke = None;
        for (id, thread) in self.0.iter_mut().filter(|(_, it)| it.is_wanted) {
            let per_mille = match thread.guard {
                Some(_) if thread.is_revoked && program.is_stubborn() => 0,
                Some(_) => 150,
                None => 60,
            };
            if program.is_quiet || dice.chance(per_mille) {
                thread.stop();
                list.give_up(*id);
            } else if dice.chance(10) {
                to_revoke = thread.guard.clone();
            }
        }
        if !program.is_quiet && self.0.len() < HOLDS_MAX && dice.chance(150) {
            let name = dice.one_of(&LOCKS);
            let wait_ms = dice.one_of(&[Some(0), Some(500), Some(3_000), None]);
            let mut has_had_rival = false;
            for other in self.0.values_mut() {
                if other.name == name && other.is_wanted && other.guard.is_none() {
                    other.has_had_rival = true;
                    has_had_rival = true;
                }
            }
            let thread = Thread {
                name,
                wait_ms,
                has_had_rival,
                versions: Vec::new(),
                is_wanted: true,
                guard: None,
                is_revoked: false,
                has_queued: false,
            };
            self.0.insert(list.add(lock(name, wait_ms)), thread);
        }
        to_revoke
    }

    /// Checks and handles the news of a hold.
    pub(super) fn apply(
        &mut self,
        ctx: &mut Ctx,
        session: SessionId,
        news: &News,
        program: &mut Program,
        list: &mut WishList,
    ) -> Checked {
        let others = self.0.iter().filter(|(id, _)| **id != news.id);
        let used = Vec::from_iter(others.filter_map(|(_, it)| Some((it.name, it.guard.clone()?))));
        let Some(thread) = self.0.get_mut(&news.id) else {
            return Ok(());
        };
        let grant = news.result.as_ref().and_then(|it| wishes::granted(&it.1));
        match news.state {
            WishState::Ending if grant.is_some() => ctx.seen.count(Event::SyncLateGrant),
            _ if !thread.is_wanted => {}
            WishState::Waiting => {
                thread.has_queued |= used.iter().any(|(name, _)| *name == thread.name);
            }
            WishState::Held | WishState::Revoked => {
                if let Some(guard) = grant {
                    // The claims of one session on one grant are equal, so `one_holder` counts them once.
                    if used.iter().any(|(_, other)| *other == guard) {
                        return Err(violation!("one_holder", "two holds have {guard:?}"));
                    }
                    ctx.seen.count(match thread.has_queued {
                        true => Event::SyncHeldInTurn,
                        false => Event::SyncHeld,
                    });
                    program.remember(guard.clone());
                    thread.guard = Some(guard);
                }
                let Some(guard) = &thread.guard else {
                    return Err(violation!("http_protocol", "{news:?} has no grant"));
                };
                if news.state == WishState::Revoked && !thread.is_revoked {
                    wishes::check_revoked(&ctx.checks.oracle, session, guard)?;
                    ctx.seen.count(Event::SyncRevoked);
                    thread.is_revoked = true;
                }
            }
            WishState::Lost => {
                let guard = grant.or(thread.guard.take());
                if guard.is_none_or(|it| holds(&ctx.checks.oracle, &it)) {
                    return Err(violation!("http_protocol", "{news:?} is not lost"));
                }
                thread.stop();
                list.give_up(news.id);
            }
            WishState::Ended if thread.guard.is_none() => {
                let wish = (session, thread.versions.as_slice());
                let terms = wishes::HoldTerms {
                    lock: thread.name,
                    wait_ms: thread.wait_ms,
                    has_had_rival: thread.has_had_rival,
                };
                wishes::check_hold_refused(&ctx.checks.oracle, wish, terms, news)?;
                thread.stop();
            }
            WishState::Ending | WishState::Ended => {
                return Err(violation!("http_protocol", "{thread:?} gets {news:?}"));
            }
        }
        Ok(())
    }

    /// Drops the forgotten holds. The cluster must have nothing left of them.
    pub(super) fn forget(&mut self, ctx: &Ctx, session: SessionId, list: &WishList) -> Checked {
        let before = self.0.len();
        self.0.retain(|id, _| list.get(*id).is_some());
        if self.0.len() == before {
            return Ok(());
        }
        let is_unwanted = |name: &&str| self.0.values().all(|it| it.name != *name);
        for name in LOCKS.into_iter().filter(is_unwanted) {
            wishes::left_nothing(&ctx.checks.oracle, &ctx.checks.steps, session, name)?;
        }
        Ok(())
    }
}

impl Thread {
    fn stop(&mut self) {
        self.is_wanted = false;
        self.guard = None;
    }
}
