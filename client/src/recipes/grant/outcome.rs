//! The outcome in a release, which must not keep the grant from ending.

use std::time::Duration;

use folkmoot_proto::client::Operation;
use serde::Serialize;

use super::{Grant, invoke, pause_before_repeat, release_of};
use crate::error::{CallError, WriteError};
use crate::session::check;

/// The number of plugin faults after which the outcome counts as their cause.
const FAULTS_MAX: u32 = 5;

/// A release across its attempts.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    /// The next attempt.
    pub(super) operation: Operation,
    /// The release without the outcome, while `operation` has one.
    plain: Option<Operation>,
    faults: u32,
    /// The reason that the outcome was left out.
    pub(super) refusal: Option<CallError>,
}

#[derive(Serialize)]
struct Arguments<'a, T> {
    #[serde(flatten)]
    grant: &'a Grant,
    outcome: &'a T,
}

impl From<Operation> for Release {
    fn from(operation: Operation) -> Self {
        Self {
            operation,
            plain: None,
            faults: 0,
            refusal: None,
        }
    }
}

impl Release {
    pub(super) fn with_outcome(mount: &str, grant: &Grant, outcome: &impl Serialize) -> Self {
        let mut release = Self::from(release_of(mount, grant));
        match encode(mount, &Arguments { grant, outcome }) {
            Ok(full) => release.plain = Some(std::mem::replace(&mut release.operation, full)),
            Err(error) => release.refusal = Some(error),
        }
        release
    }

    /// Prepares the next attempt, and returns the pause before it. Returns none if it cannot succeed.
    pub(super) fn retry_after(&mut self, error: &CallError) -> Option<Duration> {
        let pause = pause_before_repeat(error);
        let is_refused = match error {
            CallError::Rejected { code, .. } if code == "not-holder" => false,
            CallError::Rejected { .. } | CallError::Refused(_) => pause.is_none(),
            CallError::Fault { .. } => {
                self.faults = self.faults.saturating_add(1);
                self.faults >= FAULTS_MAX
            }
            CallError::BadReply { .. } | CallError::NoResponse(_) => false,
        };
        let Some(plain) = self.plain.take_if(|_| is_refused) else {
            return pause;
        };
        self.operation = plain;
        self.refusal = Some(error.clone());
        Some(Duration::ZERO)
    }
}

fn encode(mount: &str, arguments: &impl Serialize) -> Result<Operation, CallError> {
    let payload = serde_json::to_vec(arguments).map_err(|error| CallError::Rejected {
        code: "bad-arguments".to_owned(),
        message: format!("JSON cannot represent the outcome: {error}"),
        details: Vec::new(),
    })?;
    let operation = invoke(mount, "release", payload);
    check::request(&operation, &[]).map_err(WriteError::from)?;
    Ok(operation)
}
