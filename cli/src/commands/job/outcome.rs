//! The outcome of a job, which `folkmoot hold` passes to the recipe.

use serde::Serialize;

#[derive(Serialize)]
pub(super) struct Outcome {
    ok: bool,
    /// None if the command did not start, or was stopped because of its grant.
    exit_code: Option<u8>,
}

impl Outcome {
    /// A job that handles a signal can exit with 0 before its work is done.
    pub(super) fn new(exit_code: Option<u8>, was_told_to_stop: bool) -> Self {
        let ok = exit_code == Some(0) && !was_told_to_stop;
        Self { ok, exit_code }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_job_that_succeeds_by_itself_is_ok() {
        for (code, was_told_to_stop, ok) in [
            (Some(0_u8), false, true),
            (Some(0), true, false),
            (Some(3), false, false),
            (None, false, false),
        ] {
            let outcome = Outcome::new(code, was_told_to_stop);
            assert_eq!(json!(outcome), json!({"ok": ok, "exit_code": code}));
        }
    }
}
