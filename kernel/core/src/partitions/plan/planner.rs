//! The state of one map's planning between the leader's turns (rule R37). It is only in the leader's memory.
//!
//! A *question* is one call to the map's policy. At most one exists at a time, and it has these stages:
//!
//! 1. A change requests a plan (`wanted`). Its *trigger* is the word that names the reason to the policy.
//! 2. The controller copies the map into tables, in several turns if the map is large (`gathering`).
//! 3. The policy computes on another thread (`pending`), until its `answer` arrives.
//! 4. The controller checks the answer, again in several turns (`checking`), and adopts its moves.
//!
//! The *fallback* is the kernel's own plan. It replaces a missing or stopped policy, and finds owners for
//! partitions while a policy is slow or fails, or if its plan leaves them out.
//!
//! The *generation* counts the changes that a plan can depend on. A question or a plan is *outdated* if the
//! generation has risen since it began. Another plan then follows, and the policy is not blamed for this one.

use std::collections::BTreeSet;

use folkmoot_proto::partition::{PartitionId, PolicyConfig};
use folkmoot_proto::{Tick, Zxid};

use super::input::{PlanInput, Rows};
use super::oscillation::OscillationDetector;
use super::turns::{CheckInProgress, FallbackInProgress};
use crate::policy::client::BackOff;
use crate::policy::{PolicyAnswer, PolicyCallId};

/// Time for which partitions without an owner wait for an answer, in milliseconds. Then the fallback
/// places them.
pub(super) const UNOWNED_MS: u64 = 3_000;

/// The state of one map's planning.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Planner {
    generation: u64,
    /// The trigger of the next plan, if one is requested: `member`, `leave`, `load` or `request`.
    pub(super) wanted: Option<&'static str>,
    /// The trigger of the last plan, until the comparison of two policies has taken it.
    pub(super) last_trigger: Option<&'static str>,
    /// Whether a partition needs an owner, and no plan has begun since that was found.
    pub(super) has_unowned: bool,
    /// Since when only outdated answers have arrived, to questions with partitions that need a move.
    pub(super) needs_since: Option<Tick>,
    pub(super) gathering: Option<PartialQuestion>,
    pub(super) pending: Option<PendingQuestion>,
    /// The answer to `pending`. Both stay here until the check of the answer has ended.
    pub(super) answer: Option<PolicyAnswer>,
    pub(super) checking: Option<CheckInProgress>,
    pub(super) fallback: Option<FallbackInProgress>,
    pub(super) follow_up: Option<FollowUp>,
    pub(super) oscillation: OscillationDetector,
    /// The ranges that the policy's splits have created since the last loads, or the last request of an
    /// operator. The policy may not merge them, or it could split and merge forever on the same loads.
    pub(in crate::partitions) unmeasured: BTreeSet<PartitionId>,
    /// No plan begins before this time, so that changes that come together are planned together.
    pub(super) pause_until: Tick,
    /// The policy's failures in a row, and the growing delay after them.
    pub(super) back_off: BackOff,
}

/// One more plan, which is due once the moves of the last one have ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowUp {
    /// The generation of the last plan. If that is outdated, a new plan is requested anyway.
    pub(super) generation: u64,
    /// Whether the last plan was adopted whole, so that the policy must have nothing more to balance.
    /// Otherwise, the follow-up plans the part that was left out.
    pub(super) verifies: bool,
}

/// A question that is gathered over several turns.
#[derive(Debug)]
pub(super) struct PartialQuestion {
    pub(super) input: PlanInput,
    pub(super) policy: PolicyConfig,
    pub(super) trigger: &'static str,
    /// The generation when the gathering began.
    pub(super) generation: u64,
    /// Whether it is a [`FollowUp`] that verifies.
    pub(super) verifies: bool,
    /// How often the gathering has begun again, because something had changed.
    pub(super) restarts: u32,
}

/// A question that was sent to the policy.
#[derive(Debug)]
pub(super) struct PendingQuestion {
    pub(super) id: PolicyCallId,
    pub(super) policy: PolicyConfig,
    /// The generation when its gathering began.
    pub(super) generation: u64,
    pub(super) asked_at: Tick,
    /// The members and partitions that the row numbers in the answer stand for.
    pub(super) rows: Rows,
    /// Whether a partition waits for this answer to get an owner.
    pub(super) has_unowned: bool,
    /// Whether it is a [`FollowUp`] that verifies: a move for balance in the answer stops the policy.
    pub(super) verifies: bool,
}

impl PendingQuestion {
    /// Returns when partitions without an owner stop waiting for the answer, and the fallback places them.
    pub(super) fn unowned_deadline(&self) -> Tick {
        self.asked_at.plus_millis(UNOWNED_MS)
    }
}

