//! One step of the leader: the order of its parts, and the time of the next step.

use folkmoot_proto::Tick;

use super::Leader;
use super::batch::Unproposable;
use super::executor::LeaderTurn;
use super::jobs::{due, session_cleanup};
use super::mounts::examinations;
use crate::detection;
use crate::execution::clock::{PULSE_MS, RECORD_MS};
use crate::execution::context::Context;
use crate::inspection::Recorder;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::View;
use crate::transaction::servers;
use crate::turn::{Turn, Work};

impl Leader {
    /// Does the work that is due, with at most one guest call, and proposes the results. Returns
    /// whether there is more to do immediately.
    pub(in crate::execution) fn step(
        &mut self,
        cx: &mut Context,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        while let Some((question, failure)) = cx.questions.take_late(cx.tick()) {
            self.policy_answered(cx, question, Err(failure));
        }
        self.begin_touch_round(cx);
        self.review_suspensions(cx);
        self.end_what_is_due(cx);
        self.run_part(cx, Work::Servers, Self::publish_servers);
        self.run_part(cx, Work::FailureDetection, Self::detect);
        let expiry_ready = self.expire_sessions(cx);
        self.run_policies(cx, plugins);
        self.executor.ask_in_turn(cx);
        self.run_calls_and_queue(cx, plugins);
        self.pace(cx, None);
        self.record_clock(cx);
        let more_follow = self.queue.has_next_in_order() && self.executor.may_execute_requests(cx);
        if let Err(Unproposable { work, message }) = self.executor.propose(cx, more_follow) {
            self.panicked(cx, &work, message);
            self.discard_overlay(cx);
        }
        self.usage.publish(&self.health, cx.tick());
        let event_ready = self.next_event_mount(cx, plugins).is_some() || self.maps.are_ready();
        let request_ready = !self.queue.is_empty() && self.executor.may_execute_requests(cx);
        let is_searching = self.lives.has_work(cx.now().wall) || self.retention.is_searching();
        let has_restarted = core::mem::take(&mut self.has_restarted);
        let has_own_work = event_ready || expiry_ready || is_searching || has_restarted;
        (has_own_work && self.executor.may_execute(cx)) || request_ready
    }

    /// Ends the waits, timers, sessions, uploads and nodes whose time has come.
    fn end_what_is_due(&mut self, cx: &mut Context) {
        self.run_part(cx, Work::Deadlines, |leader, cx| {
            due::run(&mut leader.turn(cx))
        });
        let ending = self
            .endings
            .take_turn(&LeaderTurn::new(cx, &mut self.executor));
        if let Some(session) = ending {
            self.contain(cx, Work::SessionEnd { session }, |leader, cx| {
                session_cleanup::step(&mut leader.turn(cx), session);
            });
        }
        self.run_part(cx, Work::Uploads, |leader, cx| {
            examinations::drop_due_uploads(&mut leader.turn(cx));
        });
        self.run_part(cx, Work::Nodes, |leader, cx| {
            let (wall_time, check_ms) = (cx.now().wall, cx.config.container_check_ms);
            let mut turn = LeaderTurn::new(cx, &mut leader.executor);
            leader.lives.run(&mut turn, wall_time, check_ms);
        });
    }

    /// Logs an empty transaction, so that the next leader continues from the present time (rule R9).
    fn record_clock(&mut self, cx: &mut Context) {
        let is_due =
            cx.overlay().log_time().plus_millis(RECORD_MS) <= self.executor.next_log_time(cx);
        // On slow disks, these would otherwise fill all batches in front of other writes.
        let is_idle = cx.overlay().zxid() == cx.state().zxid();
        if !(is_due && is_idle && self.executor.may_execute(cx)) {
            return;
        }
        self.last_revocation.update(cx.state());
        if self.needs_clock(cx) {
            let mut turn = self.turn(cx);
            let draft = turn.begin();
            turn.commit(draft, None);
        }
    }

    /// Returns whether a deadline is pending. The reserve of a full disk is for other transactions.
    fn needs_clock(&self, cx: &Context) -> bool {
        let (view, now) = (cx.overlay(), self.executor.next_log_time(cx));
        let has_deadline = view.next_due_from(now.plus_millis(1)).is_some()
            || self.maps.have_deadline()
            || view.bootstrap().grants_from > Some(view.log_time())
            || self.last_revocation.may_be_pending(view)
            || mutation::is_on(Mutation::ClockAlwaysLogged);
        has_deadline && self.takes_writes && !mutation::is_on(Mutation::ClockUnlogged)
    }

