//! Execution of transactions on the overlay, and their proposal in batches (rules R1–R5).

use folkmoot_proto::batch::{Batch, Origin};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{LogIndex, LogTime, Term, Tick, Zxid};
use folkmoot_replication::clock::ActiveClock;

use super::batch::{Batches, Unproposable};
use super::mounts::trials::Trials;
use super::suspensions::Suspensions;
use crate::execution::clock::{Health, LogClock};
use crate::execution::context::Context;
use crate::execution::{Bug, ExecutionAction};
use crate::inspection::Recorder;
use crate::mutation::{self, Mutation};
use crate::policy::client::{Asker, Question};
use crate::policy::scheduler::PolicyScheduler;
use crate::policy::{PolicyCall, PolicyCallId};
use crate::state::kernel_nodes::BadNode;
use crate::state::{Savepoint, Speculative, Stamp, View};
use crate::transaction::TransactionBuilder;
use crate::turn::{Turn, Work};

/// Maximum number of changes in the overlay at which requests are executed. This limits the overlay
/// to some 100 MB: a request of a few bytes can create a map with 131,072 partitions.
const OVERLAY_WRITES_MAX: usize = 256 * 1024;

/// The leader's clocks, and the transactions that it has executed.
#[derive(Debug)]
pub(in crate::execution) struct Executor {
    term: Term,
    /// Execution begins once this entry is applied: the first of the term (rule R4), or the last
    /// one appended before the overlay was discarded (rule R3).
    execute_after: LogIndex,
    /// The overlay was discarded, and the servers have not been asked to resend its requests yet.
    dropped: bool,
    /// The log clock; it starts with the first apply of the term.
    clock: Option<LogClock>,
    /// The clock of session deadlines.
    active: ActiveClock,
    health: Health,
    /// Transactions that are executed and not applied yet.
    batches: Batches,
    /// The zxid before the present transaction, if that one has skipped some.
    jumped_from: Option<Zxid>,
    /// The recording of a mount's calls, which every transaction can add to.
    pub(super) recorder: Recorder,
    /// The trials of upgrades, which keep what each transaction replaces.
    pub(super) trials: Trials,
    /// The overlay before the present transaction, while there is one.
    unfinished: Option<Savepoint>,
    pub(super) suspensions: Suspensions,
    pub(super) policy_scheduler: PolicyScheduler,
}

impl Executor {
    /// Creates the executor of a leader of `term`, whose first entry is at `first_index`.
    pub(super) fn new(
        term: Term,
        first_index: LogIndex,
        now: Tick,
        batches_in_flight_max: usize,
    ) -> Self {
        Self {
            term,
            execute_after: first_index,
            dropped: false,
            clock: None,
            active: ActiveClock::for_execution(now),
            health: Health::default(),
            batches: Batches::new(term, batches_in_flight_max),
            jumped_from: None,
            recorder: Recorder::default(),
            trials: Trials::default(),
            unfinished: None,
            suspensions: Suspensions::default(),
            policy_scheduler: PolicyScheduler::default(),
        }
    }