impl Planner {
    /// Creates the planner of a new controller, for example after an election. `zxid` is the last
    /// transaction so far. It requests a plan, because the moves that the former leader had planned and
    /// not begun were only in that leader's memory.
    pub(in crate::partitions) fn starting(zxid: Zxid) -> Self {
        Self {
            oscillation: OscillationDetector::since(zxid),
            wanted: Some("request"),
            ..Self::default()
        }
    }

    /// Returns the generation. Callers store it, to find out later whether anything has changed.
    pub(in crate::partitions) fn generation(&self) -> u64 {
        self.generation
    }

    /// Requests a new plan after the applied transaction `zxid` has changed the map or a member. Such a
    /// change gives the policy a reason to move any partition again, so its earlier moves no longer count
    /// as an oscillation.
    pub(in crate::partitions) fn changed_by(&mut self, zxid: Zxid, trigger: &'static str) {
        self.oscillation = OscillationDetector::since(zxid);
        self.changed(trigger);
    }

    /// Requests a new plan, because something has changed that a plan can depend on. This outdates the
    /// question in progress.
    pub(in crate::partitions) fn changed(&mut self, trigger: &'static str) {
        self.generation += 1;
        self.wanted = Some(trigger);
        // The policy can have good reasons for further moves, which a verification would count as a fault.
        self.follow_up = None;
    }

    /// Requests a new plan, because the step of a partition has found that it needs an owner. The
    /// partition waits for the policy only until [`PendingQuestion::unowned_deadline`].
    pub(in crate::partitions) fn unowned(&mut self) {
        self.has_unowned = true;
        self.changed("leave");
    }

    /// Requests a new plan, because the step of a partition has found that it has too few replicas.
    pub(in crate::partitions) fn under_replicated(&mut self) {
        self.changed("leave");
    }

    /// Requests a new plan, because partitions are not where the last plan expects them. For example, a
    /// planned move was outdated when it was to begin, or a merge has replaced two ranges.
    pub(in crate::partitions) fn target_outdated(&mut self) {
        self.changed("request");
    }

    /// Records that members have reported new loads. These justify further moves, splits and merges.
    pub(in crate::partitions) fn measured(&mut self) {
        self.unmeasured.clear();
        // A verification would count such moves as a fault. A follow-up for an omitted part must stay:
        // new loads request no plan from a policy that ignores them, so that part would never be planned.
        self.follow_up = self.follow_up.filter(|follow_up| !follow_up.verifies);
    }

    /// Stores the answer of a policy for the next turn of the controller.
    pub(in crate::partitions) fn answered(&mut self, id: PolicyCallId, answer: PolicyAnswer) {
        // An answer can be for the question of a controller that was dropped since. Its row numbers would
        // stand for other partitions and members here.
        if self.pending.as_ref().is_some_and(|it| it.id == id) {
            self.answer = Some(answer);
        }
    }

    /// Returns whether a question is being gathered, and needs another turn.
    pub(in crate::partitions) fn gathers(&self) -> bool {
        self.gathering.is_some()
    }

    /// Returns when the planner needs a turn if no input arrives before. The leader sets its timer by it.
    pub(in crate::partitions) fn due(&self) -> Option<Tick> {
        let Some(pending) = &self.pending else {
            return self.wanted.map(|_| self.ask_after());
        };
        if self.answer.is_some() {
            // The answer can be handled immediately.
            return Some(Tick::ZERO);
        }
        // The answer is an input, and wakes the leader. Only partitions without an owner cannot wait for it.
        let has_unowned = pending.has_unowned || self.has_unowned;
        has_unowned.then(|| pending.unowned_deadline())
    }

    /// Returns when the next plan can begin: after the pause between plans, and the delay after a failure.
    pub(super) fn ask_after(&self) -> Tick {
        self.pause_until.max(self.back_off.until())
    }

    /// Asserts how the stages fit together. The controller calls it before and after a turn of planning.
    pub(super) fn assert_consistent(&self) {
        assert!(
            self.gathering.is_none() || self.pending.is_none(),
            "a question is gathered while another one is pending"
        );
        assert!(
            self.answer.is_none() || self.pending.is_some(),
            "an answer has no question"
        );
        assert!(
            self.checking.is_none() || self.answer.is_some(),
            "a check has no answer, so it would hold back all planned moves forever"
        );
        assert!(
            self.checking.is_none() || self.fallback.is_none(),
            "an answer is checked while the fallback plans"
        );
        let gathered = self.gathering.as_ref().map(|it| it.generation);
        let asked = self.pending.as_ref().map(|it| it.generation);
        if let Some(generation) = gathered.or(asked) {
            // An outdated answer can be dropped only because another question follows it.
            assert!(
                generation == self.generation || self.wanted.is_some(),
                "the question is of generation {generation}, and no plan is requested for {}",
                self.generation
            );
        }
    }
}
