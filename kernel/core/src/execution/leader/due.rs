//! Waits that end at a certain time, and timers that become events (rule R12).

use folkmoot_proto::MountId;
use folkmoot_proto::effect::{Effect, MountEvent, WaitEndCause};
use folkmoot_proto::reply::Refusal;

use crate::state::{Due, View};
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

/// Maximum number of waits and timers in one transaction.
const DUE_PER_TXN: usize = 256;

/// Ends the waits, and fires the timers, that are due at the log time of the transaction.
pub(super) fn run(turn: &mut impl Turn) {
    if !turn.may_execute() || turn.view().due(turn.log_time(), 1).is_empty() {
        return;
    }
    turn.transact(|draft| {
        let due = draft.view().due(draft.stamp().log_time, DUE_PER_TXN);
        let first = due.first().cloned();
        let done = draft.as_far_as_fits(due, |draft, due| match due {
            Due::Wait(ticket) => match draft.view().wait(ticket).cloned() {
                Some(wait) => {
                    draft.end_wait(&wait, WaitEndCause::Deadline, Refusal::DeadlineExceeded)
                }
                None => Ok(()),
            },
            Due::Timer(mount, name) => fire(draft, mount, name),
        });
        match (done, first) {
            (Err(_), Some(Due::Timer(mount, name))) => replace_by_resync(draft, mount, name),
            (done, _) => done,
        }
    });
}

fn fire(draft: &mut TransactionBuilder, mount: MountId, name: String) -> Result<(), Refusal> {
    let Some(timer) = draft.view().timer(mount, &name).cloned() else {
        return Ok(());
    };
    draft.effect(Effect::CancelTimer {
        mount,
        name: name.clone(),
    })?;
    let event = MountEvent::Timer {
        name,
        due: timer.due,
        payload: timer.payload,
    };
    draft.queue_event(mount, event)
}

/// Replaces a timer whose event does not fit into a transaction: its mount gets a `resync` event
/// instead.
fn replace_by_resync(
    draft: &mut TransactionBuilder,
    mount: MountId,
    name: String,
) -> Result<(), Refusal> {
    draft.effect(Effect::CancelTimer { mount, name })?;
    draft.queue_event(mount, MountEvent::Resync)
}
