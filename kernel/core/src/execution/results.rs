//! The teams' shares of the room for results that sessions keep (rule R55).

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
    share: u64,
    held: u64,
}

impl Excess {
    /// Returns the excess of a session's team, if it has one.
    pub(super) fn find(view: &impl View, memory: MemoryLimit, session: SessionId) -> Option<Self> {
        if view.counters().team_sums == 0 || mutation::is_on(Mutation::ResultsUnshared) {
            return None;
        }
        let (limit, total) = (
            memory.result_bytes_max(),
            sum(view, Measure::ResultBytes, None),
        );
        let team = (total > share(limit, 0)).then(|| team_of(view, session))??;
        let held = sum(view, Measure::ResultBytes, Some(&team));
        let share = result_share(view, memory, held);
        (held > share).then_some(Self { team, share, held })
    }

    /// A transaction that `drains` can exceed the share by a tenth, as it can a quota.
    fn check(self, drains: bool) -> Result<(), Refusal> {
        let what = "bytes of unacknowledged replies and undeleted results of calls";
        match drains && self.held <= self.share + self.share / 10 {
            true => Ok(()),
            false => Err(Refusal::beyond_share(
                &self.team.to_string(),
                what,
                self.share,
                self.held,
            )),
        }
    }
}

/// Returns the share of a team whose results have `held` bytes.
pub(super) fn result_share(view: &impl View, memory: MemoryLimit, held: u64) -> u64 {
    let limit = memory.result_bytes_max();
    let others = sum(view, Measure::ResultBytes, None).saturating_sub(held);
    soft_share(limit, others)
}

/// Returns whether a call frees more space than its results take.
pub(super) fn frees_space(builder: &TransactionBuilder, reply: &Reply) -> bool {
    let (before, after) = builder.state_bytes();
    let completed = builder
        .written()
        .1
        .iter()
        .map(|completion| &completion.reply);
    after + completed.chain([reply]).map(reply_bytes).sum::<u64>() < before
}

/// Checks a call that has succeeded. One with small results passes, unless it waits and frees nothing.
///
/// Large results always count: a team could otherwise turn nodes into results, and refill its quota.
pub(super) fn check_call(
    memory: MemoryLimit,
    builder: &TransactionBuilder,
    session: SessionId,
    reply: &Reply,
) -> Result<(), Refusal> {
    let Some(excess) = Excess::find(builder.view(), memory, session) else {
        return Ok(());
    };
    let completed = builder
        .written()
        .1
        .iter()
        .map(|completion| &completion.reply);
    let is_large = completed
        .chain([reply])
        .any(|reply| reply_bytes(reply) > SMALL_REPLY_BYTES);
    // Each call of a ZooKeeper client is a wait.
    match is_large || (matches!(reply, Ok(Outcome::Waiting(_))) && !frees_space(builder, reply)) {
        true => excess.check(builder.deletes_node()),
        false => Ok(()),
    }
}

/// Checks a write, which can create the node of a result.
pub(super) fn check_write(
    memory: MemoryLimit,
    builder: &TransactionBuilder,
    session: SessionId,
) -> Result<(), Refusal> {
    let view = builder.view();
    if view.counters().team_sums == 0 {
        return Ok(());
    }
    for effect in builder.written().0 {
        let (Effect::CreateNode { path, .. } | Effect::SetNode { path, .. }) = effect else {
            continue;
        };
        if !is_within(path, CALL_RESULTS) || path == CALL_RESULTS {
            continue;
        }
        // Neither a quota nor the team's sum would count such a node.
        let is_own = view
            .node(path)
            .is_none_or(|node| node.stat.ephemeral_owner == Some(session));
        if !is_own && team_of(view, session).is_some() {
            return Err(Refusal::Forbidden { path: path.clone() });
        }
        if let Some(mut excess) = Excess::find(view, memory, session) {
            // The node replaces a completion, which the gateway acknowledges next.
            let open = view.session(session).filter(|open| open.completions > 0);
            // A client that has released something waits for this node.
            if open.is_some() && has_few_results(view, session) {
                continue;
            }
            excess.held = excess
                .held
                .saturating_sub(open.map_or(0, |open| open.completion_bytes));
            excess.check(open.is_some())?;
        }
    }
    Ok(())
}

/// Returns whether the result nodes of a session are few, and together no larger than a small reply.
fn has_few_results(view: &impl View, session: SessionId) -> bool {
    let (mut count, mut bytes) = (0, 0);
    let first = Key::EphemeralOf(session, PathKey::new(CALL_RESULTS));
    view.scan(&first, &mut |key, _| match key {
        Key::EphemeralOf(owner, path)
            if *owner == session && path.is_within(CALL_RESULTS) && count <= SPARE_RESULTS =>
        {
            count += 1;
            bytes += view.node(path.as_str()).map_or(0, |node| node.data.len());
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    });
    count <= SPARE_RESULTS && bytes as u64 <= SMALL_REPLY_BYTES
}
