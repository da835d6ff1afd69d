//! The teams' shares of the memory for results (rule R55).
//!
//! A *result* is an answer that the replicated state keeps until the client acknowledges or deletes it:
//!
//! - the *reply* to a request;
//! - a *completion*: the late reply to a *call* of a plugin that has had to *wait*, such as for a lock;
//! - a *result node*: an ephemeral node below [`CALL_RESULTS`], into which the gateway copies the
//!   completion of a ZooKeeper client. Each call of such a client is a wait.
//!
//! Results count against no quota, so a team that never acknowledged them could fill the memory of all
//! servers. Each team therefore has a *share* of the memory for results, which shrinks as the other teams
//! hold more. Sessions without a team, such as those of administrators, have no share to exceed.
//!
//! The leader checks a transaction after it has executed it, so the state already has its effects. A
//! refusal undoes them. A team beyond its share must still be able to release locks and drain queues,
//! which is the reason for most exceptions here.
//!
//! A *team* consists of the identities that have the same roles in the cluster's access document. The *gateway* serves
//! ZooKeeper's clients. A result is *small* if it has at most [`SMALL_REPLY_BYTES`].
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use core::ops::ControlFlow;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::Team;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::zookeeper::CALL_RESULTS;

use super::memory_limit::{MemoryLimit, SMALL_REPLY_BYTES};
use crate::access::team_of;
use crate::fairness::{share, soft_share};
use crate::mutation::{self, Mutation};
use crate::state::team_sums::{Measure, sum};
use crate::state::{Key, PathKey, View, is_within, reply_bytes};
use crate::transaction::TransactionBuilder;

/// The number of small result nodes that a session can have, although its team's share is full.
const SPARE_RESULTS: usize = 4;

/// A team whose results exceed its share.
pub(super) struct Excess {
    team: Team,
    /// The bytes that the team may hold.
    share: u64,
    /// The bytes that it holds.
    held: u64,
}

impl Excess {
    /// Returns the excess of a session's team, or none if the session has no team or that is within its
    /// share. The leader asks for each request, so the common cases return early.
    pub(super) fn find(view: &impl View, memory: MemoryLimit, session: SessionId) -> Option<Self> {
        if !has_team_sessions(view) || mutation::is_on(Mutation::ResultsUnshared) {
            return None;
        }
        // If all teams together hold no more than one alone may, each is within its share. That saves
        // looking up the session's team.
        let total = sum(view, Measure::ResultBytes, None);
        if total <= share(memory.result_bytes_max(), 0) {
            return None;
        }
        let team = team_of(view, session)?;
        let held = sum(view, Measure::ResultBytes, Some(&team));
        let share = result_share(view, memory, held);
        (held > share).then_some(Self { team, share, held })
    }

    /// Refuses a transaction of this team, unless it `drains` and the excess is at most a tenth.
    ///
    /// A transaction drains if it removes data in return for its result, as the `take` of a queue does.
    /// Without this margin, which quotas have too, a team at its share could not empty its queues.
    fn check(self, drains: bool) -> Result<(), Refusal> {
        let is_within_margin = self.held <= self.share + self.share / 10;
        if drains && is_within_margin {
            return Ok(());
        }
        Err(Refusal::beyond_share(
            &self.team.to_string(),
            "bytes of unacknowledged replies and undeleted results of calls",
            self.share,
            self.held,
        ))
    }
}

/// Returns whether any team has a session. If none has, as in a cluster without an access document, no
/// share can be exceeded. This reads only a counter.
fn has_team_sessions(view: &impl View) -> bool {
    view.counters().team_sums > 0
}

/// Returns the share in bytes of a team whose results have `held` bytes, for the checks here and for the
/// list of quotas.
///
/// Some results cannot be refused, so another team can overfill the memory for results. The share has a
/// minimum, so that such a team does not stop this one.
pub(super) fn result_share(view: &impl View, memory: MemoryLimit, held: u64) -> u64 {
    let others = sum(view, Measure::ResultBytes, None).saturating_sub(held);
    soft_share(memory.result_bytes_max(), others)
}

/// Returns the size of each result of a call: the completions of the waits that it ends, and its reply.
fn result_sizes<'a>(
    builder: &'a TransactionBuilder,
    reply: &'a Reply,
) -> impl Iterator<Item = u64> {
    let (_, completions) = builder.written();
    let completed = completions.iter().map(|completion| &completion.reply);
    completed.chain([reply]).map(reply_bytes)
}

/// Returns whether an executed call shrinks the state, even with the results that it adds. The release of
/// a lock does, for example. Only this shows that a call is a release, because a plugin can give its
/// operations any names.
pub(super) fn frees_space(builder: &TransactionBuilder, reply: &Reply) -> bool {
    let (before, after) = builder.state_bytes();
    after + result_sizes(builder, reply).sum::<u64>() < before
}

