//! The contract of services in `docs/use/services.md`: how they stop, and what they report.
//!
//! Where a duration is the rule, a right client is bound by a few seconds, and a wrong one by the
//! timeouts of requests and sessions, which are minutes here.

mod budgets;
mod client;
mod endings;
mod overruns;
mod service;

use std::time::Duration;

use serde_json::{Value, json};

pub(super) use self::budgets::{
    former_session, later_shutdown, shutdown_in_an_outage, slow_work_in_a_shutdown,
};
pub(super) use self::client::{client_lock, lasting_member, lock_in_an_outage, stale_copies};
pub(super) use self::endings::{ends_after_a_loss, ends_after_a_shutdown, ends_without_a_stop};
pub(super) use self::overruns::{overrun, work_that_is_no_overrun};
use super::with;
use crate::stage::{LONG, open};

/// Returns the command that opens a client whose requests do not time out during a case.
fn patient(session_timeout: Duration) -> Value {
    with_millis(open(session_timeout), "request_timeout_ms", LONG)
}

fn with_millis(command: Value, argument: &str, duration: Duration) -> Value {
    with(command, argument, json!(duration.as_millis()))
}
