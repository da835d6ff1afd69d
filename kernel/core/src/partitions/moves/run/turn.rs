//! A controller's turn.

use super::*;

impl Controller {
    /// Takes the steps that are due in the map, and begins planned moves as far as the budget
    /// allows.
    pub(in crate::partitions) fn run(&mut self, turn: &mut impl Turn, map: MapId) {
        let active = turn.active();
        self.note_revokes(turn.view().base(), map, active);
        self.examine_changed(turn.view().base(), map);
        if self.unapplied.0 <= turn.view().base().zxid() {
            self.unapplied.1 = 0;
        }
        if self.awaits_log() {
            return;
        }
        self.planned |= self.targets.sort_in();
        self.wake(turn.view(), map, turn.log_time());
        self.end_pauses(turn);
        self.note_waits(turn);
        self.advance_merges(turn, map);
        if !turn.may_execute() {
            return;
        }
        let polls = self.poll_at.take_if(|at| *at <= turn.tick()).is_some();
        if polls {
            self.examine.extend(self.revoked.keys().copied());
        }
        // Targets for which there was no budget wait for the next check, or until a move ends.
        let planned = core::mem::take(&mut self.planned);
        if self.examine.is_empty() && !planned && !polls {
            return;
        }
        let elsewhere = MoveSlots::around(turn.view(), map);
        let mut pending = Pending::No;
        turn.transact(|builder| {
            let Some(mut run) = Run::new(builder, map, elsewhere) else {
                return Ok(());
            };
            let mut step = |builder: &mut TransactionBuilder| {
                pending = run.examine(builder, self, active)?;
                pending = pending.or(run.begin_targets(builder, self)?);
                Ok::<_, Refusal>(())
            };
            // An error would lose the partitions that were taken from the controller's queues.
            if let Err(refusal) = step(builder).and_then(|()| run.finish(builder)) {
                panic!("the steps do not fit into a transaction: {refusal}");
            }
            if builder.len() > 0 {
                self.unapplied = (builder.stamp().zxid, self.unapplied.1 + builder.len());
            }
            Ok(())
        });
        if pending == Pending::Yes {
            self.poll_at = Some(turn.tick().plus_millis(POLL_INTERVAL_MS));
        }
        self.waits_changed(turn);
    }

    /// Examines the waiting merges, if partitions, members or the map have changed (rule R66).
    pub(super) fn advance_merges(&mut self, turn: &mut impl Turn, map: MapId) {
        let generation = Some(self.planner.generation());
        if !turn.may_execute() || (self.examine.is_empty() && self.merges_examined == generation) {
            return;
        }
        self.merges_examined = generation;
        let group = &self.record.group;
        if turn.view().node(&merging_path(group)).is_some()
            && turn
                .transact(|builder| merges::advance(builder, map, group))
                .is_some()
        {
            self.planner.target_outdated();
        }
    }

    /// Lets members whose pauses are over get partitions again (rule R41).
    pub(super) fn end_pauses(&mut self, turn: &mut impl Turn) {
        let now = turn.log_time();
        while turn.may_execute()
            && let Some((_, member)) = self.pauses.pop_first_if(|(until, _)| *until <= now)
        {
            turn.transact(|builder| end_pause(builder, (&self.record.group, &member)));
        }
        if turn.may_execute() && self.declined.iter().any(|it| it.until <= now) {
            turn.transact(|builder| declines::end(builder, &self.record.group));
            self.declined.retain(|it| it.until > now);
        }
    }

    /// Keeps the note of waits up to date. Short waits never get there.
    pub(super) fn note_waits(&mut self, turn: &mut impl Turn) {
        let now = turn.tick();
        if turn.may_execute()
            && self.note_at.take_if(|at| *at <= now).is_some()
            && turn.view().feature_level() >= LEVEL_OF_FAILURES
        {
            let (path, waiting) = (
                waiting_path(&self.record.group),
                self.targets
                    .waiting(&self.record, (&self.room, &self.under_way)),
            );
            turn.transact(|builder| put_note(builder, &path, &waiting));
        }
    }

    /// Schedules the note of waits, if it may differ from them.
    pub(in crate::partitions) fn waits_changed(&mut self, turn: &impl Turn) {
        let has_waits = !self.targets.is_empty()
            || !self.targets.unplaced.is_empty()
            || !self.targets.dropped.is_empty();
        if has_waits
            || turn
                .view()
                .node(&waiting_path(&self.record.group))
                .is_some()
        {
            self.note_at.get_or_insert(turn.tick().plus_millis(NOTE_MS));
        }
    }

    /// Records the revokes that this leader has applied. From now on, the leases of their owners
    /// last one session timeout at most (rule R35).
    pub(super) fn note_revokes(&mut self, applied: &impl View, map: MapId, active: Tick) {
        let moving = applied.handovers(map);
        self.revoked
            .retain(|partition, _| moving.binary_search(partition).is_ok());
        for partition in moving {
            let record = applied.partition(map, partition);
            let Some(movement) = record.and_then(|record| revoking(&record.assignment)) else {
                continue;
            };
            let noted = self.revoked.get(&partition);
            if noted.is_none_or(|(id, _)| *id != movement.id) {
                self.revoked.insert(partition, (movement.id, active));
                self.examine.insert(partition);
            }
        }
    }
}
