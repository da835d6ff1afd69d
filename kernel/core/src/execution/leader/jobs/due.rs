//! Waits that end at a certain time, and timers that become events (rule R12).

use folkmoot_proto::effect::{Effect, MountEvent, WaitEndCause};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{LogTime, MountId, Tick};

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::plugin::PluginRuntime;
use crate::state::{Due, View};
use crate::transaction::TransactionBuilder;
use crate::turn::{Turn, Work};

/// Maximum number of waits and timers in one transaction.
const DUE_PER_TXN: usize = 256;

#[derive(Debug, Default)]
pub(super) struct WaitsAndTimers;

impl Job for WaitsAndTimers {
    const WORK: Option<Work> = Some(Work::Deadlines);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        run(&mut leader.turn(cx));
    }

    fn due(&self, leader: &Leader, cx: &Context) -> Option<Tick> {
        leader.executor.tick_of(next(leader, cx)?)
    }

    fn needs_clock(&self, leader: &Leader, cx: &Context) -> bool {
        next(leader, cx).is_some()
    }
}

/// Returns the next deadline in the future. A suspended timer stays due, and must not hide the later ones.
fn next(leader: &Leader, cx: &Context) -> Option<LogTime> {
    let now = leader.executor.next_log_time(cx);
    cx.overlay().next_due_from(now.plus_millis(1))
}

/// Ends the waits, and fires the timers, that are due at the log time of the transaction.
fn run(turn: &mut LeaderTurn<'_>) {
    if !turn.may_execute() {
        return;
    }
    let limit = DUE_PER_TXN + turn.suspended();
    let mut due = turn.view().due(turn.log_time(), limit);
    due.retain(|due| !turn.is_suspended(&work_of(due)));
    // After a panic in a transaction of several, only single ones show which of them has caused it.
    due.truncate(if turn.has_panicked(&Work::Deadlines) {
        1
    } else {
        DUE_PER_TXN
    });
    let are_several = due.len() > 1;
    let Some(first) = due.first().cloned() else {
        return;
    };
    let mut builder = turn.begin();
    let mark = builder.mark();
    let done = builder.as_far_as_fits(due, |builder, due| {
        turn.attempt(work_of(&due));
        match due {
            Due::Wait(ticket) => match builder.view().wait(ticket).cloned() {
                Some(wait) => {
                    builder.end_wait(&wait, WaitEndCause::Deadline, Refusal::DeadlineExceeded)
                }
                None => Ok(()),
            },
            Due::Timer(mount, name) => fire(builder, mount, name),
        }
    });
    let done = match (done, first) {
        (Err(_), Due::Timer(mount, name)) => replace_by_resync(&mut builder, mount, name),
        (done, _) => done,
    };
    if are_several {
        turn.attempt(Work::Deadlines);
    }
    if done.is_ok() && builder.len() > 0 {
        return turn.commit(builder, None);
    }
    builder.roll_back(mark);
    turn.abandon(builder);
}

fn work_of(due: &Due) -> Work {
    match due.clone() {
        Due::Wait(ticket) => Work::Wait { ticket },
        Due::Timer(mount, name) => Work::Timer { mount, name },
    }
}

fn fire(builder: &mut TransactionBuilder, mount: MountId, name: String) -> Result<(), Refusal> {
    let Some(timer) = builder.view().timer(mount, &name).cloned() else {
        return Ok(());
    };
    builder.effect(Effect::CancelTimer {
        mount,
        name: name.clone(),
    })?;
    let event = MountEvent::Timer {
        name,
        due: timer.due,
        payload: timer.payload,
    };
    builder.queue_event(mount, event)
}

/// Replaces a timer that cannot fire: its mount gets a `resync` event instead.
pub(in crate::execution::leader) fn replace_by_resync(
    builder: &mut TransactionBuilder,
    mount: MountId,
    name: String,
) -> Result<(), Refusal> {
    builder.effect(Effect::CancelTimer { mount, name })?;
    builder.queue_event(mount, MountEvent::Resync)
}
