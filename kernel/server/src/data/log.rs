//! The queue of the log stage, and the handling of its results.

use std::future::poll_fn;

use folkmoot_replication::driver::ConsensusInput;
use folkmoot_stages::{Timer, hand_off};
use folkmoot_storage::{LogCommand, LogDone, LogService};
use tokio::sync::mpsc;

use crate::error::RunError;
use crate::services::Services;

/// The queue of the log stage. Cheap to clone. Commands are dropped after the stage has ended,
/// because the server then stops.
#[derive(Clone, Debug)]
pub(crate) struct LogLink {
    commands: mpsc::UnboundedSender<LogCommand>,
}

impl LogLink {
    /// Returns the queue, and its receiver for the log stage.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<LogCommand>) {
        let (commands, inbox) = mpsc::unbounded_channel();
        (Self { commands }, inbox)
    }

    pub(crate) fn send(&self, command: LogCommand) {
        let _ = self.commands.send(command);
    }
}

/// Runs the log until all senders are dropped.
pub(crate) async fn run(
    mut service: LogService,
    mut inbox: mpsc::UnboundedReceiver<LogCommand>,
    inputs: mpsc::UnboundedSender<ConsensusInput>,
    mut timer: Timer,
    services: Services,
) {
    let pace = service.pace();
    let report = |done| {
        let input = match done {
            LogDone::Durable(id) => ConsensusInput::Durable(id),
            LogDone::Read(read) => ConsensusInput::LogRead(read),
            LogDone::Removed(up_to) => ConsensusInput::LogRemoved(up_to),
        };
        // This fails only while the server stops.
        let _ = inputs.send(input);
        if let Some(metrics) = &services.metrics
            && let Some(time) = pace.take_time()
        {
            metrics.figures().log_syncs.observe(time);
        }
    };
    let stopped = poll_fn(|cx| {
        let polled = service.poll(cx, |cx| inbox.poll_recv(cx), report);
        if service
            .due()
            .is_some_and(|due| timer.poll_until(cx, due).is_ready())
        {
            cx.waker().wake_by_ref();
        }
        polled
    })
    .await;
    hand_off();
    match stopped {
        Ok(()) => service.end(),
        Err(error) => services.fatal.report(RunError::Disk {
            reason: error.to_string(),
        }),
    }
}