/// Checks a call of a plugin that has succeeded against the share of the caller's team.
///
/// If its results are small and it does not wait, it always passes. The leader limits such replies in
/// another way: a session of a team beyond its share can keep only a few unacknowledged ones.
pub(super) fn check_call(
    memory: MemoryLimit,
    builder: &TransactionBuilder,
    session: SessionId,
    reply: &Reply,
) -> Result<(), Refusal> {
    assert!(reply.is_ok(), "a refused call is checked: {reply:?}");
    let Some(excess) = Excess::find(builder.view(), memory, session) else {
        return Ok(());
    };
    // A large result counts even if the call frees space. A call that deletes a node and returns its
    // value frees a few bytes. A team could repeat that, refill its quota, and keep results without limit.
    let has_large_result = result_sizes(builder, reply).any(|bytes| bytes > SMALL_REPLY_BYTES);
    // A wait gets a completion later, which cannot be refused if a timer or another team ends the wait.
    // So the wait itself counts. But the release of a ZooKeeper client is a wait too, and must pass, or
    // the client could not give up its lock.
    let is_wait = matches!(reply, Ok(Outcome::Waiting(_)));
    let is_growing_wait = is_wait && !frees_space(builder, reply);
    if has_large_result || is_growing_wait {
        return excess.check(builder.deletes_node());
    }
    Ok(())
}

/// Checks the reply to a transaction of a client against the share of its team. The values that it has
/// read can be far larger than its request.
pub(super) fn check_read_values(
    memory: MemoryLimit,
    builder: &TransactionBuilder,
    session: SessionId,
    reply: &Reply,
) -> Result<(), Refusal> {
    if reply_bytes(reply) <= SMALL_REPLY_BYTES || mutation::is_on(Mutation::ReadValuesUnshared) {
        return Ok(());
    }
    Excess::find(builder.view(), memory, session).map_or(Ok(()), |excess| excess.check(false))
}

/// Checks each result node that a successful write has created or changed. Other nodes count against
/// quotas instead.
pub(super) fn check_write(
    memory: MemoryLimit,
    builder: &TransactionBuilder,
    session: SessionId,
) -> Result<(), Refusal> {
    let view = builder.view();
    if !has_team_sessions(view) {
        return Ok(());
    }
    let (effects, _) = builder.written();
    for effect in effects {
        let (Effect::CreateNode { path, .. } | Effect::SetNode { path, .. }) = effect else {
            continue;
        };
        let is_result_node = is_within(path, CALL_RESULTS) && path != CALL_RESULTS;
        if is_result_node {
            check_result_node(view, memory, session, path)?;
        }
    }
    Ok(())
}

/// Checks a result node that a write of `session` has created or changed.
fn check_result_node(
    view: &impl View,
    memory: MemoryLimit,
    session: SessionId,
    path: &str,
) -> Result<(), Refusal> {
    // A result node counts for the team of the session that owns it, and against no quota. If a team could
    // write a persistent one, or that of another session, it could store data outside its limits. A node
    // that the same transaction has deleted again takes no space.
    let is_own = view
        .node(path)
        .is_none_or(|node| node.stat.ephemeral_owner == Some(session));
    if !is_own && team_of(view, session).is_some() {
        let path = path.to_owned();
        return Err(Refusal::Forbidden { path });
    }
    // The remaining checks concern only a team that is beyond its share.
    let Some(mut excess) = Excess::find(view, memory, session) else {
        return Ok(());
    };
    // If the session has no completion, the node is no copy of one, and only adds to the excess.
    let Some(open) = view.session(session).filter(|open| open.completions > 0) else {
        return excess.check(false);
    };
    // A client that has released a lock waits for this node, and would otherwise never get its answer.
    if has_few_results(view, session) {
        return Ok(());
    }
    // The node replaces a completion, which the gateway acknowledges next. Until then, the state has both,
    // and the same result must not count twice.
    excess.held = excess.held.saturating_sub(open.completion_bytes);
    excess.check(true)
}

/// Returns whether a session has at most [`SPARE_RESULTS`] result nodes, with the one being checked, and
/// these are together no larger than a small reply.
fn has_few_results(view: &impl View, session: SessionId) -> bool {
    let mut count = 0;
    let mut bytes = 0;
    // The index of ephemeral nodes is sorted by session and path, so the result nodes follow this key.
    let first = Key::EphemeralOf(session, PathKey::new(CALL_RESULTS));
    view.scan(&first, &mut |key, _| {
        let Key::EphemeralOf(owner, path) = key else {
            return ControlFlow::Break(());
        };
        let is_own_result = *owner == session && path.is_within(CALL_RESULTS);
        // One node too many decides the answer, and a session can have thousands.
        if !is_own_result || count > SPARE_RESULTS {
            return ControlFlow::Break(());
        }
        count += 1;
        bytes += view.node(path.as_str()).map_or(0, |node| node.data.len());
        ControlFlow::Continue(())
    });
    count <= SPARE_RESULTS && bytes as u64 <= SMALL_REPLY_BYTES
}
