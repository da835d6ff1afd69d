//! The limit of the state's size (rule R51).
//!
//! The leader checks the result of a transaction, and not its request. Whatever shrinks the state
//! thus passes, and no alarm has to be reset.

use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::servers::JOIN_SECRET_PREFIX;

use crate::mutation::{self, Mutation};
use crate::state::{ITEM_BYTES, reply_bytes};
use crate::transaction::TransactionBuilder;

/// Replies up to this size are no growth: every request has one, even a deletion.
pub(super) const SMALL_REPLY_BYTES: u64 = 2048;
/// The least by which transactions that drain the state can exceed the limit.
const EXCESS_BYTES_MIN: u64 = 1024 * 1024;

/// The most that the sessions of all teams can keep as results.
const RESULT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The room for the state. It is not replicated, because it depends on the servers' hosts.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryLimit {
    limit: u64,
    /// The limit, or the smallest size of the state since the limit fell below it.
    reached: u64,
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self {
            limit: u64::MAX,
            reached: u64::MAX,
        }
    }
}

impl MemoryLimit {
    /// Sets the limit, when the state has `size` bytes.
    pub(super) fn set_limit(&mut self, limit: u64, size: u64) {
        self.limit = limit;
        self.reached = self.reached.min(size).max(limit);
    }

    /// Returns the limit for handlers of events, and for calls that delete a node. A full
    /// queue must drain, although taking an item moves it.
    fn ceiling(self) -> u64 {
        let excess = (self.reached / 10).max(EXCESS_BYTES_MIN);
        self.reached.saturating_add(excess)
    }

    /// Checks a request's transaction, together with the reply that its session keeps.
    pub(super) fn check_request(
        self,
        builder: &TransactionBuilder,
        reply: &Reply,
    ) -> Result<(), Refusal> {
        // An operator must be able to replace the server that lacks memory.
        let is_join_secret = |effect: &Effect| {
            matches!(effect, Effect::CreateNode { path, data, .. }
            if path.starts_with(JOIN_SECRET_PREFIX) && data.len() as u64 <= SMALL_REPLY_BYTES)
        };
        let effects = builder.written().0;
        let joins = !effects.is_empty() && effects.iter().all(is_join_secret);
        // The record of a removed mount must not keep the plugin that fills the memory.
        let unmounts = matches!(reply, Ok(Outcome::Unmounted));
        self.check(builder, reply, joins || unmounts)
    }

    /// The same for the call of a recipe, which drains the state if it deletes a node.
    pub(super) fn check_call(
        self,
        builder: &TransactionBuilder,
        reply: &Reply,
    ) -> Result<(), Refusal> {
        self.check(builder, reply, builder.deletes_node())
    }

    fn check(
        self,
        builder: &TransactionBuilder,
        reply: &Reply,
        may_exceed: bool,
    ) -> Result<(), Refusal> {
        let (before, after) = builder.state_bytes();
        // The effects of a refused request are undone.
        let after = if reply.is_ok() { after } else { before };
        let after = after + reply_bytes(reply).saturating_sub(SMALL_REPLY_BYTES);
        match may_exceed && reply.is_ok() && after <= self.ceiling() {
            true => Ok(()),
            false => self.check_growth(before, after),
        }
    }

    /// Returns whether the transaction of an event's handler fits.
    pub(super) fn fits_event(self, builder: &TransactionBuilder) -> bool {
        let (before, after) = builder.state_bytes();
        after <= before.max(self.ceiling())
    }

    /// Checks that the state can go from `before` to `after` bytes.
    pub(super) fn check_growth(self, before: u64, after: u64) -> Result<(), Refusal> {
        match after <= before.max(self.limit) || mutation::is_on(Mutation::StateOutgrowsRoom) {
            true => Ok(()),
            false => Err(Refusal::MemoryFull {
                limit: self.limit,
                actual: after,
            }),
        }
    }

    /// Returns the part of the state that the teams share for their results (rule R55).
    pub(super) fn result_bytes_max(self) -> u64 {
        (self.limit / 4).min(RESULT_BYTES_MAX)
    }

    /// Returns the number and the bytes of unacknowledged replies that a session can have. Small
    /// replies pass every other check, and those of many sessions would add up.
    pub(super) fn replies_max(self, size: u64, exceeds_share: bool) -> (u64, u64) {
        match exceeds_share || size > self.ceiling() {
            true => (SMALL_REPLY_BYTES / ITEM_BYTES, SMALL_REPLY_BYTES),
            false => (u64::MAX, u64::MAX),
        }
    }
}
