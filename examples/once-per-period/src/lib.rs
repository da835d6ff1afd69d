//! Runs a job once per period among many hosts, and again if it has failed or its host has died.
//!
//! The ephemeral node `holders/NAME` is a run. The node `jobs/NAME` records an attempt when it
//! begins, so an attempt that reports nothing counts as a failure. Callers in Rust share the public
//! names and types.

use std::num::NonZeroU64;

use folkmoot_sdk::fair_queue::{Release, with_parent};
use folkmoot_sdk::policy;
use folkmoot_sdk::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The operation that takes a [`Query`], and replies with an `Option` of [`Status`].
pub const STATUS: &str = "status";

const JOBS: &str = "jobs";

/// The recipe. Its fields are the configuration of the mount.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct OncePerPeriod {
    /// The length of a period. The first one begins with the job's first attempt.
    period_ms: NonZeroU64,
    /// The least time between the beginnings of two attempts in one period.
    retry_ms: u64,
}

impl Default for OncePerPeriod {
    fn default() -> Self {
        Self {
            period_ms: const { NonZeroU64::new(24 * 60 * 60 * 1000).unwrap() },
            retry_ms: 60 * 1000,
        }
    }
}

/// The arguments of `acquire`.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Acquire {
    pub name: String,
    /// The longest wait. Clients set it from their timeout.
    pub wait_ms: Option<u64>,
}

/// The reply to `acquire`.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Run {
    pub token: u64,
    pub guard: String,
    /// The number of the period, from 1.
    pub period: u64,
    /// The number of the attempt in this period, from 1.
    pub attempt: u64,
}

/// The outcome of a run, as `folkmoot hold` sends it.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Report {
    pub ok: bool,
    pub exit_code: Option<i32>,
}

/// The arguments of `status`.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Query {
    pub name: String,
}

/// The progress of a job in one period.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
pub struct Status {
    pub period: u64,
    pub attempts: u64,
    pub done: bool,
}

/// The value of a job's node.
#[derive(Deserialize, Serialize)]
struct Job {
    status: Status,
    period_began: LogTime,
    attempt_began: LogTime,
}

impl Recipe for OncePerPeriod {
    fn describe() -> Description {
        Description::new("once-per-period", "0.1.0")
            .configured_by(schema::<Self>())
            .view("Running", "holders/{name}")
            .operation("acquire", "Waits until the caller must run the job `name`.")
            .takes(schema::<Acquire>())
            .replies(schema::<Run>())
            .grants()
            .may_wait()
            .rejects("held")
            .operation(
                "release",
                "Ends a run, which has failed unless its `outcome` is ok.",
            )
            .takes(schema::<Release<Report>>())
            .replies(schema::<Status>())
            .rejects("not-holder")
            .operation(
                STATUS,
                "Replies with the present period of a job, if it has ever run.",
            )
            .takes(schema::<Query>())
            .replies(schema::<Option<Status>>())
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        *self = policy::configuration(configuration)?;
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let Acquire { name, wait_ms } = operation.arguments()?;
                let entered = self.enter(cx, &QueueName::parse(name)?, &(), wait_ms.into())?;
                entered.or_rejection(|| Rejection::new("held", "the job is running, or is not due"))
            }
            "release" => self.finish(cx, operation.arguments()?),
            STATUS => {
                let Query { name } = operation.arguments()?;
                let job = Job::read(cx, &QueueName::parse(name)?)?;
                Outcome::reply(&job.map(|job| self.advanced(job, cx.now()).status))
            }
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(OncePerPeriod);

impl FairQueue for OncePerPeriod {
    type Request = ();
    type Reply = Run;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        (): &(),
    ) -> Result<Option<Run>, Rejection> {
        let (holder, now) = (format!("holders/{name}"), cx.now());
        if cx.tree().stat(&holder)?.is_some() {
            return Ok(None);
        }
        let mut job = self.advanced(Job::read(cx, name)?.unwrap_or(Job::new(1, now)), now);
        let due = self.due(&job);
        if now < due {
            // This sets a timer, whose event makes `settle_after` call this method again.
            self.settle_at(cx, name, due)?;
            return Ok(None);
        }
        // Without a timer, a change of leader loses the time for which the cluster was idle.
        self.settle_at(cx, name, job.period_began.plus_millis(self.period_ms.get()))?;
        job.status.attempts += 1;
        job.attempt_began = now;
        // This comes first: an error can then leave a failed attempt, but no grant without a holder.
        job.write(cx, name)?;
        let Grant { token, guard } = Grant::create(cx, holder, "", session)?;
        Ok(Some(Run {
            token: token.0,
            guard,
            period: job.status.period,
            attempt: job.status.attempts,
        }))
    }
}

impl OncePerPeriod {
    /// Ends a run. It counts for the period in which it began.
    fn finish(&self, cx: &mut Context, release: Release<Report>) -> Result<Outcome, Rejection> {
        let name = release.grant().delete(cx)?;
        let mut job = Job::read(cx, &name)?.unwrap_or(Job::new(1, cx.now()));
        job.status.done = release.outcome.is_some_and(|report| report.ok);
        job.write(cx, &name)?;
        self.settle(cx, &name)?;
        Outcome::reply(&job.status)
    }

    /// Returns the job in the period that contains `now`. Missed periods are skipped.
    fn advanced(&self, job: Job, now: LogTime) -> Job {
        match now.0.saturating_sub(job.period_began.0) / self.period_ms {
            0 => job,
            passed => {
                let began = job.period_began.plus_millis(passed * self.period_ms.get());
                Job::new(job.status.period + passed, began)
            }
        }
    }

    /// Returns the time of the next attempt.
    fn due(&self, job: &Job) -> LogTime {
        let next_period = job.period_began.plus_millis(self.period_ms.get());
        match job.status {
            Status { done: true, .. } => next_period,
            Status { attempts: 0, .. } => job.period_began,
            _ => next_period.min(job.attempt_began.plus_millis(self.retry_ms)),
        }
    }
}

impl Job {
    fn new(period: u64, began: LogTime) -> Self {
        Self {
            status: Status {
                period,
                attempts: 0,
                done: false,
            },
            period_began: began,
            attempt_began: began,
        }
    }

    fn read(cx: &Context, name: &QueueName) -> Result<Option<Self>, TreeError> {
        cx.tree().read_json(&format!("{JOBS}/{name}"))
    }

    fn write(&self, cx: &mut Context, name: &QueueName) -> Result<(), TreeError> {
        let path = format!("{JOBS}/{name}");
        with_parent(cx, JOBS, |cx| cx.tree_mut().write_json(&path, self))
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    use super::OncePerPeriod;

    #[test]
    fn a_period_has_a_timer_even_if_no_host_waits() {
        let mut mount = Mount::configured::<OncePerPeriod>(br#"{"period_ms": 5000}"#);
        let host = mount.open_session();
        let run = mount.call(host, "acquire", json!({"name": "a", "wait_ms": 0}));
        let end = mount.now().plus_millis(5000);
        let done = json!({"token": run["token"], "guard": run["guard"], "outcome": {"ok": true}});
        assert_eq!(mount.call(host, "release", done)["done"], true);
        mount.close_session(host);
        assert_eq!(mount.next_due(), Some(end));
    }
}