    /// Runs the parts that look after groups, and those that compare plugins.
    fn run_policies(&mut self, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
        self.run_part(cx, Work::PolicyRequests, |leader, cx| {
            let mut turn = LeaderTurn::new(cx, &mut leader.executor);
            (leader.policy_requests).run(&mut turn, &leader.maps, leader.shadow.tickets());
        });
        self.run_part(cx, Work::Maps, |leader, cx| {
            (leader.maps).run(&mut LeaderTurn::new(cx, &mut leader.executor));
        });
        self.run_part(cx, Work::HiddenMaps, |leader, cx| {
            (leader.hidden_maps).step(&mut LeaderTurn::new(cx, &mut leader.executor));
        });
        self.run_part(cx, Work::Retention, |leader, cx| {
            (leader.retention).run(&mut LeaderTurn::new(cx, &mut leader.executor));
        });
        self.run_part(cx, Work::Inspection, |leader, cx| {
            let mut turn = LeaderTurn::new(cx, &mut leader.executor);
            let live = (&mut leader.maps, &mut leader.detection);
            leader.shadow.run(&mut turn, live, plugins);
        });
        // This is never suspended, because a read that stays queued keeps the leader awake.
        if (self.contain(cx, Work::Connection, Self::answer_recording_read)).is_none() {
            self.executor.recorder = Recorder::default();
        }
    }

    fn answer_recording_read(&mut self, cx: &mut Context) {
        let is_settled = self.executor.is_settled(cx);
        let recorder = &mut self.executor.recorder;
        if let Some((server, reply)) = recorder.poll_reply(cx.tick(), cx.overlay(), is_settled) {
            cx.send_to_frontend(server, reply);
        }
    }

    /// Updates the nodes of the servers once a change of the servers is complete.
    fn publish_servers(&mut self, cx: &mut Context) {
        let current = cx.state().servers();
        if self.servers_changed && self.executor.may_execute(cx) && !current.is_joint() {
            self.servers_changed = false;
            let current = current.clone();
            self.turn(cx)
                .transact(|draft| servers::publish(draft, &current));
        }
    }

    /// Asks the failure detectors about silent sessions, and records their suspicions.
    fn detect(&mut self, cx: &mut Context) {
        if !self.executor.has_started() || !self.detection.is_due(cx.tick()) {
            return;
        }
        let health = self.executor.health();
        let active = self.executor.active();
        let observer = detection::Observer {
            since_elected: active.0 / 1000,
            lag: health.lag_ms(active),
            stall: health.stall_ms(),
            since_stall: health.since_stall_ms(active),
            fsync: cx.log_write_ms,
            backlog: u64::try_from(self.queue.len()).unwrap_or(u64::MAX),
        };
        let mut turn = LeaderTurn::new(cx, &mut self.executor);
        self.detection.run(&mut turn, observer);
    }

    /// Executes queued commands and delivers an event. Guest calls for events and for requests take
    /// turns. While nothing can be executed, the turn does not change: otherwise, requests that
    /// fill each batch would keep it.
    fn run_calls_and_queue(&mut self, cx: &mut Context, plugins: &mut dyn PluginRuntime) {
        let could_execute = self.executor.may_execute(cx);
        let mut by_event = self.events_turn && self.deliver_event(cx, plugins);
        let by_request = self.run_queue(cx, plugins, !by_event);
        if !by_event && !by_request {
            by_event = self.deliver_event(cx, plugins);
        }
        if could_execute {
            self.events_turn = !by_event;
        }
    }

    /// Returns when the leader must run next if no input arrives before.
    pub(in crate::execution) fn timeout(&self, cx: &Context) -> Option<Tick> {
        let round = self.may_accept_touches(cx).then(|| self.touches.timeout());
        let pulse = (self.deadlines.next()).map(|_| cx.tick().plus_millis(PULSE_MS / 2));
        let execution = self.executor.may_execute(cx).then(|| self.next_due(cx));
        let recording = self.executor.recorder.timeout();
        let batch = self.executor.timeout();
        let times = [
            round.flatten(),
            pulse,
            execution.flatten(),
            recording,
            batch,
            self.rates.timeout(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns when something can be executed. Work that was due at the last step and is not done
    /// waits for an input.
    fn next_due(&self, cx: &Context) -> Option<Tick> {
        // A suspended timer stays due, and must not hide the later ones.
        let next = self.executor.next_log_time(cx).plus_millis(1);
        let (timed, now) = (cx.overlay().next_due_from(next), (cx.tick(), cx.now().wall));
        let record = cx.overlay().log_time().plus_millis(RECORD_MS);
        let times = [
            self.executor
                .tick_of(record)
                .filter(|_| self.needs_clock(cx)),
            timed.and_then(|due| self.executor.tick_of(due)),
            self.next_event_due(cx),
            self.maps
                .timeout(cx.tick(), |time| self.executor.tick_of(time)),
            (self.retention.due()).and_then(|due| self.executor.tick_of(due)),
            self.policy_requests.timeout(),
            self.shadow.timeout(),
            self.executor.suspensions.timeout(),
            self.lives
                .timeout(cx.overlay(), now, cx.config.container_check_ms),
            cx.questions.next_late(),
        ];
        let later = times.into_iter().flatten().filter(|due| *due > cx.tick());
        later.min()
    }
}
