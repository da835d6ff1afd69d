//! `folkmoot consume`: runs a job for each item of a queue.
//!
//! [`Client::consume`](folkmoot_client::Client::consume) takes, extends and settles the items. Its work
//! function hands each one to the [`Worker`], which has the supervisor, and so the signals.

use std::time::Duration;

use folkmoot_client::{
    CallError, ConnectError, Consumer, Delivery, ErrorKind, Guard, ServiceError, Stop,
};
use serde_json::value::RawValue;
use tokio::sync::{mpsc, oneshot, watch};

use super::args::Consume;
use super::split;
use crate::commands::node::call::Call;
use crate::connect;
use crate::failure::{Code, Failure};
use crate::supervise::{Claim, Job, Supervisor, cannot_supervise, input_file};
use crate::ui::json;

/// The default of `--ack-timeout`, in session timeouts. An item is extended after a third of that time,
/// so the lease of the session ends first, and the keeper enforces that one even during a pause.
const ACK_TIMEOUT: u32 = 3;

/// The arguments of the queue's operation `length`.
#[derive(serde::Serialize)]
struct Named<'a> {
    name: &'a str,
}

/// An item, and the way back for the result of its job.
struct Task {
    delivery: Delivery,
    stop: Stop,
    done: oneshot::Sender<Result<(), ServiceError>>,
}

/// Works on items until a signal or `--count` ends that, and returns the exit code.
pub(super) async fn run(supervisor: &mut Supervisor, arguments: Consume) -> Result<u8, Failure> {
    let consumer = find_queue(supervisor, &arguments).await?;
    // The service opens its own sessions.
    connect::close(supervisor.session()).await;
    supervisor.let_jobs_finish();

    let client = supervisor.client().clone();
    let (tasks, inbox) = mpsc::unbounded_channel();
    let work = |delivery, stop| {
        let (done, result) = oneshot::channel();
        // The worker has the receiver for as long as the service runs.
        let _ = tasks.send(Task {
            delivery,
            stop,
            done,
        });
        async { result.await? }
    };
    let (is_ending, mut shutdown) = watch::channel(arguments.count == Some(0));
    let mut worker = Worker {
        supervisor,
        arguments: &arguments,
        is_ending,
        runs: 0,
        result: Ok(0),
    };
    tokio::select! {
        served = client.consume(consumer, shutdown.wait_for(|is| *is), work) => {
            served.map_err(service_failure)?;
        }
        failure = worker.serve(inbox) => return Err(failure),
    }
    worker.result
}

/// Fails for a mistake in the arguments, for whose correction a service would wait.
async fn find_queue(supervisor: &mut Supervisor, arguments: &Consume) -> Result<Consumer, Failure> {
    let queue = &arguments.queue;
    let is_complete = |(mount, name): (&str, &str)| !mount.is_empty() && !name.is_empty();
    if !queue.starts_with('/') || !queue.rsplit_once('/').is_some_and(is_complete) {
        let text = format!("{queue:?} is not of the form MOUNT/NAME, such as \"/queues/mail\"");
        return Err(Failure::configuration(text));
    }
    let session = supervisor.session().clone();
    let (mount, name) = supervisor.wait(split(&session, queue)).await??;
    // At an unused standard path, this call also mounts the plugin.
    let length = Call {
        mount: mount.to_owned(),
        operation: "length".to_owned(),
        payload: json(&Named { name }).into_bytes(),
        wait: None,
        times_out: false,
    };
    let reply = length.request(&session, supervisor.timeout(), Some(Duration::ZERO));
    // Other errors can pass, and earlier versions of the plugin lack this operation.
    if let Err(error) = supervisor.wait(reply).await?
        && let ErrorKind::UnknownMount | ErrorKind::AccessDenied = error.kind()
    {
        return Err(error.into());
    }
    let chosen = arguments.ack_timeout.map(Duration::from_secs);
    let ack_timeout = chosen.unwrap_or(session.timeout() * ACK_TIMEOUT);
    // A paused worker's item has at least two thirds of this time left, and its job at most one lease.
    let shortest = session.timeout() * 3 / 2;
    if ack_timeout < shortest {
        return Err(Failure::configuration(format!(
            "with an --ack-timeout below {} s, another worker could get an item while a paused one still \
             runs its job: raise it, or lower --session-timeout",
            shortest.as_secs_f64()
        )));
    }
    Ok(Consumer::new(mount, name).with_ack_timeout(ack_timeout))
}

