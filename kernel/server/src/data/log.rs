//! The queue of the log thread, and the handling of its results.

use crossbeam_channel::{Receiver, Sender};
use folkmoot_core::driver::ConsensusInput;
use folkmoot_storage::{LogCommand, LogDone, LogService};
use tokio::sync::mpsc;

use crate::error::RunError;
use crate::services::Services;

/// The queue of the log thread. Cheap to clone. Commands are dropped after the thread has ended,
/// because the server then stops.
#[derive(Clone, Debug)]
pub(crate) struct LogLink {
    commands: Sender<LogCommand>,
}

impl LogLink {
    /// Returns the queue, and its receiver for the log thread.
    pub(crate) fn new() -> (Self, Receiver<LogCommand>) {
        let (commands, inbox) = crossbeam_channel::unbounded();
        (Self { commands }, inbox)
    }

    pub(crate) fn send(&self, command: LogCommand) {
        let _ = self.commands.send(command);
    }
}

/// Runs the log until all senders are dropped.
pub(crate) fn run(
    service: LogService,
    inbox: &Receiver<LogCommand>,
    inputs: &mpsc::UnboundedSender<ConsensusInput>,
    services: &Services,
) {
    let pace = service.pace();
    let stopped = service.run(inbox, |done| {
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
    });
    if let Err(error) = stopped {
        services.fatal.report(RunError::Disk {
            reason: error.to_string(),
        });
    }
}
