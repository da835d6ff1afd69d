//! Delivers queued events to mounts (rule R12).

use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::{MountId, Tick};

use super::handler_writes::Debt;
use super::health::Account;
use super::usage::Ended;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::{Call, Called, Discard, GuestCall, GuestOutcome, PluginRuntime};
use crate::state::{Mount, View};
use crate::turn::Work;

/// Maximum number of mounts that are searched for a deliverable event.
const MOUNTS_PER_STEP: usize = 64;
/// The time after which the search continues with further mounts, in milliseconds.
const SEARCH_PAUSE_MS: u64 = 2;

/// The length of a fault's text in the status.
const CAUSE_BYTES_MAX: usize = 300;

/// The next event of a mount, for which its handler has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingEvent {
    pub mount: MountId,
    pub event: MountEvent,
    /// The text of the last fault, which comes from the plugin.
    pub cause: String,
}

impl FailingEvent {
    /// Returns whether the event was skipped, or replaced by `resync`.
    fn is_past(&self, cx: &Context) -> bool {
        cx.overlay().first_event(self.mount) != Some(&self.event)
    }
}

impl Leader {
    /// See [`Execution::failing_events`](crate::execution::Execution::failing_events).
    pub(in crate::execution) fn failing_events(&self, cx: &Context) -> Vec<FailingEvent> {
        let is_next = |failing: &&FailingEvent| !failing.is_past(cx);
        self.mounts
            .failing_events
            .values()
            .filter(is_next)
            .cloned()
            .collect()
    }

    /// Delivers the next event, if one can be delivered now. The mounts take turns. Returns whether
    /// a handler was called.
    pub(in crate::execution::leader) fn deliver_event(
        &mut self,
        cx: &mut Context,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        if !self.executor.may_execute(cx) {
            return false;
        }
        let mounts = self.event_mounts(cx);
        let Some(mount) = self.first_callable(cx, &mounts, plugins) else {
            // Mounts that have to wait must not hide those after them (rule R55).
            if let Some(&last) = mounts.get(MOUNTS_PER_STEP - 1) {
                self.mounts.last_event = last;
            }
            return false;
        };
        let Some(event) = cx.overlay().first_event(mount.id).cloned() else {
            return false;
        };
        self.mounts.last_event = mount.id;
        self.contain(cx, Work::Events { mount: mount.id }, |leader, cx| {
            leader.call_handler(cx, &mount, event, plugins);
        });
        true
    }

    pub(in crate::execution::leader) fn next_event_mount(
        &self,
        cx: &Context,
        plugins: &dyn PluginRuntime,
    ) -> Option<Mount> {
        self.first_callable(cx, &self.event_mounts(cx), plugins)
    }

    fn first_callable(
        &self,
        cx: &Context,
        mounts: &[MountId],
        plugins: &dyn PluginRuntime,
    ) -> Option<Mount> {
        let mut mounts = mounts.iter().filter_map(|mount| cx.overlay().mount(*mount));
        let can_be_called = |mount: &&Mount| {
            self.event_due(cx, mount) <= cx.tick() && plugins.is_ready(mount.digest)
        };
        mounts.find(can_be_called).cloned()
    }

    /// Returns mounts with events, beginning after the one that had the last turn.
    fn event_mounts(&self, cx: &Context) -> Vec<MountId> {
        let view = cx.overlay();
        if view.counters().event_queues == 0 {
            return Vec::new();
        }
        let suspensions = &self.executor.suspensions;
        let limit = MOUNTS_PER_STEP + suspensions.len();
        let first = view.mounts_with_events(MountId::ZERO, limit);
        if first.is_empty() {
            return first;
        }
        let last = self.mounts.last_event;
        let mut mounts = view.mounts_with_events(last, limit);
        mounts.extend(first.into_iter().filter(|mount| *mount <= last));
        mounts.retain(|&mount| !suspensions.contains(&Work::Events { mount }));
        mounts.truncate(MOUNTS_PER_STEP);
        mounts
    }