    /// Returns a new executor of the same term, or none if this one may have executed something.
    pub(super) fn restarted(&self, now: Tick) -> Option<Self> {
        let in_flight_max = self.batches.in_flight_max();
        let mut restarted = Self::new(self.term, self.execute_after, now, in_flight_max);
        restarted.recorder = self.recorder.restarted();
        self.clock.is_none().then_some(restarted)
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Advances the clock of session deadlines. This happens with every input, so that a longer gap
    /// means that this process was stalled. Returns the gap in milliseconds.
    pub(super) fn advance_clock(&mut self, now: Tick) -> u64 {
        let gap_ms = now.millis_since(self.active.real());
        self.health
            .record_interval(gap_ms, self.active.advance(now));
        gap_ms
    }

    /// Returns the time on the clock of session deadlines.
    pub(super) fn active(&self) -> Tick {
        self.active.now()
    }

    /// Returns the recent delays of this process.
    pub(super) fn health(&self) -> Health {
        self.health
    }

    pub(super) fn has_started(&self) -> bool {
        self.clock.is_some()
    }

    /// Starts the log clock (rule R9).
    pub(super) fn start_clock(&mut self, cx: &Context) {
        let base = if mutation::is_on(Mutation::LogClockRestarts) {
            LogTime(cx.tick().0 / 1000)
        } else {
            cx.state().log_time()
        };
        self.clock = Some(LogClock::starting(base, cx.tick()));
    }

    /// Returns whether the overlay reflects every entry of the log. After an election or a
    /// discarded overlay it does not at first: an entry that is still to be applied may have ended
    /// a session that is open in the overlay.
    pub(super) fn is_settled(&self, cx: &Context) -> bool {
        self.clock.is_some() && !self.dropped && cx.applied() >= self.execute_after
    }

    /// Returns whether another transaction can be executed now.
    pub(super) fn may_execute(&self, cx: &Context) -> bool {
        let is_settled = self.is_settled(cx) || mutation::is_on(Mutation::ExecuteBeforeOwnEntry);
        is_settled && self.batches.has_room() && !cx.overlay().is_stale()
    }

    /// Returns whether another request can be executed now: the batch has room, and the overlay is
    /// not so large that part of it must be applied first.
    pub(super) fn may_execute_requests(&self, cx: &Context) -> bool {
        self.may_execute(cx)
            && cx.overlay().overlay_writes() < OVERLAY_WRITES_MAX
            && self.batches.has_room_for_requests()
    }

    /// Returns the current log time, which never goes back.
    fn log_time(&self, cx: &Context) -> LogTime {
        let executed = cx.overlay().log_time();
        let now = self.clock.map(|clock| clock.at(cx.tick()));
        now.unwrap_or(executed).max(executed)
    }

    /// Returns the log time of the next transaction: that of the open batch, if there is one.
    pub(super) fn next_log_time(&self, cx: &Context) -> LogTime {
        let times = self.batches.times();
        times.map_or_else(|| self.log_time(cx), |(log_time, _)| log_time)
    }

    /// Returns the first tick at which the log time is `time` or later. Returns none before the log
    /// clock has started.
    pub(super) fn tick_of(&self, time: LogTime) -> Option<Tick> {
        self.clock.map(|clock| clock.tick_of(time))
    }

    /// Takes the batch of an entry, if this leader has proposed it and need not decode it again.
    pub(super) fn take_decoded(&mut self, entry: &Entry) -> Option<Batch> {
        self.batches.take_decoded(&entry.payload)
    }

    /// Handles an applied entry: its batch is no longer in flight.
    pub(super) fn applied(&mut self, entry: &Entry) {
        if entry.term == self.term && entry.kind == EntryKind::Batch {
            self.batches.applied(entry.last_zxid, &entry.payload);
        }
    }

    /// Undoes the transaction that a panic has interrupted, if there is one (rule R63).
    pub(super) fn undo_unfinished(&mut self, cx: &mut Context) {
        self.jumped_from = None;
        if let Some(savepoint) = self.unfinished.take()
            && !mutation::is_on(Mutation::KeepHalfTransaction)
        {
            cx.overlay_mut().rollback(savepoint);
        }
    }

    /// Records that a batch was not appended. `last_appended` is the last entry that was.
    pub(super) fn refused(&mut self, last_appended: LogIndex) {
        self.batches.refused();
        self.execute_after = self.execute_after.max(last_appended);
    }

    /// Discards everything that was executed and not applied.
    pub(super) fn drop_batches(&mut self) {
        self.batches.drop_all();
        self.recorder.overlay_dropped();
        self.trials = Trials::default();
        self.suspensions.review_soon();
        self.dropped = true;
    }

    /// Resumes execution after the overlay was discarded, if everything appended before is applied
    /// and every proposal is answered. Otherwise, the late refusal of an old batch would discard a
    /// new one that may still be appended, and another batch with the same zxids would be executed.
    pub(super) fn resume(&mut self, cx: &Context) -> bool {
        let is_settled = cx.applied() >= self.execute_after && self.batches.all_answered();
        let resumes = self.dropped && is_settled;
        self.dropped &= !resumes;
        resumes
    }

    /// Returns when a batch that waits for more transactions must be proposed.
    pub(super) fn timeout(&self) -> Option<Tick> {
        self.batches.timeout()
    }

    /// Sends the questions whose turn has come.
    pub(super) fn ask_in_turn(&mut self, cx: &mut Context) {
        let scheduler = &mut self.policy_scheduler;
        while let Some((question, call)) = scheduler.take(cx.overlay(), &cx.questions, cx.tick()) {
            send(cx, question, call);
        }
    }

    /// Proposes the batches that are ready. See [`Batches::cut`].
    pub(super) fn propose(
        &mut self,
        cx: &mut Context,
        more_follow: bool,
    ) -> Result<(), Unproposable> {
        while let Some(batch) = self.batches.cut(cx, more_follow)? {
            cx.act(ExecutionAction::Propose { batch });
        }
        Ok(())
    }
}

fn send(cx: &mut Context, question: Question, call: Box<PolicyCall>) {
    let id = question.id;
    cx.questions.sent(question);
    cx.act(ExecutionAction::AskPolicy { id, call });
}

/// The executor, together with the server on which it executes.
#[derive(Debug)]
pub(super) struct LeaderTurn<'a> {
    cx: &'a mut Context,
    executor: &'a mut Executor,
}

impl<'a> LeaderTurn<'a> {
    pub(super) fn new(cx: &'a mut Context, executor: &'a mut Executor) -> Self {
        Self { cx, executor }
    }

    /// Begins the next transaction, with the times of the open batch.
    pub(super) fn begin(&mut self) -> TransactionBuilder {
        let clock = self.executor.log_time(self.cx);
        let times = self.executor.batches.times();
        let (log_time, wall_time) = times.unwrap_or((clock, self.cx.now().wall));
        self.save();
        let speculative = self.cx.take_overlay();
        let stamp = Stamp {
            zxid: speculative.zxid().next(),
            log_time,
            wall_time,
        };
        TransactionBuilder::new(speculative, stamp, clock)
    }

