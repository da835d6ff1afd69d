//! The turn of a map's controller, in which the leader takes the steps that no request causes.
//!
//! The leader gives each controller a turn between its other work. A turn executes at most one
//! transaction of *steps*, each of which changes one partition. It also ends the waits that only
//! time ends, and updates the *note of waits*: a node that shows operators why planned moves have not begun.
//!
//! The leader *executes* a transaction before it is committed, and *applies* it afterwards. The *targets*
//! are the planned moves that have not begun. `may_execute` is false while the leader's batches are full,
//! and the work then stays for a later turn.
//!
//! No event marks the end of an owner's lease, or the refill of a budget for moves. So the controller *polls*: it
//! executes steps again after a short interval.

use folkmoot_proto::partition::{merging_path, waiting_path};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, Tick, Zxid};

use super::{Pending, Run};
use crate::partitions::moves::slots::MoveSlots;
use crate::partitions::ranges::merges;
use crate::partitions::requests::declines;
use crate::partitions::{Controller, POLL_INTERVAL_MS, PopFirstIf as _, STEPS_PER_TXN};
use crate::state::kernel_nodes;
use crate::state::{LEVEL_OF_FAILURES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::groups::end_pause;
use crate::turn::Turn;

/// The interval in which the leader notes what planned moves wait for, in milliseconds.
const NOTE_MS: u64 = 1_000;

/// The steps that a controller has executed since all its steps were last applied.
#[derive(Debug, Default)]
pub(in crate::partitions) struct UnappliedSteps {
    /// The last transaction of steps.
    last: Zxid,
    count: usize,
}

impl UnappliedSteps {
    /// Returns whether further steps must wait until these are applied. Otherwise, the steps of a large
    /// map would fill all batches in front of the clients' writes (rule R68).
    pub(in crate::partitions) fn are_at_limit(&self) -> bool {
        self.count >= STEPS_PER_TXN
    }

    /// Counts the effects of a transaction. One without effects is not logged, and would never be applied.
    fn add(&mut self, builder: &TransactionBuilder) {
        if builder.len() > 0 {
            self.last = builder.stamp().zxid;
            self.count += builder.len();
        }
    }

    /// Starts to count again, if the leader has applied the last of these steps.
    fn applied_up_to(&mut self, zxid: Zxid) {
        if self.last <= zxid {
            self.count = 0;
        }
    }
}

impl Controller {
    /// Takes the steps that are due in the map, and begins planned moves as far as the limits allow.
    pub(in crate::partitions) fn run(&mut self, turn: &mut impl Turn, map: MapId) {
        let active = turn.active();
        let applied = turn.view().base();
        self.revokes
            .update(applied, map, active, &mut self.agenda.due);
        self.follow_record(applied, map);
        self.unapplied.applied_up_to(applied.zxid());
        if self.unapplied.are_at_limit() {
            return;
        }

        self.planned |= self.targets.sort_in();
        self.agenda.refill(turn.view(), map, turn.log_time());
        self.end_pauses(turn);
        self.note_waits(turn);
        self.advance_merges(turn, map);
        // The following lines consume the reasons for a transaction, so it must be possible.
        if !turn.may_execute() {
            return;
        }

        let is_poll_due = self.poll_at.take_if(|at| *at <= turn.tick()).is_some();
        if is_poll_due {
            // No transaction marks the end of a lease, so an owner that does not release its
            // partition is found only here.
            self.agenda.due.extend(self.revokes.partitions());
        }
        // Targets that a limit has held back are not tried in every turn. They wait for the next poll,
        // or for an examination, which follows the end of each move.
        let has_new_targets = core::mem::take(&mut self.planned);
        let has_work = !self.agenda.due.is_empty() || has_new_targets || is_poll_due;
        if !has_work {
            return;
        }
        if self.execute_steps(turn, map, active) == Pending::Yes {
            self.poll_at = Some(turn.tick().plus_millis(POLL_INTERVAL_MS));
        }
        self.waits_changed(turn);
    }

    /// Executes one transaction of steps. `active` is the time on the clock of session deadlines.
    /// Returns `Pending::Yes` if a move still waits, for example for a limit or a lease, so that a poll must follow.
    fn execute_steps(&mut self, turn: &mut impl Turn, map: MapId, active: Tick) -> Pending {
        let slots = MoveSlots::around(turn.view(), map);
        let mut pending = Pending::No;
        turn.transact(|builder| {
            let Some(mut run) = Run::new(builder, map, slots) else {
                return Ok(());
            };
            // Examinations come first. They end moves, whose slots the planned ones can then take.
            let mut take_steps = |builder: &mut TransactionBuilder| {
                pending = run.examine(builder, self, active)?;
                pending = pending.or(run.begin_catch_ups(builder, self)?);
                pending = pending.or(run.begin_targets(builder, self)?);
                Ok::<_, Refusal>(())
            };
            // The steps have taken their partitions from the controller's queues. If the transaction
            // were only refused, nothing would examine those again. `STEPS_PER_TXN` makes them fit.
            if let Err(refusal) = take_steps(builder).and_then(|()| run.finish(builder)) {
                panic!("the steps do not fit into a transaction: {refusal}");
            }
            self.unapplied.add(builder);
            Ok(())
        });
        pending
    }

    /// Completes or abandons the merges that wait for a move to bring two ranges together (rule R66).
    fn advance_merges(&mut self, turn: &mut impl Turn, map: MapId) {
        // A changed partition is due, and a changed member or map raises the planner's generation.
        // Without either, each merge is as it was in the last turn.
        let generation = Some(self.planner.generation());
        let is_unchanged = self.agenda.due.is_empty() && self.merges_examined == generation;
        if !turn.may_execute() || is_unchanged {
            return;
        }
        self.merges_examined = generation;
        let group = &self.record.group;
        if turn.view().node(&merging_path(group)).is_none() {
            return;
        }
        let executed = turn.transact(|builder| merges::advance(builder, map, group));
        if executed.is_some() {
            // A merge has ended. The last plan has left its ranges alone, or names ranges that are gone.
            self.planner.target_outdated();
        }
    }

    /// Lets members get partitions again: those whose pause after a failure has ended, and those that
    /// have declined a partition for a time (rule R41).
    ///
    /// A transaction ends each of these. So all readers of the record agree, and the change causes a plan.
    fn end_pauses(&mut self, turn: &mut impl Turn) {
        let now = turn.log_time();
        while turn.may_execute()
            && let Some((_, member)) = self.pauses.pop_first_if(|(until, _)| *until <= now)
        {
            turn.transact(|builder| end_pause(builder, (&self.record.group, &member)));
        }
        if turn.may_execute() && self.declined.iter().any(|it| it.until <= now) {
            turn.transact(|builder| declines::end(builder, &self.record.group));
            // The copy is read again only when that transaction is applied. Until then, each turn
            // would repeat it.
            self.declined.retain(|it| it.until > now);
        }
    }

    /// Writes the note of waits, if [`Controller::waits_changed`] has scheduled that for now.
    fn note_waits(&mut self, turn: &mut impl Turn) {
        let now = turn.tick();
        let is_due = turn.may_execute() && self.note_at.take_if(|at| *at <= now).is_some();
        // The note does not exist below this feature level.
        if !is_due || turn.view().feature_level() < LEVEL_OF_FAILURES {
            return;
        }
        let node = kernel_nodes::waiting(&self.record.group);
        let under_way = &self.outcomes.under_way;
        let mut waiting = self
            .targets
            .waiting(&self.record, &self.capacities, under_way);
        waiting.extend(self.catch_ups.waiting(&self.record));
        turn.transact(|builder| node.update_entries(builder, waiting));
    }

    /// Schedules the note of waits, after a plan or a transaction of steps. The delay keeps short waits
    /// out of the log.
    pub(in crate::partitions) fn waits_changed(&mut self, turn: &impl Turn) {
        let has_waits = !self.targets.is_empty()
            || !self.catch_ups.is_empty()
            || !self.targets.unplaced.is_empty()
            || !self.targets.dropped.is_empty();
        // If the last wait has ended, the note must be removed.
        let has_note = || {
            turn.view()
                .node(&waiting_path(&self.record.group))
                .is_some()
        };
        if has_waits || has_note() {
            self.note_at.get_or_insert(turn.tick().plus_millis(NOTE_MS));
        }
    }
}