    /// Calls the handler and removes the event from the queue in one transaction. A fault undoes
    /// the whole call, and the event is delivered again later.
    fn call_handler(
        &mut self,
        cx: &mut Context,
        mount: &Mount,
        event: MountEvent,
        plugins: &mut dyn PluginRuntime,
    ) {
        let mut builder = self.turn(cx).begin();
        let mark = builder.mark();
        let debt = Debt::classify(&event);
        let reaction = self.jobs.outside_changes.reaction_to(mount.id, &event);
        let call = Call {
            term: self.term(),
            mount,
            session: None,
            function: GuestCall::OnEvent { event },
            recorded: None,
        };
        let dequeue = Effect::DequeueEvents {
            mount: mount.id,
            count: 1,
        };
        let dequeued = builder.effect(dequeue.clone());
        let (mut builder, Called { result, cost, .. }) =
            self.call_recipe(cx, builder, call, plugins);
        let faulted = dequeued.is_err()
            || !cx.fits_event(&builder)
            || !matches!(result, Ok(Ok(GuestOutcome::Done)));
        let account = Account::new(builder.view(), mount.id, &mount.path);
        self.mounts
            .health
            .event_handled(&account, cx.tick(), cost, faulted);
        let ended = if faulted { Ended::Faulted } else { Ended::Well };
        self.mounts.usage.event_delivered(mount.id, cost, ended);
        if !faulted {
            let written = builder.written_bytes();
            (self.mounts.handler_writes).charge(
                builder.view(),
                &mount.path,
                debt,
                written,
                cx.tick(),
            );
            self.mounts.failing_events.remove(&mount.id);
            if let Some(depth) = reaction {
                self.jobs.outside_changes.reacted(mount.id, depth, &builder);
            }
            return self.turn(cx).commit(builder, None);
        }
        let mut cause = match result {
            Err(fault) => fault.to_string(),
            Ok(Err(rejection)) => format!("{}: {}", rejection.code, rejection.message),
            Ok(Ok(_)) => "its result exceeds a quota or the memory".to_owned(),
        };
        cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
        plugins.discard(Discard::Mount(mount.id));
        builder.roll_back(mark);
        let view = builder.view();
        self.mounts
            .failing_events
            .retain(|other, _| view.mount(*other).is_some());
        if let Some(event) = view.first_event(mount.id).cloned() {
            let mount = mount.id;
            let failing = FailingEvent {
                mount,
                event,
                cause,
            };
            self.mounts.failing_events.insert(mount, failing);
        }
        if mutation::is_on(Mutation::FaultLosesEvent) {
            let _ = builder.effect(dequeue);
            return self.turn(cx).commit(builder, None);
        }
        self.turn(cx).abandon(builder);
    }

    fn event_due(&self, cx: &Context, mount: &Mount) -> Tick {
        let account = Account::new(cx.overlay(), mount.id, &mount.path);
        let failing = self.mounts.failing_events.get(&mount.id);
        let due = match failing.is_some_and(|failing| failing.is_past(cx)) {
            true => self.mounts.health.new_event_due(&account, cx.tick()),
            false => self.mounts.health.event_due(&account, cx.tick()),
        };
        due.max(self.mounts.handler_writes.due(cx.overlay(), mount))
    }

    /// Returns when the next event can be delivered, or the search for one continues.
    pub(in crate::execution::leader) fn next_event_due(&self, cx: &Context) -> Option<Tick> {
        let due = |mount: MountId| {
            let mount = cx.overlay().mount(mount)?;
            cx.is_ready(mount.digest).then(|| self.event_due(cx, mount))
        };
        let mounts = self.event_mounts(cx);
        let search =
            (mounts.len() == MOUNTS_PER_STEP).then(|| cx.tick().plus_millis(SEARCH_PAUSE_MS));
        mounts.into_iter().filter_map(due).chain(search).min()
    }
}
