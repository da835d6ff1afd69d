//! Revocations (rule R49): clients that act as operators, and holders that follow their grants with
//! the client library. Some holders follow nothing, as the clients of earlier releases do, and some
//! programs ignore a revocation for as long as they may.

use folkmoot_client_core::{GrantEvent, SessionState, grant_lease};
use folkmoot_proto::Tick;
use folkmoot_proto::client::Operation;
use folkmoot_proto::session::{KERNEL, Revocations};
use serde_json::json;

use super::Client;
use super::session::{Hold, Purpose, Session};
use crate::ctx::Ctx;
use crate::runtime::Known;
use crate::seen::Event;

impl Client {
    /// Revokes a grant of any session, or lets that session expire.
    pub(super) fn ask_revocation(&mut self, ctx: &Ctx, place: usize) {
        let parents = [
            (Known::Lock, "holders"),
            (Known::Lock, "readers"),
            (Known::Semaphore, "holders"),
            (Known::Election, "leaders"),
        ];
        let oracle = &ctx.checks.oracle;
        let grants = parents.into_iter().flat_map(|(recipe, parent)| {
            let parent = format!("{}/{parent}", recipe.mount());
            let names = oracle.tree.children_at(&parent, oracle.zxid).into_iter();
            names.map(move |name| format!("{parent}/{name}"))
        });
        let grants: Vec<_> = grants.collect();
        let Some(path) = self.dice.pick(&grants) else {
            return;
        };
        let Some(node) = oracle.tree.now(path) else {
            return;
        };
        let (operation, arguments) = match self.dice.chance(800) {
            true => ("revoke", json!({"path": path, "token": node.czxid})),
            false => ("expire", json!({"session": node.owner})),
        };
        let operation = Operation::call(
            KERNEL.to_owned(),
            operation.to_owned(),
            arguments.to_string().into_bytes(),
        );
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }
}

impl Session {
    /// Follows a new grant with the client library.
    pub(super) fn follow(&mut self, tick: Tick, hold: &Hold) {
        let (key, lease) = (self.followed.len() as u64, grant_lease(tick, 0, None));
        self.grants.follow(tick, key, hold.guard.clone(), lease);
        self.followed.push((hold.key(), lease));
    }

    /// Stops following a grant that the program releases.
    pub(super) fn forget(&mut self, hold: &Hold) {
        if let Some(key) = self.key_of(hold) {
            self.grants.forget(&mut self.core, key as u64);
        }
    }

    fn key_of(&self, hold: &Hold) -> Option<usize> {
        let is_same = |((path, token), _): &((String, _), _)| {
            *token == hold.guard.token && *path == hold.guard.path
        };
        self.followed.iter().rposition(is_same)
    }

    /// Returns whether the client library has reported a grant as lost.
    pub(super) fn has_lost(&self, tick: Tick, hold: &Hold) -> bool {
        let lease = self.key_of(hold).map(|key| self.followed[key].1);
        lease.is_some_and(|lease| lease.state_at(tick) >= SessionState::LeaseExpired)
    }

    /// Returns whether the program keeps a grant because it is revoked, which half of them do.
    pub(super) fn clings_to(&self, ctx: &Ctx, hold: &Hold) -> bool {
        let path = self.id.map(Revocations::path);
        let node = path.and_then(|path| ctx.checks.oracle.tree.now(&path));
        let (path, token) = hold.key();
        let is_revoked = node.is_some_and(|of| Revocations::parse(&of.data).covers(&path, token));
        is_revoked && token.0 % 2 == 0
    }

    /// Carries out the events of the grants, as the task of a session does.
    pub(super) fn tend_grants(&mut self, ctx: &mut Ctx) {
        while let Some((key, event)) = self.grants.poll_event() {
            let (of, lease) = &mut self.followed[key as usize];
            if let GrantEvent::Shortened(shorter) = event {
                ctx.seen.count(Event::GrantShortened);
                *lease = shorter;
            } else if let Some(hold) = self.holds.iter().find(|hold| hold.key() == *of) {
                // The program does not know of this release, so that its claim stands.
                ctx.seen.count(Event::RevokedGrantReleased);
                self.ask(hold.release(), Vec::new(), Purpose::Plain);
            }
        }
    }
}