    /// Begins the next transaction, with a zxid above `floor`. It must not be abandoned.
    pub(super) fn begin_above(&mut self, floor: Zxid) -> TransactionBuilder {
        let (last, log_time) = (self.cx.overlay().zxid(), self.cx.overlay().log_time());
        if floor > last {
            self.save();
            self.cx.overlay_mut().move_to(floor, log_time);
            self.executor.jumped_from = Some(last);
        }
        self.begin()
    }

    fn save(&mut self) {
        let savepoint = || self.cx.overlay().savepoint();
        _ = self.executor.unfinished.get_or_insert_with(savepoint);
    }

    /// Adds the transaction to the open batch.
    pub(super) fn commit(&mut self, builder: TransactionBuilder, origin: Option<Origin>) {
        let stamp = builder.stamp();
        let (speculative, txn, bytes) = builder.finish(origin);
        let now = self.cx.tick();
        self.cx.return_overlay(speculative);
        self.executor.recorder.committed(now, self.cx.overlay());
        let active = self.executor.active();
        self.executor.trials.committed(active, self.cx.overlay());
        let jumped_from = self.executor.jumped_from.take();
        let base = jumped_from.unwrap_or(Zxid(stamp.zxid.0 - 1));
        let due = now.plus_millis(self.cx.config.batch_linger_ms);
        let work = self.executor.suspensions.current();
        self.executor
            .batches
            .push(base, stamp, (txn, work), bytes, due);
        self.executor.unfinished = None;
    }

    /// Abandons a transaction without effects, which consumes no zxid.
    pub(super) fn abandon(&mut self, builder: TransactionBuilder) {
        self.cx.return_overlay(builder.into_speculative());
        self.executor.unfinished = None;
    }

    /// Returns whether a piece of work has panicked within the last minute.
    pub(super) fn has_panicked(&self, work: &Work) -> bool {
        self.executor.suspensions.has_panicked(work)
    }

    /// Returns the number of suspended pieces of work.
    pub(super) fn suspended(&self) -> usize {
        self.executor.suspensions.len()
    }

    fn transact_with(
        &mut self,
        body: impl FnOnce(&mut TransactionBuilder, &mut Context) -> Result<(), Refusal>,
    ) -> Option<Stamp> {
        let mut builder = self.begin();
        let mark = builder.mark();
        if body(&mut builder, self.cx).is_err() {
            builder.roll_back(mark);
        }
        let stamp = builder.stamp();
        if builder.len() == 0 {
            self.abandon(builder);
            return None;
        }
        self.commit(builder, None);
        Some(stamp)
    }
}

impl Turn for LeaderTurn<'_> {
    fn view(&self) -> &Speculative {
        self.cx.overlay()
    }

    fn tick(&self) -> Tick {
        self.cx.tick()
    }

    fn active(&self) -> Tick {
        self.executor.active()
    }

    fn log_time(&self) -> LogTime {
        self.executor.next_log_time(self.cx)
    }

    fn may_execute(&self) -> bool {
        self.executor.may_execute(self.cx)
    }

    fn is_suspended(&self, work: &Work) -> bool {
        self.executor.suspensions.contains(work)
    }

    fn suspend(&mut self, work: Work, bad: BadNode) {
        self.executor.suspensions.suspend(work.clone());
        self.cx.report(Bug::BadValue { work, bad });
    }

    fn attempt(&mut self, work: Work) -> bool {
        self.executor.suspensions.attempt(work)
    }

    fn transact(
        &mut self,
        body: impl FnOnce(&mut TransactionBuilder) -> Result<(), Refusal>,
    ) -> Option<Stamp> {
        self.transact_with(|builder, _| body(builder))
    }

    fn grow(
        &mut self,
        body: impl FnOnce(&mut TransactionBuilder) -> Result<(), Refusal>,
    ) -> Option<Stamp> {
        self.transact_with(|builder, cx| {
            body(builder)?;
            cx.quotas.check(builder, None, false)?;
            let (before, after) = builder.state_bytes();
            cx.memory.check_growth(before, after)
        })
    }

    fn ask(&mut self, asker: Asker, mut call: PolicyCall) -> PolicyCallId {
        if let Some(component) = self.view().component(call.digest) {
            call.add_needed(|column| component.needs_column(column));
        }
        let now = (self.cx.tick(), self.executor.active());
        let question = (self.cx.questions).prepare((asker, call.digest), self.executor.term, now);
        match self.view().access().is_some() {
            true => self
                .executor
                .policy_scheduler
                .push(question, Box::new(call)),
            false => send(self.cx, question, Box::new(call)),
        }
        question.id
    }

    fn askers(&self) -> impl Iterator<Item = Asker> {
        let waiting = self.executor.policy_scheduler.askers();
        self.cx.questions.askers().chain(waiting)
    }
}