fn service_failure(error: ServiceError) -> Failure {
    if let Some(error) = error.downcast_ref::<ConnectError>() {
        return error.clone().into();
    }
    match error.downcast::<CallError>() {
        Ok(error) if lacks_operation(&error) => {
            Failure::from(*error).and("This mount has no queues: see `folkmoot mount list`")
        }
        Ok(error) => (*error).into(),
        Err(error) => Code::Command.because(error),
    }
}

fn lacks_operation(error: &CallError) -> bool {
    matches!(error, CallError::Rejected { code, .. } if code == Code::UnknownOperation.name())
}

struct Worker<'a> {
    supervisor: &'a mut Supervisor,
    arguments: &'a Consume,
    /// Whether the service must take no further item.
    is_ending: watch::Sender<bool>,
    runs: u64,
    /// The result of the whole command, once the service has ended.
    result: Result<u8, Failure>,
}

impl Worker<'_> {
    /// Runs the jobs. Returns only after a signal that does not wait for the end of the service.
    async fn serve(&mut self, mut inbox: mpsc::UnboundedReceiver<Task>) -> Failure {
        loop {
            tokio::select! {
                biased;
                Some(task) = inbox.recv() => {
                    let result = self.work_on(&task.delivery, &task.stop).await;
                    let _ = task.done.send(result);
                }
                failure = self.supervisor.interruption() => {
                    if *self.is_ending.borrow() && self.supervisor.was_interrupted() {
                        return failure;
                    }
                    let is_orderly = failure.code == Code::Interrupted
                        && self.supervisor.was_told_to_stop()
                        && !self.supervisor.was_interrupted();
                    self.end(if is_orderly { Ok(0) } else { Err(failure) });
                }
            }
        }
    }

    /// Runs the job of an item. An error gives the item back.
    async fn work_on(&mut self, delivery: &Delivery, stop: &Stop) -> Result<(), ServiceError> {
        let ended = self.run_job(delivery, stop).await;
        let has_not_begun = ended.as_ref().is_err_and(|failure| {
            matches!(
                failure.code,
                Code::SessionEnded | Code::NoAnswer | Code::Interrupted
            )
        });
        if !has_not_begun {
            self.runs += 1;
        }
        let was_interrupted = self.supervisor.was_interrupted();
        match &ended {
            // Otherwise, all items would become dead letters, or run beside processes that are left.
            Err(failure) if matches!(failure.code, Code::Command | Code::KeeperKilled) => {
                self.end(ended.clone());
            }
            _ if was_interrupted => self.end(Err(Failure::interrupted())),
            _ if self.arguments.count == Some(self.runs) => self.end(ended.clone()),
            _ if self.supervisor.was_told_to_stop() => self.end(Ok(0)),
            Err(failure) if failure.code == Code::Interrupted => self.end(ended.clone()),
            _ => {}
        }
        match ended {
            // A job that handles a signal can exit with 0 before its work is done.
            _ if was_interrupted => Err("the command was interrupted".into()),
            Ok(0) => Ok(()),
            Ok(exit) => Err(format!("the command exited with {exit}").into()),
            Err(failure) => Err(failure.to_string().into()),
        }
    }

    /// Returns the exit code of the job's command.
    async fn run_job(&mut self, delivery: &Delivery, stop: &Stop) -> Result<u8, Failure> {
        let item: Box<RawValue> = delivery.item()?;
        let input = input_file(item.get()).map_err(cannot_supervise)?;
        let Guard { path, token } = delivery.guard();
        let job = Job {
            command: &self.arguments.command,
            variables: &[
                ("FOLKMOOT_FENCING_TOKEN", token.to_string()),
                ("FOLKMOOT_GUARD", format!("{path}={token}")),
                ("FOLKMOOT_ATTEMPT", delivery.attempt().to_string()),
            ],
            grace: self.arguments.grace,
        };
        self.supervisor.replace_session(delivery.session().clone());
        self.supervisor.pass_input(input);
        let code = self.supervisor.run(job, Claim::Item(stop)).await?;
        let lost = "the item was lost, and the command was stopped";
        code.ok_or_else(|| Code::GrantLost.because(lost))
    }

    /// Lets the service settle its item and end. The first result counts.
    fn end(&mut self, result: Result<u8, Failure>) {
        if !self.is_ending.send_replace(true) {
            self.result = result;
        }
    }
}
